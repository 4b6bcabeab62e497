//! Validates certificates from the user or cert-manager. Errors are user-facing and name the fix.

use std::time::Duration;

use jiff::Timestamp;
use kube::ResourceExt;
use quorate_tls::Role;
use rustls::pki_types::UnixTime;

use super::contents::CertKind;
use super::tls_secret::{CaBundle, CertAndKey, TlsSecret, common_name};
use crate::crd::auth::ROOT;
use crate::crd::v1alpha1::EtcdCluster;
use crate::desired::{auth, name};

/// Checks that a certificate has the SANs, key usages and CN for its purpose, and chains to `trusted_by`.
pub fn leaf(
    cluster: &EtcdCluster,
    kind: CertKind,
    material: &TlsSecret,
    trusted_by: &CaBundle,
    now: Timestamp,
) -> Result<(), String> {
    let sans = required_sans(cluster, kind);
    for host in sans.iter().map(|san| san.replace('*', "any-member")) {
        verify(&material.pair, trusted_by, Role::Server, Some(&host), now).map_err(|error| {
            format!("tls.crt isn't accepted for {host} ({error}); issue it for {}", sans.join(" and "))
        })?;
    }
    if kind == CertKind::Server {
        return Ok(());
    }
    verify(&material.pair, trusted_by, Role::Client, None, now).map_err(|error| {
        format!("tls.crt isn't accepted from a client ({error}); issue it with the usage client auth")
    })?;
    match (kind, common_name(&material.pair).as_deref()) {
        (CertKind::Client, other) if cluster.spec.auth.enabled && other != Some(ROOT) => Err(format!(
            "tls.crt has the common name {:?}; with auth.enabled the operator has to be root, so issue it with the \
             common name root",
            other.unwrap_or_default()
        )),
        _ => Ok(()),
    }
}

/// Returns how to fix it if a client's certificate would work on the peer port, which has no permissions. `client` is
/// the operator's own, unless it is yet to be issued.
///
/// During a join, the old members decide which CAs there are, and admit the same certificates anyway.
pub fn client_as_peer(
    cluster: &EtcdCluster,
    client: Option<&CertAndKey>,
    client_cas: &CaBundle,
    peer_cas: &CaBundle,
    now: Timestamp,
) -> Option<String> {
    if cluster.is_joining() || auth::has_own_peer_allowlist(cluster) {
        return None;
    }
    let trusted = client.filter(|client| verify(client, peer_cas, Role::Client, None, now).is_ok());
    let Some(san) = auth::required_peer_san(cluster) else {
        let why = "spec.tls.peer trusts the CA of clients, so any client could act as a member; give the peers of all \
                   sites a CA of their own, see docs/operator/spanning.md#certificates";
        return (trusted.is_some() || !client_cas.is_disjoint(peer_cas)).then(|| why.to_owned());
    };
    quorate_tls::peer::is_valid_for(&trusted?.chain().ok()?[0], &san).then(|| {
        format!(
            "the certificate in spec.tls.client.clientSecret also works as a peer's, so any client that has it could \
             act as a member; issue it without the SAN {san}"
        )
    })
}

/// Returns the names for which the certificate must be valid.
fn required_sans(cluster: &EtcdCluster, kind: CertKind) -> Vec<String> {
    let (name, namespace) = (cluster.name_any(), cluster.namespace().unwrap_or_default());
    let members = format!("*.{}.{namespace}.svc", name::peers(&name));
    match kind {
        CertKind::Server => vec![members, format!("{}.{namespace}.svc", name::client(&name))],
        CertKind::Peer => vec![members, name::peers_host(cluster)],
        CertKind::Client => Vec::new(),
    }
}

