//! The load that the server is optimised for.
//!
//! The compiler optimises code that never ran for size, so the load covers every path whose speed matters. Most of its
//! time goes to requests that arrive one by one, as in real clusters.

use std::path::Path;
use std::time::Duration;

use super::cluster::{Cluster, Setup};
use crate::paths::Paths;
use crate::run::Failure;

/// Arguments of etcd's `benchmark`, for one client at a time.
const SINGLE: [&str; 6] = [
    "put --total=400 --val-size=256 --key-space-size=1000",
    "range /registry/pod --total=400",
    "range /registry/pod --total=50 --consistency=s",
    // Reads a key, then writes it if its revision is unchanged, as kube-apiserver does.
    "stm --total=150 --keys=100 --txn-wr-percent=100 --isolation=s --val-size=2048",
    "watch-latency --put-total=150 --put-rate=300 --streams=1 --watchers-per-stream=1 --prevkv --val-size=2048",
    "lease-keepalive --total=100",
];

/// The same for many clients at once.
const BURSTS: [&str; 6] = [
    "put --total=4000 --clients=200 --conns=10 --val-size=256 --key-space-size=4000",
    "range /registry/pod --total=4000 --clients=200 --conns=10",
    "txn-put --total=200 --clients=10 --txn-ops=8 --key-space-size=4000",
    "range ! ~ --total=20 --clients=2 --limit=500",
    "range ! ~ --total=10 --count-only",
    "watch-latency --put-total=20 --streams=10 --watchers-per-stream=10",
];

/// Arguments of `etcdctl`.
const MAINTENANCE: [&str; 6] = [
    "get --from-key !",
    "get --from-key ! --keys-only --rev=1000",
    "del ! 0 --range",
    "compaction 6000 --physical",
    "endpoint hashkv",
    "snapshot save snapshot.db",
];

/// Runs the load on clusters of `binary` in `dir`. The members write their counters to the directory `counters`.
pub(super) fn run(paths: &Paths, binary: &Path, dir: &Path, counters: &Path) -> Result<(), Failure> {
    // A member with one thread has no worker threads.
    for (scheme, threads) in [("http", 1), ("https", 4)] {
        let mut cluster = Cluster::start(Setup { paths, binary, dir: dir.join(scheme), counters, scheme, threads })?;
        load(&mut cluster)?;
        cluster.stop()?;
    }
    Ok(())
}

fn load(cluster: &mut Cluster) -> Result<(), Failure> {
    // The output is `lease ID granted with TTL(10s)`.
    let granted = cluster.etcdctl(&[0], "lease grant 10")?;
    let lease = granted.split_whitespace().nth(1).unwrap_or_default();
    cluster.etcdctl(&[0], &format!("put /registry/event expires --lease={lease}"))?;
    cluster.etcdctl(&[0], "put /registry/pod running")?;
    for member in Cluster::ALL {
        SINGLE.iter().try_for_each(|arguments| cluster.benchmark(&[member], arguments))?;
    }
    #[expect(clippy::disallowed_methods, reason = "idle time is part of the load")]
    std::thread::sleep(Duration::from_secs(2));

    // This member misses so many entries that it needs a snapshot.
    cluster.stop_member(2)?;
    cluster.wait_until_healthy(&[0, 1])?;
    BURSTS.iter().try_for_each(|arguments| cluster.benchmark(&[0, 1], arguments))?;
    cluster.start_member(2)?;
    cluster.wait_until_healthy(&Cluster::ALL)?;
    MAINTENANCE.iter().try_for_each(|arguments| cluster.etcdctl(&[2], arguments).map(drop))
}
