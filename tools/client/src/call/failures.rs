//! The failed attempts at a call. They decide what is logged, and whether another attempt can help.

use std::collections::BTreeSet;

use crate::Error;

/// Maximum number of attempts at a call, as in etcd's Go client.
const ATTEMPTS_MAX: u32 = 100;

#[derive(Default)]
pub(crate) struct Failures {
    attempts: u32,
    /// Texts of the different errors.
    texts: BTreeSet<String>,
    /// Number of members that have refused the call because of their own data or disk, without another error in between.
    unfit: usize,
}

impl Failures {
    /// Adds the error of an attempt. Returns the number of attempts before it if the error must be logged. An error that repeats is logged
    /// only once; etcd's client logs every attempt.
    pub(crate) fn add(&mut self, error: &Error) -> Option<u32> {
        let before = self.attempts;
        self.attempts += 1;
        self.unfit = if error.is_of_unfit_member() { self.unfit + 1 } else { 0 };
        self.texts.insert(error.detail()).then_some(before)
    }

    /// Returns whether the call has failed for good: after too many attempts, or when all of the endpoints have refused it because of their own
    /// data or disk.
    pub(crate) fn are_final(&self, endpoints: usize) -> bool {
        self.attempts >= ATTEMPTS_MAX || self.unfit >= endpoints
    }
}

#[cfg(test)]
mod tests {
    use tonic::Status;

    use super::*;

    const NO_LEADER: &str = "etcdserver: no leader";
    const FULL: &str = "etcdserver: no space left on the disk of this member";

    /// Returns the attempts that are logged, and the number of attempts at a call that always fails.
    fn attempts(endpoints: &[&str]) -> (Vec<u32>, u32) {
        let (mut failures, mut logged) = (Failures::default(), Vec::new());
        for text in endpoints.iter().cycle() {
            logged.extend(failures.add(&Error::from(Status::unavailable(*text))));
            if failures.are_final(endpoints.len()) {
                break;
            }
        }
        (logged, failures.attempts)
    }

    #[test]
    fn each_error_is_logged_once() {
        assert_eq!(attempts(&[NO_LEADER]), (vec![0], ATTEMPTS_MAX));
        assert_eq!(attempts(&[FULL, NO_LEADER]), (vec![0, 1], ATTEMPTS_MAX));
    }

    #[test]
    fn members_that_cannot_answer_are_asked_once() {
        assert_eq!(attempts(&[FULL]), (vec![0], 1));
        assert_eq!(attempts(&[FULL, FULL, FULL]), (vec![0], 3));
    }
}
