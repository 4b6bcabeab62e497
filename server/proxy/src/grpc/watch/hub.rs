//! Watch coalescing: assigns watchers with identical parameters to one shared broadcast.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_proto::served::etcdserverpb as pb;
use quorate_proto::served::mvccpb::Event;
use tonic::Status;

use super::broadcast::{Broadcast, State};
use super::seat::{Delivery, Interest, Subscriber, What};
use crate::grpc::kv;
use crate::grpc::namespace::Namespace;
use crate::grpc::upstream::Upstream;

/// Registry of the shared broadcasts. Cheap to clone.
#[derive(Clone)]
pub struct Hub {
    shared: Arc<Shared>,
}

struct Shared {
    upstream: Upstream,
    namespace: Namespace,
    /// Broadcasts that new watchers can join. Lock this map before the state of any broadcast.
    listed: Mutex<HashMap<Interest, Arc<Broadcast>>>,
    coalesced_events: AtomicU64,
}

/// Values of the coalescing metrics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// Total number of events that were delivered without an upstream message of their own.
    pub events: u64,
    /// Current number of watchers that share another watcher's upstream watch.
    pub watchers: usize,
}

impl Hub {
    pub fn new(upstream: Upstream, namespace: Namespace) -> Self {
        let shared = Shared { upstream, namespace, listed: Mutex::default(), coalesced_events: AtomicU64::new(0) };
        Self { shared: Arc::new(shared) }
    }

    pub fn counts(&self) -> Counts {
        let listed = self.shared.listed.lock();
        let watchers = listed.values().map(|broadcast| broadcast.state().subscribers.len().saturating_sub(1)).sum();
        Counts { events: self.shared.coalesced_events.load(Ordering::Relaxed), watchers }
    }

    pub(super) fn upstream(&self) -> &Upstream {
        &self.shared.upstream
    }

    pub(super) fn namespace(&self) -> &Namespace {
        &self.shared.namespace
    }

    pub(super) fn leave_namespace(&self, events: &mut [Event]) -> Result<(), Status> {
        self.shared.namespace.events(events).map_err(kv::damaged)
    }

    pub(super) fn count_events(&self, events: usize, subscribers: usize) {
        let saved = events * subscribers.saturating_sub(1);
        self.shared.coalesced_events.fetch_add(saved as u64, Ordering::Relaxed);
    }

    /// Adds a new watcher. `subscriber.from` is its start revision.
    pub(super) async fn admit(&self, interest: Interest, subscriber: Subscriber) {
        // Check permissions again: they may have been revoked since the shared watch was created.
        let would_share = self.shared.listed.lock().contains_key(&interest);
        let newest = match would_share {
            true => match self.count(&interest.key, &interest.range_end, &interest.headers).await {
                Ok(counted) => counted.header,
                // Open a separate watch, so that the client gets the member's own error.
                Err(_) => return self.separate(&interest, subscriber),
            },
            false => None,
        };
        self.join(interest, subscriber, newest);
    }

    /// Adds a watcher to the shared broadcast, or opens one. `newest` is the response header of the permission check,
    /// if there was one.
    fn join(&self, interest: Interest, mut subscriber: Subscriber, newest: Option<pb::ResponseHeader>) {
        let mut listed = self.shared.listed.lock();
        if let Some(broadcast) = listed.get(&interest) {
            let mut state = broadcast.state();
            if !state.is_over && may_join(&state, subscriber.from) && announce(&mut subscriber, &state, newest) {
                let seat = subscriber.seat.clone();
                state.subscribers.push(subscriber);
                drop(state);
                seat.sit(broadcast);
                return;
            }
        }
        // Members reject a negative start revision, which would end the watch for all subscribers.
        let may_be_joined = subscriber.from >= 0;
        let broadcast = self.open(&interest, subscriber);
        if may_be_joined {
            listed.entry(interest).or_insert(broadcast);
        }
    }

    /// Gives a subscriber a broadcast of its own. It returns to the shared one when it has caught up.
    pub(super) fn separate(&self, interest: &Interest, subscriber: Subscriber) {
        self.open(interest, subscriber);
    }

    fn open(&self, interest: &Interest, subscriber: Subscriber) -> Arc<Broadcast> {
        let broadcast = Broadcast::new(interest.clone(), subscriber.from);
        let seat = subscriber.seat.clone();
        broadcast.state().subscribers.push(subscriber);
        seat.sit(&broadcast);
        tokio::spawn(broadcast.clone().run(self.clone()));
        broadcast
    }

