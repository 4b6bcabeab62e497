//! A control plane that kubeadm installs as static pods. It has no add-ons.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::{Value, json};

use super::api::Api;
use super::credentials::write;
use super::full_cluster::{WorkDir, addresses};
use super::network::{API_PORT, BRIDGE, IpStack};
use super::node::image::Image;
use super::node::{Node, settings};
use super::sandbox::{Sandbox, SandboxKind};
use crate::Error;
use crate::binaries::tool;
use crate::client::ctl::Ctl;
use crate::process::Process;

/// Path of kubeadm's configuration file on the node.
pub const CONFIG: &str = "/etc/kubernetes/kubeadm.yaml";
const JOIN_CONFIG: &str = "/etc/kubernetes/join.yaml";
const MANIFESTS: &str = "/etc/kubernetes/manifests";
/// The version that kubeadm installs, and the tag of [`Image::ControlPlane`].
pub(super) const KUBERNETES_VERSION: &str = "v1.37.3";

const STACK: IpStack = IpStack::V4;
/// Longer than kubeadm's five minutes for a static pod, so that kubeadm reports what it waited for.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(360);
/// A node has no systemd and no registry.
const SKIPPED_PHASES: &str = "preflight,kubelet-start,kubelet-finalize,addon,show-join-command";

/// Shell script that mounts the directory `$1` at `/etc/kubernetes`, a path that kubeadm hard-codes. An overlay keeps
/// the mount point out of the host's `/etc`.
const MOUNT_SCRIPT: &str = r#"
mkdir -p "$1/manifests" /run/etc/kubernetes
mount -t overlay overlay -o lowerdir=/run/etc:/etc /etc
mount --bind "$1" /etc/kubernetes
"#;

/// Shell script that copies what a joining node needs from the first node's `/etc/kubernetes`, which is `$1`.
const COPY_SCRIPT: &str = r#"
cd "$1"
cp --parents admin.conf pki/ca.* pki/sa.* pki/front-proxy-ca.* pki/etcd/ca.* /etc/kubernetes/
"#;

/// Shell script that records the socket `$1`, as the phase `kubelet-start` would. `kubeadm reset` needs that to find
/// the node's member.
const INSTANCE_CONFIG_SCRIPT: &str = r#"
mkdir -p /var/lib/kubelet
cat >/var/lib/kubelet/instance-config.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: unix://$1
END
"#;

/// kubeadm's settings for the image `REPOSITORY/etcd:TAG`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EtcdImage {
    pub repository: &'static str,
    pub tag: &'static str,
}

impl EtcdImage {
    /// Selects [`Image::Etcd36`].
    pub const UPSTREAM: EtcdImage = EtcdImage { repository: "quorate.test", tag: "3.6.0-0" };

    pub fn name(self) -> String {
        format!("{}/etcd:{}", self.repository, self.tag)
    }
}

/// A running control plane. Dropping it kills all of its processes.
#[derive(Debug)]
pub struct KubeadmCluster {
    // Field order is shutdown order.
    proxies: Vec<(Process, Api)>,
    hosts: Vec<Host>,
    _kubelets: Vec<Process>,
    _network: Sandbox,
    _dir: WorkDir,
}

impl KubeadmCluster {
    /// Runs `kubeadm init` with [`EtcdImage::UPSTREAM`] on the first node, and joins the others to its control plane.
    /// All nodes also have `image`.
    pub async fn init(nodes: usize, image: Image) -> Result<KubeadmCluster, Error> {
        let mut dir = WorkDir::create()?;
        let logs = dir.logs();
        let script = format!("ip link add \"$1\" up type bridge\n{}", addresses(STACK));
        let log = logs.join("network.log");
        let network = Sandbox::start("the network", SandboxKind::Network, &log, &script, &[BRIDGE]).await?;
        let (mut kubelets, mut hosts, mut proxies) = (Vec::new(), Vec::<Host>::new(), Vec::new());
        for number in 1..=nodes {
            let mut node = Node::prepare(number, nodes, STACK, false, dir.path(), &logs)?;
            node.boot_with(&network, &[Image::Pause, Image::ControlPlane, Image::Etcd36, image]).await?;
            let (config_dir, logs) = (dir.path().join(node.name()).join("kubernetes"), logs.join(node.name()));
            let host = Host { node, number, config_dir };
            host.run("sh", &["-ec", MOUNT_SCRIPT, "sh", &host.config_dir.to_string_lossy()]).await?;
            host.configure(EtcdImage::UPSTREAM)?;
            kubelets.push(match hosts.first() {
                None => host.init(&logs).await?,
                Some(first) => host.join(first, &logs).await?,
            });
            proxies.push(host.start_proxy(&network, &logs)?);
            hosts.push(host);
        }
        dir.is_up = true;
        Ok(KubeadmCluster { proxies, hosts, _kubelets: kubelets, _network: network, _dir: dir })
    }

