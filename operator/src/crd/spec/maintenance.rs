//! Automatic maintenance: defragmentation, compaction and rolling updates.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Automatic maintenance and maintenance windows.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Maintenance {
    /// What the operator does when a database is fragmented or reaches its quota.
    #[serde(default)]
    pub auto: Auto,

    /// Whether updates need approval. An update is a rolling restart caused by the operator itself: its default image
    /// or the pod spec it generates has changed.
    #[serde(default)]
    pub updates: Updates,

    /// Approves the update with this ID. The pending update's ID is in `status.update.id`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub approved_update: Option<String>,

    /// Maintenance windows in which updates and routine defragmentation may start. If empty, they start at any time.
    /// Work in progress continues after a window closes.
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
    /// The same as `All`. Stored resources have this value from an earlier default.
    Defragment,
    /// Defragments one member at a time. If history fills the database, also compacts its older part and disarms the
    /// NOSPACE alarm.
    #[default]
    All,
}

#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Updates {
    /// The update starts automatically when the operator's rollout reaches this cluster.
    #[default]
    Automatic,
    /// The update starts only when `approvedUpdate` matches its ID.
    Approved,
}

/// A recurring maintenance window.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Window {
    /// When the window opens, as a five-field cron expression: minute, hour, day of month, month, day of week. `0 3 * *
    /// 6` is every Saturday at 03:00.
    #[schemars(length(min = 1, max = 128))]
    pub schedule: String,

    /// Length of the window in minutes.
    #[schemars(range(min = 10, max = 10_080))]
    pub minutes: i32,
}

/// Automatic changes made because the database or a volume was full.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MaintenanceStatus {
    /// Backend quota in bytes, if the operator has raised it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota_backend_bytes: Option<i64>,

    /// Time of the last automatic PVC expansion request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volumes_grown: Option<Time>,

    /// Revision of the operator's last compaction.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compacted_revision: Option<i64>,
}

/// The pending or last rolling update to the operator's defaults.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UpdateStatus {
    /// ID of the update, derived from the operator's release and default image. It is the same for all clusters.
    pub id: String,

    /// Phase of the update. Empty if this cluster doesn't need it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub phase: Option<UpdatePhase>,

    /// Why the update is pending or failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,

    /// Default image of the members. It changes when an update starts.
    pub default_image: String,

    /// Hash of the desired pods. Pods aren't restarted for differences caused only by the operator's new defaults until
    /// the update starts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pods: Option<String>,

    /// Start time of the update in progress. Unset after it ends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started: Option<Time>,
}

#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpdatePhase {
    /// The update hasn't started, and the members run unchanged.
    Waiting,
    /// The members restart one at a time.
    Running,
    /// A member isn't ready after its restart. The rollout to other clusters is halted.
    Failed,
    Done,
}
