//! All machines and everything that acts on them. Time jumps from one event to the next.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::agenda::{Agenda, Event};
use crate::checks::Checks;
use crate::checks::elections::Elections;
use crate::checks::liveness::Liveness;
use crate::environment::kernel;
use crate::environment::network::Network;
use crate::faults::fate::Fate;
use crate::faults::relapse::Relapse;
use crate::faults::snapshots::Snapshots;
use crate::member::flags::Flags;
use crate::member::process::{Ended, Parts};
use crate::member::{Death, Member, machine_of};
use crate::random::Random;
use crate::trace::{Actor, Trace};
use crate::workload::administrator::Administrator;
use crate::workload::clients::Clients;
use crate::workload::leases::Leases;
use crate::workload::maintenance::Maintenance;
use crate::workload::watchers::Watchers;
use crate::{Id, Time, said};

/// Time before the first faults, in which the members elect a leader.
const BEGINNING: Duration = Duration::from_secs(4);
/// Time at the end in which nothing breaks, so that the members become equal, and the part of it without requests.
const CALM_END: Duration = Duration::from_secs(14);
const SILENT_END: Duration = Duration::from_secs(5);
/// Time between the copy of a disk and its relapse. The clients are silent three times as long after that.
pub const RELAPSE: Duration = Duration::from_secs(1);
/// Pause before a supervisor starts a member again that has ended by itself.
const RESTART: Duration = Duration::from_secs(1);
/// Percentage of the simulations that are drills.
const DRILLS: u64 = 25;

pub struct World {
    pub now: Time,
    pub agenda: Agenda,
    pub trace: Trace,
    pub network: Network,
    /// The machines with their members, by number.
    pub members: BTreeMap<Id, Member>,
    pub checks: Checks,
    pub elections: Elections,
    pub liveness: Liveness,
    pub clients: Clients,
    pub watchers: Watchers,
    pub leases: Leases,
    pub administrator: Administrator,
    pub maintenance: Maintenance,
    pub fate: Fate,
    pub relapse: Relapse,
    pub snapshots: Snapshots,
    /// The flags of new members.
    pub flags: Flags,
    random: Random,
    end: Time,
}

impl World {
    /// Creates a world without members. Its storms and calms take `length`, and a drill takes the time that it needs.
    pub fn new(seed: u64, length: Duration, trace: Trace) -> Self {
        let mut random = Random::new(seed);
        let mut world = Self {
            now: Time::ZERO,
            agenda: Agenda::default(),
            trace,
            network: Network::new(random.split()),
            members: BTreeMap::new(),
            checks: Checks::default(),
            elections: Elections::default(),
            liveness: Liveness::default(),
            clients: Clients::new(random.split()),
            watchers: Watchers::new(random.split()),
            leases: Leases::new(random.split()),
            administrator: Administrator::new(random.split()),
            maintenance: Maintenance::new(random.split()),
            fate: Fate::new(random.split()),
            relapse: Relapse::new(random.split()),
            snapshots: Snapshots::new(random.split()),
            flags: Flags::default(),
            random,
            end: length.max(BEGINNING + CALM_END),
        };
        world.flags.has_periodic_jobs = world.random.chance(50);
        world
    }

    /// Runs until the end, or until a check fails.
    pub fn run(&mut self) -> Result<(), String> {
        if self.random.chance(DRILLS) {
            return self.drill();
        }
        self.found()?;
        self.begin_requests();
        self.plan_storms();
        self.run_until(self.end)?;
        self.check_end()
    }

    /// Starts a cluster of three to five members.
    pub fn found(&mut self) -> Result<(), String> {
        let founders: Vec<Id> = (1..=3 + self.random.below(3)).collect();
        founders.iter().try_for_each(|id| self.add_member(*id, &founders))
    }

    pub fn begin_requests(&mut self) {
        for client in self.clients.numbers() {
            self.agenda.add(Time::ZERO, Event::Request(client));
        }
        for watcher in self.watchers.numbers() {
            self.agenda.add(Time::ZERO, Event::Watch(watcher));
        }
    }

