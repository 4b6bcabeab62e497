//! Reconciles an `EtcdRestore`. It fetches the backup's data and reports the progress. The reconcile of the
//! `EtcdCluster` replaces the members.

use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::{Api, DeleteParams};
use kube::runtime::controller::Action;
use kube::runtime::events::EventType;
use kube::{Client, Resource, ResourceExt};

use super::job::track;
use super::saved::{original_status, write_and_save};
use super::{Context, Error, POLL_INTERVAL, RETRY_INTERVAL, refetch, undo};
use crate::crd::restore::Phase;
use crate::crd::storage::Medium;
use crate::crd::v1alpha1::Origin;
use crate::crd::v1alpha1::{EtcdBackup, EtcdCluster, EtcdRestore, EtcdRestoreStatus};
use crate::desired::backup::origin::{BootstrapSource, MissingSource, RestoreSource};
use crate::desired::backup::{job, origin};
use crate::desired::{member, name, volume};
use crate::observe::{Member, cache, source};
use crate::plan::recovery::restore_request::{self, FetchAction, ObservedRestore, RestoreDecision, TargetPvc};
use crate::{act, events};

pub async fn reconcile(restore: Arc<EtcdRestore>, context: Arc<Context>) -> Result<Action, Error> {
    if restore.metadata.deletion_timestamp.is_some() || !context.caches_synced().await {
        return Ok(Action::await_change());
    }
    let namespace = restore.namespace().unwrap_or_default();
    let Some(restore) = refetch(&context.client, &*restore).await? else { return Ok(Action::await_change()) };
    let saved = original_status(&restore);
    if let Some(status) = restore_request::final_status(&restore, saved, Timestamp::now()) {
        write_and_save(&context, &restore, restore.status.as_ref(), &status).await?;
        return Ok(Action::await_change());
    }
    match (&restore.spec.undo, &restore.spec.origin) {
        (Some(undo), _) => undo::reconcile(&restore, undo, &context).await,
        (None, Some(origin)) => advance(&restore, origin, &namespace, &context).await,
        // An undo has neither form if an older CRD has pruned it.
        (None, None) => Ok(Action::await_change()),
    }
}

/// Advances an unfinished full restore.
async fn advance(restore: &EtcdRestore, origin: &Origin, namespace: &str, context: &Context) -> Result<Action, Error> {
    let before = restore.status.as_ref().and_then(|status| status.phase);
    let (name, uid) = (restore.name_any(), restore.uid().unwrap_or_default());
    let cluster_name = &restore.spec.cluster_name;
    if context.caches.faults.is_undecodable::<EtcdCluster>(namespace, cluster_name) {
        // An undecodable EtcdCluster is missing from the cache. Wait, or the restore would fail as if it were deleted.
        return Ok(Action::requeue(RETRY_INTERVAL));
    }
    let cluster = context.cluster(namespace, cluster_name);
    let backup = source::find_backup(&context.client, namespace, origin, Some(restore)).await?;
    let (found, missing) = find_source(origin, cluster.as_deref(), backup.as_ref(), context).await?;
    let tracked = track(&context.client, namespace, &job::fetch_job_name(&name), &uid).await?;
    let members = cluster.as_deref().map(|cluster| context.caches.objects(cluster).members).unwrap_or_default();
    let target_pvc = match &cluster {
        Some(cluster) if cluster.spec.storage.medium == Medium::Disk => {
            find_target_pvc(&context.client, namespace, restore, &members).await?
        }
        _ => TargetPvc::Present,
    };
    let is_old = |member: &&Member| member.object.spec.incarnation.as_ref() != Some(&uid);
    let terminating = members.iter().filter(is_old).filter(|member| member.would_lose_data());
    let observed = ObservedRestore {
        restore,
        cluster: cluster.as_deref(),
        other: find_preceding(restore, context),
        missing,
        source: backup.as_ref().and_then(origin::save_backup),
        fetch: tracked.outcome.clone(),
        target_pvc,
        retired: members.iter().filter(|member| member.is_retired()).count(),
        terminating: terminating.map(|member| name::pvc(&member.name())).collect(),
        unused: cluster.as_deref().map(|cluster| unused_pvcs(cluster, &members, context)).unwrap_or_default(),
        now: Timestamp::now(),
    };
    let RestoreDecision { fetch, mut status } = restore_request::next(&observed);
    if let (FetchAction::Start, Some(source), Some(cluster)) = (fetch, found, &cluster)
        && let Err(error) = start_fetch(restore, cluster, source, context).await
    {
        status = refused(&observed, error)?;
    }
    if fetch == FetchAction::Discard {
        let jobs: Api<Job> = Api::namespaced(context.client.clone(), namespace);
        // Foreground deletion keeps the Job until its pods, which may still mount the PVC, are gone.
        act::ignore_gone(jobs.delete(&job::fetch_job_name(&name), &DeleteParams::foreground()).await)?;
    }
    if status.phase == Some(Phase::Failed) {
        delete_target_pvc(&context.client, namespace, &name::bootstrap_member(cluster_name, &uid)).await?;
    }
    if status.phase != before {
        publish_event(restore, status.phase, status.message.as_deref().unwrap_or_default(), context).await;
    }
    write_and_save(context, restore, restore.status.as_ref(), &status).await?;
    if status.phase == Some(Phase::Restoring) {
        tracked.clean_up(&context.client, namespace).await?;
    }
    Ok(next_reconcile(status.phase))
}

