//! Plans the next action for an `EtcdBackup`. [`schedule`] plans for an `EtcdBackupSchedule`, and [`drill`] for its
//! restore drills.

pub mod auto_bootstrap;
pub mod drill;
pub mod recovery_point;
pub mod schedule;

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt;
use quorate_backup_report::Report;
use serde::Deserialize;

use super::readiness::{self, Readiness};
use crate::crd::backup::{COMPLETE, Catalogue, DELETED, DeletionPolicy, Phase};
use crate::crd::v1alpha1::{EtcdBackup, EtcdBackupSchedule, EtcdBackupStatus};
use crate::desired::backup::{job, worker};
use crate::desired::quantity;
use crate::observe::job::{Failure, JobOutcome};

/// Condition reason for a backup that is retrying, or whose pod can't run. Other backups don't wait for it.
const HELD_UP: &str = "HeldUp";

/// Maximum time that a backup waits for another backup to a different store.
const OTHER_STORE_WAIT: SignedDuration = SignedDuration::from_secs(15);

/// Tolerated clock skew between the operator and the API server.
const MAX_CLOCK_SKEW: SignedDuration = SignedDuration::from_secs(10);

/// Condition reason: the store or encryption settings reference a missing object.
pub const REFERENCE_MISSING: &str = "ReferenceMissing";

/// Condition reason: the API server rejects the Job as invalid.
pub const JOB_REFUSED: &str = "JobRefused";

/// Finalizer that keeps the resource until its data is deleted from the store.
pub const FINALIZER: &str = "quorate.io/backup-data";

/// Observed state of an EtcdBackup and its Jobs.
pub struct ObservedBackup<'a> {
    pub backup: &'a EtcdBackup,
    /// Why the backup can't start: a condition reason and a message.
    pub blocker: Option<(&'static str, String)>,
    pub backup_job: JobOutcome,
    pub delete_job: JobOutcome,
    /// No Job can be created in a terminating namespace.
    pub is_namespace_terminating: bool,
    /// Whether a tool such as Velero recreated this EtcdBackup while the original resource may still exist. Both refer
    /// to the same stored data, so deleting the copy must not delete that data.
    pub is_copy: bool,
    pub now: Timestamp,
}

