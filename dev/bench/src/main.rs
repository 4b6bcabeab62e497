//! Internal tool that runs the measurements of docs/reference/benchmarks.md: `make bench BENCH=NAME`.
//!
//! [`driver`] starts clusters and puts load on them, [`report`] prints the results, and [`Bench`] lists the benchmarks.

mod amount;
mod backup_marks;
mod capacity;
mod catch_up;
mod console;
mod driver;
mod failover;
mod growth;
mod hardship;
mod kubernetes;
mod large_responses;
mod large_store;
mod leases;
mod low_rate;
mod memory_limit;
mod operator_marks;
mod operator_scale;
mod report;
mod restore;
mod side_by_side;
mod soak;
mod surface_marks;
mod takeover;
mod tenants;

use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, Subcommand};
use quorate_e2e::Error;
use tokio::runtime::Builder;

use crate::driver::workload::{FAN_OUT, PUTS_AND_RANGES};

#[derive(Parser)]
#[command(
    name = "quorate-bench",
    about = "Measures Quorate and upstream's etcd alternately on one machine, and prints tables"
)]
struct Command {
    #[command(subcommand)]
    bench: Bench,
    /// Minutes after which an unfinished measurement fails.
    #[arg(long, global = true, default_value_t = 180, value_parser = crate::amount::count::<u32>)]
    at_most: u32,
}

#[derive(Subcommand)]
enum Bench {
    BackupMarks(backup_marks::Arguments),
    Capacity(capacity::Arguments),
    CatchUp(catch_up::Arguments),
    Console(console::Arguments),
    Failover(failover::Arguments),
    /// Puts a key that 10,000 watchers on 200 streams watch, and prints when the events arrive and what they cost.
    FanOut(side_by_side::Arguments),
    #[command(hide = true)]
    FloorMember(low_rate::floor::Arguments),
    Growth(growth::Arguments),
    Hardship(hardship::Arguments),
    Kubernetes(kubernetes::Arguments),
    #[command(name = "large-answers")]
    LargeResponses(large_responses::Arguments),
    LargeStore(large_store::Arguments),
    LargeSwap(takeover::large_swap::Arguments),
    Leases(leases::Arguments),
    LowRate(low_rate::Arguments),
    MemoryLimit(memory_limit::Arguments),
    OperatorMarks(operator_marks::Arguments),
    OperatorScale(operator_scale::Arguments),
    Restore(restore::Arguments),
    RollingSwap(takeover::rolling_swap::Arguments),
    SideBySide(side_by_side::Arguments),
    Soak(soak::Arguments),
    Takeover(takeover::import::Arguments),
    Tenants(tenants::Arguments),
    SurfaceMarks(surface_marks::Arguments),
}

fn main() -> ExitCode {
    let Command { bench, at_most } = Command::parse();
    let measured = match bench.runtime().build() {
        Ok(runtime) => runtime.block_on(bench.run_with_timeout(at_most)),
        Err(error) => Err(Error::io("starting a runtime")(error)),
    };
    match measured {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("quorate-bench: {}", error.with_causes());
            ExitCode::FAILURE
        }
    }
}

impl Bench {
    /// Returns the builder of the runtime. Except in benchmarks of the operator, clients use only one core, so that the
    /// members get the others.
    fn runtime(&self) -> Builder {
        let mut builder = match self {
            Self::BackupMarks(_) | Self::OperatorMarks(_) | Self::OperatorScale(_) => Builder::new_multi_thread(),
            Self::Capacity(_)
            | Self::CatchUp(_)
            | Self::Console(_)
            | Self::Failover(_)
            | Self::FanOut(_)
            | Self::FloorMember(_)
            | Self::Growth(_)
            | Self::Hardship(_)
            | Self::Kubernetes(_)
            | Self::LargeResponses(_)
            | Self::LargeStore(_)
            | Self::LargeSwap(_)
            | Self::Leases(_)
            | Self::LowRate(_)
            | Self::MemoryLimit(_)
            | Self::Restore(_)
            | Self::RollingSwap(_)
            | Self::SideBySide(_)
            | Self::Soak(_)
            | Self::Takeover(_)
            | Self::Tenants(_)
            | Self::SurfaceMarks(_) => Builder::new_current_thread(),
        };
        builder.enable_all();
        builder
    }

    /// Runs the benchmark, aborting on timeout or Ctrl-C. Processes are stopped and their directories removed either
    /// way.
    async fn run_with_timeout(self, minutes: u32) -> Result<(), Error> {
        let unfinished =
            |why: String| Err(Error::Unexpected { what: "the measurement is unfinished".into(), detail: why });
        tokio::select! {
            measured = self.measure() => measured,
            () = tokio::time::sleep(Duration::from_secs(60 * u64::from(minutes))) => {
                unfinished(format!("{minutes} minutes have passed; --at-most allows more"))
            }
            Ok(()) = tokio::signal::ctrl_c() => unfinished("Ctrl-C".into()),
        }
    }

    async fn measure(self) -> Result<(), Error> {
        match self {
            Self::BackupMarks(arguments) => backup_marks::measure(&arguments).await,
            Self::Capacity(arguments) => capacity::measure(&arguments).await,
            Self::CatchUp(arguments) => catch_up::measure(&arguments).await,
            Self::Console(arguments) => console::measure(&arguments).await,
            Self::Failover(arguments) => failover::measure(&arguments).await,
            Self::FanOut(arguments) => {
                let meaning = "A request is an event; its latency begins with the response to the put.";
                side_by_side::measure(&arguments, &FAN_OUT, meaning).await
            }
            Self::FloorMember(arguments) => low_rate::floor::run_member(&arguments).map_err(Error::io("the floor")),
            Self::Growth(arguments) => growth::measure(&arguments).await,
            Self::Hardship(arguments) => hardship::measure(&arguments).await,
            Self::Kubernetes(arguments) => kubernetes::measure(&arguments).await,
            Self::LargeResponses(arguments) => large_responses::measure(&arguments).await,
            Self::LargeStore(arguments) => large_store::measure(&arguments).await,
            Self::LargeSwap(arguments) => takeover::large_swap::measure(&arguments).await,
            Self::Leases(arguments) => leases::measure(&arguments).await,
            Self::LowRate(arguments) => low_rate::measure(&arguments).await,
            Self::MemoryLimit(arguments) => memory_limit::measure(&arguments).await,
            Self::OperatorMarks(arguments) => operator_marks::measure(&arguments).await,
            Self::OperatorScale(arguments) => operator_scale::measure(&arguments).await,
            Self::Takeover(arguments) => takeover::import::measure(&arguments).await,
            Self::Tenants(arguments) => tenants::measure(&arguments).await,
            Self::Restore(arguments) => restore::measure(&arguments).await,
            Self::RollingSwap(arguments) => takeover::rolling_swap::measure(&arguments).await,
            Self::SideBySide(arguments) => {
                side_by_side::measure(&arguments, &PUTS_AND_RANGES, "A request is a put or a range.").await
            }
            Self::Soak(arguments) => soak::measure(&arguments).await,
            Self::SurfaceMarks(arguments) => surface_marks::measure(&arguments).await,
        }
    }
}
