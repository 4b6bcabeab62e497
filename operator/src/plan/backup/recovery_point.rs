//! Compares the newest state that can be restored with what a schedule promises.
//!
//! Only results count, so no cause of missing backups needs a rule of its own.

use jiff::{SignedDuration, Timestamp};

use crate::crd::schedule::{Phase, RECORDING, RecorderPhase};
use crate::crd::v1alpha1::{EtcdBackupSchedule, EtcdBackupScheduleStatus};
use crate::observe::follower::RecorderReport;
use crate::plan::cron;

/// Allowed beyond two recording intervals. It covers an idle recorder's heartbeat, [`ROUNDING_S`] and a pod's restart.
const RECORDER_TOLERANCE: SignedDuration = SignedDuration::from_mins(5);
/// A recorded time is rounded down to this, so that the status doesn't change with each upload.
const ROUNDING_S: i64 = 60;

/// Returns the time of the newest state in the store. `recorder` must be one whose changes continue a backup.
pub fn advance(status: &EtcdBackupScheduleStatus, recorder: Option<&RecorderReport>) -> Option<Timestamp> {
    let backup = status.last_success.as_ref().map(|success| success.finished.0);
    let is_recording =
        status.recorder.as_ref().is_some_and(|one| one.phase == RecorderPhase::Recording && one.gap.is_none());
    let recorded = recorder.filter(|_| is_recording).and_then(|report| report.recorded_to.as_ref()?.time);
    let rounded = recorded.and_then(|time| Timestamp::from_second(time.as_second() / ROUNDING_S * ROUNDING_S).ok());
    backup.max(rounded).max(status.recovery_point.as_ref().map(|time| time.0))
}

/// Returns the time by which the schedule must have stored a newer state.
pub fn deadline(schedule: &EtcdBackupSchedule, status: &EtcdBackupScheduleStatus) -> Timestamp {
    let spec = &schedule.spec;
    let created = schedule.metadata.creation_timestamp.as_ref().map_or(Timestamp::UNIX_EPOCH, |time| time.0);
    let last = status.last_success.as_ref().map(|success| success.finished.0);
    let since = last.map_or(created, |last| last.max(created));
    if status.recovery_point.is_none() && status.consecutive_failures > 0 {
        return since;
    }
    let is_immediate = last.is_none() && (spec.immediate || spec.recorder.is_some());
    let Some(due) = (if is_immediate { Some(created) } else { next_due(schedule, since) }) else { return since };
    let is_pending = status.consecutive_failures == 0 && status.phase != Some(Phase::Suspended);
    let after = |time: Timestamp, duration| time.saturating_add(duration).unwrap_or(time);
    // The backup of a large database may take longer than `deadlineSeconds`.
    let usual_seconds = status.last_success.as_ref().map_or(0, |success| success.duration_seconds);
    let backup_time = SignedDuration::from_secs(spec.deadline_seconds.max(usual_seconds.saturating_mul(2)));
    let backup = if is_pending { after(due, backup_time) } else { due };
    if let Some(needed) = &status.backup_needed_since {
        let may_take_long = last.is_none() || spec.recorder.is_none() || status.phase == Some(Phase::Running);
        let allowed = if may_take_long { backup_time } else { RECORDER_TOLERANCE };
        return backup.min(after(needed.0, allowed));
    }
    // Without a recovery point, only the backup has a deadline.
    let recorder = spec.recorder.as_ref().filter(|_| !spec.suspend).zip(status.recovery_point.as_ref());
    // A recorder that was just added, or resumed, has the same time to start.
    let recording = status.conditions.iter().find(|one| one.type_ == RECORDING && one.status != "False");
    let started = recording.map_or(created, |one| one.last_transition_time.0);
    let recorder = recorder.map(|(recorder, point)| {
        after(
            point.0.max(started).max(created),
            RECORDER_TOLERANCE + SignedDuration::from_millis(2 * recorder.interval_ms),
        )
    });
    recorder.map_or(backup, |recorder| recorder.min(backup))
}

/// Returns `None` if the schedule is invalid.
fn next_due(schedule: &EtcdBackupSchedule, after: Timestamp) -> Option<Timestamp> {
    let zoned = after.to_zoned(cron::parse_zone("", &schedule.spec.time_zone).ok()?);
    cron::Expression::parse("", &schedule.spec.schedule).ok()?.next(&zoned).ok()
}

