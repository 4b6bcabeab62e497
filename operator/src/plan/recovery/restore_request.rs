//! Plans the next action for an `EtcdRestore`. [`super::restore`] plans the changes to the cluster itself.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt;

use crate::crd::restore::{Phase, RESTORED};
use crate::crd::status;
use crate::crd::storage::{Medium, Policy};
use crate::crd::v1alpha1::{EtcdCluster, EtcdRestore, EtcdRestoreStatus};
use crate::desired::backup::origin::MissingSource;
use crate::desired::quantity;
use crate::observe::job::{Failure, JobOutcome};
use crate::observe::{Member, pod};
use crate::plan::backup::JOB_REFUSED;
use crate::plan::readiness::{self, Readiness};

/// Observed state of an EtcdRestore and its target cluster.
pub struct ObservedRestore<'a> {
    pub restore: &'a EtcdRestore,
    pub cluster: Option<&'a EtcdCluster>,
    /// Name of another EtcdRestore for this cluster that goes first.
    pub other: Option<String>,
    /// Reason why the backup isn't available.
    pub missing: Option<MissingSource>,
    /// The EtcdBackup as JSON, for the status.
    pub source: Option<String>,
    /// State of the Job that fetches the backup's data into the volume of the first new member.
    pub fetch: JobOutcome,
    /// State of the first new member's PVC.
    pub target_pvc: TargetPvc,
    /// Number of pre-restore members that have been replaced but not deleted yet.
    pub retired: usize,
    /// Deleted PVCs of old members. Kubernetes keeps them until their pods terminate.
    pub terminating: Vec<String>,
    /// PVCs that no member uses.
    pub unused: Vec<String>,
    pub now: Timestamp,
}

/// State of the PVC into which the backup is fetched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TargetPvc {
    /// The PVC exists or is already mounted by the restored member. Also used for in-memory clusters, which need no
    /// PVC.
    Present,
    Missing,
    /// The PVC is being deleted, or the member of an earlier attempt still exists. Nothing can be fetched yet.
    Terminating,
}

