//! Decides the next action for an `EtcdBackupSchedule`. The functions are pure.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use kube::ResourceExt;

use super::backup::{is_stuck, time_of};
use super::cron;
use super::readiness::{self, Readiness};
use crate::crd::backup::{self, EtcdBackup, EtcdBackupSpec, EtcdBackupStatus};
use crate::crd::label;
use crate::crd::rehearsal::{REHEARSED, RehearsalPhase, RehearsalStatus};
use crate::crd::schedule::{
    BACKED_UP, ConcurrencyPolicy, EtcdBackupSchedule, EtcdBackupScheduleStatus, Failure, Gap, Phase, RECORDING,
    RecorderPhase, RecorderStatus, SCHEDULED, Success,
};
use crate::observe::follower::Recorded;

/// Time between two checks of the recorder.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);
/// Time between two checks if there is no recorder. The end of a backup triggers a reconcile anyway.
const SELDOM: Duration = Duration::from_secs(600);
/// Time between two checks for a missing cluster or Secret. Their creation triggers no reconcile.
const OBSTRUCTED: Duration = Duration::from_secs(5);
/// Number of revisions by which the recorder may lag before the status reports it. Revisions that wait for the next upload count too.
const LAG: i64 = 100_000;

/// Everything that the decision depends on.
pub struct Seen<'a> {
    pub schedule: &'a EtcdBackupSchedule,
    /// Problem that prevents backups: a reason and a sentence.
    pub obstacle: Option<(&'static str, String)>,
    /// Id of the cluster that exists now, in hexadecimal. `None` until it has formed.
    pub cluster_id: Option<String>,
    /// Existing EtcdBackups that this schedule has created.
    pub backups: Vec<EtcdBackup>,
    /// Status of the recorder, or why it isn't available.
    pub recorder: Option<Result<Recorded, String>>,
    /// Status of the last rehearsal.
    pub rehearsal: Option<RehearsalStatus>,
    pub now: Timestamp,
}

#[derive(Debug, Default)]
pub struct Decision {
    pub create: Option<EtcdBackup>,
    /// Names of EtcdBackups to delete.
    pub delete: Vec<String>,
    pub status: EtcdBackupScheduleStatus,
    /// Time until the next reconcile.
    pub wait: Duration,
}

pub fn next(seen: &Seen<'_>) -> Decision {
    let schedule = seen.schedule;
    let mut decision = Decision { status: schedule.status.clone().unwrap_or_default(), ..Decision::default() };
    decision.status.observed_generation = schedule.metadata.generation;
    decision.status.rehearsal.clone_from(&seen.rehearsal);
    history(seen, &mut decision);
    recording(seen, &mut decision);
    decision.wait = if schedule.spec.recorder.is_some() { CHECK_INTERVAL } else { SELDOM };
    let times = match times(seen) {
        Ok(times) => times,
        Err(message) => {
            decision.status.next_time = None;
            return end(seen, decision, Phase::Invalid, ("False", "InvalidSchedule"), message);
        }
    };
    if schedule.spec.suspend {
        decision.status.next_time = None;
        // Backups that were due while the schedule was suspended aren't taken later.
        decision.status.last_time = times.due.map(Time).or(decision.status.last_time);
        let message = "spec.suspend is set: no backups are taken".to_owned();
        return end(seen, decision, Phase::Suspended, ("False", "Suspended"), message);
    }
    decision.status.next_time = Some(times.next.to_string());
    if let Some((reason, message)) = &seen.obstacle {
        decision.wait = OBSTRUCTED;
        return end(seen, decision, Phase::Waiting, ("False", reason), message.clone());
    }
    let note = restart_stuck(seen, &mut decision).or_else(|| begin(seen, &times, &mut decision));
    let until_next = times.next.duration_since(seen.now).unsigned_abs();
    decision.wait = decision.wait.min(until_next + Duration::from_millis(200));
    let is_running = decision.create.is_some() || seen.backups.iter().any(is_unfinished);
    let failed = decision.status.last_failure.as_ref().filter(|_| decision.status.consecutive_failures > 0);
    let failed = failed.map(|failure| format!("{} failed: {}", failure.name, failure.message));
    let (phase, message) = match (is_running, held_up(&seen.backups).or_else(|| failed.clone()), failed) {
        (true, Some(trouble), _) => (Phase::Running, format!("a backup is under way; {trouble}")),
        (true, None, _) => (Phase::Running, "a backup is under way".to_owned()),
        (false, _, Some(failed)) => (Phase::Failing, failed),
        _ => (Phase::Waiting, format!("the next backup is due at {}", times.next)),
    };
    let message = note.map_or(message.clone(), |note| format!("{message}; {note}"));
    end(seen, decision, phase, ("True", "AsWanted"), message)
}

