//! Scenarios: fault phases with a fixed sequence of faults. Each reaches a state that random faults almost never do.
//!
//! A scenario acts on the initial leader and on one of its followers, the target.

use std::time::Duration;

use quorate_consensus::Change;

use crate::Id;
use crate::checks::Checks;
use crate::cluster::Cluster;
use crate::environment::disk::LostFiles;
use crate::environment::network::url;
use crate::event_queue::Event;
use crate::faults::data_loss;
use crate::faults::nemesis::{MS, Nemesis, SECOND};
use crate::member::Crash;
use crate::workload::Workload;

static SCENARIOS: [ScenarioSpec; 7] = [
    ScenarioSpec {
        name: "former leaders that wake up",
        min_voters: 3,
        steps: &[
            (Trigger::Delay(MS), pause_leader),
            (Trigger::Election, write_at_leader),
            (Trigger::Delay(Duration::from_millis(100)), read_at_old_leader),
        ],
    },
    ScenarioSpec {
        name: "leaders that commit nothing",
        min_voters: 3,
        steps: &[
            (Trigger::Delay(MS), write_at_isolated_leader),
            (Trigger::Delay(Duration::from_millis(100)), restart_all),
            (Trigger::Election, read_with_slow_followers),
            (Trigger::Delay(Duration::from_millis(100)), restart_followers_without_leader),
            (Trigger::Election, write_at_leader),
        ],
    },
    // Figure 8 of the Raft paper.
    ScenarioSpec {
        name: "discarded entries that return",
        min_voters: 5,
        steps: &[
            (Trigger::Delay(MS), write_in_minority),
            (Trigger::Election, connect_leaders_only),
            (Trigger::Delay(SECOND), connect_target),
            (Trigger::Election, write_at_leader),
        ],
    },
    ScenarioSpec {
        name: "failed copies for snapshots",
        min_voters: 3,
        steps: &[
            (Trigger::Delay(MS), kill_target),
            (Trigger::Delay(SNAPSHOT_LAG), restart_target_and_fail_checkpoint),
            (Trigger::Delay(SECOND), require_target_for_quorum),
        ],
    },
    ScenarioSpec {
        name: "transfers to members that lag",
        min_voters: 3,
        steps: &[
            (Trigger::Delay(MS), kill_target),
            (Trigger::Delay(SNAPSHOT_LAG), transfer_leadership_to_target),
            (Trigger::Delay(SECOND), require_target_for_quorum),
        ],
    },
    ScenarioSpec {
        name: "stores lost after snapshots",
        min_voters: 3,
        steps: &[
            (Trigger::Delay(MS), delete_target_wal),
            (Trigger::Snapshot, write_at_leader),
            (Trigger::Delay(Duration::from_millis(100)), delete_target_store),
        ],
    },
    ScenarioSpec {
        name: "removals before the first entry",
        min_voters: 3,
        steps: &[(Trigger::Delay(MS), add_isolated_member), (Trigger::Delay(SECOND), remove_new_member)],
    },
];

/// Downtime after which a member lags so far that it needs a snapshot.
const SNAPSHOT_LAG: Duration = Duration::from_secs(4);
/// Number of uncommitted entries that a partitioned leader appends. It is high so that the next leader's Raft log is
/// still shorter when reads are checked. A read that waits for the index of a discarded entry then hangs, and fails the
/// check.
const UNCOMMITTED_ENTRIES: usize = 40;

struct ScenarioSpec {
    /// Name of the fault in reports.
    name: &'static str,
    /// Minimum number of voters that the scenario needs.
    min_voters: usize,
    steps: &'static [Step],
}

type Step = (Trigger, fn(&mut StepContext, &Roles) -> Result<(), String>);

/// The state that a scenario step can access.
struct StepContext<'a> {
    cluster: &'a mut Cluster,
    workload: &'a mut Workload,
    checks: &'a Checks,
    kept_down: &'a mut Vec<Id>,
}

