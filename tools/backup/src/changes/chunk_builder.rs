//! Converts watch events to change log chunks.

use std::collections::{BTreeSet, HashSet};
use std::mem;

use bytes::Bytes;
use prost::Message;
use quorate_format::revision::{Revision, RevisionKey};
use quorate_proto::etcdserverpb::WatchResponse;
use quorate_proto::mvccpb::event::EventType;
use quorate_proto::mvccpb::{Event, KeyValue};

use super::chunk::{FORMAT, follows};
use super::{CHUNK_BYTES, Chunk, Lease, Row, RowDigest, Watermark};

/// Capacity of the set of recorded lease IDs (8 bytes each). The set is cleared when full; recording a lease twice is
/// harmless.
const SEEN_LEASES_MAX: usize = 100_000;

/// A backward clock jump larger than this is treated as the correction of a clock that was ahead.
const CLOCK_JUMP_MS: i64 = 60_000;

/// Maximum number of bytes that the encoding adds to a row.
const ROW_OVERHEAD_BYTES: usize = 16;

/// Builds change log chunks from the responses of a watch on all keys.
///
/// The watch starts at the last recorded revision, so that revision is received a second time. If the two versions
/// differ, the cluster was rolled back and has different writes now.
#[derive(Debug)]
pub struct ChunkBuilder {
    start: Option<WatchStart>,
    /// Revision of the last row received. `expects_fragment` means that more rows of this revision follow.
    last_revision: Revision,
    expects_fragment: bool,
    chunk: Chunk,
    /// Size of the rows in `chunk`.
    chunk_bytes: usize,
    last_link: Option<RowDigest>,
    last_watermark_ms: i64,
    last_response_ms: i64,
    /// See [`Watermark::late_through`].
    late_through: i64,
    seen_leases: HashSet<i64>,
    unknown_leases: BTreeSet<i64>,
}

/// The start revision of a watch. It is already in the change log, so its last row is compared with the recorded one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WatchStart {
    pub revision: i64,
    /// Digest of this revision's last recorded row, if known.
    pub link: Option<RowDigest>,
}

/// Why a watch can't extend the change log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WatchError {
    #[error(
        "revision {0} of the cluster differs from the recorded one: the cluster has gone back to an earlier revision, \
         and other changes were written since"
    )]
    Diverged(i64),
    #[error("the cluster has gone back to revision {now}, but changes up to revision {recorded} are recorded")]
    RolledBack { recorded: i64, now: i64 },
    #[error("the cluster has compacted revisions after {from} before they were recorded")]
    Compacted { from: i64, compacted: i64 },
    #[error("the watch has sent revision {got} after {before}: events are missing or out of order")]
    Skipped { before: Revision, got: i64 },
    #[error("the watch was cancelled: {0}")]
    Cancelled(String),
    #[error("the watch has sent an event without a key")]
    Malformed,
}

impl WatchError {
    /// Returns whether changes were lost, so that recording must restart after a gap.
    pub fn is_gap(&self) -> bool {
        matches!(self, Self::Diverged(_) | Self::RolledBack { .. } | Self::Compacted { .. })
    }
}

impl ChunkBuilder {
    /// Creates a builder whose timestamps continue after `last_watermark_ms`, the last timestamp in the change log.
    pub fn new(cluster_id: u64, start: WatchStart, last_watermark_ms: i64) -> Self {
        let revision = start.revision;
        let chunk = Chunk { format: FORMAT, cluster_id, after: revision, last: revision, ..Chunk::default() };
        Self {
            start: Some(start),
            last_revision: Revision::new(revision, -1),
            expects_fragment: false,
            chunk,
            chunk_bytes: 0,
            last_link: None,
            last_watermark_ms,
            last_response_ms: 0,
            late_through: 0,
            seen_leases: HashSet::new(),
            unknown_leases: BTreeSet::new(),
        }
    }

