//! Backups that can't wait for their due time: the first one, a retry, and one after a gap or a recovery.

use jiff::SignedDuration;
use kube::ResourceExt;

use super::history::store_hash;
use super::{ObservedSchedule, ScheduleDecision};
use crate::crd::schedule::{Gap, RecorderPhase};
use crate::digest;

/// Time between attempts at the first backup of a cluster with `bootstrap.auto`, which a disaster would lose.
const FIRST_BACKUP_RETRY_INTERVAL: SignedDuration = SignedDuration::from_mins(5);
/// Between the pods of a backup and of the recorder.
const MAX_CLOCK_SKEW: SignedDuration = SignedDuration::from_secs(30);

/// Returns the name of a backup that can't wait for its due time, and the reason.
pub(super) fn next(observed: &ObservedSchedule<'_>, decision: &ScheduleDecision) -> Option<(String, String)> {
    let status = &decision.status;
    if status.consecutive_failures > 0 {
        let failed = status.last_failure.as_ref()?.time.0;
        let name = backup_name(observed, "retry", &failed.as_second().to_string());
        if status.settings_hash.as_ref() != Some(&observed.settings_hash) {
            return Some((name, "the spec, a Secret or the cluster has changed since the last failure".to_owned()));
        }
        let is_due = observed.now.duration_since(failed) >= FIRST_BACKUP_RETRY_INTERVAL;
        let is_urgent = observed.auto_since.is_some() && status.recovery_point.is_none();
        return (is_urgent && is_due).then(|| (name, "this cluster has no backup yet".to_owned()));
    }
    if let Some(gap) = uncovered_gap(decision) {
        let name = format!("{}-gap-{}", observed.schedule.name_any(), gap.resumed_at);
        return Some((name, format!("revisions after {} were not recorded", gap.after)));
    }
    missing_backup(observed, decision).filter(|_| observed.cluster_id.is_some())
}

/// Truncates `id`, so that the backup's Job names fit Kubernetes' limit of 63 characters.
fn backup_name(observed: &ObservedSchedule<'_>, kind: &str, id: &str) -> String {
    format!("{}-{kind}-{}", observed.schedule.name_any(), id.get(..12).unwrap_or(id))
}

/// Returns a name and a reason, if the current store needs a first backup of the current cluster.
pub(super) fn missing_backup(observed: &ObservedSchedule<'_>, decision: &ScheduleDecision) -> Option<(String, String)> {
    let (schedule, status) = (observed.schedule, &decision.status);
    let backed_up_id = status.backed_up_cluster_id.as_ref();
    if let Some(id) = observed.cluster_id.as_ref().filter(|now| backed_up_id.is_some_and(|then| then != *now)) {
        let why = "the last backup is of an earlier cluster with another id";
        return Some((backup_name(observed, "of", id), why.to_owned()));
    }
    let hash = store_hash(&schedule.spec.store, schedule.spec.encryption.as_ref());
    if status.backed_up_store_hash.as_ref().is_some_and(|then| *then != hash) {
        // A recreated schedule repeats its generations, and its predecessor's backups remain.
        let edit = digest::short(format!("{:?} {:?}", schedule.metadata.uid, schedule.metadata.generation));
        return Some((backup_name(observed, "store", &edit), "the store or its recipients have changed".into()));
    }
    let last = status.last_success.as_ref();
    let no_backup_at = observed.recorder.as_ref().and_then(|report| report.as_ref().ok()?.no_backup_at);
    if let Some((finished, checked)) = last.map(|last| last.finished.0).zip(no_backup_at)
        && checked.duration_since(finished) > MAX_CLOCK_SKEW
    {
        let why = "the store has no backup that the recorded changes continue";
        return Some((backup_name(observed, "lost", &finished.as_second().to_string()), why.to_owned()));
    }
    // A recorder that notices the rollback needs a backup after that.
    if let Some(recovery) = observed.recovered_at.filter(|at| last.is_some_and(|last| last.finished.0 < *at))
        && status.recorder.as_ref().is_none_or(|recorder| recorder.phase == RecorderPhase::Recording)
    {
        let why = "the last backup may have writes that the recovery from quorum loss has discarded";
        return Some((backup_name(observed, "since", &recovery.as_second().to_string()), why.to_owned()));
    }
    let since = match last {
        Some(success) => observed.auto_since.filter(|since| success.finished.0 < *since),
        None if schedule.spec.immediate => None,
        None => {
            observed.auto_since.or(schedule.spec.recorder.as_ref().and(schedule.creation_timestamp()).map(|at| at.0))
        }
    };
    Some((backup_name(observed, "first", &since?.as_second().to_string()), "this cluster has no backup yet".to_owned()))
}

