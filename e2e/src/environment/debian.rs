//! A Debian container booted by systemd-nspawn, with systemd as PID 1. It has no compiler and no external network.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::client::ctl::Ctl;
use crate::kubernetes::sandbox::remove_cgroup_tree;
use crate::process::Process;
use crate::wait::{self, Check};
use crate::{Error, binaries};

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Shell script that boots the container. `$0` is the Debian root directory, and `$@` are the cgroups to create and
/// join.
///
/// The container runs on an overlay of `$0`, or on a copy where overlayfs isn't available. `unshare` adds a PID
/// namespace, because the container would otherwise outlive a killed systemd-nspawn. The tmpfs separates the runtime
/// files of concurrent containers.
const BOOT: &str = r#"
for cgroup; do mkdir "$cgroup"; echo $$ >"$cgroup/cgroup.procs"; done
exec unshare --pid --fork --kill-child --mount-proc sh -ec '
  mkdir -p root upper work /run/systemd/nspawn
  mount -t overlay -o "volatile,lowerdir=$0,upperdir=upper,workdir=work" overlay root || cp -aT "$0" root
  mount -t tmpfs tmpfs /run/systemd/nspawn
  exec systemd-nspawn --quiet --boot --register=no --keep-unit --private-network --directory=root' "$0"
"#;

/// A running container. Dropping it kills the container.
pub struct Debian {
    /// The `unshare` process. Killing it kills the whole container.
    holder: Process,
    /// Contains the root directory `root` and the log.
    _dir: TempDir,
    /// The cgroups created for this container. Containers can't share a cgroup, because systemd uses cgroups to track
    /// its services.
    cgroups: Vec<PathBuf>,
}

impl Debian {
    /// Boots a container from the prepared root directory.
    pub async fn start() -> Result<Debian, Error> {
        let dir = tempfile::tempdir().map_err(Error::io("creating a temporary directory"))?;
        let name = format!("debian-{:x}", rand::random::<u64>());
        let cgroups: Vec<_> = systemd_cgroups()?.iter().map(|parent| parent.join(&name)).collect();
        let mut command = Command::new("sh");
        command.args(["-ec", BOOT]).arg(binaries::debian()?).args(&cgroups).current_dir(&dir);
        let holder = Process::start("Debian", command, &dir.path().join("log"))?;
        let mut debian = Debian { holder, _dir: dir, cgroups };
        debian.until("systemctl is-active basic.target").await?;
        Ok(debian)
    }

    /// Connects containers to a private /24 network, with one address each. The first container holds the bridge.
    pub async fn connect(hosts: &[Debian], addresses: &[&str]) -> Result<(), Error> {
        let Some(first) = hosts.first() else { return Ok(()) };
        first.ip("link add eth0 type bridge").await?;
        for (index, (host, address)) in hosts.iter().zip(addresses).enumerate() {
            if index > 0 {
                first.ip(&format!("link add port{index} type veth peer name eth0 netns {}", host.init_pid()?)).await?;
                first.ip(&format!("link set port{index} master eth0 up")).await?;
            }
            host.ip(&format!("address add {address}/24 dev eth0")).await?;
            host.ip("link set eth0 up").await?;
        }
        Ok(())
    }

    /// Runs the host's `ip` in the container's network namespace.
    async fn ip(&self, arguments: &str) -> Result<(), Error> {
        let nsenter = Ctl::new("nsenter".into()).argument(format!("--target={}", self.init_pid()?));
        let arguments: Vec<_> = ["--net", "ip"].into_iter().chain(arguments.split(' ')).collect();
        nsenter.run(&arguments).await?.success().map(drop)
    }

    /// Copies a file to the directory `/root`. Returns its path there.
    pub fn copy_in(&self, file: &Path) -> Result<String, Error> {
        let name = file.file_name().unwrap_or_default();
        let target = PathBuf::from(format!("/proc/{}/root/root", self.init_pid()?)).join(name);
        std::fs::copy(file, &target).map_err(Error::io(format!("copying {}", file.display())))?;
        Ok(PathBuf::from("/root").join(name).display().to_string())
    }

    /// Runs a shell command as root, and returns its output. A command that fails is an error.
    pub async fn run(&self, command: &str) -> Result<String, Error> {
        self.exec(&["sh", "-c", command]).await
    }

    /// Like [`Debian::run`], but without a shell.
    pub async fn exec(&self, command: &[&str]) -> Result<String, Error> {
        let first = self.init_pid()?;
        let shell = Ctl::new("nsenter".into()).argument(format!("--target={first}"));
        let spaces = ["--mount", "--uts", "--ipc", "--net", "--pid", "--root", "--wd", "--"];
        let shell = spaces.into_iter().fold(shell, |shell, space| shell.argument(space));
        let shell =
            shell.variable("PATH", "/usr/sbin:/usr/bin:/sbin:/bin").variable("DEBIAN_FRONTEND", "noninteractive");
        shell.run(command).await?.success()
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

impl Drop for Debian {
    fn drop(&mut self) {
        // Stop the container first, because only empty cgroups can be removed. systemd-nspawn is PID 1 of its PID
        // namespace, so killing it kills every process inside. They are all gone once its parent, `holder`, has exited.
        if self.holder.check_running().is_ok()
            && let Ok(nspawn) = child(&self.holder.pid().as_raw_nonzero().to_string())
            && let Some(nspawn) = nspawn.parse().ok().and_then(Pid::from_raw)
            && kill_process(nspawn, Signal::KILL).is_ok()
        {
            let _ = self.holder.wait();
        }
        self.cgroups.iter().for_each(|cgroup| remove_cgroup_tree(cgroup));
    }
}

/// Returns this process's cgroup in each mounted hierarchy that systemd uses: v1, hybrid and v2.
fn systemd_cgroups() -> Result<Vec<PathBuf>, Error> {
    let own = std::fs::read_to_string("/proc/self/cgroup").map_err(Error::io("reading /proc/self/cgroup"))?;
    let hierarchies = [(":name=systemd:/", "systemd"), ("0::/", "unified"), ("0::/", "")];
    let cgroups = hierarchies.into_iter().filter_map(|(marker, mount)| {
        let (_, path) = own.lines().find_map(|line| line.split_once(marker))?;
        Some(Path::new("/sys/fs/cgroup").join(mount).join(path))
    });
    Ok(cgroups.filter(|cgroup| cgroup.join("cgroup.procs").exists()).collect())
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
