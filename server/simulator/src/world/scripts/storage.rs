//! Storage outages that may be transient: I/O errors and unmounted volumes.

use std::time::Duration;

use crate::environment::disk::Outage;
use crate::member::Crash;
use crate::world::World;

/// Time during which a storage outage must not make a member discard its data. Shorter than the server's grace period,
/// to allow for clock drift.
const GRACE_PERIOD: Duration = Duration::from_secs(50);

/// Checks that a member is eventually replaced if its storage outage is permanent.
pub fn permanent_outage(world: &mut World) -> Result<(), String> {
    let (host, _) = world.leader_and_followers()?;
    let outage = if world.nemesis.random.chance(50) { Outage::WalUnreadable } else { Outage::WalUnmounted };
    world.cluster.log_fault(format_args!("member {host} restarts with a permanent outage: {outage:?}"));
    world.cluster.crash(host, Crash::Killed);
    world.machine(host)?.disk.start_outage(outage).map_err(|error| error.to_string())?;
    world.cluster.restart(host)?;
    // Stop the workload, which would only make the long wait slow to simulate.
    world.workload.clients.stop(&mut world.cluster);
    world.run_for(GRACE_PERIOD)?;
    world.machine(host)?.mark_corrupt();
    world.run_for(GRACE_PERIOD / 3)?;
    world.expect_available(host, "a minute after its storage has failed")?;
    world.finish_script()
}

/// Checks recovery from a transient outage of all members at once, as on shared storage. All data is intact afterwards.
pub fn cluster_wide_outage(world: &mut World) -> Result<(), String> {
    let (hosts, random) = (world.cluster.active_machines(), &mut world.nemesis.random);
    let outage = random
        .pick(&[Outage::WalUnreadable, Outage::AllUnreadable, Outage::WalUnmounted])
        .unwrap_or(Outage::WalUnreadable);
    let is_long = random.chance(40);
    let length = if is_long {
        random.duration(GRACE_PERIOD, 2 * GRACE_PERIOD)
    } else {
        random.duration(Duration::from_secs(1), GRACE_PERIOD / 2)
    };
    // After a short outage, restore the members' storage one at a time. This checks that the members that recover first
    // don't replace the others, whose data is still intact.
    let pause =
        if is_long { Duration::ZERO } else { random.duration(Duration::ZERO, GRACE_PERIOD / 2 / hosts.len() as u32) };
    world.cluster.log_fault(format_args!("all members restart with {outage:?} for {length:?}"));
    for host in &hosts {
        world.cluster.crash(*host, Crash::Killed);
        let member = world.machine(*host)?;
        member.disk.start_outage(outage).map_err(|error| error.to_string())?;
        if is_long {
            member.mark_corrupt();
        }
    }
    hosts.iter().try_for_each(|host| world.cluster.restart(*host))?;
    world.run_for(length)?;
    for host in &hosts {
        world.cluster.log_fault(format_args!("the storage of member {host} is back"));
        // Kill about half of the members, as a supervisor or administrator might. They restart below.
        if world.nemesis.random.chance(50) {
            world.cluster.crash(*host, Crash::Killed);
        }
        world.machine(*host)?.disk.end_outage(outage).map_err(|error| error.to_string())?;
        world.cluster.restart(*host)?;
        world.run_for(pause)?;
    }
    hosts.iter().try_for_each(|host| world.expect_available(*host, "after its storage has returned"))?;
    world.finish_script()
}
