//! The cluster's PodMonitor. Its CRD exists only if the Prometheus operator is installed.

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
    if let Some(job) = &settings.job {
        endpoint["relabelings"] = json!([{"targetLabel": "job", "replacement": job}]);
    }
    let job = settings.job.clone().unwrap_or_else(|| format!("{}/{name}", cluster.namespace().unwrap_or_default()));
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
