//! Startup and shutdown log lines, with etcd's messages and fields.

use quorate_config::url::to_strings;
use quorate_config::{self as config, API_VERSION, Config};
use quorate_wal::{self as wal, Wal};
use serde_json::Value;

use super::settings::settings;

pub(super) fn start(config: &Config) {
    let has_run = Wal::exists(&config.wal_path(), &wal::Options::default()).unwrap_or_default();
    let settings = Value::Object(settings(config));
    tracing::info!(
        etcd_version = API_VERSION,
        git_sha = config::git_sha(),
        go_os = std::env::consts::OS,
        go_arch = config::go_arch(),
        max_cpu_set = quorate_machine::threads::client_threads(),
        max_cpu_available = std::thread::available_parallelism().map_or(1, usize::from),
        member_initialized = has_run,
        %settings,
        "starting an etcd server"
    );
}

/// Logs that the peer and metrics listeners are up. Clients are served later.
pub(super) fn serving_peers(config: &Config, member_id: u64) {
    for url in &config.listen_peer_urls {
        tracing::info!(address = url.address(), "serving peer traffic");
    }
    for url in &config.listen_metrics_urls {
        tracing::info!(address = url.address(), "serving metrics");
    }
    tracing::info!(
        local_member_id = format!("{member_id:x}"),
        initial_advertise_peer_urls = ?to_strings(&config.advertise_peer_urls),
        listen_peer_urls = ?to_strings(&config.listen_peer_urls),
        advertise_client_urls = ?to_strings(&config.advertise_client_urls),
        listen_client_urls = ?to_strings(&config.listen_client_urls),
        listen_metrics_urls = ?to_strings(&config.listen_metrics_urls),
        "now serving peer/client/metrics"
    );
}

pub(super) fn serving_clients(config: &Config) {
    tracing::info!("ready to serve client requests");
    let http = &config.listen_client_http_urls;
    let grpc = if http.is_empty() { "grpc+http" } else { "grpc" };
    let urls = config.listen_client_urls.iter().map(|url| (url, grpc));
    for (url, traffic) in urls.chain(http.iter().map(|url| (url, "http"))) {
        let manner = if url.is_tls() { "securely" } else { "insecurely; this is strongly discouraged!" };
        tracing::info!(traffic, address = url.address(), "serving client traffic {manner}");
    }
}

