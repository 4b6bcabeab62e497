//! Verifies and installs a snapshot from another member.

use std::fmt;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use crate::backend::Family;
use crate::error::Error;
use crate::integrity::sums::Sums;
use crate::kv::row::RowKey;
use crate::shared::Shared;
use crate::state::State;
use crate::{Store, open};

/// Number of the latest revisions whose rows are compared before the replacement.
const COMPARED: i64 = 100;

/// A snapshot that has been read in full, so that a corrupt snapshot never replaces good data.
pub struct Prepared {
    folder: PathBuf,
    state: State,
}

impl fmt::Debug for Prepared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Prepared").field("directory", &self.folder).finish_non_exhaustive()
    }
}

impl Store {
    /// Reads the rows of a checkpoint in `folder`, whose files must be durable, and compares them with this store's
    /// history. This takes as long as opening a store of that size. This store stays available in the meantime.
    pub fn prepare(&self, folder: &Path) -> Result<Prepared, Error> {
        let options = &self.shared.options;
        let mut state = open::restore(options.engine.open_for_reading(folder, options)?)?;
        if !continues(&state, &self.shared)? {
            return Err(Error::OtherHistory);
        }
        // Close the new database, because its directory will be renamed and RocksDB opens files by their path.
        state.backend = self.shared.read().backend.clone();
        Ok(Prepared { folder: folder.to_owned(), state })
    }
}

/// Returns false if `new` contradicts this store: the last applied entry has another term, or the rows of the latest
/// revisions differ. Returns true if this store has applied more than `new`, because that can't be checked. Writes
/// continue while the rows are compared.
fn continues(new: &State, shared: &Shared) -> Result<bool, Error> {
    let (applied, revision, compacted, backend) = {
        let old = shared.read();
        (old.applied, old.revision, old.compacted, old.backend.clone())
    };
    if applied.index > new.applied.index {
        return Ok(true);
    }
    if new.terms.at(applied.index).is_some_and(|term| term != applied.term) {
        return Ok(false);
    }
    // Compare the rows too. If members have lost their persisted votes, two leaders can write different entries in the same term.
    let first = (revision - COMPARED).max(new.compacted).max(compacted).min(revision) + 1;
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
pub(crate) fn replace(shared: &Shared, Prepared { folder: from, mut state }: Prepared) -> Result<(), Error> {
    let Some(folder) = &shared.folder else {
        return Err(Error::Folder("a store in memory has no directory to replace; open it in a directory".to_owned()));
    };
    let mut folder = folder.lock();
    folder.adopt(&from, state.applied)?;
    state.backend = shared.options.engine.open(&folder.rows(), &shared.options)?;
    let sums = Sums::restore(&*state.backend, state.applied.index)?;
    install(shared, state, sums);
    Ok(())
}

fn install(shared: &Shared, mut new: State, sums: Sums) {
    let mut state = shared.write();
    *shared.sums.lock() = sums;
    new.generation = state.generation + 1;
    // Revoke all tokens. The log entries that this store skips may have deleted their users.
    state.tokens.end_all();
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
