//! Reconciles an `EtcdBackup`. One Job takes the backup, and the termination message of its pod becomes the status.

use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::batch::v1::Job;
use kube::api::{Api, DeleteParams};
use kube::runtime::controller::Action;
use kube::runtime::events::EventType;
use kube::{Resource, ResourceExt};

use super::job::{TrackedJob, track};
use super::saved::{original_status, write_and_save};
use super::{Context, Error, POLL_INTERVAL, RETRY_INTERVAL, backups_of, find, refetch};
use crate::crd::backup::Phase;
use crate::crd::label;
use crate::crd::v1alpha1::{EtcdBackup, EtcdBackupSchedule, EtcdBackupStatus};
use crate::desired::backup::job;
use crate::observe::job::JobOutcome;
use crate::observe::{cache, source};
use crate::plan::backup::{self, BackupAction, BackupDecision, FINALIZER, ObservedBackup, REFERENCE_MISSING};
use crate::{act, events};

pub async fn reconcile(backup: Arc<EtcdBackup>, context: Arc<Context>) -> Result<Action, Error> {
    if !context.caches_synced().await {
        return Ok(Action::await_change());
    }
    let namespace = backup.namespace().unwrap_or_default();
    let Some(backup) = refetch(&context.client, &*backup).await? else { return Ok(Action::await_change()) };
    let (name, uid) = (backup.name_any(), backup.uid().unwrap_or_default());
    let phase = backup.status.as_ref().and_then(|status| status.phase);
    let (saved, schedule) = (original_status(&backup), schedule_of(&backup, &context));
    if let Some(status) = backup::restored(&backup, saved, schedule.as_deref(), Timestamp::now()) {
        write_and_save(&context, &backup, backup.status.as_ref(), &status).await?;
        return Ok(Action::requeue(POLL_INTERVAL));
    }
    let is_terminating = backup.metadata.deletion_timestamp.is_some();
    // A finished backup no longer depends on its Job.
    let backup_job = if is_terminating || !is_finished(&backup) {
        track(&context.client, &namespace, &job::backup_job_name(&name), &uid).await?
    } else {
        TrackedJob::absent()
    };
    let observed = observe(&backup, backup_job.outcome.clone(), &context).await?;
    let BackupDecision { mut action, mut status } = backup::next(&observed);
    let mut is_blocked = false;
    match execute(action, &backup, &namespace, &context).await {
        // Report the rejected Job in the status, or other backups and the schedule would keep waiting for this backup.
        Err(Error::Kubernetes(error)) if action == BackupAction::StartBackup && act::is_rejection(&error) => {
            action = BackupAction::Nothing;
            status = backup::refused(&observed, act::is_invalid(&error), &act::format_error(&error));
        }
        Err(Error::Kubernetes(error)) if action == BackupAction::DeleteData && act::is_rejection(&error) => {
            (action, is_blocked) = (BackupAction::Nothing, true);
            status = backup::deletion_blocked(&observed, &act::format_error(&error));
            publish_refusal(&backup, &status, &context).await;
        }
        result => result?,
    }
    if status.phase != phase && status.phase.is_some() {
        publish_event(&backup, status.phase, status.message.as_deref().unwrap_or_default(), &context).await;
    }
    if let Some(message) = backup::undeleted_data_warning(&observed).filter(|_| action == BackupAction::RemoveFinalizer)
    {
        let event = events::event(EventType::Warning, "BackupDataLeft", "Delete", &message, None);
        context.events.publish_for(&backup.object_ref(&()), vec![event]).await;
    }
    handle_pruned(&backup, &observed.backup_job, &context).await?;
    context.metrics.record_backup(&backup, &status, phase);
    write_and_save(&context, &backup, backup.status.as_ref(), &status).await?;
    if status.phase == Some(Phase::Completed) {
        backup_job.clean_up(&context.client, &namespace).await?;
    }
    Ok(match (status.phase, action) {
        (
            _,
            BackupAction::AddFinalizer
            | BackupAction::RemoveFinalizer
            | BackupAction::StartBackup
            | BackupAction::DeleteData
            | BackupAction::CancelBackup,
        ) => Action::requeue(POLL_INTERVAL),
        (Some(Phase::Pending), _) => Action::requeue(RETRY_INTERVAL),
        (Some(Phase::Running), _) => Action::requeue(POLL_INTERVAL),
        _ if is_blocked => Action::requeue(RETRY_INTERVAL),
        _ if is_terminating => Action::requeue(POLL_INTERVAL),
        _ => Action::await_change(),
    })
}

