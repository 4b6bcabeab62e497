//! Measures each fault on a new cluster under load, for both servers and in several rounds.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use quorate_e2e::Error;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::environment::machines::Machines;

use super::distance::{self, ROUND_TRIPS_MS, Samples};
use super::load::{Load, WriteStats};
use super::scenarios::{SCENARIOS, Scenario};
use super::table::{Rounds, cells, table};
use super::{distance_table, faults};
use crate::report::publish::publish;
use crate::report::rows::FLAVOURS;

/// Injects disk, process and network faults and WAN latency into etcd and Quorate, and prints how clients are affected.
#[derive(Args)]
pub struct Arguments {
    /// Number of rounds. The fault table shows medians; the WAN latency table pools all rounds.
    #[arg(long, default_value_t = 3, value_parser = crate::amount::count::<usize>)]
    rounds: usize,
    /// Measures only rows whose name contains this string. "between" selects the WAN latency rows.
    #[arg(long, default_value = "")]
    only: String,
    /// Also writes the tables to this file.
    #[arg(long)]
    output: Option<PathBuf>,
}

pub async fn measure(arguments: &Arguments) -> Result<(), Error> {
    let tables = [measure_faults(arguments).await?, measure_distances(arguments).await?];
    let tables: Vec<String> = tables.into_iter().flatten().collect();
    publish(&tables.join("\n"), arguments.output.as_deref())
}

/// Returns the order in which to measure etcd and Quorate, as indexes into [`FLAVOURS`]. It alternates between rounds
/// and between table rows, so that neither server always goes first.
fn order(round: usize, row: usize) -> [usize; 2] {
    let first = (round + row) % 2;
    [first, 1 - first]
}

/// Returns the WAN latency table, or `None` if `--only` selects none of its rows.
async fn measure_distances(arguments: &Arguments) -> Result<Option<String>, Error> {
    let selected = ROUND_TRIPS_MS.into_iter().filter(|ms| distance::name(*ms).contains(&arguments.only));
    let mut rows: Vec<(u64, [Samples; 2])> = selected.map(|ms| (ms, Default::default())).collect();
    for round in 0..arguments.rounds {
        for (at, (round_trip_ms, all)) in rows.iter_mut().enumerate() {
            for server in order(round, at) {
                let samples = distance::run(*round_trip_ms, FLAVOURS[server]).await?;
                let (name, cells) = (distance::name(*round_trip_ms), distance_table::cells(&samples));
                eprintln!("round {}: {name}: {}: {cells}", round + 1, FLAVOURS[server]);
                all[server].add(samples);
            }
        }
    }
    Ok((!rows.is_empty()).then(|| distance_table::table(&rows)))
}

/// Returns the fault table, or `None` if `--only` selects none of its rows.
async fn measure_faults(arguments: &Arguments) -> Result<Option<String>, Error> {
    let rows: Vec<Scenario> = SCENARIOS.into_iter().filter(|row| row.name.contains(&arguments.only)).collect();
    let mut samples: Vec<(&str, [Rounds; 2])> = rows.iter().map(|row| (row.name, Default::default())).collect();
    for round in 0..arguments.rounds {
        for (at, (row, (_, rounds))) in rows.iter().zip(&mut samples).enumerate() {
            for server in order(round, at) {
                let figures = run(row, FLAVOURS[server]).await?;
                eprintln!("round {}: {}: {}: {}", round + 1, row.name, FLAVOURS[server], cells(figures));
                rounds[server].push(figures);
            }
        }
    }
    Ok((!samples.is_empty()).then(|| table(&samples)))
}

/// Measures a fault on a new cluster. Returns `None` if the cluster had no leader.
async fn run(row: &Scenario, flavour: Flavour) -> Result<Option<WriteStats>, Error> {
    let mut cluster = Machines::prepare(flavour, row.members, row.flags).await?;
    (0..row.members).try_for_each(|at| cluster.launch(at))?;
    let Some(leader) = cluster.leader().await? else { return Ok(None) };
    faults::prepare(row.fault, &mut cluster, leader).await?;
    let load = Load::connect(&cluster.endpoints()).await?;
    let time = Duration::from_secs(row.seconds);
    let (fault_span, writes) = load
        .run(async {
            load.warm_up().await?;
            let Some(leader) = cluster.leader().await? else { return Ok(None) };
            let started = load.elapsed();
            faults::inject(row.fault, &mut cluster, leader, time).await?;
            Ok::<_, Error>(Some(started..started + time))
        })
        .await;
    let Some(span) = fault_span? else { return Ok(None) };
    let figures = WriteStats::from_writes(&writes, &span);
    Ok((figures.succeeded > 0.0 || cluster.has_leader().await).then_some(figures))
}
