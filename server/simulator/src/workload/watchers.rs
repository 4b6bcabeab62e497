//! The watch workload. Watchers must get every event once and in order. They switch members when theirs exits, and at
//! random.

use std::ops::Range as Numbers;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_store::watch::Range;
use tokio::sync::mpsc;

use crate::Id;
use crate::checks::history::{Change, History};
use crate::cluster::Cluster;
use crate::event_queue::Event;
use crate::random::Random;
use crate::trace::Actor;
use crate::workload::operation::KEYS;
use crate::workload::watch_stream::{self, Notification, Request};

/// Number of watchers. The first `WATCHED_KEYS` watch one key each, and the rest watch the whole keyspace.
const WATCHERS: usize = 6;
const WATCHED_KEYS: usize = 4;
/// Delay before a watcher reconnects.
const RECONNECT_DELAY: Duration = Duration::from_millis(50);
/// A watcher starts up to this many revisions before or after the latest one.
const MAX_START_OFFSET: u64 = 40;
/// Capacity of a stream's request queue.
const REQUEST_QUEUE_CAPACITY: usize = 100;
/// Maximum time that a client takes to process a message. Slow clients make the stream lag.
const MAX_READ_DELAY: Duration = Duration::from_millis(20);

pub struct Watchers {
    random: Random,
    watchers: Vec<Watcher>,
    /// Notifications that haven't been checked yet, each with its watch ID.
    received: Arc<Mutex<Vec<(u64, Notification)>>>,
}

struct Watcher {
    range: Range,
    /// The watcher has received all events before this revision. `None` until its first watch.
    next: Option<i64>,
    subscription: Option<Subscription>,
}

/// A watcher's current watch on a member.
struct Subscription {
    member: Id,
    /// The client-side watch ID.
    watch: u64,
    /// The stream, which other watchers may share. It closes when the last one leaves.
    stream: mpsc::Sender<Request>,
}

impl Watchers {
    pub fn new(random: Random) -> Self {
        let everything = Range::Span { start: Bytes::from_static(b"\0"), end: None };
        let watched =
            |number: usize| if number < WATCHED_KEYS { Range::Key(KEYS[number].clone()) } else { everything.clone() };
        let watchers = (0..WATCHERS).map(|number| Watcher { range: watched(number), next: None, subscription: None });
        Self { random, watchers: watchers.collect(), received: Arc::default() }
    }

    pub fn indexes(&self) -> Numbers<usize> {
        0..self.watchers.len()
    }

    /// Resumes a watcher on a random member, and schedules its next switch.
    pub fn watch(&mut self, cluster: &mut Cluster, history: &History, watcher: usize) {
        cluster.event_queue.cancel(|event| event == Event::Watch(watcher));
        if !cluster.phase.is_workload_stopped {
            let switch_after = self.random.duration(Duration::from_secs(1), Duration::from_secs(10));
            cluster.event_queue.schedule(cluster.now + switch_after, Event::Watch(watcher));
        } else if self.watchers[watcher].subscription.is_some() {
            return;
        }
        if self.create_watch(cluster, history, watcher).is_none() {
            cluster.event_queue.schedule(cluster.now + RECONNECT_DELAY, Event::Watch(watcher));
        }
    }

    /// Creates the watcher's watch on a random member. Returns `None` if no member is serving, or if the stream is
    /// closed or full.
    fn create_watch(&mut self, cluster: &mut Cluster, history: &History, watcher: usize) -> Option<()> {
        let (id, stream) = self.choose_stream(cluster)?;
        let newest = history.latest_revision();
        let Watchers { random, watchers, .. } = self;
        let own = &mut watchers[watcher];
        own.cancel();
        let from = *own.next.get_or_insert_with(|| {
            (newest + MAX_START_OFFSET as i64 - random.below(2 * MAX_START_OFFSET) as i64).max(2)
        });
        let watch = random.next_u64();
        let create = Request::Create { watch, range: own.range.clone(), start_revision: from };
        stream.try_send(create).ok()?;
        own.subscription = Some(Subscription { member: id, watch, stream });
        if let Some(member) = cluster.members.get_mut(&id) {
            member.wake();
        }
        cluster.log(Actor::Watcher(watcher), format_args!("watches member {id} from revision {from} on"));
        Some(())
    }

