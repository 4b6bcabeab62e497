//! Runs the command of `etcdctl lock` for only as long as the lock is held.
//!
//! A second etcdctl process, the supervisor, is the command's parent. So the command is also stopped if the first one
//! is killed or paused. As a subreaper, the supervisor finds all descendants without giving them their own process
//! group, which would cut them off from the terminal.
//!
//! Its standard input is a socket. etcdctl sends the milliseconds that are left after each renewal, and closes its side
//! when the lock is lost. The supervisor responds with the [`Outcome`].

use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::pin::pin;
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;
use std::{fs, io};

use rustix::process::{self, Pid, Signal, WaitOptions};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

/// The first argument of the supervisor. The grace period in milliseconds and the command follow.
const SUBCOMMAND: &str = "__supervise";
/// The time between SIGTERM and SIGKILL is this share of the TTL, up to [`GRACE_MAX`].
const GRACE_DIVISOR: u32 = 10;
const GRACE_MAX: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(in crate::command) enum Outcome {
    Exited(ExitStatus),
    NotStarted(io::Error),
    /// The command and all its descendants have been stopped.
    Stopped,
}

impl Outcome {
    fn encode(&self) -> String {
        match self {
            Self::Exited(status) => format!("exited {}", status.into_raw()),
            Self::NotStarted(error) => format!("failed {}", error.raw_os_error().unwrap_or_default()),
            Self::Stopped => "stopped 0".to_owned(),
        }
    }

    fn decode(text: &str) -> Option<Self> {
        let (kind, number) = text.split_once(' ')?;
        match kind {
            "exited" => Some(Self::Exited(ExitStatus::from_raw(number.parse().ok()?))),
            "failed" => Some(Self::NotStarted(io::Error::from_raw_os_error(number.parse().ok()?))),
            "stopped" => Some(Self::Stopped),
            _ => None,
        }
    }
}

/// etcdctl's handle of the supervisor.
pub(in crate::command) struct Supervisor {
    child: tokio::process::Child,
    socket: UnixStream,
}

impl Supervisor {
    pub(in crate::command) fn start(
        executable: &OsStr,
        args: &[OsString],
        variables: [(&str, OsString); 2],
        ttl: Duration,
    ) -> io::Result<Self> {
        let (socket, other) = UnixStream::pair()?;
        let grace_ms = (ttl / GRACE_DIVISOR).min(GRACE_MAX).as_millis().to_string();
        // This path also works if an upgrade has replaced the binary. kubectl-quorate is etcdctl by that name.
        let mut command = tokio::process::Command::new("/proc/self/exe");
        command.arg0("etcdctl").args([SUBCOMMAND, &grace_ms]).arg(executable).args(args).envs(variables);
        Ok(Self { child: command.stdin(OwnedFd::from(other.into_std()?)).spawn()?, socket })
    }

    /// Starts the command, and waits until it has exited. Stops it by the `deadline`, or when the lock is `lost`.
    pub(in crate::command) async fn wait(
        mut self,
        mut deadline: watch::Receiver<Instant>,
        lost: impl Future<Output = ()>,
    ) -> io::Result<Outcome> {
        let (mut reader, mut writer) = self.socket.split();
        let control = async {
            let mut lost = pin!(lost);
            loop {
                let left = deadline.borrow_and_update().saturating_duration_since(Instant::now());
                // A supervisor that has exited shows in the outcome.
                let _ = writer.write_all(format!("{}\n", left.as_millis()).as_bytes()).await;
                tokio::select! {
                    Ok(()) = deadline.changed() => {}
                    () = &mut lost => break,
                }
            }
            let _ = writer.shutdown().await;
            std::future::pending().await
        };
        let mut text = Vec::new();
        tokio::select! {
            // If the supervisor has left a deadline unread, an error follows the outcome.
            _ = reader.read_to_end(&mut text) => {}
            () = control => {}
        }
        let status = self.child.wait().await?;
        Outcome::decode(&String::from_utf8_lossy(&text)).ok_or_else(|| io::Error::other(status.to_string()))
    }
}

