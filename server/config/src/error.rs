//! Configuration errors. Each message names the flag and the fix, on one line. If etcd has the same
//! check, the message is etcd's.

use quorate_format::text_file;

use super::{AuditLog, feature_gate, url};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{0:?} is not a valid flag")]
    Positional(String),
    #[error(
        "--data-dir isn't set, so this member would start empty, but {0} has data. Set --data-dir or ETCD_DATA_DIR to \
         {0} to use it, or to another directory to start empty"
    )]
    DataElsewhere(&'static str),
    /// A flag and its variable are both set. The flag would silently override the variable, so the server refuses to
    /// start. The second `)` at the end of the message is etcd's.
    #[error(
        "conflicting environment variable is shadowed by corresponding command-line flag (either unset environment \
         variable or disable flag))"
    )]
    EnvConflict { variable: String },
    #[error("invalid value {value:?} for {variable}: {reason}")]
    EnvValue { variable: String, value: String, reason: String },
    #[error("cannot read --config-file {path}")]
    FileRead { path: String, source: std::io::Error },
    #[error("cannot read --config-file {path}")]
    FileText { path: String, source: text_file::Error },
    /// `hint` describes the likely mistake, or is empty.
    #[error("--config-file {path} is neither YAML nor JSON{hint}")]
    FileSyntax { path: String, hint: String, source: serde_norway::Error },
    #[error("--config-file {path} must be a map of flag names to values{hint}")]
    FileShape { path: String, hint: String },
    /// Wraps another error with its location in the configuration file.
    #[error("{error} (line {line} of {path})")]
    InFile { error: String, path: String, line: usize },
    #[error("invalid value for key {key:?} of the configuration file: {reason}")]
    FileValue { key: String, reason: String },
    #[error(transparent)]
    Bind(url::Error),
    #[error("--initial-advertise-peer-urls {urls:?} must be \"host:port\" ({reason})")]
    AdvertisePeer { urls: String, reason: url::Error },
    #[error(
        "--advertise-client-urls {urls:?} must be in the format \"host:port\", \"unix:/path/to/socket\" or \
         \"unixs:/path/to/socket\" ({reason})"
    )]
    AdvertiseClient { urls: String, reason: url::Error },
    #[error("--advertise-client-urls is required when --listen-client-urls is set explicitly")]
    UnsetAdvertiseClient,
    #[error("{url} is in both --listen-client-urls and --listen-client-http-urls; remove it from one of them")]
    SameUrlTwice { url: String },
    #[error(
        "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \"discovery-endpoints\" or \
         \"discovery-srv\""
    )]
    ConflictingBootstrap,
    #[error(
        "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \"discovery\", \
         \"discovery-endpoints\" or \"discovery-srv\""
    )]
    ConflictingBootstrapUrl,
    #[error("--{flag}={given} can't be used: {reason}")]
    Discovery { flag: &'static str, given: String, reason: &'static str },
    #[error("--discovery-proxy needs --discovery: set --discovery to the URL of the discovery service")]
    DiscoveryProxyAlone,
    #[error("both --discovery-token and --discovery-endpoints must be set")]
    DiscoveryPair,
    #[error("--discovery-endpoints must not contain empty endpoints")]
    DiscoveryEndpoint,
    #[error("v2 proxy is deprecated, and --discovery-fallback can't be configured as \"proxy\"")]
    FallbackProxy,
    #[error("--{flag} must be >0 (set to {value})")]
    NotPositive { flag: &'static str, value: String },
    #[error("--{flag} must be at least {least} and at most {most} (set to {value})")]
    OutOfRange { flag: &'static str, value: String, least: i64, most: i64 },
    #[error(
        "--election-timeout[{election_ms}ms] should be at least as 5 times as --heartbeat-interval[{heartbeat_ms}ms]"
    )]
    ElectionTooShort { election_ms: u64, heartbeat_ms: u64 },
    #[error("--election-timeout[{0}ms] is too long, and should be set less than 50000ms")]
    ElectionTooLong(u64),
    #[error("--{flag} must not be negative (set to {value})")]
    Negative { flag: &'static str, value: String },
    #[error("unknown auto-compaction-mode {0:?}")]
    CompactionMode(String),
    #[error("error parsing --auto-compaction-retention {value:?}: {fix}")]
    CompactionRetention { value: String, fix: &'static str },
    #[error("invalid --feature-gates")]
    FeatureGates(#[from] feature_gate::Error),
    #[error("enabling feature gate LeaseCheckpointPersist requires enabling feature gate LeaseCheckpoint")]
    CheckpointPersist,
    #[error("unexpected TLS version {value:?} for --{flag}: use TLS1.2 or TLS1.3")]
    TlsVersion { flag: &'static str, value: String },
    #[error("min version (TLS1.3) is greater than max version (TLS1.2)")]
    TlsVersionOrder,
    #[error("cipher suites cannot be configured when only TLS1.3 is enabled")]
    CipherSuites,
    #[error("--{0}-allowed-cn and --{0}-allowed-hostname are mutually exclusive; remove one of them")]
    CnAndHostname(&'static str),
    #[error("--auth-token {0:?} is not supported: use \"simple\", or \"jwt,sign-method=...,pub-key=...,priv-key=...\"")]
    AuthToken(String),
    #[error("--metrics {0:?} is not supported: use \"basic\" or \"extensive\"")]
    Metrics(String),
    #[error("--logger=capnslog is removed in v3.5")]
    CapnsLog,
    #[error("unknown logger option {0:?}")]
    Logger(String),
    #[error("unknown log level {0:?} for --log-level: use debug, info, warn, error, panic or fatal")]
    LogLevel(String),
    #[error("unknown log format {0:?} for --log-format: use json or console")]
    LogFormat(String),
    #[error("multi logoutput for \"default\" is not supported yet")]
    LogDefaultWithOthers,
    #[error("--log-outputs requires a single file path when --log-rotate-config-json is defined")]
    RotationOutputs,
    #[error("improper format --log-rotation-config-json: {0}")]
    RotationConfig(String),
    #[error("--distributed-tracing-sampling-rate must be from 0 to 1000000 (set to {0})")]
    SamplingRate(i64),
    #[error("--distributed-tracing-address must be HOST:PORT, without a scheme (set to {0:?})")]
    TracingAddress(String),
    #[error("--{0} needs --audit-log-path: set that to a file, or to - for standard output")]
    AuditPathMissing(&'static str),
    #[error("--audit-log-path is also in --log-outputs: give the audit log its own file")]
    AuditPathShared,
    #[error("unknown kind {0:?} in --audit-log-kinds: use {kinds}", kinds = AuditLog::KINDS.join(", "))]
    AuditKind(String),
    #[error("--{0} has an empty item: remove the extra comma")]
    EmptyItem(&'static str),
    #[error("--proxy is not supported by this server yet (the v2 proxy); please unset it")]
    V2Proxy,
    #[error("flag --{0} is read but not defined")]
    Undefined(&'static str),
}

impl Error {
    /// Returns the error and its sources on one line.
    pub fn line(&self) -> String {
        // Messages quote the given values, and values from a file may contain line breaks.
        quorate_format::error_chain(self).replace('\n', " ")
    }

    /// Adds the error's location in the configuration file.
    pub fn in_file(self, path: &str, line: usize) -> Self {
        Self::InFile { error: self.line(), path: path.to_owned(), line }
    }

    /// Returns the offending flag, if the error is due to a single flag.
    pub fn flag(&self) -> Option<&'static str> {
        Some(match self {
            Self::AdvertisePeer { .. } => "initial-advertise-peer-urls",
            Self::AdvertiseClient { .. } => "advertise-client-urls",
            Self::SameUrlTwice { .. } => "listen-client-http-urls",
            Self::DiscoveryProxyAlone => "discovery-proxy",
            Self::DiscoveryEndpoint => "discovery-endpoints",
            Self::Discovery { flag, .. }
            | Self::NotPositive { flag, .. }
            | Self::OutOfRange { flag, .. }
            | Self::Negative { flag, .. }
            | Self::AuditPathMissing(flag)
            | Self::EmptyItem(flag)
            | Self::TlsVersion { flag, .. } => *flag,
            Self::ElectionTooShort { .. } | Self::ElectionTooLong(_) => "election-timeout",
            Self::CompactionMode(_) => "auto-compaction-mode",
            Self::CompactionRetention { .. } => "auto-compaction-retention",
            Self::FeatureGates(_) | Self::CheckpointPersist => "feature-gates",
            Self::TlsVersionOrder => "tls-min-version",
            Self::CipherSuites => "cipher-suites",
            Self::AuthToken(_) => "auth-token",
            Self::Metrics(_) => "metrics",
            Self::CapnsLog | Self::Logger(_) => "logger",
            Self::LogLevel(_) => "log-level",
            Self::LogFormat(_) => "log-format",
            Self::LogDefaultWithOthers | Self::RotationOutputs => "log-outputs",
            Self::RotationConfig(_) => "log-rotation-config-json",
            Self::SamplingRate(_) => "distributed-tracing-sampling-rate",
            Self::TracingAddress(_) => "distributed-tracing-address",
            Self::AuditPathShared => "audit-log-path",
            Self::AuditKind(_) => "audit-log-kinds",
            _ => return None,
        })
    }

    /// Logs the error with the same level and fields as etcd.
    pub fn log(&self) {
        match self {
            Self::EnvConflict { variable } => {
                tracing::error!(fatal = true, "environment-variable" = variable, "{self}");
            }
            _ => tracing::warn!(error = self.line(), "failed to verify flags"),
        }
    }
}
