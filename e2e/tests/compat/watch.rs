//! Differential test of watch responses: their events, the revisions in their headers, and their sizes.

use std::process::Command;
use std::time::Duration;

use etcd_client::{Client, DeleteOptions};
use futures::StreamExt;
use prost::Message;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::port::Port;
use quorate_e2e::process::Process;
use quorate_proto::etcdserverpb::watch_client::WatchClient;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{WatchCancelRequest, WatchCreateRequest, WatchRequest, WatchResponse};
use quorate_proto::mvccpb::Event;
use tonic::Streaming;

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// The default receive limit of most gRPC libraries.
const CLIENT_LIMIT_BYTES: usize = 4 << 20;

/// One member, with Quorate's gRPC proxy.
struct Server {
    _proxy: (Process, Port),
    _cluster: Cluster,
    client: Client,
    /// The member's and the proxy's.
    endpoints: [String; 2],
}

impl Server {
    async fn start(flavour: Flavour) -> Self {
        let (cluster, port) = (Cluster::single(flavour).await.unwrap(), Port::reserve().unwrap());
        let endpoints = [cluster.endpoints().remove(0), port.address().to_string()];
        let mut command = Command::new(Flavour::Quorate.etcd().unwrap());
        command.args(["grpc-proxy", "start", "--endpoints", &endpoints[0], "--listen-addr", &endpoints[1]]);
        let mut proxy = Process::start("grpc-proxy", command, &cluster.dir().join("proxy.log")).unwrap();
        proxy.wait_for_log("started gRPC proxy").await.unwrap();
        Self { client: cluster.client().await.unwrap(), endpoints, _proxy: (proxy, port), _cluster: cluster }
    }

    async fn fill(&mut self, prefix: &str, keys: usize, value_bytes: usize) {
        for number in 0..keys {
            self.client.put(format!("{prefix}{number}"), vec![0; value_bytes], None).await.unwrap();
        }
    }

    async fn delete(&mut self, prefix: &str) {
        self.client.delete(prefix, Some(DeleteOptions::new().with_prefix())).await.unwrap();
    }
}

/// A stream with one watcher, and its responses so far.
struct Watch {
    stream: Streaming<WatchResponse>,
    responses: Vec<WatchResponse>,
}

impl Watch {
    async fn open(endpoint: &str, requests: Vec<RequestUnion>) -> Self {
        let requests = requests.into_iter().map(|request| WatchRequest { request_union: Some(request) });
        let requests = futures::stream::iter(requests).chain(futures::stream::pending());
        let client = WatchClient::connect(format!("http://{endpoint}")).await.unwrap();
        let stream = client.max_decoding_message_size(usize::MAX).watch(requests).await.unwrap().into_inner();
        Self { stream, responses: Vec::new() }.read_until(|_| true).await
    }

    async fn read_until(mut self, is_last: impl Fn(&WatchResponse) -> bool) -> Self {
        while !self.responses.last().is_some_and(&is_last) {
            let response = tokio::time::timeout(WAIT_TIMEOUT, self.stream.message()).await.unwrap();
            self.responses.push(response.unwrap().unwrap());
        }
        self
    }

    async fn read_through(self, last: i64) -> Self {
        self.read_until(|response| !response.fragment && response.events.last().map(revision) == Some(last)).await
    }

    fn events(&self) -> Vec<&Event> {
        self.responses.iter().flat_map(|response| &response.events).collect()
    }

    /// Returns the kinds of responses after whose header a client would resume past one of `all` events.
    fn headers_ahead(&self, all: &[&Event]) -> Vec<&'static str> {
        let (mut received, mut kinds) = (0, Vec::new());
        for response in &self.responses {
            received += response.events.len();
            if all.get(received).is_some_and(|next| revision(next) <= response.header.unwrap().revision) {
                kinds.push(match response {
                    WatchResponse { created: true, .. } => "created",
                    WatchResponse { canceled: true, .. } => "canceled",
                    WatchResponse { fragment: true, .. } => "fragment",
                    _ => "events",
                });
            }
        }
        kinds.dedup();
        kinds
    }

    fn largest_bytes(&self) -> usize {
        self.responses.iter().map(Message::encoded_len).max().unwrap()
    }

    #[track_caller]
    fn assert_resumable_with_events_of(&self, etcd: &Self) {
        assert!(self.events() == etcd.events(), "the events differ");
        assert_eq!(self.headers_ahead(&etcd.events()), [""; 0]);
    }
}

fn revision(event: &Event) -> i64 {
    event.kv.as_ref().unwrap().mod_revision
}

fn create(start_revision: i64, fragment: bool) -> RequestUnion {
    let (key, range_end) = ("a".into(), "z".into());
    let create = WatchCreateRequest { key, range_end, start_revision, fragment, prev_kv: true, ..Default::default() };
    RequestUnion::CreateRequest(create)
}

async fn start_both() -> [Server; 2] {
    tokio::join!(Server::start(Flavour::Upstream), Server::start(Flavour::Quorate)).into()
}

#[tokio::test]
async fn client_that_resumes_after_any_watch_header_misses_nothing() {
    let [mut theirs, mut ours] = start_both().await;
    for server in [&mut theirs, &mut ours] {
        server.fill("k", 60, 40_000).await;
        server.delete("k").await;
    }
    for (fragment, ahead_in_etcd) in [(false, &["created"][..]), (true, &["created", "fragment"])] {
        let read = async |endpoint: &str| Watch::open(endpoint, vec![create(2, fragment)]).await.read_through(62).await;
        let etcd = read(&theirs.endpoints[0]).await;
        assert_eq!(etcd.headers_ahead(&etcd.events()), ahead_in_etcd);
        for endpoint in ours.endpoints.iter().chain(&theirs.endpoints[1..]) {
            let watch = read(endpoint).await;
            watch.assert_resumable_with_events_of(&etcd);
            assert_eq!(watch.responses.iter().any(|response| response.fragment), fragment);
            assert_eq!(watch.responses.last().unwrap().header.unwrap().revision, 62);

            let cancel = RequestUnion::CancelRequest(WatchCancelRequest { watch_id: 0 });
            let watch = Watch::open(endpoint, vec![create(2, fragment), cancel]).await;
            assert_eq!(watch.read_until(|response| response.canceled).await.headers_ahead(&etcd.events()), [""; 0]);
        }
    }
}

#[tokio::test]
async fn watch_responses_with_previous_values_fit_default_client_limit() {
    let [mut theirs, mut ours] = start_both().await;
    let mut live = Vec::new();
    for server in [&mut theirs, &mut ours] {
        server.fill("a", 10, 800_000).await;
        server.fill("b", 4, CLIENT_LIMIT_BYTES / 4 - 1000).await;
        for endpoint in &server.endpoints {
            live.push(Watch::open(endpoint, vec![create(0, false)]).await);
        }
        for number in 0..10 {
            server.delete(&format!("a{number}")).await;
        }
        // The deletion fits into a response, but not together with this put.
        server.fill("c", 1, 10_000).await;
        server.delete("b").await;
    }
    let etcd = live.remove(0).read_through(27).await;
    assert!(etcd.largest_bytes() <= CLIENT_LIMIT_BYTES);
    let lagging = ours.endpoints.iter().map(|endpoint| Watch::open(endpoint, vec![create(16, false)]));
    for watch in futures::future::join_all(lagging).await.into_iter().chain(live) {
        let watch = watch.read_through(27).await;
        assert!(watch.largest_bytes() <= CLIENT_LIMIT_BYTES, "{} bytes", watch.largest_bytes());
        watch.assert_resumable_with_events_of(&etcd);
    }
}