/// Returns the status, reason and message of the condition `RecoveryPointMet`.
pub fn condition(
    schedule: &EtcdBackupSchedule,
    status: &EtcdBackupScheduleStatus,
    now: Timestamp,
) -> (&'static str, &'static str, String) {
    let deadline = deadline(schedule, status);
    match &status.recovery_point {
        Some(_) if now <= deadline => ("True", "AsScheduled", "the store is as current as scheduled".to_owned()),
        None if now <= deadline => ("Unknown", "NoBackupYet", format!("the first backup must finish by {deadline:.0}")),
        Some(point) => {
            let message = format!("the newest state that can be restored is from {:.0}: {}", point.0, cause(status));
            ("False", "Overdue", message)
        }
        None => {
            ("False", "Overdue", format!("this schedule has no backup of this cluster in its store: {}", cause(status)))
        }
    }
}

fn cause(status: &EtcdBackupScheduleStatus) -> String {
    let message = status.message.clone().unwrap_or_default();
    let problem = status.recorder.as_ref().and_then(|recorder| match (&recorder.gap, recorder.phase) {
        (Some(gap), _) => Some(format!("revisions after {} were not recorded", gap.after)),
        (None, RecorderPhase::Recording | RecorderPhase::Waiting) => None,
        (None, RecorderPhase::Starting | RecorderPhase::Behind) => {
            Some(format!("changes aren't recorded ({})", recorder.message.as_deref().unwrap_or("no pod runs")))
        }
    });
    problem.map_or(message.clone(), |problem| format!("{problem}; {message}"))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::plan::backup::schedule::tests::schedule;

    fn success(finished: &str) -> Value {
        json!({"name": "b", "id": "b", "revision": 1, "finished": finished, "durationSeconds": 1, "storedSize": "1Ki"})
    }

    /// The schedule is hourly, and was created at 04:30.
    #[test]
    fn deadline_follows_from_schedule_and_results() {
        let (backed_up, recorded) = (success("2026-11-28T05:00:20Z"), "2026-11-28T05:10:00Z");
        let recording = json!({"lastSuccess": backed_up, "recoveryPoint": recorded});
        let mut slow = backed_up.clone();
        slow["durationSeconds"] = json!(3000);
        let mut starting = recording.clone();
        starting["conditions"] = json!([{"type": RECORDING, "status": "Unknown", "reason": "Starting", "message": "",
            "lastTransitionTime": "2026-11-28T05:40:00Z"}]);
        for (spec, status, expected) in [
            (json!({}), json!({}), "06:00:00"),
            (json!({"immediate": true, "deadlineSeconds": 60}), json!({}), "04:31:00"),
            (json!({"recorder": {}}), json!({}), "05:30:00"),
            (json!({}), json!({"backupNeededSince": "2026-11-28T04:31:00Z"}), "05:31:00"),
            (json!({"schedule": "61 * * * *"}), json!({}), "04:30:00"),
            (json!({}), json!({"lastSuccess": backed_up}), "07:00:00"),
            (json!({}), json!({"lastSuccess": slow}), "07:40:00"),
            (
                json!({}),
                json!({"lastSuccess": backed_up, "recoveryPoint": recorded, "consecutiveFailures": 1}),
                "06:00:00",
            ),
            (json!({}), json!({"consecutiveFailures": 1}), "04:30:00"),
            (json!({"recorder": {}}), starting, "05:45:06"),
            (json!({}), json!({"lastSuccess": success("2026-11-01T00:00:00Z")}), "06:00:00"),
            (json!({"recorder": {}}), recording.clone(), "05:15:06"),
            (json!({"recorder": {"intervalMs": 3_600_000}}), recording, "07:00:00"),
            (json!({"suspend": true}), json!({"lastSuccess": backed_up, "phase": "Suspended"}), "06:00:00"),
        ] {
            let schedule = schedule(spec.clone(), status.clone());
            let found = deadline(&schedule, schedule.status.as_ref().unwrap());
            assert_eq!(found.to_string(), format!("2026-11-28T{expected}Z"), "{spec} {status}");
        }
    }

    #[test]
    fn recorded_changes_count_only_while_they_can_be_restored() {
        let report = json!({"recordedTo": {"revision": 9, "time": "2026-11-28T05:10:59Z"}});
        let report: RecorderReport = serde_json::from_value(report).unwrap();
        for (recorder, expected) in [
            (json!({"phase": "Recording"}), "05:10:00"),
            (json!({"phase": "Behind"}), "05:00:20"),
            (json!({"phase": "Recording", "gap": {"after": 2, "resumedAt": 5, "why": ""}}), "05:00:20"),
        ] {
            let status = json!({"lastSuccess": success("2026-11-28T05:00:20Z"), "recorder": recorder});
            let point = advance(&serde_json::from_value(status).unwrap(), Some(&report)).unwrap();
            assert_eq!(point.to_string(), format!("2026-11-28T{expected}Z"), "{recorder}");
        }
    }
}