    /// Prepares to resume after a broken watch, and returns the new start revision. Complete revisions are kept.
    pub fn resume(&mut self) -> i64 {
        let revision = self.last_complete();
        let is_beyond = |row: &Row| row.revision().is_ok_and(|at| at.main > revision);
        // Removes the rows of an incomplete revision, because the next watch sends it again.
        while self.chunk.rows.pop_if(|row| is_beyond(row)).is_some() {}
        self.chunk_bytes = self.chunk.rows.iter().map(encoded_size).sum();
        self.chunk.last = revision;
        let link = self.chunk.rows.last().map(Row::digest).or_else(|| self.chunk.link.clone());
        let link = link.filter(|link| RevisionKey::parse(&link.key).is_ok_and(|key| key.revision.main == revision));
        // Each watch first resends the last recorded revision, which is compared with the change log to detect a
        // rollback. If the previous watch broke before that comparison, `start` is still set and is reused.
        if self.start.is_none() {
            self.start = Some(WatchStart { revision, link });
        }
        self.last_revision = Revision::new(revision, -1);
        self.expects_fragment = false;
        self.last_link = None;
        revision
    }

    /// Notes that the cluster has reached `revision` while the recorder received nothing.
    pub fn mark_outage(&mut self, revision: i64) {
        if revision > self.last_complete() {
            self.late_through = revision;
        }
    }

    /// Checks that the cluster hasn't been rolled back. `cluster_revision` is its revision, from a linearizable read
    /// before the watch starts. `backup` is that of the newest backup before that read.
    pub fn check_no_rollback(&self, backup: Option<i64>, cluster_revision: i64) -> Result<(), WatchError> {
        let recorded = self.last_complete().max(backup.unwrap_or(0));
        if cluster_revision < recorded {
            Err(WatchError::RolledBack { recorded, now: cluster_revision })
        } else {
            Ok(())
        }
    }

    /// Returns the last revision that was received completely.
    pub fn last_complete(&self) -> i64 {
        if self.is_unfinished() { self.last_revision.main - 1 } else { self.last_revision.main }
    }

    /// Returns whether more watch fragments are needed to complete the newest revision. This is false while a new watch
    /// resends its start revision, because the change log already has all of that revision.
    fn is_unfinished(&self) -> bool {
        self.expects_fragment && self.start.is_none()
    }

    pub fn is_full(&self) -> bool {
        self.chunk_bytes >= CHUNK_BYTES
    }

    pub fn has_rows(&self) -> bool {
        !self.chunk.rows.is_empty()
    }

    /// Adds a response to the chunk. A progress notification means that everything up to its revision has been
    /// received.
    pub fn push(&mut self, response: WatchResponse, now_ms: i64) -> Result<(), WatchError> {
        let WatchResponse { header, created, canceled, compact_revision, cancel_reason, fragment, events, .. } =
            response;
        let header = header.unwrap_or_default();
        self.last_response_ms = now_ms;
        self.chunk.raft_term = self.chunk.raft_term.max(header.raft_term);
        if canceled {
            let from = self.last_complete();
            return Err(match compact_revision {
                0 => WatchError::Cancelled(cancel_reason),
                compacted => WatchError::Compacted { from, compacted },
            });
        }
        if created {
            return Ok(());
        }
        if events.is_empty() {
            if fragment || self.expects_fragment || header.revision != self.last_revision.main {
                return Ok(());
            }
            self.verify_start()?;
        }
        for event in events {
            self.push_event(event)?;
        }
        self.expects_fragment = fragment;
        if !self.expects_fragment && self.start.is_none() {
            self.add_watermark(self.last_revision.main, now_ms);
        }
        Ok(())
    }

    fn push_event(&mut self, event: Event) -> Result<(), WatchError> {
        let kind = event.r#type();
        let KeyValue { key, create_revision, mod_revision, version, value, lease } =
            event.kv.ok_or(WatchError::Malformed)?;
        let (before, tombstone) = (self.last_revision, kind == EventType::Delete);
        let sub = if mod_revision == before.main { before.sub + 1 } else { 0 };
        let revision = Revision::new(mod_revision, sub);
        if !follows(before, revision) {
            return Err(WatchError::Skipped { before, got: mod_revision });
        }
        if mod_revision > before.main {
            self.verify_start()?;
        }
        let (bytes, len) = RevisionKey { revision, tombstone }.to_bytes();
        // etcd's tombstones contain only the key.
        let stored = match tombstone {
            true => KeyValue { key, ..KeyValue::default() },
            false => KeyValue { key, create_revision, mod_revision, version, value, lease },
        };
        let row = Row { key: Bytes::copy_from_slice(&bytes[..len]), value: stored.encode_to_vec().into() };
        self.last_revision = revision;
        self.last_link = Some(row.digest());
        if self.start.is_some() {
            return Ok(());
        }
        if stored.lease != 0 && !self.seen_leases.contains(&stored.lease) {
            self.unknown_leases.insert(stored.lease);
        }
        self.chunk_bytes += encoded_size(&row);
        self.chunk.rows.push(row);
        self.chunk.last = mod_revision;
        Ok(())
    }

