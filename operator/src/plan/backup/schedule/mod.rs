//! Plans the next action for an `EtcdBackupSchedule`.
//!
//! - [`history`]: its finished backups. [`status`]: its conditions.
//! - [`unscheduled`]: backups that it takes before they are due. [`key_change`]: backups that must wait.

mod history;
pub mod key_change;
mod status;
mod unscheduled;

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use kube::ResourceExt;

use self::status::finish;
use super::{is_stuck, recovery_point};
use crate::crd::backup;
use crate::crd::label;
use crate::crd::rehearsal::{RehearsalPhase, RehearsalStatus};
use crate::crd::schedule::{ConcurrencyPolicy, Phase};
use crate::crd::v1alpha1::{EtcdBackup, EtcdBackupSchedule, EtcdBackupScheduleStatus};
use crate::desired::backup::origin;
use crate::observe::follower::RecorderReport;
use crate::plan::cron;

/// Requeue interval with a PITR recorder, and after a failure that a changed Secret may fix.
const POLL_INTERVAL: Duration = Duration::from_secs(15);
/// Requeue interval without a PITR recorder. A finishing backup triggers a reconcile anyway.
const IDLE_INTERVAL: Duration = Duration::from_secs(600);
/// Poll interval for a missing cluster or Secret, whose creation triggers no reconcile.
const BLOCKED_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Observed state of a schedule, its backups and its PITR recorder.
pub struct ObservedSchedule<'a> {
    pub schedule: &'a EtcdBackupSchedule,
    /// Why no backup can start: a condition reason and a message.
    pub blocker: Option<(&'static str, String)>,
    /// Id of the cluster that exists now, in hexadecimal. `None` until it has formed.
    pub cluster_id: Option<String>,
    /// When the cluster was created, if it has `bootstrap.auto`. It then needs a backup of its own at once.
    pub auto_since: Option<Timestamp>,
    /// When the cluster's last recovery from quorum loss began, if that has ended.
    pub recovered_at: Option<Timestamp>,
    /// Why `bootstrap.auto` wouldn't restore the backups of any of the cluster's schedules.
    pub auto_mismatch: Option<String>,
    /// Changes with the spec, with the Secrets that it names, and when the cluster is replaced, hibernates or resumes.
    pub settings_hash: String,
    /// Existing EtcdBackups that this schedule has created.
    pub backups: Vec<EtcdBackup>,
    /// Status of the PITR recorder, or why it isn't available.
    pub recorder: Option<Result<RecorderReport, String>>,
    /// Status of the last restore drill.
    pub drill: Option<RehearsalStatus>,
    pub now: Timestamp,
}

#[derive(Debug, Default)]
pub struct ScheduleDecision {
    pub create: Option<EtcdBackup>,
    /// Names of EtcdBackups to delete.
    pub delete: Vec<String>,
    pub status: EtcdBackupScheduleStatus,
    /// Time until the next reconcile.
    pub wait: Duration,
}