    fn plan_storms(&mut self) {
        self.agenda.add(Time::ZERO, Event::Lease);
        self.agenda.add(BEGINNING, Event::Administer);
        self.agenda.add(BEGINNING, Event::Maintain);
        self.agenda.add(BEGINNING, Event::CheckWrites(Time::ZERO));
        self.agenda.add(BEGINNING, Event::Storm);
        self.agenda.add(BEGINNING, Event::PlanInterruption);
        self.agenda.add(self.end - CALM_END, Event::LastCalm);
        self.agenda.add(self.end - SILENT_END, Event::Silence);
        self.agenda.add(self.end - SILENT_END - 4 * RELAPSE, Event::CopyDisk);
    }

    /// Adds a machine with an empty disk, and starts its member. `founders` is empty if the member joins a running cluster.
    pub fn add_member(&mut self, id: Id, founders: &[Id]) -> Result<(), String> {
        let others = self.known_members().into_iter().filter(|member| machine_of(member.id) != id);
        let others: Vec<String> = others.flat_map(|member| member.peer_urls).collect();
        let member = Member::new(id, founders, &others, self.flags, self.random.split())?;
        self.members.insert(id, member);
        self.restart(id)
    }

    /// Runs until `end`, or until a check fails.
    pub fn run_until(&mut self, end: Time) -> Result<(), String> {
        while self.now < end {
            let members = self.members.values_mut().filter_map(Member::due).min();
            let next = [members, self.network.next(), self.agenda.next()].into_iter().flatten().min();
            // Without an event, only the time passes.
            self.now = next.unwrap_or(end).clamp(self.now, end);
            kernel::set_time(self.now);
            while let Some(event) = self.agenda.take(self.now) {
                self.act(event)?;
            }
            self.network.deliver(self.now);
            self.run_members()?;
        }
        Ok(())
    }

    fn act(&mut self, event: Event) -> Result<(), String> {
        match event {
            Event::Request(client) => self.request(client),
            Event::GiveUp(client, number) => self.give_up(client, number),
            Event::Guest => self.put_anywhere(),
            Event::GuestsEverywhere => self.running().into_iter().for_each(|id| self.put_as_guest(id)),
            Event::Watch(watcher) => self.watch(watcher),
            Event::Lease => self.hold_leases(),
            Event::Administer => self.administer(),
            Event::Populate => self.populate()?,
            Event::Replace(gone, new) => self.replace(gone, new),
            Event::Maintain => self.maintain(),
            Event::Storm => self.storm(),
            Event::Strike => self.strike()?,
            Event::Step => self.take_step()?,
            Event::Restart(id) => self.restart(id)?,
            Event::Resume(id) => self.resume(id),
            Event::MendDisk(id) => self.mend_disk(id),
            Event::MendLink(one, other) => self.mend_link(one, other),
            Event::Calm => self.calm(false)?,
            Event::CheckWrites(begin) => self.check_writes(begin)?,
            Event::AskForReads => self.ask_for_reads(),
            Event::CheckLeadersRead => self.check_leaders_read()?,
            Event::CheckReads => self.check_reads()?,
            Event::LastCalm => self.calm(true)?,
            Event::CopyDisk => self.copy_disk(),
            Event::Relapse => self.relapse()?,
            Event::PlanInterruption => self.plan_interruption(),
            Event::Silence => {
                self.silence();
                self.populate()?;
            }
        }
        Ok(())
    }

    /// Runs all members that can continue at this time. They may let others continue.
    fn run_members(&mut self) -> Result<(), String> {
        loop {
            let (now, stirred) = (self.now, self.network.take_stirred());
            let is_due = |id: &Id, member: &mut Member| {
                stirred.contains(id) && member.runs() || member.due().is_some_and(|due| due <= now)
            };
            let due: Vec<Id> =
                self.members.iter_mut().filter_map(|(id, member)| is_due(id, member).then_some(*id)).collect();
            if due.is_empty() {
                return Ok(());
            }
            for id in due {
                self.run_member(id).map_err(|reason| format!("member {id}: {reason}"))?;
            }
        }
    }

