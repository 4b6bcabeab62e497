//! Tests Quorate members that lack disk space, beside etcd.

use std::time::{Duration, Instant};

use quorate_e2e::binaries::Flavour::{Quorate, Upstream};
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::environment::volume::Volume;

use super::{Mixed, retry};

const ETCD: usize = 0;

/// All members but the first share the volume.
async fn start(release: &'static str, voters: usize, megabytes: u32, flags: &[&str]) -> (Mixed, Volume) {
    let mut cluster = Cluster::builder(Upstream, 3).prepare().unwrap();
    let volume = Volume::tmpfs(cluster.dir(), megabytes).await.unwrap();
    (1..3).for_each(|at| cluster.member(at).flag(format!("--data-dir={}/{at}", volume.path().display())));
    (Mixed::new(release, cluster).bootstrap(voters, flags).await, volume)
}

/// Starts etcd beside two Quorate members, and fills their disk while etcd leads.
async fn start_full(release: &'static str, flags: &[&str]) -> (Mixed, Volume) {
    let (mut mixed, volume) = start(release, 3, 1024, flags).await;
    mixed.switch(&[1, 2], Quorate).await;
    mixed.cluster.transfer_leadership(ETCD).await.unwrap();
    mixed.client(ETCD).await.put("old", "", None).await.unwrap();
    volume.fill_except(100 << 20).unwrap();
    retry("a Quorate leader", async || mixed.cluster.leader().await.ok().filter(|at| *at != ETCD).ok_or("etcd")).await;
    (mixed, volume)
}

async fn wait_for_alarm(mixed: &Mixed, is_raised: bool) {
    retry("the alarm", async || {
        let alarms = mixed.etcdctl(ETCD, "alarm list").await.success().map_err(|error| error.to_string())?;
        if alarms.contains("NOSPACE") == is_raised { Ok(()) } else { Err(alarms) }
    })
    .await;
}

