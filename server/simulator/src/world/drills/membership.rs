//! A membership change while a new member still waits for its snapshot, and as many voters are down as quorum allows.

use std::time::Duration;

use quorate_consensus::Change;

use crate::Id;
use crate::faults::fate::{MS, SECOND};
use crate::member::Death;
use crate::world::World;

/// The change may be rejected. Either way, once the new member has caught up, the cluster must be available without the
/// stopped members.
pub fn change_beside_waiting_voter(world: &mut World) -> Result<(), String> {
    let new = world.add_voter()?;
    world.cluster.add_member(new, &[])?;
    // The member has opened its store by then, and has no snapshot yet.
    world.run_for(6 * MS)?;
    // The member responds to heartbeats for long enough to count as healthy, but can't install its snapshot.
    let (steady, stalled) = (6 * SECOND + world.elections(2), 6 * SECOND + world.elections(8));
    let installs = world.cluster.now + stalled;
    world.machine(new)?.hardware.stalled_until = installs;
    world.run_for(steady)?;
    let (leader, mut followers) = world.cast()?;
    let down: Vec<Id> = followers.drain(..world.cluster.voters().spare() as usize).collect();
    for host in &down {
        world.cluster.log_fault(format_args!("member {host} is down"));
        world.cluster.end_process(*host, Death::Killed);
    }
    let pause = world.fate.random.time(Duration::ZERO, 2 * world.cluster.flags.election);
    world.run_for(pause)?;
    let unwanted = if world.fate.random.chance(70) { followers.first().copied().unwrap_or(leader) } else { leader };
    let id = world.machine(unwanted)?.id;
    world.change(leader, Change::Remove(id))?;
    world.run_until(installs)?;
    world.demand_service_at(new, "after a membership change during its catch-up")?;
    down.iter().try_for_each(|host| world.cluster.restart(*host))?;
    world.run_for(world.elections(4))?;
    world.finish_drill()
}
