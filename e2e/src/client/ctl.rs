//! Runs etcdctl, etcdutl and other command-line tools, and captures their output.

use std::ffi::OsStr;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncWriteExt;

use crate::Error;
use crate::binaries::Flavour;
use crate::client::terminal::{self, Answer};

/// Timeout after which a command is killed. [`Ctl::limit`] changes it.
const LIMIT: Duration = Duration::from_secs(120);

/// A command-line tool, with arguments that every call starts with.
#[derive(Clone, Debug)]
pub struct Ctl {
    binary: PathBuf,
    first_arguments: Vec<String>,
    variables: Vec<(String, String)>,
    limit: Duration,
}

/// Output and exit code of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Output {
    pub stdout: String,
    pub stderr: String,
    /// Exit code, or -1 if a signal killed the process.
    pub code: i32,
}

impl Output {
    /// Returns the standard output, or an error if the call failed.
    pub fn success(self) -> Result<String, Error> {
        if self.code == 0 {
            return Ok(self.stdout);
        }
        Err(Error::Answer {
            what: format!("exit code {}", self.code),
            answer: format!("{}{}", self.stdout, self.stderr),
        })
    }
}

impl Ctl {
    /// Returns etcdctl for the given endpoints.
    pub fn etcdctl(flavour: Flavour, endpoints: &[String]) -> Result<Ctl, Error> {
        let first_arguments = vec![format!("--endpoints={}", endpoints.join(","))];
        Ok(Ctl { first_arguments, ..Ctl::of(flavour.etcdctl()?) })
    }

    pub fn etcdutl(flavour: Flavour) -> Result<Ctl, Error> {
        Ok(Ctl::of(flavour.etcdutl()?))
    }

    pub fn of(binary: PathBuf) -> Ctl {
        Ctl { binary, first_arguments: Vec::new(), variables: Vec::new(), limit: LIMIT }
    }

    /// Copies the binary and arguments of `command`, but not its environment.
    pub(crate) fn like(command: &std::process::Command) -> Ctl {
        command.get_args().map(OsStr::to_string_lossy).fold(Ctl::of(command.get_program().into()), Ctl::argument)
    }

    /// Adds an argument that precedes those of every call.
    pub fn argument(mut self, argument: impl Into<String>) -> Ctl {
        self.first_arguments.push(argument.into());
        self
    }

    /// Sets an environment variable for every call.
    pub fn variable(mut self, name: impl Into<String>, value: impl Into<String>) -> Ctl {
        self.variables.push((name.into(), value.into()));
        self
    }

    /// Sets the timeout after which a call is killed.
    pub fn limit(mut self, limit: Duration) -> Ctl {
        self.limit = limit;
        self
    }

    /// Runs the tool with empty standard input.
    pub async fn run<A: AsRef<OsStr>>(&self, arguments: &[A]) -> Result<Output, Error> {
        self.run_with_input(arguments, "").await
    }

    /// Runs the tool on a pseudoterminal and replies to its password prompts.
    pub async fn run_on_terminal<A: AsRef<OsStr>>(&self, arguments: &[A], answers: &[Answer]) -> Result<Output, Error> {
        terminal::run(self.command(arguments), answers).await
    }

    /// Runs the tool with `input` on stdin.
    pub async fn run_with_input<A: AsRef<OsStr>>(&self, arguments: &[A], input: &str) -> Result<Output, Error> {
        let what = format!("{}", self.binary.display());
        let mut command = tokio::process::Command::from(self.command(arguments));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().map_err(Error::io(format!("starting {what}")))?;
        if let Some(mut stdin) = child.stdin.take() {
            // A tool that doesn't read stdin may already have exited.
            let _ = stdin.write_all(input.as_bytes()).await;
        }
        let ended = tokio::time::timeout(self.limit, child.wait_with_output()).await;
        let output = ended
            .map_err(|_| Error::TooLate {
                what: format!("the exit of {what}"),
                waited_ms: self.limit.as_millis(),
                last: "running".into(),
            })?
            .map_err(Error::io(format!("waiting for {what}")))?;
        Ok(Output {
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
            code: output.status.code().unwrap_or(-1),
        })
    }

    fn command<A: AsRef<OsStr>>(&self, arguments: &[A]) -> std::process::Command {
        let mut command = std::process::Command::new(&self.binary);
        command.args(&self.first_arguments).args(arguments);
        // The developer's environment variables, such as `ETCDCTL_*` or proxy settings, must not affect the tool. Some tools need `HOME`.
        // Some need `PATH` to start subprocesses: the command that runs under a lock, or stty, which hides a typed password.
        command.env_clear().env("HOME", std::env::temp_dir());
        command.env("PATH", std::env::var_os("PATH").unwrap_or_default());
        command.envs(self.variables.iter().map(|(name, value)| (name, value)));
        command
    }
}
