//! How an `EtcdMember` joins and leaves its cluster.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Begins {
    /// The member bootstraps the cluster. It then becomes `Joined`, so that an empty data directory can't bootstrap a
    /// second cluster.
    Forming,
    /// The member joins an existing cluster and never bootstraps one.
    Joining,
    /// The member starts a new one-member cluster from its own data, after permanent quorum loss.
    Recovering,
    /// The member has served in the cluster. An empty data directory now means data loss.
    Joined,
}

/// Why a member is removed. It determines whether the PVC is retained.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Leaves {
    ScaleDown,
    Replaced,
    /// The whole cluster is being restored from a backup.
    Restored,
}
