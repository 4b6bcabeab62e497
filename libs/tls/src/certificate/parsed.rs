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

use super::aws_lc::Object;
use super::refusal::{End, Reason};

/// Shortest RSA key that aws-lc-rs verifies signatures with. Go accepts 1024 bits.
const RSA_BITS: usize = 2048;
/// Accepted signature algorithms, and the accepted hashes for RSA-PSS, which takes its hash as a parameter.
const SOUND: [Oid<'static>; 10] = [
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
    pub object: Object,
    /// x509-parser's representation, for names, algorithms and error messages.
    pub content: X509Certificate<'a>,
}

impl<'a> Certificate<'a> {
    pub fn parse(der: &'a [u8]) -> Result<Self, Reason> {
        match (Object::parse(der), X509Certificate::from_der(der)) {
            (Some(object), Ok((_, content))) => Ok(Self { der, object, content }),
            _ => Err(malformed()),
        }
    }

    /// Returns the subject for messages, or the serial number if the subject is empty.
    pub fn title(&self) -> String {
        let subject = self.content.subject().to_string();
        match subject.is_empty() {
            true => format!("serial:{}", self.content.serial),
            false => subject,
        }
    }

    /// Returns the subject and the issuer for messages.
    pub fn names(&self) -> (String, String) {
        (self.title(), self.content.issuer().to_string())
    }

    /// Parses the certificate of an issuer, and checks whether it may be in a chain for this role.
    pub fn issuer(der: &'a [u8], end: End, is_trusted: bool) -> Result<Self, Reason> {
        let parsed = Self::parse(der)?;
        match parsed.check(end, is_trusted) {
            Ok(()) => Ok(parsed),
            Err(reason) => Err(parsed.unfit(reason)),
        }
    }

    /// Wraps `reason` into an error that blames this issuer.
    pub fn unfit(&self, reason: Reason) -> Reason {
        Reason::UnfitAuthority { candidate: self.title(), reason: Box::new(reason) }
    }

    /// Checks extended key usage, key size and signature algorithm, where AWS-LC is laxer than Go. The signature of a
    /// trust anchor is never used, so its algorithm is exempt.
    pub fn check(&self, end: End, is_trusted: bool) -> Result<(), Reason> {
        if !self.object.is_for(end) {
            return Err(Reason::Purpose);
        }
        check_key(self.content.public_key())?;
        if is_trusted { Ok(()) } else { check_algorithm(&self.content.signature_algorithm) }
    }
}

fn malformed() -> Reason {
    Reason::Malformed("malformed certificate".to_owned())
}

fn check_algorithm(algorithm: &AlgorithmIdentifier<'_>) -> Result<(), Reason> {
    let is_sound = match SignatureAlgorithm::try_from(algorithm) {
        Ok(SignatureAlgorithm::RSASSA_PSS(parameters)) => SOUND.contains(parameters.hash_algorithm_oid()),
        _ => SOUND.contains(&algorithm.algorithm),
    };
    if is_sound {
        return Ok(());
    }
    Err(match algorithm.algorithm.to_id_string().as_str() {
        "1.2.840.113549.1.1.5" | "1.3.14.3.2.29" => Reason::InsecureAlgorithm("SHA1-RSA"),
        "1.2.840.10045.4.1" => Reason::InsecureAlgorithm("ECDSA-SHA1"),
        "1.2.840.113549.1.1.4" => Reason::InsecureAlgorithm("MD5-RSA"),
        _ => Reason::UnknownAlgorithm,
    })
}

/// Returns the DER SubjectPublicKeyInfo, for matching against a private key. Fails if the key is too short.
pub fn public_key(certificate: &CertificateDer<'_>) -> Result<Vec<u8>, Reason> {
    let (_, parsed) = X509Certificate::from_der(certificate).map_err(|_| malformed())?;
    let key = parsed.public_key();
    check_key(key).map(|()| key.raw.to_vec())
}

fn check_key(key: &SubjectPublicKeyInfo<'_>) -> Result<(), Reason> {
    let Ok(PublicKey::RSA(key)) = key.parsed() else { return Ok(()) };
    let bits = 8 * key.modulus.iter().skip_while(|byte| **byte == 0).count();
    if bits < RSA_BITS { Err(Reason::ShortKey { bits, min: RSA_BITS }) } else { Ok(()) }
}
