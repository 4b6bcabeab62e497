//! Compares `etcdctl check` and `etcdctl downgrade` with upstream's.

use std::process::Command;
use std::time::Duration;

use etcd_client::{Client, GetOptions};
use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::process::Process;
use quorate_e2e::transcript::{Step, difference, record, step};
use quorate_e2e::wait::{Check, until};
use rustix::process::{Signal, kill_process};

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
const PERF_PREFIX: &str = "/etcdctl-check-perf/";

/// Servers on which our `downgrade` commands run.
const DOWNGRADE_SERVERS: [Flavour; 2] = [Flavour::Upstream, Flavour::Quorate];

/// `downgrade` commands. Only the last one starts a downgrade, because the cluster's version then changes at an
/// unpredictable time.
const DOWNGRADE: &[Step] = &[
    step("downgrade validate"),
    step("downgrade validate 3.6 3.5"),
    step("downgrade validate 3.6"),
    step("downgrade val 3.6.0"),
    step("downgrade validate 3.6 -w json"),
    step("downgrade validate 3.6 -w fields"),
    step("downgrade validate 3.6 -w table"),
    step("downgrade validate 3.5"),
    step("downgrade validate 3.7"),
    step("downgrade validate x"),
    step("downgrade validate 3"),
    step("downgrade enable"),
    step("downgrade enable 3.5"),
    step("downgrade enable x"),
    step("downgrade cancel"),
    step("downgrade cancel it"),
    step("downgrade cancel -w json"),
    step("downgrade cancel -w fields"),
    step("downgrade enable 3.6"),
];

const CHECK: &[Step] = &[
    step("check perf --load=nonsense"),
    step("check datascale --load=nonsense"),
    step("check perf --nonsense"),
    step("put /etcdctl-check-perf/k v"),
    step("check perf"),
    step("check perf --load=medium"),
    step("put /etcdctl-check-datascale/k v"),
    step("check datascale"),
    step("put mine/k v"),
    step("check perf --prefix=mine/"),
    step("check datascale --prefix=mine/ --load=xLarge"),
    step("completion"),
    step("completion csh"),
    step("completion bash zsh"),
];

async fn record_transcript(server: Flavour, client: Flavour, steps: &[Step]) -> String {
    let cluster = Cluster::single(server).await.unwrap();
    let ctl = Ctl::etcdctl(client, &cluster.endpoints()).unwrap();
    until("the cluster's version", WAIT_TIMEOUT, async || {
        let output = ctl.run(&["downgrade", "validate", "3.6"]).await?;
        Ok(if output.code == 0 { Check::Ready(()) } else { Check::Pending(output.stderr) })
    })
    .await
    .unwrap();
    record(&ctl, steps).await.unwrap()
}

async fn compare(part: &str, servers: &[Flavour], steps: &[Step]) {
    let expected = record_transcript(Flavour::Upstream, Flavour::Upstream, steps).await;
    println!("=== {part}\n{expected}");
    for server in servers {
        let got = record_transcript(*server, Flavour::under_test(), steps).await;
        let differences = difference(part, &expected, &got);
        assert!(differences.is_empty(), "on a server of {server}:\n{differences}");
    }
}

#[tokio::test]
async fn downgrade_commands_match_upstream() {
    compare("downgrade", &DOWNGRADE_SERVERS, DOWNGRADE).await;
}

#[tokio::test]
async fn check_command_errors_match_upstream() {
    compare("check", &[Flavour::Upstream, Flavour::under_test()], CHECK).await;
}

async fn count_keys(client: &mut Client, prefix: &str) -> i64 {
    let options = GetOptions::new().with_prefix().with_count_only();
    client.get(prefix, Some(options)).await.unwrap().count()
}

/// Replaces every number by `N`, because numbers depend on the machine's speed.
fn without_numbers(text: &str) -> String {
    let mut out = String::new();
    for c in text.chars() {
        match c {
            '0'..='9' | '.' if out.ends_with('N') => {}
            '0'..='9' => out.push('N'),
            c => out.push(c),
        }
    }
    out
}

#[tokio::test]
#[ignore = "needs time"]
async fn check_datascale_reports_memory_use_like_upstream() {
    for server in [Flavour::Upstream, Flavour::under_test()] {
        let cluster = Cluster::single(server).await.unwrap();
        let line = ["check", "datascale", "--auto-compact", "--auto-defrag"];
        let [theirs, ours] = [Flavour::Upstream, Flavour::under_test()].map(async |flavour| {
            Ctl::etcdctl(flavour, &cluster.endpoints()).unwrap().run(&line).await.unwrap().success().unwrap()
        });
        let (theirs, ours) = (theirs.await, ours.await);
        // The used memory may have decreased meanwhile, so the number may be negative.
        let shape = |text: &str| without_numbers(text).replace(": -N", ": N");
        assert_eq!(shape(&ours), shape(&theirs), "on a server of {server}");
        assert_eq!(count_keys(&mut cluster.client().await.unwrap(), "/etcdctl-check-datascale/").await, 0);
    }
}

#[tokio::test]
async fn interrupted_check_perf_prints_partial_result_and_cleans_up() {
    for server in [Flavour::Upstream, Flavour::under_test()] {
        let cluster = Cluster::single(server).await.unwrap();
        let mut client = cluster.client().await.unwrap();
        let mut command = Command::new(Flavour::under_test().etcdctl().unwrap());
        command.arg(format!("--endpoints={}", cluster.endpoints().join(","))).args(["check", "perf", "--auto-compact"]);
        let mut check = Process::start("check perf", command, &cluster.dir().join("check.log")).unwrap();
        until("300 keys of the check", WAIT_TIMEOUT, async || {
            check.check_running()?;
            let count = count_keys(&mut client, PERF_PREFIX).await;
            Ok(if count >= 300 { Check::Ready(()) } else { Check::Pending(format!("{count} keys")) })
        })
        .await
        .unwrap();
        kill_process(check.pid(), Signal::INT).unwrap();
        let status = check.wait_for_exit().await.unwrap();
        let log = check.log();
        let lines: Vec<&str> = log.lines().collect();
        let [compacting, compacted, throughput, slowest, deviation, verdict] = lines.as_slice() else {
            panic!("{log}");
        };
        assert!(compacting.starts_with("Compacting with revision "), "{log}");
        assert!(compacted.starts_with("Compacted with revision "), "{log}");
        assert!(throughput.ends_with(" writes/s"), "{log}");
        assert!(slowest.contains("Slowest request took "), "{log}");
        assert!(deviation.contains("Stddev "), "{log}");
        assert_eq!(*verdict == "PASS", status.success(), "{log}");
        assert_eq!(count_keys(&mut client, PERF_PREFIX).await, 0);
    }
}

#[tokio::test]
async fn completion_scripts_are_generated_for_all_shells() {
    for binary in [Flavour::under_test().etcdctl().unwrap(), Flavour::under_test().etcdutl().unwrap()] {
        for shell in ["bash", "zsh", "fish", "powershell"] {
            let script = Ctl::new(binary.clone()).run(&["completion", shell]).await.unwrap().success().unwrap();
            assert!(script.contains("completion") && script.contains("snapshot"), "{shell}");
            if shell == "bash" {
                let read = Ctl::new("/bin/bash".into()).run_with_input(&["-n"], &script).await.unwrap();
                assert_eq!(read.success().unwrap(), "");
            }
        }
    }
}
