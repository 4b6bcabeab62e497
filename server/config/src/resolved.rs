//! The resolved configuration, which the rest of the server uses.

use std::path::PathBuf;
use std::time::Duration;

use super::audit::AuditLog;
use super::feature_gate::FeatureGates;
use super::url::Url;

/// Resolved configuration: all sources are merged, defaults are filled in, and values are checked.
///
/// Flags that only tune parts this server doesn't have, such as bbolt's free list, have no field. A notice says that
/// they have no effect.
#[derive(Debug, Clone, PartialEq)]
pub struct Config {
    // --- member ---
    /// `--name`: a label that isn't part of the member's identity. Default `default`, with a warning.
    pub name: String,
    /// `--data-dir`: default `<name>.etcd`. The member's data is in its subdirectory `member/`.
    pub data_dir: PathBuf,
    /// `--wal-dir`: directory of the WAL instead of `<data-dir>/member/wal`. Use [`Config::wal_path`].
    pub wal_dir: Option<PathBuf>,
    /// `--snapshot-count`: number of applied entries between two raft snapshots. Default 10000, at least 1.
    pub snapshot_count: u64,
    /// `--snapshot-catchup-entries`: number of log entries that a snapshot already covers but that are kept for slow
    /// followers. Default 5000.
    pub snapshot_catchup_entries: u64,
    /// `--heartbeat-interval`: default 100 ms, at least 1 ms.
    pub heartbeat_interval: Duration,
    /// `--election-timeout`: default 1 s, from 5 heartbeats to 50 s.
    pub election_timeout: Duration,
    /// `--pre-vote`: default true.
    pub pre_vote: bool,
    /// `--raft-read-timeout`: idle time after which a peer connection is pinged. Default and minimum 5 s.
    pub raft_read_timeout: Duration,
    /// `--raft-write-timeout`: time to wait for a peer's response to a ping. Default and minimum 5 s.
    pub raft_write_timeout: Duration,

    // --- limits ---
    /// `--quota-backend-bytes`: data size at which the NOSPACE alarm is raised. Default 2 GiB (also for 0). `None`
    /// (negative) means no quota.
    pub quota_backend_bytes: Option<u64>,
    /// `--max-txn-ops`: maximum number of operations in one transaction. Default 128.
    pub max_txn_ops: usize,
    /// `--max-request-bytes`: maximum size of one encoded request. Default 1.5 MiB. Above 10 MiB the server logs a
    /// warning.
    pub max_request_bytes: usize,
    /// `--memory-budget-bytes`, or else `GOMEMLIMIT`.
    pub memory_budget_bytes: Option<usize>,
    /// `--max-concurrent-streams`: maximum number of open HTTP/2 streams per client connection. Default `u32::MAX`.
    pub max_concurrent_streams: u32,
    /// `--grpc-keepalive-interval`: idle time after which the server pings a client. Default 2 h. `None` (0) means
    /// never.
    pub grpc_keepalive_interval: Option<Duration>,
    /// `--grpc-keepalive-timeout`: time to wait for a client's response to a ping. `None` (0) means the default, 20 s.
    pub grpc_keepalive_timeout: Option<Duration>,

    // --- listeners ---
    /// `--listen-peer-urls`: default `http://localhost:2380`. The host is an IP or `localhost`.
    pub listen_peer_urls: Vec<Url>,
    /// `--listen-client-urls`: default `http://localhost:2379`. Serves gRPC, and also HTTP if `listen_client_http_urls`
    /// is empty.
    pub listen_client_urls: Vec<Url>,
    /// `--listen-client-http-urls`: listeners for HTTP only. Empty by default.
    pub listen_client_http_urls: Vec<Url>,
    /// `--listen-metrics-urls`: listeners for metrics and health checks only. Empty by default.
    pub listen_metrics_urls: Vec<Url>,
    /// `--socket-reuse-port`: sets SO_REUSEPORT on listeners. Default false.
    pub socket_reuse_port: bool,
    /// `--cors`: origins whose web pages may read responses. `["*"]` (default) or an empty list allows all.
    pub cors: Vec<String>,
    /// `--host-whitelist`: `Host` headers accepted on plaintext HTTP. `["*"]` (default) or an empty list accepts all.
    pub host_whitelist: Vec<String>,
    /// `--enable-grpc-gateway`: serves the JSON API under `/v3/`. Default true.
    pub enable_grpc_gateway: bool,

