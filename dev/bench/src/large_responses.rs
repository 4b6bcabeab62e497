//! Measures how long a client's puts take while another client receives a large response, or while a compaction runs.
//!
//! A separate thread receives and discards the large response, so that the puts wait only for the server.

use std::convert::Infallible;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use etcd_client::TxnOp;
use futures::{StreamExt, stream};
use http_body_util::StreamBody;
use hyper::body::{Bytes, Frame};
use hyper_util::client::legacy;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use quorate_e2e::Error;
use quorate_e2e::cluster::Cluster;

use crate::driver::figures::compact;
use crate::driver::fill::{fill, put_small};
use crate::driver::raw::{self, field};
use crate::report::markdown::thousands;
use crate::report::statistics::percentile;
use crate::report::table::{FLAVOURS, Table, column, lower};

/// Quota above the default of 2 GiB, so that all data fits.
const QUOTA: &str = "--quota-backend-bytes=8589934592";
const KEY: &str = "fill/";
const KEY_END: &str = "fill0";

/// Puts while another client receives a large response, on etcd and Quorate, and prints the slowest puts.
#[derive(Args)]
pub struct Arguments {
    /// MiB of values in the large response.
    #[arg(long, default_value_t = 200, value_parser = crate::amount::count::<usize>)]
    mib: usize,
    /// Number of keys with an old revision for the compaction to remove.
    #[arg(long, default_value_t = 1_000_000, value_parser = crate::amount::count::<usize>)]
    keys: usize,
    /// Number of rounds. The table shows medians.
    #[arg(long, default_value_t = 5, value_parser = crate::amount::count::<usize>)]
    rounds: usize,
    /// Measures only this kind of response.
    #[arg(long)]
    only: Option<Background>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Background {
    Nothing,
    NothingForLong,
    Range,
    Json,
    Transaction,
    Watch,
    Snapshot,
    Compaction,
}

impl Background {
    fn label(self) -> &'static str {
        match self {
            Self::Nothing => "nothing, for a second",
            Self::NothingForLong => "nothing, for 15 seconds",
            Self::Range => "a range",
            Self::Json => "a range as JSON",
            Self::Transaction => "a transaction that reads",
            Self::Watch => "a watch from the first revision on",
            Self::Snapshot => "a snapshot",
            Self::Compaction => "`compact --physical`",
        }
    }
}

pub async fn measure(arguments: &Arguments) -> Result<Vec<Table>, Error> {
    let mut clusters = Vec::new();
    for flavour in FLAVOURS {
        let cluster = Cluster::builder(flavour, 1).flag(QUOTA).start().await?;
        fill(&cluster.client().await?, arguments.mib).await?;
        clusters.push((flavour, cluster));
    }
    let mut table = Table::new(format!(
        "One member. One client puts while another fetches a response of {} MiB, or while {} keys are compacted.",
        arguments.mib,
        thousands(arguments.keys as u64)
    ));
    for background in Background::value_variants().iter().copied() {
        if arguments.only.is_some_and(|only| only != background) {
            continue;
        }
        for _ in 0..arguments.rounds {
            for (flavour, cluster) in &clusters {
                let millis = time_puts(cluster, background, arguments).await?;
                let figures = [("put p99", 99), ("longest put", 100)];
                let figures = figures.map(|(what, percent)| (lower(what, "ms"), percentile(&millis, percent)));
                table.record(background.label(), column(*flavour), figures);
            }
            clusters.reverse();
        }
    }
    Ok(vec![table])
}

/// Returns the durations of all puts in milliseconds.
async fn time_puts(cluster: &Cluster, background: Background, arguments: &Arguments) -> Result<Vec<f64>, Error> {
    let mut client = cluster.client().await?;
    let endpoint = cluster.endpoints().remove(0);
    let bytes = arguments.mib << 20;
    if background == Background::Compaction {
        // Each key gets a new version, and the compaction removes the old one.
        put_small(&client, arguments.keys, |key| TxnOp::put(format!("small/{key:09}"), "value", None)).await?;
    }
    // The first put opens the connection before the measurement starts.
    let put = client.put("beside", "value", None).await.map_err(Error::client("a put"))?;
    let revision = put.header().map(etcd_client::ResponseHeader::revision).unwrap_or_default();
    let other = spawn_on_thread(async move {
        match background {
            Background::Nothing => tokio::time::sleep(Duration::from_secs(1)).await,
            // Baseline without background work, about as long as a compaction. A longer run sees a higher maximum
            // latency by chance, so the one-second baseline would be an unfair comparison.
            Background::NothingForLong => tokio::time::sleep(Duration::from_secs(15)).await,
            Background::Compaction => compact(&endpoint, revision).await?,
            _ => read(&endpoint, background, bytes).await?,
        }
        Ok(())
    });
    let mut millis = Vec::new();
    while !other.is_finished() {
        let started = Instant::now();
        client.put("beside", "value", None).await.map_err(Error::client("a put"))?;
        millis.push(started.elapsed().as_secs_f64() * 1000.0);
    }
    match other.join() {
        Ok(done) => done.map(|()| millis),
        Err(_) => Err(Error::Unexpected { what: "the other client".into(), detail: "it panicked".into() }),
    }
}

fn spawn_on_thread(work: impl Future<Output = Result<(), Error>> + Send + 'static) -> JoinHandle<Result<(), Error>> {
    thread::spawn(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.map_err(Error::io("starting a runtime"))?.block_on(work)
    })
}

/// Sends a request and discards the response until it ends. A watch doesn't end by itself, so it is closed after
/// `bytes` bytes.
async fn read(endpoint: &str, background: Background, bytes: usize) -> Result<(), Error> {
    let range = [field(1, KEY), field(2, KEY_END)].concat();
    let (path, message) = match background {
        // Transaction whose `success` branch has one operation, which reads the range.
        Background::Transaction => ("etcdserverpb.KV/Txn", field(2, field(1, range))),
        // Watch that starts at revision 1.
        Background::Watch => ("etcdserverpb.Watch/Watch", field(1, [&range[..], &[3 << 3, 1]].concat())),
        Background::Snapshot => ("etcdserverpb.Maintenance/Snapshot", Vec::new()),
        _ => ("etcdserverpb.KV/Range", range),
    };
    let is_json = background == Background::Json;
    let (path, kind, body) = if is_json {
        // The keys are `fill/` and `fill0` in base64.
        ("v3/kv/range", raw::JSON, br#"{"key":"ZmlsbC8=","range_end":"ZmlsbDA="}"#.to_vec())
    } else {
        (path, raw::GRPC, raw::framed(&message))
    };
    let is_open = background == Background::Watch;
    // A watch ends when its stream of requests ends, so that stream stays open.
    let rest = if is_open { stream::pending().left_stream() } else { stream::empty().right_stream() };
    let body = stream::iter([Ok::<_, Infallible>(Frame::data(Bytes::from(body)))]).chain(rest);
    let request = raw::post(endpoint, path, kind, StreamBody::new(body.boxed()))?;
    let client = legacy::Client::builder(TokioExecutor::new()).http2_only(!is_json).build::<_, _>(HttpConnector::new());
    raw::discard(client.request(request), bytes, is_open).await
}
