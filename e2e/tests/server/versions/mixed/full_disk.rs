//! Tests Quorate members that lack disk space, beside etcd.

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
async fn start_full(release: &'static str, commands: &[&str]) -> (Mixed, Volume) {
    let (mut mixed, volume) = start(release, 3, 1024, &[]).await;
    mixed.switch(&[1, 2], Quorate).await;
    mixed.cluster.transfer_leadership(ETCD).await.unwrap();
    for line in ["put old value"].iter().chain(commands) {
        mixed.etcdctl(ETCD, line).await.success().unwrap();
    }
    volume.fill_except(100 << 20).unwrap();
    // Unlike `Status`, the metric needs no login.
    let leads = async |at| mixed.member(at).get("/metrics").await.unwrap().1.contains("\netcd_server_is_leader 1");
    retry("a Quorate leader", async || (leads(1).await || leads(2).await).then_some(()).ok_or("none")).await;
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
async fn etcd_3_5_refuses_puts_while_no_quorum_has_space() {
    etcd_refuses_puts("3.5").await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn etcd_3_7_refuses_puts_while_no_quorum_has_space() {
    etcd_refuses_puts("3.7").await;
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn etcd_3_5_keeps_checking_permissions_while_no_quorum_has_space() {
    let users = ["user add root:secret", "user add ann:secret", "auth enable"];
    let (mixed, volume) = start_full("3.5", &users).await;
    // Until its timeout, there is time for an alarm.
    let put = "--user=root:secret put new value";
    mixed.etcdctl(ETCD, put).await.success().unwrap_err();
    let error = mixed.etcdctl(ETCD, "--user=ann:secret del old").await.success().unwrap_err();
    assert!(error.to_string().contains("permission denied"), "{error}");
    volume.free().unwrap();
    retry("a put", async || mixed.etcdctl(ETCD, put).await.success()).await;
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
