//! Collects rejections by the API server (validation, admission, RBAC, quota). They are reported in the status and
//! don't abort the reconcile.

use super::objects::Error;
pub use crate::kubernetes::api_error::{format_error, is_invalid, is_rejection};

const MAX_MESSAGE_CHARS: usize = 500;

/// Rejections by the API server during one reconcile.
#[derive(Debug, Default)]
pub struct Refusals {
    messages: Vec<String>,
    has_name_conflict: bool,
}

impl Refusals {
    /// Records a rejection and returns `None`. Propagates other errors, such as an unreachable API server.
    pub fn record<T>(&mut self, result: Result<T, impl Into<Error>>) -> Result<Option<T>, Error> {
        self.record_for("", result)
    }

    /// Like [`Refusals::record`], but prefixes the message with `what`, because the API server doesn't always name the
    /// object.
    pub fn record_for<T>(&mut self, what: &str, result: Result<T, impl Into<Error>>) -> Result<Option<T>, Error> {
        match result.map_err(Into::into) {
            Ok(result) => Ok(Some(result)),
            Err(Error::Kubernetes(error)) if is_rejection(&error) => {
                let message = format_error(&error);
                self.add(&if what.is_empty() { message } else { format!("{what}: {message}") });
                Ok(None)
            }
            Err(foreign @ Error::ForeignOwner { .. }) => {
                self.has_name_conflict = true;
                self.add(&foreign.to_string());
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    fn add(&mut self, message: &str) {
        let message: String = message.chars().take(MAX_MESSAGE_CHARS).collect();
        if !self.messages.contains(&message) {
            self.messages.push(message);
        }
    }

    /// Returns whether a name that the cluster needs is taken by an object with another owner.
    pub fn has_name_conflict(&self) -> bool {
        self.has_name_conflict
    }

    pub fn into_messages(self) -> Vec<String> {
        self.messages
    }
}

#[cfg(test)]
mod tests {
    use kube::core::Status;

    use super::*;

    fn api_error(code: u16, message: &str) -> kube::Error {
        kube::Error::Api(Box::new(Status::failure(message, "Reason").with_code(code)))
    }

    #[test]
    fn rejections_are_deduplicated_and_transient_errors_propagate() {
        let mut refusals = Refusals::default();
        for _ in 0..2 {
            assert!(
                refusals.record(Err::<(), _>(api_error(422, "Service \"a\" is invalid: spec.x"))).unwrap().is_none()
            );
        }
        assert_eq!(refusals.record(Ok::<_, kube::Error>(7)).unwrap(), Some(7));
        refusals.record_for("the pod a-1", Err::<(), _>(api_error(400, "quantities must match"))).unwrap();
        let webhook_error = "Internal error occurred: failed calling webhook \"pods.test\": connection refused";
        assert!(refusals.record(Err::<(), _>(api_error(500, webhook_error))).unwrap().is_none());
        for code in [500, 503, 429, 409] {
            assert!(refusals.record(Err::<(), _>(api_error(code, "later"))).is_err(), "{code}");
        }
        let message = ["Service \"a\" is invalid: spec.x", "the pod a-1: quantities must match", webhook_error];
        assert_eq!(refusals.into_messages(), message);
    }

    #[test]
    fn api_error_is_formatted_as_its_message() {
        let error = Error::Kubernetes(api_error(403, "pods \"a\" is forbidden: exceeded quota"));
        assert_eq!(format_error(&error), "Kubernetes refuses an object: pods \"a\" is forbidden: exceeded quota");
    }
}
