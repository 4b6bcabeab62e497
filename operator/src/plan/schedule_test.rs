#![allow(clippy::unwrap_used, reason = "a failed unwrap in a test is its report")]

use serde_json::{Value, json};

use super::*;
use crate::desired::job;
use crate::plan::readiness_test::kstatus;

fn schedule(spec: Value, status: Value) -> EtcdBackupSchedule {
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

fn good(name: &str, finished: &str, revision: i64) -> EtcdBackup {
    let catalogue = json!({"count": 2, "oldest": "20261128T040000Z", "storedSize": "3.0Ki"});
    let status = json!({"phase": "Completed", "id": finished.replace(['-', ':'], ""), "revision": revision, "finished": finished,
        "storedSize": "1.5Ki", "catalogue": catalogue});
    backup(name, status)
}

fn failed(name: &str, time: &str) -> EtcdBackup {
    let condition = json!({"type": "Complete", "status": "False", "reason": "StoreMissing", "message": "m", "lastTransitionTime": time});
    backup(name, json!({"phase": "Failed", "message": "no bucket", "conditions": [condition]}))
}

fn at(schedule: &EtcdBackupSchedule, now: &str, backups: Vec<EtcdBackup>) -> Decision {
    next(&Seen {
        schedule,
        obstacle: None,
        cluster_id: None,
        backups,
        recorder: None,
        rehearsal: None,
        now: now.parse().unwrap(),
    })
}

fn created(decision: &Decision) -> Option<String> {
    decision.create.as_ref().map(ResourceExt::name_any)
}

#[test]
fn a_backup_is_made_at_its_time_once() {
    let new = schedule(json!({}), json!({}));
    let early = at(&new, "2026-11-28T04:59:59Z", Vec::new());
    assert_eq!((created(&early), early.status.next_time.as_deref()), (None, Some("2026-11-28T05:00:00Z")));
    assert!(early.wait < Duration::from_secs(2));
    let due = at(&new, "2026-11-28T05:00:01Z", Vec::new());
    assert_eq!(created(&due).as_deref(), Some("s-20261128050000"));
    let dealt = schedule(json!({}), json!({"lastTime": due.status.last_time}));
    assert_eq!(created(&at(&dealt, "2026-11-28T05:00:02Z", Vec::new())), None);
    let immediate = schedule(json!({"immediate": true}), json!({}));
    assert_eq!(created(&at(&immediate, "2026-11-28T04:30:01Z", Vec::new())).as_deref(), Some("s-20261128043000"));
}

#[test]
fn only_the_last_missed_backup_is_taken_and_not_too_late() {
    let new = schedule(json!({}), json!({}));
    assert_eq!(created(&at(&new, "2026-11-28T09:10:00Z", Vec::new())).as_deref(), Some("s-20261128090000"));
    let strict = schedule(json!({"startingDeadlineSeconds": 60}), json!({}));
    let late = at(&strict, "2026-11-28T09:10:00Z", Vec::new());
    assert_eq!(created(&late), None);
    assert!(late.status.message.unwrap().contains("was skipped, because it was 600 s late"));
    assert_eq!(late.status.last_time.unwrap().0.to_string(), "2026-11-28T09:00:00Z");
}

#[test]
fn a_running_backup_skips_the_next_one_or_is_replaced_by_it() {
    let runs = || vec![backup("s-1", json!({"phase": "Running"}))];
    let left_out = at(&schedule(json!({}), json!({})), "2026-11-28T05:00:01Z", runs());
    assert_eq!(created(&left_out), None);
    assert!(left_out.status.message.unwrap().contains("was skipped, because s-1 is not finished"));
    let replaced = at(&schedule(json!({"concurrencyPolicy": "Replace"}), json!({})), "2026-11-28T05:00:01Z", runs());
    assert_eq!((created(&replaced).is_some(), replaced.delete), (true, vec!["s-1".to_owned()]));
}

#[test]
fn an_invalid_schedule_and_an_invalid_time_zone_are_reported() {
    for (spec, words) in [
        (json!({"schedule": "0 3 * *"}), "it has 4 fields"),
        (json!({"schedule": "0 3 * * * *"}), "it has 6 fields"),
        (json!({"schedule": "61 3 * * *"}), "spec.schedule: \"61 3 * * *\" is no cron line"),
        (json!({"schedule": "0 3 31 2 *"}), "matches no date"),
        (json!({"timeZone": "Europe/Nowhere"}), "spec.timeZone: \"Europe/Nowhere\" is no time zone"),
    ] {
        let told = at(&schedule(spec, json!({})), "2026-11-28T05:00:01Z", Vec::new());
        assert_eq!((created(&told), told.status.phase), (None, Some(Phase::Invalid)));
        assert!(told.status.message.as_ref().unwrap().contains(words), "{:?}", told.status.message);
    }
}

#[test]
fn a_schedule_is_ready_when_it_is_followed_whatever_comes_of_its_backups() {
    let verdict = |spec: Value, backups: Vec<EtcdBackup>| {
        kstatus(None, &at(&schedule(spec, json!({})), "2026-11-28T04:59:59Z", backups).status)
    };
    assert_eq!(verdict(json!({}), vec![failed("f", "2026-11-28T04:50:00Z")]), "Current");
    assert_eq!(verdict(json!({"suspend": true}), Vec::new()), "Current");
    assert_eq!(verdict(json!({"schedule": "0 3 * *"}), Vec::new()), "Failed");
    let alone = next(&Seen {
        schedule: &schedule(json!({}), json!({})),
        obstacle: Some(("ClusterMissing", "there is no EtcdCluster a".to_owned())),
        cluster_id: None,
        backups: Vec::new(),
        recorder: None,
        rehearsal: None,
        now: "2026-11-28T04:59:59Z".parse().unwrap(),
    });
    assert_eq!(kstatus(None, &alone.status), "InProgress");
}

#[test]
fn times_are_those_of_the_zone_through_its_changes() {
    let berlin = |now: &str| {
        let schedule = schedule(json!({"schedule": "30 3 * * *", "timeZone": "Europe/Berlin"}), json!({}));
        at(&schedule, now, Vec::new()).status.next_time.unwrap()
    };
    assert_eq!(berlin("2026-11-28T05:00:00Z"), "2026-11-29T02:30:00Z");
    assert_eq!(berlin("2027-06-28T05:00:00Z"), "2027-06-29T01:30:00Z");
}

#[test]
fn backups_missed_during_a_suspension_are_not_taken() {
    let paused = at(&schedule(json!({"suspend": true}), json!({})), "2026-11-28T09:10:00Z", Vec::new());
    assert_eq!((created(&paused), paused.status.phase), (None, Some(Phase::Suspended)));
    let resumed = schedule(json!({}), json!({"lastTime": paused.status.last_time}));
    assert_eq!(created(&at(&resumed, "2026-11-28T09:11:00Z", Vec::new())), None);
}

#[test]
fn results_of_backups_are_reported_and_resources_without_a_backup_are_deleted() {
    let backups = || {
        vec![
            good("old", "2026-11-28T03:00:05Z", 3),
            good("new", "2026-11-28T05:00:05Z", 9),
            failed("f1", "2026-11-28T05:10:00Z"),
            failed("f2", "2026-11-28T05:20:00Z"),
        ]
    };
    let one = schedule(
        json!({"failedHistoryLimit": 1, "schedule": "0 0 * * *"}),
        json!({"lastTime": "2026-11-28T05:00:00Z"}),
    );
    let told = at(&one, "2026-11-28T05:30:00Z", backups());
    let status = told.status;
    assert_eq!(told.delete, ["old", "f1"]);
    assert_eq!((status.backups, status.consecutive_failures, status.successes), (2, 2, 1));
    assert_eq!(status.last_success.as_ref().unwrap().name, "new");
    assert_eq!((status.phase, status.message.as_deref()), (Some(Phase::Failing), Some("f2 failed: no bucket")));
    let again = schedule(json!({}), json!(status));
    assert_eq!(at(&again, "2026-11-28T05:30:01Z", backups()).status.successes, 1);
}

#[test]
fn backups_from_before_a_restoration_and_in_another_store_stay() {
    let in_other_place = |change: fn(&mut EtcdBackup)| {
        let mut backup = good("old", "2026-11-28T03:00:05Z", 3);
        change(&mut backup);
        let all = vec![backup, good("new", "2026-11-28T05:00:05Z", 9)];
        at(&schedule(json!({}), json!({})), "2026-11-28T05:30:00Z", all).delete
    };
    assert_eq!(in_other_place(|_| {}), ["old"]);
    let of_another = |backup: &mut EtcdBackup| backup.status.as_mut().unwrap().cluster_id = Some("c1".to_owned());
    assert!(in_other_place(of_another).is_empty());
    assert!(in_other_place(|backup| backup.spec.store.prefix = "elsewhere".to_owned()).is_empty());
}

#[test]
fn the_schedule_reports_errors_of_the_store_while_a_backup_is_tried_again() {
    let mut one = failed("b", "2026-11-28T05:10:00Z");
    let status = one.status.as_mut().unwrap();
    status.phase = Some(backup::Phase::Running);
    status.message = Some("trying again, failed attempts: 1 (no such bucket)".to_owned());
    status.conditions[0].reason = "HeldUp".to_owned();
    let told = |backups| {
        at(&schedule(json!({}), json!({"lastTime": "2026-11-28T05:00:00Z"})), "2026-11-28T05:30:00Z", backups)
            .status
            .message
            .unwrap()
    };
    assert_eq!(told(vec![one]), "a backup is under way; b: trying again, failed attempts: 1 (no such bucket)");
    let new = backup("c", json!({"phase": "Running"}));
    assert_eq!(told(vec![failed("b", "2026-11-28T05:10:00Z"), new]), "a backup is under way; b failed: no bucket");
}

#[test]
fn the_schedule_of_rehearsals_is_checked_and_their_result_is_a_condition() {
    let wrong = schedule(json!({"rehearsal": {"schedule": "61 0 * * *"}}), json!({}));
    let told = at(&wrong, "2026-11-28T05:30:00Z", Vec::new()).status;
    assert_eq!(told.phase, Some(Phase::Invalid));
    assert!(told.message.unwrap().starts_with("spec.rehearsal.schedule: \"61 0 * * *\" is no cron line"));
    let fine = schedule(json!({"rehearsal": {"schedule": "0 5 * * *"}}), json!({}));
    assert_eq!(rehearsal_due(&fine, "2026-11-28T04:59:00Z".parse().unwrap()), None);
    assert_eq!(rehearsal_due(&fine, "2026-11-28T05:30:00Z".parse().unwrap()), "2026-11-28T05:00:00Z".parse().ok());
    for (phase, holds, reason) in
        [("Passed", "True", "Passed"), ("Failed", "False", "RehearsalFailed"), ("Running", "Unknown", "Running")]
    {
        let time = "2026-11-28T05:00:00Z";
        let rehearsal = serde_json::from_value(json!({"phase": phase, "due": time, "backup": "b", "started": time}));
        let now = "2026-11-28T05:30:00Z".parse().unwrap();
        let seen = Seen {
            schedule: &fine,
            obstacle: None,
            cluster_id: None,
            backups: Vec::new(),
            recorder: None,
            rehearsal: rehearsal.ok(),
            now,
        };
        let conditions = next(&seen).status.conditions;
        let rehearsed = conditions.iter().find(|one| one.type_ == REHEARSED).unwrap();
        assert_eq!((rehearsed.status.as_str(), rehearsed.reason.as_str()), (holds, reason));
    }
}

#[test]
fn a_gap_is_reported_and_closed_by_a_backup() {
    let spec = json!({"recorder": {}, "schedule": "0 0 * * *"});
    let with = |status: Value, backups: Vec<EtcdBackup>| {
        let schedule = schedule(spec.clone(), status);
        let gap = Gap { after: 10, resumed_at: 20, why: "compacted".to_owned() };
        let recorder = Some(Ok(Recorded { gap: Some(gap), ..Recorded::default() }));
        next(&Seen {
            cluster_id: None,
            schedule: &schedule,
            obstacle: None,
            backups,
            recorder,
            rehearsal: None,
            now: "2026-11-28T05:30:00Z".parse().unwrap(),
        })
    };
    let first = || good("one", "2026-11-28T05:00:05Z", 9);
    let open = with(json!({"lastTime": "2026-11-28T05:00:00Z"}), vec![first()]);
    assert_eq!(created(&open).as_deref(), Some("s-gap-20"));
    let recording = open.status.conditions.iter().find(|one| one.type_ == RECORDING).unwrap();
    assert_eq!((recording.status.as_str(), recording.reason.as_str()), ("False", "Gap"));
    assert!(recording.message.contains("revisions 11 to 20 were not recorded: compacted"));
    let closed = with(json!(open.status), vec![first(), good("two", "2026-11-28T05:29:00Z", 25)]);
    assert_eq!((created(&closed), closed.status.recorder.unwrap().gap), (None, None));
}

/// The revisions of a restored cluster can be lower than those of the gap.
#[test]
fn a_gap_that_its_backup_does_not_cover_prevents_no_other_backup() {
    let schedule = schedule(json!({"recorder": {}}), json!({"lastTime": "2026-11-28T05:00:00Z"}));
    let gap = Gap { after: 10, resumed_at: 20, why: "compacted".to_owned() };
    let decision = next(&Seen {
        cluster_id: None,
        schedule: &schedule,
        obstacle: None,
        backups: vec![good("s-gap-20", "2026-11-28T05:10:00Z", 3)],
        recorder: Some(Ok(Recorded { gap: Some(gap), ..Recorded::default() })),
        rehearsal: None,
        now: "2026-11-28T06:00:01Z".parse().unwrap(),
    });
    assert_eq!(created(&decision).as_deref(), Some("s-20261128060000"));
}

#[test]
fn a_cluster_that_took_the_place_of_another_is_backed_up_at_once() {
    let status = json!({"lastTime": "2026-11-28T05:00:00Z"});
    let schedule = schedule(json!({}), status);
    let mut last = good("s-1", "2026-11-28T05:00:10Z", 7);
    last.status.as_mut().unwrap().cluster_id = Some("a1".to_owned());
    let with = |now: Option<&str>, backups: Vec<EtcdBackup>| {
        let now = now.map(str::to_owned);
        created(&next(&Seen {
            schedule: &schedule,
            obstacle: None,
            cluster_id: now,
            backups,
            recorder: None,
            rehearsal: None,
            now: "2026-11-28T05:10:00Z".parse().unwrap(),
        }))
    };
    assert_eq!(with(Some("b2"), vec![last.clone()]).as_deref(), Some("s-of-b2"));
    assert_eq!(with(Some("a1"), vec![last.clone()]), None);
    assert_eq!(with(None, vec![last.clone()]), None);
    assert_eq!(with(Some("b2"), vec![last.clone(), backup("s-of-b2", json!({"phase": "Running"}))]), None);
    assert_eq!(with(Some("b2"), vec![last, failed("s-of-b2", "2026-11-28T05:09:00Z")]), None);
}

#[test]
fn the_jobs_of_each_backup_have_names_that_kubernetes_takes() {
    let mut schedule = schedule(json!({}), json!({"lastTime": "2026-11-28T05:00:00Z"}));
    schedule.metadata.name = Some("s".repeat(40));
    let mut last = good("s-1", "2026-11-28T05:00:10Z", 7);
    last.status.as_mut().unwrap().cluster_id = Some("a1".to_owned());
    for (now, cluster_id) in [("2026-11-28T05:10:00Z", "f687c7a9675b14b1"), ("2026-11-28T06:00:01Z", "a1")] {
        let decision = next(&Seen {
            schedule: &schedule,
            obstacle: None,
            cluster_id: Some(cluster_id.to_owned()),
            backups: vec![last.clone()],
            recorder: None,
            rehearsal: None,
            now: now.parse().unwrap(),
        });
        let name = created(&decision).unwrap();
        for job in [job::name_of_take(&name), job::name_of_delete(&name)] {
            assert!(job.len() <= 63, "{job}");
        }
    }
}

/// Its id has the time at which the resource was created, which is before that of the oldest backup.
#[test]
fn a_delayed_backup_keeps_its_resource() {
    let mut delayed = good("delayed", "2026-11-28T05:00:00Z", 9);
    delayed.status.as_mut().unwrap().id = Some("20261128T030000Z".to_owned());
    let backups = vec![good("other", "2026-11-28T04:00:00Z", 5), delayed];
    assert!(at(&schedule(json!({}), json!({})), "2026-11-28T04:59:00Z", backups).delete.is_empty());
}

#[test]
fn a_stuck_backup_starts_again_when_its_schedule_changes() {
    let condition = json!({"type": "Complete", "status": "Unknown", "reason": "HeldUp", "message": "", "lastTransitionTime": "2026-11-28T04:30:00Z"});
    let stuck = backup("s-1", json!({"phase": "Running", "conditions": [condition]}));
    let mut changed = schedule(json!({"retries": 1}), json!({"observedGeneration": 1}));
    for (generation, expected) in [(1, None), (2, Some("s-1".to_owned()))] {
        changed.metadata.generation = Some(generation);
        let decision = at(&changed, "2026-11-28T04:40:00Z", vec![stuck.clone()]);
        assert_eq!((created(&decision), decision.delete.first()), (expected.clone(), expected.as_ref()));
    }
}

#[test]
fn a_missing_secret_is_looked_for_again_within_seconds() {
    let (schedule, obstacle) = (&schedule(json!({}), json!({})), Some(("ReferenceMissing", String::new())));
    let now = "2026-11-28T04:40:00Z".parse().unwrap();
    let seen = Seen { schedule, obstacle, cluster_id: None, backups: Vec::new(), recorder: None, rehearsal: None, now };
    assert!(next(&seen).wait <= Duration::from_secs(5));
}
