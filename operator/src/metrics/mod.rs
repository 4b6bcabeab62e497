//! Metrics of the operator. docs/operator/metrics.md describes them for users.

mod resources;

use std::collections::{HashMap, HashSet};
use std::hash::Hash;
use std::sync::OnceLock;
use std::time::Duration;

use kube::ResourceExt;
use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

pub use self::resources::Resources;
use self::resources::{StatusGauges, plain};
use crate::crd::backup::Phase;
use crate::crd::maintenance::UpdatePhase;
use crate::crd::rehearsal::RehearsalPhase;
use crate::crd::v1alpha1::{
    EtcdBackup, EtcdBackupSchedule, EtcdBackupScheduleStatus, EtcdBackupStatus, EtcdCluster, EtcdClusterStatus,
};
use crate::kubernetes::api_client::RequestCounters;
use crate::observe::follower::RecorderReport;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Outcome {
    result: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct StepOutcome {
    kind: &'static str,
    result: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ClusterLabels {
    namespace: String,
    cluster: String,
}

/// All metrics of the operator.
pub struct Metrics {
    registry: Mutex<Registry>,
    reconciles: Family<Outcome, Counter>,
    duration: Histogram,
    steps: Family<StepOutcome, Counter>,
    api_requests: RequestCounters,
    is_leader: Gauge,
    ready: Gauge,
    undecodable: Gauge,
    clusters: ClusterGauges,
    backups: Family<BackupLabels, Counter>,
    schedules: ScheduleGauges,
    statuses: StatusGauges,
    resources: OnceLock<Resources>,
}

/// Name, help and values of a gauge.
type GaugeSpec<'a, L> = (&'static str, &'static str, &'a Family<L, Gauge>);

/// Removes the series of all resources not in `uids`. `exported` maps each UID to its labels.
fn retain<L: Clone + Eq + Hash>(
    gauges: &[GaugeSpec<'_, L>],
    exported: &Mutex<HashMap<String, L>>,
    uids: &HashSet<String>,
) {
    let mut exported = exported.lock();
    let gone: Vec<L> = exported.extract_if(|uid, _| !uids.contains(uid)).map(|(_, labels)| labels).collect();
    // A resource recreated under the same name has the same labels, so its series must stay.
    for labels in gone.iter().filter(|labels| !exported.values().any(|other| other == *labels)) {
        for (_, _, gauge) in gauges {
            gauge.remove(labels);
        }
    }
}

/// Gauges of an EtcdCluster.
#[derive(Default)]
struct ClusterGauges {
    ready: Family<ClusterLabels, Gauge>,
    wanted: Family<ClusterLabels, Gauge>,
    available: Family<ClusterLabels, Gauge>,
    update_waits: Family<ClusterLabels, Gauge>,
    update_failed: Family<ClusterLabels, Gauge>,
    /// Labels of the exported series, by cluster UID.
    exported: Mutex<HashMap<String, ClusterLabels>>,
}

impl ClusterGauges {
    fn all(&self) -> [GaugeSpec<'_, ClusterLabels>; 5] {
        [
            ("cluster_ready_members", "Ready voting members", &self.ready),
            ("cluster_wanted_members", "Desired voting members", &self.wanted),
            ("cluster_available", "1 if a quorum serves, else 0", &self.available),
            ("cluster_update_waits", "1 if an update is pending, else 0", &self.update_waits),
            ("cluster_update_failed", "1 if the last update failed, else 0", &self.update_failed),
        ]
    }
}

/// Labels of the counter of finished backups.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct BackupLabels {
    namespace: String,
    cluster: String,
    result: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ScheduleLabels {
    namespace: String,
    cluster: String,
    schedule: String,
}

/// Gauges of an EtcdBackupSchedule.
#[derive(Default)]
struct ScheduleGauges {
    last_success: Family<ScheduleLabels, Gauge>,
    last_revision: Family<ScheduleLabels, Gauge>,
    last_duration: Family<ScheduleLabels, Gauge>,
    failures: Family<ScheduleLabels, Gauge>,
    retained: Family<ScheduleLabels, Gauge>,
    recorded: Family<ScheduleLabels, Gauge>,
    deadline: Family<ScheduleLabels, Gauge>,
    gap: Family<ScheduleLabels, Gauge>,
    drill_passed: Family<ScheduleLabels, Gauge>,
    drill_failed: Family<ScheduleLabels, Gauge>,
    /// Labels of the exported series, by schedule UID.
    exported: Mutex<HashMap<String, ScheduleLabels>>,
}

impl ScheduleGauges {
    fn all(&self) -> [GaugeSpec<'_, ScheduleLabels>; 10] {
        [
            (
                "backup_last_success_timestamp_seconds",
                "Time at which the last successful backup finished",
                &self.last_success,
            ),
            ("backup_last_revision", "The newest revision in the last successful backup", &self.last_revision),
            ("backup_last_duration_seconds", "Duration of the last successful backup", &self.last_duration),
            ("backup_consecutive_failures", "Backups that failed since the last successful one", &self.failures),
            ("backups_kept", "Backups in the store", &self.retained),
            ("backup_recorded_timestamp_seconds", "Time up to which changes are recorded in the store", &self.recorded),
            ("backup_deadline_timestamp_seconds", "Time by which a newer state must be in the store", &self.deadline),
            ("backup_gap", "1 if changes were not recorded and no backup has them yet, else 0", &self.gap),
            (
                "backup_rehearsal_passed_timestamp_seconds",
                "Time at which the last successful restore drill finished",
                &self.drill_passed,
            ),
            ("backup_rehearsal_failed", "1 if the last restore drill failed, else 0", &self.drill_failed),
        ]
    }
}

impl Default for Metrics {
    fn default() -> Self {
        let metrics = Self {
            registry: Mutex::default(),
            reconciles: Family::default(),
            duration: Histogram::new([0.005, 0.02, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0]),
            steps: Family::default(),
            api_requests: Family::default(),
            is_leader: Gauge::default(),
            ready: Gauge::default(),
            undecodable: Gauge::default(),
            clusters: ClusterGauges::default(),
            backups: Family::default(),
            schedules: ScheduleGauges::default(),
            statuses: StatusGauges::default(),
            resources: OnceLock::new(),
        };
        let mut registry = Registry::with_prefix("quorate_operator");
        registry.register("reconciles", "Reconciles of clusters, by result: ok or error", metrics.reconciles.clone());
        registry.register(
            "reconcile_duration_seconds",
            "Duration of a reconcile of a cluster",
            metrics.duration.clone(),
        );
        registry.register("steps", "Steps, by kind and result: ok or error", metrics.steps.clone());
        registry.register("api_requests", "Requests to the API server, by HTTP method", metrics.api_requests.clone());
        for (name, help, family) in metrics.clusters.all() {
            registry.register(name, help, family.clone());
        }
        registry.register("leads", "1 if this replica is the leader, else 0", metrics.is_leader.clone());
        registry.register(
            "ready",
            "1 if this replica's watches work or it waits for the Lease, else 0",
            metrics.ready.clone(),
        );
        registry.register("undecodable_objects", "Objects that the operator can't decode", metrics.undecodable.clone());
        registry.register("backups", "Finished backups, by result: ok or error", metrics.backups.clone());
        for (name, help, family) in metrics.schedules.all() {
            registry.register(name, help, family.clone());
        }
        metrics.statuses.register(&mut registry);
        *metrics.registry.lock() = registry;
        metrics
    }
}

impl Metrics {
    /// Exports the statuses of these resources from now on.
    pub fn export(&self, resources: Resources) {
        self.resources.get_or_init(|| resources);
    }

    pub fn record_reconcile(&self, is_ok: bool, took: Duration) {
        self.reconciles.get_or_create(&Outcome { result: result_label(is_ok) }).inc();
        self.duration.observe(took.as_secs_f64());
    }

    pub fn record_step(&self, kind: &'static str, is_ok: bool) {
        self.steps.get_or_create(&StepOutcome { kind, result: result_label(is_ok) }).inc();
    }

    pub fn api_requests(&self) -> RequestCounters {
        self.api_requests.clone()
    }

    pub fn set_leader(&self, is_leader: bool) {
        self.is_leader.set(i64::from(is_leader));
    }

    pub fn set_ready(&self, is_ready: bool) {
        self.ready.set(i64::from(is_ready));
    }

    pub fn set_undecodable(&self, objects: usize) {
        self.undecodable.set(i64::try_from(objects).unwrap_or(i64::MAX));
    }

    pub fn record_cluster(&self, cluster: &EtcdCluster, status: &EtcdClusterStatus) {
        let labels = ClusterLabels { namespace: cluster.namespace().unwrap_or_default(), cluster: cluster.name_any() };
        let gauges = &self.clusters;
        gauges.exported.lock().insert(cluster.uid().unwrap_or_default(), labels.clone());
        let is_available = status.conditions.iter().any(|one| one.type_ == "Available" && one.status == "True");
        gauges.ready.get_or_create(&labels).set(status.ready_replicas.into());
        // Until its cutover, a join may want fewer members than the spec.
        let joining = status.wanted().filter(|_| cluster.is_joining()).and_then(|wanted| i32::try_from(wanted).ok());
        gauges.wanted.get_or_create(&labels).set(joining.unwrap_or(cluster.spec.replicas).into());
        gauges.available.get_or_create(&labels).set(i64::from(is_available));
        let update = status.update.as_ref().and_then(|update| update.phase);
        gauges.update_waits.get_or_create(&labels).set(i64::from(update == Some(UpdatePhase::Waiting)));
        gauges.update_failed.get_or_create(&labels).set(i64::from(update == Some(UpdatePhase::Failed)));
    }

    /// Counts a backup when it enters a terminal phase.
    pub fn record_backup(&self, backup: &EtcdBackup, status: &EtcdBackupStatus, before: Option<Phase>) {
        let result = match status.phase {
            Some(Phase::Completed) => "ok",
            Some(Phase::Failed) => "error",
            Some(Phase::Pending | Phase::Running) | None => return,
        };
        if status.phase != before {
            let cluster = plain(&backup.spec.cluster_name);
            let labels = BackupLabels { namespace: backup.namespace().unwrap_or_default(), cluster, result };
            self.backups.get_or_create(&labels).inc();
        }
    }

    pub fn record_schedule(
        &self,
        schedule: &EtcdBackupSchedule,
        status: &EtcdBackupScheduleStatus,
        deadline: jiff::Timestamp,
        recorded: Option<&RecorderReport>,
    ) {
        let labels = ScheduleLabels {
            namespace: schedule.namespace().unwrap_or_default(),
            cluster: plain(&schedule.spec.cluster_name),
            schedule: schedule.name_any(),
        };
        let gauges = &self.schedules;
        gauges.exported.lock().insert(schedule.uid().unwrap_or_default(), labels.clone());
        if let Some(success) = &status.last_success {
            gauges.last_success.get_or_create(&labels).set(success.finished.0.as_second());
            gauges.last_revision.get_or_create(&labels).set(success.revision);
            gauges.last_duration.get_or_create(&labels).set(success.duration_seconds);
        }
        gauges.deadline.get_or_create(&labels).set(deadline.as_second());
        gauges.failures.get_or_create(&labels).set(status.consecutive_failures.into());
        gauges.retained.get_or_create(&labels).set(status.backups);
        if let Some(recorder) = &status.recorder {
            gauges.gap.get_or_create(&labels).set(i64::from(recorder.gap.is_some()));
        }
        if let Some(drill) = &status.rehearsal {
            let has_failed = drill.phase == RehearsalPhase::Failed;
            gauges.drill_failed.get_or_create(&labels).set(i64::from(has_failed));
            if let Some(passed) = &drill.last_passed {
                gauges.drill_passed.get_or_create(&labels).set(passed.0.as_second());
            }
        }
        if let Some(time) = recorded.and_then(|recorded| recorded.recorded_to.as_ref()?.time) {
            gauges.recorded.get_or_create(&labels).set(time.as_second());
        }
    }

    /// Removes the gauges of all schedules not in `uids`.
    pub fn retain_schedules(&self, uids: &HashSet<String>) {
        retain(&self.schedules.all(), &self.schedules.exported, uids);
    }

    /// Removes the gauges of all clusters not in `uids`.
    pub fn retain(&self, uids: &HashSet<String>) {
        retain(&self.clusters.all(), &self.clusters.exported, uids);
    }

    /// Returns the metrics in the OpenMetrics text format.
    pub fn encode(&self) -> Result<String, std::fmt::Error> {
        let (mut text, registry) = (String::new(), self.registry.lock());
        if let Some(resources) = self.resources.get() {
            self.statuses.refresh(resources);
        }
        prometheus_client::encoding::text::encode(&mut text, &registry)?;
        Ok(text)
    }
}

fn result_label(is_ok: bool) -> &'static str {
    if is_ok { "ok" } else { "error" }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn recreated_cluster_keeps_its_gauges() {
        let metrics = Metrics::default();
        for uid in ["old", "new"] {
            let mut cluster = EtcdCluster::new("a", serde_json::from_value(json!({})).unwrap());
            cluster.metadata.uid = Some(uid.to_owned());
            metrics.record_cluster(&cluster, &EtcdClusterStatus::default());
        }
        let exported = |retained: &str| {
            metrics.retain(&HashSet::from([retained.to_owned()]));
            metrics.encode().unwrap().contains("cluster=\"a\"")
        };
        assert!(exported("new") && !exported("another"));
    }

    #[test]
    fn every_metric_in_alerts_and_dashboards_exists() {
        let metrics = Metrics::default();
        let cluster = EtcdCluster::new("a", serde_json::from_value(json!({})).unwrap());
        metrics.record_reconcile(true, Duration::ZERO);
        metrics.record_step("Intend", true);
        metrics.record_cluster(&cluster, &EtcdClusterStatus::default());
        let time = "2026-11-28T05:00:00Z";
        let status = json!({
            "conditions": [{"type": "Ready", "status": "False", "reason": "a\"b", "message": "", "lastTransitionTime": time}],
            "certificates": [{"secret": "s", "notAfter": time, "authorities": []}],
            "lastCorruption": {"member": "m", "time": time, "message": ""},
        });
        metrics.statuses.add_cluster(&EtcdCluster { status: serde_json::from_value(status).unwrap(), ..cluster });
        let schedule = json!({"clusterName": "a", "schedule": "0 0 * * *", "store": {"s3": {"bucket": "c"}}});
        let schedule = EtcdBackupSchedule::new("s", serde_json::from_value(schedule).unwrap());
        let status = json!({
            "lastSuccess": {"name": "b", "id": "b", "revision": 1, "finished": time, "durationSeconds": 1, "storedSize": "1Ki"},
            "recorder": {"phase": "Recording"}, "rehearsal": {"phase": "Passed", "due": time, "backup": "b", "started": time},
        });
        let recorded = serde_json::from_value(json!({"recordedTo": {"revision": 1, "time": time}})).unwrap();
        metrics.record_schedule(
            &schedule,
            &serde_json::from_value(status).unwrap(),
            jiff::Timestamp::UNIX_EPOCH,
            Some(&recorded),
        );
        let text = metrics.encode().unwrap();
        assert!(text.contains(r#"name="a",cluster="a",condition="Ready",status="False",reason="ab"} 1"#), "{text}");
        let read = |file: &str| std::fs::read_to_string(format!("../charts/quorate-operator/{file}")).unwrap();
        let (rules, dashboard) = (&read("templates/rules.yaml"), &read("files/dashboards/clusters.json"));
        assert!(serde_json::from_str::<serde_json::Value>(dashboard).is_ok());
        let is_separator = |letter: char| !letter.is_ascii_alphanumeric() && letter != '_';
        let words = [rules, dashboard].into_iter().flat_map(|text| text.split(is_separator));
        let named: HashSet<&str> = words.filter(|word| word.starts_with("quorate_operator_")).collect();
        assert!(named.len() >= 12, "{named:?}");
        for name in named {
            let family = name.strip_suffix("_total").or(name.strip_suffix("_bucket")).unwrap_or(name);
            assert!(text.contains(&format!("# TYPE {family} ")), "{name} is in no metric");
        }
    }
}
