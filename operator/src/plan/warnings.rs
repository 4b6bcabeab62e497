//! Warnings about specs that are valid, but probably not what the user meant.

use k8s_openapi::api::core::v1::ResourceRequirements;
use kube::ResourceExt;

use super::step::{Decision, Step};
use crate::crd::condition;
use crate::crd::v1alpha1::EtcdClusterStatus;
use crate::observe::World;

/// Returns an event reason and a message for each newly detected warning.
pub fn find(world: &World, decision: &Decision) -> Vec<(&'static str, String)> {
    let (cluster, mut found) = (&world.cluster, Vec::new());
    let is_observed = |status: &EtcdClusterStatus| {
        status.observed_generation == cluster.metadata.generation
            && status.conditions.iter().any(|one| one.type_ == condition::AVAILABLE)
    };
    if !cluster.status.as_ref().is_some_and(is_observed) {
        found.extend(millibytes(&cluster.spec.resources).map(|note| ("SuspiciousQuantity", note)));
    }
    let is_bootstrapping = world.members.is_empty()
        && cluster.formed_id().is_none()
        && matches!(decision.step, Some(Step::CreateMember(_)));
    if is_bootstrapping && cluster.spec.bootstrap.is_none() && !world.retained_pvcs.is_empty() {
        let pvcs: Vec<String> = world.retained_pvcs.iter().map(ResourceExt::name_any).collect();
        let note = format!(
            "this cluster starts empty. To use the data of an earlier one, delete this EtcdCluster and create it with \
             bootstrap.volumes; its PVCs are {}",
            pvcs.join(", ")
        );
        found.push(("KeptVolumes", note));
    }
    let status = cluster.status.as_ref();
    if let Some(warning) = world.restore_warning().filter(|_| status.is_none_or(|one| one.restore_warning.is_none())) {
        found.push(("PointInTime", warning));
    }
    found
}

/// Returns a warning if an amount of memory has the suffix `m`, which means a thousandth of a byte.
fn millibytes(resources: &ResourceRequirements) -> Option<String> {
    [("requests", &resources.requests), ("limits", &resources.limits)].into_iter().find_map(|(field, amounts)| {
        let number = amounts.as_ref()?.get("memory")?.0.strip_suffix('m')?;
        Some(format!("write {number}Mi in spec.resources.{field}.memory: {number}m means thousandths of a byte"))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::plan::fixture::Sim;

    #[test]
    fn millibyte_memory_and_unused_retained_pvcs_cause_warnings() {
        let reasons = |world: &World| {
            find(world, &crate::plan::next(world)).into_iter().map(|(reason, _)| reason).collect::<Vec<_>>()
        };
        let mut world = Sim::new(3).world();
        assert!(reasons(&world).is_empty());
        world.retained_pvcs = Sim::converged(1).pvcs.into_values().collect();
        world.cluster.spec.resources =
            serde_json::from_value(json!({"limits": {"memory": "512m", "cpu": "500m"}})).unwrap();
        assert_eq!(reasons(&world), ["SuspiciousQuantity", "KeptVolumes"]);
    }
}
