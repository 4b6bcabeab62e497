//! Parses TLS Secrets.

use std::collections::BTreeSet;
use std::path::Path;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use quorate_format::hex;
use quorate_tls::{Pem, TrustStore};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::CertificateDer;
use sha2::{Digest, Sha256};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::parse_x509_certificate;

const PEM_LINE_WIDTH: usize = 64;

/// A private key and its certificate chain, both in PEM.
#[derive(Clone, Debug, PartialEq)]
pub struct CertAndKey {
    pub certificate: String,
    pub key: String,
}

/// A set of trusted CA certificates, in DER.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CaBundle(BTreeSet<Vec<u8>>);

/// The parsed contents of a TLS Secret.
#[derive(Clone, Debug, PartialEq)]
pub struct TlsSecret {
    pub pair: CertAndKey,
    pub ca_bundle: CaBundle,
    pub not_after: Timestamp,
    /// DNS and IP SANs, sorted.
    pub names: Vec<String>,
    /// The AKID: the key identifier of the issuing CA.
    pub issuer_key_id: Option<Vec<u8>>,
}

impl CaBundle {
    /// Parses `ca.crt`. Errors are user-facing.
    pub fn read(pem: &str) -> Result<Self, String> {
        let certificates = certificates("ca.crt", pem)?;
        let ca_bundle = Self(certificates.into_iter().map(|der| der.to_vec()).collect());
        ca_bundle.trust_store()?;
        Ok(ca_bundle)
    }

    pub fn pem(&self) -> String {
        let config = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF).set_line_wrap(PEM_LINE_WIDTH);
        let blocks: Vec<_> = self.0.iter().map(|der| pem::Pem::new("CERTIFICATE", der.clone())).collect();
        pem::encode_many_config(&blocks, config)
    }

    pub fn contains(&self, other: &Self) -> bool {
        self.0.is_superset(&other.0)
    }

    pub fn union(&self, other: &Self) -> Self {
        Self(self.0.union(&other.0).cloned().collect())
    }

    pub fn trust_store(&self) -> Result<TrustStore, String> {
        let certificates = self.0.iter().map(|der| CertificateDer::from(der.clone())).collect();
        TrustStore::new(certificates, "ca.crt".to_owned()).map_err(|reason| format!("ca.crt: {reason}"))
    }

    pub fn is_disjoint(&self, other: &Self) -> bool {
        !self.0.iter().any(|ca| other.0.contains(ca))
    }

    /// Returns the first eight bytes of each CA's SHA-256, in hexadecimal.
    pub fn fingerprints(&self) -> Vec<String> {
        self.0.iter().map(|der| hex(&Sha256::digest(der)[..8])).collect()
    }
}

impl TlsSecret {
    /// Returns when handshakes begin to fail. Issuers such as cert-manager's sign certificates that outlive their CA.
    pub fn valid_until(&self) -> Timestamp {
        let chain = self.pair.chain().unwrap_or_default();
        let last_ca = self.ca_bundle.0.iter().filter_map(|der| not_after(der)).max();
        chain.iter().filter_map(|der| not_after(der)).chain(last_ca).fold(self.not_after, Timestamp::min)
    }
}

impl CertAndKey {
    /// Returns the leaf certificate and its intermediates. Errors are user-facing.
    pub fn chain(&self) -> Result<Vec<CertificateDer<'static>>, String> {
        certificates("tls.crt", &self.certificate)
    }

    /// Checks whether the private key belongs to the certificate.
    fn check(&self) -> Result<(), String> {
        let certificate = Pem { name: Path::new("tls.crt"), text: self.certificate.as_bytes() };
        let key = Pem { name: Path::new("tls.key"), text: self.key.as_bytes() };
        match certificate.with_key(key, &default_provider()) {
            Ok(_) => Ok(()),
            Err(quorate_tls::Error::KeyMismatch { .. }) => {
                Err("tls.key doesn't belong to the certificate in tls.crt".to_owned())
            }
            Err(error) => Err(error.to_string()),
        }
    }
}

fn certificates(key: &str, pem: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    Pem { name: Path::new(key), text: pem.as_bytes() }.certificates().map_err(|error| error.to_string())
}

/// Parses a TLS Secret. Errors are user-facing and name the offending key.
pub fn read(secret: &Secret) -> Result<TlsSecret, String> {
    let pair = pair(secret)?;
    let ca_bundle = CaBundle::read(&pem_entry(secret, "ca.crt")?)?;
    let chain = pair.chain()?;
    let (_, leaf) = parse_x509_certificate(&chain[0]).map_err(|error| format!("tls.crt: {error}"))?;
    let mut names: Vec<String> = leaf
        .subject_alternative_name()
        .ok()
        .flatten()
        .map(|names| names.value.general_names.iter().filter_map(name).collect())
        .unwrap_or_default();
    names.sort();
    let not_after = Timestamp::from_second(leaf.validity().not_after.timestamp());
    let not_after = not_after.map_err(|error| format!("tls.crt: {error}"))?;
    Ok(TlsSecret { ca_bundle, not_after, names, issuer_key_id: issuer_key_id(&leaf), pair })
}

/// Returns the certificate and the private key, after checking that they belong together.
pub fn pair(secret: &Secret) -> Result<CertAndKey, String> {
    let pair = CertAndKey { certificate: pem_entry(secret, "tls.crt")?, key: pem_entry(secret, "tls.key")? };
    pair.check()?;
    Ok(pair)
}

fn pem_entry(secret: &Secret, key: &str) -> Result<String, String> {
    let bytes = secret.data.as_ref().and_then(|data| data.get(key)).ok_or_else(|| format!("there is no key {key}"))?;
    String::from_utf8(bytes.0.clone()).map_err(|_| format!("{key} is not PEM"))
}

/// Returns a CA's subject key identifier.
pub fn key_id(ca: &CertAndKey) -> Option<Vec<u8>> {
    let chain = ca.chain().ok()?;
    let (_, certificate) = parse_x509_certificate(&chain[0]).ok()?;
    certificate.extensions().iter().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0.to_vec()),
        _ => None,
    })
}

fn issuer_key_id(leaf: &X509Certificate<'_>) -> Option<Vec<u8>> {
    leaf.extensions().iter().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::AuthorityKeyIdentifier(id) => Some(id.key_identifier.as_ref()?.0.to_vec()),
        _ => None,
    })
}

/// Returns the certificate's CN, which members use as the user name.
pub fn common_name(pair: &CertAndKey) -> Option<String> {
    let chain = pair.chain().ok()?;
    let (_, certificate) = parse_x509_certificate(&chain[0]).ok()?;
    certificate.subject().iter_common_name().last()?.as_str().ok().map(str::to_owned)
}

/// Returns the certificate's `notAfter`.
pub fn expiry(pair: &CertAndKey) -> Option<Timestamp> {
    not_after(&pair.chain().ok()?[0])
}

fn not_after(der: &[u8]) -> Option<Timestamp> {
    let (_, certificate) = parse_x509_certificate(der).ok()?;
    Timestamp::from_second(certificate.validity().not_after.timestamp()).ok()
}

fn name(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(*bytes).ok().map(|bytes| std::net::Ipv4Addr::from(bytes).to_string());
            v4.or_else(|| <[u8; 16]>::try_from(*bytes).ok().map(|bytes| std::net::Ipv6Addr::from(bytes).to_string()))
        }
        _ => None,
    }
}
