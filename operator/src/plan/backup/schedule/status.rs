//! A schedule's conditions, and the status of its PITR recorder.

use std::time::Duration;

use jiff::SignedDuration;

use super::{ObservedSchedule, ScheduleDecision};
use crate::crd::rehearsal::{REHEARSED, RehearsalPhase, RehearsalStatus};
use crate::crd::schedule::{
    AUTO_RESTORABLE, BACKED_UP, Phase, RECORDING, RECOVERY_POINT_MET, RecorderPhase, RecorderStatus, SCHEDULED,
};
use crate::plan::backup::recovery_point;
use crate::plan::readiness::{self, Readiness};

/// Number of revisions by which the PITR recorder may lag before the status reports it. Includes revisions buffered for
/// the next upload.
const MAX_RECORDER_LAG: i64 = 100_000;
/// A backup appears in the store shortly after the time at which it has finished.
const COMMIT_TIME: SignedDuration = SignedDuration::from_secs(5);
const SEVERAL_TIMELINES: &str = "the store also has the data of another cluster, such as a clone or an earlier one that \
    wasn't restored, so a restore would wait for a choice";

pub(super) fn update_recorder(observed: &ObservedSchedule<'_>, decision: &mut ScheduleDecision) {
    let status = &mut decision.status;
    if observed.schedule.spec.recorder.is_none() || observed.schedule.spec.suspend {
        status.recorder = None;
        return;
    }
    let before = status.recorder.take();
    let previous_gap = before.as_ref().and_then(|before| before.gap.clone());
    let new_status = |phase, message, gap| Some(RecorderStatus { phase, message, gap });
    status.recorder = match &observed.recorder {
        None => new_status(RecorderPhase::Starting, None, previous_gap),
        Some(Err(why)) => match before {
            Some(before) if before.phase != RecorderPhase::Starting => {
                new_status(RecorderPhase::Behind, Some(why.clone()), previous_gap)
            }
            _ => new_status(RecorderPhase::Starting, Some(why.clone()), previous_gap),
        },
        Some(Ok(reported)) => {
            let gap = reported.gap.clone().or(previous_gap);
            // Without the changes of users, a restore would bring revoked passwords back.
            let access = reported.access_trouble.as_ref().map(|why| format!("users and roles aren't recorded: {why}"));
            // A missing backup is no trouble while the first one is expected, or if one has finished since the search.
            let is_settled = reported.no_backup_at.is_some_and(|searched| {
                status.last_success.as_ref().is_none_or(|last| searched.duration_since(last.finished.0) <= COMMIT_TIME)
            });
            match reported.trouble.clone().filter(|_| !(reported.ready && is_settled)).or(access) {
                Some(problem) => new_status(RecorderPhase::Behind, Some(problem), gap),
                None if reported.lag_revisions > MAX_RECORDER_LAG => {
                    new_status(RecorderPhase::Behind, Some("the recorder is catching up".to_owned()), gap)
                }
                None if status.last_success.is_none() => new_status(
                    RecorderPhase::Waiting,
                    Some("changes are recorded, but this schedule has no backup yet".to_owned()),
                    gap,
                ),
                None => new_status(RecorderPhase::Recording, None, gap),
            }
        }
    };
    // Clear a gap in the PITR recording once a full backup covers it.
    let covered = status.last_success.as_ref().map_or(0, |success| success.revision);
    if let Some(recorder) = &mut status.recorder {
        recorder.gap.take_if(|gap| gap.resumed_at <= covered);
    }
}

