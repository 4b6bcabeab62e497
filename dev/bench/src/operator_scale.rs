//! Measures the operator's memory, CPU time and API requests with many idle clusters. Then rolls out a nonexistent
//! default image, which must affect only the canary cluster, and finally a working image.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use clap::Args;
use hyper::Method;
use quorate_e2e::Error;
use quorate_e2e::client::health;
use quorate_e2e::kubernetes::OperatorEnv;
use quorate_e2e::wait::{self, Check};
use serde_json::Value;

use crate::driver::figures::MIB;
use crate::driver::metrics::sum;
use crate::report::table::{COUNT, Metric, QUORATE, Table, lower, neutral};

const CLUSTERS: &str = "/apis/quorate.io/v1alpha1/etcdclusters";
/// Number of clusters that are created at the same time.
const BATCH: usize = 10;
const WAIT_TIMEOUT: Duration = Duration::from_secs(900);
/// A second tag of the members' image, to trigger a rolling update.
const NEXT_IMAGE: &str = "ghcr.io/quorate/quorate:v3.7.3";
const MISSING_IMAGE: &str = "quorate.test/missing:e2e";
/// Where the operator serves its metrics, in the control plane's network.
const METRICS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 8080);
/// Time limit for the updates of all clusters.
const ROLLOUT_TIMEOUT: Duration = Duration::from_secs(7200);

/// Measures the operator with many idle clusters of one member each, on the Kubernetes test cluster.
#[derive(Args)]
pub struct Arguments {
    #[arg(long, default_value_t = 200, value_parser = crate::amount::count::<usize>)]
    clusters: usize,
    /// Duration of the measurement in minutes.
    #[arg(long, default_value_t = 10, value_parser = crate::amount::count::<u64>)]
    minutes: u64,
}

pub async fn measure(arguments: &Arguments) -> Result<Vec<Table>, Error> {
    let mut site = OperatorEnv::start(3).await?;
    let started = Instant::now();
    for first in (0..arguments.clusters).step_by(BATCH) {
        let last = (first + BATCH).min(arguments.clusters);
        let manifests: Vec<String> = (first..last).map(manifest).collect();
        site.kubernetes.apply(&manifests.join("---\n")).await?;
        let are_running = |list: &Value| count(list, |status| status["phase"] == "Running") == last;
        until(&site, &format!("{last} clusters"), WAIT_TIMEOUT, are_running).await?;
        eprintln!("{last} clusters after {:.0} s", started.elapsed().as_secs_f64());
    }
    // Let the operator fill its caches and finish its startup retries.
    tokio::time::sleep(Duration::from_secs(90)).await;
    let (cost, calls, writes) = (site.resource_usage()?, calls(&site).await?, writes(&site).await?);
    let since = Instant::now();
    tokio::time::sleep(Duration::from_secs(60 * arguments.minutes)).await;
    let (later, hours) = (site.resource_usage()?, since.elapsed().as_secs_f64() / 3600.0);
    let busy = 100.0 * (later.cpu_seconds - cost.cpu_seconds) / since.elapsed().as_secs_f64();
    let (called, written) = (self::calls(&site).await? - calls, self::writes(&site).await? - writes);
    let [called, written] = [called, written].map(|count| count / arguments.clusters as f64 / hours);
    let mut table = Table::new(format!(
        "{} single-member clusters on three nodes, with a 1 s heartbeat so that they fit on two cores. After they have \
         been idle, the operator rolls out a nonexistent default image, then a working one. Memory, CPU time and API \
         calls are the operator's.",
        arguments.clusters
    ));
    let idle = [
        (lower("resident memory", "MiB"), later.rss_bytes as f64 / MIB),
        (lower("CPU time, share of one core", "%"), busy),
        (lower("API calls per cluster", "/h"), called),
        (lower("writes among them", "/h"), written),
    ];
    table.record("idle", QUORATE, idle);
    let restarted = roll_out_missing_image(&mut site, arguments.clusters).await?;
    table.record("nonexistent image", QUORATE, [(lower("clusters restarted", COUNT), restarted as f64)]);
    table.record("working image", QUORATE, update(&mut site, arguments.clusters).await?);
    Ok(vec![table])
}