    // --- cluster ---
    /// `--initial-advertise-peer-urls`: default `http://localhost:2380`.
    pub advertise_peer_urls: Vec<Url>,
    /// `--advertise-client-urls`: default `http://localhost:2379`. Required if `--listen-client-urls` is given.
    pub advertise_client_urls: Vec<Url>,
    /// `--initial-cluster`: `name=url,...`. Default is this member alone. Empty if discovery finds the members.
    pub initial_cluster: String,
    /// `--initial-cluster-state`: default new.
    pub initial_cluster_state: InitialClusterState,
    /// `--initial-cluster-token`: default `etcd-cluster`.
    pub initial_cluster_token: String,
    /// `--discovery` or `--discovery-endpoints`, with the flags that belong to them. `None` if neither is set.
    pub discovery: Option<Discovery>,
    /// `--discovery-srv`: DNS domain whose SRV records list the initial members. `None` if not set.
    pub discovery_srv: Option<String>,
    /// `--discovery-srv-name`: suffix of the service name in the SRV records of `--discovery-srv`.
    pub discovery_srv_name: Option<String>,
    /// `--strict-reconfig-check`: refuses membership changes that would lose the quorum. Default true.
    pub strict_reconfig_check: bool,
    /// `--discard-v2-keys`: default false.
    pub discard_v2_keys: bool,
    /// `--on-data-loss`: default `replace`.
    pub on_data_loss: OnDataLoss,
    /// `--max-learners`: maximum number of learners in the cluster. Default 1, at least 1.
    pub max_learners: usize,
    /// `--force-new-cluster`: makes this member the only one of its cluster, and keeps its data and identity. Default
    /// false.
    pub force_new_cluster: bool,
    /// `--unsafe-advertise-source-address`: peers may reach this member elsewhere than at its peer URLs. Default false.
    pub unsafe_advertise_source_address: bool,
    /// `--unsafe-no-fsync`: doesn't fsync the WAL, so a crash of the machine loses data. Default false.
    pub unsafe_no_fsync: bool,

    // --- history and checks ---
    /// `--auto-compaction-mode` and `--auto-compaction-retention`.
    pub auto_compaction: AutoCompaction,
    /// `--compaction-batch-limit`: number of revisions that a compaction deletes in one step. Default 1000 (also for
    /// 0).
    pub compaction_batch_limit: usize,
    /// `--compaction-sleep-interval`: pause between two steps of a compaction. Default 10 ms (also for 0).
    pub compaction_sleep_interval: Duration,
    /// `--watch-progress-notify-interval`: default 10 min (also for 0), minimum 100 ms.
    pub watch_progress_notify_interval: Duration,
    /// `--corrupt-check-time`: interval at which the members' data hashes are compared. Default off.
    pub corrupt_check_time: Option<Duration>,
    /// `--compact-hash-check-time`: interval at which hashes of compactions are compared, if the gate
    /// `CompactHashCheck` is on. Default 1 min, above 0.
    pub compact_hash_check_time: Duration,
    /// `--downgrade-check-time`: interval at which a running downgrade is checked. Default 5 s. `None` (0) means never.
    pub downgrade_check_time: Option<Duration>,
    /// `--bootstrap-defrag-threshold-megabytes`: defragments the store at startup if that frees at least this many MB.
    /// Default off.
    pub bootstrap_defrag_threshold_megabytes: Option<u64>,
    /// `--warning-apply-duration`: time above which applying an entry is logged as slow. Default 100 ms.
    pub warning_apply_duration: Duration,
    /// `--warning-unary-request-duration`: time above which a request is logged as slow. Default 300 ms (also for 0).
    pub warning_unary_request_duration: Duration,
    pub feature_gates: FeatureGates,

