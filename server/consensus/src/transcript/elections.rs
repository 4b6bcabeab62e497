//! Transcript commands for election timeouts. The transcript dictates which member wins.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Scene, duration, number, timed};
use crate::election::rules::{Action, Candidacy, Place, Random, View};
use crate::types::{self, Membership, StoredMembership, Vote};

const HEARTBEAT: Duration = Duration::from_millis(100);
const ELECTION: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct Elections {
    now: Duration,
    term: u64,
    members: BTreeMap<u64, Member>,
}

struct Member {
    candidacy: Candidacy,
    process: Process,
    is_cut_off: bool,
    vote: Vote,
    /// Time when this member voted or last heard its leader.
    heard: Duration,
    next_look: Duration,
    /// Time when this member began to transfer its leadership. It sends no heartbeats from then on.
    handover: Option<Duration>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Process {
    Running,
    /// The process does nothing, but its port accepts connections.
    Paused,
    Ended,
}

/// Returns a member's fixed jitter: lowest for member 1, highest for member 3.
fn draw(id: u64) -> Random {
    (id - 1) as f64 / 2.0
}

impl Scene for Elections {
    fn play(&mut self, command: &[&str]) -> Vec<String> {
        self.deliver_heartbeats();
        match command {
            ["after", time] => return self.pass(duration(time)),
            ["voters", ids @ .., "start"] => self.start(ids),
            ["voters", ids @ .., "vote", "for", "member", candidate] => {
                let vote = types::vote(self.term + 1, number(candidate), false).unwrap();
                ids.iter().for_each(|id| self.give(number(id), vote));
            }
            ["member", winner, "wins"] => {
                self.term += 1;
                let vote = types::vote(self.term, number(winner), true).unwrap();
                let ids: Vec<u64> = self.members.keys().copied().collect();
                ids.into_iter().for_each(|id| self.give(id, vote));
            }
            ["member", id, "transfers", "leadership"] => self.member(id).handover = Some(self.now),
            ["member", id, "pauses"] => self.member(id).process = Process::Paused,
            ["member", id, "resumes"] => {
                let now = self.now;
                let member = self.member(id);
                (member.process, member.next_look) = (Process::Running, now);
            }
            ["member", id, "exits"] => self.member(id).process = Process::Ended,
            ["member", id, "is", "partitioned"] => self.member(id).is_cut_off = true,
            _ => panic!("unknown command: {command:?}"),
        }
        Vec::new()
    }
}

impl Elections {
    fn start(&mut self, ids: &[&str]) {
        let start = |id: &&str| {
            let member = Member {
                candidacy: Candidacy::new(HEARTBEAT, ELECTION, draw(number(id))),
                process: Process::Running,
                is_cut_off: false,
                vote: types::vote(1, 0, false).unwrap(),
                heard: self.now,
                next_look: self.now,
                handover: None,
            };
            (number(id), member)
        };
        self.members = ids.iter().map(start).collect();
        self.term = 1;
    }

    fn member(&mut self, id: &str) -> &mut Member {
        self.members.get_mut(&number(id)).unwrap()
    }

    fn give(&mut self, id: u64, vote: Vote) {
        let member = self.members.get_mut(&id).unwrap();
        member.handover.take_if(|_| member.vote != vote);
        (member.vote, member.heard) = (vote, self.now);
    }

    /// Returns the leader that this member follows.
    fn leader_of(&self, id: u64) -> Option<&Member> {
        let vote = self.members[&id].vote;
        self.members.get(&vote.leader_id.voted_for).filter(|_| vote.committed)
    }

    fn deliver_heartbeats(&mut self) {
        let sends =
            |leader: &Member| leader.process == Process::Running && leader.vote.committed && leader.handover.is_none();
        let hears = |id: &u64| !self.members[id].is_cut_off && self.leader_of(*id).is_some_and(sends);
        let hearing: Vec<u64> = self.members.keys().copied().filter(hears).collect();
        for id in hearing {
            self.give(id, self.members[&id].vote);
        }
    }

    fn pass(&mut self, time: Duration) -> Vec<String> {
        let (begun, end) = (self.now, self.now + time);
        let mut decisions = Vec::new();
        while let Some((look, id)) = self.next_look().filter(|(look, _)| *look <= end) {
            self.now = look;
            self.deliver_heartbeats();
            decisions.extend(self.check(id).iter().map(|decision| timed(look - begun, decision)));
        }
        self.now = end;
        decisions
    }

    fn next_look(&self) -> Option<(Duration, u64)> {
        let running = self.members.iter().filter(|(_, member)| member.process == Process::Running);
        running.map(|(id, member)| (member.next_look, *id)).min()
    }

    fn check(&mut self, id: u64) -> Vec<String> {
        let voters: BTreeSet<u64> = self.members.keys().copied().collect();
        let members = StoredMembership::new(None, Membership::new_with_defaults(vec![voters], []));
        let leader_has_ended = self.leader_of(id).is_some_and(|leader| leader.process == Process::Ended);
        let member = self.members.get_mut(&id).unwrap();
        let silence = self.now - member.heard;
        let handover = member.handover.map(|begun| self.now - begun);
        let view = View { own_id: id, vote: member.vote, silence, place: Place::of(id, &members), handover };
        let has_ended = member.candidacy.suspect(&view).is_some() && leader_has_ended;
        let Action { resigns, gives_up, stands, pause } = member.candidacy.decide(&view, has_ended, draw(id));
        member.next_look = self.now + pause;
        let leader = member.vote.leader_id.voted_for;
        let gives_up =
            gives_up.then(|| format!("member {id} stops following member {leader}, whose process has exited"));
        let stands = stands.then(|| format!("member {id} campaigns"));
        let resigns = resigns.then(|| {
            self.term += 1;
            self.give(id, types::vote(self.term, 0, false).unwrap());
            format!("member {id} steps down")
        });
        [resigns, gives_up, stands].into_iter().flatten().collect()
    }
}
