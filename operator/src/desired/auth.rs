//! The Secrets with the password of `root`, and the certificates that the peer port admits.
//!
//! The root Secret declares the password. Without client TLS, the operator needs the old password to set a new one, so
//! it keeps a copy of the password in effect: the login Secret.

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;

use super::{member, name, owned_by};
use crate::crd::auth::PASSWORD;
use crate::crd::tls::Mode;
use crate::crd::v1alpha1::EtcdCluster;

/// Key in the login Secret of a password that the operator is about to set.
pub const NEXT_PASSWORD: &str = "next";

/// How a pod authenticates as `root`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RootAccess {
    Certificate,
    Password {
        secret: String,
    },
    /// The pod has no credentials, so authentication must stay off.
    None,
}

impl RootAccess {
    pub fn of(cluster: &EtcdCluster) -> Self {
        match (is_plaintext(cluster), password_secret_name(cluster)) {
            (false, _) => Self::Certificate,
            (true, Some(secret)) => Self::Password { secret },
            (true, None) => Self::None,
        }
    }
}

/// Returns whether the spec disables client TLS, and with it the operator's certificate.
pub fn is_plaintext(cluster: &EtcdCluster) -> bool {
    cluster.spec.tls.client.mode == Mode::Disabled
}

/// Returns whether the operator is to enable authentication, or has enabled it.
pub fn is_managed(cluster: &EtcdCluster) -> bool {
    let status = cluster.status.as_ref().and_then(|status| status.auth.as_ref());
    cluster.spec.auth.enabled || status.is_some_and(|auth| auth.enabled)
}

/// Returns whether restored data must have authentication from its first request on, even if its backup had none. The
/// user's own certificate may not be root's, and would then lock the operator out.
pub fn restores_with_auth(cluster: &EtcdCluster) -> bool {
    let was_enabled = cluster.status.as_ref().and_then(|status| status.auth.as_ref()).is_some_and(|auth| auth.enabled);
    let has_own_certificate = matches!(cluster.spec.tls.client.mode, Mode::Secret);
    was_enabled || cluster.spec.auth.enabled && !has_own_certificate
}

/// Returns the name of the Secret with the root password that members without client TLS accept.
pub fn password_secret_name(cluster: &EtcdCluster) -> Option<String> {
    if is_managed(cluster) {
        Some(name::login_secret(&cluster.name_any()))
    } else {
        cluster.spec.auth.root_secret.clone()
    }
}

/// Returns the SAN that members require of a peer's certificate, so that a client's doesn't work even if it has the
/// same CA. The operator doesn't know the SANs of members that it doesn't manage.
pub fn required_peer_san(cluster: &EtcdCluster) -> Option<String> {
    (!cluster.has_remote_members() && !has_own_peer_allowlist(cluster)).then(|| name::peers_host(cluster))
}

/// Returns whether the spec lists the CNs or the SANs of peers. Members refuse to start with both kinds of list.
pub fn has_own_peer_allowlist(cluster: &EtcdCluster) -> bool {
    let settings = &cluster.spec.etcd;
    settings.extra_args.iter().any(|flag| flag.trim_start_matches('-').starts_with("peer-cert-allowed-"))
        || settings.extra_env.iter().any(|variable| variable.name.starts_with("ETCD_PEER_CERT_ALLOWED_"))
}

/// Builds the default root Secret.
pub fn root_secret(cluster: &EtcdCluster, password: &str) -> Secret {
    secret(cluster, name::root_secret(&cluster.name_any()), &[(PASSWORD, password)])
}

/// Builds the login Secret.
pub fn login_secret(cluster: &EtcdCluster, current: &str, next: Option<&str>) -> Secret {
    // Readers strip one line break, so add one in case the password itself ends with a line break.
    let [current, next] = [current, next.unwrap_or_default()].map(|password| format!("{password}\r\n"));
    secret(cluster, name::login_secret(&cluster.name_any()), &[(PASSWORD, &current), (NEXT_PASSWORD, &next)])
}

/// Builds a Secret that the cluster owns, so that it is deleted with the cluster.
fn secret(cluster: &EtcdCluster, name: String, data: &[(&str, &str)]) -> Secret {
    Secret {
        metadata: owned_by(cluster, name, member::cluster_labels(&cluster.name_any())),
        data: Some(data.iter().map(|&(key, value)| (key.to_owned(), ByteString(value.into()))).collect()),
        ..Secret::default()
    }
}
