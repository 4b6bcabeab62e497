//! Tests the pprof endpoints and runtime log level changes.

use std::net::SocketAddr;
use std::process::Stdio;
use std::time::Duration;

use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::gateway::Gateway;
use quorate_e2e::client::health;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::wait::{self, Check};
use tokio::process::Command;

const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

async fn start_member(flag: &str) -> (Cluster, SocketAddr) {
    let cluster = Cluster::builder(Flavour::under_test(), 1).flag(flag).start().await.unwrap();
    let address = cluster.members()[0].endpoint().parse().unwrap();
    (cluster, address)
}

/// Sends a request and returns the status code and body.
async fn send(address: SocketAddr, method: &str, path: &str, body: &str) -> (u16, String) {
    let response = Gateway::new(&address.to_string()).send(method, path, body.to_owned()).await.unwrap();
    (response.code, response.body)
}

/// Writes until the task is aborted, so that there is something to profile.
fn spawn_writer(cluster: &Cluster) -> tokio::task::JoinHandle<()> {
    let endpoint = cluster.endpoints();
    tokio::spawn(async move {
        let mut client = quorate_e2e::member::connect(&endpoint).await.unwrap();
        loop {
            client.put("key", "value", None).await.unwrap();
        }
    })
}

#[tokio::test]
#[ignore = "needs go, tools"]
async fn go_tool_pprof_reads_symbolized_cpu_and_heap_profiles() {
    // Build pprof up front. Go compiles it on first use, which takes longer than a profile.
    let tool = Command::new("go").args(["tool", "-n", "pprof"]).kill_on_drop(true).output().await.unwrap();
    let tool = String::from_utf8(tool.stdout).unwrap();
    let (cluster, address) = start_member("--enable-pprof").await;
    // With many writers, the profile has enough samples even on a busy machine.
    let writers: Vec<_> = (0..16).map(|_| spawn_writer(&cluster)).collect();
    // To check that the profile is symbolized, look for a function name that must appear in it. Every Quorate thread
    // has `__rust_begin_short_backtrace` on its stack, regardless of inlining.
    let function =
        if Flavour::under_test() == Flavour::Upstream { "etcdserver" } else { "__rust_begin_short_backtrace" };
    for (profile, kind) in [("profile?seconds=5", "Type: cpu"), ("heap?seconds=5", "Type: inuse_space")] {
        let url = format!("http://{address}/debug/pprof/{profile}");
        let read = Command::new(tool.trim())
            .args(["-top", "-cum", "-nodecount=500", "-timeout=60", &url])
            .env("PPROF_TMPDIR", cluster.dir())
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output();
        let output = tokio::time::timeout(Duration::from_secs(120), read).await.unwrap().unwrap();
        let (text, errors) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        assert!(output.status.success(), "{text}{errors}");
        assert!(text.contains(function) && text.contains(kind) && text.contains("Duration: 5"), "{text}{errors}");
        assert!(!text.contains("perf_signal_handler"), "{text}");
    }
    writers.iter().for_each(tokio::task::JoinHandle::abort);
}

#[tokio::test]
async fn cpu_profile_is_exclusive_and_stops_on_client_disconnect() {
    let (_cluster, address) = start_member("--enable-pprof").await;
    // Either request may start the profile. The other fails at once, and `select!` then drops both connections.
    let long = || send(address, "GET", "/debug/pprof/profile?seconds=60", "");
    let (code, body) = tokio::select! {
        response = long() => response,
        response = long() => response,
    };
    assert!(code == 500 && body.contains("cpu profiling already in use"), "{code} {body}");
    wait::until("a profile", WAIT_TIMEOUT, async || {
        let (code, body) = send(address, "GET", "/debug/pprof/profile?seconds=1", "").await;
        Ok(if code == 200 { Check::Ready(()) } else { Check::Pending(body) })
    })
    .await
    .unwrap();
}

#[tokio::test]
async fn pprof_requires_enable_pprof_or_debug_log_level() {
    for (flag, code) in [("--log-level=info", 404), ("--enable-pprof", 200), ("--log-level=debug", 200)] {
        let (_cluster, address) = start_member(flag).await;
        assert_eq!(health::get(address, "/debug/pprof/").await.unwrap().0, code, "{flag}");
        assert_eq!(health::get(address, "/debug/pprof/cmdline").await.unwrap().0, code, "{flag}");
    }
}

#[tokio::test]
async fn log_level_can_be_changed_at_runtime() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 1).flag("--enable-pprof").start().await.unwrap();
    let address = cluster.members()[0].endpoint().parse().unwrap();
    let path = "/config/local/log";
    assert_eq!(send(address, "GET", path, "").await, (200, r#"{"Level":"INFO"}"#.to_owned()));
    assert_eq!(send(address, "PUT", path, r#"{"Level":"DEBUG"}"#).await, (204, String::new()));
    assert_eq!(send(address, "GET", path, "").await, (200, r#"{"Level":"DEBUG"}"#.to_owned()));
    cluster.member(0).running().unwrap().wait_for_log("changing log level").await.unwrap();
    assert_eq!(send(address, "PUT", path, r#"{"Level":"LOUD"}"#).await.0, 400);

    let (_other, address) = start_member("--log-level=info").await;
    assert_eq!(send(address, "PUT", path, r#"{"Level":"DEBUG"}"#).await.0, 404);
}