    // --- security ---
    /// TLS settings of the client listeners.
    pub client_tls: Tls,
    /// TLS settings between members, for accepted and for outgoing connections.
    pub peer_tls: Tls,
    /// `--self-signed-cert-validity`: years that a generated certificate is valid. Default 1, at least 1.
    pub self_signed_cert_validity_years: u32,
    /// `--cipher-suites`: IANA names in order of preference. If empty, the TLS library chooses.
    pub cipher_suites: Vec<String>,
    /// `--tls-min-version`: default TLS 1.2.
    pub tls_min_version: TlsVersion,
    /// `--tls-max-version`: default `None`, which allows the newest version.
    pub tls_max_version: Option<TlsVersion>,
    /// `--auth-token`: default simple.
    pub auth_token: AuthToken,
    /// `--auth-token-ttl`: time after which an unused simple token expires. Default 300 s.
    pub auth_token_ttl: Duration,
    /// `--bcrypt-cost`: cost of hashing passwords. Default 10, from 4 to 31.
    pub bcrypt_cost: u32,

    // --- observability ---
    /// Level, format and outputs of the log.
    pub log: Log,
    /// `--metrics`: true for `extensive`, which adds histograms of gRPC latencies. Default false (`basic`).
    pub extensive_metrics: bool,
    /// `--enable-pprof`: serves profiles. Default false.
    pub enable_pprof: bool,
    /// `--enable-distributed-tracing` and the flags that belong to it. `None` if off.
    pub tracing: Option<Tracing>,
    /// `--audit-log-path` and the flags that belong to it. `None` if off.
    pub audit_log: Option<AuditLog>,
}

/// `--initial-cluster-state`: the member starts a new cluster or joins an existing one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InitialClusterState {
    New,
    Existing,
}

/// What a member does if its data is lost or corrupt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnDataLoss {
    /// Ask the cluster to replace this member, and rejoin under a new member ID.
    Replace,
    /// Exit with an error, leaving the data and the member ID untouched.
    Stop,
}

/// Auto-compaction policy. All but `Off` also compact before the history fills the quota or the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AutoCompaction {
    /// Keeps all history, as etcd does by default.
    Off,
    /// Keeps as much history as fits. This is the default.
    ForSpace,
    /// Keeps the history of this period.
    Periodic(Duration),
    /// Keeps this many revisions, at least 1.
    Revision(i64),
}

/// TLS settings for either client or peer traffic, inbound and outbound. An empty path is `None`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tls {
    pub cert_file: Option<PathBuf>,
    pub key_file: Option<PathBuf>,
    /// Certificate for outgoing connections. If `None`, `cert_file` is used.
    pub client_cert_file: Option<PathBuf>,
    pub client_key_file: Option<PathBuf>,
    pub trusted_ca_file: Option<PathBuf>,
    pub crl_file: Option<PathBuf>,
    /// Requires client certificates. A trusted CA alone requires them too: see [`Tls::requires_client_cert`].
    pub client_cert_auth: bool,
    /// Generates a self-signed certificate unless one is configured.
    pub auto: bool,
    pub allowed_cns: Vec<String>,
    pub allowed_hostnames: Vec<String>,
    /// Skips verifying a peer's address against its certificate's SANs.
    pub skip_client_san_verification: bool,
}

impl Tls {
    /// Returns true if neither a certificate nor a key is configured.
    pub fn is_empty(&self) -> bool {
        self.cert_file.is_none() && self.key_file.is_none()
    }

