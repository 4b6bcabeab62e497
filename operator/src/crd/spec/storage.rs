//! Member storage and PVC reclaim policies.

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Storage of each member.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[x_kube(
    validation = Rule::new("quantity(self.size).compareTo(quantity('64Mi')) >= 0 && quantity(self.size).compareTo(quantity('64Ti')) <= 0").message("storage.size must be from 64Mi to 64Ti; a number without a unit means bytes"),
    validation = Rule::new("!has(self.maxSize) || (quantity(self.maxSize).compareTo(quantity(self.size)) >= 0 && quantity(self.maxSize).compareTo(quantity('64Ti')) <= 0)").message("storage.maxSize must be from storage.size to 64Ti")
)]
#[serde(rename_all = "camelCase")]
pub struct Storage {
    /// Size of each member's volume, from 64Mi to 64Ti. It must hold the database, the WAL and a snapshot. Increasing
    /// it expands the PVCs while the cluster runs. Lowering it replaces the members, one at a time.
    #[serde(default = "size")]
    #[schemars(with = "String", length(min = 1, max = 32), regex(pattern = r"^[0-9]+(\.[0-9]+)?([KMGTP]i?|k)?$"))]
    pub size: Quantity,

    /// Enables automatic PVC expansion up to this size, when a volume fills up or the database needs a larger quota.
    /// The quota grows to at most half of it, unless `etcd.quotaBackendBytes` is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        with = "Option<String>",
        length(min = 1, max = 32),
        regex(pattern = r"^[0-9]+(\.[0-9]+)?([KMGTP]i?|k)?$")
    )]
    pub max_size: Option<Quantity>,

    /// StorageClass of the PVCs. If unset, the default class applies; an empty string means no class. A change
    /// replaces the members, one at a time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub storage_class_name: Option<String>,

    /// `Disk` stores data in PVCs. With `Memory`, a member loses its data when its pod is deleted, and losing all pods
    /// loses everything. Immutable.
    #[serde(default)]
    pub medium: Medium,

    /// Whether PVCs that are no longer needed are retained or deleted.
    #[serde(default)]
    pub reclaim: Reclaim,
}

fn size() -> Quantity {
    Quantity("8Gi".to_owned())
}

impl Default for Storage {
    fn default() -> Self {
        Self {
            size: size(),
            max_size: None,
            storage_class_name: None,
            medium: Medium::Disk,
            reclaim: Reclaim::default(),
        }
    }
}

#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Medium {
    #[default]
    Disk,
    Memory,
}

/// Whether PVCs that are no longer needed are retained or deleted.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Reclaim {
    /// What happens to the members' PVCs when the EtcdCluster is deleted.
    #[serde(default = "retain")]
    pub on_delete: Policy,

    /// What happens to the PVC of a member removed by lowering `replicas`.
    #[serde(default = "delete")]
    pub on_scale_down: Policy,

    /// What happens to the PVC of a failed member when it is replaced.
    #[serde(default = "retain")]
    pub on_replace: Policy,
}

fn retain() -> Policy {
    Policy::Retain
}

fn delete() -> Policy {
    Policy::Delete
}

impl Default for Reclaim {
    fn default() -> Self {
        Self { on_delete: retain(), on_scale_down: delete(), on_replace: retain() }
    }
}

#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Policy {
    Retain,
    Delete,
}
