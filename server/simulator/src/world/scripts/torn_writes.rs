//! Power failures in the middle of WAL records that span several sectors. The usual values rarely do.

use crate::faults::nemesis::MS;
use crate::member::Crash;
use crate::workload::operation::{KEYS, Operation};
use crate::world::World;

/// Many, because only a record that keeps its first and last sectors looks complete. More would fail the check
/// for leaks: each leaves two framed connections half-open, and TCP keepalive isn't simulated.
const POWER_FAILURES: usize = 12;
const VALUE_BYTES: usize = 2048;

/// Checks that a follower discards torn records, and ends with the same data as the others.
pub fn lose_power_during_writes(world: &mut World) -> Result<(), String> {
    world.workload.clients.stop(&mut world.cluster);
    for round in 0..POWER_FAILURES {
        let (leader, followers) = world.leader_and_followers()?;
        let [follower, ..] = followers[..] else { return Err("the cluster has too few voters".to_owned()) };
        let is_writing = |world: &World| world.cluster.members[&follower].disk.is_writing();
        // The entry could join a pending batch, which keeps its low latency.
        world.expect_eventually("the follower keeps writing", |world| !is_writing(world))?;
        world.machine(follower)?.disk.set_fixed_latency(500 * MS);
        let put = Operation::Put { key: KEYS[0].clone(), value: format!("{round:x<VALUE_BYTES$}").into() };
        let write = async move |components| put.execute(&components).await.is_ok();
        // The others may commit the entry before it reaches this follower.
        if world.call(leader, world.election_timeouts(1), write)? != Some(true)
            || !world.wait_for(world.election_timeouts(1), is_writing)?
        {
            return Err(format!("member {follower} isn't writing a committed entry"));
        }
        world.cluster.log_fault(format_args!("member {follower} loses power"));
        world.cluster.crash(follower, Crash::PowerLoss);
        world.cluster.heal_disk(follower);
        world.cluster.restart(follower)?;
        world.expect_available(follower, "after a torn write")?;
    }
    world.finish_script()
}
