//! Trusted certificate authorities.

use std::iter;
use std::path::Path;

use rustls::DistinguishedName;
use rustls::pki_types::{CertificateDer, UnixTime};

use super::Error;
use super::certificate::parsed::Certificate;
use super::certificate::refusal::{End, Reason, Refusal};
use super::certificate::{chain, host};
use super::pem::{self, Pem};

#[derive(Debug)]
pub struct Authorities {
    certificates: Vec<CertificateDer<'static>>,
    /// The subjects of `certificates`, in the same order.
    subjects: Vec<DistinguishedName>,
    /// Where a missing authority must be added, for messages.
    place: String,
}

impl Authorities {
    /// Creates the authorities from their certificates. `place` names their source in messages, such as a file. Returns an error if there are
    /// no certificates.
    pub fn new(certificates: Vec<CertificateDer<'static>>, place: String) -> Result<Self, Reason> {
        let subjects = certificates.iter().map(subject).collect::<Result<Vec<_>, _>>()?;
        Self { certificates, subjects, place }.with_some()
    }

    fn with_some(self) -> Result<Self, Reason> {
        if self.certificates.is_empty() { Err(Reason::NoRoots) } else { Ok(self) }
    }

    pub fn of(pem: Pem<'_>) -> Result<Self, Error> {
        Self::new(pem.certificates()?, pem.name.display().to_string()).map_err(|reason| pem.failed(reason.into()))
    }

    /// Reads the authorities from a file, or those of the system.
    pub fn read(path: Option<&Path>) -> Result<Self, Error> {
        if let Some(path) = path {
            return Self::of(Pem { name: path, text: &pem::read(path)? });
        }
        let all = rustls_native_certs::load_native_certs().certs;
        let count = all.len();
        let usable = all.into_iter().filter_map(|der| subject(&der).ok().map(|subject| (der, subject)));
        let (certificates, subjects): (Vec<_>, Vec<_>) = usable.unzip();
        let unusable = count - certificates.len();
        if unusable > 0 {
            tracing::debug!(unusable, "some of the system's certificate authorities can't be used");
        }
        let place = "the system's authorities".to_owned();
        Self { certificates, subjects, place }.with_some().map_err(Error::Authorities)
    }

    pub fn subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    /// Verifies that a certificate is valid for this role, and for the host if one is given. The other side has also sent
    /// `intermediates`, which may lead to an authority.
    pub fn verify(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        end: End,
        host: Option<&str>,
        now: UnixTime,
    ) -> Result<(), Refusal> {
        let refused = |names, reason| Refusal { end, names, reason, trusted: self.place.clone() };
        let certificate = Certificate::parse(der).map_err(|reason| refused(None, reason))?;
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        let verified = self.find_issuer(&certificate, intermediates, end, now);
        let verified = verified.and_then(|()| host.map_or(Ok(()), |host| host::check(&certificate.content, host)));
        verified.map_err(|reason| refused(Some(certificate.names()), reason))
    }

    /// Tries all authorities that have the name of an issuer. AWS-LC would try only one of several with the same name, such as the old
    /// and the new one while an authority is exchanged.
    fn find_issuer(
        &self,
        certificate: &Certificate<'_>,
        shown: &[CertificateDer<'_>],
        end: End,
        now: i64,
    ) -> Result<(), Reason> {
        let is_same = |der: &CertificateDer<'_>| der.as_ref() == certificate.der;
        certificate.check(end, self.certificates.iter().any(is_same))?;
        // Unusable intermediates matter only if no chain is found without them.
        let mut unusable = None;
        let mut intermediates = Vec::new();
        for der in shown {
            match Certificate::issuer(der, end, false) {
                Ok(one) => intermediates.push(one),
                Err(reason) => unusable = unusable.or(Some(reason)),
            }
        }
        let issuers: Vec<&[u8]> =
            iter::once(certificate).chain(&intermediates).map(|one| one.content.issuer().as_raw()).collect();
        let mut refusal = None;
        for (der, subject) in self.certificates.iter().zip(&self.subjects) {
            if !issuers.contains(&subject.as_ref()) && !is_same(der) {
                continue;
            }
            let authority = Certificate::issuer(der, end, true);
            match authority.and_then(|authority| chain::verify(certificate, &intermediates, &authority, now)) {
                Ok(()) => return Ok(()),
                Err(Reason::UnknownAuthority) => {}
                Err(reason) => refusal = refusal.or(Some(reason)),
            }
        }
        Err(refusal.or(unusable).unwrap_or(Reason::UnknownAuthority))
    }
}

fn subject(der: &CertificateDer<'_>) -> Result<DistinguishedName, Reason> {
    Certificate::parse(der).map(|parsed| parsed.content.subject().as_raw().to_vec().into())
}
