//! A member fits its caches into a small memory budget, and says so if its index doesn't fit.

use std::time::Duration;

use etcd_client::{Txn, TxnOp};
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::environment::cgroup::Cgroup;
use quorate_e2e::member::Member;
use quorate_e2e::resource_usage::ResourceUsage;
use quorate_e2e::wait::{self, Check};

pub const BUDGET_BYTES: u64 = 96 << 20;
const TIMEOUT: Duration = Duration::from_secs(60);

pub async fn wait_for_metric(member: &Member, series: &str, accepts: impl Fn(u64) -> bool) -> u64 {
    let check = async || {
        let (_, metrics) = member.get("/metrics").await?;
        let value = metrics.lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok());
        Ok(Check::from_result(value.filter(|value| accepts(*value)).ok_or(format!("{value:?}"))))
    };
    wait::slowly_until(series, TIMEOUT, check).await.unwrap()
}

#[tokio::test]
async fn caches_fit_gomemlimit() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 1).prepare().unwrap();
    cluster.member(0).environment("GOMEMLIMIT", "96MiB");
    cluster.launch_all().await.unwrap();
    fill_caches(cluster).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn caches_fit_cgroup_limit() {
    let cgroup = Cgroup::new().unwrap();
    let mut cluster = Cluster::builder(Flavour::Quorate, 1).prepare().unwrap();
    cgroup.limit_memory(cluster.member(0), BUDGET_BYTES).unwrap();
    cluster.launch_all().await.unwrap();
    fill_caches(cluster).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn caches_follow_resized_cgroup() {
    let cgroup = Cgroup::new().unwrap();
    let mut cluster = Cluster::builder(Flavour::Quorate, 1).prepare().unwrap();
    cgroup.limit_memory(cluster.member(0), 1 << 30).unwrap();
    cluster.launch_all().await.unwrap();
    for limit in [2 << 30, BUDGET_BYTES] {
        cgroup.limit_memory(cluster.member(0), limit).unwrap();
        wait_for_metric(cluster.member(0), "quorate_memory_budget_bytes", |bytes| bytes == limit).await;
    }
    fill_caches(cluster).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn start_with_too_large_index_logs_limit_that_works() {
    let cgroup = Cgroup::new().unwrap();
    let mut cluster = Cluster::builder(Flavour::Quorate, 1).start().await.unwrap();
    let mut client = cluster.client().await.unwrap();
    for txn in 0..1000 {
        let puts: Vec<_> = (0..100).map(|put| TxnOp::put(format!("{txn}/{put:<1000}"), "", None)).collect();
        client.txn(Txn::new().and_then(puts)).await.unwrap();
    }
    let member = cluster.member(0);
    member.terminate().await.unwrap();
    cgroup.limit_memory(member, BUDGET_BYTES).unwrap();
    member.start(&member.initial_entry()).unwrap();
    let logged = async || {
        let log = std::fs::read_to_string(member.log_file()).unwrap();
        let needed =
            log.lines().find_map(|line| serde_json::from_str::<serde_json::Value>(line).ok()?["needed-mib"].as_u64());
        Ok(Check::from_result(needed.ok_or("not logged")))
    };
    let needed_mib = wait::slowly_until("the needed memory", TIMEOUT, logged).await.unwrap();
    member.kill().unwrap();
    cgroup.limit_memory(member, needed_mib << 20).unwrap();
    member.start(&member.initial_entry()).unwrap();
    member.ready().await.unwrap();
    let index_mib = wait_for_metric(member, r#"quorate_memory_used_bytes{part="index"}"#, |_| true).await >> 20;
    assert!((3 * index_mib..5 * index_mib).contains(&needed_mib), "{needed_mib} MiB for {index_mib} MiB");
}

/// Rewrites and reads 20 MB five times.
async fn fill_caches(mut cluster: Cluster) {
    let pid = cluster.member(0).running().unwrap().pid();
    let mut client = cluster.client().await.unwrap();
    // Events are buffered only while there is a stream.
    let _watch = client.watch("idle", None).await.unwrap();
    for write in 0..2000 {
        let key = (write % 400).to_string();
        client.get(key.clone(), None).await.unwrap();
        client.put(key, vec![1; 50_000], None).await.unwrap();
        let bytes = ResourceUsage::from_pid(pid).unwrap().anonymous_bytes;
        assert!(bytes < BUDGET_BYTES, "{} MiB after {write} writes", bytes >> 20);
    }
}
