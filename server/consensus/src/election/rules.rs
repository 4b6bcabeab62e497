//! Election timeouts: decides when a member campaigns. Pure logic without clock or I/O.
//!
//! A follower waits an election timeout after it last heard from a leader or granted its vote. That leaves time for
//! candidate and voters to fsync their votes, and for the winner's first heartbeat. Jitter prevents split votes. It is
//! small after the loss of a leader, for fast failover, and as large as etcd's when candidates compete.
//!
//! If the leader's process has exited, followers skip the timeout and campaign in time slots ordered by member ID.
//!
//! A leader campaigns only after a failed leadership transfer: openraft can't cancel a transfer, and the other members
//! may be unable to win.

use std::time::Duration;

use crate::types::{self, StoredMembership, Vote};

/// Number of rapid campaigns after the leader exits. If all fail, there is no quorum, and normal timeouts apply.
const QUICK_STANDS: u32 = 3;
/// Minimum time slot for one follower's campaign before the next follower campaigns.
const TURN_MIN: Duration = Duration::from_millis(50);
/// Delay before the first campaign, because other followers may detect the leader's exit slightly later.
const MARGIN: Duration = Duration::from_millis(20);
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(5);
/// Number of missing heartbeats after which a follower checks whether the leader's process still runs.
const MISSED: u32 = 2;

/// The member's state at one tick of the election loop.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct View {
    pub own_id: u64,
    /// This member's vote. If committed, it names the leader that this member follows, which may be unresponsive.
    pub vote: Vote,
    /// Time since the last leader RPC or granted vote, or since startup if there was neither.
    pub silence: Duration,
    /// `None` if this member isn't a voter.
    pub place: Option<Place>,
    /// Time since this member started a leadership transfer in the term of `vote`.
    pub handover: Option<Duration>,
}

impl View {
    /// Returns this member's rank if it may campaign, that is, if it is a voter and not the leader.
    fn candidates_place(&self) -> Option<&Place> {
        let leads = types::elected(&self.vote) == Some(self.own_id);
        self.place.as_ref().filter(|_| !leads)
    }
}

/// This member's rank among the voters, which are ordered by ID.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    voters: u32,
    rank: u32,
    /// The voters with lower IDs.
    before: Vec<u64>,
}

impl Place {
    /// Returns `None` if the member isn't a voter.
    pub fn of(member: u64, members: &StoredMembership) -> Option<Self> {
        let mut voters: Vec<u64> = members.voter_ids().collect();
        voters.sort_unstable();
        let rank = voters.iter().position(|id| *id == member)?;
        let count = u32::try_from(voters.len()).ok()?;
        voters.truncate(rank);
        Some(Self { voters: count, rank: u32::try_from(rank).ok()?, before: voters })
    }

    /// Returns this member's rank, from 0, among the voters without `leader`.
    fn rank_without(&self, leader: u64) -> u32 {
        self.rank - u32::from(self.before.contains(&leader))
    }
}

/// The decision of one tick of the election loop.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Action {
    /// Step down after a failed leadership transfer. A leader must do so before it can campaign.
    pub resigns: bool,
    /// Drop the lease of a leader that has exited, so that this member can vote for another candidate immediately.
    pub gives_up: bool,
    pub stands: bool,
    /// Delay until the next tick.
    pub pause: Duration,
}

/// Decides when one member campaigns. Each tick calls [`suspect`](Self::suspect), then [`decide`](Self::decide).
#[derive(Debug)]
pub struct Candidacy {
    heartbeat: Duration,
    election: Duration,
    /// Jitter of the first election timeout.
    first: Random,
    timer: Option<Timer>,
    /// The vote of the last leader that was found to have exited.
    given_up: Option<Vote>,
}

impl Candidacy {
    pub fn new(heartbeat: Duration, election: Duration, first: Random) -> Self {
        Self { heartbeat, election, first, timer: None, given_up: None }
    }

    /// Returns the time slot in which each follower of a dead leader campaigns.
    pub fn turn(&self) -> Duration {
        self.heartbeat.max(TURN_MIN)
    }