pub fn next(observed: &ObservedSchedule<'_>) -> ScheduleDecision {
    let schedule = observed.schedule;
    let mut decision =
        ScheduleDecision { status: schedule.status.clone().unwrap_or_default(), ..ScheduleDecision::default() };
    decision.status.observed_generation = schedule.metadata.generation;
    decision.status.rehearsal.clone_from(&observed.drill);
    history::update(observed, &mut decision);
    status::update_recorder(observed, &mut decision);
    let recorder = observed.recorder.as_ref().and_then(|report| report.as_ref().ok());
    let is_backed_up = unscheduled::missing_backup(observed, &decision).is_none();
    decision.status.recovery_point =
        recovery_point::advance(&decision.status, recorder).filter(|_| is_backed_up).map(Time);
    let needed_since = decision.status.backup_needed_since.take().unwrap_or(Time(observed.now));
    decision.status.backup_needed_since = (!is_backed_up).then_some(needed_since);
    let is_failing = decision.status.consecutive_failures > 0;
    if !is_failing || decision.status.settings_hash.is_none() {
        decision.status.settings_hash = Some(observed.settings_hash.clone());
    }
    decision.wait = if schedule.spec.recorder.is_some() || is_failing { POLL_INTERVAL } else { IDLE_INTERVAL };
    let times = match due_times(observed) {
        Ok(times) => times,
        Err(message) => {
            decision.status.next_time = None;
            return finish(observed, decision, Phase::Invalid, ("False", "InvalidSchedule"), message);
        }
    };
    if schedule.spec.suspend {
        decision.status.next_time = None;
        // Backups that were due while the schedule was suspended aren't taken later.
        decision.status.last_time = times.due.map(Time).or(decision.status.last_time);
        let message = "spec.suspend is set: no backups are taken".to_owned();
        return finish(observed, decision, Phase::Suspended, ("False", "Suspended"), message);
    }
    decision.status.next_time = Some(times.next.to_string());
    if let Some((reason, message)) = &observed.blocker {
        decision.wait = BLOCKED_RETRY_INTERVAL;
        // The edit must still restart that backup afterwards.
        if observed.backups.iter().any(|backup| is_unfinished(backup) && is_stuck(backup)) {
            decision.status.observed_generation =
                schedule.status.as_ref().and_then(|status| status.observed_generation);
        }
        return finish(observed, decision, Phase::Waiting, ("False", reason), message.clone());
    }
    let note = restart_stuck(observed, &mut decision).or_else(|| start_if_due(observed, &times, &mut decision));
    let until_next = times.next.duration_since(observed.now).unsigned_abs();
    decision.wait = decision.wait.min(until_next + Duration::from_millis(200));
    let is_running = decision.create.is_some() || observed.backups.iter().any(is_unfinished);
    let failed = decision.status.last_failure.as_ref().filter(|_| decision.status.consecutive_failures > 0);
    let failed = failed.map(|failure| format!("{} failed: {}", failure.name, failure.message));
    let (phase, message) = match (is_running, stuck_reason(&observed.backups).or_else(|| failed.clone()), failed) {
        (true, Some(problem), _) => (Phase::Running, format!("a backup is running; {problem}")),
        (true, None, _) => (Phase::Running, "a backup is running".to_owned()),
        (false, _, Some(failed)) => (Phase::Failing, failed),
        _ => (Phase::Waiting, format!("the next backup is due at {}", times.next)),
    };
    let message = note.map_or(message.clone(), |note| format!("{message}; {note}"));
    finish(observed, decision, phase, ("True", "AsWanted"), message)
}

/// Returns the status of a schedule that was restored from a Kubernetes backup. Drops a running restore drill, whose
/// cluster is gone.
pub fn restored(mut saved: EtcdBackupScheduleStatus) -> EtcdBackupScheduleStatus {
    saved.rehearsal.take_if(|drill| drill.phase == RehearsalPhase::Running);
    EtcdBackupScheduleStatus { phase: Some(Phase::Waiting), ..saved }
}

struct DueTimes {
    /// The last due time, if it hasn't been handled yet.
    due: Option<Timestamp>,
    next: Timestamp,
}

fn due_times(observed: &ObservedSchedule<'_>) -> Result<DueTimes, String> {
    let schedule = observed.schedule;
    if let Some(drill) = &schedule.spec.rehearsal {
        due_times_of(schedule, "spec.rehearsal.schedule", &drill.schedule, None, observed.now)?;
    }
    let handled = schedule.status.as_ref().and_then(|status| status.last_time.as_ref());
    due_times_of(schedule, "spec.schedule", &schedule.spec.schedule, handled, observed.now)
}

/// Returns the last time at which a restore drill was due. [`next`] reports an invalid cron expression.
pub fn drill_due(schedule: &EtcdBackupSchedule, now: Timestamp) -> Option<Timestamp> {
    let expression = &schedule.spec.rehearsal.as_ref()?.schedule;
    due_times_of(schedule, "spec.rehearsal.schedule", expression, None, now).ok()?.due
}

/// Returns the last unhandled and the next due time of the cron expression `text`. `field` is its path, for error
/// messages. `handled` is the last due time that was handled.
fn due_times_of(
    schedule: &EtcdBackupSchedule,
    field: &str,
    text: &str,
    handled: Option<&Time>,
    now: Timestamp,
) -> Result<DueTimes, String> {
    let zoned = now.to_zoned(cron::parse_zone("spec.timeZone", &schedule.spec.time_zone)?);
    let expression = cron::Expression::parse(field, text)?;
    let next = expression.next(&zoned)?;
    let created_at = schedule.metadata.creation_timestamp.as_ref();
    // A restored schedule doesn't catch up on runs from before its creation.
    let handled = handled.max(created_at).map_or(now, |time| time.0);
    Ok(DueTimes { due: expression.previous(&zoned).filter(|last| *last > handled), next })
}