async fn observe<'a>(
    backup: &'a EtcdBackup,
    backup_job: JobOutcome,
    context: &Context,
) -> Result<ObservedBackup<'a>, Error> {
    let (namespace, uid) = (backup.namespace().unwrap_or_default(), backup.uid().unwrap_or_default());
    let is_copy = context.branch(backup).await?.is_some();
    let mut observed = ObservedBackup { backup_job, is_copy, ..ObservedBackup::without_jobs(backup, Timestamp::now()) };
    if backup.metadata.deletion_timestamp.is_some() {
        observed.delete_job =
            track(&context.client, &namespace, &job::delete_job_name(&backup.name_any()), &uid).await?.outcome;
        observed.is_namespace_terminating = act::is_namespace_terminating(&context.client, &namespace).await;
    } else if !is_finished(backup) && observed.backup_job == JobOutcome::Absent {
        observed.blocker = blocked_reason(backup, &namespace, context).await?;
    }
    Ok(observed)
}

fn is_finished(backup: &EtcdBackup) -> bool {
    matches!(backup.status.as_ref().and_then(|status| status.phase), Some(Phase::Completed | Phase::Failed))
}

fn schedule_of(backup: &EtcdBackup, context: &Context) -> Option<Arc<EtcdBackupSchedule>> {
    find(&context.schedules, &backup.namespace()?, backup.labels().get(label::SCHEDULE)?)
}

/// Cleans up older EtcdBackups whose data this backup's Job has deleted under the retention policy.
///
/// EtcdBackups created by a schedule are deleted. Those created by users are only marked as pruned. If they were
/// deleted, a GitOps tool would recreate them, which would take a new backup under the old name.
async fn handle_pruned(backup: &EtcdBackup, backup_job: &JobOutcome, context: &Context) -> kube::Result<()> {
    let namespace = backup.namespace().unwrap_or_default();
    let others = backups_of(context, &namespace, &backup.spec.cluster_name);
    for other in others.iter().filter(|other| backup::has_pruned(backup, backup_job, other)) {
        if other.labels().contains_key(label::SCHEDULE) {
            let uid = other.uid().unwrap_or_default();
            act::delete::<EtcdBackup>(&context.client, &namespace, &other.name_any(), &uid).await?;
        } else {
            write_and_save(context, &**other, other.status.as_ref(), &backup::pruned(other, Timestamp::now())).await?;
        }
    }
    Ok(())
}

async fn execute(action: BackupAction, backup: &EtcdBackup, namespace: &str, context: &Context) -> Result<(), Error> {
    match action {
        BackupAction::Nothing => {}
        BackupAction::AddFinalizer => act::set_finalizer(&context.client, backup, FINALIZER, true).await?,
        BackupAction::RemoveFinalizer => act::set_finalizer(&context.client, backup, FINALIZER, false).await?,
        BackupAction::DeleteData => {
            let deletion = context.platform.apply(job::delete(backup, &context.worker_image));
            act::ensure(&context.client, namespace, &deletion).await?;
        }
        BackupAction::CancelBackup => {
            let jobs: Api<Job> = Api::namespaced(context.client.clone(), namespace);
            // With foreground deletion, the Job exists until its pods are gone.
            act::ignore_gone(
                jobs.delete(&job::backup_job_name(&backup.name_any()), &DeleteParams::foreground()).await,
            )?;
        }
        BackupAction::StartBackup => {
            let Some(cluster) = context.cluster(namespace, &backup.spec.cluster_name) else { return Ok(()) };
            let Some(id) = cluster.formed_id() else { return Ok(()) };
            let schedule = schedule_of(backup, context);
            let retention = schedule.as_ref().and_then(|schedule| schedule.spec.retention.as_ref());
            let members = job::candidates(cache::for_cluster(&context.caches.members, &cluster), &cluster);
            let branch = context.branch(&*cluster).await?;
            let new_job =
                job::take(backup, &cluster, (id, branch.as_deref()), &members, retention, &context.worker_image);
            act::ensure(&context.client, namespace, &context.platform.apply(new_job)).await?;
        }
    }
    Ok(())
}

/// Returns what prevents the backup from starting.
async fn blocked_reason(
    backup: &EtcdBackup,
    namespace: &str,
    context: &Context,
) -> Result<Option<(&'static str, String)>, Error> {
    let spec = &backup.spec;
    let Some(cluster) = context.cluster(namespace, &spec.cluster_name) else {
        return Ok(Some((
            "ClusterMissing",
            format!("there is no EtcdCluster {} in this namespace", spec.cluster_name),
        )));
    };
    if cluster.status.as_ref().is_none_or(|status| status.cluster_id.is_none()) {
        return Ok(Some(("ClusterNotFormed", format!("EtcdCluster {} has not formed yet", spec.cluster_name))));
    }
    if cluster.spec.replicas == 0 {
        return Ok(Some(("ClusterHibernated", format!("EtcdCluster {} is hibernated", spec.cluster_name))));
    }
    // Wait until an EtcdMember has a member id, or the backup Job would get no endpoints. A new cluster has its cluster
    // id in the status slightly earlier.
    if job::candidates(cache::for_cluster(&context.caches.members, &cluster), &cluster).is_empty() {
        return Ok(Some(("ClusterNotFormed", format!("EtcdCluster {} has no member yet", spec.cluster_name))));
    }
    if let Some(missing) =
        source::missing_reference(&context.client, namespace, &spec.store, spec.encryption.as_ref()).await?
    {
        return Ok(Some((REFERENCE_MISSING, missing)));
    }
    let others = backups_of(context, namespace, &spec.cluster_name);
    let earlier = others.iter().find(|other| backup::waits_for(backup, other, Timestamp::now()));
    Ok(earlier
        .map(|other| ("WaitingForAnother", format!("waiting for EtcdBackup {} of the same cluster", other.name_any()))))
}