/// Gives the operator a default image that doesn't exist, and waits until all clusters report the failure. Returns the
/// number of clusters that have restarted.
async fn roll_out_missing_image(site: &mut OperatorEnv, clusters: usize) -> Result<usize, Error> {
    site.kill().await?;
    site.launch_with(MISSING_IMAGE)?;
    let reports_failure =
        |status: &Value| status["message"].as_str().is_some_and(|text| text.contains("it has failed for"));
    let list = until(site, "a failed update", WAIT_TIMEOUT, |list| {
        let failed = in_phase(list, "Failed");
        failed > 0 && failed + count(list, reports_failure) >= clusters
    })
    .await?;
    Ok(clusters - in_phase(&list, "Waiting"))
}

/// Rolls out a new default image to all clusters.
async fn update(site: &mut OperatorEnv, clusters: usize) -> Result<[(Metric<'static>, f64); 5], Error> {
    let before = writes(site).await?;
    site.kill().await?;
    site.launch_with(NEXT_IMAGE)?;
    let (since, mut max) = (Instant::now(), 0);
    until(site, "the updates of all clusters", ROLLOUT_TIMEOUT, |list| {
        max = max.max(in_phase(list, "Running"));
        count(list, |status| status["update"]["phase"] == "Done" && status["image"] == NEXT_IMAGE) == clusters
    })
    .await?;
    let (minutes, cost) = (since.elapsed().as_secs_f64() / 60.0, site.resource_usage()?);
    let [called, written] = [calls(site).await?, writes(site).await? - before].map(|count| count / clusters as f64);
    Ok([
        (lower("rollout time", "min"), minutes),
        (neutral("most concurrent restarts", COUNT), max as f64),
        (lower("API calls per cluster", COUNT), called),
        (lower("writes among them", COUNT), written),
        (lower("resident memory afterwards", "MiB"), cost.rss_bytes as f64 / MIB),
    ])
}

/// Returns an EtcdCluster manifest with long Raft timeouts. With the defaults, 200 idle members would use most of two
/// CPU cores.
fn manifest(number: usize) -> String {
    format!(
        "apiVersion: quorate.io/v1alpha1\nkind: EtcdCluster\nmetadata: {{name: sample-{number}, namespace: default}}\n\
         spec: {{replicas: 1, storage: {{size: 1Gi}}, etcd: {{heartbeatIntervalMs: 1000, electionTimeoutMs: 5000}}}}\n"
    )
}

/// Lists all clusters until `predicate` accepts the list. Pauses between two lists, because each takes the API server
/// some time.
async fn until(
    site: &OperatorEnv,
    what: &str,
    limit: Duration,
    mut predicate: impl FnMut(&Value) -> bool,
) -> Result<Value, Error> {
    wait::until(what, limit, async || {
        tokio::time::sleep(Duration::from_secs(2)).await;
        let list = site.kubernetes.api().expect(Method::GET, CLUSTERS, None).await?;
        let updates = ["Waiting", "Running", "Failed", "Done"].map(|phase| (phase, in_phase(&list, phase)));
        let running = count(&list, |status| status["phase"] == "Running");
        Ok(if predicate(&list) {
            Check::Ready(list)
        } else {
            Check::Pending(format!("{running} run; updates: {updates:?}"))
        })
    })
    .await
}

/// Counts the clusters whose status matches the predicate.
fn count(list: &Value, predicate: impl Fn(&Value) -> bool) -> usize {
    list["items"].as_array().into_iter().flatten().filter(|cluster| predicate(&cluster["status"])).count()
}

/// Returns the number of clusters whose update is in this phase.
fn in_phase(list: &Value, phase: &str) -> usize {
    count(list, |status| status["update"]["phase"] == phase)
}

/// Returns the number of requests that the operator has sent to the API server since its start.
async fn calls(site: &OperatorEnv) -> Result<f64, Error> {
    let (_, text) = site.netns_runtime()?.run(health::get(METRICS, "/metrics")).await??;
    Ok(sum(text.lines().filter(|line| line.starts_with("quorate_operator_api_requests_total{"))))
}

/// Returns the number of write requests that the API server has received for the resource types that only the operator
/// writes.
async fn writes(site: &OperatorEnv) -> Result<f64, Error> {
    let text = site.kubernetes.kubectl(&["get", "--raw", "/metrics"]).await?.success()?;
    let is_write = |line: &&str| {
        let has =
            |label: &str, values: &[&str]| values.iter().any(|value| line.contains(&format!("{label}=\"{value}\"")));
        has("verb", &["APPLY", "DELETE", "PATCH", "POST", "PUT"])
            && has("resource", &["etcdclusters", "etcdmembers", "poddisruptionbudgets", "secrets"])
    };
    Ok(sum(text.lines().filter(|line| line.starts_with("apiserver_request_total{")).filter(is_write)))
}
