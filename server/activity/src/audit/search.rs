//! Finds records in memory and in the log's files, within limits of time and memory.

use std::cmp::Reverse;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use quorate_config::AuditLog;
use quorate_proto::insight as pb;
use tokio::sync::Mutex;
use tonic::Status;

use super::filter::{Filter, allows};
use super::gaps::{self, Gaps};
use super::{Audit, files, line};

/// A member responds within this time even if its disk is stuck.
pub const SEARCH_TIMEOUT: Duration = Duration::from_secs(3);
/// After this time, a search returns what it has found.
const SCAN_TIMEOUT: Duration = Duration::from_millis(2500);
const FLUSH_TIMEOUT: Duration = Duration::from_millis(500);
const DEFAULT_LIMIT: u32 = 50;
const MAX_LIMIT: u32 = 10_000;
const MAX_FOUND_BYTES: usize = 4 << 20;
/// Lines are only roughly ordered by time, because threads race and clocks are stepped.
const MAX_DISORDER_MS: i64 = 10_000;

/// Lets one search at a time read each source, so that searches can't use up threads or memory.
#[derive(Default)]
pub(super) struct Turns {
    memory: Arc<Mutex<()>>,
    files: Arc<Mutex<()>>,
}

type Redact = dyn Fn(pb::AuditRecord) -> Option<pb::AuditRecord> + Send + Sync;

/// A validated request.
pub struct Query {
    filter: Filter,
    /// A matching line contains one string of each list that isn't empty. This spares most lines the JSON parser.
    needles: [Vec<String>; 3],
    since_unix_ms: i64,
    limit: usize,
    redact: Box<Redact>,
}

impl Audit {
    /// Searches this member. Memory counts even with a log, because the log may have filtered or dropped a line.
    pub async fn search(&self, query: &Arc<Query>) -> pb::AuditResponse {
        let deadline = Instant::now() + SCAN_TIMEOUT;
        let in_memory = self.scan(query, &self.searches.memory, || {
            let mut lines = self.recent.lines();
            move |scan: &mut Scan| {
                lines.sort();
                let _ = lines.iter().rev().try_for_each(|line| scan.visit(line));
                Ok(())
            }
        });
        let in_files = async {
            let Some((path, writer)) = self.log.as_ref().and_then(|log| Some((log.file.clone()?, log.writer.clone())))
            else {
                return pb::AuditResponse { members_without_log: vec![self.member.clone()], ..Default::default() };
            };
            let read = move |scan: &mut Scan| {
                let unwritten = writer.flush(FLUSH_TIMEOUT);
                scan.read_files(&path, deadline)?;
                if unwritten > 0 {
                    Err(format!("{unwritten} lines are waiting for its audit log's disk"))
                } else {
                    Ok(())
                }
            };
            self.scan(query, &self.searches.files, || read).await
        };
        let (in_memory, in_files) = tokio::join!(in_memory, in_files);
        query.merge([in_memory, in_files])
    }

    /// Waits for its turn, then runs the closure that `prepare` returns on a blocking thread. That closure's error is
    /// the reason why records may be missing.
    async fn scan<F>(
        &self,
        query: &Arc<Query>,
        turns: &Arc<Mutex<()>>,
        prepare: impl FnOnce() -> F,
    ) -> pb::AuditResponse
    where
        F: FnOnce(&mut Scan) -> Result<(), String> + Send + 'static,
    {
        let scanning = async {
            let turn = turns.clone().lock_owned().await;
            let (read, mut scan) = (prepare(), Scan::new(query.clone()));
            let work = move || {
                // The thread holds the turn, because a stuck disk makes it outlive the request.
                let _turn = turn;
                let failure = read(&mut scan).err();
                (scan.gaps.into_reasons().into_iter().chain(failure).collect(), scan.found)
            };
            tokio::task::spawn_blocking(work).await.ok()
        };
        let finished = tokio::time::timeout(SEARCH_TIMEOUT, scanning).await.ok().flatten();
        let (reasons, mut found) = finished.unwrap_or_else(|| {
            (vec!["it is busy with other searches, or its disk is stuck; try again".to_owned()], Default::default())
        });
        found.missing.extend(reasons.into_iter().map(|reason| pb::MissingMember { name: self.member.clone(), reason }));
        found
    }
}