    /// Opens a stream to a running member, or shares the stream of another watcher.
    fn choose_stream(&mut self, cluster: &mut Cluster) -> Option<(Id, mpsc::Sender<Request>)> {
        let running = cluster.running();
        let Watchers { random, watchers, received } = self;
        let subscriptions = watchers.iter().filter_map(|watcher| watcher.subscription.as_ref());
        let open: Vec<&Subscription> =
            subscriptions.filter(|subscription| running.contains(&subscription.member)).collect();
        if let Some(subscription) = random.pick(&open)
            && random.chance(50)
        {
            return Some((subscription.member, subscription.stream.clone()));
        }
        let id = random.pick(&running)?;
        let member = cluster.members.get_mut(&id)?;
        let components = member.components()?;
        let (stream, requests) = mpsc::channel(REQUEST_QUEUE_CAPACITY);
        let (received, read_delay) = (received.clone(), random.duration(Duration::ZERO, MAX_READ_DELAY));
        member.spawn(watch_stream::serve(components.store, requests, read_delay, move |watch, notification| {
            received.lock().push((watch, notification))
        }));
        Some((id, stream))
    }

    /// Closes all streams. Each watcher resumes at its next [`Event::Watch`].
    pub fn disconnect(&mut self, cluster: &mut Cluster) {
        cluster.event_queue.cancel(|event| matches!(event, Event::Watch(_)));
        self.watchers.iter_mut().for_each(Watcher::cancel);
    }

    /// Schedules a reconnect for the watchers of a member whose process has exited.
    pub fn on_member_exit(&mut self, cluster: &mut Cluster, member: Id) {
        for (number, watcher) in self.watchers.iter_mut().enumerate() {
            if watcher.subscription.take_if(|subscription| subscription.member == member).is_some() {
                cluster.event_queue.schedule(cluster.now + RECONNECT_DELAY, Event::Watch(number));
            }
        }
    }

    /// Checks all received notifications against the history.
    pub fn check_notifications(&mut self, cluster: &mut Cluster, history: &History) -> Result<(), String> {
        let received = std::mem::take(&mut *self.received.lock());
        for (watch, notification) in received {
            let owns_watch = |watcher: &Watcher| {
                watcher.subscription.as_ref().is_some_and(|subscription| subscription.watch == watch)
            };
            // Ignore late notifications for a cancelled watch.
            let Some(number) = self.watchers.iter().position(owns_watch) else { continue };
            let watcher = &mut self.watchers[number];
            let restarts = watcher
                .check_notification(notification, history)
                .map_err(|reason| format!("watcher {number}: {reason}"))?;
            if restarts {
                watcher.cancel();
                cluster.event_queue.schedule(cluster.now + RECONNECT_DELAY, Event::Watch(number));
            }
        }
        Ok(())
    }

    /// Returns the revision that each watcher needs next.
    pub fn progress(&self) -> Vec<Option<i64>> {
        self.watchers.iter().map(|watcher| watcher.next).collect()
    }

    /// Checks that every watcher has received all of its events.
    pub fn check_caught_up(&self, history: &History) -> Result<(), String> {
        for (number, watcher) in self.watchers.iter().enumerate() {
            let missing = watcher.next.and_then(|next| history.next_in(&watcher.range, next));
            if let Some((revision, changes)) = missing {
                return Err(format!("watcher {number} has not received revision {revision}: {changes:?}"));
            }
        }
        Ok(())
    }
}

impl Watcher {
    fn cancel(&mut self) {
        if let Some(Subscription { watch, stream, .. }) = self.subscription.take() {
            // Fails if the stream has ended.
            let _ = stream.try_send(Request::Cancel { watch });
        }
    }