    /// Verifies the watch's start revision against the change log. Must be called once that revision is complete.
    fn verify_start(&mut self) -> Result<(), WatchError> {
        let Some(WatchStart { revision, link: recorded }) = self.start.take() else { return Ok(()) };
        let found = self.last_link.take();
        let link = match (recorded, found) {
            (None, found) => found,
            (Some(recorded), found) if found.as_ref() == Some(&recorded) => found,
            // The recorded row is a deletion that the watch didn't resend. That isn't a divergence: a compaction at
            // exactly this revision removes its tombstones.
            (Some(recorded), found)
                if recorded.is_tombstone() && found.as_ref().is_none_or(|found| found.key < recorded.key) =>
            {
                Some(recorded)
            }
            _ => return Err(WatchError::Diverged(revision)),
        };
        if self.chunk.rows.is_empty() {
            self.chunk.link.clone_from(&link);
        }
        self.last_link = link;
        Ok(())
    }

    /// Records that all revisions up to `revision` had been received at `now_ms`. A restore uses these watermarks to
    /// map a time to a revision.
    ///
    /// If the clock steps back slightly, the recorded times keep increasing. After a large backward jump, they follow
    /// the corrected clock. Otherwise all changes would have wrong timestamps until the clock caught up.
    fn add_watermark(&mut self, revision: i64, now_ms: i64) {
        if now_ms < self.last_watermark_ms.saturating_sub(CLOCK_JUMP_MS) {
            // The watermarks of a chunk must ascend.
            self.chunk.watermarks.iter_mut().for_each(|watermark| watermark.unix_ms = watermark.unix_ms.min(now_ms));
            self.last_watermark_ms = now_ms;
        }
        let unix_ms = now_ms.max(self.last_watermark_ms + 1);
        self.last_watermark_ms = unix_ms;
        let watermarks = &mut self.chunk.watermarks;
        // Keep at most two watermarks per revision: when it was received, and when it was last known to be the newest.
        if let [.., first, second] = watermarks.as_mut_slice()
            && first.revision == revision
            && second.revision == revision
        {
            second.unix_ms = unix_ms;
            return;
        }
        watermarks.push(Watermark { revision, unix_ms, late_through: self.late_through });
        if revision >= self.late_through {
            self.late_through = 0;
        }
    }

    /// Returns the leases that the next chunk must contain, but whose TTLs aren't known yet.
    pub fn unknown_leases(&self) -> Vec<i64> {
        self.unknown_leases.iter().copied().collect()
    }

    pub fn has_unknown_leases(&self) -> bool {
        !self.unknown_leases.is_empty()
    }

    /// Adds the TTLs of some of the [`Self::unknown_leases`] to the current chunk.
    pub fn add_leases(&mut self, mut leases: Vec<Lease>) {
        // A cut may have overtaken this lookup.
        leases.retain(|lease| self.unknown_leases.remove(&lease.id));
        if self.seen_leases.len() + leases.len() > SEEN_LEASES_MAX {
            self.seen_leases.clear();
        }
        // TTL 0 means that the lease is gone. If its ID is granted again, the new TTL must be queried.
        self.seen_leases.extend(leases.iter().filter(|lease| lease.ttl_s > 0).map(|lease| lease.id));
        self.chunk.leases.extend(leases);
    }

    /// Finishes the current chunk when no member is reachable to query lease TTLs. New leases are stored with TTL 0,
    /// and are queried again for the next chunk.
    pub fn cut_without_ttls(&mut self) -> Option<Chunk> {
        let unknown = self.unknown_leases.clone();
        let chunk = self.cut(Vec::new());
        self.unknown_leases = unknown;
        chunk
    }

    pub fn last_watermark_ms(&self) -> i64 {
        self.last_watermark_ms
    }

