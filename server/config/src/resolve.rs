//! Turns the explicitly set flags into a [`Config`]: applies defaults, checks bounds, and validates flag combinations.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use super::feature_gate::{FeatureGates, Gate};
use super::flag::table;
use super::flag::value::{self, Value};
use super::resolved::{Config, InitialClusterState, OnDataLoss};
use super::source::flag_values::FlagValues;
use super::url::{self, Url};
use super::{Error, Notice, Sources, audit, data_dir, sections};

/// Longest election timeout that etcd accepts.
const MAX_ELECTION_MS: u64 = 50_000;
const DEFAULT_QUOTA_BYTES: u64 = 2 << 30;
const DEFAULT_TOKEN_TTL_S: u64 = 300;
/// Quota above which etcd warns, because start-up and snapshots take long.
const RECOMMENDED_QUOTA_BYTES: u64 = 8 << 30;
/// Request size above which etcd warns, because such requests delay all others.
const RECOMMENDED_REQUEST_BYTES: u64 = 10 << 20;
const MIN_WATCH_PROGRESS: Duration = Duration::from_millis(100);
const MIN_RAFT_TIMEOUT: Duration = Duration::from_secs(5);
/// Default of `--initial-cluster`. If the flag has this value but `--name` isn't `default`, the initial cluster is
/// built from the member's name and advertised peer URLs instead.
const DEFAULT_INITIAL_CLUSTER: &str = "default=http://localhost:2380";

/// Typed access to flag values, falling back to the defaults in the flag table.
pub(super) struct FlagReader<'a> {
    pub given: &'a FlagValues,
    pub notices: &'a mut Vec<Notice>,
}

macro_rules! getter {
    ($name:ident, $variant:ident, $type:ty) => {
        pub(super) fn $name(&self, name: &'static str) -> Result<$type, Error> {
            match self.value(name)? {
                Value::$variant(value) => Ok(value),
                _ => Err(Error::Undefined(name)),
            }
        }
    };
}

impl FlagReader<'_> {
    /// Returns the value of a flag, or its default. An empty string or URL list counts as not set.
    fn value(&self, name: &'static str) -> Result<Value, Error> {
        let given = self.given.get(name).filter(|value| match value {
            Value::Text(text) => !text.is_empty(),
            Value::Urls(urls) => !urls.is_empty(),
            _ => true,
        });
        if let Some(value) = given {
            return Ok(value.clone());
        }
        table::find(name).and_then(|flag| flag.parse(flag.default).ok()).ok_or(Error::Undefined(name))
    }

    getter!(bool, Bool, bool);
    getter!(uint, Uint, u64);
    getter!(int, Int, i64);
    getter!(nanoseconds, Duration, i64);
    getter!(text, Text, String);
    getter!(list, List, Vec<String>);
    getter!(urls, Urls, Vec<Url>);

    /// Returns an unsigned flag as `usize`, saturating on overflow.
    pub(super) fn size(&self, name: &'static str) -> Result<usize, Error> {
        Ok(usize::try_from(self.uint(name)?).unwrap_or(usize::MAX))
    }

    pub(super) fn duration(&self, name: &'static str) -> Result<Duration, Error> {
        let nanoseconds = self.nanoseconds(name)?;
        value::to_duration(nanoseconds)
            .ok_or_else(|| Error::Negative { flag: name, value: value::format_nanoseconds(nanoseconds) })
    }

    /// Returns `None` for 0, which turns the feature off.
    fn duration_or_off(&self, name: &'static str) -> Result<Option<Duration>, Error> {
        Ok(Some(self.duration(name)?).filter(|duration| !duration.is_zero()))
    }

    fn duration_or(&self, name: &'static str, zero: Duration) -> Result<Duration, Error> {
        Ok(self.duration_or_off(name)?.unwrap_or(zero))
    }

    pub(super) fn path(&self, name: &'static str) -> Result<Option<PathBuf>, Error> {
        Ok(self.nonempty(name)?.map(PathBuf::from))
    }

    pub(super) fn nonempty(&self, name: &'static str) -> Result<Option<String>, Error> {
        Ok(Some(self.text(name)?).filter(|text| !text.is_empty()))
    }

    fn at_least(&mut self, flag: &'static str, floor: Duration, value: Duration) -> Duration {
        if value >= floor {
            return value;
        }
        self.replaced(flag, format!("{value:?}"), format!("{floor:?}"));
        floor
    }

    /// Returns the flag's value, or `default` with a warning if it is zero.
    fn positive_or_default(&mut self, flag: &'static str, default: u64) -> Result<u64, Error> {
        match self.uint(flag)? {
            0 => {
                self.replaced(flag, "0".to_owned(), default.to_string());
                Ok(default)
            }
            number => Ok(number),
        }
    }

    pub(super) fn replaced(&mut self, flag: &'static str, given: String, used: String) {
        self.notices.push(Notice::Replaced { flag, given, used });
    }
}

