//! Chooses where recording resumes: after the last chunk, or else at the newest backup.

use crate::changes::{Chunk, ChunkName, WatchStart};

/// A running summary of the stored chunks. It keeps no list of them, because there can be millions.
#[derive(Clone, Debug, Default)]
pub(super) struct StoreScan {
    pub(super) chunks: usize,
    /// The chunk with the highest revision. The recorder compares its last write with the cluster's, to detect a
    /// rollback. It skips that check if it can't read the chunk.
    pub(super) last: Option<ChunkName>,
}

impl StoreScan {
    /// Adds a chunk. Chunks can come in any order.
    pub(super) fn add(&mut self, name: ChunkName) {
        self.chunks += 1;
        self.last = self.last.into_iter().chain([name]).max_by_key(|name| (name.last_complete(), name.after));
    }

    /// `backup` is the revision of the newest backup, and `now` that of the cluster.
    pub(super) fn resume_revision(&self, backup: Option<i64>, now: i64) -> i64 {
        self.last.map(|name| name.last_complete()).or(backup).unwrap_or(now)
    }
}

/// Returns the start of a watch at `revision`, with the digest of that revision's last row if the chunk contains it.
pub(super) fn watch_start(revision: i64, chunk: Option<&Chunk>) -> WatchStart {
    let link = chunk.and_then(|chunk| {
        let mut rows = chunk.rows.iter().rev();
        let last = rows.find(|row| row.revision().is_ok_and(|at| at.main == revision));
        let is_before = chunk.after == revision && chunk.first_sub() == 0;
        last.map(crate::changes::Row::digest).or_else(|| chunk.link.clone().filter(|_| is_before))
    });
    WatchStart { revision, link }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(after: i64, last: i64) -> ChunkName {
        ChunkName { after, first_sub: 0, last, unfinished: false, sha256: [0; 8] }
    }

    fn resume_revision(chunks: &[ChunkName], backup: Option<i64>) -> i64 {
        let mut found = StoreScan::default();
        chunks.iter().for_each(|chunk| found.add(*chunk));
        found.resume_revision(backup, 20)
    }

    #[test]
    fn recording_resumes_at_last_chunk_else_backup_else_current_revision() {
        assert_eq!(resume_revision(&[name(5, 9), name(1, 5)], Some(12)), 9);
        assert_eq!([Some(12), None].map(|backup| resume_revision(&[], backup)), [12, 20]);
    }

    #[test]
    fn partly_stored_revision_is_recorded_again() {
        assert_eq!(resume_revision(&[name(1, 5), ChunkName { unfinished: true, ..name(5, 9) }], None), 8);
    }
}
