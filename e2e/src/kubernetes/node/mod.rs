//! A node: containerd, kubelet and kube-proxy in a sandbox that behaves like a separate machine.

pub mod image;
pub(crate) mod image_cache;
pub(crate) mod settings;
pub(crate) mod volumes;

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use image::Image;

use super::credentials::{Credentials, User, write};
use super::network::{self, IpFamily, IpStack};
use super::sandbox::{self, Sandbox, SandboxKind, run};
use crate::Error;
use crate::binaries::tool;
use crate::process::Process;
use crate::wait::{self, Check};

const CONTAINERD_TIMEOUT: Duration = Duration::from_secs(30);

/// Shell script that prepares the machine. It gives the machine its own disk for containers and volumes, its own
/// directory for logs, and a `/run` that is empty after each start.
const SETUP_SCRIPT: &str = r#"
ip link set lo up
mount --bind "$1" /var/lib
mount --bind "$2" /var/log
mount -t tmpfs tmpfs /run
# Fake the host-wide sysctls that the kubelet would otherwise change.
for setting in vm/overcommit_memory=1 kernel/panic=10 kernel/panic_on_oops=1; do
  name=${setting%=*}
  echo "${setting#*=}" >"/run/${name##*/}"
  mount --bind "/run/${name##*/}" "/proc/sys/$name"
done
"#;

