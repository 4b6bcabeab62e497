//! The machines, the network between them, and the clock. Clients, faults and checks all act on this, and on little else.

use std::collections::{BTreeMap, BTreeSet};

use quorate_consensus::Member as Listed;

use crate::agenda::{Agenda, Event};
use crate::environment::network::{Link, Network};
use crate::member::flags::Flags;
use crate::member::process::Parts;
use crate::member::{Death, Member, machine_of};
use crate::random::Random;
use crate::trace::{Actor, Trace};
use crate::workload::administrator::MOST_MEMBERS;
use crate::workload::voters::Voters;
use crate::{Id, Time, said};

pub struct Cluster {
    pub now: Time,
    pub phase: Phase,
    pub agenda: Agenda,
    pub trace: Trace,
    pub network: Network,
    /// The machines with their members, by number.
    pub members: BTreeMap<Id, Member>,
    /// The flags of new members.
    pub flags: Flags,
    /// Members whose removal was asked for. It may take effect at any later time, even after an error.
    pub unwanted: BTreeSet<Id>,
    /// Number of faults of each kind.
    pub faults: BTreeMap<&'static str, u64>,
    /// Machines whose process has ended without the clients and the checks knowing it yet.
    ended: Vec<Id>,
    /// The highest number that a machine had.
    last_id: Id,
    random: Random,
}

#[derive(Default)]
pub struct Phase {
    pub is_calm: bool,
    /// Whether no storm follows.
    pub is_over: bool,
    /// Whether the clients hardly write for a while, so that nothing hides what depends on the next write.
    pub is_quiet: bool,
    /// Whether no more requests are made.
    pub is_silent: bool,
}

impl Cluster {
    pub fn new(network: Network, flags: Flags, trace: Trace, random: Random) -> Self {
        Self {
            now: Time::ZERO,
            phase: Phase { is_calm: true, ..Phase::default() },
            agenda: Agenda::default(),
            trace,
            network,
            members: BTreeMap::new(),
            flags,
            unwanted: BTreeSet::new(),
            faults: BTreeMap::new(),
            ended: Vec::new(),
            last_id: MOST_MEMBERS as Id,
            random,
        }
    }

    /// Returns the number of a new machine.
    pub fn next_id(&mut self) -> Id {
        self.last_id += 1;
        self.last_id
    }

    pub fn take_ended(&mut self) -> Vec<Id> {
        std::mem::take(&mut self.ended)
    }

    /// Adds an event to the trace, at the current time.
    pub fn log(&mut self, actor: Actor, event: impl std::fmt::Display) {
        self.trace.log(self.now, actor, event);
    }

    pub fn count_fault(&mut self, kind: &'static str) {
        *self.faults.entry(kind).or_default() += 1;
    }

    /// Starts a cluster of three to five members.
    pub fn found(&mut self) -> Result<(), String> {
        let founders: Vec<Id> = (1..=3 + self.random.below(3)).collect();
        founders.iter().try_for_each(|id| self.add_member(*id, &founders))
    }

    /// Adds a machine with an empty disk, and starts its member. `founders` is empty if the member joins a running cluster.
    pub fn add_member(&mut self, id: Id, founders: &[Id]) -> Result<(), String> {
        let others = self.known_members().into_iter().filter(|member| machine_of(member.id) != id);
        let others: Vec<String> = others.flat_map(|member| member.peer_urls).collect();
        let member = Member::new(id, founders, &others, self.flags, self.random.split())?;
        self.members.insert(id, member);
        self.restart(id)
    }

    /// Adds what a member has logged to the trace.
    pub fn retell(&mut self, id: Id) {
        for line in said::take_lines() {
            self.log(Actor::Member(id), line);
        }
    }

    pub fn end_process(&mut self, id: Id, death: Death) {
        if let Some(member) = self.members.get_mut(&id) {
            member.end(death, &self.network);
        }
        self.retell(id);
        self.ended.push(id);
    }

    /// Starts a member, unless it runs or was removed.
    pub fn restart(&mut self, id: Id) -> Result<(), String> {
        let Some(member) = self.members.get_mut(&id).filter(|member| !member.runs() && !member.is_removed) else {
            return Ok(());
        };
        member.start(&self.network).map_err(|reason| format!("member {id}: {reason}"))?;
        self.log(Actor::Member(id), "starts");
        Ok(())
    }

