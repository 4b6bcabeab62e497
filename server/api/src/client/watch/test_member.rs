//! Watch service test fixture with a real gRPC connection and an in-memory store.

use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use quorate_activity::top::Top;
use quorate_activity::{Access, KeyRange};
use quorate_proto::etcdserverpb as client;
use quorate_proto::etcdserverpb::watch_client::WatchClient;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::served::etcdserverpb as pb;
use quorate_proto::served::etcdserverpb::watch_server::WatchServer;
use quorate_store::watch::{self as store, Hub, MemoryHistory};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::transport::{Channel, Endpoint, Server};
use tonic::{Request, Status, Streaming};

use super::{Authorizer, Options, Service, StreamContext};

/// Access rule that refuses to watch keys that begin with `secret`.
struct NoSecrets;

#[tonic::async_trait]
impl Authorizer for NoSecrets {
    async fn check(&self, _: &StreamContext, key: &[u8], _: &[u8]) -> Result<super::Admitted, Status> {
        if key.starts_with(b"secret") {
            Err(Status::permission_denied("etcdserver: permission denied"))
        } else {
            let range = KeyRange { access: Access::Read, key: key.to_vec().into(), range_end: Default::default() };
            Ok(super::Admitted {
                top: Top::default().watcher(&Arc::default(), &range),
                permit: None,
                is_root: key == b"root",
            })
        }
    }

    fn version(&self) -> u64 {
        0
    }

    fn recheck(&self, _: &StreamContext, _: &store::Range) -> Result<(), Status> {
        Ok(())
    }
}

pub(super) struct TestMember {
    pub(super) store: Arc<MemoryHistory>,
    pub(super) hub: Hub,
    pub(super) has_leader: watch::Sender<bool>,
    pub(super) shutdown: CancellationToken,
    channel: Channel,
}

impl TestMember {
    pub(super) async fn start(hub_options: store::Options, options: Options) -> Self {
        let store = Arc::new(MemoryHistory::default());
        let hub = Hub::new(hub_options, 1);
        let (has_leader, leader) = watch::channel(true);
        let shutdown = CancellationToken::new();
        let header = |revision| pb::ResponseHeader { cluster_id: 11, member_id: 22, revision, raft_term: 2 };
        let service = Service::new(
            hub.clone(),
            Arc::clone(&store) as _,
            Arc::new(header),
            Arc::new(NoSecrets),
            leader,
            shutdown.clone(),
            options,
        );
        let (client_io, server_io) = tokio::io::duplex(1 << 16);
        let connections = tokio_stream::iter([Ok::<_, std::io::Error>(server_io)]);
        tokio::spawn(Server::builder().add_service(WatchServer::new(service)).serve_with_incoming(connections));
        let mut client_io = Some(client_io);
        let connect = tower::service_fn(move |_| {
            let client_io = client_io.take();
            async move { client_io.map(TokioIo::new).ok_or_else(|| std::io::Error::other("one connection only")) }
        });
        let channel = Endpoint::from_static("http://member").connect_with_connector(connect).await.unwrap();
        Self { store, hub, has_leader, shutdown, channel }
    }

    pub(super) async fn with_defaults() -> Self {
        Self::start(store::Options::default(), Options::default()).await
    }

    pub(super) fn write(&self, changes: &[(&str, Option<&str>)]) {
        let changes: Vec<_> = changes.iter().map(|(key, value)| (key.as_bytes(), value.map(str::as_bytes))).collect();
        self.hub.publish(self.store.write(&changes).into_iter().collect());
    }

    pub(super) fn put(&self, key: &str, value: &str) {
        self.write(&[(key, Some(value))]);
    }

    pub(super) async fn open(&self, needs_leader: bool) -> Result<TestStream, Status> {
        let (requests, receiver) = mpsc::channel(16);
        let mut request = Request::new(ReceiverStream::new(receiver));
        if needs_leader {
            request.metadata_mut().insert("hasleader", "true".parse().unwrap());
        }
        let responses = WatchClient::new(self.channel.clone()).watch(request).await?.into_inner();
        Ok(TestStream { requests: Some(requests), responses })
    }

    pub(super) async fn watch(&self) -> TestStream {
        self.open(false).await.unwrap()
    }

    pub(super) async fn wait_until(&self, what: &str, condition: impl Fn(&store::Counters) -> bool) {
        for _ in 0..1000 {
            if condition(self.hub.counters()) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        panic!("waited too long until {what}");
    }
}

pub(super) struct TestStream {
    pub(super) requests: Option<mpsc::Sender<client::WatchRequest>>,
    pub(super) responses: Streaming<client::WatchResponse>,
}

impl TestStream {
    pub(super) async fn send(&self, request: RequestUnion) {
        let request = client::WatchRequest { request_union: Some(request) };
        self.requests.as_ref().unwrap().send(request).await.unwrap();
    }

    pub(super) async fn create(&mut self, create: client::WatchCreateRequest) -> client::WatchResponse {
        self.send(RequestUnion::CreateRequest(create)).await;
        let response = self.next().await;
        assert!(response.created && response.events.is_empty());
        response
    }

    pub(super) async fn cancel(&self, watch_id: i64) {
        self.send(RequestUnion::CancelRequest(client::WatchCancelRequest { watch_id })).await;
    }

    pub(super) async fn request_progress(&self) {
        self.send(RequestUnion::ProgressRequest(client::WatchProgressRequest {})).await;
    }

    pub(super) async fn message(&mut self) -> Result<Option<client::WatchResponse>, Status> {
        let message = tokio::time::timeout(Duration::from_secs(20), self.responses.message()).await;
        message.expect("a message in time")
    }

    pub(super) async fn next(&mut self) -> client::WatchResponse {
        self.message().await.unwrap().unwrap()
    }

    pub(super) async fn revisions(&mut self, until: i64) -> Vec<i64> {
        let mut revisions = Vec::new();
        while revisions.last() != Some(&until) {
            revisions.extend(mod_revisions(&self.next().await));
        }
        revisions
    }
}

pub(super) fn revision(response: &client::WatchResponse) -> i64 {
    response.header.as_ref().unwrap().revision
}

pub(super) fn mod_revisions(response: &client::WatchResponse) -> Vec<i64> {
    response.events.iter().map(|event| event.kv.as_ref().unwrap().mod_revision).collect()
}

pub(super) fn single_key(key: &'static str) -> client::WatchCreateRequest {
    client::WatchCreateRequest { key: key.into(), ..Default::default() }
}

pub(super) fn all_keys() -> client::WatchCreateRequest {
    client::WatchCreateRequest { key: b"\0"[..].into(), range_end: b"\0"[..].into(), ..Default::default() }
}
