//! Fingerprint of the operator's defaults. When it changes, every cluster is due for a rolling update.

use serde_json::json;

use super::backup::origin::BootstrapSource;
use super::member;
use super::pod::{self, PodParams};
use crate::crd::tls::Mode;
use crate::crd::v1alpha1::EtcdCluster;
use crate::digest;

/// Hashes the operator's version, default image and default pod spec.
pub fn id(image: &str) -> String {
    let release = env!("CARGO_PKG_VERSION");
    digest::short(format!("{release} {image} {}", default_pod_hash(image).unwrap_or_default()))
}

/// Returns the pod hash of a member of a cluster with an empty spec.
fn default_pod_hash(image: &str) -> Option<String> {
    let cluster = EtcdCluster::new("any", serde_json::from_value(json!({})).ok()?);
    let member = member::joining(&cluster, "any", Mode::Auto);
    let params = PodParams {
        image,
        restart_hash: None,
        certificates_hash: None,
        has_peer_certificates: true,
        has_external_peer: false,
        bootstrap_source: &BootstrapSource::Empty,
        worker_image: "",
        volume_bytes: None,
    };
    Some(pod::spec_hash(&cluster, &member, &params))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_id_changes_with_default_image() {
        assert_eq!(id("a:v1"), id("a:v1"));
        assert_ne!(id("a:v1"), id("a:v2"));
        assert!(default_pod_hash("a:v1").is_some());
    }
}
