//! State that must survive a Kubernetes backup, stored in an annotation. Velero and `kubectl apply` restore a resource
//! with its annotations, but without its status, uid and owner references.

use std::collections::BTreeMap;

use kube::{Resource, ResourceExt};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::crd::label;
use crate::crd::v1alpha1::{EtcdBackup, EtcdBackupSchedule, EtcdCluster, EtcdMemberSpec, EtcdRestore};
use crate::desired::name;

/// Value of the annotation [`label::SAVED`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SavedState {
    pub uid: String,
    pub namespace: String,
    pub name: String,
    /// Uid of the namespace `kube-system`, which identifies the Kubernetes cluster. `None` if the operator may not read
    /// it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub site: Option<String>,
    /// A name that keeps the etcd backups of a cloned resource apart from those of its original.
    ///
    /// Set if a tool such as Velero recreated this resource and the original may still exist. Backup retention applies
    /// to each branch separately. A cloned EtcdBackup never deletes its data, which it shares with the original.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub branch: Option<String>,
    pub status: Map<String, Value>,
    /// Specs of a cluster's EtcdMembers, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub members: BTreeMap<String, EtcdMemberSpec>,
}

impl SavedState {
    /// Parses the saved-state annotation. Ignores it if it names another resource, which means that the user copied
    /// that resource's manifest as a template.
    pub fn from_annotation(resource: &impl Resource) -> Option<Self> {
        let saved: Self = serde_json::from_str(resource.annotations().get(label::SAVED)?).ok()?;
        (saved.name == resource.name_any()).then_some(saved)
    }

    /// For a resource that a tool such as Velero has recreated, returns the state that the original resource saved in
    /// its annotation. Returns `None` if the annotation has this resource's own uid.
    pub fn from_original(resource: &impl Resource) -> Option<Self> {
        Self::from_annotation(resource).filter(|saved| Some(&saved.uid) != resource.meta().uid.as_ref())
    }

    /// Builds the state to save from the durable fields of `status`.
    pub fn new<K: Durable>(resource: &K, status: &impl Serialize, site: Option<&str>) -> Self {
        let Value::Object(mut status) = json!(status) else { return Self::default() };
        let is_finished = matches!(status.get("phase").and_then(Value::as_str), Some("Completed" | "Failed"));
        status.retain(|field, _| K::is_durable(field, is_finished));
        Self {
            uid: resource.uid().unwrap_or_default(),
            namespace: resource.namespace().unwrap_or_default(),
            name: resource.name_any(),
            site: site.map(str::to_owned),
            branch: branch(resource, site),
            status,
            members: BTreeMap::new(),
        }
    }
}

/// Returns the name that keeps a cloned resource's etcd backups apart from its original's: the [`SavedState::branch`].
///
/// A resource that a tool such as Velero has recreated gets a new branch, because the original may still run. If it is
/// in the original's namespace and Kubernetes cluster (`site`), it replaces the original and keeps the saved branch.
pub fn branch(resource: &impl Resource, site: Option<&str>) -> Option<String> {
    let saved = SavedState::from_annotation(resource)?;
    let is_in_place =
        site.is_some() && saved.site.as_deref() == site && Some(&saved.namespace) == resource.meta().namespace.as_ref();
    if is_in_place || Some(&saved.uid) == resource.meta().uid.as_ref() {
        saved.branch
    } else {
        Some(new_branch(resource))
    }
}

/// Returns the value of the annotation [`label::LINEAGE`].
pub fn lineage(cluster: &EtcdCluster, cluster_id: u64, nonce: u64) -> String {
    let branch = SavedState::from_annotation(cluster).and_then(|saved| saved.branch);
    format!("{cluster_id:x}-{nonce:x}{}", branch.map(|branch| format!(".{branch}")).unwrap_or_default())
}

pub fn new_branch(resource: &impl Resource) -> String {
    name::short_uid(resource)
}

/// A custom resource with status fields that the operator couldn't recompute if they were lost. These fields are copied
/// to an annotation, so that they survive a Kubernetes backup and restore.
pub trait Durable: Resource {
    /// Returns whether a field of the status is saved. `is_finished` is true in the phases `Completed` and `Failed`.
    fn is_durable(field: &str, is_finished: bool) -> bool;
}

impl Durable for EtcdCluster {
    fn is_durable(field: &str, _: bool) -> bool {
        let identity =
            ["clusterId", "voters", "replicasBeforeHibernation", "version", "image", "volumeSize", "clientSecret"];
        let history = ["maintenance", "update", "recovery", "restored", "migration", "join", "auth"];
        identity.contains(&field) || history.contains(&field)
    }
}

impl Durable for EtcdBackupSchedule {
    fn is_durable(field: &str, _: bool) -> bool {
        ["lastTime", "lastSuccess", "lastFailure", "successes", "backups", "storedSize", "rehearsal"].contains(&field)
    }
}

impl Durable for EtcdBackup {
    fn is_durable(field: &str, is_finished: bool) -> bool {
        if is_finished { field != "observedGeneration" } else { ["phase", "id"].contains(&field) }
    }
}

impl Durable for EtcdRestore {
    fn is_durable(field: &str, is_finished: bool) -> bool {
        if is_finished { !["observedGeneration", "source"].contains(&field) } else { field == "phase" }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resource_restored_to_other_namespace_or_cluster_gets_separate_backups() {
        let saved = json!({"uid": "old", "namespace": "ns", "name": "a", "site": "here"});
        let branch_of = |uid: &str, namespace: &str, name: &str, site: Option<&str>| {
            let metadata = json!({"uid": uid, "namespace": namespace, "name": name, "annotations": {label::SAVED: saved.to_string()}});
            branch(&serde_json::from_value::<EtcdCluster>(json!({"metadata": metadata, "spec": {}})).unwrap(), site)
        };
        assert_eq!(branch_of("old", "ns", "a", None), None);
        assert_eq!(branch_of("new", "ns", "a", Some("here")), None);
        assert_eq!(branch_of("new", "ns", "from-template", Some("there")), None);
        for (namespace, site) in [("ns", Some("there")), ("ns", None), ("other", Some("here"))] {
            assert_eq!(branch_of("1234-5678-9", namespace, "a", site).as_deref(), Some("12345678"));
        }
    }
}
