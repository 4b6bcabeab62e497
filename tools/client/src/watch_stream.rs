//! Multiplexes watches over one gRPC stream. After a reconnect, each watch resumes after its last received event.

use std::collections::{BTreeMap, VecDeque};
use std::ffi::OsString;
use std::time::Duration;

use quorate_proto::etcdserverpb::watch_client::WatchClient;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse};
use quorate_proto::mvccpb::Event;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};

use crate::{Client, Error};

/// Capacity of the outgoing request channel.
const REQUEST_CAPACITY: usize = 64;
/// Delay before reconnecting, as in etcd's client.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(100);
/// Effectively no timeout: a watch waits until the cluster is available.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3600);

/// A response routed to one watch.
pub struct WatchUpdate {
    pub response: WatchResponse,
    /// The cancel reason, if this is the watch's last response.
    pub cancel_reason: Option<String>,
    /// The command to run for each event.
    pub exec: Vec<OsString>,
}

struct Watcher {
    /// The request to send when the stream is opened again.
    request: WatchCreateRequest,
    /// Whether the server has confirmed the watch.
    created: bool,
    /// The events of a response whose last fragment is still missing.
    fragments: Vec<Event>,
    exec: Vec<OsString>,
}

/// The watches of one stream. This client chooses their IDs, starting with 1.
pub struct WatchStream {
    client: Client,
    watchers: BTreeMap<i64, Watcher>,
    next_id: i64,
    connection: Option<Connection>,
    /// Requests that haven't been sent yet.
    unsent: Vec<WatchRequest>,
    /// Updates that `next` hasn't returned yet. One server response can fan out to several watches.
    pending: VecDeque<WatchUpdate>,
    /// Whether the watches are cancelled when the member loses its leader, instead of failing over.
    cancels_without_leader: bool,
}

struct Connection {
    requests: mpsc::Sender<WatchRequest>,
    responses: Streaming<WatchResponse>,
}

impl WatchStream {
    pub fn new(client: Client) -> Self {
        Self {
            client,
            watchers: BTreeMap::new(),
            next_id: 1,
            connection: None,
            unsent: Vec::new(),
            pending: VecDeque::new(),
            cancels_without_leader: true,
        }
    }

    /// Creates a stream that fails over when its member loses the leader. Such a member may be partitioned and miss
    /// events.
    pub fn with_failover(client: Client) -> Self {
        Self { cancels_without_leader: false, ..Self::new(client) }
    }

    /// Returns true if no watches are left.
    pub fn is_empty(&self) -> bool {
        self.watchers.is_empty() && self.pending.is_empty()
    }

    /// Adds a watch. It starts when [`WatchStream::next`] is called.
    pub fn add(&mut self, request: WatchCreateRequest, exec: Vec<OsString>) {
        let watch_id = self.next_id;
        self.next_id += 1;
        let request = WatchCreateRequest { watch_id, ..request };
        if self.connection.is_some() {
            self.unsent.push(wrap(RequestUnion::CreateRequest(request.clone())));
        }
        self.watchers.insert(watch_id, Watcher { request, created: false, fragments: Vec::new(), exec });
    }

    /// Requests a progress notification for all watches. [`WatchStream::next`] returns the response.
    pub fn request_progress(&mut self) {
        self.unsent.push(wrap(RequestUnion::ProgressRequest(WatchProgressRequest {})));
    }

    /// Returns the next update. Cancel safe.
    pub async fn next(&mut self) -> Result<WatchUpdate, Error> {
        loop {
            if let Some(update) = self.pending.pop_front() {
                return Ok(update);
            }
            let received = match self.send_and_receive().await {
                Ok(Some(response)) => Ok(response),
                Ok(None) => Err(Status::unavailable("the server closed the stream")),
                Err(Error::Status(status)) => Err(status),
                Err(error) => return Err(error),
            };
            match received {
                Ok(response) => self.dispatch(response),
                Err(status) => {
                    self.connection = None;
                    self.watchers.values_mut().for_each(|watcher| watcher.created = false);
                    if self.is_fatal(&status) {
                        self.cancel_all(&Error::Status(status).to_string());
                    } else {
                        self.client.next_endpoint();
                        sleep(RECONNECT_INTERVAL).await;
                    }
                }
            }
        }
    }

    async fn send_and_receive(&mut self) -> Result<Option<WatchResponse>, Error> {
        if self.connection.is_none() {
            self.connection = Some(self.connect().await?);
        }
        let Some(connection) = &mut self.connection else {
            return Ok(None);
        };
        while let Some(request) = self.unsent.first() {
            // The request stays in the list until it is sent, in case this future is dropped.
            let Ok(permit) = connection.requests.reserve().await else {
                return Ok(None);
            };
            permit.send(request.clone());
            self.unsent.remove(0);
        }
        Ok(connection.responses.message().await?)
    }

