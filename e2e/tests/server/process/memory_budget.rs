//! A busy member with a small store stays within a small memory budget.

use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::environment::cgroup::Cgroup;
use quorate_e2e::resource_usage::ResourceUsage;

const BUDGET_BYTES: u64 = 96 << 20;

#[tokio::test]
async fn caches_fit_gomemlimit() {
    let mut cluster = Cluster::builder(Flavour::Quorate, 1).prepare().unwrap();
    cluster.member(0).environment("GOMEMLIMIT", "96MiB");
    fill_caches(cluster).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn caches_fit_cgroup_limit() {
    let cgroup = Cgroup::new().unwrap();
    let mut cluster = Cluster::builder(Flavour::Quorate, 1).prepare().unwrap();
    cgroup.limit_memory(cluster.member(0), BUDGET_BYTES).unwrap();
    fill_caches(cluster).await;
}

/// Rewrites and reads 20 MB five times.
async fn fill_caches(mut cluster: Cluster) {
    cluster.launch_all().await.unwrap();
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
