//! Errors of the Kubernetes API, and errors as text.

use kube::core::Status;
use quorate_format::secret;

/// Returns whether Kubernetes understood the request but refuses it, for example because the object is invalid, or because of a policy or a
/// quota. While an admission webhook can't be reached, Kubernetes refuses all objects that the webhook has to see.
pub fn is_refusal(error: &kube::Error) -> bool {
    let is_refused =
        |status: &Status| matches!(status.code, 400 | 403 | 422) || status.message.contains("failed calling webhook");
    matches!(error, kube::Error::Api(status) if is_refused(status))
}

/// Returns whether Kubernetes refuses the object because of its contents. A quota or a policy may allow it later.
pub fn is_invalid(error: &kube::Error) -> bool {
    // Admission policies and webhooks answer with the same codes.
    let is_policy =
        |status: &Status| ["denied request", "denied the request"].iter().any(|text| status.message.contains(text));
    matches!(error, kube::Error::Api(status) if matches!(status.code, 400 | 422) && !is_policy(status))
}

/// Returns whether a dry run has failed for a reason that says nothing about the object: a quota, or a webhook without dry runs.
pub fn is_inconclusive(error: &kube::Error) -> bool {
    let texts = ["exceeded quota", "does not support dry run"];
    matches!(error, kube::Error::Api(status) if texts.iter().any(|text| status.message.contains(text)))
}

/// Returns an error and its causes in one line, without the passwords of URLs. If Kubernetes answered, its message comes last, because it
/// names the object and the field.
pub fn sentence(error: &(dyn std::error::Error + 'static)) -> String {
    let causes = std::iter::successors(Some(error), |cause| match cause.downcast_ref() {
        Some(kube::Error::Api(_)) => None,
        _ => cause.source(),
    });
    let words: Vec<String> = causes
        .map(|cause| match cause.downcast_ref() {
            Some(kube::Error::Api(status)) if !status.message.is_empty() => status.message.clone(),
            Some(kube::Error::Api(status)) => format!("HTTP {} {}", status.code, status.reason),
            _ => cause.to_string(),
        })
        .collect();
    secret::urls(&words.join(": "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_refusal_of_a_policy_can_pass() {
        for (message, is_final) in [
            ("jobs.batch \"a\" is forbidden: ValidatingAdmissionPolicy 'p' with binding 'b' denied request: no", false),
            ("admission webhook \"w\" denied the request: no", false),
            ("Job.batch \"a\" is invalid: spec.template", true),
        ] {
            let error = kube::Error::Api(Box::new(Status::failure(message, "Invalid").with_code(422)));
            assert_eq!((is_refusal(&error), is_invalid(&error)), (true, is_final), "{message}");
        }
    }
}