/// Returns the status of a schedule that a backup of Kubernetes has restored. A rehearsal that was running has lost its cluster.
pub fn restored(mut saved: EtcdBackupScheduleStatus) -> EtcdBackupScheduleStatus {
    saved.rehearsal.take_if(|rehearsal| rehearsal.phase == RehearsalPhase::Running);
    EtcdBackupScheduleStatus { phase: Some(Phase::Waiting), ..saved }
}

/// Due times of backups.
struct Times {
    /// The last due time, if it hasn't been handled yet.
    due: Option<Timestamp>,
    next: Timestamp,
}

fn times(seen: &Seen<'_>) -> Result<Times, String> {
    let schedule = seen.schedule;
    if let Some(rehearsal) = &schedule.spec.rehearsal {
        times_of(schedule, "spec.rehearsal.schedule", &rehearsal.schedule, None, seen.now)?;
    }
    let dealt = schedule.status.as_ref().and_then(|status| status.last_time.as_ref());
    times_of(schedule, "spec.schedule", &schedule.spec.schedule, dealt, seen.now)
}

/// Returns the last time at which a rehearsal was due. [`next`] reports an invalid cron line.
pub fn rehearsal_due(schedule: &EtcdBackupSchedule, now: Timestamp) -> Option<Timestamp> {
    let line = &schedule.spec.rehearsal.as_ref()?.schedule;
    times_of(schedule, "spec.rehearsal.schedule", line, None, now).ok()?.due
}

/// Returns the due times of the cron line `text` in this field. `dealt` is the last due time that was handled.
fn times_of(
    schedule: &EtcdBackupSchedule,
    field: &str,
    text: &str,
    dealt: Option<&Time>,
    now: Timestamp,
) -> Result<Times, String> {
    let zoned = now.to_zoned(cron::zone("spec.timeZone", &schedule.spec.time_zone)?);
    let line = cron::Line::parse(field, text)?;
    let next = line.next(&zoned)?;
    let made = schedule.metadata.creation_timestamp.as_ref();
    // A restored schedule doesn't make up for the time in which it didn't exist.
    let dealt = dealt.max(made).map_or(now, |time| time.0);
    Ok(Times { due: line.last(&zoned).filter(|last| *last > dealt), next })
}

/// Returns the problem of a backup that can't continue, such as a missing Secret.
fn held_up(backups: &[EtcdBackup]) -> Option<String> {
    let backup = backups.iter().find(|backup| is_unfinished(backup) && is_stuck(backup))?;
    Some(format!("{}: {}", backup.name_any(), backup.status.as_ref()?.message.as_ref()?))
}

fn is_unfinished(backup: &EtcdBackup) -> bool {
    let phase = backup.status.as_ref().and_then(|status| status.phase);
    backup.metadata.deletion_timestamp.is_none()
        && !matches!(phase, Some(backup::Phase::Completed | backup::Phase::Failed))
}

/// Replaces a backup that can't continue, after a change of the schedule that may have corrected the cause.
fn restart_stuck(seen: &Seen<'_>, decision: &mut Decision) -> Option<String> {
    let schedule = seen.schedule;
    let is_changed = schedule.status.as_ref()?.observed_generation != schedule.metadata.generation;
    let stuck = seen.backups.iter().find(|backup| is_changed && is_unfinished(backup) && is_stuck(backup))?;
    let anew = Some(new_backup(schedule, stuck.name_any())).filter(|anew| anew.spec != stuck.spec)?;
    decision.delete.push(stuck.name_any());
    decision.create = Some(anew);
    Some(format!("{} was started again with the changed settings", stuck.name_any()))
}

