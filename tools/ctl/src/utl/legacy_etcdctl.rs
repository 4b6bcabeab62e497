//! The deprecated `etcdctl snapshot status` and `etcdctl snapshot restore`, which have moved to etcdutl.
//!
//! etcdctl had them up to etcd 3.5, and backup scripts still use them. A separate clap definition keeps them out of
//! etcdctl's help and completion.

use std::ffi::OsString;

use clap::{CommandFactory, Parser, Subcommand};
use quorate_client::failure::Failure;
use quorate_client::globals::Globals;
use quorate_client::output;

use super::UtlContext;
use super::snapshot::Snapshot;
use crate::command_line::{self, CommandLine, ParseOutcome};

/// The commands that only old releases of etcdctl have.
#[derive(Parser)]
#[command(name = "etcdctl")]
struct Cli {
    #[command(flatten)]
    globals: Globals,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Shows the status of snapshots and restores them
    #[command(subcommand)]
    Snapshot(Snapshot),
}

/// Runs the command line if it names a deprecated snapshot command. Otherwise returns `None`.
pub(crate) fn run(etcdctl: &clap::Command, words: &[OsString]) -> Option<Result<(), Failure>> {
    let moved = command_line::define(Cli::command());
    let is_moved = command_line::depth(&moved, words) > command_line::depth(etcdctl, words);
    is_moved.then(|| execute(&moved, words.to_vec()))
}

fn execute(root: &clap::Command, words: Vec<OsString>) -> Result<(), Failure> {
    let line = match CommandLine::read(root, words)? {
        ParseOutcome::Command(line) => line,
        ParseOutcome::Help(text) => return output::write(text.as_bytes()),
    };
    let Cli { globals, command: Command::Snapshot(snapshot) } = line.parse(root)?;
    let name = match snapshot {
        Snapshot::Status(_) => "status",
        Snapshot::Restore(_) => "restore",
    };
    eprintln!("Deprecated: Use `etcdutl snapshot {name}` instead.\n");
    snapshot.run(&UtlContext { write_out: globals.write_out, lock_timeout: super::LOCK_TIMEOUT, create_store: None })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<OsString> {
        line.split(' ').map(OsString::from).collect()
    }

    /// Returns a minimal etcdctl definition without the deprecated commands.
    fn etcdctl() -> clap::Command {
        let save = clap::Command::new("save");
        let snapshot = clap::Command::new("snapshot").subcommand(save);
        command_line::define(clap::Command::new("etcdctl").subcommand(snapshot))
    }

    #[test]
    fn clap_definition_is_valid() {
        command_line::define(Cli::command()).debug_assert();
    }

    #[test]
    fn current_etcdctl_commands_are_not_intercepted() {
        for line in ["get a", "snapshot", "snapshot save x", "snapshot s x", "snapshot other", "help snapshot status"] {
            assert!(run(&etcdctl(), &words(line)).is_none(), "{line}");
        }
    }

    #[test]
    fn deprecated_snapshot_commands_accept_etcdctl_and_etcdutl_flags() {
        for line in
            ["snapshot status /nowhere/file -w json", "--hex snapshot restore /nowhere/file --data-dir /nowhere/data"]
        {
            let failure = run(&etcdctl(), &words(line)).unwrap().unwrap_err();
            assert!(failure.message().contains("/nowhere/file"), "{}", failure.message());
        }
    }
}
