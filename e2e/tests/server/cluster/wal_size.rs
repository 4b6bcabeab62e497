//! The WAL's size limit. The volumes are too small for the delay of purges.

use std::time::Duration;

use quorate_e2e::chaos::Cluster;
use quorate_e2e::wait::{self, Check};

use super::chaos::deploy;

/// The limit of a small store, and twice the limit. Both include the active segment.
const SEGMENTS: usize = 3;
const OVERDUE_SEGMENTS: usize = 5;

#[tokio::test]
#[ignore = "needs root, tools"]
async fn wal_is_purged_by_size_although_disk_of_follower_hangs() {
    assert_purged(deploy("").await).await;
}

#[tokio::test]
#[ignore = "needs root, tools"]
async fn wal_of_mixed_cluster_is_purged_by_size_although_disk_of_follower_hangs() {
    assert_purged(deploy("unfinalized").await).await;
}

async fn assert_purged(mut cluster: Cluster) {
    cluster.frozen = Some((2, cluster.members[2].data_volume.freeze().unwrap()));
    let mut client = etcd_client::Client::connect([cluster.client_url(0)], None).await.unwrap();
    let mut revision = 0;
    // Seven segments, in far fewer entries than the flags allow.
    for _ in 0..40 {
        for _ in 0..10 {
            revision = client.put("key", vec![1; 1 << 20], None).await.unwrap().header().unwrap().revision();
        }
        client.compact(revision, None).await.unwrap();
    }
    wait_for_purge(&cluster, 0, OVERDUE_SEGMENTS).await;
    wait_for_purge(&cluster, 1, SEGMENTS).await;

    cluster.frozen = None;
    cluster.kill(1).await.unwrap();
    cluster.start(1).unwrap();
    for at in [1, 2] {
        cluster.wait_until_healthy(at).await.unwrap();
        let mut client = etcd_client::Client::connect([cluster.client_url(at)], None).await.unwrap();
        assert_eq!(client.get("key", None).await.unwrap().kvs()[0].mod_revision(), revision);
    }
}

async fn wait_for_purge(cluster: &Cluster, at: usize, max_segments: usize) {
    wait::until(&format!("the purge of member {at}"), Duration::from_secs(40), async || {
        let files = std::fs::read_dir(cluster.members[at].wal_dir()).unwrap().flatten();
        let count = files.filter(|file| file.path().extension().is_some_and(|extension| extension == "wal")).count();
        Ok(if count <= max_segments { Check::Ready(()) } else { Check::Pending(format!("{count} segments")) })
    })
    .await
    .unwrap();
}
