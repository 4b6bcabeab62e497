//! One client's watch stream: its watchers and their progress.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use quorate_machine::mark;

use super::catch_up::HistoryChunk;
use super::inbox::{Inbox, RevisionSpan};
use super::large::{LargeRevision, Reservation};
use super::matcher::Matcher;
use super::needed::NONE;
use super::watcher::Watcher;
use super::{Error, Frame, History, Hub, Range, WatchBatch, WatchSpec};

/// One client's watch stream and its position in the published revisions. It is owned by the task that serves the
/// stream. Only the `async` methods can take long.
///
/// The cursor reads new events from the [`Hub`]'s ring buffer and delivers them to its watchers. A watcher that needs
/// older revisions is unsynced: it reads history until it reaches `position`. One task alternates between both, so no
/// revision is lost or repeated when a watcher catches up.
pub struct Cursor {
    pub(super) hub: Hub,
    pub(super) history: Arc<dyn History>,
    slot: u32,
    inbox: Arc<Inbox>,
    pub(super) watchers: HashMap<i64, Watcher>,
    /// Shared only with a history read in progress.
    pub(super) matcher: Arc<Matcher<i64>>,
    next_id: i64,
    /// Synced watchers have received all events up to this revision.
    pub(super) position: i64,
    /// Revisions after `position` that may have events for this stream.
    unread: Option<RevisionSpan>,
    /// The newest published revision that this stream knows of. Once it has no unread events, its `position` advances
    /// to this revision.
    head: i64,
    /// IDs of the lagging watchers, in the order in which they are served. May also contain IDs of watchers that were
    /// cancelled or have caught up.
    pub(super) unsynced: VecDeque<i64>,
    pub(super) unsynced_count: usize,
    /// No lagging watcher needs an earlier revision.
    unsynced_from: i64,
    /// The steps since `unsynced_from` was exact.
    unscanned_steps: usize,
    /// History that was read but isn't delivered yet.
    pub(super) chunk: Option<HistoryChunk>,
    /// IDs of the watchers with pending deliveries.
    pub(super) dirty: Vec<i64>,
    pub(super) large: Option<LargeRevision>,
    /// The newest large revision that any watcher has received. It can be after `position`.
    pub(super) last_large_revision: i64,
    /// Memory of the last response. The next call of [`Cursor::advance`] frees it.
    pub(super) reservation: Option<Reservation>,
    pub(super) copies: usize,
    /// Root may exceed the member's maximum of watchers by a tenth.
    pub is_root: bool,
}

/// The result of adding a watcher. It has no events up to `revision`, so its client may resume after that. Without a
/// start revision, it receives all later events.
#[derive(Debug, PartialEq, Eq)]
pub struct CreatedWatcher {
    pub watch_id: i64,
    pub revision: i64,
}

/// The reason why a watcher wasn't added. The message of `DuplicateId` is etcd's, because clients match on it.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum CreateError {
    #[error("mvcc: duplicate watch ID provided on the WatchStream")]
    DuplicateId,
    #[error("etcdserver: too many watchers on this stream (limit {limit}); cancel some or open another stream")]
    StreamFull { limit: usize },
    #[error("etcdserver: too many watchers on this member (limit {limit}); cancel some or use another member")]
    MemberFull { limit: usize },
}

/// Maximum number of revisions delivered in one step, so that the stream's task can do other work in between.
pub(super) const STEP_FRAMES: usize = 1000;
/// On average, a step visits this many watchers to find the one that lags most.
const SCANNED_WATCHERS_PER_STEP: usize = 256;

impl Cursor {
    pub fn new(hub: &Hub, history: Arc<dyn History>) -> Self {
        let (slot, inbox, revision) = hub.open();
        Self {
            hub: hub.clone(),
            history,
            slot,
            inbox,
            watchers: HashMap::new(),
            matcher: Arc::default(),
            next_id: 0,
            position: revision,
            unread: None,
            head: revision,
            unsynced: VecDeque::new(),
            unsynced_count: 0,
            unsynced_from: NONE,
            unscanned_steps: 0,
            chunk: None,
            dirty: Vec::new(),
            large: None,
            last_large_revision: 0,
            reservation: None,
            copies: 1,
            is_root: false,
        }
    }

    /// Reserves this multiple of a large response's memory, for a caller that converts the response.
    pub fn with_copies(mut self, copies: usize) -> Self {
        self.copies = copies;
        self
    }

