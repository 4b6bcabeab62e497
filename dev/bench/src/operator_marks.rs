//! Measures how long changes of an `EtcdCluster` take on the Kubernetes test cluster, and how they affect clients.

use std::time::{Duration, Instant};

use clap::Args;
use hyper::Method;
use quorate_e2e::Error;
use quorate_e2e::binaries::{Flavour, repository};
use quorate_e2e::kubernetes::{Datastore, OperatorEnv};
use serde_json::{Value, json};

use crate::driver::clients::Clients;
use crate::report::statistics::percentile;
use crate::report::table::{COUNT, Metric, QUORATE, TIMES, Table, lower};

const PODS: &str = "/api/v1/namespaces/default/pods";
const PVCS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
/// Number of clients, and each client's interval between puts.
const CLIENTS: usize = 4;
const REQUEST_INTERVAL: Duration = Duration::from_millis(10);
/// Duration of the writes without a change, for comparison.
const BASELINE_DURATION: Duration = Duration::from_secs(10);

/// Changes a cluster through the operator on the Kubernetes test cluster, and prints how long each change takes.
#[derive(Args)]
pub struct Arguments {
    /// Number of rounds. Each round makes all changes on a new Kubernetes cluster.
    #[arg(long, default_value_t = 3, value_parser = crate::amount::count::<usize>)]
    rounds: usize,
}

pub async fn measure(arguments: &Arguments) -> Result<Vec<Table>, Error> {
    let mut table = Table::new(
        "A three-node Kubernetes test cluster backed by etcd, with the operator installed by Helm. Four clients put \
         every 10 ms through the client Service.",
    );
    for _ in 0..arguments.rounds {
        table.record("", QUORATE, round_of_changes().await?);
    }
    Ok(vec![table])
}

async fn round_of_changes() -> Result<[(Metric<'static>, f64); 8], Error> {
    let mut site = OperatorEnv::install(3, Flavour::Quorate, Datastore::Upstream).await?;
    let started = Instant::now();
    let seconds = |since: Instant| since.elapsed().as_secs_f64();
    let sample = repository().join("docs/operator/sample.yaml").display().to_string();
    site.kubernetes.kubectl(&["apply", "--filename", &sample]).await?.success()?;
    site.wait_running("sample", 3).await?;
    let formed = seconds(started);

    let inside = site.netns_runtime()?;
    let dial = site.dial("sample").await?;
    let clients = Clients::start(&inside, &dial, CLIENTS, REQUEST_INTERVAL);
    tokio::time::sleep(BASELINE_DURATION).await;
    let baseline = clients.finish().await?;

    let clients = Clients::start(&inside, &dial, CLIENTS, REQUEST_INTERVAL);
    let grown = time_change(&mut site, json!({"replicas": 5}), 5).await?;
    let shrunk = time_change(&mut site, json!({"replicas": 3}), 3).await?;
    let busy = clients.finish().await?;
    let ratio = percentile(&busy.millis, 99) / percentile(&baseline.millis, 99);

    let victim = member(&site.cluster("sample").await?, "Follower");
    let before = uid(&site, &victim).await?;
    let started = Instant::now();
    site.kubernetes.kubectl(&["delete", "pod", &victim, "--grace-period=0", "--force"]).await?.success()?;
    wait_for_replacement_pod(&mut site, &victim, &before).await?;
    let killed = seconds(started);

    let started = Instant::now();
    site.kubernetes.api().expect(Method::DELETE, &format!("{PVCS}/data-{victim}"), None).await?;
    site.kubernetes.api().expect(Method::DELETE, &format!("{PODS}/{victim}"), None).await?;
    site.until("sample", "another member", |status| !names(status).contains(&victim)).await?;
    site.wait_running("sample", 3).await?;
    let replaced = seconds(started);

    let clients = Clients::start(&inside, &dial, CLIENTS, REQUEST_INTERVAL);
    let rolled = time_change(&mut site, json!({"etcd": {"snapshotCount": 20000}}), 3).await?;
    let during = clients.finish().await?;
    Ok([
        (lower("three members ready after `kubectl apply`", "s"), formed),
        (lower("3 to 5 members", "s"), grown),
        (lower("5 to 3 members", "s"), shrunk),
        (lower("p99 of puts during these changes, compared with before", TIMES), ratio),
        (lower("a killed member serves again", "s"), killed),
        (lower("a member with a lost volume replaced", "s"), replaced),
        (lower("rolling restart of three", "s"), rolled),
        (lower("puts that failed during the restart, after one retry", COUNT), during.failed as f64),
    ])
}

/// Changes the cluster's spec and returns the seconds until the operator has applied it.
async fn time_change(site: &mut OperatorEnv, spec: Value, replicas: usize) -> Result<f64, Error> {
    let started = Instant::now();
    site.patch_spec("sample", spec).await?;
    site.wait_running("sample", replicas).await?;
    Ok(started.elapsed().as_secs_f64())
}

fn names(status: &Value) -> Vec<String> {
    let members = status["members"].as_array().into_iter().flatten();
    members.filter_map(|member| member["name"].as_str().map(str::to_owned)).collect()
}

fn member(cluster: &Value, role: &str) -> String {
    let mut members = cluster["status"]["members"].as_array().into_iter().flatten();
    let member = members.find(|member| member["role"] == role);
    member.and_then(|member| member["name"].as_str()).unwrap_or_default().to_owned()
}

async fn uid(site: &OperatorEnv, pod: &str) -> Result<Value, Error> {
    Ok(site.kubernetes.api().expect(Method::GET, &format!("{PODS}/{pod}"), None).await?["metadata"]["uid"].take())
}

/// Waits until the pod has been replaced and the new one is ready.
async fn wait_for_replacement_pod(site: &mut OperatorEnv, name: &str, before: &Value) -> Result<(), Error> {
    let is_another = |pod: &Value| {
        let conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
        let mut ready = conditions.filter(|condition| condition["type"] == "Ready" && condition["status"] == "True");
        pod["metadata"]["uid"] != *before && ready.next().is_some()
    };
    let limit = Duration::from_secs(60);
    site.kubernetes.api().until("another pod", limit, &format!("{PODS}/{name}"), is_another).await.map(drop)
}
