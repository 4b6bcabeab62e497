//! Chain verification against one CA, and the mapping of AWS-LC's errors to Go's.

use std::iter;

use aws_lc_sys as lc;

use super::aws_lc::{self, Fault, Object};
use super::parsed::Certificate;
use super::refusal::{Reason, shown_time};

/// Verifies a certificate against one CA at Unix time `now`. `intermediates` come from the peer and are untrusted.
pub fn verify(
    certificate: &Certificate<'_>,
    intermediates: &[Certificate<'_>],
    authority: &Certificate<'_>,
    now: i64,
) -> Result<(), Reason> {
    let all: Vec<_> = iter::once(certificate).chain(intermediates).chain(iter::once(authority)).collect();
    let objects: Vec<&Object> = all.iter().map(|one| &one.object).collect();
    let Err(Fault { code, place }) = aws_lc::verify(&objects, now) else { return Ok(()) };
    let faulty = place.and_then(|place| all.get(place).copied()).unwrap_or(certificate);
    let reason = match code {
        lc::X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT
        | lc::X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY
        | lc::X509_V_ERR_DEPTH_ZERO_SELF_SIGNED_CERT
        | lc::X509_V_ERR_SELF_SIGNED_CERT_IN_CHAIN => {
            return Err(match authority.object.must_not_sign(&faulty.object) {
                true => authority.unfit(Reason::NoAuthority),
                false => Reason::UnknownAuthority,
            });
        }
        // The issuer has the expected name, but a different key.
        lc::X509_V_ERR_CERT_SIGNATURE_FAILURE => {
            let candidate = faulty.content.issuer().to_string();
            return Err(Reason::UnfitAuthority { candidate, reason: Box::new(Reason::Signature) });
        }
        code => reason(code, faulty, now),
    };
    Err(if faulty.der == certificate.der { reason } else { faulty.unfit(reason) })
}

/// Returns the reason for an error code of AWS-LC.
fn reason(code: i32, faulty: &Certificate<'_>, now: i64) -> Reason {
    let validity = faulty.content.validity();
    let (start, end) = (validity.not_before.timestamp(), validity.not_after.timestamp());
    match code {
        lc::X509_V_ERR_CERT_NOT_YET_VALID => {
            Reason::NotYetValid(format!("current time {} is before {}", shown_time(now), shown_time(start)))
        }
        lc::X509_V_ERR_CERT_HAS_EXPIRED => {
            Reason::Expired(format!("current time {} is after {}", shown_time(now), shown_time(end)))
        }
        lc::X509_V_ERR_UNHANDLED_CRITICAL_EXTENSION => {
            let mut critical = faulty.content.extensions().iter().filter(|extension| extension.critical);
            let unknown = critical.find(|extension| extension.parsed_extension().unsupported());
            Reason::UnknownExtension(unknown.map(|extension| extension.oid.to_id_string()).unwrap_or_default())
        }
        lc::X509_V_ERR_INVALID_CA => Reason::NoAuthority,
        lc::X509_V_ERR_PATH_LENGTH_EXCEEDED => Reason::LongChain,
        lc::X509_V_ERR_INVALID_POLICY_EXTENSION | lc::X509_V_ERR_NO_EXPLICIT_POLICY => Reason::Policies,
        lc::X509_V_ERR_PERMITTED_VIOLATION
        | lc::X509_V_ERR_EXCLUDED_VIOLATION
        | lc::X509_V_ERR_UNSUPPORTED_NAME_SYNTAX => Reason::Name(aws_lc::text(code)),
        code => Reason::Malformed(aws_lc::text(code)),
    }
}
