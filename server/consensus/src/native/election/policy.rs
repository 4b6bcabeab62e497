//! Election timeouts: decides when a member campaigns. Pure logic without clock or I/O.
//!
//! A follower waits an election timeout after it last heard from a leader or its vote became durable. A
//! candidate's next pre-vote doesn't end its election, so votes from slower disks still count. Jitter prevents split
//! votes. It is small after the loss of a leader, for fast failover, and as large as etcd's when candidates compete.
//!
//! If the leader's process has exited, followers skip the timeout and campaign in time slots ordered by leader
//! priority and member ID.
//!
//! A leader campaigns only after a failed leadership transfer: openraft can't cancel a transfer, and the other members
//! may be unable to win.

use std::cmp::Reverse;
use std::time::Duration;

use super::preference::Priorities;
use crate::types::{self, StoredMembership, Vote};

/// Number of rapid campaigns after the leader exits. If all fail, there is no quorum, and normal timeouts apply.
const FAST_FAILOVER_ATTEMPTS: u32 = 3;
/// Minimum time slot for one follower's campaign before the next follower campaigns.
const MIN_CAMPAIGN_SLOT: Duration = Duration::from_millis(50);
/// Delay before the first campaign, because other followers may detect the leader's exit slightly later.
const DETECTION_MARGIN: Duration = Duration::from_millis(20);
const MIN_TICK_INTERVAL: Duration = Duration::from_millis(5);
/// Number of missing heartbeats after which a follower checks whether the leader's process still runs.
const MAX_MISSED_HEARTBEATS: u32 = 2;

/// The member's state at one tick of the election loop.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ElectionState {
    pub own_id: u64,
    /// This member's vote. openraft calls a vote "committed" once its candidate has won. It then names the leader that
    /// this member follows, even if that leader is unresponsive.
    pub vote: Vote,
    /// Time since the last leader RPC or granted vote, or since startup if there was neither.
    pub since_contact: Duration,
    /// `None` if this member isn't a voter.
    pub voter_rank: Option<VoterRank>,
    /// Time since this member started a leadership transfer in the term of `vote`.
    pub transfer_elapsed: Option<Duration>,
    /// The longest round trip to a peer.
    pub round_trip: Duration,
}

impl ElectionState {
    /// Returns whether ticks decide nothing until the vote or the membership changes, or a leadership transfer starts.
    pub fn is_idle(&self) -> bool {
        self.candidate_rank().is_none() && self.transfer_elapsed.is_none()
    }

    /// Returns this member's rank if it may campaign, that is, if it is a voter and not the leader.
    fn candidate_rank(&self) -> Option<&VoterRank> {
        let leads = types::elected(&self.vote) == Some(self.own_id);
        self.voter_rank.as_ref().filter(|_| !leads)
    }
}

/// This member's position among the voters, ordered by priority and ID. It determines the member's campaign slot in a
/// failover.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VoterRank {
    voters: u32,
    rank: u32,
    /// The voters that campaign earlier.
    earlier: Vec<u64>,
    /// Whether this member has priority 0, and another voter hasn't.
    avoids_leading: bool,
}

impl VoterRank {
    /// Returns `None` if the member isn't a voter.
    pub fn new(member: u64, members: &StoredMembership, priorities: &Priorities) -> Option<Self> {
        let mut voters: Vec<u64> = members.voter_ids().collect();
        voters.sort_unstable_by_key(|id| (Reverse(priorities.of(*id)), *id));
        let rank = voters.iter().position(|id| *id == member)?;
        let count = u32::try_from(voters.len()).ok()?;
        voters.truncate(rank);
        let avoids_leading = priorities.of(member) == 0 && voters.iter().any(|id| priorities.of(*id) > 0);
        Some(Self { voters: count, rank: u32::try_from(rank).ok()?, earlier: voters, avoids_leading })
    }

    /// Returns this member's zero-based rank among the voters, excluding `leader`.
    fn rank_without(&self, leader: u64) -> u32 {
        self.rank - u32::from(self.earlier.contains(&leader))
    }
}

