//! Publishes a member's name and client URLs to the cluster at startup.

use std::time::Duration;

use quorate_backoff::Backoff;
use quorate_consensus as consensus;
use quorate_proto::membershippb;
use quorate_proto::served::etcdserverpb as pb;
use quorate_store::Store;

const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(100));
/// Retry interval while a full disk blocks writes. The member restarts once there is space.
const DISK_FULL_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Proposes the attributes until they are committed, which requires a quorum. Proposes nothing if the cluster already
/// has them. The first member of a new cluster to do so also names its timeline.
pub async fn publish_attributes(raft: &consensus::Handle, store: &Store, name: &str, client_urls: Vec<String>) {
    let member_id = raft.identity().member_id;
    let attrs = membershippb::Attributes { name: name.to_owned(), client_urls };
    let mut backoff = RETRY_BACKOFF;
    loop {
        if raft.read_barrier().await.is_ok()
            && store.member_attributes().iter().any(|(id, known)| *id == member_id && *known == attrs)
        {
            return;
        }
        let request = membershippb::ClusterMemberAttrSetRequest { member_id, member_attributes: Some(attrs.clone()) };
        let timeline_nonce = if store.member_attributes().is_empty() { rand::random() } else { 0 };
        let request =
            pb::InternalRaftRequest { cluster_member_attr_set: Some(request), timeline_nonce, ..Default::default() };
        match raft.propose(request).await {
            Ok(_) => return,
            Err(consensus::Error::Stopped) => return,
            Err(error) => {
                tracing::warn!(%error, "failed to publish local member to cluster through raft");
                let is_disk_full = matches!(error, consensus::Error::DiskFull | consensus::Error::MostDisksFull);
                tokio::time::sleep(if is_disk_full { DISK_FULL_RETRY_INTERVAL } else { backoff.next_delay() }).await;
            }
        }
    }
}
