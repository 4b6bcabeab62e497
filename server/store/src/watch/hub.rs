//! Publishes new events to all watch streams.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Instant;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard, RwLock};
use quorate_machine::mark;
use tokio::sync::watch;

use super::budget::Budget;
use super::inbox::{Inbox, RevisionSpan, Unread};
use super::lagging::PageCache;
use super::matcher::{Matcher, Matches};
use super::needed::{NONE, Needed, STALL_TIMEOUT};
use super::readers::Readers;
use super::ring::{Ring, Slot};
use super::{Event, Filters, Frame, Options, Range, Subscription, WatchSpec};
use crate::kv::revision::Revision;

/// The limits of one stream shrink by at most this factor. Its connection's buffers then take more than its events.
const MAX_SHRINK: usize = 16;
/// The watchers of a stream with more pending events count as slow. etcd's stream buffers this many responses.
const SLOW_EVENTS: usize = 128;
/// If the events of a publication match more ranges than this, and more than four on average, all streams look at them
/// themselves. Streams need the lock that the writer holds meanwhile.
const MAX_MATCHES: usize = 64 << 10;

/// Fans out events from the writer to the watch streams. Clones are cheap and refer to the same hub.
#[derive(Debug, Clone)]
pub struct Hub {
    shared: Arc<Shared>,
}

/// Current numbers of watchers, streams and events, for etcd's `etcd_debugging_mvcc_*` gauges.
#[derive(Debug, Default)]
pub struct Counters {
    pub(super) watchers: AtomicI64,
    pub(super) streams: AtomicI64,
    slow_watchers: AtomicI64,
    pending_events: AtomicI64,
}

impl Counters {
    pub fn watchers(&self) -> i64 {
        self.watchers.load(Ordering::Relaxed)
    }

    pub fn streams(&self) -> i64 {
        self.streams.load(Ordering::Relaxed)
    }

    pub(super) fn add_slow_watchers(&self, change: i64) {
        self.slow_watchers.fetch_add(change, Ordering::Relaxed);
    }

    /// Counts the events in responses that wait for their connection.
    pub fn add_pending_events(&self, change: i64) {
        self.pending_events.fetch_add(change, Ordering::Relaxed);
    }
}

/// How far the watch streams lag.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// Watchers that read history, or whose stream has many pending events.
    pub slow_watchers: i64,
    /// Events that their client's connection hasn't accepted yet, except those that must be read from history.
    pub pending_events: i64,
}

#[derive(Debug)]
struct Shared {
    /// The first options. [`Hub::resize`] changes `ring`, `budget` and `resized` instead.
    options: Options,
    resized: Mutex<Options>,
    counters: Counters,
    /// The newest published revision. Changes only while `index` is locked.
    revision: AtomicI64,
    /// Lock order: `index` before `ring`.
    ring: RwLock<Ring>,
    index: Mutex<StreamIndex>,
    readers: Readers,
    cache: PageCache,
    budget: Budget,
    /// What all watchers need while this member lags behind the cluster: its next revision.
    unpublished: Needed,
}

/// A stream's slot, and the filters of its watcher. A stream isn't woken for events that these drop.
type Subscriber = (u32, Filters);

#[derive(Debug, Default)]
struct StreamIndex {
    matcher: Matcher<Subscriber>,
    inboxes: Vec<Option<Arc<Inbox>>>,
    free: Vec<u32>,
    publications: u64,
    last_subscription: Subscription,
    /// The last revision whose events weren't all matched, so that it may have changed any range.
    unmatched: i64,
    /// Streams to wake when the next revision is published, even without an event for them.
    waiting: Vec<Arc<Inbox>>,
    /// Where and when the last stream that watched all keys ended, until the next one starts. A recorder or a mirror
    /// that reconnects must still find its history.
    ended: Option<(i64, Instant)>,
}

impl StreamIndex {
    /// Returns the streams that wait for any publication.
    fn start_publication(&mut self) -> Vec<Arc<Inbox>> {
        self.publications += 1;
        self.waiting.iter().for_each(|inbox| inbox.waiting.store(false, Ordering::Relaxed));
        std::mem::take(&mut self.waiting)
    }

