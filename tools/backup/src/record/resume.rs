//! Chooses where recording resumes: after the newest chunk at or before the cluster's revision, or else at the newest
//! backup.

use crate::changes::{Chunk, ChunkName, WatchStart};

/// A running summary of the stored chunks and backups. It keeps no list of chunks, because there can be millions.
#[derive(Clone, Debug, Default)]
pub(super) struct StoreScan {
    cluster_revision: i64,
    /// Revision of the cluster's newest backup at or before `cluster_revision`.
    pub(super) backup: Option<i64>,
    pub(super) chunks: usize,
    /// The newest chunk that ends at or before `cluster_revision`.
    newest: Option<ChunkName>,
    /// The revision after which the change log begins.
    start: Option<i64>,
    /// The last recorded revision.
    recorded: Option<i64>,
}

/// The revision at which recording resumes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ResumePoint {
    pub(super) revision: i64,
    /// The change log chunk that ends at `revision`. The recorder compares the chunk's last write with the cluster's,
    /// to detect a rollback. It skips that check if it can't read the chunk.
    pub(super) chunk: Option<ChunkName>,
    /// The last recorded revision, if the cluster has been rolled back to an earlier one.
    pub(super) rolled_back_from: Option<i64>,
    /// The revision after which the change log begins, or will begin.
    pub(super) log_start: i64,
}

impl StoreScan {
    pub(super) fn new(cluster_revision: i64) -> Self {
        Self { cluster_revision, ..Self::default() }
    }

    /// Adds a chunk. Chunks can come in any order.
    pub(super) fn add(&mut self, name: ChunkName) {
        let end = |name: ChunkName| (name.last_complete(), name.after);
        self.chunks += 1;
        self.start = Some(self.start.map_or(name.after, |start| start.min(name.after)));
        self.recorded = self.recorded.max(Some(name.last_complete()));
        if name.last_complete() <= self.cluster_revision && self.newest.is_none_or(|newest| end(newest) <= end(name)) {
            self.newest = Some(name);
        }
    }

    pub(super) fn resume_point(&self) -> ResumePoint {
        let Self { cluster_revision, backup, chunks: _, newest: chunk, start, recorded } = *self;
        let rolled_back_from = recorded.filter(|done| *done > cluster_revision);
        let revision = chunk.map(|name| name.last_complete()).or(backup).unwrap_or(cluster_revision);
        ResumePoint { revision, chunk, rolled_back_from, log_start: start.unwrap_or(revision).min(revision) }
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

    fn resume_point(chunks: &[ChunkName], backup: Option<i64>, cluster_revision: i64) -> ResumePoint {
        let mut found = StoreScan { backup, ..StoreScan::new(cluster_revision) };
        chunks.iter().for_each(|chunk| found.add(*chunk));
        found.resume_point()
    }

    #[test]
    fn recording_resumes_at_last_chunk_else_backup_else_current_revision() {
        assert_eq!(resume_point(&[name(5, 9), name(1, 5)], Some(12), 20).revision, 9);
        assert_eq!(resume_point(&[], Some(12), 20).revision, 12);
        let resume_point = resume_point(&[], None, 20);
        assert_eq!((resume_point.revision, resume_point.rolled_back_from), (20, None));
    }

    #[test]
    fn log_begins_with_first_chunk_else_where_recording_starts() {
        assert_eq!(resume_point(&[name(5, 9), name(3, 5)], Some(2), 20).log_start, 3);
        assert_eq!([Some(12), None].map(|backup| resume_point(&[], backup, 20).log_start), [12, 20]);
    }

    #[test]
    fn partly_stored_revision_is_recorded_again() {
        assert_eq!(resume_point(&[name(1, 5), ChunkName { unfinished: true, ..name(5, 9) }], None, 20).revision, 8);
    }

    #[test]
    fn recording_resumes_at_older_chunk_after_cluster_rollback() {
        let resume_point = resume_point(&[name(1, 5), name(5, 9)], None, 7);
        assert_eq!((resume_point.revision, resume_point.rolled_back_from), (5, Some(9)));
    }
}
