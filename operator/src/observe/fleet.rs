//! The fleet: all clusters that this operator manages. New operator defaults are rolled out to a few clusters at a
//! time.

use std::collections::HashSet;
use std::sync::Arc;

use crate::crd::v1alpha1::EtcdCluster;

#[derive(Clone, Debug, Default)]
pub struct Fleet {
    /// Hash of the operator's version, default image and default pod spec. It also identifies their rollout.
    pub defaults_id: String,
    /// Maximum number of clusters that update concurrently.
    pub max_concurrent: usize,
    /// All clusters, including the one being reconciled. Their cached statuses can be stale.
    pub clusters: Vec<Arc<EtcdCluster>>,
    /// Uids of clusters whose update has just started, which their cached statuses may not show yet.
    pub just_started: HashSet<String>,
}
