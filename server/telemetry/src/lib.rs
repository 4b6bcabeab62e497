//! The server's log, [`metrics`], [`traces`] and [profiles](profile). This crate is internal to Quorate's binaries.
//!
//! The log has etcd's format, so that collectors for etcd can read it. Write lines with `tracing`'s macros, whose
//! fields appear as follows:
//! - `message` becomes `msg`. Underscores in field names become dashes. Quoted names may contain dashes:
//!   `"member-id" = id`.
//! - Numbers and booleans keep their type, and a `&str` is always a string.
//! - `%value` and `?value` are strings, unless they format as a JSON array or object. For example, `?urls` prints a
//!   list of strings as a JSON array.
//! - Each entry of a JSON object with the name `settings` becomes a field, because a line can have only 32 fields
//!   otherwise.
//! - `fatal = true` on an error changes the level to `fatal`. The caller must then exit.
//!
//! Passwords in URLs are redacted. Other secrets must not be logged: `quorate_format::secret` removes them from
//! settings.
//!
//! Rapidly repeating messages are sampled ([`sampler`]).
//!
//! Third-party crates write only warnings and errors. openraft writes only errors, unless the level is debug.

#[doc(hidden)]
#[allow(clippy::unwrap_used, clippy::panic, reason = "only tests call it, also those of other crates")]
pub mod capture;
pub mod command_line;
pub mod gzip;
mod journal;
mod line;
pub mod metrics;
pub mod profile;
mod queue;
pub mod rotation;
mod sampler;
mod sink;
pub mod throttle;
pub mod traces;
pub mod traffic;

use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use line::Line;
use queue::Queue;
use quorate_config::{Log, LogFormat, LogLevel};
use sampler::Sampler;
use sink::Sink;
use tracing::level_filters::LevelFilter;
use tracing::subscriber::Interest;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};

/// Prefix of the crates whose lines follow the configured level.
const OWN_TARGETS: &str = "quorate";

/// openraft's target prefix. Its warnings are hidden, because it repeats one at every heartbeat to an unreachable
/// member, which Quorate logs once.
const OPENRAFT_TARGET: &str = "openraft";

/// Modules where openraft logs an error for every call made after it has stopped, even during a graceful shutdown. The
/// callers get these errors too.
const OPENRAFT_API_TARGETS: [&str; 2] = ["openraft::raft", "openraft::raft::raft_inner"];

/// How long a hung disk can delay the exit, per file.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// The queues of the global logger.
static QUEUES: OnceLock<Arc<[Queue<Line>]>> = OnceLock::new();

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot open {path} of --log-outputs")]
    Open { path: String, source: std::io::Error },
    #[error("can't find journal ({} of --log-outputs=systemd/journal)", journal::SOCKET)]
    Journal(#[source] std::io::Error),
    #[error("logging is already initialized")]
    AlreadyInitialized,
}

/// Handle to read and change the log level of the running process.
#[derive(Debug, Clone, Default)]
pub struct Handle {
    level: Arc<AtomicU8>,
}

/// Installs the global logger. Fails if an output can't be opened, or if a logger is already installed.
pub fn init(log: &Log) -> Result<Handle, Error> {
    let mut layer = EtcdLayer::new(log)?;
    layer.queue_files();
    QUEUES.get_or_init(|| layer.queues.clone());
    let handle = Handle { level: Arc::clone(&layer.level) };
    tracing::subscriber::set_global_default(tracing_subscriber::registry().with(layer))
        .map_err(|_| Error::AlreadyInitialized)?;
    Ok(handle)
}

/// Waits for the lines that a slow disk has delayed. Call it before the process exits.
pub fn flush() {
    if let Some(queues) = QUEUES.get() {
        queues.iter().for_each(|queue| queue.flush(FLUSH_TIMEOUT));
    }
}

/// Writes panics to the log. By default, Rust prints them to standard error, in a format that log collectors can't
/// parse.
pub fn log_panics() {
    std::panic::set_hook(Box::new(|panic| {
        let location = panic.location().map(ToString::to_string).unwrap_or_default();
        let reason = panic.payload_as_str().unwrap_or("panic");
        tracing::error!(fatal = true, place = location, reason, "panicked");
    }));
}

