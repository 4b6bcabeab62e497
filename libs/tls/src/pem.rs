//! PEM parsing of certificates and keys. As in Go, lines outside blocks, block headers and CRLF line endings are
//! tolerated.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::{Error as PemError, PemObject, SectionKind};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use super::Error;
use super::certificate::parsed::public_key;
use super::certificate::rejection::RejectReason;

/// PEM data, with a name for error messages such as its path.
#[derive(Debug, Clone, Copy)]
pub struct Pem<'a> {
    pub name: &'a Path,
    pub text: &'a [u8],
}

/// Errors in PEM input. Most messages start with the wording of Go's `crypto/tls`.
#[derive(Debug, thiserror::Error)]
pub enum InvalidPem {
    #[error("it is saved as UTF-16; save it as ASCII or UTF-8")]
    Utf16,
    #[error("a PEM block is malformed: {0}")]
    Malformed(String),
    #[error("tls: failed to find any PEM data in certificate input (it must have a line -----BEGIN CERTIFICATE-----)")]
    Empty,
    #[error(
        "tls: failed to find certificate PEM data in certificate input, but did find a private key; PEM inputs may \
         have been switched"
    )]
    KeyForCertificate,
    #[error(
        "tls: failed to find \"CERTIFICATE\" PEM block in certificate input after skipping PEM blocks of the following \
         types: {0:?}"
    )]
    NoCertificate(Vec<String>),
    #[error("tls: failed to find any PEM data in key input (it must have a line -----BEGIN PRIVATE KEY-----)")]
    EmptyKey,
    #[error("tls: found a certificate rather than a key in the PEM for the private key")]
    CertificateForKey,
    #[error(
        "tls: failed to find PEM block with type ending in \"PRIVATE KEY\" in key input after skipping PEM blocks of \
         the following types: {0:?}"
    )]
    NoKey(Vec<String>),
    #[error(
        "tls: failed to parse private key: it is encrypted with a passphrase, and there is no way to enter one. \
         Decrypt it by `openssl pkey -in THIS_FILE -out NEW_FILE`, and restrict the new file's permissions"
    )]
    Encrypted,
    #[error("tls: failed to parse private key: it must be an RSA, ECDSA (P-256, P-384, P-521) or Ed25519 key")]
    Key,
    #[error(transparent)]
    Certificate(#[from] RejectReason),
}

impl Pem<'_> {
    pub fn error(&self, problem: InvalidPem) -> Error {
        Error::Pem { path: self.name.to_owned(), problem }
    }

    /// Returns all certificates. There is at least one.
    pub fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, Error> {
        let sections = sections(self.text).map_err(|problem| self.error(problem))?;
        let found = sections.into_iter().filter(|(kind, _)| *kind == SectionKind::Certificate);
        let found: Vec<_> = found.map(|(_, der)| CertificateDer::from(der)).collect();
        let labels = if found.is_empty() { labels(self.text) } else { return Ok(found) };
        Err(self.error(match labels.as_slice() {
            [] => InvalidPem::Empty,
            [label] if label.ends_with("PRIVATE KEY") => InvalidPem::KeyForCertificate,
            _ => InvalidPem::NoCertificate(labels),
        }))
    }

    /// Returns the first private key.
    pub fn key(&self) -> Result<PrivateKeyDer<'static>, Error> {
        key(self.text).map_err(|problem| self.error(problem))
    }

    /// Combines a certificate and the intermediates after it with the private key.
    pub fn with_key(&self, key: Pem<'_>, provider: &CryptoProvider) -> Result<Arc<CertifiedKey>, Error> {
        let chain = self.certificates()?;
        let private = key.key()?;
        let public = public_key(&chain[0]).map_err(|reason| self.error(reason.into()))?;
        let private = provider.key_provider.load_private_key(private).map_err(|_| key.error(InvalidPem::Key))?;
        if private.public_key().is_some_and(|own| *own != *public) {
            return Err(Error::KeyMismatch { cert: self.name.to_owned(), key: key.name.to_owned() });
        }
        Ok(Arc::new(CertifiedKey::new(chain, private)))
    }
}

