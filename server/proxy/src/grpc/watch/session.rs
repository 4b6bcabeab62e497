//! A client's watch stream, which has any number of watchers.

use std::collections::{HashMap, HashSet, VecDeque};
use std::pin::Pin;
use std::sync::Arc;

use futures::{Stream, stream};
use quorate_api::client::watch::CreateError;
use quorate_api::client::watch::responses::{self, NO_WATCHER, before_start, into_fragments, mod_revision};
use quorate_api::status;
use quorate_proto::served::etcdserverpb as pb;
use quorate_proto::served::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::served::etcdserverpb::watch_server::Watch;
use quorate_proto::served::mvccpb::Event;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use super::hub::Hub;
use super::subscriber::{Delivery, Notification, Subscriber, WatchSpec, WatcherHandle};

/// Maximum number of messages queued for one client, for all its watchers together.
const QUEUED_MESSAGES: usize = 64;
/// Maximum size of a response to a watcher with `fragment` set, unless it has only one event. This is etcd's default.
const FRAGMENT_BYTES: usize = 2 << 20;

/// The `Watch` gRPC service. Cheap to clone.
#[derive(Clone)]
pub struct Service {
    pub hub: Hub,
    /// Ends all streams when it's cancelled.
    pub stop: CancellationToken,
}

type ResponseStream = Pin<Box<dyn Stream<Item = Result<pb::WatchResponse, Status>> + Send>>;

#[tonic::async_trait]
impl Watch for Service {
    type WatchStream = ResponseStream;

    async fn watch(&self, request: Request<Streaming<pb::WatchRequest>>) -> Result<Response<ResponseStream>, Status> {
        let (metadata, _, requests) = request.into_parts();
        let header = |name: &'static str| {
            let value = metadata.get(name)?.to_str().ok()?;
            Some((name, value.to_owned()))
        };
        let headers = ["token", "authorization", "hasleader"].into_iter().filter_map(header).collect();
        let session = Session::new(self.clone(), headers, Some(requests));
        // The connection's task polls the session, so a client that reads slowly delays only itself.
        let replies = stream::unfold(Box::new(session), |mut session| async move {
            session.next().await.map(|reply| (reply, session))
        });
        Ok(Response::new(Box::pin(replies)))
    }
}

struct Session {
    service: Service,
    headers: Vec<(&'static str, String)>,
    /// `None` after the client has sent its last request.
    requests: Option<Streaming<pb::WatchRequest>>,
    queue: mpsc::Receiver<Delivery>,
    deliveries: mpsc::Sender<Delivery>,
    /// Watchers by [`WatcherHandle::number`].
    watchers: HashMap<u64, Watcher>,
    /// The same numbers, by watch ID.
    numbers: HashMap<i64, u64>,
    next_id: i64,
    replies: VecDeque<pb::WatchResponse>,
    progress: Option<PendingProgress>,
    /// Header of the last message from a member.
    header: Option<pb::ResponseHeader>,
    has_ended: bool,
}

struct Watcher {
    id: i64,
    handle: Arc<WatcherHandle>,
    fragment: bool,
    start_revision: i64,
    /// The client has all events up to this revision. 0 until the watcher is created.
    revision: i64,
}

/// Pending request for the progress of the whole stream.
struct PendingProgress {
    /// Watchers that haven't reported progress yet, by [`WatcherHandle::number`].
    remaining: HashSet<u64>,
    /// The reported header with the lowest revision so far.
    lowest: Option<pb::ResponseHeader>,
}

impl Session {
    fn new(
        service: Service,
        headers: Vec<(&'static str, String)>,
        requests: Option<Streaming<pb::WatchRequest>>,
    ) -> Self {
        let (deliveries, queue) = mpsc::channel(QUEUED_MESSAGES);
        Self {
            service,
            headers,
            requests,
            queue,
            deliveries,
            watchers: HashMap::new(),
            numbers: HashMap::new(),
            next_id: 0,
            replies: VecDeque::new(),
            progress: None,
            header: None,
            has_ended: false,
        }
    }

    /// Returns the next message, or the status that ends the stream.
    async fn next(&mut self) -> Option<Result<pb::WatchResponse, Status>> {
        if self.has_ended {
            return None;
        }
        let reply = self.reply().await.transpose();
        self.has_ended = !matches!(reply, Some(Ok(_)));
        reply
    }

    async fn reply(&mut self) -> Result<Option<pb::WatchResponse>, Status> {
        loop {
            if let Some(reply) = self.replies.pop_front() {
                return Ok(Some(reply));
            }
            if self.requests.is_none() && self.watchers.is_empty() {
                return Ok(None);
            }
            tokio::select! {
                () = self.service.stop.cancelled() => return Err(status::stopped()),
                Some(delivery) = self.queue.recv() => self.handle_delivery(delivery)?,
                request = next_request(&mut self.requests) => match request? {
                    Some(request) => self.handle(request).await?,
                    None => self.requests = None,
                },
            }
        }
    }

    async fn handle(&mut self, request: pb::WatchRequest) -> Result<(), Status> {
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => self.create(create).await,
            Some(RequestUnion::CancelRequest(cancel)) => {
                if let Some(&number) = self.numbers.get(&cancel.watch_id) {
                    let header = self.header_at(self.watchers[&number].revision);
                    self.replies.push_back(responses::canceled(header, cancel.watch_id));
                    self.remove(number);
                }
            }
            Some(RequestUnion::ProgressRequest(_)) if self.watchers.is_empty() => {
                self.header = self.service.hub.header(&self.headers).await?;
                self.replies.push_back(responses::progress(self.header.unwrap_or_default(), NO_WATCHER));
            }
            Some(RequestUnion::ProgressRequest(_)) => {
                self.progress =
                    Some(PendingProgress { remaining: self.watchers.keys().copied().collect(), lowest: None });
                self.watchers.values().for_each(|watcher| watcher.handle.request_progress());
            }
            None => tracing::debug!("ignoring a watch request of unknown kind"),
        }
        Ok(())
    }