    /// Finishes and returns the current chunk, unless it is empty, and starts the next chunk.
    ///
    /// The caller queries the TTLs of [`Self::unknown_leases`] and passes them in `leases`. An omitted lease is stored
    /// with TTL 0, and is queried again when another row references it.
    pub fn cut(&mut self, leases: Vec<Lease>) -> Option<Chunk> {
        if self.chunk.watermarks.is_empty() && self.chunk.rows.is_empty() {
            return None;
        }
        if self.is_unfinished() {
            // The chunk ends in the middle of a fragmented revision. Timestamp that revision with the last watch
            // response, without waiting for the remaining fragments.
            self.add_watermark(self.last_revision.main, self.last_response_ms);
        }
        self.add_leases(leases);
        self.chunk.leases.extend(mem::take(&mut self.unknown_leases).into_iter().map(|id| Lease { id, ttl_s: 0 }));
        let next = Chunk {
            after: self.last_complete(),
            last: self.last_complete(),
            link: self.last_link.clone(),
            watermarks: Vec::new(),
            leases: Vec::new(),
            rows: Vec::new(),
            unfinished: false,
            ..self.chunk
        };
        let chunk = mem::replace(&mut self.chunk, next);
        self.chunk_bytes = 0;
        Some(Chunk { unfinished: self.is_unfinished(), ..chunk })
    }
}

