//! A control plane that kubeadm installs on one node, as static pods. It has no add-ons.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::{Value, json};

use super::api::Api;
use super::credentials::write;
use super::full_cluster::{WorkDir, addresses};
use super::network::{BRIDGE, IpStack};
use super::node::image::Image;
use super::node::{Node, settings};
use super::sandbox::{Sandbox, SandboxKind};
use crate::Error;
use crate::binaries::tool;
use crate::client::ctl::Ctl;
use crate::process::Process;

/// Path of kubeadm's configuration file on the node.
pub const CONFIG: &str = "/etc/kubernetes/kubeadm.yaml";
/// The version that kubeadm installs, and the tag of [`Image::ControlPlane`].
pub(super) const KUBERNETES_VERSION: &str = "v1.37.3";

const STACK: IpStack = IpStack::V4;
/// Longer than kubeadm's five minutes for a static pod, so that kubeadm reports what it waited for.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(360);
/// The node has no systemd and no registry. No other node joins it.
const SKIPPED_PHASES: &str = "preflight,kubelet-start,kubelet-finalize,bootstrap-token,addon,show-join-command";

/// Shell script that mounts the directory `$1` at `/etc/kubernetes`, a path that kubeadm hard-codes. An overlay keeps
/// the mount point out of the host's `/etc`.
const MOUNT_SCRIPT: &str = r#"
mkdir -p "$1/manifests" /run/etc/kubernetes
mount -t overlay overlay -o lowerdir=/run/etc:/etc /etc
mount --bind "$1" /etc/kubernetes
"#;

/// kubeadm's settings for the image `REPOSITORY/etcd:TAG`.
#[derive(Clone, Copy, Debug)]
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
    api: Api,
    // Field order is shutdown order.
    _proxy: Process,
    host: Host,
    _kubelet: Process,
    _network: Sandbox,
    _dir: WorkDir,
}

impl KubeadmCluster {
    /// Runs `kubeadm init` with [`EtcdImage::UPSTREAM`], on a node that also has `image`.
    pub async fn init(image: Image) -> Result<KubeadmCluster, Error> {
        let mut dir = WorkDir::create()?;
        let logs = dir.logs();
        let script = format!("ip link add \"$1\" up type bridge\n{}", addresses(STACK));
        let log = logs.join("network.log");
        let network = Sandbox::start("the network", SandboxKind::Network, &log, &script, &[BRIDGE]).await?;
        let mut node = Node::prepare(1, 1, STACK, dir.path(), &logs)?;
        node.boot_with(&network, &[Image::Pause, Image::ControlPlane, Image::Etcd36, image]).await?;

        let host = Host { node, config_dir: dir.path().join("kubernetes") };
        host.run("sh", &["-ec", MOUNT_SCRIPT, "sh", &host.config_dir.to_string_lossy()]).await?;
        host.configure(EtcdImage::UPSTREAM)?;
        // The kubelet needs its kubeconfig at startup. `kubeadm init` keeps the files that exist.
        host.kubeadm(&["init", "phase", "certs", "ca", "--config", CONFIG]).await?;
        host.kubeadm(&["init", "phase", "kubeconfig", "kubelet", "--config", CONFIG]).await?;
        let kubelet = host.start_kubelet(&logs)?;
        host.kubeadm(&["init", "--config", CONFIG, "--skip-phases", SKIPPED_PHASES]).await?;

        let (proxy, api) = Api::start(&network, &host.config_dir.join("admin.conf"), dir.path(), &logs)?;
        dir.is_up = true;
        Ok(KubeadmCluster { api, _proxy: proxy, host, _kubelet: kubelet, _network: network, _dir: dir })
    }

    /// Returns the client for the API server.
    pub fn api(&self) -> &Api {
        &self.api
    }

    pub fn host(&self) -> &Host {
        &self.host
    }
}

/// The control plane's node, as its administrator uses it.
#[derive(Debug)]
pub struct Host {
    node: Node,
    /// The node's `/etc/kubernetes`, as a path outside the node.
    config_dir: PathBuf,
}

impl Host {
    /// Writes [`CONFIG`].
    pub fn configure(&self, etcd: EtcdImage) -> Result<(), Error> {
        let init = json!({
            "apiVersion": "kubeadm.k8s.io/v1beta4",
            "kind": "InitConfiguration",
            "nodeRegistration": {"name": self.node.name(), "criSocket": format!("unix://{}", settings::CONTAINERD_SOCKET)},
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

    /// Runs kubeadm, which must succeed, and returns its output.
    pub async fn kubeadm(&self, arguments: &[&str]) -> Result<String, Error> {
        self.run(tool("kubeadm")?, arguments).await
    }

    /// Runs a command as root, which must succeed, and returns its output.
    pub async fn run(&self, binary: impl AsRef<Path>, arguments: &[&str]) -> Result<String, Error> {
        Ctl::from_command(&self.command(binary.as_ref())?).timeout(COMMAND_TIMEOUT).run(arguments).await?.success()
    }

    fn start_kubelet(&self, logs: &Path) -> Result<Process, Error> {
        let config = self.config_dir.join("kubelet.yaml");
        let common = settings::kubelet(1, Path::new("/dev/null"), STACK);
        write(&config, &format!("{common}staticPodPath: /etc/kubernetes/manifests\nfileCheckFrequency: 1s\n"))?;
        let mut kubelet = self.command(&tool("kubelet")?)?;
        kubelet.arg("--config").arg(config).arg("--kubeconfig=/etc/kubernetes/kubelet.conf");
        kubelet.arg(format!("--hostname-override={}", self.node.name()));
        kubelet.arg(format!("--node-ip={}", STACK.primary().node(1)));
        Process::start("kubelet", kubelet, &logs.join("kubelet.log"))
    }

    fn command(&self, binary: &Path) -> Result<std::process::Command, Error> {
        let is_off = || Error::Unexpected { what: self.node.name(), detail: "it is switched off".into() };
        self.node.command(&binary.to_string_lossy()).ok_or_else(is_off)
    }
}

/// Returns the volume that adds a component's binary to [`Image::ControlPlane`].
fn binary_volume(name: &str) -> Result<Value, Error> {
    Ok(
        json!({"name": "binary", "hostPath": tool(name)?, "mountPath": format!("/usr/local/bin/{name}"), "readOnly": true}),
    )
}
