//! A membership change while a new member still waits for its snapshot, and as many voters are down as quorum allows.

use std::time::Duration;

use quorate_consensus::Change;

use crate::Id;
use crate::faults::nemesis::{MS, SECOND};
use crate::member::Crash;
use crate::world::World;

/// Removes a voter while a new member is catching up. Whether or not the removal is accepted, the cluster must be
/// available without the stopped voters once the new member has caught up.
pub fn remove_during_catch_up(world: &mut World) -> Result<(), String> {
    let new = world.add_voter()?;
    world.cluster.add_member(new, &[])?;
    // Long enough for the new member to open its store, but not to receive a snapshot.
    world.run_for(6 * MS)?;
    // Stall the new member's store, so that it can't install its snapshot. It still responds to heartbeats, so after
    // `steady` the leader counts it as healthy although it has no data.
    let (steady, stalled) = (6 * SECOND + world.election_timeouts(2), 6 * SECOND + world.election_timeouts(8));
    let install_at = world.cluster.now + stalled;
    world.machine(new)?.hardware.stalled_until = install_at;
    world.run_for(steady)?;
    let (leader, mut followers) = world.leader_and_followers()?;
    let down: Vec<Id> = followers.drain(..world.cluster.voters().fault_tolerance() as usize).collect();
    for host in &down {
        world.cluster.log_fault(format_args!("member {host} is down"));
        world.cluster.crash(*host, Crash::Killed);
    }
    let pause = world.nemesis.random.duration(Duration::ZERO, 2 * world.cluster.flags.election);
    world.run_for(pause)?;
    let removed = if world.nemesis.random.chance(70) { followers.first().copied().unwrap_or(leader) } else { leader };
    let id = world.machine(removed)?.id;
    world.change_membership(leader, Change::Remove(id))?;
    world.run_until(install_at)?;
    world.expect_available(new, "after a membership change during its catch-up")?;
    down.iter().try_for_each(|host| world.cluster.restart(*host))?;
    world.run_for(world.election_timeouts(4))?;
    world.finish_script()
}
