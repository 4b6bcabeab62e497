//! A complete Kubernetes cluster: a control plane and nodes that run pods. It has its own Linux namespaces and a
//! temporary directory.

use std::ffi::OsStr;
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use futures::future::try_join_all;
use rustix::thread::set_current_timer_slack;
use serde_json::Value;
use tempfile::TempDir;

use super::api::{Api, is_true};
use super::control_plane::ControlPlane;
use super::credentials::{Credentials, User};
use super::datastore::{Datastore, Members};
use super::dns;
use super::netns::NetnsRuntime;
use super::network::{self, IpStack};
use super::node::image::Image;
use super::node::volumes::Provisioner;
use super::node::{self, Node};
use super::sandbox::{Sandbox, SandboxKind, run};
use crate::Error;
use crate::binaries::{plugin, tool};
use crate::client::ctl::{Ctl, Output};

/// Timeout from the start of a kubelet until its node is ready, on a busy machine.
const NODE_TIMEOUT: Duration = Duration::from_secs(120);
const DNS_TIMEOUT: Duration = Duration::from_secs(120);
/// Timeout for kubectl, helm and other tools. It is longer than the limits that tests give them.
const TOOL_TIMEOUT: Duration = Duration::from_secs(300);
/// Time by which the kernel may delay a timer, to combine wake-ups. With the default of 50 µs, the short sleeps of Go's
/// runtime take much of the CPU time of an idle cluster.
const TIMER_SLACK_NS: u64 = 2_000_000;

/// Shell script that prepares the control plane's network. Processes in it use the same DNS server as pods.
const SETUP_SCRIPT: &str = r#"
ip link set lo up
ip link add "$1" type bridge
ip link set "$1" up
mount --bind "$2" /etc/resolv.conf
"#;

/// A running Kubernetes cluster. Dropping it kills all of its processes.
#[derive(Debug)]
pub struct Kubernetes {
    // Field order is shutdown order.
    _provisioner: Provisioner,
    nodes: Vec<Node>,
    control_plane: ControlPlane,
    members: Members,
    sandbox: Sandbox,
    credentials: Credentials,
    dir: WorkDir,
}

/// Settings of a Kubernetes cluster to start.
#[derive(Debug)]
pub struct Builder {
    nodes: usize,
    stack: IpStack,
    datastore: Datastore,
    images: Vec<Image>,
    has_pod_cgroups: bool,
}

impl Builder {
    /// Sets the number of nodes. The default is 1.
    pub fn nodes(mut self, nodes: usize) -> Builder {
        self.nodes = nodes;
        self
    }

    /// Sets the IP versions. The default is IPv4.
    pub fn stack(mut self, stack: IpStack) -> Builder {
        self.stack = stack;
        self
    }

    /// Sets the datastore for the objects. The default is upstream's etcd.
    pub fn datastore(mut self, datastore: Datastore) -> Builder {
        self.datastore = datastore;
        self
    }

    /// Adds an image that all nodes have from the start.
    pub fn image(mut self, image: Image) -> Builder {
        self.images.push(image);
        self
    }

    /// Turns on kubelet's `cgroupsPerQOS`. Without it, kubelet panics when a pod's memory is resized.
    pub fn pod_cgroups(mut self) -> Builder {
        self.has_pod_cgroups = true;
        self
    }