pub(super) fn next_reconcile(phase: Option<Phase>) -> Action {
    match phase {
        Some(Phase::Completed | Phase::Failed) => Action::await_change(),
        Some(Phase::Pending) | None => Action::requeue(RETRY_INTERVAL),
        Some(Phase::Checking | Phase::Restoring) => Action::requeue(POLL_INTERVAL),
    }
}

/// Resolves the backup to restore, and reports any missing EtcdBackup, Secret or PVC.
pub(super) async fn find_source(
    origin: &Origin,
    cluster: Option<&EtcdCluster>,
    backup: Option<&EtcdBackup>,
    context: &Context,
) -> kube::Result<(Option<RestoreSource>, Option<MissingSource>)> {
    let Some(cluster) = cluster else {
        return Ok((None, Some(MissingSource::pending("the cluster is missing".to_owned()))));
    };
    let found = match RestoreSource::from_origin(origin, cluster, backup) {
        Ok(found) => found,
        Err(unavailable) => return Ok((None, Some(unavailable))),
    };
    let missing =
        source::missing_reference(&context.client, &found.namespace, &found.store, found.encryption.as_ref()).await?;
    Ok((Some(found), missing.map(MissingSource::pending)))
}

/// Returns the state of the PVC for the first new member.
async fn find_target_pvc(
    client: &Client,
    namespace: &str,
    restore: &EtcdRestore,
    members: &[Member],
) -> kube::Result<TargetPvc> {
    let name = name::bootstrap_member(&restore.spec.cluster_name, &restore.uid().unwrap_or_default());
    let member = members.iter().find(|member| member.name() == name);
    let pvcs: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
    let pvc = pvcs.get_opt(&name::pvc(&name)).await?;
    Ok(TargetPvc::new(pvc.as_ref(), member, restore_request::is_in_progress(restore)))
}

/// Returns the name of another EtcdRestore for the same cluster that goes first.
fn find_preceding(restore: &EtcdRestore, context: &Context) -> Option<String> {
    let goes_first = |other: &&Arc<EtcdRestore>| {
        other.namespace() == restore.namespace()
            && other.spec.cluster_name == restore.spec.cluster_name
            && other.uid() != restore.uid()
            && (restore_request::is_in_progress(other)
                || is_waiting(other) && restore_request::comes_before(other, restore))
    };
    context.caches.full_restores().iter().find(goes_first).map(|other| other.name_any())
}