/// Starts a backup if one is due. Returns a note for the status message, if there is one.
fn begin(seen: &Seen<'_>, times: &Times, decision: &mut Decision) -> Option<String> {
    let spec = &seen.schedule.spec;
    let name = seen.schedule.name_any();
    let made = seen.schedule.metadata.creation_timestamp.as_ref().map(|time| time.0);
    let is_first = spec.immediate && decision.status.last_time.is_none();
    let unfinished: Vec<String> =
        seen.backups.iter().filter(|one| is_unfinished(one)).map(ResourceExt::name_any).collect();
    let gap = uncovered_gap(decision).map(|gap| {
        (format!("{name}-gap-{}", gap.resumed_at), format!("revisions after {} were not recorded", gap.after))
    });
    let at_once = gap.or_else(|| {
        let why = "the last backup is of an earlier cluster with another id".to_owned();
        // With the whole id, the names of the backup's Jobs could be longer than the 63 characters that Kubernetes allows.
        another_cluster(seen, decision).map(|id| (format!("{name}-of-{}", id.get(..12).unwrap_or(id)), why))
    });
    if let Some((name, why)) = at_once
        && unfinished.is_empty()
        && decision.status.consecutive_failures == 0
        // If this backup exists and didn't help, only the regular ones continue.
        && seen.backups.iter().all(|backup| backup.name_any() != name)
    {
        decision.create = Some(new_backup(seen.schedule, name));
        return Some(format!("it was started at once, because {why}"));
    }
    let due = match (times.due, made) {
        (Some(due), _) => due,
        (None, Some(made)) if is_first => made,
        _ => return None,
    };
    decision.status.last_time = Some(Time(due));
    let late = seen.now.duration_since(due);
    if late > SignedDuration::from_secs(spec.starting_deadline_seconds) && !is_first {
        return Some(format!(
            "the backup that was due at {due} was skipped, because it was {} s late, see spec.startingDeadlineSeconds",
            late.as_secs()
        ));
    }
    match spec.concurrency_policy {
        ConcurrencyPolicy::Forbid if !unfinished.is_empty() => {
            return Some(format!(
                "the backup that was due at {due} was skipped, because {} is not finished",
                unfinished.join(", ")
            ));
        }
        ConcurrencyPolicy::Replace => decision.delete.extend(unfinished),
        ConcurrencyPolicy::Forbid => {}
    }
    decision.create = Some(new_backup(seen.schedule, format!("{name}-{}", due.strftime("%Y%m%d%H%M%S"))));
    None
}

/// Returns the range of revisions that were neither recorded nor backed up.
fn uncovered_gap(decision: &Decision) -> Option<&Gap> {
    let gap = decision.status.recorder.as_ref()?.gap.as_ref()?;
    let covered = decision.status.last_success.as_ref().map_or(0, |success| success.revision);
    (gap.resumed_at > covered).then_some(gap)
}

/// Returns the id of the current cluster, if the last backup was taken from an earlier cluster of the same name.
fn another_cluster<'a>(seen: &'a Seen<'_>, decision: &Decision) -> Option<&'a String> {
    let last = decision.status.last_success.as_ref()?;
    let of = seen.backups.iter().find(|backup| backup.name_any() == last.name)?.status.as_ref()?.cluster_id.as_ref()?;
    seen.cluster_id.as_ref().filter(|now| *now != of)
}

/// Returns another backup of the schedule. The names of regular ones contain their due time, so that a second attempt to create one fails.
pub fn new_backup(schedule: &EtcdBackupSchedule, name: String) -> EtcdBackup {
    let spec = schedule.spec.clone();
    let labels = BTreeMap::from([
        (label::MANAGED_BY.0.to_owned(), label::MANAGED_BY.1.to_owned()),
        (label::SCHEDULE.to_owned(), schedule.name_any()),
    ]);
    EtcdBackup {
        metadata: ObjectMeta {
            name: Some(name),
            namespace: schedule.namespace(),
            labels: Some(labels),
            ..ObjectMeta::default()
        },
        spec: EtcdBackupSpec {
            cluster_name: spec.cluster_name,
            store: spec.store,
            compression: spec.compression,
            encryption: spec.encryption,
            worker: spec.worker,
            deadline_seconds: spec.deadline_seconds,
            retries: spec.retries,
            deletion_policy: backup::DeletionPolicy::Retain,
        },
        status: None,
    }
}

