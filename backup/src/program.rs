//! Parses the arguments, runs the command until it ends or a signal stops it, and reports the result.

use std::io::Write;
use std::path::PathBuf;
use std::pin::Pin;
use std::process::ExitCode;
use std::sync::Arc;

use clap::builder::{OsStringValueParser, TypedValueParser};
use clap::{Args, Parser, Subcommand};
use jiff::Timestamp;
use object_store::ObjectStore;
use quorate_format::secret::{self, Lines};
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::changes::ChunkStore;
use crate::command::copy::Copy;
use crate::command::export::Export;
use crate::command::mirror::{self, Mirror};
use crate::command::record::{self, Record};
use crate::command::restore::Restore;
use crate::etcd::{self, Members};
use crate::manifest::{Compression, Encryption, Manifest};
use crate::report::{self, Failure, Reason};
use crate::restore;
use crate::retention::Retention;
use crate::seal::{Keys, Seal};
use crate::store::StoreArguments;
use crate::{carry, catalogue, layout, seal, store, take};

#[derive(Parser)]
#[command(name = "quorate-backup", version, about = "Backs up, restores and copies clusters of etcd and Quorate")]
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
    Take(FromBoth<Take>),
    /// Lists the backups in a store, newest first
    List(At),
    /// Reads a whole backup to check it, without writing anything
    Verify(Verify),
    /// Deletes old backups that --keep-last and --keep-for don't keep
    Prune(Prune),
    /// Deletes one backup
    Delete(Delete),
    /// Writes a backup to a snapshot file for `etcdutl snapshot restore`
    Export(FromStore<Export>),
    /// Makes a data folder from a backup
    Restore(FromStore<Restore>),
    /// Makes a data folder from a running etcd cluster
    Copy(FromMembers<Copy>),
    /// Records all changes of a cluster, so that any revision or time can be restored
    Record(FromBoth<Record>),
    /// Copies all changes of an etcd cluster to a copy of it, until the cut-over
    Mirror(Mirror),
}

#[derive(Args)]
struct MemberArguments {
    /// Client URLs of the members, such as https://HOST:2379, separated by commas
    #[arg(long, value_name = "URLS", value_delimiter = ',', required = true)]
    endpoints: Vec<String>,
    /// CA certificates to verify the members with
    #[arg(long, value_name = "FILE", value_parser = path())]
    cacert: Option<PathBuf>,
    /// Client certificate
    #[arg(long, value_name = "FILE", value_parser = path(), requires = "key")]
    cert: Option<PathBuf>,
    /// Private key of --cert
    #[arg(long, value_name = "FILE", value_parser = path(), requires = "cert")]
    key: Option<PathBuf>,
}

/// Accepts an empty path too. It counts as not set, because templates write one.
fn path() -> impl TypedValueParser<Value = PathBuf> {
    OsStringValueParser::new().map(PathBuf::from)
}

impl MemberArguments {
    fn members(&self) -> Members {
        let is_empty = |path: &PathBuf| path.as_os_str().is_empty();
        let pair = self.cert.clone().zip(self.key.clone()).filter(|(cert, key)| !is_empty(cert) || !is_empty(key));
        let authorities = self.cacert.clone().filter(|path| !is_empty(path));
        Members { endpoints: self.endpoints.clone(), authorities, pair }
    }
}

/// A store, and the keys to decrypt what it contains.
#[derive(Args)]
struct At {
    #[command(flatten)]
    store: StoreArguments,
    /// File with age private keys (AGE-SECRET-KEY-…), to decrypt backups
    #[arg(long, value_name = "FILE", value_parser = path())]
    identity_file: Option<PathBuf>,
}

impl At {
    fn open(&self) -> Result<Arc<dyn ObjectStore>, Failure> {
        store::open(&self.store).map_err(|error| failure(error.reason(), &error))
    }

