//! Measures requests that arrive one by one, so that batching can't hide their cost.
//!
//! [`rounds`] puts each [`load`] on each [`server`], one of which is the [`floor`]. [`table`] formats the results.
//! [`commands`] times etcdctl.

mod commands;
pub(crate) mod floor;
mod load;
mod rounds;
mod server;
mod table;

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use quorate_e2e::Error;

use self::load::Load;
use self::server::Transport;
use crate::report::publish::publish;

/// Measures CPU time, latency, wake-ups and system calls of requests that arrive one by one.
#[derive(Args)]
pub struct Arguments {
    /// Measures only this part.
    #[arg(long)]
    only: Option<Part>,
    /// Number of rounds. The tables show medians.
    #[arg(long, default_value_t = 5, value_parser = crate::amount::count::<usize>)]
    rounds: usize,
    /// Duration of each load in a round, in milliseconds.
    #[arg(long, default_value_t = 2500, value_parser = crate::amount::count::<u32>)]
    millis: u32,
    /// Directory with the `etcd` of another Quorate build, to compare with in the parts `goals` and `rates`.
    #[arg(long, value_name = "DIR")]
    baseline: Option<PathBuf>,
    /// Also writes the tables to this file.
    #[arg(long)]
    output: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    Goals,
    Rates,
    Commands,
}

pub async fn measure(arguments: &Arguments) -> Result<(), Error> {
    let mut tables = Vec::new();
    if arguments.only != Some(Part::Commands) {
        tables.push(format!(
            "Three members on one machine, medians of {} interleaved rounds. CPU time, wake-ups and system calls are \
             those of all three: per request, or per second when idle.\n",
            arguments.rounds
        ));
    }
    for part in Part::value_variants().iter().filter(|part| arguments.only.is_none_or(|only| only == **part)) {
        match part {
            Part::Goals => {
                let mut loads = table::GOALS.map(|(load, ..)| load).to_vec();
                loads.dedup();
                let series = rounds::measure(arguments, Transport::Plain, &loads).await?;
                tables.extend([table::goals(&series), table::details(&series)]);
            }
            Part::Rates => {
                let rates = [50, 500, 5000];
                let loads = [rates.map(Load::Reads), rates.map(Load::WatchedPuts)].concat();
                for (transport, caption) in [(Transport::Plain, "Without TLS"), (Transport::Tls, "With mutual TLS")] {
                    let series = rounds::measure(arguments, transport, &loads).await?;
                    tables.push(format!("{caption}:\n\n{}", table::details(&series)));
                }
            }
            Part::Commands => tables.push(commands::measure(arguments.rounds).await?),
        }
    }
    publish(&tables.join("\n"), arguments.output.as_deref())
}
