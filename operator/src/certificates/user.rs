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

/// Annotation on the CA Secret: fingerprint of the last CA that had EtcdUsers. It outlasts a rotation.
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
        let ca = find(secrets, &name::ca_secret(&cluster.name_any())).filter(|_| !auth::is_plaintext(cluster));
        let Some(fingerprint) = ca.and_then(|ca| ca.annotations().get(HAD_USERS)) else { return Self::None };
        match find(secrets, &name::server_secret(&cluster.name_any())).map(tls_secret::read) {
            Some(Ok(server)) if !server.ca_bundle.fingerprints().contains(fingerprint) => {
                Self::Replaced(fingerprint.clone())
            }
            _ => Self::Trusted,
        }
    }
}

/// Returns the CA Secret and the value that it needs for [`HAD_USERS`] before it signs, unless it has that value.
pub fn unrecorded_ca<'a>(cluster: &EtcdCluster, secrets: &'a [Secret]) -> Option<(&'a Secret, String)> {
    let ca =
        find(secrets, &name::ca_secret(&cluster.name_any())).filter(|_| cluster.spec.tls.client.mode == Mode::Auto)?;
    let fingerprint = tls_secret::read(ca).ok()?.ca_bundle.fingerprints().pop()?;
    (ca.annotations().get(HAD_USERS) != Some(&fingerprint)).then_some((ca, fingerprint))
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
    fn ca_of_recreated_cluster_is_unknown_to_existing_secret() {
        let [old, new] = [(); 2].map(|()| issue::ca("a", Timestamp::now()).unwrap());
        let found = secret(issuer(&old, &old).files(None, Some("u"), Timestamp::now()).unwrap());
        assert_eq!([&old, &new].map(|ca| issuer(ca, ca).is_unknown_to(&found)), [false, true]);
    }
}
