//! Measures backups, restores and migrations on the Kubernetes test cluster: how much a backup slows clients, how long
//! each operation takes, and the recovery point (RPO).

use std::fmt::Write as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clap::Args;
use hyper::Method;
use quorate_e2e::Error;
use quorate_e2e::history::Dialer;
use quorate_e2e::kubernetes::{Image, OperatorEnv, bucket};
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use crate::driver::clients::Clients;
use crate::driver::fill::fill;
use crate::report::publish::publish;
use crate::report::statistics::percentile;

const API: &str = "/apis/quorate.io/v1alpha1/namespaces/default";
const WAIT_TIMEOUT: Duration = Duration::from_secs(600);
/// Number of clients, and each client's interval between puts. Together they put about 500 values per second.
const CLIENTS: usize = 8;
const REQUEST_INTERVAL: Duration = Duration::from_millis(14);
const BASELINE_DURATION: Duration = Duration::from_secs(20);
/// Number of RPO samples, and the interval between them.
const RPO_SAMPLES: usize = 30;
const RPO_SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// Backs up, restores and migrates a cluster on the Kubernetes test cluster, and prints how long it takes.
#[derive(Args)]
pub struct Arguments {
    /// MiB of values in the cluster.
    #[arg(long, default_value_t = 1024, value_parser = crate::amount::count::<usize>)]
    mib: usize,
    /// Number of backups. Latency is measured before and during each one.
    #[arg(long, default_value_t = 3, value_parser = crate::amount::count::<usize>)]
    rounds: usize,
    /// Also writes the table to this file.
    #[arg(long)]
    output: Option<PathBuf>,
}

