//! One client's watch stream: its watchers and their progress.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::budget::Reservation;
use super::inbox::{Inbox, RevisionSpan, Unread};
use super::lagging::{Job, Lagging, LargeFrame};
use super::matcher::Matcher;
use super::needed::NONE;
use super::step_size::StepSize;
use super::watcher::Watcher;
use super::{Error, History, Hub, Range, WatchBatch, WatchSpec};

/// One client's watch stream and its position in the published revisions. It is owned by the task that serves the
/// stream. Only the `async` methods can take long.
///
/// The cursor reads new events from the [`Hub`]'s ring buffer and delivers them to its synced watchers. A watcher that
/// needs older revisions lags: it reads history until it reaches `position`. One task alternates between both, so no
/// revision is lost or repeated when a watcher catches up.
pub struct Cursor {
    pub(super) hub: Hub,
    pub(super) history: Arc<dyn History>,
    slot: u32,
    inbox: Arc<Inbox>,
    /// Each event needs two lookups. Clients choose the IDs, so a hash map would need a slow hash function.
    pub(super) watchers: BTreeMap<i64, Watcher>,
    /// Shared only while another thread matches a large frame.
    pub(super) matcher: Arc<Matcher<i64>>,
    next_id: i64,
    /// Synced watchers have received all events up to this revision.
    pub(super) position: i64,
    /// Revisions after `position` that may have events for this stream.
    pub(super) unread: Unread,
    /// The newest published revision that this stream knows of. Once it has no unread events, its `position` advances
    /// to this revision.
    pub(super) head: i64,
    /// IDs of the watchers with pending events.
    pub(super) dirty: Vec<i64>,
    pub(super) lagging: Lagging,
    /// Whether the lagging watchers get the next step, even if the synced ones have events.
    is_turn_of_lagging: bool,
    pub(super) large: Option<LargeFrame>,
    /// The rest of a revision that is being sent in fragments.
    pub(super) continued: Option<Job>,
    pub(super) step_size: StepSize,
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

impl Cursor {
    pub fn new(hub: &Hub, history: Arc<dyn History>) -> Self {
        let (slot, inbox, revision) = hub.open();
        Self {
            hub: hub.clone(),
            history,
            slot,
            inbox,
            watchers: BTreeMap::new(),
            matcher: Arc::default(),
            next_id: 0,
            position: revision,
            unread: Unread::default(),
            head: revision,
            dirty: Vec::new(),
            lagging: Lagging::default(),
            is_turn_of_lagging: false,
            large: None,
            continued: None,
            step_size: StepSize::new(),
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
        let (subscription, revision) = self.hub.subscribe(self.slot, &spec);
        let start = if spec.start_revision == 0 { revision + 1 } else { spec.start_revision };
        // After a restart of the member, all watchers resume in the past, but most have missed nothing.
        let next_revision = if start > revision { start } else { self.history.next_change(&spec.range, start) };
        let passed = self.large.as_ref().map_or(self.position, LargeFrame::revision);
        let is_lagging =
            next_revision <= revision && (next_revision <= passed || next_revision < self.history.compact_revision());
        // Revisions up to `revision` were published before this watcher subscribed, so the stream wasn't notified of
        // their events for it. Mark the ones that the stream hasn't passed yet as unread. A lagging watcher needs this
        // too, because it may become synced before the stream reads them.
        let first = next_revision.max(self.position + 1);
        if first <= revision {
            self.unread.add(RevisionSpan { first, last: revision });
        }
        self.head = self.head.max(revision);
        self.watchers.insert(watch_id, Watcher::new(spec, subscription, next_revision));
        if is_lagging {
            self.fall_behind(watch_id, next_revision);
        }
        self.report_backlog(0, 0);
        Ok(CreatedWatcher { watch_id, revision: header_before(next_revision, revision) })
    }

    /// Removes a watcher. Returns the revision up to which it has all events, or `None` if no watcher has this ID.
    pub fn cancel(&mut self, id: i64) -> Option<i64> {
        self.pull();
        self.remove(id)
    }

    /// Like [`Cursor::cancel`], within a step, which relies on the position.
    pub(super) fn remove(&mut self, id: i64) -> Option<i64> {
        let watcher = self.watchers.remove(&id)?;
        let Watcher { spec: WatchSpec { range, .. }, is_lagging, next_revision, .. } = &watcher;
        let from = if *is_lagging { *next_revision } else { (self.position + 1).max(*next_revision) };
        let next = if from > self.head { from } else { self.history.next_change(range, from) };
        self.stop_lagging(id);
        self.finish_large(id);
        if Arc::make_mut(&mut self.matcher).remove(range, id) {
            self.hub.unsubscribe(self.slot, range);
        }
        self.hub.counters().watchers.fetch_sub(1, Ordering::Relaxed);
        self.report_backlog(0, 0);
        Some(header_before(next, self.head))
    }

    /// Returns true if [`Cursor::advance`] may have something to do.
    pub fn has_work(&self) -> bool {
        self.has_backlog()
            || self.reservation.is_some()
            || self.step_size.reservation.is_some()
            || self.inbox.first_unread() != NONE
    }

    /// Returns whether the stream has a share of the budget, which it keeps until its client has read the last step.
    pub fn has_reservation(&self) -> bool {
        self.reservation.is_some() || self.step_size.reservation.is_some() || self.lagging.read.is_some()
    }

    fn has_backlog(&self) -> bool {
        self.unread.first().is_some() || !self.lagging.ids.is_empty()
    }

    /// Waits until the hub publishes an event for this stream. May also return without one.
    pub async fn woken(&self) {
        self.inbox.woken().await;
    }

    /// Takes one step, which delivers a bounded amount of events. Not cancel-safe: if the future is dropped early, the
    /// cursor must be dropped too. The caller must have sent the previous batches.
    pub async fn advance(&mut self) -> Result<Vec<WatchBatch>, Error> {
        (self.reservation, self.step_size.reservation) = (None, None);
        self.pull();
        if !self.has_backlog() {
            return Ok(Vec::new());
        }
        let jobs = self.continued.take().map(|job| Arc::from([job])).or_else(|| self.large_jobs());
        let serves_lagging = !self.lagging.ids.is_empty() && (self.is_turn_of_lagging || self.unread.first().is_none());
        let step_bytes = self.step_size.start(&self.hub, self.copies, serves_lagging);
        // The boxes keep the rare steps out of every stream's future.
        let batches = match jobs {
            Some(jobs) => Box::pin(self.serve(jobs, step_bytes)).await?,
            None if serves_lagging => Box::pin(self.serve_lagging(step_bytes)).await?,
            None => self.serve_synced(step_bytes).await?,
        };
        self.is_turn_of_lagging = !serves_lagging;
        // A step that only waited for its read shows nothing about the client's speed.
        self.step_size.finish(self.has_backlog() && !(serves_lagging && self.lagging.read.is_some()));
        let events = |batch: &WatchBatch| if let WatchBatch::Events { events, .. } = batch { events.len() } else { 0 };
        self.report_backlog(0, if serves_lagging { 0 } else { batches.iter().map(events).sum() });
        debug_assert!(self.dirty.is_empty(), "a step returns every event that it has queued");
        Ok(batches)
    }

    /// Reserves memory for this step's responses, unless that would mean waiting.
    pub(super) fn try_reserve(&mut self, bytes: usize) -> bool {
        let budget = self.hub.budget();
        self.reservation = self.reservation.take().or_else(|| budget.try_reserve(bytes.min(budget.total_bytes())));
        self.reservation.is_some()
    }

    pub(super) async fn reserve(&mut self, bytes: usize) -> Result<(), Error> {
        self.release_memory();
        let budget = self.hub.budget();
        self.reservation = Some(budget.reserve(bytes.min(budget.total_bytes())).await.ok_or(Error::NoMemory)?);
        Ok(())
    }

    /// Call it before waiting for memory. Streams that kept theirs could wait for each other.
    pub(super) fn release_memory(&mut self) {
        (self.reservation, self.step_size.reservation, self.lagging.read) = (None, None, None);
    }

    /// Waits until there may be events for the synced watchers.
    pub(super) async fn until_unread(&self) {
        while self.unread.first().is_none() && self.inbox.first_unread() == NONE {
            self.woken().await;
        }
    }

    /// Returns the revision up to which all events were delivered, except to lagging watchers.
    pub fn position(&mut self) -> i64 {
        self.pull();
        self.position
    }

    /// Returns the revision for a progress response, up to which every watcher of the stream has received all events.
    /// `None` if the stream has no watchers, or if a watcher lags or starts at a future revision.
    pub fn progress(&mut self) -> Option<i64> {
        let position = self.position();
        let is_current = |watcher| self.is_current(watcher);
        (!self.watchers.is_empty() && self.watchers.values().all(is_current)).then_some(())?;
        self.watchers.values_mut().for_each(|watcher| watcher.reported = position);
        Some(position)
    }

    /// Returns the revision for a progress notification to one watcher, if it has all events up to there. With
    /// `only_newer`, the watcher must not know that yet.
    pub fn report_progress(&mut self, id: i64, only_newer: bool) -> Option<i64> {
        let position = self.position();
        self.watchers.get(&id).filter(|watcher| self.is_current(watcher))?;
        let reported = std::mem::replace(&mut self.watchers.get_mut(&id)?.reported, position);
        debug_assert!(reported <= position, "progress never goes back");
        (reported < position || !only_newer).then_some(position)
    }

    /// Returns whether the watcher has received no event since the last call.
    pub fn take_idle(&mut self, id: i64) -> bool {
        self.watchers.get_mut(&id).is_some_and(|watcher| std::mem::replace(&mut watcher.is_idle, true))
    }

    /// Returns whether the watcher has exactly its events up to the position. During a large frame, some have more.
    fn is_current(&self, watcher: &Watcher) -> bool {
        // A watcher that joins a stream with a backlog begins after the position.
        let has_begun = watcher.spec.start_revision.max(watcher.next_revision - 1) <= self.position;
        !watcher.is_lagging && self.large.is_none() && has_begun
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
        let events = self.inbox.take(&mut self.unread);
        self.head = self.head.max(self.unread.last().unwrap_or_default());
        debug_assert!(self.position <= self.head, "a stream passes only published revisions");
        self.pass(self.position);
        self.report_backlog(events, 0);
    }

    /// Records that the synced watchers have all events up to `revision`, and moves on to the next unread one.
    pub(super) fn pass(&mut self, revision: i64) {
        self.unread.remove_through(revision);
        self.position = self.unread.first().map_or(self.head, |first| first - 1);
    }

    /// Updates the numbers for [`Hub::backlog`] and [`Hub::oldest_needed`], which must see them even if this stream is
    /// never polled again.
    fn report_backlog(&self, taken: usize, delivered: usize) {
        let Inbox { taken_events, synced_watchers, needed, .. } = &*self.inbox;
        needed.set(self.unread.first().unwrap_or(NONE).min(self.lagging.from));
        let events = (taken_events.load(Ordering::Relaxed) + taken).saturating_sub(delivered);
        taken_events.store(self.unread.first().map_or(0, |_| events), Ordering::Relaxed);
        synced_watchers.store(self.watchers.len() - self.lagging.ids.len(), Ordering::Relaxed);
    }
}

/// Returns the revision for a header that precedes a watcher's next event, and is at most `newest`.
fn header_before(next_revision: i64, newest: i64) -> i64 {
    // Revision 1 has no events, and clients take 0 for the current revision.
    (next_revision - 1).max(1).min(newest)
}

impl Drop for Cursor {
    fn drop(&mut self) {
        self.hub.close(self.slot, self.watchers.values().map(|watcher| &watcher.spec.range));
        let counters = self.hub.counters();
        counters.watchers.fetch_sub(self.watchers.len() as i64, Ordering::Relaxed);
        counters.add_slow_watchers(-(self.lagging.ids.len() as i64));
    }
}