    fn keys(&self) -> Result<Keys, Failure> {
        let path = self.identity_file.as_deref().filter(|path| !path.as_os_str().is_empty());
        Keys::read(path).map_err(|error| failure(Reason::InvalidArguments, &error))
    }
}

#[derive(Args)]
struct FromStore<C: Args> {
    #[command(flatten)]
    at: At,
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

#[derive(Args)]
struct FromBoth<C: Args> {
    #[command(flatten)]
    at: At,
    #[command(flatten)]
    members: MemberArguments,
    /// age public key to encrypt with; can be repeated. Without it, nothing is encrypted
    #[arg(long, value_name = "AGE1…")]
    recipient: Vec<String>,
    #[command(flatten)]
    command: C,
}

#[derive(Args)]
struct Take {
    /// Unique name of the backup in the store. Begin it with the time, such as 20261128T050000Z-4f3a9c1e
    #[arg(long, value_parser = layout::parse_id)]
    id: String,
    /// ID of the cluster in hexadecimal; members of another cluster are refused
    #[arg(long, value_name = "HEX", value_parser = etcd::parse_id)]
    cluster_id: u64,
    /// Folder for temporary files, with space for one snapshot
    #[arg(long, value_name = "FOLDER")]
    spool: PathBuf,
    /// Compression: `zstd` or `none`
    #[arg(long, default_value = "zstd", value_parser = take::compression)]
    compression: Compression,
    #[command(flatten)]
    retention: Retention,
}

#[derive(Args)]
struct Verify {
    #[command(flatten)]
    at: At,
    /// Name of the backup; default: the newest
    #[arg(long, value_parser = layout::parse_id)]
    id: Option<String>,
    /// Check the newest backup that isn't later than this time, and the recorded changes up to this time
    #[arg(long = "at", value_name = "TIME")]
    at_time: Option<Timestamp>,
    /// Check the newest backup that isn't after this revision, and the recorded changes up to this revision
    #[arg(long, value_name = "REVISION", conflicts_with = "at_time")]
    at_revision: Option<i64>,
}

#[derive(Args)]
struct Prune {
    #[command(flatten)]
    at: At,
    /// Prune only the backups of this cluster (ID in hexadecimal); default: each cluster separately
    #[arg(long, value_name = "HEX", value_parser = etcd::parse_id)]
    cluster_id: Option<u64>,
    #[command(flatten)]
    retention: Retention,
}

#[derive(Args)]
struct Delete {
    #[command(flatten)]
    at: At,
    #[arg(long, value_parser = layout::parse_id)]
    id: String,
}

/// Runs the command that the arguments name.
pub fn main() -> ExitCode {
    let Arguments { command, report } = Arguments::parse();
    tracing_subscriber::fmt().json().flatten_event(true).with_writer(|| Lines(std::io::stderr())).init();
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "quorate-backup: can't start: {error}"); // stderr may be closed.
            return ExitCode::FAILURE;
        }
    };
    let done = runtime.block_on(perform(command));
    // Doesn't wait for threads that read or write a database: they would delay the exit after a signal.
    runtime.shutdown_background();
    let told = match &done {
        Ok(value) => report::print(value, report.as_deref()),
        Err(failure) => report::print(failure, report.as_deref()),
    };
    match (done, told) {
        (Ok(_), Ok(())) => ExitCode::SUCCESS,
        (_, Err(error)) => {
            tracing::error!(%error, "can't write the result");
            ExitCode::FAILURE
        }
        (Err(_), Ok(())) => ExitCode::FAILURE,
    }
}