    /// Adds the frames to the inboxes of the streams that watch them, and those streams to `woken`. Only the last frame
    /// may have a gap.
    fn notify(&mut self, frames: &[Arc<Frame>], woken: &mut Vec<Arc<Inbox>>) {
        let mut add = |inbox: &Arc<Inbox>, first, last, events| {
            if inbox.add(RevisionSpan { first, last }, events, self.publications) {
                woken.push(Arc::clone(inbox));
            }
        };
        let events = || frames.iter().flat_map(|frame| frame.events.iter().map(|event| (frame.revision, event)));
        let matches = self.matcher.group(events(), MAX_MATCHES.max(4 * events().count()));
        for &Matches { subscribers, kind, first, last, count } in matches.iter().flatten() {
            subscribers.record_change(last);
            subscribers.each(&mut |(slot, filters)| {
                let inbox = self.inboxes[slot as usize].iter().filter(|_| !filters.excludes(kind));
                inbox.for_each(|inbox| add(inbox, first, last, count));
            });
        }
        if let (None, Some(first), Some(last)) = (&matches, frames.first(), frames.last()) {
            self.inboxes.iter().flatten().for_each(|inbox| add(inbox, first.revision, last.revision, 0));
            self.unmatched = last.revision;
        }
        if let Some((revision, gap)) = frames.last().and_then(|frame| Some((frame.revision, frame.gap.as_ref()?))) {
            // The removed events may be for watchers that were created meanwhile.
            let is_newer = |inbox: &&Arc<Inbox>| inbox.subscription.load(Ordering::Relaxed) > gap.complete_through;
            self.inboxes.iter().flatten().filter(is_newer).for_each(|inbox| add(inbox, revision, revision, 1));
            if self.last_subscription > gap.complete_through {
                self.unmatched = revision;
            }
        }
    }

    fn unsubscribe(&mut self, slot: u32, range: &Range) {
        for (no_put, no_delete) in [(false, false), (false, true), (true, false), (true, true)] {
            self.matcher.remove(range, (slot, Filters { no_put, no_delete }));
        }
    }
}

impl Hub {
    /// Creates a hub. `revision` is the newest revision in the store. Published frames must come after it.
    pub fn new(options: Options, revision: i64) -> Self {
        let shared = Shared {
            ring: RwLock::new(Ring::new(options.ring_bytes, revision)),
            readers: Readers::default(),
            cache: PageCache::new(options.ring_bytes),
            budget: Budget::new(options.budget_bytes),
            resized: Mutex::new(options.clone()),
            options,
            counters: Counters::default(),
            revision: AtomicI64::new(revision),
            index: Mutex::default(),
            unpublished: Needed::default(),
        };
        Self { shared: Arc::new(shared) }
    }

    /// Publishes frames to all streams. Must be called after their revisions are readable in the store, and before the
    /// writes are acknowledged. The frames must be in ascending order. Frames that were already published are ignored.
    pub fn publish(&self, frames: Vec<Arc<Frame>>) {
        debug_assert!(frames.is_sorted_by(|one, next| one.revision < next.revision));
        let shared = &*self.shared;
        let mut index = shared.index.lock();
        let published = shared.revision.load(Ordering::Relaxed);
        let frames: Vec<_> = frames.into_iter().filter(|frame| frame.revision > published).collect();
        let Some(newest) = frames.last().map(|frame| frame.revision) else { return };
        {
            let mut ring = shared.ring.write();
            if shared.counters.streams() == 0 {
                // No stream is open, so skip buffering. A stream opened later reads these revisions from history.
                ring.skip_to(newest);
            } else {
                frames.iter().for_each(|frame| ring.push(Arc::clone(frame)));
            }
        }
        let mut woken = index.start_publication();
        // A stream may read its inbox meanwhile, so revisions must get there in ascending order.
        frames.split_inclusive(|frame| frame.gap.is_some()).for_each(|frames| index.notify(frames, &mut woken));
        // Publish the new revision only after recording which streams have events. Otherwise a stream could see the
        // revision, find no events for itself, and skip past them.
        shared.revision.store(newest, Ordering::Release);
        drop(index);
        woken.iter().for_each(|inbox| inbox.wake());
    }

    /// Removes the events that no watcher matches, so that a large revision needs less memory. Returns the newest
    /// subscription that it has considered.
    pub(super) fn retain_watched(&self, events: &mut Vec<Event>) -> Subscription {
        let index = self.shared.index.lock();
        events.retain(|event| index.matcher.matches(&event.key));
        index.last_subscription
    }

    /// Informs all streams that a snapshot has replaced the store, whose newest revision is `revision`. The streams
    /// read the revisions that they missed from history.
    pub fn reset(&self, revision: i64) {
        let shared = &*self.shared;
        let mut index = shared.index.lock();
        let published = shared.revision.load(Ordering::Relaxed);
        if revision <= published {
            return;
        }
        shared.ring.write().clear(revision);
        index.unmatched = revision;
        let mut woken = index.start_publication();
        for inbox in index.inboxes.iter().flatten() {
            mark!("watch: snapshot is installed under an open stream");
            inbox.add(RevisionSpan { first: published + 1, last: revision }, 1, index.publications);
            woken.push(Arc::clone(inbox));
        }
        shared.revision.store(revision, Ordering::Release);
        drop(index);
        woken.iter().for_each(|inbox| inbox.wake());
    }

