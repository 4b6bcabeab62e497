//! Matches events to watchers and batches them into watch responses.

use std::sync::Arc;

use bytes::Bytes;
use quorate_machine::{mark, threads};
use tokio_util::task::AbortOnDropHandle;

use super::cursor::STEP_FRAMES;
use super::ring::Slot;
use super::{Cursor, Error, Event, History, Hub};
use crate::kv::revision::Revision;

/// Upper bound of the bytes that an event's encoding adds to its key-value pairs.
const EVENT_OVERHEAD_BYTES: usize = 32;
/// Memory of a response's entry, for an event that the streams share.
const SHARED_ENTRY_BYTES: usize = 64;
/// The same for an event that the stream has read from history, or converts.
const UNSHARED_ENTRY_BYTES: usize = 1 << 10;
/// A response with several revisions has at most this multiple of `batch_bytes`. That leaves room for a full batch, its
/// `prev_kv` values from the store, and the ordinary revision that has filled it.
pub(super) const MAX_MERGED_BATCHES: usize = 4;

/// The content of one watch response.
#[derive(Debug)]
pub enum WatchBatch {
    /// Events in ascending order. `revision` is for the message's header: the watcher then has all events up to it,
    /// so its client may resume after it.
    Events { watch_id: i64, revision: i64, fragments: Fragments, events: Vec<Delivery> },
    /// The watcher was removed, because the next revision that it needs is compacted, or too large for this member.
    Compacted { watch_id: i64, compact_revision: i64 },
}

/// Whether a revision may be split between responses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fragments {
    Refused,
    Accepted,
    /// The revision continues in the stream's next batch, unless that cancels the watcher.
    Continued,
}

/// One event for one watcher.
#[derive(Debug, Clone)]
pub struct Delivery {
    slot: Arc<Slot>,
    event: u32,
    with_previous: bool,
}

impl Delivery {
    pub(super) fn new(slot: &Arc<Slot>, event: usize, with_previous: bool) -> Self {
        Self { slot: Arc::clone(slot), event: event as u32, with_previous }
    }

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

/// The size of one revision's events on a stream.
struct Size {
    /// In the responses, without the `prev_kv` values that are still missing.
    encoded_bytes: usize,
    /// In memory that no other stream shares.
    own_bytes: usize,
}

impl Cursor {
    /// Queues the events of the first `slots` for the [served](super::watcher::Watcher::is_served) watchers, until they
    /// fill a batch. Returns the number of these slots. If the first is a large revision, starts its delivery instead.
    pub(super) async fn fill_batch(
        &mut self,
        slots: &[Arc<Slot>],
        catching_up_from: Option<i64>,
    ) -> Result<usize, Error> {
        let (mut count, mut bytes, mut missing, mut large) = (0, 0, Vec::new(), None);
        while let Some(slot) = slots.get(count).filter(|_| count < STEP_FRAMES) {
            let unreserved_bytes = self.hub.unreserved_bytes();
            let size = self.deliver(slot, catching_up_from, &mut missing);
            // A revision that needs a reservation starts a batch.
            let Some(size) = size.filter(|size| count == 0 || size.own_bytes <= unreserved_bytes) else {
                missing.retain(|previous| previous.slot.revision() < slot.revision());
                large = Some(slot.revision());
                break;
            };
            if size.own_bytes > unreserved_bytes && self.reservation.is_none() {
                mark!("watch: batch needs a reservation");
                missing = Vec::new();
                Box::pin(self.reserve(size.own_bytes)).await?;
                continue;
            }
            count += 1;
            bytes += size.encoded_bytes;
            if bytes >= self.hub.options().batch_bytes {
                break;
            }
        }
        let large_bytes = if self.shares_events(catching_up_from) {
            self.hub.options().large_bytes
        } else {
            self.hub.unshared_bytes()
        };
        let Some(postponed) = self.load_prev_kvs(missing, large_bytes).await?.or(large) else { return Ok(count) };
        for id in &self.dirty {
            if let Some(watcher) = self.watchers.get_mut(id) {
                watcher.pending.retain(|delivery| delivery.revision() < postponed);
            }
        }
        if slots[0].revision() == postponed {
            self.start_large(&slots[0].frame, catching_up_from);
        }
        Ok(slots.partition_point(|slot| slot.revision() < postponed))
    }

    /// Streams share only the ring's events, unless they convert them.
    fn shares_events(&self, catching_up_from: Option<i64>) -> bool {
        catching_up_from.is_none() && self.copies == 1
    }

    /// Drops the queued events, and waits for the memory to queue them again.
    async fn reserve(&mut self, bytes: usize) -> Result<(), Error> {
        for id in self.dirty.drain(..) {
            self.watchers.entry(id).and_modify(|watcher| watcher.pending = Vec::new());
        }
        let budget = self.hub.budget();
        self.reservation = Some(budget.reserve(bytes.min(budget.total_bytes())).await.ok_or(Error::NoMemory)?);
        Ok(())
    }