/// The condition that starts a scenario step.
enum Trigger {
    /// A random delay between half of this duration and all of it.
    Delay(Duration),
    /// A member has become the leader, and the others don't know it yet.
    Election,
    /// The target follower has installed a snapshot.
    Snapshot,
}

/// A running scenario.
pub struct Scenario {
    name: &'static str,
    /// The steps that are left.
    steps: &'static [Step],
    roles: Roles,
}

/// The machines that a scenario acts on.
#[derive(Clone)]
struct Roles {
    voters: Vec<Id>,
    /// The initial leader, and the follower that the scenario targets.
    old_leader: Id,
    target: Id,
    /// The leader that was elected last.
    leader: Id,
    /// A machine that has no member yet.
    new_member: Id,
}

impl Roles {
    fn except(&self, excluded: &[Id]) -> Vec<Id> {
        self.voters.iter().copied().filter(|id| !excluded.contains(id)).collect()
    }
}

impl Nemesis {
    /// Starts a random scenario. Returns false unless the cluster has a leader and all voters are healthy.
    pub fn start_scenario(&mut self, cluster: &mut Cluster) -> bool {
        let (voters, running) = (Vec::from_iter(cluster.voters().machines()), cluster.running());
        let Some(leader) = cluster.known_leader().filter(|leader| voters.contains(leader)) else { return false };
        if !cluster.tolerates_data_loss() || !voters.iter().all(|id| running.contains(id)) {
            return false;
        }
        let specs: Vec<&ScenarioSpec> = SCENARIOS.iter().filter(|spec| spec.min_voters <= voters.len()).collect();
        let followers: Vec<Id> = voters.iter().copied().filter(|id| *id != leader).collect();
        let random = &mut self.random;
        let (Some(spec), Some(target)) = (random.pick(&specs), random.pick(&followers)) else { return false };
        cluster.log_fault(format_args!("a scenario starts with leader {leader} and target {target}: {}", spec.name));
        let roles = Roles { voters, old_leader: leader, target, leader, new_member: cluster.next_id() };
        self.scenario = Some(Scenario { name: spec.name, steps: spec.steps, roles });
        self.schedule_step(cluster);
        true
    }

    /// Notifies the scenario that the member on machine `leader` has won an election.
    pub fn on_election(&mut self, cluster: &mut Cluster, leader: Id) {
        let Some(scenario) = &mut self.scenario else { return };
        scenario.roles.leader = leader;
        if let [(Trigger::Election, _), ..] = scenario.steps {
            cluster.event_queue.schedule(cluster.now, Event::ScenarioStep);
        }
    }

    /// Returns the machine whose snapshot a scenario waits for.
    pub fn awaited_snapshot(&self) -> Option<Id> {
        let scenario = self.scenario.as_ref()?;
        matches!(scenario.steps, [(Trigger::Snapshot, _), ..]).then_some(scenario.roles.target)
    }

    /// Notifies the scenario that the member on `host` has installed a snapshot.
    pub fn on_snapshot_installed(&mut self, cluster: &mut Cluster, host: Id) {
        if self.awaited_snapshot() == Some(host) {
            cluster.event_queue.schedule(cluster.now, Event::ScenarioStep);
        }
    }

    pub fn run_step(&mut self, cluster: &mut Cluster, workload: &mut Workload, checks: &Checks) -> Result<(), String> {
        let Some(scenario) = &mut self.scenario else { return Ok(()) };
        let Some(((_, act), rest)) = scenario.steps.split_first() else { return Ok(()) };
        scenario.steps = rest;
        let roles = scenario.roles.clone();
        act(&mut StepContext { cluster, workload, checks, kept_down: &mut self.kept_down }, &roles)?;
        self.schedule_step(cluster);
        Ok(())
    }

