//! Runs commands, and defines the error type of all tasks.

use std::ffi::OsStr;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::paths::Paths;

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
pub fn command<A: AsRef<OsStr>>(paths: &Paths, binary: impl AsRef<OsStr>, arguments: &[A]) -> Command {
    let mut command = Command::new(binary);
    command.args(arguments).current_dir(&paths.checkout);
    // In a Git hook, these would point the tests' temporary repositories at the user's.
    for name in ["GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE", "GIT_COMMON_DIR"] {
        command.env_remove(name);
    }
    command
}

/// Returns a command for the cargo that started this task.
pub fn cargo<A: AsRef<OsStr>>(paths: &Paths, arguments: &[A]) -> Command {
    like_cargo(paths, std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()), arguments)
}

/// Returns a command for cargo or one of its plugins, with the target directory of `paths`.
pub fn like_cargo<A: AsRef<OsStr>>(paths: &Paths, binary: impl AsRef<OsStr>, arguments: &[A]) -> Command {
    let mut command = command(paths, binary, arguments);
    // Don't pass on the package variables that `cargo run` set for xtask itself. Some build scripts watch these
    // variables, and would rerun needlessly.
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")) {
            command.env_remove(name);
        }
    }
    command.env("CARGO_TARGET_DIR", &paths.target);
    command
}

pub fn is_root() -> bool {
    std::fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0)
}

/// Runs a command without output, and returns whether it succeeds.
pub fn succeeds(command: &[&str]) -> bool {
    let mut tried = Command::new(command[0]);
    tried.args(&command[1..]).stdin(Stdio::null()).output().is_ok_and(|output| output.status.success())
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
    let child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn();
    let output = child.and_then(Child::wait_with_output).map_err(Failure::io(format!("starting `{shown}`")))?;
    if !output.status.success() {
        return Err(Failure(format!("`{shown}` failed: {}", output.status)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Formats the command as a user would type it.
fn show(command: &Command) -> String {
    let binary = Path::new(command.get_program()).file_name().unwrap_or_default();
    std::iter::once(binary).chain(command.get_args()).map(OsStr::to_string_lossy).collect::<Vec<_>>().join(" ")
}

/// Formats bytes as lower-case hex digits.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Creates the symbolic link `name` to `target` in `dir`, which is created if missing. An existing link is replaced
/// atomically.
pub fn link(target: &Path, dir: &Path, name: &str) -> Result<(), Failure> {
    std::fs::create_dir_all(dir).map_err(Failure::io(format!("creating {}", dir.display())))?;
    let temp_path = dir.join(format!("{name}.new"));
    let _ = std::fs::remove_file(&temp_path); // A run that was killed before the rename leaves this file.
    std::os::unix::fs::symlink(target, &temp_path).map_err(Failure::io(format!("linking {}", temp_path.display())))?;
    std::fs::rename(&temp_path, dir.join(name)).map_err(Failure::io(format!("linking {name}")))
}