impl Handle {
    pub fn level(&self) -> LogLevel {
        decode(self.level.load(Ordering::Relaxed))
    }

    pub fn set_level(&self, level: LogLevel) {
        self.level.store(encode(level), Ordering::Relaxed);
        tracing::callsite::rebuild_interest_cache();
    }
}

struct EtcdLayer {
    level: Arc<AtomicU8>,
    format: LogFormat,
    sampler: Sampler,
    sinks: Vec<Arc<Sink>>,
    queues: Arc<[Queue<Line>]>,
}

impl EtcdLayer {
    fn new(log: &Log) -> Result<Self, Error> {
        let sinks = log
            .outputs
            .iter()
            .map(|output| Sink::open(output, log.rotation).map(Arc::new))
            .collect::<Result<_, _>>()?;
        let level = Arc::new(AtomicU8::new(encode(log.level)));
        Ok(Self { level, format: log.format, sampler: Sampler::default(), sinks, queues: Arc::default() })
    }

    /// Gives each file its own queue, so that a hung one doesn't stop the other outputs.
    fn queue_files(&mut self) {
        let report = |lines: u64| tracing::warn!(lines, "dropped log lines while a log file was blocked");
        let mut queues = Vec::new();
        for sink in std::mem::take(&mut self.sinks) {
            let file = sink.clone();
            // If the thread can't start, the callers write their lines.
            if sink.is_file()
                && let Ok(queue) = Queue::start(move |line| file.write(&line), report)
            {
                queues.push(queue);
            } else {
                self.sinks.push(sink);
            }
        }
        self.queues = queues.into();
    }

    fn is_enabled(&self, metadata: &Metadata<'_>) -> bool {
        let own = metadata.target().starts_with(OWN_TARGETS);
        let threshold = match self.level.load(Ordering::Relaxed) {
            0 if own => Level::DEBUG,
            1 if own => Level::INFO,
            1..=3 if OPENRAFT_API_TARGETS.contains(&metadata.target()) => return false,
            1..=2 if metadata.target().starts_with(OPENRAFT_TARGET) => Level::ERROR,
            0..=2 => Level::WARN,
            3 => Level::ERROR,
            // `Panic` and `Fatal`: only fatal errors.
            _ => return *metadata.level() == Level::ERROR && metadata.fields().field("fatal").is_some(),
        };
        *metadata.level() <= threshold
    }
}

fn encode(level: LogLevel) -> u8 {
    match level {
        LogLevel::Debug => 0,
        LogLevel::Info => 1,
        LogLevel::Warn => 2,
        LogLevel::Error => 3,
        LogLevel::Panic => 4,
        LogLevel::Fatal => 5,
    }
}

fn decode(level: u8) -> LogLevel {
    match level {
        0 => LogLevel::Debug,
        1 => LogLevel::Info,
        2 => LogLevel::Warn,
        3 => LogLevel::Error,
        4 => LogLevel::Panic,
        _ => LogLevel::Fatal,
    }
}

impl<S: Subscriber> Layer<S> for EtcdLayer {
    /// Called once for each call site. `tracing` keeps the result until the level changes.
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        if metadata.is_event() && self.is_enabled(metadata) { Interest::always() } else { Interest::never() }
    }

    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, S>) -> bool {
        metadata.is_event() && self.is_enabled(metadata)
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(match self.level.load(Ordering::Relaxed) {
            0 => LevelFilter::DEBUG,
            1 => LevelFilter::INFO,
            2 => LevelFilter::WARN,
            _ => LevelFilter::ERROR,
        })
    }

    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        if !self.sampler.admits(event.metadata().callsite()) {
            return;
        }
        let line = line::render(event, self.format, jiff::Timestamp::now());
        self.sinks.iter().for_each(|sink| sink.write(&line));
        self.queues.iter().for_each(|queue| queue.push(line.clone()));
    }
}

#[cfg(test)]
mod tests {

