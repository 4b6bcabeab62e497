//! Compares the values of the metrics about client traffic on each of three members with etcd's.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use etcd_client::{GetOptions, WatchStream};
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::member::Member;
use quorate_e2e::wait::{self, Check};

/// Prefixes of the compared series.
const COMPARED: &[&str] = &[
    "grpc_server_",
    "etcd_debugging_mvcc_events_total",
    "etcd_debugging_mvcc_pending_events_total",
    "etcd_debugging_mvcc_slow_watcher_total",
    "etcd_debugging_mvcc_watch",
    "etcd_mvcc_put_total",
    "etcd_network_client_grpc_",
    "etcd_network_server_stream_failures_total",
];
/// The IDs in response headers vary in length. Counts are too small for this to hide a difference.
const TOLERANCE: f64 = 0.01;

type Values = BTreeMap<String, f64>;

async fn scrape(cluster: &Cluster) -> Values {
    let mut values = Values::new();
    for (at, member) in cluster.members().iter().enumerate() {
        let (_, text) = member.get("/metrics").await.unwrap();
        for line in text.lines().filter(|line| COMPARED.iter().any(|prefix| line.starts_with(prefix))) {
            let (series, value) = line.rsplit_once(' ').unwrap();
            values.insert(format!("member {at}: {series}"), value.parse().unwrap());
        }
    }
    values
}

/// Returns the watch, so that it stays open.
async fn run_workload(member: &Member) -> WatchStream {
    let (mut client, key) = (member.client().await.unwrap(), member.name());
    let mut watch = client.watch(key, None).await.unwrap();
    assert!(watch.message().await.unwrap().unwrap().created());
    for bytes in [1, 1000, 50_000] {
        client.put(key, vec![0; bytes], None).await.unwrap();
        watch.message().await.unwrap().unwrap();
        client.get(key, None).await.unwrap();
    }
    client.get(key, Some(GetOptions::new().with_revision(99))).await.unwrap_err();
    watch
}

#[tokio::test]
async fn traffic_metrics_match_etcd_on_every_member() {
    let mut trials = Vec::new();
    for flavour in [Flavour::Upstream, Flavour::Quorate] {
        let cluster = Cluster::builder(flavour, 3).start().await.unwrap();
        let before = scrape(&cluster).await;
        // The third member gets only scrapes.
        let watches = [run_workload(&cluster.members()[0]).await, run_workload(&cluster.members()[1]).await];
        trials.push((cluster, before, watches));
    }
    let compared = wait::until("the same values", Duration::from_secs(20), async || {
        let after = [scrape(&trials[0].0).await, scrape(&trials[1].0).await];
        let mut differences = Vec::new();
        for series in after.iter().flat_map(Values::keys).collect::<BTreeSet<_>>() {
            let value = |values: &Values| values.get(series).copied().unwrap_or_default();
            let [theirs, ours] = [0, 1].map(|at| value(&after[at]) - value(&trials[at].1));
            if (theirs - ours).abs() > theirs * TOLERANCE {
                differences.push(format!("{series}: {theirs} there, {ours} here"));
            }
        }
        assert!(after[0].len() > 100, "{after:?}");
        Ok(if differences.is_empty() { Check::Ready(()) } else { Check::Pending(differences.join("\n")) })
    });
    compared.await.unwrap();
}