    /// Returns the parts of the member on a machine, even if it has a history of its own.
    pub fn own_parts(&self, host: Id) -> Option<Parts> {
        self.members.get(&host)?.own_parts()
    }

    /// Returns the machines that are still used.
    pub fn used_machines(&self) -> Vec<Id> {
        self.members.iter().filter(|(_, member)| !member.is_removed).map(|(id, _)| *id).collect()
    }

    /// Returns the running members that clients can reach.
    pub fn running(&self) -> Vec<Id> {
        self.members.iter().filter(|(_, member)| member.parts().is_some()).map(|(id, _)| *id).collect()
    }

    /// Returns the parts of the member that has applied most.
    pub fn most_advanced(&self) -> Option<Parts> {
        let parts = self.members.values().filter_map(Member::parts);
        parts.max_by_key(|parts| parts.store.applied())
    }

    /// Returns the machine of the leader that the most advanced member follows.
    pub fn known_leader(&self) -> Option<Id> {
        let leader = self.most_advanced().map(|parts| parts.raft.leader());
        leader.filter(|leader| *leader != 0).map(machine_of)
    }

    /// Returns the members of the cluster. Empty if no member runs.
    pub fn known_members(&self) -> Vec<Listed> {
        self.most_advanced().map(|parts| parts.raft.agreed_members()).unwrap_or_default()
    }

    /// Returns the voters, as the most advanced member knows them.
    pub fn voters(&self) -> Voters {
        self.most_advanced().map(|parts| Voters::of(&parts.store)).unwrap_or_default()
    }

    /// Returns how many voters may be missing, even if all removals and replacements that were asked for take effect.
    pub fn spare_voters(&self) -> u64 {
        let is_replaced = |id| self.members.values().any(|member| member.id == id && member.has_successor());
        self.voters().without(|id| self.unwanted.contains(&id) || is_replaced(id)).spare()
    }

    /// Returns whether all voters have their data, and any one of them may lose it.
    pub fn is_whole(&self) -> bool {
        self.spare_voters() > 0
            && self.have_their_data(self.voters().machines())
            && self.have_their_data(self.next_voters())
    }

    /// Returns the machines of the members whose vote may be on its way. A leader can't know what happens to them in that time.
    fn next_voters(&self) -> Vec<Id> {
        let voters = self.voters().machines();
        let listed = self.known_members().into_iter().map(|member| machine_of(member.id));
        listed.filter(|id| !voters.contains(id) && self.members.contains_key(id)).collect()
    }

    /// Returns whether each of these machines has a member with all its data.
    pub fn have_their_data(&self, ids: impl IntoIterator<Item = Id>) -> bool {
        let has_data = |member: &Member| !member.is_removed && member.is_sound() && !member.may_have_lost_all();
        ids.into_iter().all(|id| self.members.get(&id).is_some_and(has_data))
    }

    pub fn log_fault(&mut self, what: std::fmt::Arguments<'_>) {
        self.log(Actor::Fate, what);
    }

    /// Cuts all links between two groups of machines in both directions.
    pub fn separate(&mut self, some: &[Id], others: &[Id]) {
        self.log_fault(format_args!("{some:?} and {others:?} don't reach each other"));
        let cut = Link { is_cut: true, ..Link::default() };
        for (one, other) in some.iter().flat_map(|one| others.iter().map(move |other| (*one, *other))) {
            self.network.set_link(one, other, cut);
            self.network.set_link(other, one, cut);
        }
    }

    /// Cuts the links between a machine and some others until `end`.
    pub fn separate_until(&mut self, one: Id, others: &[Id], end: Time) {
        self.separate(&[one], others);
        others.iter().for_each(|other| self.agenda.add(end, Event::MendLink(one, *other)));
    }

    /// Mends the links between a machine and some others.
    pub fn connect(&mut self, one: Id, others: &[Id]) {
        self.log_fault(format_args!("member {one} reaches {others:?} again"));
        others.iter().for_each(|other| self.mend_link(one, *other));
    }

    pub fn mend_link(&mut self, one: Id, other: Id) {
        self.network.set_link(one, other, Link::default());
        self.network.set_link(other, one, Link::default());
    }

    pub fn mend_disk(&mut self, id: Id) {
        if let Some(member) = self.members.get_mut(&id) {
            member.disk.heal();
        }
    }

    pub fn resume(&mut self, id: Id) {
        if let Some(member) = self.members.get_mut(&id) {
            member.resume();
        }
    }
}
