//! The latest deletions and administrative changes, in memory. Few people enable an audit log before their first
//! incident.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use tonic::Code;

use crate::{Call, Kind};

/// About 4,000 lines.
const MAX_BYTES_PER_CATEGORY: usize = 1 << 20;

/// A line evicts only lines of its category. So neither routine deletions, such as those of locks, nor requests that
/// anybody can send evict the deletion of a prefix.
#[derive(Clone, Copy)]
pub(super) enum Category {
    OneKey,
    ManyKeys,
    /// Expired leases, unlocks and resignations.
    Routine,
    Admin,
    /// Failed administrative changes, and deletions that may have taken effect despite their error.
    Failed,
}

impl Category {
    pub(super) fn of(call: &Call) -> Option<Self> {
        match (call.kind, call.outcome.code, call.outcome.deleted) {
            (Kind::Delete, Code::Ok, 1..) if matches!(call.method(), super::LEASE_EXPIRY | "Unlock" | "Resign") => {
                Some(Self::Routine)
            }
            (Kind::Delete, Code::Ok, 1) => Some(Self::OneKey),
            (Kind::Delete, Code::Ok, 2..) => Some(Self::ManyKeys),
            (Kind::Admin, Code::Ok, _) => Some(Self::Admin),
            (Kind::Admin, ..) | (Kind::Delete, Code::Cancelled | Code::DeadlineExceeded | Code::Unavailable, _) => {
                Some(Self::Failed)
            }
            _ => None,
        }
    }
}

#[derive(Default)]
pub(super) struct Recent(Mutex<[Ring; 5]>);

#[derive(Default)]
struct Ring {
    lines: VecDeque<Arc<str>>,
    bytes: usize,
}

impl Recent {
    pub(super) fn push(&self, category: Category, line: Arc<str>) {
        let ring = &mut self.0.lock()[category as usize];
        ring.bytes += line.len();
        while ring.bytes > MAX_BYTES_PER_CATEGORY
            && let Some(oldest) = ring.lines.pop_front()
        {
            ring.bytes -= oldest.len();
        }
        ring.lines.push_back(line);
    }

    /// Returns all lines, unsorted.
    pub(super) fn lines(&self) -> Vec<Arc<str>> {
        self.0.lock().iter().flat_map(|ring| &ring.lines).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::Audit;
    use super::super::tests::deletion;
    use super::*;
    use crate::Outcome;

    #[test]
    fn failed_and_routine_requests_evict_neither_prefix_deletion_nor_admin_change() {
        let audit = Audit::default();
        audit.record(&deletion("important", 30));
        audit.record(&Call { kind: Kind::Admin, ..deletion("important", 0) });
        let noise = "n".repeat(20_000);
        for _ in 0..100 {
            audit.record(&deletion(&noise, 0));
            audit.record(&deletion(&noise, 1));
            for kind in [Kind::Admin, Kind::Delete, Kind::Login] {
                audit.record(&Call { kind, outcome: Outcome::default(), ..deletion(&noise, 0) });
            }
        }
        let text = audit.recent.lines().concat();
        assert_eq!(text.matches("important").count(), 2);
        assert!(text.len() < 2 * MAX_BYTES_PER_CATEGORY + 1000);
    }
}
