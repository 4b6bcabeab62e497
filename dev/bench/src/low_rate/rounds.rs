//! Puts loads on all servers in interleaved rounds, and records what they cost.

use std::time::Duration;

use quorate_e2e::Error;

use super::Arguments;
use super::load::{Clients, Load, Run, connect_to_members};
use super::server::{Server, Transport};
use crate::driver::counters::{SyscallCounter, WakeUps, cpu_seconds};
use crate::report::statistics::percentile;
use crate::report::table::{COUNT, Metric, Table, higher, lower};

/// Pause between connecting and measuring. etcd commits the puts that were sent while connecting within 100 ms.
const SETTLE_TIME: Duration = Duration::from_millis(120);
/// Maximum duration of a run that counts system calls.
const COUNT_DURATION: Duration = Duration::from_secs(1);

pub async fn measure(arguments: &Arguments, transport: Transport, loads: &[Load]) -> Result<Table, Error> {
    let duration = Duration::from_millis(arguments.millis.into());
    let mut servers = Server::start_all(transport, arguments.baseline.as_deref()).await?;
    let group = |load: Load| if transport == Transport::Tls { format!("{load}, mTLS") } else { load.to_string() };
    let mut table = Table::default();
    for round in 0..arguments.rounds {
        for &load in loads {
            let mut order: Vec<_> = servers.iter_mut().filter(|(_, server)| load.applies_to(server)).collect();
            let first = round % order.len();
            order.rotate_left(first);
            for (name, server) in order {
                table.record(&group(load), name, time(server, load, duration).await?);
            }
        }
    }
    for &load in loads {
        for (name, server) in servers.iter_mut().filter(|(_, server)| load.applies_to(server)) {
            let syscalls = count_syscalls(server, load, duration.min(COUNT_DURATION)).await?;
            table.row(&group(load), lower("system calls", count_unit(load))).extend(name, syscalls);
        }
    }
    Ok(table)
}

/// Costs are per request, or per second if there are none.
fn count_unit(load: Load) -> &'static str {
    if load == Load::Idle { "/s" } else { COUNT }
}

/// Returns the figures of one round. Those that don't apply to the load are NaN.
async fn time(server: &mut Server, load: Load, duration: Duration) -> Result<[(Metric<'static>, f64); 7], Error> {
    let pids = server.pids()?;
    let cpu = || pids.iter().copied().map(cpu_seconds).sum::<Result<f64, Error>>();
    let mut clients = connect(server, load).await?;
    let (wake_ups_before, cpu_before) = (WakeUps::read(&pids)?, cpu()?);
    let Run { calls, event_millis, units } = clients.run(duration).await?;
    let (cpu_after, wake_ups_after) = (cpu()?, WakeUps::read(&pids)?);
    disconnect(server, clients).await?;
    if let Some(failure) = &calls.failure {
        eprintln!("{load}: some requests failed, and don't count as completed: {failure:?}");
    }
    let is_idle = load == Load::Idle;
    Ok([
        (higher("completed", "/s"), if is_idle { f64::NAN } else { calls.per_second() }),
        (lower("CPU time", if is_idle { "ms/s" } else { "ms" }), (cpu_after - cpu_before) * 1000.0 / units),
        (lower("p50", "ms"), percentile(&calls.millis, 50)),
        (lower("p99", "ms"), percentile(&calls.millis, 99)),
        (lower("event p50", "ms"), percentile(&event_millis, 50)),
        (lower("event p99", "ms"), percentile(&event_millis, 99)),
        (lower("wake-ups", count_unit(load)), wake_ups_after.since(&wake_ups_before) as f64 / units),
    ])
}

/// Returns `None` if perf doesn't start, because the other figures are useful without it.
async fn count_syscalls(server: &mut Server, load: Load, duration: Duration) -> Result<Option<f64>, Error> {
    let mut clients = connect(server, load).await?;
    let counter = match SyscallCounter::start(&server.pids()?).await {
        Ok(counter) => counter,
        Err(error) => {
            eprintln!("{load}: system calls aren't counted, which needs perf and root: {error}");
            return Ok(None);
        }
    };
    let run = clients.run(duration).await?;
    let syscalls = counter.finish().await?;
    disconnect(server, clients).await?;
    Ok(Some(syscalls as f64 / run.units))
}

async fn connect(server: &Server, load: Load) -> Result<Clients, Error> {
    let clients = Box::pin(Clients::connect(server, load)).await?;
    tokio::time::sleep(SETTLE_TIME).await;
    Ok(clients)
}

/// Also waits for the backlog of an overloaded cluster, which would slow the next server down.
async fn disconnect(server: &Server, clients: Clients) -> Result<(), Error> {
    drop(clients);
    if let Server::Cluster { cluster, .. } = server {
        connect_to_members(cluster).await?;
    }
    Ok(())
}
