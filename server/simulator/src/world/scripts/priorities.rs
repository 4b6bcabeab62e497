//! Leader priorities under faults. The cluster must recover within the same time as without them.

use quorate_proto::policy::LeaderPriority;
use quorate_proto::policy::change::Change;

use crate::Id;
use crate::member::flags::name;
use crate::workload::tenants::update_policy;
use crate::world::World;

/// Election timeouts within which a leader transfers its leadership after a change of priorities.
const TRANSFER_TIMEOUTS: u32 = 8;

/// Checks that the leadership moves to the preferred member only while that is healthy, that it stays there, and that
/// members with priority 0 take over when it fails.
pub fn follow_priorities(world: &mut World) -> Result<(), String> {
    // The members that have lost the first election may still be campaigning.
    world.run_for(world.election_timeouts(2))?;
    let (leader, followers) = world.leader_and_followers()?;
    let [first, second, ..] = followers[..] else { return Err("the cluster has too few voters".to_owned()) };

    // A member whose store stalls still responds to heartbeats. As leader, it would serve nothing.
    let stalled_until = world.cluster.now + world.election_timeouts(TRANSFER_TIMEOUTS + 1);
    world.cluster.log_fault(format_args!("the store of member {first} stalls until {stalled_until:?}"));
    world.machine(first)?.hardware.stalled_until = stalled_until;
    prefer(world, leader, &[first])?;
    expect_no_election(world, "while the preferred member stalls")?;

    // Sometimes the fault hits during the transfer.
    if world.nemesis.random.chance(50) {
        expect_leader(world, &[first])?;
    } else {
        let delay = world.nemesis.random.duration(world.election_timeouts(5), world.election_timeouts(7));
        world.run_until(stalled_until + delay)?;
    }
    world.fail_member(first)?;

    // Two members with the same priority must not pass the leadership back and forth.
    prefer(world, leader, &[first, second])?;
    world.cluster.network.heal();
    world.cluster.restart(first)?;
    expect_leader(world, &[first, second])?;
    world.expect_all_available("under the preferred leader")?;
    expect_no_election(world, "after a preferred member has taken over")?;
    world.finish_script()
}

/// Gives the `preferred` members a high priority and all others priority 0, with a request to the member on `host`.
fn prefer(world: &mut World, host: Id, preferred: &[Id]) -> Result<(), String> {
    world.cluster.log_fault(format_args!("the members {preferred:?} are preferred"));
    let rule = |id| LeaderPriority { member_name: name(id), priority: if preferred.contains(&id) { 5 } else { 0 } };
    let changes = world.cluster.active_machines().into_iter().map(rule).map(Change::SetLeaderPriority).collect();
    match world.call(host, world.election_timeouts(3), |components| update_policy(components, changes))? {
        Some(true) => Ok(()),
        _ => Err(format!("member {host} has failed to set priorities")),
    }
}

fn expect_leader(world: &mut World, preferred: &[Id]) -> Result<(), String> {
    world.expect_eventually(&format!("none of the preferred members {preferred:?} leads"), |world| {
        world.cluster.known_leader().is_some_and(|leader| preferred.contains(&leader))
    })
}

fn expect_no_election(world: &mut World, when: &str) -> Result<(), String> {
    let term = world.checks.elections.term();
    match world.wait_for(world.election_timeouts(TRANSFER_TIMEOUTS), |world| world.checks.elections.term() != term)? {
        true => Err(format!("the leader has changed {when}")),
        false => Ok(()),
    }
}
