//! Decides what a leader does about a stalled disk.

use std::time::Duration;

use super::{Driver, WalLag};

/// Election timeouts by which a leader's WAL may lag behind a follower's, while commits don't need it.
const WAL_LAG_TIMEOUTS: u32 = 2;
/// Election timeouts that a leader's store may spend on one batch.
const STALL_TIMEOUTS: u32 = 3;
/// The same before the leader has applied an entry of its term.
const NEW_LEADER_STALL_TIMEOUTS: u32 = 30;
const MAX_STALL_DOUBLINGS: u32 = 6;

struct Stall {
    /// How far the leader's WAL is behind the fastest follower's.
    wal_lag: Duration,
    /// The highest lag from which the WAL has recently recovered, while commits needed it.
    recovered_lag: Duration,
    is_store_stalled: bool,
    /// Whether the followers that respond are a quorum. Otherwise commits need the leader's WAL.
    reaches_quorum: bool,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum StallAction {
    Transfer,
    /// Send nothing until the fsync ends, like etcd's leader. The followers may reach voters that the leader doesn't.
    /// Their pre-votes find that out, and otherwise leave the leader its term. A transfer would skip them.
    Mute,
}

impl Stall {
    fn action(&self, election: Duration) -> Option<StallAction> {
        // Early, because the followers then still wait for their election timeouts. But not at each fsync of a disk
        // that is merely slow, because reads and lease renewals need heartbeats.
        let tolerated = (election / 2 + self.recovered_lag).min(election * WAL_LAG_TIMEOUTS);
        if !self.reaches_quorum && self.wal_lag > tolerated {
            return Some(StallAction::Mute);
        }
        (self.is_store_stalled || self.wal_lag > election * WAL_LAG_TIMEOUTS).then_some(StallAction::Transfer)
    }
}

impl Driver {
    pub(super) fn handle_stalls(&mut self) {
        // A successor needs a quorum without this member's vote.
        let reaches_quorum = 2 * self.voter_matches().count() > self.raft.voters().len();
        let (wal_lag, is_store_stalled) = (self.tick_wal_lag(reaches_quorum), self.tick_store_stall());
        let options = self.startup.options();
        let recovered_lag = options.heartbeat * self.wal_lag.recovered();
        let action = Stall { wal_lag, recovered_lag, is_store_stalled, reaches_quorum }.action(options.election);
        self.transport.set_muted(action == Some(StallAction::Mute));
        if action == Some(StallAction::Transfer)
            && let Some(successor) = self.handle.engine().successor()
        {
            let part = if is_store_stalled { "store" } else { "WAL" };
            tracing::warn!(to = format!("{successor:x}"), "transferring leadership because the {part} has stalled");
            (self.stalled_for, self.wal_lag) = Default::default();
            self.stall_doublings = MAX_STALL_DOUBLINGS.min(self.stall_doublings + u32::from(is_store_stalled));
            self.raft.transfer_leadership(successor);
        }
    }

    /// Returns the match indexes of the other voters that respond.
    fn voter_matches(&self) -> impl Iterator<Item = u64> {
        self.raft.active_followers().filter(|(_, progress)| progress.is_voter).map(|(_, progress)| progress.matched)
    }

    /// Returns zero if no other member could win an election. With most disks full, none might.
    fn tick_wal_lag(&mut self, reaches_quorum: bool) -> Duration {
        let must_stay = !reaches_quorum && (self.raft.voters().len() <= 2 || self.handle.has_full_disk());
        if !self.raft.is_leader() || must_stay || self.handle.refuses_growth() {
            self.wal_lag = WalLag::default();
            return Duration::ZERO;
        }
        if reaches_quorum {
            self.wal_lag.forget_recoveries();
        }
        let matched = self.voter_matches().max().unwrap_or_default();
        let ticks = self.wal_lag.tick(self.raft.log().last().index, self.storage.wal.durable_index(), matched);
        self.startup.options().heartbeat * ticks
    }

    /// A leader whose store has stalled still commits, but can't renew or expire leases, or change the membership.
    ///
    /// etcd's protocol doesn't show what the followers have applied. So that the leadership doesn't circle while all
    /// stores are slow, a new leader waits longer, and each transfer doubles this member's wait.
    fn tick_store_stall(&mut self) -> bool {
        let (options, log) = (self.startup.options(), self.raft.log());
        // A nearly full store may be slow while it reclaims space, and so may the successor's.
        let (is_exhausted, is_full) = (self.handle.is_stalled(), self.handle.has_full_disk());
        let is_waiting = self.raft.is_leader() && !self.applying.is_empty() && (is_exhausted || !is_full);
        self.stalled_for = if is_waiting { self.stalled_for + options.heartbeat } else { Duration::ZERO };
        let is_new_leader = log.term_of(log.applied()) != Some(self.raft.term()) && !is_exhausted;
        let timeouts = if is_new_leader { NEW_LEADER_STALL_TIMEOUTS } else { STALL_TIMEOUTS } << self.stall_doublings;
        self.stalled_for > options.election * timeouts
    }
}

#[cfg(test)]
mod tests {
    use super::StallAction::{Mute, Transfer};
    use super::*;

    #[test]
    fn leader_transfers_only_if_successor_can_win_without_its_stalled_wal() {
        for case @ (lag_ms, recovered_ms, is_store_stalled, reaches_quorum, expected) in [
            (600, 0, false, true, None),
            (2100, 0, false, true, Some(Transfer)),
            (400, 0, false, false, None),
            (600, 0, false, false, Some(Mute)),
            (1500, 1100, false, false, None),
            (2100, 3000, false, false, Some(Mute)),
            (0, 0, true, false, Some(Transfer)),
            (3100, 0, true, false, Some(Mute)),
        ] {
            let [wal_lag, recovered_lag] = [lag_ms, recovered_ms].map(Duration::from_millis);
            let stall = Stall { wal_lag, recovered_lag, is_store_stalled, reaches_quorum };
            assert_eq!(stall.action(Duration::from_secs(1)), expected, "{case:?}");
        }
    }
}
