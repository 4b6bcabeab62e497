//! Followers whose disks are slow for several election timeouts, at moments that random faults rarely hit.

use crate::Id;
use crate::member::process::Components;
use crate::world::World;

/// Election timeouts that one fsync takes.
const SYNC_TIMEOUTS: u32 = 3;
/// Election timeouts after which a partitioned follower usually needs a snapshot, or a reconnected one has received it.
const SNAPSHOT_TIMEOUTS: u32 = 7;

/// Checks that a slow disk blocks neither a leadership transfer nor heartbeats.
pub fn keep_leader(world: &mut World) -> Result<(), String> {
    // The members that have lost the first election may still be campaigning.
    world.run_for(world.election_timeouts(2))?;
    transfer_during_installation(world)?;

    let (leader, followers) = world.leader_and_followers()?;
    followers.iter().try_for_each(|follower| slow_down(world, *follower))?;
    world.workload.clients.one_shot_put(&mut world.cluster, &world.checks.history, leader);
    let leads = |world: &World| world.cluster.serving_components(leader).is_some_and(|member| member.raft.is_leader());
    if world.wait_for(world.election_timeouts(2 * SYNC_TIMEOUTS), |world| !leads(world))? {
        return Err(format!("member {leader} has lost its leadership because its followers' disks are slow"));
    }
    followers.iter().for_each(|follower| world.cluster.heal_disk(*follower));
    world.finish_script()
}

/// A follower hears from the new leader while it installs a snapshot. It can save the new term only afterwards.
fn transfer_during_installation(world: &mut World) -> Result<(), String> {
    let (leader, followers) = world.leader_and_followers()?;
    let [slow, successor, ..] = followers[..] else { return Err("the cluster has too few voters".to_owned()) };
    let stalled_until = world.cluster.now + world.election_timeouts(2 * SNAPSHOT_TIMEOUTS + SYNC_TIMEOUTS);
    world.cluster.log_fault(format_args!("a write to the store of member {slow} stalls until {stalled_until:?}"));
    world.machine(slow)?.hardware.stalled_until = stalled_until;
    world.expect_available(leader, "while a follower's store stalls")?;
    // Only the tasks that have started stay stalled, so the member can still receive the snapshot.
    world.machine(slow)?.hardware.stalled_until = world.cluster.now;
    world.cluster.partition_until(slow, &[leader], world.cluster.now + world.election_timeouts(SNAPSHOT_TIMEOUTS));
    world.run_for(world.election_timeouts(2 * SNAPSHOT_TIMEOUTS))?;

    let transfer = async move |Components { raft, .. }| raft.move_leader(successor, raft.request_timeout()).await;
    match world.call(leader, world.election_timeouts(SYNC_TIMEOUTS), transfer)? {
        Some(Ok(_)) => world.expect_all_available("after a leadership transfer"),
        failed => Err(format!("the leadership transfer to member {successor} has failed: {failed:?}")),
    }
}

fn slow_down(world: &mut World, host: Id) -> Result<(), String> {
    let latency = world.election_timeouts(SYNC_TIMEOUTS);
    world.cluster.log_fault(format_args!("the disk of member {host} takes {latency:?}"));
    world.machine(host)?.disk.set_fixed_latency(latency);
    Ok(())
}
