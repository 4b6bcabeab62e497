//! Storage outages that may be transient: I/O errors and unmounted volumes.

use std::time::Duration;

use crate::environment::disk::Outage;
use crate::member::Death;
use crate::world::World;

/// Grace period in which no member may discard its data over a possibly transient fault. Shorter than the server's own,
/// whose clock may run fast.
const GRACE: Duration = Duration::from_secs(50);

/// Checks that a member is eventually replaced if its storage outage is permanent.
pub fn strike_one_member_for_good(world: &mut World) -> Result<(), String> {
    let (host, _) = world.cast()?;
    let outage = if world.fate.random.chance(50) { Outage::LogUnreadable } else { Outage::LogUnmounted };
    world.cluster.log_fault(format_args!("member {host} restarts with a permanent outage: {outage:?}"));
    world.cluster.end_process(host, Death::Killed);
    world.machine(host)?.disk.begin_outage(outage).map_err(|error| error.to_string())?;
    world.cluster.restart(host)?;
    // Stop the workload, which would only make the long wait slow to simulate.
    world.workload.clients.silence(&mut world.cluster);
    world.run_for(GRACE)?;
    world.machine(host)?.note_damage();
    world.run_for(GRACE / 3)?;
    world.demand_service_at(host, "a minute after its storage has failed")?;
    world.finish_drill()
}

/// Checks recovery from a transient outage of all members at once, as on shared storage. All data is intact afterwards.
pub fn strike_all_members(world: &mut World) -> Result<(), String> {
    let (hosts, random) = (world.cluster.used_machines(), &mut world.fate.random);
    let outage = random
        .pick(&[Outage::LogUnreadable, Outage::AllUnreadable, Outage::LogUnmounted])
        .unwrap_or(Outage::LogUnreadable);
    let is_long = random.chance(40);
    let length = if is_long { random.time(GRACE, 2 * GRACE) } else { random.time(Duration::from_secs(1), GRACE / 2) };
    // Stagger the end of a short outage, so that the first members back would have time to wrongly replace the others.
    let pause = if is_long { Duration::ZERO } else { random.time(Duration::ZERO, GRACE / 2 / hosts.len() as u32) };
    world.cluster.log_fault(format_args!("all members restart with {outage:?} for {length:?}"));
    for host in &hosts {
        world.cluster.end_process(*host, Death::Killed);
        let member = world.machine(*host)?;
        member.disk.begin_outage(outage).map_err(|error| error.to_string())?;
        if is_long {
            member.note_damage();
        }
    }
    hosts.iter().try_for_each(|host| world.cluster.restart(*host))?;
    world.run_for(length)?;
    for host in &hosts {
        world.cluster.log_fault(format_args!("the storage of member {host} is back"));
        // Supervisors and administrators restart some of the members.
        if world.fate.random.chance(50) {
            world.cluster.end_process(*host, Death::Killed);
        }
        world.machine(*host)?.disk.end_outage(outage).map_err(|error| error.to_string())?;
        world.cluster.restart(*host)?;
        world.run_for(pause)?;
    }
    hosts.iter().try_for_each(|host| world.demand_service_at(*host, "after its storage has returned"))?;
    world.finish_drill()
}
