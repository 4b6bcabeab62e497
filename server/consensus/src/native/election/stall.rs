//! Detects a leader whose store or WAL has stalled. Pure logic without clock or I/O.
//!
//! Without its store, a leader still commits, but can't renew or expire leases, change members or send snapshots. Only
//! the time in which a follower is ahead counts: if all disks or an entry are slow, no other leader helps.

/// Intervals between checks, each about an election timeout, that the store may spend on one batch.
const MAX_STALLED_INTERVALS: u32 = 2;
/// Checks after a transfer in which this member ignores new stalls. Under overload, all stores stall in turn.
const HOLD_CHECKS: u32 = 60;

#[derive(Debug, Default)]
pub struct StallDetector {
    applied: u64,
    /// Consecutive checks at `applied` in which a follower was ahead.
    checks: u32,
    /// The applied index at the last transfer. If the member is elected again during that stall, there is no hold.
    transferred_at: u64,
    hold: u32,
}

impl StallDetector {
    /// Runs one check, and returns whether to transfer the leadership.
    pub fn check(&mut self, applied: u64, is_follower_ahead: bool) -> bool {
        if applied != self.applied || !is_follower_ahead {
            (self.applied, self.checks) = (applied, 0);
        }
        self.checks += u32::from(is_follower_ahead);
        self.hold = self.hold.saturating_sub(1);
        let is_due = self.checks > MAX_STALLED_INTERVALS && (self.hold == 0 || applied == self.transferred_at);
        if is_due {
            *self = Self { applied, checks: 0, transferred_at: applied, hold: HOLD_CHECKS };
        }
        is_due
    }
}

#[derive(Debug, Default)]
pub struct WalStallDetector {
    stall: StallDetector,
    matched: u64,
}

impl WalStallDetector {
    /// Counts only checks before which the follower has completed another fsync, so equally slow disks cause no transfer.
    pub fn check(&mut self, durable: u64, matched: u64) -> bool {
        std::mem::replace(&mut self.matched, matched) != matched && self.stall.check(durable, matched > durable)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transfer_delays_next_one_unless_same_stall_continues() {
        let mut detector = StallDetector::default();
        let checks = [7, 7, 8].map(|applied| (1..100).find(|_| detector.check(applied, true)));
        assert_eq!(checks, [Some(3), Some(3), Some(HOLD_CHECKS)]);
    }

    #[test]
    fn store_is_stalled_only_without_progress_while_follower_is_ahead() {
        let first_stall = |checks: [(u64, bool); 4]| {
            let mut detector = StallDetector::default();
            checks.into_iter().position(|(applied, is_ahead)| detector.check(applied, is_ahead))
        };
        assert_eq!(first_stall([(7, true); 4]), Some(2));
        assert_eq!(first_stall([(7, false); 4]), None);
        assert_eq!(first_stall([(7, true), (7, true), (8, true), (8, true)]), None);
        assert_eq!(first_stall([(7, true), (7, true), (7, false), (7, true)]), None);
    }

    #[test]
    fn wal_is_stalled_once_follower_has_completed_three_fsyncs() {
        let mut detector = WalStallDetector::default();
        assert_eq!([8, 8, 8, 8, 9, 9, 10].into_iter().position(|matched| detector.check(7, matched)), Some(6));
    }
}
