//! Metrics that mirror the statuses of resources. They are read from the caches at each scrape, so they include what
//! any reconciler has written, and end with their resource.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::runtime::reflector::Store;
use kube::{Resource, ResourceExt};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::crd::v1alpha1::{EtcdBackupSchedule, EtcdCluster, EtcdUser};
use crate::observe::cache::Caches;

/// The caches of all kinds that have a status.
pub struct Resources {
    pub clusters: Store<EtcdCluster>,
    pub schedules: Store<EtcdBackupSchedule>,
    pub caches: Caches,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ConditionLabels {
    kind: String,
    namespace: String,
    name: String,
    cluster: String,
    condition: String,
    status: String,
    reason: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct SecretLabels {
    namespace: String,
    cluster: String,
    secret: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct IncidentLabels {
    namespace: String,
    cluster: String,
    incident: &'static str,
    member: String,
}

#[derive(Default)]
pub(super) struct StatusGauges {
    conditions: Family<ConditionLabels, Gauge>,
    expiries: Family<SecretLabels, Gauge>,
    incidents: Family<IncidentLabels, Gauge>,
}

impl StatusGauges {
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register("condition", "Number of resources with each condition", self.conditions.clone());
        registry.register(
            "cluster_certificate_expiry_timestamp_seconds",
            "Time at which the certificate in a TLS Secret, or its CA, expires",
            self.expiries.clone(),
        );
        registry.register(
            "cluster_last_incident_timestamp_seconds",
            "Time of the last corruption, replacement or OOM kill of a member",
            self.incidents.clone(),
        );
    }

    pub(super) fn refresh(&self, Resources { clusters, schedules, caches }: &Resources) {
        self.conditions.clear();
        self.expiries.clear();
        self.incidents.clear();
        for cluster in clusters.state() {
            self.add_cluster(&cluster);
        }
        for one in schedules.state() {
            self.add(&*one, &one.spec.cluster_name, one.status.as_ref().map(|status| &status.conditions));
        }
        for one in caches.backups.state() {
            self.add(&*one, &one.spec.cluster_name, one.status.as_ref().map(|status| &status.conditions));
        }
        for one in caches.restores.state() {
            self.add(&*one, &one.spec.cluster_name, one.status.as_ref().map(|status| &status.conditions));
        }
        for one in caches.users.state() {
            self.add(&*one, &one.spec.cluster_name, one.status.as_ref().map(|status| &status.conditions));
        }
    }

    pub(super) fn add_cluster(&self, resource: &EtcdCluster) {
        let Some(status) = &resource.status else { return };
        let (namespace, cluster) = (|| resource.namespace().unwrap_or_default(), || resource.name_any());
        self.add(resource, &cluster(), Some(&status.conditions));
        for certificate in &status.certificates {
            let Ok(end) = certificate.not_after.parse::<Timestamp>() else { continue };
            let labels =
                SecretLabels { namespace: namespace(), cluster: cluster(), secret: plain(&certificate.secret) };
            self.expiries.get_or_create(&labels).set(end.as_second());
        }
        for (incident, last) in [
            ("corruption", &status.last_corruption),
            ("replacement", &status.last_replacement),
            ("oom_kill", &status.last_oom_kill),
        ] {
            let Some(last) = last else { continue };
            let labels =
                IncidentLabels { namespace: namespace(), cluster: cluster(), incident, member: plain(&last.member) };
            self.incidents.get_or_create(&labels).set(last.time.0.as_second());
        }
    }

    fn add<K: Resource<DynamicType = ()>>(&self, resource: &K, cluster: &str, conditions: Option<&Vec<Condition>>) {
        for condition in conditions.into_iter().flatten() {
            let labels = ConditionLabels {
                kind: K::kind(&()).into_owned(),
                namespace: resource.namespace().unwrap_or_default(),
                // The name of an EtcdUser is that of its user, and anybody can read the metrics.
                name: if K::kind(&()) == EtcdUser::kind(&()) { String::new() } else { resource.name_any() },
                cluster: plain(cluster),
                condition: plain(&condition.type_),
                status: plain(&condition.status),
                reason: plain(&condition.reason),
            };
            self.conditions.get_or_create(&labels).inc();
        }
    }
}

/// Drops the characters that a label value would have to escape. The encoder doesn't, and Prometheus would discard the
/// whole scrape because of one resource.
pub(super) fn plain(text: &str) -> String {
    text.replace(['"', '\\', '\n'], "")
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn users_are_counted_without_their_names() {
        let (gauges, mut registry, mut text) = (StatusGauges::default(), Registry::default(), String::new());
        gauges.register(&mut registry);
        for name in ["shop", "billing"] {
            let user: EtcdUser =
                from_value(json!({"metadata": {"name": name}, "spec": {"clusterName": "a", "prefixes": []}})).unwrap();
            let ready = json!({"type": "Ready", "status": "True", "reason": "", "message": "",
                "lastTransitionTime": "2027-01-01T00:00:00Z"});
            gauges.add(&user, "a", Some(&vec![from_value(ready).unwrap()]));
        }
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        assert!(text.contains("} 2\n") && !text.contains("shop"), "{text}");
    }
}
