//! The simulated cluster: machines, network and clock. This is the state that the workload, the nemesis and the checks
//! share.

use std::collections::{BTreeMap, BTreeSet};

use quorate_consensus::Member as Listed;

use crate::environment::network::{Link, Network};
use crate::event_queue::{Event, EventQueue};
use crate::member::flags::Flags;
use crate::member::process::Components;
use crate::member::{Crash, Member, machine_of};
use crate::random::Random;
use crate::trace::{Actor, Trace};
use crate::workload::administrator::MAX_MEMBERS;
use crate::workload::voters::Voters;
use crate::{Id, Time, log_capture};

pub struct Cluster {
    pub now: Time,
    pub phase: Phase,
    pub event_queue: EventQueue,
    pub trace: Trace,
    pub network: Network,
    /// Members by machine number.
    pub members: BTreeMap<Id, Member>,
    /// The flags of new members.
    pub flags: Flags,
    /// Members whose removal was requested. It may take effect at any later time, even if the request failed.
    pub pending_removals: BTreeSet<Id>,
    /// Number of faults of each kind.
    pub faults: BTreeMap<&'static str, u64>,
    /// Machines whose process exit hasn't been reported to the clients and checks yet.
    exited: Vec<Id>,
    /// The highest machine number allocated so far.
    last_id: Id,
    random: Random,
}

#[derive(Default)]
pub struct Phase {
    pub is_recovery: bool,
    /// Whether this is the final recovery phase.
    pub is_final: bool,
    /// Whether clients hardly write. This exposes bugs that the next write would mask.
    pub is_read_mostly: bool,
    /// Machines to which the regular clients send nothing, and until when.
    pub avoided: (Vec<Id>, Time),
    /// Whether clients have stopped sending requests.
    pub is_workload_stopped: bool,
}

impl Cluster {
    pub fn new(network: Network, flags: Flags, trace: Trace, random: Random) -> Self {
        Self {
            now: Time::ZERO,
            phase: Phase { is_recovery: true, ..Phase::default() },
            event_queue: EventQueue::default(),
            trace,
            network,
            members: BTreeMap::new(),
            flags,
            pending_removals: BTreeSet::new(),
            faults: BTreeMap::new(),
            exited: Vec::new(),
            last_id: MAX_MEMBERS as Id,
            random,
        }
    }

    /// Returns the number of a new machine.
    pub fn next_id(&mut self) -> Id {
        self.last_id += 1;
        self.last_id
    }

    pub fn take_exited(&mut self) -> Vec<Id> {
        std::mem::take(&mut self.exited)
    }

    /// Adds an event to the trace, at the current time.
    pub fn log(&mut self, actor: Actor, event: impl std::fmt::Display) {
        self.trace.log(self.now, actor, event);
    }

    pub fn count_fault(&mut self, kind: &'static str) {
        *self.faults.entry(kind).or_default() += 1;
    }

    /// Starts a cluster of three to five members.
    pub fn bootstrap(&mut self) -> Result<(), String> {
        let initial_members: Vec<Id> = (1..=3 + self.random.below(3)).collect();
        initial_members.iter().try_for_each(|id| self.add_member(*id, &initial_members))
    }

    /// Adds a machine with an empty disk, and starts its member. `initial_members` is empty if the member joins a
    /// running cluster.
    pub fn add_member(&mut self, id: Id, initial_members: &[Id]) -> Result<(), String> {
        let others = self.known_members().into_iter().filter(|member| machine_of(member.id) != id);
        let others: Vec<String> = others.flat_map(|member| member.peer_urls).collect();
        let member = Member::new(id, initial_members, &others, self.flags, self.random.split())?;
        self.members.insert(id, member);
        self.restart(id)
    }

    /// Moves the captured log lines to the trace, attributed to member `id`.
    pub fn trace_member_logs(&mut self, id: Id) {
        for line in log_capture::take_lines() {
            self.log(Actor::Member(id), line);
        }
    }

    pub fn crash(&mut self, id: Id, crash: Crash) {
        if let Some(member) = self.members.get_mut(&id) {
            member.crash(crash, &self.network);
        }
        self.trace_member_logs(id);
        self.exited.push(id);
    }

    /// Starts a member, unless it is running or was removed.
    pub fn restart(&mut self, id: Id) -> Result<(), String> {
        let Some(member) = self.members.get_mut(&id).filter(|member| !member.is_running() && !member.is_removed) else {
            return Ok(());
        };
        member.start(&self.network).map_err(|reason| format!("member {id}: {reason}"))?;
        self.log(Actor::Member(id), "starts");
        Ok(())
    }

