//! Rebuilds the index on a second thread, while the caller reads the next rows.

use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::{self, JoinHandle};
use std::{io, mem, panic};

use super::{Index, RestoredRow};

/// Size at which a batch goes to the thread: enough rows to amortize the wake-up.
const BATCH_BYTES: usize = 512 << 10;
/// Number of batches that may wait for the thread.
const QUEUED_BATCHES: usize = 2;

/// Builds an index from stored rows. If they fit into one batch, it starts no thread. The thread does no I/O and keeps
/// the order of the rows, so the result is deterministic. It exits when the builder is dropped.
#[derive(Default)]
pub struct Builder {
    batch: Batch,
    /// Empty while there is a worker.
    index: Index,
    worker: Option<Worker>,
}

impl Builder {
    /// Adds a row, like [`Index::restore`]. Returns an error if the thread can't be started.
    pub fn push(&mut self, key: &[u8], row: RestoredRow) -> io::Result<()> {
        self.batch.push(key, row);
        if self.batch.is_full() {
            let worker = self.worker.take().map_or_else(|| Worker::start(mem::take(&mut self.index)), Ok)?;
            // This fails only if the thread has panicked, which `finish` propagates.
            let _ = worker.batches.send(self.batch.take());
            self.worker = Some(worker);
        }
        Ok(())
    }

    /// Returns the memory of the rows so far.
    pub fn memory_bytes(&mut self) -> usize {
        self.index = mem::take(self).finish();
        self.index.memory_bytes()
    }

    pub fn finish(self) -> Index {
        self.batch.add_to(self.worker.map_or(self.index, Worker::join))
    }
}

struct Worker {
    batches: SyncSender<Batch>,
    thread: JoinHandle<Index>,
}

impl Worker {
    fn start(index: Index) -> io::Result<Self> {
        let (batches, received) = sync_channel::<Batch>(QUEUED_BATCHES);
        let build = move || received.into_iter().fold(index, |index, batch| batch.add_to(index));
        Ok(Self { batches, thread: thread::Builder::new().name("index".to_owned()).spawn(build)? })
    }

    fn join(self) -> Index {
        drop(self.batches);
        self.thread.join().unwrap_or_else(|payload| panic::resume_unwind(payload))
    }
}

#[derive(Default)]
struct Batch {
    /// The keys of all rows, concatenated.
    keys: Vec<u8>,
    /// Each row, with the end offset of its key.
    rows: Vec<(RestoredRow, usize)>,
}

impl Batch {
    fn push(&mut self, key: &[u8], row: RestoredRow) {
        self.keys.extend_from_slice(key);
        self.rows.push((row, self.keys.len()));
    }

    fn is_full(&self) -> bool {
        self.keys.len() + size_of_val(self.rows.as_slice()) >= BATCH_BYTES
    }

    /// Takes the rows, and leaves capacity for as many new ones.
    fn take(&mut self) -> Self {
        let next = Self { keys: Vec::with_capacity(self.keys.len()), rows: Vec::with_capacity(self.rows.len()) };
        mem::replace(self, next)
    }

    fn add_to(self, mut index: Index) -> Index {
        let mut start = 0;
        for (row, end) in self.rows {
            index.restore(&self.keys[start..end], row);
            start = end;
        }
        index
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::revision::Revision;

    #[test]
    fn built_index_has_every_version_with_and_without_thread() {
        let key = |main: i64| format!("/key/{}", main * 7919 % 5000).into_bytes();
        for (rows, has_thread) in [(0, false), (100, false), (40_000, true)] {
            let (mut builder, mut expected) = (Builder::default(), Index::new());
            for main in 1..=rows {
                let (version, _) = expected.put(&key(main), Revision::new(main, 0), 1);
                builder.push(&key(main), RestoredRow::Put(version)).unwrap();
            }
            assert_eq!(builder.worker.is_some(), has_thread);
            let built = builder.finish();
            assert_eq!(built.len_keys(), expected.len_keys());
            for main in 1..=rows {
                assert_eq!(built.get(&key(main), main), expected.get(&key(main), main));
            }
        }
    }
}