    /// Checks a notification against the history. Returns whether the watcher must reconnect.
    fn check_notification(&mut self, notification: Notification, history: &History) -> Result<bool, String> {
        let next = self.next.get_or_insert(1);
        match notification {
            Notification::Changes(changes) => {
                for changes in changes.chunk_by(|(one, _), (other, _)| one == other) {
                    let expected = history.next_in(&self.range, *next);
                    let revision = changes.first().map_or(0, |(revision, _)| *revision);
                    let changes: Vec<&Change> = changes.iter().map(|(_, change)| change).collect();
                    let found = Some((revision, changes));
                    if found != expected {
                        return Err(format!("it received {found:?} instead of {expected:?}"));
                    }
                    *next = revision + 1;
                }
                Ok(false)
            }
            Notification::Progress(revision) if revision > history.latest_revision() => {
                Err(format!("it has progressed to revision {revision}, which no member has reached"))
            }
            // A client resumes after the revision of a progress notification, so all events up to it must have been
            // delivered.
            Notification::Progress(revision) => match history.next_in(&self.range, *next) {
                Some((missing, changes)) if missing <= revision => {
                    Err(format!("it has progressed to revision {revision} without {changes:?} of revision {missing}"))
                }
                _ => {
                    *next = revision.max(*next - 1) + 1;
                    Ok(false)
                }
            },
            // The watcher stays at its start revision, which a compaction may still pass, as in etcd.
            Notification::Created(revision) => {
                let start = self.next;
                let checked = self.check_notification(Notification::Progress(revision), history);
                self.next = start;
                checked
            }
            Notification::Corrupt => Ok(true),
            Notification::Compacted(revision) if *next < revision && revision <= history.compacted() => {
                *next = revision;
                Ok(true)
            }
            Notification::Compacted(revision) => {
                Err(format!("it was told that revision {next} is compacted, but the compact revision is {revision}"))
            }
            Notification::Failed(reason) => Err(reason),
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_store::watch::{Event as StoreEvent, Frame, Kind};

    use super::*;

    /// Returns a history in which the key `a` is deleted at revisions 2 to 5.
    fn history() -> History {
        let mut history = History::default();
        for revision in 2..=5 {
            let (key, kv) = (Bytes::from_static(b"a"), Bytes::new());
            let events = Box::new([StoreEvent { kind: Kind::Delete, key, kv, create: false, prev: None }]);
            history.record(&Frame { revision, gap: None, events }).unwrap();
        }
        history
    }

    #[test]
    fn detects_skipped_and_duplicate_events() {
        let notification = |revisions: &[i64]| {
            let change = Change { key: Bytes::from_static(b"a"), pair: None };
            Notification::Changes(revisions.iter().map(|revision| (*revision, change.clone())).collect())
        };
        for (revisions, is_valid) in [(vec![3, 4, 5], true), (vec![4], false), (vec![3, 3], false), (vec![2], false)] {
            let range = Range::Key(Bytes::from_static(b"a"));
            let mut watcher = Watcher { range, next: Some(3), subscription: None };
            assert_eq!(
                watcher.check_notification(notification(&revisions), &history()).is_ok(),
                is_valid,
                "{revisions:?}"
            );
        }
    }

    #[test]
    fn detects_progress_notification_ahead_of_events() {
        let range = Range::Key(Bytes::from_static(b"a"));
        let mut watcher = Watcher { range, next: Some(3), subscription: None };
        assert!(watcher.check_notification(Notification::Progress(2), &history()).is_ok());
        assert!(watcher.check_notification(Notification::Progress(3), &history()).is_err());
        watcher.range = Range::Key(Bytes::from_static(b"b"));
        assert!(watcher.check_notification(Notification::Progress(5), &history()).is_ok());
        assert_eq!(watcher.next, Some(6));
        assert!(watcher.check_notification(Notification::Progress(6), &history()).is_err());
    }

    #[test]
    fn detects_wrong_compact_revision() {
        let mut history = history();
        history.record_compaction(4);
        for (compacted, is_valid) in [(4, true), (3, false), (5, false)] {
            let mut watcher = Watcher { range: Range::Key(Bytes::new()), next: Some(3), subscription: None };
            assert_eq!(
                watcher.check_notification(Notification::Compacted(compacted), &history).is_ok(),
                is_valid,
                "{compacted}"
            );
        }
    }
}
