//! Issues the cluster's CAs and leaf certificates.

use jiff::{SignedDuration, Timestamp};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};

use super::contents::CertKind;
use super::tls_secret::CertAndKey;

/// Lifetime of the certificates of members and clients.
pub const LEAF_DAYS: i64 = 90;
pub const CA_DAYS: i64 = 3650;
/// `notBefore` is backdated by this much, to tolerate clock skew.
const CLOCK_SKEW: SignedDuration = SignedDuration::from_hours(1);
/// A peer port that trusts the same CA admits a certificate without SANs from any address. This SAN matches none.
const NO_PEER_ADDRESS: &str = "0.0.0.0";

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("failed to issue a certificate")]
    Generate(#[from] rcgen::Error),
    #[error(
        "spec.tls.{side}.extraNames: a certificate can't contain {name:?}; use DNS names (non-ASCII ones in the form \
         xn--…) or IP addresses"
    )]
    Name { side: &'static str, name: String },
}

/// Generates a self-signed CA.
pub fn ca(cluster: &str, now: Timestamp) -> Result<CertAndKey, Error> {
    let key = KeyPair::generate()?;
    let mut params = CertificateParams::default();
    params.distinguished_name = issuer_name(cluster);
    set_validity(&mut params, now, CA_DAYS);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let certificate = params.self_signed(&key)?;
    Ok(CertAndKey { certificate: certificate.pem(), key: key.serialize_pem() })
}

/// Issues a leaf certificate with the SANs `names`.
pub fn leaf(
    kind: CertKind,
    cluster: &str,
    names: &[String],
    ca: &CertAndKey,
    now: Timestamp,
) -> Result<CertAndKey, Error> {
    let mut params = params(kind, names)?;
    params.distinguished_name = subject(kind, cluster);
    sign(params, kind, cluster, ca, now)
}

/// Issues an application's client certificate. Without `user`, it only opens the connection.
pub fn user(cluster: &str, user: Option<&str>, ca: &CertAndKey, now: Timestamp) -> Result<CertAndKey, Error> {
    let mut params = CertificateParams::new([NO_PEER_ADDRESS.to_owned()])?;
    params.distinguished_name = user.map_or_else(DistinguishedName::new, |user| common_name(user.to_owned()));
    params.distinguished_name.push(DnType::OrganizationName, "EtcdUser");
    sign(params, CertKind::Client, cluster, ca, now)
}

fn sign(
    mut params: CertificateParams,
    kind: CertKind,
    cluster: &str,
    ca: &CertAndKey,
    now: Timestamp,
) -> Result<CertAndKey, Error> {
    let key = KeyPair::generate()?;
    set_validity(&mut params, now, LEAF_DAYS);
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = usages(kind);
    // Signing needs only the CA's key and subject, and the subject is derived from the cluster name.
    let mut issuer = CertificateParams::default();
    issuer.distinguished_name = issuer_name(cluster);
    let certificate = params.signed_by(&key, &Issuer::new(issuer, KeyPair::from_pem(&ca.key)?))?;
    Ok(CertAndKey { certificate: certificate.pem(), key: key.serialize_pem() })
}

fn params(kind: CertKind, names: &[String]) -> Result<CertificateParams, Error> {
    CertificateParams::new(names).map_err(|error| {
        let side = if kind == CertKind::Peer { "peer" } else { "client" };
        let is_bad = |name: &&String| CertificateParams::new([(*name).clone()]).is_err();
        let bad = names.iter().find(is_bad).map(|name| Error::Name { side, name: name.clone() });
        bad.unwrap_or_else(|| error.into())
    })
}

fn set_validity(params: &mut CertificateParams, now: Timestamp, days: i64) {
    params.not_before = date(now - CLOCK_SKEW);
    params.not_after = date(now + SignedDuration::from_hours(24 * days));
}

/// Returns the CA's subject. It must never change: new certificates would no longer chain to existing CAs.
fn issuer_name(cluster: &str) -> DistinguishedName {
    common_name(format!("authority of the etcd cluster {cluster}"))
}

fn subject(kind: CertKind, cluster: &str) -> DistinguishedName {
    common_name(match kind {
        CertKind::Server => format!("{cluster} server"),
        CertKind::Peer => format!("{cluster} peer"),
        // With authentication, the common name is the user's name, and etcd's superuser is `root`.
        CertKind::Client => "root".to_owned(),
    })
}

fn common_name(text: String) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, text);
    name
}

/// Member certificates also need `clientAuth`, because members dial each other and themselves.
fn usages(kind: CertKind) -> Vec<ExtendedKeyUsagePurpose> {
    match kind {
        CertKind::Client => vec![ExtendedKeyUsagePurpose::ClientAuth],
        CertKind::Server | CertKind::Peer => {
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth]
        }
    }
}

fn date(time: Timestamp) -> time::OffsetDateTime {
    time::OffsetDateTime::from_unix_timestamp(time.as_second()).unwrap_or(time::OffsetDateTime::UNIX_EPOCH)
}
