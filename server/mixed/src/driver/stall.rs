//! Decides what a leader does about a stalled disk.

use std::time::Duration;

/// Election timeouts by which a leader's WAL may lag behind a follower's, while commits don't need it.
const WAL_LAG_TIMEOUTS: u32 = 2;

pub struct Stall {
    /// How far the leader's WAL is behind the fastest follower's.
    pub wal_lag: Duration,
    pub is_store_stalled: bool,
    /// Whether the followers that respond are a quorum. Otherwise commits need the leader's WAL.
    pub reaches_quorum: bool,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum StallAction {
    Transfer,
    /// Send nothing until the fsync ends, like etcd's leader. The followers may reach voters that the leader doesn't.
    /// Their pre-votes find that out, and otherwise leave the leader its term. A transfer would skip them.
    Mute,
}

impl Stall {
    pub fn action(&self, election: Duration) -> Option<StallAction> {
        // Early, because the followers then still wait for their election timeouts.
        if !self.reaches_quorum && self.wal_lag > election / 2 {
            return Some(StallAction::Mute);
        }
        (self.is_store_stalled || self.wal_lag > election * WAL_LAG_TIMEOUTS).then_some(StallAction::Transfer)
    }
}

#[cfg(test)]
mod tests {
    use super::StallAction::{Mute, Transfer};
    use super::*;

    #[test]
    fn leader_transfers_only_if_successor_can_win_without_its_stalled_wal() {
        for case @ (lag_ms, is_store_stalled, reaches_quorum, expected) in [
            (600, false, true, None),
            (2100, false, true, Some(Transfer)),
            (400, false, false, None),
            (600, false, false, Some(Mute)),
            (0, true, false, Some(Transfer)),
            (3100, true, false, Some(Mute)),
        ] {
            let stall = Stall { wal_lag: Duration::from_millis(lag_ms), is_store_stalled, reaches_quorum };
            assert_eq!(stall.action(Duration::from_secs(1)), expected, "{case:?}");
        }
    }
}
