//! Watches Kubernetes objects, and starts a reconcile when one changes.

use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, Stream, StreamExt, stream};
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::Job;
use kube::runtime::controller::{Action, Config, Controller};
use kube::runtime::reflector::{ObjectRef, Store};
use kube::{Client, Resource, ResourceExt};
use tokio::sync::SetOnce;

use crate::act;
use crate::api_client::Clients;
use crate::backoff::Backoff;
use crate::certificates::rotation;
use crate::crd::{EtcdBackup, EtcdBackupSchedule, EtcdCluster, EtcdRestore, label};
use crate::desired::defaults;
use crate::desired::platform::Platform;
use crate::events::Events;
use crate::metrics::Metrics;
use crate::observe::cache::{self, Caches};
use crate::observe::secrets::Secrets;
use crate::plan::turn;
use crate::reconcile::{self, Context, Error, Looks, TROUBLED, Turns};
use crate::serve::Health;
use crate::unwatched::Unwatched;

/// Number of resources of a kind that are reconciled at the same time.
const CONCURRENCY: u16 = 16;
/// Longest delay after members have refused a step.
const REFUSED: Duration = Duration::from_secs(1);
const TIDY: Duration = Duration::from_secs(10);
/// Time between two searches for clusters whose turn has come.
const TURNS: Duration = Duration::from_secs(2);
/// Time in which several events lead to a single reconcile.
const DEBOUNCE: Duration = Duration::from_millis(100);

/// Settings of the watches and reconciles.
pub struct Settings {
    /// Namespace to watch. `None` means all namespaces.
    pub namespace: Option<String>,
    /// Image for members if the resource doesn't name one.
    pub image: String,
    /// Image for pods that work with backups.
    pub worker_image: String,
    /// Settings for all pods.
    pub platform: Platform,
    /// Limit on the clusters that are updated at the same time because the operator has new defaults.
    pub updates_at_once: usize,
    /// Name of this replica in events.
    pub identity: String,
}

/// Reconciles until `stop` ends, then finishes the reconciles that have begun.
pub async fn run(
    clients: Clients,
    settings: Settings,
    metrics: Arc<Metrics>,
    health: Health,
    stop: impl Future<Output = ()> + Send + 'static,
) {
    let Clients { requests, watches: client } = clients;
    let namespace = settings.namespace.as_deref();
    let (members, member_events) = cache::watch(&client, namespace, cache::ours());
    let (pods, pod_events) = cache::watch(&client, namespace, cache::ours());
    let (volumes, volume_events) = cache::watch(&client, namespace, cache::ours());
    let (services, service_events) = cache::watch(&client, namespace, cache::ours());
    let (budgets, budget_events) = cache::watch(&client, namespace, cache::ours());
    // A stream of events can feed only one controller. Objects that two controllers need are watched twice.
    let (backups, backup_events) = cache::watch::<EtcdBackup>(&client, namespace, cache::all());
    let made_events = cache::events::<EtcdBackup>(&client, namespace, cache::ours());
    let (schedules, schedule_events) = cache::watch::<EtcdBackupSchedule>(&client, namespace, cache::all());
    let (restores, restore_events) = cache::watch::<EtcdRestore>(&client, namespace, cache::all());
    let restores_of_clusters = cache::events::<EtcdRestore>(&client, namespace, cache::all());
    let job_events = cache::events::<Job>(&client, namespace, cache::ours());
    let caches =
        Caches { members, pods, volumes, services, budgets, backups: backups.clone(), restores: restores.clone() };
    let (clusters, cluster_events) = cache::watch_clusters(&client, namespace);
    let context = Arc::new(make_context(requests, settings, caches, clusters.clone(), schedules.clone(), metrics));
    let stop = stop.shared();
    let ready = report_ready(&context, health, stop.clone());
    let config = || Config::default().concurrency(CONCURRENCY).debounce(DEBOUNCE);
    let of_clusters = Controller::for_stream(cluster_events, clusters)
        .with_config(config())
        .watches_stream(member_events, cluster_of)
        .watches_stream(pod_events, cluster_of)
        .watches_stream(volume_events, cluster_of)
        .watches_stream(service_events, cluster_of)
        .watches_stream(budget_events, cluster_of)
        .watches_stream(restores_of_clusters, |restore: EtcdRestore| {
            Some(ObjectRef::new(&restore.spec.cluster_name).within(&restore.namespace()?))
        })
        .reconcile_on(next_in_turn(context.clone()))
        .graceful_shutdown_on(stop.clone())
        .run(reconcile::cluster::reconcile, error_policy, context.clone())
        .for_each(log_failure);
    let of_backups = Controller::for_stream(backup_events, backups)
        .with_config(config())
        .watches_stream(job_events, |job: Job| named(&job, label::BACKUP))
        .graceful_shutdown_on(stop.clone())
        .run(reconcile::backup::reconcile, error_policy, context.clone())
        .for_each(log_failure);
    let of_schedules = Controller::for_stream(schedule_events, schedules)
        .with_config(config())
        .watches_stream(made_events, |backup: EtcdBackup| named(&backup, label::SCHEDULE))
        .graceful_shutdown_on(stop.clone())
        .run(reconcile::schedule::reconcile, error_policy, context.clone())
        .for_each(log_failure);
    let of_restores = Controller::for_stream(restore_events, restores)
        .with_config(config())
        .graceful_shutdown_on(stop)
        .run(reconcile::restore_request::reconcile, error_policy, context.clone())
        .for_each(log_failure);
    let controllers = futures::future::join5(ready, of_clusters, of_backups, of_schedules, of_restores);
    tokio::select! {
        _ = controllers => {}
        () = tidy(&context) => {}
    }
}

