//! The end of a takeover: all members run Quorate on etcd's peer protocol, and the administrator finalizes it.
//!
//! Snapshots in that protocol need real files. So these members keep their whole Raft log until they finalize.

use std::time::Duration;

use quorate_consensus::Change;
use quorate_proto::takeover::takeover_server::Takeover as _;
use quorate_proto::takeover::{FinalizeRequest, Stage};
use quorate_wal::EntryKind;
use tonic::Request;

use super::{RECOVERY_ELECTION_TIMEOUTS, Script, Setup, slow_votes, stalled_store, wan};
use crate::Id;
use crate::environment::network::Link;
use crate::event_queue::Event;
use crate::faults::nemesis::{MS, SECOND};
use crate::faults::{disk_faults, link_faults, process_faults};
use crate::member::Crash;
use crate::member::process::Components;
use crate::world::World;

/// Consecutive seeds take these scripts in turn.
pub(super) const SCRIPTS: [Script; 12] = [
    Script::new("takeover-no-faults", Setup::Takeover, without_faults),
    Script::new("takeover-missed-entry", Setup::Takeover, leave_member_behind),
    Script::new("takeover-lost-leader", Setup::Takeover, depose_leader),
    Script::new("takeover-power-loss", Setup::Takeover, black_out),
    Script::new("takeover-crash-points", Setup::Takeover, crash_between_disk_operations),
    Script::new("takeover-random-faults", Setup::Takeover, disturb_each_step),
    Script::new("takeover-membership", Setup::Takeover, change_membership),
    Script::new("takeover-slow-votes", Setup::Takeover, slow_votes::change_member_and_fail_over),
    Script::new("takeover-stalled-store", Setup::Takeover, stalled_store::stall_leader_then_all),
    Script::new("takeover-stalled-wal", Setup::Takeover, stall_leader_wal),
    Script::new("takeover-missed-intent", Setup::Takeover, miss_intent),
    Script::new("takeover-purge", Setup::Takeover, keep_log),
];
const MAX_RTT: Duration = Duration::from_millis(40);
/// Maximum number of random faults before the finalization.
const MAX_EARLY_FAULTS: u64 = 6;
/// Roughly the number of disk operations from the finalize entry to openraft's first vote.
const SWITCH_OPERATIONS: u64 = 40;

/// The steps of a member's finalization, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Appended,
    Synced,
    /// `member/takeover` shows that the finalize entry is committed.
    Recorded,
    Applied,
    Purged,
    Native,
}

impl Step {
    const ALL: [Self; 6] = [Self::Appended, Self::Synced, Self::Recorded, Self::Applied, Self::Purged, Self::Native];

    fn reached_by(components: &Components) -> Option<Self> {
        let Components { raft, wal, store, .. } = components;
        match components.finalized() {
            _ if raft.capabilities().etcd_version.is_none() => Some(Self::Native),
            Some(entry) if wal.purged() >= entry => Some(Self::Purged),
            Some(entry) if store.applied() >= entry => Some(Self::Applied),
            Some(_) => Some(Self::Recorded),
            None => {
                let unapplied = wal.read(store.applied().index + 1..u64::MAX, usize::MAX).ok()?;
                let entry = unapplied.iter().find(|entry| entry.kind == EntryKind::ConfChangeV2)?;
                Some(if entry.position.index <= wal.durable_index() { Self::Synced } else { Self::Appended })
            }
        }
    }
}

impl World {
    /// Runs a mixed cluster under random faults, and finalizes it with `script`.
    pub(super) fn run_takeover(&mut self, script: Script) -> Result<(), String> {
        let max_rtt = self.nemesis.random.duration(MS, MAX_RTT);
        wan::set_latencies(&mut self.cluster, &mut self.nemesis.random, max_rtt);
        self.cluster.bootstrap()?;
        self.start_workload();
        self.cluster.event_queue.schedule(self.cluster.now, Event::Lease);
        self.expect_all_available("at the start")?;
        for _ in 0..self.nemesis.random.below(MAX_EARLY_FAULTS + 1) {
            let host = self.any_machine();
            self.disturb(host);
            self.run_for_up_to(2 * SECOND)?;
        }
        self.heal_all()?;
        // A leader may still step down because of the faults.
        self.run_for(self.election_timeouts(2))?;
        self.expect_all_available("before the finalization")?;
        self.expect_eventually("a connected cluster isn't ready to be finalized", |world| {
            world.cluster.active_machines().into_iter().all(|host| world.is_ready(host))
        })?;

        self.run_steps(script)?;
        self.heal_all()?;
        self.expect_finalized()?;

        // Each start repeats the steps.
        let hosts = self.cluster.active_machines();
        process_faults::power_off_all(&mut self.cluster, &mut self.nemesis.random, &hosts);
        self.heal_all()?;
        self.finish_script()?;
        if self.is_native() { Ok(()) } else { Err("a member has returned to etcd's peer protocol".to_owned()) }
    }

