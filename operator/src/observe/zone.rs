//! Finds the zones in which members run.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Node, Pod};
use kube::{Api, Client, ResourceExt};

use super::Member;
use crate::crd::v1alpha1::EtcdCluster;
use crate::desired::pod::ZONE_LABEL;
use crate::kubernetes::api_error::format_error;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Zone {
    Known(String),
    /// The member has no pod on a node, for example during a restart.
    Unscheduled,
    /// The zone can't be determined, for this reason.
    Unknown(String),
}

/// Returns the zone of a member's pod.
pub async fn read(client: &Client, pod: Option<&Pod>) -> Zone {
    let Some(node) = pod.and_then(|pod| pod.spec.as_ref()?.node_name.as_deref()) else { return Zone::Unscheduled };
    // Recent Kubernetes versions copy the label to the pod. That needs no request, and no cluster-wide permission.
    if let Some(zone) = pod.and_then(|pod| pod.labels().get(ZONE_LABEL)) {
        return Zone::Known(zone.clone());
    }
    match Api::<Node>::all(client.clone()).get_metadata(node).await {
        Ok(found) => match found.labels().get(ZONE_LABEL) {
            Some(zone) => Zone::Known(zone.clone()),
            None => Zone::Unknown(format!("give node {node} the label {ZONE_LABEL}")),
        },
        Err(error) => Zone::Unknown(format!("the operator can't get node {node}: {}", format_error(&error))),
    }
}

/// Returns the known zones by member name, if there are more members than desired.
pub async fn before_scale_down(client: &Client, cluster: &EtcdCluster, members: &[Member]) -> BTreeMap<String, String> {
    let has_surplus = usize::try_from(cluster.spec.replicas).is_ok_and(|wanted| (1..members.len()).contains(&wanted));
    let mut zones = BTreeMap::new();
    for member in members.iter().filter(|_| has_surplus) {
        if let Zone::Known(zone) = read(client, member.pod.as_ref()).await {
            zones.insert(member.name(), zone);
        }
    }
    zones
}
