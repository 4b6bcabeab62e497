//! Transcript commands for membership changes. Member 1 is the leader, and `--strict-reconfig-check` is on.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use openraft::ChangeMembers;

use super::{Scenario, duration, number, timed};
use crate::membership::change::{Change, ChangeStep};
use crate::membership::rules::{ChangeContext, ReconfigOptions, is_learner_ready, is_quorum};
use crate::membership::strict;
use crate::native::monitor;
use crate::native::reconfigure::next_voter;
use crate::native::removal::{self, RemovalDetector};
use crate::types::{Membership, Peer, StoredMembership};

const LEADER: u64 = 1;
const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);
/// Number of entries in the leader's log.
const LAST_INDEX: u64 = 100;

pub struct Changes {
    start_time: Instant,
    now: Instant,
    voters: BTreeSet<u64>,
    nodes: BTreeMap<u64, Peer>,
    removed: BTreeSet<u64>,
    started: BTreeSet<u64>,
    /// Members connected to the leader, with the time they connected.
    connected: BTreeMap<u64, Instant>,
    /// Number of entries that each learner has.
    matched: BTreeMap<u64, u64>,
    /// Members without leader contact.
    isolated: BTreeMap<u64, IsolatedMember>,
}

struct IsolatedMember {
    removal: RemovalDetector,
    since: Instant,
    /// Whether the last entry from the leader was the member's removal.
    is_being_removed: bool,
}

impl Scenario for Changes {
    fn execute(&mut self, command: &[&str]) -> Vec<String> {
        match command {
            ["after", time] => return self.advance(duration(time)),
            ["voters", ids @ ..] => {
                *self = Self::new();
                self.voters = ids.iter().map(|id| number(id)).collect();
                self.nodes = self.voters.iter().map(|id| (*id, peer(*id, true))).collect();
                self.started = self.voters.clone();
                self.connected = self.voters.iter().map(|id| (*id, self.now)).collect();
            }
            ["member", id, "starts"] => self.start(number(id)),
            ["member", id, "exits"] => {
                self.connected.remove(&number(id));
            }
            ["member", id, "loses", "leader", "contact"] => self.isolate(number(id), self.start_time, false),
            ["member", id, "has", entries, "of", "100", "entries"] => {
                self.matched.insert(number(id), number(entries));
            }
            ["member", id, "is", "added", "as", "a", kind] => {
                let (id, learner) = (number(id), *kind == "learner");
                return self.change(id, &Change::Add { id, peer_urls: peer(id, false).peer_urls, learner });
            }
            ["member", id, "is", "promoted"] => return self.change(number(id), &Change::Promote(number(id))),
            ["member", id, "is", "removed"] => return self.change(number(id), &Change::Remove(number(id))),
            _ => panic!("unknown command: {command:?}"),
        }
        Vec::new()
    }
}

fn peer(id: u64, wants_vote: bool) -> Peer {
    Peer { peer_urls: vec![format!("http://member-{id}:2380")], wants_vote }
}

impl Changes {
    pub fn new() -> Self {
        let now = Instant::now();
        Self {
            start_time: now,
            now,
            voters: BTreeSet::new(),
            nodes: BTreeMap::new(),
            removed: BTreeSet::new(),
            started: BTreeSet::new(),
            connected: BTreeMap::new(),
            matched: BTreeMap::new(),
            isolated: BTreeMap::new(),
        }
    }

    fn start(&mut self, id: u64) {
        if self.removed.contains(&id) {
            return self.isolate(id, self.now, false);
        }
        self.started.insert(id);
        self.connected.insert(id, self.now);
    }

    /// Cuts a member off from the leader. `started` is the member's start time.
    fn isolate(&mut self, id: u64, started: Instant, is_being_removed: bool) {
        let isolated = IsolatedMember {
            removal: RemovalDetector::new(ELECTION_TIMEOUT, started),
            since: self.now,
            is_being_removed,
        };
        self.isolated.insert(id, isolated);
    }