    /// Checks that all members switch to openraft and serve. Repeats the request only while no member has recorded it.
    fn expect_finalized(&mut self) -> Result<(), String> {
        for _ in 0..RECOVERY_ELECTION_TIMEOUTS {
            if self.wait_for(self.election_timeouts(1), |world| world.first_at(Step::Recorded).is_some())? {
                break;
            }
            let host = self.any_machine();
            self.request_finalization(host)?;
        }
        self.expect_eventually("a member hasn't finalized the takeover", Self::is_native)?;
        self.expect_all_available("after the finalization")
    }

    /// Sends the request without waiting for the response.
    fn request_finalization(&mut self, host: Id) -> Result<(), String> {
        self.cluster.log_fault(format_args!("member {host} receives the request to finalize"));
        if let Some(components) = self.cluster.serving_components(host) {
            self.machine(host)?.spawn(async move {
                let result = finalize(components).await;
                tracing::info!(?result, "responds to the request to finalize");
            });
        }
        Ok(())
    }

    /// Continues a request whose comparison ended just before a fault. A new request would be refused.
    fn finalize_after_comparison(&mut self, host: Id) -> Result<(), String> {
        self.cluster.log_fault(format_args!("member {host} proposes to finalize"));
        if let Some(Components { raft, .. }) = self.cluster.serving_components(host) {
            self.machine(host)?.spawn(async move { drop(raft.engine().finalize(&raft).await) });
        }
        Ok(())
    }

    /// Injects a random fault that heals by itself, and loses no durable data.
    fn disturb(&mut self, host: Id) {
        let (hosts, other) = (self.cluster.active_machines(), self.any_machine());
        let (cluster, random) = (&mut self.cluster, &mut self.nemesis.random);
        let kind = match random.below(10) {
            0..2 => process_faults::crash_and_restart(cluster, random, host, Crash::Killed),
            2..4 => process_faults::crash_and_restart(cluster, random, host, Crash::PowerLoss),
            4 => process_faults::pause(cluster, random, host),
            5..7 => link_faults::isolate(cluster, random, host, &hosts),
            7 => link_faults::cut(cluster, random, host, other),
            8 => link_faults::reset_connections(cluster, random, host, other),
            _ => disk_faults::slow_down_disk(cluster, random, host),
        };
        cluster.count_fault(kind);
    }

    fn power_off(&mut self, host: Id) {
        self.cluster.log_fault(format_args!("member {host} loses power"));
        self.cluster.crash(host, Crash::PowerLoss);
    }

    fn heal_all(&mut self) -> Result<(), String> {
        self.cluster.log_fault(format_args!("all faults are healed"));
        self.cluster.event_queue.cancel(Event::is_phase_scoped);
        self.cluster.network.heal();
        self.cluster.active_machines().into_iter().try_for_each(|host| {
            self.cluster.resume(host);
            self.cluster.heal_disk(host);
            self.cluster.restart(host)
        })
    }

    fn run_for_up_to(&mut self, limit: Duration) -> Result<(), String> {
        let time = self.nemesis.random.duration(Duration::ZERO, limit);
        self.run_for(time)
    }

    fn any_machine(&mut self) -> Id {
        self.nemesis.random.pick(&self.cluster.active_machines()).unwrap_or_default()
    }

    fn machines_except(&self, host: Id) -> Vec<Id> {
        self.cluster.active_machines().into_iter().filter(|other| *other != host).collect()
    }

    fn is_ready(&self, host: Id) -> bool {
        let Some(Components { raft, .. }) = self.cluster.serving_components(host) else { return false };
        raft.engine().takeover_status(&raft).stage() == Stage::Ready
    }

    fn has_reached(&self, host: Id, step: Step) -> bool {
        self.cluster.serving_components(host).as_ref().and_then(Step::reached_by) >= Some(step)
    }

