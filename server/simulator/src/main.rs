//! The simulator's command line. Runs seeds, and prints a command that reproduces each failure.

use std::io::{self, Write};
use std::num::NonZero;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use clap::Parser;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use parking_lot::Mutex;
use quorate_simulator::runs::{self, Run};
use quorate_simulator::simulation::{Options, Script, simulate};
use quorate_simulator::summary::Summary;

/// The server's allocator, which is faster than that of the C library.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Interval between progress lines.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(60);
/// Arguments that apply only when running several seeds.
const MULTI_SEED_ARGS: [&str; 3] = ["seeds", "first", "at_once"];

#[derive(Parser)]
#[command(
    about = "Simulates clusters deterministically, injects process, disk and network faults, and checks safety and liveness"
)]
struct Arguments {
    /// Simulates this seed and prints its report as JSON.
    #[arg(long, conflicts_with_all = MULTI_SEED_ARGS)]
    seed: Option<u64>,
    /// Prints every event. Only with --seed.
    #[arg(long, requires = "seed", conflicts_with_all = MULTI_SEED_ARGS)]
    trace: bool,
    /// Number of seeds to simulate, each in a process of its own. By default, simulates until Ctrl-C.
    #[arg(long)]
    seeds: Option<NonZero<u64>>,
    /// The first seed. Defaults to 1 with --seeds, and to a random seed otherwise.
    #[arg(long)]
    first: Option<u64>,
    /// Number of parallel simulations. Defaults to the number of CPUs.
    #[arg(long)]
    at_once: Option<NonZero<usize>>,
    /// Simulated seconds per seed, 20 to 86400. The first 4 and the last 14 have no fault phase. Scripted runs ignore
    /// this.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(20..=86_400))]
    seconds: u64,
    /// Starts the members on etcd's peer protocol, and finalizes the takeover under faults. These runs are scripted.
    #[arg(long)]
    takeover: bool,
    /// Runs this script with every seed.
    #[arg(long, value_name = "NAME", value_parser = script_parser(), conflicts_with = "takeover")]
    script: Option<Script>,
}

fn script_parser() -> impl TypedValueParser<Value = Script> {
    PossibleValuesParser::new(Script::all().map(|script| script.name))
        .try_map(|name| Script::named(&name).ok_or("unknown script"))
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let has_findings = match arguments.seed {
        Some(seed) => run_one(seed, &arguments),
        None => run_many(&arguments),
    };
    if has_findings { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

/// Simulates one seed. Returns whether a check has failed.
fn run_one(seed: u64, arguments: &Arguments) -> bool {
    let Arguments { seconds, takeover: is_takeover, script, trace: is_traced, .. } = *arguments;
    let report = simulate(Options { seed, length: Duration::from_secs(seconds), is_takeover, script, is_traced });
    match serde_json::to_string(&report) {
        // Ignore a closed pipe, as with `| head`.
        Ok(line) => drop(writeln!(io::stdout(), "{line}")),
        Err(error) => eprintln!("the report can't be printed: {error}"),
    }
    report.finding.is_some()
}

/// Simulates many seeds. Returns whether a check has failed.
fn run_many(arguments: &Arguments) -> bool {
    let Arguments { seeds, first, seconds, at_once, takeover: is_takeover, script, .. } = *arguments;
    let binary = std::env::current_exe().unwrap_or_else(|_| "quorate-simulator".into());
    let first = first.unwrap_or_else(|| if seeds.is_some() { 1 } else { random_seed() });
    println!("simulating from seed {first} on");
    let is_stopped = listen_for_interrupt();
    let last = seeds.map_or(u64::MAX, |count| first.saturating_add(count.get() - 1));
    let runs = (first..=last)
        .map(|seed| Run { seed, seconds, is_takeover, script })
        .take_while(|_| !is_stopped.load(Ordering::Relaxed));
    let progress = Mutex::new((Summary::default(), Instant::now()));
    runs::run_all(&binary, at_once.unwrap_or_else(runs::cpu_count), runs, |run, result| {
        let (summary, last_printed) = &mut *progress.lock();
        if let Some(finding) = summary.add(run, result) {
            println!("{finding}");
        }
        if last_printed.elapsed() >= PROGRESS_INTERVAL {
            *last_printed = Instant::now();
            println!("{summary}");
        }
    });
    let (summary, _) = progress.into_inner();
    println!("{}\n{summary}", summary.unreached_marks());
    summary.findings() > 0
}

/// Returns a seed that earlier runs have probably not reached.
fn random_seed() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(1, |time| u64::from(time.subsec_nanos()))
}

/// Returns a flag that Ctrl-C sets. Ctrl-C then kills only the child processes, so that this one can print the summary.
fn listen_for_interrupt() -> Arc<AtomicBool> {
    let flag = Arc::new(AtomicBool::new(false));
    let pressed = flag.clone();
    thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        if runtime.and_then(|runtime| runtime.block_on(tokio::signal::ctrl_c())).is_ok() {
            pressed.store(true, Ordering::Relaxed);
        }
    });
    flag
}