async fn perform(command: Command) -> Result<Value, Failure> {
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
    let mut work: Pin<Box<dyn Future<Output = Result<Value, Failure>>>> = match command {
        // After a signal, the recorder still writes what it has received, and `take` deletes the parts of an unfinished
        // backup.
        Command::Record(command) => Box::pin(run_record(command, stop.clone())),
        Command::Take(command) => Box::pin(run_take(command, stop.clone())),
        // The other commands can be stopped at any point: the next run removes what they have left.
        command => Box::pin(async {
            tokio::select! {
                done = run(command) => done,
                () = stop.cancelled() => {
                    Err(Failure { error: Reason::Stopped, message: "stopped by a signal".to_owned() })
                }
            }
        }),
    };
    tokio::select! {
        done = &mut work => return done,
        () = signals => stop.cancel(),
    }
    work.await
}

async fn run_record(command: FromBoth<Record>, stop: CancellationToken) -> Result<Value, Failure> {
    let FromBoth { at, members, recipient, command } = command;
    let seal = sealing(Compression::Zstd, &recipient)?;
    let chunk_store = ChunkStore::new(at.open()?, command.cluster_id).encrypted(seal.recipients, at.keys()?);
    let recorded = command.run(members.members(), chunk_store, stop).await;
    recorded.map(|()| json!({"recorded": {}})).map_err(|error| {
        let reason = match &error {
            record::Error::Listen { .. } => Reason::InvalidArguments,
            record::Error::Record(error) => error.reason(),
        };
        failure(reason, &error)
    })
}

async fn run(command: Command) -> Result<Value, Failure> {
    match command {
        Command::List(at) => run_list(&at).await,
        Command::Verify(command) => run_verify(command).await,
        Command::Prune(Prune { at, cluster_id, retention }) => {
            let store = at.open()?;
            prune(&*store, cluster_id, retention).await
        }
        Command::Delete(Delete { at, id }) => {
            let store = at.open()?;
            let deleted = catalogue::delete(&*store, &id).await;
            deleted.map(|()| json!({"deleted": id})).map_err(|error| failure(error.reason(), &error))
        }
        Command::Export(command) => run_export(command).await,
        Command::Restore(command) => run_restore(command).await,
        Command::Copy(FromMembers { members, command }) => {
            let copied = command.run(&members.members()).await.map_err(|error| failure(error.reason(), &error))?;
            Ok(copied.map_or_else(untouched, |copied| json!({"restored": copied})))
        }
        Command::Mirror(command) => {
            let Err(error) = command.run().await;
            let reason = match &error {
                mirror::Error::Listen { .. } => Reason::InvalidArguments,
                mirror::Error::Mirror(error) => error.reason(),
            };
            Err(failure(reason, &error))
        }
        // `perform` handles these two.
        Command::Take(_) | Command::Record(_) => Ok(Value::Null),
    }
}

fn untouched() -> Value {
    json!({"untouched": "the data folder already has a member, or its member has served before"})
}

fn sealing(compression: Compression, recipients: &[String]) -> Result<Seal, Failure> {
    Seal::new(compression, recipients).map_err(|error: seal::Error| failure(Reason::InvalidArguments, &error))
}

async fn run_take(command: FromBoth<Take>, stop: CancellationToken) -> Result<Value, Failure> {
    let FromBoth { at, members, recipient, command } = command;
    let Take { id, cluster_id, spool, compression, retention } = command;
    let store = at.open()?;
    let (members, keys) = (members.members(), at.keys()?);
    let seal = sealing(compression, &recipient)?;
    let series = retention.series.clone();
    let order =
        take::Order { members: &members, cluster_id, id: &id, series: series.as_deref(), spool: &spool, seal, keys };
    let manifest = take::take(&*store, &order, &stop).await.map_err(|error| failure(error.reason(), &error))?;
    let mut report = json!({"backup": told(&manifest)});
    // The backup is complete, even if pruning fails.
    match prune(&*store, Some(cluster_id), retention).await {
        Ok(pruned) => {
            for key in ["pruned", "pruneTrouble", "catalogue"] {
                report[key] = pruned[key].clone();
            }
        }
        Err(failure) => report["pruneTrouble"] = json!(failure.message),
    }
    Ok(report)
}

