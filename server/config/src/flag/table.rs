//! Table of all flags. The command line, the environment, the configuration file and the help text use it.
//!
//! Names, defaults and kinds are those of etcd 3.7 (`server/embed/config.go`, `server/etcdmain/config.go`). The help
//! texts are our own.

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
    /// Comma-separated texts, without the spaces around them. In the configuration file, a list or the same text.
    List,
    /// Comma-separated addresses.
    Urls,
    /// Comma-separated addresses, or `*`.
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
    Tracing,
    Features,
    Unsafe,
    /// `--config-file` and `--version`. Not in the list of flags in the help.
    Meta,
    /// Flags that etcd has ignored since 2.x. Not in the help.
    Legacy,
}

/// Use that the server makes of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    Used,
    /// The value is checked, then ignored with a warning that gives this reason.
    None(&'static str),
    /// The same for a flag that etcd has deprecated. The warning has etcd's text.
    Deprecated {
        reason: &'static str,
        warning: &'static str,
    },
}

const BBOLT: Effect = Effect::None("it tunes bbolt, and the data is in RocksDB");
const FSYNC_GROUPS: Effect = Effect::None("every batch of applied entries is one write");
const ELECTIONS: Effect =
    Effect::None("a member that starts waits half an election timeout, and longer only for other voters");
const ADDRESSES: Effect = Effect::None("listeners always have SO_REUSEADDR");
const SEGMENTS: Effect = Effect::None("log files are kept as long as their entries are needed, and no longer");
const LOCKED: Effect = Effect::None("pages are not locked into memory");
const SNAPSHOTS: Effect = Effect::Deprecated {
    reason: "one snapshot is kept; deprecated since 3.6",
    warning: "--max-snapshots is deprecated in 3.6 and will be decommissioned in 3.8.",
};
const V2_STORE: Effect = Effect::Deprecated {
    reason: "there is no v2 store",
    warning: "--v2-deprecation is deprecated and scheduled for removal in v3.8. The default value is enforced, ignoring user input.",
};

impl Flag {
    /// Parses a value from the command line or the environment. Errors have Go's texts.
    pub fn read(&self, text: &str) -> Result<Value, String> {
        read(self.kind, text)
    }
}

/// Returns a flag's environment variable: `ETCD_` and the name in upper case with underscores.
pub fn variable(name: &str) -> String {
    format!("ETCD_{}", name.to_ascii_uppercase().replace('-', "_"))
}