/// Builds the [`Config`]. Call `FlagValues::normalize` first. `sources` provides the default host and file existence
/// checks.
#[allow(clippy::too_many_lines, reason = "most of it is one table of all settings")]
pub fn resolve(given: &FlagValues, sources: &Sources, notices: &mut Vec<Notice>) -> Result<Config, Error> {
    let mut r = FlagReader { given, notices };
    let log = sections::log(&mut r)?;
    let addresses = Addresses::read(&r)?;
    addresses.check(&mut r)?;
    let discovery = sections::discovery(&r)?;
    let discovery_srv = r.nonempty("discovery-srv")?;
    check_bootstrap(&r, discovery.is_some(), discovery_srv.is_some())?;
    let (heartbeat_interval, election_timeout) = raft_timing(&r)?;

    let name = read_name(&mut r)?;
    let data_dir =
        data_dir::choose(r.path("data-dir")?, &name, r.given.coerced_name.as_deref(), &*sources.exists, r.notices)?;
    let compact_hash_check_time = read_compact_hash_check_time(&r)?;
    let max_learners = read_max_learners(&r)?;
    let max_request_bytes = read_max_request_bytes(&mut r)?;
    let (tls_min_version, tls_max_version) = sections::tls_versions(&r)?;
    let snapshot_count = r.positive_or_default("snapshot-count", 10_000)?;
    let snapshot_catchup_entries = r.positive_or_default("snapshot-catchup-entries", 5_000)?;
    let raft_read_timeout = r.at_least("raft-read-timeout", MIN_RAFT_TIMEOUT, r.duration("raft-read-timeout")?);
    let raft_write_timeout = r.at_least("raft-write-timeout", MIN_RAFT_TIMEOUT, r.duration("raft-write-timeout")?);
    let progress = r.duration_or("watch-progress-notify-interval", Duration::from_secs(600))?;
    let watch_progress_notify_interval = r.at_least("watch-progress-notify-interval", MIN_WATCH_PROGRESS, progress);
    let quota_backend_bytes = quota(&mut r)?;
    let feature_gates = gates(&mut r)?;
    let bcrypt_cost = sections::bcrypt_cost(&mut r)?;
    let auth_token_ttl = Duration::from_secs(r.positive_or_default("auth-token-ttl", DEFAULT_TOKEN_TTL_S)?);
    let initial_cluster = initial_cluster(&r, discovery.is_some() || discovery_srv.is_some())?;
    let mut config = Config {
        wal_dir: r.path("wal-dir")?,
        snapshot_count,
        snapshot_catchup_entries,
        heartbeat_interval,
        election_timeout,
        pre_vote: r.bool("pre-vote")?,
        raft_read_timeout,
        raft_write_timeout,
        quota_backend_bytes,
        max_txn_ops: r.size("max-txn-ops")?,
        max_request_bytes,
        memory_budget_bytes: super::memory_budget::read(&mut r, &sources.env)?,
        max_concurrent_streams: u32::try_from(r.uint("max-concurrent-streams")?).unwrap_or(u32::MAX),
        grpc_keepalive_interval: r.duration_or_off("grpc-keepalive-interval")?,
        grpc_keepalive_timeout: r.duration_or_off("grpc-keepalive-timeout")?,
        listen_peer_urls: addresses.listen_peer,
        listen_client_urls: addresses.listen_client,
        listen_client_http_urls: addresses.listen_http,
        listen_metrics_urls: addresses.listen_metrics,
        socket_reuse_port: r.bool("socket-reuse-port")?,
        cors: r.list("cors")?,
        host_whitelist: r.list("host-whitelist")?,
        enable_grpc_gateway: r.bool("enable-grpc-gateway")?,
        advertise_peer_urls: addresses.advertise_peer,
        advertise_client_urls: addresses.advertise_client,
        initial_cluster,
        initial_cluster_state: match r.text("initial-cluster-state")?.as_str() {
            "existing" => InitialClusterState::Existing,
            _ => InitialClusterState::New,
        },
        initial_cluster_token: r.text("initial-cluster-token")?,
        discovery,
        discovery_srv,
        discovery_srv_name: r.nonempty("discovery-srv-name")?,
        strict_reconfig_check: r.bool("strict-reconfig-check")?,
        discard_v2_keys: r.bool("discard-v2-keys")?,
        on_data_loss: if r.text("on-data-loss")? == "stop" { OnDataLoss::Stop } else { OnDataLoss::Replace },
        max_learners,
        force_new_cluster: r.bool("force-new-cluster")?,
        unsafe_advertise_source_address: r.bool("unsafe-advertise-source-address")?,
        unsafe_no_fsync: r.bool("unsafe-no-fsync")?,
        auto_compaction: sections::auto_compaction(&r)?,
        compaction_batch_limit: read_compaction_batch_limit(&r)?,
        compaction_sleep_interval: r.duration_or("compaction-sleep-interval", Duration::from_millis(10))?,
        watch_progress_notify_interval,
        corrupt_check_time: r.duration_or_off("corrupt-check-time")?,
        compact_hash_check_time,
        downgrade_check_time: r.duration_or_off("downgrade-check-time")?,
        bootstrap_defrag_threshold_megabytes: Some(r.uint("bootstrap-defrag-threshold-megabytes")?)
            .filter(|threshold| *threshold > 0),
        warning_apply_duration: r.duration("warning-apply-duration")?,
        warning_unary_request_duration: r.duration_or("warning-unary-request-duration", Duration::from_millis(300))?,
        feature_gates,
        client_tls: sections::client_tls(&r)?,
        peer_tls: sections::peer_tls(&r)?,
        self_signed_cert_validity_years: u32::try_from(r.uint("self-signed-cert-validity")?.max(1)).unwrap_or(u32::MAX),
        cipher_suites: r.list("cipher-suites")?,
        tls_min_version,
        tls_max_version,
        auth_token: sections::auth_token(&r)?,
        auth_token_ttl,
        bcrypt_cost,
        log,
        extensive_metrics: sections::extensive_metrics(&r)?,
        enable_pprof: r.bool("enable-pprof")?,
        tracing: sections::tracing(&r)?,
        audit_log: audit::resolve(&r)?,
        name,
        data_dir,
    };
    default_addresses(&mut config, &*sources.default_host, r.notices);
    Ok(config)
}

