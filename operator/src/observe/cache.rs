//! Caches of the objects that belong to clusters, updated by watches. With them, a reconcile of a cluster at rest sends no requests to the
//! API server. A cache can lag, so the operator reads objects again before it changes anything.

use std::fmt::Debug;
use std::sync::Arc;

use futures::{Stream, StreamExt};
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Service};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::Api;
use kube::runtime::reflector::{self, Store};
use kube::runtime::{Predicate, PredicateConfig, WatchStreamExt, predicates, watcher};
use kube::{Client, Resource, ResourceExt};
use serde::de::DeserializeOwned;

use super::kubernetes::{Objects, gather};
use crate::crd::{EtcdBackup, EtcdCluster, EtcdMember, EtcdRestore, label};

/// Caches of the operator's own objects and of the resources for backups.
#[derive(Clone)]
pub struct Caches {
    pub members: Store<EtcdMember>,
    pub pods: Store<Pod>,
    pub volumes: Store<PersistentVolumeClaim>,
    pub services: Store<Service>,
    pub budgets: Store<PodDisruptionBudget>,
    pub backups: Store<EtcdBackup>,
    pub restores: Store<EtcdRestore>,
}

impl Caches {
    /// Returns the members of a cluster, with their pods and claims.
    pub fn objects(&self, cluster: &EtcdCluster) -> Objects {
        gather(cluster, of(&self.members, cluster), &of(&self.pods, cluster), &of(&self.volumes, cluster))
    }
}

/// Returns all objects of one kind that belong to a cluster.
pub fn of<K>(store: &Store<K>, cluster: &EtcdCluster) -> Vec<K>
where
    K: Resource<DynamicType = ()> + Clone + 'static,
{
    let (name, namespace) = (cluster.name_any(), cluster.namespace());
    let is_its =
        |object: &Arc<K>| object.namespace() == namespace && object.labels().get(label::CLUSTER) == Some(&name);
    store.state().into_iter().filter(is_its).map(Arc::unwrap_or_clone).collect()
}

/// Selects objects that the operator has created.
pub fn ours() -> watcher::Config {
    watcher::Config::default().labels(&format!("{}={}", label::MANAGED_BY.0, label::MANAGED_BY.1))
}

/// Selects all objects, for kinds that users create.
pub fn all() -> watcher::Config {
    watcher::Config::default()
}

/// A kind that can be watched.
pub trait Watched:
    Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + DeserializeOwned + Debug + Send + Sync + 'static
{
}
impl<K> Watched for K where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
        + Clone
        + DeserializeOwned
        + Debug
        + Send
        + Sync
        + 'static
{
}

/// Returns a cache, and the stream that fills it and yields each changed object.
pub fn watch<K: Watched>(
    client: &Client,
    namespace: Option<&str>,
    which: watcher::Config,
) -> (Store<K>, impl Stream<Item = Result<K, watcher::Error>> + Send + use<K>) {
    let (store, writer) = reflector::store();
    let forget = |object: &mut K| object.managed_fields_mut().clear();
    let events = watcher(api::<K>(client, namespace), which).modify(forget).default_backoff();
    (store, events.reflect(writer).touched_objects().boxed())
}

/// Returns the stream of changed objects without a cache.
pub fn events<K: Watched>(
    client: &Client,
    namespace: Option<&str>,
    which: watcher::Config,
) -> impl Stream<Item = Result<K, watcher::Error>> + Send + use<K> {
    watcher(api::<K>(client, namespace), which).default_backoff().touched_objects().boxed()
}

/// Returns the cache of all clusters and the stream of changed ones. The stream omits changes of the status alone, because the operator
/// makes these itself.
pub fn watch_clusters(
    client: &Client,
    namespace: Option<&str>,
) -> (Store<EtcdCluster>, impl Stream<Item = Result<EtcdCluster, watcher::Error>> + Send + use<>) {
    let (store, writer) = reflector::store();
    let events = watcher(api::<EtcdCluster>(client, namespace), watcher::Config::default()).default_backoff();
    let changed = predicates::generation.combine(predicates::annotations);
    (store, events.reflect(writer).touched_objects().predicate_filter(changed, PredicateConfig::default()).boxed())
}

/// Returns the API for one namespace, or for all if `namespace` is `None`.
pub fn api<K>(client: &Client, namespace: Option<&str>) -> Api<K>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>,
{
    match namespace {
        Some(namespace) => Api::namespaced(client.clone(), namespace),
        None => Api::all(client.clone()),
    }
}
