//! The desired contents of a cluster's TLS Secrets.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;

use super::phases::{CurrentContents, SecretState};
use super::tls_secret::{CaBundle, CertAndKey, TlsSecret, expiry, key_id};
use crate::crd::tls::Mode;
use crate::crd::v1alpha1::EtcdCluster;
use crate::desired::name;
use crate::kubernetes::is_owned_by;

/// A certificate is renewed this long before it expires. That is a third of its lifetime, so a week-long operator
/// outage is harmless.
pub(super) const RENEW_BEFORE: SignedDuration = SignedDuration::from_hours(30 * 24);
/// The CA is rotated this long before it expires.
const ROTATE_BEFORE: SignedDuration = SignedDuration::from_hours(365 * 24);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertKind {
    /// Certificate that members present to clients. Each member also uses it to connect to itself.
    Server,
    /// Certificate that clients present.
    Client,
    /// Certificate that members present to each other.
    Peer,
}

/// The desired contents of a Secret.
#[derive(Clone, Debug, PartialEq)]
pub struct DesiredSecret {
    pub secret: String,
    pub kind: CertKind,
    pub leaf: Leaf,
    pub ca_bundle: CaBundle,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Leaf {
    /// A certificate for these names, signed by the cluster's own CA.
    Issued { ca: CertAndKey, names: Vec<String> },
    /// A certificate that the user or cert-manager provides.
    Provided(CertAndKey),
}

/// Returns the kinds of Secrets that members and clients of the cluster read, each with the source of its certificates.
pub fn kinds(cluster: &EtcdCluster) -> Vec<(CertKind, Mode)> {
    let tls = &cluster.spec.tls;
    let all =
        [(CertKind::Server, tls.client.mode), (CertKind::Client, tls.client.mode), (CertKind::Peer, tls.peer.mode)];
    all.into_iter().filter(|(_, mode)| *mode != Mode::Disabled).collect()
}

/// Returns the name of the Secret that pods and clients read.
pub fn secret(cluster: &EtcdCluster, kind: CertKind) -> String {
    let name = cluster.name_any();
    match kind {
        CertKind::Server => name::server_secret(&name),
        CertKind::Client => name::client_secret(&name),
        CertKind::Peer => name::peer_secret(&name),
    }
}

/// Returns the name of the Secret with the CA that signs this kind of certificate in mode `Auto`.
pub fn ca_secret(cluster: &EtcdCluster, kind: CertKind) -> String {
    match kind {
        CertKind::Server | CertKind::Client => name::ca_secret(&cluster.name_any()),
        CertKind::Peer => name::peer_ca_secret(&cluster.name_any()),
    }
}

/// Returns the names of the CA Secrets that the cluster needs.
pub fn ca_secrets(cluster: &EtcdCluster) -> BTreeSet<String> {
    let own = kinds(cluster).into_iter().filter(|(_, mode)| *mode == Mode::Auto);
    own.map(|(kind, _)| ca_secret(cluster, kind)).collect()
}

/// Returns the name of the Secret from which the certificates are copied. Returns `None` if the cluster's own CA issues
/// them.
pub fn source(cluster: &EtcdCluster, kind: CertKind) -> Option<String> {
    let tls = &cluster.spec.tls;
    let (mode, given) = match kind {
        CertKind::Server => (tls.client.mode, &tls.client.server_secret),
        CertKind::Client => (tls.client.mode, &tls.client.client_secret),
        CertKind::Peer => (tls.peer.mode, &tls.peer.secret),
    };
    match mode {
        Mode::Disabled | Mode::Auto => None,
        Mode::Secret => given.clone(),
        Mode::CertManager => Some(format!("{}-issued", secret(cluster, kind))),
    }
}

/// Returns the name of a TLS or CA Secret that the cluster needs, but that already exists and isn't owned by the
/// cluster. Such a Secret is neither trusted nor changed.
pub fn unowned_secret(cluster: &EtcdCluster, secrets: &[Secret]) -> Option<String> {
    let kinds = kinds(cluster).into_iter().map(|(kind, _)| secret(cluster, kind));
    let names: Vec<String> = kinds.chain(ca_secrets(cluster)).collect();
    let uid = cluster.uid();
    let is_ours = |found: &Secret| is_owned_by(found, uid.as_deref());
    secrets.iter().find(|found| names.contains(&found.name_any()) && !is_ours(found)).map(ResourceExt::name_any)
}

impl DesiredSecret {
    /// Compares the Secret's current contents with the desired ones, for rotation planning.
    pub fn state(&self, found: Option<&TlsSecret>, now: Timestamp) -> SecretState {
        let current = found.map(|found| CurrentContents {
            ca_bundle: found.ca_bundle.clone(),
            is_desired: self.is_satisfied_by(found, now),
        });
        SecretState {
            secret: self.secret.clone(),
            is_peer: self.kind == CertKind::Peer,
            current,
            ca_bundle: self.ca_bundle.clone(),
        }
    }

