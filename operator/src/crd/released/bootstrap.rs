//! The structs of `spec.bootstrap` in the releases up to 0.1.2.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use crate::crd::bootstrap::{Migrate, Spanning, Volumes};
use crate::crd::store::{Encryption, Store, Worker};
use crate::crd::v1alpha1::bootstrap::bump;

/// How the cluster bootstraps. By default, one empty member starts it and the others join.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[x_kube(
    validation = Rule::new("[has(self.spanning), has(self.restore), has(self.migrate), has(self.volumes)].filter(given, given).size() == 1").message("bootstrap: give one of spanning, restore, migrate and volumes")
)]
#[serde(rename_all = "camelCase")]
pub struct Bootstrap {
    /// Bootstraps one etcd cluster across several Kubernetes clusters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spanning: Option<Spanning>,

    /// Restores the initial data from a backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<Origin>,

    /// Migrates from a running etcd. Its data and all later writes are replicated to this cluster until `cutOver` is
    /// set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub migrate: Option<Migrate>,

    /// Adopts the retained PVCs of a deleted EtcdCluster of the same name. No write is lost if a quorum of its members
    /// still has PVCs. `tls.peer` must match the deleted cluster's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volumes: Option<Volumes>,
}

/// Source of restored data.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[x_kube(
    validation = Rule::new("has(self.backupName) != has(self.store)").message("give either backupName or store"),
    validation = Rule::new("!has(self.snapshot) || (has(self.store) && !has(self.select) && !has(self.encryption))").message("snapshot is the name of a file in store: leave out backupName, select and encryption"),
    validation = Rule::new("!has(self.backupName) || !has(self.select) || !has(self.select.id)").message("select.id needs store: an EtcdBackup has its own id")
)]
#[serde(rename_all = "camelCase")]
pub struct Origin {
    /// Name of an EtcdBackup in this namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub backup_name: Option<String>,

    /// Backup store, for restoring without an EtcdBackup. `$(CLUSTER)` in `prefix` expands to this cluster's name, so
    /// spell out the name of the backed-up cluster instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store: Option<Store>,

    /// Key that decrypts the backups in `store`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<Encryption>,

    /// Selects the backup, and the target for point-in-time recovery (PITR). Defaults to the newest backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub select: Option<Selection>,

    /// Restores a file written by `etcdctl snapshot save` instead of a backup. The path is relative to the prefix of
    /// `store`. Not supported in an EtcdRestore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub snapshot: Option<String>,

    /// Number added to the backup's revision, so that it exceeds every revision that clients have seen. All lower
    /// revisions are marked compacted, which forces watchers and caches to resync. 0 keeps the backup's revision.
    #[serde(default = "bump")]
    #[schemars(range(min = 0, max = 1_000_000_000_000_i64))]
    pub bump_revision: i64,

    /// Settings of the container that downloads the data.
    #[serde(default)]
    pub worker: Worker,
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
