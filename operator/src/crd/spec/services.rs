//! Settings of a cluster's Services, PDB and PodMonitor.

use std::collections::BTreeMap;

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Services of the cluster.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Services {
    /// Service for clients. It selects all voting members that are ready.
    #[serde(default)]
    pub client: Exposure,

    /// Creates one Service per member, for clients and peers outside this Kubernetes cluster. Off if unset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub per_member: Option<Exposure>,
}

/// Settings of a Service.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[x_kube(validation = Rule::new("self.type == 'LoadBalancer' || (!has(self.loadBalancerClass) && !has(self.loadBalancerSourceRanges))").message("loadBalancerClass and loadBalancerSourceRanges need type LoadBalancer"))]
#[serde(rename_all = "camelCase")]
pub struct Exposure {
    /// Type of the Service.
    #[serde(default, rename = "type")]
    pub kind: ServiceKind,

    /// Annotations, for example for a load balancer or for external-dns.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,

    /// Additional labels. The operator's own labels take precedence.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,

    /// Class of the load balancer, which selects its implementation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub load_balancer_class: Option<String>,

    /// CIDR ranges that may reach the load balancer, such as `10.0.0.0/8`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 49)))]
    pub load_balancer_source_ranges: Vec<String>,

    /// IP family policy of the Service in a dual-stack Kubernetes cluster. Defaults to `SingleStack`, with the primary
    /// IP family.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ip_family_policy: Option<IpFamilyPolicy>,
}

#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IpFamilyPolicy {
    SingleStack,
    PreferDualStack,
    RequireDualStack,
}

#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServiceKind {
    #[default]
    ClusterIP,
    NodePort,
    LoadBalancer,
}

/// Settings of the PodDisruptionBudget (PDB).
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Disruption {
    /// `Auto` creates a PodDisruptionBudget (PDB) that preserves quorum, based on the current or desired member count,
    /// whichever is larger.
    #[serde(default)]
    pub budget: Budget,

    /// When members that aren't ready may be evicted.
    #[serde(default)]
    pub unhealthy_pod_eviction_policy: Eviction,
}

#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Budget {
    #[default]
    Auto,
    Disabled,
}

#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Eviction {
    /// Only while the other members satisfy the PDB.
    #[default]
    IfHealthyBudget,
    /// Always, so that a node with a broken member can be drained.
    AlwaysAllow,
}

/// Prometheus scraping of the members.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Monitoring {
    /// Settings of the PodMonitor. Every cluster gets one if the Prometheus operator is installed. If the chart's
    /// `metrics.podMonitor.enabled` is false, only clusters with this field do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod_monitor: Option<PodMonitor>,
}

/// A PodMonitor for the members.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PodMonitor {
    /// Labels of the PodMonitor, to match Prometheus's `podMonitorSelector`. Defaults to those of the operator's own
    /// PodMonitor.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,

    /// Scrape interval, such as `30s`. Defaults to Prometheus's global interval.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^([0-9]+(ms|s|m|h))+$"), length(max = 16))]
    pub interval: Option<String>,

    /// Value of the `job` label. Defaults to `etcd/NAMESPACE/CLUSTER`. etcd's own alerting rules and dashboard find
    /// only jobs whose names contain `etcd`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub job: Option<String>,
}