/// The decision of one tick of the election loop.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ElectionAction {
    /// Step down after a failed leadership transfer, and campaign without a pre-vote.
    pub step_down: bool,
    /// Drop the lease of a leader that has exited, so that this member can vote for another candidate immediately.
    pub forget_leader: bool,
    pub campaign: bool,
    /// Delay until the next tick.
    pub pause: Duration,
}

/// Decides when one member campaigns. Each tick calls [`suspected_leader`](Self::suspected_leader), then
/// [`decide`](Self::decide).
#[derive(Debug)]
pub struct ElectionPolicy {
    heartbeat: Duration,
    election: Duration,
    /// Jitter of the first election timeout.
    initial_jitter: Jitter,
    timer: Option<ElectionTimer>,
    /// The vote of the last leader that was found to have exited.
    exited_leader: Option<Vote>,
}

impl ElectionPolicy {
    pub fn new(heartbeat: Duration, election: Duration, initial_jitter: Jitter) -> Self {
        Self { heartbeat, election, initial_jitter, timer: None, exited_leader: None }
    }

    /// Returns the time slot in which each follower of a dead leader campaigns.
    fn slot(&self) -> Duration {
        self.heartbeat.max(MIN_CAMPAIGN_SLOT)
    }

    /// Returns the leader's ID if it has missed heartbeats. The caller must then check whether its process has exited.
    pub fn suspected_leader(&self, view: &ElectionState) -> Option<u64> {
        let should_check = view.candidate_rank().is_some() && self.exited_leader != Some(view.vote);
        (should_check && self.misses_heartbeats(view)).then_some(view.vote.leader_id.voted_for)
    }

    /// Returns how long that check may take. It ends when a campaign is due: all followers begin their checks together,
    /// so they would otherwise campaign together, and split the vote.
    pub fn probe_timeout(&self, view: &ElectionState) -> Duration {
        let due = self.timer.as_ref().map_or(Duration::MAX, |timer| timer.last_elapsed + timer.remaining());
        self.slot().min(due.saturating_sub(view.since_contact))
    }

    fn misses_heartbeats(&self, view: &ElectionState) -> bool {
        view.vote.committed && view.since_contact >= self.heartbeat * MAX_MISSED_HEARTBEATS
    }

    /// Runs one tick. `leader_exited` is true if the leader returned by [`suspected_leader`](Self::suspected_leader)
    /// has exited.
    pub fn decide(&mut self, view: &ElectionState, leader_exited: bool, random: Jitter) -> ElectionAction {
        // By then, each follower's timer has fired and its vote request has arrived. An earlier campaign would split
        // the vote with that follower.
        let transfer_timeout = self.election * 3 / 2 + 2 * view.round_trip;
        if view.transfer_elapsed.is_some_and(|transfer_elapsed| transfer_elapsed >= transfer_timeout) {
            let timeout = self.election.mul_f64(1.0 + random);
            self.timer = Some(ElectionTimer { timeout, ..ElectionTimer::new(self.election, false, random) });
            return ElectionAction { step_down: true, pause: self.heartbeat, ..ElectionAction::default() };
        }
        let Some(voter_rank) = view.candidate_rank() else {
            return ElectionAction { pause: self.heartbeat, ..ElectionAction::default() };
        };
        let (since_contact, slot, is_missed) = (view.since_contact, self.slot(), self.misses_heartbeats(view));
        let timer = self
            .timer
            .get_or_insert_with(|| ElectionTimer::new(self.election, voter_rank.voters == 1, self.initial_jitter));
        // Longer than the jitter after the loss of a leader, so that all other voters campaign first.
        timer.extra_delay = if voter_rank.avoids_leading { self.election / 4 } else { Duration::ZERO };
        if leader_exited {
            self.exited_leader = Some(view.vote);
            let rank = voter_rank.rank_without(view.vote.leader_id.voted_for);
            timer.start_fast_failover(
                since_contact,
                DETECTION_MARGIN + slot * rank,
                slot * (voter_rank.voters - 1).max(1),
            );
        }
        let campaign = timer.is_due(since_contact, view.vote.committed, random);
        let next_tick = if is_missed {
            self.heartbeat / 2
        } else {
            (self.heartbeat * MAX_MISSED_HEARTBEATS).saturating_sub(since_contact)
        };
        let pause = timer.remaining().min(next_tick).max(MIN_TICK_INTERVAL);
        ElectionAction { step_down: false, forget_leader: leader_exited, campaign, pause }
    }
}

