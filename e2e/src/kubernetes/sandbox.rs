//! Linux namespaces for a test, and commands that run in them.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::Error;
use crate::process::Process;
use crate::wait::{self, Check};

const SANDBOX_TIMEOUT: Duration = Duration::from_secs(20);
/// Search path with the directories of system binaries, which not every user's `PATH` contains.
pub(crate) const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
const CGROUP_ROOT: &str = "/sys/fs/cgroup";
/// Settings that save CPU time in Go binaries: fewer garbage collections, and no threads that spin in search of work.
const GO_SETTINGS: [(&str, &str); 2] = [("GOGC", "400"), ("GOMAXPROCS", "1")];

/// Shell script that gives a simulated node its own cgroup namespace under cgroup v1. Without it, the node's kubelet
/// would see the containers of other nodes and treat them as its own.
///
/// The script creates and joins the cgroup `$0` for each controller, then runs `unshare` with its arguments.
const JOIN_V1: &str = r#"
for controller in /sys/fs/cgroup/*/; do
  [ -e "$controller/cgroup.procs" ] || continue
  mkdir -p "$controller/$0"
  for file in cpuset.cpus cpuset.mems; do
    if [ -e "$controller/$file" ]; then cat "$controller/$file" >"$controller/$0/$file"; fi
  done
  echo $$ >"$controller/$0/cgroup.procs"
done
exec unshare --cgroup "$@"
"#;
/// Shell script that gives a simulated node its own cgroup namespace, rooted at the cgroup `$0`, under cgroup v2.
///
/// In v2, a cgroup can enable controllers for its children only if it contains no processes. So the script joins `$0`
/// to create the namespace, and then moves to the child cgroup `init`.
const JOIN_V2: &str = r#"
mkdir -p "/sys/fs/cgroup/$0/init"
echo $$ >"/sys/fs/cgroup/$0/cgroup.procs"
exec unshare --cgroup sh -ec '
  echo $$ >"$0/init/cgroup.procs"
  for controller in $(cat "$0/cgroup.controllers"); do echo "+$controller" >"$0/cgroup.subtree_control"; done
  exec unshare "$@"' "/sys/fs/cgroup/$0" "$@"
"#;
/// Shell script that moves into the cgroup of a simulated node (`$0/init`, under cgroup v2) and runs a command there.
///
/// runc must run in the node's cgroup to start containers: systemd mounts cgroups with `nsdelegate`, which forbids
/// moving a process across the boundary of a cgroup namespace.
const ENTER_V2: &str = r#"echo $$ >"/sys/fs/cgroup/$0/init/cgroup.procs"; exec "$@""#;
/// Shell script that hides the host's cgroups from a simulated node, by bind-mounting the node's own cgroup `$0` over
/// the root of each hierarchy.
const MOUNT_CGROUPS: &str = r#"
for controller in /sys/fs/cgroup/*/ /sys/fs/cgroup; do
  if [ -d "$controller/$0" ]; then mount --bind "$controller/$0" "$controller"; fi
done
"#;

/// Linux namespaces that isolate part of a test, such as a simulated node. There is always a network and a mount
/// namespace, and `kind` can add more. They live as long as this value.
#[derive(Debug)]
pub struct Sandbox {
    /// The process that keeps the namespaces alive. If the sandbox has a PID namespace, this is `unshare`, the parent
    /// of that namespace's PID 1.
    holder: Process,
    kind: SandboxKind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SandboxKind {
    /// No PID namespace. The processes are children of the test and die with it.
    Network,
    /// A simulated machine, which also has PID and cgroup namespaces. Its processes die with it even if they daemonize,
    /// as containers do.
    Machine {
        /// Name of the machine's cgroup, unique on the host.
        cgroup: String,
    },
}

impl Sandbox {
    /// Creates the namespaces and runs a shell script in them as preparation. The script gets `arguments` as `$1` and
    /// so on.
    pub async fn start<A: AsRef<OsStr>>(
        name: &str,
        kind: SandboxKind,
        log: &Path,
        script: &str,
        arguments: &[A],
    ) -> Result<Sandbox, Error> {
        if !rustix::process::geteuid().is_root() {
            return Err(Error::Unexpected { what: "a sandbox".into(), detail: "only root can run containers".into() });
        }
        let join = if has_cgroup_v2() { JOIN_V2 } else { JOIN_V1 };
        let (join, show, hold, cgroup) = match &kind {
            SandboxKind::Network => ("exec unshare \"$@\"", "", "exec sleep infinity", "sh"),
            // As PID 1, the shell inherits orphaned processes, and reaps them while it waits.
            SandboxKind::Machine { cgroup } => (join, MOUNT_CGROUPS, "sleep infinity & wait", cgroup.as_str()),
        };
        let mut command = Command::new("sh");
        command.args(["-ec", join, cgroup, "--net", "--mount"]);
        if kind != SandboxKind::Network {
            command.args(["--pid", "--fork", "--kill-child", "--mount-proc"]);
        }
        let script = format!("{show}{script}\necho ready\n{hold}");
        command.args(["sh", "-ec", &script, cgroup]).args(arguments).env_clear().env("PATH", PATH);
        // The log may contain the output of an earlier sandbox with the same name.
        let before = std::fs::read_to_string(log).unwrap_or_default().matches("ready\n").count();
        let mut holder = Process::start(name, command, log)?;
        wait::until(&format!("the namespaces of {name}"), SANDBOX_TIMEOUT, async || {
            holder.check_running()?;
            let log = holder.log();
            Ok(if log.matches("ready\n").count() > before { Check::Ready(()) } else { Check::Pending(log) })
        })
        .await?;
        Ok(Sandbox { holder, kind })
    }

