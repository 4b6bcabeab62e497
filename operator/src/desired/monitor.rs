//! The cluster's PodMonitor. Its CRD exists only if the Prometheus operator is installed.

use std::collections::BTreeMap;

use kube::ResourceExt;
use kube::api::{ApiResource, DynamicObject};
use kube::core::GroupVersionKind;
use serde_json::json;

use super::member::{cluster_labels, owner};
use crate::crd::label;
use crate::crd::services::PodMonitor;
use crate::crd::v1alpha1::EtcdCluster;

/// etcd's alerting rules and dashboard select jobs whose name contains this.
const ETCD_JOB_MARKER: &str = "etcd";
/// Prometheus' name for [`label::MEMBER`].
const MEMBER: &str = "quorate_io_member";

pub fn api_resource() -> ApiResource {
    ApiResource::from_gvk(&GroupVersionKind::gvk("monitoring.coreos.com", "v1", "PodMonitor"))
}

/// Returns the settings of the cluster's PodMonitor, if it gets one. `default_labels` is `None` if only clusters that
/// ask for one do.
pub fn settings(cluster: &EtcdCluster, default_labels: Option<&BTreeMap<String, String>>) -> Option<PodMonitor> {
    // The only clusters that the operator creates are those of restore drills.
    let by_default = || (default_labels.is_some() && !is_from_operator(cluster)).then(PodMonitor::default);
    let mut settings = cluster.spec.monitoring.pod_monitor.clone().or_else(by_default)?;
    if settings.labels.is_empty() {
        settings.labels = default_labels.cloned().unwrap_or_default();
    }
    Some(settings)
}

pub fn is_from_operator(object: &impl ResourceExt) -> bool {
    object.labels().get(label::MANAGED_BY.0).is_some_and(|by| by == label::MANAGED_BY.1)
}

/// Returns a PodMonitor that scrapes each member's plaintext metrics port.
///
/// etcd's alerting rules aggregate `up` without `instance` and `pod`. A per-member target label would make each member
/// look like a cluster, and each restart like quorum loss. For jobs that those rules select, the member label is
/// therefore added by metric relabeling, which doesn't apply to `up`.
pub fn pod_monitor(cluster: &EtcdCluster, settings: &PodMonitor) -> DynamicObject {
    let name = cluster.name_any();
    let mut labels = settings.labels.clone();
    labels.extend(cluster_labels(&name));
    let mut endpoint = json!({"port": "metrics", "path": "/metrics"});
    if let Some(interval) = &settings.interval {
        endpoint["interval"] = json!(interval);
    }
    let default_job = || format!("{ETCD_JOB_MARKER}/{}/{name}", cluster.namespace().unwrap_or_default());
    let job = settings.job.clone().unwrap_or_else(default_job);
    endpoint["relabelings"] = json!([{"targetLabel": "job", "replacement": job}]);
    let mut target_labels = vec![label::MEMBER, label::CLUSTER];
    if job.contains(ETCD_JOB_MARKER) {
        target_labels.retain(|one| *one != label::MEMBER);
        // A pod has the name of its member.
        endpoint["metricRelabelings"] = json!([{"sourceLabels": ["pod"], "targetLabel": MEMBER}]);
    }
    let mut monitor = DynamicObject::new(&name, &api_resource()).data(json!({"spec": {
        "selector": {"matchLabels": {label::CLUSTER: name}},
        "podTargetLabels": target_labels,
        "podMetricsEndpoints": [endpoint],
    }}));
    monitor.metadata.namespace = cluster.namespace();
    monitor.metadata.labels = Some(labels);
    monitor.metadata.owner_references = Some(owner(cluster).into_iter().collect());
    monitor
}
