//! Storage faults that can pass.

use std::time::Duration;

use crate::environment::disk::Outage;
use crate::member::Death;
use crate::world::World;

/// Time within which no member may give up its data for a fault that can pass. The server waits a little longer, by a clock that may be fast.
const GRACE: Duration = Duration::from_secs(50);

/// A fault of one member doesn't pass, so the others must replace it in the end.
pub fn strike_one_member_for_good(world: &mut World) -> Result<(), String> {
    let (host, _) = world.cast()?;
    let outage = if world.fate.random.chance(50) { Outage::LogUnreadable } else { Outage::LogUnmounted };
    world.cluster.log_fault(format_args!("member {host} restarts, and meets {outage:?} for good"));
    world.cluster.end_process(host, Death::Killed);
    world.machine(host)?.disk.begin_outage(outage).map_err(|error| error.to_string())?;
    world.cluster.restart(host)?;
    // Requests would only make the wait expensive.
    world.workload.clients.silence(&mut world.cluster);
    world.run_for(GRACE)?;
    world.machine(host)?.note_damage();
    world.run_for(GRACE / 3)?;
    world.demand_service_at(host, "a minute after its storage has failed")?;
    world.finish_drill()
}

/// One fault strikes all members at once, as on shared storage, and passes. Afterwards every byte is intact.
pub fn strike_all_members(world: &mut World) -> Result<(), String> {
    let (hosts, random) = (world.cluster.used_machines(), &mut world.fate.random);
    let outage = random
        .pick(&[Outage::LogUnreadable, Outage::AllUnreadable, Outage::LogUnmounted])
        .unwrap_or(Outage::LogUnreadable);
    let is_long = random.chance(40);
    let length = if is_long { random.time(GRACE, 2 * GRACE) } else { random.time(Duration::from_secs(1), GRACE / 2) };
    // After a short fault, the members that return first have time to replace the others.
    let pause = if is_long { Duration::ZERO } else { random.time(Duration::ZERO, GRACE / 2 / hosts.len() as u32) };
    world.cluster.log_fault(format_args!("all members restart, and meet {outage:?} for {length:?}"));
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