/// Updates the results of finished backups. Selects the EtcdBackups to delete: those whose data the store doesn't have any more, and
/// surplus failed ones.
fn history(seen: &Seen<'_>, decision: &mut Decision) {
    let status = &mut decision.status;
    let ended = |phase: backup::Phase| {
        let mut ended: Vec<(&Time, &EtcdBackup)> = seen
            .backups
            .iter()
            .filter(|backup| backup.status.as_ref().is_some_and(|status| status.phase == Some(phase)))
            .filter_map(|backup| Some((ended_at(backup)?, backup)))
            .collect();
        ended.sort_by_key(|(time, _)| time.0);
        ended
    };
    let (good, failed) = (ended(backup::Phase::Completed), ended(backup::Phase::Failed));
    if let Some((finished, newest)) = good.last()
        && let Some(told) = &newest.status
        && status.last_success.as_ref().is_none_or(|last| last.finished.0 < finished.0)
    {
        status.successes += 1;
        status.last_success = Some(Success {
            name: newest.name_any(),
            id: told.id.clone().unwrap_or_default(),
            revision: told.revision.unwrap_or_default(),
            finished: (*finished).clone(),
            duration_seconds: told.duration_seconds.unwrap_or_default(),
            stored_size: told.stored_size.clone().unwrap_or_default(),
        });
        if let Some(catalogue) = &told.catalogue {
            status.backups = catalogue.count;
            status.stored_size = Some(catalogue.stored_size.clone());
            // The catalogue lists the backups of one cluster in one store. A restore changes the cluster's id, so older backups aren't in
            // this list. An id has the time at which its resource was created, and a backup can be taken much later.
            let oldest = time_of(&catalogue.oldest);
            let is_gone = |backup: &&EtcdBackup| {
                let is_listed = |status: &&EtcdBackupStatus| status.cluster_id == told.cluster_id;
                let finished = backup.status.as_ref().filter(is_listed).and_then(|status| status.finished.as_ref());
                backup.spec.store == newest.spec.store
                    && finished.zip(oldest).is_some_and(|(finished, oldest)| finished.0 < oldest)
            };
            decision.delete.extend(good.iter().map(|(_, backup)| *backup).filter(is_gone).map(ResourceExt::name_any));
        }
    }
    let since = status.last_success.as_ref().map(|success| success.finished.0);
    let newer = |time: &Time| since.is_none_or(|since| time.0 > since);
    status.consecutive_failures =
        i32::try_from(failed.iter().filter(|(time, _)| newer(time)).count()).unwrap_or(i32::MAX);
    if let Some((time, newest)) = failed.last() {
        let message = newest.status.as_ref().and_then(|status| status.message.clone()).unwrap_or_default();
        status.last_failure = Some(Failure { name: newest.name_any(), time: (*time).clone(), message });
    }
    let limit = usize::try_from(seen.schedule.spec.failed_history_limit).unwrap_or_default();
    let surplus = failed.len().saturating_sub(limit);
    decision.delete.extend(failed.iter().take(surplus).map(|(_, backup)| backup.name_any()));
}

/// Returns the time at which the backup completed or failed.
fn ended_at(backup: &EtcdBackup) -> Option<&Time> {
    let status = backup.status.as_ref()?;
    let failed = status.conditions.iter().find(|one| one.type_ == backup::COMPLETE);
    status.finished.as_ref().or_else(|| failed.map(|one| &one.last_transition_time))
}

