//! The audit log, and its search.
//!
//! - [`filter`] selects requests, and [`mod@line`] encodes each as JSON.
//! - [`writer`] queues the lines, and a thread appends them to the [`output`].
//! - [`recent`] keeps deletions and administrative changes in memory, even without a log.
//! - [`search`] reads both, newest first. [`files`] reads the log backwards, and [`gaps`] finds what it lacks.

mod files;
mod filter;
mod gaps;
mod line;
mod output;
mod recent;
mod search;
mod writer;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use filter::Filter;
use gaps::Marker;
use jiff::Timestamp;
use output::Output;
use quorate_config::{AuditLog, Config};
use quorate_telemetry::metrics::Metrics;
use recent::{Category, Recent};
pub use search::{Query, SEARCH_TIMEOUT};
use tonic::{Code, Status};
use writer::{OnFull, STALL_TIMEOUT, Writer};

use crate::{Call, Kind};

/// How long startup and maintenance wait for their lines. Both must work while the log is stalled.
const OPTIONAL_WAIT: Duration = Duration::from_secs(1);
const REFUSAL: &str = "etcdserver: this member refuses writes because it cannot write its audit log; check the disk of \
                       --audit-log-path, or use another member";
const UNRECORDED: &str = "etcdserver: the request was applied, but this member cannot write its audit log; check the \
                          disk of --audit-log-path";

/// The [`Call::path`] of a revocation that no client has requested.
pub const LEASE_EXPIRY: &str = "LeaseExpiry";

/// A line to write before its request is acknowledged.
pub struct PendingLine {
    writer: Arc<Writer>,
    /// `None` if the line was dropped.
    number: Option<u64>,
    is_required: bool,
}

impl PendingLine {
    pub async fn written(self) -> Result<(), Status> {
        let timeout = if self.is_required { STALL_TIMEOUT } else { OPTIONAL_WAIT };
        let is_written = match self.number {
            Some(number) => self.writer.wait_for(number, timeout).await,
            None => false,
        };
        if is_written || !self.is_required { Ok(()) } else { Err(Status::unavailable(UNRECORDED)) }
    }
}

#[derive(Debug, thiserror::Error)]
#[error("cannot open {} of --audit-log-path", path.display())]
pub struct Error {
    path: PathBuf,
    source: io::Error,
}

/// A member's record of requests. The default has no log.
#[derive(Default)]
pub struct Audit {
    member: String,
    recent: Recent,
    log: Option<Log>,
    searches: search::Turns,
}

struct Log {
    filter: Filter,
    refuses_writes: bool,
    /// `None` for a stream, which can't be searched.
    file: Option<PathBuf>,
    writer: Arc<Writer>,
    metrics: Arc<Metrics>,
}

impl Audit {
    pub fn open(config: &Config, metrics: &Arc<Metrics>) -> Result<Self, Error> {
        let open = |log: &AuditLog| {
            Log::open(log, &config.name, metrics).map_err(|source| Error { path: log.path.clone(), source })
        };
        let log = config.audit_log.as_ref().map(open).transpose()?;
        Ok(Self { member: config.name.clone(), log, ..Self::default() })
    }

    /// Marks the member's start. Without that line, a search wouldn't notice a crash before the first batch.
    pub async fn start(&self, is_restart: bool) {
        let marker = if is_restart { Marker::Restart } else { Marker::FirstStart };
        if let Some(Log { writer, .. }) = &self.log
            && let Some(number) = writer.push(&marker.line(Timestamp::now(), &self.member), OnFull::Keep)
        {
            writer.wait_for(number, OPTIONAL_WAIT).await;
        }
    }

    pub fn has_log(&self) -> bool {
        self.log.is_some()
    }

    /// Refuses a write while the log is stalled, if so configured. Call this before anything else can refuse the
    /// request: the lines of all other writes may exceed the queue's bound.
    pub fn admit(&self, call: &Call) -> Result<(), Status> {
        match &self.log {
            Some(log) if log.guards(call) && log.writer.is_stalled() => {
                log.metrics.audit.refused.inc();
                Err(Status::unavailable(REFUSAL))
            }
            _ => Ok(()),
        }
    }

