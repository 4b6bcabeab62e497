//! The conditions and field types of an `EtcdBackupSchedule`.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Condition: the schedule is valid and active.
pub const SCHEDULED: &str = "Scheduled";
/// Condition: the last backup succeeded.
pub const BACKED_UP: &str = "BackedUp";
/// Condition: continuous backup is recording changes.
pub const RECORDING: &str = "Recording";
/// Condition: the newest state that can be restored is as recent as the schedule promises.
pub const RECOVERY_POINT_MET: &str = "RecoveryPointMet";
/// Condition: the cluster's `bootstrap.auto` can read what one of its schedules writes.
pub const AUTO_RESTORABLE: &str = "AutoRestorable";

#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConcurrencyPolicy {
    /// Skips the new backup.
    #[default]
    Forbid,
    /// Cancels the running backup and starts the new one.
    Replace,
}

/// Which backups are kept in the store.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[x_kube(validation = Rule::new("has(self.keepLast) || has(self.keepFor)").message("retention: give keepLast, keepFor or both"))]
#[serde(rename_all = "camelCase")]
pub struct Retention {
    /// Number of newest backups to keep.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 10000))]
    pub keep_last: Option<i64>,

    /// Keeps backups that are younger than this, such as `12h` or `30d`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^([0-9]+[smhdw])+$"), length(max = 16))]
    pub keep_for: Option<String>,
}

/// Settings of continuous backup.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Recorder {
    /// Upload interval in milliseconds. This is the recovery point objective (RPO): a disaster can lose the changes of
    /// one interval.
    #[serde(default = "interval")]
    #[schemars(range(min = 500, max = 3_600_000))]
    pub interval_ms: i64,
}

fn interval() -> i64 {
    3000
}

#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// The next backup isn't due yet, or can't start. `message` gives the reason.
    Waiting,
    Running,
    Suspended,
    /// The last backup failed.
    Failing,
    /// The schedule is invalid. `message` gives the reason.
    Invalid,
}

/// A successful backup.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Success {
    /// Name of the EtcdBackup.
    pub name: String,

    /// ID of the backup in the store.
    pub id: String,

    /// Newest revision in the backup.
    pub revision: i64,

    /// Time at which the backup was complete and verified.
    pub finished: Time,

    /// Duration of the backup in seconds.
    pub duration_seconds: i64,

    /// Size of the backup in the store.
    pub stored_size: String,
}

/// A failed backup.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Failure {
    /// Name of the EtcdBackup.
    pub name: String,

    /// Time of the failure.
    pub time: Time,

    /// Reason for the failure.
    pub message: String,
}

/// State of continuous backup.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RecorderStatus {
    /// Phase of the recorder.
    pub phase: RecorderPhase,

    /// Problem that prevents the recorder from recording.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,

    /// Revisions that were not recorded and can't be restored. The operator takes a backup immediately to close the
    /// gap.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gap: Option<Gap>,
}

#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecorderPhase {
    Starting,
    Recording,
    /// The recorder can't write to the store, lags, or can't be reached.
    Behind,
    /// The recorder waits for the first backup.
    Waiting,
}

/// A range of revisions that were not recorded.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Gap {
    /// Last recorded revision before the gap.
    pub after: i64,

    /// Revision at which recording resumed.
    pub resumed_at: i64,

    /// Reason for the gap.
    pub why: String,
}
