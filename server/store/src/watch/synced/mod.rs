//! Serves a stream's synced watchers together: matches the unread frames of the ring buffer against them.

mod prev_kvs;

use std::ops::Range;
use std::sync::Arc;

use prev_kvs::PrevKvs;
use quorate_machine::mark;

use super::batch::EVENT_OVERHEAD_BYTES;
use super::ring::Slot;
use super::watcher::Watcher;
use super::{Cursor, Delivery, Error, WatchBatch};

/// Memory of a response's entry, for an event that the streams share.
const SHARED_ENTRY_BYTES: usize = 64;
/// The same for an event that the stream converts.
const UNSHARED_ENTRY_BYTES: usize = 1 << 10;
/// A revision is large if it takes more comparisons of an event with a watcher, beyond one for each watcher. They take
/// about 0.2 ms, on a thread that may also send heartbeats.
const MAX_COMPARISONS: usize = 8192;
/// A comparison counts for the size of a step like this many bytes, even if a filter drops its event.
const COMPARISON_BYTES: usize = 16;
/// A binary search for a watcher's events takes about as long as matching this many events.
const EVENTS_PER_SEARCH: usize = 16;

/// An event of the current step, by its position in the step's frames.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pending {
    slot: u32,
    event: u32,
    with_previous: bool,
}

/// The size of one revision's events on a stream.
struct Size {
    /// What counts for the step, without the `prev_kv` values that are still missing.
    step_bytes: usize,
    /// In memory that no other stream shares.
    own_bytes: usize,
}

impl Cursor {
    /// Delivers about `step_bytes` of unread events. If the next revision is large, starts its delivery instead.
    pub(super) async fn serve_synced(&mut self, step_bytes: usize) -> Result<Vec<WatchBatch>, Error> {
        let Some((slots, through)) = self.hub.frames(&self.unread, step_bytes) else {
            self.skip_to_head();
            return Ok(Vec::new());
        };
        let (count, is_next_large) = self.match_frames(&slots, step_bytes).await?;
        let batches = self.flush_pending(&slots, count);
        self.pass(slots.get(count).map_or(through, |next| next.revision() - 1));
        if count == 0 && is_next_large {
            // The box keeps this rare step out of every stream's future.
            Box::pin(self.start_large(&slots[0].frame)).await?;
        }
        Ok(batches)
    }

    /// Queues the events of the first `slots`, until they fill the step. Returns the number of these slots, and whether
    /// the next one must start a step of its own.
    async fn match_frames(&mut self, slots: &[Arc<Slot>], step_bytes: usize) -> Result<(usize, bool), Error> {
        let (unreserved_bytes, mut prev_kvs) = (self.hub.unreserved_bytes(), PrevKvs::default());
        let (mut count, mut bytes, mut is_next_large) = (0, 0, false);
        while let Some(slot) = slots.get(count).filter(|_| bytes < step_bytes) {
            let size = self.match_frame(slot, count, &mut prev_kvs);
            // A revision that needs a reservation starts a step.
            let Some(size) = size.filter(|size| count == 0 || size.own_bytes <= unreserved_bytes) else {
                prev_kvs.remove_from(slot.revision());
                is_next_large = true;
                break;
            };
            if size.own_bytes > unreserved_bytes && self.reservation.is_none() {
                mark!("watch: batch needs a reservation");
                prev_kvs = PrevKvs::default();
                // Holds no memory while it waits.
                self.flush_pending(slots, 0);
                Box::pin(self.reserve(size.own_bytes)).await?;
                continue;
            }
            (count, bytes) = (count + 1, bytes + size.step_bytes);
        }
        let large_bytes = if self.copies == 1 { self.hub.options().large_bytes } else { self.hub.unshared_bytes() };
        Ok(match prev_kvs.load(&self.hub, &self.history, step_bytes, large_bytes).await? {
            Some(postponed) => (slots.partition_point(|slot| slot.revision() < postponed), true),
            None => (count, is_next_large),
        })
    }