    fn membership(&self) -> StoredMembership {
        let members = Membership::new(vec![self.voters.clone()], self.nodes.clone());
        StoredMembership::new(None, members.unwrap())
    }

    fn has_caught_up(&self, id: u64) -> bool {
        self.matched.get(&id).is_some_and(|matched| is_learner_ready(*matched, LAST_INDEX))
    }

    /// Submits a membership change for member `id` to the leader.
    fn change(&mut self, id: u64, change: &Change) -> Vec<String> {
        let membership = self.membership();
        let mut health = strict::ClusterHealth::new(LEADER, &membership, self.started.clone());
        for (id, since) in &self.connected {
            health.record_connected(*id, self.now - *since, false);
        }
        let facts = ChangeContext {
            rules: ReconfigOptions { strict: true, max_learners: 1 },
            membership: &membership,
            is_id_removed: self.removed.contains(&id),
            has_caught_up: self.has_caught_up(id),
            is_responsive: self.connected.contains_key(&id),
            is_own_request: true,
            keeps_quorum: change
                .voters_after(&membership)
                .is_none_or(|voters| is_quorum(&self.connected.keys().copied().chain([LEADER]).collect(), &[voters])),
            has_committed: true,
            last: LAST_INDEX,
            health,
        };
        if let Err(refusal) = facts.check(change) {
            return vec![format!("refused: {refusal}")];
        }
        match change.next_step(LEADER, &membership) {
            ChangeStep::Done => Vec::new(),
            ChangeStep::TransferLeadership => {
                vec![format!("member {LEADER} transfers leadership, and the next leader removes it")]
            }
            ChangeStep::Write(step) => self.write(step),
        }
    }

    fn write(&mut self, step: ChangeMembers<u64, Peer>) -> Vec<String> {
        match step {
            ChangeMembers::AddNodes(nodes) => {
                let joined = nodes.keys().map(|id| format!("member {id} joins as a non-voter")).collect();
                self.nodes.extend(nodes);
                joined
            }
            ChangeMembers::AddVoterIds(ids) => {
                self.voters.extend(&ids);
                ids.iter().map(|id| format!("member {id} becomes a voter")).collect()
            }
            ChangeMembers::RemoveVoters(ids) | ChangeMembers::RemoveNodes(ids) => {
                ids.iter().for_each(|id| self.remove(*id));
                ids.iter().map(|id| format!("member {id} leaves")).collect()
            }
            step => panic!("not expected: {step}"),
        }
    }

    fn remove(&mut self, id: u64) {
        self.voters.remove(&id);
        self.nodes.remove(&id);
        self.removed.insert(id);
        if self.connected.remove(&id).is_some() {
            self.isolate(id, self.start_time, true);
        }
    }

    fn advance(&mut self, time: Duration) -> Vec<String> {
        let (start_time, mut decisions) = (self.now, Vec::new());
        while self.now < start_time + time {
            self.now += monitor::CHECK_INTERVAL;
            decisions.extend(self.check().iter().map(|decision| timed(self.now - start_time, decision)));
        }
        decisions
    }

    fn check(&mut self) -> Vec<String> {
        let membership = self.membership();
        let is_ready = |id| self.has_caught_up(id) && self.connected.contains_key(&id);
        let mut decisions = match next_voter(membership.membership(), is_ready) {
            Some(id) => self.write(ChangeMembers::AddVoterIds(BTreeSet::from([id]))),
            None => Vec::new(),
        };
        self.isolated.retain(|id, isolated| {
            let since_contact = self.now - isolated.since;
            let is_being_removed = isolated.is_being_removed;
            let view = removal::RemovalState { is_removed: false, is_being_removed, is_leader: false, since_contact };
            let probes = isolated.removal.decide(view, self.now) == removal::RemovalAction::Probe;
            if probes {
                decisions.push(format!("member {id} probes its peers to check for removal"));
            }
            // A removed member exits once its probe confirms the removal.
            !(probes && self.removed.contains(id))
        });
        decisions
    }
}