/// Returns why a backup is stuck, such as a missing Secret.
fn stuck_reason(backups: &[EtcdBackup]) -> Option<String> {
    let backup = backups.iter().find(|backup| is_unfinished(backup) && is_stuck(backup))?;
    Some(format!("{}: {}", backup.name_any(), backup.status.as_ref()?.message.as_ref()?))
}

fn is_unfinished(backup: &EtcdBackup) -> bool {
    let phase = backup.status.as_ref().and_then(|status| status.phase);
    backup.metadata.deletion_timestamp.is_none()
        && !matches!(phase, Some(backup::Phase::Completed | backup::Phase::Failed))
}

/// Recreates a stuck backup after a change to the schedule, which may have fixed the cause.
fn restart_stuck(observed: &ObservedSchedule<'_>, decision: &mut ScheduleDecision) -> Option<String> {
    let schedule = observed.schedule;
    let is_changed = schedule.status.as_ref()?.observed_generation != schedule.metadata.generation;
    let stuck = observed.backups.iter().find(|backup| is_changed && is_unfinished(backup) && is_stuck(backup))?;
    let replacement =
        Some(new_backup(schedule, stuck.name_any())).filter(|replacement| replacement.spec != stuck.spec)?;
    decision.delete.push(stuck.name_any());
    decision.create = Some(replacement);
    Some(format!("{} was started again with the changed settings", stuck.name_any()))
}

/// Starts a backup if one is due. Returns a note for the status message, if there is one.
fn start_if_due(observed: &ObservedSchedule<'_>, times: &DueTimes, decision: &mut ScheduleDecision) -> Option<String> {
    let spec = &observed.schedule.spec;
    let name = observed.schedule.name_any();
    let created_at = observed.schedule.metadata.creation_timestamp.as_ref().map(|time| time.0);
    let is_first = spec.immediate && decision.status.last_time.is_none();
    let unfinished: Vec<String> =
        observed.backups.iter().filter(|one| is_unfinished(one)).map(ResourceExt::name_any).collect();
    if let Some((name, why)) = unscheduled::next(observed, decision)
        && unfinished.is_empty()
        // Each cause triggers only one extra backup.
        && observed.backups.iter().all(|backup| backup.name_any() != name)
    {
        decision.status.settings_hash = Some(observed.settings_hash.clone());
        decision.create = Some(new_backup(observed.schedule, name));
        return Some(format!("it was started at once, because {why}"));
    }
    let due = match (times.due, created_at) {
        (Some(due), _) => due,
        (None, Some(created_at)) if is_first => created_at,
        _ => return None,
    };
    decision.status.last_time = Some(Time(due));
    let late = observed.now.duration_since(due);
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
    decision.create = Some(new_backup(observed.schedule, format!("{name}-{}", due.strftime("%Y%m%d%H%M%S"))));
    None
}

/// Builds an EtcdBackup from the schedule. The names of regular backups contain their due time, which prevents
/// duplicates.
pub fn new_backup(schedule: &EtcdBackupSchedule, name: String) -> EtcdBackup {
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
        spec: origin::backup_spec(schedule),
        status: None,
    }
}

