//! Watch coalescing (fan-out): client watchers with identical parameters share one upstream watch, called a broadcast.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_proto::served::etcdserverpb as pb;
use quorate_proto::served::mvccpb::Event;
use tonic::Status;

use super::broadcast::{Broadcast, State};
use super::subscriber::{Delivery, Notification, Subscriber, WatchSpec};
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
    joinable: Mutex<HashMap<WatchSpec, Arc<Broadcast>>>,
    coalesced_events: AtomicU64,
}

/// Values of the coalescing metrics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CoalescingStats {
    /// Total number of events that coalescing has saved the members from sending.
    pub events: u64,
    /// Current number of watchers that share another watcher's upstream watch.
    pub watchers: usize,
}

impl Hub {
    pub fn new(upstream: Upstream, namespace: Namespace) -> Self {
        let shared = Shared { upstream, namespace, joinable: Mutex::default(), coalesced_events: AtomicU64::new(0) };
        Self { shared: Arc::new(shared) }
    }

    pub fn stats(&self) -> CoalescingStats {
        let joinable = self.shared.joinable.lock();
        let watchers = joinable.values().map(|broadcast| broadcast.state().subscribers.len().saturating_sub(1)).sum();
        CoalescingStats { events: self.shared.coalesced_events.load(Ordering::Relaxed), watchers }
    }

    pub(super) fn upstream(&self) -> &Upstream {
        &self.shared.upstream
    }

    pub(super) fn namespace(&self) -> &Namespace {
        &self.shared.namespace
    }

    pub(super) fn strip_namespace(&self, events: &mut [Event]) -> Result<(), Status> {
        self.shared.namespace.strip_events(events).map_err(kv::decode_error)
    }

    pub(super) fn count_events(&self, events: usize, subscribers: usize) {
        let saved = events * subscribers.saturating_sub(1);
        self.shared.coalesced_events.fetch_add(saved as u64, Ordering::Relaxed);
    }

    /// Adds a new watcher. `subscriber.from` is its start revision.
    pub(super) async fn subscribe(&self, spec: WatchSpec, subscriber: Subscriber) {
        // Check permissions again: they may have been revoked since the shared watch was created.
        let would_share = self.shared.joinable.lock().contains_key(&spec);
        let newest = match would_share {
            true => match self.count(&spec.key, &spec.range_end, &spec.headers).await {
                Ok(counted) => counted.header,
                // Open a separate watch, so that the client gets the member's own error.
                Err(_) => return self.split_off(&spec, subscriber),
            },
            false => None,
        };
        self.join(spec, subscriber, newest);
    }

    /// Adds a client watcher to the shared upstream watch for `spec`, or opens a new upstream watch if it can't join.
    /// `newest` is a header just received from a member, if any. It supplies the revision for the `created` response.
    fn join(&self, spec: WatchSpec, mut subscriber: Subscriber, newest: Option<pb::ResponseHeader>) {
        let revision = newest.map(|header| header.revision);
        let mut joinable = self.shared.joinable.lock();
        if let Some(broadcast) = joinable.get(&spec) {
            let mut state = broadcast.state();
            state.backlog_end = state.backlog_end.or(revision);
            if !state.is_closed && may_join(&state, subscriber.from) && send_created(&mut subscriber, &state, newest) {
                let handle = subscriber.handle.clone();
                state.subscribers.push(subscriber);
                drop(state);
                handle.attach(broadcast);
                return;
            }
        }
        // Members reject a negative start revision, which would end the watch for all subscribers.
        let may_be_joined = subscriber.from >= 0;
        let broadcast = self.open(&spec, subscriber, revision);
        if may_be_joined {
            joinable.entry(spec).or_insert(broadcast);
        }
    }

    /// Gives a subscriber its own upstream watch. It rejoins the shared watch once it has caught up.
    pub(super) fn split_off(&self, spec: &WatchSpec, subscriber: Subscriber) {
        self.open(spec, subscriber, None);
    }

    fn open(&self, spec: &WatchSpec, subscriber: Subscriber, backlog_end: Option<i64>) -> Arc<Broadcast> {
        let broadcast = Broadcast::new(spec.clone(), subscriber.from);
        let handle = subscriber.handle.clone();
        broadcast.state().backlog_end = backlog_end;
        broadcast.state().subscribers.push(subscriber);
        handle.attach(&broadcast);
        tokio::spawn(broadcast.clone().run(self.clone()));
        broadcast
    }

