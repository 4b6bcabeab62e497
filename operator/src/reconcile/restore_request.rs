//! Reconciles an `EtcdRestore`. It fetches the backup's data and reports the progress. The reconcile of the `EtcdCluster` replaces the
//! members.

use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::{Api, DeleteParams};
use kube::runtime::controller::Action;
use kube::runtime::events::EventType;
use kube::{Client, Resource, ResourceExt};

use super::job::follow;
use super::saved::{recall, write_and_save};
use super::{Context, Error, TROUBLED, WAITING, fresh};
use crate::crd::restore::{EtcdRestore, EtcdRestoreStatus, Phase};
use crate::crd::storage::Medium;
use crate::crd::{EtcdBackup, EtcdCluster};
use crate::desired::backup::origin::{Lack, Source};
use crate::desired::backup::{job, origin};
use crate::desired::{member, name, volume};
use crate::observe::{Member, cache, source};
use crate::plan::recovery::restore_request::{self, Copy, Decision, Fetch, Seen};
use crate::{act, events};

pub async fn reconcile(restore: Arc<EtcdRestore>, context: Arc<Context>) -> Result<Action, Error> {
    if restore.metadata.deletion_timestamp.is_some() || !context.knows_all().await {
        return Ok(Action::await_change());
    }
    let namespace = restore.namespace().unwrap_or_default();
    let Some(restore) = fresh(&context.client, &*restore).await? else { return Ok(Action::await_change()) };
    if let Some(status) = restore_request::result(&restore, recall(&restore), Timestamp::now()) {
        write_and_save(&context, &restore, restore.status.as_ref(), &status).await?;
        return Ok(Action::await_change());
    }
    advance(restore, &namespace, &context).await
}

/// Advances an unfinished restore.
async fn advance(restore: EtcdRestore, namespace: &str, context: &Context) -> Result<Action, Error> {
    let before = restore.status.as_ref().and_then(|status| status.phase);
    let (name, uid) = (restore.name_any(), restore.uid().unwrap_or_default());
    let cluster_name = &restore.spec.cluster_name;
    if context.caches.faults.is_undecodable::<EtcdCluster>(namespace, cluster_name) {
        // The cluster would count as deleted, and the restore would fail.
        return Ok(Action::requeue(TROUBLED));
    }
    let cluster = context.cluster(namespace, cluster_name);
    let backup = source::backup(&context.client, namespace, &restore.spec.origin, Some(&restore)).await?;
    let (found, missing) = find_source(&restore, cluster.as_deref(), backup.as_ref(), context).await?;
    let followed = follow(&context.client, namespace, &job::name_of_fetch(&name), &uid).await?;
    let members = cluster.as_deref().map(|cluster| context.caches.objects(cluster).members).unwrap_or_default();
    let copy = match &cluster {
        Some(cluster) if cluster.spec.storage.medium == Medium::Disk => {
            find_copy(&context.client, namespace, &restore, &members).await?
        }
        _ => Copy::Held,
    };
    let is_old = |member: &&Member| member.object.spec.incarnation.as_ref() != Some(&uid);
    let ending = members.iter().filter(is_old).filter(|member| member.would_lose_data());
    let seen = Seen {
        restore: &restore,
        cluster: cluster.as_deref(),
        other: find_other(&restore, context),
        missing,
        source: backup.as_ref().and_then(origin::noted),
        fetch: followed.outcome.clone(),
        copy,
        retired: members.iter().filter(|member| member.is_retired()).count(),
        ending: ending.map(|member| name::volume(&member.name())).collect(),
        unused: cluster.as_deref().map(|cluster| unused(cluster, &members, context)).unwrap_or_default(),
        now: Timestamp::now(),
    };
    let Decision { fetch, mut status } = restore_request::next(&seen);
    if let (Fetch::Begin, Some(source), Some(cluster)) = (fetch, found, &cluster)
        && let Err(error) = begin_fetch(&restore, cluster, source, context).await
    {
        status = refused(&seen, error)?;
    }
    if fetch == Fetch::Discard {
        let jobs: Api<Job> = Api::namespaced(context.client.clone(), namespace);
        // With foreground deletion, the Job exists until its pods are gone, which may hold the volume.
        act::gone(jobs.delete(&job::name_of_fetch(&name), &DeleteParams::foreground()).await)?;
    }
    if status.phase == Some(Phase::Failed) {
        discard(&context.client, namespace, &name::first_under(cluster_name, &uid)).await?;
    }
    if status.phase != before {
        publish_event(&restore, status.phase, status.message.as_deref().unwrap_or_default(), context).await;
    }
    write_and_save(context, &restore, restore.status.as_ref(), &status).await?;
    if status.phase == Some(Phase::Restoring) {
        followed.end(&context.client, namespace).await?;
    }
    Ok(match status.phase {
        Some(Phase::Completed | Phase::Failed) => Action::await_change(),
        Some(Phase::Pending) | None => Action::requeue(TROUBLED),
        Some(Phase::Checking | Phase::Restoring) => Action::requeue(WAITING),
    })
}

