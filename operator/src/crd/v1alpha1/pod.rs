//! What a cluster's pods, PVCs and Secrets get from its spec.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Affinity, Container, PodSecurityContext, Toleration, TopologySpreadConstraint, Volume, VolumeMount,
};
use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use crate::crd::pod::AntiAffinity;

/// Settings of the members' pods.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct PodTemplate {
    /// Additional labels. The operator's own labels take precedence. A change of `labels` or `annotations` triggers a
    /// rolling restart.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,

    /// Additional annotations. A new value of `quorate.io/restarted-at` triggers a rolling restart.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,

    /// Whether two members may run on the same node: `Preferred` allows it until each member has had its own node,
    /// `Required` forbids it, `Disabled` leaves it to the scheduler.
    #[serde(default)]
    pub anti_affinity: AntiAffinity,

    /// Affinity of the pods. It replaces the rules of `antiAffinity`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub affinity: Option<Affinity>,

    /// Topology spread constraints, to distribute members across zones and nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    pub topology_spread_constraints: Vec<TopologySpreadConstraint>,

    /// Labels that a node must have to run a member.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub node_selector: BTreeMap<String, String>,

    /// Node taints that the members tolerate.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    pub tolerations: Vec<Toleration>,

    /// Priority class of the pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub priority_class_name: Option<String>,

    /// Security context of the pods. It replaces the operator's default, which meets the Pod Security level
    /// `restricted`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub security_context: Option<PodSecurityContext>,

    /// Init containers, for example to prepare the data volume, which is named `data`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    #[x_kube(validation = Rule::new("self.all(c, c.name != 'etcd')").message("podTemplate.initContainers: the name etcd is reserved"))]
    pub init_containers: Vec<Container>,

    /// Sidecar containers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    #[x_kube(validation = Rule::new("self.all(c, c.name != 'etcd')").message("podTemplate.containers: the name etcd is reserved"))]
    pub containers: Vec<Container>,

    /// Volumes for `volumeMounts`, `initContainers` and `containers`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    #[x_kube(validation = Rule::new("self.all(v, !(v.name in ['data', 'server-tls', 'peer-tls']))").message("podTemplate.volumes: the names data, server-tls and peer-tls are reserved"))]
    pub volumes: Vec<Volume>,

    /// Additional mounts in the server's container, such as a JWT key or a CRL.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    #[x_kube(validation = Rule::new("self.all(m, !m.mountPath.startsWith('/var/lib/etcd/') && m.mountPath != '/var/lib/etcd')").message("podTemplate.volumeMounts: /var/lib/etcd is the data volume; choose another mountPath"))]
    pub volume_mounts: Vec<VolumeMount>,

    /// ServiceAccount of the pods. Its token isn't mounted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub service_account_name: Option<String>,

    /// Grace period in seconds for a member to transfer leadership and shut down.
    #[serde(default = "grace")]
    #[schemars(range(min = 1, max = 3600))]
    pub termination_grace_period_seconds: i64,
}

fn grace() -> i64 {
    30
}

impl Default for PodTemplate {
    fn default() -> Self {
        Self {
            labels: BTreeMap::new(),
            annotations: BTreeMap::new(),
            anti_affinity: AntiAffinity::default(),
            affinity: None,
            topology_spread_constraints: Vec::new(),
            node_selector: BTreeMap::new(),
            tolerations: Vec::new(),
            priority_class_name: None,
            security_context: None,
            init_containers: Vec::new(),
            containers: Vec::new(),
            volumes: Vec::new(),
            volume_mounts: Vec::new(),
            service_account_name: None,
            termination_grace_period_seconds: grace(),
        }
    }
}

/// Labels and annotations for the PVCs and Secrets that the operator creates.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct InheritedMetadata {
    /// Additional labels. The operator's own labels take precedence.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,

    /// Additional annotations.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}