    /// Starts everything, and waits until all nodes are ready and the DNS server is available.
    pub async fn start(self) -> Result<Kubernetes, Error> {
        // All processes that this thread starts from now on inherit the slack.
        set_current_timer_slack(NonZeroU64::new(TIMER_SLACK_NS))
            .map_err(|errno| Error::Io { what: "setting the timer slack".into(), source: errno.into() })?;
        let dir = WorkDir::create()?;
        let logs = dir.logs();
        let resolver = dir.path().join("resolv.conf");
        let (domain, server) = (network::DOMAIN, self.stack.primary().dns_service());
        let text = format!("nameserver {server}\nsearch svc.{domain} {domain}\noptions ndots:5\n");
        super::credentials::write(&resolver, &text)?;
        let arguments = [OsStr::new(network::BRIDGE), resolver.as_os_str()];
        let log = logs.join("control-plane.log");
        let script = format!("{SETUP_SCRIPT}{}", addresses(self.stack));
        let sandbox = Sandbox::start("the control plane", SandboxKind::Network, &log, &script, &arguments).await?;

        let mut users = vec![User::Admin, User::Controllers, User::Scheduler, User::Proxy];
        users.extend((1..=self.nodes).map(|number| User::Kubelet(node::name(number))));
        let credentials = Credentials::write(&dir.path().join("access"), &users, self.stack)?;
        let mut nodes = (1..=self.nodes)
            .map(|number| Node::prepare(number, self.nodes, self.stack, self.has_pod_cgroups, dir.path(), &logs))
            .collect::<Result<Vec<Node>, Error>>()?;

        let mut images = vec![Image::Pause, Image::Coredns];
        images.extend(self.images);
        let boots = try_join_all(nodes.iter_mut().map(|node| node.boot_with(&sandbox, &images)));
        let control = start_control_plane(self.datastore, &sandbox, &credentials, dir.path(), &logs);
        let (_, (members, control_plane)) = tokio::try_join!(boots, control)?;

        let api = control_plane.api().clone();
        let volumes = nodes.iter().map(|node| (node.name(), node.volumes())).collect();
        let provisioner = Provisioner::start(api, volumes, logs.join("volumes.log")).await?;
        let mut kubernetes =
            Kubernetes { _provisioner: provisioner, nodes, control_plane, members, sandbox, credentials, dir };
        for node in &mut kubernetes.nodes {
            node.start_kubelet(&kubernetes.credentials)?;
        }
        // Run a kube-proxy in the control plane's network too, so that tests can reach Services from there. kube-proxy
        // needs the name of a Node, and the control plane has none, so it uses the first node's name.
        let proxy = node::proxy(&kubernetes.sandbox, &kubernetes.credentials, 1)?;
        kubernetes.control_plane.start_proxy(proxy)?;
        let replicas = kubernetes.nodes.len().min(2);
        kubernetes.apply(&dns::manifest(replicas, self.stack.primary())).await?;
        for number in 1..=kubernetes.nodes.len() {
            kubernetes.ready(number).await?;
        }
        let deployment = "/apis/apps/v1/namespaces/kube-system/deployments/coredns";
        let available = |object: &Value| object["status"]["availableReplicas"] == replicas;
        kubernetes.api().until("a name server for pods", DNS_TIMEOUT, deployment, available).await?;
        kubernetes.dir.is_up = true;
        Ok(kubernetes)
    }
}

/// Returns a script that gives the control plane its addresses.
pub(super) fn addresses(stack: IpStack) -> String {
    let mut script = String::new();
    for version in stack.versions() {
        script += version.forward();
        script += &version.add_address(version.control_plane(), network::BRIDGE);
        // Service IPs are virtual and belong to no interface. Without a default route, the kernel would reject a
        // connection to them as unreachable before kube-proxy's NAT rules could redirect it.
        script += &version.add_route(&format!("default dev {}", network::BRIDGE));
    }
    script
}

async fn start_control_plane(
    datastore: Datastore,
    sandbox: &Sandbox,
    credentials: &Credentials,
    dir: &Path,
    logs: &Path,
) -> Result<(Members, ControlPlane), Error> {
    let mut members = Members::start(datastore, sandbox, dir, logs)?;
    members.ready(sandbox).await?;
    let mut control_plane = ControlPlane::start(sandbox, credentials, &datastore.endpoints(), dir, logs).await?;
    control_plane.start_controllers(sandbox, credentials)?;
    Ok((members, control_plane))
}

impl Kubernetes {
    /// Returns the default settings: one node, IPv4, and upstream's etcd as the datastore.
    pub fn builder() -> Builder {
        Builder {
            nodes: 1,
            stack: IpStack::V4,
            datastore: Datastore::Upstream,
            images: Vec::new(),
            has_pod_cgroups: false,
        }
    }

    /// Returns the client for the API server.
    pub fn api(&self) -> &Api {
        self.control_plane.api()
    }

    /// Runs kubectl as the administrator.
    pub async fn kubectl(&self, arguments: &[&str]) -> Result<Output, Error> {
        self.kubectl_with_input(arguments, "").await
    }

