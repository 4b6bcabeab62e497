//! Settings of the etcd server in each member.

use k8s_openapi::api::core::v1::EnvVar;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Settings of the etcd server in each member. Flags without a field of their own go into `extraArgs`.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[x_kube(
    validation = Rule::new("!has(self.electionTimeoutMs) || self.electionTimeoutMs >= 5 * (has(self.heartbeatIntervalMs) ? self.heartbeatIntervalMs : 100)").message("etcd.electionTimeoutMs must be at least 5 times etcd.heartbeatIntervalMs (100 if not given)"),
    validation = Rule::new("!has(self.heartbeatIntervalMs) || has(self.electionTimeoutMs) || self.heartbeatIntervalMs <= 200").message("etcd.heartbeatIntervalMs above 200 needs etcd.electionTimeoutMs, at least 5 times as long")
)]
#[serde(rename_all = "camelCase")]
pub struct Settings {
    /// Backend quota in bytes. Live data that fills it raises the NOSPACE alarm, which rejects writes. Defaults to half
    /// of `storage.size`, capped at etcd's default of 2 GiB, so increasing a `storage.size` below 4 GiB restarts the
    /// members. With `storage.maxSize`, the default grows with the live data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 16777216, max = 107374182400i64))]
    pub quota_backend_bytes: Option<i64>,

    /// Limits the history by age or by revisions. By default, and whenever less fits, the members keep as much as the
    /// quota and their volumes hold.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auto_compaction: Option<AutoCompaction>,

    /// Raft heartbeat interval in milliseconds. Defaults to 100.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 10000))]
    pub heartbeat_interval_ms: Option<i32>,

    /// Raft election timeout in milliseconds. Defaults to 1000.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 5, max = 50000))]
    pub election_timeout_ms: Option<i32>,

    /// Number of Raft log entries between snapshots. Defaults to etcd's 10,000.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 100000000))]
    pub snapshot_count: Option<i64>,

    /// Size limit of a request in bytes. Defaults to etcd's 1.5 MiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1024, max = 104857600))]
    pub max_request_bytes: Option<i32>,

    /// Log level. Defaults to `info`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log_level: Option<LogLevel>,

    /// Additional flags, each as `--flag=value`. Flags that the operator manages are rejected.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(regex(pattern = r"^--[a-z0-9-]+(=.*)?$"), length(max = 512)))]
    #[x_kube(validation = Rule::new(OWNED_FLAGS).message("etcd.extraArgs: the operator sets names, directories, URLs, certificates, and how members find each other (use the typed fields), and rejects flags that keep a member from serving or from persisting its data"))]
    pub extra_args: Vec<String>,

    /// Additional environment variables. Names that begin with `ETCD_` are rejected, because etcd reads them as flags.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    #[x_kube(validation = Rule::new("self.all(e, !e.name.startsWith('ETCD_'))").message("etcd.extraEnv: a variable that begins with ETCD_ is a flag; use the typed fields or etcd.extraArgs"))]
    pub extra_env: Vec<EnvVar>,
}

impl Settings {
    /// Returns whether the retention is zero in any unit, which forbids all automatic compaction.
    pub(crate) fn keeps_all_history(&self) -> bool {
        self.auto_compaction.as_ref().is_some_and(|given| !given.retention.contains(|digit| matches!(digit, '1'..='9')))
    }
}

/// CEL rule that rejects flags that the operator manages, or that would stop a member from serving or from persisting
/// its data.
const OWNED_FLAGS: &str = "!self.exists(a, a.matches('^--(name|data-dir|wal-dir|listen-.*|advertise-.*|initial-.*|discovery.*|force-new-cluster|cert-file|key-file|trusted-ca-file|client-.*|auto-tls|peer-.*|config-file|quota-backend-bytes|auto-compaction-.*|heartbeat-interval|election-timeout|snapshot-count|max-request-bytes|log-level|version|help|unsafe-no-fsync|proxy|gateway|v2-.*)(=|$)'))";

/// When old revisions are compacted.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[x_kube(
    validation = Rule::new("self.mode != 'Revision' || self.retention.matches('^[0-9]+$')").message("etcd.autoCompaction.retention: with mode Revision it is a number of revisions")
)]
#[serde(rename_all = "camelCase")]
pub struct AutoCompaction {
    /// Unit of `retention`: time or revisions.
    #[serde(default)]
    pub mode: CompactionMode,

    /// Amount of history to keep: for `Periodic` a duration such as `5m` or `1h`, or a number of hours; for `Revision`
    /// a number of revisions. `0` keeps all history, until the quota stops writes.
    #[schemars(regex(pattern = r"^([0-9]+|([0-9]+(ms|s|m|h))+)$"), length(max = 16))]
    pub retention: String,
}

#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum CompactionMode {
    #[default]
    Periodic,
    Revision,
}

impl CompactionMode {
    /// Returns the value for etcd's flag.
    pub fn flag(self) -> &'static str {
        match self {
            Self::Periodic => "periodic",
            Self::Revision => "revision",
        }
    }
}

#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogLevel {
    Debug,
    Info,
    Warn,
    Error,
}

impl LogLevel {
    pub fn flag(self) -> &'static str {
        match self {
            Self::Debug => "debug",
            Self::Info => "info",
            Self::Warn => "warn",
            Self::Error => "error",
        }
    }
}
