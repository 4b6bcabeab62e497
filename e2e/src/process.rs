//! A child process with its log file.

use std::fs::File;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process, set_parent_process_death_signal};

use crate::Error;
use crate::wait::{self, Check};

/// Number of lines from the end of a log that an error or a failed test shows.
const LOG_TAIL_LINES: usize = 20;
/// Timeout for a process to exit, or to log an expected string.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// A running child process. Dropping it kills the process. If the test is failing, dropping it also prints the end of
/// the log.
#[derive(Debug)]
pub struct Process {
    name: String,
    child: Child,
    log: PathBuf,
}

impl Process {
    /// Starts a command. Its stdout and stderr are appended to the file `log`.
    pub fn start(name: &str, mut command: Command, log: &Path) -> Result<Process, Error> {
        let file = File::options()
            .create(true)
            .append(true)
            .open(log)
            .map_err(Error::io(format!("opening the log {}", log.display())))?;
        let same = file.try_clone().map_err(Error::io(format!("opening the log {} twice", log.display())))?;
        command.stdin(Stdio::null()).stdout(file).stderr(same);
        kill_on_thread_exit(&mut command);
        let child = command.spawn().map_err(Error::io(format!("starting {name}: {command:?}")))?;
        Ok(Process { name: name.to_owned(), child, log: log.to_owned() })
    }

    /// Returns the name that was given to [`Process::start`].
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the process id. It can't belong to another process, because the kernel doesn't reuse the id of a child
    /// that hasn't been waited for.
    pub fn pid(&self) -> Pid {
        Pid::from_child(&self.child)
    }

    /// Returns the content of the log.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// Waits until the log contains `text`.
    pub async fn wait_for_log(&mut self, text: &str) -> Result<(), Error> {
        wait::until(&format!("{text:?} in the log of {}", self.name), WAIT_TIMEOUT, async || {
            self.check_running()?;
            Ok(if self.log().contains(text) { Check::Ready(()) } else { Check::Pending(self.log_tail()) })
        })
        .await
    }

    /// Returns the exit status, or `None` if the process is running.
    pub fn try_wait(&mut self) -> Result<Option<ExitStatus>, Error> {
        self.child.try_wait().map_err(Error::io(format!("polling the exit status of {}", self.name)))
    }

    /// Returns an error with the end of the log if the process has exited.
    pub fn check_running(&mut self) -> Result<(), Error> {
        match self.try_wait()? {
            None => Ok(()),
            Some(status) => {
                Err(Error::Exited { name: self.name.clone(), status: status.to_string(), log: self.log_tail() })
            }
        }
    }

    /// Sends SIGKILL and waits until the process has exited. Its ports and files are free afterwards.
    pub fn kill(mut self) -> Result<(), Error> {
        self.kill_and_wait()
    }

    /// Sends SIGTERM and waits until the process has exited.
    pub async fn terminate(mut self) -> Result<ExitStatus, Error> {
        self.signal(Signal::TERM)?;
        self.wait_for_exit().await
    }

    /// Waits for the process to exit, without signalling it.
    pub async fn wait_for_exit(&mut self) -> Result<ExitStatus, Error> {
        let what = format!("the exit of {}", self.name);
        wait::until(&what, WAIT_TIMEOUT, async || {
            Ok(match self.try_wait()? {
                Some(status) => Check::Ready(status),
                None => Check::Pending("still running".into()),
            })
        })
        .await
    }

    /// Waits without a timeout. Use it only for a process that will certainly exit.
    pub fn wait(&mut self) -> Result<ExitStatus, Error> {
        self.child.wait().map_err(Error::io(format!("waiting for {}", self.name)))
    }

    /// Sends SIGSTOP. The process keeps its connections but stops responding.
    pub fn pause(&self) -> Result<(), Error> {
        self.signal(Signal::STOP)
    }

    /// Sends SIGCONT.
    pub fn resume(&self) -> Result<(), Error> {
        self.signal(Signal::CONT)
    }

    /// Terminates the tracer of this process, such as `strace --daemonize`. The process keeps running.
    pub fn stop_tracer(&self) -> Result<(), Error> {
        let what = format!("stopping the tracer of {}", self.name);
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid().as_raw_nonzero()));
        let status = status.map_err(Error::io(&what))?;
        let tracer = status.lines().find_map(|line| line.strip_prefix("TracerPid:")?.trim().parse().ok());
        let Some(tracer) = tracer.and_then(Pid::from_raw) else {
            return Err(Error::Unexpected { what, detail: "it has none".into() });
        };
        kill_process(tracer, Signal::TERM).map_err(|errno| Error::Io { what, source: errno.into() })
    }

    /// Sends a signal, without waiting for its effect.
    pub fn signal(&self, signal: Signal) -> Result<(), Error> {
        kill_process(self.pid(), signal)
            .map_err(|errno| Error::Io { what: format!("sending {signal:?} to {}", self.name), source: errno.into() })
    }

    fn kill_and_wait(&mut self) -> Result<(), Error> {
        self.child.kill().map_err(Error::io(format!("killing {}", self.name)))?;
        self.child.wait().map_err(Error::io(format!("waiting for {}", self.name)))?;
        Ok(())
    }

    fn log_tail(&self) -> String {
        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // An error usually means that the process has already exited. Other errors can't be handled here.
        let _ = self.kill_and_wait();
        if std::thread::panicking() {
            eprintln!("--- the end of the log of {} ({})\n{}", self.name, self.log.display(), self.log_tail());
        }
    }
}

/// Makes the kernel kill the child when the thread that started it exits, so that a killed test run leaves no servers
/// running. Tests start their processes on the test's own thread, which outlives them.
fn kill_on_thread_exit(command: &mut Command) {
    // SAFETY: between fork and exec only prctl is called, which is async-signal-safe and allocates nothing.
    unsafe {
        command.pre_exec(|| Ok(set_parent_process_death_signal(Some(Signal::KILL))?));
    }
}
