//! The event loop, which owns the cluster, the workload, the nemesis and the checks. Time jumps from one event to the
//! next.

mod drills;

use std::time::Duration;

use crate::agenda::Event;
use crate::checks::{Checks, bounds};
use crate::cluster::Cluster;
use crate::environment::kernel;
use crate::environment::network::Network;
use crate::faults::fate::Fate;
use crate::faults::relapse::{RELAPSE, Relapse};
use crate::faults::snapshots::{self, Snapshots};
use crate::member::flags::Flags;
use crate::member::process::Ended;
use crate::member::{Death, Member, machine_of};
use crate::random::Random;
use crate::simulation::Report;
use crate::trace::{Actor, Trace};
use crate::workload::Workload;
use crate::workload::administrator::Administrator;
use crate::workload::clients::Clients;
use crate::workload::leases::Leases;
use crate::workload::maintenance::Maintenance;
use crate::workload::watchers::Watchers;
use crate::{Id, Time, said};

/// Time before the first faults, in which the members elect a leader.
const BEGINNING: Duration = Duration::from_secs(4);
/// Length of the final recovery phase, in which the members converge, and of the idle period at its end.
const CALM_END: Duration = Duration::from_secs(14);
const SILENT_END: Duration = Duration::from_secs(5);
/// Delay before a supervisor restarts a member that has exited by itself.
const RESTART: Duration = Duration::from_secs(1);
/// Percentage of seeds that run a script instead of random fault phases.
const DRILLS: u64 = 25;

/// Dispatches each event to the workload, the nemesis or the checks. None of them depends on this type.
pub struct World {
    cluster: Cluster,
    workload: Workload,
    checks: Checks,
    fate: Fate,
    relapse: Relapse,
    snapshots: Snapshots,
    is_drill: bool,
    end: Time,
}

impl World {
    /// Creates a simulation without members. It lasts `length`, unless the seed selects a script.
    pub fn new(seed: u64, length: Duration, trace: Trace) -> Self {
        // Reordering these random draws changes the behaviour of every seed, including those in `seeds.txt`.
        let mut random = Random::new(seed);
        let network = Network::new(random.split());
        let workload = Workload {
            clients: Clients::new(random.split()),
            watchers: Watchers::new(random.split()),
            leases: Leases::new(random.split()),
            administrator: Administrator::new(random.split()),
            maintenance: Maintenance::new(random.split()),
        };
        let (fate, relapse) = (Fate::new(random.split()), Relapse::new(random.split()));
        let snapshots = Snapshots::new(random.split());
        let flags = Flags { has_periodic_jobs: random.chance(50), ..Flags::default() };
        let (is_drill, end) = (random.chance(DRILLS), length.max(BEGINNING + CALM_END));
        let cluster = Cluster::new(network, flags, trace, random);
        Self { cluster, workload, checks: Checks::default(), fate, relapse, snapshots, is_drill, end }
    }

    /// Runs the simulation, and reports its result.
    pub fn report(&mut self, seed: u64) -> Report {
        let finding = self.run().err().map(|reason| format!("after {:?}: {reason}", self.cluster.now));
        let faults = self.cluster.faults.iter().map(|(kind, count)| ((*kind).to_owned(), *count)).collect();
        Report { seed, trace: self.cluster.trace.hash(), answered: self.workload.clients.answered, faults, finding }
    }

    /// Runs until the end, or until a check fails.
    fn run(&mut self) -> Result<(), String> {
        if self.is_drill {
            return self.drill();
        }
        self.cluster.found()?;
        self.begin_requests();
        self.plan_storms();
        self.run_until(self.end)?;
        self.check_end()
    }

    fn begin_requests(&mut self) {
        for client in self.workload.clients.numbers() {
            self.cluster.agenda.add(Time::ZERO, Event::Request(client));
        }
        for watcher in self.workload.watchers.numbers() {
            self.cluster.agenda.add(Time::ZERO, Event::Watch(watcher));
        }
    }

    fn plan_storms(&mut self) {
        self.cluster.agenda.add(Time::ZERO, Event::Lease);
        self.cluster.agenda.add(BEGINNING, Event::Administer);
        self.cluster.agenda.add(BEGINNING, Event::Maintain);
        self.cluster.agenda.add(BEGINNING, Event::CheckWrites(Time::ZERO));
        self.cluster.agenda.add(BEGINNING, Event::Storm);
        self.cluster.agenda.add(BEGINNING, Event::PlanInterruption);
        self.cluster.agenda.add(self.end - CALM_END, Event::LastCalm);
        self.cluster.agenda.add(self.end - SILENT_END, Event::Silence);
        self.cluster.agenda.add(self.end - SILENT_END - 4 * RELAPSE, Event::CopyDisk);
    }

