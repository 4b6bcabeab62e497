//! Checks that follow chain verification: the CN or SAN allowlist, and the CRL.

use rustls::pki_types::CertificateDer;

use super::certificate::rejection::RejectReason;
use super::crl::RevokedSerials;
use super::peer;

/// Allowlist of certificate names. A certificate must match an entry, unless both lists are empty. The configuration
/// sets at most one list.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AllowedNames {
    /// Allowed subject common names.
    pub cns: Vec<String>,
    /// Allowed DNS or IP SANs.
    pub hostnames: Vec<String>,
}

impl AllowedNames {
    pub fn is_empty(&self) -> bool {
        self.cns.is_empty() && self.hostnames.is_empty()
    }

    fn allows(&self, certificate: &CertificateDer<'_>) -> bool {
        self.is_empty()
            || peer::common_name(certificate).is_some_and(|cn| self.cns.contains(&cn))
            || self.hostnames.iter().any(|hostname| peer::is_valid_for(certificate, hostname))
    }
}

#[derive(Debug)]
pub struct CertPolicy {
    pub allowed: AllowedNames,
    pub revoked: RevokedSerials,
}

impl CertPolicy {
    pub fn check(&self, leaf: &CertificateDer<'_>, chain: &[CertificateDer<'_>]) -> Result<(), RejectReason> {
        match self.revoked.find(std::iter::once(leaf).chain(chain)) {
            Some(serial) => Err(RejectReason::Revoked(serial)),
            None if self.allowed.allows(leaf) => Ok(()),
            None => Err(RejectReason::NotAllowed),
        }
    }
}
