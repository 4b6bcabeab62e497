//! Plans an `EtcdRestore` with `spec.undo`. One Job shows the differences. After the user's confirmation, another one
//! writes them. Both are ordinary clients of the cluster.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt;
use serde_json::Value;

use super::restore_request::{self, Blocker};
use crate::crd::restore::Phase;
use crate::crd::undo::Differences;
use crate::crd::v1alpha1::{EtcdCluster, EtcdRestore, EtcdRestoreStatus};
use crate::desired::backup::job::UndoStage;
use crate::desired::backup::origin::MissingSource;
use crate::observe::job::{Failure, JobOutcome};
use crate::plan::backup::JOB_REFUSED;

pub struct ObservedUndo<'a> {
    pub restore: &'a EtcdRestore,
    pub cluster: Option<&'a EtcdCluster>,
    /// Name of a full restore of this cluster that is in progress.
    pub other: Option<String>,
    /// Reason why the backup isn't available.
    pub missing: Option<MissingSource>,
    /// State of the Job of the current [`stage`].
    pub job: JobOutcome,
    pub now: Timestamp,
}

#[derive(Debug)]
pub struct UndoDecision {
    /// Whether to create the Job of the current [`stage`].
    pub starts_job: bool,
    pub status: EtcdRestoreStatus,
}

/// Returns the current stage. The write never starts before the differences are in the status.
pub fn stage(restore: &EtcdRestore) -> UndoStage {
    let has_differences = restore.status.as_ref().is_some_and(|status| status.undo.is_some());
    if has_differences { UndoStage::Write } else { UndoStage::Preview }
}

/// Advances an unfinished undo.
pub fn next(observed: &ObservedUndo<'_>) -> UndoDecision {
    let mut status = observed.restore.status.clone().unwrap_or_default();
    let (stage, now) = (stage(observed.restore), Time(observed.now));
    let job = stage.job_name(&observed.restore.name_any());
    let failed = |why: &str| {
        let effect = if stage == UndoStage::Write { "some keys may have been written" } else { "nothing was written" };
        format!("{why}; {effect}: create another EtcdRestore to see the current differences")
    };
    let mut starts_job = false;
    let (phase, reason, message) = match (&observed.job, stage) {
        // Writing again, perhaps days later, could overwrite changes that nobody has reviewed.
        (JobOutcome::Absent, _) if status.phase == Some(Phase::Restoring) => {
            (Phase::Failed, "ResultUnknown", failed(&format!("Job {job} was deleted")))
        }
        (JobOutcome::Absent, _) => match check_preconditions(observed, status.undo.as_ref()) {
            Ok(()) => {
                starts_job = true;
                (Phase::Checking, "Checking", format!("Job {job} is starting"))
            }
            Err(Blocker { phase, reason, message }) => (phase, reason, message),
        },
        (JobOutcome::Running { problem, .. }, _) => {
            let problem = problem.as_ref().map(|problem| format!(" ({problem})")).unwrap_or_default();
            if stage == UndoStage::Write {
                status.started.get_or_insert(now);
                (Phase::Restoring, "Restoring", format!("Job {job} writes the keys, and the cluster serves{problem}"))
            } else {
                (Phase::Checking, "Checking", format!("Job {job} compares the prefix with the backup{problem}"))
            }
        }
        (JobOutcome::Succeeded(report), UndoStage::Preview) => {
            status.undo = differences(report.as_ref());
            match &status.undo {
                Some(found) => (Phase::Checking, "Checking", format!("preview: {}", summary(found))),
                None => (Phase::Failed, "ResultUnknown", failed(&format!("the report of Job {job} is gone"))),
            }
        }
        (JobOutcome::Succeeded(report), UndoStage::Write) => {
            status.undo = differences(report.as_ref());
            status.finished = Some(now);
            let result = status.undo.as_ref().map_or_else(|| format!("the report of Job {job} is gone"), summary);
            (Phase::Completed, "Completed", format!("the undo is complete: {result}"))
        }
        (JobOutcome::Failed(Failure { reason, message, .. }), _) => (Phase::Failed, reason.as_str(), failed(message)),
    };
    let status = restore_request::build_status(observed.restore, status, observed.now, phase, (reason, message));
    UndoDecision { starts_job, status }
}

/// Returns the status of an undo whose Job the API server has rejected. Retrying can't fix an invalid Job.
pub fn refused(observed: &ObservedUndo<'_>, is_invalid: bool, error: &str) -> EtcdRestoreStatus {
    let phase = if is_invalid { Phase::Failed } else { Phase::Pending };
    let message = format!("nothing was written, because Kubernetes refuses the Job: {error}");
    let status = observed.restore.status.clone().unwrap_or_default();
    restore_request::build_status(observed.restore, status, observed.now, phase, (JOB_REFUSED, message))
}

