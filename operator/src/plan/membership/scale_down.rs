//! Scale-down and member removal: marks the EtcdMember, transfers leadership, and calls MemberRemove. Then deletes the
//! pod, the PVC if the reclaim policy says so, and finally the EtcdMember.

use std::cmp::Reverse;

use super::{pods, quorum_rules, replace};
use crate::crd::condition::Reason;
use crate::crd::member::{Begins, Leaves};
use crate::crd::repair::Auto;
use crate::crd::status::Phase;
use crate::crd::storage::Policy;
use crate::observe::{ClusterView, EtcdState, Member, MemberEntry, World, pod};
use crate::plan::placement;
use crate::plan::step::{Decision, Step, Summary};
use crate::plan::storage::deleted_pvc;

fn removing(why: Leaves, message: String) -> Summary {
    let reason = match why {
        Leaves::ScaleDown => Reason::Shrinking,
        Leaves::Replaced => Reason::Replacing,
        Leaves::Restored => Reason::Restoring,
    };
    Summary::new(Phase::Changing, reason, message)
}

/// Deletes the objects of a member that the cluster has removed.
pub fn clean_up_removed(world: &World, _: &ClusterView) -> Option<Decision> {
    // Skip a member whose pod is still terminating, so that it doesn't delay others. Don't wait for a pod on a dead
    // node, which never terminates.
    let is_terminating = |member: &Member| {
        member.pod.as_ref().is_some_and(|pod| pod::is_terminating(pod) && !pod::is_on_dead_node(pod, world.now))
    };
    let has_left = |member: &&Member| pods::is_removed(world, member) && !is_terminating(member);
    // Keep a removed member while it may hold the last copy of the data, that is, until replacements have joined.
    let is_deletable =
        |member: &&Member| !deleted_pvc::must_run(world, member) && !deleted_pvc::is_last_copy(world, member);
    let member = world.members.iter().filter(has_left).find(is_deletable)?;
    // A member that the user removed from the cluster is treated like a replaced one.
    let why = member.object.spec.leaves.unwrap_or(Leaves::Replaced);
    let summary =
        removing(why, format!("{} has left the cluster, and its pod and EtcdMember are deleted", member.name()));
    match &member.pod {
        Some(pod) if !pod::is_terminating(pod) => Some(summary.with_step(replace::delete_pod(pod))),
        _ => Some(delete_objects(member, reclaim_policy(world, member, why), summary)),
    }
}

fn reclaim_policy(world: &World, member: &Member, why: Leaves) -> Policy {
    let reclaim = &world.cluster.spec.storage.reclaim;
    match why {
        // The member has never served, so its volume contains nothing that the others lack.
        Leaves::Replaced | Leaves::ScaleDown if member.object.spec.begins == Begins::Joining => Policy::Delete,
        Leaves::ScaleDown => reclaim.on_scale_down,
        Leaves::Replaced => reclaim.on_replace,
        // `restore::delete_retired` deletes pre-restore members, using the EtcdRestore's policy.
        Leaves::Restored => Policy::Retain,
    }
}

/// Deletes a stopped member's PVC if the policy says so, and then its EtcdMember.
pub fn delete_objects(member: &Member, policy: Policy, summary: Summary) -> Decision {
    match &member.pvc {
        Some(volume) if policy == Policy::Delete && volume.metadata.deletion_timestamp.is_none() => {
            let name = volume.metadata.name.clone().unwrap_or_default();
            let uid = volume.metadata.uid.clone().unwrap_or_default();
            summary.with_step(Step::DeletePvc { pvc: name, uid })
        }
        _ => summary.with_step(Step::DeleteMember { member: member.name() }),
    }
}

/// Handles etcd members that have no EtcdMember. An unstarted member is removed. A started member is only reported,
/// because the user may have added it.
pub fn handle_unmanaged(world: &World, view: &ClusterView) -> Option<Decision> {
    if world.cluster.has_remote_members() {
        return None;
    }
    let unmanaged = view.entries.iter().find(|entry| world.member_of(entry).is_none())?;
    let id = unmanaged.id;
    if unmanaged.name.is_empty() && quorum_rules::can_remove(view, id) {
        let message = format!("member {id:x} was added but never started, and has no EtcdMember: it is removed");
        return Some(removing(Leaves::Replaced, message).with_step(Step::RemoveMember { member: None, id }));
    }
    let message = format!(
        "member {id:x} ({}, {}) is in the cluster, but has no EtcdMember; if it isn't meant to be there, remove it \
         with `etcdctl member remove {id:x}`",
        unmanaged.name,
        unmanaged.peer_urls.join(", ")
    );
    Some(Summary::new(Phase::Degraded, Reason::UnknownMember, message).waiting())
}