    fn is_satisfied_by(&self, found: &TlsSecret, now: Timestamp) -> bool {
        match &self.leaf {
            Leaf::Provided(pair) => *pair == found.pair,
            Leaf::Issued { ca, names } => {
                found.names == *names
                    && found.issuer_key_id.is_some()
                    && found.issuer_key_id == key_id(ca)
                    && found.not_after.duration_since(now) > RENEW_BEFORE
            }
        }
    }
}

/// Returns true if the user requested a CA rotation, or the CA expires within a year.
pub fn is_rotation_due(cluster: &EtcdCluster, ca: &CertAndKey, done: Option<&str>, now: Timestamp) -> bool {
    let requested = cluster.annotations().get(super::rotation::ROTATE_CA).map(String::as_str);
    let expires_soon = expiry(ca).is_none_or(|end| end.duration_since(now) < ROTATE_BEFORE);
    expires_soon || (requested.is_some() && requested != done)
}

/// Returns the SANs that a certificate needs, sorted.
pub fn names(cluster: &EtcdCluster, kind: CertKind) -> Vec<String> {
    let namespace = cluster.namespace().unwrap_or_default();
    let peers = name::peers(&cluster.name_any());
    let mut names = dns_names(&format!("*.{peers}"), &namespace);
    match kind {
        CertKind::Client => return Vec::new(),
        CertKind::Peer => {
            // A member checks a peer's IP address against its SANs, by reverse DNS or by resolving this name.
            names.push(name::peers_host(cluster));
            names.extend(cluster.spec.tls.peer.extra_names.iter().cloned());
        }
        CertKind::Server => {
            let client = name::client(&cluster.name_any());
            names.extend(dns_names(&client, &namespace));
            names.extend([format!("{client}.{namespace}"), client, "localhost".to_owned(), "127.0.0.1".to_owned()]);
            names.extend(cluster.spec.tls.client.extra_names.iter().cloned());
        }
    }
    names.sort();
    names.dedup();
    names
}

/// Returns a host's in-cluster DNS names.
fn dns_names(host: &str, namespace: &str) -> Vec<String> {
    [format!("{host}.{namespace}.svc"), format!("{host}.{namespace}.svc.cluster.local")].to_vec()
}

#[cfg(test)]
pub(crate) mod tests {
    use jiff::{SignedDuration, Timestamp};
    use k8s_openapi::ByteString;
    use k8s_openapi::api::core::v1::Secret;
    use serde_json::json;

    use super::{CertKind, DesiredSecret, Leaf, is_rotation_due, kinds, names, secret, source, unowned_secret};
    use crate::certificates::tls_secret::{CaBundle, CertAndKey, TlsSecret, read};
    use crate::certificates::{issue, rotation};
    use crate::crd::v1alpha1::EtcdCluster;
    use crate::etcd_client::client_tls;

    pub(crate) fn cluster(tls: serde_json::Value) -> EtcdCluster {
        let mut cluster = EtcdCluster::new("a", serde_json::from_value(json!({"tls": tls})).unwrap());
        cluster.metadata.namespace = Some("ns".to_owned());
        cluster
    }

    pub(crate) fn now() -> Timestamp {
        Timestamp::from_second(1_800_000_000).unwrap()
    }

    pub(crate) fn new_ca_bundle() -> CaBundle {
        CaBundle::read(&issue::ca("a", now()).unwrap().certificate).unwrap()
    }

    pub(crate) fn as_secret(pair: &CertAndKey, ca_bundle: &CaBundle) -> Secret {
        let data = [("tls.crt", pair.certificate.clone()), ("tls.key", pair.key.clone()), ("ca.crt", ca_bundle.pem())];
        Secret {
            data: Some(data.map(|(key, text)| (key.to_owned(), ByteString(text.into_bytes()))).into()),
            ..Secret::default()
        }
    }

    pub(crate) fn issued(cluster: &EtcdCluster, kind: CertKind, ca: &CertAndKey) -> TlsSecret {
        let pair = issue::leaf(kind, "a", &names(cluster, kind), ca, now()).unwrap();
        read(&as_secret(&pair, &CaBundle::read(&ca.certificate).unwrap())).unwrap()
    }

