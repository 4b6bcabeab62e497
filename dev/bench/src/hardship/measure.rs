//! Measures each fault on a new cluster under load, for both servers and in several rounds.

use std::time::Duration;

use clap::Args;
use quorate_e2e::Error;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::environment::machines::Machines;

use super::distance::{self, ROUND_TRIPS_MS};
use super::faults;
use super::load::{Load, WriteStats};
use super::scenarios::{SCENARIOS, Scenario};
use crate::report::table::{COUNT, FLAVOURS, Table, column, lower};

/// The row that has 1 for a round without a leader. It is left out if there was none.
const LEADERLESS: &str = "no leader";

/// Injects disk, process and network faults and WAN latency into etcd and Quorate, and prints how clients are affected.
#[derive(Args)]
pub struct Arguments {
    /// Number of rounds. The tables show medians.
    #[arg(long, default_value_t = 3, value_parser = crate::amount::count::<usize>)]
    rounds: usize,
    /// Measures only rows whose name contains this string. "between" selects the WAN latency rows, and "faults"
    /// all others.
    #[arg(long, default_value = "")]
    only: String,
}

pub async fn measure(arguments: &Arguments) -> Result<Vec<Table>, Error> {
    let mut tables = vec![measure_faults(arguments).await?, measure_distances(arguments).await?];
    tables.retain(|table| !table.rows.is_empty());
    if tables.is_empty() {
        return Err(Error::Unexpected {
            what: "--only must be \"faults\", \"between\", or a part of one of these names".into(),
            detail: SCENARIOS.map(|row| row.name).join("; "),
        });
    }
    Ok(tables)
}

/// Returns the order in which to measure etcd and Quorate. It alternates between rounds and between table rows, so that
/// neither server always goes first.
fn order(round: usize, row: usize) -> [Flavour; 2] {
    let first = (round + row) % 2;
    [FLAVOURS[first], FLAVOURS[1 - first]]
}

async fn measure_distances(arguments: &Arguments) -> Result<Table, Error> {
    let mut table = Table::new(
        "Three members with default flags and the same RTT between each pair, for 8 s. Clients next to the leader and \
         a follower each send 50 writes and 50 linearizable reads per second, open loop. Differences of up to 20 ms, \
         or 0.5 % of the requests, also count as noise.",
    );
    for round in 0..arguments.rounds {
        let selected = ROUND_TRIPS_MS.into_iter().filter(|ms| distance::name(*ms).contains(&arguments.only));
        for (at, round_trip_ms) in selected.enumerate() {
            for flavour in order(round, at) {
                let samples = distance::run(round_trip_ms, flavour).await?;
                table.record(&distance::name(round_trip_ms), column(flavour), samples.figures());
            }
        }
    }
    Ok(table)
}

async fn measure_faults(arguments: &Arguments) -> Result<Table, Error> {
    let mut table = Table::new(
        "Each fault gets a new cluster of three, for 15 or 20 s. Differences of up to 100 ms in the gap, 0.5 % of the \
         writes, or 20 ms in p99 also count as noise.",
    );
    for round in 0..arguments.rounds {
        let selected = SCENARIOS.iter().filter(|row| arguments.only == "faults" || row.name.contains(&arguments.only));
        for (at, row) in selected.enumerate() {
            for flavour in order(round, at) {
                let stats = run(row, flavour).await?;
                let outage = WriteStats::outage(Duration::from_secs(row.seconds));
                table.record(row.name, column(flavour), stats.unwrap_or(outage).figures());
                table
                    .row(row.name, lower(LEADERLESS, COUNT))
                    .extend(column(flavour), [u8::from(stats.is_none()).into()]);
            }
        }
    }
    table.rows.retain(|row| row.what != LEADERLESS || row.samples.iter().any(|(_, rounds)| rounds.contains(&1.0)));
    Ok(table)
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
