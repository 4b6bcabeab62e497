//! Runs the migration mirror, which copies writes from the source etcd cluster until the cut-over.

use std::time::Duration;

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use kube::api::Api;
use kube::runtime::controller::Action;
use kube::runtime::events::EventType;
use rand::distr::{Alphanumeric, SampleString};

use super::{Context, Error, POLL_INTERVAL, sync_deployment, write_cluster_status};
use crate::crd::label;
use crate::crd::member::Begins;
use crate::crd::status::{MigrationPhase, MigrationStatus};
use crate::crd::v1alpha1::{EtcdCluster, EtcdClusterStatus};
use crate::desired::backup::{deployment, job};
use crate::observe::{World, follower as observed, source};
use crate::plan::Step;
use crate::plan::recovery::migrate;
use crate::{act, events};

/// Length of the token with which the operator authenticates to the mirror.
const TOKEN_LENGTH: usize = 32;

/// Returns the status of the mirror. Returns `None` if the cluster isn't migrating or the mirror has no pod.
pub async fn mirror_status(cluster: &EtcdCluster, context: &Context) -> Option<Result<observed::MirrorReport, String>> {
    if !migrate::is_in_progress(cluster) {
        return None;
    }
    let namespace = cluster.namespace().unwrap_or_default();
    let pod = observed::find_pod(&context.caches.pods, &namespace, label::MIGRATION, &cluster.name_any())?;
    Some(observed::status(&pod).await)
}

/// Keeps the mirror's Deployment running until the cut-over.
pub async fn sync_mirror(namespace: &str, world: &World, context: &Context) -> kube::Result<()> {
    let cluster = &world.cluster;
    let pod = observed::find_pod(&context.caches.pods, namespace, label::MIGRATION, &cluster.name_any());
    // `bootstrap` may be removed before the mirror has stopped.
    if cluster.spec.migrate().is_none() && pod.is_none() {
        return Ok(());
    }
    let name = deployment::mirror_name(&cluster.name_any());
    let members = world.members.iter().map(|member| member.object.clone()).collect();
    // The mirror writes to the oldest member that has served, because newer ones are more likely to be replaced.
    let target = job::candidates(members, cluster).into_iter().find(|member| member.spec.begins == Begins::Joined);
    let mut wanted = None;
    if let Some((spec, target)) = cluster.spec.migrate().zip(target).filter(|_| migrate::is_in_progress(cluster)) {
        let source = source::etcd(&context.client, namespace, spec).await?;
        wanted = Some(context.platform.apply(deployment::mirror(cluster, &source, &target, &context.worker_image)));
        let token = Alphanumeric.sample_string(&mut rand::rng(), TOKEN_LENGTH);
        let secrets: Api<Secret> = Api::namespaced(context.client.clone(), namespace);
        if secrets.get_opt(&name).await?.is_none() {
            act::ensure(&context.client, namespace, &deployment::token_secret(cluster, &token)).await?;
        }
    }
    let uid = cluster.uid().unwrap_or_default();
    sync_deployment(context, &uid, namespace, &name, wanted.as_ref(), pod.is_some()).await
}

/// Completes the migration: the mirror confirms that this cluster has all of the source's data. The status records that
/// before the Service routes clients here.
pub async fn cut_over(namespace: &str, world: &World, context: &Context) -> Result<Action, Error> {
    let cluster = &world.cluster;
    let pod = observed::find_pod(&context.caches.pods, namespace, label::MIGRATION, &cluster.name_any());
    let secrets: Api<Secret> = Api::namespaced(context.client.clone(), namespace);
    let secret = secrets.get_opt(&deployment::mirror_name(&cluster.name_any())).await?;
    let token = secret.and_then(|secret| String::from_utf8(secret.data?.remove(deployment::TOKEN_KEY)?.0).ok());
    let cut = match (pod, token) {
        (Some(pod), Some(token)) => observed::cut_over(&pod, &token).await,
        _ => Err("the mirror has no running pod, or its Secret is missing".to_owned()),
    };
    context.metrics.record_step(Step::CutOver.kind(), cut.is_ok());
    let warning = cut.as_ref().ok().and_then(|cut| cut.warning.as_deref());
    let event = warning.map(|note| events::event(EventType::Warning, "UsersDiffer", Step::CutOver.kind(), note, None));
    context.events.publish(cluster, event.into_iter().collect()).await;
    let warning = warning.map(|warning| format!("; {warning}")).unwrap_or_default();
    let before = cluster.status.clone().unwrap_or_default();
    let migration = match &cut {
        Ok(cut) => MigrationStatus {
            phase: MigrationPhase::Done,
            message: Some(format!("both clusters had the same data at revision {}{warning}", cut.revision)),
            lag: None,
            revision: Some(cut.revision),
            hash_kv: cut.hash,
        },
        Err(why) => {
            let message = Some(format!("not taken over yet: {why}"));
            let lag = before.migration.as_ref().and_then(|migration| migration.lag);
            MigrationStatus { phase: MigrationPhase::Following, message, lag, revision: None, hash_kv: None }
        }
    };
    let status = EtcdClusterStatus { migration: Some(migration), ..before };
    write_cluster_status(&context.client, cluster, &status).await?;
    Ok(Action::requeue(if cut.is_ok() { Duration::ZERO } else { POLL_INTERVAL }))
}
