//! Scenarios: fault phases with a fixed sequence of faults. Each reaches a state that random faults almost never do.
//!
//! A scenario acts on the initial leader and on one of its followers, the target.

use std::time::Duration;

use quorate_consensus::Change;

use crate::Id;
use crate::agenda::Event;
use crate::checks::Checks;
use crate::cluster::Cluster;
use crate::environment::disk::Lost;
use crate::environment::network::url;
use crate::faults::damage;
use crate::faults::fate::{Fate, MS, SECOND};
use crate::member::Death;
use crate::workload::Workload;

static PLANS: [Plan; 7] = [
    Plan {
        name: "former leaders that wake up",
        voters: 3,
        steps: &[
            (Cue::Within(MS), pause_leader),
            (Cue::Election, write_at_leader),
            (Cue::Within(Duration::from_millis(100)), ask_former_leader),
        ],
    },
    Plan {
        name: "leaders that commit nothing",
        voters: 3,
        steps: &[
            (Cue::Within(MS), write_at_isolated_leader),
            (Cue::Within(Duration::from_millis(100)), restart_all),
            (Cue::Election, read_beside_slow_followers),
            (Cue::Within(Duration::from_millis(100)), restart_followers_without_leader),
            (Cue::Election, write_at_leader),
        ],
    },
    // Figure 8 of the Raft paper.
    Plan {
        name: "discarded entries that return",
        voters: 5,
        steps: &[
            (Cue::Within(MS), write_in_minority),
            (Cue::Election, connect_leaders_only),
            (Cue::Within(SECOND), connect_witness),
            (Cue::Election, write_at_leader),
        ],
    },
    Plan {
        name: "failed copies for snapshots",
        voters: 3,
        steps: &[
            (Cue::Within(MS), leave_witness_behind),
            (Cue::Within(FALLING_BEHIND), restart_witness_and_fail_copy),
            (Cue::Within(SECOND), depend_on_witness),
        ],
    },
    Plan {
        name: "transfers to members that lag",
        voters: 3,
        steps: &[
            (Cue::Within(MS), leave_witness_behind),
            (Cue::Within(FALLING_BEHIND), hand_over_to_witness),
            (Cue::Within(SECOND), depend_on_witness),
        ],
    },
    Plan {
        name: "stores lost after snapshots",
        voters: 3,
        steps: &[
            (Cue::Within(MS), let_witness_begin_anew),
            (Cue::Snapshot, write_at_leader),
            (Cue::Within(Duration::from_millis(100)), take_store_from_witness),
        ],
    },
    Plan {
        name: "removals before the first entry",
        voters: 3,
        steps: &[(Cue::Within(MS), add_isolated_newcomer), (Cue::Within(SECOND), remove_newcomer)],
    },
];

/// Downtime after which a member lags so far that it needs a snapshot.
const FALLING_BEHIND: Duration = Duration::from_secs(4);
/// Number of entries that an isolated leader appends. Enough to keep its successor's Raft log shorter until the read
/// check.
const UNCOMMITTED: usize = 40;

struct Plan {
    /// Name of the fault in reports.
    name: &'static str,
    /// Minimum number of voters that the scenario needs.
    voters: usize,
    steps: &'static [Step],
}

type Step = (Cue, fn(&mut Stage, &Roles) -> Result<(), String>);

/// The state that a scenario step can access.
struct Stage<'a> {
    cluster: &'a mut Cluster,
    workload: &'a mut Workload,
    checks: &'a Checks,
    absent: &'a mut Vec<Id>,
}

/// The condition that starts a scenario step.
enum Cue {
    /// A random delay between half of this duration and all of it.
    Within(Duration),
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
    former: Id,
    witness: Id,
    /// The leader that was elected last.
    leader: Id,
    /// A machine that has no member yet.
    newcomer: Id,
}

impl Roles {
    fn except(&self, some: &[Id]) -> Vec<Id> {
        self.voters.iter().copied().filter(|id| !some.contains(id)).collect()
    }
}

impl Fate {
    /// Starts a random scenario. Returns false unless the cluster has a leader and all voters are healthy.
    pub fn begin_scenario(&mut self, cluster: &mut Cluster) -> bool {
        let (voters, running) = (Vec::from_iter(cluster.voters().machines()), cluster.running());
        let Some(leader) = cluster.known_leader().filter(|leader| voters.contains(leader)) else { return false };
        if !cluster.is_whole() || !voters.iter().all(|id| running.contains(id)) {
            return false;
        }
        let plans: Vec<&Plan> = PLANS.iter().filter(|plan| plan.voters <= voters.len()).collect();
        let followers: Vec<Id> = voters.iter().copied().filter(|id| *id != leader).collect();
        let random = &mut self.random;
        let (Some(plan), Some(witness)) = (random.pick(&plans), random.pick(&followers)) else { return false };
        cluster.log_fault(format_args!("a scenario starts with leader {leader} and target {witness}: {}", plan.name));
        let roles = Roles { voters, former: leader, witness, leader, newcomer: cluster.next_id() };
        self.scenario = Some(Scenario { name: plan.name, steps: plan.steps, roles });
        self.plan_step(cluster);
        true
    }

