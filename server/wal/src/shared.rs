//! The bounded command queue and the state shared with the writer thread.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use parking_lot::{Condvar, Mutex};
use quorate_format::position::Position;
use quorate_machine::mark;
use tokio::sync::{Notify, watch};

use super::catalog::Catalog;
use super::disk::Disk;
use super::entry::{Entry, HardState};
use super::error::{Error, WriteFailure};
use super::tail::TailCache;
use super::terms::TermIndex;

/// Callback of a command. The writer thread calls it once, in the order of the commands, with `Ok` when the command is
/// durable.
pub(super) type Callback = Box<dyn FnOnce(io::Result<()>) + Send>;

/// State that the handles and the writer thread share.
pub(super) struct Shared {
    pub(super) state: Mutex<State>,
    /// Notified when a command is queued or the WAL is closed. The writer thread waits on it.
    pub(super) not_empty: Condvar,
    /// Notified when the queue is drained. Blocked callers wait on it.
    pub(super) not_full: Notify,
    /// Notified when the writer has started a new segment.
    pub(super) rotated: Notify,
    pub(super) failure: watch::Sender<Option<WriteFailure>>,
    pub(super) disk: Arc<dyn Disk>,
    /// Stops the writing of summaries.
    pub(super) has_failed_read: AtomicBool,
    pub(super) queue_bytes_max: usize,
    pub(super) queue_commands_max: usize,
}

/// The WAL as readers see it. It includes queued commands that aren't durable yet.
pub(super) struct State {
    /// Position directly before the first entry.
    pub(super) purged: Position,
    /// Position of the last entry, or `purged` if the WAL is empty.
    pub(super) last: Position,
    pub(super) terms: TermIndex,
    pub(super) tail: TailCache,
    pub(super) hard_state: Option<HardState>,
    /// Index of the newest snapshot. The entries up to it are committed, even if `hard_state` has a lower commit index.
    pub(super) snapshot_index: u64,
    pub(super) catalog: Catalog,
    /// Index of the last entry on disk. Truncated entries don't count, although the disk may still have them.
    pub(super) durable_index: u64,
    /// Whether the segments still contain every entry from index 1, including purged ones.
    pub(super) is_complete: bool,
    pub(super) queue: VecDeque<Command>,
    pub(super) queued_bytes: usize,
    /// Sequence number of the latest append.
    pub(super) append_seq: u64,
    pub(super) closed: bool,
    pub(super) failure: Option<WriteFailure>,
}

/// A request to the writer thread. Requests become durable in order.
pub(super) enum Command {
    Append { entries: Vec<Entry>, append_seq: u64, done: Callback },
    State { state: HardState, done: Callback },
    Purge { position: Position, reset: bool, done: Callback },
    Close { done: Callback },
}

impl Shared {
    /// Waits until the queue has capacity, and queues one command. `change` creates the command and applies its effect
    /// for readers, under the lock.
    pub(super) async fn enqueue(&self, change: impl FnOnce(&mut State) -> Result<Command, Error>) -> Result<(), Error> {
        loop {
            let mut freed = std::pin::pin!(self.not_full.notified());
            // Registers before checking, so that a notification in between isn't missed.
            freed.as_mut().enable();
            {
                let mut state = self.state.lock();
                state.check_open()?;
                // One command may exceed the limit. Otherwise a large one could never be queued.
                if state.queued_bytes < self.queue_bytes_max && state.queue.len() < self.queue_commands_max {
                    let command = change(&mut state)?;
                    debug_assert!(state.contains(state.last), "the log ends at an entry, or where it was purged");
                    state.queued_bytes += command.bytes();
                    state.queue.push_back(command);
                    drop(state);
                    self.not_empty.notify_one();
                    return Ok(());
                }
            }
            freed.await;
        }
    }
}

impl State {
    pub(super) fn check_open(&self) -> Result<(), Error> {
        match &self.failure {
            Some(failure) => Err(failure.clone().into()),
            None if self.closed => Err(Error::Closed),
            None => Ok(()),
        }
    }

    /// Returns the highest index that must not be truncated.
    pub(super) fn committed_index(&self) -> u64 {
        self.hard_state.map_or(0, |state| state.commit).max(self.purged.index).max(self.snapshot_index)
    }

    /// Returns whether the WAL has an entry with this term and index. `purged` counts too.
    pub(super) fn contains(&self, position: Position) -> bool {
        position == self.purged
            || position.index > self.purged.index && self.terms.term_of(position.index) == Some(position.term)
    }

    /// Moves the start of the WAL after `position`. If `reset` is set, also deletes all later entries.
    pub(super) fn start_after(&mut self, position: Position, reset: bool) {
        debug_assert!(position.index >= self.purged.index, "purged entries never return");
        if reset {
            mark!("wal: snapshot replaces the log");
            self.tail.purge_through(u64::MAX);
            self.terms = TermIndex::new(position);
            self.last = position;
            self.durable_index = 0;
            self.snapshot_index = position.index;
            self.is_complete = false;
        } else {
            self.tail.purge_through(position.index);
            self.terms.start_at(position);
        }
        self.purged = position;
    }
}

impl Command {
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Append { entries, .. } => entries.iter().map(Entry::memory_bytes).sum(),
            Self::State { .. } | Self::Purge { .. } | Self::Close { .. } => 0,
        }
    }

    pub(super) fn into_callback(self) -> Callback {
        match self {
            Self::Append { done, .. } | Self::State { done, .. } | Self::Purge { done, .. } | Self::Close { done } => {
                done
            }
        }
    }
}
