//! A Debian container booted by systemd-nspawn, with systemd as PID 1. It has no compiler and no network.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use crate::client::ctl::Ctl;
use crate::process::Process;
use crate::wait::{self, Check};
use crate::{Error, binaries};

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Only one may run at a time, because all of them use the cgroup of the test run.
pub struct Debian {
    /// The `unshare` process. Killing it kills the whole container.
    holder: Process,
    /// Contains the root directory `root` and the log.
    dir: TempDir,
}

impl Debian {
    /// Copies the prepared root directory and starts it.
    pub async fn start() -> Result<Debian, Error> {
        let dir = tempfile::tempdir().map_err(Error::io("creating a temporary directory"))?;
        let root = dir.path().join("root");
        let copy = Ctl::new("cp".into()).argument("--archive").argument("--reflink=auto");
        copy.run(&[&binaries::debian()?, &root]).await?.success()?;
        // `unshare` adds a PID namespace, because the container would otherwise outlive a killed systemd-nspawn.
        let mut command = Command::new("unshare");
        command.args(["--pid", "--fork", "--kill-child", "--mount-proc", "systemd-nspawn", "--quiet", "--boot"]);
        command.args(["--register=no", "--keep-unit", "--private-network"]);
        command.arg(format!("--directory={}", root.display()));
        let holder = Process::start("Debian", command, &dir.path().join("log"))?;
        let mut debian = Debian { holder, dir };
        debian.until("systemctl is-active basic.target").await?;
        Ok(debian)
    }

    /// Copies a file to the directory `/root`. Returns its path there.
    pub fn copy_in(&self, file: &Path) -> Result<String, Error> {
        let name = file.file_name().unwrap_or_default();
        let target = self.dir.path().join("root/root").join(name);
        std::fs::copy(file, &target).map_err(Error::io(format!("copying {}", file.display())))?;
        Ok(PathBuf::from("/root").join(name).display().to_string())
    }

    /// Runs a shell command as root, and returns its output. A command that fails is an error.
    pub async fn run(&self, command: &str) -> Result<String, Error> {
        let first = self.init_pid()?;
        let shell = Ctl::new("nsenter".into()).argument(format!("--target={first}"));
        let spaces = ["--mount", "--uts", "--ipc", "--net", "--pid", "--root", "--wd", "--"];
        let shell = spaces.into_iter().fold(shell, |shell, space| shell.argument(space));
        let shell =
            shell.variable("PATH", "/usr/sbin:/usr/bin:/sbin:/bin").variable("DEBIAN_FRONTEND", "noninteractive");
        shell.run(&["sh", "-c", command]).await?.success()
    }

    /// Waits until a shell command succeeds.
    pub async fn until(&mut self, command: &str) -> Result<(), Error> {
        wait::until(command, WAIT_TIMEOUT, async || {
            self.holder.check_running()?;
            Ok(Check::from_result(self.run(command).await.map(drop)))
        })
        .await
    }

    /// Returns the host PID of systemd. The process tree is `unshare`, systemd-nspawn, systemd.
    fn init_pid(&self) -> Result<String, Error> {
        let holder = self.holder.pid().as_raw_nonzero().to_string();
        child(&holder).and_then(|nspawn| child(&nspawn))
    }
}

fn child(process: &str) -> Result<String, Error> {
    let path = format!("/proc/{process}/task/{process}/children");
    let children = std::fs::read_to_string(&path).map_err(Error::io(format!("reading {path}")))?;
    let first = children.split_whitespace().next().map(str::to_owned);
    first.ok_or_else(|| Error::Unexpected {
        what: format!("the children of process {process}"),
        detail: "none".to_owned(),
    })
}
