//! The CN and SANs of a peer's certificate.

use std::net::IpAddr;
use std::path::Path;

use rustls::pki_types::CertificateDer;
use x509_parser::asn1_rs::Tag;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::FromDer;
use x509_parser::x509::X509Name;

use super::certificate::host;
use super::{Error, pem};

/// The DNS and IP SANs of a certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SubjectAltNames {
    pub dns: Vec<String>,
    pub ips: Vec<IpAddr>,
}

impl SubjectAltNames {
    /// Returns no names if the certificate can't be parsed.
    pub fn from_der(certificate: &CertificateDer<'_>) -> Self {
        parse(certificate).as_ref().map(Self::from).unwrap_or_default()
    }

    pub fn is_empty(&self) -> bool {
        self.dns.is_empty() && self.ips.is_empty()
    }
}

impl From<&X509Certificate<'_>> for SubjectAltNames {
    fn from(certificate: &X509Certificate<'_>) -> Self {
        let Ok(Some(names)) = certificate.subject_alternative_name() else { return Self::default() };
        let mut found = Self::default();
        for name in &names.value.general_names {
            match name {
                GeneralName::DNSName(name) => found.dns.push((*name).to_owned()),
                GeneralName::IPAddress(bytes) => found.ips.extend(address(bytes)),
                _ => {}
            }
        }
        found
    }
}

fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    X509Certificate::from_der(certificate).ok().map(|(_, certificate)| certificate)
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    match bytes.len() {
        4 => <[u8; 4]>::try_from(bytes).ok().map(IpAddr::from),
        16 => <[u8; 16]>::try_from(bytes).ok().map(IpAddr::from),
        _ => None,
    }
}

/// Returns the common name. If there are several, the last one wins, as in etcd.
pub fn common_name(certificate: &CertificateDer<'_>) -> Option<String> {
    last_common_name(parse(certificate)?.subject())
}

pub(crate) fn last_common_name(subject: &X509Name<'_>) -> Option<String> {
    let name = subject.iter_common_name().last()?.attr_value();
    match name.tag() {
        // As in Go, this old encoding is read as Latin-1.
        Tag::T61String => Some(name.data.iter().copied().map(char::from).collect()),
        Tag::BmpString => {
            let units: Vec<u16> =
                name.data.chunks_exact(2).map(|pair| u16::from_be_bytes([pair[0], pair[1]])).collect();
            String::from_utf16(&units).ok()
        }
        _ => std::str::from_utf8(name.data).ok().map(str::to_owned),
    }
}

/// Returns the common name of the first certificate in a file.
pub fn read_common_name(path: &Path) -> Result<Option<String>, Error> {
    Ok(pem::certificates(path)?.first().and_then(common_name))
}

/// Returns true if the certificate is valid for this host name or IP address.
pub fn is_valid_for(certificate: &CertificateDer<'_>, host: &str) -> bool {
    host::matches_san(&SubjectAltNames::from_der(certificate), host)
}
