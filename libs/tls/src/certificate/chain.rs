//! Chain verification against one CA, and the mapping of AWS-LC's errors to Go's.

use std::iter;

use aws_lc_sys as lc;

use super::aws_lc::{self, VerifyError, X509Handle};
use super::parsed::Certificate;
use super::rejection::{RejectReason, format_time};

/// Verifies a certificate against one CA at Unix time `now`. `intermediates` come from the peer and are untrusted.
pub fn verify(
    certificate: &Certificate<'_>,
    intermediates: &[Certificate<'_>],
    ca: &Certificate<'_>,
    now: i64,
) -> Result<(), RejectReason> {
    let all: Vec<_> = iter::once(certificate).chain(intermediates).chain(iter::once(ca)).collect();
    let objects: Vec<&X509Handle> = all.iter().map(|cert| &cert.object).collect();
    let Err(VerifyError { code, index }) = aws_lc::verify(&objects, now) else { return Ok(()) };
    let faulty = index.and_then(|index| all.get(index).copied()).unwrap_or(certificate);
    let reason = match code {
        lc::X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT
        | lc::X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY
        | lc::X509_V_ERR_DEPTH_ZERO_SELF_SIGNED_CERT
        | lc::X509_V_ERR_SELF_SIGNED_CERT_IN_CHAIN => {
            return Err(match ca.object.lacks_cert_sign_for(&faulty.object) {
                true => ca.issuer_error(RejectReason::NotCa),
                false => RejectReason::UnknownCa,
            });
        }
        // The issuer has the expected name, but a different key.
        lc::X509_V_ERR_CERT_SIGNATURE_FAILURE => {
            let candidate = faulty.content.issuer().to_string();
            return Err(RejectReason::InvalidCa { candidate, reason: Box::new(RejectReason::Signature) });
        }
        code => reason(code, faulty, now),
    };
    Err(if faulty.der == certificate.der { reason } else { faulty.issuer_error(reason) })
}

/// Returns the reason for an error code of AWS-LC.
fn reason(code: i32, faulty: &Certificate<'_>, now: i64) -> RejectReason {
    let validity = faulty.content.validity();
    let (start, end) = (validity.not_before.timestamp(), validity.not_after.timestamp());
    match code {
        lc::X509_V_ERR_CERT_NOT_YET_VALID => {
            RejectReason::NotYetValid(format!("current time {} is before {}", format_time(now), format_time(start)))
        }
        lc::X509_V_ERR_CERT_HAS_EXPIRED => {
            RejectReason::Expired(format!("current time {} is after {}", format_time(now), format_time(end)))
        }
        lc::X509_V_ERR_UNHANDLED_CRITICAL_EXTENSION => {
            let mut critical = faulty.content.extensions().iter().filter(|extension| extension.critical);
            let unknown = critical.find(|extension| extension.parsed_extension().unsupported());
            RejectReason::UnknownExtension(unknown.map(|extension| extension.oid.to_id_string()).unwrap_or_default())
        }
        lc::X509_V_ERR_INVALID_CA => RejectReason::NotCa,
        lc::X509_V_ERR_PATH_LENGTH_EXCEEDED => RejectReason::LongChain,
        lc::X509_V_ERR_INVALID_POLICY_EXTENSION | lc::X509_V_ERR_NO_EXPLICIT_POLICY => RejectReason::Policies,
        lc::X509_V_ERR_PERMITTED_VIOLATION
        | lc::X509_V_ERR_EXCLUDED_VIOLATION
        | lc::X509_V_ERR_UNSUPPORTED_NAME_SYNTAX => RejectReason::NameConstraint(aws_lc::error_string(code)),
        code => RejectReason::Malformed(aws_lc::error_string(code)),
    }
}