async fn etcd_refuses_puts(release: &'static str) {
    let (mixed, volume) = start_full(release, &[]).await;
    let mut client = mixed.client(ETCD).await;
    for _ in 0..2 {
        wait_for_alarm(&mixed, true).await;
        // Together, these exceed the free space.
        for _ in 0..120 {
            let error = client.put("new", vec![0; 1 << 20], None).await.unwrap_err();
            assert!(error.to_string().contains("database space exceeded"), "{error}");
        }
        mixed.etcdctl(ETCD, "alarm disarm").await.success().unwrap();
    }
    assert_eq!(client.delete("old", None).await.unwrap().deleted(), 1);
    assert_eq!(client.get("new", None).await.unwrap().count(), 0);
    wait_for_alarm(&mixed, true).await;
    volume.free().unwrap();
    wait_for_alarm(&mixed, false).await;
    retry("a put", async || client.put("new", "", None).await).await;
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn etcd_3_6_refuses_puts_while_no_quorum_has_space() {
    etcd_refuses_puts("3.6").await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn etcd_3_7_refuses_puts_while_no_quorum_has_space() {
    etcd_refuses_puts("3.7").await;
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn etcd_3_5_gets_no_alarm_and_stays_healthy_while_no_quorum_has_space() {
    let (mixed, volume) = start_full("3.5", &["--enable-v2"]).await;
    let mut client = mixed.client(ETCD).await;
    // Until this times out, there is time for an alarm.
    client.put("new", "", None).await.unwrap_err();
    assert_eq!(mixed.etcdctl(ETCD, "alarm list").await.success().unwrap(), "");
    // With the v2 API, this is a request in the Raft log.
    assert_eq!(mixed.member(ETCD).get("/health").await.unwrap().0, 200);
    assert_eq!(client.delete("old", None).await.unwrap().deleted(), 1);
    assert_eq!(client.get("new", None).await.unwrap().count(), 0);
    volume.free().unwrap();
    retry("a put", async || client.put("new", "", None).await).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn etcd_catches_up_without_snapshot_after_disks_have_filled() {
    let (mut mixed, volume) = start("3.7", 3, 1024, &[]).await;
    mixed.switch(&[1, 2], Quorate).await;
    mixed.terminate(ETCD).await;
    retry("a put", async || mixed.client(1).await.put("missed", "", None).await).await;
    volume.fill_except(100 << 20).unwrap();
    // The members purge their logs before this.
    let mut client = mixed.client(1).await;
    let revision = client.get("missed", None).await.unwrap().header().unwrap().revision();
    client.compact(revision, None).await.unwrap();
    let reclaimed = || [1, 2].map(|at| mixed.logged(at, "reclaimed disk space"));
    retry("the reclaimed space", async || (!reclaimed().contains(&0)).then_some(()).ok_or(reclaimed())).await;
    mixed.cluster.launch(ETCD).unwrap();
    retry("the missed key", async || mixed.etcdctl(ETCD, "get missed").await.success()).await;
    assert_eq!(mixed.logged(ETCD, "applied snapshot"), 0);
}

#[tokio::test]
#[ignore = "needs root"]
async fn check_warns_if_import_fits_but_snapshot_does_not() {
    let (mut mixed, volume) = start("3.7", 2, 1024, &[]).await;
    for key in 0..30 {
        mixed.client(1).await.put(key.to_string(), vec![1; 1 << 20], None).await.unwrap();
    }
    mixed.terminate(1).await;
    let data_dir = format!("--data-dir={}/1", volume.path().display());
    for (free_mib, warns) in [(420, true), (600, false)] {
        volume.fill_except(free_mib << 20).unwrap();
        let report = Ctl::etcdutl(Quorate).unwrap().run(&["takeover", "check", &data_dir]).await.unwrap();
        let report = report.success().unwrap();
        assert_eq!(report.contains("for the leader's snapshot"), warns, "{report}");
    }
}

/// Only the new member can end the refusal of writes, and only the full one leads.
#[tokio::test]
#[ignore = "needs root"]
async fn leader_without_space_for_copy_of_database_brings_new_voter_up_to_date() {
    let (mut mixed, volume) = start("3.7", 2, 1024, &["--snapshot-count=20", "--snapshot-catchup-entries=10"]).await;
    let (mut client, value) = (mixed.client(ETCD).await, Vec::from_iter(rand::random_iter::<u8>().take(1 << 20)));
    for key in 0..80 {
        client.put(key.to_string(), value.clone(), None).await.unwrap();
    }
    mixed.switch(&[1], Quorate).await;
    volume.fill_except(150 << 20).unwrap();
    wait_for_alarm(&mixed, true).await;

    let data_dir = mixed.cluster.dir().join("with-space");
    mixed.cluster.member(2).flag(format!("--data-dir={}", data_dir.display()));
    mixed.start_learner(2, Upstream).await;
    retry("the promotion", async || client.member_promote(mixed.ids[&2]).await).await;
    assert!(mixed.logged(1, "sent database snapshot") > 0);
    retry("a put", async || client.put("new", "", None).await).await;
    // If the snapshot contains etcd's own publication, etcd serves only after that request's timeout.
    mixed.cluster.member(2).ready().await.unwrap();
    assert_eq!(mixed.client(2).await.get("79", None).await.unwrap().kvs()[0].value(), value);
}

#[tokio::test]
#[ignore = "needs root, time"]
async fn member_with_full_disk_waits_before_it_requests_leadership_that_it_gave_away() {
    let (mut mixed, volume) = start("3.7", 2, 1024, &[]).await;
    mixed.switch(&[1], Quorate).await;
    mixed.cluster.transfer_leadership(1).await.unwrap();
    volume.fill_except(100 << 20).unwrap();
    wait_for_alarm(&mixed, true).await;
    let started = Instant::now();
    mixed.client(1).await.move_leader(mixed.ids[&ETCD]).await.unwrap();
    let has_requested = async || (mixed.logged(1, "requesting leadership") > 0).then_some(()).ok_or("none");
    retry("the request", has_requested).await;
    assert!(started.elapsed() >= Duration::from_secs(10));
    retry("a Quorate leader", async || mixed.cluster.leader().await.ok().filter(|at| *at == 1).ok_or("etcd")).await;
}

/// Gives each member its own volume, and runs Quorate on the given ones.
async fn start_on_own_volumes(quorate: &[usize]) -> (Mixed, Vec<Volume>) {
    let (mut cluster, mut volumes) = (Cluster::builder(Upstream, 3).prepare().unwrap(), Vec::new());
    for at in 0..3 {
        let parent = cluster.dir().join(format!("disk-{at}"));
        std::fs::create_dir(&parent).unwrap();
        volumes.push(Volume::tmpfs(&parent, 1024).await.unwrap());
        cluster.member(at).flag(format!("--data-dir={}/data", volumes[at].path().display()));
    }
    let mut mixed = Mixed::new("3.7", cluster).bootstrap(3, &[]).await;
    mixed.switch(quorate, Quorate).await;
    (mixed, volumes)
}

#[tokio::test]
#[ignore = "needs root, time"]
async fn leader_that_cannot_write_transfers_leadership_although_all_disks_are_nearly_full() {
    let (mixed, volumes) = start_on_own_volumes(&[0, 1, 2]).await;
    mixed.cluster.transfer_leadership(0).await.unwrap();
    let mut client = mixed.client(1).await;
    let lease = client.lease_grant(600, None).await.unwrap().id();
    [1, 2, 0].into_iter().for_each(|at| volumes[at].fill_except(150 << 20).unwrap());
    retry("the refusal", async || client.put("key", "", None).await.err().ok_or("a put")).await;
    mixed.cluster.transfer_leadership(0).await.unwrap();
    retry("a leader that can't write", async || {
        volumes[0].fill().unwrap();
        // Each delete is an entry, and the full member flushes its store after a compaction.
        let _ = client.delete(vec![1; 1 << 20], None).await;
        let _ = mixed.etcdctl(0, "defrag").await;
        (mixed.logged(0, "not even for deletes") > 0).then_some(()).ok_or("not yet")
    })
    .await;
    retry("a renewal", async || {
        let _ = client.delete("key", None).await;
        client.lease_keep_alive(lease).await.map(drop)
    })
    .await;
    retry("another leader", async || mixed.cluster.leader().await.ok().filter(|at| *at != 0).ok_or("stalled")).await;
}

#[tokio::test]
#[ignore = "needs root, time"]
async fn member_that_cannot_write_gives_leadership_to_etcd_while_no_quorum_has_space() {
    let mut attempts = 0..5;
    let (mixed, volumes, mut client, lease) = loop {
        assert!(attempts.next().is_some(), "a full disk always stops Raft");
        let (mixed, volumes) = start_on_own_volumes(&[1, 2]).await;
        mixed.cluster.transfer_leadership(ETCD).await.unwrap();
        let (mut client, value) = (mixed.client(ETCD).await, Vec::from_iter(rand::random_iter::<u8>().take(1 << 20)));
        let lease = client.lease_grant(600, None).await.unwrap().id();
        retry("a member that can't write", async || {
            volumes[1].fill().unwrap();
            client.put("key", value.clone(), None).await.unwrap();
            (mixed.logged(1, "not even for deletes") > 0).then_some(()).ok_or("not yet")
        })
        .await;
        // A write that races with the failed flush stops Raft instead of pausing apply. Such a member can't lead.
        if mixed.logged(1, "the member restarts when disk space is freed") == 0 {
            break (mixed, volumes, client, lease);
        }
    };
    volumes[2].fill_except(150 << 20).unwrap();
    wait_for_alarm(&mixed, true).await;

    // As if it had won an election.
    let terms = mixed.logged(1, "became leader");
    retry("the stalled leader", async || {
        let _ = mixed.leader_client().await.move_leader(mixed.ids[&1]).await;
        (mixed.logged(1, "became leader") > terms).then_some(()).ok_or("not yet")
    })
    .await;
    retry("another leader", async || mixed.cluster.leader().await.ok().filter(|at| *at != 1).ok_or("stalled")).await;
    retry("a renewal", async || client.lease_keep_alive(lease).await.map(drop)).await;
    assert_eq!(mixed.logged(1, "requesting leadership"), 0);
}

#[tokio::test]
#[ignore = "needs root"]
async fn alarm_ends_with_removal_of_last_quorate_member() {
    let (mut mixed, volume) = start("3.7", 2, 1024, &[]).await;
    mixed.switch(&[1], Quorate).await;
    volume.fill_except(100 << 20).unwrap();
    wait_for_alarm(&mixed, true).await;
    let id = mixed.ids.remove(&1).unwrap();
    mixed
        .change_member(1, async |client| client.member_remove(id).await, |member| member.is_none().then_some(()))
        .await;
    wait_for_alarm(&mixed, false).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn alarm_for_full_disks_ends_under_etcd_leader() {
    let (mut mixed, volume) = start_full("3.7", &[]).await;
    wait_for_alarm(&mixed, true).await;
    [1, 2].into_iter().for_each(|at| mixed.kill(at));
    volume.free().unwrap();
    // With this timeout, the member doesn't campaign.
    mixed.cluster.member(1).flag("--election-timeout=50000");
    mixed.cluster.launch(1).unwrap();
    wait_for_alarm(&mixed, false).await;
    assert_eq!(mixed.member(ETCD).status().await.unwrap().leader(), mixed.ids[&ETCD]);
}

#[tokio::test]
#[ignore = "needs root, time"]
async fn shadow_without_space_lets_etcd_compact_its_log_and_joins_later() {
    let (mut mixed, volume) = start("3.7", 1, 1024, &["--snapshot-count=20", "--snapshot-catchup-entries=20"]).await;
    let (mut client, value) = (mixed.client(ETCD).await, Vec::from_iter(rand::random_iter::<u8>().take(1 << 20)));
    mixed.add_learner(1, Quorate).await;
    mixed.terminate(1).await;
    for key in 0..100 {
        client.put(key.to_string(), value.clone(), None).await.unwrap();
    }
    volume.fill_except(120 << 20).unwrap();
    mixed.cluster.launch(1).unwrap();
    retry("the message", async || (mixed.logged(1, "stopped requesting") > 0).then_some(()).ok_or("none")).await;
    retry("a Raft snapshot after which etcd compacts", async || {
        let skipped = mixed.logged(ETCD, "skip compaction");
        for _ in 0..200 {
            client.put("small", "", None).await.unwrap();
        }
        (mixed.logged(ETCD, "skip compaction") == skipped).then_some(()).ok_or("skipped")
    })
    .await;
    assert!(mixed.logged(ETCD, "sending database snapshot") <= 2);
    volume.free().unwrap();
    mixed.cluster.member(1).ready().await.unwrap();
}
