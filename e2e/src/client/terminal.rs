//! Runs a command on a pseudoterminal and replies to its password prompts.

use std::fs::File;
use std::io::Read;
use std::process::{Child, Command};
use std::time::Duration;

use rustix::fs::{OFlags, fcntl_setfl};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{LocalModes, tcgetattr};

use crate::Error;
use crate::client::ctl::Output;
use crate::wait::{self, Check};

/// Timeout for a prompt to appear, and for the command to exit.
const TERMINAL_TIMEOUT: Duration = Duration::from_secs(30);

/// A password prompt and the reply to type. The command must turn off echo first.
pub type PromptReply = (&'static str, &'static str);

/// Runs a command on a new terminal. The returned output has both standard output and standard error, as a user sees
/// them.
pub async fn run(mut command: Command, prompts: &[PromptReply]) -> Result<Output, Error> {
    let name = format!("{command:?}");
    let failed = |what: &str| Error::io(format!("{what} a terminal for {name}"));
    let master = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC);
    let master = master.map_err(|errno| failed("opening")(errno.into()))?;
    grantpt(&master).and_then(|()| unlockpt(&master)).map_err(|errno| failed("unlocking")(errno.into()))?;
    let other_end = ptsname(&master, Vec::new()).map_err(|errno| failed("naming")(errno.into()))?;
    fcntl_setfl(&master, OFlags::NONBLOCK | OFlags::RDWR).map_err(|errno| failed("setting up")(errno.into()))?;
    let slave = File::options().read(true).write(true).open(other_end.to_string_lossy().as_ref());
    let slave = slave.map_err(failed("opening the other end of"))?;
    let dup = || slave.try_clone();
    command.stdin(dup().map_err(failed("sharing"))?).stdout(dup().map_err(failed("sharing"))?);
    command.stderr(dup().map_err(failed("sharing"))?);
    let child = command.spawn().map_err(Error::io(format!("starting {name}")))?;
    drop(command);
    drop(slave);
    let mut screen = Screen { master: File::from(master), child, output: String::new(), consumed: 0 };
    for (prompt, reply) in prompts {
        screen.reply(prompt, reply).await?;
    }
    screen.wait_for_exit().await
}

struct Screen {
    master: File,
    child: Child,
    output: String,
    /// Offset in `output` just after the last prompt that was handled.
    consumed: usize,
}

impl Screen {
    /// Waits until the prompt is shown and echo is off, then types the reply.
    async fn reply(&mut self, prompt: &str, reply: &str) -> Result<(), Error> {
        wait::until(&format!("the prompt {prompt:?}"), TERMINAL_TIMEOUT, async || {
            self.read()?;
            let is_hidden = tcgetattr(&self.master).is_ok_and(|modes| !modes.local_modes.contains(LocalModes::ECHO));
            let unseen = self.output.get(self.consumed..).unwrap_or_default();
            Ok(match unseen.find(prompt).filter(|_| is_hidden) {
                Some(at) => {
                    self.consumed += at + prompt.len();
                    Check::Ready(())
                }
                None => Check::Pending(self.output.clone()),
            })
        })
        .await?;
        let typed = format!("{reply}\n");
        std::io::Write::write_all(&mut self.master, typed.as_bytes()).map_err(Error::io("replying to a prompt"))
    }

    async fn wait_for_exit(mut self) -> Result<Output, Error> {
        let status = wait::until("the exit of a command on a terminal", TERMINAL_TIMEOUT, async || {
            self.read()?;
            let ended = self.child.try_wait().map_err(Error::io("waiting for a command on a terminal"))?;
            Ok(ended.map_or_else(|| Check::Pending(self.output.clone()), Check::Ready))
        })
        .await?;
        self.read()?;
        let stdout = std::mem::take(&mut self.output);
        Ok(Output { stdout, stderr: String::new(), code: status.code().unwrap_or(-1) })
    }

    /// Reads all output that is available.
    fn read(&mut self) -> Result<(), Error> {
        let mut buffer = [0; 4096];
        loop {
            match self.master.read(&mut buffer) {
                Ok(0) => return Ok(()),
                Ok(count) => self.output.push_str(&String::from_utf8_lossy(&buffer[..count])),
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => return Ok(()),
                // The command has closed its end of the terminal.
                Err(error) if error.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error()) => return Ok(()),
                Err(error) => return Err(Error::io("reading from a terminal")(error)),
            }
        }
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // The command still runs only if the test has failed.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
