//! A namespace with the objects of one scenario. Scenarios share a Kubernetes cluster, which is expensive to start.

use hyper::Method;
use quorate_e2e::kubernetes::api::{is_true, object_path};
use quorate_e2e::kubernetes::operator_env::CONVERGE_TIMEOUT;
use quorate_e2e::kubernetes::{Kubernetes, OperatorEnv, bucket};
use quorate_e2e::wait::{self, Check};
use serde_json::{Value, json};

use crate::support::etcdctl::etcdctl;

pub fn items(list: &Value) -> &[Value] {
    list["items"].as_array().map_or(&[], Vec::as_slice)
}

/// Returns the condition of this type, or null.
pub fn condition<'a>(object: &'a Value, type_: &str) -> &'a Value {
    let mut all = object["status"]["conditions"].as_array().into_iter().flatten();
    all.find(|condition| condition["type"] == type_).unwrap_or(&Value::Null)
}

/// Returns the status, reason and message of a condition in the `status` of a resource.
pub fn condition_fields<'a>(status: &'a Value, type_: &str) -> (&'a str, &'a str, &'a str) {
    let mut all = status["conditions"].as_array().into_iter().flatten();
    let found = all.find(|condition| condition["type"] == type_).unwrap_or(&Value::Null);
    (text(&found["status"]), text(&found["reason"]), text(&found["message"]))
}

/// Returns a string, or an empty one for a value of another type.
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns `object` with its top-level fields overridden by `more`.
pub fn merged(mut object: Value, more: Value) -> Value {
    object.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    object
}

/// Returns the spec of a cluster with one member, and with the fields of `more`.
pub fn single_member_spec(more: Value) -> Value {
    merged(json!({"replicas": 1, "image": {"pullPolicy": "Never"}, "storage": {"size": "1Gi"}}), more)
}

/// Returns a spec for backups of the cluster `sample` to the bucket, with the fields of `more`.
pub fn backup_spec(more: Value) -> Value {
    merged(json!({"clusterName": "sample", "store": bucket::store()}), more)
}

/// Returns the spec of an EtcdBackupSchedule that backs up the cluster `sample` once, immediately. Its cron expression
/// is 29 February, so that no further backup runs during the test.
pub fn one_shot_schedule(more: Value) -> Value {
    merged(backup_spec(json!({"schedule": "0 0 29 2 *", "immediate": true})), more)
}

/// A namespace. Its methods name objects by the plural of their kind and their name, such as `etcdclusters/sample`.
#[derive(Clone, Copy)]
pub struct Namespace<'a> {
    pub kubernetes: &'a Kubernetes,
    pub name: &'a str,
}

impl<'a> Namespace<'a> {
    pub fn of(env: &'a OperatorEnv) -> Namespace<'a> {
        Namespace { kubernetes: &env.kubernetes, name: env.namespace }
    }

    /// Creates a namespace with the credentials of the bucket.
    pub async fn create(kubernetes: &'a Kubernetes, name: &'a str) -> Namespace<'a> {
        let namespace = Namespace::empty(kubernetes, name).await;
        namespace.add_bucket_credentials().await;
        namespace
    }

    pub async fn add_bucket_credentials(&self) {
        let keys = json!({"accessKeyId": bucket::KEY_ID, "secretAccessKey": bucket::KEY});
        self.post("secrets", json!({"metadata": {"name": "store"}, "stringData": keys})).await;
    }

