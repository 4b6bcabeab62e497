//! Measures backups, restores and migrations on the Kubernetes test cluster: how much a backup slows clients, how long
//! each operation takes, and the recovery point (RPO).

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
use crate::driver::figures::{MIB, STEP_TIMEOUT};
use crate::driver::{fill, space};
use crate::report::statistics::percentile;
use crate::report::table::{COUNT, QUORATE, TIMES, Table, lower};

const API: &str = "/apis/quorate.io/v1alpha1/namespaces/default";
/// Timeout of each step. It is the operator's default deadline of a backup.
const WAIT_TIMEOUT: Duration = Duration::from_secs(3600);
/// Copies of the data on the disk, besides the backups: three members, a spooled snapshot, and one for compactions.
const COPIES: usize = 5;
/// Size of the etcd cluster that is migrated.
const MIGRATED_MIB: usize = 400;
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
}

async fn create_resource(site: &OperatorEnv, kind: &str, name: &str, spec: &Value) -> Result<(), Error> {
    let object = json!({"apiVersion": "quorate.io/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec});
    site.kubernetes.apply(&object.to_string()).await.map(drop)
}

/// Returns the spec of a cluster with room for `mib` MiB of values.
fn cluster(mib: usize, more: &Value) -> Value {
    let quota_gib = 2 * mib.div_ceil(1024) + 4;
    let storage = json!({"size": format!("{}Gi", 2 * quota_gib), "reclaim": {"onDelete": "Delete"}});
    // On a busy machine, pods with a CPU request get CPU time before pods without one.
    let mut spec = json!({"replicas": 3, "image": {"pullPolicy": "Never"}, "storage": storage,
        "resources": {"requests": {"cpu": "100m"}}, "etcd": {"quotaBackendBytes": quota_gib << 30}});
    if let (Some(spec), Some(more)) = (spec.as_object_mut(), more.as_object()) {
        spec.extend(more.clone());
    }
    spec
}

pub async fn measure(arguments: &Arguments) -> Result<Vec<Table>, Error> {
    let Arguments { mib, rounds } = *arguments;
    space::check(&format!("--mib {mib}"), (mib * (COPIES + rounds)) as f64 / 1024.0)?;
    let mut site = OperatorEnv::with_images(1, &[&bucket::IMAGES[..], &[Image::UpstreamEtcd]].concat()).await?;
    site.kubernetes.apply(bucket::MANIFEST).await?;
    create_resource(&site, "EtcdCluster", "sample", &cluster(mib, &json!({}))).await?;
    site.wait_running("sample", 3).await?;
    let dial = site.dial("sample").await?;
    load(&site, &dial, mib).await?;

    let mut table = Table::new(format!(
        "{mib} MiB of {}-byte values, on a single-node Kubernetes test cluster with S3 in a pod. Eight clients send \
         about 500 puts/s. The migrated etcd has {MIGRATED_MIB} MiB.",
        fill::PAGE_VALUE_BYTES
    ));
    let inside = site.netns_runtime()?;
    for round in 0..rounds {
        let clients = Clients::start(&inside, &dial, CLIENTS, REQUEST_INTERVAL);
        tokio::time::sleep(BASELINE_DURATION).await;
        let before_ms = percentile(&clients.finish().await?.millis, 99);
        let memory = PeakMemory::watch("quorate-backup\0take");
        let clients = Clients::start(&inside, &dial, CLIENTS, REQUEST_INTERVAL);
        let seconds = backup(&site, &format!("backup-{round}")).await?;
        let during = clients.finish().await?;
        let figures = [
            (lower("from request to manifest", "s"), seconds),
            (lower("put p99 meanwhile, compared with before", TIMES), percentile(&during.millis, 99) / before_ms),
            (lower("puts that failed, after one retry", COUNT), during.failed as f64),
            (lower("peak memory of `quorate-backup take`", "MiB"), memory.finish().await as f64 / MIB),
        ];
        table.record("backup", QUORATE, figures);
    }
    let rpo = recovery_point(&mut site, &dial).await?;
    table.record("recorder", QUORATE, [(lower("writes lost in a disaster (RPO)", "s"), rpo)]);
    // As after a disaster. It also frees the disk for the restore.
    delete_cluster(&site, "sample").await?;

    let started = Instant::now();
    let restore = json!({"bootstrap": {"restore": {"backupName": "backup-0"}}});
    create_resource(&site, "EtcdCluster", "restored", &cluster(mib, &restore)).await?;
    site.until_within("restored", "the data", WAIT_TIMEOUT, |status| {
        status["ready"] == "3/3" && status["phase"] == "Running"
    })
    .await?;
    let seconds = started.elapsed().as_secs_f64();
    table.record("restore", QUORATE, [(lower("from `kubectl apply` to three ready members", "s"), seconds)]);
    delete_cluster(&site, "restored").await?;

    let (downtime, lag) = measure_migration(&mut site).await?;
    let figures = [(lower("write downtime at cutover", "s"), downtime), (lower("lag before it", "revisions"), lag)];
    table.record("migration from etcd", QUORATE, figures);
    Ok(vec![table])
}

async fn load(site: &OperatorEnv, dial: &Dialer, mib: usize) -> Result<(), Error> {
    // Three members on one disk can stall for longer than a client's usual timeout.
    let dial = dial.with_timeout(STEP_TIMEOUT);
    let keys = (mib << 20) / fill::PAGE_VALUE_BYTES;
    let filling = async move { fill::put_large(&dial.connect(0).await?, keys, fill::PAGE_VALUE_BYTES).await };
    site.netns_runtime()?.run(filling).await?
}

async fn delete_cluster(site: &OperatorEnv, name: &str) -> Result<(), Error> {
    site.kubernetes.kubectl(&["delete", "etcdcluster", name]).await?.success().map(drop)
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
    let nothing = || Error::Unexpected { what: "the recorder".into(), detail: "it has recorded nothing".into() };
    Some(max).filter(|max| max.is_finite()).ok_or_else(nothing)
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
async fn measure_migration(site: &mut OperatorEnv) -> Result<(f64, f64), Error> {
    let image = Image::UpstreamEtcd.name();
    let (repository, tag) = image.rsplit_once(':').unwrap_or((&image, "latest"));
    let upstream = json!({"image": {"repository": repository, "tag": tag, "pullPolicy": "Never"}});
    create_resource(site, "EtcdCluster", "old", &cluster(MIGRATED_MIB, &upstream)).await?;
    site.wait_running("old", 3).await?;
    let old = site.dial("old").await?;
    load(site, &old, MIGRATED_MIB).await?;
    let inside = site.netns_runtime()?;
    let clients = Clients::start(&inside, &old, CLIENTS, REQUEST_INTERVAL);
    let migrate = json!({"endpoints": ["https://old-client.default.svc:2379"], "tlsSecret": "old-client-tls"});
    create_resource(site, "EtcdCluster", "new", &cluster(MIGRATED_MIB, &json!({"bootstrap": {"migrate": migrate}})))
        .await?;
    let follows = |status: &Value| status["ready"] == "3/3" && status["migration"]["phase"] == "Following";
    site.until_within("new", "the mirror", WAIT_TIMEOUT, follows).await?;
    // If the mirror can't keep up with the writes, its lag grows during this time.
    tokio::time::sleep(BASELINE_DURATION).await;
    let lag = site.cluster("new").await?["status"]["migration"]["lag"].as_f64().unwrap_or(f64::NAN);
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