/// Election timer. Its times are relative to the last leader contact.
#[derive(Debug)]
struct ElectionTimer {
    election: Duration,
    timeout: Duration,
    /// Added to `timeout`, except in a fast failover, whose slots already order the voters.
    extra_delay: Duration,
    last_elapsed: Duration,
    failover: Option<FastFailover>,
}

#[derive(Debug, Clone, Copy)]
struct FastFailover {
    /// Interval between this member's campaigns. It leaves one time slot for every other follower.
    round: Duration,
    attempts_left: u32,
}

/// A random number from 0 to 1.
pub type Jitter = f64;

impl ElectionTimer {
    /// Creates the initial timer. It is shorter than an election timeout, because there is no known leader to disrupt.
    /// `immediate` is for a sole voter.
    fn new(election: Duration, immediate: bool, random: Jitter) -> Self {
        let timeout = if immediate { Duration::ZERO } else { election.mul_f64(0.4 + 0.2 * random) };
        Self { election, timeout, extra_delay: Duration::ZERO, last_elapsed: Duration::ZERO, failover: None }
    }

    /// Schedules a campaign after `slot` instead of the election timeout, because the leader has exited.
    fn start_fast_failover(&mut self, since_contact: Duration, slot: Duration, round: Duration) {
        self.timeout = self.timeout.min(since_contact + slot);
        self.failover = Some(FastFailover { round, attempts_left: FAST_FAILOVER_ATTEMPTS });
    }

    /// Returns whether to campaign now. If so, rearms the timer with enough time for that election to finish.
    fn is_due(&mut self, since_contact: Duration, follows: bool, random: Jitter) -> bool {
        if since_contact < self.last_elapsed {
            let spread = if follows { 0.2 } else { 1.0 };
            self.timeout = self.election.mul_f64(1.0 + spread * random);
            self.failover = None;
        }
        self.last_elapsed = since_contact;
        if !self.remaining().is_zero() {
            return false;
        }
        // Retrying soon is harmless: members that still hear from a leader reject the pre-vote.
        let retry_delay = match &mut self.failover {
            Some(failover) if failover.attempts_left > 1 => {
                failover.attempts_left -= 1;
                failover.round
            }
            _ => self.election.mul_f64(0.25 + 0.25 * random),
        };
        self.timeout = since_contact + retry_delay;
        true
    }

    /// Returns the time until the next campaign, assuming no leader contact.
    fn remaining(&self) -> Duration {
        let extra_delay = if self.failover.is_some() { Duration::ZERO } else { self.extra_delay };
        (self.timeout + extra_delay).saturating_sub(self.last_elapsed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probes_of_silent_leader_do_not_delay_campaign() {
        let mut policy = ElectionPolicy::new(Duration::from_millis(100), Duration::from_secs(1), 0.125);
        let mut view = ElectionState {
            own_id: 1,
            vote: types::vote(2, 2, true).unwrap(),
            since_contact: Duration::from_millis(200),
            voter_rank: Some(VoterRank { voters: 3, rank: 0, earlier: Vec::new(), avoids_leading: false }),
            transfer_elapsed: None,
            round_trip: Duration::ZERO,
        };
        while let (probe, ElectionAction { campaign: false, pause, .. }) =
            (policy.probe_timeout(&view), policy.decide(&view, false, 0.0))
        {
            view.since_contact += probe.max(pause);
        }
        assert_eq!(view.since_contact.as_millis(), 425);
    }
}
