//! Measures how limits isolate tenants ([`flood`]), what the audit log costs ([`cpu`]), and `du` and `top` on a large
//! store ([`insight`]).

mod cpu;
mod flood;
mod insight;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use quorate_e2e::Error;
use quorate_e2e::cluster::Cluster;
use tonic::transport::Endpoint;

use crate::report::table::Table;

/// Measures a quiet tenant during another's flood, the audit log's CPU time, and du and top on a million keys.
#[derive(Args)]
pub struct Arguments {
    /// Measures only this part.
    #[arg(long)]
    only: Option<Part>,
    /// Number of rounds. The tables show medians.
    #[arg(long, default_value_t = 3, value_parser = crate::amount::count::<usize>)]
    rounds: usize,
    /// Duration of each latency measurement.
    #[arg(long, default_value_t = 4, value_parser = crate::amount::count::<u32>)]
    seconds: u32,
    #[command(flatten)]
    flood: flood::Flood,
    /// Factor for the number of requests in the part `cpu`.
    #[arg(long, default_value_t = 1.0, value_parser = crate::amount::factor)]
    scale: f64,
    /// Another server binary to compare with in the part `cpu`.
    #[arg(long)]
    baseline: Option<PathBuf>,
    /// Number of keys in the part `insight`.
    #[arg(long, default_value_t = 1_000_000, value_parser = crate::amount::count::<usize>)]
    keys: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    Flood,
    Cpu,
    Insight,
}

impl Arguments {
    fn duration(&self) -> Duration {
        Duration::from_secs(self.seconds.into())
    }
}

pub async fn measure(arguments: &Arguments) -> Result<Vec<Table>, Error> {
    let mut tables = Vec::new();
    for part in Part::value_variants().iter().filter(|part| arguments.only.is_none_or(|only| only == **part)) {
        tables.push(match part {
            Part::Flood => flood::measure(arguments).await?,
            Part::Cpu => cpu::measure(arguments).await?,
            Part::Insight => insight::measure(arguments).await?,
        });
    }
    Ok(tables)
}

/// Returns the first member's endpoint for Quorate's own services, which etcd's client lacks.
fn endpoint(cluster: &Cluster) -> Result<Endpoint, Error> {
    Endpoint::from_shared(cluster.members()[0].client_url()).map_err(failed("a client URL"))
}

fn failed<E: ToString>(what: &'static str) -> impl FnOnce(E) -> Error {
    move |error| Error::Unexpected { what: what.to_owned(), detail: error.to_string() }
}
