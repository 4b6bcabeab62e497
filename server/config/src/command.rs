//! Reads the whole configuration: first the command line, then the configuration file or the environment, then the
//! defaults and derived values.

use std::net::{IpAddr, UdpSocket};
use std::path::Path;

use quorate_format::secret;

use super::flag::help;
use super::resolved::Config;
use super::source::args::{self, EarlyExit};
use super::source::flag_values::FlagValues;
use super::source::{env, file};
use super::{Error, Notice, resolve};

/// Release of etcd whose API this server implements.
pub const API_VERSION: &str = "3.7.3";
/// Quorate's own version.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// What the process should do, given its configuration.
#[derive(Debug)]
pub enum Command {
    /// Run the server. The caller initializes logging from `config.log`, then logs the notices.
    Serve { config: Box<Config>, notices: Vec<Notice> },
    /// Print the output and exit.
    Print(Output),
    /// Log the notices and the error with the default log settings, then exit with status 1.
    Refuse { notices: Vec<Notice>, error: Error },
}

/// Exact output for stdout and stderr, and the exit status.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Output {
    pub stdout: String,
    pub stderr: String,
    pub status: u8,
}

/// Function that returns the content of the file at a path.
pub type ReadFile = dyn Fn(&str) -> std::io::Result<Vec<u8>>;

/// Inputs of the configuration. [`Sources::from_process`] takes them from the running process; tests provide their own.
pub struct Sources {
    /// Command-line arguments, excluding `argv[0]`.
    pub args: Vec<String>,
    pub env: Vec<(String, String)>,
    pub read_file: Box<ReadFile>,
    /// Returns the local address that the machine's default route uses.
    pub default_host: Box<dyn Fn() -> Option<IpAddr>>,
    /// Whether a file or directory exists.
    pub exists: Box<dyn Fn(&Path) -> bool>,
}

impl Sources {
    pub fn from_process() -> Self {
        let lossy = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
        Self {
            args: std::env::args_os().skip(1).map(lossy).collect(),
            env: std::env::vars_os().map(|(key, value)| (lossy(key), lossy(value))).collect(),
            read_file: Box::new(|path| std::fs::read(path)),
            default_host: Box::new(default_host),
            exists: Box::new(|path| path.exists()),
        }
    }
}

impl Command {
    /// Reads all sources and decides what the process does. Prints and logs nothing.
    pub fn read(sources: &Sources) -> Self {
        let (given, positional) = match args::parse(&sources.args) {
            Ok(parsed) => parsed,
            Err(EarlyExit::Help) => {
                let stdout = format!("Quorate {VERSION}, compatible with etcd {API_VERSION}\n{}", help::flags());
                return Self::Print(Output { stdout, stderr: help::USAGE.to_owned(), status: 0 });
            }
            Err(EarlyExit::Usage(message)) => {
                let stderr = format!("{}\n{}", secret::urls(&message), help::USAGE);
                return Self::Print(Output { stderr, status: 2, ..Output::default() });
            }
        };
        let mut notices = Vec::new();
        if let Some(argument) = positional {
            return Self::Refuse { notices, error: Error::Positional(argument) };
        }
        if given.get("version") == Some(&super::flag::value::Value::Bool(true)) {
            return Self::Print(Output { stdout: help::version(), ..Output::default() });
        }
        match serve(sources, given, &mut notices) {
            Ok(config) => Self::Serve { config: Box::new(config), notices },
            Err(error) => Self::Refuse { notices, error },
        }
    }
}

fn serve(sources: &Sources, mut given: FlagValues, notices: &mut Vec<Notice>) -> Result<Config, Error> {
    let path = match given.get("config-file") {
        Some(super::flag::value::Value::Text(path)) if !path.is_empty() => Some(path.clone()),
        _ => {
            let variable = sources.env.iter().find(|(key, value)| key == "ETCD_CONFIG_FILE" && !value.is_empty());
            variable.map(|(_, value)| value.clone())
        }
    };
    let Some(path) = path else {
        env::merge(&mut given, &sources.env, notices)?;
        return finish(sources, &mut given, notices);
    };
    let content = (sources.read_file)(&path).map_err(|source| Error::FileRead { path: path.clone(), source })?;
    given = file::read(&path, &content, notices)?;
    notices.push(Notice::FileLoaded { path: path.clone() });
    finish(sources, &mut given, notices).map_err(|error| match error.flag().and_then(|flag| given.lines.get(flag)) {
        Some(line) => error.in_file(&path, *line),
        None => error,
    })
}