/// Removes a member that is marked for removal from etcd's member list.
pub fn remove_marked(world: &World, view: &ClusterView) -> Option<Decision> {
    let leaving = world.members.iter().filter_map(|member| {
        let why = member.object.spec.leaves?;
        let entry = member.entry(&view.entries)?;
        // A member whose data is still needed stays until replacements have joined.
        deleted_pvc::can_leave(world, view, entry).then_some((member, why, entry))
    });
    let (member, why, entry) = leaving.max_by_key(|(_, _, entry)| quorum_rules::can_remove(view, entry.id))?;
    let name = member.name();
    if !quorum_rules::can_remove(view, entry.id) {
        // The removal is blocked until more voters are ready. If one of them has failed permanently, that would never
        // happen, so replace the failed member first.
        if let Some(decision) = replace::mark_failed_member(world, view).filter(|decision| decision.step.is_some()) {
            return Some(decision);
        }
        let message = format!("{name} has to leave, but the others would not have a quorum; waiting for them to serve");
        return Some(removing(why, message).waiting());
    }
    if view.leader() == entry.id
        && let Some(transferee) = transferee(world, view, entry.id)
    {
        let step = Step::TransferLeadership { from: entry.id, to: transferee };
        return Some(
            removing(why, format!("{name} is the leader, and transfers leadership before it leaves")).with_step(step),
        );
    }
    let step = Step::RemoveMember { member: Some(name.clone()), id: entry.id };
    Some(removing(why, format!("{name} leaves the cluster")).with_step(step))
}

/// Before hibernation, removes members that are marked for removal or have lost their PVC. Otherwise the cluster could
/// lack quorum when it resumes.
pub fn before_hibernation(world: &World) -> Option<Decision> {
    let EtcdState::Available(view) = &world.etcd else { return None };
    if let Some(decision) = remove_marked(world, view).filter(|decision| decision.step.is_some()) {
        return Some(decision);
    }
    if world.cluster.spec.repair.auto == Auto::Disabled {
        return None;
    }
    let is_lost = |member: &&Member| member.object.spec.leaves.is_none() && deleted_pvc::has_lost_data(world, member);
    let can_leave = |member: &&Member| {
        let entry = member.entry(&view.entries);
        entry.is_some_and(|entry| quorum_rules::can_remove(view, entry.id))
    };
    let name = world.members.iter().filter(is_lost).find(can_leave)?.name();
    let message = format!("{name} has lost its PVC, and leaves before the cluster hibernates");
    Some(removing(Leaves::Replaced, message).with_step(Step::MarkForRemoval { member: name, reason: Leaves::Replaced }))
}

/// Returns the target for a leadership transfer: the ready voter with the highest leader priority among those that
/// have caught up, and then with the highest applied index.
pub fn transferee(world: &World, view: &ClusterView, except: u64) -> Option<u64> {
    best_transferee(world, view, view.ready_voters().into_iter().filter(|id| *id != except))
}

pub fn best_transferee(world: &World, view: &ClusterView, candidates: impl Iterator<Item = u64>) -> Option<u64> {
    let applied = |id: u64| view.statuses.get(&id).map(|status| status.applied);
    let priority =
        |id: u64| view.entry(id).filter(|_| view.has_caught_up(id)).map(|entry| world.leader_priority(entry));
    candidates.max_by_key(|id| (priority(*id), applied(*id)))
}

/// Marks the lowest-priority voter for removal if there are more voters than desired.
pub fn mark_surplus(world: &World, view: &ClusterView) -> Option<Decision> {
    let remaining = || world.local_voters(view).filter(|entry| !world.is_marked_for_removal(entry));
    if remaining().count() <= deleted_pvc::replicas_with_surge(world, view) {
        return None;
    }
    let victim = remaining().min_by_key(|entry| keep_priority(world, view, entry))?;
    let member = world.member_of(victim)?;
    let message = format!("{} members are wanted, and {} has to leave", world.desired_replicas(), member.name());
    Some(
        removing(Leaves::ScaleDown, message)
            .with_step(Step::MarkForRemoval { member: member.name(), reason: Leaves::ScaleDown }),
    )
}

