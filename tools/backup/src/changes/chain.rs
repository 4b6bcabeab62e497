//! Selects the change log rows to replay for a point-in-time recovery.

use jiff::Timestamp;
use quorate_format::revision::{Revision, RevisionKey};

use super::chunk::follows;
use super::{Chunk, ChunkName, Lease, Row, RowDigest, Watermark};

/// Stitches chunks into a gapless sequence of MVCC rows after a backup. Chunks must be fed in name order.
///
/// Chunks may overlap. If the cluster was rolled back to an earlier revision, chunks of the abandoned history are
/// skipped.
#[derive(Clone, Debug)]
pub struct ChunkChain {
    cluster_id: u64,
    target: RecoveryTarget,
    position: Revision,
    /// The last complete revision.
    last_complete: i64,
    /// Digests of two replayed rows: the last row of the last complete revision, and the newest row. Later chunks are
    /// compared with them to detect a cluster that was rolled back and reused revision numbers.
    links: [Option<RowDigest>; 2],
    last_watermark: Option<Watermark>,
    /// The revision at which the replay stops. When restoring to a time, it is `None` until the replay reaches that
    /// time in the change log.
    until: Option<i64>,
    /// Set if the target time is inside an outage of the recorder.
    outage: Option<Outage>,
}

/// A time in which the recorder received nothing, although the cluster went from one revision to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outage {
    pub before: RecoveryPoint,
    pub after: RecoveryPoint,
}

/// The target of a point-in-time recovery (PITR).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecoveryTarget {
    Revision(i64),
    /// The last revision that the recorder had received at this Unix time.
    UnixMs(i64),
}

impl RecoveryTarget {
    /// Returns whether the named chunk may be needed to reach this target from a backup at `revision`.
    pub fn may_need(self, name: &ChunkName, revision: i64) -> bool {
        match self {
            Self::Revision(until) => name.last > revision && name.after < until,
            // A chunk without later rows still has timestamps.
            Self::UnixMs(_) => name.last >= revision,
        }
    }
}

/// Whether a restore needs a chunk, judging by its name alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChunkRelevance {
    Skip,
    Needed,
    /// The change log has a gap before this chunk, and no later chunk can fill it.
    AfterGap,
}

/// The latest state that can be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecoveryPoint {
    pub revision: i64,
    /// Latest time at which `revision` was still the newest revision that the recorder had received.
    pub unix_ms: Option<i64>,
}

impl RecoveryPoint {
    pub fn time(&self) -> Option<Timestamp> {
        self.unix_ms.and_then(|ms| Timestamp::from_millisecond(ms).ok())
    }
}

impl ChunkChain {
    /// Starts after a backup at `revision`. `link` is the digest of that revision's last row, if the backup has it.
    pub fn new(cluster_id: u64, revision: i64, link: Option<RowDigest>, target: RecoveryTarget) -> Self {
        let until = match target {
            RecoveryTarget::Revision(until) => Some(until),
            RecoveryTarget::UnixMs(_) => None,
        };
        // The backup has all rows of this revision.
        let position = Revision::new(revision, i64::MAX - 1);
        Self {
            cluster_id,
            target,
            position,
            last_complete: revision,
            links: [link.clone(), link],
            last_watermark: None,
            until,
            outage: None,
        }
    }

    /// Returns whether the recovery target has been reached.
    pub fn is_complete(&self) -> bool {
        self.until.is_some_and(|until| self.last_complete >= until)
    }

    pub fn outage(&self) -> Option<Outage> {
        self.outage
    }

    pub fn reached(&self) -> RecoveryPoint {
        RecoveryPoint { revision: self.last_complete, unix_ms: self.last_watermark.map(|watermark| watermark.unix_ms) }
    }

    /// Returns the digest of the last row of the revision reached, if it is known.
    pub fn link(&self) -> Option<RowDigest> {
        self.links[0].clone()
    }

    pub fn relevance(&self, name: &ChunkName) -> ChunkRelevance {
        if name.after > self.last_complete {
            return ChunkRelevance::AfterGap;
        }
        if name.last < self.last_complete || self.is_complete() {
            return ChunkRelevance::Skip;
        }
        // A chunk recorded while the cluster was idle has no new rows. A restore to a time still needs it, because its
        // timestamps show that nothing was written in that period.
        let is_old = name.last == self.last_complete && !matches!(self.target, RecoveryTarget::UnixMs(_));
        if is_old { ChunkRelevance::Skip } else { ChunkRelevance::Needed }
    }

