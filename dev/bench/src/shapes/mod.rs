//! Loads that are described by a few numbers, their shape. A benchmark with one shape hides the faults of all others.
//! So `search` draws shapes at random, and reports those in which Quorate does worst beside etcd.

mod requests;
mod stream;
mod watches;

use std::fmt;
use std::time::Duration;

use clap::{Args, ValueEnum};
use quorate_e2e::Error;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::cluster::Cluster;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use requests::RequestShape;
use watches::WatchShape;

use crate::driver::figures::QUOTA;
use crate::report::statistics::median;
use crate::report::table::{ETCD, FLAVOURS, Metric, QUORATE, Table, column, lower};

/// A server that needs longer for a shape counts as taking this long.
const TIMEOUT: Duration = Duration::from_secs(60);
const TIME: Metric = lower("time", "ms");
const CPU: Metric = lower("CPU time", "ms");
const WORST_SHAPES: usize = 5;

type Figures = Vec<(Metric<'static>, f64)>;

/// Runs random shapes of load on etcd and Quorate, and prints the median ratio and the worst shapes.
#[derive(Args)]
pub struct SearchArguments {
    /// Number of shapes.
    #[arg(long, default_value_t = 100, value_parser = crate::amount::count::<u64>)]
    shapes: u64,
    /// The seed of the first shape. Each further shape has the next one. The default is random.
    #[arg(long)]
    seed: Option<u32>,
    /// Runs only these seeds, to examine their shapes.
    #[arg(long, value_delimiter = ',', conflicts_with_all = ["shapes", "seed"])]
    seeds: Vec<u64>,
    /// Skips the shapes of other kinds.
    #[arg(long)]
    only: Option<Kind>,
}

/// Runs watches that resume, that have `prev_kv`, and that fan out, and prints their time and cost.
#[derive(Args)]
pub struct WatchesArguments {
    /// Number of rounds. The table shows medians.
    #[arg(long, default_value_t = 3, value_parser = crate::amount::count::<usize>)]
    rounds: usize,
    /// Multiplies the number of writes.
    #[arg(long, default_value_t = 1.0, value_parser = crate::amount::factor)]
    scale: f64,
    /// Runs only the shapes whose name contains this text.
    #[arg(long, default_value = "")]
    only: String,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum Kind {
    Watch,
    Range,
    Txn,
    Lease,
}

enum Shape {
    Watch(WatchShape),
    Requests(RequestShape),
}

pub async fn search(arguments: &SearchArguments) -> Result<Vec<Table>, Error> {
    let first = u64::from(arguments.seed.unwrap_or_else(rand::random));
    let is_wanted = |seed: &u64| arguments.only.is_none_or(|only| Shape::draw(*seed).0 == only);
    let seeds = match &arguments.seeds[..] {
        [] => (first..).filter(is_wanted).take(arguments.shapes as usize).collect(),
        seeds => seeds.to_vec(),
    };
    let mut results = Vec::new();
    for (round, seed) in seeds.iter().enumerate() {
        let ((_, shape), mut table) = (Shape::draw(*seed), Table::default());
        shape.compare(&format!("seed {seed}: {shape}"), round, &mut table).await?;
        table.rows.retain(|row| [TIME.what, CPU.what].contains(&row.what.as_str()));
        let ratios = Vec::from_iter(table.rows.iter().map(|row| row.median(QUORATE) / row.median(ETCD)));
        eprintln!("seed {seed}: ratios {ratios:.2?}");
        results.push((ratios, table.rows));
    }
    let [time, cpu] = [0, 1].map(|at| median(results.iter().map(|(ratios, _)| ratios[at]).collect()));
    let worst = |ratios: &[f64]| ratios.iter().copied().fold(0.0, f64::max);
    results.sort_by(|(one, _), (other, _)| worst(other).total_cmp(&worst(one)));
    let caption = format!(
        "{} random shapes, each on a new single member. In the median, Quorate needs {time:.2} of etcd's time, and \
         {cpu:.2} of its CPU time. These are its worst shapes. Figures are for all of a watch's events, or for 1,000 \
         requests.",
        seeds.len()
    );
    let rows = results.into_iter().take(WORST_SHAPES).flat_map(|(_, rows)| rows).collect();
    Ok(vec![Table { rows, ..Table::new(caption) }])
}

pub async fn measure_watches(arguments: &WatchesArguments) -> Result<Vec<Table>, Error> {
    let mut table = Table::new(format!(
        "One member. The time runs from opening the streams until they have all events. The delay is the time from the \
         last write to the last event. Runs of each server: {}.",
        arguments.rounds
    ));
    let shapes = WatchShape::named(arguments.scale).into_iter().filter(|(name, _)| name.contains(&arguments.only));
    for (name, shape) in shapes {
        let shape = Shape::Watch(shape);
        for round in 0..arguments.rounds {
            shape.compare(name, round, &mut table).await?;
        }
    }
    Ok(vec![table])
}

impl Shape {
    fn draw(seed: u64) -> (Kind, Self) {
        let random = &mut StdRng::seed_from_u64(seed);
        match random.random_range(0..10) {
            0 | 1 => (Kind::Range, Self::Requests(RequestShape::range(random))),
            2 => (Kind::Txn, Self::Requests(RequestShape::txn(random))),
            3 => (Kind::Lease, Self::Requests(RequestShape::lease(random))),
            _ => (Kind::Watch, Self::Watch(WatchShape::draw(random))),
        }
    }

    /// Runs the shape on both servers, whose order alternates with the round.
    async fn compare(&self, name: &str, round: usize, table: &mut Table) -> Result<(), Error> {
        let mut order = FLAVOURS;
        order.rotate_left(round % 2);
        for flavour in order {
            table.record(name, column(flavour), self.run(flavour).await?);
        }
        Ok(())
    }

    async fn run(&self, flavour: Flavour) -> Result<Figures, Error> {
        let mut cluster = Cluster::builder(flavour, 1).flag(QUOTA).start().await?;
        match self {
            Self::Watch(shape) => shape.run(&mut cluster).await,
            Self::Requests(shape) => shape.run(&mut cluster).await,
        }
    }
}

impl fmt::Display for Shape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Watch(shape) => shape.fmt(f),
            Self::Requests(shape) => shape.fmt(f),
        }
    }
}

/// Draws a number from `low` to `high`, such that each order of magnitude is as likely.
fn log_uniform(random: &mut StdRng, low: usize, high: usize) -> usize {
    let ratio = (high.max(low) + 1) as f64 / low as f64;
    (low as f64 * ratio.powf(random.random())) as usize
}

/// Returns the words whose condition holds, each after a comma.
fn options<const N: usize>(words: [(bool, &str); N]) -> String {
    words.iter().filter(|(holds, _)| *holds).flat_map(|(_, word)| [", ", word]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seed_decides_the_shape() {
        let draw = |seed| Shape::draw(seed).1.to_string();
        assert!((0..100).all(|seed| draw(seed) == draw(seed) && draw(seed) != draw(seed + 1)));
    }

    #[test]
    fn numbers_cover_their_bounds_and_stay_within_them() {
        let random = &mut StdRng::seed_from_u64(1);
        let drawn = std::collections::BTreeSet::from_iter((0..1000).map(|_| log_uniform(random, 1, 4)));
        assert_eq!(Vec::from_iter(drawn), [1, 2, 3, 4]);
    }
}
