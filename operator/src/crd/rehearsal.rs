//! Rehearsals of an `EtcdBackupSchedule`: test restores of its backups.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Condition: the last rehearsal passed.
pub const REHEARSED: &str = "Rehearsed";

/// Regular test restores. The newest backup is restored into a temporary cluster of one member, whose data is compared with the backup.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Rehearsal {
    /// Times of the rehearsals: five cron fields in the schedule's time zone. `0 5 * * 0` is every Sunday at five.
    #[schemars(length(min = 1, max = 128))]
    pub schedule: String,

    /// Time limit for a rehearsal, in seconds.
    #[serde(default = "deadline")]
    #[schemars(range(min = 30, max = 604_800))]
    pub deadline_seconds: i64,
}

fn deadline() -> i64 {
    1800
}

/// The last rehearsal.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RehearsalStatus {
    /// Phase of the rehearsal.
    pub phase: RehearsalPhase,

    /// Time at which the rehearsal was due.
    pub due: Time,

    /// Name of the EtcdBackup that is restored.
    pub backup: String,

    /// Time at which the rehearsal started.
    pub started: Time,

    /// Time at which the rehearsal ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finished: Option<Time>,

    /// Result of the rehearsal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,

    /// Time at which the last successful rehearsal ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_passed: Option<Time>,
}

#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RehearsalPhase {
    Running,
    /// The restored cluster had the same data as the backup.
    Passed,
    /// The restored cluster had other data than the backup, or didn't serve in time.
    Failed,
}