impl Query {
    /// `redact` returns the part of a record that the caller may see.
    pub fn new(
        request: &pb::AuditRequest,
        redact: impl Fn(pb::AuditRecord) -> Option<pb::AuditRecord> + Send + Sync + 'static,
    ) -> Result<Self, Status> {
        if let Some(kind) = request.kinds.iter().find(|kind| !AuditLog::KINDS.contains(&kind.as_str())) {
            return Err(Status::invalid_argument(format!("unknown kind {kind:?}: use {}", AuditLog::KINDS.join(", "))));
        }
        let limit = match request.limit {
            0 => DEFAULT_LIMIT,
            limit @ 1..=MAX_LIMIT => limit,
            _ => return Err(Status::invalid_argument(format!("the limit must be at most {MAX_LIMIT}"))),
        };
        let filter = Filter {
            // Without repetitions, which would slow down the scan.
            kinds: AuditLog::KINDS.into_iter().map(str::to_owned).filter(|kind| request.kinds.contains(kind)).collect(),
            prefixes: Vec::from_iter((!request.prefix.is_empty()).then(|| request.prefix.clone())),
            users: Vec::from_iter((!request.user.is_empty()).then(|| request.user.clone())),
        };
        let (needles, since_unix_ms) = (needles(&filter), request.since_unix_ms);
        Ok(Self { filter, needles, since_unix_ms, limit: limit as usize, redact: Box::new(redact) })
    }

    /// Combines responses into one with the newest records. Redacts them again, because a lagging member may not know
    /// yet that a permission was revoked.
    pub fn merge(&self, parts: impl IntoIterator<Item = pb::AuditResponse>) -> pb::AuditResponse {
        let mut all = pb::AuditResponse::default();
        for pb::AuditResponse { records, more, missing, members_without_log } in parts {
            all.records.extend(records.into_iter().filter_map(|record| self.select(record)));
            all.more |= more;
            all.missing.extend(missing);
            all.members_without_log.extend(members_without_log);
        }
        all.records.sort_by_key(|record| Reverse((record.unix_us, record.revision)));
        all.records.dedup();
        all.more |= all.records.len() > self.limit;
        all.records.truncate(self.limit);
        all.members_without_log.sort();
        all
    }

    fn select(&self, record: pb::AuditRecord) -> Option<pb::AuditRecord> {
        // Redacts first, so that a match reveals nothing about hidden keys.
        (self.redact)(record).filter(|record| record.unix_us / 1000 >= self.since_unix_ms && self.filter.finds(record))
    }
}

fn needles(filter: &Filter) -> [Vec<String>; 3] {
    let start_of_string = |text: &str| {
        let mut json = String::from('"');
        line::escape(&mut json, text);
        json
    };
    let puts = filter.kinds.iter().any(|kind| kind == "write").then_some("put");
    // A range can touch the prefix without naming it.
    let keys = filter
        .prefixes
        .iter()
        .flat_map(|prefix| prefix.utf8_chunks().next())
        .flat_map(|start| [start.valid(), "range_end"]);
    [
        filter.kinds.iter().map(String::as_str).chain(puts).map(start_of_string).collect(),
        filter.users.iter().map(String::as_str).map(start_of_string).collect(),
        keys.map(start_of_string).collect(),
    ]
}

/// Collects the matches among lines that arrive newest first.
struct Scan {
    query: Arc<Query>,
    found: pb::AuditResponse,
    found_bytes: usize,
    gaps: Gaps,
}

impl Scan {
    fn new(query: Arc<Query>) -> Self {
        Self { gaps: Gaps::since(query.since_unix_ms), query, found: pb::AuditResponse::default(), found_bytes: 0 }
    }

