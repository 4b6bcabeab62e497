//! Transcript commands for election timeouts. The transcript dictates which member wins.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Scenario, duration, number, priorities, timed};
use crate::native::election::policy::{ElectionAction, ElectionPolicy, ElectionState, Jitter, VoterRank};
use crate::native::election::preference::Priorities;
use crate::types::{self, Membership, StoredMembership, Vote};

const HEARTBEAT: Duration = Duration::from_millis(100);
const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct Elections {
    now: Duration,
    term: u64,
    round_trip: Duration,
    members: BTreeMap<u64, Member>,
    priorities: Priorities,
}

struct Member {
    policy: ElectionPolicy,
    process: Process,
    is_partitioned: bool,
    vote: Vote,
    /// Time when this member voted or last heard its leader.
    last_leader_contact: Duration,
    next_tick: Duration,
    /// Time when this member began to transfer its leadership. It sends no heartbeats from then on.
    transfer_started: Option<Duration>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Process {
    Running,
    /// The process does nothing, but its port accepts connections.
    Paused,
    Exited,
}

/// Returns a member's fixed jitter: lowest for member 1, highest for member 3.
fn jitter(id: u64) -> Jitter {
    (id - 1) as f64 / 2.0
}

impl Scenario for Elections {
    fn execute(&mut self, command: &[&str]) -> Vec<String> {
        self.deliver_heartbeats();
        match command {
            ["after", time] => return self.advance(duration(time)),
            ["voters", ids @ .., "start"] => self.start(ids),
            ["voters", ids @ .., "vote", "for", "member", candidate] => {
                let vote = types::vote(self.term + 1, number(candidate), false).unwrap();
                ids.iter().for_each(|id| self.set_vote(number(id), vote));
            }
            ["round", "trips", "take", time] => self.round_trip = duration(time),
            ["priorities", values @ ..] => self.priorities = priorities(values),
            ["member", winner, "wins"] => {
                self.term += 1;
                let vote = types::vote(self.term, number(winner), true).unwrap();
                let ids: Vec<u64> = self.members.keys().copied().collect();
                ids.into_iter().for_each(|id| self.set_vote(id, vote));
            }
            ["member", id, "transfers", "leadership"] => self.member(id).transfer_started = Some(self.now),
            ["member", id, "pauses"] => self.member(id).process = Process::Paused,
            ["member", id, "resumes"] => {
                let now = self.now;
                let member = self.member(id);
                (member.process, member.next_tick) = (Process::Running, now);
            }
            ["member", id, "exits"] => self.member(id).process = Process::Exited,
            ["member", id, "is", "partitioned"] => self.member(id).is_partitioned = true,
            _ => panic!("unknown command: {command:?}"),
        }
        Vec::new()
    }
}

impl Elections {
    fn start(&mut self, ids: &[&str]) {
        let start = |id: &&str| {
            let member = Member {
                policy: ElectionPolicy::new(HEARTBEAT, ELECTION_TIMEOUT, jitter(number(id))),
                process: Process::Running,
                is_partitioned: false,
                vote: types::vote(1, 0, false).unwrap(),
                last_leader_contact: self.now,
                next_tick: self.now,
                transfer_started: None,
            };
            (number(id), member)
        };
        self.members = ids.iter().map(start).collect();
        self.term = 1;
    }

    fn member(&mut self, id: &str) -> &mut Member {
        self.members.get_mut(&number(id)).unwrap()
    }

    fn set_vote(&mut self, id: u64, vote: Vote) {
        let member = self.members.get_mut(&id).unwrap();
        member.transfer_started.take_if(|_| member.vote != vote);
        (member.vote, member.last_leader_contact) = (vote, self.now);
    }

    /// Returns the leader that this member follows.
    fn leader_of(&self, id: u64) -> Option<&Member> {
        let vote = self.members[&id].vote;
        self.members.get(&vote.leader_id.voted_for).filter(|_| vote.committed)
    }

    fn deliver_heartbeats(&mut self) {
        let sends = |leader: &Member| {
            leader.process == Process::Running && leader.vote.committed && leader.transfer_started.is_none()
        };
        let hears = |id: &u64| !self.members[id].is_partitioned && self.leader_of(*id).is_some_and(sends);
        let hearing: Vec<u64> = self.members.keys().copied().filter(hears).collect();
        for id in hearing {
            self.set_vote(id, self.members[&id].vote);
        }
    }

    fn advance(&mut self, time: Duration) -> Vec<String> {
        let (started, end) = (self.now, self.now + time);
        let mut decisions = Vec::new();
        while let Some((tick, id)) = self.next_tick().filter(|(tick, _)| *tick <= end) {
            self.now = tick;
            self.deliver_heartbeats();
            decisions.extend(self.check(id).iter().map(|decision| timed(tick - started, decision)));
        }
        self.now = end;
        decisions
    }

    fn next_tick(&self) -> Option<(Duration, u64)> {
        let running = self.members.iter().filter(|(_, member)| member.process == Process::Running);
        running.map(|(id, member)| (member.next_tick, *id)).min()
    }

    fn check(&mut self, id: u64) -> Vec<String> {
        let voters: BTreeSet<u64> = self.members.keys().copied().collect();
        let members = StoredMembership::new(None, Membership::new_with_defaults(vec![voters], []));
        let is_leader_dead = self.leader_of(id).is_some_and(|leader| leader.process == Process::Exited);
        let member = self.members.get_mut(&id).unwrap();
        let since_contact = self.now - member.last_leader_contact;
        let transfer_elapsed = member.transfer_started.map(|started| self.now - started);
        let view = ElectionState {
            own_id: id,
            vote: member.vote,
            since_contact,
            voter_rank: VoterRank::new(id, &members, &self.priorities),
            transfer_elapsed,
            round_trip: self.round_trip,
        };
        let leader_exited = member.policy.suspected_leader(&view).is_some() && is_leader_dead;
        let ElectionAction { step_down, forget_leader, campaign, pause } =
            member.policy.decide(&view, leader_exited, jitter(id));
        assert!(!(view.is_idle() && (step_down || forget_leader || campaign)), "the election loop skips idle ticks");
        member.next_tick = self.now + pause;
        let leader = member.vote.leader_id.voted_for;
        let forget_leader =
            forget_leader.then(|| format!("member {id} stops following member {leader}, whose process has exited"));
        let campaign = campaign.then(|| format!("member {id} campaigns"));
        let step_down = step_down.then(|| {
            self.term += 1;
            self.set_vote(id, types::vote(self.term, id, false).unwrap());
            format!("member {id} steps down and campaigns")
        });
        [step_down, forget_leader, campaign].into_iter().flatten().collect()
    }
}
