//! Large responses stay within the memory budget, however many clients read them.

use etcd_client::{CompactionOptions, DeleteOptions, GetOptions, PutOptions, Txn, TxnOp};
use futures::future::join_all;
use futures::{SinkExt, StreamExt};
use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::gateway::Gateway;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::member::Member;
use quorate_e2e::resource_usage::ResourceUsage;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::response_op::Response;
use quorate_proto::etcdserverpb::{RangeRequest, RequestOp, TxnRequest};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::transport::Channel;

use super::memory_budget::{BUDGET_BYTES, wait_for_metric};

const KEYS: usize = 2000;
const VALUE_BYTES: usize = 10_000;
const ALL_AS_JSON: &str = r#"{"key":"aw==","range_end":"bA=="}"#;

/// Half of the keys have a lease, and their order differs from that of their revisions.
async fn start() -> Cluster {
    let cluster = Cluster::builder(Flavour::Quorate, 1).flag(format!("--memory-budget-bytes={BUDGET_BYTES}"));
    let cluster = cluster.start().await.unwrap();
    let mut client = cluster.client().await.unwrap();
    let leases = [0, client.lease_grant(3600, None).await.unwrap().id()];
    for first in 0..40 {
        let options = PutOptions::new().with_lease(leases[first % 2]);
        let put = |at| TxnOp::put(format!("k{at:04}"), vec![at as u8; VALUE_BYTES], Some(options.clone()));
        client.txn(Txn::new().and_then((first..KEYS).step_by(40).map(put).collect::<Vec<_>>())).await.unwrap();
    }
    cluster
}

fn all() -> RangeRequest {
    RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() }
}

async fn connect(member: &Member) -> KvClient<Channel> {
    KvClient::connect(member.client_url()).await.unwrap().max_decoding_message_size(usize::MAX)
}