    /// Records a finished call. Never waits for the disk.
    pub fn record(&self, call: &Call) -> Option<PendingLine> {
        let log = self.log.as_ref().filter(|log| log.filter.logs(call));
        let category = Category::of(call);
        if log.is_none() && category.is_none() {
            return None;
        }
        let line = line::encode(Timestamp::now(), &self.member, call);
        if let Some(category) = category {
            self.recent.push(category, line.as_str().into());
        }
        let log = log?;
        let is_admitted_write = log.guards(call) && call.outcome.error != REFUSAL && call.path != LEASE_EXPIRY;
        let number = log.writer.push(&line, if is_admitted_write { OnFull::Keep } else { OnFull::Drop });
        let waits = is_admitted_write || (log.refuses_writes && call.kind == Kind::Maintenance);
        (waits && call.outcome.code == Code::Ok).then(|| PendingLine {
            writer: log.writer.clone(),
            number,
            is_required: is_admitted_write,
        })
    }

    /// Writes the queued lines and stops the writer. Blocks, but gives up on a stalled disk.
    pub fn close(&self) {
        if let Some(log) = &self.log {
            log.writer.close();
        }
    }
}

impl Log {
    fn open(config: &AuditLog, member: &str, metrics: &Arc<Metrics>) -> io::Result<Self> {
        let output = Output::open(config)?;
        Ok(Self {
            filter: Filter {
                kinds: config.kinds.clone(),
                prefixes: config.prefixes.iter().cloned().map(Into::into).collect(),
                users: config.users.clone(),
            },
            refuses_writes: config.refuses_writes,
            file: output.file(),
            writer: Writer::start(output, member, metrics)?,
            metrics: metrics.clone(),
        })
    }

    /// Returns true if the call must not run while the log is stalled. Filters don't matter, because a call's keys are
    /// final only after it ran. Maintenance is exempt, because it may be what frees the disk.
    fn guards(&self, call: &Call) -> bool {
        self.refuses_writes && matches!(call.kind, Kind::Write | Kind::Delete | Kind::Lease | Kind::Admin)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use bytes::Bytes;

    use super::*;
    use crate::{Access, KeyRange, Outcome};

    pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

    pub(super) fn key(access: Access, key: impl AsRef<[u8]>) -> KeyRange {
        KeyRange { access, key: Bytes::copy_from_slice(key.as_ref()), range_end: Bytes::new() }
    }

    pub(super) fn deletion(name: impl AsRef<[u8]>, deleted: i64) -> Call {
        Call {
            path: "/etcdserverpb.KV/DeleteRange",
            kind: Kind::Delete,
            keys: vec![key(Access::Delete, name)],
            outcome: Outcome { code: Code::Ok, deleted, ..Outcome::default() },
            ..Call::default()
        }
    }

    pub(super) fn open(config: &AuditLog) -> Audit {
        Audit { log: Some(Log::open(config, "m", &Arc::new(Metrics::new(false))).unwrap()), ..Audit::default() }
    }

    #[test]
    fn failing_disk_drops_lines_or_refuses_writes_until_it_recovers() {
        for refuses_writes in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("audit.log");
            let audit = open(&AuditLog { path: path.clone(), refuses_writes, ..AuditLog::default() });
            let log = audit.log.as_ref().unwrap();
            let (admitted, mut refused) = (deletion("admitted", 1), deletion("refused", 0));
            refused.outcome.error = REFUSAL.to_owned();
            audit.admit(&admitted).unwrap();

            fs::remove_file(&path).unwrap();
            fs::create_dir(&path).unwrap();
            let read = Call { kind: Kind::Read, ..deletion("r".repeat(50_000), 0) };
            audit.record(&read);
            while !log.writer.is_stalled() {
                log.writer.flush(Duration::from_millis(10));
            }
            while log.metrics.audit.dropped.get() == 0 {
                audit.record(&read);
            }
            assert_eq!(audit.admit(&refused).is_err(), refuses_writes);
            for kind in [Kind::Read, Kind::Watch, Kind::Renewal, Kind::Login, Kind::Maintenance, Kind::Status] {
                audit.admit(&Call { kind, ..Call::default() }).unwrap();
            }
            audit.record(&refused);
            audit.record(&admitted);
            assert_eq!(log.metrics.audit.dropped.get(), if refuses_writes { 2 } else { 3 });

            fs::remove_dir(&path).unwrap();
            assert_eq!(log.writer.flush(TIMEOUT), 0);
            audit.admit(&admitted).unwrap();
            let text = fs::read_to_string(&path).unwrap();
            assert_eq!(text.contains("admitted"), refuses_writes);
            assert!(text.contains("dropped lines"));
            assert_eq!(text.lines().count() as u64, log.metrics.audit.written.get());
        }
    }
}
