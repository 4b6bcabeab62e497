//! The field types in the status of an `EtcdCluster`.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// The first member is starting.
    Forming,
    /// The cluster matches its spec.
    Running,
    /// The operator is changing the cluster to match its spec.
    Changing,
    /// The cluster is available, but fewer members are ready than desired, or something needs attention.
    Degraded,
    /// No quorum of members responds.
    Unavailable,
    Hibernated,
    Paused,
    Deleting,
    /// The resource is invalid. `message` gives the reason.
    Invalid,
}

/// A member of the cluster.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberStatus {
    /// Name of the member. Its EtcdMember and its pod have the same name.
    pub name: String,

    /// Member ID in hexadecimal. Unset until the member is in the member list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,

    /// Raft role. Unset until the member is in the member list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<Role>,

    /// Whether the member responds and has a leader.
    #[serde(default)]
    pub ready: bool,

    /// etcd version whose API the member serves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,

    /// Size of the member's database, rounded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub database_size: Option<String>,

    /// Time at which the operator last defragmented the member's database.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub defragmented: Option<Time>,

    /// Lag of the member's applied index relative to the leader's, in Raft entries, rounded down to a power of ten. 0
    /// if below 1000.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag: Option<i64>,

    /// Node on which the member's pod runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,

    /// Problem that prevents the member from running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    Leader,
    Follower,
    Learner,
}

/// A Secret with certificates.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CertificateStatus {
    /// Name of the Secret.
    pub secret: String,

    /// Expiry time of the certificate, as RFC 3339.
    pub not_after: String,

    /// Fingerprints of the CAs in this Secret's `ca.crt`: the first eight bytes of each SHA-256. During a CA rotation,
    /// both the old and the new CA are listed.
    #[serde(default)]
    pub authorities: Vec<String>,
}

/// Data with which a cluster started.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RestoredStatus {
    /// ID of the backup in its store. Empty if the data isn't from a backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,

    /// ID of the cluster that the data is from, in hexadecimal. Empty for a snapshot file, which doesn't contain the
    /// ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,

    /// Newest revision of the restored data.
    pub revision: i64,

    /// Time up to which changes were restored, as RFC 3339. Empty if it isn't known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<String>,

    /// Revision of the new cluster after `bumpRevision` was added.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bumped_to: Option<i64>,
}

/// Progress of a migration from another etcd.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MigrationStatus {
    /// Phase of the migration.
    pub phase: MigrationPhase,

    /// Problem that prevents the migration, or the result of the migration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,

    /// Number of revisions by which this cluster lags, rounded down to a power of ten. 0 if there are fewer than 10.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag: Option<i64>,

    /// Revision at the cutover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<i64>,

    /// HashKV at `revision`, which matched in both clusters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hash_kv: Option<i64>,
}

#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MigrationPhase {
    /// The initial copy is in progress.
    Copying,
    /// New writes are being replicated from the source etcd.
    Following,
    /// The cutover is complete.
    Done,
    /// The data differs from the source etcd's. Delete this cluster and its PVCs, and recreate it.
    Diverged,
}

/// A recovery from a lost quorum.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RecoveryStatus {
    /// Number of recoveries so far, including this one.
    pub number: i64,

    /// Name of the member whose data was used.
    pub survivor: String,

    /// Time at which the recovery started.
    pub started: Time,

    /// Whether the surviving member serves again.
    pub is_done: bool,
}

/// Something that happened to a member. It stays in the status after the member has recovered or left.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Incident {
    /// Name of the member.
    pub member: String,

    /// Time at which it happened, or at which the operator noticed it.
    pub time: Time,

    /// What happened.
    pub message: String,
}

/// How the members are spread over nodes.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PlacementStatus {
    /// Number of members when each last had a node to itself. Up to this many `replicas`, a member waits for a free
    /// node instead of sharing one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub distinct_nodes: Option<i32>,

    /// Time at which a member last couldn't be moved to another node. The next attempt follows an hour later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub move_failed: Option<Time>,
}

/// A reconcile step in progress.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Step {
    /// Name of the step.
    pub kind: String,

    /// Name of the affected member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,

    /// Why the step is needed.
    pub reason: String,

    /// Start time of the step.
    pub since: Time,
}
