use std::collections::{BTreeSet, HashSet};
use std::mem;

use bytes::Bytes;
use prost::Message;
use quorate_format::revision::{Revision, RevisionKey};
use quorate_proto::etcdserverpb::WatchResponse;
use quorate_proto::mvccpb::{Event, KeyValue, event::EventType};

use super::chunk::{FORMAT, follows};
use super::{CHUNK_BYTES, Chunk, Lease, Link, Moment, Row};

/// Maximum number of leases to remember, at 8 bytes each. When it is reached, all are forgotten. Chunks may then
/// contain a lease again, which does no harm.
const SEEN_LEASES_MAX: usize = 100_000;

/// A clock that goes back by more than this was ahead and has been corrected.
const CORRECTION_MS: i64 = 60_000;

/// Maximum number of bytes that the encoding adds to a row.
const ROW_BYTES: usize = 16;

/// Makes chunks from the responses of a watch on all keys. The watch begins at a revision that is already recorded.
#[derive(Debug)]
pub struct Gatherer {
    start: Option<Start>,
    /// Revision of the last row received. `is_open` means that more rows of this revision follow.
    before: Revision,
    is_open: bool,
    chunk: Chunk,
    /// Size of the rows in `chunk`.
    chunk_bytes: usize,
    last_link: Option<Link>,
    last_moment_ms: i64,
    last_response_ms: i64,
    seen_leases: HashSet<i64>,
    unknown_leases: BTreeSet<i64>,
}

/// The revision at which a watch begins. It is already recorded, so its last row is compared with the record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Start {
    pub revision: i64,
    /// The last recorded row of this revision, if known.
    pub link: Option<Link>,
}

/// Reasons why a watch doesn't continue the record.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Trouble {
    #[error(
        "revision {0} of the cluster differs from the recorded one: the cluster has gone back to an earlier revision, \
         and other changes were written since"
    )]
    Diverged(i64),
    #[error("the cluster has gone back to revision {now}, but changes up to revision {recorded} are recorded")]
    GoneBack { recorded: i64, now: i64 },
    #[error("the cluster has compacted revisions after {from} before they were recorded")]
    Compacted { from: i64, compacted: i64 },
    #[error("the watch has sent revision {got} after {before}: events are missing or out of order")]
    Skipped { before: Revision, got: i64 },
    #[error("the watch was cancelled: {0}")]
    Cancelled(String),
    #[error("the watch has sent an event without a key")]
    Malformed,
}

impl Trouble {
    /// Returns whether changes are lost, so that a new record must begin.
    pub fn is_gap(&self) -> bool {
        matches!(self, Self::Diverged(_) | Self::GoneBack { .. } | Self::Compacted { .. })
    }
}

impl Gatherer {
    /// `last_moment_ms` is the time of the last recorded moment. New moments are later.
    pub fn new(cluster_id: u64, start: Start, last_moment_ms: i64) -> Self {
        let revision = start.revision;
        let chunk = Chunk { format: FORMAT, cluster_id, after: revision, last: revision, ..Chunk::default() };
        Self {
            start: Some(start),
            before: Revision::new(revision, -1),
            is_open: false,
            chunk,
            chunk_bytes: 0,
            last_link: None,
            last_moment_ms,
            last_response_ms: 0,
            seen_leases: HashSet::new(),
            unknown_leases: BTreeSet::new(),
        }
    }

    /// Prepares for a new watch after the last one ended, and returns the revision at which to begin it. Keeps what was
    /// received.
    pub fn resume(&mut self) -> i64 {
        let revision = self.done();
        let is_beyond = |row: &Row| row.revision().is_ok_and(|at| at.main > revision);
        // Removes the rows of an incomplete revision, because the next watch sends it again.
        while self.chunk.rows.pop_if(|row| is_beyond(row)).is_some() {}
        self.chunk_bytes = self.chunk.rows.iter().map(bytes_of).sum();
        self.chunk.last = revision;
        let link = self.chunk.rows.last().map(Row::link).or_else(|| self.chunk.link.clone());
        let link = link.filter(|link| RevisionKey::parse(&link.key).is_ok_and(|key| key.revision.main == revision));
        // A start that is still set hasn't been compared yet, so it stays.
        if self.start.is_none() {
            self.start = Some(Start { revision, link });
        }
        self.before = Revision::new(revision, -1);
        self.is_open = false;
        self.last_link = None;
        revision
    }

