//! Tells an edit of `spec.storage` from a PVC that differs for another reason.
//!
//! Users expand PVCs by hand, and Velero maps StorageClasses. Neither may replace a member. So each PVC has an
//! annotation with the spec that it last matched, and that spec's EtcdCluster: a later one may start from the PVC.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::ResourceExt;
use serde_json::json;

use super::quantity;
use crate::crd::label;
use crate::crd::storage::Storage;
use crate::crd::v1alpha1::EtcdCluster;

/// Returns the value of the annotation [`label::REQUESTED_STORAGE`].
pub fn annotation(cluster: &EtcdCluster) -> String {
    json!([cluster.uid(), cluster.spec.storage.storage_class_name, cluster.spec.storage.size]).to_string()
}

/// Returns whether the spec was edited to a class or size that this PVC can't get.
pub fn needs_new_pvc(cluster: &EtcdCluster, pvc: &PersistentVolumeClaim) -> bool {
    let matched = pvc.annotations().get(label::REQUESTED_STORAGE).and_then(|text| serde_json::from_str(text).ok());
    let own = matched.filter(|(uid, _, _): &(Option<String>, Option<String>, Quantity)| *uid == cluster.metadata.uid);
    let (Some((_, class, size)), storage) = (own, &cluster.spec.storage) else { return false };
    class != storage.storage_class_name && class_of(pvc) != storage.storage_class_name.as_ref()
        || is_too_large(storage, pvc) && quantity::bytes(&size) > quantity::bytes(&storage.size)
}

/// Returns whether the PVC stays although it has another class than the spec names, or is too large.
pub fn is_kept(cluster: &EtcdCluster, pvc: &PersistentVolumeClaim) -> bool {
    let storage = &cluster.spec.storage;
    let is_other_class = storage.storage_class_name.as_ref().is_some_and(|class| Some(class) != class_of(pvc));
    (is_other_class || is_too_large(storage, pvc)) && !needs_new_pvc(cluster, pvc)
}

fn class_of(pvc: &PersistentVolumeClaim) -> Option<&String> {
    pvc.spec.as_ref()?.storage_class_name.as_ref()
}

fn is_too_large(storage: &Storage, pvc: &PersistentVolumeClaim) -> bool {
    let request = pvc.spec.as_ref().and_then(|spec| spec.resources.as_ref()?.requests.as_ref()?.get("storage"));
    let capacity = pvc.status.as_ref().and_then(|status| status.capacity.as_ref()?.get("storage"));
    let limit = quantity::bytes(storage.max_size.as_ref().unwrap_or(&storage.size));
    // After a failed expansion, only the request is too large.
    request.is_some() && request.into_iter().chain(capacity).all(|size| quantity::bytes(size) > limit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_edit_needs_a_new_pvc() {
        let cluster = |uid: &str, (class, size): (&str, &str)| {
            let spec = json!({"storage": {"storageClassName": class, "size": size}});
            serde_json::from_value::<EtcdCluster>(json!({"metadata": {"uid": uid}, "spec": spec})).unwrap()
        };
        for case @ (before, after, (class, request, capacity), expected) in [
            (("a", "8Gi"), ("b", "8Gi"), ("a", "8Gi", "8Gi"), true),
            (("a", "8Gi"), ("a", "4Gi"), ("a", "8Gi", "8Gi"), true),
            (("a", "8Gi"), ("a", "9Gi"), ("mapped", "16Gi", "16Gi"), false),
            (("a", "8Gi"), ("mapped", "8Gi"), ("mapped", "8Gi", "10Gi"), false),
            (("a", "16Gi"), ("a", "8Gi"), ("a", "16Gi", "8Gi"), false),
        ] {
            let pvc = json!({
                "metadata": {"annotations": {label::REQUESTED_STORAGE: annotation(&cluster("same", before))}},
                "spec": {"storageClassName": class, "resources": {"requests": {"storage": request}}},
                "status": {"capacity": {"storage": capacity}},
            });
            let pvc = serde_json::from_value(pvc).unwrap();
            let found = ["same", "recreated"].map(|uid| needs_new_pvc(&cluster(uid, after), &pvc));
            assert_eq!(found, [expected, false], "{case:?}");
        }
    }
}
