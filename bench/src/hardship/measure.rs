//! Measures each fault on a new cluster under load, for both servers and in several rounds.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use quorate_e2e::Error;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::machines::Machines;

use super::faults;
use super::load::{Figures, Load};
use super::rows::{ROWS, Row};
use super::table::{Rounds, cells, table};
use crate::publish::publish;
use crate::rows::FLAVOURS;

/// Causes failures of disks, machines and networks in upstream's clusters and in ours, and prints how clients are
/// affected.
#[derive(Args)]
pub struct Arguments {
    /// Number of rounds. The table shows medians.
    #[arg(long, default_value_t = 3, value_parser = crate::amount::count::<usize>)]
    rounds: usize,
    /// Measures only faults whose name contains this text.
    #[arg(long, default_value = "")]
    only: String,
    /// Also writes the table to this file.
    #[arg(long)]
    output: Option<PathBuf>,
}

pub async fn measure(arguments: &Arguments) -> Result<(), Error> {
    let rows: Vec<Row> = ROWS.into_iter().filter(|row| row.name.contains(&arguments.only)).collect();
    let mut seen: Vec<(&str, [Rounds; 2])> = rows.iter().map(|row| (row.name, Default::default())).collect();
    for round in 0..arguments.rounds {
        for (at, (row, (_, rounds))) in rows.iter().zip(&mut seen).enumerate() {
            let mut order = [0, 1];
            order.rotate_left((round + at) % 2);
            for server in order {
                let figures = run(row, FLAVOURS[server]).await?;
                eprintln!("round {}: {}: {}: {}", round + 1, row.name, FLAVOURS[server], cells(figures));
                rounds[server].push(figures);
            }
        }
    }
    let table = table(&seen);
    publish(&table, arguments.output.as_deref())
}

/// Measures a fault on a new cluster. Returns `None` if the cluster had no leader.
async fn run(row: &Row, flavour: Flavour) -> Result<Option<Figures>, Error> {
    let mut cluster = Machines::prepare(flavour, row.members, row.flags).await?;
    (0..row.members).try_for_each(|at| cluster.launch(at))?;
    let Some(leader) = cluster.leader().await? else { return Ok(None) };
    faults::prepare(row.fault, &mut cluster, leader).await?;
    let load = Load::connect(&cluster.endpoints()).await?;
    let time = Duration::from_secs(row.seconds);
    let (endured, writes) = load
        .run(async {
            load.warm_up().await?;
            let Some(leader) = cluster.leader().await? else { return Ok(None) };
            let begun = load.elapsed();
            faults::endure(row.fault, &mut cluster, leader, time).await?;
            Ok::<_, Error>(Some(begun..begun + time))
        })
        .await;
    let Some(span) = endured? else { return Ok(None) };
    let figures = Figures::of(&writes, &span);
    Ok((figures.succeeded > 0.0 || cluster.has_leader().await).then_some(figures))
}
