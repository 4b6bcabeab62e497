//! The desired contents of a cluster's TLS Secrets.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;

use super::exchange::{Has, Place};
use super::material::{Material, Pair, Trust, end, key_id};
use crate::crd::EtcdCluster;
use crate::crd::tls::Mode;
use crate::desired::name;
use crate::kubernetes::is_owned_by;

/// A certificate is renewed this long before it expires. That is a third of its lifetime, so a week-long operator
/// outage is harmless.
const RENEW_BEFORE: SignedDuration = SignedDuration::from_hours(30 * 24);
/// The CA is rotated this long before it expires.
const ROTATE_BEFORE: SignedDuration = SignedDuration::from_hours(365 * 24);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Certificate that members present to clients. Each member also uses it to connect to itself.
    Server,
    /// Certificate that clients present.
    Client,
    /// Certificate that members present to each other.
    Peer,
}

/// The desired contents of a Secret.
#[derive(Clone, Debug, PartialEq)]
pub struct Wanted {
    pub secret: String,
    pub kind: Kind,
    pub leaf: Leaf,
    pub trust: Trust,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Leaf {
    /// A certificate for these names, signed by the cluster's own CA.
    Own { authority: Pair, names: Vec<String> },
    /// A certificate that the user or cert-manager provides.
    Given(Pair),
}

/// Returns the kinds of Secrets that members and clients of the cluster read, each with the source of its certificates.
pub fn kinds(cluster: &EtcdCluster) -> Vec<(Kind, Mode)> {
    let tls = &cluster.spec.tls;
    let all = [(Kind::Server, tls.client.mode), (Kind::Client, tls.client.mode), (Kind::Peer, tls.peer.mode)];
    all.into_iter().filter(|(_, mode)| *mode != Mode::Disabled).collect()
}

/// Returns the name of the Secret that pods and clients read.
pub fn secret(cluster: &EtcdCluster, kind: Kind) -> String {
    let name = cluster.name_any();
    match kind {
        Kind::Server => name::server_secret(&name),
        Kind::Client => name::client_secret(&name),
        Kind::Peer => name::peer_secret(&name),
    }
}

/// Returns the name of the Secret from which the certificates are copied. Returns `None` if the cluster's own CA issues them.
pub fn source(cluster: &EtcdCluster, kind: Kind) -> Option<String> {
    let tls = &cluster.spec.tls;
    let (mode, given) = match kind {
        Kind::Server => (tls.client.mode, &tls.client.server_secret),
        Kind::Client => (tls.client.mode, &tls.client.client_secret),
        Kind::Peer => (tls.peer.mode, &tls.peer.secret),
    };
    match mode {
        Mode::Disabled | Mode::Auto => None,
        Mode::Secret => given.clone(),
        Mode::CertManager => Some(format!("{}-issued", secret(cluster, kind))),
    }
}

/// Returns the name of a Secret that has one of the operator's names but another owner. Such a Secret is neither trusted nor changed.
pub fn foreign(cluster: &EtcdCluster, secrets: &[Secret]) -> Option<String> {
    let kinds = kinds(cluster).into_iter().map(|(kind, _)| secret(cluster, kind));
    let names: Vec<String> = kinds.chain([name::authority_secret(&cluster.name_any())]).collect();
    let uid = cluster.uid();
    let is_ours = |found: &Secret| is_owned_by(found, uid.as_deref());
    secrets.iter().find(|found| names.contains(&found.name_any()) && !is_ours(found)).map(ResourceExt::name_any)
}

impl Wanted {
    /// Compares the Secret's current contents with the desired ones, for rotation planning.
    pub fn place(&self, found: Option<&Material>, now: Timestamp) -> Place {
        let has = found.map(|found| Has { trust: found.trust.clone(), is_wanted: self.is_in(found, now) });
        Place { secret: self.secret.clone(), is_of_peers: self.kind == Kind::Peer, has, trust: self.trust.clone() }
    }

    fn is_in(&self, found: &Material, now: Timestamp) -> bool {
        match &self.leaf {
            Leaf::Given(pair) => *pair == found.pair,
            Leaf::Own { authority, names } => {
                found.names == *names
                    && found.signer.is_some()
                    && found.signer == key_id(authority)
                    && found.not_after.duration_since(now) > RENEW_BEFORE
            }
        }
    }
}

/// Returns true if the user requested a CA rotation, or the CA expires within a year.
pub fn is_rotation_due(cluster: &EtcdCluster, authority: &Pair, done: Option<&str>, now: Timestamp) -> bool {
    let asked = cluster.annotations().get(super::rotation::ROTATE).map(String::as_str);
    let ends = end(authority).is_none_or(|end| end.duration_since(now) < ROTATE_BEFORE);
    ends || (asked.is_some() && asked != done)
}

/// Returns the SANs that a certificate needs, sorted.
pub fn names(cluster: &EtcdCluster, kind: Kind) -> Vec<String> {
    let namespace = cluster.namespace().unwrap_or_default();
    let peers = name::peers(&cluster.name_any());
    let mut names = spellings(&format!("*.{peers}"), &namespace);
    match kind {
        Kind::Client => return Vec::new(),
        Kind::Peer => {
            // A member checks a peer's IP address against its SANs, by reverse DNS or by resolving this name.
            names.push(format!("{peers}.{namespace}.svc"));
            names.extend(cluster.spec.tls.peer.extra_names.iter().cloned());
        }
        Kind::Server => {
            let client = name::client(&cluster.name_any());
            names.extend(spellings(&client, &namespace));
            names.extend([format!("{client}.{namespace}"), client, "localhost".to_owned(), "127.0.0.1".to_owned()]);
            names.extend(cluster.spec.tls.client.extra_names.iter().cloned());
        }
    }
    names.sort();
    names.dedup();
    names
}

/// Returns a host's in-cluster DNS names.
fn spellings(host: &str, namespace: &str) -> Vec<String> {
    [format!("{host}.{namespace}.svc"), format!("{host}.{namespace}.svc.cluster.local")].to_vec()
}

#[cfg(test)]
pub(crate) mod tests {
    use jiff::{SignedDuration, Timestamp};
    use k8s_openapi::ByteString;
    use k8s_openapi::api::core::v1::Secret;
    use serde_json::json;