/// Returns the manifest's fields for the report, without the list of parts.
fn told(manifest: &Manifest) -> Value {
    json!({
        "id": manifest.id, "clusterId": manifest.cluster_id, "revision": manifest.revision,
        "compactRevision": manifest.compact_revision, "keys": manifest.keys, "databaseBytes": manifest.database_bytes,
        "storedBytes": manifest.stored_bytes(), "sha256": manifest.database_sha256, "hash": manifest.hash,
        "etcdVersion": manifest.etcd_version, "started": manifest.started, "taken": manifest.taken, "finished": manifest.finished,
    })
}

async fn prune(store: &dyn ObjectStore, cluster_id: Option<u64>, retention: Retention) -> Result<Value, Failure> {
    let failed = |error: catalogue::Error| failure(error.reason(), &error);
    let cluster_id = cluster_id.map(|cluster_id| format!("{cluster_id:x}"));
    let pruned = catalogue::prune(store, cluster_id.as_deref(), retention, Timestamp::now()).await.map_err(failed)?;
    Ok(json!({"pruned": pruned.backups, "pruneTrouble": pruned.trouble, "catalogue": pruned.left.summary()}))
}

async fn run_list(at: &At) -> Result<Value, Failure> {
    let store = at.open()?;
    let listed = catalogue::list(&*store, None).await.map_err(|error| failure(error.reason(), &error))?;
    let mut out = std::io::stdout().lock();
    for entry in &listed.entries {
        let mut line = told(&entry.manifest);
        line["storedBytes"] = json!(entry.stored_bytes);
        // Writing fails if the reader has closed the pipe.
        if writeln!(out, "{line}").is_err() {
            break;
        }
    }
    drop(out);
    Ok(json!({"catalogue": listed.summary()}))
}

async fn chosen(store: &dyn ObjectStore, choice: &restore::Choice) -> Result<Manifest, Failure> {
    let failed = |error: catalogue::Error| failure(error.reason(), &error);
    if let Some(id) = &choice.id {
        let manifest = catalogue::read(store, id).await.map_err(failed)?;
        if !choice.allows(&manifest) {
            let Manifest { id, taken, revision, .. } = manifest;
            let message = format!(
                "backup {id} can't be used: it was taken at {taken} at revision {revision}, which is after the wanted \
                 time or revision, or it belongs to another cluster"
            );
            return Err(Failure { error: Reason::BackupMissing, message });
        }
        return Ok(manifest);
    }
    let listed = catalogue::list(store, choice.cluster_id.as_deref()).await.map_err(failed)?;
    let oldest = listed.entries.last().map(|oldest| {
        let Manifest { id, taken, revision, .. } = &oldest.manifest;
        format!(
            "every backup is newer than the wanted time or revision; the oldest, {id}, was taken at {taken} at \
             revision {revision}"
        )
    });
    let manifests = listed.entries.into_iter().map(|entry| entry.manifest);
    let Some(chosen) = restore::choose(choice, manifests, Timestamp::now()) else {
        let message = oldest.unwrap_or_else(|| match &choice.cluster_id {
            Some(id) => {
                format!("this store has no backup of cluster {id}; `quorate-backup list` shows those of other clusters")
            }
            None => "this store has no backup".to_owned(),
        });
        return Err(Failure { error: Reason::BackupMissing, message });
    };
    catalogue::read(store, &chosen.id).await.map_err(failed)
}

/// Returns the recorded changes of the manifest's cluster, for reading only.
fn chunk_store_of(manifest: &Manifest, store: Arc<dyn ObjectStore>, keys: Keys) -> ChunkStore {
    let cluster_id = etcd::parse_id(&manifest.cluster_id).unwrap_or_default();
    ChunkStore::new(store, cluster_id).encrypted(Vec::new(), keys)
}

