//! `etcdctl lock`

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;

use bytes::Bytes;
use quorate_client::failure::Failure;
use quorate_client::output::Json;
use quorate_client::{go, log};
use quorate_proto::etcdserverpb::ResponseHeader;

use super::concurrency::supervisor::{Outcome, Supervisor};
use super::concurrency::{self, Contender, LeaseSession, SESSION_EXPIRED, Signals};
use super::{Session, Setup};

/// TTL in seconds if `--ttl` isn't positive.
const DEFAULT_TTL_S: i64 = 60;
/// Exit code that Go reports for a process killed by a signal.
const KILLED_EXIT_CODE: u8 = 255;
const LOST: &str = "session expired";

/// Acquires a named lock
///
/// The lock is held until this command gets a signal, or until COMMAND exits. COMMAND receives the lock's key
/// and revision in ETCD_LOCK_KEY and ETCD_LOCK_REV. Put `--` before a command that has flags.
///
/// If the lock is lost or etcdctl is killed, COMMAND and its children get SIGTERM, and then SIGKILL.
#[derive(clap::Args, Clone, Debug)]
#[command(override_usage = "etcdctl lock [OPTIONS] <LOCKNAME> [COMMAND ARGS...]")]
pub(super) struct Lock {
    /// Timeout for session
    #[arg(long, default_value = "10", value_name = "SECONDS", value_parser = go::parse_flag_int)]
    ttl: i64,
    #[arg(hide = true)]
    pub args: Vec<OsString>,
}

impl Lock {
    pub(super) async fn run(self, setup: Setup) -> Result<(), Failure> {
        let Some((name, command)) = self.args.split_first() else {
            return Err(Failure::bad_args("lock takes a lock name argument and an optional command to execute"));
        };
        let (session, client) = setup.open().await?;
        let (name, ttl) = (name.as_bytes(), ttl(self.ttl));
        concurrency::contend(client, name, Bytes::new(), ttl, SESSION_EXPIRED, async |header, lock, lease, signals| {
            match command.split_first() {
                Some((executable, args)) => run_child(executable, args, lock, lease, header).await,
                None => hold(&session, header.revision, lock, lease, signals).await,
            }
        })
        .await
    }
}

fn ttl(flag: i64) -> i64 {
    if flag > 0 {
        return flag;
    }
    let fields = vec![("logger", Json::from("etcd-client")), ("current-session-ttl", Json::from(DEFAULT_TTL_S))];
    log::warn("WithTTL(): TTL should be > 0, preserving current TTL", fields);
    DEFAULT_TTL_S
}

/// Prints the lock's key, and holds the lock until a signal arrives or it is lost.
async fn hold(
    session: &Session,
    revision: i64,
    lock: &mut Contender,
    lease: &mut LeaseSession,
    signals: &mut Signals,
) -> Result<(), Failure> {
    let own = lock.read().await?;
    if own.kvs.is_empty() {
        return Err(Failure::error("lock lost on init"));
    }
    session.output.print(&own)?;
    tokio::select! {
        () = signals.next() => Ok(()),
        () = concurrency::lost(lock, lease, revision) => Err(Failure::error(LOST)),
    }
}

/// Runs the child process while the lock is held. Signals aren't forwarded, because the terminal sends them to the
/// child too.
async fn run_child(
    executable: &OsStr,
    args: &[OsString],
    lock: &mut Contender,
    lease: &mut LeaseSession,
    header: ResponseHeader,
) -> Result<(), Failure> {
    let variables = [
        ("ETCD_LOCK_KEY", OsString::from_vec(lock.key().to_vec())),
        ("ETCD_LOCK_REV", header.revision.to_string().into()),
    ];
    let failed = |error| Failure::error(format!("could not supervise the command: {error}"));
    let supervisor = Supervisor::start(executable, args, variables, lease.ttl()).map_err(failed)?;
    let deadline = lease.deadline();
    match supervisor.wait(deadline, concurrency::lost(lock, lease, header.revision)).await.map_err(failed)? {
        Outcome::Exited(status) => exit_result(status),
        Outcome::NotStarted(error) => Err(Failure::error(spawn_error(executable, &error))),
        Outcome::Stopped => {
            lease.abandon();
            Err(Failure::error(format!("{LOST}: the command was stopped, because the lock is lost")))
        }
    }
}

fn exit_result(status: ExitStatus) -> Result<(), Failure> {
    match (status.code(), status.signal()) {
        (Some(0), _) => Ok(()),
        (Some(code), _) => {
            Err(Failure::with_exit_code(u8::try_from(code).unwrap_or(KILLED_EXIT_CODE), format!("exit status {code}")))
        }
        (None, signal) => {
            let core = if status.core_dumped() { " (core dumped)" } else { "" };
            let signal = go::signal_name(signal.unwrap_or_default());
            Err(Failure::with_exit_code(KILLED_EXIT_CODE, format!("signal: {signal}{core}")))
        }
    }
}

/// Returns Go's error message for a process that could not be started.
fn spawn_error(executable: &OsStr, error: &io::Error) -> String {
    if executable.as_bytes().contains(&b'/') {
        return format!("fork/exec {}: {}", executable.to_string_lossy(), go::error_message(error));
    }
    let reason = match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied => "executable file not found in $PATH".to_owned(),
        _ => go::error_message(error),
    };
    format!("exec: {}: {reason}", go::quote(executable.as_bytes()))
}