    /// Checks that the cluster hasn't gone back to an earlier revision. `now` is its revision, from a linearizable read
    /// before the watch begins.
    pub fn check(&self, now: i64) -> Result<(), Trouble> {
        let recorded = self.done();
        if now < recorded { Err(Trouble::GoneBack { recorded, now }) } else { Ok(()) }
    }

    /// Returns the last revision that was received completely.
    pub fn done(&self) -> i64 {
        if self.is_unfinished() { self.before.main - 1 } else { self.before.main }
    }

    /// Returns whether the record lacks rows of the last revision. It has all rows of the watch's first revision, even if the
    /// watch has sent only some of them.
    fn is_unfinished(&self) -> bool {
        self.is_open && self.start.is_none()
    }

    /// Returns whether the chunk has reached its maximum size.
    pub fn is_full(&self) -> bool {
        self.chunk_bytes >= CHUNK_BYTES
    }

    pub fn has_rows(&self) -> bool {
        !self.chunk.rows.is_empty()
    }

    /// Adds a response to the chunk. A progress notification means that everything up to its revision has been
    /// received.
    pub fn take(&mut self, response: WatchResponse, now_ms: i64) -> Result<(), Trouble> {
        let WatchResponse { header, created, canceled, compact_revision, cancel_reason, fragment, events, .. } =
            response;
        let header = header.unwrap_or_default();
        self.last_response_ms = now_ms;
        self.chunk.raft_term = self.chunk.raft_term.max(header.raft_term);
        if canceled {
            let from = self.done();
            return Err(match compact_revision {
                0 => Trouble::Cancelled(cancel_reason),
                compacted => Trouble::Compacted { from, compacted },
            });
        }
        if created {
            return Ok(());
        }
        if events.is_empty() {
            if fragment || self.is_open || header.revision != self.before.main {
                return Ok(());
            }
            self.compare_start()?;
        }
        for event in events {
            self.event(event)?;
        }
        self.is_open = fragment;
        if !self.is_open && self.start.is_none() {
            self.moment(self.before.main, now_ms);
        }
        Ok(())
    }

    fn event(&mut self, event: Event) -> Result<(), Trouble> {
        let kind = event.r#type();
        let KeyValue { key, create_revision, mod_revision, version, value, lease } =
            event.kv.ok_or(Trouble::Malformed)?;
        let (before, tombstone) = (self.before, kind == EventType::Delete);
        let sub = if mod_revision == before.main { before.sub + 1 } else { 0 };
        let revision = Revision::new(mod_revision, sub);
        if !follows(before, revision) {
            return Err(Trouble::Skipped { before, got: mod_revision });
        }
        if mod_revision > before.main {
            self.compare_start()?;
        }
        let (bytes, len) = RevisionKey { revision, tombstone }.to_bytes();
        // etcd stores a deletion with its key only.
        let stored = match tombstone {
            true => KeyValue { key, ..KeyValue::default() },
            false => KeyValue { key, create_revision, mod_revision, version, value, lease },
        };
        let row = Row { key: Bytes::copy_from_slice(&bytes[..len]), value: stored.encode_to_vec().into() };
        self.before = revision;
        self.last_link = Some(row.link());
        if self.start.is_some() {
            return Ok(());
        }
        if stored.lease != 0 && !self.seen_leases.contains(&stored.lease) {
            self.unknown_leases.insert(stored.lease);
        }
        self.chunk_bytes += bytes_of(&row);
        self.chunk.rows.push(row);
        self.chunk.last = mod_revision;
        Ok(())
    }

