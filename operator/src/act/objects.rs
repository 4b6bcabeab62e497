//! Creates, updates and deletes Kubernetes objects.

use k8s_openapi::api::core::v1::{Namespace, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use kube::{Client, ResourceExt};
use serde_json::{Value, json};

use super::refusal::{Refusals, is_rejection};
use crate::crd::label::{self, FIELD_MANAGER};
use crate::digest;
use crate::kubernetes::api_error;
pub use crate::kubernetes::apply::{NamespacedObject, apply};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("Kubernetes refuses an object")]
    Kubernetes(#[from] kube::Error),
    #[error(
        "{kind} {name} exists, but this EtcdCluster doesn't own it and needs that name; choose another name for one of \
         them"
    )]
    ForeignOwner { kind: String, name: String },
}

/// Checks with a dry run whether the API server would admit the object. A name conflict or an exceeded quota isn't an
/// error, because the object to be replaced still exists.
pub async fn dry_run_create<K: NamespacedObject>(client: &Client, namespace: &str, object: &K) -> kube::Result<()> {
    let api: Api<K> = Api::namespaced(client.clone(), namespace);
    let field_manager = Some(FIELD_MANAGER.to_owned());
    match api.create(&PostParams { dry_run: true, field_manager }, object).await {
        Err(error) if api_error::is_inconclusive(&error) => Ok(()),
        result => check_dry_run(result),
    }
}

/// Checks with a dry run whether the API server would admit the PVC expansion.
pub async fn dry_run_expand(client: &Client, namespace: &str, volume: &str, size: &Quantity) -> kube::Result<()> {
    let api: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
    let dry = PatchParams { dry_run: true, ..PatchParams::default() };
    check_dry_run(api.patch(volume, &dry, &Patch::Merge(resize_patch(size))).await)
}

/// Ignores the API errors of a dry run that don't prove that the object would be rejected.
fn check_dry_run<T>(result: kube::Result<T>) -> kube::Result<()> {
    match result {
        Err(error) if is_rejection(&error) => Err(error),
        Err(kube::Error::Api(_)) | Ok(_) => Ok(()),
        Err(error) => Err(error),
    }
}

pub fn resize_patch(size: &Quantity) -> Value {
    json!({"spec": {"resources": {"requests": {"storage": size}}}})
}

/// Creates an object unless one with its name exists. An existing object isn't changed.
pub async fn ensure<K: NamespacedObject>(client: &Client, namespace: &str, object: &K) -> kube::Result<()> {
    create(&Api::namespaced(client.clone(), namespace), object).await.map(drop)
}

/// Like [`ensure`], but fails if the existing object has another owner.
pub async fn ensure_owned<K: NamespacedObject>(client: &Client, namespace: &str, object: &K) -> Result<(), Error> {
    let api: Api<K> = Api::namespaced(client.clone(), namespace);
    if create(&api, object).await? {
        return Ok(());
    }
    let found = api.get_opt(&object.name_any()).await?;
    check_owner(found.filter(|found| found.meta().deletion_timestamp.is_none()), object)
}

/// Returns false if an object with this name exists.
async fn create<K: NamespacedObject>(api: &Api<K>, object: &K) -> kube::Result<bool> {
    let parameters = PostParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PostParams::default() };
    match api.create(&parameters, object).await {
        Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(false),
        created => created.map(|_| true),
    }
}

/// Merges `metadata` into the object's metadata.
pub async fn patch_metadata<K: NamespacedObject>(client: &Client, object: &K, metadata: Value) -> kube::Result<()> {
    let api: Api<K> = Api::namespaced(client.clone(), &object.namespace().unwrap_or_default());
    let patch = Patch::Merge(json!({"metadata": metadata}));
    api.patch_metadata(&object.name_any(), &PatchParams::default(), &patch).await.map(drop)
}

/// Adds or removes a finalizer. Fails with a conflict if that is needed, and the object has changed since it was read.
pub async fn set_finalizer<K: NamespacedObject>(
    client: &Client,
    object: &K,
    finalizer: &str,
    is_wanted: bool,
) -> kube::Result<()> {
    let present = || object.finalizers().iter().map(String::as_str);
    if present().any(|one| one == finalizer) == is_wanted {
        return Ok(());
    }
    let all = Vec::from_iter(present().filter(|one| *one != finalizer).chain(is_wanted.then_some(finalizer)));
    patch_metadata(client, object, json!({"finalizers": all, "resourceVersion": object.resource_version()})).await
}

/// Returns whether the namespace is terminating or gone. Returns false if RBAC forbids reading namespaces.
pub async fn is_namespace_terminating(client: &Client, namespace: &str) -> bool {
    let found = Api::<Namespace>::all(client.clone()).get_metadata_opt(namespace).await;
    found.is_ok_and(|found| found.is_none_or(|found| found.metadata.deletion_timestamp.is_some()))
}

/// Deletes the object with this uid. Does nothing if it is gone, or if another object has its name.
pub async fn delete<K: NamespacedObject>(client: &Client, namespace: &str, name: &str, uid: &str) -> kube::Result<()> {
    let api: Api<K> = Api::namespaced(client.clone(), namespace);
    let preconditions = Preconditions { uid: Some(uid.to_owned()), resource_version: None };
    ignore_gone(api.delete(name, &DeleteParams { preconditions: Some(preconditions), ..DeleteParams::default() }).await)
}

