//! Watch-based caches (reflectors), so that reconciling a cluster in steady state sends no requests to the API server.
//! A cache can be stale, so the operator rereads objects before it changes anything.

use std::sync::Arc;

use futures::future::ready;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt, TryStreamExt};
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Service};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::Api;
use kube::runtime::reflector::{self, ObjectRef, Store};
use kube::runtime::{Predicate, PredicateConfig, WatchStreamExt, predicates, watcher};
use kube::{Client, Resource, ResourceExt};

use super::decode::Decoded;
use super::faults::WatchFaults;
use super::kubernetes::{ClusterObjects, group_by_member};
use crate::crd::label;
use crate::crd::v1alpha1::{EtcdBackup, EtcdCluster, EtcdMember, EtcdRestore, EtcdUser};
use crate::kubernetes::apply::NamespacedObject;

/// Caches of the objects that the operator manages, and of EtcdBackups and EtcdRestores.
#[derive(Clone)]
pub struct Caches {
    pub members: Store<EtcdMember>,
    pub pods: Store<Pod>,
    pub pvcs: Store<PersistentVolumeClaim>,
    pub services: Store<Service>,
    pub pdbs: Store<PodDisruptionBudget>,
    pub backups: Store<EtcdBackup>,
    pub restores: Store<EtcdRestore>,
    /// Its CRD is optional, so this cache may never sync.
    pub users: Store<EtcdUser>,
    /// Undecodable objects and failing watches, including those of the EtcdCluster and EtcdBackupSchedule caches.
    pub faults: Arc<WatchFaults>,
}

impl Caches {
    /// Returns the EtcdRestores that replace all data of their clusters.
    pub fn full_restores(&self) -> Vec<Arc<EtcdRestore>> {
        self.restores.state().into_iter().filter(|restore| restore.is_full()).collect()
    }

    /// Returns `None` until the cache has synced.
    pub fn users(&self) -> Option<Vec<Arc<EtcdUser>>> {
        self.users.wait_until_ready().now_or_never()?.ok().map(|()| self.users.state())
    }

    /// Returns the members of a cluster, with their pods and PVCs.
    pub fn objects(&self, cluster: &EtcdCluster) -> ClusterObjects {
        group_by_member(
            cluster,
            for_cluster(&self.members, cluster),
            &for_cluster(&self.pods, cluster),
            &for_cluster(&self.pvcs, cluster),
        )
    }
}

/// Returns all objects of one kind that belong to a cluster.
pub fn for_cluster<K>(store: &Store<K>, cluster: &EtcdCluster) -> Vec<K>
where
    K: Resource<DynamicType = ()> + Clone + 'static,
{
    let (name, namespace) = (cluster.name_any(), cluster.namespace());
    let is_match =
        |object: &Arc<K>| object.namespace() == namespace && object.labels().get(label::CLUSTER) == Some(&name);
    store.state().into_iter().filter(is_match).map(Arc::unwrap_or_clone).collect()
}

/// Selects objects that the operator has created.
pub fn managed_objects() -> watcher::Config {
    watcher::Config::default().labels(&format!("{}={}", label::MANAGED_BY.0, label::MANAGED_BY.1))
}

/// Selects all objects, for kinds that users create.
pub fn all_objects() -> watcher::Config {
    watcher::Config::default()
}

/// A kind that can be watched.
pub trait Watched: NamespacedObject + Send + Sync + 'static {}
impl<K: NamespacedObject + Send + Sync + 'static> Watched for K {}

/// Factory for Kubernetes watch streams and their caches.
pub struct Watches<'a> {
    pub client: &'a Client,
    /// Namespace to watch. `None` means all namespaces.
    pub namespace: Option<&'a str>,
    pub faults: &'a Arc<WatchFaults>,
}

/// A stream of changed objects.
pub type Changes<K> = BoxStream<'static, Result<K, watcher::Error>>;

impl Watches<'_> {
    /// Returns a cache, and the stream that fills it and yields each changed object.
    pub fn cached<K: Watched>(&self, config: watcher::Config) -> (Store<K>, Changes<K>) {
        let (store, writer) = reflector::store::<K>();
        let (faults, reader) = (self.faults.clone(), store.clone());
        let cached = move |object: &Decoded<K>| {
            let found = reader.get(&ObjectRef::new(&object.name_any()).within(&object.namespace()?));
            found.map(Arc::unwrap_or_clone)
        };
        let events = self.decoded::<K>(config).filter_map(move |event| {
            if event.is_err() {
                faults.record_error(&K::kind(&()));
            }
            ready(event.map(|event| faults.filter_event(event, &cached)).transpose())
        });
        let strip_managed_fields = |object: &mut K| object.managed_fields_mut().clear();
        (store, events.modify(strip_managed_fields).reflect(writer).touched_objects().boxed())
    }

    /// Returns an uncached stream of changed objects, skipping undecodable objects.
    pub fn changes<K: Watched>(&self, config: watcher::Config) -> Changes<K> {
        let decoded = |object: Decoded<K>| ready(Ok(object.0.ok()));
        self.decoded::<K>(config).touched_objects().try_filter_map(decoded).boxed()
    }

    /// Returns the EtcdCluster cache and its change stream. The stream skips most status-only changes, which come from
    /// the operator itself.
    pub fn clusters(&self) -> (Store<EtcdCluster>, Changes<EtcdCluster>) {
        let (store, changes) = self.cached(all_objects());
        // Once the last rule has left the status, another reconcile must remove the condition `PolicyReady`.
        let has_policy = |cluster: &EtcdCluster| Some(u64::from(cluster.policy().is_some()));
        let changed = predicates::generation.combine(predicates::annotations).combine(has_policy);
        (store, changes.predicate_filter(changed, PredicateConfig::default()).boxed())
    }

    fn decoded<K: Watched>(&self, config: watcher::Config) -> Changes<watcher::Event<Decoded<K>>> {
        watcher(api::<Decoded<K>>(self.client, self.namespace), config).default_backoff().boxed()
    }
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
