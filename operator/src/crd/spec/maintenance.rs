//! Work that the operator does by itself: maintenance of the databases, and updates of the members.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Work that the operator does by itself, and the times for it.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Maintenance {
    /// Work that the operator does by itself when a database has much free space, or has reached its quota.
    #[serde(default)]
    pub auto: Auto,

    /// Whether updates wait for your approval. An update restarts the members because the operator has another default image, or makes
    /// their pods differently.
    #[serde(default)]
    pub updates: Updates,

    /// Id of the update that you approve. `status.update.id` has the id of the one that waits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub approved_update: Option<String>,

    /// Times at which updates and regular defragmentations may begin. Without windows, they can begin at any time. The operator
    /// finishes work that has begun.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub windows: Vec<Window>,

    /// Time zone of the windows, such as `Europe/Berlin`. Defaults to UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub time_zone: Option<String>,
}

#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Auto {
    /// Only reports a full database.
    Disabled,
    /// Defragments one member at a time, and lets clients write again when there is room. Old revisions stay.
    #[default]
    Defragment,
    /// Does the same, and also removes all old revisions if a database is full of them. Clients can't read or watch from one then.
    All,
}

#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Updates {
    /// An update begins by itself when it is this cluster's turn.
    #[default]
    Automatic,
    /// An update begins only if `approvedUpdate` has its id.
    Approved,
}

/// A regular time for maintenance.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Window {
    /// Times at which the window opens: five cron fields for minute, hour, day of the month, month and day of the week. `0 3 * * 6` is every
    /// Saturday at three.
    #[schemars(length(min = 1, max = 128))]
    pub schedule: String,

    /// Minutes until the window closes.
    #[schemars(range(min = 10, max = 10_080))]
    pub minutes: i32,
}

/// Changes that the operator has made by itself because the database or a disk was full.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MaintenanceStatus {
    /// Quota of the database in bytes, if it has grown by itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota_backend_bytes: Option<i64>,

    /// Time at which the operator last asked for larger volumes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volumes_grown: Option<Time>,

    /// Revision up to which the operator has removed all old revisions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compacted_revision: Option<i64>,
}

/// The last update of the members.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UpdateStatus {
    /// Id of the update. It is the same for all clusters, and stands for the operator's release and default image.
    pub id: String,

    /// Phase of the update. Empty if this cluster doesn't need it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub phase: Option<UpdatePhase>,

    /// Reason why the update waits or has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,

    /// Default image of the members. It changes when an update begins.
    pub default_image: String,

    /// Hash of the pods that the operator would make. Members keep their pods while only the operator's own changes are in it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pods: Option<String>,

    /// Time at which the update began. Empty when it has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started: Option<Time>,
}

#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpdatePhase {
    /// The members run as before until it is this cluster's turn.
    Waiting,
    /// The members restart one by one.
    Running,
    /// A member doesn't serve after its restart. No other cluster begins the update.
    Failed,
    Done,
}
