//! Faults while a member catches up with the leader. Each script fails unless it reaches the state that it tests.

use std::time::Duration;

use crate::Id;
use crate::checks::liveness::RECOVERY_TIMEOUT;
use crate::environment::disk::LostFiles;
use crate::faults::data_loss;
use crate::faults::nemesis::{MS, SECOND};
use crate::member::process::Components;
use crate::member::{Crash, successor};
use crate::world::World;

/// Several, because a follower may happen to return just before a retry.
const OUTAGES: usize = 6;
/// Long enough for an exponential backoff to reach a second.
const MIN_OUTAGE: Duration = Duration::from_secs(4);
/// Allows for the follower's startup, and for a few retries at the leader's interval of 100 ms.
const MAX_CATCH_UP_TIME: Duration = Duration::from_millis(600);
/// Time in which the leader receives the response to an installed snapshot.
const ACKNOWLEDGEMENT_TIME: Duration = Duration::from_millis(20);

/// Checks that the leader soon retries a failed checkpoint for a follower that the quorum needs.
pub fn fail_checkpoint(world: &mut World) -> Result<(), String> {
    let (leader, followers) = world.leader_and_followers()?;
    let [lagging, ref others @ ..] = followers[..] else { return Err("the cluster has too few voters".to_owned()) };
    let down = &others[..world.cluster.fault_tolerance() as usize];
    kill(world, lagging);
    world.expect_available(leader, "while a follower is down")?;
    let purged = purge_log(world, leader)?;
    // The leader retries snapshots until it counts the follower as unresponsive. Until then, it may hold a checkpoint
    // that the fault would miss.
    world.run_for(world.election_timeouts(3))?;

    world.cluster.log_fault(format_args!("the next checkpoint of member {leader} will fail"));
    world.machine(leader)?.disk.fail_next_checkpoint();
    world.cluster.restart(lagging)?;
    world.expect_eventually("no checkpoint has failed", |world| {
        world.cluster.members.get(&leader).is_some_and(|member| !member.disk.fails_next_checkpoint())
    })?;
    if has_applied(world, lagging, purged) {
        return Err(format!("member {lagging} didn't need the checkpoint that has failed"));
    }

    let failed_at = world.cluster.now;
    down.iter().for_each(|host| kill(world, *host));
    world.expect_available(leader, "after a failed checkpoint")?;
    let stalled = world.cluster.now - failed_at;
    if stalled > RECOVERY_TIMEOUT {
        return Err(format!("writes have stalled for {stalled:?} after a failed checkpoint"));
    }
    down.iter().try_for_each(|host| world.cluster.restart(*host))?;
    world.finish_script()
}

/// Checks that the leader's backoff doesn't delay the appends to a follower that returns after an outage.
pub fn return_after_outage(world: &mut World) -> Result<(), String> {
    // With more writes, the follower would need a snapshot, which has another backoff.
    world.workload.clients.stop(&mut world.cluster);
    for _ in 0..OUTAGES {
        let (leader, followers) = world.leader_and_followers()?;
        let [follower, ..] = followers[..] else { return Err("the cluster has too few voters".to_owned()) };
        world.expect_available(follower, "before its outage")?;
        let (term, durable) = (world.checks.elections.term(), components(world, follower)?.wal.durable_index());
        kill(world, follower);
        world.expect_available(leader, "while a follower is down")?;
        let outage = world.nemesis.random.duration(MIN_OUTAGE, MIN_OUTAGE + SECOND);
        world.run_for(outage)?;

        if world.checks.elections.term() != term || components(world, leader)?.wal.purged().index > durable {
            return Err(format!("member {leader} no longer retries its appends to member {follower}"));
        }
        let missed = components(world, leader)?.raft.engine().committed();
        world.cluster.restart(follower)?;
        if !world.wait_for(MAX_CATCH_UP_TIME, |world| has_applied(world, follower, missed))? {
            return Err(format!("member {follower} still lags {MAX_CATCH_UP_TIME:?} after its return"));
        }
    }
    world.finish_script()
}

