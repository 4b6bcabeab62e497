//! A member's CPU time per request with the defaults and with a full audit log.

use quorate_e2e::Error;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;

use super::Arguments;
use crate::driver::servers::BASELINE;
use crate::driver::workload::{KEY, LINEARIZABLE_RANGES, PUTS_TO_LEADER};
use crate::report::table::{QUORATE, TIMES, Table, lower};
use crate::side_by_side;

const AUDITED: &str = "full audit log";

pub async fn measure(arguments: &Arguments) -> Result<Table, Error> {
    let mut servers = start(arguments).await?;
    let mut table = Table::new("CPU time per request of one member under 1,000 clients, in interleaved rounds.");
    // Ranges come first, because puts leave background work behind.
    for (request, workload) in [("range", LINEARIZABLE_RANGES), ("put", PUTS_TO_LEADER)] {
        for _ in 0..arguments.rounds {
            let (mut defaults_us, mut audited_us) = (f64::NAN, f64::NAN);
            for (server, cluster) in &mut servers {
                let cpu_us = side_by_side::run(&workload, cluster, arguments.scale).await?.cpu_us;
                match *server {
                    QUORATE => defaults_us = cpu_us,
                    AUDITED => audited_us = cpu_us,
                    _ => table.record(request, server, [(lower("defaults", "µs"), cpu_us)]),
                }
            }
            let figures = [
                (lower("defaults", "µs"), defaults_us),
                (lower(AUDITED, "µs"), audited_us),
                (lower("full audit log, compared with defaults", TIMES), audited_us / defaults_us),
            ];
            table.record(request, QUORATE, figures);
            servers.rotate_left(1);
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
        servers.push((BASELINE, baseline));
    }
    let mut audited = builder().flag("--audit-log-maxbackup=1").prepare()?;
    let log = audited.dir().join("audit.log");
    audited.member(0).flag(format!("--audit-log-path={}", log.display()));
    servers.extend([(QUORATE, builder().prepare()?), (AUDITED, audited)]);
    for (_, cluster) in &mut servers {
        cluster.launch_all().await?;
        cluster.client().await?.put(KEY, "value", None).await.map_err(Error::client("a put"))?;
    }
    Ok(servers)
}