    fn desired_secret(cluster: &EtcdCluster, kind: CertKind, ca: &CertAndKey) -> DesiredSecret {
        let leaf = Leaf::Issued { ca: ca.clone(), names: names(cluster, kind) };
        let ca_bundle = CaBundle::read(&ca.certificate).unwrap();
        DesiredSecret { secret: secret(cluster, kind), kind, leaf, ca_bundle }
    }

    fn is_desired(wanted: &DesiredSecret, found: &TlsSecret, now: Timestamp) -> bool {
        wanted.state(Some(found), now).current.unwrap().is_desired
    }

    #[test]
    fn certificate_is_renewed_before_expiry_and_on_san_or_ca_change() {
        let plain = cluster(json!({}));
        let first = issue::ca("a", now()).unwrap();
        let found = issued(&plain, CertKind::Server, &first);
        let day = SignedDuration::from_hours(24);
        let wanted = desired_secret(&plain, CertKind::Server, &first);
        assert!(is_desired(&wanted, &found, now()) && is_desired(&wanted, &found, now() + day * 59));
        assert!(!is_desired(&wanted, &found, now() + day * 61));
        let renamed = cluster(json!({"client": {"extraNames": ["etcd.example.test", "10.1.2.3"]}}));
        assert!(!is_desired(&desired_secret(&renamed, CertKind::Server, &first), &found, now()));
        let named = issued(&renamed, CertKind::Server, &first).names;
        assert!(named.contains(&"etcd.example.test".to_owned()) && named.contains(&"10.1.2.3".to_owned()), "{named:?}");
        let second = issue::ca("a", now()).unwrap();
        assert!(!is_desired(&desired_secret(&plain, CertKind::Server, &second), &found, now()));
    }

    #[test]
    fn ca_rotates_on_new_annotation_value_and_one_year_before_expiry() {
        let mut plain = cluster(json!({}));
        let ca = issue::ca("a", now()).unwrap();
        assert!(!is_rotation_due(&plain, &ca, None, now()));
        plain.metadata.annotations = Some([(rotation::ROTATE_CA.to_owned(), "1".to_owned())].into());
        assert!(is_rotation_due(&plain, &ca, Some(""), now()));
        assert!(!is_rotation_due(&plain, &ca, Some("1"), now()));
        let years = |years: i64| now() + SignedDuration::from_hours(24 * 365 * years);
        assert!(!is_rotation_due(&plain, &ca, Some("1"), years(8)));
        assert!(is_rotation_due(&plain, &ca, Some("1"), years(10)));
    }

    #[test]
    fn source_secret_follows_tls_mode() {
        let mixed = cluster(json!({
            "client": {"mode": "Secret", "serverSecret": "s", "clientSecret": "c"},
            "peer": {"mode": "CertManager", "issuerRef": {"name": "i"}},
        }));
        let found: Vec<_> =
            kinds(&mixed).into_iter().map(|(kind, _)| (secret(&mixed, kind), source(&mixed, kind))).collect();
        let pairs = [("a-server-tls", "s"), ("a-client-tls", "c"), ("a-peer-tls", "a-peer-tls-issued")];
        assert_eq!(found, pairs.map(|(secret, source)| (secret.to_owned(), Some(source.to_owned()))));
        assert_eq!(kinds(&cluster(json!({"client": {"mode": "Disabled"}, "peer": {"mode": "Disabled"}}))), []);
    }

    #[test]
    fn issued_certificate_builds_client_tls_config() {
        let ca = issue::ca("a", now()).unwrap();
        let pair = issue::leaf(CertKind::Client, "a", &[], &ca, now()).unwrap();
        let config_with_ca =
            |ca: &str| client_tls::config(ca.as_bytes(), pair.certificate.as_bytes(), pair.key.as_bytes());
        assert!(config_with_ca(&ca.certificate).is_ok());
        assert!(config_with_ca("-----BEGIN CERTIFICATE-----\nnone\n-----END CERTIFICATE-----\n").is_err());
    }

    #[test]
    fn secret_not_owned_by_cluster_is_detected() {
        let mut cluster = cluster(json!({}));
        cluster.metadata.uid = Some("uid".to_owned());
        let ca = issue::ca("a", now()).unwrap();
        let mut found = as_secret(&ca, &CaBundle::read(&ca.certificate).unwrap());
        found.metadata.name = Some("elsewhere".to_owned());
        assert_eq!(unowned_secret(&cluster, &[found.clone()]), None);
        for name in ["a-ca", "a-ca-peer"] {
            found.metadata.name = Some(name.to_owned());
            assert_eq!(unowned_secret(&cluster, &[found.clone()]).as_deref(), Some(name));
        }
        found.metadata.owner_references = Some(crate::desired::member::owner(&cluster).into_iter().collect());
        assert_eq!(unowned_secret(&cluster, &[found]), None);
    }
}
