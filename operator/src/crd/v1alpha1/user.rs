//! `EtcdUser`: an application's access to a cluster.

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema, ResourceExt};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::crd::auth::Access;
use crate::crd::policy::SIZE;

/// Gives an application access to prefixes of a cluster, and a Secret with all that it needs to connect. Deleting the
/// resource revokes the access, and keeps the keys.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "quorate.io",
    version = "v1alpha1",
    kind = "EtcdUser",
    plural = "etcdusers",
    shortname = "eu",
    namespaced,
    status = "EtcdUserStatus",
    derive = "PartialEq",
    cel,
    doc = "An application's access to prefixes of an EtcdCluster.",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterName"),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.message")
)]
#[x_kube(
    validation = Rule::new("self.clusterName == oldSelf.clusterName && has(self.clusterNamespace) == has(oldSelf.clusterNamespace) && (!has(self.clusterNamespace) || self.clusterNamespace == oldSelf.clusterNamespace) && has(self.secretName) == has(oldSelf.secretName) && (!has(self.secretName) || self.secretName == oldSelf.secretName)").message("clusterName, clusterNamespace and secretName can't be changed: create a new EtcdUser")
)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct EtcdUserSpec {
    /// Name of the EtcdCluster, which needs `auth.enabled`. Immutable.
    #[schemars(length(min = 1, max = 40))]
    pub cluster_name: String,

    /// Namespace of the EtcdCluster, if it isn't this one. Its `allowedNamespaces` must list this one. Immutable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub cluster_namespace: Option<String>,

    /// The keys that the application may use.
    #[schemars(length(min = 1, max = 16), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["prefix"]))]
    pub prefixes: Vec<UserPrefix>,

    /// Request limits. Each member enforces them for the requests that it receives.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits: Option<UserLimits>,

    /// How the application authenticates. A cluster without client TLS needs `Password`.
    #[serde(default)]
    pub authentication: Authentication,

    /// Name of the Secret to create. Defaults to the name of this resource. Immutable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), regex(pattern = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"))]
    pub secret_name: Option<String>,
}

/// A prefix, and the access to it.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UserPrefix {
    /// Prefix of the keys. End it with a separator: `app` also matches `apple/`.
    #[schemars(length(min = 1, max = 256))]
    pub prefix: String,

    /// Type of access granted.
    #[serde(default = "read_write")]
    pub access: Access,

    /// Quota of the prefix, unless the cluster's `policy` has one for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota: Option<UserQuota>,
}

fn read_write() -> Access {
    Access::ReadWrite
}

/// The quota of a prefix. An omitted maximum means no limit.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[x_kube(validation = Rule::new("has(self.maxKeys) || has(self.maxBytes) || has(self.maxHistoryBytes)").message("quota: give maxKeys, maxBytes or maxHistoryBytes"))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct UserQuota {
    /// Maximum number of keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1_000_000_000_000_i64))]
    pub max_keys: Option<i64>,

    /// Maximum size of the current keys and values, such as `500Mi`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>", length(max = 24), regex(pattern = SIZE))]
    pub max_bytes: Option<Quantity>,

    /// Maximum size of the overwritten and deleted versions that aren't compacted yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>", length(max = 24), regex(pattern = SIZE))]
    pub max_history_bytes: Option<Quantity>,
}

/// The limits of a user. An omitted field means no limit.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[x_kube(validation = Rule::new("has(self.readsPerSecond) || has(self.writesPerSecond) || has(self.maxExpensiveRanges)").message("limits: give readsPerSecond, writesPerSecond or maxExpensiveRanges"))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct UserLimits {
    /// Maximum rate of reads.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub reads_per_second: Option<i32>,

    /// Maximum rate of writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub writes_per_second: Option<i32>,

    /// Maximum number of concurrent expensive ranges.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub max_expensive_ranges: Option<i32>,
}

#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Authentication {
    /// A client certificate, which the operator renews.
    #[default]
    Certificate,
    /// A generated password. With client TLS, the Secret also has a certificate that names no user.
    Password,
}

/// A namespace whose EtcdUsers may use a cluster.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AllowedNamespace {
    /// Name of the namespace.
    #[schemars(length(min = 1, max = 63))]
    pub name: String,

    /// Each prefix of its EtcdUsers must begin with one of these.
    #[schemars(length(min = 1, max = 16), inner(length(min = 1, max = 256)))]
    pub prefixes: Vec<String>,
}

/// State of an application's access.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct EtcdUserStatus {
    /// The `metadata.generation` that this status reflects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,

    /// What blocks the access and how to fix it, or that it works.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,

    /// Name of the user and of its role in etcd, as in the audit log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user_name: Option<String>,

    /// Conditions of the user.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}

impl EtcdUser {
    pub fn cluster_namespace(&self) -> String {
        self.spec.cluster_namespace.clone().or_else(|| self.namespace()).unwrap_or_default()
    }

    pub fn secret_name(&self) -> String {
        self.spec.secret_name.clone().unwrap_or_else(|| self.name_any())
    }
}
