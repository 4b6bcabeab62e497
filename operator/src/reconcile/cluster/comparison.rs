//! Runs the Jobs that [compare](crate::plan::recovery::comparison) retained PVCs or a survivor with the store.

use std::collections::BTreeMap;

use k8s_openapi::api::batch::v1::Job;
use kube::ResourceExt;

use crate::act;
use crate::desired::backup::job;
use crate::desired::backup::origin::{BootstrapSource, RestoreSource};
use crate::observe::World;
use crate::observe::job::JobOutcome;
use crate::plan::recovery::comparison;
use crate::reconcile::job::track;
use crate::reconcile::{Context, Error};

/// Returns `None` unless the cluster is about to start from retained PVCs, and has a store.
pub(super) async fn of_pvcs(world: &World, context: &Context) -> Result<Option<JobOutcome>, Error> {
    let (Some(lineage), BootstrapSource::Backup(source)) =
        (comparison::lineage_of_pvcs(world), &world.bootstrap_source)
    else {
        return Ok(None);
    };
    run(job::compare(&world.cluster, source, lineage, "", &context.worker_image), world, context).await.map(Some)
}

/// Returns nothing unless the operator is about to choose a survivor.
pub(super) async fn of_survivor(world: &World, context: &Context) -> Result<BTreeMap<String, JobOutcome>, Error> {
    let (cluster, mut outcomes) = (&world.cluster, BTreeMap::new());
    let Some((consent, lineage)) =
        comparison::consent_without_survivor(world).zip(comparison::lineage_of_members(world))
    else {
        return Ok(outcomes);
    };
    for schedule in context.schedules.state() {
        if schedule.namespace() == cluster.namespace() && schedule.spec.cluster_name == cluster.name_any() {
            let job = job::compare(
                cluster,
                &RestoreSource::from_schedule(&schedule),
                lineage,
                consent,
                &context.worker_image,
            );
            outcomes.insert(schedule.name_any(), run(job, world, context).await?);
        }
    }
    Ok(outcomes)
}

async fn run(job: Job, World { cluster, .. }: &World, context: &Context) -> Result<JobOutcome, Error> {
    let (namespace, uid) = (cluster.namespace().unwrap_or_default(), cluster.uid().unwrap_or_default());
    let outcome = track(&context.client, &namespace, &job.name_any(), &uid).await?.outcome;
    if outcome == JobOutcome::Absent && !cluster.spec.paused {
        act::ensure(&context.client, &namespace, &context.platform.apply(job)).await?;
    }
    Ok(outcome)
}
