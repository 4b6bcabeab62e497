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
use crate::agenda::Event;
use crate::checks::ledger::{Change, Ledger};
use crate::cluster::Cluster;
use crate::random::Random;
use crate::trace::Actor;
use crate::workload::operation::KEYS;
use crate::workload::stream::{self, News, Request};

/// Number of watchers. The first ones watch one key each, and the others everything.
const WATCHERS: usize = 6;
const WATCHED_KEYS: usize = 4;
/// Delay before a watcher reconnects.
const PAUSE: Duration = Duration::from_millis(50);
/// A watcher starts up to this many revisions before or after the latest one.
const DISTANCE: u64 = 40;
/// Capacity of a stream's request queue.
const REQUESTS: usize = 100;
/// Maximum time that a client takes to process a message. Slow clients make the stream lag.
const SLOWEST: Duration = Duration::from_millis(20);

pub struct Watchers {
    random: Random,
    watchers: Vec<Watcher>,
    /// Notifications that haven't been checked yet, each with its watch ID.
    heard: Arc<Mutex<Vec<(u64, News)>>>,
}

struct Watcher {
    range: Range,
    /// The watcher has received all events before this revision. `None` until its first watch.
    next: Option<i64>,
    place: Option<Place>,
}

/// A watcher's current watch on a member.
struct Place {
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
        let watchers = (0..WATCHERS).map(|number| Watcher { range: watched(number), next: None, place: None });
        Self { random, watchers: watchers.collect(), heard: Arc::default() }
    }

    pub fn numbers(&self) -> Numbers<usize> {
        0..self.watchers.len()
    }

    /// Resumes a watcher on a random member, and schedules its next switch.
    pub fn watch(&mut self, cluster: &mut Cluster, ledger: &Ledger, watcher: usize) {
        cluster.agenda.cancel(|event| event == Event::Watch(watcher));
        if !cluster.phase.is_silent {
            let stay = self.random.time(Duration::from_secs(1), Duration::from_secs(10));
            cluster.agenda.add(cluster.now + stay, Event::Watch(watcher));
        } else if self.watchers[watcher].place.is_some() {
            return;
        }
        if self.begin_watch(cluster, ledger, watcher).is_none() {
            cluster.agenda.add(cluster.now + PAUSE, Event::Watch(watcher));
        }
    }

    /// Returns `None` if no member is running, the chosen one isn't serving yet, or its stream has closed.
    fn begin_watch(&mut self, cluster: &mut Cluster, ledger: &Ledger, watcher: usize) -> Option<()> {
        let (id, stream) = self.choose_stream(cluster)?;
        let newest = ledger.newest();
        let Watchers { random, watchers, .. } = self;
        let own = &mut watchers[watcher];
        own.leave();
        let from =
            *own.next.get_or_insert_with(|| (newest + DISTANCE as i64 - random.below(2 * DISTANCE) as i64).max(2));
        let watch = random.number();
        let begin = Request::Begin { watch, range: own.range.clone(), start_revision: from };
        stream.try_send(begin).ok()?;
        own.place = Some(Place { member: id, watch, stream });
        if let Some(member) = cluster.members.get_mut(&id) {
            member.stir();
        }
        cluster.log(Actor::Watcher(watcher), format_args!("watches member {id} from revision {from} on"));
        Some(())
    }

    /// Opens a stream to a running member, or shares the stream of another watcher.
    fn choose_stream(&mut self, cluster: &mut Cluster) -> Option<(Id, mpsc::Sender<Request>)> {
        let running = cluster.running();
        let Watchers { random, watchers, heard } = self;
        let places = watchers.iter().filter_map(|watcher| watcher.place.as_ref());
        let open: Vec<&Place> = places.filter(|place| running.contains(&place.member)).collect();
        if let Some(place) = random.pick(&open)
            && random.chance(50)
        {
            return Some((place.member, place.stream.clone()));
        }
        let id = random.pick(&running)?;
        let member = cluster.members.get_mut(&id)?;
        let parts = member.parts()?;
        let (stream, requests) = mpsc::channel(REQUESTS);
        let (heard, pace) = (heard.clone(), random.time(Duration::ZERO, SLOWEST));
        member.spawn(stream::serve(parts.store, requests, pace, move |watch, news| heard.lock().push((watch, news))));
        Some((id, stream))
    }

    /// Schedules a reconnect for the watchers of a member whose process has exited.
    pub fn lose_watchers(&mut self, cluster: &mut Cluster, member: Id) {
        for (number, watcher) in self.watchers.iter_mut().enumerate() {
            if watcher.place.take_if(|place| place.member == member).is_some() {
                cluster.agenda.add(cluster.now + PAUSE, Event::Watch(number));
            }
        }
    }

    /// Checks all received notifications against the history.
    pub fn take_events(&mut self, cluster: &mut Cluster, ledger: &Ledger) -> Result<(), String> {
        let heard = std::mem::take(&mut *self.heard.lock());
        for (watch, news) in heard {
            let is_theirs = |watcher: &Watcher| watcher.place.as_ref().is_some_and(|place| place.watch == watch);
            // Ignore late notifications for a cancelled watch.
            let Some(number) = self.watchers.iter().position(is_theirs) else { continue };
            let watcher = &mut self.watchers[number];
            let restarts = watcher.hear(news, ledger).map_err(|reason| format!("watcher {number}: {reason}"))?;
            if restarts {
                watcher.leave();
                cluster.agenda.add(cluster.now + PAUSE, Event::Watch(number));
            }
        }
        Ok(())
    }

    /// Checks that every watcher has received all of its events.
    pub fn check_watchers(&self, ledger: &Ledger) -> Result<(), String> {
        for (number, watcher) in self.watchers.iter().enumerate() {
            let missing = watcher.next.and_then(|next| ledger.next_in(&watcher.range, next));
            if let Some((revision, changes)) = missing {
                return Err(format!("watcher {number} has not received revision {revision}: {changes:?}"));
            }
        }
        Ok(())
    }
}