struct Addresses {
    listen_peer: Vec<Url>,
    listen_client: Vec<Url>,
    listen_http: Vec<Url>,
    listen_metrics: Vec<Url>,
    advertise_peer: Vec<Url>,
    advertise_client: Vec<Url>,
}

impl Addresses {
    fn read(r: &FlagReader) -> Result<Self, Error> {
        Ok(Self {
            listen_peer: r.urls("listen-peer-urls")?,
            listen_client: r.urls("listen-client-urls")?,
            listen_http: r.urls("listen-client-http-urls")?,
            listen_metrics: r.urls("listen-metrics-urls")?,
            advertise_peer: r.urls("initial-advertise-peer-urls")?,
            advertise_client: r.urls("advertise-client-urls")?,
        })
    }

    fn check(&self, r: &mut FlagReader) -> Result<(), Error> {
        let Self { listen_peer, listen_client, listen_http, listen_metrics, advertise_peer, advertise_client } = self;
        for url in [listen_peer, listen_client, listen_http, listen_metrics].into_iter().flatten() {
            url.check_bind().map_err(Error::Bind)?;
        }
        if listen_http.is_empty() {
            r.notices.push(Notice::SharedPort);
        }
        if let Some(url) = listen_http.iter().find(|url| listen_client.contains(url)) {
            return Err(Error::SameUrlTwice { url: url.to_string() });
        }
        for url in advertise_peer {
            url.check_host().map_err(|reason| Error::AdvertisePeer { urls: url::join(advertise_peer), reason })?;
        }
        for url in advertise_client {
            url.check_host().map_err(|reason| Error::AdvertiseClient { urls: url::join(advertise_client), reason })?;
        }
        // etcd doesn't require `advertise-client-urls` in a configuration file, only with flags and variables.
        if !r.given.from_file && r.given.contains("listen-client-urls") && !r.given.contains("advertise-client-urls") {
            return Err(Error::UnsetAdvertiseClient);
        }
        Ok(())
    }
}