#[cfg(test)]
pub(super) mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::crd::rehearsal::REHEARSED;
    use crate::crd::schedule::{AUTO_RESTORABLE, Gap, RECORDING, RECOVERY_POINT_MET};
    use crate::desired::backup::job;
    use crate::plan::readiness::tests::kstatus;

    pub fn schedule(spec: Value, status: Value) -> EtcdBackupSchedule {
        let mut all = json!({"clusterName": "a", "schedule": "0 * * * *", "store": {"s3": {"bucket": "c"}}});
        all.as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
        serde_json::from_value(json!({
            "apiVersion": "quorate.io/v1alpha1", "kind": "EtcdBackupSchedule",
            "metadata": {"name": "s", "namespace": "ns", "creationTimestamp": "2026-11-28T04:30:00Z"},
            "spec": all, "status": status,
        }))
        .unwrap()
    }

    fn backup(name: &str, status: Value) -> EtcdBackup {
        serde_json::from_value(json!({
            "apiVersion": "quorate.io/v1alpha1", "kind": "EtcdBackup", "metadata": {"name": name},
            "spec": {"clusterName": "a", "store": {"s3": {"bucket": "c"}}}, "status": status,
        }))
        .unwrap()
    }

    pub fn completed(name: &str, finished: &str, revision: i64) -> EtcdBackup {
        let catalogue = json!({"count": 2, "oldest": "20261128T040000Z", "storedSize": "3.0Ki"});
        let status = json!({"phase": "Completed", "id": finished.replace(['-', ':'], ""), "revision": revision, "finished": finished,
        "storedSize": "1.5Ki", "catalogue": catalogue});
        backup(name, status)
    }

    pub fn failed(name: &str, time: &str) -> EtcdBackup {
        let condition = json!({"type": "Complete", "status": "False", "reason": "StoreMissing", "message": "m", "lastTransitionTime": time});
        backup(name, json!({"phase": "Failed", "message": "no bucket", "conditions": [condition]}))
    }

    fn decide_at(schedule: &EtcdBackupSchedule, now: &str, backups: Vec<EtcdBackup>) -> ScheduleDecision {
        next(&observed_at(schedule, now, backups))
    }

    pub fn observed_at<'a>(
        schedule: &'a EtcdBackupSchedule,
        now: &str,
        backups: Vec<EtcdBackup>,
    ) -> ObservedSchedule<'a> {
        ObservedSchedule {
            schedule,
            blocker: None,
            cluster_id: None,
            auto_since: None,
            recovered_at: None,
            auto_mismatch: None,
            settings_hash: "settings".to_owned(),
            backups,
            recorder: None,
            drill: None,
            now: now.parse().unwrap(),
        }
    }

    pub fn created(decision: &ScheduleDecision) -> Option<String> {
        decision.create.as_ref().map(ResourceExt::name_any)
    }

    #[test]
    fn backup_is_created_once_when_due() {
        let new = schedule(json!({}), json!({}));
        let early = decide_at(&new, "2026-11-28T04:59:59Z", Vec::new());
        assert_eq!((created(&early), early.status.next_time.as_deref()), (None, Some("2026-11-28T05:00:00Z")));
        assert!(early.wait < Duration::from_secs(2));
        let due = decide_at(&new, "2026-11-28T05:00:01Z", Vec::new());
        assert_eq!(created(&due).as_deref(), Some("s-20261128050000"));
        assert_eq!(due.create.as_ref().unwrap().labels()[label::SCHEDULE], "s");
        assert_eq!(due.create.as_ref().unwrap().spec.cluster_name, new.spec.cluster_name);
        let handled = schedule(json!({}), json!({"lastTime": due.status.last_time}));
        assert_eq!(created(&decide_at(&handled, "2026-11-28T05:00:02Z", Vec::new())), None);
        let immediate = schedule(json!({"immediate": true}), json!({}));
        assert_eq!(
            created(&decide_at(&immediate, "2026-11-28T04:30:01Z", Vec::new())).as_deref(),
            Some("s-20261128043000")
        );
    }

    #[test]
    fn failed_first_backup_of_auto_cluster_is_overdue_and_retried() {
        let daily = schedule(json!({"schedule": "0 0 * * *"}), json!({}));
        for (now, is_retried) in [("2026-11-28T04:32:00Z", false), ("2026-11-28T04:36:00Z", true)] {
            let decision = next(&ObservedSchedule {
                auto_since: "2026-11-28T04:30:00Z".parse().ok(),
                ..observed_at(&daily, now, vec![failed("f", "2026-11-28T04:31:00Z")])
            });
            let met = decision.status.conditions.iter().find(|one| one.type_ == RECOVERY_POINT_MET).unwrap();
            assert_eq!((met.status.as_str(), decision.create.is_some()), ("False", is_retried));
        }
    }

    #[test]
    fn failures_are_counted_beyond_history_limit_and_retried_once_after_change() {
        let mut status = json!({"lastTime": "2026-11-28T05:00:00Z", "settingsHash": "settings"});
        let decide = |status: &Value, backups| {
            decide_at(&schedule(json!({"failedHistoryLimit": 0}), status.clone()), "2026-11-28T05:30:00Z", backups)
        };
        for number in 1..=3 {
            let backups = || vec![failed("f", &format!("2026-11-28T05:0{number}:00Z"))];
            for deleted in [0, 1] {
                let decision = decide(&status, backups());
                assert_eq!((decision.status.consecutive_failures, decision.delete.len()), (number, deleted));
                status = json!(decision.status);
            }
        }
        let failing = decide(&status, Vec::new());
        assert_eq!((failing.status.phase, created(&failing)), (Some(Phase::Failing), None));
        let met = failing.status.conditions.iter().find(|one| one.type_ == RECOVERY_POINT_MET).unwrap();
        assert!(met.status == "False" && met.message.contains("no bucket"), "{met:?}");

        status["settingsHash"] = json!("earlier");
        let retry = decide(&status, Vec::new());
        assert_eq!(created(&retry).as_deref(), Some("s-retry-1795842180"));
        assert_eq!(created(&decide(&json!(retry.status), Vec::new())), None);
        assert_eq!(decide(&status, vec![completed("c", "2026-11-28T05:20:00Z", 1)]).status.consecutive_failures, 0);
    }

    #[test]
    fn only_latest_missed_backup_runs_within_starting_deadline() {
        let new = schedule(json!({}), json!({}));
        assert_eq!(created(&decide_at(&new, "2026-11-28T09:10:00Z", Vec::new())).as_deref(), Some("s-20261128090000"));
        let strict = schedule(json!({"startingDeadlineSeconds": 60}), json!({}));
        let late = decide_at(&strict, "2026-11-28T09:10:00Z", Vec::new());
        assert_eq!(created(&late), None);
        assert!(late.status.message.unwrap().contains("was skipped, because it was 600 s late"));
        assert_eq!(late.status.last_time.unwrap().0.to_string(), "2026-11-28T09:00:00Z");
    }

    #[test]
    fn concurrency_policy_skips_or_replaces_backup() {
        let runs = || vec![backup("s-1", json!({"phase": "Running"}))];
        let left_out = decide_at(&schedule(json!({}), json!({})), "2026-11-28T05:00:01Z", runs());
        assert_eq!(created(&left_out), None);
        assert!(left_out.status.message.unwrap().contains("was skipped, because s-1 is not finished"));
        let replaced =
            decide_at(&schedule(json!({"concurrencyPolicy": "Replace"}), json!({})), "2026-11-28T05:00:01Z", runs());
        assert_eq!((created(&replaced).is_some(), replaced.delete), (true, vec!["s-1".to_owned()]));
    }

    #[test]
    fn invalid_cron_expression_or_time_zone_is_reported() {
        for (spec, detail) in [
            (json!({"schedule": "0 3 * *"}), "it has 4 fields"),
            (json!({"schedule": "0 3 * * * *"}), "it has 6 fields"),
            (json!({"schedule": "61 3 * * *"}), "spec.schedule: \"61 3 * * *\" is not a cron expression"),
            (json!({"schedule": "0 3 31 2 *"}), "matches no date"),
            (json!({"timeZone": "Europe/Nowhere"}), "spec.timeZone: \"Europe/Nowhere\" is not a time zone"),
        ] {
            let reported = decide_at(&schedule(spec, json!({})), "2026-11-28T05:00:01Z", Vec::new());
            assert_eq!((created(&reported), reported.status.phase), (None, Some(Phase::Invalid)));
            assert!(reported.status.message.as_ref().unwrap().contains(detail), "{:?}", reported.status.message);
        }
    }

    #[test]
    fn schedule_readiness_ignores_backup_failures() {
        let verdict = |spec: Value, backups: Vec<EtcdBackup>| {
            kstatus(None, &decide_at(&schedule(spec, json!({})), "2026-11-28T04:59:59Z", backups).status)
        };
        assert_eq!(verdict(json!({}), vec![failed("f", "2026-11-28T04:50:00Z")]), "Current");
        assert_eq!(verdict(json!({"suspend": true}), Vec::new()), "Current");
        assert_eq!(verdict(json!({"schedule": "0 3 * *"}), Vec::new()), "Failed");
        let alone = next(&ObservedSchedule {
            blocker: Some(("ClusterMissing", "there is no EtcdCluster a".to_owned())),
            ..observed_at(&schedule(json!({}), json!({})), "2026-11-28T04:59:59Z", Vec::new())
        });
        assert_eq!(kstatus(None, &alone.status), "InProgress");
    }

    #[test]
    fn due_times_follow_daylight_saving_time() {
        let berlin = |now: &str| {
            let schedule = schedule(json!({"schedule": "30 3 * * *", "timeZone": "Europe/Berlin"}), json!({}));
            decide_at(&schedule, now, Vec::new()).status.next_time.unwrap()
        };
        assert_eq!(berlin("2026-11-28T05:00:00Z"), "2026-11-29T02:30:00Z");
        assert_eq!(berlin("2027-06-28T05:00:00Z"), "2027-06-29T01:30:00Z");
    }

    #[test]
    fn backups_missed_while_suspended_are_skipped() {
        let paused = decide_at(&schedule(json!({"suspend": true}), json!({})), "2026-11-28T09:10:00Z", Vec::new());
        assert_eq!((created(&paused), paused.status.phase), (None, Some(Phase::Suspended)));
        let resumed = schedule(json!({}), json!({"lastTime": paused.status.last_time}));
        assert_eq!(created(&decide_at(&resumed, "2026-11-28T09:11:00Z", Vec::new())), None);
    }

    #[test]
    fn history_reports_results_and_deletes_stale_resources() {
        let backups = || {
            vec![
                completed("old", "2026-11-28T03:00:05Z", 3),
                completed("new", "2026-11-28T05:00:05Z", 9),
                failed("f1", "2026-11-28T05:10:00Z"),
                failed("f2", "2026-11-28T05:20:00Z"),
            ]
        };
        let one = schedule(
            json!({"failedHistoryLimit": 1, "schedule": "0 0 * * *"}),
            json!({"lastTime": "2026-11-28T05:00:00Z"}),
        );
        let reported = decide_at(&one, "2026-11-28T05:30:00Z", backups());
        let status = reported.status;
        assert_eq!(reported.delete, ["old"]);
        assert_eq!((status.backups, status.consecutive_failures, status.successes), (2, 2, 1));
        assert_eq!(status.last_success.as_ref().unwrap().name, "new");
        assert_eq!((status.phase, status.message.as_deref()), (Some(Phase::Failing), Some("f2 failed: no bucket")));
        let again = schedule(json!({}), json!(status));
        assert_eq!(decide_at(&again, "2026-11-28T05:30:01Z", backups()).status.successes, 1);
        let counted = schedule(json!({"failedHistoryLimit": 1}), json!(status));
        assert_eq!(decide_at(&counted, "2026-11-28T05:30:01Z", backups()).delete, ["f1"]);
    }

    #[test]
    fn catalogue_reports_pruned_backups_of_earlier_clusters_and_other_timelines() {
        let mut earlier = completed("earlier", "2026-11-28T04:10:05Z", 3);
        earlier.status.as_mut().unwrap().cluster_id = Some("other".to_owned());
        let mut newest = completed("newest", "2026-11-28T05:00:05Z", 9);
        let catalogue = newest.status.as_mut().unwrap().catalogue.as_mut().unwrap();
        (catalogue.pruned, catalogue.live_timelines) = (vec!["20261128T041005Z".to_owned()], Some(2));
        let decision = decide_at(&schedule(json!({}), json!({})), "2026-11-28T05:30:00Z", vec![earlier, newest]);
        assert_eq!(decision.delete, ["earlier"]);
        let restorable = decision.status.conditions.iter().find(|one| one.type_ == AUTO_RESTORABLE).unwrap();
        assert_eq!((restorable.status.as_str(), restorable.reason.as_str()), ("False", "SeveralTimelines"));
    }

    #[test]
    fn backups_of_other_cluster_ids_or_stores_are_kept() {
        let deleted_after = |change: fn(&mut EtcdBackup)| {
            let mut backup = completed("old", "2026-11-28T03:00:05Z", 3);
            change(&mut backup);
            let all = vec![backup, completed("new", "2026-11-28T05:00:05Z", 9)];
            decide_at(&schedule(json!({}), json!({})), "2026-11-28T05:30:00Z", all).delete
        };
        assert_eq!(deleted_after(|_| {}), ["old"]);
        let of_another = |backup: &mut EtcdBackup| backup.status.as_mut().unwrap().cluster_id = Some("c1".to_owned());
        assert!(deleted_after(of_another).is_empty());
        assert!(deleted_after(|backup| backup.spec.store.prefix = "elsewhere".to_owned()).is_empty());
    }

    #[test]
    fn schedule_reports_store_error_while_backup_retries() {
        let mut one = failed("b", "2026-11-28T05:10:00Z");
        let status = one.status.as_mut().unwrap();
        status.phase = Some(backup::Phase::Running);
        status.message = Some("trying again, failed attempts: 1 (no such bucket)".to_owned());
        status.conditions[0].reason = "HeldUp".to_owned();
        let reported = |backups| {
            decide_at(
                &schedule(json!({}), json!({"lastTime": "2026-11-28T05:00:00Z"})),
                "2026-11-28T05:30:00Z",
                backups,
            )
            .status
            .message
            .unwrap()
        };
        assert_eq!(reported(vec![one]), "a backup is running; b: trying again, failed attempts: 1 (no such bucket)");
        let new = backup("c", json!({"phase": "Running"}));
        assert_eq!(
            reported(vec![failed("b", "2026-11-28T05:10:00Z"), new]),
            "a backup is running; b failed: no bucket"
        );
    }

    #[test]
    fn drill_schedule_is_validated_and_result_sets_condition() {
        let wrong = schedule(json!({"rehearsal": {"schedule": "61 0 * * *"}}), json!({}));
        let reported = decide_at(&wrong, "2026-11-28T05:30:00Z", Vec::new()).status;
        assert_eq!(reported.phase, Some(Phase::Invalid));
        assert!(
            reported.message.unwrap().starts_with("spec.rehearsal.schedule: \"61 0 * * *\" is not a cron expression")
        );
        let fine = schedule(json!({"rehearsal": {"schedule": "0 5 * * *"}}), json!({}));
        assert_eq!(drill_due(&fine, "2026-11-28T04:59:00Z".parse().unwrap()), None);
        assert_eq!(drill_due(&fine, "2026-11-28T05:30:00Z".parse().unwrap()), "2026-11-28T05:00:00Z".parse().ok());
        for (phase, holds, reason) in
            [("Passed", "True", "Passed"), ("Failed", "False", "RehearsalFailed"), ("Running", "Unknown", "Running")]
        {
            let time = "2026-11-28T05:00:00Z";
            let drill = serde_json::from_value(json!({"phase": phase, "due": time, "backup": "b", "started": time}));
            let observed =
                ObservedSchedule { drill: drill.ok(), ..observed_at(&fine, "2026-11-28T05:30:00Z", Vec::new()) };
            let conditions = next(&observed).status.conditions;
            let drill_condition = conditions.iter().find(|one| one.type_ == REHEARSED).unwrap();
            assert_eq!((drill_condition.status.as_str(), drill_condition.reason.as_str()), (holds, reason));
        }
    }

    #[test]
    fn recording_gap_is_reported_and_closed_by_backup() {
        let spec = json!({"recorder": {}, "schedule": "0 0 * * *"});
        let with = |status: Value, backups: Vec<EtcdBackup>| {
            let schedule = schedule(spec.clone(), status);
            let gap = Gap { after: 10, resumed_at: 20, why: "compacted".to_owned() };
            let recorder = Some(Ok(RecorderReport { gap: Some(gap), ..RecorderReport::default() }));
            next(&ObservedSchedule { recorder, ..observed_at(&schedule, "2026-11-28T05:30:00Z", backups) })
        };
        let first = || completed("one", "2026-11-28T05:00:05Z", 9);
        let open = with(json!({"lastTime": "2026-11-28T05:00:00Z"}), vec![first()]);
        assert_eq!(created(&open).as_deref(), Some("s-gap-20"));
        let recording = open.status.conditions.iter().find(|one| one.type_ == RECORDING).unwrap();
        assert_eq!((recording.status.as_str(), recording.reason.as_str()), ("False", "Gap"));
        assert!(recording.message.contains("revisions 11 to 20 were not recorded: compacted"));
        let closed = with(json!(open.status), vec![first(), completed("two", "2026-11-28T05:29:00Z", 25)]);
        assert_eq!((created(&closed), closed.status.recorder.unwrap().gap), (None, None));
    }

    /// A gap in the PITR recording is normally closed by a backup at a later revision. After a restore, the cluster's
    /// revision can be lower than the gap, so the gap stays open. Scheduled backups must still run.
    #[test]
    fn uncovered_recording_gap_does_not_block_scheduled_backups() {
        let schedule = schedule(json!({"recorder": {}}), json!({"lastTime": "2026-11-28T05:00:00Z"}));
        let gap = Gap { after: 10, resumed_at: 20, why: "compacted".to_owned() };
        let decision = next(&ObservedSchedule {
            recorder: Some(Ok(RecorderReport { gap: Some(gap), ..RecorderReport::default() })),
            ..observed_at(&schedule, "2026-11-28T06:00:01Z", vec![completed("s-gap-20", "2026-11-28T05:10:00Z", 3)])
        });
        assert_eq!(created(&decision).as_deref(), Some("s-20261128060000"));
    }

    #[test]
    fn changed_cluster_id_triggers_immediate_backup() {
        let status = json!({"lastTime": "2026-11-28T05:00:00Z"});
        let schedule = schedule(json!({}), status);
        let mut last = completed("s-1", "2026-11-28T05:00:10Z", 7);
        last.status.as_mut().unwrap().cluster_id = Some("a1".to_owned());
        let with = |now: Option<&str>, backups: Vec<EtcdBackup>| {
            let now = now.map(str::to_owned);
            created(&next(&ObservedSchedule {
                cluster_id: now,
                ..observed_at(&schedule, "2026-11-28T05:10:00Z", backups)
            }))
        };
        assert_eq!(with(Some("b2"), vec![last.clone()]).as_deref(), Some("s-of-b2"));
        assert_eq!(with(Some("a1"), vec![last.clone()]), None);
        assert_eq!(with(None, vec![last.clone()]), None);
        assert_eq!(with(Some("b2"), vec![last.clone(), backup("s-of-b2", json!({"phase": "Running"}))]), None);
        assert_eq!(with(Some("b2"), vec![last, failed("s-of-b2", "2026-11-28T05:09:00Z")]), None);
    }

    #[test]
    fn scheduled_job_names_fit_63_characters() {
        let mut schedule = schedule(json!({}), json!({"lastTime": "2026-11-28T05:00:00Z"}));
        schedule.metadata.name = Some("s".repeat(40));
        let mut last = completed("s-1", "2026-11-28T05:00:10Z", 7);
        last.status.as_mut().unwrap().cluster_id = Some("a1".to_owned());
        for (now, cluster_id) in [("2026-11-28T05:10:00Z", "f687c7a9675b14b1"), ("2026-11-28T06:00:01Z", "a1")] {
            let decision = next(&ObservedSchedule {
                cluster_id: Some(cluster_id.to_owned()),
                ..observed_at(&schedule, now, vec![last.clone()])
            });
            let name = created(&decision).unwrap();
            for job in [job::backup_job_name(&name), job::delete_job_name(&name)] {
                assert!(job.len() <= 63, "{job}");
            }
        }
    }

    /// A backup's id contains the creation time of its EtcdBackup. If the backup ran much later, its id looks older
    /// than everything in the store, although its data is still there.
    #[test]
    fn delayed_backup_is_not_mistaken_for_pruned() {
        let mut delayed = completed("delayed", "2026-11-28T05:00:00Z", 9);
        delayed.status.as_mut().unwrap().id = Some("20261128T030000Z".to_owned());
        let backups = vec![completed("other", "2026-11-28T04:00:00Z", 5), delayed];
        assert!(decide_at(&schedule(json!({}), json!({})), "2026-11-28T04:59:00Z", backups).delete.is_empty());
    }

    #[test]
    fn stuck_backup_restarts_when_schedule_changes() {
        let condition = json!({"type": "Complete", "status": "Unknown", "reason": "HeldUp", "message": "", "lastTransitionTime": "2026-11-28T04:30:00Z"});
        let stuck = backup("s-1", json!({"phase": "Running", "conditions": [condition]}));
        let mut changed = schedule(json!({"retries": 1}), json!({"observedGeneration": 1}));
        for (generation, expected) in [(1, None), (2, Some("s-1".to_owned()))] {
            changed.metadata.generation = Some(generation);
            let observed = observed_at(&changed, "2026-11-28T04:39:00Z", vec![stuck.clone()]);
            let blocked = next(&ObservedSchedule { blocker: Some(("RecorderOutdated", String::new())), ..observed });
            changed.status = Some(blocked.status);
            let decision = decide_at(&changed, "2026-11-28T04:40:00Z", vec![stuck.clone()]);
            assert_eq!((created(&decision), decision.delete.first()), (expected.clone(), expected.as_ref()));
        }
    }

    #[test]
    fn missing_secret_is_rechecked_within_seconds() {
        let (schedule, blocker) = (&schedule(json!({}), json!({})), Some(("ReferenceMissing", String::new())));
        let observed = ObservedSchedule { blocker, ..observed_at(schedule, "2026-11-28T04:40:00Z", Vec::new()) };
        assert!(next(&observed).wait <= Duration::from_secs(5));
    }

    #[test]
    fn schedule_change_deletes_only_backup_that_is_unfinished_and_stuck() {
        let mut changed = schedule(json!({"retries": 1}), json!({"observedGeneration": 1}));
        changed.metadata.generation = Some(2);
        let now = "2026-11-28T04:40:00Z";
        for (phase, reason, deleted) in
            [("Running", "HeldUp", 1), ("Running", "Running", 0), ("Completed", "HeldUp", 0)]
        {
            let condition = json!({"type": "Complete", "reason": reason, "lastTransitionTime": now});
            let backups = vec![backup("s-1", json!({"phase": phase, "conditions": [condition]}))];
            assert_eq!(decide_at(&changed, now, backups).delete.len(), deleted, "{phase}, {reason}");
        }
    }
}
