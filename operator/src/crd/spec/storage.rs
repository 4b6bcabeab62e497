//! Storage of the members, and policies for volumes that aren't needed any more.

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
    /// Size of each volume, from 64Mi to 64Ti. It must hold the database, the log and a snapshot. It can grow while the members run.
    #[serde(default = "size")]
    #[schemars(with = "String", length(min = 1, max = 32), regex(pattern = r"^[0-9]+(\.[0-9]+)?([KMGTP]i?|k)?$"))]
    pub size: Quantity,

    /// Size up to which the volumes grow by themselves, when a disk is full or the database needs a larger quota. The quota grows up to half
    /// of it, unless `etcd.quotaBackendBytes` is given. If not given, neither grows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        with = "Option<String>",
        length(min = 1, max = 32),
        regex(pattern = r"^[0-9]+(\.[0-9]+)?([KMGTP]i?|k)?$")
    )]
    pub max_size: Option<Quantity>,

    /// Storage class of the volumes. If not given, Kubernetes uses its default class; an empty name means no class.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub storage_class_name: Option<String>,

    /// Medium that stores the data. With `Memory`, a member loses its data when its pod ends, and the cluster loses everything when all
    /// pods end.
    #[serde(default)]
    pub medium: Medium,

    /// Policies for volumes that aren't needed any more: keep or delete them.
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

/// Policies for volumes that aren't needed any more: keep or delete them.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Reclaim {
    /// Whether the members' volumes are kept or deleted when the cluster is deleted.
    #[serde(default = "retain")]
    pub on_delete: Policy,

    /// Whether a member's volume is kept or deleted when the member is removed because `replicas` was lowered.
    #[serde(default = "delete")]
    pub on_scale_down: Policy,

    /// Whether a member's volume is kept or deleted when the member is replaced after a failure.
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
