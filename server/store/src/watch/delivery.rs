//! Matches events to watchers and batches them into watch responses.

use std::sync::Arc;

use bytes::Bytes;
use quorate_machine::threads;

use super::cursor::STEP_FRAMES;
use super::ring::Slot;
use super::{Cursor, Error, Event, History};
use crate::kv::revision::Revision;

/// Upper bound of the bytes that an event's encoding adds to its key-value pairs.
const EVENT_OVERHEAD_BYTES: usize = 32;
/// A response with several revisions has at most this multiple of `batch_bytes`. That leaves room for a full batch, its
/// `prev_kv` values from the store, and the ordinary revision that has filled it.
pub(super) const MAX_MERGED_BATCHES: usize = 4;

/// The content of one watch response.
#[derive(Debug)]
pub enum WatchBatch {
    /// Events of whole revisions in ascending order. `revision` is for the message's header: the watcher then has
    /// all events up to it, so its client may resume after it.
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

    pub(super) fn bytes(&self) -> usize {
        EVENT_OVERHEAD_BYTES + self.event().kv.len() + self.previous().map_or(0, Bytes::len)
    }
}

/// A `prev_kv` that must be read from the store.
struct MissingPrevious {
    slot: Arc<Slot>,
    event: usize,
    revision: Revision,
}

impl Cursor {
    /// Queues the events of the first `slots`, until they fill a batch. Returns the number of these slots, which is 0
    /// only if there are none.
    ///
    /// If `catching_up_from` is `None`, only synced watchers get the events. Otherwise history is being replayed from
    /// that revision, and only lagging watchers that need nothing earlier get them.
    pub(super) async fn fill_batch(
        &mut self,
        slots: &[Arc<Slot>],
        catching_up_from: Option<i64>,
    ) -> Result<usize, Error> {
        let (mut count, mut bytes, mut missing) = (0, 0, Vec::new());
        for slot in slots.iter().take(STEP_FRAMES) {
            count += 1;
            bytes += self.deliver(slot, catching_up_from, &mut missing);
            if bytes >= self.hub.options().batch_bytes {
                break;
            }
        }
        let Some(postponed) = self.load_prev_kvs(missing).await? else { return Ok(count) };
        for id in &self.dirty {
            if let Some(watcher) = self.watchers.get_mut(id) {
                watcher.pending.retain(|delivery| delivery.revision() < postponed);
            }
        }
        Ok(slots.partition_point(|slot| slot.revision() < postponed))
    }

    /// Queues the events of one revision for the watchers that match them. Returns their size, without the values that
    /// it adds to `missing`.
    fn deliver(
        &mut self,
        slot: &Arc<Slot>,
        catching_up_from: Option<i64>,
        missing: &mut Vec<MissingPrevious>,
    ) -> usize {
        let Self { matcher, watchers, dirty, hub, history, .. } = self;
        let (mut bytes, compact_revision) = (0, history.compact_revision());
        for (at, event) in slot.frame.events.iter().enumerate() {
            let mut previous_copies = 0;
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
                bytes += EVENT_OVERHEAD_BYTES + event.kv.len();
                previous_copies += usize::from(with_previous);
            });
            let Some(revision) = event.prev.filter(|_| previous_copies > 0) else { continue };
            if slot.previous(at).is_none()
                && let Some(kv) = hub.buffered_kv(revision)
            {
                hub.cache_prev_kv(slot, at, Some(kv));
            }
            match slot.previous(at) {
                Some(kv) => bytes += previous_copies * kv.as_ref().map_or(0, Bytes::len),
                None => missing.push(MissingPrevious { slot: Arc::clone(slot), event: at, revision }),
            }
        }
        bytes
    }

    /// Reads `prev_kv` values from the store until they fill a batch. Returns the first revision whose values are still
    /// missing.
    async fn load_prev_kvs(&self, missing: Vec<MissingPrevious>) -> Result<Option<i64>, Error> {
        if missing.is_empty() {
            return Ok(None);
        }
        let hub = self.hub.clone();
        self.read(move |history| {
            let (mut bytes, mut current) = (0, 0);
            for MissingPrevious { slot, event, revision } in missing {
                if slot.revision() != current && bytes > hub.options().batch_bytes {
                    return Ok(Some(slot.revision()));
                }
                current = slot.revision();
                let kv = history.kv_at(revision)?;
                bytes += kv.as_ref().map_or(0, Bytes::len);
                hub.cache_prev_kv(&slot, event, kv);
            }
            Ok(None)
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

    /// Turns each watcher's queued events into watch responses. For lagging watchers, the caller passes the revision
    /// `through` which it has replayed the history. Otherwise the header has the revision of the last event.
    pub(super) fn flush_pending(&mut self, through: Option<i64>, batches: &mut Vec<WatchBatch>) {
        let limit_bytes = MAX_MERGED_BATCHES * self.hub.options().batch_bytes;
        for watch_id in std::mem::take(&mut self.dirty) {
            let Some(watcher) = self.watchers.get_mut(&watch_id) else { continue };
            let mut events = std::mem::take(&mut watcher.pending);
            loop {
                let rest = events.split_off(mergeable(&events, limit_bytes));
                let Some(last) = events.last() else { break };
                watcher.is_idle = false;
                let revision = through.filter(|_| rest.is_empty()).unwrap_or(last.revision());
                batches.push(WatchBatch::Events { watch_id, revision, fragment: watcher.spec.fragment, events });
                events = rest;
            }
        }
    }
}

/// Returns how many events belong in the next response: those of the first revision, and of the following revisions
/// that fit.
fn mergeable(events: &[Delivery], limit_bytes: usize) -> usize {
    let (mut count, mut bytes) = (0, 0);
    for revision in events.chunk_by(|one, next| one.revision() == next.revision()) {
        bytes += revision.iter().map(Delivery::bytes).sum::<usize>();
        if count > 0 && bytes > limit_bytes {
            break;
        }
        count += revision.len();
    }
    count
}
