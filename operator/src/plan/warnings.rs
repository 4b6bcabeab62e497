//! Warnings about specs that are valid, but probably not what the user meant.

use k8s_openapi::api::core::v1::ResourceRequirements;
use kube::ResourceExt;

use crate::crd::condition;
use crate::crd::v1alpha1::EtcdClusterStatus;
use crate::desired::requested_storage;
use crate::observe::World;

/// Returns an event reason and a message for each newly detected warning.
pub fn find(world: &World) -> Vec<(&'static str, String)> {
    let (cluster, mut found) = (&world.cluster, Vec::new());
    let is_observed = |status: &EtcdClusterStatus| {
        status.observed_generation == cluster.metadata.generation
            && status.conditions.iter().any(|one| one.type_ == condition::AVAILABLE)
    };
    if !cluster.status.as_ref().is_some_and(is_observed) {
        found.extend(millibytes(&cluster.spec.resources).map(|note| ("SuspiciousQuantity", note)));
        found.extend(kept_pvcs(world).map(|note| ("StorageKept", note)));
    }
    let status = cluster.status.as_ref();
    if let Some(warning) = world.restore_warning().filter(|_| status.is_none_or(|one| one.restore_warning.is_none())) {
        found.push(("PointInTime", warning));
    }
    // The status gets the cluster's ID in this reconcile, so the event isn't repeated.
    if world.is_store_empty() && world.etcd.view().is_some() && status.is_none_or(|one| one.cluster_id.is_none()) {
        found.push(("StoreEmpty", "the store was empty, so the cluster has started without data".to_owned()));
    }
    found
}

/// Returns a warning if PVCs differ from `spec.storage`, and no edit is known to have caused that.
fn kept_pvcs(world: &World) -> Option<String> {
    let pvcs = world.members.iter().filter_map(|member| member.pvc.as_ref());
    let kept = pvcs.filter(|pvc| requested_storage::is_kept(&world.cluster, pvc));
    let names = kept.map(ResourceExt::name_any).collect::<Vec<_>>().join(", ");
    (!names.is_empty()).then(|| {
        format!("the PVCs {names} have another class or a larger size than spec.storage; delete one to have its member replaced")
    })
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
    fn millibyte_memory_causes_warning() {
        let reasons = |world: &World| find(world).into_iter().map(|(reason, _)| reason).collect::<Vec<_>>();
        let mut world = Sim::new(3).world();
        assert!(reasons(&world).is_empty());
        world.cluster.spec.resources =
            serde_json::from_value(json!({"limits": {"memory": "512m", "cpu": "500m"}})).unwrap();
        assert_eq!(reasons(&world), ["SuspiciousQuantity"]);
    }

    #[test]
    fn storage_edit_that_replaces_no_member_causes_warning() {
        let mut world = Sim::converged(1).world();
        world.cluster.spec.storage.storage_class_name = Some("fast".to_owned());
        assert_eq!(kept_pvcs(&world), None);
        world.members[0].pvc.as_mut().unwrap().annotations_mut().clear();
        assert!(kept_pvcs(&world).unwrap().contains(&world.members[0].name()));
    }

    #[test]
    fn empty_store_causes_warning_until_the_cluster_has_its_id() {
        let mut world = Sim::converged(1).world();
        let ended = json!({"terminated": {"exitCode": 0, "message": r#"{"empty":true}"#}});
        let fetch = json!([{"name": crate::desired::backup::worker::CONTAINER, "state": ended}]);
        let status = world.members[0].pod.as_mut().unwrap().status.as_mut().unwrap();
        status.init_container_statuses = serde_json::from_value(fetch).unwrap();
        let is_reported = |world: &World| find(world).iter().any(|(reason, _)| *reason == "StoreEmpty");
        assert!(!is_reported(&world));
        world.cluster.status.as_mut().unwrap().cluster_id = None;
        assert!(is_reported(&world));
    }
}
