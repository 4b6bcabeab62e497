//! The controllers: watches that trigger reconciles.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, Stream, StreamExt, stream};
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::Job;
use kube::runtime::controller::{self, Action, Config, Controller};
use kube::runtime::reflector::{ObjectRef, Store};
use kube::runtime::watcher;
use kube::{Client, Resource, ResourceExt};
use tokio::sync::{OnceCell, SetOnce};

use crate::act;
use crate::backoff::Backoffs;
use crate::certificates::rotation;
use crate::crd::{EtcdBackup, EtcdBackupSchedule, EtcdCluster, EtcdRestore, label};
use crate::desired::defaults;
use crate::desired::platform::Platform;
use crate::events::Events;
use crate::kubernetes::api_client::Clients;
use crate::kubernetes::unwatched::Unwatched;
use crate::metrics::Metrics;
use crate::observe::cache::{self, Caches, Watches};
use crate::observe::secrets::Secrets;
use crate::reconcile::{self, Context, Error, Looks, TROUBLED, Turns};
use crate::serve::{Health, State};

/// Number of resources of a kind that are reconciled at the same time.
const CONCURRENCY: u16 = 16;
/// Maximum retry delay after etcd rejects a step.
const REFUSED: Duration = Duration::from_secs(1);
const TIDY: Duration = Duration::from_secs(10);
/// How often to check whether a cluster's pending update may start.
const TURNS: Duration = Duration::from_secs(2);
/// How often to report undecodable objects and failing watches.
const FAULTS: Duration = Duration::from_secs(2);
/// Events within this period are coalesced into one reconcile.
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
    /// Maximum number of clusters in a rolling update to the operator's defaults at once.
    pub updates_at_once: usize,
    /// Name of this replica in events.
    pub identity: String,
}

/// Reconciles until `stop` resolves, then drains in-flight reconciles.
pub async fn run(
    clients: Clients,
    settings: Settings,
    metrics: Arc<Metrics>,
    health: Health,
    stop: impl Future<Output = ()> + Send + 'static,
) {
    let Clients { requests, watches: client } = clients;
    let faults = Arc::default();
    let watches = Watches { client: &client, namespace: settings.namespace.as_deref(), faults: &faults };
    let (members, member_events) = watches.cached(cache::ours());
    let (pods, pod_events) = watches.cached(cache::ours());
    let (volumes, volume_events) = watches.cached(cache::ours());
    let (services, service_events) = watches.cached(cache::ours());
    let (budgets, budget_events) = watches.cached(cache::ours());
    // A stream of events can feed only one controller. Objects that two controllers need are watched twice.
    let (backups, backup_events) = watches.cached::<EtcdBackup>(cache::all());
    let made_events = watches.changes::<EtcdBackup>(cache::ours());
    let (schedules, schedule_events) = watches.cached::<EtcdBackupSchedule>(cache::all());
    let (restores, restore_events) = watches.cached::<EtcdRestore>(cache::all());
    let restores_of_clusters = watches.changes::<EtcdRestore>(cache::all());
    let job_events = watches.changes::<Job>(cache::ours());
    let (clusters, cluster_events) = watches.clusters();
    let caches = Caches { members, pods, volumes, services, budgets, backups, restores, faults };
    let context = Arc::new(make_context(requests, settings, caches, clusters.clone(), schedules.clone(), metrics));
    let stop = stop.shared();
    let ready = context.await_caches(stop.clone());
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
        .run(|object, context| confined(reconcile::cluster::reconcile(object, context)), error_policy, context.clone())
        .for_each(log_failure);
    let of_backups = Controller::for_stream(backup_events, context.caches.backups.clone())
        .with_config(config())
        .watches_stream(job_events, |job: Job| named(&job, label::BACKUP))
        .graceful_shutdown_on(stop.clone())
        .run(|object, context| confined(reconcile::backup::reconcile(object, context)), error_policy, context.clone())
        .for_each(log_failure);
    let of_schedules = Controller::for_stream(schedule_events, schedules)
        .with_config(config())
        .watches_stream(made_events, |backup: EtcdBackup| named(&backup, label::SCHEDULE))
        .graceful_shutdown_on(stop.clone())
        .run(|object, context| confined(reconcile::schedule::reconcile(object, context)), error_policy, context.clone())
        .for_each(log_failure);
    let of_restores = Controller::for_stream(restore_events, context.caches.restores.clone())
        .with_config(config())
        .graceful_shutdown_on(stop)
        .run(
            |object, context| confined(reconcile::restore_request::reconcile(object, context)),
            error_policy,
            context.clone(),
        )
        .for_each(log_failure);
    let controllers = futures::future::join5(ready, of_clusters, of_backups, of_schedules, of_restores);
    tokio::select! {
        _ = controllers => {}
        () = tidy(&context) => {}
        () = report_faults(&context, health) => {}
    }
}

/// Yields clusters to reconcile when the progress of other clusters affects their pending update.
fn next_in_turn(context: Arc<Context>) -> impl Stream<Item = ObjectRef<EtcdCluster>> {
    stream::repeat(()).then(|()| tokio::time::sleep(TURNS)).flat_map(move |()| {
        let fleet = context.fleet();
        stream::iter(
            context.turns.to_wake(&fleet, Timestamp::now()).into_iter().map(ObjectRef::from_obj).collect::<Vec<_>>(),
        )
    })
}

/// Turns a panic into a reconcile error, so that one resource can't crash the operator.
async fn confined(reconcile: impl Future<Output = Result<Action, Error>>) -> Result<Action, Error> {
    AssertUnwindSafe(reconcile).catch_unwind().await.unwrap_or(Err(Error::Panicked))
}

/// Reports undecodable objects and failing watches, once the caches have synced.
async fn report_faults(context: &Context, health: Health) {
    if !context.knows_all().await {
        return std::future::pending().await;
    }
    loop {
        let failing = context.caches.faults.failing();
        health.set(if failing.is_empty() { State::Ready } else { State::WatchesFail(failing) });
        reconcile::undecodable::report(context).await;
        tokio::time::sleep(FAULTS).await;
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
        site: OnceCell::new(),
        secrets: Secrets::default(),
        backoff: Backoffs::default(),
        metrics,
        unwatched: Unwatched::default(),
        auth: Looks::default(),
    }
}

/// Logs the error of a watch. A failed reconcile has already reported its own.
async fn log_failure<T>(result: Result<T, controller::Error<Error, watcher::Error>>) {
    match result {
        Ok(_) => {}
        Err(controller::Error::QueueError(error)) => tracing::warn!("a watch failed: {}", act::sentence(&error)),
        Err(error) => tracing::debug!(error = &error as &dyn std::error::Error, "a reconcile failed"),
    }
}

/// Periodically cleans up after deleted clusters, because a delete event may be missed.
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

/// Returns a reference to the object named by the label `key`.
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
        // Rejections by etcd are often transient, for example during an election.
        Error::Act(act::Error::Etcd(_) | act::Error::Unhealthy(_)) => {
            context.backoff.next(&object.uid().unwrap_or_default()).min(REFUSED)
        }
        _ => context.backoff.next(&object.uid().unwrap_or_default()),
    })
}
