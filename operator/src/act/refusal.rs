//! Collects rejections by the API server (validation, admission, RBAC, quota). They are reported in the status and
//! don't abort the reconcile.

use super::objects::Error;
pub use crate::kubernetes::api_error::{is_invalid, is_refusal, sentence};

const WORDS: usize = 500;

/// Rejections by the API server during one reconcile.
#[derive(Debug, Default)]
pub struct Refusals {
    words: Vec<String>,
    has_foreign: bool,
}

impl Refusals {
    /// Records a rejection and returns `None`. Propagates other errors, such as an unreachable API server.
    pub fn note<T>(&mut self, done: Result<T, impl Into<Error>>) -> Result<Option<T>, Error> {
        self.note_of("", done)
    }

    /// Like [`Refusals::note`], but prefixes the message with `what`, because the API server doesn't always name the
    /// object.
    pub fn note_of<T>(&mut self, what: &str, done: Result<T, impl Into<Error>>) -> Result<Option<T>, Error> {
        match done.map_err(Into::into) {
            Ok(done) => Ok(Some(done)),
            Err(Error::Kubernetes(error)) if is_refusal(&error) => {
                let words = sentence(&error);
                self.add(&if what.is_empty() { words } else { format!("{what}: {words}") });
                Ok(None)
            }
            Err(foreign @ Error::Foreign { .. }) => {
                self.has_foreign = true;
                self.add(&foreign.to_string());
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    fn add(&mut self, words: &str) {
        let words: String = words.chars().take(WORDS).collect();
        if !self.words.contains(&words) {
            self.words.push(words);
        }
    }

    /// Returns whether a name that the cluster needs is taken by an object with another owner.
    pub fn has_foreign(&self) -> bool {
        self.has_foreign
    }

    pub fn into_words(self) -> Vec<String> {
        self.words
    }
}

#[cfg(test)]
mod tests {
    use kube::core::Status;

    use super::*;

    fn answer(code: u16, message: &str) -> kube::Error {
        kube::Error::Api(Box::new(Status::failure(message, "Reason").with_code(code)))
    }

    #[test]
    fn rejections_are_deduplicated_and_transient_errors_propagate() {
        let mut refusals = Refusals::default();
        for _ in 0..2 {
            assert!(refusals.note(Err::<(), _>(answer(422, "Service \"a\" is invalid: spec.x"))).unwrap().is_none());
        }
        assert_eq!(refusals.note(Ok::<_, kube::Error>(7)).unwrap(), Some(7));
        refusals.note_of("the pod a-1", Err::<(), _>(answer(400, "quantities must match"))).unwrap();
        let unseen = "Internal error occurred: failed calling webhook \"pods.test\": connection refused";
        assert!(refusals.note(Err::<(), _>(answer(500, unseen))).unwrap().is_none());
        for code in [500, 503, 429, 409] {
            assert!(refusals.note(Err::<(), _>(answer(code, "later"))).is_err(), "{code}");
        }
        let words = ["Service \"a\" is invalid: spec.x", "the pod a-1: quantities must match", unseen];
        assert_eq!(refusals.into_words(), words);
    }

    #[test]
    fn api_error_is_formatted_as_its_message() {
        let error = Error::Kubernetes(answer(403, "pods \"a\" is forbidden: exceeded quota"));
        assert_eq!(sentence(&error), "Kubernetes refuses an object: pods \"a\" is forbidden: exceeded quota");
    }
}
