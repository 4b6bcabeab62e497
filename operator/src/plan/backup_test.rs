#![allow(clippy::unwrap_used, reason = "a failed unwrap in a test is its report")]

use serde_json::json;

use super::*;
use crate::plan::readiness_test::kstatus;

fn backup(more: Value) -> EtcdBackup {
    let mut object = json!({
        "apiVersion": "quorate.io/v1alpha1", "kind": "EtcdBackup",
        "metadata": {"name": "b", "namespace": "ns", "uid": "4f3a9c1e-0000", "creationTimestamp": "2026-11-28T05:00:00Z"},
        "spec": {"clusterName": "a", "store": {"s3": {"bucket": "c"}}},
    });
    for (key, value) in more.as_object().unwrap() {
        object[key] = value.clone();
    }
    serde_json::from_value(object).unwrap()
}

fn decide(backup: &EtcdBackup, change: impl Fn(&mut Seen<'_>)) -> Decision {
    let mut seen = Seen {
        backup,
        obstacle: None,
        take: Outcome::Absent,
        delete: Outcome::Absent,
        is_ending: false,
        is_copy: false,
        now: "2026-11-28T05:00:10Z".parse().unwrap(),
    };
    change(&mut seen);
    next(&seen)
}

#[test]
fn a_backup_waits_runs_and_completes_with_the_report_of_its_pod() {
    let new = backup(json!({}));
    let waits = decide(&new, |seen| seen.obstacle = Some(("ClusterMissing", "there is no EtcdCluster a".to_owned())));
    assert_eq!((waits.act, waits.status.phase), (Act::Nothing, Some(Phase::Pending)));
    assert_eq!(waits.status.conditions[0].reason, "ClusterMissing");
    let begins = decide(&new, |_| {});
    assert_eq!((begins.act, begins.status.phase), (Act::Take, Some(Phase::Running)));
    assert_eq!(begins.status.id.as_deref(), Some("20261128T050000Z-4f3a9c1e"));
    let report = json!({"backup": {"revision": 7, "clusterId": "c1", "keys": 6, "databaseBytes": 20480, "storedBytes": 900,
        "sha256": "ab", "hash": {"hash": 5}, "finished": "2026-11-28T05:00:12Z"}});
    let running = backup(json!({"status": begins.status}));
    let done = decide(&running, |seen| seen.take = Outcome::Succeeded(Some(report.clone()))).status;
    assert_eq!((done.phase, done.revision, done.hash_kv), (Some(Phase::Completed), Some(7), Some(5)));
    assert_eq!((done.duration_seconds, done.stored_size.as_deref()), (Some(2), Some("900")));
    assert_eq!(done.location.as_deref(), Some("s3://c/ns/a/backups/20261128T050000Z-4f3a9c1e"));
    assert_eq!(done.conditions[0].status, "True");
    // Kubernetes deletes the Job later, which must not change the result.
    let again = decide(&backup(json!({"status": done})), |_| {});
    assert_eq!((again.act, again.status), (Act::Nothing, done));
}

#[test]
fn a_failure_is_reported_with_its_reason_and_not_tried_again() {
    let failure = Failure { reason: "StoreMissing".to_owned(), message: "no bucket c".to_owned(), tries: 2 };
    let failed = decide(&backup(json!({})), |seen| seen.take = Outcome::Failed(failure.clone())).status;
    assert_eq!((failed.phase, failed.conditions[0].reason.as_str()), (Some(Phase::Failed), "StoreMissing"));
    assert_eq!(decide(&backup(json!({"status": failed})), |_| {}).act, Act::Nothing);
}

#[test]
fn tools_wait_for_a_backup_and_see_that_it_failed() {
    let new = backup(json!({}));
    assert_eq!(kstatus(None, &decide(&new, |_| {}).status), "InProgress");
    let done = decide(&new, |seen| seen.take = Outcome::Succeeded(None)).status;
    let failed = decide(&new, |seen| seen.take = Outcome::Failed(Failure::default())).status;
    for (mut status, verdict) in [(done, "Current"), (failed, "Failed")] {
        assert_eq!(kstatus(None, &status), verdict);
        // An earlier release of the operator knew only the first condition. A user has changed the deletion policy since then.
        status.conditions.truncate(1);
        let mut changed = backup(json!({"status": status}));
        changed.metadata.generation = Some(2);
        assert_eq!(kstatus(Some(2), &decide(&changed, |_| {}).status), verdict);
    }
}

#[test]
fn the_data_of_a_backup_is_deleted_with_it_only_on_request() {
    let metadata = |finalizers: Value| {
        json!({"name": "b", "namespace": "ns", "uid": "4f3a9c1e-0000", "creationTimestamp": "2026-11-28T05:00:00Z",
            "deletionTimestamp": "2026-11-28T06:00:00Z", "finalizers": finalizers})
    };
    let spec = json!({"clusterName": "a", "store": {"s3": {"bucket": "c"}}, "deletionPolicy": "Delete"});
    assert_eq!(decide(&backup(json!({"spec": spec})), |_| {}).act, Act::Protect);
    let leaving = backup(json!({"spec": spec, "metadata": metadata(json!([FINALIZER])), "status": {"id": "x"}}));
    assert_eq!(decide(&leaving, |_| {}).act, Act::Delete);
    assert_eq!(decide(&leaving, |seen| seen.delete = Outcome::Running { failed: 0, trouble: None }).act, Act::Nothing);
    assert_eq!(decide(&leaving, |seen| seen.delete = Outcome::Succeeded(None)).act, Act::Release);
    assert_eq!(decide(&leaving, |seen| seen.is_ending = true).act, Act::Release);
    assert_eq!(decide(&leaving, |seen| seen.take = Outcome::Running { failed: 0, trouble: None }).act, Act::Stop);
    let just_begun = backup(json!({"spec": spec, "metadata": metadata(json!([FINALIZER]))}));
    assert_eq!(decide(&just_begun, |_| {}).act, Act::Release);
    let noted = decide(&just_begun, |seen| seen.take = Outcome::Running { failed: 0, trouble: None });
    assert_eq!((noted.act, noted.status.id.is_some()), (Act::Nothing, true));
    // A deletion that Kubernetes refuses again and again can be given up.
    let given_up = json!({"clusterName": "a", "store": {"s3": {"bucket": "c"}}, "deletionPolicy": "Retain"});
    let given_up = json!({"spec": given_up, "metadata": metadata(json!([FINALIZER])), "status": {"id": "x"}});
    assert_eq!(decide(&backup(given_up), |_| {}).act, Act::Release);
    let kept = backup(json!({"metadata": metadata(json!([])), "status": {"id": "x"}}));
    assert_eq!(decide(&kept, |_| {}).act, Act::Nothing);
}

#[test]
fn a_backup_that_fails_repeatedly_does_not_delay_others() {
    let after = |failed: i32, trouble: Option<&str>| {
        let trouble = trouble.map(str::to_owned);
        let status =
            decide(&backup(json!({})), |seen| seen.take = Outcome::Running { failed, trouble: trouble.clone() }).status;
        is_stuck(&backup(json!({"status": status})))
    };
    assert!(!after(0, None));
    assert!(after(1, Some("there is no bucket c")));
    assert!(after(0, Some("its image can't be pulled")));
}

#[test]
fn a_backup_with_a_refused_job_does_not_delay_others() {
    for (is_invalid, phase, reason) in [(true, Phase::Failed, JOB_REFUSED), (false, Phase::Pending, HELD_UP)] {
        let new =
            backup(json!({"metadata": {"name": "a", "uid": "another", "creationTimestamp": "2026-11-28T04:00:00Z"}}));
        let now = "2026-11-28T05:00:10Z".parse().unwrap();
        let (take, delete) = (Outcome::Absent, Outcome::Absent);
        let seen = Seen { backup: &new, obstacle: None, take, delete, is_ending: false, is_copy: false, now };
        let status = refused(&seen, is_invalid, "must be less than or equal to memory limit");
        assert_eq!((status.phase, status.conditions[0].reason.as_str()), (Some(phase), reason));
        assert!(status.message.as_ref().unwrap().ends_with("memory limit"));
        assert!(waits_for(&backup(json!({})), &new, now));
        let told = EtcdBackup { status: Some(status), ..new.clone() };
        assert!(!waits_for(&backup(json!({})), &told, now));
    }
}

#[test]
fn a_store_that_never_answers_holds_up_no_backup_that_goes_to_another() {
    let other = |bucket: &str, phase: &str| {
        backup(json!({
            "metadata": {"name": "a-hole", "uid": "another", "creationTimestamp": "2026-11-28T04:59:59Z"},
            "spec": {"clusterName": "a", "store": {"s3": {"bucket": bucket}}},
            "status": {"phase": phase, "started": "2026-11-28T05:00:00Z"},
        }))
    };
    let waits = |other: &EtcdBackup, now: &str| waits_for(&backup(json!({})), other, now.parse().unwrap());
    for phase in ["Running", "Pending"] {
        assert!(waits(&other("hole", phase), "2026-11-28T05:00:10Z"));
        assert!(!waits(&other("hole", phase), "2026-11-28T05:00:20Z"));
        assert!(waits(&other("c", phase), "2026-11-28T06:00:00Z"), "it would wait there too");
    }
    assert!(!waits(&other("c", "Completed"), "2026-11-28T05:00:10Z"));
}

#[test]
fn a_backup_from_a_backup_of_kubernetes_never_runs_again() {
    let now = Timestamp::UNIX_EPOCH;
    let phase = |backup: &EtcdBackup, saved: Value, schedule: Option<&EtcdBackupSchedule>| {
        restored(backup, serde_json::from_value(saved).unwrap(), schedule, now)
            .map(|status| (status.phase.unwrap(), status.id))
    };
    let (mut new, id) = (backup(json!({})), Some("x".to_owned()));
    assert_eq!(phase(&new, json!({"phase": "Completed", "id": "x"}), None), Some((Phase::Completed, id.clone())));
    assert_eq!(phase(&new, json!({"phase": "Running", "id": "x"}), None), Some((Phase::Failed, id)));
    assert_eq!(phase(&new, json!({"phase": "Pending"}), None), None);
    let spec = json!({"clusterName": "a", "schedule": "@daily", "store": {"s3": {"bucket": "c"}}});
    let schedule = serde_json::from_value(json!({"metadata": new.metadata, "spec": spec})).unwrap();
    for (name, expected) in
        [("s-20261127000000", Some((Phase::Failed, None))), ("s-20261128050000", None), ("s-gap-7", None)]
    {
        new.metadata.name = Some(name.to_owned());
        assert_eq!(phase(&new, Value::Null, Some(&schedule)), expected, "{name}");
    }
}

#[test]
fn a_copy_leaves_the_data_to_its_original() {
    let mut copy = backup(json!({"status": {"phase": "Completed", "id": "x"}}));
    copy.spec.deletion_policy = DeletionPolicy::Delete;
    copy.metadata.finalizers = Some(vec![FINALIZER.to_owned()]);
    copy.metadata.deletion_timestamp = Some(Time(Timestamp::UNIX_EPOCH));
    assert_eq!(decide(&copy, |_| {}).act, Act::Delete);
    assert_eq!(decide(&copy, |seen| seen.is_copy = true).act, Act::Release);
    assert!(json!(job::delete(&copy, "image")).to_string().contains("\"--id=x\""));
}

#[test]
fn a_backup_whose_data_was_pruned_is_recognised_and_not_ready() {
    let take = Outcome::Succeeded(Some(json!({"prunedIds": ["x"]})));
    let is_pruned = |id: Value| has_pruned(&backup(json!({})), &take, &backup(json!({"status": {"id": id}})));
    assert!(is_pruned(json!("x")) && !is_pruned(json!("y")) && !is_pruned(Value::Null));
    let status = pruned(&backup(json!({"status": {"phase": "Completed", "id": "x"}})), Timestamp::UNIX_EPOCH);
    assert_eq!((status.phase, status.conditions[0].reason.as_str()), (Some(Phase::Failed), "Pruned"));
}

#[test]
fn long_names_fit_the_labels_of_the_job() {
    let mut long = backup(json!({}));
    long.metadata.name = Some("b".repeat(77));
    let metadata = job::delete(&long, "image").metadata;
    assert!(metadata.labels.unwrap().into_values().chain(metadata.name).all(|text| text.len() <= 63));
    assert_ne!(job::name_of_take(&"b".repeat(77)), job::name_of_take(&"b".repeat(78)));
}
