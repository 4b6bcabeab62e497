//! The backups of a cluster, by schedule.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt;
use quorate_operator::crd::backup::Phase;
use quorate_operator::crd::schedule::{self, RecorderPhase};
use quorate_operator::crd::v1alpha1::{EtcdBackup, EtcdBackupSchedule, EtcdBackupStatus};
use quorate_operator::crd::{condition, label};
use serde::Serialize;

use crate::observe::ClusterObjects;

/// The backups of one schedule, or those without a schedule.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Backups {
    pub schedule: Option<String>,
    pub phase: Option<schedule::Phase>,
    pub last_success: Option<Time>,
    /// Due time of the next backup.
    pub next: Option<Time>,
    /// Number of completed EtcdBackups, and the time at which the oldest one finished.
    pub completed: usize,
    pub oldest: Option<Time>,
    /// Start of the PITR window, if continuous backup is running.
    pub recorded_from: Option<Time>,
    /// Time of the newest state that can be restored.
    pub recovery_point: Option<Time>,
    /// The schedule's problem, or else its status message. `None` while the schedule is ready and idle.
    pub message: Option<String>,
}

pub fn summarize(found: &ClusterObjects) -> Vec<Backups> {
    let cluster = found.cluster.name_any();
    let schedules: Vec<_> = found.schedules.iter().filter(|schedule| schedule.spec.cluster_name == cluster).collect();
    let completed = |schedule: Option<&String>| -> Vec<&EtcdBackupStatus> {
        let belongs = |backup: &&EtcdBackup| {
            let exists = |name: &&String| schedules.iter().any(|schedule| schedule.name_any() == **name);
            backup.spec.cluster_name == cluster && backup.labels().get(label::SCHEDULE).filter(exists) == schedule
        };
        let statuses = found.backups.iter().filter(belongs).filter_map(|backup| backup.status.as_ref());
        statuses.filter(|status| status.phase == Some(Phase::Completed)).collect()
    };
    let scheduled =
        schedules.iter().map(|schedule| scheduled(found, schedule, &completed(schedule.metadata.name.as_ref())));
    scheduled.chain(Some(summary(&completed(None))).filter(|others| others.completed > 0)).collect()
}

fn summary(completed: &[&EtcdBackupStatus]) -> Backups {
    let times = || completed.iter().filter_map(|status| status.finished.clone());
    Backups { last_success: times().max(), completed: completed.len(), oldest: times().min(), ..Backups::default() }
}

fn scheduled(found: &ClusterObjects, schedule: &EtcdBackupSchedule, completed: &[&EtcdBackupStatus]) -> Backups {
    let (status, summary) = (schedule.status.clone().unwrap_or_default(), summary(completed));
    let is_recording = status.recorder.is_some_and(|one| one.phase == RecorderPhase::Recording && one.gap.is_none());
    let id = found.cluster.status.as_ref().and_then(|status| status.cluster_id.as_ref());
    let continued = completed.iter().filter(|backup| is_recording && backup.cluster_id.as_ref() == id);
    let is_ready = status.conditions.iter().any(|one| one.type_ == condition::READY && one.status == "True");
    let problem =
        [schedule::RECOVERY_POINT_MET, schedule::RECORDING, schedule::AUTO_RESTORABLE].into_iter().find_map(|type_| {
            status
                .conditions
                .iter()
                .find(|one| one.type_ == type_ && one.status == "False")
                .map(|one| one.message.clone())
        });
    Backups {
        schedule: Some(schedule.name_any()),
        phase: status.phase,
        last_success: status.last_success.map(|success| success.finished).or(summary.last_success.clone()),
        next: status.next_time.and_then(|time| time.parse().ok()).map(Time),
        recorded_from: continued.filter_map(|backup| backup.finished.clone()).min(),
        recovery_point: status.recovery_point,
        message: problem.or(status.message.filter(|_| !is_ready || status.phase != Some(schedule::Phase::Waiting))),
        ..summary
    }
}
