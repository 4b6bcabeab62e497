//! Certificate rejections: which certificate, why, and how to fix it.

use std::fmt;

use rustls::CertificateError;
use time::OffsetDateTime;

/// Role of the side that presents a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Server,
    Client,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Server => "server",
            Self::Client => "client",
        })
    }
}

/// Why a certificate is rejected. The messages are Go's where Go has one, because users search for them.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RejectReason {
    #[error("x509: {0}")]
    Malformed(String),
    #[error("x509: unhandled critical extension {0}")]
    UnknownExtension(String),
    /// Contains the current time and `notBefore`.
    #[error("x509: certificate has expired or is not yet valid: {0}")]
    NotYetValid(String),
    /// Contains the current time and `notAfter`.
    #[error("x509: certificate has expired or is not yet valid: {0}")]
    Expired(String),
    #[error("x509: RSA key of {bits} bits is too short; at least {min} are needed")]
    ShortKey { bits: usize, min: usize },
    /// The certificate isn't valid for the host.
    #[error("x509: {0}")]
    Host(String),
    #[error("x509: certificate signed by unknown authority")]
    UnknownCa,
    /// A CA's subject matches the issuer, but the CA fails verification.
    #[error(
        "x509: certificate signed by unknown authority (possibly because of {:?} while trying to verify candidate \
         authority certificate {candidate:?})",
        .reason.to_string()
    )]
    InvalidCa { candidate: String, reason: Box<RejectReason> },
    #[error("x509: certificate specifies an incompatible key usage")]
    KeyUsage,
    #[error("x509: no valid chains built: 1 candidate chains with invalid policies")]
    Policies,
    #[error("x509: a root or intermediate certificate is not authorized to sign for this name: {0}")]
    NameConstraint(String),
    #[error("x509: invalid signature: parent certificate cannot sign this kind of certificate")]
    NotCa,
    #[error("x509: too many intermediates for path length constraint")]
    LongChain,
    #[error("x509: cannot verify signature: insecure algorithm {0}")]
    InsecureAlgorithm(&'static str),
    #[error("x509: cannot verify signature: algorithm unimplemented")]
    UnknownAlgorithm,
    #[error("x509: verification failure: the signature was made with another key")]
    Signature,
    #[error("x509: failed to load system roots and no roots provided")]
    NoRoots,
    /// Contains the serial number in hexadecimal.
    #[error("transport: certificate serial {0} revoked")]
    Revoked(String),
    /// The certificate's CN or SANs aren't on the allowlist.
    #[error("client certificate authentication failed")]
    NotAllowed,
}

/// Formats a Unix time as RFC 3339, like Go's errors.
pub fn format_time(seconds: i64) -> String {
    let Ok(time) = OffsetDateTime::from_unix_timestamp(seconds) else { return seconds.to_string() };
    let ((year, month, day), (hour, minute, second)) = (time.to_calendar_date(), time.to_hms());
    format!("{year:04}-{:02}-{day:02}T{hour:02}:{minute:02}:{second:02}Z", u8::from(month))
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rejection {
    /// Role of the side that presented the certificate.
    pub role: Role,
    /// Subject and issuer; `None` if the certificate can't be parsed.
    pub names: Option<(String, String)>,
    pub reason: RejectReason,
    /// Source of the trusted CAs, such as a file.
    pub ca_source: String,
}

impl Rejection {
    fn hint(&self) -> String {
        let Self { role, names, reason, ca_source } = self;
        let is_self_issued = names.as_ref().is_some_and(|(subject, issuer)| subject == issuer);
        let text = match reason {
            RejectReason::UnknownCa | RejectReason::InvalidCa { .. } if is_self_issued => {
                return format!("to trust it, add it to {ca_source}");
            }
            RejectReason::UnknownCa => return format!("add the certificate of its issuer to {ca_source}"),
            RejectReason::InvalidCa { candidate, reason } if **reason == RejectReason::Signature => {
                return format!("{candidate:?} is the subject of several CAs; add the right one to {ca_source}");
            }
            RejectReason::InvalidCa { candidate, .. } => return format!("replace the certificate of {candidate:?}"),
            RejectReason::KeyUsage => match role {
                Role::Server => "issue it and its issuers with the extended key usage serverAuth, or without any",
                Role::Client => "issue it and its issuers with the extended key usage clientAuth, or without any",
            },
            RejectReason::NotYetValid(_) => "compare the clocks of both machines",
            RejectReason::Expired(_) => "renew it",
            RejectReason::ShortKey { .. } => "issue it for another key",
            RejectReason::Host(_) => {
                "issue it with this name as subject alternative name, or connect by one of its names"
            }
            RejectReason::UnknownExtension(_) => {
                "issue it without this extension, or mark the extension as not critical"
            }
            RejectReason::InsecureAlgorithm(_) | RejectReason::UnknownAlgorithm => "sign it with SHA-256",
            RejectReason::NotAllowed => "allow its common name or one of its host names",
            RejectReason::NoRoots => "install the system CA certificates, or specify a CA file",
            RejectReason::Malformed(_)
            | RejectReason::Policies
            | RejectReason::NameConstraint(_)
            | RejectReason::NotCa
            | RejectReason::LongChain
            | RejectReason::Signature
            | RejectReason::Revoked(_) => "issue another one",
        };
        text.to_owned()
    }

    /// Returns the rustls error that triggers the same TLS alert as Go would send.
    pub fn alert(&self) -> CertificateError {
        match (self.role, &self.reason) {
            (Role::Client, RejectReason::UnknownCa | RejectReason::InvalidCa { .. }) => CertificateError::UnknownIssuer,
            (Role::Client, RejectReason::Expired(_) | RejectReason::NotYetValid(_)) => CertificateError::Expired,
            // The alert is "bad certificate".
            _ => CertificateError::BadEncoding,
        }
    }
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { role, names, reason, ca_source: _ } = self;
        // Start with Go's prefix for verification errors, except for CRL and allowlist rejections, which etcd reports
        // without it.
        if !matches!(reason, RejectReason::Revoked(_) | RejectReason::NotAllowed) {
            f.write_str("tls: failed to verify certificate: ")?;
        }
        write!(f, "{reason} (the certificate of the {role}")?;
        if let Some((subject, issuer)) = names {
            write!(f, " is {subject:?}, issued by {issuer:?}")?;
        }
        write!(f, "; {})", self.hint())
    }
}

impl std::error::Error for Rejection {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejection_has_go_message_certificate_names_and_hint() {
        let message = |role, reason| {
            let names = Some(("CN=m1".to_owned(), "CN=ca".to_owned()));
            Rejection { role, names, reason, ca_source: "ca.crt".to_owned() }.to_string()
        };
        assert_eq!(
            message(Role::Server, RejectReason::UnknownCa),
            "tls: failed to verify certificate: x509: certificate signed by unknown authority (the certificate of the \
             server is \"CN=m1\", issued by \"CN=ca\"; add the certificate of its issuer to ca.crt)"
        );
        let revoked = message(Role::Client, RejectReason::Revoked("2a".to_owned()));
        assert!(
            revoked.starts_with("transport: certificate serial 2a revoked (the certificate of the client"),
            "{revoked}"
        );
        assert_eq!(format_time(1_800_000_000), "2027-01-15T08:00:00Z");
    }
}
