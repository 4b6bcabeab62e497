//! A ring buffer of the newest frames (the events of one revision each), bounded in bytes.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use super::Frame;
use super::inbox::Unread;
use crate::kv::revision::Revision;

/// The events of one revision, and their cached `prev_kv` values. Each value is read once and shared by all watchers.
#[derive(Debug)]
pub(super) struct Slot {
    pub(super) frame: Arc<Frame>,
    previous: Box<[OnceLock<Option<Bytes>>]>,
    is_sorted_by_key: OnceLock<bool>,
    frame_bytes: usize,
    /// Bytes of cached `prev_kv` values that count towards the ring's size.
    previous_bytes: AtomicUsize,
}

impl Slot {
    fn new(frame: Arc<Frame>) -> Arc<Self> {
        let previous = frame.events.iter().map(|_| OnceLock::new()).collect();
        let (is_sorted_by_key, previous_bytes) = Default::default();
        Arc::new(Self { frame_bytes: frame.cost(), frame, previous, is_sorted_by_key, previous_bytes })
    }

    /// That is so if the revision has deleted a range, or the keys of a lease.
    pub(super) fn is_sorted_by_key(&self) -> bool {
        *self.is_sorted_by_key.get_or_init(|| self.frame.events.is_sorted_by(|one, next| one.key <= next.key))
    }

    fn bytes(&self) -> usize {
        self.frame_bytes + self.previous_bytes()
    }

    pub(super) fn previous_bytes(&self) -> usize {
        self.previous_bytes.load(Ordering::Relaxed)
    }

    pub(super) fn revision(&self) -> i64 {
        self.frame.revision
    }

    /// Returns the cached `prev_kv` of event number `event`. `None` if it wasn't looked up yet, and `Some(None)` if the
    /// lookup found nothing.
    pub(super) fn previous(&self, event: usize) -> Option<&Option<Bytes>> {
        self.previous.get(event).and_then(OnceLock::get)
    }

    /// Caches the `prev_kv` of event number `event`. Returns the bytes added, which is 0 if it was already cached.
    fn fill(&self, event: usize, kv: Option<Bytes>) -> usize {
        let size_bytes = kv.as_ref().map_or(0, Bytes::len);
        let filled = self.previous.get(event).is_some_and(|cell| cell.set(kv).is_ok());
        if filled { size_bytes } else { 0 }
    }
}

#[derive(Debug)]
pub(super) struct Ring {
    slots: VecDeque<Arc<Slot>>,
    limit_bytes: usize,
    frame_bytes: usize,
    previous_bytes: AtomicUsize,
    /// `slots` has all published revisions from this one on.
    complete_from: i64,
    /// The newest revision at the last call of [`Ring::evict_old`].
    old_through: i64,
}

impl Ring {
    /// Creates an empty ring for the frames after `revision`, the newest revision in the store.
    pub(super) fn new(limit_bytes: usize, revision: i64) -> Self {
        Self {
            slots: VecDeque::new(),
            limit_bytes,
            frame_bytes: 0,
            previous_bytes: AtomicUsize::new(0),
            complete_from: revision + 1,
            old_through: revision,
        }
    }

    /// Adds a frame, then removes the oldest frames while the others fill the limit. So the next small write doesn't
    /// evict a frame that is larger than the limit, before the streams have read it.
    pub(super) fn push(&mut self, frame: Arc<Frame>) {
        debug_assert!(self.slots.back().is_none_or(|newest| newest.revision() < frame.revision));
        let slot = Slot::new(frame);
        self.frame_bytes += slot.frame_bytes;
        self.slots.push_back(slot);
        while self.slots.len() > 1 && self.bytes() - self.slots[0].bytes() >= self.limit_bytes {
            let Some(dropped) = self.slots.pop_front() else { break };
            self.on_evicted(&dropped);
        }
    }

    /// Records a gap: revisions up to `revision` were published without being buffered. Reads at or before it return
    /// `None` from then on.
    pub(super) fn skip_to(&mut self, revision: i64) {
        self.complete_from = revision + 1;
    }

    /// Evicts revisions by age: each call removes those that were already buffered at the previous call. Also removes
    /// those that `skip_to` has made unreadable. Returns them, so that the caller can free them outside the lock.
    pub(super) fn evict_old(&mut self) -> Vec<Arc<Slot>> {
        let through = self.old_through.max(self.complete_from - 1);
        let count = self.slots.partition_point(|slot| slot.revision() <= through);
        let old: Vec<_> = self.slots.drain(..count).collect();
        old.iter().for_each(|slot| self.on_evicted(slot));
        self.slots.shrink_to(2 * self.slots.len());
        self.old_through = self.slots.back().map_or(through, |newest| newest.revision());
        old
    }