    /// Makes a timeline that began without a bump prove that it has the last row of `parent`. Its member may have gone
    /// back before the recovery, and have other writes at those revisions.
    pub fn continue_after(&mut self, parent: &Self) {
        if self.last_complete == parent.last_complete {
            self.links = [parent.link(), parent.link()];
        }
    }

    /// Returns the leases and rows that the chunk adds. Both are empty if it belongs to a divergent history.
    pub fn append(&mut self, chunk: Chunk) -> (Vec<Lease>, Vec<Row>) {
        let nothing = (Vec::new(), Vec::new());
        if chunk.cluster_id != self.cluster_id || chunk.after > self.last_complete || !self.is_same_history(&chunk) {
            return nothing;
        }
        let at = self.position;
        let new = chunk.rows.into_iter().filter_map(|row| row.revision().ok().map(|revision| (revision, row)));
        let mut new = new.skip_while(|(revision, _)| *revision <= at).peekable();
        // Skip the chunk if there is a gap before its first new row.
        if new.peek().is_some_and(|(revision, _)| !follows(at, *revision)) {
            return nothing;
        }
        self.apply_watermarks(&chunk.watermarks);
        let (last, unfinished, until) = (chunk.last, chunk.unfinished, self.until);
        let mut added = Vec::new();
        for (revision, row) in new.take_while(|(revision, _)| until.is_none_or(|until| revision.main <= until)) {
            if revision.main > self.position.main {
                self.last_complete = self.position.main;
                self.links[0] = self.links[1].take();
            }
            self.links[1] = Some(row.digest());
            self.position = revision;
            added.push(row);
        }
        if self.position.main < last || (self.position.main == last && !unfinished) {
            self.last_complete = self.position.main;
            self.links[0] = self.links[1].clone();
        }
        (chunk.leases, added)
    }

    /// Returns whether `chunk` continues the history replayed so far. A cluster that was rolled back reuses revision
    /// numbers for different writes, so the last replayed rows are compared with the chunk's versions of them. If the
    /// chunk covers none of those rows, it is accepted.
    fn is_same_history(&self, chunk: &Chunk) -> bool {
        self.links.iter().flatten().all(|link| {
            let main = main_revision(link);
            if let Ok(at) = chunk.rows.binary_search_by(|row| row.key.cmp(&link.key)) {
                let next = chunk.rows.get(at + 1).and_then(|row| row.revision().ok());
                let is_longer = main <= self.last_complete && next.is_some_and(|next| next.main == main);
                return chunk.rows[at].digest() == *link && !is_longer;
            }
            let first_whole = chunk.after + if chunk.first_sub() > 0 { 2 } else { 1 };
            // The chunk covers this whole revision but lacks the row, so the histories differ.
            if (first_whole..=chunk.last_complete()).contains(&main) {
                return false;
            }
            match &chunk.link {
                Some(other) if other.key == link.key => other == link,
                Some(other) => main_revision(other) != main || chunk.first_sub() > 0,
                None => true,
            }
        })
    }

    fn apply_watermarks(&mut self, watermarks: &[Watermark]) {
        // A watermark records when a revision was received. Ignore watermarks of revisions that the replay has already
        // passed: they may come from a second recorder that received those revisions later.
        let (done, is_done) = (self.last_complete, self.is_complete());
        for watermark in watermarks.iter().filter(|watermark| watermark.revision >= done && !is_done) {
            match self.target {
                RecoveryTarget::Revision(until) => {
                    self.last_watermark = Some(*watermark);
                    if watermark.revision >= until {
                        return;
                    }
                }
                RecoveryTarget::UnixMs(target_ms) if watermark.late_through > done && watermark.unix_ms > target_ms => {
                    let revision = self.last_watermark.map_or(done, |last| last.revision);
                    let before = RecoveryPoint { revision, ..self.reached() };
                    let after = RecoveryPoint { revision: watermark.late_through, unix_ms: Some(watermark.unix_ms) };
                    (self.outage, self.until) = (Some(Outage { before, after }), Some(done));
                    return;
                }
                // The cluster had later revisions at this time.
                RecoveryTarget::UnixMs(_) if watermark.late_through > watermark.revision => {}
                RecoveryTarget::UnixMs(target_ms) => {
                    // Timestamps may arrive out of order, so keep the latest one up to the target. Chunks are read in
                    // name order, and the names of chunks recorded while the cluster was idle differ only in their
                    // checksum.
                    let order = |watermark: Watermark| (watermark.revision, watermark.unix_ms);
                    if watermark.unix_ms <= target_ms
                        && self.last_watermark.is_none_or(|last| order(last) < order(*watermark))
                    {
                        self.last_watermark = Some(*watermark);
                    }
                    if watermark.unix_ms >= target_ms {
                        self.until = Some(self.last_watermark.map_or(done, |last| last.revision));
                        return;
                    }
                }
            }
        }
    }
}