    /// Compares the watch's first revision with the record. Must be called when that revision is complete.
    fn compare_start(&mut self) -> Result<(), Trouble> {
        let Some(Start { revision, link: recorded }) = self.start.take() else { return Ok(()) };
        let found = self.last_link.take();
        let link = match (recorded, found) {
            (None, found) => found,
            (Some(recorded), found) if found.as_ref() == Some(&recorded) => found,
            // A compaction at exactly this revision removes its deletions.
            (Some(recorded), found)
                if recorded.is_tombstone() && found.as_ref().is_none_or(|found| found.key < recorded.key) =>
            {
                Some(recorded)
            }
            _ => return Err(Trouble::Diverged(revision)),
        };
        if self.chunk.rows.is_empty() {
            self.chunk.link.clone_from(&link);
        }
        self.last_link = link;
        Ok(())
    }

    /// Notes that everything up to `revision` had been received at `now_ms`. Each moment is later than the one before,
    /// even if the clock goes back a little. After a correction, moments begin again at the right time. Otherwise all
    /// later changes would have the wrong time until it has passed.
    fn moment(&mut self, revision: i64, now_ms: i64) {
        if now_ms < self.last_moment_ms.saturating_sub(CORRECTION_MS) {
            // The moments of a chunk must ascend.
            self.chunk.moments.iter_mut().for_each(|moment| moment.unix_ms = moment.unix_ms.min(now_ms));
            self.last_moment_ms = now_ms;
        }
        let unix_ms = now_ms.max(self.last_moment_ms + 1);
        self.last_moment_ms = unix_ms;
        let moments = &mut self.chunk.moments;
        // Keeps at most two moments per revision. The first is when the revision was received, the second is the last
        // time at which nothing newer had been received.
        if let [.., first, second] = moments.as_mut_slice()
            && first.revision == revision
            && second.revision == revision
        {
            second.unix_ms = unix_ms;
            return;
        }
        moments.push(Moment { revision, unix_ms });
    }

    /// Returns the leases that the next chunk must contain, but whose TTLs aren't known yet.
    pub fn unknown_leases(&self) -> Vec<i64> {
        self.unknown_leases.iter().copied().collect()
    }

    /// Ends the chunk when no member can be asked for TTLs. The next chunk contains these leases again.
    pub fn cut_without_ttls(&mut self) -> Option<Chunk> {
        let unknown = self.unknown_leases.clone();
        let chunk = self.cut(Vec::new());
        self.unknown_leases = unknown;
        chunk
    }

    pub fn last_moment_ms(&self) -> i64 {
        self.last_moment_ms
    }

    /// Ends the chunk and returns it, unless it is empty. `leases` has the TTLs of [`Self::unknown_leases`]. A lease
    /// without an answer gets TTL 0, and is looked up again when another row refers to it.
    pub fn cut(&mut self, mut leases: Vec<Lease>) -> Option<Chunk> {
        if self.chunk.moments.is_empty() && self.chunk.rows.is_empty() {
            return None;
        }
        if self.is_unfinished() {
            // An incomplete revision gets the time at which its first rows were received, even though the others arrive
            // later.
            self.moment(self.before.main, self.last_response_ms);
        }
        if self.seen_leases.len() + leases.len() > SEEN_LEASES_MAX {
            self.seen_leases.clear();
        }
        for Lease { id, ttl_s } in &leases {
            self.unknown_leases.remove(id);
            // A lease with TTL 0 has ended. If it is granted again, its new TTL must be looked up.
            if *ttl_s > 0 {
                self.seen_leases.insert(*id);
            }
        }
        leases.extend(mem::take(&mut self.unknown_leases).into_iter().map(|id| Lease { id, ttl_s: 0 }));
        let next = Chunk {
            after: self.done(),
            last: self.done(),
            link: self.last_link.clone(),
            moments: Vec::new(),
            leases: Vec::new(),
            rows: Vec::new(),
            unfinished: false,
            ..self.chunk
        };
        let chunk = mem::replace(&mut self.chunk, next);
        self.chunk_bytes = 0;
        Some(Chunk { leases, unfinished: self.is_unfinished(), ..chunk })
    }
}

fn bytes_of(row: &Row) -> usize {
    row.key.len() + row.value.len() + ROW_BYTES
}

#[cfg(test)]
mod tests;