fn finish(sources: &Sources, given: &mut FlagValues, notices: &mut Vec<Notice>) -> Result<Config, Error> {
    given.normalize(notices)?;
    resolve::resolve(given, sources, notices)
}

/// Returns the local address that the machine's default route uses. Connecting a UDP socket makes the kernel choose
/// that address, and sends nothing.
fn default_host() -> Option<IpAddr> {
    let socket = UdpSocket::bind(("0.0.0.0", 0)).ok()?;
    // An address reserved for documentation (RFC 5737). It belongs to no host, so the default route applies.
    socket.connect(("192.0.2.1", 9)).ok()?;
    let host = socket.local_addr().ok()?.ip();
    (!host.is_unspecified() && !host.is_loopback()).then_some(host)
}

/// Each test passes a command line, environment variables and files, and checks the resulting `Command`.
#[cfg(test)]
pub(crate) mod tests {
    use crate::flag::table;
    use crate::*;

    /// Reads the configuration as the process would, with these arguments, variables and files.
    pub(crate) fn read(args: &[&str], env: &[(&str, &str)], files: &[(&str, &str)]) -> Command {
        let pair = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
        let files: Vec<(String, String)> = files.iter().map(pair).collect();
        Command::read(&Sources {
            args: args.iter().map(|arg| (*arg).to_owned()).collect(),
            env: env.iter().map(pair).collect(),
            read_file: Box::new(move |path| {
                let found = files.iter().find(|(name, _)| name == path).map(|(_, text)| text.clone().into_bytes());
                found.ok_or_else(|| std::io::Error::from(std::io::ErrorKind::NotFound))
            }),
            default_host: Box::new(|| Some(std::net::IpAddr::from([10, 1, 2, 3]))),
            exists: Box::new(|_| false),
        })
    }

