//! State of one watch stream. A single task reads requests, advances the event cursor and produces responses.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, Stream};
use prost::Message;
use quorate_machine::threads;
use quorate_proto::go_status;
use quorate_proto::served::etcdserverpb as pb;
use quorate_proto::served::etcdserverpb::watch_create_request::FilterType;
use quorate_proto::served::etcdserverpb::watch_request::RequestUnion;
use quorate_store::watch::{CreateError, Cursor, Filters, Range, WatchBatch, WatchSpec};
use tonic::{Code, Status, Streaming};

use super::progress::Progress;
use super::send_timer::SendTimer;
use super::service::{ResponseStream, Shared};
use super::stall::HasReservation;
use super::{Admitted, StreamContext, responses};
use crate::client::decode_error;
use crate::coop::Pause;

/// gRPC overhead allowed on top of `--max-request-bytes`, as in etcd.
const MESSAGE_OVERHEAD_BYTES: usize = 512 << 10;
/// A client that resumes creates all its watchers at once. Those that are created together catch up together.
const MAX_REQUESTS_PER_STEP: usize = 256;
/// Removing this many watchers takes a few milliseconds. A stream with more is closed on another thread.
const MAX_CLOSED_INLINE: usize = 1000;

pub(super) struct Session {
    shared: Arc<Shared>,
    caller: StreamContext,
    /// The version of the permissions that all watchers have passed.
    authorized_version: u64,
    cursor: Cursor,
    /// By watch ID.
    counted: BTreeMap<i64, Admitted>,
    /// `None` once the client has half-closed the stream. Its watchers stay active.
    requests: Option<Streaming<pb::WatchRequest>>,
    /// Responses waiting to be sent. To bound memory, the next batch of events is read only when this queue is empty.
    responses: VecDeque<pb::WatchResponse>,
    progress: Progress,
    end: Pin<Box<dyn Future<Output = Status> + Send>>,
    /// Whether the last response was a fragment that continues.
    is_within_revision: bool,
    /// Whether other tasks run before the stream goes on. Its work can be large even if its responses are small.
    should_yield: bool,
    send_timer: SendTimer,
    pub(super) has_reservation: HasReservation,
}

impl Session {
    pub(super) fn new(
        shared: Arc<Shared>,
        caller: StreamContext,
        cursor: Cursor,
        requests: Streaming<pb::WatchRequest>,
        end: Pin<Box<dyn Future<Output = Status> + Send>>,
        send_timer: SendTimer,
    ) -> Self {
        Self {
            authorized_version: shared.authorizer.version(),
            shared,
            caller,
            cursor,
            counted: BTreeMap::new(),
            requests: Some(requests),
            responses: VecDeque::new(),
            progress: Progress::default(),
            end,
            is_within_revision: false,
            should_yield: false,
            send_timer,
            has_reservation: HasReservation::default(),
        }
    }

    /// The connection polls the session directly, without a queue, so a slow client exerts backpressure.
    pub(super) fn into_stream(self) -> ResponseStream {
        Box::pin(Responses::Idle(Open(Some(Box::new(self)))))
    }

    /// Hands the next queued response to the connection.
    fn pop(&mut self, now: Instant) -> Option<pb::WatchResponse> {
        let response = self.responses.pop_front()?;
        self.cursor.hub().counters().add_pending_events(-(response.events.len() as i64));
        self.is_within_revision = response.fragment;
        self.send_timer.start(&response, now);
        if let Some(watcher) = self.counted.get(&response.watch_id) {
            watcher.top.sent(|| response.encoded_len());
        }
        Some(response)
    }

    /// Waits until a response is queued. Returns without one if the stream is over.
    async fn fill(&mut self) -> Result<(), Status> {
        while self.responses.is_empty() {
            if std::mem::take(&mut self.should_yield) {
                // `yield_now` wouldn't do: the body polls again at once if it had responses to send.
                let pause = Pause::start();
                std::future::poll_fn(|cx| pause.poll(cx)).await;
            }
            // etcd's client loses the fragments if any other response comes between them.
            if std::mem::take(&mut self.is_within_revision) {
                let batches = self.advance().await?;
                self.queue(batches);
                continue;
            }
            if self.cancel_unauthorized(&mut Vec::new())? || self.report_progress() {
                continue;
            }
            if self.cursor.has_work() {
                self.step().await?;
            } else if self.requests.is_none() && self.cursor.is_empty() {
                break;
            } else {
                self.wait().await?;
            }
        }
        Ok(())
    }

    /// Handles the requests that have arrived, then reads the next batch of events for this stream's watchers.
    async fn step(&mut self) -> Result<(), Status> {
        for _ in 0..MAX_REQUESTS_PER_STEP {
            let next = (!self.progress.has_request()).then(|| next_request(&mut self.requests).now_or_never());
            let Some(request) = next.flatten() else { break };
            self.handle(request?).await;
        }
        let mut batches = self.advance().await?;
        // The store publishes permissions before events, so this check covers every change that precedes the events.
        self.cancel_unauthorized(&mut batches)?;
        self.queue(batches);
        self.should_yield |= self.cursor.has_work();
        Ok(())
    }