    /// Returns the client for the API server of node `number`, counted from 1. It uses only the member on its node.
    pub fn api(&self, number: usize) -> &Api {
        &self.proxies[number - 1].1
    }

    /// Returns node `number`, counted from 1.
    pub fn host(&self, number: usize) -> &Host {
        &self.hosts[number - 1]
    }
}

/// A node of the control plane, as its administrator uses it.
#[derive(Debug)]
pub struct Host {
    node: Node,
    number: usize,
    /// The node's `/etc/kubernetes`, as a path outside the node.
    config_dir: PathBuf,
}

impl Host {
    /// Creates the control plane, and returns the kubelet.
    async fn init(&self, logs: &Path) -> Result<Process, Error> {
        self.kubeadm(&["init", "phase", "certs", "ca", "--config", CONFIG]).await?;
        let kubelet = self.start_kubelet(logs).await?;
        self.kubeadm(&["init", "--config", CONFIG, "--skip-phases", SKIPPED_PHASES]).await?;
        Ok(kubelet)
    }

    /// Adds a member and an API server to the control plane, and returns the kubelet.
    async fn join(&self, first: &Host, logs: &Path) -> Result<Process, Error> {
        self.run("sh", &["-ec", COPY_SCRIPT, "sh", &first.config_dir.to_string_lossy()]).await?;
        let join = json!({
            "apiVersion": "kubeadm.k8s.io/v1beta4",
            "kind": "JoinConfiguration",
            "nodeRegistration": self.registration(),
            "discovery": {"file": {"kubeConfigPath": "/etc/kubernetes/admin.conf"}},
            "controlPlane": {},
        });
        write(&self.config_dir.join("join.yaml"), &join.to_string())?;
        self.kubeadm(&["join", "phase", "control-plane-prepare", "all", "--config", JOIN_CONFIG]).await?;
        // Without leader election, only one node may run these.
        let manifests = ["controller-manager", "scheduler"].map(|name| format!("{MANIFESTS}/kube-{name}.yaml"));
        self.run("rm", &[&manifests[0], &manifests[1]]).await?;
        let kubelet = self.start_kubelet(logs).await?;
        self.join_member().await?;
        Ok(kubelet)
    }

    /// Adds this node's member as a learner, writes its manifest with the cluster's image, and promotes it.
    pub async fn join_member(&self) -> Result<(), Error> {
        self.kubeadm(&["join", "phase", "etcd-join", "--config", JOIN_CONFIG]).await.map(drop)
    }