fn check_preconditions(observed: &ObservedUndo<'_>, found: Option<&Differences>) -> Result<(), Blocker> {
    let ObservedUndo { restore, cluster, now, .. } = *observed;
    let (cluster, id) = restore_request::find_cluster(restore, &restore.spec.cluster_name, cluster, now)?;
    if let Some(found) = found
        && restore.spec.confirm_undo.as_ref() != Some(&id)
    {
        let (result, job) = (summary(found), UndoStage::Preview.job_name(&restore.name_any()));
        let message =
            format!("set spec.confirmUndo to {id:?} to have {result}. `kubectl logs job/{job}` lists the keys");
        return Err(Blocker::pending("ConfirmationMissing", message));
    }
    restore_request::check_idle(observed.other.as_deref(), cluster)?;
    restore_request::check_backup(restore, observed.missing.as_ref(), now)
}

fn differences(report: Option<&Value>) -> Option<Differences> {
    serde_json::from_value(report?.get("undo")?.clone()).ok()
}

fn summary(Differences { recreated, reverted, deleted, newer, added, expired, leased, .. }: &Differences) -> String {
    let leased = leased.unwrap_or_default();
    format!(
        "{recreated} keys recreated, {reverted} reverted and {deleted} deleted; left alone: {newer} with newer changes, \
         {added} added later, {expired} with expired leases, {leased} with live leases"
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::restore_request::final_status;
    use super::*;
    use crate::plan::fixture::Sim;

    const RUNNING: JobOutcome = JobOutcome::Running { failed: 0, problem: None };

    fn restore(confirm: Option<&str>) -> EtcdRestore {
        let undo = json!({"prefix": "app/", "origin": {"backupName": "b"}});
        let spec = json!({"clusterName": "a", "undo": undo, "confirmUndo": confirm});
        EtcdRestore::new("r", serde_json::from_value(spec).unwrap())
    }

    fn succeeded(recreated: i64) -> JobOutcome {
        JobOutcome::Succeeded(Some(json!({"undo": Differences { recreated, ..Differences::default() }})))
    }

    /// Updates the status. Returns its phase, and the Job to start.
    fn advance(restore: &mut EtcdRestore, job: JobOutcome, other: Option<&str>) -> (Phase, Option<UndoStage>) {
        let Sim { cluster, now, .. } = Sim::converged(1);
        let other = other.map(str::to_owned);
        let decision = next(&ObservedUndo { restore, cluster: Some(&cluster), other, missing: None, job, now });
        let result = (decision.status.phase.unwrap(), decision.starts_job.then_some(stage(restore)));
        restore.status = Some(decision.status);
        result
    }

    #[test]
    fn write_waits_for_preview_confirmation_and_full_restore() {
        let mut restore = restore(Some("c1"));
        assert_eq!(advance(&mut restore, JobOutcome::Absent, None), (Phase::Checking, Some(UndoStage::Preview)));
        assert_eq!(advance(&mut restore, RUNNING, None), (Phase::Checking, None));
        assert_eq!(advance(&mut restore, succeeded(30), None), (Phase::Checking, None));
        for (confirm, other) in [(None, None), (Some("c2"), None), (Some("c1"), Some("full"))] {
            restore.spec.confirm_undo = confirm.map(str::to_owned);
            assert_eq!(advance(&mut restore, JobOutcome::Absent, other), (Phase::Pending, None));
        }
        assert_eq!(advance(&mut restore, JobOutcome::Absent, None), (Phase::Checking, Some(UndoStage::Write)));
        assert_eq!(advance(&mut restore, RUNNING, None), (Phase::Restoring, None));
        assert_eq!(advance(&mut restore, succeeded(29), None), (Phase::Completed, None));
        assert_eq!(restore.status.unwrap().undo.unwrap().recreated, 29);
    }

    #[test]
    fn failed_or_lost_preview_fails_undo() {
        for job in [JobOutcome::Failed(Failure::default()), JobOutcome::Succeeded(None)] {
            assert_eq!(advance(&mut restore(Some("c1")), job, None), (Phase::Failed, None));
        }
    }

    #[test]
    fn write_is_not_repeated_after_job_deletion_or_kubernetes_restore() {
        let mut writing = restore(Some("c1"));
        advance(&mut writing, succeeded(30), None);
        advance(&mut writing, RUNNING, None);
        assert_eq!(final_status(&writing, None, Timestamp::UNIX_EPOCH), None);
        let recreated = final_status(&restore(Some("c1")), writing.status.clone(), Timestamp::UNIX_EPOCH);
        assert_eq!(recreated.unwrap().phase, Some(Phase::Failed));
        assert_eq!(advance(&mut writing, JobOutcome::Absent, None), (Phase::Failed, None));
    }

    #[test]
    fn job_starts_only_if_backup_is_available() {
        let (Sim { cluster, now, .. }, restore) = (Sim::converged(1), &restore(None));
        for (missing, starts_job) in [(None, true), (Some(MissingSource::pending(String::new())), false)] {
            let (cluster, job) = (Some(&cluster), JobOutcome::Absent);
            assert_eq!(next(&ObservedUndo { restore, cluster, other: None, missing, job, now }).starts_job, starts_job);
        }
    }
}
