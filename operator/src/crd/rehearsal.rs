//! Restore drills: scheduled test restores of an `EtcdBackupSchedule`'s backups.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Condition: the last restore drill passed.
pub const REHEARSED: &str = "Rehearsed";

/// Scheduled restore drills. Each restores the newest backup into a temporary one-member cluster and compares its data
/// with the backup.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Rehearsal {
    /// Five-field cron expression, in the schedule's time zone. `0 5 * * 0` is every Sunday at 05:00.
    #[schemars(length(min = 1, max = 128))]
    pub schedule: String,

    /// Timeout for one restore drill, in seconds. Five minutes are added for each GiB of the database.
    #[serde(default = "deadline")]
    #[schemars(range(min = 30, max = 604_800))]
    pub deadline_seconds: i64,
}

fn deadline() -> i64 {
    1800
}

/// The last restore drill.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RehearsalStatus {
    /// Phase of the restore drill.
    pub phase: RehearsalPhase,

    /// Time at which the restore drill was due.
    pub due: Time,

    /// Name of the EtcdBackup that is restored.
    pub backup: String,

    /// Time at which the restore drill started.
    pub started: Time,

    /// Time at which the restore drill ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finished: Option<Time>,

    /// Result of the restore drill.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,

    /// Time at which the last successful restore drill ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_passed: Option<Time>,
}

#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RehearsalPhase {
    Running,
    /// The restored cluster had the same data as the backup.
    Passed,
    /// The restored cluster's data differed from the backup, or it wasn't ready in time.
    Failed,
}
