//! Request IDs, unique among all proposals in flight in the cluster.

use std::sync::atomic::{AtomicU64, Ordering};

/// Generates request IDs. As in etcd, two bytes come from the member ID, and the rest is a counter.
///
/// A restarted member may still apply requests that it forwarded before the restart, so the counter starts at a random
/// value. A timestamp wouldn't do: some hosts boot with the same clock value every time.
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
    fn request_ids_are_not_reused_after_restart() {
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
