//! Plans the next action for an `EtcdRestore`. [`super::restore`] plans the changes to the cluster itself.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt;

use crate::crd::bootstrap::Origin;
use crate::crd::restore::{EtcdRestore, EtcdRestoreStatus, Phase, RESTORED};
use crate::crd::storage::{Medium, Policy};
use crate::crd::{EtcdCluster, status};
use crate::desired::backup::origin::Lack;
use crate::observe::job::{Failure, Outcome};
use crate::observe::{Member, pod};
use crate::plan::backup::JOB_REFUSED;
use crate::plan::readiness::{self, Readiness};

/// Observed state of an EtcdRestore and its target cluster.
pub struct Seen<'a> {
    pub restore: &'a EtcdRestore,
    pub cluster: Option<&'a EtcdCluster>,
    /// Name of another EtcdRestore for this cluster that goes first.
    pub other: Option<String>,
    /// Reason why the backup isn't available.
    pub missing: Option<Lack>,
    /// The EtcdBackup as JSON, for the status.
    pub source: Option<String>,
    /// State of the Job that fetches the backup's data into the volume of the first new member.
    pub fetch: Outcome,
    /// State of the first new member's PVC.
    pub copy: Copy,
    /// Number of old members that are retired but not deleted yet.
    pub retired: usize,
    /// Deleted PVCs of old members. Kubernetes keeps them until their pods terminate.
    pub ending: Vec<String>,
    /// PVCs that no member uses.
    pub unused: Vec<String>,
    pub now: Timestamp,
}

/// State of the PVC into which the backup is fetched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Copy {
    /// The PVC exists, the new member already runs with it, or the cluster stores its data in memory.
    Held,
    Missing,
    /// The PVC is being deleted, or the member of an earlier attempt still exists. Nothing can be fetched yet.
    Ending,
}

