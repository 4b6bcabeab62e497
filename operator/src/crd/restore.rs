//! `EtcdRestore`: in-place restore of a running cluster from a backup.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::bootstrap::Origin;
use super::status::RestoredStatus;
use super::storage::Policy;

/// Condition: the cluster has the data of the backup.
pub const RESTORED: &str = "Restored";

/// Restores a cluster in place: new members with the backup's data replace all current members. Writes after the backup
/// survive only in the old members' PVCs. With `undo` instead of `origin`, the members keep running.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "quorate.io",
    version = "v1alpha1",
    kind = "EtcdRestore",
    plural = "etcdrestores",
    shortname = "er",
    category = "all",
    namespaced,
    status = "EtcdRestoreStatus",
    derive = "PartialEq",
    cel,
    doc = "Restores an EtcdCluster in place from a backup, or brings one prefix back.",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterName"),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.message")
)]
#[x_kube(
    validation = Rule::new("!has(self.origin) || !has(self.origin.snapshot)").message("origin.snapshot: a snapshot file can't be checked beforehand; create another cluster from it, and take a backup of that"),
    validation = Rule::new("self.clusterName == oldSelf.clusterName && has(self.origin) == has(oldSelf.origin) && (!has(self.origin) || self.origin == oldSelf.origin)").message("an EtcdRestore's cluster and origin can't be changed: delete it and create a new one")
)]
#[serde(rename_all = "camelCase")]
pub struct EtcdRestoreSpec {
    /// Name of the EtcdCluster to restore, in this namespace.
    #[schemars(length(min = 1, max = 40))]
    pub cluster_name: String,

    /// The backup that replaces all data. Required unless `undo` is given.
    pub origin: Origin,

    /// Set this to the cluster's `status.clusterId` to confirm that its data may be replaced. The restore waits until
    /// then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 16))]
    pub confirm: Option<String>,

    /// Whether the old members' PVCs are retained or deleted once all new members are ready.
    #[serde(default = "retain")]
    pub old_volumes: Policy,
}

pub(super) fn retain() -> Policy {
    Policy::Retain
}

/// Progress and result of a restore.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EtcdRestoreStatus {
    /// The `metadata.generation` that this status reflects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,

    /// Phase of the restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub phase: Option<Phase>,

    /// Human-readable progress, or what blocks the restore and how to fix it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,

    /// The restored data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored: Option<RestoredStatus>,

    /// JSON copy of the EtcdBackup, saved when the download started, so that the restore survives its deletion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,

    /// Time at which the shutdown of the old members started, or an undo started to write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started: Option<Time>,

    /// Time at which all new members were ready, or an undo was complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finished: Option<Time>,

    /// Conditions of the restore.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}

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
