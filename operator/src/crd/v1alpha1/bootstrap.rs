//! `spec.bootstrap` of a cluster, and `spec.origin` of a restore.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use super::Join;
use crate::crd::bootstrap::{Migrate, Spanning, Volumes};
use crate::crd::store::{Encryption, Store, Worker};

/// How the cluster bootstraps. By default, it starts from the retained PVCs of a deleted EtcdCluster of the same name,
/// or empty if there are none.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[x_kube(
    validation = Rule::new("[has(self.spanning), has(self.restore), has(self.migrate), has(self.volumes), has(self.auto), has(self.join)].filter(given, given).size() == 1").message("bootstrap: give one of spanning, restore, migrate, volumes, auto and join")
)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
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

    /// Starts from retained PVCs if there are any, else from the latest state in a backup store, else empty. So one
    /// manifest serves on the first day and after a disaster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auto: Option<AutoBootstrap>,

    /// Adopts a running cluster while it serves writes: the members join it, and the old members are removed when
    /// `cutOver` is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub join: Option<Join>,
}

/// The store from which a cluster returns if it has no PVCs.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[x_kube(validation = Rule::new("has(self.scheduleName) != has(self.store)").message("bootstrap.auto: give either scheduleName or store"))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct AutoBootstrap {
    /// Name of the cluster's EtcdBackupSchedule, whose store, key and identity are used. The cluster waits until it
    /// exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub schedule_name: Option<String>,

    /// The store of the cluster's EtcdBackupSchedule. The cluster waits while it can't be read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store: Option<Store>,

    /// Key that decrypts the backups in `store`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<Encryption>,

    /// ID of the cluster to restore, in hexadecimal. Needed only if the status reports that the store is ambiguous.
    /// If a later cluster in the store has succeeded it, that one is restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[0-9a-f]{1,16}$"), length(max = 16))]
    pub cluster_id: Option<String>,

    /// Settings of the container that downloads the data.
    #[serde(default)]
    pub worker: Worker,
}

/// Source of restored data.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[x_kube(
    validation = Rule::new("[has(self.scheduleName), has(self.backupName), has(self.store)].filter(given, given).size() == 1").message("give either scheduleName, backupName or store"),
    validation = Rule::new("!has(self.snapshot) || (has(self.store) && !has(self.select) && !has(self.encryption))").message("snapshot is the name of a file in store: leave out backupName, select and encryption"),
    validation = Rule::new("!has(self.backupName) || !has(self.select) || !has(self.select.id)").message("select.id needs store: an EtcdBackup has its own id")
)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Origin {
    /// Name of an EtcdBackupSchedule in this namespace, whose store, key and identity are used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub schedule_name: Option<String>,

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

    /// Selects the backup, and the target for point-in-time recovery (PITR). Defaults to the last recorded state
    /// in the store, or to the backup that `backupName` names.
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

    /// Settings of the container that downloads the data. The service account, labels, annotations, variables and pull
    /// Secrets default to those of the named EtcdBackupSchedule or EtcdBackup.
    #[serde(default)]
    pub worker: Worker,
}

fn bump() -> i64 {
    1_000_000_000
}

/// Selects the backup to restore, and the target for point-in-time recovery (PITR).
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[x_kube(validation = Rule::new("[has(self.revision), has(self.time), has(self.latest) && self.latest].filter(given, given).size() <= 1").message("select: give either revision or time, or latest"),
    validation = Rule::new("!has(self.time) || self.time < timestamp('9999-01-01T00:00:00Z')").message("select.time: give a time that has passed, or leave it out for the latest state"))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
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

    /// Restores the latest state in the store, including all recorded changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub latest: Option<bool>,
}

impl AutoBootstrap {
    pub(crate) fn origin(&self) -> Origin {
        let Self { schedule_name, store, encryption, worker, cluster_id: _ } = self.clone();
        let select = Some(Selection { latest: Some(true), ..Selection::default() });
        Origin {
            backup_name: None,
            schedule_name,
            store,
            encryption,
            select,
            snapshot: None,
            bump_revision: bump(),
            worker,
        }
    }
}