    /// Returns the components of the member on `host`, even if it is a duplicate or has split off with
    /// `--force-new-cluster`.
    pub fn serving_components(&self, host: Id) -> Option<Components> {
        self.members.get(&host)?.serving_components()
    }

    /// Returns all machines except those that were destroyed or whose member was removed.
    pub fn active_machines(&self) -> Vec<Id> {
        self.members.iter().filter(|(_, member)| !member.is_removed).map(|(id, _)| *id).collect()
    }

    /// Returns the running members that clients can reach.
    pub fn running(&self) -> Vec<Id> {
        self.members.iter().filter(|(_, member)| member.components().is_some()).map(|(id, _)| *id).collect()
    }

    /// Returns the components of the member with the highest applied position.
    pub fn most_advanced(&self) -> Option<Components> {
        let components = self.members.values().filter_map(Member::components);
        components.max_by_key(|components| components.store.applied())
    }

    /// Returns the machine of the leader that the most advanced member follows.
    pub fn known_leader(&self) -> Option<Id> {
        let leader = self.most_advanced().map(|components| components.raft.leader());
        leader.filter(|leader| *leader != 0).map(machine_of)
    }

    /// Returns the member list of the most advanced member. Empty if no member is running.
    pub fn known_members(&self) -> Vec<Listed> {
        self.most_advanced().map(|components| components.raft.applied_members()).unwrap_or_default()
    }

    /// Returns the voters, as the most advanced member knows them.
    pub fn voters(&self) -> Voters {
        self.most_advanced().map(|components| Voters::from_store(&components.store)).unwrap_or_default()
    }

    /// Returns how many voters can fail without losing quorum, assuming that all requested removals and replacements
    /// take effect.
    pub fn fault_tolerance(&self) -> u64 {
        // After a power loss, the running members may not have applied a replacement that has already happened.
        let is_replaced =
            |id| self.members.get(&machine_of(id)).is_some_and(|member| member.id != id || member.has_successor());
        self.voters().without(|id| self.pending_removals.contains(&id) || is_replaced(id)).fault_tolerance()
    }

    /// Returns whether all voters have intact data, and the cluster would survive if any one of them lost it.
    pub fn tolerates_data_loss(&self) -> bool {
        self.fault_tolerance() > 0
            && self.have_intact_data(self.voters().machines())
            && self.have_intact_data(self.future_voters())
    }

    /// Returns the machines of learners and other non-voters. Faults that destroy data must treat them as voters,
    /// because a promotion that is already in flight may commit at any time.
    fn future_voters(&self) -> Vec<Id> {
        let voters = self.voters().machines();
        let listed = self.known_members().into_iter().map(|member| machine_of(member.id));
        listed.filter(|id| !voters.contains(id) && self.members.contains_key(id)).collect()
    }

    /// Returns whether each of these machines has a member with intact data.
    pub fn have_intact_data(&self, ids: impl IntoIterator<Item = Id>) -> bool {
        let has_data = |member: &Member| !member.is_removed && member.is_intact() && !member.may_have_lost_all();
        ids.into_iter().all(|id| self.members.get(&id).is_some_and(has_data))
    }

    pub fn log_fault(&mut self, description: std::fmt::Arguments<'_>) {
        self.log(Actor::Nemesis, description);
    }

    /// Partitions two groups of machines from each other, in both directions.
    pub fn partition(&mut self, group: &[Id], others: &[Id]) {
        self.log_fault(format_args!("{group:?} is partitioned from {others:?}"));
        let cut = Link { is_cut: true, ..Link::default() };
        for (one, other) in group.iter().flat_map(|one| others.iter().map(move |other| (*one, *other))) {
            self.network.set_link(one, other, cut);
            self.network.set_link(other, one, cut);
        }
    }

    /// Partitions machine `one` from `others` until `end`.
    pub fn partition_until(&mut self, one: Id, others: &[Id], end: Time) {
        self.partition(&[one], others);
        others.iter().for_each(|other| self.event_queue.schedule(end, Event::HealLink(one, *other)));
    }

    /// Heals the partition between machine `one` and `others`.
    pub fn heal_partition(&mut self, one: Id, others: &[Id]) {
        self.log_fault(format_args!("member {one} reaches {others:?} again"));
        others.iter().for_each(|other| self.heal_link(one, *other));
    }

    pub fn heal_link(&mut self, one: Id, other: Id) {
        self.network.set_link(one, other, Link::default());
        self.network.set_link(other, one, Link::default());
    }

    pub fn heal_disk(&mut self, id: Id) {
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
