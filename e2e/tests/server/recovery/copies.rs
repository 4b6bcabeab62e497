//! A damaged copy of a data directory, started elsewhere to look at it, must never get the original removed from its cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::member::Member;
use quorate_e2e::wait::{self, Look};

use crate::recovery::damage::{copy, count, put_many, refusal_of};
use crate::recovery::repairs::{KEYS, all_are_back, fill, listed, spoil, three};

const LIMIT: Duration = Duration::from_secs(30);

/// Returns a cluster whose member 2 is down, its ids, and a member at other addresses with a damaged copy of that one's data directory.
async fn original_and_copy() -> (Cluster, BTreeSet<u64>, Member) {
    let mut cluster = three();
    let before = fill(&mut cluster).await;
    cluster.member(2).terminate().await.unwrap();
    let copied = Member::prepare(Flavour::Quorate, "copy", cluster.folder()).unwrap();
    copy(&cluster.members()[2].data_dir(), &copied.data_dir());
    spoil(&copied.data_dir().join("member/wal"));
    (cluster, before, copied)
}

#[tokio::test]
async fn a_damaged_copy_is_refused_while_the_original_is_down_and_while_it_runs() {
    let (mut cluster, before, mut copied) = original_and_copy().await;
    for _ in 0..2 {
        copied.start(&copied.initial_entry()).unwrap();
        let said = refusal_of(&mut copied).await;
        assert!(said.lines().last().unwrap().contains("is a copy"), "{said}");
        if !cluster.members()[2].is_started() {
            cluster.launch(2).unwrap();
        }
        all_are_back(&mut cluster, &before).await;
    }
}

#[tokio::test]
async fn a_damaged_copy_starts_alone_with_force_new_cluster() {
    let (mut cluster, before, mut copied) = original_and_copy().await;
    copied.flag("--force-new-cluster");
    copied.start(&copied.initial_entry()).unwrap();
    copied.ready().await.unwrap();
    let mut client = copied.client().await.unwrap();
    assert_eq!(count(&mut client).await, i64::from(KEYS));
    assert_eq!(client.member_list().await.unwrap().members().len(), 1);
    client.put("key of the copy", "", None).await.unwrap();

    cluster.launch(2).unwrap();
    all_are_back(&mut cluster, &before).await;
}

/// A cloned machine has the original's flags, but the others don't reach it at the advertised URL.
#[tokio::test]
async fn a_damaged_copy_that_advertises_the_url_of_the_original_does_not_replace_it() {
    let (mut cluster, before, mut copied) = original_and_copy().await;
    let original = &cluster.members()[2];
    copied.flag(format!("--name={}", original.name()));
    copied.flag(format!("--initial-advertise-peer-urls={}", original.peer_url()));
    copied.start(cluster.initial_cluster()).unwrap();
    wait::until("the leader's answer to the copy", LIMIT, async || {
        let process = copied.running()?;
        let log = process.log();
        let has_asked =
            ["waiting for the other members", "this member was replaced"].iter().any(|sign| log.contains(sign));
        Ok(if has_asked || process.ended()?.is_some() { Look::Yes(()) } else { Look::NotYet(log) })
    })
    .await
    .unwrap();
    // The copy may ask again meanwhile.
    for _ in 0..5 {
        put_many(&cluster, 0, 0, KEYS).await;
    }
    assert_eq!(listed(&cluster).await, before);

    cluster.launch(2).unwrap();
    all_are_back(&mut cluster, &before).await;
}
