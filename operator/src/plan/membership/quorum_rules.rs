//! Quorum safety checks. Each compares the ready voters with the quorum size before and after a step.

use std::collections::BTreeSet;

use crate::observe::{ClusterView, EtcdState, World, pod};
use crate::quorum_size::quorum_size;

/// Returns whether enough voters are ready to commit a membership change.
pub fn can_reconfigure(view: &ClusterView) -> bool {
    let voters = view.voters().count();
    view.ready_voters().len() >= quorum_size(voters)
}

/// Returns whether the operator sees a quorum of ready voters.
pub fn has_quorum(world: &World) -> bool {
    matches!(&world.etcd, EtcdState::Available(view) if can_reconfigure(view))
}

/// Returns whether the operator reaches no member although some pods are ready. Readiness requires quorum, so the
/// cluster is probably healthy and only the operator is partitioned.
pub fn is_operator_partitioned(world: &World) -> bool {
    let is_unreachable = matches!(&world.etcd, EtcdState::Unavailable(failure) if failure.is_partitioned);
    is_unreachable && world.members.iter().filter_map(|member| member.pod.as_ref()).any(pod::is_ready)
}

/// Mirrors etcd's strict reconfiguration check: the ready voters must also be a quorum of a cluster with one more
/// voter.
pub fn can_add(view: &ClusterView) -> bool {
    let voters = view.voters().count();
    voters == 1 || view.ready_voters().len() >= quorum_size(voters + 1)
}

/// Returns whether the learner can become a voter. The larger cluster must have a quorum too.
pub fn can_promote(view: &ClusterView, learner: u64) -> bool {
    let ready = view.ready_voters();
    let after = view.voters().count() + 1;
    can_reconfigure(view) && ready.len() + usize::from(view.is_ready(learner)) >= quorum_size(after)
}

/// Returns whether the remaining voters have a quorum without this member. If one of two voters leaves, both must
/// serve, so that the remaining one has every committed entry.
pub fn can_remove(view: &ClusterView, id: u64) -> bool {
    let voters: BTreeSet<u64> = view.voters().map(|entry| entry.id).collect();
    if !voters.contains(&id) {
        return can_reconfigure(view);
    }
    let mut ready = view.ready_voters();
    if ready.len() < quorum_size(voters.len()) {
        return false;
    }
    ready.remove(&id);
    voters.len() > 1 && ready.len() >= quorum_size(voters.len() - 1)
}

/// Returns whether the member can be restarted. With one or two voters, a restart always interrupts the service, so it
/// is allowed at any time.
pub fn can_restart(view: &ClusterView, id: u64) -> bool {
    let serves = view.ready_voters().contains(&id);
    !serves || view.voters().count() <= 2 || has_quorum_without(view, id)
}

pub fn has_quorum_without(view: &ClusterView, id: u64) -> bool {
    let mut ready = view.ready_voters();
    ready.remove(&id);
    ready.len() >= quorum_size(view.voters().count())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::fixture::guards::*;

    fn for_last(rule: fn(&ClusterView, u64) -> bool) -> impl Fn(&World) -> bool {
        move |world| rule(view(world), view(world).entries.last().unwrap().id)
    }

    #[test]
    fn quorum_requires_majority_of_ready_voters() {
        assert_blocked_by(has_quorum, &[Down(2)], &[Down(1), PodTerminating(1), NoQuorum]);
    }

    #[test]
    fn promotion_requires_quorum_before_and_after() {
        assert_blocked_by(for_last(can_promote), &[Learner(2)], &[Down(1)]);
        assert_blocked_by(for_last(can_promote), &[Voters(4), Learner(3), Down(1)], &[Down(3)]);
    }

    #[test]
    fn removal_requires_quorum_before_and_after() {
        assert_blocked_by(for_last(can_remove), &[], &[Down(1), Voters(1)]);
        assert_blocked_by(for_last(can_remove), &[Voters(2)], &[Down(1)]);
        assert_blocked_by(for_last(can_remove), &[Learner(2)], &[Down(1)]);
    }

    #[test]
    fn restart_of_ready_voter_requires_quorum_without_it() {
        assert_blocked_by(for_last(can_restart), &[], &[Down(1)]);
        assert_blocked_by(for_last(can_restart), &[Voters(5), Down(1)], &[Down(2)]);
    }
}