/// Logs a shutdown `message`, with the fields that etcd uses to identify the member.
pub(super) fn shutdown(config: &Config, message: &str) {
    tracing::info!(
        name = config.name,
        data_dir = %config.data_dir.display(),
        advertise_peer_urls = ?to_strings(&config.advertise_peer_urls),
        advertise_client_urls = ?to_strings(&config.advertise_client_urls),
        "{message}"
    );
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use quorate_config::{Command, Notice, Sources, Url};
    use quorate_telemetry::{capture, command_line};

    use super::super::test_config::config;
    use super::*;
    use crate::node::test_config::read;

    #[tokio::test]
    async fn startup_log_line_includes_settings() {
        let config = config(&["--data-dir=/nowhere", "--max-txn-ops=7"]);
        let lines = capture::lines(|| start(&config));
        let line: Value = serde_json::from_str(&lines[0]).unwrap();
        assert_eq!(
            [&line["msg"], &line["etcd-version"], &line["member-initialized"], &line["max-txn-ops"], &line["name"]],
            [
                &Value::from("starting an etcd server"),
                &Value::from(API_VERSION),
                &Value::from(false),
                &Value::from(7),
                &Value::from("default")
            ]
        );
    }

    #[test]
    fn client_listeners_are_logged_with_traffic_type() {
        let shared = config(&[]);
        let mut split = shared.clone();
        split.listen_client_http_urls = vec![Url::parse("https://127.0.0.1:8080").unwrap()];
        let lines = capture::lines(|| [&shared, &split].into_iter().for_each(serving_clients));
        let ready = r#"{"level":"info","msg":"ready to serve client requests"}"#;
        let insecurely = |traffic| {
            format!(
                "{{\"level\":\"info\",\"msg\":\"serving client traffic insecurely; this is strongly discouraged!\",\
                 \"traffic\":\"{traffic}\",\"address\":\"localhost:2379\"}}"
            )
        };
        let securely =
            r#"{"level":"info","msg":"serving client traffic securely","traffic":"http","address":"127.0.0.1:8080"}"#;
        assert_eq!(lines, [ready, &insecurely("grpc+http"), ready, &insecurely("grpc"), securely]);
    }

    #[test]
    fn shutdown_log_line_identifies_member() {
        let config = config(&["--name=a", "--data-dir=data"]);
        assert_eq!(
            capture::lines(|| shutdown(&config, "closed etcd server")),
            [concat!(
                r#"{"level":"info","msg":"closed etcd server","name":"a","data-dir":"data","#,
                r#""advertise-peer-urls":["http://localhost:2380"],"advertise-client-urls":["http://localhost:2379"]}"#
            )]
        );
    }

    /// Free-form string flags whose values may be logged. A new flag belongs here, unless `quorate_format::secret`
    /// redacts it.
    const LOGGABLE_FLAGS: [&str; 51] = [
        "audit-log-kinds",
        "audit-log-path",
        "audit-log-prefixes",
        "audit-log-users",
        "auth-token",
        "auto-compaction-mode",
        "auto-compaction-retention",
        "backend-bbolt-freelist-type",
        "cert-file",
        "cipher-suites",
        "client-cert-allowed-cn",
        "client-cert-allowed-hostname",
        "client-cert-file",
        "client-crl-file",
        "client-key-file",
        "data-dir",
        "discovery",
        "discovery-cacert",
        "discovery-cert",
        "discovery-endpoints",
        "discovery-key",
        "discovery-proxy",
        "discovery-srv",
        "discovery-srv-name",
        "discovery-token",
        "distributed-tracing-address",
        "distributed-tracing-instance-id",
        "distributed-tracing-service-name",
        "host-whitelist",
        "initial-cluster",
        "initial-cluster-token",
        "key-file",
        "log-format",
        "log-level",
        "log-outputs",
        "log-rotation-config-json",
        "logger",
        "metrics",
        "name",
        "peer-cert-allowed-cn",
        "peer-cert-allowed-hostname",
        "peer-cert-file",
        "peer-client-cert-file",
        "peer-client-key-file",
        "peer-crl-file",
        "peer-key-file",
        "peer-trusted-ca-file",
        "tls-max-version",
        "tls-min-version",
        "trusted-ca-file",
        "wal-dir",
    ];

    /// Base command lines, because some flags take effect only with discovery or tracing.
    const BASE_ARGS: [&[&str]; 3] = [
        &[],
        &["--discovery=http://a.test/token", "--enable-distributed-tracing"],
        &["--discovery-endpoints=http://a.test", "--discovery-token=t"],
    ];

    /// Runs the startup logging for a configuration. Returns the output that would go to stderr.
    fn log_startup(args: Vec<String>, env: Vec<(String, String)>, file: String) -> String {
        command_line::log(args.iter().map(OsString::from));
        let command = Command::read(&Sources {
            args,
            env,
            read_file: Box::new(move |_| Ok(file.clone().into_bytes())),
            default_host: Box::new(|| None),
            exists: Box::new(|_| false),
        });
        match command {
            Command::Print(output) => return output.stderr,
            Command::Refuse { notices, error } => {
                notices.iter().for_each(Notice::log);
                error.log();
            }
            Command::Serve { config, notices } => {
                notices.iter().for_each(Notice::log);
                let settings = Value::Object(settings(&config));
                tracing::info!(%settings, "starting an etcd server");
            }
        }
        String::new()
    }

    /// Returns all output from setting `flag` to `value` by command line, environment and config file.
    fn output_for(flag: &str, value: &str) -> String {
        let variable = format!("ETCD_{}", flag.to_ascii_uppercase().replace('-', "_"));
        let mut printed = String::new();
        let lines = capture::lines(|| {
            for base in BASE_ARGS {
                let with = |own: &[String]| base.iter().map(ToString::to_string).chain(own.iter().cloned()).collect();
                printed += &log_startup(with(&[format!("--{flag}={value}")]), Vec::new(), String::new());
                printed += &log_startup(with(&[format!("--{flag}"), value.to_owned()]), Vec::new(), String::new());
                printed += &log_startup(with(&[]), vec![(variable.clone(), value.to_owned())], String::new());
            }
            printed += &log_startup(vec!["--config-file=f".to_owned()], Vec::new(), format!("{flag}: {value}"));
        });
        lines.join("\n") + &printed
    }

    #[test]
    fn secrets_in_settings_are_never_logged() {
        let Command::Print(help) = read(&["--help"]) else { panic!("--help prints") };
        let flags = help.stdout.lines().filter_map(|line| Some(line.strip_prefix("  --")?.split_once(' ')?.0));
        let flags: Vec<&str> = flags.collect();
        assert!(flags.len() > 90 && LOGGABLE_FLAGS.iter().all(|shown| flags.contains(shown)), "{flags:?}");
        for flag in flags {
            let by_url = output_for(flag, "http://me:hunter2@a.test:1/token");
            assert!(!by_url.contains("hunter2"), "--{flag}: {by_url}");
            let takes_string = !matches!(read(&[&format!("--{flag}=me:hunter2")]), Command::Print(_));
            if takes_string && !LOGGABLE_FLAGS.contains(&flag) {
                let whole = output_for(flag, "me:hunter2");
                assert!(!whole.contains("hunter2"), "--{flag}: {whole}");
            }
        }
    }
}
