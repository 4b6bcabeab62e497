//! Log capture for tests.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::sync_channel;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use quorate_config::{Log, LogFormat, LogLevel, LogOutput};
use tempfile::TempDir;
use tracing::subscriber::{DefaultGuard, NoSubscriber};
use tracing::{Dispatch, Event, Subscriber};
use tracing_subscriber::Registry;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};

use super::{EtcdLayer, Handle};

/// Sends this thread's log events to `layer` until the guard is dropped.
fn subscribe(layer: impl Layer<Registry> + Send + Sync) -> DefaultGuard {
    // Register a dummy subscriber, so that parallel tests can't suppress the lines to capture. `tracing` caches whether
    // each log statement is enabled. With only one subscriber in the process, the first thread to reach the statement
    // decides. That could be another test's thread, which has no subscriber.
    static DUMMY: LazyLock<Dispatch> = LazyLock::new(|| Dispatch::new(NoSubscriber::default()));
    LazyLock::force(&DUMMY);
    tracing::subscriber::set_default(Registry::default().with(layer))
}

/// Captures what one thread logs, until it is dropped.
pub struct Capture {
    dir: TempDir,
    pub handle: Handle,
    _subscriber: DefaultGuard,
}

impl Capture {
    /// Captures this thread's lines as JSON.
    pub fn start() -> Self {
        Self::new(LogLevel::Info, LogFormat::Json)
    }

    pub fn new(level: LogLevel, format: LogFormat) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let outputs = vec![LogOutput::File(dir.path().join("log"))];
        let layer = EtcdLayer::new(&Log { level, format, outputs, rotation: None }).unwrap();
        let handle = Handle { level: Arc::clone(&layer.level) };
        Self { dir, handle, _subscriber: subscribe(layer) }
    }

    /// Returns the lines so far, without time and caller.
    pub fn lines(&self) -> Vec<String> {
        let text = std::fs::read_to_string(self.dir.path().join("log")).unwrap();
        text.lines()
            .map(|line| remove_between(remove_between(line, "\"ts\":\"", "\","), "\"caller\":\"", "\","))
            .collect()
    }
}

/// Returns the JSON lines that `action` writes on this thread, without time and caller.
pub fn lines(action: impl FnOnce()) -> Vec<String> {
    let capture = Capture::start();
    action();
    capture.lines()
}

/// Runs `check` on another thread for each line that `action` logs, and blocks `action` until it finishes. This detects
/// logging while holding a lock that `check` needs. Returns the number of lines.
pub fn on_each_line(check: impl Fn() + Send + Sync + 'static, action: impl FnOnce()) -> usize {
    let lines = Arc::new(AtomicUsize::new(0));
    let _subscriber = subscribe(CheckLayer { check: Arc::new(check), lines: lines.clone() });
    action();
    lines.load(Ordering::Relaxed)
}

struct CheckLayer {
    check: Arc<dyn Fn() + Send + Sync>,
    lines: Arc<AtomicUsize>,
}

impl<S: Subscriber> Layer<S> for CheckLayer {
    fn on_event(&self, _: &Event<'_>, _: Context<'_, S>) {
        let (check, (done, ended)) = (self.check.clone(), sync_channel(1));
        std::thread::spawn(move || {
            check();
            done.send(())
        });
        ended.recv_timeout(Duration::from_secs(30)).unwrap();
        self.lines.fetch_add(1, Ordering::Relaxed);
    }
}

fn remove_between(line: impl AsRef<str>, from: &str, to: &str) -> String {
    let line = line.as_ref();
    match line.split_once(from) {
        Some((before, rest)) => format!("{before}{}", rest.split_once(to).unwrap().1),
        None => line.to_owned(),
    }
}

#[test]
fn capture_sees_log_statement_first_run_by_another_thread() {
    let log = || tracing::warn!("twice");
    let captured = lines(|| {
        std::thread::spawn(log).join().unwrap();
        log();
    });
    assert_eq!(captured, [r#"{"level":"warn","msg":"twice"}"#]);
}
