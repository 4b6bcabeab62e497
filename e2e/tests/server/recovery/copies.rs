//! Starts corrupt copies of a data directory elsewhere, as an administrator might to inspect them. A copy must never
//! get the original member removed from its cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::member::Member;
use quorate_e2e::wait::{self, Check};

use crate::recovery::data_loss::{copy_dir, count_keys, member_failure_log, put_many};
use crate::recovery::replacement::{
    KEYS, assert_recovered, corrupt_wal, ids_from_leader, prepare_cluster, start_and_fill,
};

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns a cluster with member 2 stopped, its member IDs, and a separate member with a corrupt copy of member 2's
/// data directory.
async fn original_and_copy() -> (Cluster, BTreeSet<u64>, Member) {
    let mut cluster = prepare_cluster();
    let before = start_and_fill(&mut cluster).await;
    cluster.member(2).terminate().await.unwrap();
    let copied = Member::prepare(Flavour::Quorate, "copy", cluster.dir()).unwrap();
    copy_dir(&cluster.members()[2].data_dir(), &copied.data_dir());
    corrupt_wal(&copied.data_dir().join("member/wal"));
    (cluster, before, copied)
}

#[tokio::test]
async fn corrupt_data_dir_copy_is_rejected_with_original_up_or_down() {
    let (mut cluster, before, mut copied) = original_and_copy().await;
    for _ in 0..2 {
        copied.start(&copied.initial_entry()).unwrap();
        let output = member_failure_log(&mut copied).await;
        assert!(output.lines().last().unwrap().contains("is a copy"), "{output}");
        if !cluster.members()[2].is_started() {
            cluster.launch(2).unwrap();
        }
        assert_recovered(&mut cluster, &before).await;
    }
}

#[tokio::test]
async fn corrupt_data_dir_copy_starts_alone_with_force_new_cluster() {
    let (mut cluster, before, mut copied) = original_and_copy().await;
    copied.flag("--force-new-cluster");
    copied.start(&copied.initial_entry()).unwrap();
    copied.ready().await.unwrap();
    let mut client = copied.client().await.unwrap();
    assert_eq!(count_keys(&mut client).await, i64::from(KEYS));
    assert_eq!(client.member_list().await.unwrap().members().len(), 1);
    client.put("key of the copy", "", None).await.unwrap();

    cluster.launch(2).unwrap();
    assert_recovered(&mut cluster, &before).await;
}

/// Simulates a cloned VM with a corrupt data directory. It has the original member's name and peer URL, but isn't
/// reachable at that URL. Its attempt to rejoin as a new member must not remove the original from the cluster.
#[tokio::test]
async fn corrupt_clone_with_same_peer_url_does_not_replace_original() {
    let (mut cluster, before, mut copied) = original_and_copy().await;
    let original = &cluster.members()[2];
    copied.flag(format!("--name={}", original.name()));
    copied.flag(format!("--initial-advertise-peer-urls={}", original.peer_url()));
    copied.start(cluster.initial_cluster()).unwrap();
    wait::until("the leader's response to the copy", WAIT_TIMEOUT, async || {
        let process = copied.running()?;
        let log = process.log();
        let has_requested =
            ["waiting for the other members", "this member was replaced"].iter().any(|message| log.contains(message));
        Ok(if has_requested || process.try_wait()?.is_some() { Check::Ready(()) } else { Check::Pending(log) })
    })
    .await
    .unwrap();
    // The member started from the corrupt copy keeps requesting to replace the original member. Write for a while to
    // give it time to retry, then check that the membership is unchanged.
    for _ in 0..5 {
        put_many(&cluster, 0, 0, KEYS).await;
    }
    assert_eq!(ids_from_leader(&cluster).await, before);

    cluster.launch(2).unwrap();
    assert_recovered(&mut cluster, &before).await;
}
