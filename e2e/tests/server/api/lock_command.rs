//! Checks that `etcdctl lock` and `etcdctl elect` don't outlast their lock.

use std::process::Command;

use etcd_client::{DeleteOptions, GetOptions};
use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::environment::link::Link;
use quorate_e2e::process::Process;

/// Holds a file lock in an orphaned process of another session, which ignores SIGTERM.
const STUBBORN: &str = r#"(setsid flock held sh -c 'trap "" TERM; echo begun; sleep 60' &); sleep 60"#;

async fn start(cluster: &Cluster, endpoint: &str, arguments: &[&str], output: &str) -> Process {
    let mut command = Command::new(Flavour::Quorate.etcdctl().unwrap());
    command.env_clear().env("PATH", std::env::var_os("PATH").unwrap()).current_dir(cluster.dir());
    command.arg(format!("--endpoints={endpoint}")).args(arguments);
    let log = tempfile::NamedTempFile::new_in(cluster.dir()).unwrap().keep().unwrap().1;
    let mut process = Process::start("etcdctl", command, &log).unwrap();
    process.wait_for_log(output).await.unwrap();
    process
}

/// Gets the lock, and fails if a process of [`STUBBORN`] is still running then.
async fn assert_next_runs_alone(cluster: &Cluster) {
    let held = cluster.dir().join("held");
    let next = ["lock", "job", "--", "flock", "--nonblock", held.to_str().unwrap(), "true"];
    let etcdctl = Ctl::etcdctl(Flavour::Quorate, &cluster.endpoints()).unwrap();
    etcdctl.run(&next).await.unwrap().success().unwrap();
}

#[tokio::test]
async fn command_is_stopped_before_next_holder_if_etcdctl_is_cut_off_paused_or_killed() {
    let run = async |fault| {
        let cluster = Cluster::single(Flavour::under_test()).await.unwrap();
        let link = Link::start(cluster.endpoints()[0].parse().unwrap()).await.unwrap();
        let arguments = ["lock", "--ttl=5", "job", "--", "sh", "-c", STUBBORN];
        let mut holder = start(&cluster, &link.url(), &arguments, "begun").await;
        match fault {
            "cut" => link.cut(),
            "pause" => holder.pause().unwrap(),
            _ => holder.signal(rustix::process::Signal::KILL).unwrap(),
        }
        assert_next_runs_alone(&cluster).await;
        holder.resume().unwrap();
        assert!(!holder.wait_for_exit().await.unwrap().success(), "{fault}");
    };
    tokio::join!(run("cut"), run("pause"), run("kill"));
}

/// With these TTLs, the next renewal is too late for the test, and would show no deleted key.
#[tokio::test]
async fn holder_exits_when_its_lease_is_revoked_or_its_key_is_deleted() {
    let cluster = Cluster::single(Flavour::under_test()).await.unwrap();
    let mut client = cluster.client().await.unwrap();
    for (arguments, output, revokes) in [
        (&["lock", "--ttl=600", "job", "--", "sh", "-c", STUBBORN][..], "begun", true),
        (&["lock", "--ttl=600", "job"], "job/", false),
        (&["elect", "job", "me"], "job/", false),
    ] {
        let mut holder = start(&cluster, &cluster.endpoints()[0], arguments, output).await;
        let lease = client.get("job/", Some(GetOptions::new().with_prefix())).await.unwrap().kvs()[0].lease();
        match revokes {
            true => drop(client.lease_revoke(lease).await.unwrap()),
            false => drop(client.delete("job/", Some(DeleteOptions::new().with_prefix())).await.unwrap()),
        }
        assert_eq!(holder.wait_for_exit().await.unwrap().code(), Some(1));
        assert!(holder.log().contains("session expired"), "{}", holder.log());
        assert_next_runs_alone(&cluster).await;
    }
}

#[tokio::test]
async fn command_outlasts_the_ttl_while_the_lease_is_renewed() {
    let cluster = Cluster::single(Flavour::under_test()).await.unwrap();
    let etcdctl = Ctl::etcdctl(Flavour::Quorate, &cluster.endpoints()).unwrap();
    etcdctl.run(&["lock", "--ttl=4", "job", "sleep", "5"]).await.unwrap().success().unwrap();
}
