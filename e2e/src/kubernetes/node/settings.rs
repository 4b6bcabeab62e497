//! Configuration files for containerd, CNI and the kubelet.
//!
//! Many settings are for machines that are themselves containers or small virtual machines. Such machines can't lower
//! `oom_score_adj`, have no AppArmor, and may use cgroup v1.

use std::path::Path;
use std::process::Command;

use super::image::Image;
use crate::Error;
use crate::kubernetes::network::{self, IpStack};

/// Duration of a kubelet's lease in seconds. The kubelet renews the lease four times in this time.
pub(crate) const LEASE_S: u32 = 12;
/// Path of containerd's socket in the mounts of each node.
pub(crate) const CONTAINERD_SOCKET: &str = "/run/containerd/containerd.sock";

/// Returns containerd's `config.toml`.
pub(crate) fn containerd(cni: &Path) -> String {
    let (pause, cni) = (Image::Pause.name(), cni.display());
    format!(
        r#"version = 2
root = "/var/lib/containerd"
state = "/run/containerd"

[grpc]
address = "{CONTAINERD_SOCKET}"

[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{pause}"
restrict_oom_score_adj = true
disable_apparmor = true

[plugins."io.containerd.grpc.v1.cri".containerd]
snapshotter = "overlayfs"

[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "/usr/lib/cni"
conf_dir = "{cni}"
"#
    )
}

/// Returns a node's CNI configuration. It uses the `ptp` plugin instead of a bridge, so that all pod traffic passes
/// kube-proxy's rules for Services, even between pods on the same node.
pub(crate) fn cni(node: usize, stack: IpStack) -> String {
    let ranges = stack.list(|version| format!(r#"[{{"subnet": "{}"}}]"#, version.node_pod_cidr(node)));
    let routes = stack.list(|version| format!(r#"{{"dst": "{}"}}"#, version.default_route()));
    format!(
        r#"{{"cniVersion": "0.4.0", "name": "pods", "plugins": [
  {{"type": "ptp", "ipMasq": false,
    "ipam": {{"type": "host-local", "ranges": [{ranges}], "routes": [{routes}]}}}}
]}}
"#
    )
}

/// Returns the flag that this kubelet needs, if any. Without `cgroupsPerQOS`, 1.34 can panic in its code for pod
/// resizing when pods are force-deleted. Later versions can't turn that feature off.
pub(crate) fn kubelet_feature_gates(binary: &Path) -> Result<Option<&'static str>, Error> {
    let version = Command::new(binary).arg("--version").output().map_err(Error::io("running kubelet"))?.stdout;
    Ok(version.starts_with(b"Kubernetes v1.34.").then_some("--feature-gates=InPlacePodVerticalScaling=false"))
}

/// Returns kubelet's configuration.
pub(crate) fn kubelet(node: usize, resolver: &Path, stack: IpStack, has_pod_cgroups: bool) -> String {
    let (address, dns, domain) = (stack.primary().node(node), stack.primary().dns_service(), network::DOMAIN);
    let resolver = resolver.display();
    format!(
        r#"apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
address: "{address}"
# Only the nodes and pods of one test reach it.
authentication: {{anonymous: {{enabled: true}}, webhook: {{enabled: false}}}}
authorization: {{mode: AlwaysAllow}}
containerRuntimeEndpoint: unix://{CONTAINERD_SOCKET}
clusterDNS: ["{dns}"]
clusterDomain: {domain}
resolvConf: {resolver}
nodeLeaseDurationSeconds: {LEASE_S}
failCgroupV1: false
failSwapOn: false
cgroupDriver: cgroupfs
cgroupsPerQOS: {has_pod_cgroups}
enforceNodeAllocatable: []
localStorageCapacityIsolation: false
oomScoreAdj: 0
# The disk is shared with the host, so disk pressure must not evict pods.
evictionHard: {{memory.available: 50Mi, nodefs.available: 0%, nodefs.inodesFree: 0%, imagefs.available: 0%}}
imageGCHighThresholdPercent: 100
# Settings that affect how long tests wait.
syncFrequency: 10s
runtimeRequestTimeout: 2m
serializeImagePulls: false
"#
    )
}
