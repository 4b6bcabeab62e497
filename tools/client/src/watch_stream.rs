//! Watches that share one stream. When the connection breaks, they are started again after the last event that each has
//! received.

use std::collections::{BTreeMap, VecDeque};
use std::ffi::OsString;
use std::time::Duration;

use quorate_proto::etcdserverpb::watch_client::WatchClient;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};

use crate::{Client, Error};

/// Maximum number of requests that wait for the connection.
const REQUESTS: usize = 64;
/// Pause before reconnecting, as in etcd's client.
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);
/// Time limit for connecting. It is a year, because a watch waits until its cluster is available.
const PATIENCE: Duration = Duration::from_secs(365 * 24 * 3600);

/// A response to show for one watch.
pub struct Happening {
    pub response: WatchResponse,
    /// Why the watch has ended, if this is its last response.
    pub end: Option<String>,
    /// The command to run for each event.
    pub exec: Vec<OsString>,
}

struct Watcher {
    /// The request to send when the stream is opened again.
    request: WatchCreateRequest,
    /// Whether the server has confirmed the watch.
    created: bool,
    exec: Vec<OsString>,
}

/// The watches of one stream. This client chooses their ids, beginning with 1.
pub struct WatchStream {
    client: Client,
    watchers: BTreeMap<i64, Watcher>,
    next_id: i64,
    connection: Option<Connection>,
    /// Requests that haven't been sent yet.
    unsent: Vec<WatchRequest>,
    /// Responses that `next` hasn't returned yet. One from the server can concern several watches.
    pending: VecDeque<Happening>,
    /// Whether the watches end when the server loses its leader. Otherwise, they continue at the next endpoint.
    ends_without_leader: bool,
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
            ends_without_leader: true,
        }
    }

    /// Creates a stream that leaves a server without a leader. That one may be cut off from the others, and miss events.
    pub fn patient(client: Client) -> Self {
        Self { ends_without_leader: false, ..Self::new(client) }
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
        self.watchers.insert(watch_id, Watcher { request, created: false, exec });
    }

    /// Asks for the progress of all watches. [`WatchStream::next`] returns the response.
    pub fn request_progress(&mut self) {
        self.unsent.push(wrap(RequestUnion::ProgressRequest(WatchProgressRequest {})));
    }

    /// Returns the next response to show. Dropping the future loses nothing.
    pub async fn next(&mut self) -> Result<Happening, Error> {
        loop {
            if let Some(happening) = self.pending.pop_front() {
                return Ok(happening);
            }
            let received = match self.send_and_receive().await {
                Ok(Some(response)) => Ok(response),
                Ok(None) => Err(Status::unavailable("the server closed the stream")),
                Err(Error::Status(status)) => Err(status),
                Err(error) => return Err(error),
            };
            match received {
                Ok(response) => self.take(response),
                Err(status) => {
                    self.connection = None;
                    self.watchers.values_mut().for_each(|watcher| watcher.created = false);
                    if self.must_end(&status) {
                        self.end_all(&Error::Status(status).to_string());
                    } else {
                        self.client.next_endpoint();
                        sleep(RECONNECT_PAUSE).await;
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
        let deadline = Instant::now() + PATIENCE;
        let channel = self.client.leader_channel_until(deadline).await?;
        let (requests, outgoing) = mpsc::channel(REQUESTS);
        let creates = self.watchers.values().map(|watcher| wrap(RequestUnion::CreateRequest(watcher.request.clone())));
        // Requests for new watches are removed, because `creates` contains them.
        self.unsent.retain(|request| matches!(request.request_union, Some(RequestUnion::ProgressRequest(_))));
        self.unsent.splice(0..0, creates);
        // The server answers the call only after the first request, so that is sent before waiting for the response.
        if !self.unsent.is_empty() {
            let first = self.unsent.remove(0);
            requests.try_send(first).map_err(|_| Status::internal("can't send the first request on the new stream"))?;
        }
        let mut watch = WatchClient::new(channel).max_decoding_message_size(self.client.max_recv_bytes());
        let responses = watch.watch(ReceiverStream::new(outgoing)).await?.into_inner();
        Ok(Connection { requests, responses })
    }

    /// Assigns a response to its watch, or to all watches if it is about the stream.
    fn take(&mut self, response: WatchResponse) {
        let revision = response.header.map(|header| header.revision).unwrap_or_default();
        if response.watch_id == -1 && !response.created && !response.canceled {
            let happenings = self.watchers.values().map(|watcher| Happening {
                response: response.clone(),
                end: None,
                exec: watcher.exec.clone(),
            });
            self.pending.extend(happenings);
            return;
        }
        // For a refused watch, the server responds with the id -1. Responses come in the order of the requests, which
        // is that of the ids.
        let id = match response.watch_id {
            -1 => self.watchers.iter().find(|(_, watcher)| !watcher.created).map(|(id, _)| *id),
            id => Some(id),
        };
        let Some(id) = id.filter(|id| self.watchers.contains_key(id)) else {
            return;
        };
        if response.canceled {
            let exec = self.watchers.remove(&id).map(|watcher| watcher.exec).unwrap_or_default();
            self.pending.push_back(Happening { end: Some(reason(&response)), response, exec });
            return;
        }
        let Some(watcher) = self.watchers.get_mut(&id) else {
            return;
        };
        if response.created {
            watcher.created = true;
            // After this, no event may be missed, even if the connection breaks before the first one.
            if watcher.request.start_revision == 0 {
                watcher.request.start_revision = revision + 1;
            }
            return;
        }
        let seen = response.events.iter().filter_map(|event| event.kv.as_ref()).map(|pair| pair.mod_revision).max();
        // A progress notification means that everything up to its revision was sent.
        let seen = seen.or((response.events.is_empty()).then_some(revision));
        if let Some(seen) = seen {
            watcher.request.start_revision = watcher.request.start_revision.max(seen + 1);
        }
        self.pending.push_back(Happening { response, end: None, exec: watcher.exec.clone() });
    }

    /// Returns whether the watches must end. After a lost connection, they can be started again. A server without a leader has
    /// refused to serve them.
    fn must_end(&self, status: &Status) -> bool {
        let lacks_leader = status.message() == "etcdserver: no leader";
        lacks_leader && self.ends_without_leader || !matches!(status.code(), Code::Unavailable | Code::Internal)
    }

    fn end_all(&mut self, reason: &str) {
        let response = WatchResponse { canceled: true, ..Default::default() };
        for (_, watcher) in std::mem::take(&mut self.watchers) {
            let end = Some(reason.to_owned());
            self.pending.push_back(Happening { response: response.clone(), end, exec: watcher.exec });
        }
    }
}

fn wrap(request: RequestUnion) -> WatchRequest {
    WatchRequest { request_union: Some(request) }
}

/// Returns why the server ended a watch, with the error texts of etcd's client.
fn reason(response: &WatchResponse) -> String {
    if response.compact_revision != 0 {
        return "etcdserver: mvcc: required revision has been compacted".to_owned();
    }
    // A watch that never started ends with the server's text alone, which can include a status.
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

    const LIMIT: Duration = Duration::from_secs(30);

    /// A member that sends an event, unless it is cut off from the others.
    struct Member {
        is_cut_off: bool,
    }

    #[tonic::async_trait]
    impl Watch for Member {
        type WatchStream = BoxStream<'static, Result<pb::WatchResponse, Status>>;

        async fn watch(
            &self,
            request: Request<Streaming<pb::WatchRequest>>,
        ) -> Result<Response<Self::WatchStream>, Status> {
            let created = pb::WatchResponse { watch_id: 1, created: true, ..Default::default() };
            let event = pb::WatchResponse { watch_id: 1, events: vec![Event::default()], ..Default::default() };
            let mut answers = vec![Ok(created)];
            if !self.is_cut_off {
                answers.push(Ok(event));
            } else if request.metadata().contains_key("hasleader") {
                answers.push(Err(Status::unavailable("etcdserver: no leader")));
            }
            Ok(Response::new(stream::iter(answers).chain(stream::pending()).boxed()))
        }
    }

    async fn start(member: Member) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = listener.local_addr().unwrap().to_string();
        let connections = TcpListenerStream::new(listener);
        tokio::spawn(Server::builder().add_service(WatchServer::new(member)).serve_with_incoming(connections));
        endpoint
    }

    /// A contender for a lock would otherwise not hear that its turn has come, and keep all others waiting.
    #[tokio::test]
    async fn a_patient_watch_moves_away_from_a_member_without_a_leader() {
        let endpoints = [start(Member { is_cut_off: true }).await, start(Member { is_cut_off: false }).await];
        let mut watches = WatchStream::patient(Client::usual(&endpoints).await);
        watches.add(WatchCreateRequest { key: "key".into(), ..Default::default() }, Vec::new());
        let happening = timeout(LIMIT, watches.next()).await.unwrap().unwrap();
        assert_eq!(happening.response.events.len(), 1);
    }
}