    /// Schedules the next step or, after the last one, the recovery phase. Only completed scenarios are counted in the
    /// report.
    fn schedule_step(&mut self, cluster: &mut Cluster) {
        let Some(Scenario { name, steps, .. }) = self.scenario else { return };
        match steps {
            [(Trigger::Delay(time), _), ..] => {
                cluster.event_queue.schedule(cluster.now + self.random.duration(*time / 2, *time), Event::ScenarioStep);
            }
            [(Trigger::Election | Trigger::Snapshot, _), ..] => {}
            [] => {
                cluster.count_fault(name);
                cluster
                    .event_queue
                    .schedule(cluster.now + self.random.duration(100 * MS, SECOND), Event::StartRecoveryPhase);
            }
        }
    }
}

fn pause_leader(context: &mut StepContext, roles: &Roles) -> Result<(), String> {
    context.cluster.partition(&[roles.old_leader], &roles.except(&[roles.old_leader]));
    if let Some(member) = context.cluster.members.get_mut(&roles.old_leader) {
        member.pause();
    }
    Ok(())
}

fn write_at_leader(context: &mut StepContext, roles: &Roles) -> Result<(), String> {
    context.workload.clients.one_shot_put(context.cluster, &context.checks.history, roles.leader);
    Ok(())
}

/// Tests for stale reads: resumes the paused old leader, and sends it a read and lease renewals. It can reach the
/// followers but not the new leader, so it must learn from the followers that it was deposed.
fn read_at_old_leader(context: &mut StepContext, roles: &Roles) -> Result<(), String> {
    context.cluster.heal_partition(roles.old_leader, &roles.except(&[roles.old_leader, roles.leader]));
    context.cluster.resume(roles.old_leader);
    context.workload.clients.one_shot_get(context.cluster, &context.checks.history, roles.old_leader);
    context.workload.leases.renew_leases(context.cluster, &context.checks.elections, roles.old_leader);
    Ok(())
}

fn write_at_isolated_leader(context: &mut StepContext, roles: &Roles) -> Result<(), String> {
    context.cluster.phase.is_read_mostly = true;
    context.cluster.partition(&[roles.old_leader], &roles.except(&[roles.old_leader]));
    (0..UNCOMMITTED_ENTRIES).for_each(|_| {
        context.workload.clients.one_shot_put(context.cluster, &context.checks.history, roles.old_leader)
    });
    Ok(())
}

/// Heals the partition and restarts all voters. The old leader has the longest Raft log, so it is usually re-elected.
fn restart_all(context: &mut StepContext, roles: &Roles) -> Result<(), String> {
    roles.voters.iter().for_each(|id| context.cluster.crash(*id, Crash::Killed));
    context.cluster.heal_partition(roles.old_leader, &roles.except(&[roles.old_leader]));
    roles.voters.iter().try_for_each(|id| context.cluster.restart(*id))
}

/// Slows down the followers' disks and sends a read to the new leader. The read must wait until the leader's first
/// entry commits.
fn read_with_slow_followers(context: &mut StepContext, roles: &Roles) -> Result<(), String> {
    for id in roles.except(&[roles.leader]) {
        if let Some(member) = context.cluster.members.get_mut(&id) {
            member.disk.set_max_latency(2 * SECOND);
        }
    }
    context.workload.clients.one_shot_get(context.cluster, &context.checks.history, roles.leader);
    Ok(())
}

/// Partitions the leader and restarts its followers, which lose their unwritten entries and elect a new leader.
fn restart_followers_without_leader(context: &mut StepContext, roles: &Roles) -> Result<(), String> {
    let followers = roles.except(&[roles.leader]);
    context.cluster.partition(&[roles.leader], &followers);
    followers.into_iter().try_for_each(|id| {
        context.cluster.crash(id, Crash::Killed);
        context.cluster.heal_disk(id);
        context.cluster.restart(id)
    })
}

/// Partitions the leader and the target follower from the rest, and sends a put that only these two can append.
fn write_in_minority(context: &mut StepContext, roles: &Roles) -> Result<(), String> {
    let minority = [roles.old_leader, roles.target];
    context.cluster.partition(&minority, &roles.except(&minority));
    context.workload.clients.one_shot_put(context.cluster, &context.checks.history, roles.target);
    Ok(())
}

