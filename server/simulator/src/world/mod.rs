//! The event loop, which owns the cluster, the workload, the nemesis and the checks. Time jumps from one event to the
//! next.

pub(crate) mod scripts;

use std::time::Duration;

use crate::checks::{Checks, bounds};
use crate::cluster::Cluster;
use crate::environment::kernel;
use crate::environment::network::Network;
use crate::event_queue::Event;
use crate::faults::disk_rollback::{DiskRollback, ROLLBACK_DELAY};
use crate::faults::late_delivery;
use crate::faults::nemesis::Nemesis;
use crate::faults::snapshots::{self, SnapshotFaults};
use crate::member::flags::Flags;
use crate::member::process::ProcessExit;
use crate::member::{Crash, Member, machine_of};
use crate::random::Random;
use crate::simulation::{Options, Report};
use crate::trace::{Actor, Trace};
use crate::workload::Workload;
use crate::workload::administrator::Administrator;
use crate::workload::clients::Clients;
use crate::workload::leases::Leases;
use crate::workload::maintenance::Maintenance;
use crate::workload::tenants::Tenants;
use crate::workload::watchers::Watchers;
use crate::world::scripts::Script;
use crate::{Id, Time, log_capture};

/// Time before the first faults, in which the members elect a leader.
const WARM_UP: Duration = Duration::from_secs(4);
/// Length of the final recovery phase, in which the members converge, and of the idle period at its end.
const FINAL_PHASE: Duration = Duration::from_secs(14);
const IDLE_PERIOD: Duration = Duration::from_secs(5);
/// Time in which an idle member removes the rows of a compaction.
const MAX_COMPACTION_TIME: Duration = Duration::from_secs(1);
/// Longer than a slow client needs to create all watches of its stream.
const MAX_WATCH_PAUSE: Duration = Duration::from_secs(2);
/// Delay before a supervisor restarts a member that has exited by itself.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// Dispatches each event to the workload, the nemesis or the checks. None of them depends on this type.
pub struct World {
    cluster: Cluster,
    workload: Workload,
    checks: Checks,
    nemesis: Nemesis,
    rollback: DiskRollback,
    snapshots: SnapshotFaults,
    script: Option<Script>,
    end: Time,
}

impl World {
    /// Creates a simulation without members. It lasts `length`, unless it runs a script.
    pub fn new(Options { seed, length, is_takeover, script, is_traced }: Options) -> Self {
        // Reordering these random draws changes the behaviour of every seed.
        let mut random = Random::new(seed);
        let network = Network::new(random.split());
        let workload = Workload {
            clients: Clients::new(random.split()),
            watchers: Watchers::new(random.split()),
            leases: Leases::new(random.split()),
            tenants: Tenants::new(Random::new(!seed)),
            administrator: Administrator::new(random.split()),
            maintenance: Maintenance::new(random.split()),
        };
        let (nemesis, rollback) = (Nemesis::new(random.split()), DiskRollback::new(random.split()));
        let snapshots = SnapshotFaults::new(random.split());
        let has_periodic_jobs = random.chance(50);
        // Always draw, so that naming the script that a seed would choose reproduces its run.
        let script = script.or(Script::choose(seed, is_takeover, &mut random));
        let flags =
            Flags { has_periodic_jobs, is_takeover: script.is_some_and(Script::is_takeover), ..Flags::default() };
        let end = length.max(WARM_UP + FINAL_PHASE);
        let cluster = Cluster::new(network, flags, Trace::new(is_traced), random);
        Self { cluster, workload, checks: Checks::default(), nemesis, rollback, snapshots, script, end }
    }

    /// Runs the simulation, and reports its result.
    pub fn report(&mut self, seed: u64) -> Report {
        let finding = self.run().err().map(|reason| format!("after {:?}: {reason}", self.cluster.now));
        let faults = self.cluster.faults.iter().map(|(kind, count)| ((*kind).to_owned(), *count)).collect();
        let (trace, responses) = (self.cluster.trace.hash(), self.workload.clients.responses);
        Report { seed, trace, responses, faults, marks: quorate_machine::marks::coverage(), finding }
    }

    /// Runs until the end, or until a check fails.
    fn run(&mut self) -> Result<(), String> {
        if let Some(script) = self.script {
            return self.run_script(script);
        }
        self.cluster.bootstrap()?;
        self.start_workload();
        self.schedule_phases();
        self.run_until(self.end)?;
        self.check_final_state()
    }

