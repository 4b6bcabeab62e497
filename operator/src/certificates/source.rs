//! Resolves the desired contents of the TLS Secrets from the cluster's CAs, the user's Secrets or cert-manager.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;

use super::cert_manager;
use super::check;
use super::contents::{self, CertKind, DesiredSecret, Leaf};
use super::issue;
use super::rotation::{CertReconciler, Error, ROTATE_CA, find};
use super::tls_secret::{self, CaBundle, CertAndKey, TlsSecret};
use crate::crd::tls::Mode;

impl CertReconciler<'_> {
    /// Returns the desired contents of every Secret.
    pub(super) async fn wanted(&self, secrets: &mut Vec<Secret>) -> Result<Vec<DesiredSecret>, Error> {
        let mut all = Vec::new();
        for (kind, mode) in contents::kinds(self.cluster) {
            let (leaf, ca_bundle) = match contents::source(self.cluster, kind) {
                None => {
                    let (ca, ca_bundle) = self.ensure_ca(secrets, contents::ca_secret(self.cluster, kind)).await?;
                    (Leaf::Issued { ca, names: contents::names(self.cluster, kind) }, ca_bundle)
                }
                Some(source) => {
                    let material = self.provided(secrets, kind, mode, &source).await?;
                    (Leaf::Provided(material.pair), material.ca_bundle)
                }
            };
            all.push(DesiredSecret { secret: contents::secret(self.cluster, kind), kind, leaf, ca_bundle });
        }
        Ok(all)
    }

    /// Returns one of the cluster's own CAs, creating it if missing. Members keep using any previous CA until they
    /// trust this one.
    async fn ensure_ca(&self, secrets: &mut Vec<Secret>, name: String) -> Result<(CertAndKey, CaBundle), Error> {
        let pair = match find(secrets, &name).and_then(|secret| tls_secret::pair(secret).ok()) {
            Some(pair) => pair,
            None => self.create_ca(secrets, &name).await?,
        };
        let ca_bundle = CaBundle::read(&pair.certificate).map_err(|reason| Error::Secret { secret: name, reason })?;
        Ok((pair, ca_bundle))
    }

    async fn create_ca(&self, secrets: &mut Vec<Secret>, name: &str) -> Result<CertAndKey, Error> {
        if !self.is_fresh {
            return Err(Error::CaPending);
        }
        let pair = issue::ca(&self.cluster.name_any(), self.now)?;
        let requested = self.cluster.annotations().get(ROTATE_CA).cloned().unwrap_or_default();
        let annotations = BTreeMap::from([(ROTATE_CA.to_owned(), requested)]);
        self.put(secrets, name, &pair, pair.certificate.clone(), annotations).await?;
        Ok(pair)
    }

    /// Replaces those of the cluster's own CAs that are due. Returns whether there were any.
    pub(super) async fn rotate_ca_if_due(&self, secrets: &mut Vec<Secret>) -> Result<bool, Error> {
        let is_due = |secret: &Secret| {
            let done = secret.annotations().get(ROTATE_CA).map(String::as_str);
            tls_secret::pair(secret).is_ok_and(|pair| contents::is_rotation_due(self.cluster, &pair, done, self.now))
        };
        let mut due = contents::ca_secrets(self.cluster);
        due.retain(|name| find(secrets, name).is_some_and(is_due));
        for name in &due {
            self.create_ca(secrets, name).await?;
        }
        Ok(!due.is_empty())
    }

    /// Returns certificates that the user or cert-manager provides, if they are usable.
    async fn provided(&self, secrets: &[Secret], kind: CertKind, mode: Mode, source: &str) -> Result<TlsSecret, Error> {
        let Some(secret) = find(secrets, source) else {
            let why = match mode {
                Mode::CertManager => cert_manager::not_issued_reason(self.client, self.cluster, kind).await?,
                _ => format!("there is no Secret {source}; create it with the keys tls.crt, tls.key and ca.crt"),
            };
            return Err(Error::Unusable(why));
        };
        let bad = |why: String| Error::Unusable(format!("Secret {source}: {why}"));
        let material = tls_secret::read(secret).map_err(bad)?;
        // Clients trust the CAs in the client Secret, and members those in the server Secret, so each certificate is
        // verified against the other Secret's CAs.
        let other = match kind {
            CertKind::Server => contents::source(self.cluster, CertKind::Client),
            CertKind::Client => contents::source(self.cluster, CertKind::Server),
            CertKind::Peer => None,
        };
        let ca_bundle = match other.and_then(|name| tls_secret::read(find(secrets, &name)?).ok()) {
            Some(other) => other.ca_bundle,
            None => material.ca_bundle.clone(),
        };
        check::leaf(self.cluster, kind, &material, &ca_bundle, self.now).map_err(bad)?;
        Ok(material)
    }
}