    /// Runs kubectl as the administrator, with `input` on stdin.
    pub async fn kubectl_with_input(&self, arguments: &[&str], input: &str) -> Result<Output, Error> {
        self.tool("kubectl")?.run_with_input(arguments, input).await
    }

    /// Applies a manifest with server-side apply, and takes over fields that other managers have set.
    pub async fn apply(&self, manifest: &str) -> Result<String, Error> {
        self.apply_with(&[], manifest).await
    }

    /// Like [`Self::apply`], with further flags for kubectl.
    pub(super) async fn apply_with(&self, flags: &[&str], manifest: &str) -> Result<String, Error> {
        let arguments = [&["apply", "--server-side", "--force-conflicts", "--filename=-"][..], flags].concat();
        self.kubectl_with_input(&arguments, manifest).await?.success()
    }

    /// Runs helm as the administrator.
    pub async fn helm(&self, arguments: &[&str]) -> Result<Output, Error> {
        self.tool("helm")?.run(arguments).await
    }

    /// Returns a `kubectl quorate` command that uses this kubeconfig.
    pub fn plugin(&self, kubeconfig: &Path) -> Result<Ctl, Error> {
        let plugin = plugin()?;
        let path = format!("PATH={}", plugin.parent().unwrap_or(&plugin).display());
        Ok(self
            .with_kubeconfig(kubeconfig)
            .argument(path)
            .argument(tool("kubectl")?.to_string_lossy())
            .argument("quorate"))
    }

    /// Returns a third-party tool that runs in the control plane's network as the administrator.
    pub fn tool(&self, name: &str) -> Result<Ctl, Error> {
        Ok(self.with_kubeconfig(&self.kubeconfig()).argument(tool(name)?.to_string_lossy()))
    }

    /// Returns a command that runs its arguments in the control plane's network with this kubeconfig.
    fn with_kubeconfig(&self, kubeconfig: &Path) -> Ctl {
        let ctl = Ctl::from_command(&self.sandbox.command("env")).timeout(TOOL_TIMEOUT);
        let home = format!("HOME={}", self.dir.path().display());
        ctl.argument(home).argument(format!("KUBECONFIG={}", kubeconfig.display()))
    }

    /// Returns a command that runs a host binary in the control plane's network as the administrator.
    /// Services, pods and their names can be reached from there. An operator can run in this way during its
    /// development.
    pub fn command(&self, binary: &Path) -> Command {
        let mut command = self.sandbox.command(binary);
        command.env("KUBECONFIG", self.kubeconfig()).env("HOME", self.dir.path());
        command
    }

    /// Starts a tokio runtime in the control plane's network namespace.
    pub fn netns_runtime(&self) -> Result<NetnsRuntime, Error> {
        NetnsRuntime::start(self.sandbox.pid())
    }

    /// Returns the administrator's kubeconfig. Its server can be reached only in the control plane's network, for
    /// example by [`Kubernetes::command`].
    pub fn kubeconfig(&self) -> PathBuf {
        self.credentials.kubeconfig(&User::Admin)
    }

    /// Returns the directory with the files of all components. Its name is unique.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Imports an image on all running nodes.
    pub async fn load(&self, image: Image) -> Result<(), Error> {
        try_join_all(self.nodes.iter().map(|node| node.load(image))).await.map(drop)
    }

    /// Makes all nodes enforce NetworkPolicies. Without this call, such policies have no effect.
    pub fn enforce_policies(&mut self) -> Result<(), Error> {
        self.nodes.iter_mut().try_for_each(|node| node.enforce_policies(&self.credentials))
    }

    /// Returns node `number`, counted from 1.
    pub fn node(&self, number: usize) -> &Node {
        &self.nodes[number - 1]
    }

    /// Waits until node `number` is ready.
    pub async fn ready(&mut self, number: usize) -> Result<(), Error> {
        let name = node::name(number);
        let path = format!("/api/v1/nodes/{name}");
        let (api, what) = (self.api().clone(), format!("readiness of {name}"));
        let is_ready = |node: &Value| is_true(node, "Ready");
        api.until_while(&what, NODE_TIMEOUT, &path, is_ready, || self.check_running()).await.map(drop)
    }

