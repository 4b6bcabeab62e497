//! The Secret with the password of `root`.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;

use super::{member, name};
use crate::crd::EtcdCluster;
use crate::crd::auth::PASSWORD;

/// Returns the Secret for logging in as `root` when authentication isn't managed by the operator, but may have been
/// enabled manually.
pub fn login_secret(cluster: &EtcdCluster) -> Option<&str> {
    cluster.spec.auth.root_secret.as_deref().filter(|_| !cluster.spec.auth.enabled)
}

/// Builds the Secret with root's password. The cluster owns the Secret, so it is deleted with the cluster.
pub fn root_secret(cluster: &EtcdCluster, password: &str) -> Secret {
    let owner = cluster.name_any();
    Secret {
        metadata: ObjectMeta {
            name: Some(name::root_secret(&owner)),
            namespace: cluster.namespace(),
            labels: Some(member::cluster_labels(&owner)),
            owner_references: Some(member::owner(cluster).into_iter().collect()),
            ..ObjectMeta::default()
        },
        data: Some(BTreeMap::from([(PASSWORD.to_owned(), ByteString(password.as_bytes().to_vec()))])),
        ..Secret::default()
    }
}
