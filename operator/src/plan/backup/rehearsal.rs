//! Plans restore drills (`spec.rehearsal`). A drill restores the newest backup into a temporary cluster, compares the
//! KV hash, and deletes the cluster.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt;

use crate::crd::EtcdCluster;
use crate::crd::backup::{self, EtcdBackup};
use crate::crd::rehearsal::{RehearsalPhase, RehearsalStatus};
use crate::crd::schedule::EtcdBackupSchedule;
use crate::desired::backup::rehearsal;

/// A running drill is polled, because changes to its temporary cluster don't trigger a reconcile of the schedule.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// Time before the next attempt to delete the temporary cluster, or to start a restore drill.
const AGAIN: Duration = Duration::from_secs(15);

/// Observed state of a schedule's restore drill.
pub struct Seen<'a> {
    pub schedule: &'a EtcdBackupSchedule,
    /// The cluster that the schedule backs up.
    pub cluster: Option<&'a EtcdCluster>,
    /// The backup under test, or else the newest completed backup.
    pub backup: Option<&'a EtcdBackup>,
    /// The temporary cluster of the current or previous drill.
    pub rehearsed: Option<&'a EtcdCluster>,
    /// HashKV of the restored cluster at the backup's revision, or the RPC error. `None` until the cluster is
    /// available.
    pub hash: Option<Result<i64, String>>,
    /// The last time at which a restore drill was due.
    pub due: Option<Timestamp>,
    pub now: Timestamp,
}

#[derive(Debug, Default, PartialEq)]
pub struct Decision {
    pub create: Option<Box<EtcdCluster>>,
    /// Whether to delete the temporary cluster.
    pub delete: bool,
    pub status: Option<RehearsalStatus>,
    pub wait: Option<Duration>,
}

pub fn next(seen: &Seen<'_>) -> Decision {
    let status = seen.schedule.status.as_ref().and_then(|status| status.rehearsal.clone());
    let Some(asked) = seen.schedule.spec.rehearsal.as_ref().filter(|_| !seen.schedule.spec.suspend) else {
        return Decision { delete: seen.rehearsed.is_some(), status, ..Decision::default() };
    };
    let limit = SignedDuration::from_secs(asked.deadline_seconds);
    match status {
        Some(status) if status.phase == RehearsalPhase::Running => run(seen, status, limit),
        // The cluster of the last restore drill has to be deleted first.
        status if seen.rehearsed.is_some() => {
            Decision { delete: true, status, wait: Some(AGAIN), ..Decision::default() }
        }
        status => begin(seen, status),
    }
}

fn begin(seen: &Seen<'_>, before: Option<RehearsalStatus>) -> Decision {
    let is_new = |due: &Timestamp| before.as_ref().is_none_or(|before| before.due.0 < *due);
    let nothing = || Decision { status: before.clone(), ..Decision::default() };
    let Some(due) = seen.due.filter(is_new) else { return nothing() };
    let (Some(cluster), Some(backup)) = (seen.cluster, seen.backup) else {
        return Decision { wait: Some(AGAIN), ..nothing() };
    };
    let backup = backup.name_any();
    let create = Some(Box::new(rehearsal::cluster(seen.schedule, &backup, cluster)));
    let status = RehearsalStatus {
        phase: RehearsalPhase::Running,
        due: Time(due),
        backup,
        started: Time(seen.now),
        finished: None,
        message: None,
        last_passed: before.and_then(|before| before.last_passed),
    };
    Decision { create, status: Some(status), wait: Some(CHECK_INTERVAL), ..Decision::default() }
}

fn run(seen: &Seen<'_>, status: RehearsalStatus, limit: SignedDuration) -> Decision {
    let over = |status: RehearsalStatus, phase, message: String| {
        let finished = Some(Time(seen.now));
        let last_passed = if phase == RehearsalPhase::Passed { finished.clone() } else { status.last_passed.clone() };
        let status = RehearsalStatus { phase, finished, message: Some(message), last_passed, ..status };
        Decision { delete: true, status: Some(status), wait: Some(AGAIN), ..Decision::default() }
    };
    let wanted = seen.backup.filter(|backup| backup.name_any() == status.backup);
    let Some(wanted) = wanted.and_then(|backup| backup.status.as_ref()) else {
        let message = format!("EtcdBackup {} was deleted during its restore drill", status.backup);
        return over(status, RehearsalPhase::Failed, message);
    };
    let revision = wanted.revision.unwrap_or_default();
    let expected = wanted.hash_kv;
    if let Some(Ok(hash)) = seen.hash {
        return match expected {
            Some(expected) if expected != hash => {
                let message = format!(
                    "the restored data differs from the backup: it has hash {hash} at revision {revision}, and {} has {expected}",
                    status.backup
                );
                over(status, RehearsalPhase::Failed, message)
            }
            _ => {
                let seconds = seen.now.duration_since(status.started.0).as_secs();
                let message =
                    format!("{} was restored in {seconds} s, with hash {hash} at revision {revision}", status.backup);
                over(status, RehearsalPhase::Passed, message)
            }
        };
    }
    if seen.now.duration_since(status.started.0) > limit {
        let said = seen.rehearsed.and_then(|cluster| cluster.status.as_ref()?.message.clone());
        let asked = seen.hash.as_ref().and_then(|hash| hash.as_ref().err().cloned());
        let why = asked.or(said).unwrap_or_else(|| "it has reported no status".to_owned());
        let message = format!("the restored cluster doesn't serve after {} s: {why}", limit.as_secs());
        return over(status, RehearsalPhase::Failed, message);
    }
    let create = match (seen.rehearsed, seen.cluster) {
        (None, Some(cluster)) => Some(Box::new(rehearsal::cluster(seen.schedule, &status.backup, cluster))),
        _ => None,
    };
    Decision { create, status: Some(status), wait: Some(CHECK_INTERVAL), ..Decision::default() }
}

