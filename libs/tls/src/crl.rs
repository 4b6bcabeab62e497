//! Certificate revocation lists (CRLs). As in etcd, a certificate is rejected if its serial number is listed. The CRL's
//! signature isn't verified, so anyone who can write the file is trusted.

use std::collections::BTreeSet;
use std::path::Path;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::SectionKind;
use x509_parser::num_bigint::BigUint;
use x509_parser::prelude::{CertificateRevocationList, FromDer, X509Certificate};

use super::{Error, pem};

/// Serial numbers of revoked certificates.
#[derive(Debug, Default)]
pub struct RevokedSerials(BTreeSet<BigUint>);

impl RevokedSerials {
    /// Reads one DER CRL, or any number of PEM CRLs.
    pub fn read(path: &Path) -> Result<Self, Error> {
        let bytes = pem::read(path)?;
        let refuse = |reason: String| Error::Crl { path: path.to_owned(), reason };
        let labels = pem::labels(&bytes);
        if let Some(other) = labels.iter().find(|label| *label != "X509 CRL") {
            return Err(refuse(format!("it holds a {other:?}")));
        }
        let lists = match labels.is_empty() {
            true => vec![(SectionKind::Crl, bytes)],
            false => pem::sections(&bytes).map_err(|problem| refuse(problem.to_string()))?,
        };
        let mut serials = BTreeSet::new();
        for (_, der) in &lists {
            let (_, list) = CertificateRevocationList::from_der(der).map_err(|error| refuse(error.to_string()))?;
            serials.extend(list.iter_revoked_certificates().map(|revoked| revoked.serial().clone()));
        }
        Ok(Self(serials))
    }

    /// Returns the hexadecimal serial number of the first certificate that is revoked.
    pub fn find<'a>(&self, certificates: impl IntoIterator<Item = &'a CertificateDer<'a>>) -> Option<String> {
        certificates.into_iter().find_map(|der| {
            let (_, certificate) = X509Certificate::from_der(der).ok()?;
            self.0.contains(&certificate.serial).then(|| format!("{:x}", certificate.serial))
        })
    }
}