    /// Adds a watcher. If `id` is 0, chooses the next free ID.
    pub fn watch(&mut self, id: i64, spec: WatchSpec) -> Result<CreatedWatcher, CreateError> {
        self.pull();
        if id != 0 && self.watchers.contains_key(&id) {
            return Err(CreateError::DuplicateId);
        }
        self.admit()?;
        let watch_id = if id == 0 { self.allocate_id() } else { id };
        Arc::make_mut(&mut self.matcher).insert(&spec.range, watch_id);
        // It may lack the events of this range.
        self.chunk = None;
        let (subscription, revision) = self.hub.subscribe(self.slot, &spec.range);
        let start = spec.start_revision;
        let next_revision = if start == 0 { revision + 1 } else { start };
        let unsynced = next_revision <= revision
            && (next_revision <= self.position || next_revision < self.history.compact_revision());
        // Revisions up to `revision` were published before this watcher subscribed, so the stream wasn't notified of
        // their events for it. Mark the ones that the stream hasn't passed yet as unread. A lagging watcher needs this
        // too, because it may become synced before the stream reads them.
        let first = next_revision.max(self.position + 1);
        if first <= revision {
            self.unread = Some(RevisionSpan { first, last: revision }.join(self.unread));
        }
        self.head = self.head.max(revision);
        let revision = self.before_next_event(&spec.range, next_revision, revision);
        self.watchers.insert(watch_id, Watcher::new(spec, subscription, next_revision));
        if unsynced {
            self.mark_unsynced(watch_id, next_revision);
        }
        self.report_backlog(0, 0);
        Ok(CreatedWatcher { watch_id, revision })
    }

    /// Removes a watcher. Returns the revision up to which it has all events, or `None` if no watcher has this ID.
    pub fn cancel(&mut self, id: i64) -> Option<i64> {
        let watcher = self.watchers.remove(&id)?;
        if let Some(large) = &mut self.large {
            large.waiting.remove(&id);
        }
        let passed = if watcher.unsynced { 0 } else { self.position() };
        let revision = self.before_next_event(&watcher.spec.range, watcher.next_revision.max(passed + 1), self.head);
        if watcher.unsynced {
            self.adjust_unsynced_count(-1);
            if self.unsynced.len() > 2 * self.unsynced_count + 64 {
                self.unsynced.retain(|id| self.watchers.get(id).is_some_and(|watcher| watcher.unsynced));
            }
        }
        if Arc::make_mut(&mut self.matcher).remove(&watcher.spec.range, id) {
            self.hub.unsubscribe(self.slot, &watcher.spec.range);
        }
        self.hub.counters().watchers.fetch_sub(1, Ordering::Relaxed);
        self.report_backlog(0, 0);
        Some(revision)
    }

    pub(super) fn cancel_compacted(&mut self, watch_id: i64, compact_revision: i64) -> WatchBatch {
        self.cancel(watch_id);
        WatchBatch::Compacted { watch_id, compact_revision }
    }

    /// Returns a revision up to `newest` that precedes all events of the range from revision `from` on.
    fn before_next_event(&self, range: &Range, from: i64, newest: i64) -> i64 {
        // Revision 1 has no events, and clients take 0 for the current revision.
        if from > newest { newest } else { (self.history.next_change(range, from) - 1).max(1).min(newest) }
    }

    /// Returns true if [`Cursor::advance`] may have something to do.
    pub fn has_work(&self) -> bool {
        self.unread.is_some()
            || self.unsynced_count > 0
            || self.large.is_some()
            || self.reservation.is_some()
            || self.inbox.has_unread()
    }

    /// Waits until the hub publishes an event for this stream. May also return without one.
    pub async fn woken(&self) {
        self.inbox.woken().await;
    }

