//! The client certificates of EtcdUsers. They follow the cluster's client Secret through a CA rotation.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;

use super::contents::RENEW_BEFORE;
use super::issue;
use super::rotation::find;
use super::tls_secret::{self, CertAndKey, TlsSecret};
use crate::crd::tls::Mode;
use crate::crd::v1alpha1::EtcdCluster;
use crate::desired::{auth, name};

/// Annotation with the fingerprint of the last CA that had EtcdUsers. It outlasts a rotation. The Secrets of the CA and
/// of the server both have it, because deleting one of them is a way to replace it.
pub const HAD_USERS: &str = "quorate.io/last-ca-with-users";

/// The last CA that has signed certificates of EtcdUsers. Deleting an EtcdUser doesn't revoke its certificate, which
/// therefore gives full access once authentication is off.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum UserCa {
    /// There is none, or the cluster asks for no certificates.
    #[default]
    None,
    Trusted,
    /// Members no longer trust the CA with this fingerprint.
    Replaced(String),
}

impl UserCa {
    pub fn of(cluster: &EtcdCluster, secrets: &[Secret]) -> Self {
        let marked = markable(cluster, secrets).find_map(|secret| secret.annotations().get(HAD_USERS));
        let Some(fingerprint) = marked.filter(|_| !auth::is_plaintext(cluster)) else { return Self::None };
        match find(secrets, &name::server_secret(&cluster.name_any())).map(tls_secret::read) {
            Some(Ok(server)) if !server.ca_bundle.fingerprints().contains(fingerprint) => {
                Self::Replaced(fingerprint.clone())
            }
            _ => Self::Trusted,
        }
    }
}

fn markable<'a>(cluster: &EtcdCluster, secrets: &'a [Secret]) -> impl Iterator<Item = &'a Secret> + use<'a> {
    let names = [name::ca_secret(&cluster.name_any()), name::server_secret(&cluster.name_any())];
    names.into_iter().filter_map(|name| find(secrets, &name))
}

/// Returns the Secrets that need a new value for [`HAD_USERS`] before the CA signs, each with that value.
pub fn unmarked_secrets<'a>(cluster: &EtcdCluster, secrets: &'a [Secret]) -> Vec<(&'a Secret, String)> {
    let ca =
        find(secrets, &name::ca_secret(&cluster.name_any())).filter(|_| cluster.spec.tls.client.mode == Mode::Auto);
    let Some(fingerprint) = ca.and_then(|ca| tls_secret::read(ca).ok()?.ca_bundle.fingerprints().pop()) else {
        return Vec::new();
    };
    let unmarked =
        markable(cluster, secrets).filter(|secret| secret.annotations().get(HAD_USERS) != Some(&fingerprint));
    unmarked.map(|secret| (secret, fingerprint.clone())).collect()
}

pub struct UserIssuer {
    cluster: String,
    ca: CertAndKey,
    client: TlsSecret,
}

impl UserIssuer {
    /// Returns `None` unless the cluster's `secrets` include its CA and its client Secret.
    pub fn new(cluster: &EtcdCluster, secrets: &[Secret]) -> Option<Self> {
        let cluster = cluster.name_any();
        let ca = tls_secret::pair(find(secrets, &name::ca_secret(&cluster))?).ok()?;
        let client = tls_secret::read(find(secrets, &name::client_secret(&cluster))?).ok()?;
        Some(Self { cluster, ca, client })
    }

    /// Returns whether a user's Secret has none of the cluster's CAs, as after the cluster was recreated.
    pub fn is_unknown_to(&self, found: &Secret) -> bool {
        tls_secret::read(found).ok().is_none_or(|found| found.ca_bundle.is_disjoint(&self.client.ca_bundle))
    }