async fn create_resource(site: &OperatorEnv, kind: &str, name: &str, spec: &Value) -> Result<(), Error> {
    let object = json!({"apiVersion": "quorate.io/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec});
    site.kubernetes.apply(&object.to_string()).await.map(drop)
}

fn cluster(more: &Value) -> Value {
    // On a busy machine, pods with a CPU request get CPU time before pods without one.
    let mut spec = json!({"replicas": 3, "image": {"pullPolicy": "Never"}, "storage": {"size": "8Gi"},
        "resources": {"requests": {"cpu": "100m"}}, "etcd": {"quotaBackendBytes": 6_i64 << 30}});
    if let (Some(spec), Some(more)) = (spec.as_object_mut(), more.as_object()) {
        spec.extend(more.clone());
    }
    spec
}

pub async fn measure(arguments: &Arguments) -> Result<(), Error> {
    let mut site = OperatorEnv::with_images(1, &[&bucket::IMAGES[..], &[Image::UpstreamEtcd]].concat()).await?;
    site.kubernetes.apply(bucket::MANIFEST).await?;
    create_resource(&site, "EtcdCluster", "sample", &cluster(&json!({}))).await?;
    site.wait_running("sample", 3).await?;
    let dial = site.dial("sample").await?;
    let (full, mib) = (dial.clone(), arguments.mib);
    let inside = site.netns_runtime()?;
    inside.run(async move { fill(&full.connect(0).await?, mib).await }).await??;

    let mut table = String::from("| | |\n|---|---:|\n");
    let mut row = |what: &str, value: String| {
        eprintln!("{what}: {value}");
        let _ = writeln!(table, "| {what} | {value} |");
    };
    let (mut baseline, mut busy, mut seconds, mut peak) = (Vec::new(), Vec::new(), Vec::new(), 0);
    for round in 0..arguments.rounds {
        let clients = Clients::start(&inside, &dial, CLIENTS, REQUEST_INTERVAL);
        tokio::time::sleep(BASELINE_DURATION).await;
        baseline.push(percentile(&clients.finish().await?.millis, 99));
        let memory = PeakMemory::watch("quorate-backup\0take");
        let clients = Clients::start(&inside, &dial, CLIENTS, REQUEST_INTERVAL);
        let name = format!("backup-{round}");
        let elapsed = backup(&site, &name).await?;
        busy.push(percentile(&clients.finish().await?.millis, 99));
        seconds.push(elapsed);
        peak = peak.max(memory.finish().await);
        eprintln!(
            "round {round}: p99 {:.1} ms without, {:.1} ms with a backup of {elapsed:.1} s",
            baseline[round], busy[round]
        );
    }
    let median = |values: &[f64]| percentile(values, 50);
    row("a backup", format!("{:.1} s", median(&seconds)));
    row("p99 of puts during a backup, compared with before", format!("{:.2} x", median(&busy) / median(&baseline)));
    row("peak memory of `quorate-backup take`", format!("{:.0} MiB", peak as f64 / f64::from(1 << 20)));

    let rpo = recovery_point(&mut site, &dial).await?;
    row("writes lost in a disaster, at some 500 puts a second", format!("{rpo:.1} s"));

    let started = Instant::now();
    let restore = json!({"bootstrap": {"restore": {"backupName": "backup-0"}}});
    create_resource(&site, "EtcdCluster", "restored", &cluster(&restore)).await?;
    site.until_within("restored", "the data", WAIT_TIMEOUT, |status| {
        status["ready"] == "3/3" && status["phase"] == "Running"
    })
    .await?;
    row("a restore into three members", format!("{:.1} s", started.elapsed().as_secs_f64()));
    site.kubernetes.kubectl(&["delete", "etcdcluster", "restored", "sample"]).await?.success()?;

    let (downtime, lag) = measure_migration(&mut site).await?;
    row(
        "time without writes while a cluster takes over from upstream's, after some 500 puts a second",
        format!("{downtime:.1} s"),
    );
    row("revisions by which the mirror lagged before that", format!("{lag}"));
    publish(&table, arguments.output.as_deref())
}

/// Creates a backup and returns the seconds until it is complete.
async fn backup(site: &OperatorEnv, name: &str) -> Result<f64, Error> {
    let started = Instant::now();
    create_resource(site, "EtcdBackup", name, &json!({"clusterName": "sample", "store": bucket::store()})).await?;
    let path = format!("{API}/etcdbackups/{name}");
    let is_over = |backup: &Value| matches!(backup["status"]["phase"].as_str(), Some("Completed" | "Failed"));
    let over = site.kubernetes.api().until("a backup", WAIT_TIMEOUT, &path, is_over).await?;
    match over["status"]["phase"] == "Completed" {
        true => Ok(started.elapsed().as_secs_f64()),
        false => Err(Error::Unexpected { what: "a backup".into(), detail: over["status"].to_string() }),
    }
}

/// Measures the RPO: the maximum age, in seconds, of the newest change in the object store while clients write.
async fn recovery_point(site: &mut OperatorEnv, dial: &Dialer) -> Result<f64, Error> {
    let spec = json!({"clusterName": "sample", "schedule": "0 0 1 1 *", "store": bucket::store(), "recorder": {}});
    create_resource(site, "EtcdBackupSchedule", "recorded", &spec).await?;
    let inside = site.netns_runtime()?;
    let clients = Clients::start(&inside, dial, CLIENTS, REQUEST_INTERVAL);
    let path = "/api/v1/namespaces/default/pods?labelSelector=quorate.io%2Fschedule%3Drecorded";
    let runs = |pods: &Value| pods["items"][0]["status"]["containerStatuses"][0]["ready"] == true;
    let pods = site.kubernetes.api().until("the recorder", WAIT_TIMEOUT, path, runs).await?;
    let address = pods["items"][0]["status"]["podIP"].as_str().unwrap_or_default().to_owned();
    let mut max: f64 = 0.0;
    for sample in 0..2 * RPO_SAMPLES {
        tokio::time::sleep(RPO_SAMPLE_INTERVAL).await;
        let url = format!("http://{address}:8081/status");
        let status = inside.run(async move { get(&url).await }).await??;
        let time = status["recordedTo"]["time"].as_str().and_then(parse_timestamp);
        // The first half of the samples is a warm-up, in which the PITR recorder catches up.
        if sample >= RPO_SAMPLES {
            let now = time::OffsetDateTime::now_utc();
            max = max.max(time.map_or(f64::INFINITY, |time| (now - time).as_seconds_f64()));
        }
    }
    clients.finish().await?;
    site.kubernetes.api().expect(Method::DELETE, &format!("{API}/etcdbackupschedules/recorded"), None).await?;
    Ok(max)
}

fn parse_timestamp(text: &str) -> Option<time::OffsetDateTime> {
    time::OffsetDateTime::parse(text, &time::format_description::well_known::Rfc3339).ok()
}

async fn get(url: &str) -> Result<Value, Error> {
    let failed = |error: &dyn std::fmt::Display| Error::Unexpected { what: url.to_owned(), detail: error.to_string() };
    let client = hyper_util::client::legacy::Client::builder(hyper_util::rt::TokioExecutor::new());
    let client = client.build_http::<http_body_util::Empty<hyper::body::Bytes>>();
    let response = client.get(url.parse().map_err(|error| failed(&error))?).await.map_err(|error| failed(&error))?;
    let body = http_body_util::BodyExt::collect(response.into_body()).await.map_err(|error| failed(&error))?;
    serde_json::from_slice(&body.to_bytes()).map_err(|error| failed(&error))
}

/// Migrates an etcd cluster to Quorate. Returns the write downtime of the cutover in seconds, and the mirror's lag in
/// revisions just before it.
async fn measure_migration(site: &mut OperatorEnv) -> Result<(f64, Value), Error> {
    let image = Image::UpstreamEtcd.name();
    let (repository, tag) = image.rsplit_once(':').unwrap_or((&image, "latest"));
    let upstream = json!({"image": {"repository": repository, "tag": tag, "pullPolicy": "Never"}});
    create_resource(site, "EtcdCluster", "old", &cluster(&upstream)).await?;
    site.wait_running("old", 3).await?;
    let old = site.dial("old").await?;
    let full = old.clone();
    let inside = site.netns_runtime()?;
    inside.run(async move { fill(&full.connect(0).await?, 400).await }).await??;
    let clients = Clients::start(&inside, &old, CLIENTS, REQUEST_INTERVAL);
    let migrate = json!({"endpoints": ["https://old-client.default.svc:2379"], "tlsSecret": "old-client-tls"});
    create_resource(site, "EtcdCluster", "new", &cluster(&json!({"bootstrap": {"migrate": migrate}}))).await?;
    let follows = |status: &Value| status["ready"] == "3/3" && status["migration"]["phase"] == "Following";
    site.until_within("new", "the mirror", WAIT_TIMEOUT, follows).await?;
    // If the mirror can't keep up with the writes, its lag grows during this time.
    tokio::time::sleep(BASELINE_DURATION).await;
    let lag = site.cluster("new").await?["status"]["migration"]["lag"].take();
    clients.finish().await?;
    let stopped = Instant::now();
    site.patch_spec("new", json!({"cutOver": true})).await?;
    let new = site.dial("new").await?;
    let first = async move {
        loop {
            if let Ok(mut client) = new.connect(0).await
                && client.put("first", "after the cut", None).await.is_ok()
            {
                return stopped.elapsed().as_secs_f64();
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let downtime = tokio::time::timeout(WAIT_TIMEOUT, inside.run(first)).await;
    downtime
        .map_err(|_| Error::Unexpected { what: "the new cluster".into(), detail: "it accepts no writes".into() })?
        .map(|downtime| (downtime, lag))
}

/// Tracks the peak RSS of processes whose command line contains a given string.
struct PeakMemory {
    task: JoinHandle<u64>,
    stop: Arc<AtomicBool>,
}

impl PeakMemory {
    fn watch(command: &'static str) -> PeakMemory {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = stop.clone();
        let task = tokio::spawn(async move {
            let mut max = 0;
            while !stopped.load(Ordering::Relaxed) {
                max = max.max(peak_rss(command));
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            max
        });
        PeakMemory { task, stop }
    }

    async fn finish(self) -> u64 {
        self.stop.store(true, Ordering::Relaxed);
        self.task.await.unwrap_or_default()
    }
}

fn peak_rss(command: &str) -> u64 {
    let processes = std::fs::read_dir("/proc").into_iter().flatten().filter_map(Result::ok);
    let read_peak = |process: std::fs::DirEntry| {
        let line = std::fs::read_to_string(process.path().join("cmdline")).ok()?;
        line.contains(command).then_some(())?;
        let status = std::fs::read_to_string(process.path().join("status")).ok()?;
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
        peak.trim().strip_suffix(" kB")?.parse::<u64>().ok()?.checked_mul(1024)
    };
    processes.filter_map(read_peak).max().unwrap_or_default()
}