    /// Returns true if clients without a certificate must be refused.
    pub fn requires_client_cert(&self) -> bool {
        self.client_cert_auth || self.trusted_ca_file.is_some()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsVersion {
    V1_2,
    V1_3,
}

/// Kind of authentication tokens (`--auth-token`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AuthToken {
    Simple,
    /// The options after `jwt,`: `pub-key`, `priv-key`, `sign-method`, `ttl`, in the order given.
    Jwt(Vec<(String, String)>),
}

/// Service through which the members of a new cluster find each other, instead of a static list or DNS.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Discovery {
    /// `--discovery`: a service with the v2 protocol.
    Url(DiscoveryV2),
    /// `--discovery-endpoints`: keys in a running cluster, with the v3 protocol.
    Keys(DiscoveryV3),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiscoveryV2 {
    /// URL that ends with the token. The whole URL also serves as the cluster token.
    pub url: String,
    /// `--discovery-proxy`: HTTP proxy for requests to the service.
    pub proxy: Option<String>,
    /// `--discovery-fallback=proxy`: a member that finds the cluster full becomes a proxy of it. Default false.
    pub fallback_to_proxy: bool,
    pub insecure_skip_tls_verify: bool,
    pub cert: Option<PathBuf>,
    pub key: Option<PathBuf>,
    pub cacert: Option<PathBuf>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiscoveryV3 {
    pub endpoints: Vec<String>,
    /// Token of the new cluster in the discovery service. Also serves as the cluster token.
    pub token: String,
    pub dial_timeout: Duration,
    pub request_timeout: Duration,
    pub keepalive_time: Duration,
    pub keepalive_timeout: Duration,
    pub insecure_transport: bool,
    pub insecure_skip_tls_verify: bool,
    pub cert: Option<PathBuf>,
    pub key: Option<PathBuf>,
    pub cacert: Option<PathBuf>,
    pub user: String,
    pub password: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Log {
    /// `--log-level`: default info.
    pub level: LogLevel,
    /// `--log-format`: default JSON.
    pub format: LogFormat,
    /// `--log-outputs`: default standard error. Never empty, no duplicates.
    pub outputs: Vec<LogOutput>,
    /// `--enable-log-rotation` with `--log-rotation-config-json`. Requires exactly one file among the outputs.
    pub rotation: Option<LogRotation>,
}

impl Default for Log {
    fn default() -> Self {
        Self { level: LogLevel::Info, format: LogFormat::Json, outputs: vec![LogOutput::Stderr], rotation: None }
    }
}

/// etcd's log levels. With `Panic` and `Fatal`, only fatal errors are logged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogLevel {
    Debug,
    Info,
    Warn,
    Error,
    Panic,
    Fatal,
}

impl LogLevel {
    /// Parses etcd's name of a level, in upper or lower case.
    pub fn from_name(name: &str) -> Option<Self> {
        Some(match name.to_ascii_lowercase().as_str() {
            "debug" => Self::Debug,
            "info" => Self::Info,
            "warn" => Self::Warn,
            "error" => Self::Error,
            "dpanic" | "panic" => Self::Panic,
            "fatal" => Self::Fatal,
            _ => return None,
        })
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Debug => "debug",
            Self::Info => "info",
            Self::Warn => "warn",
            Self::Error => "error",
            Self::Panic => "panic",
            Self::Fatal => "fatal",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    Json,
    Console,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LogOutput {
    Stderr,
    Stdout,
    /// The systemd journal.
    Journal,
    File(PathBuf),
}

/// Rotation of a log file, which is renamed when the next line would exceed `max_size_bytes`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogRotation {
    /// Default 100 MiB.
    pub max_size_bytes: u64,
    /// Age after which rotated files are deleted. `None` means never.
    pub max_age: Option<Duration>,
    /// Number of rotated files that are kept. `None` means all.
    pub max_backups: Option<usize>,
    /// Names rotated files by local time instead of UTC.
    pub in_local_time: bool,
    /// Compresses rotated files with gzip.
    pub compresses: bool,
}

/// Export of traces to an OpenTelemetry collector (OTLP over gRPC).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tracing {
    /// Collector as `host:port`. Default `localhost:4317`.
    pub address: String,
    /// Service name in traces. Default `etcd`.
    pub service_name: String,
    pub instance_id: String,
    /// Requests sampled per million, unless the parent span has made the decision. Default 0.
    pub sampling_rate_per_million: u32,
}

impl Config {
    /// Returns `<data-dir>/member`, which exists once the member has been bootstrapped.
    pub fn member_path(&self) -> PathBuf {
        self.data_dir.join("member")
    }

    /// Returns `--wal-dir`, or `<data-dir>/member/wal` by default.
    pub fn wal_path(&self) -> PathBuf {
        self.wal_dir.clone().unwrap_or_else(|| self.member_path().join("wal"))
    }

    /// Returns whether the pprof and log level endpoints are served: with `--enable-pprof` or, as in etcd,
    /// `--log-level=debug`.
    pub fn debug_endpoints_enabled(&self) -> bool {
        self.enable_pprof || self.log.level == LogLevel::Debug
    }

    /// Returns the request timeout: 5 s for the queue and the disk, plus two election timeouts. 7 s by default.
    pub fn request_timeout(&self) -> Duration {
        Duration::from_secs(5) + 2 * self.election_timeout
    }
}
