//! Validates certificates from the user or cert-manager. Errors are user-facing and name the fix.

use std::time::Duration;

use jiff::Timestamp;
use kube::ResourceExt;
use quorate_tls::Role;
use rustls::pki_types::UnixTime;

use super::material::{Material, Trust, common_name};
use super::wanted::Kind;
use crate::crd::EtcdCluster;
use crate::crd::auth::ROOT;
use crate::desired::name;

/// Checks that a certificate has the SANs, key usages and CN for its purpose, and chains to `trusted_by`.
pub fn leaf(
    cluster: &EtcdCluster,
    kind: Kind,
    material: &Material,
    trusted_by: &Trust,
    now: Timestamp,
) -> Result<(), String> {
    if kind != Kind::Client {
        for host in hosts(cluster, kind) {
            verify(material, trusted_by, Role::Server, Some(&host), now).map_err(|error| {
                format!("tls.crt isn't accepted for {host} ({error}); issue it for {}", required(cluster, kind))
            })?;
        }
    }
    if kind == Kind::Server {
        return Ok(());
    }
    verify(material, trusted_by, Role::Client, None, now).map_err(|error| {
        format!("tls.crt isn't accepted from a client ({error}); issue it with the usage client auth")
    })?;
    match (kind, common_name(&material.pair).as_deref()) {
        (Kind::Client, other) if cluster.spec.auth.enabled && other != Some(ROOT) => Err(format!(
            "tls.crt has the common name {:?}; with auth.enabled the operator has to be root, so issue it with the common name root",
            other.unwrap_or_default()
        )),
        _ => Ok(()),
    }
}

/// Returns example host names for which the certificate must be valid.
fn hosts(cluster: &EtcdCluster, kind: Kind) -> Vec<String> {
    let (name, namespace) = (cluster.name_any(), cluster.namespace().unwrap_or_default());
    let member = format!("any-member.{}.{namespace}.svc", name::peers(&name));
    match kind {
        Kind::Server => vec![member, format!("{}.{namespace}.svc", name::client(&name))],
        Kind::Peer => vec![member, format!("{}.{namespace}.svc", name::peers(&name))],
        Kind::Client => Vec::new(),
    }
}

fn required(cluster: &EtcdCluster, kind: Kind) -> String {
    let (name, namespace) = (cluster.name_any(), cluster.namespace().unwrap_or_default());
    let members = format!("*.{}.{namespace}.svc", name::peers(&name));
    match kind {
        Kind::Server => format!("{members} and {}.{namespace}.svc", name::client(&name)),
        Kind::Peer => format!("{members} and {}.{namespace}.svc", name::peers(&name)),
        Kind::Client => String::new(),
    }
}

