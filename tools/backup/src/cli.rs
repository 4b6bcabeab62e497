//! The CLI entry point: parses arguments, runs the command, handles signals and reports the result.

use std::io::{IsTerminal, Write};
use std::path::PathBuf;
use std::pin::pin;
use std::process::ExitCode;

use clap::{Args, Parser, Subcommand};
use quorate_format::secret::Lines;
use rustix::fs::Mode;
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::command::changes::Changes;
use crate::command::compare::Compare;
use crate::command::copy::Copy;
use crate::command::export::{Export, replaced_warning};
use crate::command::flags::{MemberArguments, StoreAccess};
use crate::command::list;
use crate::command::mirror::Mirror;
use crate::command::prune::{Delete, Prune};
use crate::command::record::Record;
use crate::command::restore::Restore;
use crate::command::take::Take;
use crate::command::undo::Undo;
use crate::command::verify::Verify;
use crate::report::{self, Failure, Reason};
use crate::restore::{self, SelectedBackup};

#[derive(Parser)]
#[command(
    name = "quorate-backup",
    version,
    about = concat!(
        "quorate-backup (Quorate ",
        env!("CARGO_PKG_VERSION"),
        ")\nBacks up, restores and migrates etcd and Quorate clusters"
    )
)]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
    /// Also write the result to this file, as one line of JSON
    #[arg(long, global = true, value_name = "FILE")]
    report: Option<PathBuf>,
}

#[derive(Subcommand)]
enum Command {
    /// Takes a backup, then deletes old backups that --keep-last and --keep-for don't keep
    Take(Take),
    /// Lists the backups in a store, newest first
    List(list::List),
    /// Verifies a backup by reading all of it; writes nothing
    Verify(Verify),
    /// Tells whether a surviving member or the store has more data; needs no quorum, and writes nothing
    Compare(Compare),
    /// Deletes old backups that --keep-last and --keep-for don't keep
    Prune(Prune),
    /// Deletes one backup
    Delete(Delete),
    /// Writes a backup to a snapshot file for `etcdutl snapshot restore`
    Export(FromStore<Export>),
    /// Creates a data directory from a backup and the changes that were recorded after it
    Restore(FromStore<Restore>),
    /// Creates a data directory from a running etcd cluster
    Copy(FromMembers<Copy>),
    /// Continuously records all writes for point-in-time recovery (PITR)
    Record(Record),
    /// Lists the newest recorded changes of a prefix
    Changes(Changes),
    /// Brings an earlier state of one prefix back into the running cluster
    ///
    /// --at or --at-revision names the last good state. Without them, it is the state in the backup. The differences
    /// are shown first, and written after your confirmation. It is safe to run the command again.
    ///
    /// Without --store, it reads --at-revision from the cluster's own history, which lasts until a compaction.
    Undo(Box<Undo>),
    /// Replicates all writes of an etcd cluster to a copy of it, until the cut-over
    Mirror(Mirror),
}

#[derive(Args)]
struct FromStore<C: Args> {
    #[command(flatten)]
    access: StoreAccess,
    #[command(flatten)]
    command: C,
}

#[derive(Args)]
struct FromMembers<C: Args> {
    #[command(flatten)]
    members: MemberArguments,
    #[command(flatten)]
    command: C,
}

impl Command {
    /// Returns the permissions that new files and directories must lack. The object store's client has no setting for
    /// them, and the user's umask usually lets everybody read.
    fn umask(&self) -> Mode {
        match self {
            Self::Take(Take { target, .. }) | Self::Record(Record { target, .. }) if target.group_readable => {
                Mode::WGRP | Mode::RWXO
            }
            _ => Mode::RWXG | Mode::RWXO,
        }
    }
}

/// Runs `quorate-backup` with the process's arguments.
pub fn main() -> ExitCode {
    let Arguments { command, report } = Arguments::parse();
    rustix::process::umask(command.umask());
    let log = tracing_subscriber::fmt().with_writer(|| Lines(std::io::stderr()));
    match std::io::stderr().is_terminal() {
        true => log.with_target(false).init(),
        false => log.json().flatten_event(true).init(),
    }
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "quorate-backup: can't start: {error}"); // stderr may be closed.
            return ExitCode::FAILURE;
        }
    };
    let result = runtime.block_on(run_with_signals(command));
    // Doesn't wait for threads that read or write a database: they would delay the exit after a signal.
    runtime.shutdown_background();
    let printed = match &result {
        Ok(value) => report::print(value, report.as_deref()),
        Err(failure) => report::print(failure, report.as_deref()),
    };
    match (result, printed) {
        (Ok(_), Ok(())) => ExitCode::SUCCESS,
        (_, Err(error)) => {
            tracing::error!(%error, "can't write the result");
            ExitCode::FAILURE
        }
        (Err(_), Ok(())) => ExitCode::FAILURE,
    }
}

async fn run_with_signals(command: Command) -> Result<Value, Failure> {
    let stop = CancellationToken::new();
    let signals = async {
        let (Ok(mut terminate), Ok(mut interrupt)) = (signal(SignalKind::terminate()), signal(SignalKind::interrupt()))
        else {
            return std::future::pending().await;
        };
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    };
    let mut work = pin!(run(command, stop.clone()));
    tokio::select! {
        result = &mut work => return result,
        () = signals => stop.cancel(),
    }
    work.await
}