fn main_revision(link: &RowDigest) -> i64 {
    RevisionKey::parse(&link.key).map_or(0, |key| key.revision.main)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::chunk::tests::{chunk, row};
    use super::*;

    fn name(chunk: &Chunk, number: u8) -> ChunkName {
        let Chunk { after, last, unfinished, .. } = *chunk;
        ChunkName { after, first_sub: chunk.first_sub(), last, unfinished, sha256: [number; 8] }
    }

    /// Replays the chunks on top of a backup at revision 4.
    fn replay(mut chunks: Vec<Chunk>, target: RecoveryTarget) -> (ChunkChain, Vec<Row>) {
        chunks.sort_by_key(|chunk| name(chunk, 0));
        let mut chain = ChunkChain::new(7, 4, Some(row(4, 0, "v").digest()), target);
        let mut rows = Vec::new();
        for (chunk, number) in chunks.into_iter().zip(0..) {
            match chain.relevance(&name(&chunk, number)) {
                ChunkRelevance::Skip => {}
                ChunkRelevance::Needed => rows.extend(chain.append(chunk).1),
                ChunkRelevance::AfterGap => break,
            }
        }
        (chain, rows)
    }

    fn rows(mains: std::ops::RangeInclusive<i64>) -> Vec<Row> {
        mains.map(|main| row(main, 0, "v")).collect()
    }

    fn check(chunks: Vec<Chunk>, target: RecoveryTarget, is_complete: bool, expected: Vec<Row>) {
        let (chain, rows) = replay(chunks, target);
        assert_eq!(
            (chain.is_complete(), chain.reached().revision),
            (is_complete, expected.len() as i64 + 4),
            "{chain:?}"
        );
        assert_eq!(rows, expected);
    }

    /// Returns a chunk of a divergent history: the same revisions with different values.
    fn divergent_chunk(after: i64, last: i64) -> Chunk {
        let mut chunk = chunk(after, last);
        chunk.link = Some(row(after, 0, "w").digest());
        chunk.rows = (after + 1..=last).map(|main| row(main, 0, "w")).collect();
        chunk
    }

    #[test]
    fn replay_reaches_every_recorded_revision() {
        for until in 5..=12 {
            let chunks = vec![chunk(4, 6), chunk(6, 6), chunk(6, 9), chunk(9, 12)];
            check(chunks, RecoveryTarget::Revision(until), true, rows(5..=until));
        }
        check(Vec::new(), RecoveryTarget::Revision(4), true, Vec::new());
    }

    #[test]
    fn replay_stops_at_last_revision_before_gap() {
        let (chain, _) = replay(vec![chunk(4, 6), chunk(7, 9)], RecoveryTarget::Revision(8));
        assert_eq!((chain.is_complete(), chain.reached()), (false, RecoveryPoint { revision: 6, unix_ms: Some(6000) }));
        check(vec![chunk(5, 9)], RecoveryTarget::Revision(8), false, Vec::new());
        check(vec![chunk(4, 9)], RecoveryTarget::Revision(10), false, rows(5..=9));
    }

    #[test]
    fn overlapping_chunks_yield_each_row_once() {
        check(
            vec![chunk(2, 6), chunk(3, 8), chunk(4, 7), chunk(7, 12)],
            RecoveryTarget::Revision(11),
            true,
            rows(5..=11),
        );
    }

    #[test]
    fn time_target_resolves_to_last_revision_received_by_then() {
        for (ms, until) in [(4000, 4), (5999, 5), (6000, 6), (6001, 6), (9000, 9)] {
            check(vec![chunk(4, 6), chunk(6, 9)], RecoveryTarget::UnixMs(ms), true, rows(5..=until));
        }
        // A time after the last watermark can't be reached.
        check(vec![chunk(4, 6), chunk(6, 9)], RecoveryTarget::UnixMs(9001), false, rows(5..=9));
        let mut idle = chunk(9, 9);
        idle.watermarks = vec![Watermark { revision: 9, unix_ms: 60_000, late_through: 0 }];
        check(vec![chunk(4, 9), idle], RecoveryTarget::UnixMs(59_000), true, rows(5..=9));
    }

    #[test]
    fn replay_skips_chunks_of_divergent_history() {
        check(vec![divergent_chunk(4, 9), chunk(4, 7)], RecoveryTarget::Revision(6), true, rows(5..=6));
        check(vec![chunk(4, 7), divergent_chunk(7, 9)], RecoveryTarget::Revision(8), false, rows(5..=7));
        check(vec![chunk(4, 7), divergent_chunk(6, 9), chunk(7, 9)], RecoveryTarget::Revision(8), true, rows(5..=8));
        let mut more_writes = chunk(6, 9);
        more_writes.rows.insert(1, row(7, 1, "v"));
        check(vec![chunk(4, 7), more_writes], RecoveryTarget::Revision(8), false, rows(5..=7));
        let foreign = Chunk { cluster_id: 8, ..chunk(4, 9) };
        check(vec![foreign], RecoveryTarget::Revision(6), false, Vec::new());
    }

    /// Returns chunks in which the five rows of revision 6 span three chunks. The last chunk also holds revision 7.
    fn split_revision_chunks() -> Vec<Chunk> {
        let piece = |rows: Vec<Row>, link: Row, unfinished, watermarks: &[(i64, i64)]| {
            let last = rows.last().unwrap().revision().unwrap().main;
            let watermarks = watermarks
                .iter()
                .map(|(revision, unix_ms)| Watermark { revision: *revision, unix_ms: *unix_ms, late_through: 0 })
                .collect();
            Chunk { after: 5, last, unfinished, link: Some(link.digest()), watermarks, rows, ..chunk(5, 6) }
        };
        vec![
            chunk(4, 5),
            piece(vec![row(6, 0, "v"), row(6, 1, "v")], row(5, 0, "v"), true, &[(6, 6000)]),
            piece(vec![row(6, 2, "v"), row(6, 3, "v")], row(6, 1, "v"), true, &[(6, 6500)]),
            piece(vec![row(6, 4, "v"), row(7, 0, "v")], row(6, 3, "v"), false, &[(6, 6900), (7, 7000)]),
        ]
    }

    #[test]
    fn revision_split_across_chunks_is_restored_only_if_complete() {
        for target in [RecoveryTarget::Revision(6), RecoveryTarget::UnixMs(6100), RecoveryTarget::UnixMs(6950)] {
            let (chain, rows) = replay(split_revision_chunks(), target);
            assert_eq!((chain.is_complete(), chain.last_complete, rows.len()), (true, 6, 6), "{target:?}");
            for missing in 1..4 {
                let mut pieces = split_revision_chunks();
                pieces.remove(missing);
                let (chain, _) = replay(pieces, target);
                assert_eq!((chain.is_complete(), chain.reached().revision), (false, 5), "{target:?} without {missing}");
            }
        }
        let (chain, rows) = replay(split_revision_chunks(), RecoveryTarget::UnixMs(5500));
        assert_eq!((chain.is_complete(), rows), (true, self::rows(5..=5)));
    }

    proptest! {
        #[test]
        fn replayed_rows_are_independent_of_chunk_boundaries(
            cuts in prop::collection::vec((0_i64..20, 1_i64..8), 1..20),
            until in 5_i64..24,
        ) {
            let mut chunks: Vec<Chunk> = cuts.iter().map(|(after, more)| chunk(4 + after, 4 + after + more)).collect();
            // The last revision that the chunks reach without a gap.
            let mut reachable = 4;
            while let Some(further) = chunks.iter().filter(|c| c.after <= reachable).map(|c| c.last).max().filter(|l| *l > reachable) {
                reachable = further;
            }
            chunks.extend(cuts.iter().map(|(after, more)| divergent_chunk(4 + after, 4 + after + more)));
            let (chain, rows) = replay(chunks, RecoveryTarget::Revision(until));
            prop_assert_eq!(chain.is_complete(), reachable >= until);
            prop_assert_eq!(rows, self::rows(5..=until.min(reachable)));
        }
    }
}
