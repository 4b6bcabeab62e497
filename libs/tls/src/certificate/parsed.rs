//! Certificate parsing, and the checks that need no chain.

use rustls::pki_types::CertificateDer;
use x509_parser::asn1_rs::Oid;
use x509_parser::certificate::X509Certificate;
use x509_parser::oid_registry::{
    OID_NIST_HASH_SHA256, OID_NIST_HASH_SHA384, OID_NIST_HASH_SHA512, OID_PKCS1_SHA256WITHRSA, OID_PKCS1_SHA384WITHRSA,
    OID_PKCS1_SHA512WITHRSA, OID_SIG_ECDSA_WITH_SHA256, OID_SIG_ECDSA_WITH_SHA384, OID_SIG_ECDSA_WITH_SHA512,
    OID_SIG_ED25519,
};
use x509_parser::prelude::FromDer;
use x509_parser::public_key::PublicKey;
use x509_parser::signature_algorithm::SignatureAlgorithm;
use x509_parser::x509::{AlgorithmIdentifier, SubjectPublicKeyInfo};

use super::aws_lc::X509Handle;
use super::rejection::{RejectReason, Role};

/// Shortest RSA key that aws-lc-rs verifies signatures with. Go accepts 1024 bits.
const MIN_RSA_BITS: usize = 2048;
/// Accepted signature algorithms, and the accepted hashes for RSA-PSS, which takes its hash as a parameter.
const SECURE_ALGORITHMS: [Oid<'static>; 10] = [
    OID_PKCS1_SHA256WITHRSA,
    OID_PKCS1_SHA384WITHRSA,
    OID_PKCS1_SHA512WITHRSA,
    OID_SIG_ECDSA_WITH_SHA256,
    OID_SIG_ECDSA_WITH_SHA384,
    OID_SIG_ECDSA_WITH_SHA512,
    OID_SIG_ED25519,
    OID_NIST_HASH_SHA256,
    OID_NIST_HASH_SHA384,
    OID_NIST_HASH_SHA512,
];

pub struct Certificate<'a> {
    pub der: &'a [u8],
    /// AWS-LC's representation, for chain verification.
    pub object: X509Handle,
    /// x509-parser's representation, for names, algorithms and error messages.
    pub content: X509Certificate<'a>,
}

impl<'a> Certificate<'a> {
    pub fn parse(der: &'a [u8]) -> Result<Self, RejectReason> {
        match (X509Handle::parse(der), X509Certificate::from_der(der)) {
            (Some(object), Ok((_, content))) => Ok(Self { der, object, content }),
            _ => Err(malformed()),
        }
    }

    /// Returns the subject for messages, or the serial number if the subject is empty.
    pub fn display_name(&self) -> String {
        let subject = self.content.subject().to_string();
        match subject.is_empty() {
            true => format!("serial:{}", self.content.serial),
            false => subject,
        }
    }

    /// Returns the subject and the issuer for messages.
    pub fn subject_and_issuer(&self) -> (String, String) {
        (self.display_name(), self.content.issuer().to_string())
    }

    /// Parses the certificate of an issuer, and checks whether it may be in a chain for this role.
    pub fn parse_issuer(der: &'a [u8], role: Role, is_trusted: bool) -> Result<Self, RejectReason> {
        let parsed = Self::parse(der)?;
        match parsed.check(role, is_trusted) {
            Ok(()) => Ok(parsed),
            Err(reason) => Err(parsed.issuer_error(reason)),
        }
    }

    /// Wraps `reason` into an error that blames this issuer.
    pub fn issuer_error(&self, reason: RejectReason) -> RejectReason {
        RejectReason::InvalidCa { candidate: self.display_name(), reason: Box::new(reason) }
    }

    /// Checks extended key usage, key size and signature algorithm, where AWS-LC is laxer than Go. The signature of a
    /// trust anchor is never used, so its algorithm is exempt.
    pub fn check(&self, role: Role, is_trusted: bool) -> Result<(), RejectReason> {
        if !self.object.permits_role(role) {
            return Err(RejectReason::KeyUsage);
        }
        check_key(self.content.public_key())?;
        if is_trusted { Ok(()) } else { check_algorithm(&self.content.signature_algorithm) }
    }
}

fn malformed() -> RejectReason {
    RejectReason::Malformed("malformed certificate".to_owned())
}

fn check_algorithm(algorithm: &AlgorithmIdentifier<'_>) -> Result<(), RejectReason> {
    let is_secure = match SignatureAlgorithm::try_from(algorithm) {
        Ok(SignatureAlgorithm::RSASSA_PSS(parameters)) => SECURE_ALGORITHMS.contains(parameters.hash_algorithm_oid()),
        _ => SECURE_ALGORITHMS.contains(&algorithm.algorithm),
    };
    if is_secure {
        return Ok(());
    }
    Err(match algorithm.algorithm.to_id_string().as_str() {
        "1.2.840.113549.1.1.5" | "1.3.14.3.2.29" => RejectReason::InsecureAlgorithm("SHA1-RSA"),
        "1.2.840.10045.4.1" => RejectReason::InsecureAlgorithm("ECDSA-SHA1"),
        "1.2.840.113549.1.1.4" => RejectReason::InsecureAlgorithm("MD5-RSA"),
        _ => RejectReason::UnknownAlgorithm,
    })
}

/// Returns the DER SubjectPublicKeyInfo, for matching against a private key. Fails if the key is too short.
pub fn public_key(certificate: &CertificateDer<'_>) -> Result<Vec<u8>, RejectReason> {
    let (_, parsed) = X509Certificate::from_der(certificate).map_err(|_| malformed())?;
    let key = parsed.public_key();
    check_key(key).map(|()| key.raw.to_vec())
}

fn check_key(key: &SubjectPublicKeyInfo<'_>) -> Result<(), RejectReason> {
    let Ok(PublicKey::RSA(key)) = key.parsed() else { return Ok(()) };
    let bits = 8 * key.modulus.iter().skip_while(|byte| **byte == 0).count();
    if bits < MIN_RSA_BITS { Err(RejectReason::ShortKey { bits, min: MIN_RSA_BITS }) } else { Ok(()) }
}
