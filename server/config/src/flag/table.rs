//! Table of all flags. The command line, the environment, the configuration file and the help text use it.
//!
//! Names, defaults and kinds are those of etcd 3.7 (`server/embed/config.go`, `server/etcdmain/config.go`). The
//! descriptions are Quorate's own.

use super::value::{self, Value};
use crate::feature_gate::FeatureGates;
use crate::url::Url;

#[derive(Debug)]
pub struct Flag {
    pub name: &'static str,
    pub kind: Kind,
    /// Default as written on the command line, in the syntax of `kind`.
    pub default: &'static str,
    pub group: Group,
    pub effect: Effect,
    pub help: &'static str,
}

/// Syntax of a flag's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Bool,
    Uint,
    Uint32,
    Int,
    /// `100ms` or `2h`. In the configuration file, a bare number means nanoseconds.
    Duration,
    Text,
    /// `Name=true,Other=false`.
    Gates,
    /// Comma-separated strings, trimmed of whitespace. The configuration file also accepts a YAML list.
    List,
    /// Comma-separated URLs.
    Urls,
    /// Comma-separated URLs, or `*`.
    UrlsOrAny,
    Choice(&'static [&'static str]),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Group {
    Member,
    Clustering,
    Security,
    Auth,
    Monitoring,
    Logging,
    Audit,
    Tracing,
    Features,
    Unsafe,
    /// `--config-file` and `--version`. Not in the list of flags in the help.
    Meta,
    /// Flags that etcd has ignored since 2.x. Not in the help.
    Legacy,
}

/// Whether the server uses a flag or only accepts it for compatibility.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    Used,
    /// The value is checked, then ignored with a warning that gives this reason.
    None(&'static str),
    /// Like `None`, for a flag that etcd has deprecated. `warning` is etcd's message.
    Deprecated {
        reason: &'static str,
        warning: &'static str,
    },
}

const BBOLT: Effect = Effect::None("it tunes bbolt, and the data is in RocksDB");
const BACKEND_BATCH: Effect = Effect::None("every batch of applied entries is one write");
const TICK_ADVANCE: Effect =
    Effect::None("a member that starts waits half an election timeout, and longer only for other voters");
const REUSE_ADDRESS: Effect = Effect::None("listeners always have SO_REUSEADDR");
const MAX_WALS: Effect = Effect::None("WAL segments are deleted as soon as their entries are no longer needed");
const MLOCK: Effect = Effect::None("pages are not locked into memory");
const MAX_SNAPSHOTS: Effect = Effect::Deprecated {
    reason: "one snapshot is kept; deprecated since 3.6",
    warning: "--max-snapshots is deprecated in 3.6 and will be decommissioned in 3.8.",
};
const V2_STORE: Effect = Effect::Deprecated {
    reason: "there is no v2 store",
    warning: "--v2-deprecation is deprecated and scheduled for removal in v3.8. The default value is enforced, ignoring user input.",
};

impl Flag {
    /// Parses a value from the command line or the environment. Error messages match Go's.
    pub fn parse(&self, text: &str) -> Result<Value, String> {
        parse(self.kind, text)
    }
}

/// Returns a flag's environment variable: `ETCD_` and the name in upper case with underscores.
pub fn env_var(name: &str) -> String {
    format!("ETCD_{}", name.to_ascii_uppercase().replace('-', "_"))
}

/// Parses a value of the given kind. Error messages match Go's.
pub fn parse(kind: Kind, text: &str) -> Result<Value, String> {
    let brief = |error: value::Error| error.brief();
    Ok(match kind {
        Bool => Value::Bool(value::parse_bool(text).map_err(brief)?),
        Uint => Value::Uint(value::parse_uint(text).map_err(brief)?),
        Uint32 => match value::parse_uint(text).map_err(brief)? {
            number if number <= u64::from(u32::MAX) => Value::Uint(number),
            _ => return Err(value::OUT_OF_RANGE.to_owned()),
        },
        Int => Value::Int(value::parse_int(text).map_err(brief)?),
        Duration => Value::Duration(value::parse_duration(text).map_err(brief)?),
        Text => Value::Text(text.to_owned()),
        Gates => match FeatureGates::parse(text) {
            Ok(_) => Value::Text(text.to_owned()),
            Err(error) => return Err(error.to_string()),
        },
        List => Value::List(list(text)),
        Urls => Value::Urls(urls(text)?),
        UrlsOrAny if text.trim() == "*" => Value::List(vec!["*".to_owned()]),
        UrlsOrAny => Value::List(urls(text)?.iter().map(Url::to_string).collect()),
        Choice(choices) if choices.contains(&text) => Value::Text(text.to_owned()),
        Choice(_) => return Err("invalid value".to_owned()),
    })
}

