//! `EtcdBackup`: one backup of one cluster.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::store::{Encryption, Store, Worker};

/// Condition: the backup is in the store and has been verified by reading it back.
pub const COMPLETE: &str = "Complete";

/// Condition: the data of a deleted EtcdBackup is gone. It exists only while Kubernetes refuses the Job that deletes the data.
pub const DELETED: &str = "Deleted";

/// One backup of a cluster, taken as soon as possible. Its cluster, store, compression and encryption can't be changed.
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
    printcolumn(name = "Size", type_ = "string", json_path = ".status.storedSize", description = "In the store"),
    printcolumn(name = "Finished", type_ = "date", json_path = ".status.finished"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Id", type_ = "string", json_path = ".status.id", priority = 1),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.message", priority = 1)
)]
#[x_kube(
    validation = Rule::new("self.clusterName == oldSelf.clusterName && self.store == oldSelf.store && self.compression == oldSelf.compression && has(self.encryption) == has(oldSelf.encryption) && (!has(self.encryption) || self.encryption == oldSelf.encryption)").message("a backup's cluster, store, compression and encryption can't be changed: make another")
)]
#[serde(rename_all = "camelCase")]
pub struct EtcdBackupSpec {
    /// Name of an EtcdCluster in this namespace.
    #[schemars(length(min = 1, max = 40))]
    pub cluster_name: String,

    /// Store for the backup.
    pub store: Store,

    /// Compression of the backup.
    #[serde(default)]
    pub compression: Compression,

    /// Encryption of the backup before it leaves the pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<Encryption>,

    /// Pod that takes the backup.
    #[serde(default)]
    pub worker: Worker,

    /// Time limit for all attempts together, in seconds.
    #[serde(default = "deadline")]
    #[schemars(range(min = 10, max = 604_800))]
    pub deadline_seconds: i64,

    /// Number of further attempts after the first one fails.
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

/// A backup, and the point up to which its data is restored.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[x_kube(validation = Rule::new("[has(self.revision), has(self.time)].filter(given, given).size() <= 1").message("select: give either revision or time"),
    validation = Rule::new("!has(self.time) || self.time < timestamp('9999-01-01T00:00:00Z')").message("select.time: give a time that has passed, or leave it out for the newest backup"))]
#[serde(rename_all = "camelCase")]
pub struct Selection {
    /// Id of the backup in the store, such as `20261128T050000Z-4f3a9c1e`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub id: Option<String>,

    /// Last revision to restore. A revision between two backups can be restored only if a recorder was running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub revision: Option<i64>,

    /// Time up to which changes are restored, by the clock of the recorder.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<Time>,
}

/// Progress and result of a backup.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EtcdBackupStatus {
    /// Generation of the resource that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,

    /// Phase of the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub phase: Option<Phase>,

    /// One sentence that says what is happening, or what prevents the backup and how to fix that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,

    /// Id of the backup in the store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,

    /// Location of the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub location: Option<String>,

    /// Newest revision in the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<i64>,

    /// Id of the cluster, in hexadecimal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,

    /// Number of stored versions of all keys, including deletions.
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

    /// etcd's hash of all keys at `revision`. The member and the snapshot have the same hash.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hash_kv: Option<i64>,

    /// Revision up to which the member was compacted when it computed the hash. The hash depends on it.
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

    /// All backups in the store when this one finished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub catalogue: Option<Catalogue>,

    /// Conditions of the backup.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}

#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// The backup waits. The message names the reason.
    Pending,
    Running,
    /// The backup is in the store and has been verified by reading it back.
    Completed,
    /// There is no backup, and the operator doesn't try again. Create another EtcdBackup.
    Failed,
}

/// The backups in a store.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Catalogue {
    /// Number of backups.
    pub count: i64,

    /// Id of the oldest backup.
    pub oldest: String,

    /// Size of all backups together.
    pub stored_size: String,
}