    async fn create(&mut self, create: pb::WatchCreateRequest) {
        let is_used = |id: i64| self.numbers.contains_key(&id);
        let id = match create.watch_id {
            0 => {
                while is_used(self.next_id) {
                    self.next_id += 1;
                }
                self.next_id
            }
            id if is_used(id) => {
                let (header, reason) = (self.header.unwrap_or_default(), CreateError::DuplicateId.to_string());
                self.replies.push_back(responses::refused(header, create.start_revision, reason));
                return;
            }
            id => id,
        };
        if create.watch_id == 0 {
            self.next_id += 1;
        }
        let pb::WatchCreateRequest { mut key, mut range_end, mut filters, prev_kv, progress_notify, .. } = create;
        self.service.hub.namespace().prefix_interval(&mut key, &mut range_end);
        filters.sort_unstable();
        filters.dedup();
        let pb::WatchCreateRequest { fragment, start_revision, .. } = create;
        let spec =
            WatchSpec { key, range_end, filters, prev_kv, progress_notify, fragment, headers: self.headers.clone() };
        let handle = WatcherHandle::new();
        self.numbers.insert(id, handle.number);
        self.watchers
            .insert(handle.number, Watcher { id, handle: handle.clone(), fragment, start_revision, revision: 0 });
        // A progress response covers all watchers of the stream, so a pending one must wait for this watcher too.
        if let Some(progress) = &mut self.progress {
            progress.remaining.insert(handle.number);
            handle.request_progress();
        }
        let subscriber =
            Subscriber { handle, from: start_revision, created_sent: false, deliveries: self.deliveries.clone() };
        self.service.hub.subscribe(spec, subscriber).await;
    }

    /// A member's headers aren't passed on unchanged: they describe the shared watch, and etcd's run ahead of a backlog.
    fn handle_delivery(&mut self, Delivery { watcher_number, notification }: Delivery) -> Result<(), Status> {
        // The client may have cancelled the watcher in the meantime.
        let Some(watcher) = self.watchers.get_mut(&watcher_number) else { return Ok(()) };
        let (id, fragment) = (watcher.id, watcher.fragment);
        match notification {
            Notification::Created(header) => {
                self.header = header;
                let revision = before_start(header.unwrap_or_default().revision, watcher.start_revision);
                watcher.revision = revision;
                self.replies.push_back(responses::created(self.header_at(revision), id));
            }
            Notification::Message { message, from } => {
                self.header = message.header;
                let revision = message.header.unwrap_or_default().revision;
                if message.canceled {
                    let (watch_id, revision) = match message.created {
                        true => (NO_WATCHER, before_start(revision, watcher.start_revision)),
                        false => (id, revision.min(watcher.revision)),
                    };
                    let header = Some(self.header_at(revision));
                    self.replies.push_back(pb::WatchResponse { header, watch_id, ..(*message).clone() });
                    self.remove(watcher_number);
                    return Ok(());
                }
                let events = from_revision(&message.events, from)?;
                // The shared watch may be behind this watcher.
                if events.is_empty() && (!message.events.is_empty() || revision < watcher.revision.max(from - 1)) {
                    return Ok(());
                }
                let revision = events.last().and_then(mod_revision).unwrap_or(revision);
                watcher.revision = revision;
                let whole = pb::WatchResponse { events, ..responses::progress(self.header_at(revision), id) };
                match fragment {
                    true => self.replies.extend(into_fragments(whole, FRAGMENT_BYTES)),
                    false => self.replies.push_back(whole),
                }
            }
            Notification::Progress(header) => {
                if let Some(progress) = &mut self.progress
                    && progress.remaining.remove(&watcher_number)
                {
                    let lowest = [progress.lowest.take(), header].into_iter().flatten();
                    progress.lowest = lowest.min_by_key(|header| header.revision);
                }
                self.complete_progress();
            }
            Notification::Failed(status) => return Err(status),
        }
        Ok(())
    }

