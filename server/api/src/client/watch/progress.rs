//! Decides when a stream reports progress. The cursor decides which revision it may report.
//!
//! As in etcd, a stream responds to progress requests, and periodically notifies idle watchers that have asked for
//! that. A client that does both is a cache that waits for progress, and its watchers also get [`Prompt`] notifications.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use quorate_store::watch::{Cursor, Range};
use tokio::time::{Instant, Sleep};

use super::reads::{Listener, Mailbox, Reads};
use super::responses::NO_WATCHER;

const MIN_PERIOD: Duration = Duration::from_millis(100);
/// Kubernetes' API server sends a progress request at most every 100 ms.
const REQUEST_PERIOD: Duration = Duration::from_millis(110);
/// A stream's prompt notifications are at least this far apart on average, if reads cause them.
const READ_SPACING: Duration = Duration::from_millis(1);
/// The same if the client may not be waiting at all.
const FOLLOW_SPACING: Duration = Duration::from_millis(4);
/// A cache that gets its notification stops waiting within this time after its read. So a later request is for a read
/// at another member.
const READ_TO_REQUEST: Duration = Duration::from_millis(20);
/// For this long after such a request, the client is assumed to read from other members too.
const READS_ELSEWHERE: Duration = Duration::from_secs(10);

/// A watch ID, or [`NO_WATCHER`] for the whole stream, and a revision.
pub(super) type Report = (i64, i64);

#[derive(Default)]
pub(super) struct Progress {
    /// The revision of a progress request. The response is sent after all events up to it.
    requested: Option<i64>,
    /// Present once a watcher has asked for notifications.
    notifications: Option<Box<Notifications>>,
}

struct Notifications {
    /// By watch ID.
    watchers: BTreeMap<i64, Range>,
    period: Duration,
    periodic_at: Instant,
    /// Present once the client has requested progress.
    prompt: Option<Prompt>,
    timer: Pin<Box<Sleep>>,
}

/// Notifies a watcher after a read of its prefix. A client with several endpoints may send that read to another member.
/// Its watchers then follow every new revision, until the client could request progress again.
struct Prompt {
    mailbox: Arc<Mailbox>,
    listeners: BTreeMap<i64, Listener>,
    after_reads_from: Instant,
    follows_from: Instant,
    follows_until: Instant,
    followed_revision: i64,
    reads_elsewhere_until: Instant,
}

impl Progress {
    /// While this is true, the stream handles no other request, so that its responses keep their order.
    pub(super) fn has_request(&self) -> bool {
        self.requested.is_some()
    }

    /// Adds a watcher that has asked for notifications.
    pub(super) fn add(&mut self, watch_id: i64, range: Range, period: Duration) {
        let notifications = self.notifications.get_or_insert_with(|| Box::new(Notifications::new(period)));
        notifications.watchers.insert(watch_id, range);
    }

    pub(super) fn remove(&mut self, watch_id: i64) {
        let Some(notifications) = &mut self.notifications else { return };
        notifications.watchers.remove(&watch_id);
        if let Some(prompt) = &mut notifications.prompt {
            prompt.listeners.remove(&watch_id);
            prompt.mailbox.pending.lock().watch_ids.remove(&watch_id);
        }
    }

    pub(super) fn request(&mut self, revision: i64, reads: &Arc<Reads>) {
        self.requested = Some(revision);
        if let Some(Notifications { watchers, prompt, .. }) = self.notifications.as_deref_mut() {
            prompt.get_or_insert_with(Prompt::new).on_request(reads, watchers);
        }
    }

    /// Returns what to report now. Call it only when all earlier responses are sent.
    pub(super) fn take_due(&mut self, cursor: &mut Cursor) -> Vec<Report> {
        let mut reports = Vec::new();
        // A request gets no response if the stream has no watchers, or if one of them lags or starts in the future.
        if self.requested.take_if(|revision| cursor.position() >= *revision).is_some() {
            reports.extend(cursor.progress().map(|revision| (NO_WATCHER, revision)));
        }
        if let Some(notifications) = &mut self.notifications {
            notifications.add_due(cursor, &mut reports);
        }
        reports
    }

    /// Prepares [`Progress::woken`] and [`Cursor::woken`] to return when a report is due. Returns true if one may be
    /// due already.
    pub(super) fn prepare_to_wait(&mut self, cursor: &mut Cursor) -> bool {
        let prompt = self.notifications.as_mut().and_then(|notifications| notifications.prepare_to_wait());
        // The store may have applied this revision without having published it yet.
        self.requested.into_iter().chain(prompt).min().is_some_and(|revision| {
            cursor.wake_at_publication();
            cursor.position() >= revision
        })
    }