impl Watcher {
    fn leave(&mut self) {
        if let Some(Place { watch, stream, .. }) = self.place.take() {
            // Fails if the stream has ended.
            let _ = stream.try_send(Request::End { watch });
        }
    }

    /// Checks a notification against the history. Returns whether the watcher must reconnect.
    fn hear(&mut self, news: News, ledger: &Ledger) -> Result<bool, String> {
        let next = self.next.get_or_insert(1);
        match news {
            News::Changes(changes) => {
                for changes in changes.chunk_by(|(one, _), (other, _)| one == other) {
                    let expected = ledger.next_in(&self.range, *next);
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
            News::Progress(revision) if revision > ledger.newest() => {
                Err(format!("it has progressed to revision {revision}, which no member has reached"))
            }
            // A client resumes after the revision of a progress notification, so all events up to it must have been
            // delivered.
            News::Progress(revision) => match ledger.next_in(&self.range, *next) {
                Some((missing, changes)) if missing <= revision => {
                    Err(format!("it has progressed to revision {revision} without {changes:?} of revision {missing}"))
                }
                _ => {
                    *next = revision.max(*next - 1) + 1;
                    Ok(false)
                }
            },
            News::Damaged => Ok(true),
            News::Compacted(revision) if *next < revision && revision <= ledger.compacted() => {
                *next = revision;
                Ok(true)
            }
            News::Compacted(revision) => {
                Err(format!("it was told that revision {next} is compacted, but the compact revision is {revision}"))
            }
            News::Failed(reason) => Err(reason),
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_store::watch::{Event as Written, Frame, Kind};

    use super::*;

    /// Returns a history in which the key `a` is deleted at revisions 2 to 5.
    fn ledger() -> Ledger {
        let mut ledger = Ledger::default();
        for revision in 2..=5 {
            let (key, kv) = (Bytes::from_static(b"a"), Bytes::new());
            let events = Box::new([Written { kind: Kind::Delete, key, kv, create: false, prev: None }]);
            ledger.record(&Frame { revision, events }).unwrap();
        }
        ledger
    }

    #[test]
    fn detects_skipped_and_duplicate_events() {
        let news = |revisions: &[i64]| {
            let change = Change { key: Bytes::from_static(b"a"), pair: None };
            News::Changes(revisions.iter().map(|revision| (*revision, change.clone())).collect())
        };
        for (revisions, is_right) in [(vec![3, 4, 5], true), (vec![4], false), (vec![3, 3], false), (vec![2], false)] {
            let range = Range::Key(Bytes::from_static(b"a"));
            let mut watcher = Watcher { range, next: Some(3), place: None };
            assert_eq!(watcher.hear(news(&revisions), &ledger()).is_ok(), is_right, "{revisions:?}");
        }
    }

    #[test]
    fn detects_progress_notification_ahead_of_events() {
        let range = Range::Key(Bytes::from_static(b"a"));
        let mut watcher = Watcher { range, next: Some(3), place: None };
        assert!(watcher.hear(News::Progress(2), &ledger()).is_ok());
        assert!(watcher.hear(News::Progress(3), &ledger()).is_err());
        watcher.range = Range::Key(Bytes::from_static(b"b"));
        assert!(watcher.hear(News::Progress(5), &ledger()).is_ok());
        assert_eq!(watcher.next, Some(6));
        assert!(watcher.hear(News::Progress(6), &ledger()).is_err());
    }

    #[test]
    fn detects_wrong_compact_revision() {
        let mut ledger = ledger();
        ledger.note_compacted(4);
        for (compacted, is_right) in [(4, true), (3, false), (5, false)] {
            let mut watcher = Watcher { range: Range::Key(Bytes::new()), next: Some(3), place: None };
            assert_eq!(watcher.hear(News::Compacted(compacted), &ledger).is_ok(), is_right, "{compacted}");
        }
    }
}