/// Wrapper for `ip6tables-restore` that works around a bug in kube-router 2.1.0, which otherwise enforces no
/// NetworkPolicy for IPv6 (cloudnativelabs/kube-router#1653).
///
/// kube-router names its IPv6 ipsets with the prefix `inet6:`, but omits the prefix in its rules. The wrapper adds it.
/// To find the real binary, it removes its own directory from the front of `PATH`.
const IP6TABLES_RESTORE_SHIM: &str = r#"#!/bin/sh
PATH=${PATH#*:}
sed 's/--match-set KUBE/--match-set inet6:KUBE/g' | ip6tables-restore "$@"
"#;

/// Wrapper for `ipset` that hides existing sets, to work around a dual-stack bug in kube-router 2.1.0. For each IP
/// family, kube-router reads all sets and writes all of them back, which can undo the other family's changes.
const IPSET_SHIM: &str = r#"#!/bin/sh
PATH=${PATH#*:}
[ "$1" = save ] || exec ipset "$@"
"#;

/// A node, which may be running or switched off.
#[derive(Debug)]
pub struct Node {
    number: usize,
    /// Number of nodes in the cluster.
    count: usize,
    stack: IpStack,
    /// Directory with the node's disk and configuration files.
    dir: PathBuf,
    /// Directory with `kubelet.log` and other logs. Its subdirectory `pods/` has the logs of the containers.
    logs: PathBuf,
    cgroup: String,
    machine: Option<Machine>,
}

#[derive(Debug)]
struct Machine {
    // Declared first, so that all processes in the sandbox have exited before `processes` is dropped.
    sandbox: Sandbox,
    processes: Vec<Process>,
}

impl Node {
    /// Prepares node `number` of `count`, counted from 1. Starts nothing.
    pub(super) fn prepare(
        number: usize,
        count: usize,
        stack: IpStack,
        has_pod_cgroups: bool,
        dir: &Path,
        logs: &Path,
    ) -> Result<Node, Error> {
        let name = name(number);
        // cgroups are shared with other tests on this machine. The directory's name is unique.
        let unique = dir.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let node = Node {
            number,
            count,
            stack,
            dir: dir.join(&name),
            logs: logs.join(&name),
            cgroup: format!("{unique}-{name}"),
            machine: None,
        };
        for dir in [node.disk(), node.volumes(), node.dir.join("cni"), node.logs.clone()] {
            std::fs::create_dir_all(&dir).map_err(Error::io(format!("creating {}", dir.display())))?;
        }
        let resolver = node.dir.join("resolv.conf");
        write(&resolver, "")?;
        write(&node.dir.join("containerd.toml"), &settings::containerd(&node.dir.join("cni")))?;
        write(&node.dir.join("cni/pods.conflist"), &settings::cni(number, stack))?;
        write(&node.dir.join("kubelet.yaml"), &settings::kubelet(number, &resolver, stack, has_pod_cgroups))?;
        Ok(node)
    }

    /// Returns the name, such as `node-1`.
    pub fn name(&self) -> String {
        name(self.number)
    }

    /// Returns the directory that is `/var/lib` on the node.
    fn disk(&self) -> PathBuf {
        self.dir.join("disk")
    }

    /// Returns the directory with the node's volumes, as a path outside the node.
    pub fn volumes(&self) -> PathBuf {
        let inside = volumes::VOLUMES_DIR.trim_start_matches("/var/lib/");
        self.disk().join(inside)
    }

    /// Starts the machine for the first time, with these images.
    pub(super) async fn boot_with(&mut self, control_plane: &Sandbox, images: &[Image]) -> Result<(), Error> {
        let (cached, root) = (image_cache::Entry::for_images(images)?, self.disk().join("containerd"));
        if !cached.restore(&root)? {
            self.boot(control_plane).await?;
            for image in images {
                self.load(*image).await?;
            }
            self.power_off(control_plane)?;
            cached.save(&root)?;
        }
        self.boot(control_plane).await
    }

    /// Starts the machine and containerd, and connects the node to the control plane's network.
    pub(super) async fn boot(&mut self, control_plane: &Sandbox) -> Result<(), Error> {
        let log = self.logs.join("machine.log");
        let arguments = [self.disk(), self.logs.clone()];
        let kind = SandboxKind::Machine { cgroup: self.cgroup.clone() };
        let sandbox = Sandbox::start(&self.name(), kind, &log, SETUP_SCRIPT, &arguments).await?;
        run(self.link(control_plane, &sandbox))?;
        run(self.addresses(&sandbox))?;
        let mut command = sandbox.command_inside("containerd");
        command.arg("--config").arg(self.dir.join("containerd.toml"));
        let name = format!("containerd of {}", self.name());
        let mut containerd = Process::start(&name, command, &self.logs.join("containerd.log"))?;
        // The socket exists only in the node's mount namespace, so check it through `/proc/PID/root`.
        let socket = format!("/proc/{}/root{}", sandbox.pid().as_raw_nonzero(), settings::CONTAINERD_SOCKET);
        wait::until(&format!("the socket of {name}"), CONTAINERD_TIMEOUT, async || {
            containerd.check_running()?;
            Ok(if Path::new(&socket).exists() { Check::Ready(()) } else { Check::Pending("no socket".into()) })
        })
        .await?;
        self.machine = Some(Machine { sandbox, processes: vec![containerd] });
        Ok(())
    }

    /// Returns the command that connects the node to the control plane's bridge and adds the route to the node's pods.
    fn link(&self, control_plane: &Sandbox, sandbox: &Sandbox) -> Command {
        let (name, pid, bridge) = (self.name(), sandbox.pid().as_raw_nonzero(), network::BRIDGE);
        let mut script = format!(
            "ip link add {name} type veth peer name eth0 netns {pid}\n\
             ip link set {name} master {bridge} up\n"
        );
        script.extend(self.stack.versions().iter().map(|version| version.route_to_pods(self.number)));
        shell(control_plane, &script)
    }

    fn addresses(&self, sandbox: &Sandbox) -> Command {
        let mut script = "ip link set eth0 up\n".to_owned();
        for version in self.stack.versions() {
            script += version.forward();
            script += &version.add_address(&version.node(self.number), "eth0");
            script += &version.add_route(&format!("default via {}", version.control_plane()));
            let others = (1..=self.count).filter(|other| *other != self.number);
            script.extend(others.map(|other| version.route_to_pods(other)));
        }
        shell(sandbox, &script)
    }

    /// Imports an image into containerd.
    pub(super) async fn load(&self, image: Image) -> Result<(), Error> {
        let archive = image.archive()?.display().to_string();
        self.images(&["import", &archive]).await?;
        for name in image.aliases() {
            self.images(&["tag", "--force", &image.name(), &name]).await?;
        }
        Ok(())
    }

    /// Runs `ctr images`.
    async fn images(&self, arguments: &[&str]) -> Result<(), Error> {
        let Some(machine) = &self.machine else { return Ok(()) };
        let mut command = machine.sandbox.command_inside("ctr");
        command.args(["--address", settings::CONTAINERD_SOCKET, "--namespace", "k8s.io", "images"]).args(arguments);
        let what = format!("ctr images {} on {}", arguments.join(" "), self.name());
        let mut command = tokio::process::Command::from(command);
        let output = command.kill_on_drop(true).output().await.map_err(Error::io(what.clone()))?;
        if output.status.success() {
            return Ok(());
        }
        let response = [output.stdout, output.stderr].concat();
        Err(Error::Unexpected { what, detail: String::from_utf8_lossy(&response).into_owned() })
    }

    /// Starts kubelet and kube-proxy, which need the API server.
    pub(super) fn start_kubelet(&mut self, credentials: &Credentials) -> Result<(), Error> {
        let (name, addresses) = (self.name(), self.stack.list(|version| version.node(self.number)));
        let Some(machine) = &mut self.machine else { return Ok(()) };
        let mut kubelet = machine.sandbox.command_inside(tool("kubelet")?);
        kubelet.args(settings::kubelet_feature_gates(&tool("kubelet")?)?);
        kubelet
            .arg("--config")
            .arg(self.dir.join("kubelet.yaml"))
            .arg("--kubeconfig")
            .arg(credentials.kubeconfig(&User::Kubelet(name.clone())))
            .args(["--root-dir=/var/lib/kubelet", "--cert-dir=/var/lib/kubelet/pki"])
            // Nothing verifies the kubelet's certificate. Without one, it would spend time on generating RSA keys.
            .arg("--tls-cert-file")
            .arg(&credentials.api_server.cert)
            .arg("--tls-private-key-file")
            .arg(&credentials.api_server.key)
            .arg(format!("--hostname-override={name}"))
            .arg(format!("--node-ip={addresses}"));
        let proxy = proxy(&machine.sandbox, credentials, self.number)?;
        for (binary, command) in [("kubelet", kubelet), ("kube-proxy", proxy)] {
            let log = self.logs.join(format!("{binary}.log"));
            machine.processes.push(Process::start(&format!("{binary} of {name}"), command, &log)?);
        }
        Ok(())
    }

    /// Starts kube-router, which enforces NetworkPolicies. Without it, the node allows all connections.
    pub(super) fn enforce_policies(&mut self, credentials: &Credentials) -> Result<(), Error> {
        let (name, stack, shim_dir) = (self.name(), self.stack, self.dir.join("shims"));
        let Some(machine) = &mut self.machine else { return Ok(()) };
        std::fs::create_dir_all(&shim_dir).map_err(Error::io(format!("creating {}", shim_dir.display())))?;
        for (name, text) in [("ip6tables-restore", IP6TABLES_RESTORE_SHIM), ("ipset", IPSET_SHIM)] {
            let script = shim_dir.join(name);
            write(&script, text)?;
            std::fs::set_permissions(&script, Permissions::from_mode(0o755))
                .map_err(Error::io(format!("marking {} executable", script.display())))?;
        }
        let mut command = machine.sandbox.command_inside(tool("kube-router")?);
        command
            .env("PATH", format!("{}:{}", shim_dir.display(), sandbox::PATH))
            .arg("--kubeconfig")
            .arg(credentials.kubeconfig(&User::Admin))
            .arg(format!("--hostname-override={name}"))
            .arg(format!("--service-cluster-ip-range={}", stack.list(IpFamily::service_cidr)))
            .arg(format!("--enable-ipv4={}", stack.versions().contains(&IpFamily::V4)))
            .arg(format!("--enable-ipv6={}", stack.versions().contains(&IpFamily::V6)))
            .args(["--run-firewall=true", "--run-router=false", "--run-service-proxy=false", "--health-port=0"]);
        let log = self.logs.join("kube-router.log");
        machine.processes.push(Process::start(&format!("kube-router of {name}"), command, &log)?);
        Ok(())
    }

    /// Simulates a power failure: kills all processes and keeps the disk.
    pub(super) fn power_off(&mut self, control_plane: &Sandbox) -> Result<(), Error> {
        let Some(Machine { mut sandbox, processes }) = self.machine.take() else { return Ok(()) };
        sandbox.shut_down()?;
        drop(processes);
        // Delete the veth pair now. The kernel removes it with the network namespace, but asynchronously.
        let name = self.name();
        run(shell(control_plane, &format!("ip link del {name} 2>/dev/null || ! ip link show {name} 2>/dev/null")))
            .map(drop)
    }

    /// Disconnects the node from the network, or connects it again.
    pub(super) fn set_link(&self, control_plane: &Sandbox, is_up: bool) -> Result<(), Error> {
        let state = if is_up { "up" } else { "down" };
        run(shell(control_plane, &format!("ip link set {} {state}", self.name()))).map(drop)
    }

    /// Returns whether the node's machine is running.
    pub fn is_running(&self) -> bool {
        self.machine.is_some()
    }

    /// Returns a command that runs on the node as root, or `None` if the node is switched off.
    pub fn command(&self, binary: &str) -> Option<Command> {
        self.machine.as_ref().map(|machine| machine.sandbox.command_inside(binary))
    }

    /// Returns an error if a process of the node has exited unexpectedly.
    pub(super) fn check_running(&mut self) -> Result<(), Error> {
        self.machine.iter_mut().flat_map(|machine| &mut machine.processes).try_for_each(Process::check_running)
    }
}

/// Returns the command for a kube-proxy that makes Services reachable in the sandbox's network. The kube-proxy acts as
/// node `number`.
pub(super) fn proxy(sandbox: &Sandbox, credentials: &Credentials, number: usize) -> Result<Command, Error> {
    run(shell(sandbox, &drop_untranslated_script(credentials.stack)))?;
    let mut command = sandbox.command_inside(tool("kube-proxy")?);
    command
        .arg("--kubeconfig")
        .arg(credentials.kubeconfig(&User::Proxy))
        .arg(format!("--hostname-override={}", name(number)))
        .arg(format!("--cluster-cidr={}", credentials.stack.list(IpFamily::pod_cidr)))
        .args(["--proxy-mode=iptables", "--oom-score-adj=0", "--conntrack-max-per-core=0"])
        .args(["--conntrack-tcp-timeout-established=0s", "--conntrack-tcp-timeout-close-wait=0s"]);
    Ok(command)
}

/// Returns a script that works around a race with kube-proxy, by dropping TCP packets to a Service IP that no NAT rule
/// has redirected to a pod.
///
/// kube-proxy updates its iptables tables one after another. A connection opened between two updates would fail, and so
/// would later ones from the same port. A dropped packet is simply retransmitted after a second.
fn drop_untranslated_script(stack: IpStack) -> String {
    let mut script = String::new();
    for (version, chain) in stack.versions().iter().flat_map(|version| [(version, "OUTPUT"), (version, "FORWARD")]) {
        let (iptables, services) = (version.iptables(), version.service_cidr());
        script += &format!("{iptables} --append {chain} --protocol tcp --destination {services} --jump DROP\n");
    }
    script
}

pub(super) fn name(number: usize) -> String {
    format!("node-{number}")
}

fn shell(sandbox: &Sandbox, script: &str) -> Command {
    let mut command = sandbox.command("sh");
    command.args(["-ec", script]);
    command
}
