//! The RPCs behind `etcdctl du` and `etcdctl top` on a large store. A wrong response fails the benchmark.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Instant;

use etcd_client::{Client, GetOptions, TxnOp};
use quorate_e2e::Error;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_proto::etcdserverpb::RangeRequest;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::insight::insight_client::InsightClient;
use quorate_proto::insight::{TopRequest, UsageRequest};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tonic::transport::Channel;

use super::{Arguments, endpoint, failed};
use crate::driver::fill::put_small;
use crate::driver::open_loop::at_fixed_rate;
use crate::report::markdown::thousands;
use crate::report::statistics::{median, percentile};
use crate::report::table::{COUNT, Metric, QUORATE, Table, lower, neutral};

const PREFIX: &str = "tenants/";
const TENANTS: usize = 10;
const PUT_RATE: u32 = 500;
const CONNECTIONS: usize = 1000;
const READ_RATE: u32 = 5000;
/// One in this many reads is for the hot key.
const HOT_INTERVAL: usize = 100;
/// The other clients connect from 127.0.0.1.
const HOT_CLIENT: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

fn tenant(number: usize) -> String {
    format!("{PREFIX}{}/", number % TENANTS)
}

fn key(number: usize) -> String {
    format!("{}{}/{number}", tenant(number), number % 997)
}

pub async fn measure(arguments: &Arguments) -> Result<Table, Error> {
    // The usual soft limit of 1024 is too low for all connections.
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).map_err(failed("raising the file limit"))?;
    let cluster = Cluster::single(Flavour::Quorate).await?;
    let (client, mut insight) = (cluster.client().await?, InsightClient::new(endpoint(&cluster)?.connect_lazy()));
    put_small(&client, arguments.keys, |number| TxnOp::put(key(number), "v".repeat(number % 100), None)).await?;
    compare_with_scan(&client, &mut insight).await?;
    let mut table = Table::new(format!(
        "One member with {} keys. `du` agrees with a full scan, and `top` names the hot key and its client.",
        thousands(arguments.keys as u64)
    ));
    for _ in 0..arguments.rounds {
        table.record("`du`", QUORATE, time_du(&client, &mut insight, arguments).await?);
    }
    let (hot, total) = find_hot_key(&cluster, &mut insight, arguments).await?;
    let counts = [("reads of the hot key", hot), ("all reads", total)];
    table.record("`top`", QUORATE, counts.map(|(what, reads)| (neutral(what, COUNT), reads as f64)));
    Ok(table)
}

/// Compares each tenant's keys and live bytes.
async fn compare_with_scan(client: &Client, insight: &mut InsightClient<Channel>) -> Result<(), Error> {
    let (mut kv, mut scanned) = (client.kv_client().max_decoding_message_size(usize::MAX), BTreeMap::new());
    for prefix in (0..TENANTS).map(tenant) {
        let range = kv.get(prefix.clone(), Some(GetOptions::new().with_prefix())).await;
        let pairs = range.map_err(Error::client("a scan"))?.take_kvs();
        let bytes: usize = pairs.iter().map(|pair| pair.key().len() + pair.value().len()).sum();
        scanned.insert(prefix, (pairs.len() as u64, bytes as u64));
    }
    let request = UsageRequest { prefix: PREFIX.into(), depth: 1, limit: TENANTS as u32, ..UsageRequest::default() };
    let root = insight.usage(request).await.map_err(failed("du"))?.into_inner().root.unwrap_or_default();
    let counted: BTreeMap<String, (u64, u64)> = root
        .children
        .iter()
        .map(|node| (node.prefix.escape_ascii().to_string(), (node.keys, node.live_bytes)))
        .collect();
    if counted == scanned { Ok(()) } else { Err(failed("du")(format!("{counted:?} instead of {scanned:?}"))) }
}

/// Returns the median time of `du`, and the p99 of puts without and with it.
async fn time_du(
    client: &Client,
    insight: &mut InsightClient<Channel>,
    arguments: &Arguments,
) -> Result<[(Metric<'static>, f64); 3], Error> {
    let put = |_: usize| async move {
        client.kv_client().put("beside", "value", None).await.map(drop).map_err(Error::client("a put"))
    };
    let ((), alone) = at_fixed_rate(PUT_RATE, tokio::time::sleep(arguments.duration()), put).await;
    let repeat_du = async {
        let (end, mut millis) = (Instant::now() + arguments.duration(), Vec::new());
        while Instant::now() < end {
            let started = Instant::now();
            insight.usage(UsageRequest::default()).await.map_err(failed("du"))?;
            millis.push(started.elapsed().as_secs_f64() * 1000.0);
        }
        Ok::<_, Error>(median(millis))
    };
    let (du, beside) = at_fixed_rate(PUT_RATE, repeat_du, put).await;
    Ok([
        (lower("duration", "ms"), du?),
        (lower("another client's put p99, alone", "ms"), percentile(&alone.complete()?.millis, 99)),
        (lower("the same while `du` runs in a loop", "ms"), percentile(&beside.complete()?.millis, 99)),
    ])
}

/// Reads random keys on all connections but one, which reads the hot key. Returns top's counts of the hot key's reads
/// and of all reads.
async fn find_hot_key(
    cluster: &Cluster,
    insight: &mut InsightClient<Channel>,
    arguments: &Arguments,
) -> Result<(u64, u64), Error> {
    let mut clients = Vec::new();
    for at in 0..CONNECTIONS {
        let endpoint = endpoint(cluster)?.local_address((at == 0).then_some(HOT_CLIENT.into()));
        clients.push(KvClient::new(endpoint.connect().await.map_err(failed("connecting"))?));
    }
    let hot_key = key(arguments.keys / 2);
    let top = insight.top(TopRequest { duration_ms: arguments.seconds.saturating_mul(1000), ..TopRequest::default() });
    let (top, reads) = at_fixed_rate(READ_RATE, top, |number| {
        let (mut client, key) = match number % HOT_INTERVAL {
            0 => (clients[0].clone(), hot_key.clone()),
            _ => (clients[1 + number % (CONNECTIONS - 1)].clone(), key(rand::random_range(0..arguments.keys))),
        };
        let request = RangeRequest { key: key.into(), ..RangeRequest::default() };
        async move { client.range(request).await.map(drop).map_err(failed("a read")) }
    })
    .await;
    reads.complete()?;
    let top = top.map_err(failed("top"))?.into_inner();
    let first = top.keys.into_iter().next().unwrap_or_default();
    let is_hot_client = first.client.as_ref().is_some_and(|client| client.address.starts_with(&HOT_CLIENT.to_string()));
    if first.name != hot_key.as_bytes() || !is_hot_client {
        return Err(failed("top")(format!("{first:?} instead of {hot_key} from {HOT_CLIENT}")));
    }
    Ok((first.load.unwrap_or_default().requests, top.total.unwrap_or_default().requests))
}