/// Verifies the certificate the way members and clients will.
fn verify(
    pair: &CertAndKey,
    ca_bundle: &CaBundle,
    role: Role,
    host: Option<&str>,
    now: Timestamp,
) -> Result<(), String> {
    let chain = pair.chain()?;
    let now = UnixTime::since_unix_epoch(Duration::from_secs(u64::try_from(now.as_second()).unwrap_or_default()));
    let verified = ca_bundle.trust_store()?.verify(&chain[0], &chain[1..], role, host, now);
    verified.map_err(|refusal| refusal.reason.to_string())
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;
    use k8s_openapi::ByteString;
    use serde_json::json;

    use crate::certificates::contents::CertKind;
    use crate::certificates::contents::tests::{as_secret, cluster, issued, new_ca_bundle, now};
    use crate::certificates::tls_secret::{CaBundle, CertAndKey, read};
    use crate::certificates::{check, issue};

    #[test]
    fn operator_issued_certificates_pass_validation() {
        let (cluster, ca) = (cluster(json!({})), issue::ca("a", now()).unwrap());
        for kind in [CertKind::Server, CertKind::Client, CertKind::Peer] {
            let material = issued(&cluster, kind, &ca);
            assert_eq!(check::leaf(&cluster, kind, &material, &material.ca_bundle, now()), Ok(()), "{kind:?}");
        }
    }

    #[test]
    fn invalid_certificate_error_names_fix() {
        let (cluster, own) = (cluster(json!({})), issue::ca("a", now()).unwrap());
        let good = issued(&cluster, CertKind::Server, &own);
        let validate = |kind, names: &[&str], ca_bundle: &CaBundle, days: i64| {
            let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
            let pair = issue::leaf(kind, "a", &names, &own, now()).unwrap();
            let material = read(&as_secret(&pair, &good.ca_bundle)).unwrap();
            check::leaf(&cluster, kind, &material, ca_bundle, now() + SignedDuration::from_hours(24 * days))
                .unwrap_err()
        };
        let elsewhere = validate(CertKind::Server, &["elsewhere.test"], &good.ca_bundle, 0);
        assert!(elsewhere.contains("issue it for *.a-peers.ns.svc and a-client.ns.svc"), "{elsewhere}");
        let members_only = validate(CertKind::Server, &["*.a-peers.ns.svc"], &good.ca_bundle, 0);
        assert!(members_only.contains("isn't accepted for a-client.ns.svc"), "{members_only}");
        let members_only = validate(CertKind::Peer, &["*.a-peers.ns.svc"], &good.ca_bundle, 0);
        assert!(members_only.contains("issue it for *.a-peers.ns.svc and a-peers.ns.svc"), "{members_only}");
        let expired = validate(CertKind::Peer, &["*.a-peers.ns.svc", "a-peers.ns.svc"], &good.ca_bundle, 91);
        assert!(expired.contains("expired"), "{expired}");
        let foreign = validate(CertKind::Client, &[], &new_ca_bundle(), 0);
        assert!(foreign.contains("isn't accepted from a client"), "{foreign}");
        let usage = {
            let pair = issue::leaf(CertKind::Client, "a", &["*.a-peers.ns.svc".to_owned()], &own, now()).unwrap();
            let material = read(&as_secret(&pair, &good.ca_bundle)).unwrap();
            check::leaf(&cluster, CertKind::Peer, &material, &good.ca_bundle, now()).unwrap_err()
        };
        assert!(usage.contains("any-member.a-peers.ns.svc"), "{usage}");
    }

    #[test]
    fn client_certificate_needs_cn_root_when_auth_is_enabled() {
        let own = issue::ca("a", now()).unwrap();
        let root = issued(&cluster(json!({})), CertKind::Client, &own);
        let pair = issue::leaf(CertKind::Peer, "a", &[], &own, now()).unwrap();
        let other = read(&as_secret(&pair, &root.ca_bundle)).unwrap();
        let validate = |is_enabled, material| {
            let mut cluster = cluster(json!({}));
            cluster.spec.auth.enabled = is_enabled;
            check::leaf(&cluster, CertKind::Client, material, &root.ca_bundle, now())
        };
        assert_eq!((validate(true, &root), validate(false, &other)), (Ok(()), Ok(())));
        let refusal = validate(true, &other).unwrap_err();
        assert!(refusal.contains("has the common name \"a peer\"") && refusal.contains("issue it with"), "{refusal}");
    }

    #[test]
    fn client_certificate_that_would_work_as_a_peers_is_found() {
        let [shared, other] = [(); 2].map(|()| issue::ca("a", now()).unwrap());
        let spanning = json!({"spanning": {"peerUrl": "p", "clientUrl": "c"}});
        let allowlist = json!({"extraArgs": ["--peer-cert-allowed-cn=peer"]});
        for (spec, san, peer_ca, expected) in [
            (json!({}), "app.ns.svc", &shared, None),
            (json!({}), "a-peers.ns.svc", &other, None),
            (json!({}), "a-peers.ns.svc", &shared, Some("without the SAN a-peers.ns.svc")),
            (json!({}), "*.ns.svc", &shared, Some("without the SAN a-peers.ns.svc")),
            (json!({"bootstrap": spanning}), "app.ns.svc", &other, None),
            (json!({"bootstrap": spanning}), "app.ns.svc", &shared, Some("a CA of their own")),
            (json!({"bootstrap": spanning, "etcd": allowlist}), "app.ns.svc", &shared, None),
            (json!({"bootstrap": {"join": {"endpoints": []}}}), "app.ns.svc", &shared, None),
        ] {
            let mut cluster = cluster(json!({}));
            cluster.spec = serde_json::from_value(spec.clone()).unwrap();
            let client = issue::leaf(CertKind::Client, "a", &[san.to_owned()], &shared, now()).unwrap();
            let [client_cas, peer_cas] = [&shared, peer_ca].map(|ca| CaBundle::read(&ca.certificate).unwrap());
            let found = check::client_as_peer(&cluster, Some(&client), &client_cas, &peer_cas, now());
            assert_eq!(
                found.map(|why| expected.is_some_and(|fix| why.contains(fix))),
                expected.map(|_| true),
                "{spec}"
            );
        }
    }

    #[test]
    fn certificate_ends_with_its_ca() {
        let made = now() - SignedDuration::from_hours(24 * (issue::CA_DAYS - 1));
        let material = issued(&cluster(json!({})), CertKind::Server, &issue::ca("a", made).unwrap());
        assert_eq!(material.valid_until(), now() + SignedDuration::from_hours(24));
    }

    #[test]
    fn invalid_secret_error_names_key() {
        let (plain, own) = (cluster(json!({})), issue::ca("a", now()).unwrap());
        let good = issued(&plain, CertKind::Client, &own);
        let read_error = |pair: &CertAndKey, without: Option<&str>, with: Option<(&str, &str)>| {
            let mut secret = as_secret(pair, &good.ca_bundle);
            let data = secret.data.as_mut().unwrap();
            without.map(|key| data.remove(key));
            with.map(|(key, text)| data.insert(key.to_owned(), ByteString(text.as_bytes().to_vec())));
            read(&secret).unwrap_err()
        };
        for key in ["tls.crt", "tls.key", "ca.crt"] {
            assert_eq!(read_error(&good.pair, Some(key), None), format!("there is no key {key}"));
            let garbage = read_error(&good.pair, None, Some((key, "garbage")));
            assert!(garbage.starts_with(&format!("{key}: ")), "{garbage}");
        }
        let other = issued(&plain, CertKind::Client, &own).pair;
        let mixed = CertAndKey { certificate: good.pair.certificate.clone(), key: other.key };
        let mismatch = read_error(&mixed, None, None);
        assert!(mismatch.starts_with("tls.key doesn't belong to the certificate in tls.crt"), "{mismatch}");
    }
}