fn list(text: &str) -> Vec<String> {
    if text.trim().is_empty() { Vec::new() } else { text.split(',').map(|item| item.trim().to_owned()).collect() }
}

fn urls(text: &str) -> Result<Vec<Url>, String> {
    if text.trim().is_empty() { Ok(Vec::new()) } else { Url::parse_list(text).map_err(|error| error.to_string()) }
}

/// Looks up a flag by name, including [`Group::Legacy`] flags.
pub fn find(name: &str) -> Option<&'static Flag> {
    FLAGS.iter().find(|flag| flag.name == name)
}

const fn flag(
    group: Group,
    name: &'static str,
    kind: Kind,
    default: &'static str,
    effect: Effect,
    help: &'static str,
) -> Flag {
    Flag { name, kind, default, group, effect, help }
}

use Effect::Used;
use Group::{Audit, Auth, Clustering, Features, Legacy, Logging, Member, Meta, Monitoring, Security, Tracing, Unsafe};
use Kind::{Bool, Choice, Duration, Gates, Int, List, Text, Uint, Uint32, Urls, UrlsOrAny};

/// All flags, in the order of the help text.
#[rustfmt::skip]
pub static FLAGS: &[Flag] = &[
    flag(Member, "name", Text, "default", Used, "Name of this member, unique in the cluster."),
    flag(Member, "data-dir", Text, "", Used, "Path to the data directory; empty means <name>.etcd."),
    flag(Member, "wal-dir", Text, "", Used, "Dedicated directory for the write-ahead log (WAL); empty keeps it in the data directory."),
    flag(Member, "snapshot-count", Uint, "10000", Used, "Number of applied entries after which a raft snapshot is taken."),
    flag(Member, "heartbeat-interval", Uint, "100", Used, "Raft heartbeat interval in milliseconds."),
    flag(Member, "election-timeout", Uint, "1000", Used, "Raft election timeout in milliseconds; at least 5 heartbeat intervals, at most 50000."),
    flag(Member, "initial-election-tick-advance", Bool, "true", TICK_ADVANCE, "Shorten the first election timeout after startup. Without effect."),
    flag(Member, "listen-peer-urls", Urls, "http://localhost:2380", Used, "URLs to listen on for peer traffic."),
    flag(Member, "listen-client-urls", Urls, "http://localhost:2379", Used, "URLs to listen on for client traffic: gRPC, and HTTP unless --listen-client-http-urls is set."),
    flag(Member, "listen-client-http-urls", Urls, "", Used, "URLs to listen on for client HTTP traffic. If set, --listen-client-urls serves only gRPC."),
    flag(Member, "max-snapshots", Uint, "5", MAX_SNAPSHOTS, "Number of snapshot files to keep. Deprecated, without effect."),
    flag(Member, "max-wals", Uint, "5", MAX_WALS, "Number of WAL files to keep. Without effect: the server keeps only the files it needs."),
    flag(Member, "memory-mlock", Bool, "false", MLOCK, "Lock memory pages into RAM. Without effect."),
    flag(Member, "quota-backend-bytes", Int, "0", Used, "Database size in bytes at which the NOSPACE alarm is raised and writes are rejected (0 means 2 GiB; negative disables the quota)."),
    flag(Member, "backend-bbolt-freelist-type", Text, "map", BBOLT, "bbolt freelist type. Without effect."),
    flag(Member, "backend-batch-interval", Duration, "0s", BACKEND_BATCH, "Maximum time between bbolt commits. Without effect."),
    flag(Member, "backend-batch-limit", Int, "0", BACKEND_BATCH, "Maximum number of operations per bbolt commit. Without effect."),
    flag(Member, "max-txn-ops", Uint, "128", Used, "Maximum number of operations in a transaction."),
    flag(Member, "max-request-bytes", Uint, "1572864", Used, "Maximum size of a request in bytes."),
    flag(Member, "memory-budget-bytes", Uint, "0", Used, "Memory for which caches and buffers are sized. 0 means GOMEMLIMIT, or else the cgroup's limit."),
    flag(Member, "max-concurrent-streams", Uint32, "4294967295", Used, "Maximum number of concurrent streams per client connection."),
    flag(Member, "grpc-keepalive-min-time", Duration, "5s", Effect::None("pings cost little, and clients may send as many as they like"), "Minimum time between client keepalive pings. Without effect: clients may ping as often as they like."),
    flag(Member, "grpc-keepalive-interval", Duration, "2h0m0s", Used, "Idle time after which the server sends a keepalive ping to a client (0 disables)."),
    flag(Member, "grpc-keepalive-timeout", Duration, "20s", Used, "Time to wait for a keepalive response before closing the connection (0 for the default)."),
    flag(Member, "socket-reuse-port", Bool, "false", Used, "Set SO_REUSEPORT on listeners."),
    flag(Member, "socket-reuse-address", Bool, "false", REUSE_ADDRESS, "Set SO_REUSEADDR on listeners. Without effect: it is always set."),
    flag(Member, "enable-grpc-gateway", Bool, "true", Used, "Serve the JSON gRPC gateway under /v3/."),
    flag(Member, "raft-read-timeout", Duration, "5s", Used, "Idle time after which a keepalive ping is sent on an inbound peer connection (at least 5s)."),
    flag(Member, "raft-write-timeout", Duration, "5s", Used, "Time to wait for a keepalive response before closing an inbound peer connection (at least 5s; a running member waits at least 30s)."),
    flag(Member, "feature-gates", Gates, "", Used, "Feature gates to turn on or off, as Name=true,Other=false; AllAlpha and AllBeta stand for all gates of a stage. The gates are:"),

    flag(Clustering, "initial-advertise-peer-urls", Urls, "http://localhost:2380", Used, "Peer URLs to advertise to the other members."),
    flag(Clustering, "initial-cluster", Text, "", Used, "Initial cluster members, as name=url,name=url; empty means this member alone."),
    flag(Clustering, "initial-cluster-state", Choice(&["new", "existing"]), "new", Used, "'new' bootstraps a cluster, 'existing' joins one. Ignored once the member has data."),
    flag(Clustering, "initial-cluster-token", Text, "etcd-cluster", Used, "Token of a new cluster. Clusters that have ever used the same addresses need different tokens."),
    flag(Clustering, "advertise-client-urls", Urls, "http://localhost:2379", Used, "URLs to advertise to clients."),
    flag(Clustering, "discovery", Text, "", Used, "v2 discovery URL for bootstrapping the cluster."),
    flag(Clustering, "discovery-token", Text, "", Used, "Discovery: token of the cluster to bootstrap."),
    flag(Clustering, "discovery-endpoints", List, "", Used, "Discovery: endpoints of the discovery cluster."),
    flag(Clustering, "discovery-dial-timeout", Duration, "2s", Used, "Discovery: dial timeout."),
    flag(Clustering, "discovery-request-timeout", Duration, "5s", Used, "Discovery: request timeout."),
    flag(Clustering, "discovery-keepalive-time", Duration, "2s", Used, "Discovery: keepalive interval."),
    flag(Clustering, "discovery-keepalive-timeout", Duration, "6s", Used, "Discovery: keepalive timeout."),
    flag(Clustering, "discovery-insecure-transport", Bool, "true", Used, "Discovery: connect without TLS."),
    flag(Clustering, "discovery-insecure-skip-tls-verify", Bool, "false", Used, "Discovery: skip server certificate verification (for tests only)."),
    flag(Clustering, "discovery-cert", Text, "", Used, "Discovery: client certificate file."),
    flag(Clustering, "discovery-key", Text, "", Used, "Discovery: client key file."),
    flag(Clustering, "discovery-cacert", Text, "", Used, "Discovery: CA bundle for verifying the server."),
    flag(Clustering, "discovery-user", Text, "", Used, "Discovery: user name, or user:password."),
    flag(Clustering, "discovery-password", Text, "", Used, "Discovery: password, if --discovery-user does not contain it."),
    flag(Clustering, "discovery-fallback", Choice(&["exit", "proxy"]), "exit", Used, "What a member does if the discovered cluster is already full: 'exit', or with --discovery serve as a 'proxy'."),
    flag(Clustering, "discovery-proxy", Text, "", Used, "HTTP proxy for requests to the --discovery URL."),
    flag(Clustering, "discovery-srv", Text, "", Used, "DNS domain whose SRV records list the initial members."),
    flag(Clustering, "discovery-srv-name", Text, "", Used, "Suffix of the service name in the SRV records of --discovery-srv."),
    flag(Clustering, "strict-reconfig-check", Bool, "true", Used, "Reject membership changes that would cause quorum loss."),
    flag(Clustering, "on-data-loss", Choice(&["replace", "stop"]), "replace", Used, "What to do if this member's data is lost or corrupt: 'replace' rejoins the cluster as a new member, 'stop' exits with an error."),
    flag(Clustering, "pre-vote", Bool, "true", Used, "Enable Raft pre-vote, so that a rejoining member doesn't disrupt a healthy leader."),
    flag(Clustering, "auto-compaction-retention", Text, "", Used, "MVCC history to keep: a duration (a bare number is hours), or a number of revisions. By default, and whenever less fits, as much as the quota and the disk hold. 0 keeps all history, until the quota stops writes."),
    flag(Clustering, "auto-compaction-mode", Text, "periodic", Used, "Meaning of --auto-compaction-retention: 'periodic' for a duration, 'revision' for a number of revisions."),
    flag(Clustering, "discard-v2-keys", Bool, "false", Used, "Import a data directory of etcd even if it has keys of the v2 API, and leave those out."),
    flag(Clustering, "v2-deprecation", Choice(&["not-yet", "write-only", "write-only-skip-check", "write-only-drop-data", "gone"]), "write-only", V2_STORE, "Phase of the v2 store's removal. Without effect."),

    flag(Security, "cert-file", Text, "", Used, "TLS certificate file for the client port."),
    flag(Security, "key-file", Text, "", Used, "Private key of --cert-file."),
    flag(Security, "client-cert-auth", Bool, "false", Used, "Require client certificates (mTLS)."),
    flag(Security, "client-cert-file", Text, "", Used, "Certificate for this server's own client connections; --cert-file when empty."),
    flag(Security, "client-key-file", Text, "", Used, "Private key of --client-cert-file; --key-file when empty."),
    flag(Security, "client-crl-file", Text, "", Used, "Certificate revocation list (CRL) file for client certificates."),
    flag(Security, "client-cert-allowed-cn", List, "", Used, "Common names (CNs) allowed in client certificates (empty for all)."),
    flag(Security, "client-cert-allowed-hostname", List, "", Used, "SAN hostnames allowed in client certificates (empty for all)."),
    flag(Security, "trusted-ca-file", Text, "", Used, "CA bundle for verifying clients; makes client certificates mandatory."),
    flag(Security, "auto-tls", Bool, "false", Used, "Generate a self-signed certificate for the client port."),
    flag(Security, "peer-cert-file", Text, "", Used, "TLS certificate file for the peer port."),
    flag(Security, "peer-key-file", Text, "", Used, "Private key of --peer-cert-file."),
    flag(Security, "peer-client-cert-auth", Bool, "false", Used, "Require client certificates from peers (mTLS)."),
    flag(Security, "peer-client-cert-file", Text, "", Used, "Client certificate for outbound peer connections; --peer-cert-file when empty."),
    flag(Security, "peer-client-key-file", Text, "", Used, "Private key of --peer-client-cert-file; --peer-key-file when empty."),
    flag(Security, "peer-trusted-ca-file", Text, "", Used, "CA bundle for verifying peers."),
    flag(Security, "peer-cert-allowed-cn", List, "", Used, "Common names (CNs) allowed in peer certificates (empty for all)."),
    flag(Security, "peer-cert-allowed-hostname", List, "", Used, "SAN hostnames allowed in peer certificates (empty for all)."),
    flag(Security, "peer-auto-tls", Bool, "false", Used, "Generate a self-signed certificate for peer connections."),
    flag(Security, "self-signed-cert-validity", Uint, "1", Used, "Validity of self-signed certificates in years."),
    flag(Security, "peer-crl-file", Text, "", Used, "Certificate revocation list (CRL) file for peer certificates."),
    flag(Security, "cipher-suites", List, "", Used, "TLS 1.2 cipher suites by IANA name, in order of preference; empty for the defaults."),
    flag(Security, "cors", UrlsOrAny, "*", Used, "Allowed CORS origins (empty or * for all)."),
    flag(Security, "host-whitelist", List, "*", Used, "Host headers accepted on plaintext HTTP (empty or * for all)."),
    flag(Security, "tls-min-version", Text, "TLS1.2", Used, "Minimum TLS version: TLS1.2 or TLS1.3."),
    flag(Security, "tls-max-version", Text, "", Used, "Maximum TLS version: TLS1.2 or TLS1.3; empty for the latest supported."),

    flag(Auth, "auth-token", Text, "simple", Used, "Auth token type: 'simple', or 'jwt' with its options."),
    flag(Auth, "bcrypt-cost", Uint, "10", Used, "bcrypt cost for password hashing, from 4 to 31."),
    flag(Auth, "auth-token-ttl", Uint, "300", Used, "Seconds after which a simple token expires if it is not used."),

    flag(Monitoring, "enable-pprof", Bool, "false", Used, "Serve profiles on /debug/pprof/ (so does --log-level=debug)."),
    flag(Monitoring, "metrics", Text, "basic", Used, "'basic', or 'extensive' for histograms of gRPC latencies too."),
    flag(Monitoring, "listen-metrics-urls", Urls, "", Used, "Additional URLs to listen on for /metrics and the health checks."),

    flag(Logging, "logger", Text, "zap", Used, "Logger; only 'zap' is allowed."),
    flag(Logging, "log-outputs", List, "default", Used, "Log destinations: 'stderr' (also 'default'), 'stdout', 'systemd/journal', or file paths."),
    flag(Logging, "log-level", Text, "info", Used, "Log level: debug, info, warn, error, panic or fatal."),
    flag(Logging, "log-format", Text, "json", Used, "Log format: json or console."),
    flag(Logging, "enable-log-rotation", Bool, "false", Used, "Rotate the log file. --log-outputs must then contain exactly one file."),
    flag(Logging, "log-rotation-config-json", Text, r#"{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}"#, Used, "Size in MB at which the log file is rotated, and the maximum age in days and number of old files (0 for no limit)."),
    flag(Logging, "warning-unary-request-duration", Duration, "300ms", Used, "Latency above which a unary request is logged as slow."),

    flag(Audit, "audit-log-path", Text, "", Used, "File that gets one JSON line for each client request; '-' means standard output (empty disables)."),
    flag(Audit, "audit-log-maxsize", Uint32, "100", Used, "Size in MiB at which the audit log is rotated (0 disables)."),
    flag(Audit, "audit-log-maxbackup", Uint32, "10", Used, "Number of rotated audit log files to keep (0 for all)."),
    flag(Audit, "audit-log-maxage", Uint32, "0", Used, "Days to keep rotated audit log files (0 for no limit)."),
    flag(Audit, "audit-log-kinds", List, "", Used, "Kinds of requests to log: read, write, delete, watch, lease, renewal, maintenance, status (empty for all). The kinds login and admin pass every filter."),
    flag(Audit, "audit-log-prefixes", List, "", Used, "Log only requests for keys with these prefixes (empty for all)."),
    flag(Audit, "audit-log-users", List, "", Used, "Log only requests of these users or certificate CNs (empty for all)."),
    flag(Audit, "audit-log-on-failure", Choice(&["drop", "refuse"]), "drop", Used, "What to do while the audit log's disk is full or stuck: 'drop' drops and counts lines, 'refuse' refuses writes."),

    flag(Tracing, "enable-distributed-tracing", Bool, "false", Used, "Export traces with OpenTelemetry."),
    flag(Tracing, "distributed-tracing-address", Text, "localhost:4317", Used, "Address of the OTLP collector, as HOST:PORT."),
    flag(Tracing, "distributed-tracing-service-name", Text, "etcd", Used, "Name of the service in traces."),
    flag(Tracing, "distributed-tracing-instance-id", Text, "", Used, "Service instance ID of this member in traces."),
    flag(Tracing, "distributed-tracing-sampling-rate", Int, "0", Used, "Number of requests to sample per million."),

    flag(Features, "corrupt-check-time", Duration, "0s", Used, "Interval between corruption checks, which compare the members' KV hashes (0 disables)."),
    flag(Features, "compact-hash-check-time", Duration, "1m0s", Used, "Interval between compaction hash checks, if the CompactHashCheck feature gate is on."),
    flag(Features, "compaction-batch-limit", Int, "0", Used, "Number of revisions deleted per compaction batch (0 means 1000)."),
    flag(Features, "compaction-sleep-interval", Duration, "0s", Used, "Pause between compaction batches (0 means 10ms)."),
    flag(Features, "peer-skip-client-san-verification", Bool, "false", Used, "Do not verify a peer's address against the SANs in its client certificate."),
    flag(Features, "watch-progress-notify-interval", Duration, "0s", Used, "Interval between progress notifications for idle watches (0 means 10m; at least 100ms)."),
    flag(Features, "warning-apply-duration", Duration, "100ms", Used, "Latency above which an apply or a read is logged as slow."),
    flag(Features, "bootstrap-defrag-threshold-megabytes", Uint, "0", Used, "Defragment at startup if that frees at least this many megabytes (0 disables)."),
    flag(Features, "max-learners", Int, "1", Used, "Maximum number of learners in the cluster."),
    flag(Features, "downgrade-check-time", Duration, "5s", Used, "Interval between downgrade status checks."),
    flag(Features, "snapshot-catchup-entries", Uint, "5000", Used, "Number of Raft log entries to retain behind a snapshot, so that slow followers can catch up."),

    flag(Unsafe, "force-new-cluster", Bool, "false", Used, "Force a single-member cluster from this member's data. For disaster recovery."),
    flag(Unsafe, "unsafe-advertise-source-address", Bool, "false", Used, "Let peers dial this member's source address while its DNS record is stale. A copy of the member can then cause split brain."),
    flag(Unsafe, "unsafe-no-fsync", Bool, "false", Used, "Disable WAL fsync. A crash can lose acknowledged writes."),

    flag(Meta, "config-file", Text, "", Used, "YAML or JSON file to read instead of all other flags and variables."),
    flag(Meta, "version", Bool, "false", Used, "Print versions and exit."),

    flag(Legacy, "cluster-active-size", Bool, "false", Used, ""),
    flag(Legacy, "cluster-remove-delay", Bool, "false", Used, ""),
    flag(Legacy, "cluster-sync-interval", Bool, "false", Used, ""),
    flag(Legacy, "config", Bool, "false", Used, ""),
    flag(Legacy, "force", Bool, "false", Used, ""),
    flag(Legacy, "max-result-buffer", Bool, "false", Used, ""),
    flag(Legacy, "max-retry-attempts", Bool, "false", Used, ""),
    flag(Legacy, "peer-heartbeat-interval", Bool, "false", Used, ""),
    flag(Legacy, "peer-election-timeout", Bool, "false", Used, ""),
    flag(Legacy, "retry-interval", Bool, "false", Used, ""),
    flag(Legacy, "snapshot", Bool, "false", Used, ""),
    flag(Legacy, "v", Bool, "false", Used, ""),
    flag(Legacy, "vv", Bool, "false", Used, ""),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flag_default_parses() {
        for flag in FLAGS {
            assert!(flag.parse(flag.default).is_ok(), "{}", flag.name);
        }
    }

    #[test]
    fn flag_names_are_unique() {
        for (at, flag) in FLAGS.iter().enumerate() {
            assert!(FLAGS[..at].iter().all(|other| other.name != flag.name), "{}", flag.name);
        }
    }
}
