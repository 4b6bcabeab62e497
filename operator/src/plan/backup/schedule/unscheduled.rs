//! Backups that can't wait for their due time: the first one, a retry, and one after a gap in the recording.

use jiff::SignedDuration;
use kube::ResourceExt;

use super::{ObservedSchedule, ScheduleDecision};
use crate::crd::schedule::Gap;

/// Time between attempts at the first backup of a cluster with `bootstrap.auto`, which a disaster would lose.
const FIRST_BACKUP_RETRY_INTERVAL: SignedDuration = SignedDuration::from_mins(5);

/// Returns the name of a backup that can't wait for its due time, and the reason.
pub(super) fn next(observed: &ObservedSchedule<'_>, decision: &ScheduleDecision) -> Option<(String, String)> {
    let status = &decision.status;
    if status.consecutive_failures > 0 {
        if status.settings_hash.as_ref() != Some(&observed.settings_hash) {
            let why = "the spec, a Secret or the cluster has changed since the last failure".to_owned();
            return Some((backup_name(observed, "retry", &observed.settings_hash), why));
        }
        let failed = status.last_failure.as_ref()?.time.0;
        let is_due = observed.now.duration_since(failed) >= FIRST_BACKUP_RETRY_INTERVAL;
        let is_urgent = observed.auto_since.is_some() && status.recovery_point.is_none();
        let name = backup_name(observed, "retry", &failed.as_second().to_string());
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
    let (schedule, last) = (observed.schedule, decision.status.last_success.as_ref());
    if let Some(backup) = last.and_then(|last| observed.backups.iter().find(|one| one.name_any() == last.name)) {
        let backed_up_id = backup.status.as_ref().and_then(|status| status.cluster_id.as_ref());
        if let Some(id) = observed.cluster_id.as_ref().filter(|now| backed_up_id.is_some_and(|then| then != *now)) {
            let why = "the last backup is of an earlier cluster with another id";
            return Some((backup_name(observed, "of", id), why.to_owned()));
        }
        if backup.spec.store != schedule.spec.store {
            let generation = schedule.metadata.generation.unwrap_or_default().to_string();
            return Some((backup_name(observed, "store", &generation), "spec.store has changed".to_owned()));
        }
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
