//! The conditions and field types of an `EtcdRestore`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Condition: the cluster has the data of the backup.
pub const RESTORED: &str = "Restored";

#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// The restore hasn't started, and the cluster is unchanged. `message` gives the reason.
    Pending,
    /// The backup is being downloaded to a new PVC, or compared with the prefix of an undo. The cluster is unchanged.
    Checking,
    /// New members replace the old ones, or an undo writes its keys.
    Restoring,
    Completed,
    /// The restore failed. The cluster is unchanged, unless it was deleted meanwhile or an undo had started to write.
    Failed,
}
