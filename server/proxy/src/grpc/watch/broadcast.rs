//! A broadcast: one upstream watch on a member, fanned out to the client watchers that subscribe to it.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_backoff::Backoff;
use quorate_proto::served::etcdserverpb as pb;
use quorate_proto::served::etcdserverpb::watch_request::RequestUnion;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

use super::hub::Hub;
use super::subscriber::{Delivery, Notification, Subscriber, WatchSpec};

const PATH: &str = "/etcdserverpb.Watch/Watch";
/// Bounds of the exponential backoff before a failed watch is resumed.
const MIN_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// Number of revisions that a broadcast may lag and still count as caught up.
const MAX_LAG_REVISIONS: i64 = 1000;
/// Maximum number of requests that wait to be sent to the member.
const QUEUED_REQUESTS: usize = 4;

#[derive(Debug)]
pub(super) struct Broadcast {
    pub spec: WatchSpec,
    state: Mutex<State>,
    /// Notified when a subscriber joins, leaves, or requests progress.
    changed: Notify,
}

#[derive(Debug)]
pub(super) struct State {
    /// Next revision to deliver to the subscribed clients. 0 if the watch has no start revision and the member hasn't
    /// confirmed its creation yet.
    pub next: i64,
    /// Header of the member's last message. `None` before the first message.
    pub header: Option<pb::ResponseHeader>,
    /// The cluster's revision when it was first known during this watch. Headers don't show it during a backlog.
    pub backlog_end: Option<i64>,
    pub subscribers: Vec<Subscriber>,
    /// The broadcast has ended, and accepts no subscribers.
    pub is_closed: bool,
}

impl State {
    /// Returns whether this upstream watch is close to the member's current revision, so that new client watchers can
    /// share it. It must not lag by more than [`MAX_LAG_REVISIONS`], which would delay their events. Nor may it start
    /// at a future revision, which would make them miss events.
    pub fn is_caught_up(&self) -> bool {
        self.header.as_ref().is_some_and(|header| {
            let next_revision = header.revision.max(self.backlog_end.unwrap_or_default()) + 1;
            (next_revision.saturating_sub(MAX_LAG_REVISIONS)..=next_revision).contains(&self.next)
        })
    }
}

/// Reason why the watch on a member ended.
enum WatchEnd {
    NoSubscribers,
    /// The member cancelled the watch. The subscribers have received the cancellation, or have moved to other
    /// broadcasts.
    Canceled,
    Failed(Status),
}

/// Message for all subscribers.
enum Update {
    Created(Option<pb::ResponseHeader>),
    /// All events before revision `next` are in this message or were delivered earlier.
    Message {
        message: Arc<pb::WatchResponse>,
        next: i64,
    },
    Progress(Option<pb::ResponseHeader>),
}

impl Broadcast {
    pub fn new(spec: WatchSpec, next: i64) -> Arc<Self> {
        let state = State { next, header: None, backlog_end: None, subscribers: Vec::new(), is_closed: false };
        Arc::new(Self { spec, state: Mutex::new(state), changed: Notify::new() })
    }

