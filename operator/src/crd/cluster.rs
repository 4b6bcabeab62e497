//! `EtcdCluster`: the desired state of a cluster.

use k8s_openapi::api::core::v1::{LocalObjectReference, ResourceRequirements};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::auth::Auth;
use super::bootstrap::{Bootstrap, Migrate, Origin, Spanning, Volumes};
use super::maintenance::Maintenance;
use super::pod::PodTemplate;
use super::repair::{Recovery, Repair};
use super::services::{Disruption, Monitoring, Services};
use super::settings::Settings;
use super::status::EtcdClusterStatus;
use super::storage::Storage;
use super::tls::Tls;

/// Desired state of an etcd cluster. The operator bootstraps it with one member, then adds and removes members one at a
/// time.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "quorate.io",
    version = "v1alpha1",
    kind = "EtcdCluster",
    plural = "etcdclusters",
    shortname = "ec",
    category = "all",
    namespaced,
    status = "EtcdClusterStatus",
    derive = "PartialEq",
    cel,
    doc = "A cluster of etcd members.",
    scale(
        spec_replicas_path = ".spec.replicas",
        status_replicas_path = ".status.replicas",
        label_selector_path = ".status.selector"
    ),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.ready", description = "Ready voting members / desired replicas"),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(name = "Leader", type_ = "string", json_path = ".status.leader"),
    printcolumn(name = "Version", type_ = "string", json_path = ".status.version"),
    printcolumn(name = "DB", type_ = "string", json_path = ".status.databaseSize", description = "Largest database size among the members"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Cluster-Id", type_ = "string", json_path = ".status.clusterId", priority = 1),
    printcolumn(name = "Update", type_ = "string", json_path = ".status.update.phase", priority = 1, description = "State of the update to the operator's defaults"),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.message", priority = 1),
    validation = Rule::new("size(self.metadata.name) <= 40").message("a cluster's name may have 40 characters at most, because members' names begin with it"),
    validation = Rule::new("self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')").message("a cluster's name is used in host names: use lower-case letters, digits and hyphens, and begin with a letter"),
    validation = Rule::new("quantity(self.spec.storage.size).compareTo(quantity(oldSelf.spec.storage.size)) >= 0 || (has(self.status) && has(self.status.volumeSize) && quantity(self.spec.storage.size).compareTo(quantity(self.status.volumeSize)) >= 0)").message("storage.size may grow but not shrink below status.volumeSize, the size that all volumes have").field_path(".spec.storage.size")
)]
#[x_kube(
    validation = Rule::new("self.storage.medium == oldSelf.storage.medium").message("storage.medium can't be changed"),
    validation = Rule::new("has(self.storage.storageClassName) == has(oldSelf.storage.storageClassName) && (!has(self.storage.storageClassName) || self.storage.storageClassName == oldSelf.storage.storageClassName)").message("storage.storageClassName can't be changed"),
    validation = Rule::new("has(self.bootstrap) == has(oldSelf.bootstrap) && (!has(self.bootstrap) || self.bootstrap == oldSelf.bootstrap)").message("bootstrap can't be changed"),
    validation = Rule::new("!oldSelf.cutOver || self.cutOver").message("cutOver can't be unset: clients may have written"),
    validation = Rule::new("!self.cutOver || (has(self.bootstrap) && has(self.bootstrap.migrate))").message("cutOver needs bootstrap.migrate: there is nothing to take over from"),
    validation = Rule::new("self.cutOver || !has(self.bootstrap) || !has(self.bootstrap.migrate) || !has(self.etcd.autoCompaction)").message("etcd.autoCompaction has to wait until cutOver is set: what was compacted here can't be compared with the source etcd"),
    validation = Rule::new("!has(self.bootstrap) || !has(self.bootstrap.migrate) || self.replicas > 0 || self.cutOver").message("replicas can't be 0 during a migration"),
    validation = Rule::new("!self.auth.enabled || has(self.auth.rootSecret) || (self.tls.client.mode != 'Disabled' && !self.tls.client.allowPlaintext)").message("auth.enabled needs tls.client with a mode other than Disabled and without allowPlaintext, or else auth.rootSecret: name a Secret with the password of root if passwords may be sent in plain text"),
    validation = Rule::new("!has(self.bootstrap) || !has(self.bootstrap.volumes) || self.storage.medium == 'Disk'").message("bootstrap.volumes needs storage.medium Disk"),
    validation = Rule::new("self.replicas > 0 || self.storage.medium == 'Disk'").message("replicas can't be 0 with storage.medium Memory: all data would be lost"),
    validation = Rule::new("!has(self.version) || !has(self.image.tag) || !self.image.tag.matches('^v?[0-9]+[.][0-9]+[.][0-9]+') || self.image.tag.matches('^v?' + self.version.replace('v', '').replace('.', '[.]') + '([^0-9]|$)')").message("image.tag names another release than version; give one of them"),
    validation = Rule::new("!has(self.etcd.quotaBackendBytes) || double(self.etcd.quotaBackendBytes) < quantity(self.storage.size).asApproximateFloat()").message("etcd.quotaBackendBytes must be less than storage.size, which also holds the WAL")
)]
#[serde(rename_all = "camelCase")]
pub struct EtcdClusterSpec {
    /// Number of voting members. 0 hibernates the cluster: all pods stop and the PVCs are kept. Use an odd number; an
    /// even one adds no fault tolerance.
    #[serde(default = "replicas")]
    #[schemars(range(min = 0, max = 9))]
    pub replicas: i32,

