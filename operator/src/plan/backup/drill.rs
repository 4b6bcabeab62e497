//! Plans restore drills (`spec.rehearsal`). A drill restores the newest backup into a temporary cluster, compares the
//! KV hash, and deletes the cluster.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt;

use crate::crd::backup;
use crate::crd::rehearsal::{RehearsalPhase, RehearsalStatus};
use crate::crd::v1alpha1::{EtcdBackup, EtcdBackupSchedule, EtcdCluster};
use crate::desired::backup::drill;
use crate::desired::database;

/// A running drill is polled, because changes to its temporary cluster don't trigger a reconcile of the schedule.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// Time before the next attempt to delete the temporary cluster, or to start a restore drill.
const RETRY_INTERVAL: Duration = Duration::from_secs(15);

/// Observed state of a schedule's restore drill.
pub struct ObservedDrill<'a> {
    pub schedule: &'a EtcdBackupSchedule,
    /// The cluster that the schedule backs up.
    pub cluster: Option<&'a EtcdCluster>,
    /// The backup under test, or else the newest completed backup.
    pub backup: Option<&'a EtcdBackup>,
    /// The temporary cluster of the current or previous drill.
    pub drill_cluster: Option<&'a EtcdCluster>,
    /// HashKV of the restored cluster at the backup's revision, or why it is missing. `None` until the cluster is
    /// available.
    pub hash: Option<Result<i64, String>>,
    /// The last time at which a restore drill was due.
    pub due: Option<Timestamp>,
    pub now: Timestamp,
}

#[derive(Debug, Default, PartialEq)]
pub struct DrillDecision {
    pub create: Option<Box<EtcdCluster>>,
    /// Whether to delete the temporary cluster.
    pub delete: bool,
    pub status: Option<RehearsalStatus>,
    pub wait: Option<Duration>,
}

pub fn next(observed: &ObservedDrill<'_>) -> DrillDecision {
    let status = observed.schedule.status.as_ref().and_then(|status| status.rehearsal.clone());
    let Some(spec) = observed.schedule.spec.rehearsal.as_ref().filter(|_| !observed.schedule.spec.suspend) else {
        return DrillDecision { delete: observed.drill_cluster.is_some(), status, ..DrillDecision::default() };
    };
    let bytes = observed.backup.and_then(database::backup_bytes).unwrap_or_default();
    let timeout = SignedDuration::from_secs(spec.deadline_seconds + database::extra_seconds(bytes));
    match status {
        Some(status) if status.phase == RehearsalPhase::Running => run(observed, status, timeout),
        // The cluster of the last restore drill has to be deleted first.
        status if observed.drill_cluster.is_some() => {
            DrillDecision { delete: true, status, wait: Some(RETRY_INTERVAL), ..DrillDecision::default() }
        }
        status => start(observed, status),
    }
}

fn start(observed: &ObservedDrill<'_>, before: Option<RehearsalStatus>) -> DrillDecision {
    let is_new = |due: &Timestamp| before.as_ref().is_none_or(|before| before.due.0 < *due);
    let nothing = || DrillDecision { status: before.clone(), ..DrillDecision::default() };
    let Some(due) = observed.due.filter(is_new) else { return nothing() };
    let (Some(cluster), Some(backup)) = (observed.cluster, observed.backup) else {
        return DrillDecision { wait: Some(RETRY_INTERVAL), ..nothing() };
    };
    let backup = backup.name_any();
    let create = Some(Box::new(drill::cluster(observed.schedule, &backup, cluster)));
    let status = RehearsalStatus {
        phase: RehearsalPhase::Running,
        due: Time(due),
        backup,
        started: Time(observed.now),
        finished: None,
        message: None,
        last_passed: before.and_then(|before| before.last_passed),
    };
    DrillDecision { create, status: Some(status), wait: Some(POLL_INTERVAL), ..DrillDecision::default() }
}

