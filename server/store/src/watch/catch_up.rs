//! Catch-up for slow watchers (lagging, or unsynced in etcd's terms): replays the MVCC history to them until they reach
//! the other watchers of their stream.

use std::collections::VecDeque;
use std::sync::Arc;

use quorate_machine::mark;

use super::cursor::{Cursor, STEP_FRAMES};
use super::ring::Slot;
use super::{Error, WatchBatch};

/// Maximum number of lagging watchers that one step fast-forwards past revisions without events. Each takes up to 0.1
/// ms.
const MAX_SKIPS_PER_STEP: usize = 16;

/// Consecutive revisions read from history, with the events of the stream's watchers in `from..=through`.
pub(super) struct HistoryChunk {
    from: i64,
    through: i64,
    slots: VecDeque<Arc<Slot>>,
}

impl Cursor {
    /// Advances lagging watchers by one step. Reads a chunk of history from the revision that the first queued watcher
    /// needs. Other lagging watchers share that chunk, unless they still need earlier revisions.
    pub(super) async fn catch_up(&mut self, batches: &mut Vec<WatchBatch>) -> Result<(), Error> {
        let Some((id, from)) = self.first_with_events(batches) else { return Ok(()) };
        let Some(mut chunk) = self.chunk_from(from).await? else {
            // A compaction removed part of the chunk while it was read. The next call reports this to the client.
            self.unsynced.push_front(id);
            return Ok(());
        };
        let count = self.fill_batch(chunk.slots.make_contiguous(), Some(from)).await?;
        chunk.slots.drain(..count);
        let through = chunk.slots.front().map_or(chunk.through, |next| next.revision() - 1);
        debug_assert!(through <= self.position, "history is replayed only up to the synced watchers");
        self.flush_pending(Some(through), batches);
        self.advance_unsynced(from, through);
        if self.watchers.get(&id).is_some_and(|watcher| watcher.unsynced) {
            if through < chunk.through {
                mark!("watch: history chunk takes several batches");
                chunk.from = through + 1;
                self.chunk = Some(chunk);
                self.unsynced.push_front(id);
            } else {
                self.unsynced.push_back(id);
            }
        }
        Ok(())
    }

    /// Picks the next lagging watcher for which history must be read. Returns its ID and the revision to read from, or
    /// `None` if there is nothing to read in this step. A watcher without events at its next revision needs no read,
    /// and skips ahead to its next event.
    fn first_with_events(&mut self, batches: &mut Vec<WatchBatch>) -> Option<(i64, i64)> {
        for _ in 0..MAX_SKIPS_PER_STEP {
            let (id, from) = self.pop_unsynced()?;
            let compact_revision = self.history.compact_revision();
            if from < compact_revision {
                mark!("watch: lagging watcher is cancelled as compacted");
                batches.push(self.cancel_compacted(id, compact_revision));
                return None;
            }
            if !self.fast_forward(id, from) {
                return Some((id, from));
            }
        }
        None
    }

    /// Removes the first lagging watcher from the queue. Returns its ID and the next revision that it needs.
    fn pop_unsynced(&mut self) -> Option<(i64, i64)> {
        while let Some(id) = self.unsynced.pop_front() {
            if let Some(watcher) = self.watchers.get(&id).filter(|watcher| watcher.unsynced) {
                return Some((id, watcher.next_revision));
            }
        }
        None
    }

    /// Fast-forwards a lagging watcher past revisions without events for it. Returns false if its next revision,
    /// `from`, may have events.
    ///
    /// After a restart of the member, all watchers lag, but most have missed nothing. Without this, each stream would
    /// read the whole history since its last event.
    fn fast_forward(&mut self, id: i64, from: i64) -> bool {
        if self.chunk.as_ref().is_some_and(|chunk| chunk.from == from) {
            return false;
        }
        let Some(watcher) = self.watchers.get_mut(&id) else { return false };
        let next = self.history.next_change(&watcher.spec.range, from);
        if next <= from {
            return false;
        }
        watcher.next_revision = next;
        watcher.unsynced = next <= self.position;
        if watcher.unsynced {
            self.unsynced.push_back(id);
        } else {
            self.adjust_unsynced_count(-1);
        }
        true
    }

    /// Returns the events from revision `from` up to at most the cursor's position. `None` if a concurrent compaction
    /// removed some of them.
    async fn chunk_from(&mut self, from: i64) -> Result<Option<HistoryChunk>, Error> {
        if let Some(chunk) = self.chunk.take_if(|chunk| chunk.from == from) {
            return Ok(Some(chunk));
        }
        let to = self.position;
        if from > to {
            return Ok(Some(HistoryChunk { from, through: to, slots: VecDeque::new() }));
        }
        if let Some(slots) = self.hub.frames(from, to, STEP_FRAMES) {
            let through = slots.last().filter(|_| slots.len() == STEP_FRAMES).map_or(to, |slot| slot.revision());
            return Ok(Some(HistoryChunk { from, through, slots: slots.into() }));
        }
        let (chunk_bytes, matcher) = (self.hub.per_stream(self.hub.options().chunk_bytes), self.matcher.clone());
        let frames =
            self.read(move |history| history.events(from, to, chunk_bytes, &|key| matcher.matches(key))).await?;
        if self.history.compact_revision() > from {
            mark!("watch: compaction overtakes a history read");
            return Ok(None);
        }
        let through = frames.last().map_or(to, |frame| frame.revision);
        Ok(Some(HistoryChunk { from, through, slots: frames.into_iter().map(Slot::new).collect() }))
    }

    /// Updates the lagging watchers after the revisions `from..=through` were delivered. Watchers that still need
    /// earlier revisions are unchanged. Watchers that have caught up with the stream become synced.
    fn advance_unsynced(&mut self, from: i64, through: i64) {
        let mut synced = 0;
        for watcher in self.watchers.values_mut().filter(|watcher| watcher.unsynced) {
            if watcher.next_revision >= from {
                watcher.next_revision = watcher.next_revision.max(through + 1);
                watcher.unsynced = watcher.next_revision <= self.position;
                synced += i64::from(!watcher.unsynced);
            }
        }
        self.adjust_unsynced_count(-synced);
    }
}