    /// Runs until `end`, or until a check fails.
    fn run_until(&mut self, end: Time) -> Result<(), String> {
        // A script may have killed processes since the last call.
        self.notice_ended();
        while self.cluster.now < end {
            let members = self.cluster.members.values_mut().filter_map(Member::due).min();
            let next = [members, self.cluster.network.next(), self.cluster.agenda.next()].into_iter().flatten().min();
            // If no event is pending, jump to `end`.
            self.cluster.now = next.unwrap_or(end).clamp(self.cluster.now, end);
            kernel::set_time(self.cluster.now);
            while let Some(event) = self.cluster.agenda.take(self.cluster.now) {
                self.act(event)?;
                self.notice_ended();
            }
            self.cluster.network.deliver(self.cluster.now);
            self.run_members()?;
        }
        Ok(())
    }

    fn act(&mut self, event: Event) -> Result<(), String> {
        match event {
            Event::Request(client) => self.workload.clients.request(&mut self.cluster, &self.checks.ledger, client),
            Event::GiveUp(client, number) => self.workload.clients.give_up(&mut self.cluster, client, number),
            Event::Guest => self.workload.clients.put_anywhere(&mut self.cluster, &self.checks.ledger),
            Event::GuestsEverywhere => {
                for id in self.cluster.running() {
                    self.workload.clients.put_as_guest(&mut self.cluster, &self.checks.ledger, id);
                }
            }
            Event::Watch(watcher) => self.workload.watchers.watch(&mut self.cluster, &self.checks.ledger, watcher),
            Event::Lease => self.workload.leases.hold_leases(&mut self.cluster, &self.checks.elections),
            Event::Administer => self.workload.administrator.administer(&mut self.cluster),
            Event::Populate => self.workload.administrator.populate(&mut self.cluster)?,
            Event::Replace(gone, new) => self.workload.administrator.replace(&mut self.cluster, gone, new),
            Event::Maintain => self.workload.maintenance.maintain(&mut self.cluster),
            Event::Storm => self.fate.storm(&mut self.cluster),
            Event::Strike => self.fate.strike(&mut self.cluster)?,
            Event::Step => self.fate.take_step(&mut self.cluster, &mut self.workload, &self.checks)?,
            Event::Restart(id) => self.cluster.restart(id)?,
            Event::Resume(id) => self.cluster.resume(id),
            Event::MendDisk(id) => self.cluster.mend_disk(id),
            Event::MendLink(one, other) => self.cluster.mend_link(one, other),
            Event::Calm | Event::LastCalm => {
                self.fate.calm(&mut self.cluster, event == Event::LastCalm)?;
                self.notice_ended();
                self.workload.clients.renew_requests(&mut self.cluster);
            }
            Event::CheckWrites(begin) => self.workload.clients.check_writes(begin)?,
            Event::AskForReads => {
                self.checks.liveness.ask_for_reads(&mut self.cluster, self.fate.minority_leader.as_ref())
            }
            Event::CheckLeadersRead => self.checks.liveness.check_leaders_read(&self.cluster)?,
            Event::CheckReads => self.checks.liveness.check_reads(&mut self.cluster)?,
            Event::CopyDisk => self.relapse.copy_disk(&mut self.cluster),
            Event::Relapse => self.relapse.relapse(&mut self.cluster, &mut self.checks)?,
            Event::PlanInterruption => self.snapshots.plan_interruption(&mut self.cluster),
            Event::Silence => {
                self.workload.clients.silence(&mut self.cluster);
                self.workload.administrator.populate(&mut self.cluster)?;
            }
        }
        Ok(())
    }

    /// Runs members until none is runnable at the current time. One member can wake another.
    fn run_members(&mut self) -> Result<(), String> {
        loop {
            let (now, stirred) = (self.cluster.now, self.cluster.network.take_stirred());
            let is_due = |id: &Id, member: &mut Member| {
                stirred.contains(id) && member.runs() || member.due().is_some_and(|due| due <= now)
            };
            let due: Vec<Id> =
                self.cluster.members.iter_mut().filter_map(|(id, member)| is_due(id, member).then_some(*id)).collect();
            if due.is_empty() {
                return Ok(());
            }
            for id in due {
                self.run_member(id).map_err(|reason| format!("member {id}: {reason}"))?;
                self.notice_ended();
            }
        }
    }

