//! `make chaos`: see docs/internals/chaos.md.

use std::num::NonZero;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use quorate_e2e::Error;
use quorate_e2e::binaries::{self, Flavour};
use quorate_e2e::chaos::{Search, SideBySide, Trial};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

const FINDINGS: u8 = 1;
const NOT_RUN: u8 = 2;

/// Runs the same random trials on etcd and on Quorate, and reports where Quorate does worse. Needs root.
///
/// Exits with 1 after a finding, and otherwise with 2 if a trial couldn't run.
#[derive(Parser)]
#[command(after_long_help = Trial::help())]
struct Arguments {
    /// Runs only the trial with these words, once, and prints both reports.
    #[arg(long, value_name = "WORDS", conflicts_with_all = ["minutes", "seed", "jobs"])]
    trial: Option<Trial>,
    /// How long new trials begin.
    #[arg(long, default_value = "60")]
    minutes: NonZero<u32>,
    /// Chooses the sequence of trials [default: random].
    #[arg(long)]
    seed: Option<u64>,
    /// How many trials run at once [default: two for each CPU, at most 8].
    #[arg(long)]
    jobs: Option<NonZero<usize>>,
    /// The server to compare with etcd [default: the development build].
    #[arg(long, value_name = "FILE")]
    server: Option<PathBuf>,
    /// Where to keep the logs of trials that show a difference.
    #[arg(long, value_name = "DIRECTORY", default_value = "bin/chaos")]
    output: PathBuf,
}

#[tokio::main(worker_threads = 1)]
async fn main() -> ExitCode {
    ExitCode::from(run(Arguments::parse()).unwrap_or_else(|error| {
        eprintln!("chaos: {}", error.with_causes());
        NOT_RUN
    }))
}

fn run(Arguments { trial, minutes, seed, jobs, server, output }: Arguments) -> Result<u8, Error> {
    if !rustix::process::geteuid().is_root() {
        return Err(Error::Unexpected {
            what: "trials need loop devices and cgroups".into(),
            detail: "run as root".into(),
        });
    }
    binaries::tool("workload")?;
    let server = server.map_or_else(|| Flavour::Quorate.etcd(), Ok)?;
    let server = server
        .canonicalize()
        .ok()
        .filter(|server| server.is_file())
        .ok_or(Error::Missing { path: server, remedy: "give --server the path of an `etcd` binary" })?;
    let sides = SideBySide { server, output, interrupted: interruption()? };
    if let Some(trial) = trial {
        let ([etcd, ours], differences) = sides.run(&trial)?;
        println!("etcd:\n{etcd}\n{}:\n{ours}", sides.server.display());
        if differences.is_empty() {
            return Ok(0);
        }
        differences.values().for_each(|figures| println!("DIFFERENCE: {figures}"));
        println!("logs: {}", sides.logs(&trial).display());
        return Ok(FINDINGS);
    }
    let seed = seed.unwrap_or_else(rand::random);
    let cpus = std::thread::available_parallelism().map_or(1, NonZero::get);
    println!("seed {seed}");
    let search = Search::new(&sides, seed, Duration::from_mins(minutes.get().into()));
    Ok(match search.run(jobs.map_or(8.min(2 * cpus), NonZero::get)) {
        (0, 0) => 0,
        (0, _) => NOT_RUN,
        _ => FINDINGS,
    })
}

/// Handles SIGINT and SIGTERM, so that trials remove their cgroups and directories.
fn interruption() -> Result<watch::Receiver<bool>, Error> {
    let (sender, receiver) = watch::channel(false);
    for kind in [SignalKind::interrupt(), SignalKind::terminate()] {
        let (mut signal, sender) = (signal(kind).map_err(Error::io("handling signals"))?, sender.clone());
        tokio::spawn(async move { sender.send_replace(signal.recv().await.is_some()) });
    }
    Ok(receiver)
}
