//! Internal tool that runs the measurements of docs/reference/benchmarks.md: `make bench BENCH=NAME`.
//!
//! [`driver`] starts clusters and puts load on them, [`report`] prints the results, and [`Bench`] lists the benchmarks.
//! [`suite`] runs all of them, and generates the page.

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
mod shapes;
mod side_by_side;
mod soak;
mod suite;
mod surface_marks;
mod takeover;
mod tenants;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, Subcommand};
use quorate_e2e::Error;
use tokio::runtime::Builder;

use crate::driver::interrupts::Interrupts;
use crate::driver::workload::{FAN_OUT, PUTS_AND_RANGES};
use crate::report::publish::{publish, write};
use crate::report::table::Table;

#[derive(Parser)]
#[command(
    name = "quorate-bench",
    about = "Measures Quorate and upstream's etcd alternately on one machine, and prints tables"
)]
struct Command {
    #[command(subcommand)]
    task: Task,
    /// Minutes after which an unfinished measurement fails.
    #[arg(long, global = true, default_value_t = 180, value_parser = crate::amount::count::<u32>)]
    at_most: u32,
    /// Also writes the tables to this file.
    #[arg(long, global = true)]
    output: Option<PathBuf>,
    /// Writes the samples to this file, and prints and plots nothing. `all` reads it.
    #[arg(long, global = true, hide = true)]
    json: Option<PathBuf>,
}

#[derive(Subcommand)]
enum Task {
    All(suite::Arguments),
    #[command(hide = true)]
    FloorMember(low_rate::floor::Arguments),
    #[command(flatten)]
    Bench(Bench),
}

#[derive(Subcommand)]
enum Bench {
    BackupMarks(backup_marks::Arguments),
    Capacity(capacity::Arguments),
    CatchUp(catch_up::Arguments),
    ConsistentLists(kubernetes::consistent_lists::Arguments),
    Console(console::Arguments),
    Failover(failover::Arguments),
    /// Puts a key that 10,000 watchers on 200 streams watch, and prints when the events arrive and what they cost.
    FanOut(side_by_side::Arguments),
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
    Search(shapes::SearchArguments),
    SideBySide(side_by_side::Arguments),
    Soak(soak::Arguments),
    Takeover(takeover::import::Arguments),
    Tenants(tenants::Arguments),
    SurfaceMarks(surface_marks::Arguments),
    Watches(shapes::WatchesArguments),
}

fn main() -> ExitCode {
    match Command::parse().run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("quorate-bench: {}", error.with_causes());
            ExitCode::FAILURE
        }
    }
}

impl Command {
    fn run(self) -> Result<(), Error> {
        let Command { task, at_most, output, json } = self;
        let runtime = task.runtime().enable_all().build().map_err(Error::io("starting a runtime"))?;
        match task {
            Task::All(arguments) => runtime.block_on(suite::run(&arguments, at_most, output.as_deref())),
            Task::FloorMember(arguments) => low_rate::floor::run_member(&arguments).map_err(Error::io("the floor")),
            Task::Bench(bench) => {
                let tables = runtime.block_on(bench.measure_with_timeout(at_most))?;
                match json {
                    Some(file) => write(&file, &serde_json::json!(tables).to_string()),
                    None => publish(&tables, output.as_deref()),
                }
            }
        }
    }
}

impl Task {
    /// Returns the builder of the runtime. Except in benchmarks of the operator, clients use only one core, so that the
    /// members get the others.
    fn runtime(&self) -> Builder {
        match self {
            Task::Bench(Bench::BackupMarks(_) | Bench::OperatorMarks(_) | Bench::OperatorScale(_)) => {
                Builder::new_multi_thread()
            }
            _ => Builder::new_current_thread(),
        }
    }
}

impl Bench {
    /// Runs the benchmark, aborting on timeout, Ctrl-C or SIGTERM. Processes are stopped and their directories removed
    /// either way.
    async fn measure_with_timeout(self, minutes: u32) -> Result<Vec<Table>, Error> {
        let unfinished =
            |why: String| Err(Error::Unexpected { what: "the measurement is unfinished".into(), detail: why });
        let mut interrupts = Interrupts::listen()?;
        tokio::select! {
            measured = self.measure() => measured,
            () = tokio::time::sleep(Duration::from_secs(60 * u64::from(minutes))) => {
                unfinished(format!("{minutes} minutes have passed; --at-most allows more"))
            }
            signal = interrupts.next() => unfinished(signal.into()),
        }
    }

    async fn measure(self) -> Result<Vec<Table>, Error> {
        match self {
            Self::BackupMarks(arguments) => backup_marks::measure(&arguments).await,
            Self::Capacity(arguments) => capacity::measure(&arguments).await,
            Self::CatchUp(arguments) => catch_up::measure(&arguments).await,
            Self::ConsistentLists(arguments) => kubernetes::consistent_lists::measure(&arguments).await,
            Self::Console(arguments) => console::measure(&arguments).await,
            Self::Failover(arguments) => failover::measure(&arguments).await,
            Self::FanOut(arguments) => {
                let meaning =
                    "Each delivered event counts as a request, timed from the put's response. The puts fix the rate.";
                side_by_side::measure(&arguments, &FAN_OUT, meaning).await
            }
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
            Self::Search(arguments) => shapes::search(&arguments).await,
            Self::SideBySide(arguments) => {
                side_by_side::measure(
                    &arguments,
                    &PUTS_AND_RANGES,
                    "The generator competes with the members for CPU time.",
                )
                .await
            }
            Self::Soak(arguments) => soak::measure(&arguments).await,
            Self::SurfaceMarks(arguments) => surface_marks::measure(&arguments).await,
            Self::Watches(arguments) => shapes::measure_watches(&arguments).await,
        }
    }
}
