//! A duplicate member: a copy of a data directory is started on another machine. The copy lacks WAL files, as a copy of
//! a running member may.

use std::time::Duration;

use crate::environment::disk::LostFiles;
use crate::member::Crash;
use crate::world::World;

/// Checks that the duplicate can't get the original removed, even while the original is down.
pub fn start_duplicate(world: &mut World) -> Result<(), String> {
    let (_, followers) = world.leader_and_followers()?;
    let Some(original) = followers.first().copied() else { return Ok(()) };
    let (host, random) = (world.cluster.next_id(), world.nemesis.random.split());
    let mut copy = world.machine(original)?.copy_to(host, random);
    // The duplicate may also advertise the original's peer URL.
    copy.flags.advertised = world.nemesis.random.chance(50).then_some(original);
    copy.flags.forces_new_cluster = copy.flags.advertised.is_none() && world.nemesis.random.chance(40);
    let lost = if world.nemesis.random.chance(50) { LostFiles::Wal } else { LostFiles::Segment };
    copy.disk.lose(lost).map_err(|error| error.to_string())?;
    let (id, flags) = (copy.id, copy.flags);
    world.cluster.log_fault(format_args!(
        "machine {host} starts a copy of member {original} that lacks its {lost:?}: {flags:?}"
    ));
    world.cluster.members.insert(host, copy);
    world.cluster.restart(host)?;
    let pause = world.nemesis.random.duration(Duration::ZERO, 2 * world.cluster.flags.election);
    world.run_for(pause)?;

    world.cluster.log_fault(format_args!("member {original} is down for maintenance"));
    world.cluster.crash(original, Crash::Killed);
    world.run_for(world.election_timeouts(6))?;
    if !world.cluster.known_members().iter().any(|member| member.id == id) {
        return Err(format!("a duplicate caused the removal of member {original}"));
    }
    world.cluster.restart(original)?;
    world.expect_all_available("while a duplicate member runs")?;
    world.cluster.crash(host, Crash::PowerLoss);
    world.cluster.members.remove(&host);
    world.finish_script()
}