async fn run_verify(command: Verify) -> Result<Value, Failure> {
    let Verify { at, id, at_time, at_revision } = command;
    let store = at.open()?;
    let choice = restore::Choice { id, cluster_id: None, at: at_time, at_revision };
    let manifest = chosen(&*store, &choice).await?;
    let keys = at.keys()?;
    // Without a key, only the checksums of the stored parts can be checked.
    let is_opened = manifest.encryption == Encryption::None || !keys.identities.is_empty();
    let read = match is_opened {
        true => carry::down(&*store, &manifest, &keys, std::io::sink()).await.map(drop),
        false => carry::check_parts(&*store, &manifest).await,
    };
    read.map_err(|error| failure(error.reason(), &error))?;
    let mut said = json!({"verified": told(&manifest), "opened": is_opened});
    if let Some(goal) = choice.goal()
        && is_opened
    {
        let reached =
            restore::reach(chunk_store_of(&manifest, store, keys), &restore::Base::at(manifest.revision), goal).await;
        let reached = reached.map_err(|error| failure(error.reason(), &error))?;
        said["reached"] = json!(reached.revision);
    }
    Ok(said)
}

async fn run_export(command: FromStore<Export>) -> Result<Value, Failure> {
    let FromStore { at, command } = command;
    let store = at.open()?;
    let Export { id, cluster_id, .. } = command.clone();
    let choice = restore::Choice { id, cluster_id, ..restore::Choice::default() };
    let manifest = chosen(&*store, &choice).await?;
    let exported = command.run(&*store, &manifest, &at.keys()?).await;
    exported.map(|()| json!({"exported": told(&manifest)})).map_err(|error| failure(error.reason(), &error))
}

async fn run_restore(command: FromStore<Restore>) -> Result<Value, Failure> {
    let FromStore { at, command } = command;
    if command.folder.is_taken() {
        return Ok(untouched());
    }
    let store = at.open()?;
    let failed = |error: restore::Error| failure(error.reason(), &error);
    let told = |restored: Option<_>| restored.map_or_else(untouched, |restored| json!({"restored": restored}));
    if let Some(name) = command.snapshot.clone() {
        return command.run_of_file(&*store, &name).await.map(told).map_err(failed);
    }
    let keys = at.keys()?;
    let manifest = chosen(&*store, &command.choice()).await?;
    let chunk_store = chunk_store_of(&manifest, store.clone(), keys.clone());
    let fetch = async |path: &std::path::Path| {
        let unusable = |source| restore::Error::Folder { path: path.to_owned(), source };
        let file = quorate_format::private_file::create(path).map_err(unusable)?;
        carry::down(&*store, &manifest, &keys, file).await.map(drop).map_err(restore::Error::Carry)
    };
    command.run(&manifest, chunk_store, fetch).await.map(told).map_err(failed)
}

/// Joins an error and its causes into one message without the passwords of URLs, and limits its length.
fn failure(error: Reason, cause: &dyn std::error::Error) -> Failure {
    let message = secret::urls(&report::sentence(cause));
    Failure { error, message: message.chars().take(report::BYTES_MAX / 4).collect() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        members: MemberArguments,
        #[command(flatten)]
        at: At,
    }

    #[test]
    fn a_failure_is_reported_without_passwords_of_urls() {
        let error = std::io::Error::other("http://me:hunter2@a.test is away");
        assert_eq!(failure(Reason::Other, &error).message, "http://***@a.test is away");
    }

    #[test]
    fn an_empty_path_counts_as_not_set() {
        let flags = ["--endpoints=a:1", "--cacert=", "--cert=", "--key=", "--identity-file=", "--store=memory:"];
        let line =
            Line::try_parse_from(std::iter::once("backup").chain(flags)).unwrap_or_else(|error| panic!("{error}"));
        let members = line.members.members();
        assert!(members.authorities.is_none() && members.pair.is_none());
        assert!(line.at.keys().is_ok_and(|keys| keys.identities.is_empty()));
    }
}
