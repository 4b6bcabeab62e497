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
use super::seat::{Delivery, Interest, Subscriber, What};

const PATH: &str = "/etcdserverpb.Watch/Watch";
/// Bounds of the exponential backoff before a failed watch is resumed.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// Number of revisions that a broadcast may lag and still count as caught up.
const NEAR: i64 = 1000;
/// Maximum number of requests that wait to be sent to the member.
const QUEUED_REQUESTS: usize = 4;

#[derive(Debug)]
pub(super) struct Broadcast {
    pub interest: Interest,
    state: Mutex<State>,
    /// Notified when a subscriber joins, leaves, or requests progress.
    changed: Notify,
}

#[derive(Debug)]
pub(super) struct State {
    /// All events before this revision were delivered. 0 means that the watch starts with the first event after its creation.
    pub next: i64,
    /// Header of the member's last message. `None` before the first message.
    pub header: Option<pb::ResponseHeader>,
    pub subscribers: Vec<Subscriber>,
    /// The broadcast has ended, and accepts no subscribers.
    pub is_over: bool,
}

impl State {
    /// Returns whether the next revision to deliver is neither in the future nor more than [`NEAR`] revisions old. New
    /// subscribers then miss nothing and get their events promptly.
    pub fn is_near(&self) -> bool {
        self.header.as_ref().is_some_and(|header| {
            let coming = header.revision + 1;
            (coming.saturating_sub(NEAR)..=coming).contains(&self.next)
        })
    }
}

/// Reason why the watch on a member ended.
enum End {
    NobodyLeft,
    /// The member cancelled the watch. The subscribers have received the cancellation, or have moved to other broadcasts.
    Canceled,
    Failed(Status),
}

/// Message for all subscribers.
enum Round {
    Created(Option<pb::ResponseHeader>),
    /// All events before revision `next` are in this message or were delivered earlier.
    Message {
        message: Arc<pb::WatchResponse>,
        next: i64,
    },
    Progress(Option<pb::ResponseHeader>),
}

impl Broadcast {
    pub fn new(interest: Interest, next: i64) -> Arc<Self> {
        let state = State { next, header: None, subscribers: Vec::new(), is_over: false };
        Arc::new(Self { interest, state: Mutex::new(state), changed: Notify::new() })
    }

