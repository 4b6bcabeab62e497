//! `EtcdBackupSchedule`: scheduled backups of one cluster.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use serde::{Deserialize, Serialize};

use super::backup::{deadline, retries};
use crate::crd::backup::Compression;
use crate::crd::rehearsal::{Rehearsal, RehearsalStatus};
use crate::crd::schedule::{ConcurrencyPolicy, Failure, Phase, Recorder, RecorderStatus, Retention, Success};
use crate::crd::store::{Encryption, Store, Worker};

/// Scheduled backups of a cluster, with their retention policy.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "quorate.io",
    version = "v1alpha1",
    kind = "EtcdBackupSchedule",
    plural = "etcdbackupschedules",
    shortname = "ebs",
    category = "all",
    namespaced,
    status = "EtcdBackupScheduleStatus",
    derive = "PartialEq",
    cel,
    doc = "Backups of an EtcdCluster on a schedule.",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterName"),
    printcolumn(name = "Schedule", type_ = "string", json_path = ".spec.schedule"),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(name = "Backups", type_ = "integer", json_path = ".status.backups"),
    printcolumn(name = "Last", type_ = "date", json_path = ".status.lastSuccess.finished", description = "The last successful backup"),
    printcolumn(name = "Changes", type_ = "string", json_path = ".status.recorder.phase", description = "Whether changes between backups are recorded"),
    printcolumn(name = "Next", type_ = "string", json_path = ".status.nextTime"),
    printcolumn(name = "Recovery-Point", type_ = "date", json_path = ".status.recoveryPoint", priority = 1, description = "The newest state that can be restored"),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.message", priority = 1),
    validation = Rule::new("size(self.metadata.name) <= 40").message("a schedule's name may have 40 characters at most, because backups' names begin with it")
)]
#[x_kube(
    validation = Rule::new("self.clusterName == oldSelf.clusterName").message("clusterName can't be changed: create a new schedule")
)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct EtcdBackupScheduleSpec {
    /// Name of the EtcdCluster to back up, in this namespace. Immutable.
    #[schemars(length(min = 1, max = 40))]
    pub cluster_name: String,

    /// Five-field cron expression: minute, hour, day of month, month, day of week. `0 3 * * *` is daily at 03:00.
    /// `@hourly`, `@daily`, `@weekly`, `@monthly` and `@yearly` also work.
    #[schemars(length(min = 1, max = 128))]
    pub schedule: String,

    /// Time zone of the schedule, such as `Europe/Berlin`.
    #[serde(default = "time_zone")]
    #[schemars(length(min = 1, max = 64))]
    pub time_zone: String,

    /// Suspends both scheduled and continuous backups.
    #[serde(default)]
    pub suspend: bool,

    /// Whether to take a first backup as soon as the schedule is created. With `recorder`, or for a cluster with
    /// `bootstrap.auto`, there always is one.
    #[serde(default)]
    pub immediate: bool,

    /// Policy for a backup that is due while the previous one is still running.
    #[serde(default)]
    pub concurrency_policy: ConcurrencyPolicy,

    /// Deadline in seconds for starting a backup that missed its scheduled time, for example during an operator outage.
    /// Only the latest missed backup runs.
    #[serde(default = "starting_deadline")]
    #[schemars(range(min = 10, max = 604_800))]
    pub starting_deadline_seconds: i64,

    /// Where the backups are stored.
    pub store: Store,

    /// Compression algorithm.
    #[serde(default)]
    pub compression: Compression,

    /// Client-side encryption, applied before a backup leaves the pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<Encryption>,

    /// Settings of the pods that take the backups.
    #[serde(default)]
    pub worker: Worker,

    /// Timeout for each backup including retries, in seconds. Five minutes are added for each GiB of the database.
    #[serde(default = "deadline")]
    #[schemars(range(min = 10, max = 604_800))]
    pub deadline_seconds: i64,

    /// Number of retries after a failed attempt.
    #[serde(default = "retries")]
    #[schemars(range(min = 0, max = 20))]
    pub retries: i32,

    /// Retention policy. A backup is kept if any rule matches it, and the newest is always kept. If unset, all backups
    /// are kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<Retention>,

    /// Number of failed EtcdBackups to keep for inspection.
    #[serde(default = "failures")]
    #[schemars(range(min = 0, max = 100))]
    pub failed_history_limit: i32,

    /// Continuous backup for point-in-time recovery (PITR): a recorder pod uploads every change between backups, so
    /// that any revision or time can be restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recorder: Option<Recorder>,

    /// Restore drills: scheduled test restores of the newest backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rehearsal: Option<Rehearsal>,
}

fn time_zone() -> String {
    "Etc/UTC".to_owned()
}

fn starting_deadline() -> i64 {
    3600
}

fn failures() -> i32 {
    3
}

/// State of a backup schedule.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct EtcdBackupScheduleStatus {
    /// The `metadata.generation` that this status reflects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,

    /// Phase of the schedule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub phase: Option<Phase>,

    /// Human-readable progress, or what blocks backups and how to fix it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,

    /// Due time of the last backup that was started or skipped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_time: Option<Time>,

    /// Due time of the next backup, as RFC 3339.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_time: Option<String>,

    /// The last successful backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_success: Option<Success>,

    /// The last failed backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_failure: Option<Failure>,

    /// Number of backups that failed since the last successful one.
    #[serde(default)]
    pub consecutive_failures: i32,

    /// Number of successful backups since the schedule was created.
    #[serde(default)]
    pub successes: i64,

    /// Number of backups in the store.
    #[serde(default)]
    pub backups: i64,

    /// Total size of all backups in the store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored_size: Option<String>,

    /// Number of timelines in the store that no recovery has replaced. With more than one, a restore waits for a choice.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub live_timelines: Option<i64>,

    /// State of continuous backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recorder: Option<RecorderStatus>,

    /// The last restore drill.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rehearsal: Option<RehearsalStatus>,

    /// Time of the newest state that can be restored: the last backup or, to the minute, the last recorded change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery_point: Option<Time>,

    /// ID of the cluster in `lastSuccess`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backed_up_cluster_id: Option<String>,

    /// Hash of the store and the recipients of `lastSuccess`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backed_up_store_hash: Option<String>,

    /// Since when the store lacks a backup of this cluster with these recipients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup_needed_since: Option<Time>,

    /// Hash of the spec's and the Secrets' versions, and of the cluster's ID. If it changes after a failure, a backup
    /// starts at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settings_hash: Option<String>,

    /// Conditions of the schedule.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}
