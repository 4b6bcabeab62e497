//! Decides when a follower learns the commit index.
//!
//! openraft announces every commit at once. That costs a message, and wakes the follower's runtime and apply thread.
//! During a steady stream of writes, a follower on which no client waits gets the commit index with a later append
//! instead, and applies several entries as one batch. Entries themselves are never delayed.

use std::collections::HashMap;
use std::time::Duration;

use futures::{Stream, StreamExt};
use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use prost::Message;
use quorate_proto::peer;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::types::{self, Entry, LogId, Proposal, TypeConfig};

type Append = AppendEntriesRequest<TypeConfig>;

/// Maximum delay of a commit index. After half of it, the next append carries the index, so the timer rarely fires.
const MAX_DELAY: Duration = Duration::from_millis(10);
/// Writes count as steady after this many appends, each within [`MAX_DELAY`] of the one before.
const STEADY_APPENDS: u32 = 16;

/// What the leader knows about the clients that wait on one follower.
#[derive(Clone, Copy, Default)]
pub struct Demand {
    /// Whether the follower has watchers or serves serializable reads.
    pub has_readers: bool,
    /// Number of its forwarded writes and read index requests in progress.
    calls: usize,
    /// The commit index when the last of these calls ended. Its clients wait until the follower has applied that.
    index: u64,
}

impl Demand {
    fn exceeds(&self, announced: u64) -> bool {
        self.has_readers || self.calls > 0 || self.index > announced
    }
}

/// The demand of each follower with a framed append stream.
#[derive(Default)]
pub struct Demands(Mutex<HashMap<u64, watch::Sender<Demand>>>);

impl Demands {
    /// Starts tracking a follower, until the receiver is dropped.
    pub fn register(&self, follower: u64) -> (watch::Sender<Demand>, watch::Receiver<Demand>) {
        let (sender, receiver) = watch::channel(Demand::default());
        let mut demands = self.0.lock();
        demands.retain(|_, demand| !demand.is_closed());
        demands.insert(follower, sender.clone());
        (sender, receiver)
    }

    /// Records that clients of `follower` wait for a call, and then for the index that `committed` returns at its end.
    pub fn start_call<F: Fn() -> u64>(&self, follower: u64, committed: F) -> Option<Call<F>> {
        let demand = self.0.lock().get(&follower)?.clone();
        // No notification: the append of a forwarded write carries the commit index anyway.
        demand.send_if_modified(|demand| {
            demand.calls += 1;
            false
        });
        Some(Call { demand, committed })
    }
}

/// Guard of a call in progress.
pub struct Call<F: Fn() -> u64> {
    demand: watch::Sender<Demand>,
    committed: F,
}

impl<F: Fn() -> u64> Drop for Call<F> {
    fn drop(&mut self) {
        let index = (self.committed)();
        self.demand.send_modify(|demand| *demand = Demand { calls: demand.calls - 1, index, ..*demand });
    }
}

/// Returns `appends`, with the commit indexes that nobody waits for moved to later appends.
pub fn defer(
    appends: impl Stream<Item = Append> + Unpin,
    demand: watch::Receiver<Demand>,
) -> impl Stream<Item = Append> {
    futures::stream::unfold((appends, demand, Announcer::default()), |(mut appends, mut demand, mut announcer)| async {
        let append = loop {
            let next = tokio::select! {
                biased;
                // A heartbeat announces what is still deferred at the end.
                append = appends.next() => {
                    let demand = *demand.borrow();
                    announcer.on_append(append?, demand, Instant::now())
                }
                () = announcer.due(&mut demand) => announcer.take_deferred(),
            };
            if let Some(append) = next {
                break append;
            }
        };
        Some((append, (appends, demand, announcer)))
    })
}

#[derive(Default)]
struct Announcer {
    announced: Option<LogId>,
    /// An empty append with a newer commit index, and the time since which the follower's has been outdated.
    deferred: Option<(Append, Instant)>,
    /// Time of the last append with entries.
    last_write: Option<Instant>,
    steady_appends: u32,
    /// The last entry that isn't a key write. Users, leases and members affect any request, so they aren't deferred.
    urgent: Option<LogId>,
}

impl Announcer {
    /// Returns the append to send now, if any.
    fn on_append(&mut self, append: Append, demand: Demand, now: Instant) -> Option<Append> {
        self.record_entries(&append.entries, now);
        let since = self.deferred.take().map_or(now, |(_, since)| since);
        let may_defer = append.leader_commit > self.announced
            && self.steady_appends >= STEADY_APPENDS
            && self.urgent <= self.announced
            && !demand.exceeds(self.announced_index())
            && (append.entries.is_empty() || now - since < MAX_DELAY / 2);
        if !may_defer {
            self.announced = append.leader_commit;
            return Some(append);
        }
        let last = append.entries.last().map(|entry| entry.log_id);
        self.deferred =
            Some((Append { prev_log_id: last.or(append.prev_log_id), entries: Vec::new(), ..append }, since));
        last.is_some().then_some(Append { leader_commit: self.announced, ..append })
    }

    fn record_entries(&mut self, entries: &[Entry], now: Instant) {
        if entries.is_empty() {
            return;
        }
        let is_steady = self.last_write.replace(now).is_some_and(|last| now - last < MAX_DELAY);
        self.steady_appends = if is_steady { self.steady_appends.saturating_add(1) } else { 0 };
        self.urgent = entries.iter().rfind(|entry| !writes_keys(entry)).map(|entry| entry.log_id).or(self.urgent);
    }

