//! The controllers: watches that trigger reconciles.

use std::collections::HashSet;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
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
use crate::crd::label;
use crate::crd::v1alpha1::{EtcdBackup, EtcdBackupSchedule, EtcdCluster, EtcdRestore, EtcdUser};
use crate::desired::defaults;
use crate::desired::platform::Platform;
use crate::events::EventPublisher;
use crate::kubernetes::api_client::Clients;
use crate::kubernetes::unwatched::Unwatched;
use crate::metrics::{Metrics, Resources};
use crate::observe::cache::{self, Caches, Watches};
use crate::observe::secrets::SecretCache;
use crate::ownership::Installation;
use crate::reconcile::schedule::DrillHashes;
use crate::reconcile::user::UserSecrets;
use crate::reconcile::{self, AuthChecks, Context, Error, RETRY_INTERVAL, UpdateGate};
use crate::serve::{Health, Readiness};

/// Number of resources of a kind that are reconciled at the same time.
const CONCURRENCY: u16 = 16;
/// Maximum retry delay after etcd rejects a step.
const MAX_ETCD_RETRY_DELAY: Duration = Duration::from_secs(1);
const CLEANUP_INTERVAL: Duration = Duration::from_secs(10);
/// How often to check the caches for a pending update that may start, and for schedules whose cluster has changed.
const TRIGGER_INTERVAL: Duration = Duration::from_secs(2);
/// How often to report undecodable objects and failing watches.
const FAULT_REPORT_INTERVAL: Duration = Duration::from_secs(2);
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
    installation: Arc<Installation>,
    metrics: Arc<Metrics>,
    health: Health,
    stop: impl Future<Output = ()> + Send + 'static,
) {
    let Clients { requests, watches: client } = clients;
    let faults = Arc::default();
    let watches = Watches { client: &client, namespace: settings.namespace.as_deref(), faults: &faults };
    let (members, member_events) = watches.cached(cache::managed_objects());
    let (pods, pod_events) = watches.cached(cache::managed_objects());
    let (pvcs, volume_events) = watches.cached(cache::managed_objects());
    let (services, service_events) = watches.cached(cache::managed_objects());
    let (pdbs, pdb_events) = watches.cached(cache::managed_objects());
    // A stream of events can feed only one controller. Objects that two controllers need are watched twice.
    let (backups, backup_events) = watches.cached::<EtcdBackup>(cache::all_objects());
    let scheduled_backup_events = watches.changes::<EtcdBackup>(cache::managed_objects());
    let (schedules, schedule_events) = watches.cached::<EtcdBackupSchedule>(cache::all_objects());
    let (restores, restore_events) = watches.cached::<EtcdRestore>(cache::all_objects());
    let restores_of_clusters = watches.changes::<EtcdRestore>(cache::all_objects());
    let job_events = watches.changes::<Job>(cache::managed_objects());
    let (clusters, cluster_events) = watches.clusters();
    // An installation that lacks this CRD, or the permission, must stay ready.
    let (users, user_events) = Watches { faults: &Arc::default(), ..watches }.cached::<EtcdUser>(cache::all_objects());
    let caches = Caches { members, pods, pvcs, services, pdbs, backups, restores, users, faults };
    let context = Arc::new(new_context(requests, settings, caches, clusters.clone(), schedules.clone(), metrics));
    let stop = stop.shared();
    let ready = context.await_caches(stop.clone());
    let config = || Config::default().concurrency(CONCURRENCY).debounce(DEBOUNCE);
    let cluster_loop = Controller::for_stream(cluster_events, clusters)
        .with_config(config())
        .watches_stream(member_events, cluster_of)
        .watches_stream(pod_events, cluster_of)
        .watches_stream(volume_events, cluster_of)
        .watches_stream(service_events, cluster_of)
        .watches_stream(pdb_events, cluster_of)
        .watches_stream(restores_of_clusters, cluster_of_full_restore)
        .watches_stream(user_events, cluster_of_user(context.clone()))
        .reconcile_on(rollout_triggers(context.clone()))
        .graceful_shutdown_on(stop.clone())
        .run(
            |object, context| no_panic(reconcile_cluster(&installation, object, context)),
            error_policy,
            context.clone(),
        )
        .for_each(log_failure);
    let backup_loop = Controller::for_stream(backup_events, context.caches.backups.clone())
        .with_config(config())
        .watches_stream(job_events, |job: Job| ref_from_label(&job, label::BACKUP))
        .graceful_shutdown_on(stop.clone())
        .run(if_owned(&installation, reconcile::backup::reconcile), error_policy, context.clone())
        .for_each(log_failure);
    let schedule_loop = Controller::for_stream(schedule_events, schedules)
        .with_config(config())
        .watches_stream(scheduled_backup_events, |backup: EtcdBackup| ref_from_label(&backup, label::SCHEDULE))
        .reconcile_on(schedule_triggers(context.clone()))
        .graceful_shutdown_on(stop.clone())
        .run(if_owned(&installation, reconcile::schedule::reconcile), error_policy, context.clone())
        .for_each(log_failure);
    let restore_loop = Controller::for_stream(restore_events, context.caches.restores.clone())
        .with_config(config())
        .graceful_shutdown_on(stop)
        .run(if_owned(&installation, reconcile::restore_request::reconcile), error_policy, context.clone())
        .for_each(log_failure);
    let controllers = futures::future::join5(ready, cluster_loop, backup_loop, schedule_loop, restore_loop);
    tokio::select! {
        _ = controllers => {}
        () = cleanup_loop(&installation, &context) => {}
        () = installation.run(&context.clusters) => {}
        () = report_faults(&context, health) => {}
    }
}

