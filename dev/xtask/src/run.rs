//! Runs commands, and defines the error type of all tasks.

use std::ffi::OsStr;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::Duration;

use crate::place::Place;

/// Error of a task, as a message for the user.
#[derive(Debug, PartialEq, Eq)]
pub struct Failure(pub String);

impl Failure {
    /// Returns a function for `map_err` that puts `what` before the I/O error.
    pub fn io(what: impl std::fmt::Display) -> impl FnOnce(std::io::Error) -> Failure {
        let what = what.to_string();
        move |error| Failure(format!("{what}: {error}"))
    }
}

/// Returns a command that runs in the root of the checkout.
pub fn command<A: AsRef<OsStr>>(place: &Place, program: impl AsRef<OsStr>, arguments: &[A]) -> Command {
    let mut command = Command::new(program);
    command.args(arguments).current_dir(&place.checkout);
    command
}

/// Returns a command for the cargo that started this task, with the target folder of `place`.
pub fn cargo<A: AsRef<OsStr>>(place: &Place, arguments: &[A]) -> Command {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = command(place, cargo, arguments);
    command.env("CARGO_TARGET_DIR", &place.target);
    command
}

/// Prints the command and runs it. Any exit code except 0 is a failure.
pub fn run(mut command: Command) -> Result<(), Failure> {
    let shown = show(&command);
    eprintln!("$ {shown}");
    let status = command.status().map_err(Failure::io(format!("starting `{shown}`")))?;
    if status.success() { Ok(()) } else { Err(Failure(format!("`{shown}` failed: {status}"))) }
}

/// Prints the command, runs it and returns its standard output.
pub fn output(mut command: Command) -> Result<String, Failure> {
    let shown = show(&command);
    eprintln!("$ {shown}");
    command.stderr(Stdio::inherit());
    let output = command.output().map_err(Failure::io(format!("starting `{shown}`")))?;
    if !output.status.success() {
        return Err(Failure(format!("`{shown}` failed: {}", output.status)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Prints the command, runs it and passes on each line of its standard output. Also calls `see` with `None` after each second without a line.
pub fn follow(mut command: Command, mut see: impl FnMut(Option<&str>)) -> Result<(), Failure> {
    let shown = show(&command);
    eprintln!("$ {shown}");
    let mut child = command.stdout(Stdio::piped()).spawn().map_err(Failure::io(format!("starting `{shown}`")))?;
    let (sender, receiver) = sync_channel(64);
    let stdout = child.stdout.take();
    let reader = std::thread::spawn(move || {
        let lines = stdout.into_iter().flat_map(|stdout| BufReader::new(stdout).lines());
        // Sending fails only if the loop below has ended early.
        let _ = lines.map_while(Result::ok).try_for_each(|line| sender.send(line));
    });
    loop {
        match receiver.recv_timeout(Duration::from_secs(1)) {
            Ok(line) => see(Some(&line)),
            Err(RecvTimeoutError::Timeout) => see(None),
            Err(RecvTimeoutError::Disconnected) => break,
        }
    }
    let _ = reader.join();
    let status = child.wait().map_err(Failure::io(format!("waiting for `{shown}`")))?;
    if status.success() { Ok(()) } else { Err(Failure(format!("`{shown}` failed: {status}"))) }
}

/// Formats the command as a user would type it.
pub fn show(command: &Command) -> String {
    let program = Path::new(command.get_program()).file_name().unwrap_or_default();
    std::iter::once(program).chain(command.get_args()).map(OsStr::to_string_lossy).collect::<Vec<_>>().join(" ")
}

/// Formats bytes as lower-case hex digits.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Creates the symbolic link `name` to `target` in `folder`, which is created if missing. An existing link is replaced
/// atomically.
pub fn link(target: &Path, folder: &Path, name: &str) -> Result<(), Failure> {
    std::fs::create_dir_all(folder).map_err(Failure::io(format!("making {}", folder.display())))?;
    let beside = folder.join(format!("{name}.new"));
    let _ = std::fs::remove_file(&beside); // A run that was killed before the rename leaves this file.
    std::os::unix::fs::symlink(target, &beside).map_err(Failure::io(format!("linking {}", beside.display())))?;
    std::fs::rename(&beside, folder.join(name)).map_err(Failure::io(format!("linking {name}")))
}