fn run(observed: &ObservedDrill<'_>, status: RehearsalStatus, timeout: SignedDuration) -> DrillDecision {
    let finish = |status: RehearsalStatus, phase, message: String| {
        let finished = Some(Time(observed.now));
        let last_passed = if phase == RehearsalPhase::Passed { finished.clone() } else { status.last_passed.clone() };
        let status = RehearsalStatus { phase, finished, message: Some(message), last_passed, ..status };
        DrillDecision { delete: true, status: Some(status), wait: Some(RETRY_INTERVAL), ..DrillDecision::default() }
    };
    let wanted = observed.backup.filter(|backup| backup.name_any() == status.backup);
    let Some(wanted) = wanted.and_then(|backup| backup.status.as_ref()) else {
        let message = format!("EtcdBackup {} was deleted during its restore drill", status.backup);
        return finish(status, RehearsalPhase::Failed, message);
    };
    let revision = wanted.revision.unwrap_or_default();
    let expected = wanted.hash_kv;
    if let Some(Ok(hash)) = observed.hash {
        return match expected {
            Some(expected) if expected != hash => {
                let message = format!(
                    "the restored data differs from the backup: it has hash {hash} at revision {revision}, and {} has \
                     {expected}",
                    status.backup
                );
                finish(status, RehearsalPhase::Failed, message)
            }
            _ => {
                let seconds = observed.now.duration_since(status.started.0).as_secs();
                let message =
                    format!("{} was restored in {seconds} s, with hash {hash} at revision {revision}", status.backup);
                finish(status, RehearsalPhase::Passed, message)
            }
        };
    }
    if observed.now.duration_since(status.started.0) > timeout {
        let status_message = observed.drill_cluster.and_then(|cluster| cluster.status.as_ref()?.message.clone());
        let rpc_error = observed.hash.as_ref().and_then(|hash| hash.as_ref().err().cloned());
        let why = rpc_error.or(status_message).unwrap_or_else(|| "it has reported no status".to_owned());
        let message = format!(
            "the restored cluster doesn't serve after {} s (spec.rehearsal.deadlineSeconds): {why}",
            timeout.as_secs()
        );
        return finish(status, RehearsalPhase::Failed, message);
    }
    let create = match (observed.drill_cluster, observed.cluster) {
        (None, Some(cluster)) => Some(Box::new(drill::cluster(observed.schedule, &status.backup, cluster))),
        _ => None,
    };
    DrillDecision { create, status: Some(status), wait: Some(POLL_INTERVAL), ..DrillDecision::default() }
}