/// Returns the source of the data, and what is missing to fetch it.
async fn find_source(
    restore: &EtcdRestore,
    cluster: Option<&EtcdCluster>,
    backup: Option<&EtcdBackup>,
    context: &Context,
) -> kube::Result<(Option<Source>, Option<Lack>)> {
    let Some(cluster) = cluster else { return Ok((None, Some(Lack::until_made("the cluster is missing".to_owned())))) };
    let found = match Source::of(&restore.spec.origin, cluster, backup) {
        Ok(found) => found,
        Err(lack) => return Ok((None, Some(lack))),
    };
    let missing = source::missing(&context.client, &found.namespace, &found.store, found.encryption.as_ref()).await?;
    Ok((Some(found), missing.map(Lack::until_made)))
}

/// Returns the state of the PVC for the first new member.
async fn find_copy(client: &Client, namespace: &str, restore: &EtcdRestore, members: &[Member]) -> kube::Result<Copy> {
    let name = name::first_under(&restore.spec.cluster_name, &restore.uid().unwrap_or_default());
    let member = members.iter().find(|member| member.name() == name);
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
    let claim = claims.get_opt(&name::volume(&name)).await?;
    Ok(Copy::of(claim.as_ref(), member, restore_request::is_at_work(restore)))
}

/// Returns the name of another EtcdRestore for the same cluster that goes first.
fn find_other(restore: &EtcdRestore, context: &Context) -> Option<String> {
    let goes_first = |other: &&Arc<EtcdRestore>| {
        other.namespace() == restore.namespace()
            && other.spec.cluster_name == restore.spec.cluster_name
            && other.uid() != restore.uid()
            && (restore_request::is_at_work(other)
                || is_waiting(other) && restore_request::comes_before(other, restore))
    };
    context.caches.restores.state().iter().find(goes_first).map(|other| other.name_any())
}

/// Creates the PVC for the first new member, and the Job that fetches the backup's data into it.
async fn begin_fetch(
    restore: &EtcdRestore,
    cluster: &EtcdCluster,
    source: Source,
    context: &Context,
) -> kube::Result<()> {
    let namespace = restore.namespace().unwrap_or_default();
    let member = member::first_under(cluster, &restore.uid().unwrap_or_default());
    if let Some(claim) = volume::claim_under(restore, cluster, &member) {
        act::ensure(&context.client, &namespace, &claim).await?;
    }
    let job = job::fetch(restore, cluster, &member, source, &context.worker_image);
    act::ensure(&context.client, &namespace, &context.platform.fit(job)).await
}

/// Converts a rejection by the API server into a status. Propagates other errors.
fn refused(seen: &Seen<'_>, error: kube::Error) -> kube::Result<EtcdRestoreStatus> {
    if !act::is_refusal(&error) {
        return Err(error);
    }
    Ok(restore_request::refused(seen, act::is_invalid(&error), &act::sentence(&error)))
}

/// Deletes the PVC for the first new member, if the EtcdRestore still owns it.
async fn discard(client: &Client, namespace: &str, member: &str) -> kube::Result<()> {
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
    let found = claims.get_opt(&name::volume(member)).await?;
    let Some(claim) = found.filter(volume::goes_with_restore) else { return Ok(()) };
    act::delete::<PersistentVolumeClaim>(client, namespace, &claim.name_any(), &claim.uid().unwrap_or_default()).await
}

fn is_waiting(restore: &EtcdRestore) -> bool {
    let phase = restore.status.as_ref().and_then(|status| status.phase);
    phase == Some(Phase::Checking)
}

/// Returns the PVCs of the cluster that no member uses.
fn unused(cluster: &EtcdCluster, members: &[Member], context: &Context) -> Vec<String> {
    let names: Vec<String> = members.iter().map(|member| name::volume(&member.name())).collect();
    let claims = cache::of(&context.caches.volumes, cluster).into_iter();
    let unused =
        claims.filter(|claim| claim.metadata.deletion_timestamp.is_none() && !names.contains(&claim.name_any()));
    unused.map(|claim| claim.name_any()).collect()
}

async fn publish_event(restore: &EtcdRestore, phase: Option<Phase>, message: &str, context: &Context) {
    let (type_, reason) = match phase {
        Some(Phase::Completed) => (EventType::Normal, "RestoreCompleted"),
        Some(Phase::Failed) => (EventType::Warning, "RestoreFailed"),
        Some(Phase::Restoring) => (EventType::Normal, "RestoreStarted"),
        Some(Phase::Checking) => (EventType::Normal, "RestoreChecking"),
        Some(Phase::Pending) | None => (EventType::Normal, "RestorePending"),
    };
    let event = events::event(type_, reason, "Restore", message, None);
    context.events.publish_about(&restore.object_ref(&()), vec![event]).await;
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