impl<'a> ObservedBackup<'a> {
    pub fn without_jobs(backup: &'a EtcdBackup, now: Timestamp) -> Self {
        let (backup_job, delete_job) = (JobOutcome::Absent, JobOutcome::Absent);
        Self { backup, blocker: None, backup_job, delete_job, is_namespace_terminating: false, is_copy: false, now }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupAction {
    Nothing,
    AddFinalizer,
    RemoveFinalizer,
    StartBackup,
    DeleteData,
    /// Deletes the Job that takes the backup.
    CancelBackup,
}

pub struct BackupDecision {
    pub action: BackupAction,
    pub status: EtcdBackupStatus,
}

pub fn next(observed: &ObservedBackup<'_>) -> BackupDecision {
    let backup = observed.backup;
    let status = backup.status.clone().unwrap_or_default();
    let is_protected = backup.finalizers().iter().any(|finalizer| finalizer == FINALIZER);
    if backup.metadata.deletion_timestamp.is_some() {
        return finalize(observed, status, is_protected);
    }
    let wants_protection = backup.spec.deletion_policy == DeletionPolicy::Delete;
    if is_protected != wants_protection {
        let action = if wants_protection { BackupAction::AddFinalizer } else { BackupAction::RemoveFinalizer };
        return BackupDecision { action, status };
    }
    if let Some(phase @ (Phase::Completed | Phase::Failed)) = status.phase {
        return keep_result(observed, status, phase);
    }
    match (&observed.backup_job, &observed.blocker) {
        (JobOutcome::Absent, Some((reason, message))) => {
            set_phase(observed, status, Phase::Pending, reason, message.clone())
        }
        (JobOutcome::Absent, None) => {
            let message = "its pod is being created".to_owned();
            let mut decision = set_phase(observed, status, Phase::Running, "Running", message);
            decision.action = BackupAction::StartBackup;
            decision.status.id = Some(job::id(backup));
            decision.status.started.get_or_insert(Time(observed.now));
            decision
        }
        (JobOutcome::Running { failed, problem }, _) => {
            let message = match (failed, problem) {
                (0, None) => "a snapshot is taken, copied to the store and verified".to_owned(),
                (0, Some(problem)) => format!("its pod waits: {problem}"),
                (failed, Some(problem)) => format!("trying again, failed attempts: {failed} ({problem})"),
                (failed, None) => format!("trying again, failed attempts: {failed}"),
            };
            let is_blocked = *failed > 0 || problem.is_some();
            let reason = if is_blocked { HELD_UP } else { "Running" };
            let mut decision = set_phase(observed, status, Phase::Running, reason, message);
            decision.status.failed_tries = *failed;
            decision
        }
        (JobOutcome::Succeeded(_), _) => complete(observed, status),
        (JobOutcome::Failed(Failure { reason, message, tries }), _) => {
            let mut decision = set_phase(observed, status, Phase::Failed, reason, message.clone());
            decision.status.failed_tries = *tries;
            decision
        }
    }
}

/// Returns the status for an EtcdBackup resource that a tool such as Velero has recreated, or `None` if the backup is
/// new or never started. `saved` is the status of the original resource.
///
/// A recreated EtcdBackup must not run again. It would back up today's data, and the retention policy would then prune
/// the older backups.
pub fn restored(
    backup: &EtcdBackup,
    saved: Option<EtcdBackupStatus>,
    schedule: Option<&EtcdBackupSchedule>,
    now: Timestamp,
) -> Option<EtcdBackupStatus> {
    if !matches!(backup.status.as_ref().and_then(|status| status.phase), None | Some(Phase::Pending)) {
        return None;
    }
    let observed = ObservedBackup::without_jobs(backup, now);
    let saved = saved.unwrap_or_default();
    let message = match saved.phase {
        Some(phase @ (Phase::Completed | Phase::Failed)) => return Some(keep_result(&observed, saved, phase).status),
        Some(Phase::Running) => {
            "create another EtcdBackup: this one was restored from a Kubernetes backup while it ran"
        }
        _ if predates_resources(backup, schedule?) => {
            "use `quorate-backup list` to find the data: this EtcdBackup was restored without its saved state, and \
             doesn't run again"
        }
        _ => return None,
    };
    Some(set_phase(&observed, saved, Phase::Failed, "ResultUnknown", message.to_owned()).status)
}

/// Detects a scheduled EtcdBackup that a tool such as Velero has recreated. The backup's name ends with the time at
/// which it was due. If both the EtcdBackup and its schedule were created after that time, they must be restored
/// copies.
fn predates_resources(backup: &EtcdBackup, schedule: &EtcdBackupSchedule) -> bool {
    let due = backup.name_any().rsplit('-').next().and_then(|due| parse_utc("%Y%m%d%H%M%S", due));
    let created = backup.creation_timestamp().min(schedule.creation_timestamp());
    due.zip(created).is_some_and(|(due, created)| created.0.duration_since(due) > MAX_CLOCK_SKEW)
}

/// Returns the time at which the backup with this id was created.
pub fn time_of(id: &str) -> Option<Timestamp> {
    parse_utc("%Y%m%dT%H%M%SZ", id.split('-').next()?)
}

fn parse_utc(format: &str, text: &str) -> Option<Timestamp> {
    TimeZone::UTC.to_timestamp(DateTime::strptime(format, text).ok()?).ok()
}

/// Returns whether the Job of `backup` has deleted the data of `other`.
pub fn has_pruned(backup: &EtcdBackup, backup_job: &JobOutcome, other: &EtcdBackup) -> bool {
    let Some(Ok(report)) = report(backup_job) else { return false };
    let id = other.status.as_ref().and_then(|status| status.id.as_ref());
    other.spec.store == backup.spec.store && id.is_some_and(|id| report.pruned_ids.contains(id))
}

/// Returns the status of a backup that a schedule's retention policy has pruned.
pub fn pruned(backup: &EtcdBackup, now: Timestamp) -> EtcdBackupStatus {
    let message = "the retention of a schedule with the same store and prefix has deleted the data".to_owned();
    set_phase(
        &ObservedBackup::without_jobs(backup, now),
        backup.status.clone().unwrap_or_default(),
        Phase::Failed,
        "Pruned",
        message,
    )
    .status
}

/// Returns why the data of a deleted EtcdBackup stays in the store despite `deletionPolicy: Delete`.
pub fn undeleted_data_warning(observed: &ObservedBackup<'_>) -> Option<String> {
    let id = observed.backup.status.as_ref()?.id.as_ref()?;
    let why = match &observed.delete_job {
        _ if observed.backup.spec.deletion_policy == DeletionPolicy::Retain => return None,
        _ if observed.is_copy => "this EtcdBackup was restored, and its original may still exist",
        JobOutcome::Failed(failure) => &failure.message,
        _ => return None,
    };
    Some(format!("the data of backup {id} stays in its store ({why}); `quorate-backup delete` deletes it"))
}

/// Keeps the result of a finished backup, but updates `observedGeneration`, because some spec fields are mutable.
fn keep_result(observed: &ObservedBackup<'_>, status: EtcdBackupStatus, phase: Phase) -> BackupDecision {
    let complete = status.conditions.iter().find(|condition| condition.type_ == COMPLETE);
    let reason = complete.map_or_else(|| format!("{phase:?}"), |complete| complete.reason.clone());
    let message = status.message.clone().unwrap_or_default();
    set_phase(observed, status, phase, &reason, message)
}

/// Returns the status of a backup whose Job the API server has rejected. Retrying can't fix an invalid Job, so that
/// fails the backup.
pub fn refused(observed: &ObservedBackup<'_>, is_invalid: bool, error: &str) -> EtcdBackupStatus {
    let before = observed.backup.status.clone().unwrap_or_default();
    let (phase, reason) = if is_invalid { (Phase::Failed, JOB_REFUSED) } else { (Phase::Pending, HELD_UP) };
    set_phase(observed, before, phase, reason, format!("Kubernetes refuses its Job: {error}")).status
}

/// Returns the status of a terminating EtcdBackup whose deletion Job the API server has rejected.
pub fn deletion_blocked(observed: &ObservedBackup<'_>, error: &str) -> EtcdBackupStatus {
    let mut status = observed.backup.status.clone().unwrap_or_default();
    let message = format!(
        "Kubernetes refuses the Job that deletes the data from the store: {error}. The operator tries again; if \
         spec.deletionPolicy becomes Retain, this resource is deleted at once, and the data stays"
    );
    let generation = observed.backup.metadata.generation;
    let held =
        readiness::condition(&status.conditions, DELETED, ("False", HELD_UP, &message), generation, observed.now);
    status.conditions.retain(|condition| condition.type_ != DELETED);
    status.conditions.push(held);
    status.observed_generation = generation;
    status.message = Some(message);
    status
}

/// Returns whether the backup can't continue until the user creates or fixes something. Other backups don't wait for
/// it.
pub fn is_stuck(backup: &EtcdBackup) -> bool {
    let conditions = backup.status.as_ref().map(|status| status.conditions.as_slice()).unwrap_or_default();
    conditions.iter().any(|condition| matches!(condition.reason.as_str(), HELD_UP | REFERENCE_MISSING))
}

/// Returns whether `backup` must wait for `other`, an earlier backup of the same cluster. Backups run one at a time,
/// because each reads a member's whole database.
///
/// If the two use different stores, the wait is limited to `OTHER_STORE_WAIT`, so that one hung store doesn't block all
/// backups.
pub fn waits_for(backup: &EtcdBackup, other: &EtcdBackup, now: Timestamp) -> bool {
    let status = other.status.clone().unwrap_or_default();
    let created_at = |backup: &EtcdBackup| backup.metadata.creation_timestamp.as_ref().map(|time| time.0);
    let age = |backup: &EtcdBackup| (created_at(backup), backup.name_any());
    let (is_first, since) = match status.phase {
        None | Some(Phase::Pending) => (age(other) < age(backup), created_at(other)),
        Some(Phase::Running) => (true, status.started.map(|started| started.0)),
        Some(Phase::Completed | Phase::Failed) => return false,
    };
    let is_slow = since.is_some_and(|since| now.duration_since(since) > OTHER_STORE_WAIT);
    is_first
        && (!is_slow || other.spec.store == backup.spec.store)
        && other.uid() != backup.uid()
        && other.metadata.deletion_timestamp.is_none()
        && !is_stuck(other)
}

/// Finalizes a deleted EtcdBackup: first deletes its data from the store, if the policy requires that and it is
/// possible.
fn finalize(observed: &ObservedBackup<'_>, status: EtcdBackupStatus, is_protected: bool) -> BackupDecision {
    if is_protected && observed.backup.spec.deletion_policy == DeletionPolicy::Retain {
        return BackupDecision { action: BackupAction::RemoveFinalizer, status };
    }
    if is_protected && status.id.is_none() && observed.backup_job != JobOutcome::Absent {
        // Record the backup id in the status while the Job still exists. Deleting the data requires that id.
        let status = EtcdBackupStatus { id: Some(job::id(observed.backup)), ..status };
        return BackupDecision { action: BackupAction::Nothing, status };
    }
    let has_data = status.id.is_some();
    let action = match &observed.delete_job {
        _ if !is_protected => BackupAction::Nothing,
        _ if observed.is_namespace_terminating || observed.is_copy || !has_data => BackupAction::RemoveFinalizer,
        // Stop the backup Job first, or it could upload more data after the deletion.
        _ if matches!(observed.backup_job, JobOutcome::Running { .. }) => BackupAction::CancelBackup,
        JobOutcome::Absent => BackupAction::DeleteData,
        JobOutcome::Running { .. } => BackupAction::Nothing,
        // A failed deletion doesn't block the finalizer. An event reports the failure, and a schedule's next pruning
        // can still delete the data.
        JobOutcome::Succeeded(_) | JobOutcome::Failed(_) => BackupAction::RemoveFinalizer,
    };
    BackupDecision { action, status }
}

fn complete(observed: &ObservedBackup<'_>, mut status: EtcdBackupStatus) -> BackupDecision {
    let spec = &observed.backup.spec;
    let namespace = observed.backup.namespace().unwrap_or_default();
    let id = job::id(observed.backup);
    status.location = Some(worker::location(&spec.store, &namespace, &spec.cluster_name, &id));
    let (backup, report) = match report(&observed.backup_job).map(|report| report.map(|one| (one.backup.clone(), one)))
    {
        Some(Ok((Some(backup), report))) => (backup, report),
        unusable => {
            let why = match unusable {
                None => "its pod was deleted before the operator could read the details".to_owned(),
                Some(Err(error)) => format!("the operator can't decode its report: {error}"),
                Some(Ok(_)) => "its report describes no backup".to_owned(),
            };
            let message = format!("the Job has completed, but {why}");
            status.finished = Some(Time(observed.now));
            return set_phase(observed, status, Phase::Completed, "Completed", message);
        }
    };
    let Report { catalogue, warning, prune_message, pruned_ids, live_timelines, .. } = report;
    let size = |bytes: u64| quantity::format_bytes(bytes.try_into().unwrap_or(i64::MAX));
    status.revision = Some(backup.revision);
    status.keys = backup.keys.try_into().ok();
    status.cluster_id = Some(backup.cluster_id);
    status.sha256 = Some(backup.sha256);
    status.hash_kv = Some(backup.hash.hash.into());
    status.hash_compact_revision = Some(backup.hash.compact_revision);
    status.database_size = Some(size(backup.database_bytes));
    status.stored_size = Some(size(backup.stored_bytes));
    status.catalogue = catalogue.map(|summary| Catalogue {
        count: summary.count.try_into().unwrap_or(i64::MAX),
        oldest: summary.oldest,
        stored_size: size(summary.stored_bytes),
        pruned: pruned_ids,
        live_timelines: live_timelines.and_then(|count| count.try_into().ok()),
    });
    status.finished = Some(Time(backup.finished));
    status.duration_seconds = status.started.as_ref().map(|at| backup.finished.duration_since(at.0).as_secs().max(0));
    let problem = prune_message.map(|why| format!("; old backups could not be deleted: {why}")).unwrap_or_default();
    let warning = warning.map(|warning| format!("; {warning}")).unwrap_or_default();
    let message =
        format!("all data up to revision {} is in the store, and was read back{warning}{problem}", backup.revision);
    set_phase(observed, status, Phase::Completed, "Completed", message)
}

fn report(backup_job: &JobOutcome) -> Option<serde_json::Result<Report>> {
    let JobOutcome::Succeeded(Some(report)) = backup_job else { return None };
    Some(Report::deserialize(report))
}

fn set_phase(
    observed: &ObservedBackup<'_>,
    mut status: EtcdBackupStatus,
    phase: Phase,
    reason: &str,
    message: String,
) -> BackupDecision {
    let readiness = match phase {
        Phase::Completed => Readiness::Ready,
        Phase::Failed => Readiness::Stalled,
        Phase::Pending | Phase::Running => Readiness::InProgress,
    };
    let (before, generation) = (std::mem::take(&mut status.conditions), observed.backup.metadata.generation);
    status.conditions =
        readiness::one_shot_conditions(&before, COMPLETE, readiness, (reason, &message), generation, observed.now);
    status.observed_generation = generation;
    status.phase = Some(phase);
    status.message = Some(message);
    BackupDecision { action: BackupAction::Nothing, status }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::plan::readiness::tests::kstatus;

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

    fn decide(backup: &EtcdBackup, change: impl Fn(&mut ObservedBackup<'_>)) -> BackupDecision {
        let mut observed = ObservedBackup {
            backup,
            blocker: None,
            backup_job: JobOutcome::Absent,
            delete_job: JobOutcome::Absent,
            is_namespace_terminating: false,
            is_copy: false,
            now: "2026-11-28T05:00:10Z".parse().unwrap(),
        };
        change(&mut observed);
        next(&observed)
    }

    #[test]
    fn backup_goes_from_pending_to_completed_with_job_report() {
        let new = backup(json!({}));
        let waits = decide(&new, |observed| {
            observed.blocker = Some(("ClusterMissing", "there is no EtcdCluster a".to_owned()))
        });
        assert_eq!((waits.action, waits.status.phase), (BackupAction::Nothing, Some(Phase::Pending)));
        assert_eq!(waits.status.conditions[0].reason, "ClusterMissing");
        let started = decide(&new, |_| {});
        assert_eq!((started.action, started.status.phase), (BackupAction::StartBackup, Some(Phase::Running)));
        assert_eq!(started.status.id.as_deref(), Some("20261128T050000Z-4f3a9c1e"));
        let time = "2026-11-28T05:00:12Z";
        let report = json!({"backup": {"id": "b", "clusterId": "c1", "revision": 7, "compactRevision": -1, "keys": 6,
            "databaseBytes": 20480, "storedBytes": 900, "sha256": "ab", "etcdVersion": "3.7.3", "started": time,
            "taken": time, "finished": time, "hash": {"hash": 5, "revision": 7, "compactRevision": -1}},
            "warning": "not compared"});
        let running = backup(json!({"status": started.status}));
        let completed =
            decide(&running, |observed| observed.backup_job = JobOutcome::Succeeded(Some(report.clone()))).status;
        assert_eq!(
            (completed.phase, completed.revision, completed.hash_kv),
            (Some(Phase::Completed), Some(7), Some(5))
        );
        assert_eq!((completed.duration_seconds, completed.stored_size.as_deref()), (Some(2), Some("900")));
        assert_eq!(completed.location.as_deref(), Some("s3://c/ns/a/backups/20261128T050000Z-4f3a9c1e"));
        assert_eq!(completed.conditions[0].status, "True");
        assert!(completed.message.as_ref().unwrap().ends_with("; not compared"));
        // Kubernetes deletes the Job later, which must not change the result.
        let again = decide(&backup(json!({"status": completed})), |_| {});
        assert_eq!((again.action, again.status), (BackupAction::Nothing, completed));
    }

    #[test]
    fn completed_backup_says_why_details_are_missing() {
        for (report, why) in [
            (None, "its pod was deleted"),
            (Some(json!({"backup": {"id": "b"}})), "can't decode its report: missing field `clusterId`"),
            (Some(json!({})), "its report describes no backup"),
        ] {
            let job = JobOutcome::Succeeded(report);
            let status = decide(&backup(json!({})), |observed| observed.backup_job = job.clone()).status;
            assert_eq!(status.phase, Some(Phase::Completed));
            let message = status.message.unwrap();
            assert!(message.contains(why), "{message}");
        }
    }

    #[test]
    fn failed_backup_reports_reason_and_is_not_retried() {
        let failure = Failure { reason: "StoreMissing".to_owned(), message: "no bucket c".to_owned(), tries: 2 };
        let failed =
            decide(&backup(json!({})), |observed| observed.backup_job = JobOutcome::Failed(failure.clone())).status;
        assert_eq!((failed.phase, failed.conditions[0].reason.as_str()), (Some(Phase::Failed), "StoreMissing"));
        assert_eq!(decide(&backup(json!({"status": failed})), |_| {}).action, BackupAction::Nothing);
    }

    #[test]
    fn kstatus_reflects_backup_phase() {
        let new = backup(json!({}));
        assert_eq!(kstatus(None, &decide(&new, |_| {}).status), "InProgress");
        let completed = decide(&new, |observed| observed.backup_job = JobOutcome::Succeeded(None)).status;
        let failed = decide(&new, |observed| observed.backup_job = JobOutcome::Failed(Failure::default())).status;
        for (mut status, verdict) in [(completed, "Current"), (failed, "Failed")] {
            assert_eq!(kstatus(None, &status), verdict);
            // Simulate a status from an earlier operator release, which wrote only the first condition, followed by a
            // spec change.
            status.conditions.truncate(1);
            let mut changed = backup(json!({"status": status}));
            changed.metadata.generation = Some(2);
            assert_eq!(kstatus(Some(2), &decide(&changed, |_| {}).status), verdict);
        }
    }

    #[test]
    fn backup_data_is_deleted_only_with_delete_policy() {
        let metadata = |finalizers: Value| {
            json!({"name": "b", "namespace": "ns", "uid": "4f3a9c1e-0000", "creationTimestamp": "2026-11-28T05:00:00Z",
            "deletionTimestamp": "2026-11-28T06:00:00Z", "finalizers": finalizers})
        };
        let spec = json!({"clusterName": "a", "store": {"s3": {"bucket": "c"}}, "deletionPolicy": "Delete"});
        assert_eq!(decide(&backup(json!({"spec": spec})), |_| {}).action, BackupAction::AddFinalizer);
        let leaving = backup(json!({"spec": spec, "metadata": metadata(json!([FINALIZER])), "status": {"id": "x"}}));
        assert_eq!(decide(&leaving, |_| {}).action, BackupAction::DeleteData);
        assert_eq!(
            decide(&leaving, |observed| observed.delete_job = JobOutcome::Running { failed: 0, problem: None }).action,
            BackupAction::Nothing
        );
        assert_eq!(
            decide(&leaving, |observed| observed.delete_job = JobOutcome::Succeeded(None)).action,
            BackupAction::RemoveFinalizer
        );
        assert_eq!(
            decide(&leaving, |observed| observed.is_namespace_terminating = true).action,
            BackupAction::RemoveFinalizer
        );
        assert_eq!(
            decide(&leaving, |observed| observed.backup_job = JobOutcome::Running { failed: 0, problem: None }).action,
            BackupAction::CancelBackup
        );
        let just_started = backup(json!({"spec": spec, "metadata": metadata(json!([FINALIZER]))}));
        assert_eq!(decide(&just_started, |_| {}).action, BackupAction::RemoveFinalizer);
        let recorded =
            decide(&just_started, |observed| observed.backup_job = JobOutcome::Running { failed: 0, problem: None });
        assert_eq!((recorded.action, recorded.status.id.is_some()), (BackupAction::Nothing, true));
        // Switching to `Retain` unblocks a deletion whose Job keeps being rejected.
        let given_up = json!({"clusterName": "a", "store": {"s3": {"bucket": "c"}}, "deletionPolicy": "Retain"});
        let given_up = json!({"spec": given_up, "metadata": metadata(json!([FINALIZER])), "status": {"id": "x"}});
        assert_eq!(decide(&backup(given_up), |_| {}).action, BackupAction::RemoveFinalizer);
        let kept = backup(json!({"metadata": metadata(json!([])), "status": {"id": "x"}}));
        assert_eq!(decide(&kept, |_| {}).action, BackupAction::Nothing);
    }

    #[test]
    fn retrying_backup_does_not_block_others() {
        let after = |failed: i32, problem: Option<&str>| {
            let problem = problem.map(str::to_owned);
            let status = decide(&backup(json!({})), |observed| {
                observed.backup_job = JobOutcome::Running { failed, problem: problem.clone() }
            })
            .status;
            is_stuck(&backup(json!({"status": status})))
        };
        assert!(!after(0, None));
        assert!(after(1, Some("there is no bucket c")));
        assert!(after(0, Some("its image can't be pulled")));
    }

    #[test]
    fn backup_with_rejected_job_does_not_block_others() {
        for (is_invalid, phase, reason) in [(true, Phase::Failed, JOB_REFUSED), (false, Phase::Pending, HELD_UP)] {
            let new = backup(
                json!({"metadata": {"name": "a", "uid": "another", "creationTimestamp": "2026-11-28T04:00:00Z"}}),
            );
            let now = "2026-11-28T05:00:10Z".parse().unwrap();
            let (backup_job, delete_job) = (JobOutcome::Absent, JobOutcome::Absent);
            let observed = ObservedBackup {
                backup: &new,
                blocker: None,
                backup_job,
                delete_job,
                is_namespace_terminating: false,
                is_copy: false,
                now,
            };
            let status = refused(&observed, is_invalid, "must be less than or equal to memory limit");
            assert_eq!((status.phase, status.conditions[0].reason.as_str()), (Some(phase), reason));
            assert!(status.message.as_ref().unwrap().ends_with("memory limit"));
            assert!(waits_for(&backup(json!({})), &new, now));
            let reported = EtcdBackup { status: Some(status), ..new.clone() };
            assert!(!waits_for(&backup(json!({})), &reported, now));
        }
    }

    #[test]
    fn hung_store_does_not_block_backups_to_other_stores() {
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
            assert!(waits(&other("c", phase), "2026-11-28T06:00:00Z"), "both use the same store");
        }
        assert!(!waits(&other("c", "Completed"), "2026-11-28T05:00:10Z"));
    }

    #[test]
    fn backup_restored_from_kubernetes_backup_never_reruns() {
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
    fn deleting_recreated_backup_resource_keeps_stored_data() {
        let mut copy = backup(json!({"status": {"phase": "Completed", "id": "x"}}));
        copy.spec.deletion_policy = DeletionPolicy::Delete;
        copy.metadata.finalizers = Some(vec![FINALIZER.to_owned()]);
        copy.metadata.deletion_timestamp = Some(Time(Timestamp::UNIX_EPOCH));
        assert_eq!(decide(&copy, |_| {}).action, BackupAction::DeleteData);
        assert_eq!(decide(&copy, |observed| observed.is_copy = true).action, BackupAction::RemoveFinalizer);
        assert!(json!(job::delete(&copy, "image")).to_string().contains("\"--id=x\""));
    }

    #[test]
    fn pruned_backup_is_detected_and_marked_failed() {
        let backup_job = JobOutcome::Succeeded(Some(json!({"prunedIds": ["x"]})));
        let is_pruned = |id: Value| has_pruned(&backup(json!({})), &backup_job, &backup(json!({"status": {"id": id}})));
        assert!(is_pruned(json!("x")) && !is_pruned(json!("y")) && !is_pruned(Value::Null));
        let status = pruned(&backup(json!({"status": {"phase": "Completed", "id": "x"}})), Timestamp::UNIX_EPOCH);
        assert_eq!((status.phase, status.conditions[0].reason.as_str()), (Some(Phase::Failed), "Pruned"));
    }

    #[test]
    fn job_name_and_labels_fit_63_characters() {
        let mut long = backup(json!({}));
        long.metadata.name = Some("b".repeat(77));
        let metadata = job::delete(&long, "image").metadata;
        assert!(metadata.labels.unwrap().into_values().chain(metadata.name).all(|text| text.len() <= 63));
        assert_ne!(job::backup_job_name(&"b".repeat(77)), job::backup_job_name(&"b".repeat(78)));
    }

    #[test]
    fn pruning_spares_backup_with_same_id_in_another_store() {
        let job = JobOutcome::Succeeded(Some(json!({"prunedIds": ["old"]})));
        for (bucket, is_pruned) in [("c", true), ("another", false)] {
            let spec = json!({"clusterName": "a", "store": {"s3": {"bucket": bucket}}});
            let other = backup(json!({"spec": spec, "status": {"id": "old"}}));
            assert_eq!(has_pruned(&backup(json!({})), &job, &other), is_pruned, "{bucket}");
        }
    }
}
