//! A member's CPU time per request with the defaults and with a full audit log.

use std::fmt::Write as _;

use quorate_e2e::Error;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;

use super::Arguments;
use crate::driver::workload::{KEY, LINEARIZABLE_RANGES, PUTS_TO_LEADER};
use crate::report::statistics::{median, percentile};
use crate::side_by_side;

pub async fn measure(arguments: &Arguments) -> Result<String, Error> {
    let mut servers = start(arguments).await?;
    let mut table = format!(
        "One member, {} interleaved rounds.\n\n| request | server | median CPU µs | lowest | highest | median / {} |\n\
         |---|---|---:|---:|---:|---:|\n",
        arguments.rounds, servers[0].0
    );
    // Ranges come first, because puts leave background work behind.
    for (request, workload) in [("range", LINEARIZABLE_RANGES), ("put", PUTS_TO_LEADER)] {
        let mut micros = vec![Vec::new(); servers.len()];
        for round in 0..arguments.rounds {
            for turn in 0..servers.len() {
                let at = (round + turn) % servers.len();
                let sample = side_by_side::run(&workload, &mut servers[at].1, arguments.scale).await?;
                micros[at].push(sample.cpu_seconds_per_1000 * 1000.0);
            }
        }
        let first = median(micros[0].clone());
        for ((server, _), micros) in servers.iter().zip(micros) {
            eprintln!("{request}, {server}: {micros:.1?} µs");
            let (lowest, highest, median) = (percentile(&micros, 0), percentile(&micros, 100), median(micros));
            let ratio = median / first;
            // Writing to a `String` can't fail.
            let _ = writeln!(table, "| {request} | {server} | {median:.1} | {lowest:.1} | {highest:.1} | {ratio:.3} |");
        }
    }
    Ok(table)
}

/// Starts single members, because only the member that receives a request logs it. Followers would dilute the cost.
async fn start(arguments: &Arguments) -> Result<Vec<(&'static str, Cluster)>, Error> {
    let builder = || Cluster::builder(Flavour::Quorate, 1);
    let mut servers = Vec::new();
    if let Some(binary) = &arguments.baseline {
        let mut baseline = builder().prepare()?;
        baseline.member(0).set_binary(&binary.canonicalize().map_err(Error::io("finding --baseline"))?);
        servers.push(("baseline", baseline));
    }
    let mut audited = builder().flag("--audit-log-maxbackup=1").prepare()?;
    let log = audited.dir().join("audit.log");
    audited.member(0).flag(format!("--audit-log-path={}", log.display()));
    servers.extend([("defaults", builder().prepare()?), ("full audit log", audited)]);
    for (_, cluster) in &mut servers {
        cluster.launch_all().await?;
        cluster.client().await?.put(KEY, "value", None).await.map_err(Error::client("a put"))?;
    }
    Ok(servers)
}
