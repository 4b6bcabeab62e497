//! A failed leadership transfer that only the leader itself can end.
//!
//! A transfer blocks the leader for the rest of its term, but it still replicates and votes. So a follower that merely
//! lags catches up and takes over. The outage lasts if no follower reaches a quorum.

use quorate_consensus::Error;

use crate::member::Crash;
use crate::member::process::Components;
use crate::world::World;

/// With fewer, the leader's vote is enough to elect a follower.
const MIN_VOTERS: usize = 4;

/// The transferee is down, and the other followers reach only the leader. Checks that the leader wins a new term.
pub fn regain_leadership(world: &mut World) -> Result<(), String> {
    while world.cluster.voters().machines().len() < MIN_VOTERS {
        let new = world.add_voter()?;
        world.cluster.add_member(new, &[])?;
        world.expect_eventually("a new member was not promoted to voter", |world| {
            world.cluster.voters().machines().contains(&new)
        })?;
    }
    // The members that have lost the first election may still be campaigning.
    world.run_for(world.election_timeouts(2))?;
    world.expect_all_available("before a leadership transfer")?;
    let (leader, followers) = world.leader_and_followers()?;
    let [target, ref others @ ..] = followers[..] else { return Err("the cluster has too few voters".to_owned()) };
    let term = world.checks.elections.term();

    // A transferee skips the pre-vote, so its campaign would end the leader's term.
    world.cluster.log_fault(format_args!("member {target} is down"));
    world.cluster.crash(target, Crash::Killed);
    for count in 1..others.len() {
        let (group, rest) = others.split_at(count);
        world.cluster.partition(group, rest);
    }
    let timeout = world.election_timeouts(1);
    let transfer = async move |Components { raft, .. }| raft.move_leader(target, timeout).await;
    let outcome = world.call(leader, 2 * timeout, transfer)?;
    if !matches!(outcome, Some(Err(Error::LeaderFailed))) {
        return Err(format!("the leadership transfer to member {target} has not timed out: {outcome:?}"));
    }

    world.expect_all_available("after a failed leadership transfer")?;
    if world.checks.elections.term() == term || world.cluster.known_leader() != Some(leader) {
        return Err(format!("the cluster has recovered without a campaign of member {leader}"));
    }
    world.cluster.network.heal();
    world.cluster.restart(target)?;
    world.finish_script()
}
