//! Measures requests that arrive one by one, so that batching can't hide their cost.
//!
//! [`rounds`] puts each [`load`] on each [`server`], one of which is the [`floor`]. [`commands`] times etcdctl.

mod commands;
pub(crate) mod floor;
mod load;
mod rounds;
mod server;

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use quorate_e2e::Error;

use self::load::Load;
use self::server::Transport;
use crate::report::table::Table;

const GOALS: [Load; 4] = [Load::OneClient, Load::LargePuts(200), Load::Reads(200), Load::Idle];
const RATES: [u32; 3] = [50, 500, 5000];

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
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    Goals,
    Rates,
    Commands,
}

pub async fn measure(arguments: &Arguments) -> Result<Vec<Table>, Error> {
    let mut tables = Vec::new();
    for part in Part::value_variants().iter().filter(|part| arguments.only.is_none_or(|only| only == **part)) {
        match part {
            Part::Goals => tables.push(Table {
                caption: "Three members, in interleaved rounds. CPU time, wake-ups and system calls are those of all \
                          three, per request. The floor is three processes that only pass 400 bytes on and fsync them."
                    .into(),
                ..rounds::measure(arguments, Transport::Plain, &GOALS).await?
            }),
            Part::Rates => {
                let loads = [RATES.map(Load::Reads), RATES.map(Load::WatchedPuts)].concat();
                for (transport, caption) in [(Transport::Plain, "Without TLS:"), (Transport::Tls, "With mTLS:")] {
                    tables.push(Table {
                        caption: caption.into(),
                        ..rounds::measure(arguments, transport, &loads).await?
                    });
                }
            }
            Part::Commands => tables.push(commands::measure(arguments.rounds).await?),
        }
    }
    Ok(tables)
}