/// Counts the voters that stay in the zone of `entry`. Returns 0 if its zone is unknown.
pub fn voters_in_zone(world: &World, view: &ClusterView, entry: &MemberEntry) -> usize {
    let zone = |entry: &MemberEntry| world.zones.get(&world.member_of(entry)?.name());
    let staying = world.local_voters(view).filter(|other| !world.is_marked_for_removal(other));
    staying.filter(|other| zone(other).is_some() && zone(other) == zone(entry)).count()
}

/// Returns a sort key: the member with the lowest key is removed first. In order of importance, it favours the leader,
/// ready members, members in a zone with few others, members alone on their node, and older members.
fn keep_priority(world: &World, view: &ClusterView, entry: &MemberEntry) -> impl Ord + use<> {
    let member = world.member_of(entry);
    let shares_node = member.is_some_and(|member| placement::shares_node(world, member));
    let created = member.and_then(|member| member.object.metadata.creation_timestamp.as_ref().map(|time| time.0));
    let in_zone = voters_in_zone(world, view, entry);
    let (is_leader, is_ready) = (view.leader() == entry.id, view.is_ready(entry.id));
    (is_leader, is_ready, Reverse(in_zone), !shares_node, Reverse(created), entry.name.clone())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::fixture::guards::*;
    use crate::plan::next;

    #[test]
    fn removed_member_is_deleted_only_after_its_pod_has_stopped() {
        let state = [Replicas(2), Removed(2), PodTerminating(2)];
        assert_allowed_by(plans("Forget"), &state, &[NoPod(2), HourLater]);
        assert_eq!(next(&world_with(&state)).summary.reason, Reason::Shrinking);
    }

    #[test]
    fn removed_member_keeps_running_until_quorum_has_live_pvcs() {
        assert_blocked_by(has_step(clean_up_removed), &[Removed(2)], &[PvcDeleted(1)]);
        assert_blocked_by(has_step(clean_up_removed), &[Removed(2), NoPvc(2)], &[PvcDeleted(1)]);
    }

    #[test]
    fn pvc_of_removed_member_is_deleted_once_and_only_if_unneeded() {
        assert_blocked_by(plans("DeleteVolume"), &[Removed(2), NoPod(2), Joining(2)], &[PvcDeleted(2), Joined(2)]);
    }

    #[test]
    fn unmanaged_voter_is_removed_only_if_others_have_quorum() {
        assert_blocked_by(plans("Remove"), &[Unstarted(2), LastUnmanaged], &[Down(1)]);
    }

    #[test]
    fn marked_member_stays_while_others_need_its_vote_or_data() {
        assert_blocked_by(plans("Remove"), &[Marked(2)], &[Down(1), PvcDeleted(1)]);
    }

    #[test]
    fn member_without_pvc_leaves_before_hibernation_only_with_repair_and_quorum() {
        let facts = [Repair(Auto::Disabled), Down(1), PvRetained(2), Joining(2), InMemory];
        assert_blocked_by(plans("Dismiss"), &[Replicas(0), NoPvc(2)], &facts);
    }

    #[test]
    fn marked_member_counts_towards_scale_down() {
        assert_blocked_by(has_step(mark_surplus), &[Replicas(2)], &[Marked(1)]);
    }

    #[test]
    fn scale_down_removes_unready_member_first() {
        let is_next = for_member(1, |world, member| next(world).step.unwrap().member() == Some(&member.name()));
        assert_allowed_by(is_next, &[Replicas(2)], &[Down(1)]);
    }

    #[test]
    fn scale_down_keeps_one_member_in_each_zone() {
        use crate::plan::fixture::Sim;
        for leader in 0..5 {
            let mut sim = Sim::converged(5);
            let zones = sim.entries.iter().zip(["a", "b", "c", "a", "b"]);
            sim.zones = zones.map(|(entry, zone)| (entry.name.clone(), zone.to_owned())).collect();
            sim.leader = sim.entries[leader].id;
            sim.scale(3);
            sim.converge();
            let mut kept: Vec<_> = sim.entries.iter().map(|entry| &sim.zones[&entry.name]).collect();
            kept.sort();
            assert_eq!(kept, ["a", "b", "c"], "{leader}");
        }
    }
}
