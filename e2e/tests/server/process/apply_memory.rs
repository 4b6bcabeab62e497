//! Checks that applying and replaying entries needs little memory, whatever they read or change.

use std::time::Duration;

use etcd_client::{
    Client, Compare, CompareOp, DeleteOptions, GetOptions, PutOptions, Txn, TxnOp, WatchOptions, WatchResponse,
    WatchStream,
};
use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::gateway::Gateway;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::environment::cgroup::Cgroup;
use quorate_e2e::resource_usage::ResourceUsage;
use quorate_e2e::wait::{self, Check};
use quorate_proto::etcdserverpb::RangeRequest;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::range_request::SortTarget;

use crate::proxy::grpc_proxy::Proxy;

const VALUE_BYTES: usize = 1 << 20;
/// Each test reads or writes this many values, which alone would take [`MAX_PEAK_BYTES`].
const VALUES: usize = 220;
/// Covers the memtables, the block cache, the newest watch events and the newest WAL entries.
const MAX_PEAK_BYTES: u64 = 220 << 20;

/// Waits until a member has applied the put of `done`, and checks its peak memory.
async fn check_peak(cluster: &mut Cluster, at: usize) {
    let mut client = cluster.members()[at].client().await.unwrap();
    wait::until("the last write", Duration::from_secs(60), async || {
        let count = client.get("done", None).await.map(|response| response.count());
        Ok(if matches!(count, Ok(1)) { Check::Ready(()) } else { Check::Pending(format!("{count:?}")) })
    })
    .await
    .unwrap();
    let peak = ResourceUsage::from_pid(cluster.member(at).running().unwrap().pid()).unwrap().peak_rss_bytes;
    println!("member {at} peaks at {} MiB", peak >> 20);
    assert!(peak < MAX_PEAK_BYTES);
}

/// Sends a transaction to a follower. Only that member may need memory for the response, and not again in a replay.
async fn check_txn(cluster: &mut Cluster, compares: Vec<Compare>, mut ops: Vec<TxnOp>) {
    let receiver = (cluster.leader().await.unwrap() + 1) % 3;
    ops.push(TxnOp::put("done", "", None));
    let mut client = cluster.members()[receiver].client().await.unwrap();
    // The response is too large for the client.
    client.txn(Txn::new().when(compares).and_then(ops)).await.unwrap_err();
    for at in (0..3).filter(|at| *at != receiver) {
        check_peak(cluster, at).await;
    }
    cluster.kill_all().unwrap();
    cluster.launch_all().await.unwrap();
    for at in 0..3 {
        check_peak(cluster, at).await;
    }
}

async fn start() -> (Cluster, Client) {
    let cluster = Cluster::builder(Flavour::Quorate, 3).start().await.unwrap();
    let mut client = cluster.members()[0].client().await.unwrap();
    client.put("data/0", vec![1; VALUE_BYTES], None).await.unwrap();
    (cluster, client)
}

async fn start_with_all_values() -> Cluster {
    let (mut cluster, mut client) = start().await;
    for key in 1..VALUES {
        client.put(format!("data/{key}"), vec![1; VALUE_BYTES], None).await.unwrap();
    }
    // Resets the peaks.
    cluster.kill_all().unwrap();
    cluster.launch_all().await.unwrap();
    cluster
}

#[tokio::test]
async fn ranges_in_transaction_need_memory_only_at_receiving_member() {
    let (mut cluster, _) = start().await;
    let nested = Txn::new().and_then(vec![TxnOp::get("data/", Some(GetOptions::new().with_prefix())); VALUES / 10]);
    check_txn(&mut cluster, Vec::new(), vec![TxnOp::txn(nested); 10]).await;
}

#[tokio::test]
#[ignore = "needs time"]
async fn compared_and_deleted_values_need_memory_only_at_receiving_member() {
    let mut cluster = start_with_all_values().await;
    let compare = Compare::value("data/", CompareOp::NotEqual, "").with_prefix();
    let delete = TxnOp::delete("data/", Some(DeleteOptions::new().with_prefix().with_prev_key()));
    check_txn(&mut cluster, vec![compare], vec![delete]).await;
}

#[tokio::test]
#[ignore = "needs time"]
async fn follower_catches_up_on_small_entries_with_large_effects_in_little_memory() {
    let (mut cluster, mut client) = start().await;
    cluster.transfer_leadership(0).await.unwrap();
    cluster.member(2).kill().unwrap();
    for _ in 0..VALUES {
        client.put("data/0", "", Some(PutOptions::new().with_ignore_value().with_prev_key())).await.unwrap();
    }
    client.put("done", "", None).await.unwrap();
    cluster.launch(2).unwrap();
    cluster.member(2).ready().await.unwrap();
    check_peak(&mut cluster, 2).await;
}

#[tokio::test]
#[ignore = "needs time"]
async fn revision_larger_than_memory_is_applied_beside_watchers() {
    let mut cluster = start_with_all_values().await;
    let mut client = cluster.members()[0].client().await.unwrap();
    let mut watch = client.watch("done", None).await.unwrap();

    let keep = |key| TxnOp::put(format!("data/{key}"), "", Some(PutOptions::new().with_ignore_value()));
    let puts: Vec<_> = (0..VALUES / 2).map(keep).chain([TxnOp::put("done", "", None)]).collect();
    // On a slow machine, the request times out before it is applied.
    let _ = client.txn(Txn::new().and_then(puts)).await;
    check_peak(&mut cluster, 1).await;
    while watch.message().await.unwrap().unwrap().events().is_empty() {}
    check_peak(&mut cluster, 0).await;
}

