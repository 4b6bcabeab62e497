//! Classifies and formats Kubernetes API errors.

use kube::core::Status;
use quorate_format::secret;

/// Returns whether the API server rejected the request, for example by validation, admission policy or quota. That
/// includes an unreachable admission webhook, which fails closed.
pub fn is_rejection(error: &kube::Error) -> bool {
    let is_refused =
        |status: &Status| matches!(status.code, 400 | 403 | 422) || status.message.contains("failed calling webhook");
    matches!(error, kube::Error::Api(status) if is_refused(status))
}

/// Returns whether the object failed validation. Unlike a quota or policy denial, that is permanent.
pub fn is_invalid(error: &kube::Error) -> bool {
    // Admission policies and webhooks use the same codes.
    let is_policy =
        |status: &Status| ["denied request", "denied the request"].iter().any(|text| status.message.contains(text));
    matches!(error, kube::Error::Api(status) if matches!(status.code, 400 | 422) && !is_policy(status))
}

/// Returns whether a dry run failed for a reason unrelated to the object: a quota, or a webhook without dry-run
/// support.
pub fn is_inconclusive(error: &kube::Error) -> bool {
    let patterns = ["exceeded quota", "does not support dry run"];
    matches!(error, kube::Error::Api(status) if patterns.iter().any(|text| status.message.contains(text)))
}

/// Formats an error chain on one line, redacting passwords in URLs. The API server's message ends the chain, because it
/// names the object and the field.
pub fn format_error(error: &(dyn std::error::Error + 'static)) -> String {
    let causes = std::iter::successors(Some(error), |cause| match cause.downcast_ref() {
        Some(kube::Error::Api(_)) => None,
        _ => cause.source(),
    });
    let messages: Vec<String> = causes
        .map(|cause| match cause.downcast_ref() {
            Some(kube::Error::Api(status)) if !status.message.is_empty() => status.message.clone(),
            Some(kube::Error::Api(status)) => format!("HTTP {} {}", status.code, status.reason),
            _ => cause.to_string(),
        })
        .collect();
    secret::urls(&messages.join(": "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admission_denial_is_retryable_unlike_validation_error() {
        for (message, is_final) in [
            ("jobs.batch \"a\" is forbidden: ValidatingAdmissionPolicy 'p' with binding 'b' denied request: no", false),
            ("admission webhook \"w\" denied the request: no", false),
            ("Job.batch \"a\" is invalid: spec.template", true),
        ] {
            let error = kube::Error::Api(Box::new(Status::failure(message, "Invalid").with_code(422)));
            assert_eq!((is_rejection(&error), is_invalid(&error)), (true, is_final), "{message}");
        }
    }
}
