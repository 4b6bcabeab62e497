//! Members that lose their connections, or can't open any, as when DNS is down or the certificates have expired.

use std::time::Duration;

use crate::environment::network::Link;
use crate::member::Crash;
use crate::world::World;

/// A NAT or proxy may drop a connection that is idle for longer.
const MAX_IDLE: Duration = Duration::from_secs(4);

/// Checks that a quiet cluster keeps its connections alive, and that they suffice to replace the leader.
pub fn fail_over_without_dialing(world: &mut World) -> Result<(), String> {
    world.workload.clients.stop(&mut world.cluster);
    if world.wait_for(4 * MAX_IDLE, |world| world.cluster.network.longest_idle(world.cluster.now) > MAX_IDLE)? {
        return Err(format!("a connection has been idle for more than {MAX_IDLE:?}"));
    }
    let (leader, followers) = world.leader_and_followers()?;
    if followers.len() < 2 {
        return world.finish_script();
    }
    world.cluster.log_fault(format_args!("member {leader} loses power, and the others can't open connections"));
    for from in &followers {
        for to in &followers {
            world.cluster.network.set_link(*from, *to, Link { refuses_connections: true, ..Link::default() });
        }
    }
    world.cluster.crash(leader, Crash::PowerLoss);
    followers.iter().try_for_each(|host| world.expect_available(*host, "without new connections"))?;
    world.cluster.network.heal();
    world.cluster.restart(leader)?;
    world.finish_script()
}

/// Checks that a follower serves although it can't dial any peer.
pub fn forward_without_dialing(world: &mut World) -> Result<(), String> {
    let (leader, followers) = world.leader_and_followers()?;
    let [follower, _, ..] = followers[..] else { return world.finish_script() };
    world.cluster.log_fault(format_args!("member {follower} restarts, and can't open connections"));
    for to in followers.into_iter().chain([leader]) {
        world.cluster.network.set_link(follower, to, Link { refuses_connections: true, ..Link::default() });
    }
    world.cluster.crash(follower, Crash::PowerLoss);
    world.cluster.restart(follower)?;
    world.expect_available(follower, "without outbound connections")?;
    world.cluster.network.heal();
    world.finish_script()
}

/// Checks that a follower doesn't wait for its pings to time out, if a firewall has dropped its connections.
pub fn reconnect_after_pause(world: &mut World) -> Result<(), String> {
    let (_, followers) = world.leader_and_followers()?;
    let follower = followers[0];
    world.cluster.log_fault(format_args!("member {follower} is paused until a firewall drops its connections"));
    world.machine(follower)?.pause();
    world.cluster.network.drop_connections(follower);
    world.run_for(2 * MAX_IDLE)?;
    world.cluster.resume(follower);
    world.run_for(world.election_timeouts(1))?;
    if !world.serves(follower)? {
        return Err(format!("member {follower} waits for its dropped connections"));
    }
    world.finish_script()
}
