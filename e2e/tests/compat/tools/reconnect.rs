//! Checks that etcdctl's `watch` and `lease keep-alive` continue after a restart of the server.

use std::process::Command;
use std::time::Duration;

use etcd_client::Client;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::process::Process;
use quorate_e2e::wait::{Check, until};

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
const CLIENTS: [Flavour; 2] = [Flavour::Upstream, Flavour::Quorate];

fn spawn_etcdctl(client: Flavour, cluster: &Cluster, arguments: &[&str]) -> Process {
    let mut command = Command::new(client.etcdctl().unwrap());
    command.arg(format!("--endpoints={}", cluster.endpoints().join(","))).args(arguments);
    let name = format!("{client} {}", arguments.join(" "));
    let log = cluster.dir().join(format!("{client}-{}.log", arguments[0]));
    Process::start(&name, command, &log).unwrap()
}

async fn restart(cluster: &mut Cluster) {
    cluster.member(0).kill().unwrap();
    cluster.launch(0).unwrap();
    cluster.member(0).ready().await.unwrap();
}

/// Puts a value until the watch shows it, because etcdctl doesn't print when a watch has started.
async fn put_until_watched(watch: &mut Process, client: &mut Client, value: &str) {
    until(&format!("{value} in a watch"), WAIT_TIMEOUT, async || {
        watch.check_running()?;
        client.put("k", value, None).await.unwrap();
        Ok(if watch.log().contains(value) { Check::Ready(()) } else { Check::Pending(watch.log()) })
    })
    .await
    .unwrap();
}

async fn wait_for_keepalives(process: &mut Process, more_than: usize) -> usize {
    until("renewals of a lease", WAIT_TIMEOUT, async || {
        process.check_running()?;
        let count = process.log().matches("keepalived with TTL").count();
        Ok(if count > more_than { Check::Ready(count) } else { Check::Pending(process.log()) })
    })
    .await
    .unwrap()
}

async fn check_watch(server: Flavour) {
    let mut cluster = Cluster::single(server).await.unwrap();
    for flavour in CLIENTS {
        let mut watch = spawn_etcdctl(flavour, &cluster, &["watch", "k"]);
        let mut client = cluster.client().await.unwrap();
        put_until_watched(&mut watch, &mut client, &format!("{flavour}-before")).await;
        restart(&mut cluster).await;
        let mut client = cluster.client().await.unwrap();
        client.put("k", format!("{flavour}-missed-by-nobody"), None).await.unwrap();
        watch.wait_for_log(&format!("{flavour}-missed-by-nobody")).await.unwrap();
    }
}

async fn check_keep_alive(server: Flavour) {
    let mut cluster = Cluster::single(server).await.unwrap();
    for flavour in CLIENTS {
        let mut client = cluster.client().await.unwrap();
        let id = format!("{:x}", client.lease_grant(12, None).await.unwrap().id());
        let mut process = spawn_etcdctl(flavour, &cluster, &["lease", "keep-alive", &id]);
        let before = wait_for_keepalives(&mut process, 0).await;
        restart(&mut cluster).await;
        let after = wait_for_keepalives(&mut process, before).await;
        wait_for_keepalives(&mut process, after).await;
        cluster.client().await.unwrap().lease_revoke(i64::from_str_radix(&id, 16).unwrap()).await.unwrap();
        let status = process.wait_for_exit().await.unwrap();
        assert!(status.success(), "{flavour}");
        assert!(process.log().contains("expired or revoked"), "{flavour}: {}", process.log());
    }
}

#[tokio::test]
async fn watch_resumes_without_gaps_after_etcd_restart() {
    check_watch(Flavour::Upstream).await;
}

#[tokio::test]
async fn watch_resumes_without_gaps_after_quorate_restart() {
    check_watch(Flavour::under_test()).await;
}

#[tokio::test]
async fn lease_keep_alive_resumes_after_etcd_restart() {
    check_keep_alive(Flavour::Upstream).await;
}

#[tokio::test]
async fn lease_keep_alive_resumes_after_quorate_restart() {
    check_keep_alive(Flavour::under_test()).await;
}

/// The server keeps simple tokens only in memory, so a restart loses them.
#[tokio::test]
async fn watch_reauthenticates_after_restart_invalidates_token() {
    let mut cluster = Cluster::single(Flavour::Upstream).await.unwrap();
    let ctl = Ctl::etcdctl(Flavour::Upstream, &cluster.endpoints()).unwrap();
    for line in ["user add root:secret", "auth enable"] {
        ctl.run(&line.split(' ').collect::<Vec<_>>()).await.unwrap().success().unwrap();
    }
    for flavour in CLIENTS {
        let as_root = Ctl::etcdctl(Flavour::Upstream, &cluster.endpoints()).unwrap().argument("--user=root:secret");
        let put = async |value: &str| as_root.run(&["put", "k", value]).await.unwrap().success().unwrap();
        let mut watch = spawn_etcdctl(flavour, &cluster, &["watch", "k", "--user=root:secret"]);
        let first = format!("{flavour}-before");
        until("an event", WAIT_TIMEOUT, async || {
            put(&first).await;
            Ok(if watch.log().contains(&first) { Check::Ready(()) } else { Check::Pending(watch.log()) })
        })
        .await
        .unwrap();
        restart(&mut cluster).await;
        put(&format!("{flavour}-after")).await;
        watch.wait_for_log(&format!("{flavour}-after")).await.unwrap();
    }
}
