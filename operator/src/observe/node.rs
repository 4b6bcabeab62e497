//! Finds the nodes on which a cluster's members may run.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{Node, Taint, Toleration};
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};

use super::{Member, pod};
use crate::crd::v1alpha1::{EtcdCluster, PodTemplate};
use crate::kubernetes::api_error::format_error;

/// Nodes per request. A large Kubernetes cluster usually has enough suitable nodes on the first page.
const PAGE_SIZE: u32 = 50;
/// Prefix of the taints with which Kubernetes marks a node that is cordoned, not ready or under pressure.
const TEMPORARY_TAINTS: &str = "node.kubernetes.io/";

/// Returns the nodes that `podTemplate.nodeSelector` and `tolerations` allow, each with whether it accepts pods now.
/// Stops once there is one for each member.
///
/// Returns none unless members share a node, or if RBAC forbids the list, as it does with `watchNamespace`.
pub async fn if_shared(client: &Client, cluster: &EtcdCluster, members: &[Member]) -> BTreeMap<String, bool> {
    let (template, wanted) = (&cluster.spec.pod_template, usize::try_from(cluster.spec.replicas).unwrap_or_default());
    let used: Vec<&str> = members.iter().filter_map(|member| pod::node(member.pod.as_ref()?)).collect();
    let mut nodes = BTreeMap::new();
    if wanted < 3 || used.iter().collect::<BTreeSet<_>>().len() == used.len() {
        return nodes;
    }
    let selector: Vec<String> = template.node_selector.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let mut params = ListParams::default().labels(&selector.join(",")).limit(PAGE_SIZE);
    loop {
        let page = match Api::<Node>::all(client.clone()).list(&params).await {
            Ok(page) => page,
            Err(error) => {
                tracing::debug!("the nodes can't be listed: {}", format_error(&error));
                return nodes;
            }
        };
        nodes.extend(page.items.iter().filter_map(|node| Some((node.name_any(), accepts_pods(node, template)?))));
        params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
        if params.continue_token.is_none() || nodes.values().filter(|is_open| **is_open).count() >= wanted {
            return nodes;
        }
    }
}

/// Returns whether the node accepts a member now, or `None` if it is reserved for other pods.
fn accepts_pods(node: &Node, template: &PodTemplate) -> Option<bool> {
    let taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    let repels = |taint: &&Taint| {
        taint.effect != "PreferNoSchedule" && !template.tolerations.iter().any(|one| tolerates(one, taint))
    };
    let repelling: Vec<&Taint> = taints.filter(repels).collect();
    repelling.iter().all(|taint| taint.key.starts_with(TEMPORARY_TAINTS)).then_some(repelling.is_empty())
}

fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    let covers = |own: &Option<String>, other: &str| own.as_deref().is_none_or(|own| own.is_empty() || own == other);
    let has_value = toleration.operator.as_deref() == Some("Exists")
        || toleration.value.as_deref().unwrap_or_default() == taint.value.as_deref().unwrap_or_default();
    covers(&toleration.key, &taint.key) && covers(&toleration.effect, &taint.effect) && has_value
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn cordoned_node_counts_but_node_with_untolerated_taint_does_not() {
        let template = json!({"tolerations": [{"key": "pool", "value": "etcd"}, {"key": "any", "operator": "Exists"}]});
        let template = serde_json::from_value(template).unwrap();
        for (key, value, effect, expected) in [
            ("node.kubernetes.io/unschedulable", "", "NoSchedule", Some(false)),
            ("node-role.kubernetes.io/control-plane", "", "NoSchedule", None),
            ("pool", "gpu", "NoExecute", None),
            ("pool", "gpu", "PreferNoSchedule", Some(true)),
            ("pool", "etcd", "NoSchedule", Some(true)),
            ("any", "value", "NoSchedule", Some(true)),
        ] {
            let node = json!({"spec": {"taints": [{"key": key, "value": value, "effect": effect}]}});
            assert_eq!(accepts_pods(&serde_json::from_value(node).unwrap(), &template), expected, "{key}={value}");
        }
    }
}
