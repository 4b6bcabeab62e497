//! Kills members at random points during rare operations: bootstrap, snapshot installation and WAL purging. They must
//! restart with all acknowledged data.
//!
//! `QUORATE_E2E_KILLS=70` sets the number of kills per test. The small default is only a smoke test.

use std::time::Duration;

use etcd_client::Client;
use futures::future::join_all;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::wait::{self, Check};

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

fn kills() -> u32 {
    std::env::var("QUORATE_E2E_KILLS").map_or(3, |kills| kills.parse().unwrap())
}

/// Sleeps for a random time up to `within`, to randomize the crash point.
async fn random_sleep(within: Duration) {
    tokio::time::sleep(within.mul_f64(rand::random())).await;
}

#[tokio::test]
async fn bootstrap_recovers_from_sigkill() {
    for _ in 0..kills().div_ceil(3) {
        let mut cluster = Cluster::builder(Flavour::under_test(), 3).prepare().unwrap();
        for at in 0..3 {
            cluster.launch(at).unwrap();
        }
        for at in 0..3 {
            random_sleep(Duration::from_millis(250)).await;
            cluster.member(at).kill().unwrap();
        }
        cluster.launch_all().await.unwrap();
        cluster.client().await.unwrap().put("key", "value", None).await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs time"]
async fn member_killed_during_snapshot_install_catches_up() {
    for _ in 0..kills() {
        let mut cluster = start_with_frequent_purges(3).await;
        let lagging = (cluster.leader().await.unwrap() + 1) % 3;
        receive_snapshot(&mut cluster, lagging).await;
        random_sleep(Duration::from_millis(300)).await;
        cluster.member(lagging).kill().unwrap();
        cluster.launch(lagging).unwrap();
        cluster.member(lagging).ready().await.unwrap();
        cluster.check_hashes_match().await.unwrap();
    }
}

/// Keeps a member down until the others have compacted the Raft entries that it missed, then restarts it. Returns once
/// it starts receiving a snapshot.
async fn receive_snapshot(cluster: &mut Cluster, lagging: usize) {
    const MISSED: usize = 1500;
    /// Log messages by which a Quorate or etcd leader shows that it has compacted the missed entries.
    const SNAPSHOT_MESSAGES: [&str; 2] = ["sending merged snapshot", "saved snapshot"];
    let others = [(lagging + 1) % 3, (lagging + 2) % 3];
    let client = cluster.members()[others[0]].client().await.unwrap();
    cluster.member(lagging).kill().unwrap();
    put_all(&client, 0, MISSED, 2000).await;
    wait::until("a leader without the missed entries", WAIT_TIMEOUT, async || {
        let logs = cluster.member(others[0]).running()?.log() + &cluster.member(others[1]).running()?.log();
        Ok(if SNAPSHOT_MESSAGES.iter().any(|message| logs.contains(message)) {
            Check::Ready(())
        } else {
            Check::Pending("it has them".to_owned())
        })
    })
    .await
    .unwrap();
    cluster.launch(lagging).unwrap();
    cluster.member(lagging).running().unwrap().wait_for_log("receiving database snapshot").await.unwrap();
}

/// Starts a cluster that takes a snapshot and purges old WAL segments at every check, which is once a second.
async fn start_with_frequent_purges(size: usize) -> Cluster {
    let builder = Cluster::builder(Flavour::under_test(), size);
    builder.flag("--snapshot-count=100").flag("--snapshot-catchup-entries=10").start().await.unwrap()
}

#[tokio::test]
#[ignore = "needs time"]
async fn member_killed_during_wal_purge_keeps_acknowledged_writes() {
    const WRITES: usize = 200;
    for _ in 0..kills() {
        let mut cluster = start_with_frequent_purges(1).await;
        let client = cluster.client().await.unwrap();
        let wal_dir = cluster.members()[0].data_dir().join("member/wal");
        let mut batches = 0;
        wait::until("a second WAL segment", WAIT_TIMEOUT, async || {
            put_all(&client, batches, WRITES, 64 << 10).await;
            batches += 1;
            let files =
                std::fs::read_dir(&wal_dir).unwrap().map(|file| file.unwrap().file_name().into_string().unwrap());
            let files: Vec<_> = files.filter(|name| name.ends_with(".wal")).collect();
            Ok(if files.len() > 1 { Check::Ready(()) } else { Check::Pending(format!("{files:?}")) })
        })
        .await
        .unwrap();
        // The server checks once a second whether it can remove old segments.
        random_sleep(Duration::from_millis(1500)).await;
        cluster.member(0).kill().unwrap();
        cluster.launch(0).unwrap();
        cluster.member(0).ready().await.unwrap();
        let mut client = cluster.client().await.unwrap();
        let counted = client.get("", Some(etcd_client::GetOptions::new().with_all_keys().with_count_only())).await;
        assert_eq!(counted.unwrap().count(), i64::from(batches) * WRITES as i64);
    }
}

/// Writes all keys of a batch concurrently. All of them must be acknowledged.
async fn put_all(client: &Client, batch: u32, count: usize, bytes: usize) {
    let puts = (0..count).map(|key| {
        let mut client = client.clone();
        async move { client.put(format!("{batch}/{key}"), vec![b'v'; bytes], None).await }
    });
    for put in join_all(puts).await {
        put.unwrap();
    }
}
