//! Matches events to watchers and batches them into watch responses.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use quorate_machine::threads;

use super::ring::Slot;
use super::{Cursor, Error, Event, History};

/// The content of one watch response.
#[derive(Debug)]
pub enum WatchBatch {
    /// Events of whole revisions in ascending order. `revision` is the revision in the message's header.
    Events { watch_id: i64, revision: i64, fragment: bool, events: Vec<Delivery> },
    /// The watcher was removed, because the next revision that it needs is compacted.
    Compacted { watch_id: i64, compact_revision: i64 },
}

/// One event for one watcher.
#[derive(Debug, Clone)]
pub struct Delivery {
    slot: Arc<Slot>,
    event: u32,
    with_previous: bool,
}

impl Delivery {
    pub fn revision(&self) -> i64 {
        self.slot.revision()
    }

    pub fn event(&self) -> &Event {
        &self.slot.frame.events[self.event as usize]
    }

    /// Returns the encoded `prev_kv`, if the watcher requested it and it isn't compacted.
    pub fn previous(&self) -> Option<&Bytes> {
        if self.with_previous { self.slot.previous(self.event as usize)?.as_ref() } else { None }
    }
}

impl Cursor {
    /// Queues the events of one revision for the watchers that match them. If `catching_up_from` is `None`, only synced
    /// watchers get them. Otherwise history is being replayed from that revision, and only lagging watchers that need
    /// nothing earlier get them.
    pub(super) fn deliver(&mut self, slot: &Arc<Slot>, catching_up_from: Option<i64>, compact_revision: i64) {
        const DELIVERY_OVERHEAD_BYTES: usize = 32;
        let Self { matcher, watchers, dirty, pending_bytes, .. } = self;
        for (at, event) in slot.frame.events.iter().enumerate() {
            matcher.visit(&event.key, |id| {
                let Some(watcher) = watchers.get_mut(&id) else { return };
                let served = match catching_up_from {
                    Some(from) => watcher.unsynced && watcher.next_revision >= from,
                    None => !watcher.unsynced,
                };
                if !served || !watcher.wants(&slot.frame, event.kind) {
                    return;
                }
                if watcher.pending.is_empty() {
                    dirty.push(id);
                }
                // etcd reads the previous version at the revision before the event. That revision must not be
                // compacted.
                let with_previous =
                    watcher.spec.prev_kv && !event.create && event.prev.is_some() && slot.revision() > compact_revision;
                watcher.pending.push(Delivery { slot: Arc::clone(slot), event: at as u32, with_previous });
                *pending_bytes += DELIVERY_OVERHEAD_BYTES + event.kv.len();
            });
        }
    }

    /// Loads the `prev_kv` values that the pending deliveries need. Looks first in the event's cache, then in the
    /// ring buffer, and finally in the store, on a thread that may block.
    pub(super) async fn load_prev_kvs(&mut self) -> Result<(), Error> {
        let mut missing = BTreeMap::new();
        for id in &self.dirty {
            let Some(watcher) = self.watchers.get(id).filter(|watcher| watcher.spec.prev_kv) else { continue };
            for delivery in watcher.pending.iter().filter(|delivery| delivery.with_previous) {
                let at = delivery.event as usize;
                let Some(revision) = delivery.event().prev else { continue };
                if delivery.slot.previous(at).is_some() {
                    continue;
                }
                match self.hub.buffered_kv(revision) {
                    Some(kv) => self.hub.cache_prev_kv(&delivery.slot, at, Some(kv)),
                    None => {
                        missing.insert((delivery.revision(), at), (Arc::clone(&delivery.slot), revision));
                    }
                }
            }
        }
        if missing.is_empty() {
            return Ok(());
        }
        let hub = self.hub.clone();
        self.read(move |history| {
            for ((_, at), (slot, revision)) in missing {
                hub.cache_prev_kv(&slot, at, history.kv_at(revision)?);
            }
            Ok(())
        })
        .await
    }

    /// Reads from the store on a thread that may block. Only a few streams may do this at the same time.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn History) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        // The semaphore is never closed. If it were, the read would merely exceed the concurrency limit.
        let _permit = self.hub.history_readers().acquire().await.ok();
        let history = Arc::clone(&self.history);
        threads::spawn_blocking(move || read(&*history)).await.map_err(Error::Task)?
    }

    /// Turns each watcher's queued events into a watch response. For lagging watchers, the caller passes
    /// `current_revision` for the response header. Otherwise the header has the revision of the last event.
    pub(super) fn flush_pending(&mut self, current_revision: Option<i64>, batches: &mut Vec<WatchBatch>) {
        self.pending_bytes = 0;
        for watch_id in std::mem::take(&mut self.dirty) {
            let Some(watcher) = self.watchers.get_mut(&watch_id) else { continue };
            let events = std::mem::take(&mut watcher.pending);
            let Some(last) = events.last() else { continue };
            watcher.is_idle = false;
            let revision = current_revision.unwrap_or(last.revision());
            batches.push(WatchBatch::Events { watch_id, revision, fragment: watcher.spec.fragment, events });
        }
    }
}