/// Returns the revisions that the PITR recorder missed, unless a later backup covers them.
fn uncovered_gap(decision: &ScheduleDecision) -> Option<&Gap> {
    let gap = decision.status.recorder.as_ref()?.gap.as_ref()?;
    let covered = decision.status.last_success.as_ref().map_or(0, |success| success.revision);
    (gap.resumed_at > covered).then_some(gap)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::tests::{completed, created, failed, observed_at, schedule};
    use super::*;
    use crate::crd::schedule::RECOVERY_POINT_MET;
    use crate::observe::follower::RecorderReport;
    use crate::plan::backup::schedule::next;

    /// Returns the status after a backup of cluster a1 at 05:00.
    fn backed_up(spec: &Value) -> Value {
        let mut backup = completed("s-1", "2026-11-28T05:00:20Z", 7);
        backup.status.as_mut().unwrap().cluster_id = Some("a1".to_owned());
        json!(next(&observed_at(&schedule(spec.clone(), json!({})), "2026-11-28T05:01:00Z", vec![backup])).status)
    }

    #[test]
    fn backup_starts_if_the_last_one_is_of_no_use_although_its_resource_is_gone() {
        for (spec, id, no_backup_at, expected) in [
            (json!({}), "a1", None, None),
            (json!({"encryption": {"identitySecret": "s"}}), "a1", None, None),
            (json!({}), "b2", None, Some("s-of-b2")),
            (json!({"store": {"s3": {"bucket": "other"}}}), "a1", None, Some("s-store-6b5a7708ea51")),
            (json!({"encryption": {"recipients": ["age1new"]}}), "a1", None, Some("s-store-6b5a7708ea51")),
            (json!({"recorder": {}}), "a1", Some("2026-11-28T05:00:25Z"), None),
            (json!({"recorder": {}}), "a1", Some("2026-11-28T05:01:25Z"), Some("s-lost-1795842020")),
        ] {
            let schedule = schedule(spec.clone(), backed_up(&json!({})));
            let report = RecorderReport { no_backup_at: no_backup_at.map(|at| at.parse().unwrap()), ..<_>::default() };
            let decision = next(&ObservedSchedule {
                cluster_id: Some(id.to_owned()),
                recorder: Some(Ok(report)),
                ..observed_at(&schedule, "2026-11-28T05:02:00Z", Vec::new())
            });
            assert_eq!(created(&decision).as_deref(), expected, "{spec} {id}");
            assert_eq!(decision.status.recovery_point.is_none(), expected.is_some(), "{spec} {id}");
        }
    }

    #[test]
    fn backup_of_a_schedules_predecessor_does_not_stand_in_for_one_in_another_store() {
        let mut backups = Vec::new();
        for uid in ["first", "recreated"] {
            let mut schedule = schedule(json!({"store": {"s3": {"bucket": uid}}}), backed_up(&json!({})));
            schedule.metadata.uid = Some(uid.to_owned());
            let observed = observed_at(&schedule, "2026-11-28T05:02:00Z", backups.clone());
            let decision = next(&ObservedSchedule { cluster_id: Some("a1".to_owned()), ..observed });
            backups.push(completed(&created(&decision).unwrap(), "2026-11-28T04:00:00Z", 1));
        }
    }

    #[test]
    fn backup_follows_a_recovery_from_quorum_loss_once_the_recorder_is_back() {
        let behind = RecorderReport { trouble: Some("no leader".to_owned()), ..<_>::default() };
        for (spec, recorder, recovered_at, expected) in [
            (json!({}), None, "2026-11-28T04:00:00Z", None),
            (json!({}), None, "2026-11-28T05:01:00Z", Some("s-since-1795842060")),
            (json!({"recorder": {}}), Some(behind), "2026-11-28T05:01:00Z", None),
            (json!({"recorder": {}}), Some(<_>::default()), "2026-11-28T05:01:00Z", Some("s-since-1795842060")),
        ] {
            let schedule = schedule(spec.clone(), backed_up(&json!({})));
            let decision = next(&ObservedSchedule {
                cluster_id: Some("a1".to_owned()),
                recovered_at: Some(recovered_at.parse().unwrap()),
                recorder: recorder.map(Ok),
                ..observed_at(&schedule, "2026-11-28T05:02:00Z", Vec::new())
            });
            assert_eq!(created(&decision).as_deref(), expected, "{spec} {recovered_at}");
        }
    }

    #[test]
    fn backup_that_another_store_needs_is_overdue_before_the_next_due_time() {
        for (recorder, minutes) in [(json!({}), 5), (Value::Null, 60)] {
            let mut spec = json!({"schedule": "@weekly", "recorder": recorder});
            let mut status = backed_up(&spec);
            spec["store"] = json!({"s3": {"bucket": "c", "credentialsSecret": "missing"}});
            let edited: jiff::Timestamp = "2026-11-28T05:02:00Z".parse().unwrap();
            for (later, expected) in [(0, "Unknown"), (minutes, "Unknown"), (minutes + 1, "False"), (70, "False")] {
                let now = (edited + SignedDuration::from_mins(later)).to_string();
                let decision = next(&ObservedSchedule {
                    blocker: Some(("ReferenceMissing", String::new())),
                    ..observed_at(&schedule(spec.clone(), status), &now, Vec::new())
                });
                let met = decision.status.conditions.iter().find(|one| one.type_ == RECOVERY_POINT_MET).unwrap();
                assert_eq!(met.status, expected, "{spec} {later}");
                status = json!(decision.status);
            }
        }
    }

    #[test]
    fn each_return_to_the_same_settings_repeats_a_failed_backup() {
        let schedule = schedule(json!({"schedule": "@weekly"}), json!({"settingsHash": "hibernated"}));
        let mut backups = Vec::new();
        for hour in [5, 6] {
            backups.push(failed(&format!("s-{hour}"), &format!("2026-11-28T0{hour}:00:00Z")));
            let retry = next(&observed_at(&schedule, &format!("2026-11-28T0{hour}:30:00Z"), backups.clone()));
            backups.push(completed(&created(&retry).unwrap(), &format!("2026-11-28T0{hour}:31:00Z"), 1));
        }
    }
}
