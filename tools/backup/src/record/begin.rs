//! Chooses where recording resumes: after the newest chunk at or before the cluster's revision, or else at the newest
//! backup.

use crate::changes::{Chunk, Name, Start};

/// A running summary of the stored chunks and backups. It keeps no list of chunks, because there can be millions.
#[derive(Clone, Debug, Default)]
pub(super) struct Recorded {
    /// The cluster's revision.
    now: i64,
    /// Revision of the cluster's newest backup at or before `now`.
    pub(super) backup: Option<i64>,
    /// Number of chunks.
    pub(super) chunks: usize,
    /// The newest chunk that ends at or before `now`.
    newest: Option<Name>,
    /// The last recorded revision.
    recorded: Option<i64>,
}

/// The revision at which recording resumes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Begin {
    pub(super) revision: i64,
    /// The chunk that ends at `revision`. If the recorder can read it, it compares the chunk's last row with the
    /// cluster's.
    pub(super) chunk: Option<Name>,
    /// The last recorded revision, if the cluster has been rolled back to an earlier one.
    pub(super) gone_back_from: Option<i64>,
    pub(super) has_backup: bool,
}

impl Recorded {
    /// Creates an empty summary for a cluster at revision `now`.
    pub(super) fn at(now: i64) -> Self {
        Self { now, ..Self::default() }
    }

    /// Adds a chunk. Chunks can come in any order.
    pub(super) fn add(&mut self, name: Name) {
        let end = |name: Name| (name.done(), name.after);
        self.chunks += 1;
        self.recorded = self.recorded.max(Some(name.done()));
        if name.done() <= self.now && self.newest.is_none_or(|newest| end(newest) <= end(name)) {
            self.newest = Some(name);
        }
    }

    pub(super) fn begin(&self) -> Begin {
        let Self { now, backup, chunks: _, newest: chunk, recorded } = *self;
        let gone_back_from = recorded.filter(|done| *done > now);
        let revision = chunk.map(|name| name.done()).or(backup).unwrap_or(now);
        Begin { revision, chunk, gone_back_from, has_backup: backup.is_some() }
    }
}

/// Returns the start of a watch at `revision`, with the digest of that revision's last row if the chunk contains it.
pub(super) fn start(revision: i64, chunk: Option<&Chunk>) -> Start {
    let link = chunk.and_then(|chunk| {
        let mut rows = chunk.rows.iter().rev();
        let last = rows.find(|row| row.revision().is_ok_and(|at| at.main == revision));
        let is_before = chunk.after == revision && chunk.first_sub() == 0;
        last.map(crate::changes::Row::link).or_else(|| chunk.link.clone().filter(|_| is_before))
    });
    Start { revision, link }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(after: i64, last: i64) -> Name {
        Name { after, first_sub: 0, last, unfinished: false, sha256: [0; 8] }
    }

    fn begin(chunks: &[Name], backup: Option<i64>, now: i64) -> Begin {
        let mut found = Recorded { backup, ..Recorded::at(now) };
        chunks.iter().for_each(|chunk| found.add(*chunk));
        found.begin()
    }

    #[test]
    fn recording_resumes_at_last_chunk_else_backup_else_current_revision() {
        assert_eq!(begin(&[name(5, 9), name(1, 5)], Some(12), 20).revision, 9);
        assert_eq!(begin(&[], Some(12), 20).revision, 12);
        let begin = begin(&[], None, 20);
        assert_eq!((begin.revision, begin.has_backup, begin.gone_back_from), (20, false, None));
    }

    #[test]
    fn partly_stored_revision_is_recorded_again() {
        assert_eq!(begin(&[name(1, 5), Name { unfinished: true, ..name(5, 9) }], None, 20).revision, 8);
    }

    #[test]
    fn recording_resumes_at_older_chunk_after_cluster_rollback() {
        let begin = begin(&[name(1, 5), name(5, 9)], None, 7);
        assert_eq!((begin.revision, begin.gone_back_from), (5, Some(9)));
    }
}
