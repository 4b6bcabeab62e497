//! The commands of etcdutl, one per module. They work on files while no server is running.

mod cleaner;
mod defrag;
mod du;
mod hash_kv;
pub(crate) mod legacy_etcdctl;
mod migrate;
mod progress;
mod repair;
mod restore;
mod rewrite;
mod snapshot;
mod source;
mod status;
pub mod takeover;

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use clap::{CommandFactory, Parser, Subcommand};
use quorate_client::failure::{ExitKind, Failure};
use quorate_client::go;
use quorate_client::output::{self, Format, Output, Style};
use quorate_restore::store;

pub use self::du::{ReadUsage, UsageSource};
pub use self::progress::Progress;
pub use self::repair::{Correction, RepairReport, RepairStore};
use crate::command_line::{self, CommandLine, Help, ParseOutcome};
use crate::completion::Completion;

/// The arguments of etcdutl.
#[derive(Parser)]
#[command(
    name = "etcdutl",
    about = concat!(
        "etcdutl (Quorate ",
        env!("CARGO_PKG_VERSION"),
        ")\nShows and restores snapshots, and defragments, migrates and repairs data directories"
    )
)]
struct Cli {
    /// Time to wait for the lock on a database file; 0 means no limit
    #[arg(long, global = true, default_value = "10s", value_name = "DURATION", value_parser = go::parse_duration)]
    timeout: Duration,

    /// Output format: simple, fields, json, protobuf or table
    #[arg(long, short = 'w', global = true, default_value = "simple", value_name = "FORMAT")]
    write_out: String,

    #[command(subcommand)]
    command: Command,
}

/// The subcommands, in the order of "Did you mean this?" suggestions.
#[derive(Subcommand)]
enum Command {
    Defrag(defrag::Defrag),
    /// Shows the status of snapshots and restores them
    #[command(subcommand)]
    Snapshot(snapshot::Snapshot),
    Hashkv(hash_kv::HashKv),
    /// Prints the version of etcdutl
    Version,
    Completion(Completion),
    Migrate(migrate::Migrate),
    Repair(repair::Repair),
    #[command(subcommand)]
    Takeover(takeover::Takeover),
    Du(du::Du),
    Help(Help),
}

/// Default of `--timeout`.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// The global flags, and the storage backend that the binary provides.
struct UtlContext {
    write_out: String,
    lock_timeout: Duration,
    /// Creates the RocksDB store of a restored member. `None` in etcdctl, which doesn't link RocksDB.
    create_store: Option<store::StoreFactory>,
}

impl UtlContext {
    /// Returns the output for commands that print a response. Other commands ignore an invalid format.
    fn output(&self) -> Result<Output, Failure> {
        Ok(Output { format: Format::parse(&self.write_out)?, style: Style::default() })
    }
}

/// The functions that need RocksDB. The binary provides them, so that etcdctl doesn't link it.
pub struct Storage {
    /// Creates the store of a restored member.
    pub create_store: store::StoreFactory,
    pub repair_store: RepairStore,
    pub read_usage: ReadUsage,
    pub takeover: fn(takeover::Takeover, Format) -> Result<(), Failure>,
}

/// Runs etcdutl. `args` starts with the binary's name.
pub fn run(args: Vec<OsString>, storage: Storage) -> ExitCode {
    // RocksDB leaves the modes of its files to the umask.
    rustix::process::umask(rustix::fs::Mode::RWXG | rustix::fs::Mode::RWXO);
    let is_cleaner = args.get(1).is_some_and(|argument| argument == cleaner::ARGUMENT);
    match if is_cleaner { cleaner::run() } else { parse_and_run(args, storage) } {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}

fn parse_and_run(
    args: Vec<OsString>,
    Storage { create_store, repair_store, read_usage, takeover }: Storage,
) -> Result<(), Failure> {
    let root = command_line::define(Cli::command());
    let line = match CommandLine::read(&root, args.into_iter().skip(1).collect())? {
        ParseOutcome::Command(line) => line,
        ParseOutcome::Help(text) => return output::write(text.as_bytes()),
    };
    let Cli { timeout: lock_timeout, write_out, command } = line.parse(&root)?;
    let session = UtlContext { write_out, lock_timeout, create_store: Some(create_store) };
    match command {
        Command::Defrag(defrag) => defrag.run(&session),
        Command::Snapshot(snapshot) => snapshot.run(&session),
        Command::Hashkv(hash_kv) => hash_kv.run(&session),
        Command::Version => crate::version::print("etcdutl"),
        Command::Completion(completion) => completion.run(root),
        Command::Migrate(migrate) => migrate.run(&session),
        Command::Repair(repair) => repair.run(&session, repair_store),
        Command::Takeover(command) => takeover(command, session.output()?.format),
        Command::Du(du) => du.run(&session, read_usage),
        Command::Help(help) => help.run(&root),
    }
}

/// Creates a runtime error (exit code 1), as opposed to a usage error.
fn failed(text: impl std::fmt::Display) -> Failure {
    Failure::new(ExitKind::Error, text)
}