pub fn read(path: &Path) -> Result<Vec<u8>, Error> {
    fs::read(path).map_err(|source| Error::Read { path: path.to_owned(), source })
}

/// Reads all certificates in a file.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    Pem { name: path, text: &read(path)? }.certificates()
}

/// Reads a certificate with its chain, and the private key for it.
pub fn load_key_pair(cert: &Path, key: &Path, provider: &CryptoProvider) -> Result<Arc<CertifiedKey>, Error> {
    let (chain, private) = (read(cert)?, read(key)?);
    Pem { name: cert, text: &chain }.with_key(Pem { name: key, text: &private }, provider)
}

/// Returns the first private key in PEM data as DER. PKCS #1, PKCS #8 and SEC 1 are supported.
pub fn private_key(text: &[u8]) -> Result<Vec<u8>, InvalidPem> {
    Ok(key(text)?.secret_der().to_vec())
}

fn key(text: &[u8]) -> Result<PrivateKeyDer<'static>, InvalidPem> {
    let is_encrypted = |line: &[u8]| {
        line.starts_with(b"-----BEGIN ENCRYPTED PRIVATE KEY")
            || line.strip_prefix(b"Proc-Type:").is_some_and(|value| value.trim_ascii().ends_with(b"ENCRYPTED"))
    };
    if lines(text).any(is_encrypted) {
        return Err(InvalidPem::Encrypted);
    }
    let is_key =
        |kind| matches!(kind, SectionKind::PrivateKey | SectionKind::RsaPrivateKey | SectionKind::EcPrivateKey);
    let Some((_, der)) = sections(text)?.into_iter().find(|(kind, _)| is_key(*kind)) else {
        let labels = labels(text);
        return Err(match labels.as_slice() {
            [] => InvalidPem::EmptyKey,
            [label] if label == "CERTIFICATE" => InvalidPem::CertificateForKey,
            _ => InvalidPem::NoKey(labels),
        });
    };
    // As in Go, the key type is detected from the DER, not from the PEM label.
    PrivateKeyDer::try_from(der).map_err(|_| InvalidPem::Key)
}

/// Returns all blocks of known kinds.
pub fn sections(text: &[u8]) -> Result<Vec<(SectionKind, Vec<u8>)>, InvalidPem> {
    if text.starts_with(&[0xff, 0xfe]) || text.starts_with(&[0xfe, 0xff]) {
        return Err(InvalidPem::Utf16);
    }
    let text = without_headers(text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(text));
    let sections = <(SectionKind, Vec<u8>)>::pem_slice_iter(&text).collect::<Result<_, _>>();
    sections.map_err(|error| {
        InvalidPem::Malformed(match error {
            PemError::MissingSectionEnd { end_marker } => {
                format!("the line -----END {}----- is missing", String::from_utf8_lossy(&end_marker))
            }
            PemError::IllegalSectionStart { line } => {
                format!("the line {:?} doesn't end with -----", String::from_utf8_lossy(&line))
            }
            error => error.to_string(),
        })
    })
}

/// Removes the headers in blocks, such as `Comment: …`, because rustls would decode them as base64.
fn without_headers(text: &[u8]) -> Vec<u8> {
    let mut is_inside = false;
    let mut stripped = Vec::with_capacity(text.len());
    for line in text.split_inclusive(|byte| *byte == b'\n') {
        is_inside = line.starts_with(b"-----BEGIN ") || (is_inside && !line.starts_with(b"-----END "));
        if !is_inside || !line.contains(&b':') {
            stripped.extend_from_slice(line);
        }
    }
    stripped
}

fn lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii)
}

