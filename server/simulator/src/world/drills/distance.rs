//! Clusters over a WAN. Each link has a fixed latency per direction for the whole simulation.

use std::time::Duration;

use crate::Id;
use crate::cluster::Cluster;
use crate::faults::fate::MS;
use crate::member::Death;
use crate::member::flags::{ELECTION, HEARTBEAT};
use crate::random::Random;
use crate::world::World;

const LONGEST_ROUND_TRIP_MS: u64 = 400;
/// Highest round-trip time that is tested with the default timeouts. etcd's tuning guide recommends longer ones above
/// 100 ms, but many clusters keep the defaults.
const DEFAULT_FLAGS_MS: u64 = 300;
/// Number of machines that a script may use.
const MACHINES: Id = 8;
const FAULTS: usize = 3;

/// Chooses the latencies of all links, and the timing flags.
pub(super) fn choose_distance(cluster: &mut Cluster, random: &mut Random) {
    let longest_ms = if random.chance(25) { 1 + random.below(10) } else { 1 + random.below(LONGEST_ROUND_TRIP_MS) };
    let (longest, is_even) = (Duration::from_millis(longest_ms), random.chance(50));
    for (one, other) in (1..=MACHINES).flat_map(|one| (1..one).map(move |other| (one, other))) {
        let round_trip = if is_even { longest } else { random.time(MS, longest) };
        let there = random.time(round_trip / 10, round_trip * 9 / 10);
        cluster.network.set_latency(one, other, there);
        cluster.network.set_latency(other, one, round_trip - there);
    }
    if longest_ms > DEFAULT_FLAGS_MS || random.chance(60) {
        // As in etcd's tuning guide: a heartbeat interval of 0.5 to 1.5 round trips, and an election timeout of at
        // least ten.
        cluster.flags.heartbeat = random.time(longest / 2, longest * 3 / 2).max(HEARTBEAT / 2);
        cluster.flags.election = (10 * longest).max(ELECTION);
    }
    let flags = cluster.flags;
    cluster.log_fault(format_args!("round trips take up to {longest:?}; {flags:?}"));
}

/// Checks that latency alone causes no election or failed request, that a new member is promoted to voter, and that the
/// cluster survives the loss of any one member.
pub fn survive_faults(world: &mut World) -> Result<(), String> {
    // The members that have lost the first election may still be campaigning.
    world.run_for(world.elections(2))?;
    let term = world.checks.elections.term();
    for host in world.cluster.used_machines() {
        if !world.serves(host)? {
            return Err(format!("a write or a read at member {host} has failed without a fault"));
        }
    }
    world.run_for(world.elections(3))?;
    if world.checks.elections.term() != term {
        return Err(format!("the term has changed from {term} to {} without a fault", world.checks.elections.term()));
    }
    let new = world.add_voter()?;
    world.cluster.add_member(new, &[])?;
    world.demand("a new member was not promoted to voter", |world| world.cluster.voters().machines().contains(&new))?;
    for _ in 0..FAULTS {
        let (leader, followers) = world.cast()?;
        let host = if world.fate.random.chance(50) { leader } else { followers.first().copied().unwrap_or(leader) };
        let others: Vec<Id> = world.cluster.used_machines().into_iter().filter(|other| *other != host).collect();
        match world.fate.random.below(3) {
            0 => world.cluster.separate(&[host], &others),
            kind => {
                let death = if kind == 1 { Death::Killed } else { Death::PowerLoss };
                world.cluster.log_fault(format_args!("member {host}: {death:?}"));
                world.cluster.end_process(host, death);
            }
        }
        others.iter().try_for_each(|other| world.demand_service_at(*other, "while one member is unavailable"))?;
        world.cluster.network.heal();
        world.cluster.restart(host)?;
        world.demand_service("after a member has returned")?;
    }
    world.finish_drill()
}
