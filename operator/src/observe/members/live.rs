//! Measures how much of a nearly full database is live data, and how much is history.

use quorate_proto::insight::UsageNode;

use super::etcd::{ClusterView, LiveData};
use super::probe::Connections;
use crate::crd::v1alpha1::EtcdCluster;
use crate::desired::flags;

/// A database is nearly full from this percentage of its quota on.
pub const NEARLY_FULL_PERCENT: i64 = 75;
/// About what a key adds to the database's size, beyond its name and value.
const KEY_OVERHEAD_BYTES: u64 = 56;

/// The leader visits its whole index for this, so it is asked only if a plan depends on the result.
pub async fn measure(cluster: &EtcdCluster, view: &ClusterView, connections: &Connections) -> LiveData {
    let quota = flags::quota_bytes(cluster, None);
    let may_grow = cluster.spec.etcd.quota_backend_bytes.is_none()
        && view.in_use_bytes().saturating_mul(100) >= quota.saturating_mul(NEARLY_FULL_PERCENT);
    let leader = connections.clients.iter().find(|(id, _)| *id == view.leader());
    let Some((_, leader)) = leader.filter(|_| may_grow || !view.alarms().is_empty()) else { return LiveData::Unknown };
    match leader.usage().await {
        Ok(Some(usage)) => {
            let UsageNode { keys, live_bytes, .. } = usage.root.unwrap_or_default();
            LiveData::Bytes((live_bytes + keys * KEY_OVERHEAD_BYTES) as i64)
        }
        Ok(None) => LiveData::NotReported,
        Err(error) => {
            tracing::warn!(%error, "failed to measure the live data");
            LiveData::Unknown
        }
    }
}
