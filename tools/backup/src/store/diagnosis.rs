//! Tells outages of a store from errors that only the user can fix.
//!
//! `object_store` keeps the types with the HTTP status and the transport error private, so this reads its messages.

use object_store::Error;
use quorate_format::short_error_chain;

use crate::report::Reason;

/// What the message of an error shows, and how to fix it.
struct Rule {
    markers: &'static [&'static str],
    reason: Reason,
    advice: Option<&'static str>,
}

const fn rule(markers: &'static [&'static str], reason: Reason, advice: &'static str) -> Rule {
    Rule { markers, reason, advice: Some(advice) }
}

/// The first match applies.
const RULES: &[Rule] = &[
    rule(&["RequestTimeTooSkewed"], Reason::StoreDenied, "correct this host's clock"),
    rule(
        &[
            "InvalidAccessKeyId",
            "SignatureDoesNotMatch",
            "ExpiredToken",
            "InvalidToken",
            "TokenRefreshRequired",
            "InvalidSecurity",
            "InvalidClientTokenId",
            "AuthenticationFailed",
            "InvalidAuthenticationInfo",
            // Some services return 404 instead of 403 to callers without access.
            "XAdminUserNotFound",
            // The token services of AWS, Google and Azure.
            "InvalidIdentityToken",
            "IDPRejectedClaim",
            "invalid_grant",
            "invalid_client",
            "unauthorized_client",
            "AADSTS",
            "Failed to read token file",
            "Error reading federated token file",
        ],
        Reason::StoreDenied,
        "correct the credentials",
    ),
    Rule {
        markers: &["AccessDenied", "403 Forbidden", "401 Unauthorized", "Permission denied", "Read-only file system"],
        reason: Reason::StoreDenied,
        advice: None,
    },
    rule(
        &["NoSuchBucket", "ContainerNotFound", "The specified bucket does not exist"],
        Reason::StoreMissing,
        "create the bucket, or correct its name",
    ),
    Rule {
        markers: &["No space left on device", "StorageFull", "QuotaExceeded", "uota exceeded (os", "507 Insufficient"],
        reason: Reason::NoSpace,
        advice: None,
    },
    Rule { markers: &["URL scheme is not allowed"], reason: Reason::InvalidArguments, advice: None },
    Rule { markers: &["InvalidContentType"], reason: Reason::StoreMisconfigured, advice: None },
    rule(
        &["redirect without LOCATION", "AuthorizationHeaderMalformed", "IllegalLocationConstraint", "InvalidRegion"],
        Reason::StoreMisconfigured,
        "set the bucket's region, such as with AWS_REGION",
    ),
    rule(
        &["invalid peer certificate"],
        Reason::StoreMisconfigured,
        "correct the endpoint, or give the CA of its certificate with --store-ca-file",
    ),
    rule(&["builder error", "relative URL"], Reason::StoreMisconfigured, "use an endpoint such as https://HOST:PORT"),
    rule(&[super::listing::REPEATS_OBJECTS], Reason::StoreMisconfigured, "use a service that supports ListObjectsV2"),
    rule(&["Got invalid list response"], Reason::StoreMisconfigured, "correct the endpoint: it isn't an object store"),
];

/// Paths of the metadata services of AWS, Google and Azure, which the client asks if it has no other credentials.
const METADATA_PATHS: &[&str] =
    &["/latest/api/token", "/latest/meta-data/iam/", "/computeMetadata/v1/", "/metadata/identity/oauth2/"];
/// How glibc and musl report a name that doesn't exist. They have other messages for a DNS outage.
const UNKNOWN_HOST: &[&str] = &["Name or service not known", "Name does not resolve", "No address associated with"];
/// The codes with which S3 (403) and Azure (409) refuse one object in an archive tier. The others stay readable.
const ARCHIVED_CODES: &[&str] = &["InvalidObjectState", "BlobArchived"];
/// Codes of the status 400 that mean a slow or faulty connection.
const TRANSIENT_CODES: &[&str] = &["RequestTimeout", "IncompleteBody", "BadDigest", "SHA256Mismatch", "Throttling"];

/// Maps an `object_store` error to the failure reason in the report.
pub fn reason(error: &Error) -> Reason {
    diagnose(error).0
}

