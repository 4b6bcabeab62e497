//! Reconciles an `EtcdBackup`. One Job takes the backup, and the termination message of its pod becomes the status.

use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::batch::v1::Job;
use kube::api::{Api, DeleteParams, Patch, PatchParams};
use kube::runtime::controller::Action;
use kube::runtime::events::EventType;
use kube::{Resource, ResourceExt};
use serde_json::json;

use super::job::{Followed, follow};
use super::saved::{recall, write_and_save};
use super::{Context, Error, TROUBLED, WAITING, backups_of, find, fresh};
use crate::crd::backup::{EtcdBackup, EtcdBackupStatus, Phase};
use crate::crd::{EtcdBackupSchedule, label};
use crate::desired::backup::job;
use crate::observe::job::Outcome;
use crate::observe::{cache, source};
use crate::plan::backup::{self, Act, Decision, FINALIZER, REFERENCE_MISSING, Seen};
use crate::{act, events};

pub async fn reconcile(backup: Arc<EtcdBackup>, context: Arc<Context>) -> Result<Action, Error> {
    if !context.knows_all().await {
        return Ok(Action::await_change());
    }
    let namespace = backup.namespace().unwrap_or_default();
    let Some(backup) = fresh(&context.client, &*backup).await? else { return Ok(Action::await_change()) };
    let (name, uid) = (backup.name_any(), backup.uid().unwrap_or_default());
    let phase = backup.status.as_ref().and_then(|status| status.phase);
    let (saved, schedule) = (recall(&backup), schedule_of(&backup, &context));
    if let Some(status) = backup::restored(&backup, saved, schedule.as_deref(), Timestamp::now()) {
        write_and_save(&context, &backup, backup.status.as_ref(), &status).await?;
        return Ok(Action::requeue(WAITING));
    }
    let is_leaving = backup.metadata.deletion_timestamp.is_some();
    // A finished backup no longer depends on its Job.
    let take = if is_leaving || !has_ended(&backup) {
        follow(&context.client, &namespace, &job::name_of_take(&name), &uid).await?
    } else {
        Followed::absent()
    };
    let seen = observe(&backup, take.outcome.clone(), &context).await?;
    let Decision { mut act, mut status } = backup::next(&seen);
    let mut is_held_back = false;
    match act_on(act, &backup, &namespace, &context).await {
        // Without a status, other backups and the schedule would wait for this one.
        Err(Error::Kubernetes(error)) if act == Act::Take && act::is_refusal(&error) => {
            act = Act::Nothing;
            status = backup::refused(&seen, act::is_invalid(&error), &act::sentence(&error));
        }
        Err(Error::Kubernetes(error)) if act == Act::Delete && act::is_refusal(&error) => {
            (act, is_held_back) = (Act::Nothing, true);
            status = backup::held_back(&seen, &act::sentence(&error));
            publish_refusal(&backup, &status, &context).await;
        }
        done => done?,
    }
    if status.phase != phase && status.phase.is_some() {
        publish_event(&backup, status.phase, status.message.as_deref().unwrap_or_default(), &context).await;
    }
    if let Some(message) = backup::data_left(&seen).filter(|_| act == Act::Release) {
        let event = events::event(EventType::Warning, "BackupDataLeft", "Delete", &message, None);
        context.events.publish_about(&backup.object_ref(&()), vec![event]).await;
    }
    note_pruned(&backup, &seen.take, &context).await?;
    context.metrics.backup_seen(&backup, &status, phase);
    write_and_save(&context, &backup, backup.status.as_ref(), &status).await?;
    if status.phase == Some(Phase::Completed) {
        take.end(&context.client, &namespace).await?;
    }
    Ok(match (status.phase, act) {
        (_, Act::Protect | Act::Release | Act::Take | Act::Delete | Act::Stop) => Action::requeue(WAITING),
        (Some(Phase::Pending), _) => Action::requeue(TROUBLED),
        (Some(Phase::Running), _) => Action::requeue(WAITING),
        _ if is_held_back => Action::requeue(TROUBLED),
        _ if is_leaving => Action::requeue(WAITING),
        _ => Action::await_change(),
    })
}

async fn observe<'a>(backup: &'a EtcdBackup, take: Outcome, context: &Context) -> Result<Seen<'a>, Error> {
    let (namespace, uid) = (backup.namespace().unwrap_or_default(), backup.uid().unwrap_or_default());
    let is_copy = context.branch(backup).await?.is_some();
    let mut seen = Seen { take, is_copy, ..Seen::without_jobs(backup, Timestamp::now()) };
    if backup.metadata.deletion_timestamp.is_some() {
        seen.delete =
            follow(&context.client, &namespace, &job::name_of_delete(&backup.name_any()), &uid).await?.outcome;
        seen.is_ending = act::is_ending(&context.client, &namespace).await;
    } else if !has_ended(backup) && seen.take == Outcome::Absent {
        seen.obstacle = obstacle(backup, &namespace, context).await?;
    }
    Ok(seen)
}

