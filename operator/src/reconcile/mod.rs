//! The reconcilers: [`cluster`], [`backup`], [`schedule`] and [`restore_request`]. Each observes the state, plans the
//! next action, executes it and updates the status. [`user`] is part of a cluster's reconcile. [`undecodable`] reports
//! resources that can't be decoded and so never reach a reconciler.

mod adopt;
mod auth;
pub mod backup;
pub mod cluster;
#[cfg(test)]
pub(crate) mod fixture;
mod job;
mod join;
mod migration;
mod policy;
pub mod restore_request;
mod saved;
pub mod schedule;
pub mod undecodable;
mod undo;
mod update_gate;
pub mod user;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

pub use auth::AuthChecks;
use k8s_openapi::api::apps::v1::Deployment;
use kube::api::{Api, DeleteParams, Patch, PatchParams};
use kube::runtime::reflector::{ObjectRef, Store};
use kube::{Client, Resource, ResourceExt};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::sync::{OnceCell, SetOnce};
pub use update_gate::UpdateGate;

use crate::act::{self, NamespacedObject};
use crate::backoff::Backoffs;
use crate::certificates::rotation;
use crate::crd::label;
use crate::crd::v1alpha1::{EtcdBackup, EtcdBackupSchedule, EtcdCluster, EtcdClusterStatus, EtcdRestore, EtcdUser};
use crate::desired::backup::worker;
use crate::desired::platform::Platform;
use crate::digest;
use crate::events::EventPublisher;
use crate::kubernetes::is_owned_by;
use crate::kubernetes::unwatched::Unwatched;
use crate::metrics::Metrics;
use crate::observe::cache::Caches;
use crate::observe::fleet::Fleet;
use crate::observe::secrets::{self, SecretCache};