    /// Delivers a bounded batch of new events, and one chunk of history to lagging watchers. Not cancel-safe: if the
    /// future is dropped early, the cursor must be dropped too. The caller must have sent the previous batches.
    pub async fn advance(&mut self) -> Result<Vec<WatchBatch>, Error> {
        self.reservation = None;
        if let Some(mut large) = self.large.take().filter(|large| !large.waiting.is_empty()) {
            // The box keeps this rare step out of every stream's future.
            let batch = Box::pin(self.deliver_large(&mut large)).await?;
            self.large = Some(large);
            return Ok(Vec::from_iter(batch));
        }
        let mut batches = Vec::new();
        self.pull();
        if self.unread.is_some() {
            self.read_ring().await?;
            self.flush_pending(None, &mut batches);
        }
        let events = |batch: &WatchBatch| if let WatchBatch::Events { events, .. } = batch { events.len() } else { 0 };
        let delivered = batches.iter().map(events).sum();
        // A reservation covers only one batch.
        if self.unsynced_count > 0 && self.large.is_none() && self.reservation.is_none() {
            self.catch_up(&mut batches).await?;
            self.update_unsynced_from();
        }
        self.report_backlog(0, delivered);
        debug_assert!(self.dirty.is_empty(), "a step returns every event that it has queued");
        Ok(batches)
    }

    /// Returns the revision up to which all events were delivered, except to lagging watchers.
    pub fn position(&mut self) -> i64 {
        self.pull();
        self.position
    }

    /// Returns the revision up to which every watcher of the stream has received all events. `None` if the stream has
    /// no watchers, or if a watcher lags or starts at a future revision.
    pub fn progress(&mut self) -> Option<i64> {
        let position = self.position();
        let current = self.unsynced_count == 0
            && position >= self.last_large_revision
            && !self.watchers.is_empty()
            && self.watchers.values().all(|watcher| watcher.spec.start_revision <= position);
        current.then_some(position)
    }

    /// Returns the IDs of the watchers that should get a progress notification. These have requested notifications,
    /// have received no event since the last call, and don't lag.
    pub fn progress_notify_ids(&mut self) -> Vec<i64> {
        let position = self.position();
        let mut due = Vec::new();
        for (id, watcher) in self.watchers.iter_mut().filter(|(_, watcher)| watcher.spec.progress_notify) {
            let quiet = std::mem::replace(&mut watcher.is_idle, true);
            if quiet && !watcher.unsynced && watcher.spec.start_revision.max(self.last_large_revision) <= position {
                due.push(*id);
            }
        }
        due.sort_unstable();
        due
    }

    /// Makes [`Cursor::woken`] return when the next revision is published, even if it has no event for this stream.
    pub fn wake_at_publication(&self) {
        self.hub.wake_at_publication(&self.inbox);
    }

    /// Returns each watcher's ID and range.
    pub fn ranges(&self) -> impl Iterator<Item = (i64, &Range)> {
        self.watchers.iter().map(|(id, watcher)| (*id, &watcher.spec.range))
    }

    pub fn is_empty(&self) -> bool {
        self.watchers.is_empty()
    }

    pub fn hub(&self) -> &Hub {
        &self.hub
    }

    fn admit(&self) -> Result<(), CreateError> {
        let options = self.hub.options();
        if self.watchers.len() >= options.max_watchers_per_stream {
            return Err(CreateError::StreamFull { limit: options.max_watchers_per_stream });
        }
        let (watchers, limit) = (&self.hub.counters().watchers, self.hub.max_watchers());
        let reserve = if self.is_root { limit.div_ceil(10) } else { 0 };
        if watchers.fetch_add(1, Ordering::Relaxed) >= (limit + reserve) as i64 {
            watchers.fetch_sub(1, Ordering::Relaxed);
            return Err(CreateError::MemberFull { limit });
        }
        Ok(())
    }

    fn allocate_id(&mut self) -> i64 {
        while self.watchers.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        let id = self.next_id;
        self.next_id += 1;
        id
    }

    /// Updates the cursor with everything that the hub has published since the last call.
    fn pull(&mut self) {
        // Read the published revision first, and then the inbox, which lists the revisions with events for this stream.
        // The publisher writes them in the opposite order, so no event up to that revision is missed.
        self.head = self.head.max(self.hub.revision());
        let (span, events) = self.inbox.take();
        if let Some(span) = span {
            self.head = self.head.max(span.last);
            self.unread = Some(span.join(self.unread));
        }
        debug_assert!(self.position <= self.head, "a stream passes only published revisions");
        self.unread = self.unread.filter(|span| span.last > self.position);
        self.position = self.unread.map_or(self.head, |span| self.position.max(span.first - 1));
        self.report_backlog(events, 0);
    }

