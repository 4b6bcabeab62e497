//! Reconciles an `EtcdRestore` with `spec.undo`. It only runs Jobs; the reconcile of the `EtcdCluster` never sees it.

use jiff::Timestamp;
use kube::ResourceExt;
use kube::runtime::controller::Action;

use super::job::track;
use super::restore_request::{find_source, next_reconcile, publish_event};
use super::saved::write_and_save;
use super::{Context, Error, RETRY_INTERVAL, active_restore};
use crate::act;
use crate::crd::undo::Undo;
use crate::crd::v1alpha1::{EtcdCluster, EtcdRestore};
use crate::desired::backup::job;
use crate::observe::{cache, source};
use crate::plan::recovery::undo::{self, ObservedUndo, UndoDecision};

/// Advances an unfinished undo.
pub(super) async fn reconcile(restore: &EtcdRestore, spec: &Undo, context: &Context) -> Result<Action, Error> {
    let (before, now) = (restore.status.as_ref(), Timestamp::now());
    let (namespace, cluster_name) = (restore.namespace().unwrap_or_default(), &restore.spec.cluster_name);
    if context.caches.faults.is_undecodable::<EtcdCluster>(&namespace, cluster_name) {
        // The cluster is missing from the cache, but wasn't deleted.
        return Ok(Action::requeue(RETRY_INTERVAL));
    }
    let cluster = context.cluster(&namespace, cluster_name);
    let backup = source::find_backup(&context.client, &namespace, &spec.origin, None).await?;
    let (found, missing) = find_source(&spec.origin, cluster.as_deref(), backup.as_ref(), context).await?;
    let (stage, uid) = (undo::stage(restore), restore.uid().unwrap_or_default());
    let tracked = track(&context.client, &namespace, &stage.job_name(&restore.name_any()), &uid).await?;
    let other = active_restore(&context.caches.full_restores(), Some(&namespace), cluster_name);
    let observed = ObservedUndo {
        restore,
        cluster: cluster.as_deref(),
        other: other.map(|other| other.name_any()),
        missing,
        job: tracked.outcome.clone(),
        now,
    };
    let UndoDecision { starts_job, mut status } = undo::next(&observed);
    if let (true, Some(source), Some(cluster)) = (starts_job, found, &cluster) {
        let members = job::candidates(cache::for_cluster(&context.caches.members, cluster), cluster);
        if members.is_empty() {
            // A new cluster has its ID slightly before its first member has one.
            return Ok(Action::requeue(RETRY_INTERVAL));
        }
        let job = job::undo(restore, spec, stage, source, cluster, &members, &context.worker_image);
        match act::ensure(&context.client, &namespace, &context.platform.apply(job)).await {
            Err(error) if act::is_rejection(&error) => {
                status = undo::refused(&observed, act::is_invalid(&error), &act::format_error(&error));
            }
            created => created?,
        }
    }
    let phase = status.phase;
    if phase != before.and_then(|before| before.phase) {
        publish_event(restore, phase, status.message.as_deref().unwrap_or_default(), context).await;
    }
    write_and_save(context, restore, before, &status).await?;
    tracked.clean_up(&context.client, &namespace).await?;
    Ok(next_reconcile(phase))
}
