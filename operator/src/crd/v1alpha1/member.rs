//! `EtcdMember`: the operator's record of one member. It is created before the member and deleted after it.

use kube::{CustomResource, KubeSchema};
use serde::{Deserialize, Serialize};

use crate::crd::member::{Begins, Leaves};

/// One member of a cluster. The operator creates and deletes these resources; users shouldn't edit them.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "quorate.io",
    version = "v1alpha1",
    kind = "EtcdMember",
    plural = "etcdmembers",
    shortname = "em",
    namespaced,
    derive = "PartialEq",
    doc = "The operator's record of one member of an EtcdCluster. Managed by the operator; do not edit.",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster"),
    printcolumn(name = "Begins", type_ = "string", json_path = ".spec.begins"),
    printcolumn(name = "Id", type_ = "string", json_path = ".spec.id"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct EtcdMemberSpec {
    /// Name of the cluster.
    pub cluster: String,

    /// Initial cluster token. Member IDs depend on it, so that a volume from an earlier cluster of the same name can't
    /// join.
    pub token: String,

    /// Advertised peer URL.
    pub peer_url: String,

    /// Start mode: whether the member may bootstrap or join a cluster with an empty data directory.
    pub begins: Begins,

    /// Value of `--initial-cluster`. Set once the member is in the member list; its pod is created only then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub initial_cluster: Option<String>,

    /// Member ID in hexadecimal. Set once the member is in the member list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,

    /// UID of the EtcdRestore that created the member's cluster. Empty before the first restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incarnation: Option<String>,

    /// Why the member is being removed. Unset otherwise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leaves: Option<Leaves>,
}