/// Yields clusters whose rolling update waits for other clusters, whenever the reason for waiting changes or goes away.
/// Each yielded cluster is reconciled.
fn rollout_triggers(context: Arc<Context>) -> impl Stream<Item = ObjectRef<EtcdCluster>> {
    stream::repeat(()).then(|()| tokio::time::sleep(TRIGGER_INTERVAL)).flat_map(move |()| {
        let fleet = context.fleet();
        stream::iter(
            context
                .update_gate
                .to_wake(&fleet, Timestamp::now())
                .into_iter()
                .map(ObjectRef::from_obj)
                .collect::<Vec<_>>(),
        )
    })
}

/// Yields schedules whose cluster was created, edited, restored or deleted. It may need a backup at once.
fn schedule_triggers(context: Arc<Context>) -> impl Stream<Item = ObjectRef<EtcdBackupSchedule>> {
    let mut known = HashSet::new();
    stream::repeat(()).then(|()| tokio::time::sleep(TRIGGER_INTERVAL)).flat_map(move |()| {
        let with_cluster = |schedule: Arc<EtcdBackupSchedule>| {
            let cluster = context.cluster(&schedule.namespace().unwrap_or_default(), &schedule.spec.cluster_name);
            (ObjectRef::from_obj(&*schedule), cluster.map(|one| (one.uid(), one.metadata.generation, one.formed_id())))
        };
        let before = std::mem::replace(&mut known, context.schedules.state().into_iter().map(with_cluster).collect());
        stream::iter(Vec::from_iter(known.difference(&before).map(|(schedule, _)| schedule.clone())))
    })
}

/// Reconciles a cluster, unless another installation does. A change of the owner triggers a reconcile.
fn reconcile_cluster(installation: &Arc<Installation>, cluster: Arc<EtcdCluster>, context: Arc<Context>) -> Reconcile {
    let installation = installation.clone();
    Box::pin(async move {
        match installation.own(cluster).await? {
            Some(cluster) if installation.is_foreign(&cluster) => Ok(Action::await_change()),
            Some(cluster) => reconcile::cluster::reconcile(cluster, context).await,
            None => Ok(Action::requeue(DEBOUNCE)),
        }
    })
}

type Reconcile = BoxFuture<'static, Result<Action, Error>>;

/// A resource that the owner of its cluster reconciles.
trait OfCluster: Resource<DynamicType = ()> {
    fn cluster_name(&self) -> &str;

    fn is_foreign(&self, installation: &Installation, context: &Context) -> bool {
        let cluster = ObjectRef::new(self.cluster_name()).within(self.meta().namespace.as_deref().unwrap_or_default());
        context.clusters.get(&cluster).is_some_and(|cluster| installation.is_foreign(&cluster))
    }
}

impl OfCluster for EtcdBackup {
    fn cluster_name(&self) -> &str {
        &self.spec.cluster_name
    }
}

impl OfCluster for EtcdBackupSchedule {
    fn cluster_name(&self) -> &str {
        &self.spec.cluster_name
    }
}

impl OfCluster for EtcdRestore {
    fn cluster_name(&self) -> &str {
        &self.spec.cluster_name
    }
}

/// Makes a reconciler skip the resources of another installation's clusters.
fn if_owned<K, F>(
    installation: &Arc<Installation>,
    reconcile: fn(Arc<K>, Arc<Context>) -> F,
) -> impl Fn(Arc<K>, Arc<Context>) -> Reconcile + use<K, F>
where
    K: OfCluster + Send + Sync + 'static,
    F: Future<Output = Result<Action, Error>> + Send + 'static,
{
    let installation = installation.clone();
    move |object, context| {
        let installation = installation.clone();
        Box::pin(async move {
            if !context.caches_synced().await || object.is_foreign(&installation, &context) {
                return Ok(Action::requeue(RETRY_INTERVAL));
            }
            no_panic(reconcile(object, context)).await
        })
    }
}

/// Turns a panic into a reconcile error, so that one resource can't crash the operator.
async fn no_panic(reconcile: impl Future<Output = Result<Action, Error>>) -> Result<Action, Error> {
    AssertUnwindSafe(reconcile).catch_unwind().await.unwrap_or(Err(Error::Panicked))
}