/// Verifies the certificate the way members and clients will.
fn verify(material: &Material, trust: &Trust, end: Role, host: Option<&str>, now: Timestamp) -> Result<(), String> {
    let chain = material.pair.chain()?;
    let now = UnixTime::since_unix_epoch(Duration::from_secs(u64::try_from(now.as_second()).unwrap_or_default()));
    let verified = trust.authorities()?.verify(&chain[0], &chain[1..], end, host, now);
    verified.map_err(|refusal| refusal.reason.to_string())
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;
    use k8s_openapi::ByteString;
    use serde_json::json;

    use crate::certificates::material::{Pair, Trust, read};
    use crate::certificates::wanted::Kind;
    use crate::certificates::wanted::tests::{as_secret, authority, cluster, made, now};
    use crate::certificates::{check, issue};

    #[test]
    fn operator_issued_certificates_pass_validation() {
        let (cluster, authority) = (cluster(json!({})), issue::authority("a", now()).unwrap());
        for kind in [Kind::Server, Kind::Client, Kind::Peer] {
            let material = made(&cluster, kind, &authority);
            assert_eq!(check::leaf(&cluster, kind, &material, &material.trust, now()), Ok(()), "{kind:?}");
        }
    }

    #[test]
    fn invalid_certificate_error_names_fix() {
        let (cluster, own) = (cluster(json!({})), issue::authority("a", now()).unwrap());
        let good = made(&cluster, Kind::Server, &own);
        let says = |kind, names: &[&str], trust: &Trust, days: i64| {
            let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
            let pair = issue::leaf(kind, "a", &names, &own, now()).unwrap();
            let material = read(&as_secret(&pair, &good.trust)).unwrap();
            check::leaf(&cluster, kind, &material, trust, now() + SignedDuration::from_hours(24 * days)).unwrap_err()
        };
        let elsewhere = says(Kind::Server, &["elsewhere.test"], &good.trust, 0);
        assert!(elsewhere.contains("issue it for *.a-peers.ns.svc and a-client.ns.svc"), "{elsewhere}");
        let members_only = says(Kind::Server, &["*.a-peers.ns.svc"], &good.trust, 0);
        assert!(members_only.contains("isn't accepted for a-client.ns.svc"), "{members_only}");
        let members_only = says(Kind::Peer, &["*.a-peers.ns.svc"], &good.trust, 0);
        assert!(members_only.contains("issue it for *.a-peers.ns.svc and a-peers.ns.svc"), "{members_only}");
        let over = says(Kind::Peer, &["*.a-peers.ns.svc", "a-peers.ns.svc"], &good.trust, 91);
        assert!(over.contains("expired"), "{over}");
        let foreign = says(Kind::Client, &[], &authority(), 0);
        assert!(foreign.contains("isn't accepted from a client"), "{foreign}");
        let usage = {
            let pair = issue::leaf(Kind::Client, "a", &["*.a-peers.ns.svc".to_owned()], &own, now()).unwrap();
            let material = read(&as_secret(&pair, &good.trust)).unwrap();
            check::leaf(&cluster, Kind::Peer, &material, &good.trust, now()).unwrap_err()
        };
        assert!(usage.contains("any-member.a-peers.ns.svc"), "{usage}");
    }

    #[test]
    fn client_certificate_needs_cn_root_when_auth_is_enabled() {
        let own = issue::authority("a", now()).unwrap();
        let root = made(&cluster(json!({})), Kind::Client, &own);
        let pair = issue::leaf(Kind::Peer, "a", &[], &own, now()).unwrap();
        let other = read(&as_secret(&pair, &root.trust)).unwrap();
        let says = |is_enabled, material| {
            let mut cluster = cluster(json!({}));
            cluster.spec.auth.enabled = is_enabled;
            check::leaf(&cluster, Kind::Client, material, &root.trust, now())
        };
        assert_eq!((says(true, &root), says(false, &other)), (Ok(()), Ok(())));
        let refusal = says(true, &other).unwrap_err();
        assert!(refusal.contains("has the common name \"a peer\"") && refusal.contains("issue it with"), "{refusal}");
    }

    #[test]
    fn invalid_secret_error_names_key() {
        let (plain, own) = (cluster(json!({})), issue::authority("a", now()).unwrap());
        let good = made(&plain, Kind::Client, &own);
        let of = |pair: &Pair, without: Option<&str>, with: Option<(&str, &str)>| {
            let mut secret = as_secret(pair, &good.trust);
            let data = secret.data.as_mut().unwrap();
            without.map(|key| data.remove(key));
            with.map(|(key, text)| data.insert(key.to_owned(), ByteString(text.as_bytes().to_vec())));
            read(&secret).unwrap_err()
        };
        for key in ["tls.crt", "tls.key", "ca.crt"] {
            assert_eq!(of(&good.pair, Some(key), None), format!("there is no key {key}"));
            let garbage = of(&good.pair, None, Some((key, "garbage")));
            assert!(garbage.starts_with(&format!("{key}: ")), "{garbage}");
        }
        let other = made(&plain, Kind::Client, &own).pair;
        let mixed = Pair { certificate: good.pair.certificate.clone(), key: other.key };
        let unfit = of(&mixed, None, None);
        assert!(unfit.starts_with("tls.key doesn't belong to the certificate in tls.crt"), "{unfit}");
    }
}