    /// Notifies the scenario that the member on machine `leader` has won an election.
    pub fn note_election(&mut self, cluster: &mut Cluster, leader: Id) {
        let Some(scenario) = &mut self.scenario else { return };
        scenario.roles.leader = leader;
        if let [(Cue::Election, _), ..] = scenario.steps {
            cluster.agenda.add(cluster.now, Event::Step);
        }
    }

    /// Returns the machine whose snapshot a scenario waits for.
    pub fn awaited_snapshot(&self) -> Option<Id> {
        let scenario = self.scenario.as_ref()?;
        matches!(scenario.steps, [(Cue::Snapshot, _), ..]).then_some(scenario.roles.witness)
    }

    /// Notifies the scenario that the member on `host` has installed a snapshot.
    pub fn note_snapshot(&mut self, cluster: &mut Cluster, host: Id) {
        if self.awaited_snapshot() == Some(host) {
            cluster.agenda.add(cluster.now, Event::Step);
        }
    }

    pub fn take_step(&mut self, cluster: &mut Cluster, workload: &mut Workload, checks: &Checks) -> Result<(), String> {
        let Some(scenario) = &mut self.scenario else { return Ok(()) };
        let Some(((_, act), rest)) = scenario.steps.split_first() else { return Ok(()) };
        scenario.steps = rest;
        let roles = scenario.roles.clone();
        act(&mut Stage { cluster, workload, checks, absent: &mut self.absent }, &roles)?;
        self.plan_step(cluster);
        Ok(())
    }

    /// Schedules the next step or, after the last one, the recovery phase. Only completed scenarios are counted in the
    /// report.
    fn plan_step(&mut self, cluster: &mut Cluster) {
        let Some(Scenario { name, steps, .. }) = self.scenario else { return };
        match steps {
            [(Cue::Within(time), _), ..] => {
                cluster.agenda.add(cluster.now + self.random.time(*time / 2, *time), Event::Step);
            }
            [(Cue::Election | Cue::Snapshot, _), ..] => {}
            [] => {
                cluster.count_fault(name);
                cluster.agenda.add(cluster.now + self.random.time(100 * MS, SECOND), Event::Calm);
            }
        }
    }
}

fn pause_leader(stage: &mut Stage, roles: &Roles) -> Result<(), String> {
    stage.cluster.separate(&[roles.former], &roles.except(&[roles.former]));
    if let Some(member) = stage.cluster.members.get_mut(&roles.former) {
        member.pause();
    }
    Ok(())
}

fn write_at_leader(stage: &mut Stage, roles: &Roles) -> Result<(), String> {
    stage.workload.clients.put_as_guest(stage.cluster, &stage.checks.ledger, roles.leader);
    Ok(())
}

/// Sends a read and lease renewals to the deposed leader. It reaches a quorum but not the new leader, so only the
/// followers can stop it from serving stale data.
fn ask_former_leader(stage: &mut Stage, roles: &Roles) -> Result<(), String> {
    stage.cluster.connect(roles.former, &roles.except(&[roles.former, roles.leader]));
    stage.cluster.resume(roles.former);
    stage.workload.clients.get_as_guest(stage.cluster, &stage.checks.ledger, roles.former);
    stage.workload.leases.renew_leases(stage.cluster, &stage.checks.elections, roles.former);
    Ok(())
}

fn write_at_isolated_leader(stage: &mut Stage, roles: &Roles) -> Result<(), String> {
    stage.cluster.phase.is_quiet = true;
    stage.cluster.separate(&[roles.former], &roles.except(&[roles.former]));
    (0..UNCOMMITTED)
        .for_each(|_| stage.workload.clients.put_as_guest(stage.cluster, &stage.checks.ledger, roles.former));
    Ok(())
}

/// The old leader has the longest Raft log, so it usually wins the election again.
fn restart_all(stage: &mut Stage, roles: &Roles) -> Result<(), String> {
    roles.voters.iter().for_each(|id| stage.cluster.end_process(*id, Death::Killed));
    stage.cluster.connect(roles.former, &roles.except(&[roles.former]));
    roles.voters.iter().try_for_each(|id| stage.cluster.restart(*id))
}