    /// Writes [`CONFIG`].
    pub fn configure(&self, etcd: EtcdImage) -> Result<(), Error> {
        let init = json!({
            "apiVersion": "kubeadm.k8s.io/v1beta4",
            "kind": "InitConfiguration",
            "nodeRegistration": self.registration(),
        });
        // With leader election, these components would restart whenever etcd is down for ten seconds.
        let no_election = json!([{"name": "leader-elect", "value": "false"}]);
        // Before it starts a new etcd pod, the kubelet tries to delete the old mirror pod, which needs etcd. By default
        // that request times out after 34 s.
        let short_timeout = json!([{"name": "request-timeout", "value": "5s"}]);
        let cluster = json!({
            "apiVersion": "kubeadm.k8s.io/v1beta4",
            "kind": "ClusterConfiguration",
            "kubernetesVersion": KUBERNETES_VERSION,
            "controlPlaneEndpoint": api_endpoint(1),
            "imageRepository": "quorate.test",
            "etcd": {"local": {"imageRepository": etcd.repository, "imageTag": etcd.tag}},
            "apiServer": {"extraVolumes": [binary_volume("kube-apiserver")?], "extraArgs": short_timeout},
            "controllerManager": {"extraVolumes": [binary_volume("kube-controller-manager")?], "extraArgs": no_election},
            "scheduler": {"extraVolumes": [binary_volume("kube-scheduler")?], "extraArgs": no_election},
            "dns": {"disabled": true},
            "proxy": {"disabled": true},
        });
        write(&self.config_dir.join("kubeadm.yaml"), &format!("{init}\n---\n{cluster}\n"))
    }

    fn registration(&self) -> Value {
        json!({"name": self.node.name(), "criSocket": format!("unix://{}", settings::CONTAINERD_SOCKET)})
    }

    /// Runs kubeadm, which must succeed, and returns its output.
    pub async fn kubeadm(&self, arguments: &[&str]) -> Result<String, Error> {
        self.run(tool("kubeadm")?, arguments).await
    }

    /// Runs a command as root, which must succeed, and returns its output.
    pub async fn run(&self, binary: impl AsRef<Path>, arguments: &[&str]) -> Result<String, Error> {
        Ctl::from_command(&self.command(binary.as_ref())?).timeout(COMMAND_TIMEOUT).run(arguments).await?.success()
    }

    async fn start_kubelet(&self, logs: &Path) -> Result<Process, Error> {
        // The kubelet needs its kubeconfig at startup. Later phases keep the files that exist.
        self.kubeadm(&["init", "phase", "kubeconfig", "kubelet", "--config", CONFIG]).await?;
        self.run("sh", &["-ec", INSTANCE_CONFIG_SCRIPT, "sh", settings::CONTAINERD_SOCKET]).await?;
        let config = self.config_dir.join("kubelet.yaml");
        let common = settings::kubelet(self.number, Path::new("/dev/null"), STACK, false);
        write(&config, &format!("{common}staticPodPath: {MANIFESTS}\nfileCheckFrequency: 1s\n"))?;
        let mut kubelet = self.command(&tool("kubelet")?)?;
        kubelet.arg("--config").arg(config).arg("--kubeconfig=/etc/kubernetes/kubelet.conf");
        kubelet.arg(format!("--hostname-override={}", self.node.name()));
        kubelet.arg(format!("--node-ip={}", STACK.primary().node(self.number)));
        Process::start("kubelet", kubelet, &logs.join("kubelet.log"))
    }

    /// Connects to this node's API server, instead of the control plane's endpoint.
    fn start_proxy(&self, network: &Sandbox, logs: &Path) -> Result<(Process, Api), Error> {
        let (admin, local) = (self.config_dir.join("admin.conf"), self.config_dir.join("local.conf"));
        let text = std::fs::read_to_string(&admin).map_err(Error::io(format!("reading {}", admin.display())))?;
        write(&local, &text.replace(&api_endpoint(1), &api_endpoint(self.number)))?;
        Api::start(network, &local, &self.config_dir, logs)
    }

    fn command(&self, binary: &Path) -> Result<std::process::Command, Error> {
        let is_off = || Error::Unexpected { what: self.node.name(), detail: "it is switched off".into() };
        self.node.command(&binary.to_string_lossy()).ok_or_else(is_off)
    }
}

fn api_endpoint(number: usize) -> String {
    format!("{}:{API_PORT}", STACK.primary().node(number))
}

/// Returns the volume that adds a component's binary to [`Image::ControlPlane`].
fn binary_volume(name: &str) -> Result<Value, Error> {
    Ok(
        json!({"name": "binary", "hostPath": tool(name)?, "mountPath": format!("/usr/local/bin/{name}"), "readOnly": true}),
    )
}
