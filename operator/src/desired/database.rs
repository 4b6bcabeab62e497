//! What depends on the size of a cluster's database.

use std::time::Duration;

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use super::quantity;
use crate::crd::v1alpha1::{EtcdBackup, EtcdCluster};

/// Assumed rate of a scan or a transfer on a slow disk or network.
const BYTES_PER_SECOND: f64 = 10.0 * 1_048_576.0;
/// A snapshot's pages aren't full, so it usually exceeds the size that a member reports by up to this factor.
pub const USUAL_SNAPSHOT_FACTOR: f64 = 1.25;
/// The same if all rows take just over a third of a page, so that only two fit.
const MAX_SNAPSHOT_FACTOR: f64 = 1.55;

/// Returns the size that the members report, or 0 if none responds.
pub fn bytes(cluster: &EtcdCluster) -> f64 {
    parse(cluster.status.as_ref().and_then(|status| status.database_size.as_deref())).unwrap_or_default()
}

/// Returns the largest size that a snapshot of the cluster can have.
pub fn snapshot_bytes(cluster: &EtcdCluster) -> f64 {
    MAX_SNAPSHOT_FACTOR * bytes(cluster)
}

/// Returns the size of a completed backup's snapshot.
pub fn backup_bytes(backup: &EtcdBackup) -> Option<f64> {
    parse(backup.status.as_ref()?.database_size.as_deref())
}

/// Returns how long reading or copying a database may take.
pub fn read_time(bytes: f64) -> Duration {
    Duration::from_secs((bytes / BYTES_PER_SECOND) as u64)
}

/// Returns the time that a backup or a restore drill gets on top of its `deadlineSeconds`: five minutes for each whole
/// GiB. That suffices for a disk of 100 MB/s and a store of 30 MB/s.
pub fn extra_seconds(bytes: f64) -> i64 {
    300 * (bytes as i64 >> 30)
}

fn parse(size: Option<&str>) -> Option<f64> {
    quantity::bytes(&Quantity(size?.to_owned()))
}