/// Returns the newest completed backup.
pub fn newest(backups: &[EtcdBackup]) -> Option<&EtcdBackup> {
    let complete = backups.iter().filter_map(|backup| {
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
        let spec = json!({"replicas": 3, "storage": {"size": "3Gi"}, "podTemplate": {"labels": {"app": "shop"}}});
        EtcdCluster::new("a", serde_json::from_value(spec).unwrap())
    }

    fn at(status: &Value, rehearsed: Option<&EtcdCluster>, hash: Option<Result<i64, String>>, now: &str) -> Decision {
        let (schedule, backup, cluster) = (schedule(status), backup(), cluster());
        let now: Timestamp = now.parse().unwrap();
        let due: Timestamp = DUE.parse().unwrap();
        next(&Seen {
            schedule: &schedule,
            cluster: Some(&cluster),
            backup: Some(&backup),
            rehearsed,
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
        assert_eq!(at(&Value::Null, None, None, "2026-11-28T04:59:59Z"), Decision::default());
        let begun = at(&Value::Null, None, None, "2026-11-28T05:00:01Z");
        let made = begun.create.unwrap();
        assert!(made.name_any().starts_with("rehearsal-"));
        assert_eq!((made.spec.replicas, made.spec.storage.size.0.as_str()), (1, "3Gi"));
        assert!(made.spec.pod_template.labels.is_empty());
        let origin = made.spec.origin().unwrap();
        assert_eq!((origin.backup_name.as_deref(), origin.bump_revision), (Some("s-1"), 0));
        // Without the worker's identity, the member couldn't fetch the backup.
        assert_eq!(origin.worker.labels["azure.workload.identity/use"], "true");
        let status = begun.status.unwrap();
        assert_eq!((status.phase, status.backup.as_str()), (RehearsalPhase::Running, "s-1"));
        // If the new cluster isn't visible yet, it is created again under the same name, which is idempotent.
        let again = at(&running(), None, None, "2026-11-28T05:00:02Z");
        assert_eq!(again.create.unwrap().name_any(), made.name_any());
    }

    #[test]
    fn drill_passes_on_matching_hash_and_fails_on_mismatch_or_timeout() {
        let made = cluster();
        let waits = at(&running(), Some(&made), None, "2026-11-28T05:00:30Z");
        assert_eq!((waits.create, waits.delete, waits.status.unwrap().finished), (None, false, None));
        for (hash, now, phase, words) in [
            (Some(Ok(42)), "2026-11-28T05:00:30Z", RehearsalPhase::Passed, "restored in 30 s"),
            (Some(Ok(41)), "2026-11-28T05:00:30Z", RehearsalPhase::Failed, "hash 41 at revision 7"),
            (None, "2026-11-28T05:01:01Z", RehearsalPhase::Failed, "doesn't serve after 60 s"),
            (Some(Err("no response".to_owned())), "2026-11-28T05:01:01Z", RehearsalPhase::Failed, "no response"),
        ] {
            let over = at(&running(), Some(&made), hash, now);
            let status = over.status.unwrap();
            assert!(over.delete && over.create.is_none());
            assert_eq!((status.phase, status.last_passed.is_some()), (phase, phase == RehearsalPhase::Passed));
            assert!(status.message.as_ref().unwrap().contains(words), "{status:?}");
        }
    }

    #[test]
    fn finished_drill_is_cleaned_up_and_not_repeated() {
        let passed =
            json!({"phase": "Passed", "due": DUE, "backup": "s-1", "started": DUE, "finished": DUE, "lastPassed": DUE});
        let made = cluster();
        let left = at(&passed, Some(&made), None, "2026-11-28T05:02:00Z");
        assert!(left.delete && left.create.is_none());
        let calm = at(&passed, None, None, "2026-11-28T05:02:00Z");
        assert!(!calm.delete && calm.create.is_none() && calm.status.unwrap().phase == RehearsalPhase::Passed);
    }
}
