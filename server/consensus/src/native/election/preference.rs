//! Decides when a leader transfers its leadership to a voter with a higher priority. Pure logic without clock or I/O.
//!
//! A leader announces each transfer to all voters. So whoever leads next knows the recent transfers, and the backoff
//! against flapping outlasts leader changes.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use quorate_store::policy::DEFAULT_LEADER_PRIORITY;

/// How long the target of a transfer keeps the leadership. This is time for an administrator to restart or defragment
/// the former leader, so it doesn't depend on the election timeout.
const HOLD: Duration = Duration::from_secs(60);
/// Election timeouts for which a voter must be healthy before it gets the leadership.
const MIN_HEALTHY_TIMEOUTS: u32 = 5;
/// Each recent transfer to the voter doubles that time, at most this often.
const MAX_DOUBLINGS: u32 = 6;
/// Election timeouts without a transfer to a voter after which its backoff is reset.
const RESET_TIMEOUTS: u32 = 1800;

/// Leader priorities by member ID.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Priorities(BTreeMap<u64, u32>);

impl Priorities {
    pub fn of(&self, member: u64) -> u32 {
        self.0.get(&member).copied().unwrap_or(DEFAULT_LEADER_PRIORITY)
    }

    pub fn are_default(&self) -> bool {
        self.0.is_empty()
    }
}

impl FromIterator<(u64, u32)> for Priorities {
    fn from_iter<I: IntoIterator<Item = (u64, u32)>>(members: I) -> Self {
        Self(members.into_iter().filter(|(_, priority)| *priority != DEFAULT_LEADER_PRIORITY).collect())
    }
}

/// The leader's state at one check.
#[derive(Debug, Clone)]
pub struct LeaderState {
    pub term: u64,
    pub committed: u64,
    /// The other voters that respond to heartbeats.
    pub followers: Vec<Follower>,
}

#[derive(Debug, Clone, Copy)]
pub struct Follower {
    pub id: u64,
    /// Reveals a restart between two checks.
    pub active_since: Instant,
    /// Index of the last entry that the follower has both fsynced and applied.
    pub progress: u64,
    /// A full disk, an alarm or a store that differs from the leader's.
    pub has_fault: bool,
}

/// One member's record of recent transfers and, while it leads, of its followers' health.
#[derive(Debug)]
pub struct Preference {
    own_id: u64,
    election: Duration,
    priorities: Priorities,
    /// By target.
    transfers: BTreeMap<u64, RecentTransfers>,
    /// Term and commit index at the last check.
    last_check: Option<(u64, u64)>,
    healthy_since: BTreeMap<u64, Instant>,
}

#[derive(Debug, Clone, Copy)]
struct RecentTransfers {
    count: u32,
    last: Instant,
}

impl Preference {
    pub fn new(own_id: u64, election: Duration) -> Self {
        Self {
            own_id,
            election,
            priorities: Priorities::default(),
            transfers: BTreeMap::new(),
            last_check: None,
            healthy_since: BTreeMap::new(),
        }
    }

    pub fn priorities(&self) -> &Priorities {
        &self.priorities
    }

    /// New priorities end the hold and the backoff, because an administrator waits for their effect. They also restart
    /// the health checks, so that a series of changes causes one transfer.
    pub fn set_priorities(&mut self, priorities: Priorities) {
        if priorities != self.priorities {
            *self = Self { priorities, ..Self::new(self.own_id, self.election) };
        }
    }

    /// Records that any leader has started a transfer, for any reason.
    pub fn on_transfer(&mut self, target: u64, now: Instant) {
        self.forget_old_transfers(now);
        let count = self.transfers_to(target).saturating_add(1);
        self.transfers.insert(target, RecentTransfers { count, last: now });
        self.healthy_since.clear();
    }

    /// Returns whether the voter was healthy and caught up at the last check.
    pub fn is_healthy(&self, voter: u64) -> bool {
        self.healthy_since.contains_key(&voter)
    }

    /// Runs one check, and returns the voter that should lead now. The leader calls this once per election timeout.
    pub fn decide(&mut self, leader: &LeaderState, now: Instant) -> Option<u64> {
        self.forget_old_transfers(now);
        self.check_health(leader, now);
        if self.transfers.get(&self.own_id).is_some_and(|transfers| now < transfers.last + HOLD) {
            return None;
        }
        let min_healthy = self.election * MIN_HEALTHY_TIMEOUTS;
        let (best, due) = (self.healthy_since.iter())
            .filter(|(id, _)| self.priorities.of(**id) > self.priorities.of(self.own_id))
            .map(|(id, since)| (*id, *since + min_healthy * 2u32.pow(self.transfers_to(*id).min(MAX_DOUBLINGS))))
            // Waiting briefly for the best voter saves a transfer. Waiting for a long backoff isn't worth that.
            .filter(|(_, due)| *due <= now + min_healthy)
            .max_by_key(|(id, due)| (self.priorities.of(*id), *due <= now))?;
        (due <= now).then_some(best)
    }

    fn check_health(&mut self, leader: &LeaderState, now: Instant) {
        // Under load, a follower never has the newest entry. It is caught up if it has those of the last check.
        let required = match self.last_check.replace((leader.term, leader.committed)) {
            Some((term, committed)) if term == leader.term => committed,
            _ => {
                self.healthy_since.clear();
                leader.committed
            }
        };
        let healthy = leader.followers.iter().filter(|follower| !follower.has_fault && follower.progress >= required);
        let since = |id| self.healthy_since.get(&id).copied().unwrap_or(now);
        self.healthy_since =
            healthy.map(|follower| (follower.id, since(follower.id).max(follower.active_since))).collect();
    }

    fn transfers_to(&self, target: u64) -> u32 {
        self.transfers.get(&target).map_or(0, |transfers| transfers.count)
    }

    fn forget_old_transfers(&mut self, now: Instant) {
        let retention = HOLD.max(self.election * RESET_TIMEOUTS);
        self.transfers.retain(|_, transfers| now < transfers.last + retention);
    }
}