/// Creates the PVC for the first new member, and the Job that fetches the backup's data into it.
async fn start_fetch(
    restore: &EtcdRestore,
    cluster: &EtcdCluster,
    source: RestoreSource,
    context: &Context,
) -> kube::Result<()> {
    let namespace = restore.namespace().unwrap_or_default();
    let member = member::first_for_restore(cluster, &restore.uid().unwrap_or_default());
    let from = BootstrapSource::Backup(Box::new(source.clone()));
    if let Some(pvc) = volume::pvc_for_restore(restore, cluster, &member, &from) {
        act::ensure(&context.client, &namespace, &pvc).await?;
    }
    let job = job::fetch(restore, cluster, &member, source, &context.worker_image);
    act::ensure(&context.client, &namespace, &context.platform.apply(job)).await
}

/// Converts a rejection by the API server into a status. Propagates other errors.
fn refused(observed: &ObservedRestore<'_>, error: kube::Error) -> kube::Result<EtcdRestoreStatus> {
    if !act::is_rejection(&error) {
        return Err(error);
    }
    Ok(restore_request::refused(observed, act::is_invalid(&error), &act::format_error(&error)))
}

/// Deletes the PVC for the first new member, if the EtcdRestore still owns it.
async fn delete_target_pvc(client: &Client, namespace: &str, member: &str) -> kube::Result<()> {
    let pvcs: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
    let found = pvcs.get_opt(&name::pvc(member)).await?;
    let Some(pvc) = found.filter(volume::is_owned_by_restore) else { return Ok(()) };
    act::delete::<PersistentVolumeClaim>(client, namespace, &pvc.name_any(), &pvc.uid().unwrap_or_default()).await
}

fn is_waiting(restore: &EtcdRestore) -> bool {
    let phase = restore.status.as_ref().and_then(|status| status.phase);
    phase == Some(Phase::Checking)
}

/// Returns the PVCs of the cluster that no member uses.
fn unused_pvcs(cluster: &EtcdCluster, members: &[Member], context: &Context) -> Vec<String> {
    let names: Vec<String> = members.iter().map(|member| name::pvc(&member.name())).collect();
    let pvcs = cache::for_cluster(&context.caches.pvcs, cluster).into_iter();
    let unused = pvcs.filter(|pvc| pvc.metadata.deletion_timestamp.is_none() && !names.contains(&pvc.name_any()));
    unused.map(|pvc| pvc.name_any()).collect()
}

pub(super) async fn publish_event(restore: &EtcdRestore, phase: Option<Phase>, message: &str, context: &Context) {
    let (type_, reason) = match phase {
        Some(Phase::Completed) => (EventType::Normal, "RestoreCompleted"),
        Some(Phase::Failed) => (EventType::Warning, "RestoreFailed"),
        Some(Phase::Restoring) => (EventType::Normal, "RestoreStarted"),
        Some(Phase::Checking) => (EventType::Normal, "RestoreChecking"),
        Some(Phase::Pending) | None => (EventType::Normal, "RestorePending"),
    };
    let event = events::event(type_, reason, "Restore", message, None);
    context.events.publish_for(&restore.object_ref(&()), vec![event]).await;
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use kube::runtime::reflector;
    use serde_json::json;

    use super::*;
    use crate::reconcile::fixture;

    /// At startup, the EtcdCluster cache may sync later than the EtcdRestore cache.
    #[tokio::test]
    async fn restore_waits_for_cluster_cache_sync() {
        let spec = json!({"clusterName": "a", "origin": {"backupName": "b"}, "confirm": "c1"});
        let object = json!({"apiVersion": "quorate.io/v1alpha1", "kind": "EtcdRestore",
            "metadata": {"name": "r", "namespace": "ns", "uid": "r-uid"}, "spec": spec, "status": {"phase": "Restoring"}});
        let restore: EtcdRestore = serde_json::from_value(object.clone()).unwrap();
        let (client, requests) = fixture::api(move |_, _| (200, object.clone()));
        let (clusters, _writer) = reflector::store();
        let reconciling = reconcile(Arc::new(restore), fixture::starting_context(client, clusters));
        assert!(tokio::time::timeout(Duration::from_millis(100), reconciling).await.is_err());
        assert!(requests.lock().is_empty(), "{requests:?}");
    }
}