    /// Merges a broadcast into the shared one with the same parameters, if it has caught up, or makes it the shared one
    /// if that has closed or lags. Call this after each message. Returns false if its subscribers have moved.
    pub(super) fn settle(&self, broadcast: &Arc<Broadcast>) -> bool {
        let mut listed = self.shared.listed.lock();
        let Some(other) = listed.get(&broadcast.interest).cloned() else {
            listed.insert(broadcast.interest.clone(), broadcast.clone());
            return true;
        };
        if Arc::ptr_eq(&other, broadcast) {
            return true;
        }
        let mut own = broadcast.state();
        let mut others = other.state();
        let has_reached = others.header.is_some() && own.header.is_some() && own.next >= others.next;
        if others.is_over || !others.is_near() && own.is_near() {
            listed.insert(broadcast.interest.clone(), broadcast.clone());
            return true;
        }
        // A subscriber can't move until it has received its `created` response.
        if !has_reached || own.subscribers.iter().any(|subscriber| !subscriber.is_announced) {
            return true;
        }
        own.is_over = true;
        let moved = std::mem::take(&mut own.subscribers);
        let next = own.next;
        for mut subscriber in moved {
            subscriber.from = subscriber.from.max(next);
            let seat = subscriber.seat.clone();
            others.subscribers.push(subscriber);
            seat.sit(&other);
        }
        false
    }

    pub(super) fn forget(&self, broadcast: &Arc<Broadcast>) {
        let mut listed = self.shared.listed.lock();
        if listed.get(&broadcast.interest).is_some_and(|listed| Arc::ptr_eq(listed, broadcast)) {
            listed.remove(&broadcast.interest);
        }
    }

    /// Returns a header from any member, for streams without watchers.
    pub(super) async fn header(
        &self,
        headers: &[(&'static str, String)],
    ) -> Result<Option<pb::ResponseHeader>, Status> {
        Ok(self.count(&[], &[], headers).await?.header)
    }

    /// Counts the keys of a range, which is the cheapest read. Fails if the user has no permission.
    async fn count(
        &self,
        key: &[u8],
        range_end: &[u8],
        headers: &[(&'static str, String)],
    ) -> Result<pb::RangeResponse, Status> {
        // For a watch, an empty key means the first key.
        let key = if key.is_empty() { &[0] } else { key };
        let range = pb::RangeRequest {
            key: Bytes::copy_from_slice(key),
            range_end: Bytes::copy_from_slice(range_end),
            count_only: true,
            serializable: true,
            ..Default::default()
        };
        let mut request = tonic::Request::new(range);
        for (name, value) in headers {
            if let Ok(value) = value.parse() {
                request.metadata_mut().insert(*name, value);
            }
        }
        let counting = self.upstream().unary::<_, pb::RangeResponse>("/etcdserverpb.KV/Range", request);
        Ok(self.upstream().in_time(counting).await?.into_inner())
    }
}

#[cfg(test)]
impl Hub {
    pub(super) fn without_members() -> Self {
        use std::time::Duration;

        let limit = Duration::from_secs(1);
        let settings = crate::grpc::upstream::Settings {
            connect: limit,
            answer: limit,
            keepalive: None,
            keepalive_timeout: limit,
            keepalive_while_idle: false,
            answer_bytes: usize::MAX,
            request_bytes: usize::MAX,
        };
        let upstream = Upstream::new(&[], false, quorate_tls::net::dial::Dialer::default(), settings).unwrap();
        Self::new(upstream, Namespace::default())
    }
}

/// Returns whether the broadcast will soon deliver all events from revision `from` on.
fn may_join(state: &State, from: i64) -> bool {
    match &state.header {
        Some(_) => (from == 0 || from >= state.next) && state.is_near(),
        None => from >= 0 && from >= state.next && (from == 0) == (state.next == 0),
    }
}

/// Sends a new subscriber its `created` response, if the upstream watch exists already. Returns false if the
/// subscriber's queue is full.
///
/// The response carries the revision of `newest`, because the last upstream message may be much older. A client that
/// resumed from that older revision would get events from before its watch, or a compaction error.
fn announce(subscriber: &mut Subscriber, state: &State, newest: Option<pb::ResponseHeader>) -> bool {
    let Some(last) = state.header else { return true };
    let header = newest.filter(|newest| newest.revision > last.revision).unwrap_or(last);
    let created = Delivery { seat: subscriber.seat.number, what: What::Created(Some(header)) };
    if subscriber.deliveries.try_send(created).is_err() {
        return false;
    }
    subscriber.is_announced = true;
    if subscriber.from == 0 {
        subscriber.from = state.next.max(header.revision + 1);
    }
    true
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;
    use crate::grpc::watch::seat::Seat;

    #[test]
    fn watcher_joining_idle_broadcast_starts_at_latest_revision() {
        let header = |revision| pb::ResponseHeader { revision, ..Default::default() };
        let state = State { next: 6, header: Some(header(5)), subscribers: Vec::new(), is_over: false };
        let (deliveries, mut queue) = mpsc::channel(1);
        let mut subscriber = Subscriber { seat: Seat::new(), from: 0, is_announced: false, deliveries };
        assert!(announce(&mut subscriber, &state, Some(header(900))));
        assert_eq!(subscriber.from, 901);
        assert!(matches!(queue.try_recv().unwrap().what, What::Created(Some(header)) if header.revision == 900));
    }
}
