//! Linux namespaces that are kept alive by a holder process.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::Error;
use crate::process::Process;
use crate::wait::{self, Check};

const SETUP_TIMEOUT: Duration = Duration::from_secs(20);

/// Creates namespaces that exist as long as the returned process. `kinds` are options of `unshare`. `setup` is a shell
/// command that runs first in the namespaces, with `argument` as `$1`.
pub async fn hold(
    what: &str,
    kinds: &[&str],
    setup: &str,
    argument: impl AsRef<OsStr>,
    log: &Path,
) -> Result<Process, Error> {
    let mut command = Command::new("unshare");
    if !rustix::process::geteuid().is_root() {
        command.args(["--user", "--map-root-user"]);
    }
    let script = format!("{setup} && echo ready && exec sleep infinity");
    command.args(kinds).args(["sh", "-c", &script, "sh"]).arg(argument);
    let mut holder = Process::start(what, command, log)?;
    wait::until(what, SETUP_TIMEOUT, async || {
        holder.check_running()?;
        let log = holder.log();
        Ok(if log.contains("ready") { Check::Ready(()) } else { Check::Pending(log) })
    })
    .await?;
    Ok(holder)
}