fn encoded_size(row: &Row) -> usize {
    row.key.len() + row.value.len() + ROW_OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use quorate_proto::etcdserverpb::ResponseHeader;

    use super::*;

    fn put(revision: i64, key: &str, lease: i64) -> Event {
        let key = Bytes::copy_from_slice(key.as_bytes());
        let value = Bytes::from(format!("value {revision}"));
        let kv = KeyValue { key, create_revision: 2, mod_revision: revision, version: 3, value, lease };
        Event { r#type: EventType::Put as i32, kv: Some(kv), prev_kv: None }
    }

    fn delete(revision: i64, key: &str) -> Event {
        let key = Bytes::copy_from_slice(key.as_bytes());
        let kv = KeyValue { key, mod_revision: revision, ..KeyValue::default() };
        Event { r#type: EventType::Delete as i32, kv: Some(kv), prev_kv: None }
    }

    fn response(revision: i64, events: Vec<Event>) -> WatchResponse {
        let header = ResponseHeader { revision, raft_term: 3, ..ResponseHeader::default() };
        WatchResponse { header: Some(header), events, ..WatchResponse::default() }
    }

    fn link(event: Event) -> RowDigest {
        let mut builder = ChunkBuilder::new(7, WatchStart { revision: 1, link: None }, 0);
        builder.last_revision = Revision::new(event.kv.as_ref().unwrap().mod_revision - 1, 0);
        builder.start = None;
        builder.push_event(event).unwrap();
        builder.last_link.unwrap()
    }

    /// Returns a builder for a change log that ends at revision 4.
    fn builder(link: Option<RowDigest>) -> ChunkBuilder {
        ChunkBuilder::new(7, WatchStart { revision: 4, link }, 0)
    }

    fn row_revisions(chunk: &Chunk) -> Vec<(i64, i64)> {
        chunk.rows.iter().map(|row| row.revision().unwrap()).map(|revision| (revision.main, revision.sub)).collect()
    }

    fn round_trip(chunk: Option<Chunk>) -> Chunk {
        Chunk::parse(chunk.unwrap().encode_to_vec().into()).unwrap()
    }

    #[test]
    fn watch_events_are_encoded_as_etcd_mvcc_rows() {
        let mut builder = builder(None);
        builder.push(response(4, vec![put(4, "a", 0)]), 100).unwrap();
        builder.push(response(6, vec![put(5, "a", 0), put(5, "b", 0), delete(6, "a"), delete(6, "b")]), 200).unwrap();
        let chunk = round_trip(builder.cut(Vec::new()));
        assert_eq!((chunk.after, chunk.last, chunk.raft_term), (4, 6, 3));
        assert_eq!(chunk.link, Some(link(put(4, "a", 0))));
        assert_eq!(row_revisions(&chunk), [(5, 0), (5, 1), (6, 0), (6, 1)]);
        assert_eq!(chunk.rows[1].value, put(5, "b", 0).kv.unwrap().encode_to_vec());
        // The stored value contains only field 1, the key, with a length of 1 byte.
        assert_eq!((chunk.rows[3].key[17], chunk.rows[3].value.as_ref()), (b't', b"\x0a\x01b".as_slice()));
        assert_eq!(chunk.watermarks, [Watermark { revision: 6, unix_ms: 200, late_through: 0 }]);
        assert_eq!(builder.cut(Vec::new()), None);
    }

    #[test]
    fn progress_notification_advances_time_without_adding_rows() {
        let mut builder = builder(None);
        builder.push(response(4, vec![put(4, "a", 0)]), 100).unwrap();
        for now_ms in [200, 300, 400] {
            builder.push(response(4, Vec::new()), now_ms).unwrap();
        }
        let chunk = round_trip(builder.cut(Vec::new()));
        let watermarks: Vec<i64> = chunk.watermarks.iter().map(|watermark| watermark.unix_ms).collect();
        assert_eq!((chunk.after, chunk.last, watermarks), (4, 4, vec![200, 400]));
        // The clock jumps backward, but watermarks stay monotonic.
        builder.push(response(5, vec![put(5, "a", 0)]), 50).unwrap();
        assert_eq!(
            round_trip(builder.cut(Vec::new())).watermarks,
            [Watermark { revision: 5, unix_ms: 401, late_through: 0 }]
        );
    }

    #[test]
    fn timestamps_recover_after_large_backward_clock_jump() {
        const HOUR_MS: i64 = 3_600_000;
        let mut builder = builder(None);
        builder.push(response(4, vec![put(4, "a", 0)]), 100).unwrap();
        for (revision, now_ms) in [(5, 9 * HOUR_MS), (6, HOUR_MS), (7, HOUR_MS + 5000)] {
            builder.push(response(revision, vec![put(revision, "a", 0)]), now_ms).unwrap();
        }
        let watermarks = round_trip(builder.cut(Vec::new())).watermarks;
        let watermarks: Vec<(i64, i64)> =
            watermarks.iter().map(|watermark| (watermark.revision, watermark.unix_ms)).collect();
        assert_eq!(watermarks, [(5, HOUR_MS), (6, HOUR_MS + 1), (7, HOUR_MS + 5000)]);
    }

    #[test]
    fn divergence_rollback_and_compaction_are_reported_as_gaps() {
        let start_watch = |recorded: Event, events: Vec<Event>| {
            let mut builder = builder(Some(link(recorded)));
            builder
                .push(response(9, events), 100)
                .and_then(|()| builder.push(response(builder.last_revision.main, Vec::new()), 101))
        };
        let same = put(4, "a", 0);
        assert_eq!(start_watch(same.clone(), vec![same.clone(), put(5, "b", 0)]), Ok(()));
        for events in
            [vec![put(4, "b", 0), put(5, "b", 0)], vec![put(5, "b", 0)], vec![delete(4, "a")], vec![put(4, "b", 0)]]
        {
            assert_eq!(start_watch(same.clone(), events), Err(WatchError::Diverged(4)));
        }
        // A compaction at revision 4 has removed the tombstone.
        assert_eq!(start_watch(delete(4, "a"), vec![put(5, "b", 0)]), Ok(()));
        let mut builder = builder(None);
        assert!(builder.check_no_rollback(None, 3).unwrap_err().is_gap());
        assert_eq!([20, 21].map(|backup| builder.check_no_rollback(Some(backup), 20).is_ok()), [true, false]);
        let compacted = WatchResponse { canceled: true, compact_revision: 9, ..response(12, Vec::new()) };
        assert_eq!(builder.push(compacted, 100), Err(WatchError::Compacted { from: 4, compacted: 9 }));
    }

    #[test]
    fn revision_skipped_by_watch_is_detected() {
        let mut builder = builder(None);
        builder.push(response(4, vec![put(4, "a", 0)]), 100).unwrap();
        let error = builder.push(response(6, vec![put(6, "a", 0)]), 200).unwrap_err();
        assert_eq!(error, WatchError::Skipped { before: Revision::new(4, 0), got: 6 });
    }

    #[test]
    fn fragmented_revision_completes_with_last_fragment() {
        let mut builder = builder(None);
        let fragment = |events| WatchResponse { fragment: true, ..response(5, events) };
        builder.push(response(4, vec![put(4, "a", 0)]), 100).unwrap();
        builder.push(fragment(vec![put(5, "a", 0), put(5, "b", 0)]), 200).unwrap();
        assert_eq!(builder.last_complete(), 4);
        let first = round_trip(builder.cut(Vec::new()));
        assert_eq!(first.watermarks, [Watermark { revision: 5, unix_ms: 200, late_through: 0 }]);
        assert_eq!(
            (first.after, first.last, first.unfinished, row_revisions(&first)),
            (4, 5, true, vec![(5, 0), (5, 1)])
        );
        builder.push(response(5, vec![put(5, "c", 0)]), 300).unwrap();
        let second = round_trip(builder.cut(Vec::new()));
        assert_eq!((second.after, second.last, second.unfinished, row_revisions(&second)), (4, 5, false, vec![(5, 2)]));
        assert_eq!(second.link, Some(first.rows[1].digest()));
    }

    #[test]
    fn watch_resumes_at_last_complete_revision() {
        let mut builder = builder(None);
        builder.push(response(5, vec![put(4, "a", 0), put(5, "a", 0)]), 100).unwrap();
        builder.push(WatchResponse { fragment: true, ..response(6, vec![put(6, "a", 0)]) }, 200).unwrap();
        assert_eq!(builder.resume(), 5);
        // A second call before any response changes nothing.
        assert_eq!(builder.resume(), 5);
        builder.push(response(6, vec![put(5, "a", 0), put(6, "a", 0), put(6, "b", 0)]), 300).unwrap();
        let chunk = round_trip(builder.cut(Vec::new()));
        assert_eq!(row_revisions(&chunk), [(5, 0), (6, 0), (6, 1)]);
        assert_eq!(chunk.link, Some(link(put(4, "a", 0))));

        builder.resume();
        let error = builder.push(response(7, vec![put(6, "a", 0), put(7, "b", 0)]), 400).unwrap_err();
        assert_eq!(error, WatchError::Diverged(6));
    }

    #[test]
    fn revision_resent_in_fragments_after_watch_resume_is_recorded_once() {
        let mut builder = builder(None);
        let fragment = |revision, events| WatchResponse { fragment: true, ..response(revision, events) };
        builder.push(fragment(4, vec![put(4, "a", 0)]), 100).unwrap();
        assert_eq!(builder.resume(), 4);
        builder.push(response(5, vec![put(4, "a", 0), put(4, "b", 0), put(5, "a", 0), put(5, "b", 0)]), 200).unwrap();

        // The chunk is cut while the resumed watch is resending the chunk's last revision.
        assert_eq!(builder.resume(), 5);
        builder.push(fragment(5, vec![put(5, "a", 0)]), 300).unwrap();
        let first = round_trip(builder.cut(Vec::new()));
        assert_eq!(
            (first.after, first.last, first.unfinished, row_revisions(&first)),
            (4, 5, false, vec![(5, 0), (5, 1)])
        );
        builder.push(response(6, vec![put(5, "b", 0), put(6, "a", 0)]), 400).unwrap();
        let second = round_trip(builder.cut(Vec::new()));
        assert_eq!((second.after, second.last, row_revisions(&second)), (5, 6, vec![(6, 0)]));
        assert_eq!(second.link, Some(first.rows[1].digest()));
    }

    #[test]
    fn lease_with_unknown_ttl_is_queried_again_for_next_chunk() {
        let mut builder = builder(None);
        builder.push(response(5, vec![put(4, "a", 0), put(5, "a", 9)]), 100).unwrap();
        assert_eq!(round_trip(builder.cut_without_ttls()).leases, [Lease { id: 9, ttl_s: 0 }]);
        assert_eq!((builder.resume(), builder.unknown_leases()), (5, vec![9]));
    }

    #[test]
    fn lease_shared_by_several_keys_is_recorded_once() {
        let mut builder = builder(None);
        builder.push(response(6, vec![put(4, "a", 8), put(5, "a", 9), put(6, "b", 9)]), 100).unwrap();
        assert_eq!(builder.unknown_leases(), [9]);
        let lease = Lease { id: 9, ttl_s: 30 };
        assert_eq!(round_trip(builder.cut(vec![lease])).leases, [lease]);
        builder.push(response(7, vec![put(7, "a", 9)]), 200).unwrap();
        assert!(builder.unknown_leases().is_empty());
    }
}
