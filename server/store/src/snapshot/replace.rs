//! Verifies and installs a snapshot from another member.

use std::fmt;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use quorate_machine::mark;

use crate::backend::Family;
use crate::error::Error;
use crate::integrity::checksums::Checksums;
use crate::kv::row::RowKey;
use crate::shared::Shared;
use crate::state::State;
use crate::{Store, open, partial};

/// Number of recent local revisions that are compared with a snapshot before it is installed.
const COMPARED_REVISIONS: i64 = 100;

/// A snapshot that has been read in full, so that a corrupt snapshot never replaces good data.
pub struct PreparedSnapshot {
    dir: PathBuf,
    state: State,
}

impl fmt::Debug for PreparedSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PreparedSnapshot").field("directory", &self.dir).finish_non_exhaustive()
    }
}

impl Store {
    /// Returns a guard that keeps the current database open. If a snapshot replaces the database, the thread that drops
    /// the last guard closes and deletes it.
    pub fn hold_database(&self) -> impl Send + use<> {
        self.shared.read().backend.clone()
    }

    /// Reads the rows of a checkpoint in `dir`, whose files must be durable, and compares them with this store's
    /// history. It reads every value. This store stays available in the meantime.
    pub fn prepare(&self, dir: &Path) -> Result<PreparedSnapshot, Error> {
        let options = &self.shared.options;
        let mut state = open::restore(options.engine.open_read_only(dir, options)?, options)?;
        if !extends_history(&state, &self.shared)? {
            return Err(Error::DivergedHistory);
        }
        // Close the new database, because its directory will be renamed and RocksDB opens files by their path.
        state.backend = self.shared.read().backend.clone();
        Ok(PreparedSnapshot { dir: dir.to_owned(), state })
    }
}

/// Checks that the received snapshot `new` continues this store's history. Returns false if it has another term at this
/// store's applied index, or other rows at this store's latest revisions. A snapshot that is older than this store
/// can't be checked, and passes. Writes continue during the check.
fn extends_history(new: &State, shared: &Shared) -> Result<bool, Error> {
    let (applied, revision, compacted, backend) = {
        let old = shared.read();
        (old.applied, old.revision, old.compacted, old.backend.clone())
    };
    if applied.index > new.applied.index {
        mark!("store: received snapshot is older than the store");
        return Ok(true);
    }
    if new.terms.at(applied.index).is_some_and(|term| term != applied.term) {
        return Ok(false);
    }
    // Compare the rows too. If members have lost their persisted votes, two leaders can write different entries in the
    // same term.
    let first = (revision - COMPARED_REVISIONS).max(new.compacted).max(compacted).min(revision) + 1;
    let (from, to) = (RowKey::bound(first), RowKey::bound(revision + 1));
    let mut same = Ok(true);
    let compared = backend.scan(Family::Key, &from, Some(&to), &mut |key, value| {
        same = new.backend.get(Family::Key, key).map(|found| found.is_some_and(|found| found == value));
        if matches!(same, Ok(true)) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    // If the local rows are unreadable, accept the snapshot.
    if compared.is_err() { Ok(true) } else { same }
}

/// Installs a prepared snapshot. Reads in progress continue on the old database, which is deleted when the last one
/// finishes.
pub(crate) fn replace(
    shared: &Shared,
    PreparedSnapshot { dir: from, mut state }: PreparedSnapshot,
) -> Result<(), Error> {
    let Some(dir) = &shared.dir else {
        return Err(Error::Dir("a store in memory has no directory to replace; open it in a directory".to_owned()));
    };
    let mut dir = dir.lock();
    dir.install(&from, state.applied)?;
    state.backend = shared.options.engine.open(&dir.db_path(), &shared.options)?;
    partial::remove(&*state.backend)?;
    let checksums = Checksums::restore(&*state.backend, state.applied.index)?;
    install(shared, state, checksums);
    Ok(())
}

fn install(shared: &Shared, mut new: State, checksums: Checksums) {
    let mut state = shared.write();
    *shared.checksums.lock() = checksums;
    new.generation = state.generation + 1;
    // Revoke all tokens. The log entries that this store skips may have deleted their users.
    state.tokens.invalidate_all();
    new.tokens = state.tokens.clone();
    // These hashes belong to the old rows.
    shared.compaction_hashes.lock().clear();
    let (applied, finished) = (new.applied, new.finished);
    let old = std::mem::replace(&mut *state, new);
    shared.publish(&state);
    *shared.flushed.lock() = applied;
    drop(state);
    shared.finished.send_replace(finished);
    old.backend.discard();
}