/// Returns the clusters whose updates have waited for other clusters, whenever that changes.
fn next_in_turn(context: Arc<Context>) -> impl Stream<Item = ObjectRef<EtcdCluster>> {
    stream::repeat(()).then(|()| tokio::time::sleep(TURNS)).flat_map(move |()| {
        let fleet = context.fleet();
        stream::iter(turn::to_wake(&fleet, Timestamp::now()).into_iter().map(ObjectRef::from_obj).collect::<Vec<_>>())
    })
}

/// Waits until the caches are complete, and then reports that this replica is ready.
async fn report_ready(context: &Context, health: Health, stop: impl Future<Output = ()>) {
    if context.await_caches(stop).await {
        health.is_ready();
    }
}

fn make_context(
    client: Client,
    settings: Settings,
    caches: Caches,
    clusters: Store<EtcdCluster>,
    schedules: Store<EtcdBackupSchedule>,
    metrics: Arc<Metrics>,
) -> Context {
    Context {
        events: Events::new(client.clone(), &settings.identity),
        client,
        defaults: defaults::id(&settings.image),
        updates_at_once: settings.updates_at_once,
        turns: Turns::default(),
        image: settings.image,
        worker_image: settings.worker_image,
        platform: settings.platform,
        caches,
        clusters,
        schedules,
        is_complete: SetOnce::new(),
        secrets: Secrets::default(),
        backoff: Backoff::default(),
        metrics,
        unwatched: Unwatched::default(),
        auth: Looks::default(),
    }
}

/// Logs a failed reconcile at debug level only, because the reconcile has already reported its error.
async fn log_failure<T, E: std::error::Error + 'static>(result: Result<T, E>) {
    if let Err(error) = result {
        tracing::debug!(error = &error as &dyn std::error::Error, "a reconcile failed");
    }
}

/// Cleans up after deleted clusters at regular intervals, because the event of a deletion may have been missed.
async fn tidy(context: &Context) {
    if !context.knows_all().await {
        return std::future::pending().await;
    }
    loop {
        tokio::time::sleep(TIDY).await;
        context.retain();
        act::hold::free_left(&context.client, &context.caches).await;
    }
}

fn cluster_of<K: Resource<DynamicType = ()>>(object: K) -> Option<ObjectRef<EtcdCluster>> {
    let cluster = object.labels().get(label::CLUSTER)?;
    Some(ObjectRef::new(cluster).within(&object.namespace()?))
}

/// Returns the object whose name is in a label.
fn named<K, O>(object: &K, key: &str) -> Option<ObjectRef<O>>
where
    K: Resource<DynamicType = ()>,
    O: Resource<DynamicType = ()>,
{
    Some(ObjectRef::new(object.labels().get(key)?).within(&object.namespace()?))
}

fn error_policy<K: Resource<DynamicType = ()>>(object: Arc<K>, error: &Error, context: Arc<Context>) -> Action {
    Action::requeue(match error {
        Error::Certificates(rotation::Error::Trouble(_)) => TROUBLED,
        // Members may refuse a change for a few seconds only, for example during an election.
        Error::Act(act::Error::Etcd(_) | act::Error::Unhealthy(_)) => {
            context.backoff.next(&object.uid().unwrap_or_default()).min(REFUSED)
        }
        _ => context.backoff.next(&object.uid().unwrap_or_default()),
    })
}
