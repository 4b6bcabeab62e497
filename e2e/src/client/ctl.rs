//! Runs etcdctl, etcdutl and other command-line tools, and captures their output.

use std::ffi::OsStr;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncWriteExt;

use crate::Error;
use crate::binaries::Flavour;
use crate::client::terminal::{self, PromptReply};

/// Timeout after which a command is killed. [`Ctl::timeout`] changes it.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(120);

/// A command-line tool, with arguments that every call starts with.
#[derive(Clone, Debug)]
pub struct Ctl {
    binary: PathBuf,
    base_arguments: Vec<String>,
    variables: Vec<(String, String)>,
    timeout: Duration,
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
        Err(Error::Unexpected {
            what: format!("exit code {}", self.code),
            detail: format!("{}{}", self.stdout, self.stderr),
        })
    }
}

impl Ctl {
    /// Returns etcdctl for the given endpoints.
    pub fn etcdctl(flavour: Flavour, endpoints: &[String]) -> Result<Ctl, Error> {
        let base_arguments = vec![format!("--endpoints={}", endpoints.join(","))];
        Ok(Ctl { base_arguments, ..Ctl::new(flavour.etcdctl()?) })
    }

    pub fn etcdutl(flavour: Flavour) -> Result<Ctl, Error> {
        Ok(Ctl::new(flavour.etcdutl()?))
    }

    pub fn new(binary: PathBuf) -> Ctl {
        Ctl { binary, base_arguments: Vec::new(), variables: Vec::new(), timeout: DEFAULT_TIMEOUT }
    }

    /// Copies the binary and arguments of `command`, but not its environment.
    pub(crate) fn from_command(command: &std::process::Command) -> Ctl {
        command.get_args().map(OsStr::to_string_lossy).fold(Ctl::new(command.get_program().into()), Ctl::argument)
    }

    /// Adds an argument that precedes those of every call.
    pub fn argument(mut self, argument: impl Into<String>) -> Ctl {
        self.base_arguments.push(argument.into());
        self
    }

    /// Sets an environment variable for every call.
    pub fn variable(mut self, name: impl Into<String>, value: impl Into<String>) -> Ctl {
        self.variables.push((name.into(), value.into()));
        self
    }

    /// Sets the timeout after which a call is killed.
    pub fn timeout(mut self, timeout: Duration) -> Ctl {
        self.timeout = timeout;
        self
    }

    /// Runs the tool with empty standard input.
    pub async fn run<A: AsRef<OsStr>>(&self, arguments: &[A]) -> Result<Output, Error> {
        self.run_with_input(arguments, "").await
    }

    /// Runs the tool on a pseudoterminal and replies to its password prompts.
    pub async fn run_on_terminal<A: AsRef<OsStr>>(
        &self,
        arguments: &[A],
        prompts: &[PromptReply],
    ) -> Result<Output, Error> {
        terminal::run(self.command(arguments), prompts).await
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
        let result = tokio::time::timeout(self.timeout, child.wait_with_output()).await;
        let output = result
            .map_err(|_| Error::Timeout {
                what: format!("the exit of {what}"),
                waited_ms: self.timeout.as_millis(),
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
        command.args(&self.base_arguments).args(arguments);
        // The developer's environment variables, such as `ETCDCTL_*` or proxy settings, must not affect the tool. Some
        // tools need `HOME`. Some need `PATH` to start subprocesses: the command that runs under a lock, or stty, which
        // hides a typed password.
        command.env_clear().env("HOME", std::env::temp_dir());
        command.env("PATH", std::env::var_os("PATH").unwrap_or_default());
        command.envs(self.variables.iter().map(|(name, value)| (name, value)));
        command
    }
}
