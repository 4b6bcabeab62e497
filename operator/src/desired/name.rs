//! Names of a cluster's objects, and addresses of its members.

use crate::crd::tls::Mode;
use crate::crd::v1alpha1::{EtcdCluster, EtcdMember};
use crate::digest;
use kube::ResourceExt;

pub const CLIENT_PORT: i32 = 2379;
pub const PEER_PORT: i32 = 2380;
pub const METRICS_PORT: i32 = 2381;

/// Placeholder for the member's name in a URL template.
const PLACEHOLDER: &str = "$(MEMBER)";

/// Returns the name of the headless Service, which gives each member a DNS name.
pub fn peers(cluster: &str) -> String {
    format!("{cluster}-peers")
}

/// Returns the DNS name of the headless Service. Only the peer certificate has it as a SAN.
pub fn peers_host(cluster: &EtcdCluster) -> String {
    format!("{}.{}.svc", peers(&cluster.name_any()), cluster.namespace().unwrap_or_default())
}

/// Returns the name of the Service for clients.
pub fn client(cluster: &str) -> String {
    format!("{cluster}-client")
}

/// Returns the bootstrap member's name for the EtcdCluster or EtcdRestore with this UID. It is deterministic, because a
/// restore creates the PVC before the member.
pub fn bootstrap_member(cluster: &str, uid: &str) -> String {
    let suffix: String = digest::short(uid).chars().take(8).collect();
    format!("{cluster}-{suffix}")
}

/// Returns the first eight letters and digits of a resource's UID.
pub fn short_uid(resource: &impl ResourceExt) -> String {
    resource.uid().unwrap_or_default().chars().filter(char::is_ascii_alphanumeric).take(8).collect()
}

pub const MAX_LABEL_LEN: usize = 63;

/// Truncates a name longer than `limit`, appending a hash to keep it unique.
pub fn shortened(name: &str, limit: usize) -> String {
    if name.len() <= limit {
        return name.to_owned();
    }
    let hash: String = digest::short(name).chars().take(8).collect();
    let start: String = name.chars().take(limit.saturating_sub(hash.len() + 1)).collect();
    format!("{}-{hash}", start.trim_end_matches(['.', '-']))
}

pub fn pvc(member: &str) -> String {
    format!("data-{member}")
}

/// Returns a member's in-cluster DNS name.
pub fn host(member: &EtcdMember) -> String {
    host_of(&member.name_any(), &member.spec.cluster, &member.namespace().unwrap_or_default())
}

fn host_of(member: &str, cluster: &str, namespace: &str) -> String {
    format!("{member}.{}.{namespace}.svc", peers(cluster))
}

pub fn scheme(mode: Mode) -> &'static str {
    match mode {
        Mode::Disabled => "http",
        Mode::Auto | Mode::Secret | Mode::CertManager => "https",
    }
}

/// Returns the peer URL for members outside this Kubernetes cluster, if there are any.
fn peer_url_template(cluster: &EtcdCluster) -> Option<&String> {
    let spanning = cluster.spec.spanning().map(|spanning| &spanning.peer_url);
    spanning.or_else(|| cluster.spec.join()?.peer_url.as_ref())
}

pub fn peer_url(cluster: &EtcdCluster, member: &str, mode: Mode) -> String {
    if let Some(template) = peer_url_template(cluster) {
        return template.replace(PLACEHOLDER, member);
    }
    let namespace = cluster.namespace().unwrap_or_default();
    let host = host_of(member, &cluster.name_any(), &namespace);
    format!("{}://{host}:{PEER_PORT}", scheme(mode))
}

pub fn is_tls(url: &str) -> bool {
    url.starts_with("https://")
}

/// Returns whether a peer URL has TLS, and another host than a pod's DNS name.
pub fn is_external_tls(peer_url: &str) -> bool {
    is_tls(peer_url) && !peer_url.ends_with(&format!(".svc:{PEER_PORT}"))
}

pub fn client_url(cluster: &EtcdCluster, member: &EtcdMember) -> String {
    let spanning = cluster.spec.spanning().map(|spanning| &spanning.client_url);
    if let Some(template) = spanning.or_else(|| cluster.spec.join()?.client_url.as_ref()) {
        return template.replace(PLACEHOLDER, &member.name_any());
    }
    format!("{}://{}:{CLIENT_PORT}", scheme(cluster.spec.tls.client.mode), host(member))
}

/// Returns the URL of the Service for clients.
pub fn client_endpoint(cluster: &EtcdCluster) -> String {
    let (scheme, namespace) = (scheme(cluster.spec.tls.client.mode), cluster.namespace().unwrap_or_default());
    format!("{scheme}://{}.{namespace}.svc:{CLIENT_PORT}", client(&cluster.name_any()))
}

pub fn server_secret(cluster: &str) -> String {
    format!("{cluster}-server-tls")
}

pub fn peer_secret(cluster: &str) -> String {
    format!("{cluster}-peer-tls")
}

pub fn client_secret(cluster: &str) -> String {
    format!("{cluster}-client-tls")
}

/// Returns the default name of the root password Secret.
pub fn root_secret(cluster: &str) -> String {
    format!("{cluster}-root")
}

/// Returns the name of the Secret with the operator's copy of the root password.
pub fn login_secret(cluster: &str) -> String {
    format!("{cluster}-operator-login")
}

/// Returns the name of the Secret with the CA of the server and client certificates.
pub fn ca_secret(cluster: &str) -> String {
    format!("{cluster}-ca")
}

/// Returns the name of the Secret with the CA of the peer certificates. With the suffix `-peer-ca`, it would be the CA
/// Secret of a cluster named `NAME-peer`.
pub fn peer_ca_secret(cluster: &str) -> String {
    format!("{cluster}-ca-peer")
}