    /// Wakes all streams, also those without events.
    pub fn wake_all(&self) {
        let inboxes = self.shared.index.lock().inboxes.clone();
        inboxes.iter().flatten().for_each(|inbox| inbox.wake());
    }

    /// The newest published revision.
    pub fn revision(&self) -> i64 {
        self.shared.revision.load(Ordering::Acquire)
    }

    pub fn counters(&self) -> &Counters {
        &self.shared.counters
    }

    /// Visits every stream, so it is meant for scrapes.
    pub fn backlog(&self) -> Backlog {
        let mut slow_watchers = self.counters().slow_watchers.load(Ordering::Relaxed);
        let mut pending_events = self.counters().pending_events.load(Ordering::Relaxed);
        let inboxes = self.shared.index.lock().inboxes.clone();
        for inbox in inboxes.iter().flatten() {
            let events = inbox.pending_events();
            pending_events += events as i64;
            if events > SLOW_EVENTS {
                slow_watchers += inbox.synced_watchers.load(Ordering::Relaxed) as i64;
            }
        }
        Backlog { slow_watchers, pending_events }
    }

    /// Returns the oldest revision that a watcher needs, unless that watcher is stalled or behind `compacted`. Visits
    /// every stream.
    pub fn oldest_needed(&self, compacted: i64, now: Instant) -> Option<i64> {
        let (inboxes, ended) = {
            let index = self.shared.index.lock();
            (index.inboxes.clone(), index.ended)
        };
        let ended = ended.filter(|(_, time)| now.saturating_duration_since(*time) < STALL_TIMEOUT);
        let next = if self.counters().watchers() > 0 { self.revision().saturating_add(1) } else { NONE };
        let streams = inboxes.iter().flatten().map(|inbox| inbox.needed.unless_stalled(inbox.first_unread(), now));
        let all = streams.chain(ended.map(|(revision, _)| revision));
        let all = all.chain([self.shared.unpublished.unless_stalled(next, now)]);
        all.filter(|revision| (compacted..NONE).contains(revision)).min()
    }

    /// Frees old events from the in-memory buffer. Call it periodically: each call evicts the events that were already
    /// buffered at the previous call. Streams that still need them read them from the store.
    pub fn evict_old(&self) {
        let old = self.shared.ring.write().evict_old();
        // Free the frames outside the lock.
        drop(old);
        self.cache().clear();
    }

    /// Returns the size of the ring in bytes.
    pub fn ring_bytes(&self) -> usize {
        self.shared.ring.read().bytes()
    }

    /// Returns the size of the history that is kept for lagging watchers.
    pub fn cached_bytes(&self) -> usize {
        self.cache().bytes()
    }

    /// Returns the memory that streams have reserved for large revisions and large steps.
    pub fn reserved_bytes(&self) -> usize {
        self.budget().reserved_bytes()
    }

    /// Returns the number of streams that wait for that memory.
    pub fn waiting_streams(&self) -> usize {
        self.budget().waiting()
    }

    /// Changes when streams lack this memory. One that holds some should then end if it accepts no data for that long.
    pub fn stalls(&self) -> watch::Receiver<std::time::Duration> {
        self.budget().stalls()
    }

    /// Adopts the options that depend on the member's memory.
    pub(crate) fn resize(&self, options: &Options) {
        self.shared.resized.lock().clone_from(options);
        self.shared.ring.write().set_limit(options.ring_bytes);
        self.cache().set_limit(options.ring_bytes);
        self.budget().resize(options.budget_bytes);
    }

    pub(super) fn max_watchers(&self) -> usize {
        self.shared.resized.lock().max_watchers
    }

    pub(super) fn max_watched_bytes(&self) -> usize {
        self.shared.resized.lock().watched_bytes
    }

    pub(super) fn options(&self) -> &Options {
        &self.shared.options
    }

    /// Returns the size of the events that a stream may read for itself without a reservation.
    pub(super) fn unshared_bytes(&self) -> usize {
        self.per_stream(self.options().max_unshared_bytes())
    }

    /// Returns the memory that a stream may take for one revision without a reservation.
    pub(super) fn unreserved_bytes(&self) -> usize {
        self.per_stream(self.options().max_unreserved_bytes())
    }

    /// Lowers a limit of one stream, so that the unreserved memory of all streams is at most as large as the budget.
    pub(super) fn per_stream(&self, max_bytes: usize) -> usize {
        let all_bytes = self.counters().streams() as usize * self.options().max_unreserved_bytes();
        max_bytes.div_ceil(all_bytes.div_ceil(self.budget().total_bytes().max(1)).clamp(1, MAX_SHRINK))
    }