impl TargetPvc {
    /// Classifies the PVC that receives the backup. `member` is the first new member, if its EtcdMember exists.
    /// `has_started` is true in the phase `Restoring`.
    pub fn new(pvc: Option<&PersistentVolumeClaim>, member: Option<&Member>, has_started: bool) -> Self {
        // A running pod keeps its volume even if the PVC was deleted.
        let is_mounted = member.and_then(|member| member.pod.as_ref()).is_some_and(pod::has_run);
        match pvc {
            _ if has_started && is_mounted => Self::Present,
            _ if !has_started && member.is_some() => Self::Terminating,
            None => Self::Missing,
            Some(pvc) if pvc.metadata.deletion_timestamp.is_some() => Self::Terminating,
            Some(_) => Self::Present,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchAction {
    Nothing,
    /// Creates the PVC, and the Job that fetches the backup into it.
    Start,
    /// Deletes the Job, so that another one can be created.
    Discard,
}

#[derive(Debug)]
pub struct RestoreDecision {
    pub fetch: FetchAction,
    pub status: EtcdRestoreStatus,
}

pub fn next(observed: &ObservedRestore<'_>) -> RestoreDecision {
    let before = observed.restore.status.clone().unwrap_or_default();
    match before.phase {
        Some(Phase::Completed | Phase::Failed) => {
            RestoreDecision { fetch: FetchAction::Nothing, status: keep_result(observed.restore, before, observed.now) }
        }
        Some(Phase::Restoring) => track_progress(observed, before),
        None | Some(Phase::Pending | Phase::Checking) => prepare(observed, before),
    }
}

/// Returns the final status if the restore must not run any further.
///
/// If a tool such as Velero recreated this EtcdRestore, `saved` is the status of the original resource. The recreated
/// restore runs only if the original never started.
pub fn final_status(
    restore: &EtcdRestore,
    saved: Option<EtcdRestoreStatus>,
    now: Timestamp,
) -> Option<EtcdRestoreStatus> {
    let own = restore.status.clone().filter(|status| status.phase.is_some());
    let is_own = own.is_some();
    let status = own.or(saved)?;
    match status.phase? {
        Phase::Completed | Phase::Failed => Some(keep_result(restore, status, now)),
        Phase::Checking | Phase::Restoring if !is_own => {
            let message = "create another EtcdRestore: this one was restored from a Kubernetes backup while it ran";
            Some(build_status(restore, status, now, Phase::Failed, ("ResultUnknown", message.to_owned())))
        }
        Phase::Pending | Phase::Checking | Phase::Restoring => None,
    }
}

/// Keeps the result of a finished restore, but updates `observedGeneration`, because some spec fields are mutable.
fn keep_result(restore: &EtcdRestore, status: EtcdRestoreStatus, now: Timestamp) -> EtcdRestoreStatus {
    let Some(phase) = status.phase else { return status };
    let restored = status.conditions.iter().find(|condition| condition.type_ == RESTORED);
    let reason = restored.map_or_else(|| format!("{phase:?}"), |restored| restored.reason.clone());
    let message = status.message.clone().unwrap_or_default();
    build_status(restore, status, now, phase, (&reason, message))
}

/// Checks the preconditions and fetches the backup, without changing the cluster.
fn prepare(observed: &ObservedRestore<'_>, before: EtcdRestoreStatus) -> RestoreDecision {
    if let Err(Blocker { phase, reason, message }) = check_preconditions(observed) {
        return set_phase(observed, before, phase, reason, message);
    }
    let source = before.source.clone().or_else(|| observed.source.clone());
    fetch(observed, EtcdRestoreStatus { source, ..before })
}

/// Why a restore can't start.
pub(super) struct Blocker {
    /// `Pending` if the restore starts once the cause is fixed. `Failed` if the user must create another EtcdRestore.
    pub(super) phase: Phase,
    pub(super) reason: &'static str,
    pub(super) message: String,
}

impl Blocker {
    pub(super) fn pending(reason: &'static str, message: String) -> Self {
        Self { phase: Phase::Pending, reason, message }
    }

    fn failed(reason: &'static str, message: String) -> Self {
        Self { phase: Phase::Failed, reason, message }
    }
}

fn check_preconditions(observed: &ObservedRestore<'_>) -> Result<(), Blocker> {
    let ObservedRestore { restore, cluster, now, .. } = *observed;
    let (cluster, id) = find_cluster(restore, &restore.spec.cluster_name, cluster, now)?;
    check_supported(observed, cluster)?;
    check_confirmation(observed, &id)?;
    check_idle(observed.other.as_deref(), cluster)?;
    // Check the EtcdBackup and the Secrets only until the fetch Job exists.
    check_backup(restore, observed.missing.as_ref().filter(|_| observed.fetch == JobOutcome::Absent), now)
}

/// Returns the cluster and its id.
pub(super) fn find_cluster<'a>(
    restore: &EtcdRestore,
    name: &str,
    cluster: Option<&'a EtcdCluster>,
    now: Timestamp,
) -> Result<(&'a EtcdCluster, String), Blocker> {
    let Some(cluster) = cluster else {
        let unavailable = MissingSource::not_found(format!("there is no EtcdCluster {name} in this namespace"));
        if !unavailable.is_final(restore.metadata.creation_timestamp.as_ref(), now) {
            return Err(Blocker::pending("ClusterMissing", unavailable.why));
        }
        let message = format!(
            "{}; create another EtcdRestore with the name of one that `kubectl get etcdclusters` shows",
            unavailable.why
        );
        return Err(Blocker::failed("ClusterMissing", message));
    };
    let id = cluster.status.as_ref().and_then(|status| status.cluster_id.clone());
    let id = id.ok_or_else(|| Blocker::pending("ClusterMissing", format!("EtcdCluster {name} has not formed yet")))?;
    Ok((cluster, id))
}

/// Rejects clusters that don't support an in-place restore.
fn check_supported(observed: &ObservedRestore<'_>, cluster: &EtcdCluster) -> Result<(), Blocker> {
    if cluster.spec.spanning().is_some() {
        let message = "spec.clusterName: this cluster has members in other Kubernetes clusters, which would continue with the old data; create a new \
                       cluster with bootstrap.restore"
            .to_owned();
        return Err(Blocker::failed("InvalidSpec", message));
    }
    if cluster.is_joining() {
        let message = "spec.clusterName: the old members of bootstrap.join would continue with the old data; create \
                       another EtcdRestore when status.join.phase is Done";
        return Err(Blocker::failed("InvalidSpec", message.to_owned()));
    }
    if cluster.spec.storage.medium == Medium::Memory && observed.restore.spec.old_volumes == Policy::Retain {
        let message = "spec.oldVolumes: the cluster's storage.medium is Memory, so its old data can't be kept; to accept that, create another EtcdRestore with oldVolumes Delete"
            .to_owned();
        return Err(Blocker::failed("InvalidSpec", message));
    }
    Ok(())
}

/// Checks that `spec.confirm` matches the id of the cluster whose data will be replaced.
fn check_confirmation(observed: &ObservedRestore<'_>, id: &str) -> Result<(), Blocker> {
    let spec = &observed.restore.spec;
    if spec.confirm.as_deref() == Some(id) {
        return Ok(());
    }
    let provided = spec.confirm.as_ref().map(|provided| format!(" (it says {provided:?})")).unwrap_or_default();
    let message = format!(
        "set spec.confirm to {id:?}{provided}: all data of cluster {} is then replaced by the backup's. Later writes \
         are only on the old members' PVCs, which spec.oldVolumes keeps or deletes",
        spec.cluster_name
    );
    Err(Blocker::pending("ConfirmationMissing", message))
}

/// Checks that the cluster isn't paused, hibernated, migrating or being restored by another EtcdRestore.
pub(super) fn check_idle(other: Option<&str>, cluster: &EtcdCluster) -> Result<(), Blocker> {
    if let Some(other) = other {
        let message = format!("EtcdRestore {other} is in progress for this cluster");
        return Err(Blocker::pending("WaitingForAnother", message));
    }
    if cluster.spec.paused || cluster.spec.replicas == 0 {
        let message = "the cluster is paused or hibernated: unpause or resume it first".to_owned();
        return Err(Blocker::pending("ClusterPaused", message));
    }
    let migration = cluster.status.as_ref().and_then(|status| status.migration.as_ref());
    if migration.is_some_and(|one| one.phase != status::MigrationPhase::Done) {
        let message = "the cluster still follows another etcd: set its spec.cutOver first".to_owned();
        return Err(Blocker::pending("Migrating", message));
    }
    Ok(())
}

pub(super) fn check_backup(
    restore: &EtcdRestore,
    missing: Option<&MissingSource>,
    now: Timestamp,
) -> Result<(), Blocker> {
    let Some(unavailable) = missing else { return Ok(()) };
    if !unavailable.is_final(restore.metadata.creation_timestamp.as_ref(), now) {
        return Err(Blocker::pending("BackupMissing", unavailable.why.clone()));
    }
    let message = format!(
        "{}, and the cluster was left as it is; create another EtcdRestore with a backup that `kubectl get \
         etcdbackups` shows as Completed",
        unavailable.why
    );
    Err(Blocker::failed("BackupMissing", message))
}

/// Decides what happens next with the Job that fetches the backup's data.
fn fetch(observed: &ObservedRestore<'_>, before: EtcdRestoreStatus) -> RestoreDecision {
    let fetching = |problem: &str| {
        let message = format!("the backup's data is being fetched, and the cluster continues to serve{problem}");
        set_phase(observed, before.clone(), Phase::Checking, "Checking", message)
    };
    match &observed.fetch {
        JobOutcome::Absent if observed.target_pvc == TargetPvc::Terminating => {
            fetching(" (waiting until the PVC of an earlier attempt is gone)")
        }
        JobOutcome::Absent => RestoreDecision { fetch: FetchAction::Start, ..fetching("") },
        JobOutcome::Running { .. } | JobOutcome::Succeeded(_) if observed.target_pvc != TargetPvc::Present => {
            RestoreDecision { fetch: FetchAction::Discard, ..fetching(" (again, because its PVC was deleted)") }
        }
        JobOutcome::Running { failed, problem } => {
            let problem = problem.as_ref().map(|problem| format!(" ({problem}; {failed} attempts failed)"));
            fetching(&problem.unwrap_or_default())
        }
        JobOutcome::Succeeded(_) if would_lose_data(observed) => set_phase(
            observed,
            before,
            Phase::Checking,
            "Checking",
            format!("the backup's data has been fetched; {}", terminating_pvcs_message(observed)),
        ),
        JobOutcome::Succeeded(report) => {
            let restored = report.as_ref().and_then(|report| report.get("restored"));
            let mut status = before;
            status.restored = restored.and_then(|restored| serde_json::from_value(restored.clone()).ok());
            let database_bytes = restored.and_then(|restored| restored.get("databaseBytes")?.as_i64());
            status.database_size = database_bytes.map(quantity::format_bytes);
            status.warning = restored.and_then(|restored| Some(restored.get("warning")?.as_str()?.to_owned()));
            status.started = Some(Time(observed.now));
            let message = "the backup's data has been fetched; the old members are being stopped".to_owned();
            set_phase(observed, status, Phase::Restoring, "Restoring", message)
        }
        JobOutcome::Failed(Failure { reason, message, .. }) => {
            let message = format!(
                "the backup can't be used, and the cluster was left as it is: {message}; an EtcdRestore can't be \
                 changed: create another one when the problem is solved"
            );
            // Delete the Job, because its pods would block the deletion of the unneeded PVC.
            RestoreDecision {
                fetch: FetchAction::Discard,
                ..set_phase(observed, before, Phase::Failed, reason, message)
            }
        }
    }
}

/// Returns the status of a restore whose Job or PVC the API server has rejected. Retrying can't fix an invalid object,
/// so that fails the restore.
pub fn refused(observed: &ObservedRestore<'_>, is_invalid: bool, error: &str) -> EtcdRestoreStatus {
    let before = observed.restore.status.clone().unwrap_or_default();
    let phase = if is_invalid { Phase::Failed } else { Phase::Pending };
    let message =
        format!("the backup's data can't be fetched, and the cluster was left as it is: Kubernetes refuses: {error}");
    set_phase(observed, before, phase, JOB_REFUSED, message).status
}

/// Returns whether stopping the old members would delete data that `spec.oldVolumes` should retain.
fn would_lose_data(observed: &ObservedRestore<'_>) -> bool {
    observed.restore.spec.old_volumes == Policy::Retain && !observed.terminating.is_empty()
}

fn terminating_pvcs_message(observed: &ObservedRestore<'_>) -> String {
    format!(
        "PVCs of the old members were deleted ({}): the restore waits until other members, whose PVCs can be kept, \
         have replaced them",
        observed.terminating.join(", ")
    )
}

fn track_progress(observed: &ObservedRestore<'_>, mut before: EtcdRestoreStatus) -> RestoreDecision {
    let spec = &observed.restore.spec;
    let Some(cluster) = observed.cluster else {
        let message = format!(
            "EtcdCluster {} was deleted while its data was being replaced; create it again with bootstrap.restore to \
             get the backup's data",
            spec.cluster_name
        );
        return set_phase(observed, before, Phase::Failed, "ClusterMissing", message);
    };
    let status = cluster.status.clone().unwrap_or_default();
    let is_new = status.cluster_id.is_some() && status.cluster_id != spec.confirm;
    // Delete the Job, because its pod would block a later deletion of the PVC.
    let fetch =
        if is_new && observed.fetch != JobOutcome::Absent { FetchAction::Discard } else { FetchAction::Nothing };
    if is_new && status.phase == Some(status::Phase::Running) && observed.retired == 0 {
        before.finished = Some(Time(observed.now));
        let kept = match (spec.old_volumes, observed.unused.is_empty()) {
            (Policy::Delete, _) => String::new(),
            (Policy::Retain, false) => format!("; PVCs that no member uses are kept: {}", observed.unused.join(", ")),
            (Policy::Retain, true) => {
                "; no volume of the old members is left, because their PVCs were deleted".to_owned()
            }
        };
        let warning = before.warning.as_ref().map(|warning| format!("; {warning}")).unwrap_or_default();
        let message = format!("the cluster has the backup's data{kept}{warning}");
        return RestoreDecision { fetch, ..set_phase(observed, before, Phase::Completed, "Completed", message) };
    }
    // The PVC with the fetched backup was deleted: roll back to the old members, and fetch the backup again.
    if !is_new && observed.target_pvc != TargetPvc::Present {
        let message =
            "the PVC with the backup's data was deleted: the old members serve again, and the data is fetched again";
        let status = set_phase(observed, before, Phase::Checking, "Checking", message.to_owned()).status;
        return RestoreDecision { fetch: FetchAction::Discard, status };
    }
    if !is_new && would_lose_data(observed) {
        return set_phase(observed, before, Phase::Checking, "Checking", terminating_pvcs_message(observed));
    }
    let message = status.message.unwrap_or_else(|| "the data of the cluster is being replaced".to_owned());
    RestoreDecision { fetch, ..set_phase(observed, before, Phase::Restoring, "Restoring", message) }
}

fn set_phase(
    observed: &ObservedRestore<'_>,
    status: EtcdRestoreStatus,
    phase: Phase,
    reason: &str,
    message: String,
) -> RestoreDecision {
    RestoreDecision {
        fetch: FetchAction::Nothing,
        status: build_status(observed.restore, status, observed.now, phase, (reason, message)),
    }
}

pub(super) fn build_status(
    restore: &EtcdRestore,
    mut status: EtcdRestoreStatus,
    now: Timestamp,
    phase: Phase,
    (reason, message): (&str, String),
) -> EtcdRestoreStatus {
    let readiness = match phase {
        Phase::Completed => Readiness::Ready,
        Phase::Failed => Readiness::Stalled,
        Phase::Pending | Phase::Checking | Phase::Restoring => Readiness::InProgress,
    };
    let (before, generation) = (std::mem::take(&mut status.conditions), restore.metadata.generation);
    status.conditions =
        readiness::one_shot_conditions(&before, RESTORED, readiness, (reason, &message), generation, now);
    status.observed_generation = generation;
    status.phase = Some(phase);
    status.message = Some(message);
    status
}

/// Returns whether a full restore has started to change its cluster and hasn't finished.
pub fn is_in_progress(restore: &EtcdRestore) -> bool {
    restore.is_full() && restore.status.as_ref().is_some_and(|status| status.phase == Some(Phase::Restoring))
}

/// Returns whether `one` is older than `other`. The oldest waiting EtcdRestore goes first.
pub fn comes_before(one: &EtcdRestore, other: &EtcdRestore) -> bool {
    let age =
        |restore: &EtcdRestore| (restore.metadata.creation_timestamp.as_ref().map(|time| time.0), restore.name_any());
    age(one) < age(other)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::desired::backup::origin::{self, RestoreSource};
    use crate::observe::World;
    use crate::plan::fixture::guards::*;
    use crate::plan::readiness::tests::kstatus;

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

    fn decide(
        restore: &EtcdRestore,
        cluster: Option<&EtcdCluster>,
        change: impl Fn(&mut ObservedRestore<'_>),
    ) -> RestoreDecision {
        let now = "2026-11-28T05:00:10Z".parse().unwrap();
        let mut observed = ObservedRestore {
            restore,
            cluster,
            other: None,
            missing: None,
            source: Some("noted".to_owned()),
            fetch: JobOutcome::Absent,
            target_pvc: TargetPvc::Present,
            retired: 0,
            terminating: Vec::new(),
            unused: Vec::new(),
            now,
        };
        change(&mut observed);
        next(&observed)
    }

    #[test]
    fn rejected_job_is_reported_and_invalid_job_fails_restore() {
        let (restore, now) = (restore_with(json!({}), json!({})), "2026-11-28T05:00:10Z".parse().unwrap());
        let (fetch, target_pvc) = (JobOutcome::Absent, TargetPvc::Missing);
        let (terminating, unused) = (Vec::new(), Vec::new());
        let (cluster, other, missing, source) = (None, None, None, None);
        let observed = ObservedRestore {
            restore: &restore,
            cluster,
            other,
            missing,
            source,
            fetch,
            target_pvc,
            retired: 0,
            terminating,
            unused,
            now,
        };
        for (is_invalid, phase) in [(true, Phase::Failed), (false, Phase::Pending)] {
            let status = refused(&observed, is_invalid, "must be no more than 63 characters");
            assert_eq!((status.phase, status.conditions[0].reason.as_str()), (Some(phase), "JobRefused"));
            assert!(status.message.unwrap().ends_with("63 characters"));
        }
    }

    #[test]
    fn restore_requires_confirmation_and_completed_backup() {
        let running = cluster(json!({}), json!({"clusterId": "c1", "phase": "Running"}));
        let reason = |decision: &RestoreDecision| decision.status.conditions[0].reason.clone();
        for (provided, wanted) in
            [(json!({}), "set spec.confirm to \"c1\":"), (json!({"confirm": "c2"}), "(it says \"c2\")")]
        {
            let waits = decide(&restore_with(provided, json!({})), Some(&running), |_| {});
            assert_eq!((reason(&waits).as_str(), waits.fetch), ("ConfirmationMissing", FetchAction::Nothing));
            assert!(waits.status.message.unwrap().contains(wanted));
        }
        let provided = restore_with(json!({"confirm": "c1"}), json!({}));
        assert_eq!(reason(&decide(&provided, None, |_| {})), "ClusterMissing");
        assert_eq!(
            reason(&decide(&provided, Some(&running), |observed| observed.other = Some("x".to_owned()))),
            "WaitingForAnother"
        );
        let waits = decide(&provided, Some(&running), |observed| {
            observed.missing = Some(MissingSource::pending("no Secret".to_owned()))
        });
        assert_eq!((waits.status.phase, reason(&waits).as_str()), (Some(Phase::Pending), "BackupMissing"));
        let paused = cluster(json!({"paused": true}), json!({"clusterId": "c1"}));
        assert_eq!(reason(&decide(&provided, Some(&paused), |_| {})), "ClusterPaused");
        assert_eq!(decide(&provided, Some(&running), |_| {}).fetch, FetchAction::Start);
        let report = json!({"restored": {"revision": 7, "databaseBytes": 3_i64 << 30}});
        let fetched =
            decide(&provided, Some(&running), |observed| observed.fetch = JobOutcome::Succeeded(Some(report.clone())));
        assert_eq!((fetched.status.phase, fetched.status.restored.unwrap().revision), (Some(Phase::Restoring), 7));
        assert_eq!(fetched.status.database_size.unwrap(), "3.0Gi");
        let bad = Failure { reason: "BackupDamaged".to_owned(), message: "part 3".to_owned(), tries: 1 };
        let failed = decide(&provided, Some(&running), |observed| observed.fetch = JobOutcome::Failed(bad.clone()));
        assert_eq!((failed.status.phase, reason(&failed).as_str()), (Some(Phase::Failed), "BackupDamaged"));
        assert!(failed.status.message.unwrap().contains("part 3; an EtcdRestore can't be changed: create another one"));
    }

    #[test]
    fn restore_completes_when_new_cluster_runs_and_old_members_are_gone() {
        let provided = restore_with(json!({"confirm": "c1"}), json!({"phase": "Restoring"}));
        let phase = |cluster: &EtcdCluster, retired: usize| {
            decide(&provided, Some(cluster), |observed| observed.retired = retired).status.phase
        };
        let old = cluster(json!({}), json!({"clusterId": "c1", "phase": "Running"}));
        assert_eq!(phase(&old, 0), Some(Phase::Restoring));
        let growing = cluster(json!({}), json!({"clusterId": "c2", "phase": "Changing"}));
        assert_eq!(phase(&growing, 3), Some(Phase::Restoring));
        let new = cluster(json!({}), json!({"clusterId": "c2", "phase": "Running"}));
        assert_eq!((phase(&new, 1), phase(&new, 0)), (Some(Phase::Restoring), Some(Phase::Completed)));
    }

    #[test]
    fn kstatus_reflects_restore_phase() {
        let running = cluster(json!({}), json!({"clusterId": "c2", "phase": "Running"}));
        let verdict = |restore: &EtcdRestore, cluster: Option<&EtcdCluster>| {
            kstatus(restore.metadata.generation, &decide(restore, cluster, |_| {}).status)
        };
        assert_eq!(verdict(&restore_with(json!({}), json!({})), Some(&running)), "InProgress");
        let provided = restore_with(json!({"confirm": "c1"}), json!({"phase": "Restoring"}));
        assert_eq!((verdict(&provided, Some(&running)), verdict(&provided, None)), ("Current", "Failed"));
        // The user has changed the spec since the restore finished.
        let mut ended = restore_with(json!({"confirm": "c1"}), json!({"phase": "Completed", "observedGeneration": 1}));
        ended.metadata.generation = Some(2);
        assert_eq!(verdict(&ended, Some(&running)), "Current");
    }

    #[test]
    fn restore_of_in_memory_cluster_requires_delete_policy() {
        let memory = cluster(json!({"storage": {"medium": "Memory"}}), json!({"clusterId": "c1"}));
        let kept = decide(&restore_with(json!({"confirm": "c1"}), json!({})), Some(&memory), |_| {});
        assert_eq!(kept.status.phase, Some(Phase::Failed));
        assert!(kept.status.message.unwrap().contains("spec.oldVolumes"));
        let agreed = restore_with(json!({"confirm": "c1", "oldVolumes": "Delete"}), json!({}));
        assert_eq!(decide(&agreed, Some(&memory), |_| {}).fetch, FetchAction::Start);
    }

    #[test]
    fn failed_or_missing_backup_fails_restore_with_remedy() {
        let running = cluster(json!({}), json!({"clusterId": "c1", "phase": "Running"}));
        let origin = serde_json::from_value(json!({"backupName": "b"})).unwrap();
        let unavailable = |backup: Option<Value>| {
            let backup = backup.map(|status| {
            let object = json!({"apiVersion": "quorate.io/v1alpha1", "kind": "EtcdBackup", "metadata": {"name": "b"},
                "spec": {"clusterName": "a", "store": {"s3": {"bucket": "c"}}}, "status": status});
            serde_json::from_value(object).unwrap()
        });
            RestoreSource::from_origin(&origin, &running, backup.as_ref()).unwrap_err()
        };
        let phase_after = |seconds: i64, unavailable: MissingSource| {
            let mut provided = restore_with(json!({"confirm": "c1"}), json!({}));
            let now: Timestamp = "2026-11-28T05:00:10Z".parse().unwrap();
            provided.metadata.creation_timestamp = Some(Time(now - jiff::SignedDuration::from_secs(seconds)));
            let decision = decide(&provided, Some(&running), |observed| observed.missing = Some(unavailable.clone()));
            let message = decision.status.message.unwrap();
            assert_eq!(message.contains("create another EtcdRestore"), decision.status.phase == Some(Phase::Failed));
            decision.status.phase.unwrap()
        };
        assert_eq!(phase_after(0, unavailable(Some(json!({"phase": "Failed"})))), Phase::Failed);
        assert_eq!(phase_after(900, unavailable(Some(json!({"phase": "Running"})))), Phase::Pending);
        // The EtcdBackup may be created shortly after the EtcdRestore.
        assert_eq!(phase_after(5, unavailable(None)), Phase::Pending);
        assert_eq!(phase_after(60, unavailable(None)), Phase::Failed);
    }

    #[test]
    fn restore_survives_backup_resource_deletion_after_fetch_starts() {
        let running = cluster(json!({}), json!({"clusterId": "c1", "phase": "Running"}));
        let started = decide(&restore_with(json!({"confirm": "c1"}), json!({})), Some(&running), |_| {});
        assert_eq!((started.fetch, started.status.source.as_deref()), (FetchAction::Start, Some("noted")));
        let later = restore_with(json!({"confirm": "c1"}), json!({"phase": "Checking", "source": "noted"}));
        for (fetch, phase) in [
            (JobOutcome::Running { failed: 0, problem: None }, Phase::Checking),
            (JobOutcome::Succeeded(None), Phase::Restoring),
        ] {
            let decision = decide(&later, Some(&running), |observed| {
                observed.fetch = fetch.clone();
                (observed.missing, observed.source) =
                    (Some(MissingSource::not_found("there is no EtcdBackup b".to_owned())), None);
            });
            assert_eq!((decision.status.phase, decision.status.source.as_deref()), (Some(phase), Some("noted")));
        }
        let object = json!({"apiVersion": "quorate.io/v1alpha1", "kind": "EtcdBackup", "metadata": {"name": "b", "uid": "u"},
        "spec": {"clusterName": "other", "store": {"s3": {"bucket": "c"}}},
        "status": {"phase": "Completed", "id": "i", "finished": "2026-11-28T05:00:10Z", "keys": 5}});
        let backup: crate::crd::v1alpha1::EtcdBackup = serde_json::from_value(object).unwrap();
        let provided = restore_with(json!({}), json!({"source": origin::save_backup(&backup).unwrap()}));
        let source_of = |backup: &crate::crd::v1alpha1::EtcdBackup| {
            RestoreSource::from_origin(provided.spec.origin.as_ref().unwrap(), &running, Some(backup)).unwrap()
        };
        assert_eq!(source_of(&origin::saved_backup(&provided).unwrap()), source_of(&backup));
    }

    #[test]
    fn unknown_cluster_fails_restore_after_one_minute() {
        let now: Timestamp = "2026-11-28T05:00:10Z".parse().unwrap();
        for (seconds, phase) in [(5, Phase::Pending), (60, Phase::Failed)] {
            let mut provided = restore_with(json!({"confirm": "c1"}), json!({}));
            provided.metadata.creation_timestamp = Some(Time(now - jiff::SignedDuration::from_secs(seconds)));
            let status = decide(&provided, None, |_| {}).status;
            assert_eq!(
                (status.phase, status.message.unwrap().contains("there is no EtcdCluster a")),
                (Some(phase), true)
            );
        }
    }

    #[test]
    fn backup_is_refetched_when_target_pvc_is_deleted() {
        let running = cluster(json!({}), json!({"clusterId": "c1", "phase": "Running"}));
        let new = cluster(json!({}), json!({"clusterId": "c2", "phase": "Changing"}));
        let checking = restore_with(json!({"confirm": "c1"}), json!({"phase": "Checking"}));
        let restoring = restore_with(json!({"confirm": "c1"}), json!({"phase": "Restoring"}));
        let lost = |restore: &EtcdRestore, cluster: &EtcdCluster, target_pvc: TargetPvc, fetch: JobOutcome| {
            let decision = decide(restore, Some(cluster), |observed| {
                (observed.target_pvc, observed.fetch) = (target_pvc, fetch.clone())
            });
            (decision.status.phase.unwrap(), decision.fetch)
        };
        let fetched = JobOutcome::Succeeded(None);
        for target_pvc in [TargetPvc::Missing, TargetPvc::Terminating] {
            assert_eq!(lost(&checking, &running, target_pvc, fetched.clone()), (Phase::Checking, FetchAction::Discard));
            assert_eq!(
                lost(&restoring, &running, target_pvc, fetched.clone()),
                (Phase::Checking, FetchAction::Discard)
            );
            assert_eq!(
                lost(&restoring, &new, target_pvc, fetched.clone()),
                (Phase::Restoring, FetchAction::Discard),
                "no rollback once clients write to the new cluster"
            );
        }
        assert_eq!(
            lost(&checking, &running, TargetPvc::Terminating, JobOutcome::Absent),
            (Phase::Checking, FetchAction::Nothing)
        );
        assert_eq!(
            lost(&checking, &running, TargetPvc::Missing, JobOutcome::Absent),
            (Phase::Checking, FetchAction::Start)
        );
    }

    #[test]
    fn restore_with_retain_policy_waits_for_terminating_pvcs() {
        let running = cluster(json!({}), json!({"clusterId": "c1", "phase": "Running"}));
        for (before, policy, after) in [
            ("Checking", "Retain", Phase::Checking),
            ("Restoring", "Retain", Phase::Checking),
            ("Checking", "Delete", Phase::Restoring),
            ("Restoring", "Delete", Phase::Restoring),
        ] {
            let provided = restore_with(json!({"confirm": "c1", "oldVolumes": policy}), json!({"phase": before}));
            let decision = decide(&provided, Some(&running), |observed| {
                observed.fetch = JobOutcome::Succeeded(None);
                observed.terminating = vec!["data-a-1".to_owned()];
            });
            assert_eq!(
                (decision.status.phase, decision.fetch),
                (Some(after), FetchAction::Nothing),
                "{before} {policy}"
            );
        }
    }

    #[test]
    fn completed_restore_lists_retained_pvcs() {
        let provided = restore_with(json!({"confirm": "c1"}), json!({"phase": "Restoring"}));
        let new = cluster(json!({}), json!({"clusterId": "c2", "phase": "Running"}));
        let message = |unused: &[&str]| {
            let unused: Vec<String> = unused.iter().map(|name| (*name).to_owned()).collect();
            decide(&provided, Some(&new), |observed| observed.unused.clone_from(&unused)).status.message.unwrap()
        };
        assert!(message(&["data-a-1"]).ends_with("are kept: data-a-1"));
        assert!(message(&[]).contains("no volume of the old members is left"));
    }

    #[test]
    fn restore_resource_from_kubernetes_backup_never_reruns() {
        let phase = |own: Value, saved: Value| {
            let restore = restore_with(json!({"confirm": "c1"}), own);
            final_status(&restore, serde_json::from_value(saved).unwrap(), Timestamp::UNIX_EPOCH)?.phase
        };
        assert_eq!(phase(json!({}), json!({"phase": "Completed"})), Some(Phase::Completed));
        assert_eq!(phase(json!({}), json!({"phase": "Restoring"})), Some(Phase::Failed));
        assert_eq!(phase(json!({}), json!({"phase": "Pending"})), None);
        assert_eq!(phase(json!({"phase": "Restoring"}), Value::Null), None);
    }

    #[test]
    fn restore_does_not_start_in_spanning_hibernated_or_migrating_cluster() {
        let restore = restore_with(json!({"confirm": "c1"}), json!({}));
        let starts = |world: &World| decide(&restore, Some(&world.cluster), |_| {}).fetch == FetchAction::Start;
        let following = With(|world| {
            world.cluster.status.as_mut().unwrap().migration = from_json(json!({"phase": "Following"}));
        });
        assert_blocked_by(starts, &[], &[Spanning, Replicas(0), following]);
    }

    #[test]
    fn old_members_with_deleted_pvcs_stop_only_with_delete_policy() {
        let cluster = cluster(json!({}), json!({"clusterId": "c1"}));
        for (policy, phase) in [("Retain", Phase::Checking), ("Delete", Phase::Restoring)] {
            let restore = restore_with(json!({"confirm": "c1", "oldVolumes": policy}), json!({}));
            let decision = decide(&restore, Some(&cluster), |observed| {
                observed.fetch = JobOutcome::Succeeded(None);
                observed.terminating.push("data-a".to_owned());
            });
            assert_eq!(decision.status.phase, Some(phase), "{policy}");
        }
    }

    #[test]
    fn target_pvc_is_usable_only_if_live_or_mounted_in_this_attempt() {
        let is_usable = |world: &World| {
            let member = &world.members[0];
            TargetPvc::new(member.pvc.as_ref(), Some(member), world.restore.is_some()) == TargetPvc::Present
        };
        assert_allowed_by(is_usable, &[], &[Restore(Policy::Retain)]);
        assert_blocked_by(is_usable, &[Restore(Policy::Retain), PvcDeleted(0)], &[NoPod(0), PodStuck(0)]);
    }

    #[test]
    fn deleted_pvc_rolls_restore_back_only_before_new_cluster_serves() {
        let restore = restore_with(json!({"confirm": "c1"}), json!({"phase": "Restoring"}));
        for (id, phase) in [("c1", Phase::Checking), ("c2", Phase::Restoring)] {
            let cluster = cluster(json!({}), json!({"clusterId": id, "phase": "Changing"}));
            let new = decide(&restore, Some(&cluster), |observed| observed.target_pvc = TargetPvc::Missing);
            let old = decide(&restore, Some(&cluster), |observed| observed.terminating.push("data-a".to_owned()));
            assert_eq!([new.status.phase, old.status.phase], [Some(phase); 2], "{id}");
        }
    }
}