pub(super) fn finish(
    observed: &ObservedSchedule<'_>,
    mut decision: ScheduleDecision,
    phase: Phase,
    (scheduled, reason): (&str, &str),
    message: String,
) -> ScheduleDecision {
    let status = &mut decision.status;
    let (generation, now) = (observed.schedule.metadata.generation, observed.now);
    let before = std::mem::take(&mut status.conditions);
    let mut set_condition = |type_, what: (&str, &str, &str)| {
        status.conditions.push(readiness::condition(&before, type_, what, generation, now));
    };
    set_condition(SCHEDULED, (scheduled, reason, &message));
    match (&status.last_success, &status.last_failure, status.consecutive_failures) {
        (_, Some(failure), 1..) => set_condition(BACKED_UP, ("False", "BackupFailed", &failure.message)),
        (Some(success), _, _) => {
            let detail = format!("{} has all data up to revision {}", success.name, success.revision);
            set_condition(BACKED_UP, ("True", "Completed", &detail));
        }
        (None, _, _) => set_condition(BACKED_UP, ("Unknown", "NoBackupYet", "no backup has finished yet")),
    }
    if let Some(drill) = &status.rehearsal {
        set_condition(REHEARSED, rehearsed(drill));
    }
    if let Some(recorder) = &status.recorder {
        let detail = recorder.message.clone().unwrap_or_default();
        match (&recorder.gap, recorder.phase) {
            (Some(gap), _) => {
                let detail =
                    format!("revisions {} to {} were not recorded: {}", gap.after + 1, gap.resumed_at, gap.why);
                set_condition(RECORDING, ("False", "Gap", &detail));
            }
            (None, RecorderPhase::Recording) => set_condition(RECORDING, ("True", "Recording", "changes are recorded")),
            (None, RecorderPhase::Behind) => set_condition(RECORDING, ("False", "Behind", &detail)),
            (None, RecorderPhase::Starting) => {
                set_condition(RECORDING, ("Unknown", "Starting", "the pod of the recorder is starting"))
            }
            (None, RecorderPhase::Waiting) => set_condition(RECORDING, ("Unknown", "NoBackupYet", &detail)),
        }
    }
    match (&observed.auto_mismatch, observed.auto_since) {
        (Some(why), _) => set_condition(AUTO_RESTORABLE, ("False", "BootstrapDiffers", why)),
        (None, _) if status.live_timelines > Some(1) => {
            set_condition(AUTO_RESTORABLE, ("False", "SeveralTimelines", SEVERAL_TIMELINES))
        }
        (None, Some(_)) => {
            set_condition(AUTO_RESTORABLE, ("True", "AsWanted", "bootstrap.auto has a schedule's store"))
        }
        (None, None) => {}
    }
    let readiness = match (phase, scheduled) {
        (Phase::Invalid, _) => Readiness::Stalled,
        // A suspended schedule matches its spec, so it is ready.
        (Phase::Suspended, _) | (_, "True") => Readiness::Ready,
        _ => Readiness::InProgress,
    };
    status.conditions.extend(readiness::conditions(&before, readiness, (reason, &message), generation, now));
    status.phase = Some(phase);
    status.message = Some(message);
    let (is_met, reason, detail) = recovery_point::condition(observed.schedule, status, now);
    status.conditions.push(readiness::condition(
        &before,
        RECOVERY_POINT_MET,
        (is_met, reason, &detail),
        generation,
        now,
    ));
    if let Ok(left) = Duration::try_from(recovery_point::deadline(observed.schedule, status).duration_since(now)) {
        decision.wait = decision.wait.min(left + Duration::from_secs(1));
    }
    decision
}

fn rehearsed(drill: &RehearsalStatus) -> (&'static str, &'static str, &str) {
    let detail = drill.message.as_deref().unwrap_or_default();
    match (drill.phase, &drill.last_passed) {
        (RehearsalPhase::Passed, _) => ("True", "Passed", detail),
        (RehearsalPhase::Failed, _) => ("False", "RehearsalFailed", detail),
        (RehearsalPhase::Running, Some(_)) => ("True", "Running", "another restore drill is running"),
        (RehearsalPhase::Running, None) => ("Unknown", "Running", "the first restore drill is running"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::next;
    use super::super::tests::{completed, observed_at, schedule};
    use super::*;
    use crate::observe::follower::RecorderReport;

    #[test]
    fn missing_backup_is_trouble_only_if_it_was_searched_after_the_last_one() {
        let schedule = schedule(json!({"recorder": {}}), json!({}));
        let backups = [completed("s-1", "2026-11-28T05:00:20Z", 7)];
        for (backups, searched, ready, expected) in [
            (&backups[..0], "05:00:10", true, RecorderPhase::Waiting),
            (&backups[..], "05:00:10", true, RecorderPhase::Recording),
            (&backups[..], "05:00:10", false, RecorderPhase::Behind),
            (&backups[..], "05:00:30", true, RecorderPhase::Behind),
        ] {
            let no_backup_at = format!("2026-11-28T{searched}Z").parse().ok();
            let trouble = Some("there is no backup yet".to_owned());
            let recorder = Some(Ok(RecorderReport { trouble, no_backup_at, ready, ..RecorderReport::default() }));
            let observed =
                ObservedSchedule { recorder, ..observed_at(&schedule, "2026-11-28T05:00:31Z", backups.to_vec()) };
            assert_eq!(next(&observed).status.recorder.unwrap().phase, expected, "{searched}");
        }
    }
}
