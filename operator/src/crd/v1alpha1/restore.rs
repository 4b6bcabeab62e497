//! `EtcdRestore`: in-place restore of a running cluster from a backup.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use serde::{Deserialize, Serialize};

use super::Origin;
use crate::crd::restore::Phase;
use crate::crd::status::RestoredStatus;
use crate::crd::storage::Policy;
use crate::crd::undo::{Differences, Undo};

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
    validation = Rule::new("self.clusterName == oldSelf.clusterName && has(self.origin) == has(oldSelf.origin) && (!has(self.origin) || self.origin == oldSelf.origin)").message("an EtcdRestore's cluster and origin can't be changed: delete it and create a new one"),
    validation = Rule::new("has(self.origin) != has(self.undo)").message("give either origin, which replaces all data, or undo, which brings one prefix back"),
    validation = Rule::new("has(self.undo) ? !has(self.confirm) : !has(self.confirmUndo)").message("confirm belongs to origin, and confirmUndo to undo"),
    validation = Rule::new("has(self.undo) == has(oldSelf.undo) && (!has(self.undo) || self.undo == oldSelf.undo)").message("an EtcdRestore's undo can't be changed: delete it and create a new one")
)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct EtcdRestoreSpec {
    /// Name of the EtcdCluster to restore, in this namespace.
    #[schemars(length(min = 1, max = 40))]
    pub cluster_name: String,

    /// The backup that replaces all data. Required unless `undo` is given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Origin")]
    pub origin: Option<Origin>,

    /// Set this to the cluster's `status.clusterId` to confirm that its data may be replaced. The restore waits until
    /// then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 16))]
    pub confirm: Option<String>,

    /// Whether the old members' PVCs are retained or deleted once all new members are ready.
    #[serde(default = "retain")]
    pub old_volumes: Policy,

    /// Brings one prefix back while the cluster serves, instead of replacing all data. Immutable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undo: Option<Undo>,

    /// Set this to the cluster's `status.clusterId` to let `undo` write. Until then, it only shows the differences.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 16))]
    pub confirm_undo: Option<String>,
}

fn retain() -> Policy {
    Policy::Retain
}

impl EtcdRestore {
    /// Returns whether this restore replaces all data of its cluster. An undo doesn't.
    pub fn is_full(&self) -> bool {
        self.spec.origin.is_some() && self.spec.undo.is_none()
    }
}

/// Progress and result of a restore.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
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

    /// Size of the restored database.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub database_size: Option<String>,

    /// What the restored data may lack, such as recorded changes that `select` has left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,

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

    /// What `spec.undo` would change or, once it is complete, has changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undo: Option<Differences>,
}