    /// etcd version whose API the members serve, such as `3.7.3`. Defaults to that of the operator's default image.
    /// Upgrade one minor version at a time. Downgrades below the cluster's current minor version are rejected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^v?3\.[0-9]{1,3}\.[0-9]{1,3}$"), length(max = 16))]
    pub version: Option<String>,

    /// Container image of the members.
    #[serde(default)]
    pub image: Image,

    /// Secrets with the credentials for pulling the image. Defaults to `registry.pullSecrets` of the operator's chart.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    pub image_pull_secrets: Vec<LocalObjectReference>,

    /// Storage of each member.
    #[serde(default)]
    pub storage: Storage,

    /// CPU and memory requests and limits of each member's container. Set the memory limit equal to the request.
    #[serde(default)]
    pub resources: ResourceRequirements,

    /// Settings of the etcd server in each member.
    #[serde(default)]
    pub etcd: Settings,

    /// TLS and mTLS for client and peer connections.
    #[serde(default)]
    pub tls: Tls,

    /// Authentication, and etcd's RBAC users and roles.
    #[serde(default)]
    pub auth: Auth,

    /// Starts the cluster from existing data, or spans it across several Kubernetes clusters. Immutable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bootstrap: Option<Bootstrap>,

    /// Completes a migration started by `bootstrap.migrate`. Set it to true after all clients have stopped writing to
    /// the source etcd; this cluster takes over once it has caught up. It can't be unset.
    #[serde(default)]
    pub cut_over: bool,

    /// Customizes the members' pods.
    #[serde(default)]
    pub pod_template: PodTemplate,

    /// Services that expose the cluster.
    #[serde(default)]
    pub services: Services,

    /// PodDisruptionBudget (PDB) that limits evictions, such as during a node drain.
    #[serde(default)]
    pub disruption: Disruption,

    /// Prometheus scraping of the members.
    #[serde(default)]
    pub monitoring: Monitoring,

    /// Automatic replacement of failed members.
    #[serde(default)]
    pub repair: Repair,

    /// Automatic maintenance and maintenance windows.
    #[serde(default)]
    pub maintenance: Maintenance,

    /// Disaster recovery after permanent quorum loss: approves starting a new cluster from one surviving member. Each
    /// approval applies once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery: Option<Recovery>,

    /// Pauses reconciliation: the operator neither changes nor repairs the cluster. Deletion still works.
    #[serde(default)]
    pub paused: bool,
}

fn replicas() -> i32 {
    3
}

impl EtcdCluster {
    /// Returns the cluster ID recorded at bootstrap.
    pub fn formed_id(&self) -> Option<u64> {
        u64::from_str_radix(self.status.as_ref()?.cluster_id.as_ref()?, 16).ok()
    }
}

impl EtcdClusterSpec {
    /// Returns the settings of a cluster that has members in other Kubernetes clusters too.
    pub fn spanning(&self) -> Option<&Spanning> {
        self.bootstrap.as_ref()?.spanning.as_ref()
    }

    /// Returns the source of the backup that the cluster starts from.
    pub fn origin(&self) -> Option<&Origin> {
        self.bootstrap.as_ref()?.restore.as_ref()
    }

    /// Returns the retained PVCs of an earlier EtcdCluster that this cluster starts from.
    pub fn kept_volumes(&self) -> Option<&Volumes> {
        self.bootstrap.as_ref()?.volumes.as_ref()
    }

    /// Returns the source etcd of a migration.
    pub fn migrate(&self) -> Option<&Migrate> {
        self.bootstrap.as_ref()?.migrate.as_ref()
    }
}