/// Retry interval while the user has to fix an unwatched object, such as a Secret.
pub const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Poll interval for changes that trigger no watch event, such as a learner's progress.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Time until the next reconcile after a step. Its effect should be visible by then.
const STEP_DELAY: Duration = Duration::from_millis(200);
/// Number of times that a status write is retried after a concurrent change of the object.
const CONFLICT_RETRIES: u32 = 5;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the API server can't be reached or refuses a request")]
    Kubernetes(#[from] kube::Error),
    #[error(transparent)]
    Objects(#[from] act::ObjectsError),
    #[error(transparent)]
    Act(#[from] act::Error),
    #[error(transparent)]
    Certificates(#[from] rotation::Error),
    #[error("the reconcile panicked")]
    Panicked,
}

/// State shared by all reconcilers.
pub struct Context {
    pub client: Client,
    /// Image for members if the spec doesn't name one.
    pub image: String,
    /// Image for pods that run `quorate-backup`.
    pub worker_image: String,
    pub platform: Platform,
    /// Hash of this operator's version, default image and default pod spec.
    pub defaults_id: String,
    /// Maximum number of clusters that update concurrently.
    pub max_concurrent_updates: usize,
    pub update_gate: UpdateGate,
    pub caches: Caches,
    pub clusters: Store<EtcdCluster>,
    pub schedules: Store<EtcdBackupSchedule>,
    /// Set to true once all caches have synced, or to false if the operator shuts down first.
    pub is_synced: SetOnce<bool>,
    /// Id of this Kubernetes cluster, once it has been read.
    pub kubernetes_id: OnceCell<Option<String>>,
    pub secrets: SecretCache,
    pub backoff: Backoffs,
    pub events: EventPublisher,
    pub metrics: Arc<Metrics>,
    pub unwatched: Unwatched,
    pub auth: AuthChecks,
    pub drill_hashes: schedule::DrillHashes,
    pub user_secrets: user::UserSecrets,
}

impl Context {
    /// Drops the in-memory state of deleted resources.
    pub fn prune_deleted(&self) {
        let clusters: HashSet<String> = uids(&self.clusters);
        self.secrets.retain(&clusters);
        self.metrics.retain(&clusters);
        self.auth.retain(&clusters);
        self.drill_hashes.retain(&clusters);
        self.update_gate.retain(&clusters);
        self.user_secrets.retain(&uids(&self.caches.users));
        let schedules: HashSet<String> = uids(&self.schedules);
        self.metrics.retain_schedules(&schedules);
        let all: HashSet<String> = [clusters, schedules, uids(&self.caches.backups), uids(&self.caches.restores)]
            .into_iter()
            .flatten()
            .collect();
        self.backoff.retain(&all);
        self.unwatched.retain(&all);
    }

    /// Waits for the initial cache sync. Before it, uncached objects would look deleted. Returns false on shutdown.
    pub async fn caches_synced(&self) -> bool {
        *self.is_synced.wait().await
    }

    /// Waits until all watch caches have synced, then wakes the callers of [`Context::caches_synced`]. Returns false if
    /// `stop` resolves first.
    ///
    /// Reconciles can't call kube's `wait_until_ready` themselves: each is a separate task, and kube wakes only the
    /// last task that called it. kube's controllers call it too, so this function must run in their task.
    pub async fn await_caches(&self, stop: impl Future<Output = ()>) -> bool {
        let Caches { members, pods, pvcs, services, pdbs, backups, restores, users: _, faults: _ } = &self.caches;
        let all = async {
            tokio::try_join!(
                self.clusters.wait_until_ready(),
                self.schedules.wait_until_ready(),
                members.wait_until_ready(),
                pods.wait_until_ready(),
                pvcs.wait_until_ready(),
                services.wait_until_ready(),
                pdbs.wait_until_ready(),
                backups.wait_until_ready(),
                restores.wait_until_ready(),
            )
        };
        let is_synced = tokio::select! {
            all = all => all.is_ok(),
            () = stop => false,
        };
        // Fails only if the value is already set.
        let _ = self.is_synced.set(is_synced);
        is_synced
    }

    pub fn fleet(&self) -> Fleet {
        Fleet {
            defaults_id: self.defaults_id.clone(),
            max_concurrent: self.max_concurrent_updates,
            clusters: self.clusters.state(),
            just_started: HashSet::new(),
        }
    }

    /// Returns the cluster that reconciles this user.
    pub fn cluster_of(&self, user: &EtcdUser) -> Option<Arc<EtcdCluster>> {
        let reference = ObjectRef::new(&user.spec.cluster_name).within(&user.cluster_namespace());
        self.clusters.get(&reference).filter(|cluster| crate::plan::user::belongs_to(cluster, user))
    }

    pub fn cluster(&self, namespace: &str, name: &str) -> Option<Arc<EtcdCluster>> {
        find(&self.clusters, namespace, name)
    }
}

fn find<K: Resource<DynamicType = ()> + Clone + 'static>(
    store: &Store<K>,
    namespace: &str,
    name: &str,
) -> Option<Arc<K>> {
    store.find(|object| object.namespace().as_deref() == Some(namespace) && object.name_any() == name)
}

/// Rereads an object from the API server, because a stale cached copy could cause an action to be repeated. Returns
/// `None` if the object was deleted.
async fn refetch<K: NamespacedObject>(client: &Client, object: &K) -> kube::Result<Option<K>> {
    let api: Api<K> = Api::namespaced(client.clone(), &object.namespace().unwrap_or_default());
    Ok(api.get_opt(&object.name_any()).await?.filter(|found| found.uid() == object.uid()))
}

fn uids<K: Resource<DynamicType = ()> + Clone + 'static>(store: &Store<K>) -> HashSet<String> {
    store.state().iter().filter_map(|object| object.uid()).collect()
}

/// Writes a cluster's status, except for `status.policy`. The policy's reconcile writes that field, and may have done
/// so since `cluster` was read.
async fn write_cluster_status(client: &Client, cluster: &EtcdCluster, status: &EtcdClusterStatus) -> kube::Result<()> {
    let without_policy = |status: &EtcdClusterStatus| EtcdClusterStatus { policy: None, ..status.clone() };
    write_status(client, cluster, cluster.status.as_ref().map(without_policy).as_ref(), &without_policy(status)).await
}

/// Writes a status, if it has changed.
async fn write_status<K, S>(client: &Client, object: &K, before: Option<&S>, status: &S) -> kube::Result<()>
where
    K: NamespacedObject,
    S: Serialize + PartialEq,
{
    if before == Some(status) {
        return Ok(());
    }
    let mut value = json!(status);
    null_removed_fields(&json!(before), &mut value);
    act::ignore_not_found(patch_status(client, object, &value).await)
}

/// Merges `fields` into the object's status. Fails with a conflict if the object was deleted and another has its name.
///
/// The precondition is the resource version, because a custom resource ignores the uid in a patch of its status.
async fn patch_status<K: NamespacedObject>(client: &Client, object: &K, fields: &Value) -> kube::Result<()> {
    let api: Api<K> = Api::namespaced(client.clone(), &object.namespace().unwrap_or_default());
    let (mut version, mut retries) = (object.resource_version(), 0);
    loop {
        let patch = Patch::Merge(json!({"metadata": {"resourceVersion": version}, "status": fields}));
        match api.patch_status(&object.name_any(), &PatchParams::default(), &patch).await {
            Err(kube::Error::Api(status)) if status.is_conflict() && retries < CONFLICT_RETRIES => {
                version = refetch(client, object).await?.ok_or(kube::Error::Api(status))?.resource_version();
                retries += 1;
            }
            result => return result.map(drop),
        }
    }
}

/// Adds null for every field that only the old status has. A merge patch keeps fields that it doesn't contain.
fn null_removed_fields(before: &Value, after: &mut Value) {
    let (Some(before), Some(after)) = (before.as_object(), after.as_object_mut()) else { return };
    for (key, old) in before {
        match after.get_mut(key) {
            Some(new) => null_removed_fields(old, new),
            None => drop(after.insert(key.clone(), Value::Null)),
        }
    }
}

/// Creates, updates or deletes a Deployment. If the desired Deployment is unchanged, it is only resynced periodically.
/// `uid` identifies its owner. A change of a Secret that its pod reads at startup restarts the pod.
async fn sync_deployment(
    context: &Context,
    uid: &str,
    namespace: &str,
    name: &str,
    wanted: Option<&Deployment>,
    has_pod: bool,
) -> kube::Result<()> {
    let mut wanted = wanted.cloned();
    if let Some(template) = wanted.as_mut().and_then(|wanted| Some(&mut wanted.spec.as_mut()?.template)) {
        let versions = secrets::versions::hash(&context.client, namespace, worker::startup_secrets(template)).await?;
        let annotations = template.metadata.get_or_insert_default().annotations.get_or_insert_default();
        annotations.insert(label::SECRET_VERSIONS.to_owned(), versions);
    }
    let hash = digest::short(json!(wanted).to_string());
    if has_pod == wanted.is_some() && !context.unwatched.is_due(uid, "Deployment", &hash) {
        return Ok(());
    }
    let api: Api<Deployment> = Api::namespaced(context.client.clone(), namespace);
    match &wanted {
        Some(wanted) => {
            act::apply(&context.client, namespace, wanted).await?;
        }
        None => {
            // A Deployment restored from a Kubernetes backup has no owner reference.
            let is_ours = |found: Deployment| match found.owner_references() {
                [] => found.labels().get(label::MANAGED_BY.0).is_some_and(|by| by == label::MANAGED_BY.1),
                _ => is_owned_by(&found, Some(uid)),
            };
            if api.get_opt(name).await?.is_some_and(is_ours) {
                api.delete(name, &DeleteParams::default()).await?;
            }
        }
    }
    context.unwatched.record_applied(uid, "Deployment", hash);
    Ok(())
}

/// Returns the EtcdRestore that is changing this cluster.
fn active_restore(restores: &[Arc<EtcdRestore>], namespace: Option<&str>, cluster: &str) -> Option<Arc<EtcdRestore>> {
    let is_match = |restore: &&Arc<EtcdRestore>| {
        restore.namespace().as_deref() == namespace
            && restore.spec.cluster_name == cluster
            && crate::plan::recovery::restore_request::is_in_progress(restore)
    };
    restores.iter().find(is_match).cloned()
}

/// Returns the EtcdBackups of a cluster.
fn backups_of(context: &Context, namespace: &str, cluster: &str) -> Vec<Arc<EtcdBackup>> {
    let is_match = |backup: &Arc<EtcdBackup>| {
        backup.namespace().as_deref() == Some(namespace) && backup.spec.cluster_name == cluster
    };
    context.caches.backups.state().into_iter().filter(is_match).collect()
}

#[cfg(test)]
mod tests {
    use kube::runtime::{reflector, watcher};

    use super::*;

    #[tokio::test]
    async fn all_waiting_reconciles_wake_on_cache_sync_or_shutdown() {
        for stops in [false, true] {
            let (clusters, mut writer) = reflector::store();
            let context = fixture::starting_context(fixture::api(|_, sent| (200, sent)).0, clusters);
            let reconcile = |context: Arc<Context>| tokio::spawn(async move { context.caches_synced().await });
            let reconciles = [context.clone(), context.clone(), context.clone()].map(reconcile);
            let stop = async {
                tokio::task::yield_now().await;
                assert!(!reconciles.iter().any(|reconcile| reconcile.is_finished()));
                if !stops {
                    writer.apply_watcher_event(&watcher::Event::InitDone);
                    std::future::pending::<()>().await;
                }
            };
            assert_eq!(context.await_caches(stop).await, !stops);
            let results = tokio::time::timeout(Duration::from_secs(30), futures::future::try_join_all(reconciles));
            assert_eq!(results.await.unwrap().unwrap(), [!stops; 3]);
        }
    }

    /// The EtcdCluster is edited, or deleted and recreated, during a reconcile.
    #[tokio::test]
    async fn status_is_written_to_edited_object_but_not_to_recreated_one() {
        let cluster = |uid: &str, version: &str| json!({"metadata": {"name": "a", "namespace": "ns", "uid": uid, "resourceVersion": version}, "spec": {}});
        let observed: EtcdCluster = serde_json::from_value(cluster("old", "1")).unwrap();
        let status = json!({"clusterId": "c1"});
        for (uid, wanted) in [("old", Some(&status)), ("new", None)] {
            let (sender, written) = std::sync::mpsc::sync_channel(1);
            let (client, _) = fixture::api(move |line, sent| {
                if sent["metadata"]["resourceVersion"] == "1" {
                    return (409, json!({"status": "Failure", "code": 409, "reason": "Conflict"}));
                }
                if line.starts_with("PATCH") {
                    sender.try_send(sent["status"].clone()).unwrap();
                }
                (200, cluster(uid, "2"))
            });
            let result = write_status(&client, &observed, None, &status).await;
            assert_eq!(written.try_recv().ok().as_ref(), wanted);
            assert_eq!(result.is_ok(), wanted.is_some(), "{result:?}");
        }
    }

    #[test]
    fn status_patch_nulls_removed_fields_recursively() {
        let before = json!({"a": 1, "recorder": {"phase": "Recording", "gap": {"after": 1}}, "list": [{"x": 1}], "gone": {"b": 2}});
        let mut after = json!({"a": 2, "recorder": {"phase": "Recording"}, "list": [{"y": 1}]});
        null_removed_fields(&before, &mut after);
        let wanted = json!({"a": 2, "recorder": {"phase": "Recording", "gap": null}, "list": [{"y": 1}], "gone": null});
        assert_eq!(after, wanted);
    }

    #[tokio::test]
    async fn cluster_status_write_leaves_policy_alone() {
        let object = json!({"metadata": {"name": "a", "namespace": "ns"}, "spec": {}, "status": {"policy": {}}});
        let cluster: EtcdCluster = serde_json::from_value(object.clone()).unwrap();
        let (client, requests) = fixture::api(move |_, patch| {
            assert_eq!(patch["status"].get("policy"), None);
            (200, object.clone())
        });
        for status in [cluster.status.clone().unwrap(), EtcdClusterStatus::default()] {
            write_cluster_status(&client, &cluster, &EtcdClusterStatus { voters: 3, ..status }).await.unwrap();
        }
        assert_eq!(requests.lock().len(), 2);
    }

    #[test]
    fn running_undo_is_no_active_restore() {
        let origin = json!({"backupName": "b"});
        for (form, value) in [("undo", json!({"prefix": "p", "origin": origin})), ("origin", origin)] {
            let spec = json!({"clusterName": "a", form: value});
            let object = json!({"metadata": {}, "spec": spec, "status": {"phase": "Restoring"}});
            let restores = [Arc::new(serde_json::from_value(object).unwrap())];
            assert_eq!(active_restore(&restores, None, "a").is_some(), form == "origin");
        }
    }
}