/// Returns the newest completed backup.
pub fn newest<'a>(backups: impl IntoIterator<Item = &'a EtcdBackup>) -> Option<&'a EtcdBackup> {
    let complete = backups.into_iter().filter_map(|backup| {
        let status = backup.status.as_ref().filter(|status| status.phase == Some(backup::Phase::Completed))?;
        Some((status.finished.as_ref()?.0, backup))
    });
    complete.max_by_key(|(finished, _)| *finished).map(|(_, backup)| backup)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const DUE: &str = "2026-11-28T05:00:00Z";

    fn schedule(status: &Value) -> EtcdBackupSchedule {
        serde_json::from_value(json!({
            "apiVersion": "quorate.io/v1alpha1", "kind": "EtcdBackupSchedule",
            "metadata": {"name": "s", "namespace": "ns", "uid": "u"},
            "spec": {"clusterName": "a", "schedule": "0 3 * * *", "store": {"s3": {"bucket": "c"}},
                "worker": {"labels": {"azure.workload.identity/use": "true"}},
                "rehearsal": {"schedule": "0 5 * * *", "deadlineSeconds": 60}},
            "status": {"rehearsal": status},
        }))
        .unwrap()
    }

    fn backup() -> EtcdBackup {
        serde_json::from_value(json!({
            "apiVersion": "quorate.io/v1alpha1", "kind": "EtcdBackup", "metadata": {"name": "s-1"},
            "spec": {"clusterName": "a", "store": {"s3": {"bucket": "c"}}},
            "status": {"phase": "Completed", "finished": "2026-11-28T03:00:09Z", "revision": 7, "hashKv": 42},
        }))
        .unwrap()
    }

    fn cluster() -> EtcdCluster {
        let storage = json!({"size": "3Gi", "maxSize": "5Gi"});
        let spec = json!({"replicas": 3, "storage": storage, "podTemplate": {"labels": {"app": "shop"}}});
        EtcdCluster::new("a", serde_json::from_value(spec).unwrap())
    }

    fn decide_at(
        status: &Value,
        drill_cluster: Option<&EtcdCluster>,
        hash: Option<Result<i64, String>>,
        now: &str,
    ) -> DrillDecision {
        let (schedule, backup, cluster) = (schedule(status), backup(), cluster());
        let now: Timestamp = now.parse().unwrap();
        let due: Timestamp = DUE.parse().unwrap();
        next(&ObservedDrill {
            schedule: &schedule,
            cluster: Some(&cluster),
            backup: Some(&backup),
            drill_cluster,
            hash,
            due: (now >= due).then_some(due),
            now,
        })
    }

    fn running() -> Value {
        json!({"phase": "Running", "due": DUE, "backup": "s-1", "started": DUE})
    }

    #[test]
    fn drill_restores_newest_backup_into_isolated_cluster() {
        assert_eq!(decide_at(&Value::Null, None, None, "2026-11-28T04:59:59Z"), DrillDecision::default());
        let started = decide_at(&Value::Null, None, None, "2026-11-28T05:00:01Z");
        let created = started.create.unwrap();
        assert!(created.name_any().starts_with("rehearsal-"));
        assert_eq!((created.spec.replicas, created.spec.storage.size.0.as_str()), (1, "3Gi"));
        assert_eq!(created.spec.storage.max_size, cluster().spec.storage.max_size);
        assert!(created.spec.pod_template.labels.is_empty());
        let origin = created.spec.origin().unwrap();
        assert_eq!((origin.backup_name.as_deref(), origin.bump_revision), (Some("s-1"), 0));
        // The restoring pod needs the backup pods' workload identity label to read from the store.
        assert_eq!(origin.worker.labels["azure.workload.identity/use"], "true");
        let status = started.status.unwrap();
        assert_eq!((status.phase, status.backup.as_str()), (RehearsalPhase::Running, "s-1"));
        // If the new cluster isn't visible yet, it is created again under the same name, which is idempotent.
        let again = decide_at(&running(), None, None, "2026-11-28T05:00:02Z");
        assert_eq!(again.create.unwrap().name_any(), created.name_any());
    }

    #[test]
    fn drill_passes_on_matching_hash_and_fails_on_mismatch_or_timeout() {
        let created = cluster();
        let waits = decide_at(&running(), Some(&created), None, "2026-11-28T05:00:30Z");
        assert_eq!((waits.create, waits.delete, waits.status.unwrap().finished), (None, false, None));
        for (hash, now, phase, expected) in [
            (Some(Ok(42)), "2026-11-28T05:00:30Z", RehearsalPhase::Passed, "restored in 30 s"),
            (Some(Ok(41)), "2026-11-28T05:00:30Z", RehearsalPhase::Failed, "hash 41 at revision 7"),
            (None, "2026-11-28T05:01:01Z", RehearsalPhase::Failed, "doesn't serve after 60 s"),
            (Some(Err("no response".to_owned())), "2026-11-28T05:01:01Z", RehearsalPhase::Failed, "no response"),
        ] {
            let finished = decide_at(&running(), Some(&created), hash, now);
            let status = finished.status.unwrap();
            assert!(finished.delete && finished.create.is_none());
            assert_eq!((status.phase, status.last_passed.is_some()), (phase, phase == RehearsalPhase::Passed));
            assert!(status.message.as_ref().unwrap().contains(expected), "{status:?}");
        }
    }

    #[test]
    fn finished_drill_is_cleaned_up_and_not_repeated() {
        let passed =
            json!({"phase": "Passed", "due": DUE, "backup": "s-1", "started": DUE, "finished": DUE, "lastPassed": DUE});
        let created = cluster();
        let left = decide_at(&passed, Some(&created), None, "2026-11-28T05:02:00Z");
        assert!(left.delete && left.create.is_none());
        let idle = decide_at(&passed, None, None, "2026-11-28T05:02:00Z");
        assert!(!idle.delete && idle.create.is_none() && idle.status.unwrap().phase == RehearsalPhase::Passed);
    }
}
