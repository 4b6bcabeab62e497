//! The finalizer of an EtcdCluster that has joined a running cluster, and the removal of its members at its deletion.

use jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;
use kube::runtime::controller::Action;

use super::{Context, Error, POLL_INTERVAL, STEP_DELAY, refetch, write_cluster_status};
use crate::certificates::rotation;
use crate::crd::v1alpha1::{EtcdCluster, EtcdClusterStatus};
use crate::observe::World;
use crate::observe::members::{self, Probed};
use crate::plan::recovery::join::{self, FINALIZER};
use crate::plan::{Step, Summary};
use crate::{act, status};

/// How long the finalizer delays the deletion of a namespace, which may have taken the old members or the credentials.
const NAMESPACE_TIMEOUT: SignedDuration = SignedDuration::from_mins(2);

/// Call it before the step, so that no member is added without the finalizer.
pub(super) async fn sync_finalizer(world: &World, context: &Context) -> kube::Result<()> {
    let is_wanted = world.cluster.is_joining() && !world.members.is_empty();
    act::set_finalizer(&context.client, &world.cluster, FINALIZER, is_wanted).await
}

/// Reconciles an EtcdCluster that is being deleted. Kubernetes garbage-collects its objects afterwards.
pub(super) async fn leave(cluster: &EtcdCluster, context: &Context) -> Result<Action, Error> {
    let has_finalizer = |cluster: &EtcdCluster| cluster.finalizers().iter().any(|one| one == FINALIZER);
    let Some(cluster) = refetch(&context.client, cluster).await?.filter(has_finalizer) else {
        return Ok(Action::await_change());
    };
    let (namespace, own) = (cluster.namespace().unwrap_or_default(), context.caches.objects(&cluster).members);
    let secrets = context.secrets.get(&context.client, &cluster, true).await?;
    let tls = rotation::remaining_client_tls(&cluster, &secrets);
    let Probed { etcd, connections, .. } = members::observe(&context.client, &cluster, &own, tls).await?;
    let Some(decision) = join::leave(&cluster, &etcd) else {
        // Marks the PVCs as those of removed members, so that no later cluster starts from them.
        for member in own.iter().filter(|member| etcd.view().is_some_and(|view| member.entry(&view.entries).is_none()))
        {
            let step = Step::DeleteMember { member: member.name() };
            act::execute(&step, &namespace, &context.client, None, &connections).await?;
        }
        act::set_finalizer(&context.client, &cluster, FINALIZER, false).await?;
        return Ok(Action::await_change());
    };
    let Summary { phase, reason, message } = &decision.summary;
    let status =
        EtcdClusterStatus { phase: Some(*phase), ..status::waiting(&cluster, *reason, message, Timestamp::now()) };
    write_cluster_status(&context.client, &cluster, &status).await?;
    let Some(step) = &decision.step else {
        let waited = cluster.metadata.deletion_timestamp.as_ref().map(|since| Timestamp::now().duration_since(since.0));
        if waited > Some(NAMESPACE_TIMEOUT) && act::is_namespace_terminating(&context.client, &namespace).await {
            tracing::warn!(cluster = cluster.name_any(), namespace, "giving up with the namespace: {message}");
            act::set_finalizer(&context.client, &cluster, FINALIZER, false).await?;
        }
        return Ok(Action::requeue(POLL_INTERVAL));
    };
    tracing::info!(cluster = cluster.name_any(), namespace, step = step.kind(), "{message}");
    act::execute(step, &namespace, &context.client, etcd.view(), &connections).await?;
    Ok(Action::requeue(STEP_DELAY))
}