    /// Queues the events of one revision for the watchers that match them. Stops and returns `None` if the revision is
    /// large.
    fn match_frame(&mut self, slot: &Arc<Slot>, slot_index: usize, prev_kvs: &mut PrevKvs) -> Option<Size> {
        let (frame, found) = (&*slot.frame, self.search_frame(slot));
        let all = 0..frame.events.len();
        let spans = found.as_deref().unwrap_or(std::slice::from_ref(&all));
        let Self { matcher, watchers, dirty, hub, history, copies, .. } = self;
        let mut comparisons_left =
            (MAX_COMPARISONS + watchers.len()).checked_sub(spans.iter().map(Range::len).sum())?;
        if frame.gap.is_some() && watchers.values().any(|watcher| watcher.may_miss_events_of(frame)) {
            return None;
        }
        let max_unshared_bytes = hub.options().max_unshared_bytes();
        let (large_bytes, entry_bytes, own_copies) = match *copies {
            1 => (hub.options().large_bytes, SHARED_ENTRY_BYTES, 0),
            copies => (max_unshared_bytes, UNSHARED_ENTRY_BYTES, copies),
        };
        // etcd reads the previous version at the revision before the event. That revision must not be compacted.
        let has_previous = frame.revision > history.compact_revision();
        let (mut bytes, mut pair_bytes, mut entries) = (0, 0, 0);
        for (at, event) in spans.iter().cloned().flatten().map(|at| (at, &frame.events[at])) {
            let previous = event.prev.filter(|_| has_previous && !event.create);
            let (mut comparisons, mut sent, mut sent_with_previous) = (0, 0, 0);
            matcher.visit(&event.key, |id| {
                comparisons += 1;
                let Some(watcher) = watchers.get_mut(&id).filter(|watcher| watcher.wants(frame, event.kind)) else {
                    return;
                };
                match watcher.pending.last() {
                    None => dirty.push(id),
                    // One event for each watcher is part of the watcher's own cost.
                    Some(last) => entries += usize::from(last.slot as usize == slot_index),
                }
                let with_previous = watcher.spec.prev_kv && previous.is_some();
                watcher.pending.push(Pending { slot: slot_index as u32, event: at as u32, with_previous });
                sent += 1;
                sent_with_previous += usize::from(with_previous);
            });
            let previous = previous.filter(|_| sent_with_previous > 0);
            let previous_bytes = previous.map_or(0, |revision| prev_kvs.find(hub, &**history, slot, at, revision));
            bytes += comparisons * COMPARISON_BYTES + sent * (EVENT_OVERHEAD_BYTES + event.kv.len());
            bytes += sent_with_previous * previous_bytes;
            pair_bytes += sent.min(1) * event.kv.len() + previous_bytes;
            comparisons_left = comparisons_left.checked_sub(comparisons)?;
            if pair_bytes > large_bytes || entries * entry_bytes > max_unshared_bytes {
                return None;
            }
        }
        Some(Size { step_bytes: bytes, own_bytes: entries * entry_bytes + own_copies * pair_bytes })
    }

    /// Returns the positions of the stream's events, if a search is quicker than matching all of them. A deletion of
    /// many keys would otherwise cost each stream that watches one of them as much as a stream that watches all.
    fn search_frame(&self, slot: &Slot) -> Option<Vec<Range<usize>>> {
        let events = &slot.frame.events;
        let is_quicker = (self.watchers.len() * EVENTS_PER_SEARCH) < events.len().min(MAX_COMPARISONS);
        (is_quicker && slot.is_sorted_by_key()).then_some(())?;
        let mut spans = Vec::from_iter(self.ranges().map(|(_, range)| {
            let start = events.partition_point(|event| event.key < range.as_request().0);
            start..start + events[start..].partition_point(|event| range.contains(&event.key))
        }));
        spans.sort_unstable_by_key(|span| span.start);
        let mut covered = 0;
        for span in &mut spans {
            *span = span.start.max(covered)..span.end.max(covered);
            covered = span.end;
        }
        Some(spans)
    }

    /// Turns the queued events of the first `count` slots into responses, and drops the others.
    fn flush_pending(&mut self, slots: &[Arc<Slot>], count: usize) -> Vec<WatchBatch> {
        let deliver = |pending: Pending| {
            let (slot, at) = (&slots[pending.slot as usize], pending.event as usize);
            let previous = slot.previous(at).filter(|_| pending.with_previous).cloned().flatten();
            Delivery::new(slot.revision(), &slot.frame.events[at], previous)
        };
        let mut batches = Vec::with_capacity(self.dirty.len());
        for id in std::mem::take(&mut self.dirty) {
            let Some(watcher) = self.watchers.get_mut(&id) else { continue };
            let mut pending = std::mem::take(&mut watcher.pending);
            pending.truncate(pending.partition_point(|pending| (pending.slot as usize) < count));
            watcher.respond(id, pending.into_iter().map(deliver).collect(), None, &self.hub, &mut batches);
        }
        batches
    }

    /// Jumps to the newest revision because the ring buffer has evicted unread events. Their watchers read them from
    /// history. The others stay synced, so that a compaction can't cancel them.
    fn skip_to_head(&mut self) {
        mark!("watch: stream falls behind the ring buffer");
        let is_affected = |id: &&i64| {
            let Watcher { spec, next_revision, .. } = &self.watchers[*id];
            (self.position + 1).max(*next_revision) <= self.hub.last_change(&spec.range).min(self.head)
        };
        for id in Vec::from_iter(self.watchers.keys().filter(is_affected).copied()) {
            self.fall_behind(id, self.position + 1);
        }
        self.pass(self.head);
    }
}
