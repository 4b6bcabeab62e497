//! Tests Quorate members that lack disk space, beside etcd.

use std::time::{Duration, Instant};

use quorate_e2e::binaries::Flavour::{Quorate, Upstream};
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
