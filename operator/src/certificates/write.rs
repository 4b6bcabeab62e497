//! Writes TLS Secrets.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;

use super::contents::{DesiredSecret, Leaf};
use super::issue;
use super::phases::SecretWrite;
use super::rotation::{CertReconciler, Error, RESTART_TO_TRUST, TRUST_CHANGED_AT, find};
use super::tls_secret::{CertAndKey, TlsSecret};
use crate::desired;
use crate::kubernetes::apply::apply;

impl CertReconciler<'_> {
    pub(super) async fn write(
        &self,
        secrets: &mut Vec<Secret>,
        wanted: &[DesiredSecret],
        write: &SecretWrite,
        found: Option<&TlsSecret>,
    ) -> Result<(), Error> {
        let Some(entry) = wanted.iter().find(|entry| entry.secret == write.secret) else { return Ok(()) };
        let pair = match (found, &entry.leaf) {
            (Some(found), _) if !write.use_desired_cert => found.pair.clone(),
            (Some(found), Leaf::Issued { .. })
                if entry.state(Some(found), self.now).current.is_some_and(|current| current.is_desired) =>
            {
                found.pair.clone()
            }
            _ => self.leaf(entry)?,
        };
        let mut annotations = BTreeMap::from([(TRUST_CHANGED_AT.to_owned(), self.now.to_string())]);
        let before = find(secrets, &write.secret);
        if let Some(value) = before.and_then(|secret| secret.annotations().get(RESTART_TO_TRUST)) {
            annotations.insert(RESTART_TO_TRUST.to_owned(), value.clone());
        }
        self.put(secrets, &write.secret, &pair, write.ca_bundle.pem(), annotations).await
    }

    fn leaf(&self, wanted: &DesiredSecret) -> Result<CertAndKey, Error> {
        Ok(match &wanted.leaf {
            Leaf::Provided(pair) => pair.clone(),
            Leaf::Issued { ca, names } => issue::leaf(wanted.kind, &self.cluster.name_any(), names, ca, self.now)?,
        })
    }

    pub(super) async fn put(
        &self,
        secrets: &mut Vec<Secret>,
        name: &str,
        pair: &CertAndKey,
        trusted: String,
        annotations: BTreeMap<String, String>,
    ) -> Result<(), Error> {
        let cluster = self.cluster;
        let mut secret = Secret { type_: Some("kubernetes.io/tls".to_owned()), ..Secret::default() };
        secret.metadata.name = Some(name.to_owned());
        secret.metadata.namespace = cluster.namespace();
        secret.metadata.annotations = Some(annotations);
        secret.metadata.labels = Some(desired::member::cluster_labels(&cluster.name_any()));
        secret.metadata.owner_references = Some(desired::member::owner(cluster).into_iter().collect());
        let data = [("tls.crt", pair.certificate.clone()), ("tls.key", pair.key.clone()), ("ca.crt", trusted)];
        secret.data = Some(data.map(|(key, text)| (key.to_owned(), ByteString(text.into_bytes()))).into());
        tracing::info!(cluster = cluster.name_any(), secret = name, "writing certificates");
        let applied = apply(self.client, &cluster.namespace().unwrap_or_default(), &secret).await?;
        secrets.retain(|secret| secret.name_any() != name);
        secrets.push(applied);
        Ok(())
    }
}
