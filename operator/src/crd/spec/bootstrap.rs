//! Settings for the start of a cluster that doesn't begin as one empty member.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use crate::crd::backup::Selection;
use crate::crd::store::{Encryption, Store, Worker};

/// Settings for the start of the cluster. Without them, one empty member forms the cluster and the others join it.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[x_kube(
    validation = Rule::new("[has(self.spanning), has(self.restore), has(self.migrate), has(self.volumes)].filter(given, given).size() == 1").message("bootstrap: give one of spanning, restore, migrate and volumes")
)]
#[serde(rename_all = "camelCase")]
pub struct Bootstrap {
    /// Lets the first members find each other, for a cluster with members in several Kubernetes clusters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spanning: Option<Spanning>,

    /// Backup to start from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<Origin>,

    /// Another etcd to migrate from. All its data and later writes are copied to this cluster until `cutOver` is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub migrate: Option<Migrate>,

    /// Volumes that a deleted EtcdCluster of the same name has left. Its members come back with their data, and no write is lost if a quorum
    /// of them has volumes. `tls.peer` must be as it was.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volumes: Option<Volumes>,
}

/// Volumes that a deleted EtcdCluster has left.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Volumes {
    /// Names of the PersistentVolumeClaims. Not needed if all of them are of one cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(regex(pattern = r"^data-"), length(max = 253)))]
    pub claims: Vec<String>,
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

    /// Store of the backup, for use without an EtcdBackup. `$(CLUSTER)` in `prefix` stands for this cluster: write the name of the
    /// backed-up cluster in its place.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store: Option<Store>,

    /// Key that decrypts the backups in `store`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<Encryption>,

    /// Backup to restore, and the point up to which it is restored. Defaults to the newest backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub select: Option<Selection>,

    /// File below the prefix of `store` that `etcdctl snapshot save` of any etcd has written, to restore in place of a backup. An
    /// EtcdRestore can't use it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub snapshot: Option<String>,

    /// Number added to the backup's revision, so that it exceeds every revision that clients have seen. All lower revisions count as
    /// compacted, which makes watchers and caches start again. 0 keeps the backup's revision.
    #[serde(default = "bump")]
    #[schemars(range(min = 0, max = 1_000_000_000_000_i64))]
    pub bump_revision: i64,

    /// Container that fetches the data.
    #[serde(default)]
    pub worker: Worker,
}

fn bump() -> i64 {
    1_000_000_000
}

/// A running etcd of release 3.4 or newer.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Migrate {
    /// Client URLs of the other etcd's members, such as `https://10.0.0.1:2379`.
    #[schemars(length(min = 1, max = 16), inner(regex(pattern = r"^https?://[^/]+:[0-9]{1,5}$"), length(max = 255)))]
    pub endpoints: Vec<String>,

    /// Secret with `ca.crt`, `tls.crt` and `tls.key` for connections to the other etcd.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub tls_secret: Option<String>,

    /// Containers that copy the data and later writes.
    #[serde(default)]
    pub worker: Worker,
}

/// Settings of a cluster with members in several Kubernetes clusters. Each of these has an EtcdCluster for its own members, and all
/// EtcdClusters have the same `static`, `discovery` or `dns`.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[x_kube(
    validation = Rule::new("[has(self.static), has(self.discovery), has(self.dns)].filter(given, given).size() == 1").message("bootstrap.spanning: give one of static, discovery and dns"),
    validation = Rule::new("has(self.discovery) || (has(self.members) && self.members.size() > 0)").message("bootstrap.spanning.members: static and dns need the names of this resource's first members"),
    validation = Rule::new("!has(self.members) || self.members.all(m, self.members.exists_one(n, n == m))").message("bootstrap.spanning.members: each name once")
)]
#[serde(rename_all = "camelCase")]
pub struct Spanning {
    /// URL at which all other members reach a member of this resource. `$(MEMBER)` stands for the member's name. The certificate of
    /// `tls.peer` must be valid for the URL's host, see `extraNames`.
    #[schemars(regex(pattern = r"^https?://.*\$\(MEMBER\).*:[0-9]{1,5}$"), length(max = 255))]
    pub peer_url: String,

    /// URL at which clients, and operators in other Kubernetes clusters, reach a member of this resource. `$(MEMBER)` stands for the
    /// member's name.
    #[schemars(regex(pattern = r"^https?://.*\$\(MEMBER\).*:[0-9]{1,5}$"), length(max = 255))]
    pub client_url: String,

    /// Names of this resource's first members, as many as the first value of `replicas`. Each name is used once. Members that join later
    /// get generated names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 9), inner(regex(pattern = r"^[a-z]([-a-z0-9]{0,50}[a-z0-9])?$"), length(max = 52)))]
    pub members: Vec<String>,

    /// List of the first members in all Kubernetes clusters.
    #[serde(default, rename = "static", skip_serializing_if = "Option::is_none")]
    pub static_list: Option<StaticList>,

    /// Discovery service through which the first members find each other.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub discovery: Option<Discovery>,

    /// DNS service records through which the first members find each other.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dns: Option<Dns>,
}

/// A list of the first members in all Kubernetes clusters.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StaticList {
    /// Value of `--initial-cluster`: entries `NAME=URL`, separated by commas.
    #[schemars(length(min = 1, max = 4096))]
    pub initial_cluster: String,

    /// Token of the cluster, the same in all its EtcdClusters. No other cluster may have it: it keeps out members of other clusters.
    #[schemars(length(min = 1, max = 128))]
    pub token: String,
}

/// A discovery URL, or a token whose keys are stored in another etcd.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[x_kube(
    validation = Rule::new("has(self.url) != (has(self.token) && has(self.endpoints) && self.endpoints.size() > 0)").message("bootstrap.spanning.discovery: give url, or token and endpoints")
)]
#[serde(rename_all = "camelCase")]
pub struct Discovery {
    /// Value of `--discovery`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub url: Option<String>,

    /// Value of `--discovery-token`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 128))]
    pub token: Option<String>,

    /// Value of `--discovery-endpoints`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 255)))]
    pub endpoints: Vec<String>,
}

/// DNS service records of a domain.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Dns {
    /// Value of `--discovery-srv`: the domain.
    #[schemars(length(min = 1, max = 253))]
    pub domain: String,

    /// Value of `--discovery-srv-name`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub service_name: Option<String>,

    /// Token of the cluster, the same in all its EtcdClusters. No other cluster may have it.
    #[schemars(length(min = 1, max = 128))]
    pub token: String,
}