    /// Tries to merge two upstream watches with the same parameters: `broadcast`, and the one registered for sharing.
    /// Call this after each message of `broadcast`.
    ///
    /// Once `broadcast` has caught up, its clients move to the registered watch. This then returns false, and
    /// `broadcast` must stop. If the registered watch has closed or lags, `broadcast` is registered in its place.
    pub(super) fn coalesce(&self, broadcast: &Arc<Broadcast>) -> bool {
        let mut joinable = self.shared.joinable.lock();
        let Some(other) = joinable.get(&broadcast.spec).cloned() else {
            joinable.insert(broadcast.spec.clone(), broadcast.clone());
            return true;
        };
        if Arc::ptr_eq(&other, broadcast) {
            return true;
        }
        let mut own = broadcast.state();
        let mut others = other.state();
        let has_caught_up = others.header.is_some() && own.header.is_some() && own.next >= others.next;
        if others.is_closed || !others.is_caught_up() && own.is_caught_up() {
            joinable.insert(broadcast.spec.clone(), broadcast.clone());
            return true;
        }
        // A subscriber can't move until it has received its `created` response.
        if !has_caught_up || own.subscribers.iter().any(|subscriber| !subscriber.created_sent) {
            return true;
        }
        own.is_closed = true;
        let moved = std::mem::take(&mut own.subscribers);
        let next = own.next;
        for mut subscriber in moved {
            subscriber.from = subscriber.from.max(next);
            let handle = subscriber.handle.clone();
            others.subscribers.push(subscriber);
            handle.attach(&other);
        }
        false
    }

    pub(super) fn unregister(&self, broadcast: &Arc<Broadcast>) {
        let mut joinable = self.shared.joinable.lock();
        if joinable.get(&broadcast.spec).is_some_and(|joinable| Arc::ptr_eq(joinable, broadcast)) {
            joinable.remove(&broadcast.spec);
        }
    }

    /// Fetches a response header from any member, to serve a progress request on a stream without watchers.
    pub(super) async fn header(
        &self,
        headers: &[(&'static str, String)],
    ) -> Result<Option<pb::ResponseHeader>, Status> {
        Ok(self.count(&[], &[], headers).await?.header)
    }

    /// Sends a count-only range request, the cheapest way to check read permission and get the current revision.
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
        Ok(self.upstream().with_timeout(counting).await?.into_inner())
    }
}

#[cfg(test)]
impl Hub {
    pub(super) fn without_members() -> Self {
        use std::time::Duration;

        let timeout = Duration::from_secs(1);
        let settings = crate::grpc::upstream::Settings {
            connect_timeout: timeout,
            rpc_timeout: timeout,
            keepalive: None,
            keepalive_timeout: timeout,
            keepalive_while_idle: false,
            max_response_bytes: usize::MAX,
            max_request_bytes: usize::MAX,
        };
        let upstream = Upstream::new(&[], false, quorate_tls::net::dial::Dialer::default(), settings).unwrap();
        Self::new(upstream, Namespace::default())
    }
}

/// Returns whether the broadcast will soon deliver all events from revision `from` on.
fn may_join(state: &State, from: i64) -> bool {
    match &state.header {
        Some(_) => (from == 0 || from >= state.next) && state.is_caught_up(),
        None => from >= 0 && from >= state.next && (from == 0) == (state.next == 0),
    }
}

/// Sends the `created` response to a client watcher that joins a running upstream watch. Returns false if the client's
/// queue is full.
///
/// `newest` is a header just received from a member. Its revision is preferred, because the last message of an idle
/// watch can be very old. A client that resumed from that old revision would get events from before it started
/// watching, or a compaction error.
fn send_created(subscriber: &mut Subscriber, state: &State, newest: Option<pb::ResponseHeader>) -> bool {
    let Some(last) = state.header else { return true };
    let header = newest.filter(|newest| newest.revision > last.revision).unwrap_or(last);
    let created =
        Delivery { watcher_number: subscriber.handle.number, notification: Notification::Created(Some(header)) };
    if subscriber.deliveries.try_send(created).is_err() {
        return false;
    }
    subscriber.created_sent = true;
    if subscriber.from == 0 {
        subscriber.from = state.next.max(header.revision + 1);
    }
    true
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;
    use crate::grpc::watch::subscriber::WatcherHandle;

    #[test]
    fn watcher_joining_idle_shared_watch_starts_at_latest_revision() {
        let header = |revision| pb::ResponseHeader { revision, ..Default::default() };
        let state =
            State { next: 6, header: Some(header(5)), backlog_end: None, subscribers: Vec::new(), is_closed: false };
        let (deliveries, mut queue) = mpsc::channel(1);
        let mut subscriber = Subscriber { handle: WatcherHandle::new(), from: 0, created_sent: false, deliveries };
        assert!(send_created(&mut subscriber, &state, Some(header(900))));
        assert_eq!(subscriber.from, 901);
        assert!(
            matches!(queue.try_recv().unwrap().notification, Notification::Created(Some(header)) if header.revision == 900)
        );
    }

    #[test]
    fn new_watcher_does_not_join_watch_with_long_backlog() {
        for (revision, is_joinable) in [(5, false), (4990, true), (9000, true)] {
            let header = Some(pb::ResponseHeader { revision, ..Default::default() });
            let state = State {
                next: revision + 1,
                header,
                backlog_end: Some(5000),
                subscribers: Vec::new(),
                is_closed: false,
            };
            assert_eq!(may_join(&state, 0), is_joinable, "{revision}");
        }
    }
}
