//! The time of one `etcdctl put` over TLS, from the start of the process to its exit.

use std::time::Instant;

use quorate_e2e::Error;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::tls_cluster::TlsCluster;

use crate::report::table::{FLAVOURS, Table, column, lower};

const CALLS_PER_ROUND: usize = 10;

pub async fn measure(rounds: usize) -> Result<Table, Error> {
    // Both commands call the same cluster, so that the server makes no difference.
    let mut cluster = TlsCluster::prepare(Flavour::Upstream, 3, &[])?;
    cluster.start().await?;
    let mut table = Table::new("Each project's `etcdctl`, against the same etcd cluster.");
    let row = table.row("", lower("one `etcdctl put` over TLS", "ms"));
    for _ in 0..rounds * CALLS_PER_ROUND {
        for flavour in FLAVOURS {
            let etcdctl = cluster.ctl(flavour, Some(&cluster.client))?;
            let started = Instant::now();
            etcdctl.run(&["put", "key", "value"]).await?.success()?;
            row.extend(column(flavour), [started.elapsed().as_secs_f64() * 1000.0]);
        }
    }
    Ok(table)
}