/// Reports undecodable objects, failing watches and EtcdUsers without a cluster, once the caches have synced.
async fn report_faults(context: &Context, health: Health) {
    if !context.caches_synced().await {
        return std::future::pending().await;
    }
    loop {
        let failing = context.caches.faults.failing_kinds();
        health.set(if failing.is_empty() { Readiness::Ready } else { Readiness::WatchesFail(failing) });
        reconcile::undecodable::report(context).await;
        reconcile::user::report_without_cluster(context).await;
        tokio::time::sleep(FAULT_REPORT_INTERVAL).await;
    }
}

fn new_context(
    client: Client,
    settings: Settings,
    caches: Caches,
    clusters: Store<EtcdCluster>,
    schedules: Store<EtcdBackupSchedule>,
    metrics: Arc<Metrics>,
) -> Context {
    metrics.export(Resources { clusters: clusters.clone(), schedules: schedules.clone(), caches: caches.clone() });
    Context {
        events: EventPublisher::new(client.clone(), &settings.identity),
        client,
        defaults_id: defaults::id(&settings.image),
        max_concurrent_updates: settings.updates_at_once,
        update_gate: UpdateGate::default(),
        image: settings.image,
        worker_image: settings.worker_image,
        platform: settings.platform,
        caches,
        clusters,
        schedules,
        is_synced: SetOnce::new(),
        kubernetes_id: OnceCell::new(),
        secrets: SecretCache::default(),
        backoff: Backoffs::default(),
        metrics,
        unwatched: Unwatched::default(),
        auth: AuthChecks::default(),
        drill_hashes: DrillHashes::default(),
        user_secrets: UserSecrets::default(),
    }
}

/// Logs the error of a watch. A failed reconcile has already reported its own.
async fn log_failure<T>(result: Result<T, controller::Error<Error, watcher::Error>>) {
    match result {
        Ok(_) => {}
        Err(controller::Error::QueueError(error)) => tracing::warn!("a watch failed: {}", act::format_error(&error)),
        Err(error) => tracing::debug!(error = &error as &dyn std::error::Error, "a reconcile failed"),
    }
}

/// Periodically cleans up after deleted clusters, because a delete event may be missed.
async fn cleanup_loop(installation: &Installation, context: &Context) {
    if !context.caches_synced().await {
        return std::future::pending().await;
    }
    loop {
        tokio::time::sleep(CLEANUP_INTERVAL).await;
        context.prune_deleted();
        // The gauges of a cluster that another installation has taken over would never change again.
        let clusters = context.clusters.state().into_iter().filter(|cluster| !installation.is_foreign(cluster));
        context.metrics.retain(&clusters.filter_map(|cluster| cluster.uid()).collect());
        let schedules = context.schedules.state().into_iter().filter(|one| !one.is_foreign(installation, context));
        context.metrics.retain_schedules(&schedules.filter_map(|schedule| schedule.uid()).collect());
        act::pvc_finalizer::remove_from_orphans(&context.client, &context.caches).await;
    }
}

fn cluster_of<K: Resource<DynamicType = ()>>(object: K) -> Option<ObjectRef<EtcdCluster>> {
    let cluster = object.labels().get(label::CLUSTER)?;
    Some(ObjectRef::new(cluster).within(&object.namespace()?))
}

fn cluster_of_user(context: Arc<Context>) -> impl Fn(EtcdUser) -> Option<ObjectRef<EtcdCluster>> {
    move |user| context.cluster_of(&user).map(|cluster| ObjectRef::from_obj(&*cluster))
}

fn cluster_of_full_restore(restore: EtcdRestore) -> Option<ObjectRef<EtcdCluster>> {
    restore.is_full().then_some(ObjectRef::new(&restore.spec.cluster_name).within(&restore.namespace()?))
}

/// Returns a reference to the object named by the label `key`.
fn ref_from_label<K, O>(object: &K, key: &str) -> Option<ObjectRef<O>>
where
    K: Resource<DynamicType = ()>,
    O: Resource<DynamicType = ()>,
{
    Some(ObjectRef::new(object.labels().get(key)?).within(&object.namespace()?))
}

fn error_policy<K: Resource<DynamicType = ()>>(object: Arc<K>, error: &Error, context: Arc<Context>) -> Action {
    Action::requeue(match error {
        Error::Certificates(rotation::Error::Unusable(_)) => RETRY_INTERVAL,
        // Rejections by etcd are often transient, for example during an election.
        Error::Act(act::Error::Etcd(_) | act::Error::Unhealthy(_)) => {
            context.backoff.next(&object.uid().unwrap_or_default()).min(MAX_ETCD_RETRY_DELAY)
        }
        _ => context.backoff.next(&object.uid().unwrap_or_default()),
    })
}
