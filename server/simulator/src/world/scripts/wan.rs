//! Clusters over a WAN. Each link has a fixed latency per direction for the whole simulation.

use std::time::Duration;

use crate::Id;
use crate::cluster::Cluster;
use crate::faults::nemesis::MS;
use crate::member::flags::{ELECTION_TIMEOUT, HEARTBEAT_INTERVAL};
use crate::random::Random;
use crate::world::World;

const MAX_RTT_MS: u64 = 400;
/// Highest round-trip time that is tested with the default timeouts. etcd's tuning guide recommends longer ones above
/// 100 ms, but many clusters keep the defaults.
const MAX_DEFAULT_FLAGS_RTT_MS: u64 = 300;
/// Number of machines that a script may use.
const MACHINES: Id = 8;
const FAULTS: usize = 3;

/// Chooses the latencies of all links, and the timing flags.
pub(super) fn choose_latencies(cluster: &mut Cluster, random: &mut Random) {
    let max_rtt_ms = if random.chance(25) { 1 + random.below(10) } else { 1 + random.below(MAX_RTT_MS) };
    let max_rtt = Duration::from_millis(max_rtt_ms);
    set_latencies(cluster, random, max_rtt);
    if max_rtt_ms > MAX_DEFAULT_FLAGS_RTT_MS || random.chance(60) {
        // As in etcd's tuning guide: a heartbeat interval of 0.5 to 1.5 round trips, and an election timeout of at
        // least ten.
        cluster.flags.heartbeat = random.duration(max_rtt / 2, max_rtt * 3 / 2).max(HEARTBEAT_INTERVAL / 2);
        cluster.flags.election = (10 * max_rtt).max(ELECTION_TIMEOUT);
    }
    let flags = cluster.flags;
    cluster.log_fault(format_args!("round trips take up to {max_rtt:?}; {flags:?}"));
}

pub(super) fn set_latencies(cluster: &mut Cluster, random: &mut Random, max_rtt: Duration) {
    let is_uniform = random.chance(50);
    for (one, other) in (1..=MACHINES).flat_map(|one| (1..one).map(move |other| (one, other))) {
        let round_trip = if is_uniform { max_rtt } else { random.duration(MS, max_rtt) };
        let outbound = random.duration(round_trip / 10, round_trip * 9 / 10);
        cluster.network.set_latency(one, other, outbound);
        cluster.network.set_latency(other, one, round_trip - outbound);
    }
}

/// Checks that latency alone causes no election or failed request, that a new member is promoted to voter, and that the
/// cluster survives the loss of any one member.
pub fn survive_faults(world: &mut World) -> Result<(), String> {
    // The members that have lost the first election may still be campaigning.
    world.run_for(world.election_timeouts(2))?;
    let term = world.checks.elections.term();
    for host in world.cluster.active_machines() {
        if !world.serves(host)? {
            return Err(format!("a write or a read at member {host} has failed without a fault"));
        }
    }
    world.run_for(world.election_timeouts(3))?;
    if world.checks.elections.term() != term {
        return Err(format!("the term has changed from {term} to {} without a fault", world.checks.elections.term()));
    }
    let new = world.add_voter()?;
    world.cluster.add_member(new, &[])?;
    world.expect_eventually("a new member was not promoted to voter", |world| {
        world.cluster.voters().machines().contains(&new)
    })?;
    for _ in 0..FAULTS {
        let (leader, followers) = world.leader_and_followers()?;
        let host = if world.nemesis.random.chance(50) { leader } else { followers.first().copied().unwrap_or(leader) };
        world.fail_member(host)?;
        world.cluster.network.heal();
        world.cluster.restart(host)?;
        world.expect_all_available("after a member has returned")?;
    }
    world.finish_script()
}