    /// Completes when the deferred commit index must be sent.
    async fn due(&self, demand: &mut watch::Receiver<Demand>) {
        let Some((_, since)) = self.deferred else { return std::future::pending().await };
        let awaited = demand.wait_for(|demand| demand.exceeds(self.announced_index()));
        let _ = tokio::time::timeout_at(since + MAX_DELAY, awaited).await;
    }

    fn take_deferred(&mut self) -> Option<Append> {
        let (append, _) = self.deferred.take()?;
        self.announced = append.leader_commit;
        Some(append)
    }

    fn announced_index(&self) -> u64 {
        types::position_or_start(self.announced.as_ref()).index
    }
}

/// Returns whether an entry is a put, a delete or a transaction, without decoding all of it.
fn writes_keys(entry: &Entry) -> bool {
    let EntryPayload::Normal(Proposal(request)) = &entry.payload else { return false };
    peer::KeyWrite::decode(request.clone()).is_ok_and(|write| write.request.is_some())
}

#[cfg(test)]
mod tests {
    use futures::channel::mpsc;
    use futures::stream::BoxStream;
    use futures::{FutureExt, StreamExt};
    use prost::Message;
    use quorate_format::position::Position;
    use quorate_proto::served::etcdserverpb::InternalRaftRequest as Request;

    use super::*;

    const FOLLOWER: u64 = 2;

    /// Plays openraft, and tracks what the follower receives.
    struct Replication {
        input: mpsc::UnboundedSender<Append>,
        output: BoxStream<'static, Append>,
        demands: Demands,
        demand: watch::Sender<Demand>,
        last: u64,
        messages: u64,
        announced: Option<LogId>,
    }

    fn id(index: u64) -> Option<LogId> {
        types::log_id(Position::new(1, index))
    }

    fn put() -> Request {
        Request { header: Some(Default::default()), put: Some(Default::default()), ..Default::default() }
    }

    impl Replication {
        /// Writes just enough for the last commit index to be deferred.
        fn steady() -> Self {
            let ((input, appends), demands) = (mpsc::unbounded(), Demands::default());
            let (demand, receiver) = demands.register(FOLLOWER);
            let output = defer(appends, receiver).boxed();
            let mut replication = Self { input, output, demands, demand, last: 0, messages: 0, announced: None };
            for _ in 0..STEADY_APPENDS {
                assert_eq!(replication.commit(put()), 0);
            }
            assert_eq!(replication.commit(put()), 1);
            replication
        }

        /// Appends and commits a request. Returns the follower's lag.
        fn commit(&mut self, request: Request) -> u64 {
            let payload = EntryPayload::Normal(Proposal(request.encode_to_vec().into()));
            self.send(vec![Entry { log_id: id(self.last + 1).unwrap(), payload }]);
            self.last += 1;
            let messages = self.messages;
            self.lag();
            assert_eq!(self.messages, messages + 1, "entries are sent at once");
            self.send(Vec::new());
            self.lag()
        }

        fn send(&self, entries: Vec<Entry>) {
            let (vote, last) = (types::vote(1, 1, true).unwrap(), id(self.last));
            self.input.unbounded_send(Append { vote, prev_log_id: last, entries, leader_commit: last }).unwrap();
        }

        /// Returns the number of entries whose commit the follower doesn't know.
        fn lag(&mut self) -> u64 {
            while let Some(Some(append)) = tokio::task::unconstrained(self.output.next()).now_or_never() {
                assert_eq!(append.prev_log_id, id(self.last - append.entries.len() as u64));
                assert!(append.leader_commit >= self.announced);
                self.announced = append.leader_commit;
                self.messages += 1;
            }
            self.last - types::position_or_start(self.announced.as_ref()).index
        }
    }

    #[tokio::test(start_paused = true)]
    async fn steady_writes_take_one_message_each() {
        let mut replication = Replication::steady();
        let before = replication.messages;
        for _ in 0..100 {
            tokio::time::sleep(MAX_DELAY / 10).await;
            assert!((1..=5).contains(&replication.commit(put())));
        }
        assert_eq!(replication.messages - before, 100);
    }

    #[tokio::test(start_paused = true)]
    async fn pause_ends_deferral() {
        let mut replication = Replication::steady();
        tokio::time::sleep(MAX_DELAY).await;
        assert_eq!(replication.lag(), 0);
        assert_eq!(replication.commit(put()), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn follower_with_readers_learns_each_commit_at_once() {
        let mut replication = Replication::steady();
        replication.demand.send_modify(|demand| demand.has_readers = true);
        assert_eq!(replication.lag(), 0);
        assert_eq!(replication.commit(put()), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn only_calls_of_same_follower_get_commit_index_at_once() {
        let mut replication = Replication::steady();
        let last = replication.last;
        drop(replication.demands.start_call(FOLLOWER + 1, || last));
        assert_eq!(replication.lag(), 1);

        let read_index = replication.demands.start_call(FOLLOWER, || last);
        drop(read_index);
        assert_eq!(replication.lag(), 0);

        let forwarded = replication.demands.start_call(FOLLOWER, || last + 1);
        assert_eq!(replication.commit(put()), 0);
        drop(forwarded);
        assert_eq!(replication.commit(put()), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn only_key_writes_are_deferred() {
        let empty = || Request { put: None, ..put() };
        for (request, lag) in [
            (Request { delete_range: Some(Default::default()), ..empty() }, 2),
            (Request { txn: Some(Default::default()), ..empty() }, 2),
            (Request { compaction: Some(Default::default()), ..empty() }, 0),
            (Request { lease_grant: Some(Default::default()), ..empty() }, 0),
            (Request { auth_user_delete: Some(Default::default()), ..empty() }, 0),
        ] {
            assert_eq!(Replication::steady().commit(request.clone()), lag, "{request:?}");
        }
    }
}
