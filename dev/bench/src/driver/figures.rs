//! Measurements that several benchmarks take of a running cluster.

use std::path::Path;
use std::time::{Duration, Instant};

use etcd_client::{Client, CompactionOptions, GetOptions};
use quorate_e2e::Error;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::ctl::Ctl;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::resource_usage::ResourceUsage;
use quorate_e2e::wait::{self, Check};

use super::counters::cpu_seconds;

/// Quota above the default of 2 GiB, so that ten million keys fit.
pub const QUOTA: &str = "--quota-backend-bytes=8589934592";
pub const STEP_TIMEOUT: Duration = Duration::from_secs(1800);
pub const MIB: f64 = (1 << 20) as f64;
/// Delay before an idle measurement, so that background work from earlier steps can finish.
const SETTLE_TIME: Duration = Duration::from_secs(5);
/// Duration of an idle measurement.
const IDLE_DURATION: Duration = Duration::from_secs(20);
const IDLE_CHECK: Duration = Duration::from_millis(200);

/// Returns the total CPU time and memory of all members.
pub fn costs(cluster: &mut Cluster) -> Result<ResourceUsage, Error> {
    let mut sum = ResourceUsage::default();
    for at in 0..cluster.members().len() {
        let pid = cluster.member(at).running()?.pid();
        sum.cpu_seconds += cpu_seconds(pid)?;
        let usage = ResourceUsage::from_pid(pid)?;
        sum.rss_bytes += usage.rss_bytes;
        sum.anonymous_bytes += usage.anonymous_bytes;
    }
    Ok(sum)
}

/// Returns the highest RSS of any member, in MiB.
pub fn resident_mib(cluster: &mut Cluster) -> Result<f64, Error> {
    let mut largest = 0;
    for at in 0..cluster.members().len() {
        largest = largest.max(ResourceUsage::from_pid(cluster.member(at).running()?.pid())?.rss_bytes);
    }
    Ok(largest as f64 / MIB)
}

/// Returns the idle cluster's CPU time in milliseconds per second.
pub async fn idle_cpu(cluster: &mut Cluster) -> Result<f64, Error> {
    tokio::time::sleep(SETTLE_TIME).await;
    let before = costs(cluster)?;
    tokio::time::sleep(IDLE_DURATION).await;
    let used = costs(cluster)?.cpu_seconds - before.cpu_seconds;
    Ok(1000.0 * used / IDLE_DURATION.as_secs_f64())
}

/// Waits until the members have done the work that earlier writes have left behind, such as RocksDB's compactions.
pub async fn until_idle(cluster: &mut Cluster) -> Result<(), Error> {
    loop {
        let before = costs(cluster)?.cpu_seconds;
        tokio::time::sleep(IDLE_CHECK).await;
        if costs(cluster)?.cpu_seconds - before < IDLE_CHECK.as_secs_f64() / 10.0 {
            return Ok(());
        }
    }
}

/// Returns the size of a member's data directory in MiB.
pub fn data_dir_mib(cluster: &Cluster) -> Result<f64, Error> {
    let dir = cluster.members().iter().map(|member| member.data_dir()).next().unwrap_or_default();
    Ok(allocated_bytes(&dir)?.iter().sum::<u64>() as f64 / MIB)
}

/// Returns each file's disk usage. Counts blocks rather than file lengths, because files may be preallocated or sparse.
pub fn allocated_bytes(dir: &Path) -> Result<Vec<u64>, Error> {
    use std::os::unix::fs::MetadataExt;
    let mut sizes = Vec::new();
    for entry in std::fs::read_dir(dir).map_err(Error::io(format!("measuring {}", dir.display())))?.flatten() {
        // A running member may have deleted the entry meanwhile.
        match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => sizes.extend(allocated_bytes(&entry.path()).unwrap_or_default()),
            metadata => sizes.extend(metadata.map(|file| file.blocks() * 512)),
        }
    }
    Ok(sizes)
}