    fn first_at(&self, step: Step) -> Option<Id> {
        self.cluster.active_machines().into_iter().find(|host| self.has_reached(*host, step))
    }

    fn is_native(&self) -> bool {
        self.cluster.active_machines().into_iter().all(|host| self.has_reached(host, Step::Native))
    }
}

async fn finalize(components: Components) -> Result<(), String> {
    let response = components.takeover.finalize(Request::new(FinalizeRequest {})).await;
    response.map(drop).map_err(|status| status.message().to_owned())
}

/// Checks that the request succeeds, that all members then serve, and that it costs at most one election.
fn without_faults(world: &mut World) -> Result<(), String> {
    let (term, host) = (world.checks.elections.term(), world.any_machine());
    let response = world.call(host, world.election_timeouts(3), finalize)?;
    if response != Some(Ok(())) {
        return Err(format!("the finalization has failed without a fault: {response:?}"));
    }
    for host in world.cluster.active_machines() {
        if !world.serves(host)? {
            return Err(format!("a write or a read at member {host} has failed without a fault"));
        }
    }
    world.run_for(world.election_timeouts(3))?;
    match world.checks.elections.term() - term {
        0 | 1 => Ok(()),
        elections => Err(format!("the finalization has cost {elections} elections without a fault")),
    }
}

/// A follower that is partitioned after the comparison could return to etcd, so no finalize entry may exist.
fn miss_intent(world: &mut World) -> Result<(), String> {
    let (leader, followers) = world.leader_and_followers()?;
    let others = world.machines_except(followers[0]);
    world.cluster.partition(&followers[..1], &others);
    world.finalize_after_comparison(leader)?;
    match world.stop_at(|world| world.first_at(Step::Appended))? {
        Some(host) => Err(format!("member {host} has a finalize entry, although another can return to etcd")),
        None => world.expect_available(leader, "after an attempt to finalize"),
    }
}

/// A snapshot would skip the intent. So the leader must not purge its log while that or the finalize entry is pending.
fn keep_log(world: &mut World) -> Result<(), String> {
    let (leader, followers) = world.leader_and_followers()?;
    world.finalize_after_comparison(leader)?;
    if world.nemesis.random.chance(50) {
        world.stop_at(|world| world.first_at(Step::Appended))?;
    }
    world.cluster.partition(&[leader], &followers);
    let (heartbeat, timeout) = (world.cluster.flags.heartbeat, world.election_timeouts(1));
    let purge = async move |Components { raft, wal, .. }| {
        tokio::time::sleep(heartbeat).await;
        raft.engine().purge_applied_log().await;
        tokio::time::sleep(heartbeat).await;
        wal.purged().index
    };
    match world.call(leader, timeout, purge)? {
        Some(0) => Ok(()),
        purged => Err(format!("the leader has purged its log through {purged:?} while it finalizes")),
    }
}

/// Partitions a follower before the finalize entry reaches it. When it returns, the quorum needs it.
fn leave_member_behind(world: &mut World) -> Result<(), String> {
    let (leader, followers) = world.leader_and_followers()?;
    let behind = followers[0];
    let others = world.machines_except(behind);
    world.finalize_after_comparison(leader)?;
    world.stop_at(|world| world.first_at(Step::Appended))?;
    world.cluster.partition(&[behind], &others);
    world.stop_at(|world| world.first_at(Step::Native))?;
    world.run_for_up_to(SECOND)?;
    // Otherwise its connections would deliver the entry after the partition.
    world.power_off(behind);
    world.heal_all()?;
    let tolerated = world.cluster.fault_tolerance() as usize;
    others[..tolerated].iter().for_each(|host| world.power_off(*host));
    if let Some(step) = world.nemesis.random.pick(&[Step::Recorded, Step::Native])
        && world.stop_at(|world| world.has_reached(behind, step).then_some(behind))?.is_some()
    {
        world.run_for_up_to(10 * MS)?;
        world.power_off(behind);
        world.cluster.restart(behind)?;
    }
    world.expect_all_available("with a member that has missed the finalize entry")
}