    async fn connect(&mut self) -> Result<Connection, Error> {
        let deadline = Instant::now() + CONNECT_TIMEOUT;
        let channel = self.client.leader_channel_until(deadline).await?;
        let (requests, outgoing) = mpsc::channel(REQUEST_CAPACITY);
        let creates = self.watchers.values().map(|watcher| wrap(RequestUnion::CreateRequest(watcher.request.clone())));
        // All watches are recreated on the new stream, so drop any create requests that are still queued. They would be
        // sent twice otherwise.
        self.unsent.retain(|request| matches!(request.request_union, Some(RequestUnion::ProgressRequest(_))));
        self.unsent.splice(0..0, creates);
        // The server sends no response headers before the first request, so queue one before opening the stream.
        if !self.unsent.is_empty() {
            let first = self.unsent.remove(0);
            requests.try_send(first).map_err(|_| Status::internal("can't send the first request on the new stream"))?;
        }
        let mut watch = WatchClient::new(channel).max_decoding_message_size(self.client.max_recv_bytes());
        let responses = watch.watch(ReceiverStream::new(outgoing)).await?.into_inner();
        Ok(Connection { requests, responses })
    }

    /// Routes a response to its watch, or broadcasts it if it is a stream-wide progress notification.
    fn dispatch(&mut self, mut response: WatchResponse) {
        let revision = response.header.map(|header| header.revision).unwrap_or_default();
        if response.watch_id == -1 && !response.created && !response.canceled {
            let updates = self.watchers.values().map(|watcher| WatchUpdate {
                response: response.clone(),
                cancel_reason: None,
                exec: watcher.exec.clone(),
            });
            self.pending.extend(updates);
            return;
        }
        // A rejected create request gets watch ID -1. Responses arrive in request order, so the rejection is for the
        // oldest unconfirmed watch.
        let id = match response.watch_id {
            -1 => self.watchers.iter().find(|(_, watcher)| !watcher.created).map(|(id, _)| *id),
            id => Some(id),
        };
        let Some(id) = id.filter(|id| self.watchers.contains_key(id)) else {
            return;
        };
        if response.canceled {
            let Some(Watcher { request, exec, .. }) = self.watchers.remove(&id) else { return };
            // A member also reports a compaction if one response wouldn't fit into its memory. Fragments aren't the
            // default, because etcd needs quadratic time to build them.
            if response.compact_revision != 0 && !request.fragment {
                return self.add(WatchCreateRequest { fragment: true, ..request }, exec);
            }
            self.pending.push_back(WatchUpdate { cancel_reason: Some(reason(&response)), response, exec });
            return;
        }
        let Some(watcher) = self.watchers.get_mut(&id) else {
            return;
        };
        if response.created {
            watcher.created = true;
            // After a reconnect, the member sends them again.
            watcher.fragments.clear();
            // Pin the start revision, so that no event is missed if the connection breaks before the first one.
            if watcher.request.start_revision == 0 {
                watcher.request.start_revision = revision + 1;
            }
            return;
        }
        watcher.fragments.append(&mut response.events);
        if response.fragment {
            return;
        }
        response.events = std::mem::take(&mut watcher.fragments);
        let last_revision =
            response.events.iter().filter_map(|event| event.kv.as_ref()).map(|pair| pair.mod_revision).max();
        // A progress notification means that everything up to its revision was sent.
        let last_revision = last_revision.or((response.events.is_empty()).then_some(revision));
        if let Some(last_revision) = last_revision {
            watcher.request.start_revision = watcher.request.start_revision.max(last_revision + 1);
        }
        self.pending.push_back(WatchUpdate { response, cancel_reason: None, exec: watcher.exec.clone() });
    }

    /// Returns whether a stream error ends all watches instead of causing a reconnect. Connection errors never do. A
    /// "no leader" error does, unless the stream was created with `with_failover`.
    fn is_fatal(&self, status: &Status) -> bool {
        let lacks_leader = status.message() == "etcdserver: no leader";
        lacks_leader && self.cancels_without_leader || !matches!(status.code(), Code::Unavailable | Code::Internal)
    }

    fn cancel_all(&mut self, reason: &str) {
        let response = WatchResponse { canceled: true, ..Default::default() };
        for (_, watcher) in std::mem::take(&mut self.watchers) {
            let cancel_reason = Some(reason.to_owned());
            self.pending.push_back(WatchUpdate { response: response.clone(), cancel_reason, exec: watcher.exec });
        }
    }
}

fn wrap(request: RequestUnion) -> WatchRequest {
    WatchRequest { request_union: Some(request) }
}

