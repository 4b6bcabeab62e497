//! The conditions and field types of an `EtcdBackup`.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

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

    /// IDs of the backups that this one's retention has deleted. A long list is cut short.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pruned: Vec<String>,

    /// Number of timelines in the store that no recovery has replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub live_timelines: Option<i64>,
}