/// The followers respond to heartbeats but persist nothing yet, so the read waits for the new leader's first entry to
/// commit.
fn read_beside_slow_followers(stage: &mut Stage, roles: &Roles) -> Result<(), String> {
    for id in roles.except(&[roles.leader]) {
        if let Some(member) = stage.cluster.members.get_mut(&id) {
            member.disk.set_pace(2 * SECOND);
        }
    }
    stage.workload.clients.get_as_guest(stage.cluster, &stage.checks.ledger, roles.leader);
    Ok(())
}

/// The followers lose the leader's unwritten entries, and elect a new leader among themselves.
fn restart_followers_without_leader(stage: &mut Stage, roles: &Roles) -> Result<(), String> {
    let followers = roles.except(&[roles.leader]);
    stage.cluster.separate(&[roles.leader], &followers);
    followers.into_iter().try_for_each(|id| {
        stage.cluster.end_process(id, Death::Killed);
        stage.cluster.mend_disk(id);
        stage.cluster.restart(id)
    })
}

/// The target follower forwards a write, whose entry reaches only itself and the leader.
fn write_in_minority(stage: &mut Stage, roles: &Roles) -> Result<(), String> {
    let minority = [roles.former, roles.witness];
    stage.cluster.separate(&minority, &roles.except(&minority));
    stage.workload.clients.put_as_guest(stage.cluster, &stage.checks.ledger, roles.witness);
    Ok(())
}

/// The new leader overwrites the uncommitted entry on the old leader only.
fn connect_leaders_only(stage: &mut Stage, roles: &Roles) -> Result<(), String> {
    stage.cluster.separate(&[roles.leader], &roles.except(&[roles.leader, roles.former]));
    stage.cluster.connect(roles.leader, &[roles.former]);
    Ok(())
}

/// Without the two leaders, the target follower has the longest Raft log. It wins, and commits the entry that the old
/// leader has discarded.
fn connect_witness(stage: &mut Stage, roles: &Roles) -> Result<(), String> {
    stage.cluster.separate(&[roles.witness], &[roles.former]);
    stage.cluster.connect(roles.witness, &roles.except(&[roles.witness, roles.former, roles.leader]));
    Ok(())
}

fn leave_witness_behind(stage: &mut Stage, roles: &Roles) -> Result<(), String> {
    stage.cluster.phase.is_quiet = false;
    stage.cluster.end_process(roles.witness, Death::Killed);
    Ok(())
}

fn restart_witness_and_fail_copy(stage: &mut Stage, roles: &Roles) -> Result<(), String> {
    if let Some(member) = stage.cluster.members.get(&roles.leader) {
        member.disk.fail_next_copy();
    }
    stage.cluster.restart(roles.witness)
}

/// Transfers leadership to the target follower, which is down. Kills the other followers, so that none can take over.
fn hand_over_to_witness(stage: &mut Stage, roles: &Roles) -> Result<(), String> {
    roles.except(&[roles.leader]).into_iter().for_each(|id| stage.cluster.end_process(id, Death::Killed));
    stage.workload.maintenance.move_leader(stage.cluster, roles.witness);
    Ok(())
}

/// Deletes the target follower's WAL, so that an empty member replaces it. A slow disk keeps its WAL from recording the
/// snapshot for a while.
fn let_witness_begin_anew(stage: &mut Stage, roles: &Roles) -> Result<(), String> {
    damage::take_files(stage.cluster, roles.witness, Lost::Log)?;
    if let Some(member) = stage.cluster.members.get_mut(&roles.witness) {
        member.disk.set_steady_pace(300 * MS);
    }
    stage.cluster.restart(roles.witness)
}

/// Without its store, the target follower looks like a new member again. Only the leader knows that it has acknowledged
/// a snapshot.
fn take_store_from_witness(stage: &mut Stage, roles: &Roles) -> Result<(), String> {
    match stage.cluster.have_their_data(roles.except(&[roles.witness])) {
        true => damage::take_files(stage.cluster, roles.witness, Lost::Store),
        false => Ok(()),
    }
}

fn add_isolated_newcomer(stage: &mut Stage, roles: &Roles) -> Result<(), String> {
    let id = roles.newcomer;
    stage.cluster.separate(&[id], &roles.voters);
    stage
        .workload
        .administrator
        .ask_for_change(stage.cluster, Change::Add { id, peer_urls: vec![url(id)], learner: true });
    Ok(())
}

/// No leader contacts the new member any more, and it knows no member IDs. It must discover its removal by itself.
fn remove_newcomer(stage: &mut Stage, roles: &Roles) -> Result<(), String> {
    stage.workload.administrator.ask_for_change(stage.cluster, Change::Remove(roles.newcomer));
    Ok(())
}

/// Keeps other followers down in the recovery phase, so that writes succeed only once the target follower has caught
/// up.
fn depend_on_witness(stage: &mut Stage, roles: &Roles) -> Result<(), String> {
    *stage.absent = roles.except(&[roles.leader, roles.witness]);
    Ok(())
}
