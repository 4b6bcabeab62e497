//! Checks that follow chain verification: the CN or SAN allowlist, and the CRL.

use rustls::pki_types::CertificateDer;

use super::certificate::refusal::Reason;
use super::peer;
use super::revoked::Revoked;

/// Allowlist of certificate names. A certificate must match an entry, unless both lists are empty. The configuration
/// sets at most one list.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Allowed {
    /// Allowed subject common names.
    pub cns: Vec<String>,
    /// Allowed DNS or IP SANs.
    pub hostnames: Vec<String>,
}

impl Allowed {
    pub fn is_empty(&self) -> bool {
        self.cns.is_empty() && self.hostnames.is_empty()
    }

    fn admits(&self, certificate: &CertificateDer<'_>) -> bool {
        self.is_empty()
            || peer::common_name(certificate).is_some_and(|cn| self.cns.contains(&cn))
            || self.hostnames.iter().any(|hostname| peer::is_valid_for(certificate, hostname))
    }
}

#[derive(Debug)]
pub struct Checks {
    pub allowed: Allowed,
    pub revoked: Revoked,
}

impl Checks {
    pub fn check(&self, end: &CertificateDer<'_>, chain: &[CertificateDer<'_>]) -> Result<(), Reason> {
        match self.revoked.find(std::iter::once(end).chain(chain)) {
            Some(serial) => Err(Reason::Revoked(serial)),
            None if self.allowed.admits(end) => Ok(()),
            None => Err(Reason::NotAllowed),
        }
    }
}