/// Runs the supervisor if these arguments ask for it.
pub(in crate::command) fn run(words: &[OsString]) -> Option<io::Result<()>> {
    let [subcommand, grace_ms, executable, args @ ..] = words else { return None };
    let grace = Duration::from_millis(grace_ms.to_str().filter(|_| subcommand == SUBCOMMAND)?.parse().ok()?);
    let mut command = Command::new(executable);
    command.args(args).stdin(Stdio::null());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    Some(runtime.and_then(|runtime| {
        runtime.block_on(async {
            let mut socket = UnixStream::from_std(io::stdin().as_fd().try_clone_to_owned()?.into())?;
            let outcome = supervise(command, grace, &mut socket).await?;
            // etcdctl may have been killed.
            let _ = socket.write_all(outcome.encode().as_bytes()).await;
            Ok(())
        })
    }))
}

async fn supervise(mut command: Command, grace: Duration, socket: &mut UnixStream) -> io::Result<Outcome> {
    process::set_child_subreaper(Some(process::getpid()))?;
    let mut exits = signal(SignalKind::child())?;
    // The terminal sends these to the command too, which decides whether to exit.
    let _ignored = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let mut lines = BufReader::new(socket).lines();
    let stop_time = |line: io::Result<Option<String>>| {
        let left = Duration::from_millis(line.ok()??.parse().ok()?);
        Some(Instant::now() + left.checked_sub(grace)?)
    };
    let Some(mut stop_at) = stop_time(lines.next_line().await) else { return Ok(Outcome::Stopped) };
    // SAFETY: the closure makes one system call, and doesn't allocate.
    unsafe { command.pre_exec(|| Ok(process::set_parent_process_death_signal(Some(Signal::KILL))?)) };
    let child = match command.spawn() {
        Ok(child) => Pid::from_child(&child),
        Err(error) => return Ok(Outcome::NotStarted(error)),
    };
    // Only now, so that the command inherits it if these are ignored, as under `nohup`.
    let _ignored = (signal(SignalKind::hangup())?, signal(SignalKind::quit())?);
    loop {
        tokio::select! {
            biased;
            _ = exits.recv() => {
                while let Ok(Some((pid, status))) = process::wait(WaitOptions::NOHANG) {
                    if pid == child {
                        return Ok(Outcome::Exited(ExitStatus::from_raw(status.as_raw())));
                    }
                }
            }
            line = lines.next_line() => match stop_time(line) {
                Some(time) => stop_at = time,
                None => break,
            },
            () = sleep_until(stop_at) => break,
        }
    }
    stop_descendants(child, stop_at.min(Instant::now()) + grace).await;
    Ok(Outcome::Stopped)
}

/// Sends SIGTERM, and SIGKILL from `kill_at` on. Returns when no descendant is left.
async fn stop_descendants(child: Pid, kill_at: Instant) {
    let mut child = Some(child);
    let send = |child: Option<Pid>, signal| {
        for pid in descendants().unwrap_or_else(|| child.into_iter().collect()) {
            // The process may have exited, or belong to another user.
            let _ = process::kill_process(pid, signal);
        }
    };
    send(child, Signal::TERM);
    // This fails once there is no child. Orphans become children of this process.
    while let Ok(exited) = process::wait(WaitOptions::NOHANG) {
        if let Some((pid, _)) = exited {
            child.take_if(|child| *child == pid);
            continue;
        }
        if Instant::now() >= kill_at {
            send(child, Signal::KILL);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns this process's descendants, parents first. Returns `None` if `/proc` shows another PID namespace.
fn descendants() -> Option<Vec<Pid>> {
    let parse = |text: &str| Pid::from_raw(text.parse().ok()?);
    let own = parse(fs::read_link("/proc/self").ok()?.to_str()?).filter(|pid| *pid == process::getpid())?;
    let mut children: HashMap<Pid, Vec<Pid>> = HashMap::new();
    for entry in fs::read_dir("/proc").ok()?.flatten() {
        let Some(pid) = entry.file_name().to_str().and_then(parse) else { continue };
        let stat = fs::read(entry.path().join("stat")).unwrap_or_default();
        // The format is `PID (NAME) STATE PARENT …`, and the name can have any bytes.
        let stat = String::from_utf8_lossy(&stat);
        if let Some(parent) = stat.rsplit_once(')').and_then(|(_, fields)| parse(fields.split_whitespace().nth(1)?)) {
            children.entry(parent).or_default().push(pid);
        }
    }
    let mut found = children.remove(&own).unwrap_or_default();
    let mut next = 0;
    while let Some(pid) = found.get(next) {
        let more = children.remove(pid).unwrap_or_default();
        found.extend(more);
        next += 1;
    }
    Some(found)
}