    /// Waits until the control plane has noticed that node `number` doesn't respond.
    pub async fn unready(&self, number: usize) -> Result<(), Error> {
        let name = node::name(number);
        let path = format!("/api/v1/nodes/{name}");
        let is_lost = |node: &Value| !is_true(node, "Ready");
        self.api().until(&format!("the loss of {name}"), NODE_TIMEOUT, &path, is_lost).await.map(drop)
    }

    /// Simulates a power failure of node `number`: kills its processes and keeps its disk.
    pub fn power_off(&mut self, number: usize) -> Result<(), Error> {
        self.nodes[number - 1].power_off(&self.sandbox)
    }

    /// Starts a node after a power failure, or restarts a running one. [`Kubernetes::ready`] waits until it is ready.
    pub async fn restart(&mut self, number: usize) -> Result<(), Error> {
        let node = &mut self.nodes[number - 1];
        node.power_off(&self.sandbox)?;
        node.boot(&self.sandbox).await?;
        node.start_kubelet(&self.credentials)
    }

    /// Disconnects node `number` from the network. Its pods keep running.
    pub fn disconnect(&self, number: usize) -> Result<(), Error> {
        self.nodes[number - 1].set_link(&self.sandbox, false)
    }

    /// Connects a node again after [`Kubernetes::disconnect`].
    pub fn reconnect(&self, number: usize) -> Result<(), Error> {
        self.nodes[number - 1].set_link(&self.sandbox, true)
    }

    /// Kills the API server and starts it again after `downtime`.
    pub async fn interrupt_api_server(&mut self, downtime: Duration) -> Result<(), Error> {
        self.control_plane.interrupt(&self.sandbox, &self.credentials, downtime).await
    }

    /// Kills member `at` of the datastore, counted from 0.
    pub fn kill_member(&mut self, at: usize) -> Result<(), Error> {
        self.members.kill(at)
    }

    /// Returns the output of `kubectl get`, for diagnosing a failed test.
    fn listing(&self, what: &[&str]) -> Result<String, Error> {
        let mut command = self.command(&tool("kubectl")?);
        command.args(["--request-timeout=5s", "get", "--all-namespaces", "--output=wide"]).args(what);
        run(command)
    }

    /// Returns an error if a component has exited unexpectedly.
    pub fn check_running(&mut self) -> Result<(), Error> {
        self.control_plane.check_running()?;
        self.nodes.iter_mut().try_for_each(Node::check_running)
    }
}

impl Drop for Kubernetes {
    fn drop(&mut self) {
        if self.dir.has_failed() {
            let events = ["events", "--sort-by=.metadata.creationTimestamp"];
            for what in [&["nodes,pods,services,persistentvolumeclaims"][..], &events] {
                eprintln!("--- {what:?}\n{}", self.listing(what).unwrap_or_else(|error| format!("{error:?}")));
            }
        }
    }
}

/// Directory with the files of all components. Its logs are kept if the start or the test fails.
#[derive(Debug)]
pub(super) struct WorkDir {
    dir: TempDir,
    pub(super) is_up: bool,
}

impl WorkDir {
    pub(super) fn create() -> Result<WorkDir, Error> {
        let dir = tempfile::Builder::new()
            .prefix("quorate-e2e-")
            .tempdir()
            .map_err(Error::io("creating a temporary directory"))?;
        let logs = dir.path().join("logs");
        std::fs::create_dir(&logs).map_err(Error::io(format!("creating {}", logs.display())))?;
        Ok(WorkDir { dir, is_up: false })
    }

    pub(super) fn path(&self) -> &Path {
        self.dir.path()
    }

    pub(super) fn logs(&self) -> PathBuf {
        self.path().join("logs")
    }

    fn has_failed(&self) -> bool {
        !self.is_up || std::thread::panicking()
    }
}

impl Drop for WorkDir {
    fn drop(&mut self) {
        if self.has_failed() {
            let kept = PathBuf::from(format!("{}-logs", self.path().display()));
            if std::fs::rename(self.logs(), &kept).is_ok() {
                eprintln!("--- the logs of this Kubernetes cluster are kept in {}", kept.display());
            }
        }
    }
}
