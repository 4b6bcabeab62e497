//! The fetch container, which downloads a cluster's initial data from a backup or another etcd into the first member's
//! volume. It runs as that member's init container. For an EtcdRestore, it first runs in a standalone pod with the
//! member's scheduling constraints and service account.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Pod, PodSpec, PodTemplateSpec, Volume};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;

use super::origin::BootstrapSource;
use super::worker::{self, BackupCommand, CONTAINER};
use crate::crd::label;
use crate::crd::store::Worker;
use crate::crd::v1alpha1::EtcdCluster;
use crate::desired::member;
use crate::desired::pod::restricted;

/// Prefix of the operator's own annotations.
const ANNOTATION_PREFIX: &str = "quorate.io/";

/// Adds the init container that fetches the initial data to the member's pod, with the labels, service account and
/// scheduling rules that it needs. Settings that the pod already has take precedence, except for the service account.
pub fn add_init_container(pod: &mut Pod, command: BackupCommand, worker: Worker, image: &str) {
    let container = command.container(image, &worker);
    insert_missing(pod.labels_mut(), worker.labels);
    insert_missing(pod.annotations_mut(), worker.annotations);
    let spec = pod.spec.get_or_insert_default();
    spec.init_containers.get_or_insert_default().push(container);
    let has_volume_store = command.volumes.iter().any(|volume| volume.persistent_volume_claim.is_some());
    if has_volume_store && worker::has_other_user(spec.security_context.as_ref()) {
        let groups = &mut spec.security_context.get_or_insert_default().supplemental_groups;
        groups.get_or_insert_default().extend(restricted().run_as_group);
    }
    spec.volumes.get_or_insert_default().extend(command.volumes);
    spec.image_pull_secrets.get_or_insert_default().extend(worker.image_pull_secrets);
    spec.service_account_name = worker.service_account_name.or(spec.service_account_name.take());
    insert_missing(spec.node_selector.get_or_insert_default(), worker.node_selector);
    spec.tolerations.get_or_insert_default().extend(worker.tolerations);
    spec.priority_class_name = spec.priority_class_name.take().or(worker.priority_class_name);
}

/// Returns whether the first member must restart once it has its data. Otherwise it would keep the worker's service
/// account, or the store's PVC from the backup pods. The cluster of a restore drill is soon deleted anyway.
pub fn needs_restart(cluster: &EtcdCluster, from: &BootstrapSource) -> bool {
    let BootstrapSource::Backup(source) = from else { return false };
    let account = &source.worker.service_account_name;
    let has_other_account = account.is_some() && *account != cluster.spec.pod_template.service_account_name;
    (source.store.volume.is_some() || has_other_account) && !cluster.labels().contains_key(label::SCHEDULE)
}

fn insert_missing(pairs: &mut BTreeMap<String, String>, more: BTreeMap<String, String>) {
    for (key, value) in more {
        pairs.entry(key).or_insert(value);
    }
}

/// Turns a member's pod into a pod that only downloads the backup for a restore. `labels` replace the member's labels,
/// so that Services don't select the pod. Anti-affinity is dropped: the pod may share a node with an old member,
/// because all old members stop before the restored one starts.
pub fn standalone_pod(member: Pod, labels: BTreeMap<String, String>) -> PodTemplateSpec {
    let Pod { metadata, spec, .. } = member;
    let spec = spec.unwrap_or_default();
    let containers: Vec<_> =
        spec.init_containers.into_iter().flatten().filter(|container| container.name == CONTAINER).collect();
    let is_mounted = |volume: &Volume| {
        containers
            .iter()
            .flat_map(|container| container.volume_mounts.iter().flatten())
            .any(|mount| mount.name == volume.name)
    };
    let volumes = spec.volumes.into_iter().flatten().filter(is_mounted).collect();
    let affinity = spec.affinity.map(|mut affinity| {
        affinity.pod_anti_affinity = None;
        affinity
    });
    let member_labels = member::labels("", "");
    let mut all = metadata.labels.unwrap_or_default();
    all.retain(|key, _| !member_labels.contains_key(key));
    all.extend(labels);
    let mut annotations = metadata.annotations.unwrap_or_default();
    // Unlike a member, this pod isn't safe to evict: the download would start over.
    annotations.retain(|key, value| {
        !key.starts_with(ANNOTATION_PREFIX) && (key != label::EVICTABLE || value.as_str() == "false")
    });
    PodTemplateSpec {
        metadata: Some(ObjectMeta { labels: Some(all), annotations: Some(annotations), ..ObjectMeta::default() }),
        spec: Some(PodSpec {
            volumes: Some(volumes),
            containers,
            affinity,
            init_containers: None,
            topology_spread_constraints: None,
            hostname: None,
            subdomain: None,
            ..spec
        }),
    }
}