    async fn advance(&mut self) -> Result<Vec<WatchBatch>, Status> {
        // A waiting step gets its reservation even if the connection no longer polls it.
        self.has_reservation.set(true);
        let batches = tokio::select! {
            biased;
            status = &mut self.end => return Err(status),
            batches = self.cursor.advance() => batches,
        };
        self.has_reservation.set(self.cursor.has_reservation());
        batches.map_err(|error| {
            tracing::error!(
                error = &error as &dyn std::error::Error,
                "closing watch stream: failed to read event history"
            );
            Status::unavailable(format!("etcdserver: {error}"))
        })
    }

    async fn wait(&mut self) -> Result<(), Status> {
        if self.progress.prepare_to_wait(&mut self.cursor) {
            return Ok(());
        }
        let has_request = self.progress.has_request();
        tokio::select! {
            biased;
            status = &mut self.end => return Err(status),
            request = next_request(&mut self.requests), if !has_request => self.handle(request?).await,
            () = self.cursor.woken() => {}
            () = self.progress.woken() => {}
        }
        Ok(())
    }

    /// Cancels the watchers that have lost their permission, and removes their events from `unsent`. Returns whether
    /// there were any.
    fn cancel_unauthorized(&mut self, unsent: &mut Vec<WatchBatch>) -> Result<bool, Status> {
        let authorizer = &self.shared.authorizer;
        let version = authorizer.version();
        if std::mem::replace(&mut self.authorized_version, version) == version {
            return Ok(false);
        }
        let mut refused = BTreeMap::new();
        for (id, range) in self.cursor.ranges() {
            let Err(refusal) = authorizer.recheck(&self.caller, range) else { continue };
            if refusal.code() == Code::Unavailable {
                return Err(refusal);
            }
            refused.insert(id, go_status::describe(&refusal));
        }
        let mut first_withheld = HashMap::new();
        unsent.retain(|batch| match batch {
            WatchBatch::Events { watch_id, events, .. } if refused.contains_key(watch_id) => {
                first_withheld.entry(*watch_id).or_insert(events.first().map_or(0, |first| first.revision));
                false
            }
            _ => true,
        });
        let has_refused = !refused.is_empty();
        for (id, cancel_reason) in refused {
            self.forget(id);
            let delivered = self.cursor.cancel(id).unwrap_or_default();
            let revision = first_withheld.get(&id).map_or(delivered, |first| first - 1);
            let canceled = responses::canceled(self.header(revision), id);
            self.responses.push_back(pb::WatchResponse { cancel_reason, ..canceled });
        }
        Ok(has_refused)
    }

    fn queue(&mut self, batches: Vec<WatchBatch>) {
        let limit_bytes = self.shared.options.max_request_bytes + MESSAGE_OVERHEAD_BYTES;
        let (mut header, mut events) = (None, 0);
        for batch in batches {
            match &batch {
                WatchBatch::Events { events: batch, .. } => events += batch.len() as i64,
                WatchBatch::Compacted { watch_id, .. } => self.forget(*watch_id),
            }
            let header = *header.get_or_insert_with(|| self.header(0));
            responses::add_batch(header, batch, limit_bytes, &mut self.responses);
        }
        self.cursor.hub().counters().add_pending_events(events);
    }

    fn header(&self, revision: i64) -> pb::ResponseHeader {
        (self.shared.header)(revision)
    }

    /// Call it for each watcher that the cursor has removed.
    fn forget(&mut self, watch_id: i64) {
        self.counted.remove(&watch_id);
        self.progress.remove(watch_id);
    }