    /// Returns the leader's ID if it has missed heartbeats. The caller must then check whether its process has exited.
    pub fn suspect(&self, view: &View) -> Option<u64> {
        let is_open = view.candidates_place().is_some() && self.given_up != Some(view.vote);
        (is_open && self.misses_heartbeats(view)).then_some(view.vote.leader_id.voted_for)
    }

    fn misses_heartbeats(&self, view: &View) -> bool {
        view.vote.committed && view.silence >= self.heartbeat * MISSED
    }

    /// Runs one tick. `has_ended` is true if the leader returned by [`suspect`](Self::suspect) has exited.
    pub fn decide(&mut self, view: &View, has_ended: bool, random: Random) -> Action {
        // The transfer has failed: by now, every follower that could replace this leader has campaigned.
        if view.handover.is_some_and(|handover| handover >= self.election * 3 / 2) {
            let stands =
                self.timer.insert(Timer::new(self.election, true, random)).is_due(Duration::ZERO, false, random);
            return Action { resigns: true, stands, pause: self.heartbeat, ..Action::default() };
        }
        let Some(place) = view.candidates_place() else {
            return Action { pause: self.heartbeat, ..Action::default() };
        };
        let (silence, turn, is_missed) = (view.silence, self.turn(), self.misses_heartbeats(view));
        let timer = self.timer.get_or_insert_with(|| Timer::new(self.election, place.voters == 1, self.first));
        if has_ended {
            self.given_up = Some(view.vote);
            let rank = place.rank_without(view.vote.leader_id.voted_for);
            timer.succeed(silence, MARGIN + turn * rank, turn * (place.voters - 1).max(1));
        }
        let stands = timer.is_due(silence, view.vote.committed, random);
        let next_look = if is_missed { self.heartbeat / 2 } else { (self.heartbeat * MISSED).saturating_sub(silence) };
        let pause = timer.left().min(next_look).max(CHECK_INTERVAL_MIN);
        Action { resigns: false, gives_up: has_ended, stands, pause }
    }
}

/// Election timer. Its times are relative to the last leader contact.
#[derive(Debug)]
struct Timer {
    election: Duration,
    patience: Duration,
    seen: Duration,
    quick: Option<Quick>,
}

#[derive(Debug, Clone, Copy)]
struct Quick {
    /// Interval between this member's campaigns. It leaves one time slot for every other follower.
    round: Duration,
    left: u32,
}

/// A random number from 0 to 1.
pub type Random = f64;

impl Timer {
    /// Creates the initial timer. It is shorter than an election timeout, because there is no known leader to disrupt.
    /// `at_once` is for a sole voter and for a leader that has stepped down.
    fn new(election: Duration, at_once: bool, random: Random) -> Self {
        let patience = if at_once { Duration::ZERO } else { election.mul_f64(0.4 + 0.2 * random) };
        Self { election, patience, seen: Duration::ZERO, quick: None }
    }

    /// Schedules a campaign after `turn` instead of the election timeout, because the leader has exited.
    fn succeed(&mut self, silence: Duration, turn: Duration, round: Duration) {
        self.patience = self.patience.min(silence + turn);
        self.quick = Some(Quick { round, left: QUICK_STANDS });
    }

    /// Returns whether to campaign now. If so, rearms the timer with enough time for that election to finish.
    fn is_due(&mut self, silence: Duration, follows: bool, random: Random) -> bool {
        if silence < self.seen {
            let spread = if follows { 0.2 } else { 1.0 };
            self.patience = self.election.mul_f64(1.0 + spread * random);
            self.quick = None;
        }
        self.seen = silence;
        if silence < self.patience {
            return false;
        }
        // Retrying soon is harmless: members that still hear from a leader reject the pre-vote.
        let again = match &mut self.quick {
            Some(quick) if quick.left > 1 => {
                quick.left -= 1;
                quick.round
            }
            _ => self.election.mul_f64(0.25 + 0.25 * random),
        };
        self.patience = silence + again;
        true
    }

    /// Returns the time until the next campaign, assuming no leader contact.
    fn left(&self) -> Duration {
        self.patience.saturating_sub(self.seen)
    }
}
