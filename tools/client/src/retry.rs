//! The retry state of an RPC: decides which failures are logged and when to give up.

use std::collections::BTreeSet;

use crate::Error;

/// Maximum number of attempts per RPC, as in etcd's Go client.
const ATTEMPTS_MAX: u32 = 100;

#[derive(Default)]
pub(crate) struct RetryState {
    attempts: u32,
    /// The distinct error messages seen so far.
    messages: BTreeSet<String>,
    /// Number of consecutive failures caused by a member's own data or disk.
    local_faults: usize,
}

impl RetryState {
    /// Records a failed attempt. Returns its zero-based number if the error should be logged. Each distinct error is
    /// logged once, whereas etcd's client logs every attempt.
    pub(crate) fn add(&mut self, error: &Error) -> Option<u32> {
        let before = self.attempts;
        self.attempts += 1;
        self.local_faults = if error.is_member_local_fault() { self.local_faults + 1 } else { 0 };
        self.messages.insert(error.detail()).then_some(before)
    }

    /// Returns whether to give up: the attempts are used up, or every endpoint has reported a problem with its own data
    /// or disk.
    pub(crate) fn is_exhausted(&self, endpoints: usize) -> bool {
        self.attempts >= ATTEMPTS_MAX || self.local_faults >= endpoints
    }
}

#[cfg(test)]
mod tests {
    use tonic::Status;

    use super::*;

    const NO_LEADER: &str = "etcdserver: no leader";
    const FULL: &str = "etcdserver: no space left on the disk of this member";

    /// Simulates an RPC whose endpoints always fail with the given messages. Returns the logged attempts and the total
    /// number of attempts.
    fn attempts(endpoints: &[&str]) -> (Vec<u32>, u32) {
        let (mut failures, mut logged) = (RetryState::default(), Vec::new());
        for text in endpoints.iter().cycle() {
            logged.extend(failures.add(&Error::from(Status::unavailable(*text))));
            if failures.is_exhausted(endpoints.len()) {
                break;
            }
        }
        (logged, failures.attempts)
    }

    #[test]
    fn shadow_is_tried_only_once() {
        assert_eq!(attempts(&["etcdserver: rpc not supported for learner"]), (vec![0], 1));
    }

    #[test]
    fn repeated_rpc_error_is_logged_once() {
        assert_eq!(attempts(&[NO_LEADER]), (vec![0], ATTEMPTS_MAX));
        assert_eq!(attempts(&[FULL, NO_LEADER]), (vec![0, 1], ATTEMPTS_MAX));
    }

    #[test]
    fn members_with_full_disk_are_tried_only_once() {
        assert_eq!(attempts(&[FULL]), (vec![0], 1));
        assert_eq!(attempts(&[FULL, FULL, FULL]), (vec![0], 3));
    }
}