pub fn ignore_not_found(result: kube::Result<()>) -> kube::Result<()> {
    match result {
        Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
        result => result,
    }
}

pub fn ignore_gone<T>(deleted: kube::Result<T>) -> kube::Result<()> {
    match deleted {
        Err(kube::Error::Api(status)) if status.is_not_found() || status.is_conflict() => Ok(()),
        deleted => deleted.map(drop),
    }
}

/// Applies the desired objects that are missing or have drifted, and deletes surplus objects. `existing` must contain
/// only objects that the cluster owns.
pub async fn sync_all<K: NamespacedObject>(
    client: &Client,
    namespace: &str,
    existing: &[K],
    wanted: Vec<K>,
    refusals: &mut Refusals,
) -> Result<(), Error> {
    for mut object in wanted.iter().cloned() {
        annotate_hash(&mut object);
        let found = existing.iter().find(|found| found.name_any() == object.name_any());
        if !found.is_some_and(|found| is_up_to_date(found, &object)) {
            refusals.record(apply_owned(client, namespace, found, &object).await)?;
        }
    }
    let is_wanted = |found: &K| wanted.iter().any(|object| object.name_any() == found.name_any());
    for surplus in existing.iter().filter(|found| found.meta().deletion_timestamp.is_none() && !is_wanted(found)) {
        delete::<K>(client, namespace, &surplus.name_any(), &surplus.uid().unwrap_or_default()).await?;
    }
    Ok(())
}

pub async fn apply_owned<K: NamespacedObject>(
    client: &Client,
    namespace: &str,
    found: Option<&K>,
    wanted: &K,
) -> Result<(), Error> {
    let api: Api<K> = Api::namespaced(client.clone(), namespace);
    let name = wanted.name_any();
    if found.is_none() {
        check_owner(api.get_opt(&name).await?, wanted)?;
    }
    match apply(client, namespace, wanted).await {
        // Server-side apply matches list entries by a key, such as a Service's port number. If someone edited that key,
        // applying adds a second entry and the object is rejected. Fall back to a merge patch, which replaces the whole
        // list.
        Err(kube::Error::Api(status)) if status.code == 422 && found.is_some() => {
            api.patch(&name, &PatchParams::default(), &Patch::Merge(wanted)).await?;
        }
        applied => drop(applied?),
    }
    Ok(())
}

/// Returns an error if the existing object belongs to another owner.
fn check_owner<K: NamespacedObject>(found: Option<K>, wanted: &K) -> Result<(), Error> {
    let Some(found) = found else { return Ok(()) };
    let owners = |object: &K| object.owner_references().iter().map(|owner| owner.uid.clone()).collect::<Vec<_>>();
    let ours = owners(wanted);
    if owners(&found).iter().any(|owner| ours.contains(owner)) {
        return Ok(());
    }
    Err(Error::ForeignOwner { kind: K::kind(&()).into_owned(), name: found.name_any() })
}

/// Annotates the desired object with a hash of its contents, so that removing a field from it triggers an update. The
/// drift check alone would miss that, because it ignores extra fields in the live object.
fn annotate_hash<K: NamespacedObject>(object: &mut K) {
    let text = serde_json::to_string(object).unwrap_or_default();
    let hash = digest::short(text);
    object.annotations_mut().insert(label::INTENT.to_owned(), hash);
}

fn is_up_to_date<K: NamespacedObject>(found: &K, wanted: &K) -> bool {
    match (serde_json::to_value(found), serde_json::to_value(wanted)) {
        (Ok(found), Ok(wanted)) => contains(&found, &wanted),
        _ => false,
    }
}

/// Returns whether `found` contains everything in `wanted`. It may contain more, because Kubernetes adds defaults and
/// other controllers add fields.
fn contains(found: &Value, wanted: &Value) -> bool {
    match (found, wanted) {
        (Value::Object(found), Value::Object(wanted)) => {
            wanted.iter().all(|(key, wanted)| found.get(key).is_some_and(|found| contains(found, wanted)))
        }
        (Value::Array(found), Value::Array(wanted)) => {
            found.len() == wanted.len() && found.iter().zip(wanted).all(|(found, wanted)| contains(found, wanted))
        }
        (found, wanted) => found == wanted,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::contains;

    #[test]
    fn drift_check_ignores_server_defaults_but_detects_edits() {
        let wanted = json!({"spec": {"ports": [{"port": 1}], "selector": {"a": "b"}}});
        let existing =
            json!({"spec": {"ports": [{"port": 1, "protocol": "TCP"}], "selector": {"a": "b"}, "type": "ClusterIP"}});
        assert!(contains(&existing, &wanted));
        for edited in [
            json!({"spec": {"ports": [{"port": 2}], "selector": {"a": "b"}}}),
            json!({"spec": {"ports": [{"port": 1}, {"port": 2}], "selector": {"a": "b"}}}),
            json!({"spec": {"ports": [{"port": 1}]}}),
        ] {
            assert!(!contains(&edited, &wanted), "{edited}");
        }
    }
}