/// The response has no chunked encoding.
async fn post(member: &Member, method: &str, headers: &str, body: &str) -> TcpStream {
    let mut stream = TcpStream::connect(member.endpoint()).await.unwrap();
    let request = format!("POST /v3/kv/{method} HTTP/1.0\r\n{headers}Content-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).await.unwrap();
    stream
}

async fn request_json(member: &Member) -> TcpStream {
    post(member, "range", "", ALL_AS_JSON).await
}

async fn assert_has_all_values(mut response: TcpStream) {
    let bytes = tokio::io::copy(&mut response, &mut tokio::io::sink()).await.unwrap();
    assert!(bytes as usize > KEYS * VALUE_BYTES * 4 / 3, "{bytes}");
}

#[tokio::test]
async fn concurrent_lists_complete_within_budget() {
    let mut cluster = start().await;
    let pid = cluster.member(0).running().unwrap().pid();
    let before = ResourceUsage::from_pid(pid).unwrap().peak_rss_bytes;
    let list = async |rpc: &str| {
        let mut kv = connect(&cluster.members()[0]).await;
        let mut pairs = Vec::new();
        if rpc == "Range" {
            pairs = kv.range(all()).await.unwrap().into_inner().kvs;
        } else if rpc == "RangeStream" {
            let mut chunks = kv.range_stream(all()).await.unwrap().into_inner();
            while let Some(chunk) = chunks.message().await.unwrap() {
                pairs.extend(chunk.range_response.unwrap().kvs);
            }
        } else {
            let ranges = [
                RangeRequest { limit: 10, ..all() },
                RangeRequest { count_only: true, ..all() },
                RangeRequest { key: "k0010".into(), ..all() },
            ];
            let success = ranges.map(|range| RequestOp { request: Some(Request::RequestRange(range)) }).into();
            let responses = kv.txn(TxnRequest { success, ..Default::default() }).await.unwrap().into_inner().responses;
            for (operation, count) in responses.into_iter().zip([10, 0, KEYS - 10]) {
                let Some(Response::ResponseRange(range)) = operation.response else { panic!("not a range") };
                assert_eq!(range.kvs.len(), count);
                pairs.extend(range.kvs);
            }
        }
        assert_eq!(pairs.len(), KEYS);
        for (at, pair) in pairs.iter().enumerate() {
            assert!(pair.key == format!("k{at:04}") && pair.value[..] == [at as u8; VALUE_BYTES], "{at}");
        }
    };
    join_all((0..30).map(|at| list(["Range", "Txn"][at % 2]))).await;
    let growth = || ResourceUsage::from_pid(pid).unwrap().peak_rss_bytes - before;
    assert!(growth() < BUDGET_BYTES / 2, "{} MiB", growth() >> 20);
    // These also fill the block cache and the first pool, which have an eighth each. So their chunks shrink.
    join_all((0..10).map(|_| list("RangeStream"))).await;
    assert!(growth() < BUDGET_BYTES * 3 / 4, "{} MiB", growth() >> 20);
}

#[tokio::test]
async fn paused_list_survives_deletion_compaction_and_defragmentation() {
    let cluster = start().await;
    let (member, mut client) = (&cluster.members()[0], cluster.client().await.unwrap());
    let expected =
        Gateway::new(&member.endpoint()).send("POST", "/v3/kv/range", ALL_AS_JSON.into()).await.unwrap().body;
    assert_eq!(serde_json::from_str::<Value>(&expected).unwrap()["kvs"].as_array().unwrap().len(), KEYS);
    let (mut socket, _) =
        tokio_tungstenite::connect_async(format!("ws://{}/v3/kv/range", member.endpoint())).await.unwrap();
    socket.send(ALL_AS_JSON.into()).await.unwrap();
    assert!(socket.next().await.unwrap().unwrap().to_text().unwrap() == expected);

    let mut paused = request_json(member).await;
    paused.read_u8().await.unwrap();
    let deleted = client.delete("k", Some(DeleteOptions::new().with_prefix())).await.unwrap();
    client.compact(deleted.header().unwrap().revision(), Some(CompactionOptions::new().with_physical())).await.unwrap();
    client.defragment().await.unwrap();
    let mut response = String::new();
    paused.read_to_string(&mut response).await.unwrap();
    assert!(response.ends_with(&expected));
}

#[tokio::test]
async fn stalled_lists_delay_no_page_and_hold_nothing_after_disconnect() {
    let cluster = start().await;
    let member = &cluster.members()[0];
    let stalled = join_all((0..50).map(|_| request_json(member))).await;
    wait_for_metric(member, "quorate_memory_streamed_reads_total", |reads| reads == 50).await;
    wait_for_metric(member, r#"quorate_memory_waiting_by_client{client="127.0.0.1"}"#, |reads| reads > 0).await;
    let untaken = Txn::new().or_else([TxnOp::get("k", Some(GetOptions::new().with_prefix()))]);
    cluster.client().await.unwrap().txn(untaken).await.unwrap();
    let page = connect(member).await.range(RangeRequest { limit: 200, ..all() }).await.unwrap();
    assert_eq!(page.into_inner().kvs.len(), 200);

    drop(stalled);
    wait_for_metric(member, r#"quorate_memory_waiting{part="streamed_responses"}"#, |reads| reads == 0).await;
    wait_for_metric(member, "quorate_memory_streamed_reads_total", |reads| reads == 50).await;
    for part in ["streamed_responses", "buffered_responses", "responses"] {
        wait_for_metric(member, &format!("quorate_memory_used_bytes{{part=\"{part}\"}}"), |bytes| bytes == 0).await;
    }
    wait_for_metric(member, "etcd_mvcc_db_open_read_transactions", |open| open == 0).await;
}

#[tokio::test]
async fn unread_responses_of_nested_transactions_take_turns() {
    let cluster = start().await;
    let member = &cluster.members()[0];
    let nested = format!(r#"{{"success":[{{"request_txn":{{"success":[{{"request_range":{ALL_AS_JSON}}}]}}}}]}}"#);
    let unread = join_all((0..5).map(|_| post(member, "txn", "", &nested))).await;
    wait_for_metric(member, r#"quorate_memory_waiting{part="streamed_responses"}"#, |waiting| waiting == 4).await;
    join_all(unread.into_iter().map(assert_has_all_values)).await;
}

#[tokio::test]
async fn lists_survive_unrelated_change_of_roles() {
    let cluster = start().await;
    let (member, mut client) = (&cluster.members()[0], cluster.client().await.unwrap());
    client.user_add("root", "p", None).await.unwrap();
    client.user_grant_role("root", "root").await.unwrap();
    client.auth_enable().await.unwrap();
    let login = Gateway::new(&member.endpoint())
        .send("POST", "/v3/auth/authenticate", r#"{"name":"root","password":"p"}"#.into())
        .await
        .unwrap();
    let token = serde_json::from_str::<Value>(&login.body).unwrap()["token"].as_str().unwrap().to_owned();
    let (header, mut request) = (format!("Authorization: {token}\r\n"), tonic::Request::new(all()));
    request.metadata_mut().insert("token", token.parse().unwrap());
    let chunks = connect(member).await.range_stream(request).await.unwrap().into_inner();
    let lists = join_all((0..14).map(|_| post(member, "range", &header, ALL_AS_JSON))).await;
    wait_for_metric(member, r#"quorate_memory_waiting_by_client{client="127.0.0.1"}"#, |waiting| waiting > 0).await;
    let options = member.connect_options().with_user("root", "p");
    etcd_client::Client::connect([member.endpoint()], Some(options))
        .await
        .unwrap()
        .role_add("unrelated")
        .await
        .unwrap();
    join_all(lists.into_iter().map(assert_has_all_values)).await;
    assert_eq!(chunks.map(|chunk| chunk.unwrap().range_response.unwrap().kvs).concat().await.len(), KEYS);
}