    use quorate_config::Notice;
    use quorate_format::position::Position;
    use quorate_proto::authpb::{Permission, UserAddOptions, permission};
    use quorate_proto::membershippb::ClusterVersionSetRequest;
    use quorate_proto::served::etcdserverpb as pb;
    use quorate_store::apply::{Entry, Payload};
    use quorate_store::auth::AuthError::UserNotFound;
    use quorate_store::backend::MemoryBackend;
    use quorate_store::{self as store, Store};
    use serde_json::{Value, json};

    use super::capture::Capture;
    use super::*;

    fn lines_of(level: LogLevel, format: LogFormat, action: impl FnOnce(&Handle)) -> Vec<String> {
        let capture = Capture::new(level, format);
        action(&capture.handle);
        capture.lines()
    }

    #[test]
    fn json_log_lines_match_etcd_format() {
        let lines = lines_of(LogLevel::Info, LogFormat::Json, |_| {
            let urls = vec!["http://a:1".to_owned(), "http://b:2".to_owned()];
            tracing::info!(target: "quorate_server::x", count = 3, "peer-urls" = ?urls, ok = true, "added \"member\"");
            tracing::error!(target: "quorate_server::x", fatal = true, error = %"[broken", text = "[1]", "failed");
            tracing::warn!(target: "quorate_server::x", took = ?std::time::Duration::from_millis(15), share = 0.5, "slow");
        });
        assert_eq!(
            lines,
            [
                r#"{"level":"info","msg":"added \"member\"","count":3,"peer-urls":["http://a:1","http://b:2"],"ok":true}"#,
                r#"{"level":"fatal","msg":"failed","error":"[broken","text":"[1]"}"#,
                r#"{"level":"warn","msg":"slow","took":"15ms","share":0.5}"#,
            ]
        );
    }

    #[test]
    fn rapidly_repeated_message_is_sampled() {
        let lines = capture::lines(|| (0..1000).for_each(|n| tracing::warn!(target: "quorate_server::x", n, "again")));
        assert!(lines.len() >= 100 && lines.len() < 1000, "{}", lines.len());
    }

