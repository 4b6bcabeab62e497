//! Detects changes of the Secrets that a pod reads only when it starts.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Secret;
use kube::api::Api;
use kube::{Client, ResourceExt};

use crate::digest;
use crate::observe::named;

/// Returns a hash that changes with each update of one of these Secrets. It reveals nothing about their contents.
pub async fn hash(client: &Client, namespace: &str, names: BTreeSet<&str>) -> kube::Result<String> {
    let api: Api<Secret> = Api::namespaced(client.clone(), namespace);
    let mut versions = Vec::new();
    for name in names {
        versions.push(named::get(&api, name).await?.map(|secret| (secret.uid(), secret.resource_version())));
    }
    Ok(digest::short(format!("{versions:?}")))
}