/// Publishes why the backup's data can't be deleted yet, unless the status already has the same message.
async fn publish_refusal(backup: &EtcdBackup, status: &EtcdBackupStatus, context: &Context) {
    let is_known = backup.status.as_ref().is_some_and(|before| before.message == status.message);
    if !is_known {
        let message = status.message.as_deref().unwrap_or_default();
        let event = events::event(EventType::Warning, "BackupDeletionHeldUp", "Delete", message, None);
        context.events.publish_for(&backup.object_ref(&()), vec![event]).await;
    }
}

async fn publish_event(backup: &EtcdBackup, phase: Option<Phase>, message: &str, context: &Context) {
    let (type_, reason) = match phase {
        Some(Phase::Completed) => (EventType::Normal, "BackupCompleted"),
        Some(Phase::Failed) => (EventType::Warning, "BackupFailed"),
        Some(Phase::Running) => (EventType::Normal, "BackupStarted"),
        Some(Phase::Pending) | None => (EventType::Normal, "BackupPending"),
    };
    let event = events::event(type_, reason, "Backup", message, None);
    context.events.publish_for(&backup.object_ref(&()), vec![event]).await;
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::reconcile::fixture;

    #[tokio::test]
    async fn backup_waits_until_cluster_has_member() {
        let cluster = json!({"metadata": {"name": "a", "namespace": "ns"}, "spec": {}, "status": {"clusterId": "c1"}});
        let clusters = fixture::cache(vec![serde_json::from_value(cluster).unwrap()]);
        let context = fixture::context(fixture::api(|_, sent| (200, sent)).0, clusters);
        let backup = json!({"metadata": {}, "spec": {"clusterName": "a", "store": {"s3": {"bucket": "c"}}}});
        let found = blocked_reason(&serde_json::from_value(backup).unwrap(), "ns", &context).await.unwrap();
        assert_eq!(found.map(|(reason, _)| reason), Some("ClusterNotFormed"));
    }

    /// The namespace's ResourceQuota allows no more Jobs.
    #[tokio::test]
    async fn rejected_deletion_job_is_reported_once_and_retried() {
        let metadata = json!({"name": "b", "namespace": "ns", "uid": "b-uid", "finalizers": [FINALIZER],
            "creationTimestamp": "2026-11-28T05:00:00Z", "deletionTimestamp": "2026-11-28T06:00:00Z"});
        let spec = json!({"clusterName": "a", "store": {"s3": {"bucket": "c"}}, "deletionPolicy": "Delete"});
        let mut object = json!({"apiVersion": "quorate.io/v1alpha1", "kind": "EtcdBackup", "metadata": metadata, "spec": spec,
            "status": {"phase": "Completed", "id": "x"}});
        for is_new in [true, false] {
            let stored = object.clone();
            let (written, status) = std::sync::mpsc::sync_channel(1);
            let (client, requests) = fixture::api(move |line, sent| match line.split_once(' ').unwrap() {
                ("POST", path) if path.ends_with("/jobs") => {
                    let message = "exceeded quota: count/jobs.batch=0";
                    (403, json!({"status": "Failure", "code": 403, "reason": "Forbidden", "message": message}))
                }
                ("GET", path) if path.contains("/jobs/") => {
                    (404, json!({"status": "Failure", "code": 404, "reason": "NotFound"}))
                }
                ("GET", "/api/v1/namespaces/ns") => (200, json!({"metadata": {"name": "ns"}})),
                ("PATCH", path) if path.ends_with("/status") => {
                    written.send(sent["status"].clone()).unwrap();
                    (200, stored.clone())
                }
                ("POST", _) => (201, sent),
                _ => (200, stored.clone()),
            });
            let backup: EtcdBackup = serde_json::from_value(object.clone()).unwrap();
            let result = reconcile(Arc::new(backup), fixture::context(client, fixture::cache(Vec::new()))).await;
            assert_eq!(result.unwrap(), Action::requeue(RETRY_INTERVAL));
            let has_event = requests.lock().iter().any(|line| line.starts_with("POST") && line.ends_with("/events"));
            assert_eq!(has_event, is_new);
            // An unchanged status isn't written again.
            let status: Option<Value> = status.try_recv().ok();
            assert_eq!(status.is_some(), is_new);
            if let Some(status) = status {
                let condition = &status["conditions"][0];
                assert_eq!((&condition["type"], &condition["status"]), (&json!("Deleted"), &json!("False")));
                assert!(condition["message"].as_str().unwrap().contains("exceeded quota"), "{status:#}");
                object["status"] = status;
            }
        }
    }
}