    pub fn state(&self) -> parking_lot::MutexGuard<'_, State> {
        self.state.lock()
    }

    pub fn wake(&self) {
        self.changed.notify_one();
    }

    /// Runs the watch until it has no subscribers. If a member fails, resumes it on another one.
    pub async fn run(self: Arc<Self>, hub: Hub) {
        let mut backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF);
        loop {
            let started = Instant::now();
            let status = match self.watch(&hub).await {
                Ok(never) => match never {},
                Err(WatchEnd::NoSubscribers | WatchEnd::Canceled) => break,
                Err(WatchEnd::Failed(status)) => status,
            };
            if self.spec.needs_leader() || is_permanent(&status) {
                self.fail(&status);
                break;
            }
            tracing::debug!(%status, "a watch on a member ended; resuming it");
            if started.elapsed() > MAX_BACKOFF {
                backoff.reset();
            }
            tokio::select! {
                () = backoff.wait() => {}
                () = self.changed.notified() => {}
            }
            if self.close_if_empty() {
                break;
            }
        }
        self.state().is_closed = true;
        hub.unregister(&self);
    }

    /// Runs one watch on one member, until it ends.
    async fn watch(self: &Arc<Self>, hub: &Hub) -> Result<std::convert::Infallible, WatchEnd> {
        let (requests, queue) = mpsc::channel(QUEUED_REQUESTS);
        let create = self.create_request();
        requests
            .try_send(create)
            .map_err(|_| WatchEnd::Failed(Status::internal("the queue of a new watch is full")))?;
        let mut request = tonic::Request::new(ReceiverStream::new(queue));
        for (name, value) in &self.spec.headers {
            let value =
                MetadataValue::try_from(value).map_err(|_| WatchEnd::Failed(Status::unauthenticated("bad token")))?;
            request.metadata_mut().insert(*name, value);
        }
        let opened = tokio::select! {
            opened = hub.upstream().stream::<pb::WatchRequest, pb::WatchResponse>(PATH, request) => opened,
            () = self.wait_until_empty() => return Err(WatchEnd::NoSubscribers),
        };
        let mut messages = opened.map_err(WatchEnd::Failed)?;
        let mut fragments = Vec::new();
        loop {
            let message = tokio::select! {
                message = messages.message() => message,
                () = self.changed.notified() => {
                    if self.close_if_empty() {
                        return Err(WatchEnd::NoSubscribers);
                    }
                    self.request_progress(&requests);
                    continue;
                }
            };
            match message {
                Ok(Some(message)) if message.fragment => fragments.extend(message.events),
                Ok(Some(mut message)) => {
                    if !message.canceled {
                        message.events.splice(..0, std::mem::take(&mut fragments));
                    }
                    self.handle_response(message, hub).await?;
                }
                Ok(None) => return Err(WatchEnd::Failed(Status::unavailable("the member ended the watch"))),
                Err(status) => return Err(WatchEnd::Failed(status)),
            }
            if !hub.coalesce(self) {
                return Err(WatchEnd::NoSubscribers);
            }
            self.request_progress(&requests);
        }
    }

    fn create_request(&self) -> pb::WatchRequest {
        let WatchSpec { key, range_end, filters, prev_kv, progress_notify, fragment, headers: _ } = self.spec.clone();
        let create = pb::WatchCreateRequest {
            key,
            range_end,
            filters,
            prev_kv,
            progress_notify,
            fragment,
            start_revision: self.state().next,
            ..Default::default()
        };
        pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
    }

    async fn handle_response(self: &Arc<Self>, mut message: pb::WatchResponse, hub: &Hub) -> Result<(), WatchEnd> {
        if message.canceled {
            self.cancel(message, hub);
            return Err(WatchEnd::Canceled);
        }
        hub.strip_namespace(&mut message.events).map_err(WatchEnd::Failed)?;
        let revision = message.header.as_ref().map(|header| header.revision).unwrap_or_default();
        let next = match message.events.last().and_then(|event| event.kv.as_ref()) {
            Some(pair) => {
                pair.decode().map_err(|error| WatchEnd::Failed(crate::grpc::kv::decode_error(error)))?.mod_revision + 1
            }
            // A progress message means that all events up to its revision were delivered.
            None if !message.created => revision + 1,
            None => 0,
        };
        let (is_created, is_progress_response) = (message.created, message.watch_id < 0);
        {
            let mut state = self.state();
            state.header = message.header;
            if is_created && state.next == 0 {
                (state.next, state.backlog_end) = (revision + 1, Some(revision));
            }
            state.next = state.next.max(next);
        }
        let update = if is_created {
            Update::Created(message.header)
        } else if is_progress_response {
            Update::Progress(message.header)
        } else {
            hub.count_events(message.events.len(), self.state().subscribers.len());
            Update::Message { message: Arc::new(message), next }
        };
        self.deliver(&update, hub).await;
        Ok(())
    }

    /// Sends an update to all client watchers that share this upstream watch.
    ///
    /// A slow watcher, whose queue is full, is moved to its own upstream watch so that it can't stall the others. If it
    /// is the only watcher, this waits for its queue instead (backpressure).
    async fn deliver(self: &Arc<Self>, update: &Update, hub: &Hub) {
        let mut waiting = None;
        let mut lagging = Vec::new();
        {
            let mut state = self.state();
            let subscribers = &mut state.subscribers;
            let is_alone = subscribers.len() == 1;
            for mut subscriber in std::mem::take(subscribers) {
                match subscriber.offer(update) {
                    OfferResult::Accepted => subscribers.push(subscriber),
                    OfferResult::Closed => {}
                    OfferResult::Full(delivery) if is_alone => {
                        waiting = Some((subscriber.deliveries.clone(), delivery));
                        subscribers.push(subscriber);
                    }
                    OfferResult::Full(_) => lagging.push(subscriber),
                }
            }
        }
        for subscriber in lagging {
            hub.split_off(&self.spec, subscriber);
        }
        if let Some((deliveries, delivery)) = waiting {
            self.wait_for_capacity(deliveries, delivery, update, hub).await;
        }
    }

    async fn wait_for_capacity(
        self: &Arc<Self>,
        deliveries: mpsc::Sender<Delivery>,
        delivery: Delivery,
        update: &Update,
        hub: &Hub,
    ) {
        let number = delivery.watcher_number;
        loop {
            tokio::select! {
                permit = deliveries.reserve() => {
                    let mut state = self.state();
                    let index = state.subscribers.iter().position(|subscriber| subscriber.handle.number == number);
                    match (permit, index) {
                        (Ok(permit), Some(index)) => {
                            permit.send(delivery);
                            state.subscribers[index].on_delivered(update);
                        }
                        (Err(_), Some(index)) => drop(state.subscribers.remove(index)),
                        (_, None) => {}
                    }
                    break;
                }
                () = self.changed.notified() => {
                    let mut state = self.state();
                    state.subscribers.retain(|subscriber| !subscriber.handle.is_cancelled());
                    let others = state.subscribers.len();
                    let index = state.subscribers.iter().position(|subscriber| subscriber.handle.number == number);
                    let Some(index) = index else { break };
                    if others > 1 {
                        let subscriber = state.subscribers.remove(index);
                        drop(state);
                        hub.split_off(&self.spec, subscriber);
                        break;
                    }
                }
            }
        }
        // Re-arm `changed`: the loop above may have consumed a wakeup that the caller also needs.
        self.wake();
    }

    /// Handles the member's cancellation of this upstream watch. Usually it is forwarded to each client watcher, with
    /// two exceptions.
    ///
    /// If the cause is a compaction, a watcher that needs none of the compacted revisions continues on its own upstream
    /// watch.
    ///
    /// If the member rejected the watch when the proxy reconnected, for example for an invalid auth token, an
    /// established watcher's stream is failed, so that its client can log in again. Clients would ignore a rejection of
    /// a watcher that was already created.
    fn cancel(self: &Arc<Self>, message: pb::WatchResponse, hub: &Hub) {
        let subscribers = self.close();
        let compacted = message.compact_revision;
        let interrupted = Status::unavailable(format!("the watch can't continue: {}", message.cancel_reason));
        let message = Arc::new(message);
        for subscriber in subscribers {
            if compacted > 0 && subscriber.from >= compacted {
                hub.split_off(&self.spec, subscriber);
            } else if message.created && subscriber.created_sent {
                subscriber.send_final(Notification::Failed(interrupted.clone()));
            } else {
                subscriber.send_final(Notification::Message { message: message.clone(), from: 0 });
            }
        }
    }

    fn close(&self) -> Vec<Subscriber> {
        let mut state = self.state();
        state.is_closed = true;
        std::mem::take(&mut state.subscribers)
    }

    fn fail(&self, status: &Status) {
        for subscriber in self.close() {
            subscriber.send_final(Notification::Failed(status.clone()));
        }
    }

    /// Sends a progress request to the member if a client watcher is waiting for one. If the request queue is full,
    /// nothing is lost: the queue already contains a progress request.
    fn request_progress(&self, requests: &mpsc::Sender<pb::WatchRequest>) {
        let state = self.state();
        // A watch has no progress to report before its creation.
        if state.header.is_some() && state.subscribers.iter().any(|subscriber| subscriber.handle.wants_progress()) {
            let progress = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
            let _ = requests.try_send(pb::WatchRequest { request_union: Some(progress) });
        }
    }

    /// Ends the broadcast if all subscribers have left. Returns whether it has ended.
    fn close_if_empty(&self) -> bool {
        let mut state = self.state();
        state.subscribers.retain(|subscriber| !subscriber.handle.is_cancelled());
        state.is_closed = state.subscribers.is_empty();
        state.is_closed
    }

    async fn wait_until_empty(&self) {
        while !self.close_if_empty() {
            self.changed.notified().await;
        }
    }
}

