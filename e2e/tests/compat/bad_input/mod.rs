//! Differential tests with invalid gRPC requests. Quorate must return etcd's status code and message, and a rejected
//! request must not change any data. The server must not panic or leak memory.

mod accounts;
mod certificates;
mod keys;
mod members;
mod messages;
mod metadata;
mod queues;
mod signed;
mod streams;
mod wire;

use std::fmt::Write as _;

use prost::Message;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::cost::Cost;
use quorate_proto::etcdserverpb as pb;
use tonic::Status;

use self::wire::{Header, Wire, framed};

/// Above `--max-request-bytes`, but below gRPC's message size limit.
const TOO_LARGE_BYTES: usize = 1_600_000;
/// A value that no protobuf enum defines.
const UNKNOWN: i32 = 99;
/// Prefixes of errors that come from grpc-go, not from etcd itself. For these, only the status code must match.
const LIBRARYS_WORDS: [&str; 10] = [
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
const MOST_RESIDENT_BYTES: u64 = 256 << 20;

/// Sends RPCs to a server and records its responses.
struct Report {
    flavour: Flavour,
    endpoint: String,
    wire: Wire,
    /// Root's token while authentication is enabled, otherwise empty.
    token: String,
    lines: Vec<(String, String)>,
}

impl Report {
    async fn ask(&mut self, method: &str, name: &str, request: impl Message) {
        self.send(method, name, &[], framed(&request)).await;
    }

    /// Sends a raw request body and records the result. Uses root's token if `headers` is empty.
    async fn send(&mut self, method: &str, name: &str, headers: &[Header<'_>], body: Vec<u8>) {
        let before = self.state().await;
        let own = self.credentials();
        let headers = if headers.is_empty() { &own[..] } else { headers };
        let answer = line(self.wire.call(method, headers, body).await);
        self.add(method, name, answer, before).await;
    }

    fn credentials(&self) -> Vec<Header<'_>> {
        if self.token.is_empty() { Vec::new() } else { vec![("token", self.token.as_bytes())] }
    }

    /// Records a result. If it is an error, asserts that the server's state hasn't changed.
    async fn add(&mut self, method: &str, name: &str, answer: String, before: State) {
        let name = format!("{method}: {name}");
        if answer != "ok" {
            assert_eq!(self.state().await, before, "{name}: {answer}");
        }
        self.lines.push((name, answer));
    }

    /// Sends an RPC to Quorate only, because etcd wrongly accepts it or crashes. See docs/compatibility.md.
    async fn only_here(&mut self, method: &str, name: &str, request: impl Message, expected: &str) {
        if self.flavour == Flavour::Quorate {
            self.ask(method, name, request).await;
            assert_eq!(self.lines.pop().unwrap().1, expected, "{method}: {name}");
        }
    }

    async fn state(&self) -> State {
        let root = self.credentials();
        let ask = pb::HashKvRequest { revision: 0 };
        let keys: pb::HashKvResponse = self.wire.ask("etcdserverpb.Maintenance/HashKV", &root, &ask).await;
        let ask = pb::AuthStatusRequest {};
        let auth: pb::AuthStatusResponse = self.wire.ask("etcdserverpb.Auth/AuthStatus", &root, &ask).await;
        State {
            revision: keys.header.unwrap().revision,
            hash: keys.hash,
            auth_revision: auth.auth_revision,
            members: self.members().await,
        }
    }

    async fn members(&self) -> Vec<pb::Member> {
        let ask = pb::MemberListRequest { linearizable: true };
        let list: pb::MemberListResponse =
            self.wire.ask("etcdserverpb.Cluster/MemberList", &self.credentials(), &ask).await;
        list.members
    }
}

/// Server state that a rejected request must not change.
#[derive(Debug, PartialEq)]
struct State {
    revision: i64,
    hash: u32,
    auth_revision: u64,
    members: Vec<pb::Member>,
}

fn line<T>(answer: Result<T, Status>) -> String {
    match answer {
        Ok(_) => "ok".to_owned(),
        Err(status) => format!("{:?}: {}", status.code(), status.message()),
    }
}

/// Starts a server, runs the test cases against it, and returns the results.
async fn answers(flavour: Flavour, table: &impl AsyncFn(&mut Report)) -> Vec<(String, String)> {
    let mut server = Cluster::builder(flavour, 1).flag("--bcrypt-cost=4").start().await.unwrap();
    let endpoint = server.endpoints().remove(0);
    let wire = Wire::new(&endpoint);
    let mut report = Report { flavour, endpoint, wire, token: String::new(), lines: Vec::new() };
    table(&mut report).await;
    let process = server.member(0).running().unwrap();
    process.must_run().unwrap();
    assert!(!process.log().contains("panic"), "{}", process.log());
    let resident = Cost::of(process.pid()).unwrap().rss_bytes;
    assert!(resident < MOST_RESIDENT_BYTES || flavour == Flavour::Upstream, "{} MiB", resident >> 20);
    report.lines
}

fn is_same(expected: &str, got: &str) -> bool {
    let code = |answer: &str| answer.split(':').next().map(str::to_owned);
    let is_worded = LIBRARYS_WORDS.iter().any(|words| expected.starts_with(words));
    expected == got || is_worded && code(expected) == code(got)
}

/// Asserts that Quorate and etcd return the same result for each test case, and that at least `refused` results are
/// errors.
async fn agree(refused: usize, table: impl AsyncFn(&mut Report)) {
    let expected = answers(Flavour::Upstream, &table).await;
    let got = answers(Flavour::under_test(), &table).await;
    assert!(expected.iter().filter(|(_, answer)| answer != "ok").count() >= refused, "{expected:#?}");
    assert_eq!(expected.len(), got.len());
    let mut differences = String::new();
    for ((name, expected), (_, got)) in expected.iter().zip(&got) {
        if !is_same(expected, got) {
            let _ = writeln!(differences, "{name}\n  expected {expected}\n  got      {got}");
        }
    }
    assert!(differences.is_empty(), "{differences}");
}
