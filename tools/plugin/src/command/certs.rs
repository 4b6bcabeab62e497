//! `certs rotate`: triggers a certificate rotation, which replaces the CA and renews all certificates that it issued.

use jiff::Timestamp;
use quorate_operator::crd::tls::Mode;
use serde_json::json;

use super::stdout;
use crate::Error;
use crate::kube_client::KubeClient;

/// Each new value of this EtcdCluster annotation triggers one CA rotation.
const ROTATE: &str = "quorate.io/rotate-ca";

pub async fn rotate(access: &KubeClient, name: &str) -> Result<(), Error> {
    let cluster = access.cluster(name).await?;
    let tls = &cluster.spec.tls;
    if tls.client.mode != Mode::Auto && tls.peer.mode != Mode::Auto {
        let what = format!("{name} has no CA of its own: neither spec.tls.client.mode nor spec.tls.peer.mode is Auto");
        return Err(Error::precondition(
            what,
            "to rotate the CA, change the Secrets or the issuer that spec.tls names",
        ));
    }
    access.patch(name, json!({"metadata": {"annotations": {ROTATE: Timestamp::now().to_string()}}})).await?;
    stdout::line(&format!(
        "{name} gets a new CA and new certificates; `kubectl quorate status {name}` shows when they expire.\n\
         Clients have {} s to read their Secret again, and {} s more until the old CA is no longer trusted.",
        tls.client_grace_seconds, tls.client_grace_seconds
    ))
}