    /// Updates the accounting after a frame was evicted.
    fn on_evicted(&mut self, slot: &Slot) {
        debug_assert!(slot.previous_bytes() <= self.previous_bytes.load(Ordering::Relaxed));
        self.frame_bytes -= slot.frame_bytes;
        self.previous_bytes.fetch_sub(slot.previous_bytes(), Ordering::Relaxed);
        self.complete_from = self.complete_from.max(slot.revision() + 1);
    }

    pub(super) fn set_limit(&mut self, limit_bytes: usize) {
        self.limit_bytes = limit_bytes;
    }

    pub(super) fn clear(&mut self, revision: i64) {
        *self = Self::new(self.limit_bytes, revision);
    }

    /// Returns the first unread frames, until they have `limit_bytes`, and the revision up to which that is all of
    /// them. `None` if there are none, or the ring has dropped some.
    pub(super) fn read(&self, unread: &Unread, limit_bytes: usize) -> Option<(Vec<Arc<Slot>>, i64)> {
        unread.first().filter(|first| *first >= self.complete_from)?;
        let (mut slots, mut bytes) = (Vec::new(), 0);
        for span in unread.spans() {
            // Most streams want the newest frame.
            let start = match self.slots.back() {
                Some(newest) if newest.revision() == span.first => self.slots.len() - 1,
                _ => self.slots.partition_point(|slot| slot.revision() < span.first),
            };
            for slot in self.slots.range(start..).take_while(|slot| slot.revision() <= span.last) {
                if bytes >= limit_bytes {
                    return Some((slots, slot.revision() - 1));
                }
                bytes += slot.frame_bytes;
                slots.push(Arc::clone(slot));
            }
        }
        Some((slots, unread.last()?))
    }

    /// Returns the encoded `mvccpb.KeyValue` that was put at `revision`, if it is buffered. A frame without a gap has
    /// all events of its revision, so the sub revision is an index into them.
    pub(super) fn kv_at(&self, revision: Revision) -> Option<Bytes> {
        let at = self.slots.binary_search_by_key(&revision.main, |slot| slot.revision()).ok()?;
        let frame = Some(&self.slots[at].frame).filter(|frame| frame.gap.is_none())?;
        Some(frame.events.get(revision.sub as usize)?.kv.clone())
    }

