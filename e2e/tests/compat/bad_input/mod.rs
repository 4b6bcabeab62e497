//! Differential tests with invalid gRPC requests. Quorate must return etcd's status code and message, and a rejected
//! request must not change any data. The server must not panic or leak memory.

mod auth;
mod certificates;
mod jwt;
mod kv;
mod locks;
mod members;
mod messages;
mod metadata;
mod raw_client;
mod streams;

use std::fmt::Write as _;

use prost::Message;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::resource_usage::ResourceUsage;
use quorate_proto::etcdserverpb as pb;
use tonic::Status;

use self::raw_client::{Header, RawClient, framed};

/// Above `--max-request-bytes`, but below gRPC's message size limit.
const TOO_LARGE_BYTES: usize = 1_600_000;
/// A value that no protobuf enum defines.
const UNKNOWN_ENUM_VALUE: i32 = 99;
/// Prefixes of errors that come from grpc-go, not from etcd itself. For these, only the status code must match.
const GRPC_GO_ERRORS: [&str; 10] = [
    "Unimplemented: unknown method",
    "Unknown: EOF",
    "Internal: grpc: error unmarshalling request",
    "Internal: grpc: failed to unmarshal",
    "Internal: grpc: compressed flag set",
    "Internal: grpc: failed to decompress the message",
    "Internal: grpc: failed to read decompressed data",
    "Internal: grpc: received unexpected payload format",
    "Internal: malformed grpc-timeout",
    "Unimplemented: grpc: Decompressor is not installed",
];
/// Limit on Quorate's RSS after all cases of a test: twice the RSS of a server that only got valid requests.
const MAX_RSS_BYTES: u64 = 256 << 20;

/// Sends RPCs to a server and records its responses.
struct Recorder {
    flavour: Flavour,
    endpoint: String,
    wire: RawClient,
    /// Root's token while authentication is enabled, otherwise empty.
    token: String,
    lines: Vec<(String, String)>,
}

impl Recorder {
    async fn call(&mut self, method: &str, name: &str, request: impl Message) {
        self.send(method, name, &[], framed(&request)).await;
    }

    /// Sends a raw request body and records the result. Uses root's token if `headers` is empty.
    async fn send(&mut self, method: &str, name: &str, headers: &[Header<'_>], body: Vec<u8>) {
        let before = self.state().await;
        let own = self.credentials();
        let headers = if headers.is_empty() { &own[..] } else { headers };
        let response = format_result(self.wire.call(method, headers, body).await);
        self.record(method, name, response, before).await;
    }

    fn credentials(&self) -> Vec<Header<'_>> {
        if self.token.is_empty() { Vec::new() } else { vec![("token", self.token.as_bytes())] }
    }

    /// Records a result. If it is an error, asserts that the server's state hasn't changed.
    async fn record(&mut self, method: &str, name: &str, response: String, before: ServerState) {
        let name = format!("{method}: {name}");
        if response != "ok" {
            assert_eq!(self.state().await, before, "{name}: {response}");
        }
        self.lines.push((name, response));
    }

    /// Sends an RPC to Quorate only, because etcd wrongly accepts it or crashes. See docs/reference/compatibility.md.
    async fn call_quorate_only(&mut self, method: &str, name: &str, request: impl Message, expected: &str) {
        if self.flavour == Flavour::Quorate {
            self.call(method, name, request).await;
            assert_eq!(self.lines.pop().unwrap().1, expected, "{method}: {name}");
        }
    }

    async fn state(&self) -> ServerState {
        let root = self.credentials();
        let request = pb::HashKvRequest { revision: 0 };
        let keys: pb::HashKvResponse = self.wire.unary("etcdserverpb.Maintenance/HashKV", &root, &request).await;
        let request = pb::AuthStatusRequest {};
        let auth: pb::AuthStatusResponse = self.wire.unary("etcdserverpb.Auth/AuthStatus", &root, &request).await;
        ServerState {
            revision: keys.header.unwrap().revision,
            hash: keys.hash,
            auth_revision: auth.auth_revision,
            members: self.members().await,
        }
    }

    async fn members(&self) -> Vec<pb::Member> {
        let request = pb::MemberListRequest { linearizable: true };
        let list: pb::MemberListResponse =
            self.wire.unary("etcdserverpb.Cluster/MemberList", &self.credentials(), &request).await;
        list.members
    }
}

/// Server state that a rejected request must not change.
#[derive(Debug, PartialEq)]
struct ServerState {
    revision: i64,
    hash: u32,
    auth_revision: u64,
    members: Vec<pb::Member>,
}

fn format_result<T>(response: Result<T, Status>) -> String {
    match response {
        Ok(_) => "ok".to_owned(),
        Err(status) => format!("{:?}: {}", status.code(), status.message()),
    }
}

/// Starts a server, runs the test cases against it, and returns the results.
async fn run_cases(flavour: Flavour, send_cases: &impl AsyncFn(&mut Recorder)) -> Vec<(String, String)> {
    let mut server = Cluster::builder(flavour, 1).flag("--bcrypt-cost=4").start().await.unwrap();
    let endpoint = server.endpoints().remove(0);
    let wire = RawClient::new(&endpoint);
    let mut recorder = Recorder { flavour, endpoint, wire, token: String::new(), lines: Vec::new() };
    send_cases(&mut recorder).await;
    let process = server.member(0).running().unwrap();
    process.check_running().unwrap();
    assert!(!process.log().contains("panic"), "{}", process.log());
    let resident = ResourceUsage::from_pid(process.pid()).unwrap().rss_bytes;
    assert!(resident < MAX_RSS_BYTES || flavour == Flavour::Upstream, "{} MiB", resident >> 20);
    recorder.lines
}

fn is_same(expected: &str, got: &str) -> bool {
    let code = |response: &str| response.split(':').next().map(str::to_owned);
    let is_from_grpc_go = GRPC_GO_ERRORS.iter().any(|prefix| expected.starts_with(prefix));
    expected == got || is_from_grpc_go && code(expected) == code(got)
}

/// Asserts that Quorate and etcd return the same result for each test case, and that at least `min_errors` results are
/// errors.
async fn assert_matches_etcd(min_errors: usize, send_cases: impl AsyncFn(&mut Recorder)) {
    let expected = run_cases(Flavour::Upstream, &send_cases).await;
    let got = run_cases(Flavour::under_test(), &send_cases).await;
    assert!(expected.iter().filter(|(_, response)| response != "ok").count() >= min_errors, "{expected:#?}");
    assert_eq!(expected.len(), got.len());
    let mut differences = String::new();
    for ((name, expected), (_, got)) in expected.iter().zip(&got) {
        if !is_same(expected, got) {
            let _ = writeln!(differences, "{name}\n  expected {expected}\n  got      {got}");
        }
    }
    assert!(differences.is_empty(), "{differences}");
}