    fn update_unsynced_from(&mut self) {
        self.unscanned_steps += 1;
        if self.unscanned_steps * SCANNED_WATCHERS_PER_STEP >= self.watchers.len() {
            let unsynced = self.watchers.values().filter(|watcher| watcher.unsynced);
            self.unsynced_from = unsynced.map(|watcher| watcher.next_revision).min().unwrap_or(NONE);
            self.unscanned_steps = 0;
        }
    }

    /// Updates the numbers for [`Hub::backlog`] and [`Hub::oldest_needed`], which must see them even if this stream is
    /// never polled again.
    fn report_backlog(&self, taken: usize, delivered: usize) {
        let Inbox { taken_events, synced_watchers, needed, .. } = &*self.inbox;
        needed.set(self.unread.map_or(NONE, |_| self.position + 1).min(self.unsynced_from));
        let events = (taken_events.load(Ordering::Relaxed) + taken).saturating_sub(delivered);
        taken_events.store(if self.unread.is_some() { events } else { 0 }, Ordering::Relaxed);
        synced_watchers.store(self.watchers.len() - self.unsynced_count, Ordering::Relaxed);
    }

    /// Matches unread revisions in the ring buffer against the watchers, until there are enough events for one
    /// response.
    async fn read_ring(&mut self) -> Result<(), Error> {
        let Some(span) = self.unread else { return Ok(()) };
        let Some(slots) = self.hub.frames(self.position + 1, span.last, STEP_FRAMES) else {
            self.skip_to_head();
            return Ok(());
        };
        let count = self.fill_batch(&slots, None).await?;
        let is_partial = count < slots.len() || count == STEP_FRAMES;
        match slots[..count].last() {
            Some(last) if is_partial && last.revision() < span.last => self.position = last.revision(),
            None if is_partial => {}
            _ => (self.unread, self.position) = (None, self.head),
        }
        Ok(())
    }

    /// Returns the IDs of the [served](Watcher::is_served) watchers whose events may have been removed from `frame`.
    pub(super) fn watchers_with_gaps(&self, frame: &Frame, catching_up_from: Option<i64>) -> impl Iterator<Item = i64> {
        let watchers = frame.gap.iter().flat_map(|_| &self.watchers);
        let has_gap = move |watcher: &Watcher| watcher.is_served(catching_up_from) && watcher.may_miss_events_of(frame);
        watchers.filter(move |(_, watcher)| has_gap(watcher)).map(|(id, _)| *id)
    }

    /// Jumps to the newest revision because the ring buffer has evicted unread events. The watchers become unsynced and
    /// read the gap from history.
    fn skip_to_head(&mut self) {
        mark!("watch: stream falls behind the ring buffer");
        let from = self.position + 1;
        let head = self.head;
        let lagging: Vec<i64> = self
            .watchers
            .iter()
            .filter(|(_, watcher)| !watcher.unsynced && watcher.next_revision <= head)
            .map(|(id, _)| *id)
            .collect();
        for id in lagging {
            self.mark_unsynced(id, from);
        }
        self.unread = None;
        self.position = head;
    }

    fn mark_unsynced(&mut self, id: i64, from: i64) {
        if let Some(watcher) = self.watchers.get_mut(&id).filter(|watcher| !watcher.unsynced) {
            watcher.unsynced = true;
            watcher.next_revision = watcher.next_revision.max(from);
            self.unsynced_from = self.unsynced_from.min(watcher.next_revision);
            self.unsynced.push_back(id);
            self.adjust_unsynced_count(1);
        }
    }

    pub(super) fn adjust_unsynced_count(&mut self, change: i64) {
        debug_assert!((0..=self.watchers.len() as i64).contains(&(self.unsynced_count as i64 + change)));
        self.unsynced_count = self.unsynced_count.saturating_add_signed(change as isize);
        if self.unsynced_count == 0 {
            (self.chunk, self.unsynced, self.unsynced_from) = (None, VecDeque::new(), NONE);
        }
        self.hub.counters().slow_watchers.fetch_add(change, Ordering::Relaxed);
    }
}

impl Drop for Cursor {
    fn drop(&mut self) {
        self.hub.close(self.slot, self.watchers.values().map(|watcher| &watcher.spec.range));
        let counters = self.hub.counters();
        counters.watchers.fetch_sub(self.watchers.len() as i64, Ordering::Relaxed);
        counters.slow_watchers.fetch_sub(self.unsynced_count as i64, Ordering::Relaxed);
    }
}