    pub(super) async fn woken(&mut self) {
        match self.notifications.as_deref_mut() {
            None => std::future::pending().await,
            Some(Notifications { timer, prompt: None, .. }) => timer.await,
            Some(Notifications { timer, prompt: Some(prompt), .. }) => tokio::select! {
                () = timer => {}
                () = prompt.mailbox.notify.notified() => {}
            },
        }
    }
}

impl Notifications {
    fn new(period: Duration) -> Self {
        // Add jitter, so that the streams of a restarted client aren't all notified at the same time.
        let period = period.max(MIN_PERIOD).mul_f64(rand::random_range(1.0..1.1));
        let periodic_at = Instant::now() + period;
        let timer = Box::pin(tokio::time::sleep_until(periodic_at));
        Self { watchers: BTreeMap::new(), period, periodic_at, prompt: None, timer }
    }

    fn add_due(&mut self, cursor: &mut Cursor, reports: &mut Vec<Report>) {
        let now = Instant::now();
        if now >= self.periodic_at {
            self.periodic_at = now + self.period;
            for id in self.watchers.keys() {
                let revision = cursor.take_idle(*id).then(|| cursor.report_progress(*id, false)).flatten();
                reports.extend(revision.map(|revision| (*id, revision)));
            }
        }
        if let Some(prompt) = &mut self.prompt {
            prompt.add_due(cursor, now, reports);
        }
    }

    /// Sets the timer, and returns the revision whose publication makes a notification due.
    fn prepare_to_wait(&mut self) -> Option<i64> {
        let (mut wake_at, mut awaited) = (self.periodic_at, None);
        let now = Instant::now();
        for (from, revision) in
            self.prompt.iter().flat_map(|prompt| [prompt.after_reads(), prompt.follow(now)]).flatten()
        {
            match from <= now {
                true => awaited = awaited.into_iter().chain([revision]).min(),
                false => wake_at = wake_at.min(from),
            }
        }
        if self.timer.deadline() != wake_at {
            self.timer.as_mut().reset(wake_at);
        }
        awaited
    }
}

impl Prompt {
    fn new() -> Self {
        let now = Instant::now();
        Self {
            mailbox: Arc::default(),
            listeners: BTreeMap::new(),
            after_reads_from: now,
            follows_from: now,
            follows_until: now,
            followed_revision: 0,
            reads_elsewhere_until: now,
        }
    }

    fn on_request(&mut self, reads: &Arc<Reads>, watchers: &BTreeMap<i64, Range>) {
        for (id, range) in watchers {
            if let (Entry::Vacant(entry), Range::Span { start, .. }) = (self.listeners.entry(*id), range)
                && let Some(listener) = reads.listen(start, &self.mailbox, *id)
            {
                entry.insert(listener);
            }
        }
        // A client that never reads its prefix requests progress only to check its stream.
        let now = Instant::now();
        if self.mailbox.pending.lock().at.is_some_and(|read_at| now > read_at + READ_TO_REQUEST) {
            self.reads_elsewhere_until = now + READS_ELSEWHERE;
        }
        if now < self.reads_elsewhere_until {
            self.follows_until = now + REQUEST_PERIOD;
        }
    }

    /// Returns from when and at which revision the pending reads get their notifications.
    fn after_reads(&self) -> Option<(Instant, i64)> {
        let pending = self.mailbox.pending.lock();
        (!pending.watch_ids.is_empty()).then_some((self.after_reads_from, pending.revision))
    }

    /// The same for the next notifications that follow the revisions.
    fn follow(&self, now: Instant) -> Option<(Instant, i64)> {
        (now < self.follows_until).then_some((self.follows_from, self.followed_revision + 1))
    }

    fn add_due(&mut self, cursor: &mut Cursor, now: Instant, reports: &mut Vec<Report>) {
        let position = cursor.position();
        let is_due = |next: Option<(Instant, i64)>| next.is_some_and(|(at, wanted)| at <= now && wanted <= position);
        // Returns the number of notifications. The cursor leaves out those that would tell the client nothing new.
        let mut notify = |ids: &mut dyn Iterator<Item = i64>| {
            let before = reports.len();
            reports.extend(ids.filter_map(|id| Some((id, cursor.report_progress(id, true)?))));
            (reports.len() - before) as u32
        };
        if is_due(self.after_reads()) {
            let ids = std::mem::take(&mut self.mailbox.pending.lock().watch_ids);
            self.after_reads_from = now + READ_SPACING * notify(&mut ids.into_iter());
        }
        if is_due(self.follow(now)) {
            self.follows_from = now + FOLLOW_SPACING * notify(&mut self.listeners.keys().copied());
            self.followed_revision = position;
        }
    }
}