    async fn handle(&mut self, request: Option<pb::WatchRequest>) {
        let Some(request) = request else {
            self.requests = None;
            return;
        };
        tokio::task::coop::consume_budget().await;
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => self.create(create).await,
            Some(RequestUnion::CancelRequest(cancel)) => {
                if let Some(revision) = self.cursor.cancel(cancel.watch_id) {
                    self.forget(cancel.watch_id);
                    self.responses.push_back(responses::canceled(self.header(revision), cancel.watch_id));
                }
            }
            // Report progress up to the store's current revision. The client may have just seen that revision in a
            // range response, and be waiting for its watch to catch up with it.
            Some(RequestUnion::ProgressRequest(_)) => {
                let revision = self.shared.history.revision().max(self.cursor.hub().revision());
                self.progress.request(revision, &self.shared.options.reads);
                // The response takes a look at every watcher.
                self.should_yield = true;
            }
            None => tracing::debug!("ignoring a watch request of unknown kind"),
        }
    }

    async fn create(&mut self, create: pb::WatchCreateRequest) {
        let pb::WatchCreateRequest { start_revision, progress_notify, .. } = create;
        let response = match self.validate(create).await {
            Ok((watch_id, spec, counted)) => {
                let notified = progress_notify.then(|| spec.range.clone());
                self.cursor.is_root = counted.is_root;
                match self.cursor.watch(watch_id, spec) {
                    Ok(created) => {
                        self.counted.insert(created.watch_id, counted);
                        if let Some(range) = notified {
                            self.progress.add(created.watch_id, range, self.shared.options.progress_interval);
                        }
                        responses::created(self.header(created.revision), created.watch_id)
                    }
                    Err(refusal) => {
                        if refusal != CreateError::DuplicateId {
                            tracing::warn!(%refusal, "refusing a watcher");
                        }
                        self.refused(start_revision, refusal.to_string())
                    }
                }
            }
            Err(reason) => self.refused(start_revision, reason),
        };
        self.responses.push_back(response);
    }

    fn refused(&self, start_revision: i64, reason: String) -> pb::WatchResponse {
        responses::refused(self.header(self.cursor.hub().revision()), start_revision, reason)
    }

    /// Checks a request in etcd's order. The error is the cancel reason for the watcher.
    async fn validate(&mut self, create: pb::WatchCreateRequest) -> Result<(i64, WatchSpec, Admitted), String> {
        if create.start_revision < 0 {
            return Err("etcdserver: mvcc: required revision has been compacted".to_owned());
        }
        let key = if create.key.is_empty() { Bytes::from_static(&[0]) } else { create.key };
        let allowed = self.shared.authorizer.check(&self.caller, &key, &create.range_end).await;
        let counted = allowed.map_err(|status| go_status::describe(&status))?;
        let Some(range) = Range::from_request(key, create.range_end) else {
            return Err("mvcc: watcher range is empty".to_owned());
        };
        let drops = |kind: FilterType| create.filters.contains(&i32::from(kind));
        let spec = WatchSpec {
            range,
            start_revision: create.start_revision,
            filters: Filters { no_put: drops(FilterType::Noput), no_delete: drops(FilterType::Nodelete) },
            prev_kv: create.prev_kv,
            fragment: create.fragment,
        };
        Ok((create.watch_id, spec, counted))
    }

    /// Queues the progress messages that are due, and returns whether there were any.
    fn report_progress(&mut self) -> bool {
        for (watch_id, revision) in self.progress.take_due(&mut self.cursor) {
            self.responses.push_back(responses::progress(self.header(revision), watch_id));
        }
        !self.responses.is_empty()
    }
}

/// A session's messages. One step can queue thousands, so taking one creates no future.
enum Responses {
    Idle(Open),
    Filling(BoxFuture<'static, Result<Open, Status>>),
    Ended,
}

impl Stream for Responses {
    type Item = Result<pb::WatchResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Self::Idle(Open(Some(session))) = &mut *self {
            let now = Instant::now();
            session.send_timer.stop(now);
            if let Some(response) = session.pop(now) {
                return Poll::Ready(Some(Ok(response)));
            }
        }
        let mut filling = match std::mem::replace(&mut *self, Self::Ended) {
            Self::Idle(open) => open.fill().boxed(),
            Self::Filling(filling) => filling,
            Self::Ended => return Poll::Ready(None),
        };
        let Poll::Ready(filled) = filling.poll_unpin(cx) else {
            *self = Self::Filling(filling);
            return Poll::Pending;
        };
        let mut open = filled?;
        let response = open.0.as_mut().and_then(|session| session.pop(Instant::now()));
        if response.is_some() {
            *self = Self::Idle(open);
        }
        Poll::Ready(response.map(Ok))
    }

    /// Counts the queued responses if they end with events. The body then joins them into larger frames.
    fn size_hint(&self) -> (usize, Option<usize>) {
        let Self::Idle(Open(Some(session))) = self else { return (0, None) };
        let ends_with_events = session.responses.back().is_some_and(|last| !last.events.is_empty());
        (if ends_with_events { session.responses.len() } else { 0 }, None)
    }
}

/// Has a session until its stream is dropped.
struct Open(Option<Box<Session>>);

impl Open {
    async fn fill(mut self) -> Result<Self, Status> {
        if let Some(session) = &mut self.0 {
            session.fill().await?;
        }
        Ok(self)
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        if let Some(session) = self.0.take_if(|session| session.counted.len() > MAX_CLOSED_INLINE) {
            threads::clean_up(move || drop(session));
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let pending: usize = self.responses.iter().map(|response| response.events.len()).sum();
        self.cursor.hub().counters().add_pending_events(-(pending as i64));
    }
}

async fn next_request(requests: &mut Option<Streaming<pb::WatchRequest>>) -> Result<Option<pb::WatchRequest>, Status> {
    match requests {
        Some(requests) => requests.message().await.map_err(decode_error::map_status),
        None => std::future::pending().await,
    }
}