/// The finalize entry reaches any number of followers, but the leader gets no response. Its successor commits or
/// overwrites the entry.
fn depose_leader(world: &mut World) -> Result<(), String> {
    let (leader, followers) = world.leader_and_followers()?;
    let reached = world.nemesis.random.below(followers.len() as u64 + 1) as usize;
    world.finalize_after_comparison(leader)?;
    world.stop_at(|world| world.first_at(Step::Appended))?;
    world.cluster.partition(&[leader], &followers);
    followers[..reached].iter().for_each(|host| world.cluster.network.set_link(leader, *host, Link::default()));
    world.run_for(2 * MAX_RTT)?;
    world.cluster.partition(&[leader], &followers);
    if world.nemesis.random.chance(50) {
        world.power_off(leader);
    }
    followers.iter().try_for_each(|host| world.expect_available(*host, "without the leader that began to finalize"))
}

/// All members lose power when one of them reaches a step. A bare quorum returns first.
fn black_out(world: &mut World) -> Result<(), String> {
    let (host, step) = (world.any_machine(), world.nemesis.random.pick(&Step::ALL).unwrap_or(Step::Native));
    let (mut hosts, tolerated) = (world.cluster.active_machines(), world.cluster.fault_tolerance() as usize);
    world.request_finalization(host)?;
    world.stop_at(|world| world.has_reached(host, step).then_some(host))?;
    world.cluster.log_fault(format_args!("member {host} is at step {step:?}"));
    hosts.iter().for_each(|host| world.power_off(*host));
    hosts.drain(tolerated..).try_for_each(|host| world.cluster.restart(host))?;
    world.expect_all_available("after a blackout during the finalization")
}

/// Every member crashes after a random number of disk operations, which also splits the steps.
fn crash_between_disk_operations(world: &mut World) -> Result<(), String> {
    let host = world.any_machine();
    world.request_finalization(host)?;
    world.stop_at(|world| world.first_at(Step::Appended))?;
    for member in world.cluster.members.values() {
        member.disk.crash_after(1 + world.nemesis.random.below(SWITCH_OPERATIONS));
    }
    world.run_for(world.election_timeouts(4))
}

/// A random fault may hit the first member that is found at each step.
fn disturb_each_step(world: &mut World) -> Result<(), String> {
    let host = world.any_machine();
    world.request_finalization(host)?;
    for step in Step::ALL {
        let Some(host) = world.stop_at(|world| world.first_at(step))? else { break };
        if world.nemesis.random.chance(50) {
            world.cluster.log_fault(format_args!("member {host} is at step {step:?}"));
            world.disturb(host);
        }
    }
    world.run_for_up_to(world.election_timeouts(3))
}

/// Requests the finalization as soon as a new member is connected, and cuts its power. It may have no entry, and so
/// know no peer. Afterwards, openraft has to change the membership that it has inherited.
fn change_membership(world: &mut World) -> Result<(), String> {
    let new = world.add_voter()?;
    let (leader, followers) = world.leader_and_followers()?;
    world.cluster.add_member(new, &[])?;
    world.stop_at(|world| world.is_ready(leader).then_some(leader))?;
    world.power_off(new);
    world.finalize_after_comparison(leader)?;
    world.run_for(world.election_timeouts(1))?;
    world.cluster.restart(new)?;
    world.expect_finalized()?;
    let removed = followers.into_iter().find(|host| *host != new).unwrap_or(leader);
    // Retry, because `--strict-reconfig-check` requires members to have been connected for five seconds.
    for _ in 0..RECOVERY_ELECTION_TIMEOUTS {
        world.change_membership(new, Change::Remove(removed))?;
        if world.wait_for(world.election_timeouts(1), |world| !world.cluster.active_machines().contains(&removed))? {
            return Ok(());
        }
    }
    Err(format!("member {removed} can't be removed after the finalization"))
}

/// Checks that a leader is replaced during one long fsync.
fn stall_leader_wal(world: &mut World) -> Result<(), String> {
    let ((leader, _), latency) = (world.leader_and_followers()?, world.election_timeouts(10));
    let term = world.checks.elections.term();
    world.cluster.log_fault(format_args!("the disk of member {leader} takes {latency:?}"));
    world.machine(leader)?.disk.set_fixed_latency(latency);
    world.workload.clients.one_shot_put(&mut world.cluster, &world.checks.history, leader);
    if !world.wait_for(latency, |world| world.checks.elections.term() > term)? {
        return Err("a member whose WAL hangs stays leader".to_owned());
    }
    world.cluster.heal_disk(leader);
    world.run_for(latency)
}