    fn start_workload(&mut self) {
        for client in self.workload.clients.indexes() {
            self.cluster.event_queue.schedule(Time::ZERO, Event::Request(client));
        }
        for watcher in self.workload.watchers.indexes() {
            self.cluster.event_queue.schedule(Time::ZERO, Event::Watch(watcher));
        }
    }

    fn schedule_phases(&mut self) {
        self.cluster.event_queue.schedule(Time::ZERO, Event::Lease);
        self.cluster.event_queue.schedule(Time::ZERO, Event::Tenant);
        self.cluster.event_queue.schedule(WARM_UP, Event::ChangeMembership);
        self.cluster.event_queue.schedule(WARM_UP, Event::Maintain);
        self.cluster.event_queue.schedule(WARM_UP, Event::CheckWrites(Time::ZERO));
        self.cluster.event_queue.schedule(WARM_UP, Event::StartFaultPhase);
        self.cluster.event_queue.schedule(WARM_UP, Event::ArmSnapshotFault);
        self.cluster.event_queue.schedule(self.end - FINAL_PHASE, Event::StartFinalPhase);
        self.cluster.event_queue.schedule(self.end - IDLE_PERIOD, Event::StopWorkload);
        self.cluster.event_queue.schedule(self.end - IDLE_PERIOD - 4 * ROLLBACK_DELAY, Event::CopyDisk);
    }

    /// Runs until `end`, or until a check fails.
    fn run_until(&mut self, end: Time) -> Result<(), String> {
        self.run_while(end, |_| true)
    }

    /// Like [`run_until`](Self::run_until), but stops at the first moment at which the condition doesn't hold.
    fn run_while(&mut self, end: Time, holds: impl Fn(&Self) -> bool) -> Result<(), String> {
        // A script may have killed processes since the last call.
        self.notify_exits();
        while self.cluster.now < end && holds(self) {
            let members = self.cluster.members.values_mut().filter_map(Member::due).min();
            let next = [members, self.cluster.network.next_arrival(), self.cluster.event_queue.next_time()]
                .into_iter()
                .flatten()
                .min();
            // If no event is pending, jump to `end`.
            self.cluster.now = next.unwrap_or(end).clamp(self.cluster.now, end);
            kernel::set_time(self.cluster.now);
            while let Some(event) = self.cluster.event_queue.pop_due(self.cluster.now) {
                self.dispatch(event)?;
                self.notify_exits();
            }
            self.cluster.network.deliver(self.cluster.now);
            self.run_members()?;
        }
        Ok(())
    }

