//! Stores rows in memory, for tests and simulation.

use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

use super::{Backend, Batch, Error, Family, RowKey, RowVisitor, View};
use crate::integrity::corruption::CorruptionTracker;

/// A value of `None` simulates a corrupt row.
type Rows = BTreeMap<(Family, Bytes), Option<Bytes>>;

/// A backend without files. All clones share the same rows. [`MemoryBackend::crash`] returns the rows that a crash
/// would leave.
#[derive(Debug, Clone, Default)]
pub struct MemoryBackend {
    state: Arc<Mutex<State>>,
    /// Locked by [`MemoryBackend::stall`] to make writers wait.
    disk: Arc<Mutex<()>>,
    corruption: CorruptionTracker,
}

#[derive(Debug, Default)]
struct State {
    rows: Arc<Rows>,
    flushed: Arc<Rows>,
    is_full: bool,
}

impl MemoryBackend {
    /// Returns an empty backend that reports reads of corrupt rows to `corruption`.
    pub fn with_tracker(corruption: CorruptionTracker) -> Self {
        Self { corruption, ..Self::default() }
    }

    /// Returns a new backend that has only the flushed rows, as after a crash.
    pub fn crash(&self) -> Self {
        let flushed = self.state.lock().flushed.clone();
        let state = State { rows: flushed.clone(), flushed, is_full: false };
        Self { state: Arc::new(Mutex::new(state)), ..Self::default() }
    }

    /// Makes writers wait, as a slow disk would, until the returned guard is dropped.
    pub fn stall(&self) -> MutexGuard<'_, ()> {
        self.disk.lock()
    }

    /// Sets whether writes fail, as on a full disk.
    pub fn set_full(&self, is_full: bool) {
        self.state.lock().is_full = is_full;
    }

    /// Corrupts row `number` (modulo the row count) of [`Family::Key`] until it is overwritten.
    pub fn corrupt_row(&self, number: usize) {
        let State { rows, flushed, .. } = &mut *self.state.lock();
        let keys: Vec<_> = rows.keys().filter(|(family, _)| *family == Family::Key).cloned().collect();
        let Some(key) = keys.get(number % keys.len().max(1)) else { return };
        for rows in [rows, flushed] {
            if let Some(row) = Arc::make_mut(rows).get_mut(key) {
                *row = None;
            }
        }
    }

    fn view(&self) -> MemorySnapshot {
        MemorySnapshot { rows: self.state.lock().rows.clone(), corruption: self.corruption.clone() }
    }
}

/// A point-in-time view of the rows.
struct MemorySnapshot {
    rows: Arc<Rows>,
    corruption: CorruptionTracker,
}

impl MemorySnapshot {
    /// Returns the error for a corrupt row, and records it.
    fn corruption_error(&self) -> Error {
        let error = Error::Corrupt("a row in memory was corrupted by fault injection".to_owned());
        self.corruption.report(&error);
        error
    }
}

impl View for MemorySnapshot {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, Error> {
        match self.rows.get(&(family, Bytes::copy_from_slice(key))) {
            Some(Some(value)) => Ok(Some(value.clone())),
            Some(None) => Err(self.corruption_error()),
            None => Ok(None),
        }
    }

    fn rows(&self, keys: &[RowKey]) -> Result<Vec<Option<Bytes>>, Error> {
        keys.iter().map(|key| self.get(Family::Key, key.as_bytes())).collect()
    }

    fn scan(&self, family: Family, from: &[u8], to: Option<&[u8]>, each: &mut RowVisitor<'_>) -> Result<(), Error> {
        let from = (family, Bytes::copy_from_slice(from));
        for ((_, key), value) in self
            .rows
            .range((Bound::Included(from), Bound::Unbounded))
            .take_while(|((group, key), _)| *group == family && to.is_none_or(|to| &key[..] < to))
        {
            let Some(value) = value else { return Err(self.corruption_error()) };
            if each(key, value).is_break() {
                break;
            }
        }
        Ok(())
    }
}

impl View for MemoryBackend {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.view().get(family, key)
    }

    fn rows(&self, keys: &[RowKey]) -> Result<Vec<Option<Bytes>>, Error> {
        self.view().rows(keys)
    }

    fn scan(&self, family: Family, from: &[u8], to: Option<&[u8]>, each: &mut RowVisitor<'_>) -> Result<(), Error> {
        self.view().scan(family, from, to, each)
    }
}

impl Backend for MemoryBackend {
    fn snapshot(&self) -> Box<dyn View + '_> {
        Box::new(self.view())
    }

    fn wait_writable(&self) -> Result<(), Error> {
        drop(self.disk.lock());
        Ok(())
    }

    fn write(&self, batch: Batch) -> Result<(), Error> {
        let mut state = self.state.lock();
        if state.is_full {
            return Err(Error::file("memory")(io::ErrorKind::StorageFull.into()));
        }
        // Copies all rows if a snapshot or the flushed state shares them. Tests have few rows, so this is fast enough.
        let rows = Arc::make_mut(&mut state.rows);
        for (key, value) in batch.rows {
            rows.insert((Family::Key, Bytes::copy_from_slice(key.as_bytes())), Some(value));
        }
        for key in batch.removed {
            rows.remove(&(Family::Key, Bytes::copy_from_slice(key.as_bytes())));
        }
        for (family, key, value) in batch.others {
            match value {
                Some(value) => drop(rows.insert((family, key), Some(value))),
                None => drop(rows.remove(&(family, key))),
            }
        }
        Ok(())
    }

    fn flush(&self) -> Result<(), Error> {
        let mut state = self.state.lock();
        state.flushed = state.rows.clone();
        Ok(())
    }

    fn compact(&self) -> Result<(), Error> {
        Ok(())
    }

    fn checkpoint(&self, dir: &Path) -> Result<u64, Error> {
        Err(Error::Dir(format!("a store in memory cannot be copied to {}; open it in a directory", dir.display())))
    }

    fn discard(&self) {}
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::revision::Revision;

    #[test]
    fn corrupt_row_fails_reads_and_is_reported_until_overwritten() {
        let corruption = CorruptionTracker::default();
        let memory = MemoryBackend::with_tracker(corruption.clone());
        let key = RowKey::put(Revision::new(2, 0));
        let write = |value: &'static str| {
            memory.write(Batch { rows: vec![(key, value.into())], ..Batch::default() }).unwrap();
        };
        write("old");
        memory.flush().unwrap();
        memory.corrupt_row(7);
        assert_eq!(corruption.reason(), None);
        assert!(memory.rows(&[key]).is_err_and(|error| error.is_data_loss()));
        assert!(corruption.reason().is_some());
        assert!(memory.crash().rows(&[key]).is_err(), "the corruption must survive a crash");
        write("new");
        assert_eq!(memory.rows(&[key]).unwrap(), [Some(Bytes::from("new"))]);
    }
}