fn has_ended(backup: &EtcdBackup) -> bool {
    matches!(backup.status.as_ref().and_then(|status| status.phase), Some(Phase::Completed | Phase::Failed))
}

fn schedule_of(backup: &EtcdBackup, context: &Context) -> Option<Arc<EtcdBackupSchedule>> {
    find(&context.schedules, &backup.namespace()?, backup.labels().get(label::SCHEDULE)?)
}

/// Handles the EtcdBackups whose data the Job has pruned. Scheduled backups are deleted. User-created backups are only
/// marked as pruned: a GitOps tool would recreate them, which would take a new backup under the old name.
async fn note_pruned(backup: &EtcdBackup, take: &Outcome, context: &Context) -> kube::Result<()> {
    let namespace = backup.namespace().unwrap_or_default();
    let others = backups_of(context, &namespace, &backup.spec.cluster_name);
    for other in others.iter().filter(|other| backup::has_pruned(backup, take, other)) {
        if other.labels().contains_key(label::SCHEDULE) {
            let uid = other.uid().unwrap_or_default();
            act::delete::<EtcdBackup>(&context.client, &namespace, &other.name_any(), &uid).await?;
        } else {
            write_and_save(context, &**other, other.status.as_ref(), &backup::pruned(other, Timestamp::now())).await?;
        }
    }
    Ok(())
}

async fn act_on(act: Act, backup: &EtcdBackup, namespace: &str, context: &Context) -> Result<(), Error> {
    let api: Api<EtcdBackup> = Api::namespaced(context.client.clone(), namespace);
    let finalizers = |wanted: Vec<String>| {
        let version = backup.metadata.resource_version.clone();
        Patch::Merge(json!({"metadata": {"finalizers": wanted, "resourceVersion": version}}))
    };
    let others = || backup.finalizers().iter().filter(|finalizer| *finalizer != FINALIZER).cloned();
    match act {
        Act::Nothing => {}
        Act::Protect => {
            let all = others().chain([FINALIZER.to_owned()]).collect();
            api.patch(&backup.name_any(), &PatchParams::default(), &finalizers(all)).await?;
        }
        Act::Release => {
            api.patch(&backup.name_any(), &PatchParams::default(), &finalizers(others().collect())).await?;
        }
        Act::Delete => {
            let deletion = context.platform.fit(job::delete(backup, &context.worker_image));
            act::ensure(&context.client, namespace, &deletion).await?;
        }
        Act::Stop => {
            let jobs: Api<Job> = Api::namespaced(context.client.clone(), namespace);
            // With foreground deletion, the Job exists until its pods are gone.
            act::gone(jobs.delete(&job::name_of_take(&backup.name_any()), &DeleteParams::foreground()).await)?;
        }
        Act::Take => {
            let Some(cluster) = context.cluster(namespace, &backup.spec.cluster_name) else { return Ok(()) };
            let Some(id) = cluster.formed_id() else { return Ok(()) };
            let schedule = schedule_of(backup, context);
            let retention = schedule.as_ref().and_then(|schedule| schedule.spec.retention.as_ref());
            let members = job::candidates(cache::of(&context.caches.members, &cluster), &cluster);
            let branch = context.branch(&*cluster).await?;
            let taking =
                job::take(backup, &cluster, (id, branch.as_deref()), &members, retention, &context.worker_image);
            act::ensure(&context.client, namespace, &context.platform.fit(taking)).await?;
        }
    }
    Ok(())
}

/// Returns what prevents the backup from starting.
async fn obstacle(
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
    // A cluster gets its id before its first member does, and a Job keeps the endpoints with which it was created.
    if job::candidates(cache::of(&context.caches.members, &cluster), &cluster).is_empty() {
        return Ok(Some(("ClusterNotFormed", format!("EtcdCluster {} has no member yet", spec.cluster_name))));
    }
    if let Some(missing) = source::missing(&context.client, namespace, &spec.store, spec.encryption.as_ref()).await? {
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
        context.events.publish_about(&backup.object_ref(&()), vec![event]).await;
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
    context.events.publish_about(&backup.object_ref(&()), vec![event]).await;
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::reconcile::fixture;

    #[tokio::test]
    async fn backup_waits_until_cluster_has_member() {
        let cluster = json!({"metadata": {"name": "a", "namespace": "ns"}, "spec": {}, "status": {"clusterId": "c1"}});
        let clusters = fixture::cache(vec![serde_json::from_value(cluster).unwrap()]);
        let context = fixture::context(fixture::api(|_, sent| (200, sent)).0, clusters);
        let backup = json!({"metadata": {}, "spec": {"clusterName": "a", "store": {"s3": {"bucket": "c"}}}});
        let found = obstacle(&serde_json::from_value(backup).unwrap(), "ns", &context).await.unwrap();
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
            let done = reconcile(Arc::new(backup), fixture::context(client, fixture::cache(Vec::new()))).await;
            assert_eq!(done.unwrap(), Action::requeue(TROUBLED));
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