fn check_bootstrap(r: &FlagReader, discovery: bool, srv: bool) -> Result<(), Error> {
    let list = r.nonempty("initial-cluster")?.is_some();
    if [list, discovery, srv].into_iter().filter(|set| *set).count() > 1 {
        return Err(match r.nonempty("discovery")? {
            Some(_) => Error::ConflictingBootstrapUrl,
            None => Error::ConflictingBootstrap,
        });
    }
    Ok(())
}

fn initial_cluster(r: &FlagReader, discovered: bool) -> Result<String, Error> {
    let default = if discovered { "" } else { DEFAULT_INITIAL_CLUSTER };
    Ok(r.nonempty("initial-cluster")?.unwrap_or_else(|| default.to_owned()))
}

fn raft_timing(r: &FlagReader) -> Result<(Duration, Duration), Error> {
    let heartbeat_ms = r.uint("heartbeat-interval")?;
    let election_ms = r.uint("election-timeout")?;
    for (flag, ms) in [("heartbeat-interval", heartbeat_ms), ("election-timeout", election_ms)] {
        if ms == 0 {
            return Err(Error::NotPositive { flag, value: "0ms".to_owned() });
        }
    }
    if heartbeat_ms.saturating_mul(5) > election_ms {
        return Err(Error::ElectionTooShort { election_ms, heartbeat_ms });
    }
    if election_ms > MAX_ELECTION_MS {
        return Err(Error::ElectionTooLong(election_ms));
    }
    Ok((Duration::from_millis(heartbeat_ms), Duration::from_millis(election_ms)))
}

fn read_name(r: &mut FlagReader) -> Result<String, Error> {
    let name = r.text("name")?;
    if name == "default" {
        r.notices.push(Notice::DefaultName { name: name.clone() });
    }
    Ok(name)
}

fn read_compact_hash_check_time(r: &FlagReader) -> Result<Duration, Error> {
    let nanoseconds = r.nanoseconds("compact-hash-check-time")?;
    value::to_duration(nanoseconds).filter(|time| !time.is_zero()).ok_or_else(|| Error::NotPositive {
        flag: "compact-hash-check-time",
        value: value::format_nanoseconds(nanoseconds),
    })
}

fn read_max_learners(r: &FlagReader) -> Result<usize, Error> {
    let learners = r.int("max-learners")?;
    if learners < 1 {
        return Err(Error::NotPositive { flag: "max-learners", value: learners.to_string() });
    }
    Ok(usize::try_from(learners).unwrap_or(usize::MAX))
}

fn read_max_request_bytes(r: &mut FlagReader) -> Result<usize, Error> {
    let bytes = r.uint("max-request-bytes")?;
    if bytes > RECOMMENDED_REQUEST_BYTES {
        r.notices.push(Notice::LargeRequests { bytes, recommended: RECOMMENDED_REQUEST_BYTES });
    }
    Ok(usize::try_from(bytes).unwrap_or(usize::MAX))
}

/// Returns the number of rows that compaction removes at a time. 0 means the default.
fn read_compaction_batch_limit(r: &FlagReader) -> Result<usize, Error> {
    let rows = r.int("compaction-batch-limit")?;
    match usize::try_from(rows) {
        Ok(0) => Ok(1000),
        Ok(rows) => Ok(rows),
        Err(_) => Err(Error::Negative { flag: "compaction-batch-limit", value: rows.to_string() }),
    }
}

fn quota(r: &mut FlagReader) -> Result<Option<u64>, Error> {
    let bytes = r.int("quota-backend-bytes")?;
    Ok(match u64::try_from(bytes) {
        Err(_) => {
            r.notices.push(Notice::QuotaDisabled { bytes });
            None
        }
        Ok(0) => Some(DEFAULT_QUOTA_BYTES),
        Ok(bytes) => {
            if bytes > RECOMMENDED_QUOTA_BYTES {
                r.notices.push(Notice::LargeQuota { bytes, recommended: RECOMMENDED_QUOTA_BYTES });
            }
            Some(bytes)
        }
    })
}

fn gates(r: &mut FlagReader) -> Result<FeatureGates, Error> {
    let text = r.text("feature-gates")?;
    let mut gates = FeatureGates::parse(&text)?;
    for (gate, on) in &r.given.gates {
        let named = text.split(',').any(|item| item.split('=').next().map(str::trim) == Some(gate.name()));
        if !named {
            gates.set(*gate, *on);
        }
    }
    if gates.enabled(Gate::LeaseCheckpointPersist) && !gates.enabled(Gate::LeaseCheckpoint) {
        return Err(Error::CheckpointPersist);
    }
    for gate in Gate::ALL.into_iter().filter(|gate| gates.enabled(*gate) != gate.default()) {
        if let Some(reason) = gate.no_effect_reason() {
            r.notices.push(Notice::NoEffect { flag: format!("feature-gates={}", gate.name()), reason });
        }
    }
    Ok(gates)
}