    fn complete_progress(&mut self) {
        let complete = self.progress.take_if(|progress| progress.remaining.is_empty());
        let Some(lowest) = complete.and_then(|progress| progress.lowest) else { return };
        self.watchers.values_mut().for_each(|watcher| watcher.revision = watcher.revision.max(lowest.revision));
        if self.watchers.values().all(|watcher| watcher.revision == lowest.revision) {
            return self.replies.push_back(responses::progress(lowest, NO_WATCHER));
        }
        // A client would resume all watchers after the stream's revision, but some have got later events meanwhile.
        let header = |revision| pb::ResponseHeader { revision, ..lowest };
        self.replies.extend(self.watchers.values().map(|one| responses::progress(header(one.revision), one.id)));
    }

    /// May complete a progress request. Queue the watcher's cancellation first, or its client would apply that progress
    /// to it.
    fn remove(&mut self, number: u64) {
        if let Some(watcher) = self.watchers.remove(&number) {
            self.numbers.remove(&watcher.id);
            watcher.handle.cancel();
        }
        if let Some(progress) = &mut self.progress {
            progress.remaining.remove(&number);
            self.complete_progress();
        }
    }

    fn header_at(&self, revision: i64) -> pb::ResponseHeader {
        pb::ResponseHeader { revision, ..self.header.unwrap_or_default() }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.watchers.values().for_each(|watcher| watcher.handle.cancel());
    }
}

/// Returns the events with revision `from` or later.
fn from_revision(events: &[Event], from: i64) -> Result<Vec<Event>, Status> {
    let mut first = 0;
    for event in events {
        let pair = event.kv.as_ref().map(|pair| pair.decode()).transpose().map_err(crate::grpc::kv::decode_error)?;
        if pair.is_none_or(|pair| pair.mod_revision >= from) {
            break;
        }
        first += 1;
    }
    Ok(events[first..].to_vec())
}

async fn next_request(requests: &mut Option<Streaming<pb::WatchRequest>>) -> Result<Option<pb::WatchRequest>, Status> {
    match requests {
        Some(requests) => requests.message().await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session() -> Session {
        let service = Service { hub: Hub::without_members(), stop: CancellationToken::new() };
        Session::new(service, Vec::new(), None)
    }

    /// Clients apply a progress response to all watchers. An early one would make the new watcher skip events.
    #[tokio::test]
    async fn progress_response_waits_for_watcher_created_after_request() {
        let mut session = session();
        session.create(pb::WatchCreateRequest { key: "a".into(), ..Default::default() }).await;
        let request = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
        session.handle(pb::WatchRequest { request_union: Some(request) }).await.unwrap();
        session.create(pb::WatchCreateRequest { key: "b".into(), start_revision: 2, ..Default::default() }).await;

        let mut watcher_numbers: Vec<u64> = session.watchers.keys().copied().collect();
        watcher_numbers.sort_unstable();
        for (handle, revision, responses) in [(watcher_numbers[0], 9, 0), (watcher_numbers[1], 8, 1)] {
            let header = pb::ResponseHeader { revision, ..Default::default() };
            session
                .handle_delivery(Delivery {
                    watcher_number: handle,
                    notification: Notification::Progress(Some(header)),
                })
                .unwrap();
            assert_eq!(session.replies.len(), responses);
        }
        assert_eq!(session.replies[0].header.unwrap().revision, 8);
    }

    #[tokio::test]
    async fn progress_never_goes_back_behind_the_events_of_a_watcher() {
        let mut session = session();
        for key in ["idle", "busy"] {
            session.create(pb::WatchCreateRequest { key: key.into(), ..Default::default() }).await;
        }
        let request = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
        session.handle(pb::WatchRequest { request_union: Some(request) }).await.unwrap();
        session.watchers.get_mut(&session.numbers[&1]).unwrap().revision = 9;
        for watcher_number in session.numbers.clone().into_values() {
            let notification = Notification::Progress(Some(pb::ResponseHeader { revision: 8, ..Default::default() }));
            session.handle_delivery(Delivery { watcher_number, notification }).unwrap();
        }
        let replies = session.replies.iter().map(|reply| (reply.watch_id, reply.header.unwrap().revision));
        assert_eq!(HashMap::from_iter(replies), HashMap::from([(0, 8), (1, 9)]));
    }
}
