//! Request ids. They are unique in the cluster as long as any of the requests may still be decided.

use std::sync::atomic::{AtomicU64, Ordering};

/// Generator of ids. As in etcd, the first two bytes are those of the member id, and the others count the requests.
///
/// A process may still get the outcomes of requests that its predecessor forwarded. So the count begins at a random number. The time of day
/// would not do: a machine may begin at the same one after each start.
pub struct RequestIds {
    prefix: u64,
    next: AtomicU64,
}

const SUFFIX_BITS: u32 = 48;

impl RequestIds {
    pub fn new(member_id: u64) -> Self {
        Self { prefix: member_id << SUFFIX_BITS, next: AtomicU64::new(rand::random()) }
    }

    pub fn next(&self) -> u64 {
        let suffix = self.next.fetch_add(1, Ordering::Relaxed);
        self.prefix | (suffix & ((1 << SUFFIX_BITS) - 1))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn a_restarted_member_does_not_repeat_its_ids() {
        let ids = || {
            let ids = RequestIds::new(7);
            (0..1000).map(|_| ids.next()).collect::<HashSet<u64>>()
        };
        let (before, after) = (ids(), ids());
        assert_eq!(before.len(), 1000);
        assert!(before.is_disjoint(&after));
        assert!(before.iter().all(|id| id >> SUFFIX_BITS == 7));
    }
}
