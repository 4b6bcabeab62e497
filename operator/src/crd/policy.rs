//! `spec.policy` of an `EtcdCluster`: prefix quotas, user limits and leader priorities.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::KubeSchema;
use serde::{Deserialize, Serialize};

/// Pattern of a size, such as `500Mi`.
pub(super) const SIZE: &str = r"^[0-9]{1,15}(\.[0-9]{1,6})?([KMGT]i|[kMGT])?$";

/// The declared rules.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Rules {
    /// Quotas of key prefixes. A write that would exceed one fails with "database space exceeded".
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["prefix"]))]
    pub quotas: Vec<Quota>,

    /// Request limits of users. Each member enforces them for the requests that it receives.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["user"]))]
    pub user_limits: Vec<UserLimit>,

    /// Leader priorities by zone. Members in other zones have priority 1.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["zone"]))]
    pub leader_priorities: Vec<ZonePriority>,
}

/// The quota of a prefix. An omitted maximum means no limit.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[x_kube(validation = Rule::new("has(self.maxKeys) || has(self.maxBytes) || has(self.maxHistoryBytes)").message("policy.quotas: give maxKeys, maxBytes or maxHistoryBytes"))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Quota {
    /// Prefix of the keys.
    #[schemars(length(min = 1, max = 256))]
    pub prefix: String,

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
#[x_kube(
    validation = Rule::new("has(self.readsPerSecond) || has(self.writesPerSecond) || has(self.maxExpensiveRanges)").message("policy.userLimits: give readsPerSecond, writesPerSecond or maxExpensiveRanges"),
    validation = Rule::new("self.user != 'root'").message("policy.userLimits: the operator and its backups are root; give the application a user of its own")
)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct UserLimit {
    /// Name of a user, or the common name (CN) of a client certificate.
    #[schemars(length(min = 1, max = 64))]
    pub user: String,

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

/// The leader priority of the members in a zone.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ZonePriority {
    /// Value of the node label `topology.kubernetes.io/zone`.
    #[schemars(length(max = 63), regex(pattern = r"^[A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?$"))]
    pub zone: String,

    /// A healthy member with a higher priority takes the leadership. 0 avoids it.
    #[schemars(range(min = 0))]
    pub priority: i32,
}

/// Rules that the operator manages.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ManagedRules {
    /// Prefixes of the managed quotas.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    #[schemars(with = "Vec<String>")]
    pub quotas: BTreeSet<String>,

    /// Users of the managed limits.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    #[schemars(with = "Vec<String>")]
    pub user_limits: BTreeSet<String>,

    /// Managed leader priorities, by member name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub leader_priorities: BTreeMap<String, i32>,
}