/// A new member acknowledges its first snapshot, and loses its store before its WAL records the snapshot. Checks that
/// the leader doesn't promote it, and that it is replaced.
pub fn lose_first_snapshot(world: &mut World) -> Result<(), String> {
    let new = world.add_voter()?;
    let (leader, _) = world.leader_and_followers()?;
    // Without further writes, the snapshot alone qualifies the member for promotion.
    world.workload.clients.stop(&mut world.cluster);
    world.expect_available(leader, "before a new member starts")?;
    let purged = purge_log(world, leader)?;
    world.cluster.add_member(new, &[])?;
    // Both the leader's probe before a promotion and the WAL's record of the snapshot must come after the loss.
    world.cluster.network.set_latency(leader, new, 2 * ACKNOWLEDGEMENT_TIME);
    world.machine(new)?.disk.set_fixed_latency(300 * MS);
    if world.stop_at(|world| has_applied(world, new, purged).then_some(new))?.is_none() {
        return Err(format!("member {new} has not installed a snapshot"));
    }
    world.run_for(ACKNOWLEDGEMENT_TIME)?;
    let is_pending =
        |world: &World| components(world, leader).is_ok_and(|member| member.raft.engine().pending_voters() == [new]);
    if !is_pending(world) {
        return Err(format!("member {new} was promoted before it could lose its store"));
    }

    data_loss::delete_files(&mut world.cluster, new, LostFiles::Store)?;
    // For one election timeout, the leader still counts the member as responsive.
    if world.wait_for(world.election_timeouts(2), |world| !is_pending(world))? {
        return Err(format!("member {new} was promoted after it had lost its store"));
    }

    world.cluster.heal_disk(new);
    world.cluster.restart(new)?;
    world.stop_at(|world| world.cluster.serving_components(new).map(|_| new))?;
    if !world.machine(new)?.may_have_lost_all() {
        return Err(format!("member {new} has detected the loss of its store without the leader"));
    }
    // The leader sends the acknowledged index when it opens an append stream. So the replacement also proves that the
    // acknowledgement has arrived.
    world.expect_available(leader, "after a new member has lost its store")?;
    world.expect_eventually("a member that has lost an acknowledged snapshot was not replaced", |world| {
        world.cluster.members.get(&new).is_some_and(|member| member.id == successor(new))
            && world.cluster.voters().machines().contains(&new)
    })?;
    world.finish_script()
}

/// A follower loses power after it has installed a snapshot, but before its WAL records that. Checks that it restarts
/// with its data.
pub fn crash_after_snapshot(world: &mut World) -> Result<(), String> {
    let (leader, followers) = world.leader_and_followers()?;
    let [follower, ..] = followers[..] else { return Err("the cluster has too few voters".to_owned()) };
    kill(world, follower);
    world.run_for(world.election_timeouts(3))?;
    world.workload.clients.stop(&mut world.cluster);
    world.expect_available(leader, "while a follower is down")?;
    let (purged, id) = (purge_log(world, leader)?, world.machine(follower)?.id);
    world.cluster.restart(follower)?;
    world.machine(follower)?.disk.set_fixed_latency(300 * MS);
    if world.stop_at(|world| has_applied(world, follower, purged).then_some(follower))?.is_none()
        || components(world, follower)?.wal.durable_index() >= purged
    {
        return Err(format!("member {follower} has no snapshot that its WAL lacks"));
    }

    world.cluster.log_fault(format_args!("member {follower} loses power"));
    world.cluster.crash(follower, Crash::PowerLoss);
    world.cluster.heal_disk(follower);
    world.cluster.restart(follower)?;
    world.expect_available(follower, "after a power loss that followed its snapshot")?;
    if world.machine(follower)?.id != id {
        return Err(format!("member {follower} was replaced, although it has lost no data"));
    }
    world.finish_script()
}

/// Purges the leader's applied entries, and returns the index of the last one.
fn purge_log(world: &mut World, leader: Id) -> Result<u64, String> {
    let applied = components(world, leader)?.raft.applied();
    world.call(leader, world.election_timeouts(1), async |Components { raft, .. }| {
        raft.engine().purge_applied_log().await
    })?;
    world.expect_eventually("the leader has not purged its log", |world| {
        components(world, leader).is_ok_and(|member| member.wal.purged().index >= applied)
    })?;
    Ok(applied)
}

fn kill(world: &mut World, host: Id) {
    world.cluster.log_fault(format_args!("member {host} is down"));
    world.cluster.crash(host, Crash::Killed);
}

fn has_applied(world: &World, host: Id, index: u64) -> bool {
    world.cluster.serving_components(host).is_some_and(|member| member.raft.applied() >= index)
}

fn components(world: &World, host: Id) -> Result<Components, String> {
    world.cluster.serving_components(host).ok_or_else(|| format!("member {host} isn't running"))
}
