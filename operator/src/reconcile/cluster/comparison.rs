//! Runs the Job that [compares](crate::plan::recovery::comparison) retained PVCs or a survivor with the store.

use kube::ResourceExt;

use crate::act;
use crate::desired::backup::job;
use crate::desired::backup::origin::{BootstrapSource, RestoreSource};
use crate::observe::World;
use crate::observe::job::JobOutcome;
use crate::plan::recovery::comparison;
use crate::reconcile::job::track;
use crate::reconcile::{Context, Error};

/// Starts the Job if the recovery needs it. Returns `None` if it doesn't, or if no store is known.
pub(super) async fn run(world: &World, context: &Context) -> Result<Option<JobOutcome>, Error> {
    let cluster = &world.cluster;
    let job = match (comparison::lineage_of_pvcs(world), &world.bootstrap_source) {
        (Some(lineage), BootstrapSource::Backup(source)) => {
            Some(job::compare(cluster, source, lineage, "", &context.worker_image))
        }
        _ => comparison::consent_without_survivor(world).and_then(|consent| {
            let (source, lineage) = (scheduled_store(world, context)?, comparison::lineage_of_members(world)?);
            Some(job::compare(cluster, &source, lineage, consent, &context.worker_image))
        }),
    };
    let Some(job) = job.filter(|_| !cluster.spec.paused) else { return Ok(None) };
    let (namespace, uid) = (cluster.namespace().unwrap_or_default(), cluster.uid().unwrap_or_default());
    let outcome = track(&context.client, &namespace, &job.name_any(), &uid).await?.outcome;
    if outcome == JobOutcome::Absent {
        act::ensure(&context.client, &namespace, &context.platform.apply(job)).await?;
    }
    Ok(Some(outcome))
}

/// Prefers a schedule with a recorder, because its store has the latest writes.
fn scheduled_store(world: &World, context: &Context) -> Option<RestoreSource> {
    let mut schedules = context.schedules.state();
    schedules.retain(|one| {
        one.namespace() == world.cluster.namespace() && one.spec.cluster_name == world.cluster.name_any()
    });
    let schedule = schedules.into_iter().min_by_key(|one| (one.spec.recorder.is_none(), one.name_any()))?;
    Some(RestoreSource::from_schedule(&schedule))
}