    pub(crate) fn serve(command: Command) -> (Config, Vec<Notice>) {
        match command {
            Command::Serve { config, notices } => (*config, notices),
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn error_line(command: Command) -> String {
        match command {
            Command::Refuse { error, .. } => error.line(),
            other => panic!("{other:?}"),
        }
    }

    fn printed(command: Command) -> Output {
        match command {
            Command::Print(output) => output,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn version_prints_etcd_lines_and_quorate_version() {
        let output = printed(read(&["--version"], &[], &[]));
        let keys: Vec<&str> = output.stdout.lines().map(|line| line.split_once(": ").unwrap().0).collect();
        assert_eq!(keys, ["etcd Version", "Git SHA", "Go Version", "Go OS/Arch", "Quorate Version"]);
        assert!(output.stdout.starts_with("etcd Version: 3.7.3\n"));
        assert_eq!((output.status, output.stderr.as_str()), (0, ""));
    }

    #[test]
    fn help_prints_usage_to_stderr_and_all_flags_to_stdout() {
        let output = printed(read(&["--help"], &[], &[]));
        assert_eq!(output.status, 0);
        assert!(output.stdout.starts_with(&format!("Quorate {VERSION}, ")));
        assert!(output.stderr.starts_with("Usage:\n\n  etcd [flags]\n"));
        for flag in table::FLAGS.iter().filter(|flag| !matches!(flag.group, table::Group::Legacy | table::Group::Meta))
        {
            assert!(output.stdout.contains(&format!("\n  --{} '", flag.name)), "{}", flag.name);
        }
        for line in [
            "  --heartbeat-interval '100'",
            "  --data-dir '${name}.etcd'",
            "  --grpc-keepalive-interval '2h'",
            "    InitialCorruptCheck=true|false (ALPHA - default=false)",
        ] {
            assert!(output.stdout.lines().any(|found| found == line), "{line}");
        }
    }

    #[test]
    fn unknown_flag_prints_usage_and_exits_with_status_2() {
        let output = printed(read(&["--foo"], &[], &[]));
        assert_eq!((output.status, output.stdout.as_str()), (2, ""));
        assert!(output.stderr.starts_with("flag provided but not defined: -foo\nUsage:\n"));
    }

    #[test]
    fn positional_argument_is_rejected() {
        assert_eq!(error_line(read(&["--name", "a", "b"], &[], &[])), r#""b" is not a valid flag"#);
    }

    #[test]
    fn env_vars_set_flags_missing_from_command_line() {
        let (config, notices) = serve(read(
            &["--name", "a"],
            &[
                ("ETCD_HEARTBEAT_INTERVAL", "200"),
                ("ETCD_QUOTA_BACKEND_BYTES", ""),
                ("ETCD_SERVICE_HOST", "10.0.0.1"),
                ("ETCD_VERSION", "v3.7.3"),
                ("ETCDCTL_API", "3"),
            ],
            &[],
        ));
        assert_eq!(config.heartbeat_interval.as_millis(), 200);
        let expected = [
            Notice::EnvUsed { name: "ETCD_HEARTBEAT_INTERVAL".to_owned(), value: "200".to_owned() },
            Notice::EnvUnknown { text: "ETCD_QUOTA_BACKEND_BYTES=".to_owned() },
            Notice::EnvUnknown { text: "ETCD_SERVICE_HOST=10.0.0.1".to_owned() },
            Notice::EnvVersionDropped { value: "v3.7.3".to_owned() },
        ];
        assert_eq!(notices[..4], expected);
    }

    #[test]
    fn setting_both_flag_and_env_var_is_rejected() {
        for value in ["b", ""] {
            let command = read(&["--name", "a"], &[("ETCD_NAME", value)], &[]);
            assert!(matches!(
                command,
                Command::Refuse { error: Error::EnvConflict { variable }, .. } if variable == "ETCD_NAME"
            ));
        }
    }

    #[test]
    fn invalid_env_var_error_names_variable() {
        assert_eq!(
            error_line(read(&[], &[("ETCD_HEARTBEAT_INTERVAL", "x")], &[])),
            r#"invalid value "x" for ETCD_HEARTBEAT_INTERVAL: parse error"#
        );
    }

    #[test]
    fn config_file_overrides_all_flags_and_env_vars() {
        let file = "
name: filed
data-dir: /var/lib/etcd
heartbeat-interval: 200
election-timeout: 2000
listen-client-urls: http://127.0.0.1:2379,http://127.0.0.1:12379
listen-client-http-urls:
initial-cluster-state: ''
initial-cluster:
watch-progress-notify-interval: 5000000000
log-outputs: [stdout]
max-txn-ops: 1024
socket-options: {reuse-port: true}
discovery:
discovery-fallback: proxy
feature-gates: InitialCorruptCheck=true
client-transport-security: {cert-file: , client-cert-auth: false}
";
        for (args, env) in [
            (["--name", "flagged", "--config-file", "f.yml"].as_slice(), [].as_slice()),
            (&["--name", "flagged"], &[("ETCD_CONFIG_FILE", "f.yml"), ("ETCD_NAME", "environed")]),
        ] {
            let (config, notices) = serve(read(args, env, &[("f.yml", file)]));
            assert_eq!(config.name, "filed");
            assert_eq!(config.wal_path().to_str(), Some("/var/lib/etcd/member/wal"));
            assert_eq!(config.watch_progress_notify_interval.as_secs(), 5);
            assert_eq!(config.listen_client_urls.len(), 2);
            assert_eq!(config.log.outputs, [LogOutput::Stdout]);
            assert_eq!((config.max_txn_ops, config.socket_reuse_port), (1024, true));
            assert!(config.feature_gates.enabled(Gate::InitialCorruptCheck));
            assert_eq!(config.initial_cluster, "filed=http://localhost:2380");
            assert!(notices.contains(&Notice::FileLoaded { path: "f.yml".to_owned() }));
            assert!(notices.contains(&Notice::FileKeyIgnored { key: "discovery-fallback".to_owned() }));
        }
    }

    #[test]
    fn config_file_may_be_json() {
        let file = r#"{"name": "j", "auto-compaction-retention": 1, "cors": "http://a:1,http://b:2"}"#;
        let (config, _) = serve(read(&["--config-file=f"], &[], &[("f", file)]));
        assert_eq!(config.auto_compaction, AutoCompaction::Periodic(std::time::Duration::from_secs(3600)));
        assert_eq!(config.cors, ["http://a:1", "http://b:2"]);
    }

    #[test]
    fn invalid_config_file_gives_specific_errors() {
        for (file, message) in [
            ("- a", "--config-file f must be a map of flag names to values"),
            ("name:m1", "--config-file f must be a map of flag names to values: line 1 needs a space after the colon"),
            (
                "name: a\ngrpc-keepalive-timeout: soon",
                r#"invalid value for key "grpc-keepalive-timeout" of the configuration file: "soon" can't be used: write a duration such as 10m, or a number of nanoseconds (line 2 of f)"#,
            ),
            (
                "max-txn-ops: -1",
                r#"invalid value for key "max-txn-ops" of the configuration file: "-1" can't be used: write a whole number of at least 0 (line 1 of f)"#,
            ),
            (
                "pre-vote: 2",
                r#"invalid value for key "pre-vote" of the configuration file: "2" can't be used: write true or false (line 1 of f)"#,
            ),
            (
                "peer-transport-security: x",
                r#"invalid value for key "peer-transport-security" of the configuration file: must be a map (line 1 of f)"#,
            ),
            (
                "discovery-config: {client: {endpoints: [a:1], secure: {cert: c}}}",
                "both --discovery-token and --discovery-endpoints must be set",
            ),
        ] {
            assert_eq!(error_line(read(&["--config-file=f"], &[], &[("f", file)])), message);
        }
        assert!(error_line(read(&["--config-file=none"], &[], &[])).starts_with("cannot read --config-file none: "));
    }

    #[test]
    fn config_file_accepts_yaml_1_1_syntax() {
        let file = "\u{feff}strict-reconfig-check: no\nname: first\nname: last\nsnapshot-count: 10_000\nquota-backend-bytes: 8e9\n\
                client-transport-security:\n  client-cert-auth: Off\n";
        let (config, _) = serve(read(&["--config-file=f"], &[], &[("f", file)]));
        assert_eq!(config.name, "last");
        assert!(!config.strict_reconfig_check);
        assert_eq!((config.snapshot_count, config.quota_backend_bytes), (10_000, Some(8_000_000_000)));
    }

    #[test]
    fn removed_flags_map_to_their_successors() {
        let (config, notices) = serve(read(
            &[
                "--experimental-initial-corrupt-check=true",
                "--experimental-watch-progress-notify-interval=5s",
                "--experimental-compaction-batch-limit=7",
                "--compaction-batch-limit=9",
                "--enable-v2",
                "--debug",
                "--proxy=off",
                "--vv",
                "--max-snapshots=3",
            ],
            &[],
            &[],
        ));
        assert!(config.feature_gates.enabled(Gate::InitialCorruptCheck));
        assert_eq!(config.watch_progress_notify_interval.as_secs(), 5);
        assert_eq!(config.compaction_batch_limit, 9);
        assert_eq!(config.log.level, LogLevel::Debug);
        let renamed =
            |flag: &str, successor: &str| Notice::Renamed { flag: flag.to_owned(), successor: successor.to_owned() };
        for notice in [
            renamed("experimental-initial-corrupt-check", "feature-gates=InitialCorruptCheck"),
            renamed("experimental-watch-progress-notify-interval", "watch-progress-notify-interval"),
            Notice::Ignored { flag: "vv".to_owned() },
            Notice::NoEffect { flag: "max-snapshots".to_owned(), reason: "one snapshot is kept; deprecated since 3.6" },
        ] {
            assert!(notices.contains(&notice), "{notice:?}");
        }
        assert_eq!(
            error_line(read(&["--proxy=on"], &[], &[])),
            "--proxy is not supported by this server yet (the v2 proxy); please unset it"
        );
    }

    #[test]
    fn flags_explicitly_set_to_defaults_are_accepted() {
        serve(read(&["--peer-auto-tls=false", "--cert-file=", "--auth-token=simple", "--proxy=off"], &[], &[]));
    }

    #[test]
    fn tracing_address_must_be_host_and_port() {
        for wrong in ["localhost", "http://localhost:4317"] {
            let address = format!("--distributed-tracing-address={wrong}");
            assert_eq!(
                error_line(read(&["--enable-distributed-tracing", &address], &[], &[])),
                format!("--distributed-tracing-address must be HOST:PORT, without a scheme (set to {wrong:?})")
            );
        }
        serve(read(&["--enable-distributed-tracing", "--distributed-tracing-address=[::1]:4317"], &[], &[]));
    }
}