fn recording(seen: &Seen<'_>, decision: &mut Decision) {
    let status = &mut decision.status;
    if seen.schedule.spec.recorder.is_none() || seen.schedule.spec.suspend {
        status.recorder = None;
        return;
    }
    let before = status.recorder.take();
    let kept = before.as_ref().and_then(|before| before.gap.clone());
    let of = |phase, message, gap| Some(RecorderStatus { phase, message, gap });
    status.recorder = match &seen.recorder {
        None => of(RecorderPhase::Starting, None, kept),
        Some(Err(why)) => match before {
            Some(before) if before.phase != RecorderPhase::Starting => {
                of(RecorderPhase::Behind, Some(why.clone()), kept)
            }
            _ => of(RecorderPhase::Starting, None, kept),
        },
        Some(Ok(told)) => {
            let gap = told.gap.clone().or(kept);
            match &told.trouble {
                Some(trouble) => of(RecorderPhase::Behind, Some(trouble.clone()), gap),
                None if told.lag_revisions > LAG => {
                    of(RecorderPhase::Behind, Some("the recorder is catching up".to_owned()), gap)
                }
                None if status.last_success.is_none() => of(
                    RecorderPhase::Waiting,
                    Some("changes are recorded as soon as there is a first backup".to_owned()),
                    gap,
                ),
                None => of(RecorderPhase::Recording, None, gap),
            }
        }
    };
    // A gap ends when a backup covers it.
    let covered = status.last_success.as_ref().map_or(0, |success| success.revision);
    if let Some(recorder) = &mut status.recorder {
        recorder.gap.take_if(|gap| gap.resumed_at <= covered);
    }
}

fn end(
    seen: &Seen<'_>,
    mut decision: Decision,
    phase: Phase,
    (scheduled, reason): (&str, &str),
    message: String,
) -> Decision {
    let status = &mut decision.status;
    let (generation, now) = (seen.schedule.metadata.generation, seen.now);
    let before = std::mem::take(&mut status.conditions);
    let mut say = |type_, what: (&str, &str, &str)| {
        status.conditions.push(readiness::condition(&before, type_, what, generation, now));
    };
    say(SCHEDULED, (scheduled, reason, &message));
    match (&status.last_success, &status.last_failure, status.consecutive_failures) {
        (_, Some(failure), 1..) => say(BACKED_UP, ("False", "BackupFailed", &failure.message)),
        (Some(success), _, _) => {
            let words = format!("{} has all data up to revision {}", success.name, success.revision);
            say(BACKED_UP, ("True", "Completed", &words));
        }
        (None, _, _) => say(BACKED_UP, ("Unknown", "NoBackupYet", "no backup has finished yet")),
    }
    if let Some(rehearsal) = &status.rehearsal {
        let words = rehearsal.message.clone().unwrap_or_default();
        match (rehearsal.phase, &rehearsal.last_passed) {
            (RehearsalPhase::Passed, _) => say(REHEARSED, ("True", "Passed", &words)),
            (RehearsalPhase::Failed, _) => say(REHEARSED, ("False", "RehearsalFailed", &words)),
            (RehearsalPhase::Running, Some(_)) => say(REHEARSED, ("True", "Running", "another rehearsal is under way")),
            (RehearsalPhase::Running, None) => {
                say(REHEARSED, ("Unknown", "Running", "the first rehearsal is under way"))
            }
        }
    }
    if let Some(recorder) = &status.recorder {
        let words = recorder.message.clone().unwrap_or_default();
        match (&recorder.gap, recorder.phase) {
            (Some(gap), _) => {
                let words = format!("revisions {} to {} were not recorded: {}", gap.after + 1, gap.resumed_at, gap.why);
                say(RECORDING, ("False", "Gap", &words));
            }
            (None, RecorderPhase::Recording) => say(RECORDING, ("True", "Recording", "changes are recorded")),
            (None, RecorderPhase::Behind) => say(RECORDING, ("False", "Behind", &words)),
            (None, RecorderPhase::Starting) => {
                say(RECORDING, ("Unknown", "Starting", "the pod of the recorder is starting"))
            }
            (None, RecorderPhase::Waiting) => say(RECORDING, ("Unknown", "NoBackupYet", &words)),
        }
    }
    let readiness = match (phase, scheduled) {
        (Phase::Invalid, _) => Readiness::Stalled,
        // A schedule without backups is what the resource asks for then.
        (Phase::Suspended, _) | (_, "True") => Readiness::Ready,
        _ => Readiness::InProgress,
    };
    status.conditions.extend(readiness::conditions(&before, readiness, (reason, &message), generation, now));
    status.phase = Some(phase);
    status.message = Some(message);
    decision
}

#[cfg(test)]
#[path = "schedule_test.rs"]
mod schedule_test;
