//! Bootstrap modes: restore, migration, retained PVCs, and spanning several Kubernetes clusters.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use crate::crd::store::Worker;

/// The retained PVCs of a deleted EtcdCluster.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Volumes {
    /// Names of the PVCs to adopt. Optional if all retained PVCs belong to the same cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(regex(pattern = r"^data-"), length(max = 253)))]
    pub claims: Vec<String>,
}

/// The source of a migration: a running etcd 3.4 or newer.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Migrate {
    /// Client URLs of the source etcd's members, such as `https://10.0.0.1:2379`.
    #[schemars(length(min = 1, max = 16), inner(regex(pattern = r"^https?://[^/]+:[0-9]{1,5}$"), length(max = 255)))]
    pub endpoints: Vec<String>,

    /// Secret with `ca.crt` for connections to the source etcd, and optionally a client certificate in `tls.crt` and
    /// `tls.key`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub tls_secret: Option<String>,

    /// Settings of the containers that copy the data and replicate later writes. To log in to the source etcd, set
    /// `ETCDCTL_USER` and `ETCDCTL_PASSWORD` in `extraEnv`, the latter from a Secret.
    #[serde(default)]
    pub worker: Worker,
}

/// Settings of a cluster with members in several Kubernetes clusters. Each of these has an EtcdCluster for its own
/// members, and all EtcdClusters have the same `static`, `discovery` or `dns`.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[x_kube(
    validation = Rule::new("[has(self.static), has(self.discovery), has(self.dns)].filter(given, given).size() == 1").message("bootstrap.spanning: give one of static, discovery and dns"),
    validation = Rule::new("has(self.discovery) || (has(self.members) && self.members.size() > 0)").message("bootstrap.spanning.members: static and dns need the names of this resource's first members"),
    validation = Rule::new("!has(self.members) || self.members.all(m, self.members.exists_one(n, n == m))").message("bootstrap.spanning.members: each name once")
)]
#[serde(rename_all = "camelCase")]
pub struct Spanning {
    /// Template of the advertised peer URL. `$(MEMBER)` expands to the member's name. The peer certificate must be
    /// valid for its host; see `tls.peer.extraNames`.
    #[schemars(regex(pattern = r"^https?://.*\$\(MEMBER\).*:[0-9]{1,5}$"), length(max = 255))]
    pub peer_url: String,

    /// Template of the advertised client URL, used by clients and by operators in the other Kubernetes clusters.
    /// `$(MEMBER)` expands to the member's name.
    #[schemars(regex(pattern = r"^https?://.*\$\(MEMBER\).*:[0-9]{1,5}$"), length(max = 255))]
    pub client_url: String,

    /// Unique names of this EtcdCluster's initial members, one per initial replica. Members that join later get
    /// generated names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 9), inner(regex(pattern = r"^[a-z]([-a-z0-9]{0,50}[a-z0-9])?$"), length(max = 52)))]
    pub members: Vec<String>,

    /// List of the initial members in all Kubernetes clusters.
    #[serde(default, rename = "static", skip_serializing_if = "Option::is_none")]
    pub static_list: Option<StaticList>,

    /// Discovery service through which the initial members find each other.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub discovery: Option<Discovery>,

    /// DNS SRV records through which the initial members find each other.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dns: Option<Dns>,
}

/// A list of the initial members in all Kubernetes clusters.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StaticList {
    /// Value of `--initial-cluster`: entries `NAME=URL`, separated by commas.
    #[schemars(length(min = 1, max = 4096))]
    pub initial_cluster: String,

    /// Value of `--initial-cluster-token`. It must be the same in all EtcdClusters of this cluster, and unique to it,
    /// to keep out members of other clusters.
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

/// DNS SRV records of a domain.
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

    /// Value of `--initial-cluster-token`. It must be the same in all EtcdClusters of this cluster, and unique to it.
    #[schemars(length(min = 1, max = 128))]
    pub token: String,
}
