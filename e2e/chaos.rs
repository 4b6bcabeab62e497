//! `make chaos`: see docs/internals/chaos.md.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use quorate_e2e::Error;
use quorate_e2e::binaries::{self, Flavour};
use quorate_e2e::chaos::{Options, Search, SideBySide, Trial};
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
    #[arg(long, value_name = "WORDS")]
    trial: Option<Trial>,
    #[command(flatten)]
    search: Options,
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

fn run(Arguments { trial, search, server, output }: Arguments) -> Result<u8, Error> {
    search.validate()?;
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
    Ok(match Search::new(&sides, search).run() {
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