/// A container image.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[x_kube(validation = Rule::new("!has(self.tag) || !has(self.digest)").message("give either image.tag or image.digest"))]
#[serde(rename_all = "camelCase")]
pub struct Image {
    /// Repository without tag or digest. Defaults to that of the operator's default image. etcd's own images of version
    /// 3.5 or newer work too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        regex(
            pattern = r"^([A-Za-z0-9]([-A-Za-z0-9.]*[A-Za-z0-9])?(:[0-9]{1,5})?/)?[a-z0-9]+([._-]+[a-z0-9]+)*(/[a-z0-9]+([._-]+[a-z0-9]+)*)*$"
        ),
        length(min = 1, max = 255)
    )]
    pub repository: Option<String>,

    /// Image tag. Defaults to `version` with the prefix `v`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[A-Za-z0-9_][-A-Za-z0-9_.]*$"), length(min = 1, max = 128))]
    pub tag: Option<String>,

    /// Digest that pins the image, such as `sha256:…`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^sha256:[0-9a-f]{64}$"), length(max = 71))]
    pub digest: Option<String>,

    /// Image pull policy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pull_policy: Option<PullPolicy>,
}

#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PullPolicy {
    Always,
    IfNotPresent,
    Never,
}

/// Resources that clusters have stored under earlier releases must stay valid. The samples are in `e2e/samples/`.
#[cfg(test)]
mod tests {
    use std::path::Path;

    use serde::de::DeserializeOwned;
    use serde_json::Value;

    use crate::crd::*;

    fn samples() -> Vec<Value> {
        let dir = Path::new("../e2e/samples");
        let files = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path().join("resources.yaml"));
        let manifests = files.filter(|file| file.exists()).map(|file| std::fs::read_to_string(file).unwrap());
        manifests
            .flat_map(|text| {
                text.split("\n---\n").map(|resource| serde_norway::from_str(resource).unwrap()).collect::<Vec<_>>()
            })
            .collect()
    }

    /// Returns the schemas of a kind's fields.
    fn schema(kind: &str) -> Value {
        let definitions = definitions().into_iter().map(|(_, definition)| serde_json::to_value(definition).unwrap());
        let definition =
            definitions.into_iter().find(|definition| definition["spec"]["names"]["kind"] == kind).unwrap();
        definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"].clone()
    }

    /// Collects the fields of `value` that the API server would reject or prune.
    fn collect_violations(schema: &Value, value: &Value, path: &str, found: &mut Vec<String>) {
        let is_free = |name: &str| schema[name] == true;
        if is_free("x-kubernetes-preserve-unknown-fields") || is_free("x-kubernetes-int-or-string") {
            return;
        }
        if schema["enum"].as_array().is_some_and(|words| !words.contains(value)) {
            found.push(format!("{path} can't be {value}"));
        }
        let is_within = |number: f64, least: &str, most: &str| {
            schema[least].as_f64().is_none_or(|least| number >= least)
                && schema[most].as_f64().is_none_or(|most| number <= most)
        };
        let is_in_bounds = match value {
            Value::Number(number) => is_within(number.as_f64().unwrap(), "minimum", "maximum"),
            Value::String(text) => is_within(text.chars().count() as f64, "minLength", "maxLength"),
            Value::Array(items) => is_within(items.len() as f64, "minItems", "maxItems"),
            _ => true,
        };
        if !is_in_bounds {
            found.push(format!("{path} is out of its limits"));
        }
        for item in value.as_array().into_iter().flatten() {
            collect_violations(&schema["items"], item, path, found);
        }
        for (name, field) in value.as_object().into_iter().flatten() {
            let path = format!("{path}.{name}");
            let known = schema["properties"].get(name).unwrap_or(&schema["additionalProperties"]);
            if known.is_null() {
                found.push(format!("{path} is unknown"));
            }
            collect_violations(known, field, &path, found);
        }
    }

    fn read<T: DeserializeOwned>(resource: &Value) -> T {
        serde_json::from_value(resource.clone()).unwrap_or_else(|error| panic!("{error}: {resource}"))
    }

    #[test]
    fn resources_of_earlier_releases_are_valid() {
        let mut kinds = Vec::new();
        for resource in samples() {
            let kind = resource["kind"].as_str().unwrap();
            let (schema, mut found) = (schema(kind), Vec::new());
            for part in ["spec", "status"].into_iter().filter(|part| !resource[part].is_null()) {
                collect_violations(&schema[part], &resource[part], part, &mut found);
            }
            assert_eq!(found, [""; 0], "{}", resource["metadata"]);
            match kind {
                "EtcdCluster" => {
                    let refusal = read::<EtcdCluster>(&resource).validate_cel().err().map(|errors| errors.to_string());
                    assert_eq!(refusal, None, "{}", resource["metadata"]);
                }
                "EtcdMember" => drop(read::<EtcdMember>(&resource)),
                "EtcdBackup" => drop(read::<EtcdBackup>(&resource)),
                "EtcdBackupSchedule" => drop(read::<EtcdBackupSchedule>(&resource)),
                "EtcdRestore" => drop(read::<EtcdRestore>(&resource)),
                _ => panic!("{kind} is no kind of the operator"),
            }
            kinds.push(kind.to_owned());
        }
        kinds.sort_unstable();
        kinds.dedup();
        assert_eq!(kinds.len(), definitions().len(), "{kinds:?}");
    }
}