    pub(super) fn budget(&self) -> &Budget {
        &self.shared.budget
    }

    pub(super) fn readers(&self) -> &Readers {
        &self.shared.readers
    }

    pub(super) fn cache(&self) -> &PageCache {
        &self.shared.cache
    }

    /// Registers a watch stream. Returns its ID in the hub (`slot`), its inbox and the newest published revision. In
    /// the inbox, the hub records which later revisions have events for the stream.
    pub(super) fn open(&self) -> (u32, Arc<Inbox>, i64) {
        self.shared.counters.streams.fetch_add(1, Ordering::Relaxed);
        let inbox = Arc::new(Inbox::default());
        let mut index = self.shared.index.lock();
        let slot = index.free.pop().unwrap_or(index.inboxes.len() as u32);
        if slot as usize == index.inboxes.len() {
            index.inboxes.push(None);
        }
        debug_assert!(index.inboxes[slot as usize].is_none(), "streams never share a slot");
        index.inboxes[slot as usize] = Some(Arc::clone(&inbox));
        (slot, inbox, self.revision())
    }

    /// Removes a stream. `ranges` are the ranges that it watched.
    pub(super) fn close<'a>(&self, slot: u32, ranges: impl Iterator<Item = &'a Range>) {
        self.shared.counters.streams.fetch_sub(1, Ordering::Relaxed);
        let mut index = self.shared.index.lock();
        let inbox = index.inboxes[slot as usize].take();
        if let Some(inbox) = inbox.as_ref().filter(|inbox| inbox.waiting.load(Ordering::Relaxed)) {
            index.waiting.retain(|other| !Arc::ptr_eq(other, inbox));
        }
        for range in ranges {
            index.unsubscribe(slot, range);
            if let Some(inbox) = inbox.as_ref().filter(|_| range.is_all_keys()) {
                let needed = inbox.needed.get().min(inbox.first_unread()).min(self.revision().saturating_add(1));
                index.ended = Some((needed, Instant::now()));
            }
            // The writer must not wait for all ranges of a large stream.
            MutexGuard::bump(&mut index);
        }
        index.free.push(slot);
    }

    /// Adds a watcher's range to those of its stream. Also returns the newest revision that was published before this
    /// call.
    pub(super) fn subscribe(&self, slot: u32, spec: &WatchSpec) -> (Subscription, i64) {
        let mut index = self.shared.index.lock();
        let revision = self.shared.revision.load(Ordering::Relaxed);
        if index.matcher.insert(&spec.range, (slot, spec.filters)) {
            // Nothing is known about the range's earlier revisions.
            index.matcher.get(&spec.range).inspect(|subscribers| subscribers.record_change(revision));
        }
        index.ended.take_if(|_| spec.range.is_all_keys());
        index.last_subscription += 1;
        if let Some(inbox) = &index.inboxes[slot as usize] {
            inbox.subscription.store(index.last_subscription, Ordering::Relaxed);
        }
        (index.last_subscription, revision)
    }

    /// Returns the last revision that may have changed a watched range. Unlike the history, it outlasts compactions.
    pub(super) fn last_change(&self, range: &Range) -> i64 {
        let index = self.shared.index.lock();
        index.matcher.get(range).map_or(i64::MAX, |subscribers| subscribers.changed().max(index.unmatched))
    }

    /// Call it when the stream's last watcher of `range` is gone.
    pub(super) fn unsubscribe(&self, slot: u32, range: &Range) {
        self.shared.index.lock().unsubscribe(slot, range);
    }

    /// Wakes the stream when the next revision is published, even if it has no event for the stream.
    pub(super) fn wake_at_publication(&self, inbox: &Arc<Inbox>) {
        let mut index = self.shared.index.lock();
        if !inbox.waiting.swap(true, Ordering::Relaxed) {
            index.waiting.push(Arc::clone(inbox));
        }
    }

    /// See [`Ring::read`].
    pub(super) fn frames(&self, unread: &Unread, limit_bytes: usize) -> Option<(Vec<Arc<Slot>>, i64)> {
        self.shared.ring.read().read(unread, limit_bytes)
    }

    pub(super) fn buffered_kv(&self, revision: Revision) -> Option<Bytes> {
        self.shared.ring.read().kv_at(revision)
    }

    pub(super) fn cache_prev_kv(&self, slot: &Slot, event: usize, previous: Option<Bytes>) {
        self.shared.ring.read().cache_prev_kv(slot, event, previous);
    }
}