async fn run(command: Command, stop: CancellationToken) -> Result<Value, Failure> {
    let result = match command {
        // Graceful shutdown: the recorder flushes buffered changes, and `take` deletes its incomplete upload.
        Command::Record(record) => Some(Box::pin(record.run(stop)).await),
        Command::Take(take) => Some(Box::pin(take.run(stop)).await),
        // The other commands can be cancelled at any point: the next run cleans up after them.
        Command::List(command) => stop.run_until_cancelled(list::run(command)).await,
        Command::Verify(verify) => stop.run_until_cancelled(verify.run()).await,
        Command::Compare(compare) => stop.run_until_cancelled(compare.run()).await,
        Command::Prune(prune) => stop.run_until_cancelled(prune.run()).await,
        Command::Delete(delete) => stop.run_until_cancelled(delete.run()).await,
        Command::Export(command) => stop.run_until_cancelled(run_export(command)).await,
        Command::Restore(command) => stop.run_until_cancelled(run_restore(command)).await,
        Command::Copy(command) => stop.run_until_cancelled(run_copy(command)).await,
        Command::Changes(changes) => stop.run_until_cancelled(changes.run()).await,
        Command::Undo(undo) => stop.run_until_cancelled(Box::pin(undo.run())).await,
        Command::Mirror(mirror) => stop.run_until_cancelled(run_mirror(mirror)).await,
    };
    result.unwrap_or_else(|| Err(Failure::stopped()))
}

async fn run_export(command: FromStore<Export>) -> Result<Value, Failure> {
    let FromStore { access, command } = command;
    let (store, keys) = (access.open()?, access.keys()?);
    let Export { id, cluster_id, timeline, .. } = command.clone();
    let choice = restore::BackupSelector { id, cluster_id, timeline, ..restore::BackupSelector::default() };
    let SelectedBackup { manifest, warning } = restore::choose(&store, &keys, &choice).await?;
    command.run(&*store, &manifest, &keys).await.map_err(|error| Failure::new(error.reason(), &error))?;
    let mut report = json!({"exported": manifest.report()});
    let replaced = match choice == restore::BackupSelector::default() {
        true => replaced_warning(&store, &keys, &manifest).await,
        false => None,
    };
    if let Some(warning) = warning.into_iter().chain(replaced).reduce(|one, two| one + "; " + &two) {
        report["warning"] = json!(warning);
    }
    Ok(report)
}

async fn run_restore(command: FromStore<Restore>) -> Result<Value, Failure> {
    let FromStore { access, mut command } = command;
    // After an empty result the server creates the member, so its origin isn't recorded.
    command.member.idempotent |= command.allow_empty;
    let source = command.source(&access.redacted_url());
    if command.member.should_skip(&source)? {
        return Ok(restore_report(None::<()>));
    }
    let choice = &mut command.choice;
    choice.latest |= choice.backup.id.is_none() && choice.backup.recovery_target().is_none();
    choice.follows_successors = command.allow_empty;
    let may_be_empty = command.allow_empty && command.choice.backup == restore::BackupSelector::default();
    let store = match access.open() {
        // A missing bucket shows only at the first request.
        Err(Failure { error: Reason::StoreMissing, .. }) if may_be_empty && command.allow_missing_store => {
            return Ok(json!({"empty": true}));
        }
        opened => opened?,
    };
    let keys = access.keys()?;
    if let Some(name) = command.snapshot.clone() {
        return Ok(restore_report(command.run_from_snapshot(&source, &store, &keys, &name).await?));
    }
    let Some(state) = command.choice.choose(&store, &keys).await? else {
        return if may_be_empty { Ok(json!({"empty": true})) } else { Err(command.choice.empty_error()) };
    };
    let restored = command.run(&source, &state, &store, &keys).await;
    restored.map(restore_report).map_err(|error| command.choice.explain(error.into(), &state))
}

async fn run_copy(command: FromMembers<Copy>) -> Result<Value, Failure> {
    let FromMembers { members, command } = command;
    let source = members.source();
    // Check this first: an init container reruns after the source's credentials may have been deleted.
    if command.member.should_skip(&source)? {
        return Ok(restore_report(None::<()>));
    }
    Ok(restore_report(command.run(&source, &members.members()?).await?))
}

fn restore_report(result: Option<impl serde::Serialize>) -> Value {
    match result {
        Some(result) => json!({"restored": result}),
        None => json!({"untouched": "the data directory already has a member, or its member has served before"}),
    }
}

async fn run_mirror(command: Mirror) -> Result<Value, Failure> {
    match command.run().await? {}
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn help_starts_with_quorate_version() {
        let help = Arguments::command().render_long_help().to_string();
        assert_eq!(help.lines().next(), Some(concat!("quorate-backup (Quorate ", env!("CARGO_PKG_VERSION"), ")")));
    }

    #[test]
    fn clap_definition_is_valid() {
        Arguments::command().debug_assert();
    }
}
