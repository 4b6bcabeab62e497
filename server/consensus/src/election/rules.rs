//! Decides when a member starts an election. Uses no clock, tasks or messages.
//!
//! A follower waits an election timeout after it last heard from a leader or gave its vote. In this time, a candidate can sync its own
//! vote, the others can sync theirs, and the winner can send its first heartbeat. A random part prevents members from starting elections at
//! the same time and splitting the votes. It is short if a leader was known, so that a new one is found soon. It is as long as etcd's if
//! candidates compete.
//!
//! If the leader's process has ended, its followers don't wait. They take turns in the order of their ids.
//!
//! A leader stands only after a transfer of its leadership has failed. openraft can't cancel a transfer, and the others may be unable to win.

use std::time::Duration;

use crate::types::{self, StoredMembership, Vote};

/// Number of elections that a successor starts quickly after each other. If all fail, there is no quorum, and the usual timeouts apply.
const QUICK_STANDS: u32 = 3;
/// Shortest time that a follower has for its election before the next follower starts one.
const TURN_MIN: Duration = Duration::from_millis(50);
/// Extra time before the first election, because other followers may detect the leader's end a little later.
const MARGIN: Duration = Duration::from_millis(20);
/// Shortest pause between two checks.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(5);
/// Number of missing heartbeats after which a follower checks whether the leader's process still runs.
const MISSED: u32 = 2;

/// A member's knowledge at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct View {
    pub own_id: u64,
    /// This member's vote. If it is committed, this member follows the leader that it names, which may be silent.
    pub vote: Vote,
    /// Time since a leader's last call or since this member gave its vote. If neither has happened, time since its start.
    pub silence: Duration,
    /// `None` if this member isn't a voter.
    pub place: Option<Place>,
    /// Time since this member, as the leader that `vote` names, began to transfer its leadership.
    pub handover: Option<Duration>,
}

impl View {
    /// Returns this member's place among the voters, if it can stand for election.
    fn candidates_place(&self) -> Option<&Place> {
        let leads = types::elected(&self.vote) == Some(self.own_id);
        self.place.as_ref().filter(|_| !leads)
    }
}

/// This member's rank among the voters, which are ordered by id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    voters: u32,
    rank: u32,
    /// The voters with lower ids.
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

/// What a member does after a check.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Action {
    /// End this member's term as the leader, because no other member has taken over. It can stand only after that.
    pub resigns: bool,
    /// Stop following the leader, because its process has ended. This member can then vote for another one at once.
    pub gives_up: bool,
    /// Start an election.
    pub stands: bool,
    /// Time until the next check.
    pub pause: Duration,
}

/// Decides for one member. Each check consists of [`suspect`](Self::suspect) and [`decide`](Self::decide).
#[derive(Debug)]
pub struct Candidacy {
    heartbeat: Duration,
    election: Duration,
    /// Random part of the first timeout.
    first: Random,
    timer: Option<Timer>,
    /// This member's vote for a leader whose process has ended.
    given_up: Option<Vote>,
}

impl Candidacy {
    pub fn new(heartbeat: Duration, election: Duration, first: Random) -> Self {
        Self { heartbeat, election, first, timer: None, given_up: None }
    }

    /// Returns the time that each follower of a dead leader has for its election.
    pub fn turn(&self) -> Duration {
        self.heartbeat.max(TURN_MIN)
    }

    /// Returns the leader if its heartbeats are missing. The caller then has to find out whether its process has ended.
    pub fn suspect(&self, view: &View) -> Option<u64> {
        let is_open = view.candidates_place().is_some() && self.given_up != Some(view.vote);
        (is_open && self.misses_heartbeats(view)).then_some(view.vote.leader_id.voted_for)
    }

    fn misses_heartbeats(&self, view: &View) -> bool {
        view.vote.committed && view.silence >= self.heartbeat * MISSED
    }

    /// Decides what to do now. `has_ended` says that the process of the [`suspect`](Self::suspect) has ended.
    pub fn decide(&mut self, view: &View, has_ended: bool, random: Random) -> Action {
        // By this time, each follower that could replace a silent leader has stood for election.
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

/// Timer that compares the leader's silence with the time at which an election is due.
#[derive(Debug)]
struct Timer {
    election: Duration,
    patience: Duration,
    seen: Duration,
    quick: Option<Quick>,
}

#[derive(Debug, Clone, Copy)]
struct Quick {
    /// Time between two elections of this member. Every other follower can start one in between.
    round: Duration,
    left: u32,
}

/// A number from 0 to 1.
pub type Random = f64;

impl Timer {
    /// Creates a timer for a member that starts. It is shorter than an election timeout, because this member knows no leader that an
    /// election could disturb. The only voter and a leader that resigns stand `at_once`.
    fn new(election: Duration, at_once: bool, random: Random) -> Self {
        let patience = if at_once { Duration::ZERO } else { election.mul_f64(0.4 + 0.2 * random) };
        Self { election, patience, seen: Duration::ZERO, quick: None }
    }

    /// Makes an election due after `turn`, without waiting for the election timeout, because the leader's process has ended.
    fn succeed(&mut self, silence: Duration, turn: Duration, round: Duration) {
        self.patience = self.patience.min(silence + turn);
        self.quick = Some(Quick { round, left: QUICK_STANDS });
    }

    /// Returns whether to start an election at this moment. If it returns true, the next election is due only after this one has had time
    /// to finish.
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
        // If the others still hear from a leader, they refuse a pre-vote. That changes nothing, so this member may soon try again.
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

    /// Returns how much longer the silence must last before this member starts an election.
    fn left(&self) -> Duration {
        self.patience.saturating_sub(self.seen)
    }
}