    fn read_files(&mut self, path: &Path, deadline: Instant) -> Result<(), String> {
        let mut reached = Timestamp::now();
        let mut result = Ok(());
        let visit = |block: &str| {
            if Instant::now() >= deadline {
                result = Err(format!("the search timed out at {reached:.0}; read its files for older records"));
                return ControlFlow::Break(());
            }
            if block.is_empty() {
                self.gaps.older_file(reached);
            }
            if self.may_match(block) || self.gaps.needs(block) {
                for line in block.lines().rev() {
                    self.gaps.visit(line);
                    self.visit(line)?;
                }
            }
            let oldest = block.lines().find_map(line::decode);
            reached = oldest.and_then(|record| Timestamp::from_microsecond(record.unix_us).ok()).unwrap_or(reached);
            let is_done = reached.as_millisecond() + MAX_DISORDER_MS < self.query.since_unix_ms;
            if is_done { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        files::read_backwards(path, visit).map_err(|error| format!("it cannot read its audit log: {error}"))?;
        if result.is_ok() && !self.found.more {
            self.gaps.end(reached);
        }
        result
    }

    fn may_match(&self, text: &str) -> bool {
        self.query.needles.iter().all(|needles| allows(needles, |needle| text.contains(needle.as_str())))
    }

    fn visit(&mut self, line: &str) -> ControlFlow<()> {
        if self.may_match(line)
            && !gaps::has_marker(line)
            && let Some(record) = line::decode(line).and_then(|record| self.query.select(record))
        {
            self.found_bytes += line.len();
            if self.found.records.len() == self.query.limit || self.found_bytes > MAX_FOUND_BYTES {
                self.found.more = true;
                return ControlFlow::Break(());
            }
            self.found.records.push(record);
        }
        ControlFlow::Continue(())
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::super::tests::{TIMEOUT, deletion, key, open};
    use super::*;
    use crate::Access;

    fn query(request: pb::AuditRequest) -> Arc<Query> {
        Arc::new(Query::new(&request, Some).unwrap())
    }

    fn revisions(found: &pb::AuditResponse) -> Vec<i64> {
        found.records.iter().map(|record| record.revision).collect()
    }

    #[test]
    fn scan_obeys_filters_limit_and_deadline() {
        let mut calls = [deletion("/", 9), deletion("/é\"/1", 1), deletion(b"/\xff", 1), deletion("/b", 1)];
        calls[0].keys[0].range_end = "0".into();
        calls[1].client.user = Some("a\nb".into());
        calls[3].keys.push(key(Access::Put, "/c"));
        let lines = calls.into_iter().zip(1..).map(|(mut call, number)| {
            call.outcome.revision = number;
            line::encode(Timestamp::from_second(number * 60).unwrap(), "m", &call)
        });
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("audit.log");
        std::fs::write(&path, lines.collect::<String>() + "{\"time").unwrap();
        let all = pb::AuditRequest::default;
        for (request, expected, more) in [
            (pb::AuditRequest { limit: 4, ..all() }, vec![4, 3, 2, 1], false),
            (pb::AuditRequest { limit: 2, ..all() }, vec![4, 3], true),
            (pb::AuditRequest { since_unix_ms: 180_000, ..all() }, vec![4, 3], false),
            (pb::AuditRequest { prefix: "/é\"".into(), ..all() }, vec![2, 1], false),
            (pb::AuditRequest { prefix: Bytes::from_static(b"/\xff"), ..all() }, vec![3, 1], false),
            (pb::AuditRequest { user: "a\nb".into(), ..all() }, vec![2], false),
            (pb::AuditRequest { kinds: vec!["write".into()], ..all() }, vec![4], false),
        ] {
            let mut scan = Scan::new(query(request));
            scan.read_files(&path, Instant::now() + TIMEOUT).unwrap();
            assert_eq!((revisions(&scan.found), scan.found.more), (expected, more));
        }
        assert!(Scan::new(query(all())).read_files(&path, Instant::now()).unwrap_err().contains("timed out"));
    }

    #[tokio::test(start_paused = true)]
    async fn search_finds_each_deletion_once_even_if_files_are_stuck() {
        let dir = tempfile::tempdir().unwrap();
        let audit = open(&AuditLog { path: dir.path().join("audit.log"), ..AuditLog::default() });
        audit.record(&deletion("a", 1));
        audit.close();
        let all = query(pb::AuditRequest::default());
        assert_eq!(audit.search(&all).await.records.len(), 1);

        let _stuck = audit.searches.files.lock().await;
        let found = audit.search(&all).await;
        assert_eq!((found.records.len(), found.missing.len()), (1, 1));
    }

    #[test]
    fn unknown_kind_and_huge_limit_are_rejected() {
        assert!(Query::new(&pb::AuditRequest { kinds: vec!["put".into()], ..Default::default() }, Some).is_err());
        assert!(Query::new(&pb::AuditRequest { limit: MAX_LIMIT + 1, ..Default::default() }, Some).is_err());
    }
}