    /// Returns `ca.crt`, `tls.crt` and `tls.key`. The certificate in `found` is kept while it is right.
    pub fn files(
        &self,
        found: Option<&Secret>,
        user: Option<&str>,
        now: Timestamp,
    ) -> Result<[(&'static str, String); 3], issue::Error> {
        // Members trust the previous CA until the cluster's own client certificate has been reissued.
        let issuers = [tls_secret::key_id(&self.ca), self.client.issuer_key_id.clone()];
        let is_right = |found: &TlsSecret| {
            issuers.contains(&found.issuer_key_id)
                && found.not_after.duration_since(now) > RENEW_BEFORE
                && tls_secret::common_name(&found.pair).as_deref() == user
        };
        let pair = match found.and_then(|found| tls_secret::read(found).ok()).filter(is_right) {
            Some(found) => found.pair,
            None => issue::user(&self.cluster, user, &self.ca, now)?,
        };
        Ok([("ca.crt", self.client.ca_bundle.pem()), ("tls.crt", pair.certificate), ("tls.key", pair.key)])
    }
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;
    use k8s_openapi::ByteString;

    use super::super::contents::CertKind;
    use super::*;

    fn secret(files: [(&str, String); 3]) -> Secret {
        let data = files.map(|(key, text)| (key.to_owned(), ByteString(text.into_bytes())));
        Secret { data: Some(data.into()), ..Secret::default() }
    }

    fn issuer(ca: &CertAndKey, client_ca: &CertAndKey) -> UserIssuer {
        let CertAndKey { certificate, key } =
            issue::leaf(CertKind::Client, "a", &[], client_ca, Timestamp::now()).unwrap();
        let client = secret([("ca.crt", ca.certificate.clone()), ("tls.crt", certificate), ("tls.key", key)]);
        UserIssuer { cluster: "a".to_owned(), ca: ca.clone(), client: tls_secret::read(&client).unwrap() }
    }

    #[test]
    fn certificate_is_reissued_after_that_of_the_operator_or_before_it_expires() {
        let now = Timestamp::now();
        let [old, new] = [(); 2].map(|()| issue::ca("a", now).unwrap());
        let first = issuer(&old, &old).files(None, Some("u"), now).unwrap();
        for (ca, client_ca, user, days, is_kept) in [
            (&old, &old, Some("u"), 59, true),
            (&old, &old, Some("u"), 61, false),
            (&old, &old, None, 0, false),
            (&new, &old, Some("u"), 0, true),
            (&new, &new, Some("u"), 0, false),
        ] {
            let then = now + SignedDuration::from_hours(24 * days);
            let files = issuer(ca, client_ca).files(Some(&secret(first.clone())), user, then).unwrap();
            assert_eq!(files[1] == first[1], is_kept, "{user:?} {days}");
        }
    }

    #[test]
    fn ca_with_users_stays_known_after_its_secret_is_deleted() {
        let cluster = super::super::contents::tests::cluster(serde_json::json!({}));
        let CertAndKey { certificate, key } = issue::ca("a", Timestamp::now()).unwrap();
        let secrets = [name::ca_secret("a"), name::server_secret("a")].map(|name| {
            let mut secret =
                secret([("ca.crt", certificate.clone()), ("tls.crt", certificate.clone()), ("tls.key", key.clone())]);
            secret.metadata.name = Some(name);
            secret
        });
        assert_eq!(UserCa::of(&cluster, &secrets), UserCa::None);
        let marked = Vec::from_iter(unmarked_secrets(&cluster, &secrets).into_iter().map(|(secret, fingerprint)| {
            let mut secret = secret.clone();
            secret.annotations_mut().insert(HAD_USERS.to_owned(), fingerprint);
            secret
        }));
        assert!(unmarked_secrets(&cluster, &marked).is_empty());
        assert_eq!(UserCa::of(&cluster, &marked[1..]), UserCa::Trusted);
    }

    #[test]
    fn ca_of_recreated_cluster_is_unknown_to_existing_secret() {
        let [old, new] = [(); 2].map(|()| issue::ca("a", Timestamp::now()).unwrap());
        let found = secret(issuer(&old, &old).files(None, Some("u"), Timestamp::now()).unwrap());
        assert_eq!([&old, &new].map(|ca| issuer(ca, ca).is_unknown_to(&found)), [false, true]);
    }
}