/// Partitions the new leader from all voters except the old leader. The old leader's uncommitted entry is then
/// overwritten, while one follower still has a copy (Figure 8 of the Raft paper).
fn connect_leaders_only(context: &mut StepContext, roles: &Roles) -> Result<(), String> {
    context.cluster.partition(&[roles.leader], &roles.except(&[roles.leader, roles.old_leader]));
    context.cluster.heal_partition(roles.leader, &[roles.old_leader]);
    Ok(())
}

/// Reconnects the follower that still has the old leader's uncommitted entry to all voters except the old and new
/// leaders. It has the longest Raft log among them, so it is elected. It then commits the entry, although the old
/// leader has discarded it.
fn connect_target(context: &mut StepContext, roles: &Roles) -> Result<(), String> {
    context.cluster.partition(&[roles.target], &[roles.old_leader]);
    context.cluster.heal_partition(roles.target, &roles.except(&[roles.target, roles.old_leader, roles.leader]));
    Ok(())
}

fn kill_target(context: &mut StepContext, roles: &Roles) -> Result<(), String> {
    context.cluster.phase.is_read_mostly = false;
    context.cluster.crash(roles.target, Crash::Killed);
    Ok(())
}

fn restart_target_and_fail_checkpoint(context: &mut StepContext, roles: &Roles) -> Result<(), String> {
    if let Some(member) = context.cluster.members.get(&roles.leader) {
        member.disk.fail_next_checkpoint();
    }
    context.cluster.restart(roles.target)
}

/// Transfers leadership to the target follower, which is down. Kills the other followers, so that none can take over.
fn transfer_leadership_to_target(context: &mut StepContext, roles: &Roles) -> Result<(), String> {
    roles.except(&[roles.leader]).into_iter().for_each(|id| context.cluster.crash(id, Crash::Killed));
    context.workload.maintenance.move_leader(context.cluster, roles.target);
    Ok(())
}

/// Deletes a follower's WAL, so that it rejoins as an empty member and needs a snapshot. Also slows down its disk, so
/// that the next fault can strike after the snapshot is installed but before the WAL records it.
fn delete_target_wal(context: &mut StepContext, roles: &Roles) -> Result<(), String> {
    data_loss::delete_files(context.cluster, roles.target, LostFiles::Wal)?;
    if let Some(member) = context.cluster.members.get_mut(&roles.target) {
        member.disk.set_fixed_latency(300 * MS);
    }
    context.cluster.restart(roles.target)
}

/// Deletes the store of a follower that has just installed its first snapshot. The follower then looks like a new
/// member, and can't detect the loss itself. The leader must detect it, because the follower has acknowledged the
/// snapshot.
fn delete_target_store(context: &mut StepContext, roles: &Roles) -> Result<(), String> {
    match context.cluster.have_intact_data(roles.except(&[roles.target])) {
        true => data_loss::delete_files(context.cluster, roles.target, LostFiles::Store),
        false => Ok(()),
    }
}

fn add_isolated_member(context: &mut StepContext, roles: &Roles) -> Result<(), String> {
    let id = roles.new_member;
    context.cluster.partition(&[id], &roles.voters);
    context
        .workload
        .administrator
        .request_change(context.cluster, Change::Add { id, peer_urls: vec![url(id)], learner: true });
    Ok(())
}

/// Removes the new member before it has received any entry. No leader will contact it, so it must discover its removal
/// by itself.
fn remove_new_member(context: &mut StepContext, roles: &Roles) -> Result<(), String> {
    context.workload.administrator.request_change(context.cluster, Change::Remove(roles.new_member));
    Ok(())
}

/// Keeps other followers down in the recovery phase, so that writes succeed only once the target follower has caught
/// up.
fn require_target_for_quorum(context: &mut StepContext, roles: &Roles) -> Result<(), String> {
    *context.kept_down = roles.except(&[roles.leader, roles.target]);
    Ok(())
}
