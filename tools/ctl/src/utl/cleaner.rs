//! Removes the keys and values that a killed etcdutl has written to a staging directory.
//!
//! RocksDB can't write files without names, and no process can handle SIGKILL. So a second process waits until etcdutl
//! has exited.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::{env, fs, io};

use quorate_client::failure::Failure;
use quorate_client::log::warn;
use quorate_format::data_dir::RESTORING;
use tokio::signal::unix::{SignalKind, signal};

use super::failed;

/// The only argument of the second process.
pub(super) const ARGUMENT: &str = "--remove-unfinished-files";

/// The second process. Dropping this ends it.
pub(super) struct Cleaner(Child);

impl Cleaner {
    /// Call it once the staging directory exists in `data_dir`. A recovery must not depend on this, so a failure, as
    /// in a chroot without `/proc`, is only logged.
    pub(super) fn start(data_dir: &Path) -> Option<Self> {
        let started = env::current_exe().and_then(|etcdutl| {
            // Ctrl-C and `timeout` signal the whole process group.
            let mut command = Command::new(etcdutl);
            command.arg(ARGUMENT).current_dir(data_dir.join(RESTORING)).process_group(0);
            command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn()
        });
        let log = |error: &io::Error| {
            warn("files will remain if this command is killed", vec![("error", error.to_string().into())]);
        };
        started.inspect_err(log).ok().map(Self)
    }
}

impl Drop for Cleaner {
    fn drop(&mut self) {
        // Both calls fail only if the process is gone.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Runs the second process.
pub(super) fn run() -> Result<(), Failure> {
    match wait_for_parent().and_then(|()| remove_data()) {
        // The next run has removed the directory first.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result.map_err(|error| failed(format!("could not remove the files in {RESTORING}: {error}"))),
    }
}

fn wait_for_parent() -> io::Result<()> {
    // systemd and `killall` send SIGTERM to both processes. A handler stays for the life of the process.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let _ignored = runtime.block_on(async { signal(SignalKind::terminate()) })?;
    io::copy(&mut io::stdin(), &mut io::sink()).map(drop)
}

/// Keeps the staging directory, which stops a server from starting, and its marker files, which the next run needs.
fn remove_data() -> io::Result<()> {
    // A complete directory has been renamed.
    if !env::current_dir()?.ends_with(RESTORING) {
        return Ok(());
    }
    for entry in fs::read_dir(".")? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        }
    }
    Ok(())
}