/// Parses a value of the given kind. Errors have Go's texts.
pub fn read(kind: Kind, text: &str) -> Result<Value, String> {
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

/// Returns the flag with that name. Also finds those of [`Group::Legacy`].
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
use Group::{Auth, Clustering, Features, Legacy, Logging, Member, Meta, Monitoring, Security, Tracing, Unsafe};
use Kind::{Bool, Choice, Duration, Gates, Int, List, Text, Uint, Uint32, Urls, UrlsOrAny};

/// All flags, in the order of the help text.
#[rustfmt::skip]
pub static FLAGS: &[Flag] = &[
    flag(Member, "name", Text, "default", Used, "Name of this member, unique in the cluster."),
    flag(Member, "data-dir", Text, "", Used, "Directory of the member's data; empty means <name>.etcd."),
    flag(Member, "wal-dir", Text, "", Used, "Directory of the write-ahead log; empty keeps it in the data directory."),
    flag(Member, "snapshot-count", Uint, "10000", Used, "Number of applied entries after which a raft snapshot is taken."),
    flag(Member, "heartbeat-interval", Uint, "100", Used, "Milliseconds between two heartbeats of the leader."),
    flag(Member, "election-timeout", Uint, "1000", Used, "Milliseconds without a leader until an election starts; at least 5 heartbeats, at most 50000."),
    flag(Member, "initial-election-tick-advance", Bool, "true", ELECTIONS, "Shorten the wait before the first election after a start."),
    flag(Member, "listen-peer-urls", Urls, "http://localhost:2380", Used, "Addresses on which this member serves other members."),
    flag(Member, "listen-client-urls", Urls, "http://localhost:2379", Used, "Addresses on which this member serves clients: gRPC, and HTTP unless --listen-client-http-urls is set."),
    flag(Member, "listen-client-http-urls", Urls, "", Used, "Addresses on which this member serves HTTP to clients. If set, --listen-client-urls serves only gRPC."),
    flag(Member, "max-snapshots", Uint, "5", SNAPSHOTS, "Number of snapshot files to keep. Deprecated, without effect."),
    flag(Member, "max-wals", Uint, "5", SEGMENTS, "Number of write-ahead log files to keep. Without effect: the server keeps those that it needs."),
    flag(Member, "memory-mlock", Bool, "false", LOCKED, "Lock memory pages into RAM. Without effect."),
    flag(Member, "quota-backend-bytes", Int, "0", Used, "Size of the data in bytes at which writes are refused (0 means 2 GiB, a negative value no quota)."),
    flag(Member, "backend-bbolt-freelist-type", Text, "map", BBOLT, "Free list of bbolt. Without effect."),
    flag(Member, "backend-batch-interval", Duration, "0s", FSYNC_GROUPS, "Longest time between two commits of bbolt. Without effect."),
    flag(Member, "backend-batch-limit", Int, "0", FSYNC_GROUPS, "Most operations between two commits of bbolt. Without effect."),
    flag(Member, "max-txn-ops", Uint, "128", Used, "Maximum number of operations in a transaction."),
    flag(Member, "max-request-bytes", Uint, "1572864", Used, "Maximum size of a request in bytes."),
    flag(Member, "max-concurrent-streams", Uint32, "4294967295", Used, "Maximum number of open streams on a client's connection."),
    flag(Member, "grpc-keepalive-min-time", Duration, "5s", Effect::None("pings cost little, and clients may send as many as they like"), "Minimum time between a client's pings. Without effect: clients may ping as often as they like."),
    flag(Member, "grpc-keepalive-interval", Duration, "2h0m0s", Used, "Idle time after which the server pings a client (0 for never)."),
    flag(Member, "grpc-keepalive-timeout", Duration, "20s", Used, "Time to wait for the answer to a ping before the connection is closed (0 for the default)."),
    flag(Member, "socket-reuse-port", Bool, "false", Used, "Set SO_REUSEPORT on listeners."),
    flag(Member, "socket-reuse-address", Bool, "false", ADDRESSES, "Set SO_REUSEADDR on listeners."),
    flag(Member, "enable-grpc-gateway", Bool, "true", Used, "Serve the JSON API below /v3/."),
    flag(Member, "raft-read-timeout", Duration, "5s", Used, "Idle time after which a connection from another member is pinged (at least 5s)."),
    flag(Member, "raft-write-timeout", Duration, "5s", Used, "Time to wait for the answer to a ping before a connection from another member is closed (at least 5s)."),
    flag(Member, "feature-gates", Gates, "", Used, "Feature gates to turn on or off, as Name=true,Other=false; AllAlpha and AllBeta stand for all gates of a stage. The gates are:"),

    flag(Clustering, "initial-advertise-peer-urls", Urls, "http://localhost:2380", Used, "Addresses at which other members reach this member."),
    flag(Clustering, "initial-cluster", Text, "", Used, "The first members, as name=url,name=url; empty means this member alone."),
    flag(Clustering, "initial-cluster-state", Choice(&["new", "existing"]), "new", Used, "'new' starts a cluster, 'existing' joins one. Ignored once the member has data."),
    flag(Clustering, "initial-cluster-token", Text, "etcd-cluster", Used, "Token of a new cluster. Clusters that have ever used the same addresses need different tokens."),
    flag(Clustering, "advertise-client-urls", Urls, "http://localhost:2379", Used, "Addresses at which clients reach this member."),
    flag(Clustering, "discovery", Text, "", Used, "Address of a discovery service with the v2 protocol."),
    flag(Clustering, "discovery-token", Text, "", Used, "Discovery: token of the cluster to start."),
    flag(Clustering, "discovery-endpoints", List, "", Used, "Discovery: addresses of the discovery cluster."),
    flag(Clustering, "discovery-dial-timeout", Duration, "2s", Used, "Discovery: time to connect."),
    flag(Clustering, "discovery-request-timeout", Duration, "5s", Used, "Discovery: time for one request."),
    flag(Clustering, "discovery-keepalive-time", Duration, "2s", Used, "Discovery: time between pings."),
    flag(Clustering, "discovery-keepalive-timeout", Duration, "6s", Used, "Discovery: time to wait for the answer to a ping."),
    flag(Clustering, "discovery-insecure-transport", Bool, "true", Used, "Discovery: connect without TLS."),
    flag(Clustering, "discovery-insecure-skip-tls-verify", Bool, "false", Used, "Discovery: do not check the server's certificate (for tests only)."),
    flag(Clustering, "discovery-cert", Text, "", Used, "Discovery: file of the client's certificate."),
    flag(Clustering, "discovery-key", Text, "", Used, "Discovery: file of the client's key."),
    flag(Clustering, "discovery-cacert", Text, "", Used, "Discovery: file with the CA certificates that verify the server."),
    flag(Clustering, "discovery-user", Text, "", Used, "Discovery: user name, or user:password."),
    flag(Clustering, "discovery-password", Text, "", Used, "Discovery: password, if --discovery-user does not contain it."),
    flag(Clustering, "discovery-fallback", Choice(&["exit", "proxy"]), "exit", Used, "What a member does if the discovered cluster is already full: 'exit', or with --discovery serve as a 'proxy'."),
    flag(Clustering, "discovery-proxy", Text, "", Used, "HTTP proxy through which to connect to the service of --discovery."),
    flag(Clustering, "discovery-srv", Text, "", Used, "DNS domain whose SRV records list the first members."),
    flag(Clustering, "discovery-srv-name", Text, "", Used, "Suffix of the service name in the SRV records of --discovery-srv."),
    flag(Clustering, "strict-reconfig-check", Bool, "true", Used, "Refuse membership changes that would lose the quorum."),
    flag(Clustering, "on-data-loss", Choice(&["replace", "stop"]), "replace", Used, "What a member of a cluster does if its data is lost or damaged: have the others 'replace' it by a new member, or 'stop' with the reason."),
    flag(Clustering, "pre-vote", Bool, "true", Used, "Before an election, ask the other members whether they would vote, so that a returning member doesn't depose a healthy leader."),
    flag(Clustering, "auto-compaction-retention", Text, "0", Used, "History to keep: a duration (a bare number is hours), or a number of revisions. 0 turns compaction off."),
    flag(Clustering, "auto-compaction-mode", Text, "periodic", Used, "Meaning of --auto-compaction-retention: 'periodic' for a duration, 'revision' for a number of revisions."),
    flag(Clustering, "v2-deprecation", Choice(&["not-yet", "write-only", "write-only-skip-check", "write-only-drop-data", "gone"]), "write-only", V2_STORE, "Phase of the v2 store's removal. Without effect."),

    flag(Security, "cert-file", Text, "", Used, "Certificate shown to clients."),
    flag(Security, "key-file", Text, "", Used, "Private key of --cert-file."),
    flag(Security, "client-cert-auth", Bool, "false", Used, "Require certificates from clients."),
    flag(Security, "client-cert-file", Text, "", Used, "Certificate for this server's own client connections; --cert-file when empty."),
    flag(Security, "client-key-file", Text, "", Used, "Private key of --client-cert-file; --key-file when empty."),
    flag(Security, "client-crl-file", Text, "", Used, "List of revoked client certificates."),
    flag(Security, "client-cert-allowed-cn", List, "", Used, "Common names that are allowed in client certificates (empty for all)."),
    flag(Security, "client-cert-allowed-hostname", List, "", Used, "Host names that are allowed in client certificates (empty for all)."),
    flag(Security, "trusted-ca-file", Text, "", Used, "CA certificates that verify clients; makes client certificates mandatory."),
    flag(Security, "auto-tls", Bool, "false", Used, "Use a generated certificate for clients."),
    flag(Security, "peer-cert-file", Text, "", Used, "Certificate shown to other members."),
    flag(Security, "peer-key-file", Text, "", Used, "Private key of --peer-cert-file."),
    flag(Security, "peer-client-cert-auth", Bool, "false", Used, "Require certificates from other members."),
    flag(Security, "peer-client-cert-file", Text, "", Used, "Certificate for connections to other members; --peer-cert-file when empty."),
    flag(Security, "peer-client-key-file", Text, "", Used, "Private key of --peer-client-cert-file; --peer-key-file when empty."),
    flag(Security, "peer-trusted-ca-file", Text, "", Used, "CA certificates that verify other members."),
    flag(Security, "peer-cert-allowed-cn", List, "", Used, "Common names that are allowed in other members' certificates (empty for all)."),
    flag(Security, "peer-cert-allowed-hostname", List, "", Used, "Host names that are allowed in other members' certificates (empty for all)."),
    flag(Security, "peer-auto-tls", Bool, "false", Used, "Use a generated certificate between members."),
    flag(Security, "self-signed-cert-validity", Uint, "1", Used, "Years for which a generated certificate is valid."),
    flag(Security, "peer-crl-file", Text, "", Used, "List of revoked member certificates."),
    flag(Security, "cipher-suites", List, "", Used, "TLS 1.2 cipher suites by IANA name, best first; empty for the library's choice."),
    flag(Security, "cors", UrlsOrAny, "*", Used, "Origins of web pages that may read responses (empty or * for all)."),
    flag(Security, "host-whitelist", List, "*", Used, "Host headers accepted on plaintext HTTP (empty or * for all)."),
    flag(Security, "tls-min-version", Text, "TLS1.2", Used, "Oldest TLS version: TLS1.2 or TLS1.3."),
    flag(Security, "tls-max-version", Text, "", Used, "Newest TLS version: TLS1.2 or TLS1.3; empty for the newest there is."),

    flag(Auth, "auth-token", Text, "simple", Used, "Kind of authentication token: 'simple', or 'jwt' with its options."),
    flag(Auth, "bcrypt-cost", Uint, "10", Used, "Cost of hashing passwords, from 4 to 31."),
    flag(Auth, "auth-token-ttl", Uint, "300", Used, "Seconds after which a simple token expires if it is not used."),

    flag(Monitoring, "enable-pprof", Bool, "false", Used, "Serve profiles on /debug/pprof/ (so does --log-level=debug)."),
    flag(Monitoring, "metrics", Text, "basic", Used, "'basic', or 'extensive' for histograms of gRPC latencies too."),
    flag(Monitoring, "listen-metrics-urls", Urls, "", Used, "More addresses on which this member serves /metrics and the health checks."),

    flag(Logging, "logger", Text, "zap", Used, "Logger; only 'zap' is allowed."),
    flag(Logging, "log-outputs", List, "default", Used, "Outputs of the log: 'stderr' (also 'default'), 'stdout', 'systemd/journal', or paths of files."),
    flag(Logging, "log-level", Text, "info", Used, "Lowest level that is logged: debug, info, warn, error, panic or fatal."),
    flag(Logging, "log-format", Text, "json", Used, "Format of the log: json or console."),
    flag(Logging, "enable-log-rotation", Bool, "false", Used, "Rotate the log file. --log-outputs must then be a single file."),
    flag(Logging, "log-rotation-config-json", Text, r#"{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}"#, Used, "Size in MB at which the log file is rotated, and the maximum age in days and number of old files (0 for no limit)."),
    flag(Logging, "warning-unary-request-duration", Duration, "300ms", Used, "Time above which a request is logged as slow."),

    flag(Tracing, "enable-distributed-tracing", Bool, "false", Used, "Export traces with OpenTelemetry."),
    flag(Tracing, "distributed-tracing-address", Text, "localhost:4317", Used, "Address of the collector."),
    flag(Tracing, "distributed-tracing-service-name", Text, "etcd", Used, "Name of the service in traces."),
    flag(Tracing, "distributed-tracing-instance-id", Text, "", Used, "Name of this member in traces."),
    flag(Tracing, "distributed-tracing-sampling-rate", Int, "0", Used, "Number of traces to export out of a million."),

    flag(Features, "corrupt-check-time", Duration, "0s", Used, "Time between comparisons of the members' data (0 for never)."),
    flag(Features, "compact-hash-check-time", Duration, "1m0s", Used, "Time between comparisons of the members' compactions."),
    flag(Features, "compaction-batch-limit", Int, "0", Used, "Number of revisions that a compaction deletes in one step (0 means 1000)."),
    flag(Features, "compaction-sleep-interval", Duration, "0s", Used, "Pause between two steps of a compaction (0 means 10ms)."),
    flag(Features, "peer-skip-client-san-verification", Bool, "false", Used, "Do not compare a member's address with its certificate."),
    flag(Features, "watch-progress-notify-interval", Duration, "0s", Used, "Time between progress messages of idle watches (0 means 10m; at least 100ms)."),
    flag(Features, "warning-apply-duration", Duration, "100ms", Used, "Time above which applying entries, or a read, is logged as slow."),
    flag(Features, "bootstrap-defrag-threshold-megabytes", Uint, "0", Used, "Defragment at the start if that frees at least this many megabytes (0 for never)."),
    flag(Features, "max-learners", Int, "1", Used, "Maximum number of learners in the cluster."),
    flag(Features, "downgrade-check-time", Duration, "5s", Used, "Time between checks of a downgrade in progress."),
    flag(Features, "snapshot-catchup-entries", Uint, "5000", Used, "Number of log entries before a snapshot to keep for lagging members."),

    flag(Unsafe, "force-new-cluster", Bool, "false", Used, "Make this member the only one of its cluster, and keep its data. For disaster recovery."),
    flag(Unsafe, "unsafe-no-fsync", Bool, "false", Used, "Do not wait for the disk. A crash loses data."),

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
    fn every_default_is_a_value_of_its_kind() {
        for flag in FLAGS {
            assert!(flag.read(flag.default).is_ok(), "{}", flag.name);
        }
    }

    #[test]
    fn names_are_unique() {
        for (at, flag) in FLAGS.iter().enumerate() {
            assert!(FLAGS[..at].iter().all(|other| other.name != flag.name), "{}", flag.name);
        }
    }
}