enum OfferResult {
    Accepted,
    Full(Delivery),
    Closed,
}

impl Subscriber {
    fn offer(&mut self, update: &Update) -> OfferResult {
        if self.handle.is_cancelled() {
            return OfferResult::Closed;
        }
        let notification = match update {
            Update::Created(_) if self.created_sent => return OfferResult::Accepted,
            Update::Created(header) => Notification::Created(*header),
            Update::Message { message, .. } => Notification::Message { message: message.clone(), from: self.from },
            Update::Progress(_) if !self.handle.wants_progress() => return OfferResult::Accepted,
            Update::Progress(header) => Notification::Progress(*header),
        };
        match self.deliveries.try_send(Delivery { watcher_number: self.handle.number, notification }) {
            Ok(()) => {
                self.on_delivered(update);
                OfferResult::Accepted
            }
            Err(TrySendError::Full(delivery)) => OfferResult::Full(delivery),
            Err(TrySendError::Closed(_)) => OfferResult::Closed,
        }
    }

    fn on_delivered(&mut self, update: &Update) {
        match update {
            Update::Created(header) => {
                self.created_sent = true;
                // A subscriber without a start revision gets the events after its creation.
                if let (Some(header), 0) = (header, self.from) {
                    self.from = header.revision + 1;
                }
            }
            Update::Message { next, .. } => self.from = self.from.max(*next),
            Update::Progress(_) => self.handle.clear_progress_request(),
        }
    }

