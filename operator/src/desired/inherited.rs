//! Puts `spec.inheritedMetadata` on a cluster's PVCs and Secrets.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};

use super::member::cluster_labels;
use crate::crd::v1alpha1::{EtcdCluster, InheritedMetadata};
use crate::crd::{GROUP, label};

/// Leaves out the keys by which the operator finds and compares objects.
fn wanted(cluster: &EtcdCluster) -> InheritedMetadata {
    let (mut wanted, own) = (cluster.spec.inherited_metadata.clone().unwrap_or_default(), cluster_labels(""));
    let is_free = |key: &String, _: &mut String| !own.contains_key(key) && key.split('/').next() != Some(GROUP);
    wanted.labels.retain(is_free);
    wanted.annotations.retain(is_free);
    wanted
}

/// Returns the value of the annotation [`label::INHERITED`], which tells later what to remove.
fn record(wanted: &InheritedMetadata) -> Option<String> {
    (*wanted != InheritedMetadata::default()).then(|| json!(wanted).to_string())
}

/// Adds the metadata to a new object.
pub fn add(cluster: &EtcdCluster, metadata: &mut ObjectMeta) {
    let wanted = wanted(cluster);
    let record = record(&wanted).map(|text| (label::INHERITED.to_owned(), text));
    metadata.labels.get_or_insert_default().extend(wanted.labels);
    metadata.annotations.get_or_insert_default().extend(wanted.annotations.into_iter().chain(record));
}

/// Returns a merge patch for the metadata of an existing object, or `None` if it is current.
pub fn patch(cluster: &EtcdCluster, metadata: &ObjectMeta) -> Option<Value> {
    let (wanted, recorded) = (wanted(cluster), metadata.annotations.as_ref().and_then(|all| all.get(label::INHERITED)));
    if recorded == record(&wanted).as_ref() {
        return None;
    }
    let before: InheritedMetadata = recorded.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
    let changes = |before: BTreeMap<String, String>, after: &BTreeMap<String, String>| {
        let keys = before.into_keys().chain(after.keys().cloned());
        keys.map(|key| (after.get(&key).cloned(), key)).map(|(value, key)| (key, value)).collect::<BTreeMap<_, _>>()
    };
    let mut annotations = changes(before.annotations, &wanted.annotations);
    annotations.insert(label::INHERITED.to_owned(), record(&wanted));
    Some(json!({"labels": changes(before.labels, &wanted.labels), "annotations": annotations}))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(labels: Value) -> EtcdCluster {
        EtcdCluster::new("a", serde_json::from_value(json!({"inheritedMetadata": {"labels": labels}})).unwrap())
    }

    #[test]
    fn removed_label_is_removed_and_own_labels_are_kept() {
        let first = cluster(json!({"team": "a", label::CLUSTER: "other", label::MANAGED_BY.0: "helm"}));
        let mut metadata = ObjectMeta::default();
        add(&first, &mut metadata);
        assert_eq!((json!(metadata.labels), patch(&first, &metadata)), (json!({"team": "a"}), None));
        let changed = patch(&cluster(json!({"tier": "b"})), &metadata).unwrap();
        assert_eq!(changed["labels"], json!({"team": null, "tier": "b"}));
        assert_eq!(patch(&cluster(json!({})), &ObjectMeta::default()), None);
    }
}