/// Returns why the server ended a watch, with the error messages of etcd's client.
fn reason(response: &WatchResponse) -> String {
    if response.compact_revision != 0 {
        return "etcdserver: mvcc: required revision has been compacted".to_owned();
    }
    // Watch ID -1 means that the server refused to create the watch. Return its reason unchanged, because it may
    // already be formatted as a gRPC error.
    if response.watch_id == -1 && !response.cancel_reason.is_empty() {
        return response.cancel_reason.clone();
    }
    if response.cancel_reason.is_empty() {
        return "etcdserver: mvcc: required revision is a future revision".to_owned();
    }
    Error::Status(Status::failed_precondition(response.cancel_reason.clone())).to_string()
}

#[cfg(test)]
mod tests {
    use futures::StreamExt;
    use futures::stream::{self, BoxStream};
    use quorate_proto::served::etcdserverpb::watch_server::{Watch, WatchServer};
    use quorate_proto::served::etcdserverpb::{self as pb};
    use quorate_proto::served::mvccpb::Event;
    use tokio::net::TcpListener;
    use tokio::time::timeout;
    use tokio_stream::wrappers::TcpListenerStream;
    use tonic::transport::Server;
    use tonic::{Request, Response};

    use super::*;

    const TEST_TIMEOUT: Duration = Duration::from_secs(30);

    /// A mock member that sends one event unless it is partitioned.
    struct MockMember {
        is_partitioned: bool,
    }

    #[tonic::async_trait]
    impl Watch for MockMember {
        type WatchStream = BoxStream<'static, Result<pb::WatchResponse, Status>>;

        async fn watch(
            &self,
            request: Request<Streaming<pb::WatchRequest>>,
        ) -> Result<Response<Self::WatchStream>, Status> {
            let created = pb::WatchResponse { watch_id: 1, created: true, ..Default::default() };
            let event = pb::WatchResponse { watch_id: 1, events: vec![Event::default()], ..Default::default() };
            let mut responses = vec![Ok(created)];
            if !self.is_partitioned {
                responses.push(Ok(event));
            } else if request.metadata().contains_key("hasleader") {
                responses.push(Err(Status::unavailable("etcdserver: no leader")));
            }
            Ok(Response::new(stream::iter(responses).chain(stream::pending()).boxed()))
        }
    }

    async fn start(member: MockMember) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = listener.local_addr().unwrap().to_string();
        let connections = TcpListenerStream::new(listener);
        tokio::spawn(Server::builder().add_service(WatchServer::new(member)).serve_with_incoming(connections));
        endpoint
    }

    /// `etcdctl lock` waits for a lock with a watch. If that watch stayed on a partitioned member, it would miss the
    /// lock's release, and all clients queued after it would block too.
    #[tokio::test]
    async fn watch_fails_over_from_member_without_leader() {
        let endpoints =
            [start(MockMember { is_partitioned: true }).await, start(MockMember { is_partitioned: false }).await];
        let mut watches = WatchStream::with_failover(Client::with_defaults(&endpoints).await);
        watches.add(WatchCreateRequest { key: "key".into(), ..Default::default() }, Vec::new());
        let update = timeout(TEST_TIMEOUT, watches.next()).await.unwrap().unwrap();
        assert_eq!(update.response.events.len(), 1);
    }

    #[tokio::test]
    async fn compacted_watch_is_repeated_once_and_joins_fragments_across_reconnect() {
        use quorate_proto::mvccpb::{Event, KeyValue};
        let endpoints = [start(MockMember { is_partitioned: false }).await];
        let mut watches = WatchStream::new(Client::with_defaults(&endpoints).await);
        watches.add(WatchCreateRequest { start_revision: 7, ..Default::default() }, Vec::new());
        let event = Event { kv: Some(KeyValue { mod_revision: 7, ..Default::default() }), ..Default::default() };
        let part =
            |fragment| WatchResponse { watch_id: 2, fragment, events: vec![event.clone()], ..Default::default() };
        let compacted =
            |watch_id| WatchResponse { watch_id, canceled: true, compact_revision: 8, ..Default::default() };
        watches.dispatch(compacted(1));
        for _ in 0..2 {
            watches.dispatch(WatchResponse { watch_id: 2, created: true, ..Default::default() });
            watches.dispatch(part(true));
            assert!(matches!(
                watches.watchers[&2].request,
                WatchCreateRequest { start_revision: 7, fragment: true, .. }
            ));
        }
        watches.dispatch(part(false));
        assert_eq!(watches.pending.iter().map(|update| update.response.events.len()).collect::<Vec<_>>(), [2]);
        watches.dispatch(compacted(2));
        assert!(watches.pending[1].cancel_reason.is_some() && watches.watchers.is_empty());
    }
}