/// Returns the reason, and advice unless the error's message suffices.
pub(super) fn diagnose(error: &Error) -> (Reason, Option<&'static str>) {
    let message = short_error_chain(error);
    let contains_any = |markers: &[&str]| markers.iter().any(|marker| message.contains(marker));
    let found = RULES.iter().find(|rule| contains_any(rule.markers));
    match (error, found) {
        _ if contains_any(ARCHIVED_CODES) => {
            return (Reason::BackupDamaged, Some("the object is archived: have the store restore it first"));
        }
        (Error::AlreadyExists { .. }, _) => return (Reason::BackupExists, None),
        (Error::PermissionDenied { .. } | Error::Unauthenticated { .. }, _) => {
            return (Reason::StoreDenied, found.and_then(|rule| rule.advice));
        }
        (_, Some(rule)) => return (rule.reason, rule.advice),
        (Error::NotFound { .. }, None) => return (Reason::BackupMissing, None),
        (_, None) => {}
    }
    let status = message.split_once("non-2xx status code: ").and_then(|(_, rest)| rest.get(..3)?.parse::<u16>().ok());
    match status {
        // Timeouts, concurrent writes, throttling and errors of the server.
        Some(408 | 409 | 412 | 423 | 425 | 429 | 499 | 500 | 502..) => (Reason::StoreUnavailable, None),
        _ if contains_any(TRANSIENT_CODES) => (Reason::StoreUnavailable, None),
        _ if contains_any(METADATA_PATHS) => {
            (Reason::StoreDenied, Some("no credentials are set, and the cloud's metadata service provides none"))
        }
        Some(_) => (Reason::StoreMisconfigured, Some("correct the store's endpoint, region, bucket or options")),
        None if contains_any(UNKNOWN_HOST) => {
            (Reason::StoreMisconfigured, Some("correct the store's endpoint, region or account name"))
        }
        None => (Reason::StoreUnavailable, None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(expected: Reason, messages: &[&str]) {
        for message in messages {
            let is_response = message.starts_with(|letter: char| letter.is_ascii_digit());
            let source = format!("{}{message}", if is_response { "Server returned non-2xx status code: " } else { "" });
            assert_eq!(reason(&Error::Generic { store: "S3", source: source.into() }), expected, "{message}");
        }
    }

    #[test]
    fn errors_that_no_retry_fixes_are_not_outages() {
        let denied = [
            "403 Forbidden: <Code>InvalidAccessKeyId</Code>",
            "404 Not Found: <Code>XAdminUserNotFound</Code>",
            "400 Bad Request: <Code>InvalidToken</Code>",
            "400 Bad Request: <Code>ExpiredToken</Code>",
            "400 Bad Request: <Code>InvalidIdentityToken</Code>",
            r#"400 Bad Request: {"error":"invalid_grant"}"#,
            "401 Unauthorized: ",
            "Error performing PUT http://metadata.test/latest/api/token in 2s - error sending request",
            "Unable to create dir /a: Read-only file system (os error 30)",
        ];
        check(Reason::StoreDenied, &denied);
        let misconfigured = [
            "Received redirect without LOCATION, this normally indicates an incorrectly configured region",
            "400 Bad Request: <Code>AuthorizationHeaderMalformed</Code>",
            "400 Bad Request: <Code>InvalidBucketName</Code>",
            "404 Not Found: page not found",
            "405 Method Not Allowed: ",
            "501 Not Implemented: ",
            "error sending request: invalid peer certificate: UnknownIssuer",
            "dns error: failed to lookup address information: Name or service not known",
        ];
        check(Reason::StoreMisconfigured, &misconfigured);
        check(Reason::StoreMissing, &["404 Not Found: <Error><Code>NoSuchBucket</Code></Error>"]);
        check(Reason::BackupDamaged, &["403 Forbidden: <Code>InvalidObjectState</Code>", "409 Conflict: BlobArchived"]);
        check(Reason::InvalidArguments, &["URL scheme is not allowed"]);
        check(Reason::NoSpace, &["Unable to copy data to file: No space left on device (os error 28)"]);
    }

    #[test]
    fn errors_that_may_pass_are_outages() {
        let transient = [
            "503 Service Unavailable: <Code>SlowDown</Code>",
            "500 Internal Server Error: ",
            "429 Too Many Requests: ",
            "400 Bad Request: <Code>RequestTimeout</Code>",
            "error sending request: Connection refused",
            "dns error: failed to lookup address information: Temporary failure in name resolution",
        ];
        check(Reason::StoreUnavailable, &transient);
    }
}