    use super::{Kind, Leaf, Wanted, foreign, is_rotation_due, kinds, names, secret, source};
    use crate::certificates::material::{Material, Pair, Trust, read};
    use crate::certificates::{issue, rotation};
    use crate::crd::EtcdCluster;
    use crate::etcd_client::client_tls;

    pub(crate) fn cluster(tls: serde_json::Value) -> EtcdCluster {
        let mut cluster = EtcdCluster::new("a", serde_json::from_value(json!({"tls": tls})).unwrap());
        cluster.metadata.namespace = Some("ns".to_owned());
        cluster
    }

    pub(crate) fn now() -> Timestamp {
        Timestamp::from_second(1_800_000_000).unwrap()
    }

    pub(crate) fn authority() -> Trust {
        Trust::read(&issue::authority("a", now()).unwrap().certificate).unwrap()
    }

    pub(crate) fn as_secret(pair: &Pair, trust: &Trust) -> Secret {
        let data = [("tls.crt", pair.certificate.clone()), ("tls.key", pair.key.clone()), ("ca.crt", trust.pem())];
        Secret {
            data: Some(data.map(|(key, text)| (key.to_owned(), ByteString(text.into_bytes()))).into()),
            ..Secret::default()
        }
    }

    pub(crate) fn made(cluster: &EtcdCluster, kind: Kind, authority: &Pair) -> Material {
        let pair = issue::leaf(kind, "a", &names(cluster, kind), authority, now()).unwrap();
        read(&as_secret(&pair, &Trust::read(&authority.certificate).unwrap())).unwrap()
    }

    fn own(cluster: &EtcdCluster, kind: Kind, authority: &Pair) -> Wanted {
        let leaf = Leaf::Own { authority: authority.clone(), names: names(cluster, kind) };
        let trust = Trust::read(&authority.certificate).unwrap();
        Wanted { secret: secret(cluster, kind), kind, leaf, trust }
    }

    fn is_wanted(wanted: &Wanted, found: &Material, now: Timestamp) -> bool {
        wanted.place(Some(found), now).has.unwrap().is_wanted
    }

    #[test]
    fn certificate_is_renewed_before_expiry_and_on_san_or_ca_change() {
        let plain = cluster(json!({}));
        let first = issue::authority("a", now()).unwrap();
        let found = made(&plain, Kind::Server, &first);
        let day = SignedDuration::from_hours(24);
        let wanted = own(&plain, Kind::Server, &first);
        assert!(is_wanted(&wanted, &found, now()) && is_wanted(&wanted, &found, now() + day * 59));
        assert!(!is_wanted(&wanted, &found, now() + day * 61));
        let renamed = cluster(json!({"client": {"extraNames": ["etcd.example.test", "10.1.2.3"]}}));
        assert!(!is_wanted(&own(&renamed, Kind::Server, &first), &found, now()));
        let named = made(&renamed, Kind::Server, &first).names;
        assert!(named.contains(&"etcd.example.test".to_owned()) && named.contains(&"10.1.2.3".to_owned()), "{named:?}");
        let second = issue::authority("a", now()).unwrap();
        assert!(!is_wanted(&own(&plain, Kind::Server, &second), &found, now()));
    }

    #[test]
    fn ca_rotates_on_new_annotation_value_and_one_year_before_expiry() {
        let mut plain = cluster(json!({}));
        let authority = issue::authority("a", now()).unwrap();
        assert!(!is_rotation_due(&plain, &authority, None, now()));
        plain.metadata.annotations = Some([(rotation::ROTATE.to_owned(), "1".to_owned())].into());
        assert!(is_rotation_due(&plain, &authority, Some(""), now()));
        assert!(!is_rotation_due(&plain, &authority, Some("1"), now()));
        let years = |years: i64| now() + SignedDuration::from_hours(24 * 365 * years);
        assert!(!is_rotation_due(&plain, &authority, Some("1"), years(8)));
        assert!(is_rotation_due(&plain, &authority, Some("1"), years(10)));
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
        let authority = issue::authority("a", now()).unwrap();
        let pair = issue::leaf(Kind::Client, "a", &[], &authority, now()).unwrap();
        let of = |authority: &str| {
            client_tls::config(authority.as_bytes(), pair.certificate.as_bytes(), pair.key.as_bytes())
        };
        assert!(of(&authority.certificate).is_ok());
        assert!(of("-----BEGIN CERTIFICATE-----\nnone\n-----END CERTIFICATE-----\n").is_err());
    }

    #[test]
    fn secret_not_owned_by_cluster_is_detected() {
        let mut cluster = cluster(json!({}));
        cluster.metadata.uid = Some("uid".to_owned());
        let authority = issue::authority("a", now()).unwrap();
        let mut found = as_secret(&authority, &Trust::read(&authority.certificate).unwrap());
        found.metadata.name = Some("elsewhere".to_owned());
        assert_eq!(foreign(&cluster, &[found.clone()]), None);
        found.metadata.name = Some("a-ca".to_owned());
        assert_eq!(foreign(&cluster, &[found.clone()]).as_deref(), Some("a-ca"));
        found.metadata.owner_references = Some(crate::desired::member::owner(&cluster).into_iter().collect());
        assert_eq!(foreign(&cluster, &[found]), None);
    }
}