    /// Sends a subscriber its final message. If the queue is full, a background task waits for capacity.
    fn send_final(self, notification: Notification) {
        let delivery = Delivery { watcher_number: self.handle.number, notification };
        if let Err(TrySendError::Full(delivery)) = self.deliveries.try_send(delivery) {
            tokio::spawn(async move {
                // The client may close its stream first.
                let _ = self.deliveries.send(delivery).await;
            });
        }
    }
}

/// Returns whether a retry is pointless, because every member would return the same error.
fn is_permanent(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::Unauthenticated | Code::PermissionDenied | Code::InvalidArgument | Code::Unimplemented | Code::OutOfRange
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpc::watch::subscriber::WatcherHandle;

    /// A restarted member rejects auth tokens that were issued before the restart.
    #[tokio::test]
    async fn client_stream_fails_when_resumed_watch_is_rejected() {
        let spec = WatchSpec {
            fragment: false,
            key: "key".into(),
            range_end: Default::default(),
            filters: Vec::new(),
            prev_kv: false,
            progress_notify: false,
            headers: Vec::new(),
        };
        let broadcast = Broadcast::new(spec, 7);
        let (deliveries, mut queue) = mpsc::channel(2);
        for created_sent in [true, false] {
            let subscriber =
                Subscriber { handle: WatcherHandle::new(), from: 7, created_sent, deliveries: deliveries.clone() };
            broadcast.state().subscribers.push(subscriber);
        }
        let cancel_reason = "etcdserver: invalid auth token".to_owned();
        let refused =
            pb::WatchResponse { watch_id: -1, created: true, canceled: true, cancel_reason, ..Default::default() };
        broadcast.cancel(refused, &Hub::without_members());
        let Notification::Failed(status) = queue.try_recv().unwrap().notification else {
            panic!("the client would wait forever")
        };
        assert_eq!(status.code(), Code::Unavailable);
        assert!(
            matches!(queue.try_recv().unwrap().notification, Notification::Message { message, .. } if message.created)
        );
    }
}
