//! Faults while the leader defers the commit index. The usual workload writes too slowly for that, and its watchers make
//! followers ask for each commit at once.

use std::time::Duration;

use super::wan;
use crate::Id;
use crate::environment::network::Link;
use crate::faults::nemesis::MS;
use crate::member::Crash;
use crate::world::World;

const FAULTS: usize = 2;
/// About twice as many puts as the leader needs to regard them as steady.
const MIN_PUTS: u64 = 30;
/// The longest deferral, plus time for the network and for the fsyncs of earlier appends. Below any heartbeat interval,
/// because a heartbeat also has the commit index.
const MAX_COMMIT_DELAY: Duration = Duration::from_millis(30);
/// Election timeouts after which the replication to every follower has returned to a framed connection.
const UPGRADE_TIMEOUTS: u32 = 11;

/// Checks that followers learn of each commit in time, that their reads stay linearizable, and that no write is lost if
/// only the leader knows of its commit.
pub fn survive_faults(world: &mut World) -> Result<(), String> {
    wan::set_latencies(&mut world.cluster, &mut world.nemesis.random, MS);
    world.workload.clients.stop(&mut world.cluster);
    world.workload.watchers.disconnect(&mut world.cluster);
    for _ in 0..FAULTS {
        world.run_for(world.election_timeouts(UPGRADE_TIMEOUTS))?;
        let (leader, followers) = world.leader_and_followers()?;
        put_steadily(world, leader)?;
        expect_commit_index(world, leader, &followers)?;

        put_steadily(world, leader)?;
        for follower in &followers {
            world.workload.clients.one_shot_get(&mut world.cluster, &world.checks.history, *follower);
        }

        put_steadily(world, leader)?;
        fail_and_recover(world, leader, &followers)?;
    }
    for watcher in world.workload.watchers.indexes() {
        world.workload.watchers.watch(&mut world.cluster, &world.checks.history, watcher);
    }
    world.finish_script()
}

fn put_steadily(world: &mut World, leader: Id) -> Result<(), String> {
    for _ in 0..MIN_PUTS + world.nemesis.random.below(MIN_PUTS) {
        world.workload.clients.one_shot_put(&mut world.cluster, &world.checks.history, leader);
        let pause = world.nemesis.random.duration(2 * MS, 6 * MS);
        world.run_for(pause)?;
    }
    Ok(())
}

fn expect_commit_index(world: &mut World, leader: Id, followers: &[Id]) -> Result<(), String> {
    let committed =
        |world: &World, host| world.cluster.serving_components(host).map(|member| member.raft.engine().committed());
    let expected = committed(world, leader);
    world.run_for(MAX_COMMIT_DELAY)?;
    match followers.iter().find(|follower| committed(world, **follower) < expected) {
        Some(late) => Err(format!("member {late} has not learned of a commit within {MAX_COMMIT_DELAY:?}")),
        None => Ok(()),
    }
}

fn fail_and_recover(world: &mut World, leader: Id, followers: &[Id]) -> Result<(), String> {
    let hosts = world.cluster.active_machines();
    match world.nemesis.random.below(3) {
        0 => {
            world.cluster.log_fault(format_args!("all members lose power"));
            hosts.iter().for_each(|host| world.cluster.crash(*host, Crash::PowerLoss));
        }
        1 => {
            // Acknowledgements still arrive, so the commit index advances in a WAL whose newest entries will be replaced.
            world.cluster.log_fault(format_args!("member {leader} can't send, and is then killed"));
            let cut = Link { is_cut: true, ..Link::default() };
            followers.iter().for_each(|follower| world.cluster.network.set_link(leader, *follower, cut));
            put_steadily(world, leader)?;
            world.cluster.crash(leader, Crash::Killed);
            world.expect_all_available("without its former leader")?;
        }
        _ => world.fail_member(leader)?,
    }
    world.cluster.network.heal();
    hosts.iter().try_for_each(|host| world.cluster.restart(*host))?;
    world.expect_all_available("after a fault during steady writes")
}