/// Opens a stream with one `prev_kv` watcher.
async fn watch(client: &Client, prefix: &str, start_revision: i64) -> WatchStream {
    let options = WatchOptions::new().with_prefix().with_prev_key().with_start_revision(start_revision);
    let mut client = client.watch_client().max_decoding_message_size(usize::MAX);
    let mut stream = client.watch(prefix, Some(options)).await.unwrap();
    assert!(stream.message().await.unwrap().unwrap().created());
    stream
}

/// Reads one response of each stream. Returns its number of events, and its compact revision.
async fn read_all(streams: &mut [WatchStream]) -> Vec<(usize, i64)> {
    let summary = |response: WatchResponse| (response.events().len(), response.compact_revision());
    let reads = streams.iter_mut().map(async |stream| summary(stream.message().await.unwrap().unwrap()));
    tokio::time::timeout(Duration::from_secs(120), futures::future::join_all(reads)).await.unwrap()
}

#[tokio::test]
async fn streams_share_large_value() {
    let (mut cluster, mut client) = start().await;
    // On the same connection, the unread events would leave no window for the put's response.
    let watchers = cluster.members()[0].client().await.unwrap();
    let mut streams = futures::future::join_all((0..VALUES).map(|_| watch(&watchers, "data/", 0))).await;
    client.put("data/1", vec![1; VALUE_BYTES], None).await.unwrap();
    assert_eq!(read_all(&mut streams).await, [(1, 0); VALUES]);
    client.put("done", "", None).await.unwrap();
    check_peak(&mut cluster, 0).await;
}

/// Reads 600 values from a member that has memory for about half of them. Adds ten revisions.
async fn check_large_reads(cluster: &mut Cluster) {
    const REFUSAL: &str = "not enough memory for the response";
    let pid = cluster.member(0).running().unwrap().pid();
    let member = &cluster.members()[0];
    let mut kv = KvClient::connect(member.client_url()).await.unwrap().max_decoding_message_size(usize::MAX);
    let range = |limit| RangeRequest { key: "a".into(), range_end: "z".into(), limit, ..Default::default() };
    let refusal =
        kv.range(RangeRequest { sort_target: SortTarget::Value.into(), ..range(0) }).await.map(drop).unwrap_err();
    assert!(refusal.code() == tonic::Code::ResourceExhausted && refusal.message().contains(REFUSAL), "{refusal}");
    let kept = ResourceUsage::from_pid(pid).unwrap().anonymous_bytes;
    assert!(kept < 320 << 20, "the member keeps {} MiB after the refusal", kept >> 20);
    assert_eq!(kv.range(range(0)).await.unwrap().into_inner().kvs.len(), 600);

    let nested = TxnOp::txn(Txn::new().and_then([TxnOp::get("data/", Some(GetOptions::new().with_prefix()))]));
    let refusal = member.client().await.unwrap().txn(Txn::new().and_then([nested])).await.unwrap_err();
    assert!(refusal.to_string().contains(REFUSAL), "{refusal}");

    let as_json = r#"{"key":"YQ==","range_end":"eg==","limit":200}"#.to_owned();
    let response = Gateway::new(&member.endpoint()).send("POST", "/v3/kv/range", as_json).await.unwrap();
    assert_eq!(response.body.matches("mod_revision").count(), 200);

    // After a chunk of small keys, the stream asks for all others at once.
    for key in 0..10 {
        cluster.client().await.unwrap().put(format!("a{key}"), "", None).await.unwrap();
    }
    let (mut chunks, mut keys) = (kv.range_stream(range(0)).await.unwrap().into_inner(), 0);
    while let Some(chunk) = chunks.message().await.unwrap() {
        keys += chunk.range_response.unwrap().kvs.len();
    }
    assert_eq!(keys, 610);
}

#[tokio::test]
#[ignore = "needs root"]
async fn member_survives_read_and_watched_deletion_that_exceed_its_memory_limit() {
    const DELETED_AT: i64 = 612;
    let cgroup = Cgroup::new().unwrap();
    let mut cluster = Cluster::builder(Flavour::Quorate, 1).prepare().unwrap();
    cgroup.limit_memory(cluster.member(0), 512 << 20).unwrap();
    cluster.launch_all().await.unwrap();
    let mut client = cluster.client().await.unwrap();
    for key in 0..600 {
        client.put(format!("data/{key:03}"), vec![1; VALUE_BYTES], None).await.unwrap();
    }

    check_large_reads(&mut cluster).await;

    // After the restart, the watchers resume.
    for _ in 0..2 {
        let mut client = cluster.client().await.unwrap();
        let prefixes = ["data/0", "data/1", "data/2", "data/3", "data/4", "data/5", "data/"];
        let mut streams = Vec::new();
        for prefix in prefixes {
            streams.push(watch(&cluster.client().await.unwrap(), prefix, DELETED_AT).await);
        }
        client.delete("data/", Some(DeleteOptions::new().with_prefix())).await.unwrap();
        let mut responses = read_all(&mut streams).await;
        assert_eq!(responses.pop(), Some((0, DELETED_AT + 1)));
        assert_eq!(responses, [(100, 0); 6]);
        cluster.kill_all().unwrap();
        cluster.launch_all().await.unwrap();
    }

    // With fragments, the size doesn't matter, also behind a proxy.
    let proxy = Proxy::start(&cluster, &cluster.endpoints(), &[]).await;
    let options =
        WatchOptions::new().with_range("data/2").with_prev_key().with_fragment().with_start_revision(DELETED_AT);
    let mut client = Client::connect([proxy.address()], None).await.unwrap();
    let (mut stream, mut events) = (client.watch("data/0", Some(options)).await.unwrap(), 0);
    while events < 200 {
        let response = stream.message().await.unwrap().unwrap();
        assert!(!response.canceled());
        events += response.events().len();
    }
}