    fn run_member(&mut self, id: Id) -> Result<(), String> {
        let Some(member) = self.members.get_mut(&id) else { return Ok(()) };
        let ended = member.run();
        let parts = member.checked_parts();
        self.retell(id);
        if let Some(panic) = said::take_panic() {
            return Err(panic);
        }
        self.follow_replacement(id)?;
        if let Some(parts) = parts {
            self.check_leader(parts.raft.term(), parts.raft.leader())?;
            self.checks.look_at(id, &parts)?;
            self.check_snapshot(id, &parts)?;
            self.check_load(id, &parts)?;
        }
        self.take_answers()?;
        self.take_events()?;
        self.check_leases()?;
        self.take_backups()?;
        self.take_changes();
        match ended {
            _ if self.members.get(&id).is_some_and(|member| member.disk.is_cut_off()) => self.end_interrupted(id),
            Some(ended) => self.bury(id, ended)?,
            None => {
                self.spring_ambush(id);
                self.interrupt_snapshot(id)?;
            }
        }
        Ok(())
    }

    /// Notes when a member prepares its replacement, and when it has become a new one. Returns an error if fate has taken nothing from it.
    fn follow_replacement(&mut self, id: Id) -> Result<(), String> {
        let has_relapsed = self.relapse.is_of(id);
        let Some(member) = self.members.get_mut(&id) else { return Ok(()) };
        if member.take_surrender() {
            let is_intact = member.is_sound() && !member.may_have_lost_all() && !has_relapsed;
            if is_intact && !member.has_successor() && !member.is_apart {
                return Err("it gives up its data, although that is intact".to_owned());
            }
            member.give_up();
        }
        if member.renew() {
            self.trace.log(self.now, Actor::Member(id), format_args!("begins anew, as member {}", member.id));
            self.interrupt_next_snapshot(id);
        }
        Ok(())
    }

    /// Adds what a member has logged to the trace.
    fn retell(&mut self, id: Id) {
        for line in said::take_lines() {
            self.trace.log(self.now, Actor::Member(id), line);
        }
    }

    /// Cleans up after a process that has ended by itself.
    fn bury(&mut self, id: Id, ended: Ended) -> Result<(), String> {
        self.trace.log(self.now, Actor::Member(id), &ended);
        let had_to_work = self.members.get(&id).is_some_and(Member::has_to_work);
        self.end_process(id, Death::Killed);
        match ended {
            Ended::Failed(reason) if had_to_work => return Err(format!("it has failed on a working disk: {reason}")),
            Ended::Failed(_) => self.agenda.add(self.now + RESTART, Event::Restart(id)),
            Ended::DataLost(_) => self.restart(id)?,
            Ended::OthersLost(reason) => return Err(reason),
            Ended::Removed => {
                if let Some(member) = self.members.get_mut(&id) {
                    member.is_removed = true;
                }
            }
        }
        Ok(())
    }

    pub fn end_process(&mut self, id: Id, death: Death) {
        if let Some(member) = self.members.get_mut(&id) {
            member.end(death, &self.network);
        }
        self.retell(id);
        self.checks.forget(id);
        self.lose_requests(id);
        self.lose_watchers(id);
    }

    /// Starts a member, unless it runs or was removed.
    pub fn restart(&mut self, id: Id) -> Result<(), String> {
        let Some(member) = self.members.get_mut(&id).filter(|member| !member.runs() && !member.is_removed) else {
            return Ok(());
        };
        member.start(&self.network).map_err(|reason| format!("member {id}: {reason}"))?;
        self.trace.log(self.now, Actor::Member(id), "starts");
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

    /// Checks that all members are equal at the end, and that the watchers know everything.
    pub fn check_end(&mut self) -> Result<(), String> {
        let newest = self.checks.ledger.newest();
        let Some(most_advanced) = self.most_advanced() else { return Err("no member runs at the end".to_owned()) };
        self.check_relapse()?;
        if self.voters().are_changing() {
            return Err("a change of the members is only half done at the end".to_owned());
        }
        let members: Vec<Id> = most_advanced.raft.status().members.iter().map(|member| member.id).collect();
        for id in &members {
            let member = self.members.get(&machine_of(*id)).filter(|member| member.id == *id);
            let revision = member.and_then(Member::parts).map(|parts| parts.store.revision());
            if revision != Some(newest) {
                return Err(format!("member {id} ends at revision {revision:?}, and the cluster at {newest}"));
            }
        }
        for (host, member) in &self.members {
            if member.runs() && !members.contains(&member.id) {
                return Err(format!("member {host} still runs, although it was removed"));
            }
            self.check_bounds(*host)?;
        }
        self.compare_stores()?;
        self.check_watchers()?;
        self.check_ended_leases()?;
        self.trace.add(self.network.digest());
        Ok(())
    }
}
