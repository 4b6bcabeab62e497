//! Services for members and clients, and the PodDisruptionBudget.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::{Resource, ResourceExt};

use super::member::cluster_labels;
use super::{name, owned_by};
use crate::crd::label;
use crate::crd::services::{Eviction, Exposure};
use crate::crd::v1alpha1::{EtcdCluster, EtcdMember};
use crate::quorum_size::quorum_size;

fn metadata(cluster: &EtcdCluster, name: String) -> ObjectMeta {
    owned_by(cluster, name, cluster_labels(&cluster.name_any()))
}

/// Returns a selector for all members of the cluster.
fn member_selector(cluster: &EtcdCluster) -> BTreeMap<String, String> {
    BTreeMap::from([(label::CLUSTER.to_owned(), cluster.name_any())])
}

/// Returns a selector for all voters of the cluster.
fn voter_selector(cluster: &EtcdCluster) -> BTreeMap<String, String> {
    let mut labels = member_selector(cluster);
    labels.insert(label::VOTER.to_owned(), "true".to_owned());
    labels
}

fn port(name: &str, number: i32) -> ServicePort {
    ServicePort { name: Some(name.to_owned()), port: number, ..ServicePort::default() }
}

/// Returns the headless Service that gives each member a DNS name. It includes members that aren't ready, because the
/// other members must find them while they start.
pub fn peers(cluster: &EtcdCluster) -> Service {
    Service {
        metadata: metadata(cluster, name::peers(&cluster.name_any())),
        spec: Some(ServiceSpec {
            cluster_ip: Some("None".to_owned()),
            publish_not_ready_addresses: Some(true),
            selector: Some(member_selector(cluster)),
            ports: Some(vec![
                port("client", name::CLIENT_PORT),
                port("peer", name::PEER_PORT),
                port("metrics", name::METRICS_PORT),
            ]),
            ..ServiceSpec::default()
        }),
        status: None,
    }
}

/// Returns the Service for clients. It selects voters that are ready.
pub fn client(cluster: &EtcdCluster) -> Service {
    let name = name::client(&cluster.name_any());
    let ports = vec![port("client", name::CLIENT_PORT)];
    exposed(cluster, name, &cluster.spec.services.client, voter_selector(cluster), ports, false)
}

/// Returns the Service for one member. It works before the member is ready, because members in other Kubernetes
/// clusters may have to reach it first.
pub fn member(cluster: &EtcdCluster, member: &EtcdMember, exposure: &Exposure) -> Service {
    let name = member.name_any();
    let selector = BTreeMap::from([(label::MEMBER.to_owned(), name.clone())]);
    let ports = vec![port("client", name::CLIENT_PORT), port("peer", name::PEER_PORT)];
    let mut service = exposed(cluster, name, exposure, selector, ports, true);
    service.metadata.labels.get_or_insert_default().insert(label::MEMBER.to_owned(), member.name_any());
    service.metadata.owner_references = Some(member.controller_owner_ref(&()).into_iter().collect());
    service
}

fn exposed(
    cluster: &EtcdCluster,
    name: String,
    exposure: &Exposure,
    selector: BTreeMap<String, String>,
    ports: Vec<ServicePort>,
    publish_not_ready: bool,
) -> Service {
    let mut metadata = metadata(cluster, name);
    let mut labels = exposure.labels.clone();
    labels.extend(metadata.labels.take().unwrap_or_default());
    metadata.labels = Some(labels);
    metadata.annotations = (!exposure.annotations.is_empty()).then(|| exposure.annotations.clone());
    let ranges = &exposure.load_balancer_source_ranges;
    Service {
        metadata,
        spec: Some(ServiceSpec {
            type_: Some(format!("{:?}", exposure.kind)),
            selector: Some(selector),
            ports: Some(ports),
            publish_not_ready_addresses: publish_not_ready.then_some(true),
            load_balancer_class: exposure.load_balancer_class.clone(),
            load_balancer_source_ranges: (!ranges.is_empty()).then(|| ranges.clone()),
            ip_family_policy: exposure.ip_family_policy.map(|policy| format!("{policy:?}")),
            ..ServiceSpec::default()
        }),
        status: None,
    }
}

/// Returns the PodDisruptionBudget, which keeps evictions from breaking quorum.
///
/// Quorum is computed from the current local voters (`voting`) or `spec.replicas`, whichever is larger, plus the voters
/// in other Kubernetes clusters. `must_all_run` blocks all evictions. It is set when deleting a pod would delete its
/// data.
///
/// `minAvailable` is an integer, because Kubernetes would recompute a percentage whenever the resource is scaled.
pub fn pdb(cluster: &EtcdCluster, voting: usize, remote_voters: usize, must_all_run: bool) -> PodDisruptionBudget {
    let replicas = if cluster.is_joining() { 1 } else { usize::try_from(cluster.spec.replicas).unwrap_or_default() };
    let own = voting.max(replicas);
    let all = own + remote_voters;
    let (spare, unhealthy) = if must_all_run {
        (0, Eviction::IfHealthyBudget)
    } else {
        // The old members of a join have a quorum alone, but the client Service needs a new one.
        let max = if cluster.is_joining() { 1 } else { all };
        ((all - quorum_size(all)).min(max), cluster.spec.disruption.unhealthy_pod_eviction_policy)
    };
    let min_available = i32::try_from(own.saturating_sub(spare)).unwrap_or(i32::MAX);
    PodDisruptionBudget {
        metadata: metadata(cluster, cluster.name_any()),
        spec: Some(PodDisruptionBudgetSpec {
            min_available: Some(IntOrString::Int(min_available)),
            selector: Some(LabelSelector { match_labels: Some(voter_selector(cluster)), ..LabelSelector::default() }),
            unhealthy_pod_eviction_policy: Some(format!("{unhealthy:?}")),
            ..PodDisruptionBudgetSpec::default()
        }),
        status: None,
    }
}
