//! Stores that hang while their WALs work.

use crate::world::World;
use crate::{Id, Time};

/// Election timeouts for which a store hangs.
const STALL_TIMEOUTS: u32 = 20;

pub fn replace_leader(world: &mut World) -> Result<(), String> {
    // The members that have lost the first election may still be campaigning.
    world.run_for(world.election_timeouts(2))?;
    stall_leader_then_all(world)?;
    world.finish_script()
}

/// Checks that the leadership moves to a working store, but doesn't circle if there is none.
pub fn stall_leader_then_all(world: &mut World) -> Result<(), String> {
    let (leader, followers) = world.leader_and_followers()?;
    let end = stall(world, &[leader], leader)?;
    world.expect_eventually("a member whose store hangs stays leader", |world| {
        world.cluster.known_leader().is_some_and(|known| known != leader)
    })?;
    followers.iter().try_for_each(|host| world.expect_available(*host, "while another member's store hangs"))?;
    world.run_for(end.saturating_sub(world.cluster.now))?;
    world.expect_all_available("after a store has resumed")?;

    let ((leader, _), hosts) = (world.leader_and_followers()?, world.cluster.active_machines());
    let term = world.checks.elections.term();
    let end = stall(world, &hosts, leader)?;
    world.run_until(end)?;
    // The stores may have stopped at different entries.
    let elections = world.checks.elections.term() - term;
    if elections >= hosts.len() as u64 {
        return Err(format!("{elections} elections while all stores hang"));
    }
    world.expect_all_available("after all stores have resumed")
}

/// Makes the next apply hang on `hosts`. Returns the end of the stall.
fn stall(world: &mut World, hosts: &[Id], leader: Id) -> Result<Time, String> {
    let end = world.cluster.now + world.election_timeouts(STALL_TIMEOUTS);
    world.cluster.log_fault(format_args!("the stores of members {hosts:?} stall until {end:?}"));
    for host in hosts {
        world.machine(*host)?.hardware.stalled_until = end;
    }
    world.workload.clients.one_shot_put(&mut world.cluster, &world.checks.history, leader);
    world.run_for(3 * world.cluster.flags.heartbeat)?;
    // Only the tasks that have started stay stalled, so later reads of the WAL work.
    for host in hosts {
        world.machine(*host)?.hardware.stalled_until = world.cluster.now;
    }
    Ok(end)
}