impl Copy {
    /// `member` is the first new member, if its EtcdMember exists. `has_begun` is true once the restore may create that
    /// member.
    pub fn of(claim: Option<&PersistentVolumeClaim>, member: Option<&Member>, has_begun: bool) -> Self {
        // A running pod keeps its volume even if the PVC was deleted.
        let is_held = member.and_then(|member| member.pod.as_ref()).is_some_and(pod::has_run);
        match claim {
            _ if has_begun && is_held => Self::Held,
            _ if !has_begun && member.is_some() => Self::Ending,
            None => Self::Missing,
            Some(claim) if claim.metadata.deletion_timestamp.is_some() => Self::Ending,
            Some(_) => Self::Held,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fetch {
    Leave,
    /// Creates the PVC, and the Job that fetches the backup into it.
    Begin,
    /// Deletes the Job, so that another one can be created.
    Discard,
}

#[derive(Debug)]
pub struct Decision {
    pub fetch: Fetch,
    pub status: EtcdRestoreStatus,
}

pub fn next(seen: &Seen<'_>) -> Decision {
    let before = seen.restore.status.clone().unwrap_or_default();
    match before.phase {
        Some(Phase::Completed | Phase::Failed) => {
            Decision { fetch: Fetch::Leave, status: ended(seen.restore, seen.now) }
        }
        Some(Phase::Restoring) => follow(seen, before),
        None | Some(Phase::Pending | Phase::Checking) => prepare(seen, before),
    }
}

/// Returns the final status if the restore has nothing left to do. An EtcdRestore that comes from a Kubernetes backup
/// runs only if its original, whose status is `saved`, never started.
pub fn result(restore: &EtcdRestore, saved: Option<EtcdRestoreStatus>, now: Timestamp) -> Option<EtcdRestoreStatus> {
    let own = restore.status.clone().filter(|status| status.phase.is_some());
    let is_own = own.is_some();
    let status = own.or(saved)?;
    match status.phase? {
        Phase::Completed | Phase::Failed => Some(ended(&EtcdRestore { status: Some(status), ..restore.clone() }, now)),
        Phase::Checking | Phase::Restoring if !is_own => {
            let message = "create another EtcdRestore: this one was restored from a Kubernetes backup while it ran";
            Some(describe(restore, status, now, Phase::Failed, ("ResultUnknown", message.to_owned())))
        }
        Phase::Pending | Phase::Checking | Phase::Restoring => None,
    }
}

/// Keeps the result of a finished restore, but updates `observedGeneration`, because some spec fields are mutable.
fn ended(restore: &EtcdRestore, now: Timestamp) -> EtcdRestoreStatus {
    let status = restore.status.clone().unwrap_or_default();
    let Some(phase) = status.phase else { return status };
    let restored = status.conditions.iter().find(|condition| condition.type_ == RESTORED);
    let reason = restored.map_or_else(|| format!("{phase:?}"), |restored| restored.reason.clone());
    let message = status.message.clone().unwrap_or_default();
    describe(restore, status, now, phase, (&reason, message))
}

/// Checks the preconditions and fetches the backup, without changing the cluster.
fn prepare(seen: &Seen<'_>, before: EtcdRestoreStatus) -> Decision {
    if let Err(Obstacle { phase, reason, message }) = check(seen) {
        return say(seen, before, phase, reason, message);
    }
    let source = before.source.clone().or_else(|| seen.source.clone());
    fetch(seen, EtcdRestoreStatus { source, ..before })
}

/// Why a restore can't start.
struct Obstacle {
    /// `Pending` if the restore starts once the cause is fixed. `Failed` if the user must create another EtcdRestore.
    phase: Phase,
    reason: &'static str,
    message: String,
}

impl Obstacle {
    fn pending(reason: &'static str, message: String) -> Self {
        Self { phase: Phase::Pending, reason, message }
    }

    fn failed(reason: &'static str, message: String) -> Self {
        Self { phase: Phase::Failed, reason, message }
    }
}

fn check(seen: &Seen<'_>) -> Result<(), Obstacle> {
    let (cluster, id) = find_cluster(seen)?;
    check_kind(seen, cluster)?;
    check_confirmation(seen, &id)?;
    check_idle(seen, cluster)?;
    check_backup(seen)
}

/// Returns the cluster and its id.
fn find_cluster<'a>(seen: &Seen<'a>) -> Result<(&'a EtcdCluster, String), Obstacle> {
    let name = &seen.restore.spec.cluster_name;
    let Some(cluster) = seen.cluster else {
        let lack = Lack::misspelt(format!("there is no EtcdCluster {name} in this namespace"));
        if !lack.is_final(seen.restore.metadata.creation_timestamp.as_ref(), seen.now) {
            return Err(Obstacle::pending("ClusterMissing", lack.why));
        }
        let message = format!(
            "{}; create another EtcdRestore with the name of one that `kubectl get etcdclusters` shows",
            lack.why
        );
        return Err(Obstacle::failed("ClusterMissing", message));
    };
    let id = cluster.status.as_ref().and_then(|status| status.cluster_id.clone());
    let id = id.ok_or_else(|| Obstacle::pending("ClusterMissing", format!("EtcdCluster {name} has not formed yet")))?;
    Ok((cluster, id))
}

/// Rejects clusters that don't support an in-place restore.
fn check_kind(seen: &Seen<'_>, cluster: &EtcdCluster) -> Result<(), Obstacle> {
    if cluster.spec.spanning().is_some() {
        let message = "spec.clusterName: this cluster has members in other Kubernetes clusters, which would continue with the old data; create a new \
                       cluster with bootstrap.restore"
            .to_owned();
        return Err(Obstacle::failed("InvalidSpec", message));
    }
    if cluster.spec.storage.medium == Medium::Memory && seen.restore.spec.old_volumes == Policy::Retain {
        let message = "spec.oldVolumes: the cluster's storage.medium is Memory, so its old data can't be kept; to accept that, create another EtcdRestore with oldVolumes Delete"
            .to_owned();
        return Err(Obstacle::failed("InvalidSpec", message));
    }
    Ok(())
}

/// Checks that the user has named the cluster whose data will be lost.
fn check_confirmation(seen: &Seen<'_>, id: &str) -> Result<(), Obstacle> {
    let spec = &seen.restore.spec;
    if spec.confirm.as_deref() == Some(id) {
        return Ok(());
    }
    let given = spec.confirm.as_ref().map(|given| format!(" (it says {given:?})")).unwrap_or_default();
    let message = format!(
        "set spec.confirm to {id:?}{given}: all data of cluster {} is then replaced by the backup's. Later writes are only on the old \
         members' PVCs, which spec.oldVolumes keeps or deletes",
        spec.cluster_name
    );
    Err(Obstacle::pending("ConfirmationMissing", message))
}

/// Checks that nothing else changes the cluster.
fn check_idle(seen: &Seen<'_>, cluster: &EtcdCluster) -> Result<(), Obstacle> {
    if let Some(other) = &seen.other {
        let message = format!("EtcdRestore {other} is in progress for this cluster");
        return Err(Obstacle::pending("WaitingForAnother", message));
    }
    if cluster.spec.paused || cluster.spec.replicas == 0 {
        let message = "the cluster is paused or hibernated: unpause or resume it first".to_owned();
        return Err(Obstacle::pending("ClusterPaused", message));
    }
    let migration = cluster.status.as_ref().and_then(|status| status.migration.as_ref());
    if migration.is_some_and(|one| one.phase != status::MigrationPhase::Done) {
        let message = "the cluster still follows another etcd: set its spec.cutOver first".to_owned();
        return Err(Obstacle::pending("Migrating", message));
    }
    Ok(())
}

fn check_backup(seen: &Seen<'_>) -> Result<(), Obstacle> {
    // Once the Job exists, it needs neither the EtcdBackup nor the Secrets.
    let Some(lack) = seen.missing.as_ref().filter(|_| seen.fetch == Outcome::Absent) else { return Ok(()) };
    if !lack.is_final(seen.restore.metadata.creation_timestamp.as_ref(), seen.now) {
        return Err(Obstacle::pending("BackupMissing", lack.why.clone()));
    }
    let message = format!(
        "{}, and the cluster was left as it is; create another EtcdRestore with a backup that `kubectl get etcdbackups` shows as Completed",
        lack.why
    );
    Err(Obstacle::failed("BackupMissing", message))
}

/// Decides what happens next with the Job that fetches the backup's data.
fn fetch(seen: &Seen<'_>, before: EtcdRestoreStatus) -> Decision {
    let fetching = |trouble: &str| {
        let message = format!("the backup's data is being fetched, and the cluster continues to serve{trouble}");
        say(seen, before.clone(), Phase::Checking, "Checking", message)
    };
    match &seen.fetch {
        Outcome::Absent if seen.copy == Copy::Ending => {
            fetching(" (waiting until the PVC of an earlier attempt is gone)")
        }
        Outcome::Absent => Decision { fetch: Fetch::Begin, ..fetching("") },
        Outcome::Running { .. } | Outcome::Succeeded(_) if seen.copy != Copy::Held => {
            Decision { fetch: Fetch::Discard, ..fetching(" (again, because its PVC was deleted)") }
        }
        Outcome::Running { failed, trouble } => {
            let trouble = trouble.as_ref().map(|trouble| format!(" ({trouble}; {failed} attempts failed)"));
            fetching(&trouble.unwrap_or_default())
        }
        Outcome::Succeeded(_) if would_lose_data(seen) => say(
            seen,
            before,
            Phase::Checking,
            "Checking",
            format!("the backup's data has been fetched; {}", waits(seen)),
        ),
        Outcome::Succeeded(report) => {
            let restored = report.as_ref().and_then(|report| report.get("restored"));
            let mut status = before;
            status.restored = restored.and_then(|restored| serde_json::from_value(restored.clone()).ok());
            status.started = Some(Time(seen.now));
            let message = "the backup's data has been fetched; the old members are being stopped".to_owned();
            say(seen, status, Phase::Restoring, "Restoring", message)
        }
        Outcome::Failed(Failure { reason, message, .. }) => {
            let message = format!(
                "the backup can't be used, and the cluster was left as it is: {message}; an EtcdRestore can't be changed: create another one when \
                 the problem is solved"
            );
            // Delete the Job, because its pods would block the deletion of the unneeded PVC.
            Decision { fetch: Fetch::Discard, ..say(seen, before, Phase::Failed, reason, message) }
        }
    }
}

/// Returns the status of a restore whose Job or PVC the API server has rejected. Retrying can't fix an invalid object,
/// so that fails the restore.
pub fn refused(seen: &Seen<'_>, is_invalid: bool, words: &str) -> EtcdRestoreStatus {
    let before = seen.restore.status.clone().unwrap_or_default();
    let phase = if is_invalid { Phase::Failed } else { Phase::Pending };
    let message =
        format!("the backup's data can't be fetched, and the cluster was left as it is: Kubernetes refuses: {words}");
    say(seen, before, phase, JOB_REFUSED, message).status
}

/// Returns whether stopping the old members would delete data that `spec.oldVolumes` should retain.
fn would_lose_data(seen: &Seen<'_>) -> bool {
    seen.restore.spec.old_volumes == Policy::Retain && !seen.ending.is_empty()
}

fn waits(seen: &Seen<'_>) -> String {
    format!(
        "PVCs of the old members were deleted ({}): the restore waits until other members, whose PVCs can be kept, have replaced them",
        seen.ending.join(", ")
    )
}

fn follow(seen: &Seen<'_>, mut before: EtcdRestoreStatus) -> Decision {
    let spec = &seen.restore.spec;
    let Some(cluster) = seen.cluster else {
        let message = format!(
            "EtcdCluster {} was deleted while its data was being replaced; create it again with bootstrap.restore to get the backup's data",
            spec.cluster_name
        );
        return say(seen, before, Phase::Failed, "ClusterMissing", message);
    };
    let status = cluster.status.clone().unwrap_or_default();
    let is_new = status.cluster_id.is_some() && status.cluster_id != spec.confirm;
    // Delete the Job, because its pod would block a later deletion of the PVC.
    let fetch = if is_new && seen.fetch != Outcome::Absent { Fetch::Discard } else { Fetch::Leave };
    if is_new && status.phase == Some(status::Phase::Running) && seen.retired == 0 {
        before.finished = Some(Time(seen.now));
        let kept = match (spec.old_volumes, seen.unused.is_empty()) {
            (Policy::Delete, _) => String::new(),
            (Policy::Retain, false) => format!("; PVCs that no member uses are kept: {}", seen.unused.join(", ")),
            (Policy::Retain, true) => {
                "; no volume of the old members is left, because their PVCs were deleted".to_owned()
            }
        };
        let message = format!("the cluster has the backup's data{kept}{}", old_users(&spec.origin));
        return Decision { fetch, ..say(seen, before, Phase::Completed, "Completed", message) };
    }
    // Roll back to the old members, as if the EtcdRestore had been deleted. They are retired again after the next
    // fetch.
    if !is_new && seen.copy != Copy::Held {
        let message = "the PVC with the backup's data was deleted: the old members serve again, and the data is fetched again";
        let status = say(seen, before, Phase::Checking, "Checking", message.to_owned()).status;
        return Decision { fetch: Fetch::Discard, status };
    }
    if !is_new && would_lose_data(seen) {
        return say(seen, before, Phase::Checking, "Checking", waits(seen));
    }
    let message = status.message.unwrap_or_else(|| "the data of the cluster is being replaced".to_owned());
    Decision { fetch, ..say(seen, before, Phase::Restoring, "Restoring", message) }
}

/// Returns a warning to append to the message of a point-in-time restore (PITR). The recorder captures key changes, but
/// not auth changes.
pub fn old_users(origin: &Origin) -> &'static str {
    match &origin.select {
        Some(select) if select.time.is_some() || select.revision.is_some() => {
            "; check users, roles and passwords: they are as at the backup, so users that were deleted after it exist again"
        }
        _ => "",
    }
}

fn say(seen: &Seen<'_>, status: EtcdRestoreStatus, phase: Phase, reason: &str, message: String) -> Decision {
    Decision { fetch: Fetch::Leave, status: describe(seen.restore, status, seen.now, phase, (reason, message)) }
}

fn describe(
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
    status.conditions = readiness::of_work(&before, RESTORED, readiness, (reason, &message), generation, now);
    status.observed_generation = generation;
    status.phase = Some(phase);
    status.message = Some(message);
    status
}

/// Returns whether the restore has started to change its cluster and hasn't finished.
pub fn is_at_work(restore: &EtcdRestore) -> bool {
    restore.status.as_ref().is_some_and(|status| status.phase == Some(Phase::Restoring))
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
    use crate::desired::backup::origin::{self, Source};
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
    fn rejected_job_is_reported_and_invalid_job_fails_restore() {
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
    fn restore_requires_confirmation_and_completed_backup() {
        let running = cluster(json!({}), json!({"clusterId": "c1", "phase": "Running"}));
        let reason = |decision: &Decision| decision.status.conditions[0].reason.clone();
        for (given, wanted) in
            [(json!({}), "set spec.confirm to \"c1\":"), (json!({"confirm": "c2"}), "(it says \"c2\")")]
        {
            let waits = decide(&restore_with(given, json!({})), Some(&running), |_| {});
            assert_eq!((reason(&waits).as_str(), waits.fetch), ("ConfirmationMissing", Fetch::Leave));
            assert!(waits.status.message.unwrap().contains(wanted));
        }
        let given = restore_with(json!({"confirm": "c1"}), json!({}));
        assert_eq!(reason(&decide(&given, None, |_| {})), "ClusterMissing");
        assert_eq!(
            reason(&decide(&given, Some(&running), |seen| seen.other = Some("x".to_owned()))),
            "WaitingForAnother"
        );
        let waits =
            decide(&given, Some(&running), |seen| seen.missing = Some(Lack::until_made("no Secret".to_owned())));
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
        assert!(failed.status.message.unwrap().contains("part 3; an EtcdRestore can't be changed: create another one"));
    }

    #[test]
    fn restore_completes_when_new_cluster_runs_and_old_members_are_gone() {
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
    fn kstatus_reflects_restore_phase() {
        let running = cluster(json!({}), json!({"clusterId": "c2", "phase": "Running"}));
        let verdict = |restore: &EtcdRestore, cluster: Option<&EtcdCluster>| {
            kstatus(restore.metadata.generation, &decide(restore, cluster, |_| {}).status)
        };
        assert_eq!(verdict(&restore_with(json!({}), json!({})), Some(&running)), "InProgress");
        let given = restore_with(json!({"confirm": "c1"}), json!({"phase": "Restoring"}));
        assert_eq!((verdict(&given, Some(&running)), verdict(&given, None)), ("Current", "Failed"));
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
        assert_eq!(decide(&agreed, Some(&memory), |_| {}).fetch, Fetch::Begin);
    }

    #[test]
    fn failed_or_missing_backup_fails_restore_with_remedy() {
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
            assert_eq!(message.contains("create another EtcdRestore"), decision.status.phase == Some(Phase::Failed));
            decision.status.phase.unwrap()
        };
        assert_eq!(phase_after(0, lack(Some(json!({"phase": "Failed"})))), Phase::Failed);
        assert_eq!(phase_after(900, lack(Some(json!({"phase": "Running"})))), Phase::Pending);
        // The EtcdBackup may be created shortly after the EtcdRestore.
        assert_eq!(phase_after(5, lack(None)), Phase::Pending);
        assert_eq!(phase_after(60, lack(None)), Phase::Failed);
    }

    #[test]
    fn restore_survives_backup_resource_deletion_after_fetch_starts() {
        let running = cluster(json!({}), json!({"clusterId": "c1", "phase": "Running"}));
        let begun = decide(&restore_with(json!({"confirm": "c1"}), json!({})), Some(&running), |_| {});
        assert_eq!((begun.fetch, begun.status.source.as_deref()), (Fetch::Begin, Some("noted")));
        let later = restore_with(json!({"confirm": "c1"}), json!({"phase": "Checking", "source": "noted"}));
        for (fetch, phase) in [
            (Outcome::Running { failed: 0, trouble: None }, Phase::Checking),
            (Outcome::Succeeded(None), Phase::Restoring),
        ] {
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
    fn unknown_cluster_fails_restore_after_one_minute() {
        let now: Timestamp = "2026-11-28T05:00:10Z".parse().unwrap();
        for (seconds, phase) in [(5, Phase::Pending), (60, Phase::Failed)] {
            let mut given = restore_with(json!({"confirm": "c1"}), json!({}));
            given.metadata.creation_timestamp = Some(Time(now - jiff::SignedDuration::from_secs(seconds)));
            let status = decide(&given, None, |_| {}).status;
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
                "no rollback once clients write to the new cluster"
            );
        }
        assert_eq!(lost(&checking, &running, Copy::Ending, Outcome::Absent), (Phase::Checking, Fetch::Leave));
        assert_eq!(lost(&checking, &running, Copy::Missing, Outcome::Absent), (Phase::Checking, Fetch::Begin));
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
            let given = restore_with(json!({"confirm": "c1", "oldVolumes": policy}), json!({"phase": before}));
            let decision = decide(&given, Some(&running), |seen| {
                seen.fetch = Outcome::Succeeded(None);
                seen.ending = vec!["data-a-1".to_owned()];
            });
            assert_eq!((decision.status.phase, decision.fetch), (Some(after), Fetch::Leave), "{before} {policy}");
        }
    }

    #[test]
    fn completed_restore_lists_retained_pvcs() {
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
    fn restore_resource_from_kubernetes_backup_never_reruns() {
        let phase = |own: Value, saved: Value| {
            let restore = restore_with(json!({"confirm": "c1"}), own);
            result(&restore, serde_json::from_value(saved).unwrap(), Timestamp::UNIX_EPOCH)?.phase
        };
        assert_eq!(phase(json!({}), json!({"phase": "Completed"})), Some(Phase::Completed));
        assert_eq!(phase(json!({}), json!({"phase": "Restoring"})), Some(Phase::Failed));
        assert_eq!(phase(json!({}), json!({"phase": "Pending"})), None);
        assert_eq!(phase(json!({"phase": "Restoring"}), Value::Null), None);
    }
}
