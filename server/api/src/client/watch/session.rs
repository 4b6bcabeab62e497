//! State of one watch stream. A single task reads requests, advances the event cursor and produces responses.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use prost::Message;
use quorate_proto::go_status;
use quorate_proto::served::etcdserverpb as pb;
use quorate_proto::served::etcdserverpb::watch_create_request::FilterType;
use quorate_proto::served::etcdserverpb::watch_request::RequestUnion;
use quorate_store::watch::{CreateError, Cursor, Delivery, Filters, Range, WatchBatch, WatchSpec};
use tokio::time::{Instant, Sleep};
use tonic::{Code, Status, Streaming};

use super::send_timer::SendTimer;
use super::service::Shared;
use super::{Admitted, StreamContext, responses};
use crate::client::decode_error;

/// gRPC overhead allowed on top of `--max-request-bytes`, as in etcd.
const MESSAGE_OVERHEAD_BYTES: usize = 512 << 10;
const MIN_PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Session {
    shared: Arc<Shared>,
    caller: StreamContext,
    /// The version of the permissions that all watchers have passed.
    authorized_version: u64,
    cursor: Cursor,
    /// By watch ID.
    counted: HashMap<i64, Admitted>,
    /// `None` once the client has half-closed the stream. Its watchers stay active.
    requests: Option<Streaming<pb::WatchRequest>>,
    /// Responses waiting to be sent. To bound memory, the next batch of events is read only when this queue is empty.
    responses: VecDeque<pb::WatchResponse>,
    /// Revision of a progress request. The response is sent after all events up to this revision.
    progress_target: Option<i64>,
    /// Timer for periodic progress messages; present if a watcher has requested them.
    progress_timer: Option<ProgressTimer>,
    end: Pin<Box<dyn Future<Output = Status> + Send>>,
    ended: bool,
    /// Whether the last response was a fragment that continues.
    is_within_revision: bool,
    send_timer: SendTimer,
}