/// Replaces a default advertised address by the machine's own address if this member listens on all interfaces, because
/// other machines can't reach `localhost`. Also replaces the default initial cluster by `<name>=<url>` if the member's
/// name isn't `default`.
fn default_addresses(config: &mut Config, default_host: &dyn Fn() -> Option<IpAddr>, notices: &mut Vec<Notice>) {
    let wildcard_port = |listen: &[Url], advertise: &[Url], default: &str| match (listen, advertise) {
        ([first, ..], [only]) if first.host() == "0.0.0.0" && only.as_str() == default => Some(first.port()),
        _ => None,
    };
    let peer = wildcard_port(&config.listen_peer_urls, &config.advertise_peer_urls, "http://localhost:2380");
    let client = wildcard_port(&config.listen_client_urls, &config.advertise_client_urls, "http://localhost:2379");
    if (peer.is_some() || client.is_some())
        && let Some(host) = default_host()
    {
        if let (Some(port), Some(url)) = (peer, config.advertise_peer_urls.first_mut()) {
            *url = url.with_host(host, port);
        }
        if let (Some(port), Some(url)) = (client, config.advertise_client_urls.first_mut()) {
            *url = url.with_host(host, port);
        }
        notices.push(Notice::DefaultHost { host: host.to_string() });
    }
    if config.name != "default" && config.initial_cluster == DEFAULT_INITIAL_CLUSTER {
        let members = config.advertise_peer_urls.iter().map(|url| format!("{}={url}", config.name));
        config.initial_cluster = members.collect::<Vec<_>>().join(",");
    }
}