    /// Creates a namespace, and waits until it admits pods.
    pub async fn empty(kubernetes: &'a Kubernetes, name: &'a str) -> Namespace<'a> {
        let object = json!({"metadata": {"name": name}});
        kubernetes.api().expect(Method::POST, "/api/v1/namespaces", Some(&object)).await.unwrap();
        let namespace = Namespace { kubernetes, name };
        namespace.until("a service account", "serviceaccounts/default", |_| true).await;
        namespace
    }

    pub fn path(&self, object: &str) -> String {
        object_path(self.name, object)
    }

    pub async fn get(&self, object: &str) -> Value {
        self.kubernetes.api().expect(Method::GET, &self.path(object), None).await.unwrap()
    }

    pub async fn post(&self, plural: &str, object: Value) -> Value {
        self.kubernetes.api().expect(Method::POST, &self.path(plural), Some(&object)).await.unwrap()
    }

    /// Creates a Quorate custom resource.
    pub async fn add(&self, kind: &str, name: &str, spec: Value) -> Value {
        self.post(&plural(kind), resource(kind, name, spec)).await
    }

    /// Changes an object's spec with a merge patch.
    pub async fn patch_spec(&self, object: &str, spec: Value) {
        self.kubernetes.api().expect(Method::PATCH, &self.path(object), Some(&json!({"spec": spec}))).await.unwrap();
    }

    /// Deletes an object, and waits until it is gone or has been recreated with a new UID.
    pub async fn delete(&self, object: &str) {
        let uid = self.get(object).await["metadata"]["uid"].take();
        self.kubernetes.api().expect(Method::DELETE, &self.path(object), None).await.unwrap();
        let (plural, _) = object.split_once('/').unwrap();
        let is_gone = |list: &Value| items(list).iter().all(|item| item["metadata"]["uid"] != uid);
        self.until(&format!("the deletion of {object}"), plural, is_gone).await;
    }

    /// Deletes the namespace, and waits until it is gone.
    pub async fn remove(self) {
        let (api, all) = (self.kubernetes.api(), "/api/v1/namespaces");
        api.expect(Method::DELETE, &format!("{all}/{}", self.name), None).await.unwrap();
        let is_gone = |list: &Value| items(list).iter().all(|item| item["metadata"]["name"] != self.name);
        api.until(&format!("the deletion of the namespace {}", self.name), CONVERGE_TIMEOUT, all, is_gone)
            .await
            .unwrap();
    }

    /// Waits until `predicate` accepts an object or a list.
    pub async fn until(&self, what: &str, object: &str, predicate: impl Fn(&Value) -> bool) -> Value {
        let what = format!("{what} in {}", self.name);
        self.kubernetes.api().until(&what, CONVERGE_TIMEOUT, &self.path(object), predicate).await.unwrap()
    }

    /// Waits until one of the operator's resources is ready with its current spec.
    pub async fn ready(&self, object: &str) -> Value {
        let is_ready = |found: &Value| is_current(found) && is_true(found, "Ready");
        self.until(&format!("readiness of {object}"), object, is_ready).await
    }

    /// Creates a single-member cluster with the overrides in `more`, and waits until it is ready.
    pub async fn cluster(&self, name: &str, more: Value) -> Value {
        self.add("EtcdCluster", name, single_member_spec(more)).await;
        self.ready(&format!("etcdclusters/{name}")).await
    }

    /// Waits for a backup to finish, and asserts that it succeeded.
    pub async fn completed(&self, name: &str) -> Value {
        let has_finished = |backup: &Value| matches!(text(&backup["status"]["phase"]), "Completed" | "Failed");
        let backup =
            self.until(&format!("the completion of {name}"), &format!("etcdbackups/{name}"), has_finished).await;
        assert_eq!(backup["status"]["phase"], "Completed", "{backup:#}");
        backup
    }

    /// Takes a backup of the cluster `sample`.
    pub async fn back_up(&self, name: &str) -> Value {
        self.add("EtcdBackup", name, backup_spec(json!({}))).await;
        self.completed(name).await
    }

    /// Simulates a run of the backup schedule `schedule`, by creating an EtcdBackup with that schedule's labels.
    /// Waiting for a real cron run would take up to a minute.
    pub async fn back_up_for(&self, schedule: &str, name: &str) -> Value {
        let mut backup = resource("EtcdBackup", name, backup_spec(json!({})));
        backup["metadata"]["labels"] =
            json!({"quorate.io/schedule": schedule, "app.kubernetes.io/managed-by": "quorate-operator"});
        self.post("etcdbackups", backup).await;
        self.completed(name).await
    }

    /// Waits for a schedule's successful backup, and returns its name.
    pub async fn last_success(&self, schedule: &str) -> String {
        let has_one = |schedule: &Value| schedule["status"]["lastSuccess"].is_object();
        let schedule = self.until("a scheduled backup", &format!("etcdbackupschedules/{schedule}"), has_one).await;
        text(&schedule["status"]["lastSuccess"]["name"]).to_owned()
    }

    /// Waits for a Warning event about the object `name` that matches `predicate`.
    pub async fn warning(&self, name: &str, predicate: impl Fn(&Value) -> bool) {
        let events = format!("events?fieldSelector=type%3DWarning,involvedObject.name%3D{name}");
        self.until(&format!("a warning about {name}"), &events, |list| items(list).iter().any(&predicate)).await;
    }

    /// Creates a ResourceQuota named `quota`, and waits until it is enforced.
    pub async fn set_quota(&self, hard: Value) {
        self.post("resourcequotas", json!({"metadata": {"name": "quota"}, "spec": {"hard": hard}})).await;
        self.until("the quota", "resourcequotas/quota", |quota| quota["status"]["used"].is_object()).await;
    }

    /// Repeats a dry run of the creation of an object until `predicate` accepts the status code and the response.
    pub async fn until_dry_run(&self, plural: &str, object: &Value, predicate: impl Fn(u16, &Value) -> bool) {
        let path = self.path(&format!("{plural}?dryRun=All"));
        wait::slowly_until(&format!("an effect on new {plural}"), CONVERGE_TIMEOUT, async || {
            let (code, response) = self.kubernetes.api().call(Method::POST, &path, Some(object)).await?;
            Ok(if predicate(code, &response) { Check::Ready(()) } else { Check::Pending(format!("{code} {response}")) })
        })
        .await
        .unwrap();
    }

    pub async fn put(&self, cluster: &str, key: &str, value: &str) {
        assert_eq!(etcdctl(self.kubernetes, cluster, self.name, &["put", key, value]).await, "OK\n");
    }

    /// Returns all keys and values of a cluster, separated by spaces.
    pub async fn contents(&self, cluster: &str) -> String {
        let lines = etcdctl(self.kubernetes, cluster, self.name, &["get", "", "--prefix"]).await;
        lines.lines().collect::<Vec<_>>().join(" ")
    }

    /// Returns the stdout and stderr of `kubectl quorate status`.
    pub async fn status(&self, cluster: &str) -> String {
        let plugin = self.kubernetes.plugin(&self.kubernetes.kubeconfig()).unwrap();
        let output = plugin.run(&["status", cluster, "--namespace", self.name]).await.unwrap();
        output.stdout + &output.stderr
    }
}

/// Returns whether the status of one of the operator's resources describes its current spec.
pub fn is_current(resource: &Value) -> bool {
    resource["status"]["observedGeneration"] == resource["metadata"]["generation"]
}

/// Builds the manifest of a Quorate custom resource.
pub fn resource(kind: &str, name: &str, spec: Value) -> Value {
    json!({"apiVersion": "quorate.io/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec})
}

/// Returns the plural of one of the operator's kinds.
pub fn plural(kind: &str) -> String {
    format!("{}s", kind.to_lowercase())
}