    #[test]
    fn openraft_shutdown_noise_is_hidden_but_failures_are_logged() {
        let lines = lines_of(LogLevel::Info, LogFormat::Json, |_| {
            tracing::error!(target: "openraft::raft::raft_inner", "raft stopped");
            tracing::error!(target: "openraft::core::raft_core", "the disk failed");
        });
        assert_eq!(lines, [r#"{"level":"error","msg":"the disk failed"}"#]);
    }

    #[test]
    fn settings_object_is_flattened_into_log_fields() {
        let settings = serde_json::json!({ "cors": ["*"], "pre-vote": true, "wal-dir": "/wal" });
        let lines = capture::lines(|| tracing::info!(target: "quorate_server::x", %settings, n = 1, "starting"));
        assert_eq!(lines, [r#"{"level":"info","msg":"starting","cors":["*"],"pre-vote":true,"wal-dir":"/wal","n":1}"#]);
    }

    #[test]
    fn console_format_is_tab_separated_with_trailing_fields() {
        let lines = lines_of(LogLevel::Info, LogFormat::Console, |_| {
            tracing::info!(target: "quorate_server::x", args = ?["a", "b"], n = 1, "Running: ");
            tracing::info!(target: "quorate_server::x", "ready");
        });
        let columns: Vec<Vec<&str>> = lines.iter().map(|line| line.split('\t').collect()).collect();
        assert!(columns[0][0].ends_with('Z') && columns[0][2].starts_with("telemetry/lib.rs:"));
        assert_eq!(
            (columns[0][1], &columns[0][3..]),
            ("info", ["Running: ", r#"{"args": ["a", "b"], "n": 1}"#].as_slice())
        );
        assert_eq!(columns[1][3..], ["ready"]);
    }

    #[test]
    fn log_level_changes_at_runtime_and_hides_dependency_info() {
        let lines = lines_of(LogLevel::Warn, LogFormat::Json, |handle| {
            let burst = || {
                tracing::debug!(target: "quorate_server::x", "own debug");
                tracing::info!(target: "quorate_server::x", "own info");
                tracing::info!(target: "h2", "other info");
                tracing::error!(target: "quorate_server::x", "own error");
                tracing::error!(target: "quorate_server::x", fatal = true, "own fatal");
            };
            for level in [LogLevel::Warn, LogLevel::Debug, LogLevel::Fatal] {
                handle.set_level(level);
                burst();
            }
        });
        let messages: Vec<&str> =
            lines.iter().map(|line| line.split("\"msg\":\"").nth(1).unwrap().trim_end_matches("\"}")).collect();
        assert_eq!(
            messages,
            ["own error", "own fatal", "own debug", "own info", "own error", "own fatal", "own fatal"]
        );
    }

    /// Applies requests to an empty store. Returns the lines without their levels and durations.
    fn lines_of_applied(requests: Vec<pb::InternalRaftRequest>) -> Vec<Value> {
        let (_store, mut writer) =
            Store::open_on(Arc::new(MemoryBackend::default()), store::Options::default()).unwrap();
        let entries = (1..).zip(requests).map(|(index, request)| Entry {
            position: Position::new(1, index),
            payload: Payload::Request(Box::new(request)),
        });
        let entries = entries.collect();
        let lines = capture::lines(|| drop(writer.apply(entries).unwrap()));
        let parsed = lines.iter().map(|line| {
            let mut line: Value = serde_json::from_str(line).unwrap();
            let fields = line.as_object_mut().unwrap();
            fields.remove("level");
            fields.remove("took");
            line
        });
        parsed.collect()
    }

    #[test]
    fn user_and_role_changes_are_logged() {
        let role = || "reader".to_owned();
        let name = || "ann".to_owned();
        let read = Permission { perm_type: permission::Type::Read as i32, key: "a".into(), range_end: "b".into() };
        let rest = pb::InternalRaftRequest::default;
        let lines = lines_of_applied(vec![
            pb::InternalRaftRequest {
                auth_user_add: Some(pb::AuthUserAddRequest {
                    name: name(),
                    options: Some(UserAddOptions { no_password: true }),
                    ..Default::default()
                }),
                ..rest()
            },
            pb::InternalRaftRequest { auth_role_add: Some(pb::AuthRoleAddRequest { name: role() }), ..rest() },
            pb::InternalRaftRequest {
                auth_role_grant_permission: Some(pb::AuthRoleGrantPermissionRequest { name: role(), perm: Some(read) }),
                ..rest()
            },
            pb::InternalRaftRequest {
                auth_user_grant_role: Some(pb::AuthUserGrantRoleRequest { user: name(), role: role() }),
                ..rest()
            },
            pb::InternalRaftRequest {
                auth_user_revoke_role: Some(pb::AuthUserRevokeRoleRequest { name: name(), role: role() }),
                ..rest()
            },
            pb::InternalRaftRequest { auth_user_delete: Some(pb::AuthUserDeleteRequest { name: name() }), ..rest() },
            pb::InternalRaftRequest { auth_user_delete: Some(pb::AuthUserDeleteRequest { name: name() }), ..rest() },
        ]);
        assert_eq!(
            lines,
            [
                json!({ "msg": "added a user", "user-name": "ann" }),
                json!({ "msg": "created a role", "role-name": "reader" }),
                json!({
                    "msg": "granted/updated a permission to a user",
                    "user-name": "reader",
                    "permission-name": "READ",
                    "key": "a",
                    "range-end": "b",
                }),
                json!({
                    "msg": "granted a role to a user",
                    "user-name": "ann",
                    "user-roles": ["reader"],
                    "added-role-name": "reader",
                }),
                json!({
                    "msg": "revoked a role from a user",
                    "user-name": "ann",
                    "old-user-roles": ["reader"],
                    "new-user-roles": [],
                    "revoked-role-name": "reader",
                }),
                json!({ "msg": "deleted a user", "user-name": "ann", "user-roles": [] }),
                json!({
                    "msg": "failed to apply request",
                    "request": "AuthUserDelete",
                    "response": "",
                    "error": UserNotFound.to_string(),
                }),
            ]
        );
    }

    /// Log output can be slow, so the store must not log while holding a lock.
    #[test]
    fn store_is_not_locked_while_logging_rejected_request() {
        let (store, mut writer) =
            Store::open_on(Arc::new(MemoryBackend::default()), store::Options::default()).unwrap();
        let unknown = pb::AuthUserDeleteRequest { name: "ann".to_owned() };
        let request = pb::InternalRaftRequest { auth_user_delete: Some(unknown), ..Default::default() };
        let entry = Entry { position: Position::new(1, 1), payload: Payload::Request(Box::new(request)) };
        let lines = capture::on_each_line(move || drop(store.leases()), || drop(writer.apply(vec![entry]).unwrap()));
        assert!(lines > 0);
    }

    #[test]
    fn deprecated_flag_warnings_match_etcd() {
        let renamed = |flag: &str, successor: &str| Notice::Renamed { flag: flag.into(), successor: successor.into() };
        let notices = [
            renamed("experimental-compact-hash-check-enabled", "feature-gates=CompactHashCheck"),
            renamed("experimental-corrupt-check-time", "corrupt-check-time"),
            renamed("log-output", "log-outputs"),
            Notice::NoEffect { flag: "max-snapshots".to_owned(), reason: "one is kept" },
            Notice::Ignored { flag: "proxy".to_owned() },
        ];
        let messages = [
            "--experimental-compact-hash-check-enabled is deprecated in 3.6 and will be decommissioned in 3.7. \
         Use '--feature-gates=CompactHashCheck=true' instead.",
            "--experimental-corrupt-check-time is deprecated in 3.6 and will be decommissioned in 3.7. \
         Use '--corrupt-check-time' instead.",
            "--log-output is deprecated. Use '--log-outputs' instead.",
            "--max-snapshots is deprecated in 3.6 and will be decommissioned in 3.8.",
            "flag is no longer supported - ignoring",
        ];
        let renamed = "flag has a new name; please use the successor";
        let notes = [
            renamed,
            renamed,
            renamed,
            "flag has no effect in this server",
            "flag is no longer supported, so it was ignored",
        ];
        let lines = capture::lines(|| notices.iter().for_each(Notice::log));
        assert_eq!(lines.len(), messages.len());
        for (line, (text, note)) in lines.iter().zip(messages.into_iter().zip(notes)) {
            let line: Value = serde_json::from_str(line).unwrap();
            assert_eq!((&line["msg"], &line["note"]), (&json!(text), &json!(note)));
        }
    }

    #[test]
    fn cluster_version_changes_are_logged() {
        let set = |version: &str| pb::InternalRaftRequest {
            cluster_version_set: Some(ClusterVersionSetRequest { ver: version.to_owned() }),
            ..Default::default()
        };
        assert_eq!(
            lines_of_applied(vec![set("3.6.0"), set("3.7.0")]),
            [
                json!({ "msg": "set initial cluster version", "cluster-version": "3.6" }),
                json!({ "msg": "updated cluster version", "from": "3.6", "to": "3.7" }),
            ]
        );
    }

    #[test]
    fn hung_file_does_not_stop_other_output() {
        let dir = tempfile::tempdir().unwrap();
        let open = |name| Sink::open(&quorate_config::LogOutput::File(dir.path().join(name)), None).unwrap();
        let sinks = ["hung", "other"].map(open).map(Arc::new);
        let Sink::File(file) = &*sinks[0] else { panic!("not a file") };
        let _hung = file.lock();
        let mut layer = EtcdLayer {
            level: Arc::new(encode(LogLevel::Info).into()),
            format: LogFormat::Json,
            sampler: Sampler::default(),
            sinks: sinks.to_vec(),
            queues: Arc::default(),
        };
        layer.queue_files();
        let queues = layer.queues.clone();
        tracing::subscriber::with_default(tracing_subscriber::registry().with(layer), || tracing::error!("a line"));
        queues[1].flush(Duration::from_secs(60));
        assert!(std::fs::read_to_string(dir.path().join("other")).unwrap().contains("a line"));
    }
}