/// Tests of defaults, bounds, and rules that combine several flags.
#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crate::command::tests::{error_line, read, serve};
    use crate::*;

    fn config(args: &[&str]) -> Config {
        serve(read(args, &[], &[])).0
    }

    fn notices(args: &[&str]) -> Vec<Notice> {
        serve(read(args, &[], &[])).1
    }

    #[test]
    fn defaults_match_etcd() {
        let config = config(&[]);
        assert_eq!(config.name, "default");
        assert_eq!(config.data_dir.to_str(), Some("default.etcd"));
        assert_eq!(config.snapshot_count, 10_000);
        assert_eq!(config.snapshot_catchup_entries, 5_000);
        assert_eq!(config.heartbeat_interval, Duration::from_millis(100));
        assert_eq!(config.election_timeout, Duration::from_secs(1));
        assert_eq!(config.request_timeout(), Duration::from_secs(7));
        assert_eq!(config.quota_backend_bytes, Some(2 << 30));
        assert_eq!(config.max_txn_ops, 128);
        assert_eq!(config.max_request_bytes, 1_572_864);
        assert_eq!(config.max_concurrent_streams, u32::MAX);
        assert_eq!(config.grpc_keepalive_interval, Some(Duration::from_secs(7200)));
        assert_eq!(config.grpc_keepalive_timeout, Some(Duration::from_secs(20)));
        assert_eq!(url::join(&config.listen_client_urls), "http://localhost:2379");
        assert_eq!(url::join(&config.listen_peer_urls), "http://localhost:2380");
        assert_eq!(config.initial_cluster, "default=http://localhost:2380");
        assert_eq!(config.initial_cluster_token, "etcd-cluster");
        assert_eq!(config.initial_cluster_state, InitialClusterState::New);
        assert_eq!(config.compaction_batch_limit, 1000);
        assert_eq!(config.compaction_sleep_interval, Duration::from_millis(10));
        assert_eq!(config.watch_progress_notify_interval, Duration::from_secs(600));
        assert_eq!(config.corrupt_check_time, None);
        assert_eq!(config.max_learners, 1);
        assert_eq!(config.warning_apply_duration, Duration::from_millis(100));
        assert_eq!(config.warning_unary_request_duration, Duration::from_millis(300));
        assert_eq!(config.log, Log::default());
        assert!(config.pre_vote && config.strict_reconfig_check && config.enable_grpc_gateway);
        assert!(!config.extensive_metrics && !config.unsafe_no_fsync && !config.force_new_cluster);
        assert_eq!((config.cors, config.host_whitelist), (vec!["*".to_owned()], vec!["*".to_owned()]));
    }

    #[test]
    fn invalid_flag_values_and_combinations_are_rejected() {
        for (args, message) in [
            (
                ["--election-timeout=100"].as_slice(),
                "--election-timeout[100ms] should be at least as 5 times as --heartbeat-interval[100ms]",
            ),
            (
                &["--election-timeout=50001"],
                "--election-timeout[50001ms] is too long, and should be set less than 50000ms",
            ),
            (&["--heartbeat-interval=0"], "--heartbeat-interval must be >0 (set to 0ms)"),
            (&["--compact-hash-check-time=0s"], "--compact-hash-check-time must be >0 (set to 0s)"),
            (&["--max-learners=0"], "--max-learners must be >0 (set to 0)"),
            (&["--corrupt-check-time=-1s"], "--corrupt-check-time must not be negative (set to -1s)"),
            (&["--compaction-batch-limit=-1"], "--compaction-batch-limit must not be negative (set to -1)"),
            (&["--metrics=all"], r#"--metrics "all" is not supported: use "basic" or "extensive""#),
            (
                &["--log-level=loud"],
                r#"unknown log level "loud" for --log-level: use debug, info, warn, error, panic or fatal"#,
            ),
            (&["--log-format=xml"], r#"unknown log format "xml" for --log-format: use json or console"#),
            (&["--logger=capnslog"], "--logger=capnslog is removed in v3.5"),
            (&["--log-outputs=default,a.log"], r#"multi logoutput for "default" is not supported yet"#),
            (
                &["--enable-log-rotation"],
                "--log-outputs requires a single file path when --log-rotate-config-json is defined",
            ),
            (
                &["--feature-gates=LeaseCheckpointPersist=true"],
                "enabling feature gate LeaseCheckpointPersist requires enabling feature gate LeaseCheckpoint",
            ),
            (
                &["--tls-min-version=TLS1.1"],
                r#"unexpected TLS version "TLS1.1" for --tls-min-version: use TLS1.2 or TLS1.3"#,
            ),
            (
                &["--tls-min-version=TLS1.3", "--tls-max-version=TLS1.2"],
                "min version (TLS1.3) is greater than max version (TLS1.2)",
            ),
            (
                &["--tls-min-version=TLS1.3", "--cipher-suites=TLS_RSA_WITH_AES_128_CBC_SHA"],
                "cipher suites cannot be configured when only TLS1.3 is enabled",
            ),
            (
                &["--discovery-fallback=proxy"],
                r#"v2 proxy is deprecated, and --discovery-fallback can't be configured as "proxy""#,
            ),
            (
                &["--discovery=http://a/t", "--discovery-srv=example.com"],
                r#"multiple discovery or bootstrap flags are set. Choose one of "initial-cluster", "discovery", "discovery-endpoints" or "discovery-srv""#,
            ),
            (
                &["--discovery=ftp://a/t"],
                "--discovery=ftp://a/t can't be used: use a URL that begins with http:// or https://",
            ),
            (
                &["--discovery=http://a/"],
                "--discovery=http://a can't be used: it has no token; use the whole URL from the discovery service",
            ),
            (
                &["--discovery=http://a/t", "--discovery-proxy=a:1"],
                "--discovery-proxy=a:1 can't be used: use a URL of the form http://HOST:PORT",
            ),
            (
                &["--discovery-proxy=http://a:1"],
                "--discovery-proxy needs --discovery: set --discovery to the URL of the discovery service",
            ),
            (&["--discovery-token=t"], "both --discovery-token and --discovery-endpoints must be set"),
        ] {
            assert_eq!(error_line(read(args, &[], &[])), message);
        }
    }

    #[test]
    fn listen_and_advertise_urls_are_validated_like_etcd() {
        for (args, message) in [
            (
                ["--listen-client-urls=http://127.0.0.1:1"].as_slice(),
                "--advertise-client-urls is required when --listen-client-urls is set explicitly",
            ),
            (
                &["--listen-client-urls=http://a.b:1", "--advertise-client-urls=http://a:1"],
                "expected IP in URL for binding (http://a.b:1)",
            ),
            (&["--listen-metrics-urls=http://a.b:1"], "expected IP in URL for binding (http://a.b:1)"),
            (
                &["--listen-client-http-urls=http://localhost:2379"],
                "http://localhost:2379 is in both --listen-client-urls and --listen-client-http-urls; remove it from \
                 one of them",
            ),
            (
                &["--initial-advertise-peer-urls=http://:2380"],
                r#"--initial-advertise-peer-urls "http://:2380" must be "host:port" (unexpected empty host (http://:2380))"#,
            ),
        ] {
            assert_eq!(error_line(read(args, &[], &[])), message);
        }
        let args = ["--listen-client-urls=http://127.0.0.1:1", "--advertise-client-urls=http://example.com:1"];
        assert_eq!(url::join(&config(&args).advertise_client_urls), "http://example.com:1");
        assert!(notices(&[]).contains(&Notice::SharedPort));
        assert!(!notices(&["--listen-client-http-urls=http://localhost:1"]).contains(&Notice::SharedPort));
    }

    #[test]
    fn empty_flag_value_counts_as_unset() {
        let flags = [
            "name",
            "initial-cluster",
            "initial-cluster-token",
            "auth-token",
            "metrics",
            "log-level",
            "log-format",
            "logger",
            "listen-peer-urls",
        ];
        let flags: Vec<String> = flags.iter().map(|flag| format!("--{flag}=")).collect();
        assert_eq!(config(&flags.iter().map(String::as_str).collect::<Vec<_>>()), config(&[]));
    }

    #[test]
    fn deprecated_flag_warns_even_at_default_value() {
        let is_reported = |notice: &Notice| matches!(notice, Notice::NoEffect { flag, .. } if flag == "v2-deprecation");
        assert!(notices(&["--v2-deprecation=write-only"]).iter().any(is_reported));
    }

    #[test]
    fn list_items_are_trimmed() {
        let config = config(&[
            "--cipher-suites= a, b",
            "--cors=http://a:1, http://b:2",
            "--host-whitelist=a ,b",
            "--client-cert-allowed-cn=a, b",
            "--log-outputs=stdout, stderr",
            "--listen-metrics-urls=http://localhost:1, http://localhost:2",
            "--auth-token=jwt, sign-method = RS256, priv-key=a b",
        ]);
        assert_eq!([config.cipher_suites, config.host_whitelist, config.client_tls.allowed_cns], [["a", "b"]; 3]);
        assert_eq!(config.cors, ["http://a:1", "http://b:2"]);
        assert_eq!(config.log.outputs, [LogOutput::Stdout, LogOutput::Stderr]);
        assert_eq!(url::join(&config.listen_metrics_urls), "http://localhost:1,http://localhost:2");
        let pair = |key: &str, value: &str| (key.to_owned(), value.to_owned());
        assert_eq!(config.auth_token, AuthToken::Jwt(vec![pair("sign-method", "RS256"), pair("priv-key", "a b")]));
    }

    #[test]
    fn default_initial_cluster_is_derived_from_name() {
        for (args, list) in [
            (["--name=a"].as_slice(), "a=http://localhost:2380"),
            (&["--name=a", "--initial-advertise-peer-urls=http://b:1,http://c:2"], "a=http://b:1,a=http://c:2"),
            (&["--name=a", "--initial-cluster=a=http://x:1"], "a=http://x:1"),
            (&["--initial-advertise-peer-urls=http://b:1"], "default=http://localhost:2380"),
        ] {
            assert_eq!(config(args).initial_cluster, list);
        }
    }

    #[test]
    fn wildcard_listener_advertises_default_host() {
        let args = ["--name=a", "--listen-peer-urls=http://0.0.0.0:7001"];
        let (config, notices) = serve(read(&args, &[], &[]));
        assert_eq!(url::join(&config.advertise_peer_urls), "http://10.1.2.3:7001");
        assert_eq!(url::join(&config.advertise_client_urls), "http://localhost:2379");
        assert_eq!(config.initial_cluster, "a=http://10.1.2.3:7001");
        assert!(notices.contains(&Notice::DefaultHost { host: "10.1.2.3".to_owned() }));
    }

    #[test]
    fn extreme_limits_are_clamped_or_warned_about() {
        assert_eq!(config(&["--quota-backend-bytes=-1"]).quota_backend_bytes, None);
        assert_eq!(config(&["--quota-backend-bytes=0x100"]).quota_backend_bytes, Some(256));
        let large = 9_u64 << 30;
        assert!(
            notices(&[&format!("--quota-backend-bytes={large}")])
                .contains(&Notice::LargeQuota { bytes: large, recommended: 8 << 30 })
        );
        assert!(
            notices(&["--max-request-bytes=10485761"])
                .contains(&Notice::LargeRequests { bytes: 10_485_761, recommended: 10_485_760 })
        );
        let config = config(&[
            "--snapshot-count=0",
            "--watch-progress-notify-interval=1ms",
            "--raft-read-timeout=1s",
            "--grpc-keepalive-interval=0s",
            "--bcrypt-cost=99",
            "--auth-token-ttl=0",
        ]);
        assert_eq!(config.snapshot_count, 10_000);
        assert_eq!(config.watch_progress_notify_interval, Duration::from_millis(100));
        assert_eq!(config.raft_read_timeout, Duration::from_secs(5));
        assert_eq!(config.grpc_keepalive_interval, None);
        assert_eq!(config.bcrypt_cost, 10);
        assert_eq!(config.auth_token_ttl, Duration::from_secs(300));
    }

    #[test]
    fn auto_compaction_accepts_hours_durations_and_revisions() {
        let periodic = |seconds| AutoCompaction::Periodic(Duration::from_secs(seconds));
        assert_eq!(config(&[]).auto_compaction, AutoCompaction::ForSpace);
        for (mode, retention, expected) in [
            ("periodic", "0", AutoCompaction::Off),
            ("revision", "0", AutoCompaction::Off),
            ("periodic", "8", periodic(8 * 3600)),
            ("periodic", "5m", periodic(300)),
            ("periodic", "0s", AutoCompaction::Off),
            ("", "1", periodic(3600)),
            ("periodic", "", AutoCompaction::ForSpace),
            ("revision", "", AutoCompaction::ForSpace),
            ("revision", "1000", AutoCompaction::Revision(1000)),
        ] {
            let flags = [format!("--auto-compaction-mode={mode}"), format!("--auto-compaction-retention={retention}")];
            assert_eq!(config(&[&flags[0], &flags[1]]).auto_compaction, expected, "{flags:?}");
        }
        for (mode, retention, message) in [
            (
                "periodic",
                "soon",
                r#"error parsing --auto-compaction-retention "soon": use a number of hours or a duration such as 30m"#,
            ),
            (
                "revision",
                "5m",
                r#"error parsing --auto-compaction-retention "5m": use a number of revisions with --auto-compaction-mode=revision"#,
            ),
            ("yearly", "1", r#"unknown auto-compaction-mode "yearly""#),
        ] {
            let flags = [format!("--auto-compaction-mode={mode}"), format!("--auto-compaction-retention={retention}")];
            assert_eq!(error_line(read(&[&flags[0], &flags[1]], &[], &[])), message);
        }
    }

    #[test]
    fn log_flags_are_resolved() {
        let config = config(&[
            "--log-outputs=stdout,a.log,systemd/journal,stdout",
            "--log-level=WARN",
            "--log-format=console",
            "--enable-log-rotation",
            r#"--log-rotation-config-json={"maxsize": "1", "maxage": 2, "maxbackups": 3, "compress": "false", "localtime": ""}"#,
        ]);
        assert_eq!(
            config.log,
            Log {
                level: LogLevel::Warn,
                format: LogFormat::Console,
                outputs: vec![LogOutput::Stdout, LogOutput::File("a.log".into()), LogOutput::Journal],
                rotation: Some(LogRotation {
                    max_size_bytes: 1 << 20,
                    max_age: Some(Duration::from_secs(2 * 86_400)),
                    max_backups: Some(3),
                    in_local_time: false,
                    compresses: false,
                }),
            }
        );
    }

    #[test]
    fn changing_no_op_feature_gate_warns() {
        let reported = |args: &[&str]| -> Vec<String> {
            let flag = |notice| match notice {
                Notice::NoEffect { flag, .. } => flag.strip_prefix("feature-gates=").map(str::to_owned),
                _ => None,
            };
            notices(args).into_iter().filter_map(flag).collect()
        };
        assert_eq!(reported(&[]), Vec::<String>::new());
        assert_eq!(reported(&["--feature-gates=PriorityRequest=false,FastLeaseKeepAlive=true"]), Vec::<String>::new());
        assert_eq!(reported(&["--feature-gates=InitialCorruptCheck=true"]), Vec::<String>::new());
        let alpha = ["LeaseCheckpoint", "LeaseCheckpointPersist", "PriorityRequest"];
        assert_eq!(reported(&["--feature-gates=AllAlpha=true"]), alpha);
        assert_eq!(
            reported(&["--feature-gates=AllBeta=false"]),
            ["FastLeaseKeepAlive", "TxnModeWriteWithSharedBuffer"]
        );
        assert_eq!(reported(&["--experimental-enable-lease-checkpoint=true"]), ["LeaseCheckpoint"]);
    }
}