    /// Queues the events of one revision for the watchers that match them. Stops and returns `None` if the revision is
    /// large.
    fn deliver(
        &mut self,
        slot: &Arc<Slot>,
        catching_up_from: Option<i64>,
        missing: &mut Vec<MissingPrevious>,
    ) -> Option<Size> {
        if self.watchers_with_gaps(&slot.frame, catching_up_from).next().is_some() {
            return None;
        }
        let max_unshared_bytes = self.hub.options().max_unshared_bytes();
        let (large_bytes, entry_bytes, own_copies) = match self.shares_events(catching_up_from) {
            true => (self.hub.options().large_bytes, SHARED_ENTRY_BYTES, 0),
            false => (max_unshared_bytes, UNSHARED_ENTRY_BYTES, self.copies),
        };
        let Self { matcher, watchers, dirty, hub, history, .. } = self;
        let (mut bytes, mut pair_bytes, mut entries, compact_revision) = (0, 0, 0, history.compact_revision());
        for (at, event) in slot.frame.events.iter().enumerate() {
            let (mut copies, mut previous_copies) = (0, 0);
            matcher.visit(&event.key, |id| {
                let Some(watcher) = watchers.get_mut(&id) else { return };
                if !watcher.is_served(catching_up_from) || !watcher.wants(&slot.frame, event.kind) {
                    return;
                }
                match watcher.pending.last() {
                    None => dirty.push(id),
                    // One event for each watcher is part of the watcher's own cost.
                    Some(last) => entries += usize::from(last.revision() == slot.revision()),
                }
                // etcd reads the previous version at the revision before the event. That revision must not be
                // compacted.
                let with_previous =
                    watcher.spec.prev_kv && !event.create && event.prev.is_some() && slot.revision() > compact_revision;
                watcher.pending.push(Delivery::new(slot, at, with_previous));
                copies += 1;
                previous_copies += usize::from(with_previous);
            });
            if copies == 0 {
                continue;
            }
            let previous = event.prev.filter(|_| previous_copies > 0);
            let previous_bytes = previous.map_or(0, |revision| find_previous(hub, slot, at, revision, missing));
            bytes += copies * (EVENT_OVERHEAD_BYTES + event.kv.len()) + previous_copies * previous_bytes;
            pair_bytes += event.kv.len() + previous_bytes;
            if pair_bytes > large_bytes || entries * entry_bytes > max_unshared_bytes {
                return None;
            }
        }
        Some(Size { encoded_bytes: bytes, own_bytes: entries * entry_bytes + own_copies * pair_bytes })
    }

    /// Reads `prev_kv` values from the store until they fill a batch, or make their revision large. Returns the first
    /// revision whose values are still missing.
    async fn load_prev_kvs(&self, missing: Vec<MissingPrevious>, large_bytes: usize) -> Result<Option<i64>, Error> {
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
                // Other streams add their values to the same slot.
                if bytes > large_bytes || slot.previous_bytes() > hub.options().large_bytes {
                    mark!("watch: prev_kv values make a revision large");
                    return Ok(Some(current));
                }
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
        let (hub, history) = (self.hub.clone(), Arc::clone(&self.history));
        // A connection stops polling a stream whose client doesn't read. The task frees the permit nevertheless.
        let task = tokio::spawn(async move {
            // The semaphore is never closed. If it were, the read would merely exceed the concurrency limit.
            let permit = hub.history_readers().acquire_owned().await.ok();
            let reading = threads::spawn_blocking(move || {
                // The read outlasts a cancelled stream.
                let _permit = permit;
                read(&*history)
            });
            reading.await.map_err(Error::Task)?
        });
        AbortOnDropHandle::new(task).await.map_err(Error::Task)?
    }

    /// Turns each watcher's queued events into watch responses. For lagging watchers, the caller passes the revision
    /// `through` which it has replayed the history. Otherwise the header has the revision of the last event.
    pub(super) fn flush_pending(&mut self, through: Option<i64>, batches: &mut Vec<WatchBatch>) {
        let limit_bytes = MAX_MERGED_BATCHES * self.hub.options().batch_bytes;
        for watch_id in std::mem::take(&mut self.dirty) {
            let Some(watcher) = self.watchers.get_mut(&watch_id) else { continue };
            let mut events = std::mem::take(&mut watcher.pending);
            debug_assert!(events.is_sorted_by(|one, next| (one.revision(), one.event) < (next.revision(), next.event)));
            loop {
                let rest = events.split_off(mergeable(&events, limit_bytes));
                let Some(last) = events.last() else { break };
                watcher.is_idle = false;
                let revision = through.filter(|_| rest.is_empty()).unwrap_or(last.revision());
                debug_assert!(
                    last.revision() <= revision,
                    "a client that resumes after the header gets no event twice"
                );
                batches.push(WatchBatch::Events { watch_id, revision, fragments: watcher.spec.fragments(), events });
                events = rest;
            }
        }
    }
}

/// Returns the size of an event's `prev_kv` if it is in memory. Otherwise adds it to `missing`, and returns 0.
fn find_previous(
    hub: &Hub,
    slot: &Arc<Slot>,
    event: usize,
    revision: Revision,
    missing: &mut Vec<MissingPrevious>,
) -> usize {
    if slot.previous(event).is_none() {
        match hub.buffered_kv(revision) {
            Some(kv) => hub.cache_prev_kv(slot, event, Some(kv)),
            None => missing.push(MissingPrevious { slot: Arc::clone(slot), event, revision }),
        }
    }
    slot.previous(event).and_then(Option::as_ref).map_or(0, Bytes::len)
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
