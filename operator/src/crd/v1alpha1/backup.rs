//! `EtcdBackup`: one backup of one cluster.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use serde::{Deserialize, Serialize};

use crate::crd::backup::{Catalogue, Compression, DeletionPolicy, Phase};
use crate::crd::store::{Encryption, Store, Worker};

/// An on-demand backup of a cluster. `clusterName`, `store`, `compression` and `encryption` are immutable.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "quorate.io",
    version = "v1alpha1",
    kind = "EtcdBackup",
    plural = "etcdbackups",
    shortname = "eb",
    category = "all",
    namespaced,
    status = "EtcdBackupStatus",
    derive = "PartialEq",
    cel,
    doc = "One backup of an EtcdCluster.",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterName"),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(name = "Revision", type_ = "integer", json_path = ".status.revision"),
    printcolumn(
        name = "Size",
        type_ = "string",
        json_path = ".status.storedSize",
        description = "Size in the backup store"
    ),
    printcolumn(name = "Finished", type_ = "date", json_path = ".status.finished"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Id", type_ = "string", json_path = ".status.id", priority = 1),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.message", priority = 1)
)]
#[x_kube(
    validation = Rule::new("self.clusterName == oldSelf.clusterName && self.store == oldSelf.store && self.compression == oldSelf.compression && has(self.encryption) == has(oldSelf.encryption) && (!has(self.encryption) || self.encryption == oldSelf.encryption)").message("a backup's cluster, store, compression and encryption can't be changed: create a new EtcdBackup")
)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct EtcdBackupSpec {
    /// Name of the EtcdCluster to back up, in this namespace.
    #[schemars(length(min = 1, max = 40))]
    pub cluster_name: String,

    /// Where the backup is stored.
    pub store: Store,

    /// Compression algorithm.
    #[serde(default)]
    pub compression: Compression,

    /// Client-side encryption, applied before the backup leaves the pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<Encryption>,

    /// Settings of the pod that takes the backup.
    #[serde(default)]
    pub worker: Worker,

    /// Timeout for the backup including retries, in seconds. Five minutes are added for each GiB of the database.
    #[serde(default = "deadline")]
    #[schemars(range(min = 10, max = 604_800))]
    pub deadline_seconds: i64,

    /// Number of retries after a failed attempt.
    #[serde(default = "retries")]
    #[schemars(range(min = 0, max = 20))]
    pub retries: i32,

    /// Whether the backup stays in the store when this resource is deleted.
    #[serde(default)]
    pub deletion_policy: DeletionPolicy,
}

pub(super) fn deadline() -> i64 {
    3600
}

pub(super) fn retries() -> i32 {
    5
}

/// Progress and result of a backup.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct EtcdBackupStatus {
    /// The `metadata.generation` that this status reflects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,

    /// Phase of the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub phase: Option<Phase>,

    /// Human-readable progress, or what blocks the backup and how to fix it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,

    /// ID of the backup in the store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,

    /// Location of the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub location: Option<String>,

    /// Newest revision in the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<i64>,

    /// ID of the cluster, in hexadecimal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,

    /// Number of stored key versions, including tombstones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys: Option<i64>,

    /// Size of the database.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub database_size: Option<String>,

    /// Size of the backup in the store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored_size: Option<String>,

    /// SHA-256 of the database.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sha256: Option<String>,

    /// HashKV of the snapshot at `revision`. It matched the member's, unless `message` says otherwise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hash_kv: Option<i64>,

    /// Compact revision at which `hashKv` was computed. The hash depends on it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hash_compact_revision: Option<i64>,

    /// Time at which the first pod was created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started: Option<Time>,

    /// Time at which the backup was complete and verified.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finished: Option<Time>,

    /// Seconds from `started` to `finished`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duration_seconds: Option<i64>,

    /// Number of pods that failed.
    #[serde(default)]
    pub failed_tries: i32,

    /// Summary of the store's backups when this one finished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub catalogue: Option<Catalogue>,

    /// Conditions of the backup.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}