/// Returns the labels of all blocks, such as `PRIVATE KEY`.
pub fn labels(text: &[u8]) -> Vec<String> {
    let labels = lines(text).filter_map(|line| line.strip_prefix(b"-----BEGIN ")?.strip_suffix(b"-----"));
    labels.map(|label| String::from_utf8_lossy(label).into_owned()).collect()
}

#[cfg(test)]
mod tests {
    use rustls::crypto::aws_lc_rs::default_provider;

    use super::*;

    const SEC1: &[u8] = include_bytes!("testdata/sec1.key");
    const PKCS1: &[u8] = include_bytes!("testdata/pkcs1.key");
    const CA_PEM: &[u8] = include_bytes!("testdata/authority.crt");

    fn pem(text: &[u8]) -> Pem<'_> {
        Pem { name: Path::new("file"), text }
    }

    fn replaced(text: &[u8], from: &str, to: &str) -> Vec<u8> {
        String::from_utf8(text.to_vec()).unwrap().replace(from, to).into_bytes()
    }

    #[test]
    fn parses_rsa_ecdsa_and_ed25519_keys() {
        let ed25519 = rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap().serialize_pem();
        let p521 = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P521_SHA512).unwrap().serialize_pem();
        // Go detects the key type from the DER, not from the PEM label.
        let mislabelled = replaced(PKCS1, "RSA PRIVATE KEY", "PRIVATE KEY");
        for text in [SEC1, PKCS1, &mislabelled, ed25519.as_bytes(), p521.as_bytes()] {
            let key = pem(text).key().unwrap();
            assert!(default_provider().key_provider.load_private_key(key).is_ok(), "{}", String::from_utf8_lossy(text));
        }
    }

    #[test]
    fn preamble_crlf_bom_and_headers_are_tolerated() {
        // The file begins with the output of `openssl x509 -text`.
        let expected = pem(CA_PEM).certificates().unwrap();
        let windows = replaced(CA_PEM, "\n", "\r\n");
        let with_bom = [&b"\xef\xbb\xbf"[..], CA_PEM].concat();
        let with_header = replaced(CA_PEM, "BEGIN CERTIFICATE-----\n", "BEGIN CERTIFICATE-----\nComment: own\n\n");
        for text in [&windows, &with_bom, &with_header] {
            assert_eq!(pem(text).certificates().unwrap(), expected);
        }
        assert_eq!(pem(&[CA_PEM, SEC1, CA_PEM].concat()).certificates().unwrap().len(), 2);
    }

    #[test]
    fn encrypted_key_error_suggests_decrypt_command() {
        for text in [&include_bytes!("testdata/encrypted.key")[..], include_bytes!("testdata/encrypted-old.key")] {
            let refused = pem(text).key().unwrap_err().to_string();
            assert!(refused.starts_with("file: tls: failed to parse private key: it is encrypted"), "{refused}");
            assert!(refused.contains("openssl pkey"), "{refused}");
        }
    }

    #[test]
    fn missing_block_error_lists_blocks_found() {
        let certificate = |text: &[u8]| pem(text).certificates().unwrap_err().to_string();
        let key = |text: &[u8]| pem(text).key().unwrap_err().to_string();
        assert!(certificate(b"").contains("failed to find any PEM data in certificate input"));
        assert!(certificate(PKCS1).contains("PEM inputs may have been switched"));
        assert!(certificate(SEC1).contains("following types: [\"EC PARAMETERS\", \"EC PRIVATE KEY\"]"));
        assert!(key(b"").contains("failed to find any PEM data in key input"));
        assert!(key(CA_PEM).contains("found a certificate rather than a key"));
        let cut = certificate(&CA_PEM[..CA_PEM.len() - 30]);
        assert!(cut.contains("the line -----END CERTIFICATE----- is missing"), "{cut}");
        assert!(certificate(b"\xff\xfe-\0-\0").contains("UTF-16"));
    }
}
