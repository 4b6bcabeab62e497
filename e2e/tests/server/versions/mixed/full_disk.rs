//! Tests Quorate members that lack disk space, beside etcd.

use quorate_e2e::binaries::Flavour::{Quorate, Upstream};
use quorate_e2e::cluster::Cluster;
use quorate_e2e::environment::volume::Volume;

use super::{Mixed, retry};

const ETCD: usize = 0;

/// All members but the first share the volume.
async fn start(voters: usize, megabytes: u32, flags: &[&str]) -> (Mixed, Volume) {
    let mut cluster = Cluster::builder(Upstream, 3).prepare().unwrap();
    let volume = Volume::tmpfs(cluster.dir(), megabytes).await.unwrap();
    (1..3).for_each(|at| cluster.member(at).flag(format!("--data-dir={}/{at}", volume.path().display())));
    (Mixed::new("3.7", cluster).bootstrap(voters, flags).await, volume)
}

#[tokio::test]
#[ignore = "needs root"]
async fn etcd_accepts_no_put_while_no_quorum_has_space() {
    let (mut mixed, volume) = start(3, 1024, &[]).await;
    mixed.switch(&[1, 2], Quorate).await;
    mixed.cluster.transfer_leadership(ETCD).await.unwrap();
    let mut client = mixed.client(ETCD).await;
    client.put("old", "", None).await.unwrap();
    volume.fill_except(100 << 20).unwrap();
    retry("a Quorate leader", async || mixed.cluster.leader().await.ok().filter(|at| *at != ETCD).ok_or("etcd")).await;
    client.put("new", "", None).await.unwrap_err();
    assert_eq!(client.delete("old", None).await.unwrap().deleted(), 1);
    assert_eq!(client.get("new", None).await.unwrap().count(), 0);
    volume.free().unwrap();
    retry("a put", async || client.put("new", "", None).await).await;
}

#[tokio::test]
#[ignore = "needs root, time"]
async fn shadow_without_space_lets_etcd_compact_its_log_and_joins_later() {
    let (mut mixed, volume) = start(1, 1024, &["--snapshot-count=20", "--snapshot-catchup-entries=20"]).await;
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