/// Times a count-only range of all keys, in seconds. Fails unless the count equals `keys`.
pub async fn count(cluster: &mut Cluster, keys: u64) -> Result<f64, Error> {
    let options = GetOptions::new().with_all_keys().with_count_only();
    let (seconds, counted, _) = get(cluster, options).await?;
    ensure_eq(counted, keys, "count of all keys")?;
    Ok(seconds)
}

/// Sends a linearizable range to the first member on an open connection. Returns the seconds that it took, the count in
/// the reply, and the number of returned keys.
pub async fn get(cluster: &mut Cluster, options: GetOptions) -> Result<(f64, u64, u64), Error> {
    let client = connect_without_timeout(&cluster.member(0).endpoint()).await?;
    let mut kv = client.kv_client().max_decoding_message_size(i32::MAX as usize);
    kv.get("one key, to connect", None).await.map_err(Error::client("a range of one key"))?;
    let start = Instant::now();
    let reply = kv.get("", Some(options)).await.map_err(Error::client("a range of all keys"))?;
    Ok((start.elapsed().as_secs_f64(), reply.count().unsigned_abs(), reply.kvs().len() as u64))
}

pub fn ensure_eq(actual: u64, expected: u64, what: &str) -> Result<(), Error> {
    let mismatch = || Error::Unexpected { what: what.to_owned(), detail: format!("{actual} instead of {expected}") };
    if actual == expected { Ok(()) } else { Err(mismatch()) }
}

/// Compacts up to the revision. Returns after the old versions have been removed.
pub async fn compact(endpoint: &str, revision: i64) -> Result<(), Error> {
    let physical = CompactionOptions::new().with_physical();
    let mut client = connect_without_timeout(endpoint).await?;
    client.compact(revision, Some(physical)).await.map(drop).map_err(Error::client("a compaction"))
}

/// Connects without an RPC timeout. With many keys, some RPCs exceed the harness's default.
pub async fn connect_without_timeout(endpoint: &str) -> Result<Client, Error> {
    Client::connect([endpoint.to_owned()], None).await.map_err(Error::client("connecting"))
}

/// Saves a snapshot of the first member and returns the seconds that it took.
pub async fn save_snapshot(cluster: &mut Cluster) -> Result<f64, Error> {
    let file = cluster.dir().join("saved.db");
    let seconds = save_snapshot_to(cluster, Flavour::Upstream, &file).await?;
    std::fs::remove_file(&file).map_err(Error::io(format!("removing {}", file.display())))?;
    Ok(seconds)
}

/// Like [`save_snapshot`], but keeps the snapshot in `file`.
pub async fn save_snapshot_to(cluster: &Cluster, etcdctl: Flavour, file: &Path) -> Result<f64, Error> {
    let endpoint = [cluster.members()[0].endpoint()];
    let start = Instant::now();
    let ctl = Ctl::etcdctl(etcdctl, &endpoint)?.timeout(STEP_TIMEOUT);
    ctl.run(&["snapshot", "save", &file.to_string_lossy()]).await?.success()?;
    Ok(start.elapsed().as_secs_f64())
}

/// Stops all members, and returns the seconds from their start until each is healthy.
pub async fn restart(cluster: &mut Cluster) -> Result<f64, Error> {
    for at in 0..cluster.members().len() {
        cluster.member(at).terminate().await?;
    }
    start(cluster).await
}

/// Starts all members, and returns the seconds until each is healthy.
pub async fn start(cluster: &mut Cluster) -> Result<f64, Error> {
    let members = cluster.members().len();
    let started = Instant::now();
    for at in 0..members {
        cluster.launch(at)?;
    }
    for at in 0..members {
        // A large store can take longer than the harness waits.
        wait::until("the start of a member", STEP_TIMEOUT, async || match cluster.member(at).ready().await {
            Err(Error::Timeout { last, .. }) => Ok(Check::Pending(last)),
            ready => ready.map(Check::Ready),
        })
        .await?;
    }
    Ok(started.elapsed().as_secs_f64())
}