struct ProgressTimer {
    interval: Duration,
    sleep: Pin<Box<Sleep>>,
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
            counted: HashMap::new(),
            requests: Some(requests),
            responses: VecDeque::new(),
            progress_target: None,
            progress_timer: None,
            end,
            ended: false,
            is_within_revision: false,
            send_timer,
        }
    }

    /// Returns the next message, or the status that ends the stream.
    pub(super) async fn next(&mut self) -> Option<Result<pb::WatchResponse, Status>> {
        if self.ended {
            return None;
        }
        self.send_timer.stop();
        let response = self.next_response().await.transpose();
        if let Some(Ok(response)) = &response {
            self.send_timer.start(response);
            if let Some(watcher) = self.counted.get(&response.watch_id) {
                watcher.top.sent(|| response.encoded_len());
            }
        }
        self.ended = !matches!(response, Some(Ok(_)));
        response
    }

    async fn next_response(&mut self) -> Result<Option<pb::WatchResponse>, Status> {
        loop {
            if let Some(response) = self.responses.pop_front() {
                self.cursor.hub().counters().add_pending_events(-(response.events.len() as i64));
                self.is_within_revision = response.fragment;
                return Ok(Some(response));
            }
            // etcd's client loses the fragments if any other response comes between them.
            if std::mem::take(&mut self.is_within_revision) {
                let batches = self.advance().await?;
                self.queue(batches);
                continue;
            }
            if self.cancel_unauthorized(&mut Vec::new())? || self.send_requested_progress() || self.send_due_progress()
            {
                continue;
            }
            if self.cursor.has_work() {
                self.step().await?;
            } else if self.requests.is_none() && self.cursor.is_empty() {
                return Ok(None);
            } else {
                self.wait().await?;
            }
        }
    }

    /// Handles a client request if one has arrived, then reads the next batch of events for this stream's watchers.
    async fn step(&mut self) -> Result<(), Status> {
        if self.progress_target.is_none()
            && let Some(request) = next_request(&mut self.requests).now_or_never()
        {
            self.handle(request?).await;
        }
        let mut batches = self.advance().await?;
        // The store publishes permissions before events, so this check covers every change that precedes the events.
        self.cancel_unauthorized(&mut batches)?;
        self.queue(batches);
        if self.responses.is_empty() {
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    async fn advance(&mut self) -> Result<Vec<WatchBatch>, Status> {
        let batches = tokio::select! {
            biased;
            status = &mut self.end => return Err(status),
            batches = self.cursor.advance() => batches,
        };
        batches.map_err(|error| {
            tracing::error!(
                error = &error as &dyn std::error::Error,
                "closing watch stream: failed to read event history"
            );
            Status::unavailable(format!("etcdserver: {error}"))
        })
    }

    async fn wait(&mut self) -> Result<(), Status> {
        if let Some(target) = self.progress_target {
            // A progress request is waiting for revision `target`. The store has applied that revision, but may not
            // have published its events to watchers yet. Ask to be woken at the next publication.
            self.cursor.wake_at_publication();
            if self.cursor.position() >= target {
                return Ok(());
            }
        }
        tokio::select! {
            biased;
            status = &mut self.end => return Err(status),
            request = next_request(&mut self.requests), if self.progress_target.is_none() => self.handle(request?).await,
            () = self.cursor.woken() => {}
            () = async {
                match &mut self.progress_timer {
                    Some(timer) => timer.sleep.as_mut().await,
                    None => std::future::pending().await,
                }
            } => {}
        }
        Ok(())
    }

    /// Cancels the watchers that have lost their permission, and removes their events from `unsent`. Returns whether
    /// there were any.
    fn cancel_unauthorized(&mut self, unsent: &mut Vec<WatchBatch>) -> Result<bool, Status> {
        let Shared { authorizer, header, .. } = &*self.shared;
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
                first_withheld.entry(*watch_id).or_insert(events.first().map_or(0, Delivery::revision));
                false
            }
            _ => true,
        });
        let has_refused = !refused.is_empty();
        for (id, cancel_reason) in refused {
            self.counted.remove(&id);
            let delivered = self.cursor.cancel(id).unwrap_or_default();
            let revision = first_withheld.get(&id).map_or(delivered, |first| first - 1);
            self.responses.push_back(pb::WatchResponse { cancel_reason, ..responses::canceled(header, id, revision) });
        }
        Ok(has_refused)
    }

    fn queue(&mut self, batches: Vec<WatchBatch>) {
        let limit_bytes = self.shared.options.max_request_bytes + MESSAGE_OVERHEAD_BYTES;
        for batch in batches {
            if let WatchBatch::Compacted { watch_id, .. } = &batch {
                self.counted.remove(watch_id);
            }
            let responses = responses::batch(&self.shared.header, batch, limit_bytes);
            let events: usize = responses.iter().map(|response| response.events.len()).sum();
            self.cursor.hub().counters().add_pending_events(events as i64);
            self.responses.extend(responses);
        }
    }

    async fn handle(&mut self, request: Option<pb::WatchRequest>) {
        let Some(request) = request else {
            self.requests = None;
            return;
        };
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => self.create(create).await,
            Some(RequestUnion::CancelRequest(cancel)) => {
                if let Some(revision) = self.cursor.cancel(cancel.watch_id) {
                    self.counted.remove(&cancel.watch_id);
                    self.responses.push_back(responses::canceled(&self.shared.header, cancel.watch_id, revision));
                }
            }
            // Report progress up to the store's current revision. The client may have just seen that revision in a
            // range response, and be waiting for its watch to catch up with it.
            Some(RequestUnion::ProgressRequest(_)) => {
                self.progress_target = Some(self.shared.history.revision().max(self.cursor.hub().revision()));
            }
            None => tracing::debug!("ignoring a watch request of unknown kind"),
        }
    }

    async fn create(&mut self, create: pb::WatchCreateRequest) {
        let start_revision = create.start_revision;
        let response = match self.validate(create).await {
            Ok((watch_id, interest, counted)) => {
                if interest.progress_notify && self.progress_timer.is_none() {
                    self.progress_timer = Some(ProgressTimer::new(self.shared.options.progress_interval));
                }
                self.cursor.is_root = counted.is_root;
                match self.cursor.watch(watch_id, interest) {
                    Ok(created) => {
                        self.counted.insert(created.watch_id, counted);
                        responses::created(&self.shared.header, created.watch_id, created.revision)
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
        let revision = responses::before_start(self.cursor.hub().revision(), start_revision);
        responses::refused(&self.shared.header, revision, reason)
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
        let interest = WatchSpec {
            range,
            start_revision: create.start_revision,
            filters: Filters { no_put: drops(FilterType::Noput), no_delete: drops(FilterType::Nodelete) },
            prev_kv: create.prev_kv,
            fragment: create.fragment,
            progress_notify: create.progress_notify,
        };
        Ok((create.watch_id, interest, counted))
    }

    /// Responds to a progress request after all events up to its revision were sent. The request is dropped without a
    /// response if the stream has no watchers, or if one of them lags or starts in the future.
    fn send_requested_progress(&mut self) -> bool {
        let Some(target) = self.progress_target else { return false };
        if self.cursor.position() < target {
            return false;
        }
        self.progress_target = None;
        let Some(revision) = self.cursor.progress() else { return false };
        self.responses.push_back(responses::progress(&self.shared.header, responses::NO_WATCHER, revision));
        true
    }

    /// Sends periodic progress messages if they are due.
    fn send_due_progress(&mut self) -> bool {
        let Some(timer) = &mut self.progress_timer else { return false };
        let now = Instant::now();
        if now < timer.sleep.deadline() {
            return false;
        }
        timer.sleep.as_mut().reset(now + timer.interval);
        let due = self.cursor.progress_notify_ids();
        let revision = self.cursor.position();
        self.responses.extend(due.into_iter().map(|id| responses::progress(&self.shared.header, id, revision)));
        !self.responses.is_empty()
    }
}

impl ProgressTimer {
    fn new(interval: Duration) -> Self {
        let interval = interval.max(MIN_PROGRESS_INTERVAL);
        // Add jitter, so that the streams of a restarted client aren't all notified at the same time.
        let interval = interval + interval.mul_f64(rand::random_range(0.0..0.1));
        Self { interval, sleep: Box::pin(tokio::time::sleep(interval)) }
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