    /// Returns the process through which others can enter the sandbox's namespaces.
    pub fn pid(&self) -> Pid {
        self.holder.pid()
    }

    /// Returns a command that runs in the network and mounts of the sandbox, as a child of the process that starts it.
    pub fn command(&self, binary: impl AsRef<OsStr>) -> Command {
        self.enter(Command::new("nsenter"), &[], binary)
    }

    /// Returns a command that runs inside the machine. All processes that it starts die with the machine.
    pub fn command_inside(&self, binary: impl AsRef<OsStr>) -> Command {
        match &self.kind {
            SandboxKind::Network => self.command(binary),
            // Enter the PID namespace through `pid_for_children`. The `unshare` process that created the namespace is
            // itself outside of it: only its children are inside.
            SandboxKind::Machine { cgroup } => {
                let mut command = Command::new(if has_cgroup_v2() { "sh" } else { "nsenter" });
                if has_cgroup_v2() {
                    command.args(["-ec", ENTER_V2, cgroup, "nsenter"]);
                }
                let pids = format!("--pid=/proc/{}/ns/pid_for_children", self.pid().as_raw_nonzero());
                self.enter(command, &["--cgroup", &pids], binary)
            }
        }
    }

    /// Appends the `nsenter` arguments that run `binary` in this sandbox. The last word of `command` must be `nsenter`.
    fn enter(&self, mut command: Command, more: &[&str], binary: impl AsRef<OsStr>) -> Command {
        command.args(["--target", &self.pid().as_raw_nonzero().to_string(), "--net", "--mount"]).args(more);
        command.arg("--").arg(binary).env_clear().env("PATH", PATH).envs(GO_SETTINGS);
        command
    }

    /// Kills all processes in the machine, waits for them to exit, and removes its cgroups.
    pub fn shut_down(&mut self) -> Result<(), Error> {
        let SandboxKind::Machine { cgroup } = &self.kind else { return Ok(()) };
        if self.holder.try_wait()?.is_none() {
            // Killing PID 1 makes the kernel kill all other processes in the namespace. `unshare` exits last.
            let pid = self.pid().as_raw_nonzero();
            let children = format!("/proc/{pid}/task/{pid}/children");
            let listed = std::fs::read_to_string(&children).map_err(Error::io(format!("reading {children}")))?;
            for child in listed.split_whitespace().filter_map(|child| child.parse().ok()).filter_map(Pid::from_raw) {
                kill_process(child, Signal::KILL)
                    .map_err(|errno| Error::Io { what: "killing PID 1 of a machine".into(), source: errno.into() })?;
            }
            self.holder.wait()?;
        }
        if has_cgroup_v2() {
            // Retry until the machine's cgroup is removed, because a leftover cgroup would make the next boot fail.
            // Removal can fail at first: the `nsenter` processes in the cgroup exit slightly later than the machine.
            let (group, started) = (Path::new(CGROUP_ROOT).join(cgroup), Instant::now());
            while group.exists() && started.elapsed() < SANDBOX_TIMEOUT {
                #[expect(clippy::disallowed_methods, reason = "a destructor calls this, and can't await")]
                std::thread::sleep(Duration::from_millis(10));
                remove_cgroup_tree(&group);
            }
        } else {
            for controller in std::fs::read_dir(CGROUP_ROOT).into_iter().flatten().flatten() {
                remove_cgroup_tree(&controller.path().join(cgroup));
            }
        }
        Ok(())
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        // If this fails, the holder is still killed when it is dropped, and the kernel then kills all processes in the
        // machine.
        let _ = self.shut_down();
    }
}

/// Returns whether the host uses cgroup v2. Under v1, `/sys/fs/cgroup` has no `cgroup.procs` file, only a mount for
/// each controller.
pub(crate) fn has_cgroup_v2() -> bool {
    Path::new(CGROUP_ROOT).join("cgroup.procs").exists()
}

/// Removes a cgroup after its subgroups. The files in a group disappear with it. A group that isn't empty or
/// doesn't exist is skipped.
pub(crate) fn remove_cgroup_tree(group: &Path) {
    for entry in std::fs::read_dir(group).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            remove_cgroup_tree(&entry.path());
        }
    }
    let _ = std::fs::remove_dir(group);
}

/// Runs a short command, which must succeed, and returns its output.
pub(super) fn run(mut command: Command) -> Result<String, Error> {
    let what = format!("{command:?}");
    let output = command.output().map_err(Error::io(what.clone()))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let response = [output.stdout, output.stderr].concat();
    Err(Error::Unexpected { what, detail: String::from_utf8_lossy(&response).into_owned() })
}