    fn dispatch(&mut self, event: Event) -> Result<(), String> {
        match event {
            Event::Request(client) => self.workload.clients.request(&mut self.cluster, &self.checks.history, client),
            Event::RequestTimeout(client, number) => self.workload.clients.time_out(&mut self.cluster, client, number),
            Event::OneShotPut => self.workload.clients.one_shot_put_to_any(&mut self.cluster, &self.checks.history),
            Event::OneShotPutToAll => {
                for id in self.cluster.running() {
                    self.workload.clients.one_shot_put(&mut self.cluster, &self.checks.history, id);
                }
            }
            Event::OneShotPutTo(id) => self.workload.clients.one_shot_put(&mut self.cluster, &self.checks.history, id),
            Event::OneShotGetFrom(id) => {
                self.workload.clients.one_shot_get(&mut self.cluster, &self.checks.history, id)
            }
            Event::Watch(watcher) => self.workload.watchers.watch(&mut self.cluster, &self.checks.history, watcher),
            Event::Lease => self.workload.leases.run_random_operation(&mut self.cluster, &self.checks.elections),
            Event::Tenant => {
                let Workload { tenants, clients, .. } = &mut self.workload;
                tenants.run_random_operation(&mut self.cluster, clients, &self.checks.history);
            }
            Event::ChangeMembership => self.workload.administrator.change_membership(&mut self.cluster),
            Event::StartNewMembers => self.workload.administrator.start_new_members(&mut self.cluster)?,
            Event::Replace(old, new) => self.workload.administrator.replace(&mut self.cluster, old, new),
            Event::Maintain => self.workload.maintenance.maintain(&mut self.cluster),
            Event::StartFaultPhase => self.nemesis.start_fault_phase(&mut self.cluster),
            Event::InjectFault => self.nemesis.inject_fault(&mut self.cluster)?,
            Event::DeliverLate => self.nemesis.deliver_late(&mut self.cluster),
            Event::HoldLink(from, to) => late_delivery::hold_link(&mut self.cluster, from, to),
            Event::ReleasePacket(from, to) => {
                late_delivery::release_packet(&mut self.cluster, &mut self.nemesis.random, from, to)
            }
            Event::ScenarioStep => self.nemesis.run_step(&mut self.cluster, &mut self.workload, &self.checks)?,
            Event::Restart(id) => self.cluster.restart(id)?,
            Event::Resume(id) => self.cluster.resume(id),
            Event::HealDisk(id) => self.cluster.heal_disk(id),
            Event::HealLink(one, other) => self.cluster.heal_link(one, other),
            Event::StartRecoveryPhase | Event::StartFinalPhase => {
                self.nemesis.start_recovery_phase(&mut self.cluster, event == Event::StartFinalPhase)?;
                self.notify_exits();
                self.workload.clients.restart_requests(&mut self.cluster);
            }
            Event::CheckWrites(since) => self.workload.clients.check_writes(since)?,
            Event::SendReads => {
                self.checks.liveness.send_reads(&mut self.cluster, self.nemesis.minority_leader.as_ref())
            }
            Event::CheckLeaderRead => self.checks.liveness.check_leader_read(&self.cluster)?,
            Event::CheckReads => self.checks.liveness.check_reads(&mut self.cluster)?,
            Event::CopyDisk => self.rollback.copy_disk(&mut self.cluster),
            Event::RollBackDisk => self.rollback.roll_back(&mut self.cluster, &mut self.checks)?,
            Event::ArmSnapshotFault => self.snapshots.arm_random_member(&mut self.cluster),
            Event::StopWorkload => {
                self.workload.clients.stop(&mut self.cluster);
                self.workload.administrator.start_new_members(&mut self.cluster)?;
            }
        }
        Ok(())
    }

    /// Runs members until none is runnable at the current time. One member can wake another.
    fn run_members(&mut self) -> Result<(), String> {
        loop {
            let (now, runnable) = (self.cluster.now, self.cluster.network.take_runnable());
            let is_due = |id: &Id, member: &mut Member| {
                runnable.contains(id) && member.is_running() || member.due().is_some_and(|due| due <= now)
            };
            let due: Vec<Id> =
                self.cluster.members.iter_mut().filter_map(|(id, member)| is_due(id, member).then_some(*id)).collect();
            if due.is_empty() {
                return Ok(());
            }
            for id in due {
                self.run_member(id).map_err(|reason| format!("member {id}: {reason}"))?;
                self.notify_exits();
            }
        }
    }

    fn run_member(&mut self, id: Id) -> Result<(), String> {
        let Some(member) = self.cluster.members.get_mut(&id) else { return Ok(()) };
        let exit = member.run();
        let components = member.components_for_checks();
        self.cluster.trace_member_logs(id);
        if let Some(panic) = log_capture::take_panic() {
            return Err(panic);
        }
        self.track_replacement(id)?;
        if let Some(components) = components {
            if let Some(elected) =
                self.checks.elections.check_leader(&self.cluster, components.raft.term(), components.raft.leader())?
            {
                self.nemesis.on_election(&mut self.cluster, elected);
            }
            self.checks.check_member(id, &components)?;
            self.snapshots.check_snapshot(&mut self.cluster, &mut self.checks, &mut self.nemesis, id, &components)?;
            bounds::check_busy(&self.cluster, id, &components)?;
        }
        self.workload.clients.check_responses(&mut self.cluster, &mut self.checks.history)?;
        self.workload.watchers.check_notifications(&mut self.cluster, &self.checks.history)?;
        self.workload.leases.check_leases(&mut self.cluster, &self.checks.history, &self.checks.elections)?;
        self.workload.maintenance.check_results(&mut self.cluster, &self.checks.history)?;
        self.workload.administrator.trace_results(&mut self.cluster);
        match exit {
            _ if self.cluster.members.get(&id).is_some_and(|member| member.disk.reached_crash_point()) => {
                self.snapshots.crash_interrupted(&mut self.cluster, id)
            }
            Some(exit) => self.handle_exit(id, exit)?,
            None => {
                self.nemesis.trigger_vote_crash(&mut self.cluster, id);
                self.snapshots.interrupt_snapshot(&mut self.cluster, id, self.rollback.affects(id), &self.nemesis)?;
            }
        }
        Ok(())
    }

