//! Faults that a cluster must survive: slow disks, partial network partitions and a rolling snapshot restore.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::environment::machines::Machines;
use quorate_e2e::member::connect;
use quorate_e2e::wait::{self, Check};

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test]
#[ignore = "needs root, tools"]
async fn election_succeeds_with_350_ms_fsync_latency() {
    let mut cluster = start_machines(3).await;
    let old = cluster.leader().await.unwrap().unwrap();
    (0..3).filter_map(|at| cluster.member(at)).for_each(|member| member.disk.delay(Duration::from_millis(350)));
    cluster.kill(old).await.unwrap();
    let new = cluster.leader().await.unwrap().expect("a leader");
    put_to(&cluster, new).await;
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn leader_without_quorum_is_replaced_in_partial_partition() {
    let mut cluster = start_machines(4).await;
    let old = cluster.leader().await.unwrap().unwrap();
    let cut_off = [(old + 1) % 4, (old + 2) % 4];
    for other in cut_off {
        cluster.drop_packets(old, other).await.unwrap();
        cluster.drop_packets(other, old).await.unwrap();
    }
    put_to(&cluster, cut_off[0]).await;
}

/// No successor could win, because the leader's vote needs an fsync.
#[tokio::test]
#[ignore = "needs root, tools"]
async fn leader_with_stalled_wal_stays_while_follower_is_down() {
    let mut cluster = start_machines(3).await;
    let leader = cluster.leader().await.unwrap().unwrap();
    cluster.kill((leader + 1) % 3).await.unwrap();
    cluster.member(leader).unwrap().disk.delay(WAIT_TIMEOUT);
    let mut client = connect(&cluster.endpoints()[leader..=leader]).await.unwrap();
    for _ in 0..8 {
        assert!(tokio::time::timeout(Duration::from_secs(1), client.put("key", "", None)).await.is_err());
        client.get("key", None).await.unwrap();
    }
}

async fn start_machines(size: usize) -> Machines {
    let mut machines = Machines::prepare(Flavour::under_test(), size, &[]).await.unwrap();
    (0..size).try_for_each(|at| machines.launch(at)).unwrap();
    machines
}

/// Retries a write until it succeeds.
async fn put_to(cluster: &Machines, at: usize) {
    let mut client = connect(&cluster.endpoints()[at..=at]).await.unwrap();
    wait::until("a write", WAIT_TIMEOUT, async || {
        Ok(Check::from_result(client.put("key", "value", None).await.map(drop)))
    })
    .await
    .unwrap();
}

fn restore(snapshot: &Path, cluster: &Cluster, at: usize, token: &str) {
    let member = &cluster.members()[at];
    std::fs::remove_dir_all(member.data_dir()).unwrap();
    let mut command = Command::new(Flavour::under_test().etcdutl().unwrap());
    command.args(["snapshot", "restore"]).arg(snapshot).arg("--data-dir").arg(member.data_dir());
    command.args(["--name", member.name(), "--initial-advertise-peer-urls", &member.peer_url()]);
    command.args(["--initial-cluster", cluster.initial_cluster(), "--initial-cluster-token", token]);
    assert!(command.output().unwrap().status.success());
}

/// The restore has another token than the members' flags, so an empty member derives IDs that the cluster doesn't list.
/// All members also have a leftover `--force-new-cluster`.
#[tokio::test]
async fn empty_members_form_no_second_cluster_beside_one_with_other_ids() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 3).start().await.unwrap();
    let snapshot = cluster.dir().join("snapshot.db");
    let ctl = Ctl::etcdctl(Flavour::Quorate, &[cluster.members()[0].endpoint()]).unwrap();
    ctl.run(&["snapshot", "save", snapshot.to_str().unwrap()]).await.unwrap().success().unwrap();
    cluster.kill_all().unwrap();
    for at in 0..3 {
        restore(&snapshot, &cluster, at, "restored");
        cluster.member(at).flag("--force-new-cluster");
    }
    cluster.launch_all().await.unwrap();
    // A linearizable read, so this member has the others' client URLs afterwards.
    let mut survivor = cluster.members()[2].client().await.unwrap();
    survivor.get("key", None).await.unwrap();
    assert_eq!(survivor.member_list().await.unwrap().members().len(), 3);
    for at in [0, 1] {
        cluster.member(at).kill().unwrap();
        std::fs::remove_dir_all(cluster.members()[at].data_dir()).unwrap();
    }
    for at in [0, 1] {
        cluster.launch(at).unwrap();
        let log = crate::recovery::data_loss::failure_log(&mut cluster, at).await;
        crate::recovery::fatal_errors::assert_reason(&log, "this member would form a second cluster");
    }
}

/// Restores a snapshot on one member after another, without first stopping the whole cluster, as runbooks for etcd
/// describe. The first restored member must tolerate peers that still belong to the old cluster.
#[tokio::test]
async fn rolling_in_place_snapshot_restore_succeeds() {
    let mut cluster = Cluster::builder(Flavour::under_test(), 3).start().await.unwrap();
    cluster.members()[0].client().await.unwrap().put("key", "saved", None).await.unwrap();
    let snapshot = cluster.dir().join("snapshot.db");
    let endpoint = cluster.members()[0].endpoint();
    let ctl = Ctl::etcdctl(Flavour::under_test(), &[endpoint]).unwrap();
    ctl.run(&["snapshot", "save", snapshot.to_str().unwrap()]).await.unwrap().success().unwrap();
    cluster.client().await.unwrap().put("key", "later", None).await.unwrap();
    for at in 0..3 {
        cluster.member(at).terminate().await.unwrap();
        restore(&snapshot, &cluster, at, "restored");
        cluster.launch(at).unwrap();
        if at == 0 {
            cluster.member(0).running().unwrap().wait_for_log("cluster ID mismatch").await.unwrap();
        }
    }
    for at in 0..3 {
        cluster.member(at).ready().await.unwrap();
    }
    let found = cluster.client().await.unwrap().get("key", None).await.unwrap();
    assert_eq!(found.kvs()[0].value(), b"saved");
}
