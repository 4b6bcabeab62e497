//! The conditions and field types of an `EtcdBackup`.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use super::released::backup::{EtcdBackup, EtcdBackupSpec, EtcdBackupStatus};

/// Condition: the backup is in the store and has been verified by reading it back.
pub const COMPLETE: &str = "Complete";

/// Condition: the data of a deleted EtcdBackup has been removed. Present only while the API server rejects the cleanup
/// Job.
pub const DELETED: &str = "Deleted";

#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Compression {
    #[default]
    Zstd,
    None,
}

#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeletionPolicy {
    #[default]
    Retain,
    Delete,
}

/// Selects the backup to restore, and the target for point-in-time recovery (PITR).
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[x_kube(validation = Rule::new("[has(self.revision), has(self.time)].filter(given, given).size() <= 1").message("select: give either revision or time"),
    validation = Rule::new("!has(self.time) || self.time < timestamp('9999-01-01T00:00:00Z')").message("select.time: give a time that has passed, or leave it out for the newest backup"))]
#[serde(rename_all = "camelCase")]
pub struct Selection {
    /// ID of the backup in the store, such as `20261128T050000Z-4f3a9c1e`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub id: Option<String>,

    /// Last revision to restore. A revision between two backups requires continuous backup to have been running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub revision: Option<i64>,

    /// Target time for point-in-time recovery (PITR), by the clock of the continuous backup's recorder pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<Time>,
}

#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// The backup hasn't started. `message` gives the reason.
    Pending,
    Running,
    /// The backup is in the store and has been verified by reading it back.
    Completed,
    /// The backup failed and won't be retried. Create a new EtcdBackup.
    Failed,
}

/// Summary of the backups in a store.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Catalogue {
    /// Number of backups.
    pub count: i64,

    /// ID of the oldest backup.
    pub oldest: String,

    /// Total size of all backups.
    pub stored_size: String,
}