    /// Tracks a member's automatic replacement. Fails if the member discards data that no fault has touched.
    fn track_replacement(&mut self, id: Id) -> Result<(), String> {
        let is_rolled_back = self.rollback.affects(id);
        let Some(member) = self.cluster.members.get_mut(&id) else { return Ok(()) };
        if member.take_replacement_request() {
            let is_intact = member.is_intact() && !member.may_have_lost_all() && !is_rolled_back;
            if is_intact && !member.has_successor() && !member.is_forked {
                return Err("it discards intact data".to_owned());
            }
            member.mark_replacing();
        }
        if member.refresh_id() {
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
    fn handle_exit(&mut self, id: Id, exit: ProcessExit) -> Result<(), String> {
        self.cluster.log(Actor::Member(id), &exit);
        let must_not_fail = self.cluster.members.get(&id).is_some_and(Member::must_not_fail);
        self.cluster.crash(id, Crash::Killed);
        match exit {
            ProcessExit::Failed(reason) if must_not_fail => {
                return Err(format!("it has failed on a working disk: {reason}"));
            }
            ProcessExit::Failed(_) => {
                self.cluster.event_queue.schedule(self.cluster.now + RESTART_DELAY, Event::Restart(id))
            }
            ProcessExit::DataLost(_) => self.cluster.restart(id)?,
            ProcessExit::OthersLost(reason) => return Err(reason),
            ProcessExit::Removed => {
                if let Some(member) = self.cluster.members.get_mut(&id) {
                    member.is_removed = true;
                }
            }
        }
        Ok(())
    }

    /// Notifies the checks and the clients of processes that have exited.
    fn notify_exits(&mut self) {
        for id in self.cluster.take_exited() {
            self.checks.reset_member(id);
            self.workload.clients.on_member_exit(&mut self.cluster, id);
            self.workload.watchers.on_member_exit(&mut self.cluster, id);
        }
    }

    /// Runs while lagging watchers advance. With a slow client and small batches, that can take many seconds.
    fn wait_for_watchers(&mut self) -> Result<(), String> {
        let mut before = Vec::new();
        while self.workload.watchers.check_caught_up(&self.checks.history).is_err()
            && self.workload.watchers.progress() != before
        {
            before = self.workload.watchers.progress();
            self.run_until(self.cluster.now + MAX_WATCH_PAUSE)?;
        }
        Ok(())
    }

    /// Runs the final checks: members have converged, watchers have caught up, leases have expired, and nothing has
    /// leaked.
    fn check_final_state(&mut self) -> Result<(), String> {
        self.wait_for_watchers()?;
        // Auto-compaction continues while the cluster is idle. Until its fsync, a WAL may exceed its memory limit.
        self.run_while(self.cluster.now + MAX_COMPACTION_TIME, |world| {
            snapshots::is_compacting(&world.cluster)
                || world.cluster.members.values().any(|member| member.disk.exceeds_tail_limit())
        })?;
        let newest = self.checks.history.latest_revision();
        let Some(most_advanced) = self.cluster.most_advanced() else {
            return Err("no member runs at the end".to_owned());
        };
        self.rollback.check_detected(&self.cluster)?;
        if self.cluster.voters().is_joint() {
            return Err("the cluster is still in joint consensus at the end".to_owned());
        }
        let members: Vec<Id> = most_advanced.raft.status().members.iter().map(|member| member.id).collect();
        for id in &members {
            let member = self.cluster.members.get(&machine_of(*id)).filter(|member| member.id == *id);
            let revision = member.and_then(Member::components).map(|components| components.store.revision());
            if revision != Some(newest) {
                return Err(format!("member {id} ends at revision {revision:?}, and the cluster at {newest}"));
            }
        }
        for (host, member) in &self.cluster.members {
            if member.is_running() && !members.contains(&member.id) {
                return Err(format!("member {host} still runs, although it was removed"));
            }
            bounds::check_idle(&self.cluster, *host)?;
        }
        snapshots::compare_stores(&self.cluster)?;
        self.workload.watchers.check_caught_up(&self.checks.history)?;
        self.workload.leases.check_all_expired()?;
        self.cluster.trace.add(self.cluster.network.digest());
        Ok(())
    }
}
