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