    fn run_member(&mut self, id: Id) -> Result<(), String> {
        let Some(member) = self.cluster.members.get_mut(&id) else { return Ok(()) };
        let ended = member.run();
        let parts = member.checked_parts();
        self.cluster.retell(id);
        if let Some(panic) = said::take_panic() {
            return Err(panic);
        }
        self.follow_replacement(id)?;
        if let Some(parts) = parts {
            if let Some(elected) =
                self.checks.elections.check_leader(&self.cluster, parts.raft.term(), parts.raft.leader())?
            {
                self.fate.note_election(&mut self.cluster, elected);
            }
            self.checks.look_at(id, &parts)?;
            self.snapshots.check_snapshot(&mut self.cluster, &mut self.checks, &mut self.fate, id, &parts)?;
            bounds::check_load(&self.cluster, id, &parts)?;
        }
        self.workload.clients.take_answers(&mut self.cluster, &mut self.checks.ledger)?;
        self.workload.watchers.take_events(&mut self.cluster, &self.checks.ledger)?;
        self.workload.leases.check_leases(&mut self.cluster, &self.checks.ledger, &self.checks.elections)?;
        self.workload.maintenance.take_backups(&mut self.cluster, &self.checks.ledger)?;
        self.workload.administrator.take_changes(&mut self.cluster);
        match ended {
            _ if self.cluster.members.get(&id).is_some_and(|member| member.disk.is_cut_off()) => {
                self.snapshots.end_interrupted(&mut self.cluster, id)
            }
            Some(ended) => self.bury(id, ended)?,
            None => {
                self.fate.spring_ambush(&mut self.cluster, id);
                self.snapshots.interrupt_snapshot(&mut self.cluster, id, self.relapse.is_of(id), &self.fate)?;
            }
        }
        Ok(())
    }

    /// Tracks a member's automatic replacement. Fails if the member discards data that no fault has touched.
    fn follow_replacement(&mut self, id: Id) -> Result<(), String> {
        let has_relapsed = self.relapse.is_of(id);
        let Some(member) = self.cluster.members.get_mut(&id) else { return Ok(()) };
        if member.take_surrender() {
            let is_intact = member.is_sound() && !member.may_have_lost_all() && !has_relapsed;
            if is_intact && !member.has_successor() && !member.is_apart {
                return Err("it discards intact data".to_owned());
            }
            member.give_up();
        }
        if member.renew() {
            self.cluster.trace.log(
                self.cluster.now,
                Actor::Member(id),
                format_args!("rejoins as member {}", member.id),
            );
            self.snapshots.interrupt_next_snapshot(id);
        }
        Ok(())
    }

    /// Handles a process that has exited by itself. Fails if no fault justifies the exit.
    fn bury(&mut self, id: Id, ended: Ended) -> Result<(), String> {
        self.cluster.log(Actor::Member(id), &ended);
        let had_to_work = self.cluster.members.get(&id).is_some_and(Member::has_to_work);
        self.cluster.end_process(id, Death::Killed);
        match ended {
            Ended::Failed(reason) if had_to_work => return Err(format!("it has failed on a working disk: {reason}")),
            Ended::Failed(_) => self.cluster.agenda.add(self.cluster.now + RESTART, Event::Restart(id)),
            Ended::DataLost(_) => self.cluster.restart(id)?,
            Ended::OthersLost(reason) => return Err(reason),
            Ended::Removed => {
                if let Some(member) = self.cluster.members.get_mut(&id) {
                    member.is_removed = true;
                }
            }
        }
        Ok(())
    }

    /// Notifies the checks and the clients of processes that have exited.
    fn notice_ended(&mut self) {
        for id in self.cluster.take_ended() {
            self.checks.forget(id);
            self.workload.clients.lose_requests(&mut self.cluster, id);
            self.workload.watchers.lose_watchers(&mut self.cluster, id);
        }
    }

    /// Runs the final checks: members have converged, watchers have caught up, leases have expired, and nothing has
    /// leaked.
    fn check_end(&mut self) -> Result<(), String> {
        let newest = self.checks.ledger.newest();
        let Some(most_advanced) = self.cluster.most_advanced() else {
            return Err("no member runs at the end".to_owned());
        };
        self.relapse.check_relapse(&self.cluster)?;
        if self.cluster.voters().are_changing() {
            return Err("the cluster is still in joint consensus at the end".to_owned());
        }
        let members: Vec<Id> = most_advanced.raft.status().members.iter().map(|member| member.id).collect();
        for id in &members {
            let member = self.cluster.members.get(&machine_of(*id)).filter(|member| member.id == *id);
            let revision = member.and_then(Member::parts).map(|parts| parts.store.revision());
            if revision != Some(newest) {
                return Err(format!("member {id} ends at revision {revision:?}, and the cluster at {newest}"));
            }
        }
        for (host, member) in &self.cluster.members {
            if member.runs() && !members.contains(&member.id) {
                return Err(format!("member {host} still runs, although it was removed"));
            }
            bounds::check_bounds(&self.cluster, *host)?;
        }
        snapshots::compare_stores(&self.cluster)?;
        self.workload.watchers.check_watchers(&self.checks.ledger)?;
        self.workload.leases.check_ended_leases()?;
        self.cluster.trace.add(self.cluster.network.digest());
        Ok(())
    }
}
