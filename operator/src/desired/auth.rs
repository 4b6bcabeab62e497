//! The Secrets with the password of `root`.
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

/// Returns the name of the Secret with the root password that members without client TLS accept.
pub fn password_secret_name(cluster: &EtcdCluster) -> Option<String> {
    if is_managed(cluster) {
        Some(name::login_secret(&cluster.name_any()))
    } else {
        cluster.spec.auth.root_secret.clone()
    }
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