    pub fn state(&self) -> parking_lot::MutexGuard<'_, State> {
        self.state.lock()
    }

    pub fn wake(&self) {
        self.changed.notify_one();
    }

    /// Runs the watch until it has no subscribers. If a member fails, resumes it on another one.
    pub async fn run(self: Arc<Self>, hub: Hub) {
        let mut backoff = Backoff::new(FIRST_PAUSE, LONGEST_PAUSE);
        loop {
            let began = Instant::now();
            let status = match self.watch(&hub).await {
                Ok(never) => match never {},
                Err(End::NobodyLeft | End::Canceled) => break,
                Err(End::Failed(status)) => status,
            };
            if self.interest.needs_leader() || is_final(&status) {
                self.fail(&status);
                break;
            }
            tracing::debug!(%status, "a watch on a member ended; resuming it");
            if began.elapsed() > LONGEST_PAUSE {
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
        self.state().is_over = true;
        hub.forget(&self);
    }

    /// Runs one watch on one member, until it ends.
    async fn watch(self: &Arc<Self>, hub: &Hub) -> Result<std::convert::Infallible, End> {
        let (requests, queue) = mpsc::channel(QUEUED_REQUESTS);
        let create = self.create_request();
        requests.try_send(create).map_err(|_| End::Failed(Status::internal("the queue of a new watch is full")))?;
        let mut request = tonic::Request::new(ReceiverStream::new(queue));
        for (name, value) in &self.interest.headers {
            let value =
                MetadataValue::try_from(value).map_err(|_| End::Failed(Status::unauthenticated("bad token")))?;
            request.metadata_mut().insert(*name, value);
        }
        let opened = tokio::select! {
            opened = hub.upstream().stream::<pb::WatchRequest, pb::WatchResponse>(PATH, request) => opened,
            () = self.emptied() => return Err(End::NobodyLeft),
        };
        let mut messages = opened.map_err(End::Failed)?;
        loop {
            let message = tokio::select! {
                message = messages.message() => message,
                () = self.changed.notified() => {
                    if self.close_if_empty() {
                        return Err(End::NobodyLeft);
                    }
                    self.ask_for_progress(&requests);
                    continue;
                }
            };
            match message {
                Ok(Some(message)) => self.take(message, hub).await?,
                Ok(None) => return Err(End::Failed(Status::unavailable("the member ended the watch"))),
                Err(status) => return Err(End::Failed(status)),
            }
            if !hub.settle(self) {
                return Err(End::NobodyLeft);
            }
            self.ask_for_progress(&requests);
        }
    }

    fn create_request(&self) -> pb::WatchRequest {
        let Interest { key, range_end, filters, prev_kv, progress_notify, headers: _ } = self.interest.clone();
        let create = pb::WatchCreateRequest {
            key,
            range_end,
            filters,
            prev_kv,
            progress_notify,
            start_revision: self.state().next,
            ..Default::default()
        };
        pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
    }

    async fn take(self: &Arc<Self>, mut message: pb::WatchResponse, hub: &Hub) -> Result<(), End> {
        if message.canceled {
            self.cancel(message, hub);
            return Err(End::Canceled);
        }
        hub.leave_namespace(&mut message.events).map_err(End::Failed)?;
        let revision = message.header.as_ref().map(|header| header.revision).unwrap_or_default();
        let next = match message.events.last().and_then(|event| event.kv.as_ref()) {
            Some(pair) => pair.decode().map_err(|error| End::Failed(crate::grpc::kv::damaged(error)))?.mod_revision + 1,
            // A progress message means that all events up to its revision were delivered.
            None if !message.created => revision + 1,
            None => 0,
        };
        let (is_created, is_answer) = (message.created, message.watch_id < 0);
        {
            let mut state = self.state();
            state.header = message.header;
            if is_created && state.next == 0 {
                state.next = revision + 1;
            }
            state.next = state.next.max(next);
        }
        let round = if is_created {
            Round::Created(message.header)
        } else if is_answer {
            Round::Progress(message.header)
        } else {
            hub.count_events(message.events.len(), self.state().subscribers.len());
            Round::Message { message: Arc::new(message), next }
        };
        self.deliver(&round, hub).await;
        Ok(())
    }

    /// Fans a message out. A subscriber with a full queue is moved to its own broadcast, so that it can't stall the
    /// others. A sole subscriber applies backpressure instead.
    async fn deliver(self: &Arc<Self>, round: &Round, hub: &Hub) {
        let mut waiting = None;
        let mut behind = Vec::new();
        {
            let mut state = self.state();
            let subscribers = &mut state.subscribers;
            let is_alone = subscribers.len() == 1;
            for mut subscriber in std::mem::take(subscribers) {
                match subscriber.offer(round) {
                    Offered::Taken => subscribers.push(subscriber),
                    Offered::Gone => {}
                    Offered::Full(delivery) if is_alone => {
                        waiting = Some((subscriber.deliveries.clone(), delivery));
                        subscribers.push(subscriber);
                    }
                    Offered::Full(_) => behind.push(subscriber),
                }
            }
        }
        for subscriber in behind {
            hub.separate(&self.interest, subscriber);
        }
        if let Some((deliveries, delivery)) = waiting {
            self.wait_for_room(deliveries, delivery, round, hub).await;
        }
    }

    async fn wait_for_room(
        self: &Arc<Self>,
        deliveries: mpsc::Sender<Delivery>,
        delivery: Delivery,
        round: &Round,
        hub: &Hub,
    ) {
        let number = delivery.seat;
        loop {
            tokio::select! {
                permit = deliveries.reserve() => {
                    let mut state = self.state();
                    let place = state.subscribers.iter().position(|subscriber| subscriber.seat.number == number);
                    match (permit, place) {
                        (Ok(permit), Some(place)) => {
                            permit.send(delivery);
                            state.subscribers[place].took(round);
                        }
                        (Err(_), Some(place)) => drop(state.subscribers.remove(place)),
                        (_, None) => {}
                    }
                    break;
                }
                () = self.changed.notified() => {
                    let mut state = self.state();
                    state.subscribers.retain(|subscriber| !subscriber.seat.has_left());
                    let others = state.subscribers.len();
                    let place = state.subscribers.iter().position(|subscriber| subscriber.seat.number == number);
                    let Some(place) = place else { break };
                    if others > 1 {
                        let subscriber = state.subscribers.remove(place);
                        drop(state);
                        hub.separate(&self.interest, subscriber);
                        break;
                    }
                }
            }
        }
        // The wait may have consumed a notification that the caller has to handle too.
        self.wake();
    }

    /// Handles an upstream cancellation. After a compaction, subscribers whose start revision still exists get their
    /// own broadcasts. All others receive the cancellation.
    ///
    /// A member may also reject a resumed watch because it doesn't know the auth token. Clients ignore a rejection for
    /// a watcher that was already created, so their streams are failed instead, and they can authenticate again.
    fn cancel(self: &Arc<Self>, message: pb::WatchResponse, hub: &Hub) {
        let subscribers = {
            let mut state = self.state();
            state.is_over = true;
            std::mem::take(&mut state.subscribers)
        };
        let compacted = message.compact_revision;
        let interrupted = Status::unavailable(format!("the watch can't continue: {}", message.cancel_reason));
        let message = Arc::new(message);
        for subscriber in subscribers {
            if compacted > 0 && subscriber.from >= compacted {
                hub.separate(&self.interest, subscriber);
            } else if message.created && subscriber.is_announced {
                subscriber.hear_last(What::Failed(interrupted.clone()));
            } else {
                subscriber.hear_last(What::Message { message: message.clone(), from: 0 });
            }
        }
    }

    fn fail(&self, status: &Status) {
        let subscribers = {
            let mut state = self.state();
            state.is_over = true;
            std::mem::take(&mut state.subscribers)
        };
        for subscriber in subscribers {
            subscriber.hear_last(What::Failed(status.clone()));
        }
    }

    /// Sends a progress request upstream if a subscriber wants one. A full queue already holds such a request.
    fn ask_for_progress(&self, requests: &mpsc::Sender<pb::WatchRequest>) {
        let state = self.state();
        // A watch has no progress to report before its creation.
        if state.header.is_some() && state.subscribers.iter().any(|subscriber| subscriber.seat.wants_progress()) {
            let progress = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
            let _ = requests.try_send(pb::WatchRequest { request_union: Some(progress) });
        }
    }

    /// Ends the broadcast if all subscribers have left. Returns whether it has ended.
    fn close_if_empty(&self) -> bool {
        let mut state = self.state();
        state.subscribers.retain(|subscriber| !subscriber.seat.has_left());
        state.is_over = state.subscribers.is_empty();
        state.is_over
    }

    async fn emptied(&self) {
        while !self.close_if_empty() {
            self.changed.notified().await;
        }
    }
}

enum Offered {
    Taken,
    Full(Delivery),
    Gone,
}

impl Subscriber {
    fn offer(&mut self, round: &Round) -> Offered {
        if self.seat.has_left() {
            return Offered::Gone;
        }
        let what = match round {
            Round::Created(_) if self.is_announced => return Offered::Taken,
            Round::Created(header) => What::Created(*header),
            Round::Message { message, .. } => What::Message { message: message.clone(), from: self.from },
            Round::Progress(_) if !self.seat.wants_progress() => return Offered::Taken,
            Round::Progress(header) => What::Progress(*header),
        };
        match self.deliveries.try_send(Delivery { seat: self.seat.number, what }) {
            Ok(()) => {
                self.took(round);
                Offered::Taken
            }
            Err(TrySendError::Full(delivery)) => Offered::Full(delivery),
            Err(TrySendError::Closed(_)) => Offered::Gone,
        }
    }

    fn took(&mut self, round: &Round) {
        match round {
            Round::Created(header) => {
                self.is_announced = true;
                // A subscriber without a start revision gets the events after its creation.
                if let (Some(header), 0) = (header, self.from) {
                    self.from = header.revision + 1;
                }
            }
            Round::Message { next, .. } => self.from = self.from.max(*next),
            Round::Progress(_) => self.seat.got_progress(),
        }
    }

    /// Sends a subscriber its final message. If the queue is full, a background task waits for capacity.
    fn hear_last(self, what: What) {
        let delivery = Delivery { seat: self.seat.number, what };
        if let Err(TrySendError::Full(delivery)) = self.deliveries.try_send(delivery) {
            tokio::spawn(async move {
                // The client may close its stream first.
                let _ = self.deliveries.send(delivery).await;
            });
        }
    }
}

/// Returns whether a retry is pointless, because every member would return the same error.
fn is_final(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::Unauthenticated | Code::PermissionDenied | Code::InvalidArgument | Code::Unimplemented | Code::OutOfRange
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpc::watch::seat::Seat;

    /// A restarted member rejects auth tokens that were issued before the restart.
    #[tokio::test]
    async fn client_stream_fails_when_resumed_watch_is_rejected() {
        let interest = Interest {
            key: "key".into(),
            range_end: Default::default(),
            filters: Vec::new(),
            prev_kv: false,
            progress_notify: false,
            headers: Vec::new(),
        };
        let broadcast = Broadcast::new(interest, 7);
        let (deliveries, mut queue) = mpsc::channel(2);
        for is_announced in [true, false] {
            let subscriber = Subscriber { seat: Seat::new(), from: 7, is_announced, deliveries: deliveries.clone() };
            broadcast.state().subscribers.push(subscriber);
        }
        let cancel_reason = "etcdserver: invalid auth token".to_owned();
        let refused =
            pb::WatchResponse { watch_id: -1, created: true, canceled: true, cancel_reason, ..Default::default() };
        broadcast.cancel(refused, &Hub::without_members());
        let What::Failed(status) = queue.try_recv().unwrap().what else { panic!("the client would wait forever") };
        assert_eq!(status.code(), Code::Unavailable);
        assert!(matches!(queue.try_recv().unwrap().what, What::Message { message, .. } if message.created));
    }
}
