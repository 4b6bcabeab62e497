#![allow(clippy::unwrap_used, reason = "a failed unwrap in a test is its report")]

use serde_json::{Value, json};

use super::*;
use crate::desired::origin::{self, Source};
use crate::plan::readiness_test::kstatus;

fn restore_with(spec: Value, status: Value) -> EtcdRestore {
    let mut spec = spec;
    spec["clusterName"] = json!("a");
    spec["origin"] = json!({"backupName": "b"});
    let object = json!({"apiVersion": "quorate.io/v1alpha1", "kind": "EtcdRestore", "metadata": {"name": "r"}, "spec": spec, "status": status});
    serde_json::from_value(object).unwrap()
}

fn cluster(spec: Value, status: Value) -> EtcdCluster {
    let object = json!({"apiVersion": "quorate.io/v1alpha1", "kind": "EtcdCluster", "metadata": {"name": "a"}, "spec": spec, "status": status});
    serde_json::from_value(object).unwrap()
}

fn decide(restore: &EtcdRestore, cluster: Option<&EtcdCluster>, change: impl Fn(&mut Seen<'_>)) -> Decision {
    let now = "2026-11-28T05:00:10Z".parse().unwrap();
    let mut seen = Seen {
        restore,
        cluster,
        other: None,
        missing: None,
        source: Some("noted".to_owned()),
        fetch: Outcome::Absent,
        copy: Copy::Held,
        retired: 0,
        ending: Vec::new(),
        unused: Vec::new(),
        now,
    };
    change(&mut seen);
    next(&seen)
}

#[test]
fn a_refused_job_is_reported_and_an_invalid_one_is_not_tried_again() {
    let (restore, now) = (restore_with(json!({}), json!({})), "2026-11-28T05:00:10Z".parse().unwrap());
    let (fetch, copy) = (Outcome::Absent, Copy::Missing);
    let (ending, unused) = (Vec::new(), Vec::new());
    let (cluster, other, missing, source) = (None, None, None, None);
    let seen =
        Seen { restore: &restore, cluster, other, missing, source, fetch, copy, retired: 0, ending, unused, now };
    for (is_invalid, phase) in [(true, Phase::Failed), (false, Phase::Pending)] {
        let status = refused(&seen, is_invalid, "must be no more than 63 characters");
        assert_eq!((status.phase, status.conditions[0].reason.as_str()), (Some(phase), "JobRefused"));
        assert!(status.message.unwrap().ends_with("63 characters"));
    }
}

#[test]
fn a_restore_needs_a_confirmation_and_a_complete_backup() {
    let running = cluster(json!({}), json!({"clusterId": "c1", "phase": "Running"}));
    let reason = |decision: &Decision| decision.status.conditions[0].reason.clone();
    for (given, wanted) in [(json!({}), "set spec.confirm to \"c1\":"), (json!({"confirm": "c2"}), "(it says \"c2\")")]
    {
        let waits = decide(&restore_with(given, json!({})), Some(&running), |_| {});
        assert_eq!((reason(&waits).as_str(), waits.fetch), ("ConfirmationMissing", Fetch::Leave));
        assert!(waits.status.message.unwrap().contains(wanted));
    }
    let given = restore_with(json!({"confirm": "c1"}), json!({}));
    assert_eq!(reason(&decide(&given, None, |_| {})), "ClusterMissing");
    assert_eq!(reason(&decide(&given, Some(&running), |seen| seen.other = Some("x".to_owned()))), "WaitingForAnother");
    let waits = decide(&given, Some(&running), |seen| seen.missing = Some(Lack::until_made("no Secret".to_owned())));
    assert_eq!((waits.status.phase, reason(&waits).as_str()), (Some(Phase::Pending), "BackupMissing"));
    let paused = cluster(json!({"paused": true}), json!({"clusterId": "c1"}));
    assert_eq!(reason(&decide(&given, Some(&paused), |_| {})), "ClusterPaused");
    assert_eq!(decide(&given, Some(&running), |_| {}).fetch, Fetch::Begin);
    let report = json!({"restored": {"revision": 7}});
    let fetched = decide(&given, Some(&running), |seen| seen.fetch = Outcome::Succeeded(Some(report.clone())));
    assert_eq!((fetched.status.phase, fetched.status.restored.unwrap().revision), (Some(Phase::Restoring), 7));
    let bad = Failure { reason: "BackupDamaged".to_owned(), message: "part 3".to_owned(), tries: 1 };
    let failed = decide(&given, Some(&running), |seen| seen.fetch = Outcome::Failed(bad.clone()));
    assert_eq!((failed.status.phase, reason(&failed).as_str()), (Some(Phase::Failed), "BackupDamaged"));
    assert!(failed.status.message.unwrap().contains("part 3; an EtcdRestore can't be changed: make another one"));
}

#[test]
fn a_restore_is_complete_when_the_new_cluster_runs_and_the_old_members_are_deleted() {
    let given = restore_with(json!({"confirm": "c1"}), json!({"phase": "Restoring"}));
    let phase = |cluster: &EtcdCluster, retired: usize| {
        decide(&given, Some(cluster), |seen| seen.retired = retired).status.phase
    };
    let old = cluster(json!({}), json!({"clusterId": "c1", "phase": "Running"}));
    assert_eq!(phase(&old, 0), Some(Phase::Restoring));
    let growing = cluster(json!({}), json!({"clusterId": "c2", "phase": "Changing"}));
    assert_eq!(phase(&growing, 3), Some(Phase::Restoring));
    let new = cluster(json!({}), json!({"clusterId": "c2", "phase": "Running"}));
    assert_eq!((phase(&new, 1), phase(&new, 0)), (Some(Phase::Restoring), Some(Phase::Completed)));
}

#[test]
fn tools_wait_for_a_restore_and_see_that_it_failed() {
    let running = cluster(json!({}), json!({"clusterId": "c2", "phase": "Running"}));
    let verdict = |restore: &EtcdRestore, cluster: Option<&EtcdCluster>| {
        kstatus(restore.metadata.generation, &decide(restore, cluster, |_| {}).status)
    };
    assert_eq!(verdict(&restore_with(json!({}), json!({})), Some(&running)), "InProgress");
    let given = restore_with(json!({"confirm": "c1"}), json!({"phase": "Restoring"}));
    assert_eq!((verdict(&given, Some(&running)), verdict(&given, None)), ("Current", "Failed"));
    // A user has changed a field since the restore ended.
    let mut ended = restore_with(json!({"confirm": "c1"}), json!({"phase": "Completed", "observedGeneration": 1}));
    ended.metadata.generation = Some(2);
    assert_eq!(verdict(&ended, Some(&running)), "Current");
}

#[test]
fn data_that_can_not_be_kept_is_not_replaced_without_consent() {
    let memory = cluster(json!({"storage": {"medium": "Memory"}}), json!({"clusterId": "c1"}));
    let kept = decide(&restore_with(json!({"confirm": "c1"}), json!({})), Some(&memory), |_| {});
    assert_eq!(kept.status.phase, Some(Phase::Failed));
    assert!(kept.status.message.unwrap().contains("spec.oldVolumes"));
    let agreed = restore_with(json!({"confirm": "c1", "oldVolumes": "Delete"}), json!({}));
    assert_eq!(decide(&agreed, Some(&memory), |_| {}).fetch, Fetch::Begin);
}

#[test]
fn a_failed_or_missing_backup_fails_the_restore_with_a_remedy() {
    let running = cluster(json!({}), json!({"clusterId": "c1", "phase": "Running"}));
    let origin = serde_json::from_value(json!({"backupName": "b"})).unwrap();
    let lack = |backup: Option<Value>| {
        let backup = backup.map(|status| {
            let object = json!({"apiVersion": "quorate.io/v1alpha1", "kind": "EtcdBackup", "metadata": {"name": "b"},
                "spec": {"clusterName": "a", "store": {"s3": {"bucket": "c"}}}, "status": status});
            serde_json::from_value(object).unwrap()
        });
        Source::of(&origin, &running, backup.as_ref()).unwrap_err()
    };
    let phase_after = |seconds: i64, lack: Lack| {
        let mut given = restore_with(json!({"confirm": "c1"}), json!({}));
        let now: Timestamp = "2026-11-28T05:00:10Z".parse().unwrap();
        given.metadata.creation_timestamp = Some(Time(now - jiff::SignedDuration::from_secs(seconds)));
        let decision = decide(&given, Some(&running), |seen| seen.missing = Some(lack.clone()));
        let message = decision.status.message.unwrap();
        assert_eq!(message.contains("make another EtcdRestore"), decision.status.phase == Some(Phase::Failed));
        decision.status.phase.unwrap()
    };
    assert_eq!(phase_after(0, lack(Some(json!({"phase": "Failed"})))), Phase::Failed);
    assert_eq!(phase_after(900, lack(Some(json!({"phase": "Running"})))), Phase::Pending);
    // The EtcdBackup may be created shortly after the EtcdRestore.
    assert_eq!(phase_after(5, lack(None)), Phase::Pending);
    assert_eq!(phase_after(60, lack(None)), Phase::Failed);
}

#[test]
fn a_restore_needs_the_backups_resource_only_until_the_fetch_begins() {
    let running = cluster(json!({}), json!({"clusterId": "c1", "phase": "Running"}));
    let begun = decide(&restore_with(json!({"confirm": "c1"}), json!({})), Some(&running), |_| {});
    assert_eq!((begun.fetch, begun.status.source.as_deref()), (Fetch::Begin, Some("noted")));
    let later = restore_with(json!({"confirm": "c1"}), json!({"phase": "Checking", "source": "noted"}));
    for (fetch, phase) in
        [(Outcome::Running { failed: 0, trouble: None }, Phase::Checking), (Outcome::Succeeded(None), Phase::Restoring)]
    {
        let decision = decide(&later, Some(&running), |seen| {
            seen.fetch = fetch.clone();
            (seen.missing, seen.source) = (Some(Lack::misspelt("there is no EtcdBackup b".to_owned())), None);
        });
        assert_eq!((decision.status.phase, decision.status.source.as_deref()), (Some(phase), Some("noted")));
    }
    let object = json!({"apiVersion": "quorate.io/v1alpha1", "kind": "EtcdBackup", "metadata": {"name": "b", "uid": "u"},
        "spec": {"clusterName": "other", "store": {"s3": {"bucket": "c"}}},
        "status": {"phase": "Completed", "id": "i", "finished": "2026-11-28T05:00:10Z", "keys": 5}});
    let backup: crate::crd::EtcdBackup = serde_json::from_value(object).unwrap();
    let given = restore_with(json!({}), json!({"source": origin::noted(&backup).unwrap()}));
    let of = |backup: &crate::crd::EtcdBackup| Source::of(&given.spec.origin, &running, Some(backup)).unwrap();
    assert_eq!(of(&origin::recalled(&given).unwrap()), of(&backup));
}

#[test]
fn a_misspelt_cluster_fails_the_restore_after_a_minute() {
    let now: Timestamp = "2026-11-28T05:00:10Z".parse().unwrap();
    for (seconds, phase) in [(5, Phase::Pending), (60, Phase::Failed)] {
        let mut given = restore_with(json!({"confirm": "c1"}), json!({}));
        given.metadata.creation_timestamp = Some(Time(now - jiff::SignedDuration::from_secs(seconds)));
        let status = decide(&given, None, |_| {}).status;
        assert_eq!((status.phase, status.message.unwrap().contains("there is no EtcdCluster a")), (Some(phase), true));
    }
}

#[test]
fn the_data_is_fetched_again_when_the_claim_for_it_was_deleted_and_the_old_members_serve_until_then() {
    let running = cluster(json!({}), json!({"clusterId": "c1", "phase": "Running"}));
    let new = cluster(json!({}), json!({"clusterId": "c2", "phase": "Changing"}));
    let checking = restore_with(json!({"confirm": "c1"}), json!({"phase": "Checking"}));
    let restoring = restore_with(json!({"confirm": "c1"}), json!({"phase": "Restoring"}));
    let lost = |restore: &EtcdRestore, cluster: &EtcdCluster, copy: Copy, fetch: Outcome| {
        let decision = decide(restore, Some(cluster), |seen| (seen.copy, seen.fetch) = (copy, fetch.clone()));
        (decision.status.phase.unwrap(), decision.fetch)
    };
    let fetched = Outcome::Succeeded(None);
    for copy in [Copy::Missing, Copy::Ending] {
        assert_eq!(lost(&checking, &running, copy, fetched.clone()), (Phase::Checking, Fetch::Discard));
        assert_eq!(lost(&restoring, &running, copy, fetched.clone()), (Phase::Checking, Fetch::Discard));
        assert_eq!(
            lost(&restoring, &new, copy, fetched.clone()),
            (Phase::Restoring, Fetch::Discard),
            "clients write to it, and nothing holds its claim but its pod"
        );
    }
    assert_eq!(lost(&checking, &running, Copy::Ending, Outcome::Absent), (Phase::Checking, Fetch::Leave));
    assert_eq!(lost(&checking, &running, Copy::Missing, Outcome::Absent), (Phase::Checking, Fetch::Begin));
}

#[test]
fn members_with_deleted_claims_are_replaced_before_a_restore_that_keeps_old_volumes() {
    let running = cluster(json!({}), json!({"clusterId": "c1", "phase": "Running"}));
    for (before, policy, after) in [
        ("Checking", "Retain", Phase::Checking),
        ("Restoring", "Retain", Phase::Checking),
        ("Checking", "Delete", Phase::Restoring),
        ("Restoring", "Delete", Phase::Restoring),
    ] {
        let given = restore_with(json!({"confirm": "c1", "oldVolumes": policy}), json!({"phase": before}));
        let decision = decide(&given, Some(&running), |seen| {
            seen.fetch = Outcome::Succeeded(None);
            seen.ending = vec!["data-a-1".to_owned()];
        });
        assert_eq!((decision.status.phase, decision.fetch), (Some(after), Fetch::Leave), "{before} {policy}");
    }
}

#[test]
fn a_completed_restore_names_the_kept_volumes() {
    let given = restore_with(json!({"confirm": "c1"}), json!({"phase": "Restoring"}));
    let new = cluster(json!({}), json!({"clusterId": "c2", "phase": "Running"}));
    let message = |unused: &[&str]| {
        let unused: Vec<String> = unused.iter().map(|name| (*name).to_owned()).collect();
        decide(&given, Some(&new), |seen| seen.unused.clone_from(&unused)).status.message.unwrap()
    };
    assert!(message(&["data-a-1"]).ends_with("are kept: data-a-1"));
    assert!(message(&[]).contains("no volume of the old members is left"));
}

#[test]
fn a_restore_from_a_backup_of_kubernetes_never_runs_again() {
    let phase = |own: Value, saved: Value| {
        let restore = restore_with(json!({"confirm": "c1"}), own);
        result(&restore, serde_json::from_value(saved).unwrap(), Timestamp::UNIX_EPOCH)?.phase
    };
    assert_eq!(phase(json!({}), json!({"phase": "Completed"})), Some(Phase::Completed));
    assert_eq!(phase(json!({}), json!({"phase": "Restoring"})), Some(Phase::Failed));
    assert_eq!(phase(json!({}), json!({"phase": "Pending"})), None);
    assert_eq!(phase(json!({"phase": "Restoring"}), Value::Null), None);
}
