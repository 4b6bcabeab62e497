//! A member with a small memory limit survives clients that send much at once, don't read, or leak streams.

use etcd_client::{Compare, CompareOp, Txn, TxnOp};
use futures::future::join_all;
use futures::{StreamExt, stream};
use http_body_util::{BodyExt, Full};
use hyper::Request;
use hyper::body::Bytes;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::gateway::Gateway;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::environment::cgroup::Cgroup;
use quorate_proto::etcdserverpb::PutRequest;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::memory_budget::wait_for_metric;

const LIMIT_BYTES: u64 = 128 << 20;

async fn start() -> (Cgroup, Cluster) {
    let cgroup = Cgroup::new().unwrap();
    let mut cluster = Cluster::builder(Flavour::Quorate, 1).prepare().unwrap();
    cgroup.limit_memory(cluster.member(0), LIMIT_BYTES).unwrap();
    cluster.launch_all().await.unwrap();
    (cgroup, cluster)
}

/// The last request of a burst waits for all others.
async fn without_timeout(cluster: &Cluster) -> etcd_client::Client {
    etcd_client::Client::connect(cluster.endpoints(), None).await.unwrap()
}

#[tokio::test]
#[ignore = "needs root"]
async fn large_puts_wait_and_small_put_on_their_connection_overtakes_them() {
    let (_cgroup, cluster) = start().await;
    let member = &cluster.members()[0];
    let kv = KvClient::connect(member.client_url()).await.unwrap();
    let put = async |bytes| {
        kv.clone()
            .put(PutRequest { key: "k".into(), value: vec![1; bytes].into(), ..Default::default() })
            .await
            .unwrap()
            .into_inner()
            .header
            .unwrap()
            .revision
    };
    let json = format!(r#"{{"key":"aw==","value":"{}"}}"#, "AAAA".repeat(200_000));
    let json_put = async |_| {
        let response = Gateway::new(&member.endpoint()).send("POST", "/v3/kv/put", json.clone()).await.unwrap();
        assert!(response.body.contains("revision"), "{}", response.body);
    };
    let small = async {
        wait_for_metric(member, r#"quorate_memory_waiting{part="large_requests"}"#, |waiting| waiting > 50).await;
        put(1).await
    };
    let (large, _, small) =
        tokio::join!(join_all((0..200).map(|_| put(1 << 20))), join_all((0..20).map(json_put)), small);
    assert!(large.into_iter().any(|revision| revision > small));
}

#[tokio::test]
#[ignore = "needs root"]
async fn unread_small_responses_wait_for_their_client() {
    let (_cgroup, cluster) = start().await;
    let (member, mut other) = (&cluster.members()[0], cluster.client().await.unwrap());
    other.put("k", vec![1; 200_000], None).await.unwrap();
    let client =
        Client::builder(TokioExecutor::new()).http2_only(true).http2_initial_stream_window_size(64 << 10).build_http();
    let may_read = tokio::sync::watch::Sender::new(false);
    let get = async |_| {
        let request = Request::post(format!("{}/etcdserverpb.KV/Range", member.client_url()))
            .header("content-type", "application/grpc");
        let response =
            client.request(request.body(Full::new(Bytes::from("\0\0\0\0\x03\n\x01k"))).unwrap()).await.unwrap();
        may_read.subscribe().wait_for(|may_read| *may_read).await.unwrap();
        assert_eq!(response.collect().await.unwrap().trailers().unwrap()["grpc-status"], "0");
    };
    let meanwhile = async {
        wait_for_metric(member, r#"quorate_memory_used_bytes{part="requests"}"#, |bytes| bytes > 5_000_000).await;
        other.get("k", None).await.unwrap();
        may_read.send_replace(true);
    };
    tokio::join!(join_all((0..700).map(get)), meanwhile);
}

#[tokio::test]
#[ignore = "needs root"]
async fn client_that_leaks_streams_loses_its_connection() {
    let (_cgroup, cluster) = start().await;
    let (leaking, mut other) = (cluster.client().await.unwrap(), cluster.client().await.unwrap());
    let mut events = other.watch("k", None).await.unwrap();
    events.message().await.unwrap();
    let opened =
        stream::iter(0..50_000).map(|_| async { leaking.clone().watch("idle", None).await }).buffer_unordered(100);
    let leaked: Vec<_> = opened.take_while(|watch| std::future::ready(watch.is_ok())).collect().await;
    assert!(leaked.len() > 2000, "{}", leaked.len());
    wait_for_metric(&cluster.members()[0], "quorate_memory_closed_connections_total", |closed| closed > 0).await;
    other.put("k", "v", None).await.unwrap();
    assert_eq!(events.message().await.unwrap().unwrap().events().len(), 1);
}

#[tokio::test]
#[ignore = "needs root"]
async fn conflicting_transactions_all_get_large_value() {
    let (_cgroup, cluster) = start().await;
    let mut client = without_timeout(&cluster).await;
    let txn = Txn::new()
        .when([Compare::version("k", CompareOp::Equal, 0)])
        .and_then([TxnOp::delete("k", None)])
        .or_else([TxnOp::get("k", None)]);
    for (requests, bytes) in [(300, 1_000_000), (1000, 200_000)] {
        client.put("k", vec![1; bytes], None).await.unwrap();
        join_all((0..requests).map(async |_| assert!(!client.clone().txn(txn.clone()).await.unwrap().succeeded())))
            .await;
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn bulk_load_that_fits_is_not_refused() {
    let (_cgroup, cluster) = start().await;
    let client = without_timeout(&cluster).await;
    join_all((0..750).map(async |key: u32| client.clone().put(key.to_string(), vec![1; 30_000], None).await.unwrap()))
        .await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn idle_http1_connections_keep_no_buffer_of_their_large_requests() {
    let (_cgroup, cluster) = start().await;
    let request = format!(
        "POST /v3/maintenance/status HTTP/1.1\r\nHost: m\r\nContent-Length: 2000002\r\n\r\n{}{{}}",
        " ".repeat(2_000_000)
    );
    let mut idle = Vec::new();
    for _ in 0..200 {
        let (mut connection, mut status) =
            (TcpStream::connect(cluster.members()[0].endpoint()).await.unwrap(), [0; 12]);
        connection.write_all(request.as_bytes()).await.unwrap();
        connection.read_exact(&mut status).await.unwrap();
        assert_eq!(&status, b"HTTP/1.1 200");
        idle.push(connection);
    }
    wait_for_metric(&cluster.members()[0], "quorate_memory_closed_connections_total", |closed| closed == 0).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn member_survives_bulk_loads_that_do_not_fit() {
    let (_cgroup, cluster) = start().await;
    let load = async |_| {
        let client = cluster.client().await.unwrap();
        join_all((0..300).map(async |_| client.clone().put("k", vec![1; 60_000], None).await.is_ok())).await
    };
    assert!(join_all((0..12).map(load)).await.concat().contains(&true));
    cluster.client().await.unwrap().put("k", "v", None).await.unwrap();
}
