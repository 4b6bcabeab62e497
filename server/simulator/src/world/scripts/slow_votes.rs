//! Elections and membership changes while fsyncs take longer than an election timeout.

use std::time::Duration;

use quorate_consensus::Change;

use crate::environment::network::url;
use crate::member::Crash;
use crate::member::process::Components;
use crate::world::World;

/// Allows for several split votes, each with up to four fsyncs.
const FAILOVER_TIMEOUTS: u32 = 60;

pub fn elect_leaders(world: &mut World) -> Result<(), String> {
    // The members that have lost the first election may still be campaigning.
    world.run_for(world.election_timeouts(2))?;
    change_member_and_fail_over(world)?;
    transfer(world)?;
    world.finish_script()
}

pub fn change_member_and_fail_over(world: &mut World) -> Result<(), String> {
    let (leader, _) = world.leader_and_followers()?;
    let (term, latency) = (world.checks.elections.term(), world.election_timeouts(3) / 2);
    world.cluster.log_fault(format_args!("the disk of member {leader} takes {latency:?}"));
    world.machine(leader)?.disk.set_fixed_latency(latency);
    let id = world.machine(leader)?.id;
    if !world.change_membership(leader, Change::Update { id, peer_urls: vec![url(leader)] })? {
        return Err("a membership change has failed because the leader's disk is slow".to_owned());
    }
    expect_stable_term(world, term)?;

    slow_down_all(world);
    world.cluster.log_fault(format_args!("member {leader} is killed"));
    world.cluster.crash(leader, Crash::Killed);
    let has_committed = |world: &World| {
        let hosts = world.cluster.active_machines().into_iter();
        hosts.filter_map(|host| world.cluster.serving_components(host)).any(|member| member.store.applied().term > term)
    };
    if !world.wait_for(world.election_timeouts(FAILOVER_TIMEOUTS), has_committed)? {
        return Err("members with slow disks elect no leader".to_owned());
    }
    expect_stable_term(world, world.checks.elections.term())?;
    heal_disks(world);
    world.cluster.restart(leader)?;
    world.expect_all_available("after an election with slow disks")
}

fn transfer(world: &mut World) -> Result<(), String> {
    // As in etcd, a transfer fails unless its target fsyncs the leader's last entry within an election timeout.
    world.workload.clients.stop(&mut world.cluster);
    world.run_for(world.election_timeouts(2))?;
    let (leader, followers) = world.leader_and_followers()?;
    let [target, ..] = followers[..] else { return Err("the cluster has too few voters".to_owned()) };
    let timeout = 4 * slow_down_all(world);
    let transfer = async move |Components { raft, .. }| raft.move_leader(target, timeout).await;
    let outcome = world.call(leader, 2 * timeout, transfer)?;
    if !matches!(outcome, Some(Ok(()))) {
        return Err(format!("the leadership transfer to member {target} has failed: {outcome:?}"));
    }
    expect_stable_term(world, world.checks.elections.term())?;
    heal_disks(world);
    Ok(())
}

/// Returns the latency, which is either just above the shortest election timer, or above the longest.
fn slow_down_all(world: &mut World) -> Duration {
    let tenths = if world.nemesis.random.chance(50) { 11 } else { 25 };
    let latency = world.election_timeouts(tenths) / 10;
    world.cluster.log_fault(format_args!("all disks take {latency:?}"));
    world.cluster.members.values_mut().for_each(|member| member.disk.set_fixed_latency(latency));
    latency
}

fn heal_disks(world: &mut World) {
    world.cluster.active_machines().into_iter().for_each(|host| world.cluster.heal_disk(host));
}

fn expect_stable_term(world: &mut World, term: u64) -> Result<(), String> {
    if world.wait_for(world.election_timeouts(8), |world| world.checks.elections.term() != term)? {
        return Err(format!("the leader of term {term} was deposed because of slow disks"));
    }
    Ok(())
}
