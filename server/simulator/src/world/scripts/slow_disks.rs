//! Followers whose fsyncs take longer than an election timeout. Random faults rarely slow down a quorum at once.

use crate::Id;
use crate::member::Crash;
use crate::world::World;

/// Election timeouts that one fsync takes.
const SYNC_TIMEOUTS: u32 = 3;

/// Checks that slow disks block no heartbeat, and that a member with a slow disk follows the election of a new leader.
pub fn keep_leader(world: &mut World) -> Result<(), String> {
    // The members that have lost the first election may still be campaigning.
    world.run_for(world.election_timeouts(2))?;
    let (leader, followers) = world.leader_and_followers()?;
    followers.iter().try_for_each(|follower| slow_down(world, *follower))?;
    world.workload.clients.one_shot_put(&mut world.cluster, &world.checks.history, leader);
    let leads = |world: &World| world.cluster.serving_components(leader).is_some_and(|member| member.raft.is_leader());
    if world.wait_for(world.election_timeouts(2 * SYNC_TIMEOUTS), |world| !leads(world))? {
        return Err(format!("member {leader} has lost its leadership because its followers' disks are slow"));
    }

    let [slow, ref healed @ ..] = followers[..] else { return Err("the cluster has no follower".to_owned()) };
    healed.iter().for_each(|follower| world.cluster.heal_disk(*follower));
    healed.iter().try_for_each(|follower| world.expect_available(*follower, "after its disk has recovered"))?;
    world.cluster.log_fault(format_args!("member {leader} restarts"));
    world.cluster.crash(leader, Crash::Killed);
    world.run_for(world.election_timeouts(1))?;
    world.cluster.restart(leader)?;
    world.expect_available(leader, "while another member has a slow disk")?;
    world.cluster.heal_disk(slow);
    world.finish_script()
}

fn slow_down(world: &mut World, host: Id) -> Result<(), String> {
    let latency = world.election_timeouts(SYNC_TIMEOUTS);
    world.cluster.log_fault(format_args!("the disk of member {host} takes {latency:?}"));
    world.machine(host)?.disk.set_fixed_latency(latency);
    Ok(())
}
