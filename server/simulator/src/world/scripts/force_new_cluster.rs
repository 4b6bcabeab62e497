//! Split brain: `--force-new-cluster` is used on a member that is merely partitioned, while the others keep running.

use bytes::Bytes;

use crate::Id;
use crate::member::Crash;
use crate::member::process::Components;
use crate::workload::operation::{Operation, Outcome};
use crate::world::World;

/// Restarts a partitioned member with `--force-new-cluster`, then heals the partition. That member must stay available
/// and accept no writes from its former peers. The peers must exit, because the flag has removed them from the cluster.
pub fn recover_in_partition(world: &mut World) -> Result<(), String> {
    let (leader, mut others) = world.leader_and_followers()?;
    others.push(leader);
    let forced = others.swap_remove(world.nemesis.random.below(others.len() as u64) as usize);
    world.cluster.partition(&[forced], &others);
    world.cluster.crash(forced, Crash::Killed);
    // Trigger a few elections in the majority, so that its term is ahead of the partitioned member's.
    for _ in 0..world.nemesis.random.below(4) {
        others.iter().try_for_each(|host| world.expect_available(*host, "while another member is partitioned"))?;
        let leader = world.cluster.known_leader().unwrap_or(leader);
        world.cluster.crash(leader, Crash::Killed);
        world.cluster.restart(leader)?;
    }
    world.cluster.log_fault(format_args!("member {forced} starts with --force-new-cluster"));
    let member = world.machine(forced)?;
    (member.flags.forces_new_cluster, member.is_forked) = (true, true);
    world.cluster.restart(forced)?;
    world.expect_eventually("the forced member doesn't start", |world| {
        world.cluster.serving_components(forced).is_some()
    })?;
    // The partition may heal before the member has elected itself.
    if world.nemesis.random.chance(50) {
        world.expect_available(forced, "after --force-new-cluster")?;
    }
    let before = values(world, forced)?;
    world.cluster.log_fault(format_args!("the partition heals"));
    world.cluster.network.heal();
    let have_exited = |world: &World| {
        others.iter().all(|host| world.cluster.members.get(host).is_some_and(|member| member.is_removed))
    };
    world.expect_eventually("a removed member still runs", have_exited)?;
    if values(world, forced)? != before {
        return Err(format!("member {forced} has accepted writes from the members that it has removed"));
    }
    world.expect_available(forced, "after the partition has healed")
}

/// Returns the values of all keys in the store of a member.
fn values(world: &mut World, host: Id) -> Result<Vec<(Bytes, Bytes)>, String> {
    let get =
        async |components: Components| Operation::Get { key: None, is_serializable: true }.execute(&components).await;
    match world.call(host, world.election_timeouts(1), get)?.map(|response| response.map(|response| response.outcome)) {
        Some(Ok(Outcome::Found(pairs))) => Ok(pairs.into_iter().map(|pair| (pair.key, pair.value)).collect()),
        other => Err(format!("member {host} can't be read: {other:?}")),
    }
}