    /// Caches the `prev_kv` of a watch event, so that other watchers needn't read it again. `slot` holds the events of
    /// one revision, and `event` is an index into them.
    ///
    /// The cached bytes count towards this buffer's size limit, unless the revision was already evicted. The caller
    /// must hold the buffer's read lock, so that no eviction happens during the call.
    pub(super) fn cache_prev_kv(&self, slot: &Slot, event: usize, kv: Option<Bytes>) {
        let grown_bytes = slot.fill(event, kv);
        let start = self.slots.partition_point(|held| held.revision() < slot.revision());
        if self.slots.get(start).is_some_and(|held| std::ptr::eq(&raw const **held, slot)) {
            slot.previous_bytes.fetch_add(grown_bytes, Ordering::Relaxed);
            self.previous_bytes.fetch_add(grown_bytes, Ordering::Relaxed);
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.frame_bytes + self.previous_bytes.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::super::inbox::RevisionSpan;
    use super::super::{Event, Kind};
    use super::*;

    fn frame(revision: i64, value_bytes: usize) -> Arc<Frame> {
        let kv = Bytes::from(vec![0; value_bytes]);
        let event = Event { kind: Kind::Put, key: Bytes::from_static(b"k"), kv, create: true, prev: None };
        Arc::new(Frame { revision, gap: None, events: Box::new([event]) })
    }

    fn read(ring: &Ring, first: i64, last: i64, limit_bytes: usize) -> Option<Vec<Arc<Slot>>> {
        let mut unread = Unread::default();
        unread.add(RevisionSpan { first, last });
        ring.read(&unread, limit_bytes).map(|(slots, _)| slots)
    }

    fn revisions(slots: Option<Vec<Arc<Slot>>>) -> Option<Vec<i64>> {
        slots.map(|slots| slots.iter().map(|slot| slot.revision()).collect())
    }

    #[test]
    fn oldest_revisions_are_evicted_over_size_limit() {
        let mut ring = Ring::new(frame(2, 1000).cost() * 3, 1);
        for revision in 2..=6 {
            ring.push(frame(revision, 1000));
        }
        assert_eq!(revisions(read(&ring, 3, 6, usize::MAX)), None);
        assert_eq!(revisions(read(&ring, 4, 6, usize::MAX)), Some(vec![4, 5, 6]));
        assert_eq!(revisions(read(&ring, 4, 5, usize::MAX)), Some(vec![4, 5]));
        assert_eq!(revisions(read(&ring, 4, 6, 2000)), Some(vec![4, 5]));
    }

    #[test]
    fn kv_is_found_only_at_buffered_revision() {
        let mut ring = Ring::new(1 << 20, 1);
        ring.push(frame(2, 20));
        ring.skip_to(3);
        ring.push(frame(4, 40));
        let length = |(main, sub)| ring.kv_at(Revision::new(main, sub)).map(|kv| kv.len());
        assert_eq!([(1, 0), (2, 0), (2, 1), (3, 0), (4, 0)].map(length), [None, Some(20), None, None, Some(40)]);
    }

    #[test]
    fn oversized_revision_outlasts_small_ones() {
        let mut ring = Ring::new(1000, 1);
        ring.push(frame(2, 5000));
        ring.push(frame(3, 1));
        assert_eq!(revisions(read(&ring, 2, 3, usize::MAX)), Some(vec![2, 3]));
    }

    #[test]
    fn newest_revision_is_kept_even_if_oversized() {
        let mut ring = Ring::new(10, 1);
        ring.push(frame(2, 1000));
        ring.push(frame(3, 1000));
        assert_eq!(revisions(read(&ring, 3, 3, usize::MAX)), Some(vec![3]));
        assert_eq!(revisions(read(&ring, 2, 3, usize::MAX)), None);
    }

    #[test]
    fn empty_ring_serves_only_revisions_after_its_start() {
        let ring = Ring::new(10, 7);
        assert_eq!(revisions(read(&ring, 8, 9, usize::MAX)), Some(vec![]));
        assert_eq!(revisions(read(&ring, 7, 9, usize::MAX)), None);
    }

    #[test]
    fn buffered_revision_survives_one_periodic_eviction_but_not_two() {
        let mut ring = Ring::new(1 << 20, 1);
        ring.push(frame(2, 10));
        assert!(ring.evict_old().is_empty());
        ring.push(frame(3, 10));
        assert_eq!(revisions(Some(ring.evict_old())), Some(vec![2]));
        assert_eq!(
            (revisions(read(&ring, 2, 3, usize::MAX)), revisions(read(&ring, 3, 3, usize::MAX))),
            (None, Some(vec![3]))
        );
        assert_eq!(revisions(Some(ring.evict_old())), Some(vec![3]));
        assert_eq!((ring.bytes(), ring.evict_old().len()), (0, 0));
        assert_eq!(revisions(read(&ring, 4, 9, usize::MAX)), Some(vec![]));
    }

    #[test]
    fn skipping_revisions_invalidates_earlier_buffered_events() {
        let mut ring = Ring::new(3 * frame(2, 1000).cost(), 1);
        (2..=4).for_each(|revision| ring.push(frame(revision, 1000)));
        ring.skip_to(6);
        ring.push(frame(7, 1000));
        assert_eq!(
            (revisions(read(&ring, 4, 7, usize::MAX)), revisions(read(&ring, 7, 7, usize::MAX))),
            (None, Some(vec![7]))
        );
        assert_eq!(revisions(Some(ring.evict_old())), Some(vec![3, 4]));
        assert_eq!(ring.bytes(), frame(7, 1000).cost());
    }

    #[test]
    fn cached_prev_kv_counts_toward_size_until_evicted() {
        let mut ring = Ring::new(1 << 20, 1);
        ring.push(frame(2, 10));
        let slot = read(&ring, 2, 2, usize::MAX).unwrap().remove(0);
        let before = ring.bytes();
        ring.cache_prev_kv(&slot, 0, Some(Bytes::from(vec![0; 500])));
        ring.cache_prev_kv(&slot, 0, Some(Bytes::from(vec![0; 500])));
        assert_eq!(ring.bytes(), before + 500);
        ring.push(frame(3, 2 << 20));
        assert_eq!(ring.bytes(), frame(3, 2 << 20).cost());
        ring.cache_prev_kv(&slot, 0, None);
        assert_eq!(ring.bytes(), frame(3, 2 << 20).cost());
    }
}
