//! The effective settings that a member logs at startup.
//!
//! Field names match etcd's `starting an etcd server` log line. Settings that etcd doesn't log are named after their
//! flags.

use std::path::Path;
use std::time::Duration;

use quorate_config::url::to_strings;
use quorate_config::{
    AuditLog, AuthToken, AutoCompaction, Config, Discovery, Gate, InitialClusterState, Log, LogFormat, LogOutput, Tls,
    TlsVersion, Tracing,
};
use quorate_format::go_value::format_duration;
use quorate_format::secret;
use serde_json::{Map, Value, json};

use crate::memory_budget::MemoryBudget;

use super::keepalive_timeout;
use super::security::local_address;

type Settings = Vec<(&'static str, Value)>;

/// Returns all settings, with secrets redacted.
pub(super) fn settings(config: &Config) -> Map<String, Value> {
    let groups = [
        member(config),
        limits(config),
        addresses(config),
        cluster(config),
        discovery(config.discovery.as_ref()),
        history(config),
        security(config),
        log(&config.log),
        audit_log(config.audit_log.as_ref()),
        monitoring(config),
        tracing(config.tracing.as_ref()),
    ];
    let mut settings: Map<String, Value> =
        groups.into_iter().flatten().map(|(name, value)| (name.to_owned(), value)).collect();
    settings.extend(tls("", "client-", &config.client_tls));
    settings.extend(tls("peer-", "peer-", &config.peer_tls));
    for (name, value) in &mut settings {
        if let Value::String(text) = value {
            *text = secret::setting(name, text);
        }
    }
    settings
}

fn member(config: &Config) -> Settings {
    let gates = Gate::ALL.map(|gate| format!("{}={}", gate.name(), config.feature_gates.enabled(gate)));
    vec![
        ("name", config.name.as_str().into()),
        ("data-dir", path(Some(&config.data_dir))),
        ("wal-dir", path(config.wal_dir.as_deref())),
        ("wal-dir-dedicated", path(config.wal_dir.as_deref())),
        ("member-dir", path(Some(&config.member_path()))),
        ("snapshot-count", config.snapshot_count.into()),
        ("snapshot-catchup-entries", config.snapshot_catchup_entries.into()),
        ("heartbeat-interval", duration(config.heartbeat_interval)),
        ("election-timeout", duration(config.election_timeout)),
        ("pre-vote", config.pre_vote.into()),
        ("raft-read-timeout", duration(config.raft_read_timeout)),
        ("raft-write-timeout", duration(config.raft_write_timeout)),
        ("feature-gates", gates.join(",").into()),
        ("force-new-cluster", config.force_new_cluster.into()),
        ("unsafe-advertise-source-address", config.unsafe_advertise_source_address.into()),
        ("unsafe-no-fsync", config.unsafe_no_fsync.into()),
    ]
}

fn limits(config: &Config) -> Settings {
    // etcd shows a negative quota if there is no limit.
    let quota = config.quota_backend_bytes.map_or_else(|| Value::from(-1), Value::from);
    vec![
        ("quota-backend-bytes", quota),
        ("max-txn-ops", config.max_txn_ops.into()),
        ("max-request-bytes", config.max_request_bytes.into()),
        ("memory-budget-bytes", MemoryBudget::new(config).bytes().into()),
        ("max-concurrent-streams", config.max_concurrent_streams.into()),
        ("grpc-keepalive-interval", duration(config.grpc_keepalive_interval.unwrap_or_default())),
        ("grpc-keepalive-timeout", duration(keepalive_timeout(config))),
        ("warning-apply-duration", duration(config.warning_apply_duration)),
        ("warning-unary-request-duration", duration(config.warning_unary_request_duration)),
        ("watch-progress-notify-interval", duration(config.watch_progress_notify_interval)),
    ]
}

fn addresses(config: &Config) -> Settings {
    let local = local_address(config).map(|address| address.to_string()).unwrap_or_default();
    vec![
        ("initial-advertise-peer-urls", to_strings(&config.advertise_peer_urls).into()),
        ("listen-peer-urls", to_strings(&config.listen_peer_urls).into()),
        ("advertise-client-urls", to_strings(&config.advertise_client_urls).into()),
        ("listen-client-urls", to_strings(&config.listen_client_urls).into()),
        ("listen-client-http-urls", to_strings(&config.listen_client_http_urls).into()),
        ("listen-metrics-urls", to_strings(&config.listen_metrics_urls).into()),
        ("local-address", local.into()),
        ("socket-reuse-port", config.socket_reuse_port.into()),
        ("cors", config.cors.clone().into()),
        ("host-whitelist", config.host_whitelist.clone().into()),
        ("enable-grpc-gateway", config.enable_grpc_gateway.into()),
    ]
}

fn cluster(config: &Config) -> Settings {
    let state = match config.initial_cluster_state {
        InitialClusterState::New => "new",
        InitialClusterState::Existing => "existing",
    };
    vec![
        ("initial-cluster", config.initial_cluster.as_str().into()),
        ("initial-cluster-state", state.into()),
        ("initial-cluster-token", config.initial_cluster_token.as_str().into()),
        ("discovery-srv", config.discovery_srv.clone().unwrap_or_default().into()),
        ("discovery-srv-name", config.discovery_srv_name.clone().unwrap_or_default().into()),
        ("strict-reconfig-check", config.strict_reconfig_check.into()),
        ("discard-v2-keys", config.discard_v2_keys.into()),
        ("on-data-loss", format!("{:?}", config.on_data_loss).to_lowercase().into()),
        ("max-learners", config.max_learners.into()),
        ("downgrade-check-interval", duration(config.downgrade_check_time.unwrap_or_default())),
    ]
}

fn discovery(discovery: Option<&Discovery>) -> Settings {
    match discovery {
        None => vec![("discovery-token", "".into()), ("discovery-endpoints", "".into())],
        Some(Discovery::Url(url)) => vec![
            ("discovery-url", url.url.as_str().into()),
            ("discovery-proxy", url.proxy.as_deref().unwrap_or_default().into()),
            ("discovery-fallback", if url.fallback_to_proxy { "proxy" } else { "exit" }.into()),
            ("discovery-insecure-skip-tls-verify", url.insecure_skip_tls_verify.into()),
            ("discovery-cert", path(url.cert.as_deref())),
            ("discovery-key", path(url.key.as_deref())),
            ("discovery-cacert", path(url.cacert.as_deref())),
        ],
        Some(Discovery::Keys(keys)) => vec![
            ("discovery-token", keys.token.as_str().into()),
            ("discovery-endpoints", keys.endpoints.join(",").into()),
            ("discovery-dial-timeout", duration(keys.dial_timeout)),
            ("discovery-request-timeout", duration(keys.request_timeout)),
            ("discovery-keepalive-time", duration(keys.keepalive_time)),
            ("discovery-keepalive-timeout", duration(keys.keepalive_timeout)),
            ("discovery-insecure-transport", keys.insecure_transport.into()),
            ("discovery-insecure-skip-tls-verify", keys.insecure_skip_tls_verify.into()),
            ("discovery-cert", path(keys.cert.as_deref())),
            ("discovery-key", path(keys.key.as_deref())),
            ("discovery-cacert", path(keys.cacert.as_deref())),
            ("discovery-user", keys.user.as_str().into()),
        ],
    }
}

fn history(config: &Config) -> Settings {
    let (mode, retention) = match config.auto_compaction {
        AutoCompaction::Off => ("periodic", duration(Duration::ZERO)),
        AutoCompaction::ForSpace => ("periodic", "".into()),
        AutoCompaction::Periodic(period) => ("periodic", duration(period)),
        AutoCompaction::Revision(revisions) => ("revision", revisions.to_string().into()),
    };
    let threshold_megabytes = config.bootstrap_defrag_threshold_megabytes.unwrap_or_default();
    vec![
        ("auto-compaction-mode", mode.into()),
        ("auto-compaction-interval", retention.clone()),
        ("auto-compaction-retention", retention),
        ("compaction-batch-limit", config.compaction_batch_limit.into()),
        ("compaction-sleep-interval", duration(config.compaction_sleep_interval)),
        ("initial-corrupt-check", config.feature_gates.enabled(Gate::InitialCorruptCheck).into()),
        ("corrupt-check-time-interval", duration(config.corrupt_check_time.unwrap_or_default())),
        ("compact-check-time-interval", duration(config.compact_hash_check_time)),
        ("bootstrap-defrag-threshold-megabytes", threshold_megabytes.into()),
    ]
}

fn security(config: &Config) -> Settings {
    let version = |version| match version {
        TlsVersion::V1_2 => "TLS1.2",
        TlsVersion::V1_3 => "TLS1.3",
    };
    let token = match &config.auth_token {
        AuthToken::Simple => "simple".to_owned(),
        AuthToken::Jwt(options) => {
            let options = options.iter().map(|(name, value)| format!(",{name}={value}"));
            format!("jwt{}", options.collect::<String>())
        }
    };
    vec![
        ("self-signed-cert-validity", config.self_signed_cert_validity_years.into()),
        ("cipher-suites", config.cipher_suites.clone().into()),
        ("tls-min-version", version(config.tls_min_version).into()),
        ("tls-max-version", config.tls_max_version.map_or("", version).into()),
        ("auth-token", token.into()),
        ("auth-token-ttl", config.auth_token_ttl.as_secs().into()),
        ("bcrypt-cost", config.bcrypt_cost.into()),
    ]
}

/// Returns the client or peer TLS settings, keyed by flag name. For peers, both prefixes are `peer-`. For clients,
/// `prefix` is empty (`cert-file`) and `other_prefix` is `client-` (`client-crl-file`).
fn tls(prefix: &str, other_prefix: &str, tls: &Tls) -> Vec<(String, Value)> {
    let files = [
        ("cert-file", &tls.cert_file),
        ("key-file", &tls.key_file),
        ("client-cert-file", &tls.client_cert_file),
        ("client-key-file", &tls.client_key_file),
        ("trusted-ca-file", &tls.trusted_ca_file),
    ];
    let mut settings: Vec<_> =
        files.into_iter().map(|(name, file)| (format!("{prefix}{name}"), path(file.as_deref()))).collect();
    settings.extend([
        (format!("{prefix}client-cert-auth"), tls.client_cert_auth.into()),
        (format!("{prefix}auto-tls"), tls.auto.into()),
        (format!("{other_prefix}crl-file"), path(tls.crl_file.as_deref())),
        (format!("{other_prefix}cert-allowed-cn"), tls.allowed_cns.clone().into()),
        (format!("{other_prefix}cert-allowed-hostname"), tls.allowed_hostnames.clone().into()),
    ]);
    settings
}

fn log(log: &Log) -> Settings {
    let output = |output: &LogOutput| match output {
        LogOutput::Stderr => "stderr".to_owned(),
        LogOutput::Stdout => "stdout".to_owned(),
        LogOutput::Journal => "systemd/journal".to_owned(),
        LogOutput::File(path) => path.display().to_string(),
    };
    let rotation = log.rotation.map(|rotation| {
        json!({
            "maxsize": rotation.max_size_bytes >> 20,
            "maxage": rotation.max_age.unwrap_or_default().as_secs() / 86_400,
            "maxbackups": rotation.max_backups.unwrap_or_default(),
            "localtime": rotation.in_local_time,
            "compress": rotation.compresses,
        })
    });
    vec![
        ("log-level", log.level.as_str().into()),
        ("log-format", if log.format == LogFormat::Json { "json" } else { "console" }.into()),
        ("log-outputs", log.outputs.iter().map(output).collect()),
        ("enable-log-rotation", rotation.is_some().into()),
        ("log-rotation-config-json", rotation.map(|json| json.to_string()).unwrap_or_default().into()),
    ]
}

fn audit_log(log: Option<&AuditLog>) -> Settings {
    let Some(log) = log else { return vec![("audit-log-path", path(None))] };
    let rotation = log.rotation;
    let max_age = rotation.and_then(|rotation| rotation.max_age).unwrap_or_default();
    vec![
        ("audit-log-path", path(Some(&log.path))),
        ("audit-log-maxsize", rotation.map_or(0, |rotation| rotation.max_size_bytes >> 20).into()),
        ("audit-log-maxbackup", rotation.and_then(|rotation| rotation.max_backups).unwrap_or_default().into()),
        ("audit-log-maxage", (max_age.as_secs() / 86_400).into()),
        ("audit-log-kinds", log.kinds.clone().into()),
        ("audit-log-prefixes", log.prefixes.clone().into()),
        ("audit-log-users", log.users.clone().into()),
        ("audit-log-on-failure", if log.refuses_writes { "refuse" } else { "drop" }.into()),
    ]
}

fn monitoring(config: &Config) -> Settings {
    vec![
        ("metrics", if config.extensive_metrics { "extensive" } else { "basic" }.into()),
        ("enable-pprof", config.enable_pprof.into()),
        ("peer-skip-client-san-verification", config.peer_tls.skip_client_san_verification.into()),
    ]
}

fn tracing(tracing: Option<&Tracing>) -> Settings {
    let Some(tracing) = tracing else { return vec![("enable-distributed-tracing", false.into())] };
    vec![
        ("enable-distributed-tracing", true.into()),
        ("distributed-tracing-address", tracing.address.as_str().into()),
        ("distributed-tracing-service-name", tracing.service_name.as_str().into()),
        ("distributed-tracing-instance-id", tracing.instance_id.as_str().into()),
        ("distributed-tracing-sampling-rate", tracing.sampling_rate_per_million.into()),
    ]
}

/// Converts a path to a JSON string, which is empty for `None`.
fn path(path: Option<&Path>) -> Value {
    path.map(|path| path.display().to_string()).unwrap_or_default().into()
}

fn duration(duration: Duration) -> Value {
    format_duration(duration).into()
}

#[cfg(test)]
mod tests {
    use quorate_config::Command;

    use super::super::test_config::{config, read};
    use super::*;

    /// Flags that have no effect in this server, or whose value must stay secret.
    const WITHOUT_SETTING: [&str; 12] = [
        "backend-batch-interval",
        "backend-batch-limit",
        "backend-bbolt-freelist-type",
        "discovery-password",
        "grpc-keepalive-min-time",
        "initial-election-tick-advance",
        "logger",
        "max-snapshots",
        "max-wals",
        "memory-mlock",
        "socket-reuse-address",
        "v2-deprecation",
    ];

    /// Flags that etcd logs under a different name.
    const RENAMED: [(&str, &str); 4] = [
        ("compact-hash-check-time", "compact-check-time-interval"),
        ("corrupt-check-time", "corrupt-check-time-interval"),
        ("discovery", "discovery-url"),
        ("downgrade-check-time", "downgrade-check-interval"),
    ];

    fn settings_of(args: &[&str]) -> Map<String, Value> {
        settings(&config(args))
    }

    #[test]
    fn every_flag_is_logged() {
        let Command::Print(help) = read(&["--help"]) else { panic!("--help prints") };
        let flags = help.stdout.lines().filter_map(|line| line.strip_prefix("  --")?.split_once(' '));
        let mut logged = settings_of(&["--discovery=http://example.com/token", "--enable-distributed-tracing"]);
        logged.extend(settings_of(&["--discovery-endpoints=http://example.com", "--discovery-token=t"]));
        logged.extend(settings_of(&["--audit-log-path=-"]));
        let mut count = 0;
        for (flag, _) in flags.filter(|(flag, _)| !WITHOUT_SETTING.contains(flag)) {
            let name = RENAMED.iter().find(|(renamed, _)| *renamed == flag).map_or(flag, |(_, name)| name);
            assert!(logged.contains_key(name), "--{flag}");
            count += 1;
        }
        assert!(count > 90, "{count}");
    }

    #[test]
    fn logged_setting_values_match_etcd() {
        let settings = settings_of(&["--name=a", "--quota-backend-bytes=-1", "--auto-compaction-retention=1h"]);
        for (name, value) in [
            ("heartbeat-interval", json!("100ms")),
            ("election-timeout", json!("1s")),
            ("compact-check-time-interval", json!("1m0s")),
            ("auto-compaction-mode", json!("periodic")),
            ("auto-compaction-retention", json!("1h0m0s")),
            ("quota-backend-bytes", json!(-1)),
            ("listen-client-urls", json!(["http://localhost:2379"])),
            ("data-dir", json!("a.etcd")),
            ("member-dir", json!("a.etcd/member")),
            ("wal-dir", json!("")),
            ("max-request-bytes", json!(1_572_864)),
            ("cors", json!(["*"])),
            ("discovery-endpoints", json!("")),
        ] {
            assert_eq!(settings[name], value, "{name}");
        }
    }
}
