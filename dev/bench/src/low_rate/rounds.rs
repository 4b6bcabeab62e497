//! Puts loads on all servers in interleaved rounds, and records what they cost.

use std::time::Duration;

use quorate_e2e::Error;

use super::Arguments;
use super::load::{Clients, Load, Run, connect_to_members};
use super::server::{Server, Transport};
use crate::driver::counters::{SyscallCounter, WakeUps, cpu_seconds};
use crate::report::statistics::percentile;

/// Pause between connecting and measuring. etcd commits the puts that were sent while connecting within 100 ms.
const SETTLE_TIME: Duration = Duration::from_millis(120);
/// Maximum duration of a run that counts system calls.
const COUNT_DURATION: Duration = Duration::from_secs(1);

/// The results of one load on one server.
pub struct Series {
    pub load: Load,
    pub server: &'static str,
    pub samples: Vec<Sample>,
    pub syscalls: Option<f64>,
}

/// The figures of one round. Those that don't apply to the load are NaN.
#[derive(Default)]
pub struct Sample {
    pub per_second: f64,
    pub cpu_ms: f64,
    pub p50_ms: f64,
    pub p99_ms: f64,
    pub event_p50_ms: f64,
    pub event_p99_ms: f64,
    pub wake_ups: f64,
}

pub async fn measure(arguments: &Arguments, transport: Transport, loads: &[Load]) -> Result<Vec<Series>, Error> {
    let duration = Duration::from_millis(arguments.millis.into());
    let mut servers = Server::start_all(transport, arguments.baseline.as_deref()).await?;
    // Each series, with the index of its server.
    let mut all: Vec<(usize, Series)> = Vec::new();
    for &load in loads {
        for (at, (name, _)) in servers.iter().enumerate().filter(|(_, (_, server))| load.applies_to(server)) {
            all.push((at, Series { load, server: name, samples: Vec::new(), syscalls: None }));
        }
    }
    for round in 0..arguments.rounds {
        for same_load in all.chunk_by_mut(|(_, a), (_, b)| a.load == b.load) {
            for turn in 0..same_load.len() {
                let (at, Series { load, server, samples, .. }) = &mut same_load[(round + turn) % same_load.len()];
                let sample = time(&mut servers[*at].1, *load, duration).await?;
                let Sample { cpu_ms, per_second, .. } = sample;
                eprintln!("round {}: {load}: {server}: {per_second:.0}/s, {cpu_ms:.3} ms of CPU", round + 1);
                samples.push(sample);
            }
        }
    }
    for (at, series) in &mut all {
        series.syscalls = count_syscalls(&mut servers[*at].1, series.load, duration.min(COUNT_DURATION)).await?;
    }
    Ok(all.into_iter().map(|(_, series)| series).collect())
}

async fn time(server: &mut Server, load: Load, duration: Duration) -> Result<Sample, Error> {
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
    Ok(Sample {
        per_second: calls.per_second(),
        cpu_ms: (cpu_after - cpu_before) * 1000.0 / units,
        p50_ms: percentile(&calls.millis, 50),
        p99_ms: percentile(&calls.millis, 99),
        event_p50_ms: percentile(&event_millis, 50),
        event_p99_ms: percentile(&event_millis, 99),
        wake_ups: wake_ups_after.since(&wake_ups_before) as f64 / units,
    })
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
