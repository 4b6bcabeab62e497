//! Scale-down and member removal: marks the EtcdMember, transfers leadership, and calls MemberRemove. Then deletes the
//! pod, the PVC if the reclaim policy says so, and finally the EtcdMember.

use super::{presence, quorum_rules, replace};
use crate::crd::condition::Reason;
use crate::crd::member::{Begins, Leaves};
use crate::crd::repair::Auto;
use crate::crd::status::Phase;
use crate::crd::storage::Policy;
use crate::observe::{Etcd, Member, Row, View, World, pod};
use crate::plan::step::{Decision, Situation, Step};
use crate::plan::storage::claim;

fn shrinking(why: Leaves, message: String) -> Situation {
    let reason = match why {
        Leaves::ScaleDown => Reason::Shrinking,
        Leaves::Replaced => Reason::Replacing,
        Leaves::Restored => Reason::Restoring,
    };
    Situation::new(Phase::Changing, reason, message)
}

/// Deletes the objects of a member that the cluster has removed.
pub fn finish_departure(world: &World, _: &View) -> Option<Decision> {
    // Skip a member whose pod is still terminating, so that it doesn't delay others. Don't wait for a pod on a dead
    // node, which never terminates.
    let is_ending = |member: &Member| {
        member.pod.as_ref().is_some_and(|pod| pod::is_leaving(pod) && !pod::is_out_of_reach(pod, world.now))
    };
    let has_left = |member: &&Member| presence::is_forgotten(world, member) && !is_ending(member);
    // The member may have the only copy of some data until others have joined.
    let may_go = |member: &&Member| !claim::must_run(world, member) && !claim::is_last_copy(world, member);
    let member = world.members.iter().filter(has_left).find(may_go)?;
    // A member that the user removed from the cluster is treated like a replaced one.
    let why = member.object.spec.leaves.unwrap_or(Leaves::Replaced);
    let situation =
        shrinking(why, format!("{} has left the cluster, and its pod and EtcdMember are deleted", member.name()));
    match &member.pod {
        Some(pod) if !pod::is_leaving(pod) => Some(situation.with(replace::delete_pod(pod))),
        _ => Some(clear(member, policy(world, member, why), situation)),
    }
}

fn policy(world: &World, member: &Member, why: Leaves) -> Policy {
    let reclaim = &world.cluster.spec.storage.reclaim;
    match why {
        // The member has never served, so its volume contains nothing that the others lack.
        Leaves::Replaced if member.object.spec.begins == Begins::Joining => Policy::Delete,
        Leaves::ScaleDown => reclaim.on_scale_down,
        Leaves::Replaced => reclaim.on_replace,
        // `restore::clear_retired` deletes retired members, with the policy of the EtcdRestore.
        Leaves::Restored => Policy::Retain,
    }
}

/// Deletes a stopped member's PVC if the policy says so, and then its EtcdMember.
pub fn clear(member: &Member, policy: Policy, situation: Situation) -> Decision {
    match &member.volume {
        Some(volume) if policy == Policy::Delete && volume.metadata.deletion_timestamp.is_none() => {
            let name = volume.metadata.name.clone().unwrap_or_default();
            let uid = volume.metadata.uid.clone().unwrap_or_default();
            situation.with(Step::DeleteVolume { volume: name, uid })
        }
        _ => situation.with(Step::Forget { member: member.name() }),
    }
}

/// Handles etcd members that have no EtcdMember. An unstarted member is removed. A started member is only reported,
/// because the user may have added it.
pub fn remove_strangers(world: &World, view: &View) -> Option<Decision> {
    if world.is_spanning() {
        return None;
    }
    let stranger = view.rows.iter().find(|row| world.member_of(row).is_none())?;
    let id = stranger.id;
    if stranger.name.is_empty() && quorum_rules::can_remove(view, id) {
        let message = format!("member {id:x} was added but never started, and has no EtcdMember: it is removed");
        return Some(shrinking(Leaves::Replaced, message).with(Step::Remove { member: None, id }));
    }
    let message = format!(
        "member {id:x} ({}, {}) is in the cluster, but has no EtcdMember; if it isn't meant to be there, remove it with \
         `etcdctl member remove {id:x}`",
        stranger.name,
        stranger.peer_urls.join(", ")
    );
    Some(Situation::new(Phase::Degraded, Reason::UnknownMember, message).waiting())
}

/// Removes a member that is marked for removal from etcd's member list.
pub fn depart(world: &World, view: &View) -> Option<Decision> {
    let leaving = world.members.iter().filter_map(|member| {
        let why = member.object.spec.leaves?;
        let row = member.row(&view.rows)?;
        // A member whose data is still needed stays until replacements have joined.
        claim::can_leave(world, view, row).then_some((member, why, row))
    });
    let (member, why, row) = leaving.max_by_key(|(_, _, row)| quorum_rules::can_remove(view, row.id))?;
    let name = member.name();
    if !quorum_rules::can_remove(view, row.id) {
        // Waiting for a permanently failed member would block forever, so replace that member first.
        if let Some(decision) = replace::dismiss_broken(world, view).filter(|decision| decision.step.is_some()) {
            return Some(decision);
        }
        let message = format!("{name} has to leave, but the others would not have a quorum; waiting for them to serve");
        return Some(shrinking(why, message).waiting());
    }
    if view.leader() == row.id
        && let Some(heir) = heir(view, row.id)
    {
        let step = Step::HandOver { from: row.id, to: heir };
        return Some(
            shrinking(why, format!("{name} is the leader, and transfers leadership before it leaves")).with(step),
        );
    }
    let step = Step::Remove { member: Some(name.clone()), id: row.id };
    Some(shrinking(why, format!("{name} leaves the cluster")).with(step))
}

/// Before hibernation, removes members that are marked for removal or have lost their PVC. Otherwise the cluster could
/// lack quorum when it resumes.
pub fn before_hibernation(world: &World) -> Option<Decision> {
    let Etcd::Seen(view) = &world.etcd else { return None };
    if let Some(decision) = depart(world, view).filter(|decision| decision.step.is_some()) {
        return Some(decision);
    }
    if world.cluster.spec.repair.auto == Auto::Disabled {
        return None;
    }
    let is_lost = |member: &&Member| member.object.spec.leaves.is_none() && claim::has_lost_data(world, member);
    let can_leave = |member: &&Member| {
        let row = member.row(&view.rows);
        row.is_some_and(|row| quorum_rules::can_remove(view, row.id))
    };
    let name = world.members.iter().filter(is_lost).find(can_leave)?.name();
    let message = format!("{name} has lost its PVC, and leaves before the cluster hibernates");
    Some(shrinking(Leaves::Replaced, message).with(Step::Dismiss { member: name, why: Leaves::Replaced }))
}

/// Returns the target for a leadership transfer: the ready voter with the highest applied index.
pub fn heir(view: &View, except: u64) -> Option<u64> {
    let applied = |id: u64| view.answers.get(&id).map(|answer| answer.applied);
    view.ready_voters().into_iter().filter(|id| *id != except).max_by_key(|id| applied(*id))
}

/// Marks the lowest-priority voter for removal if there are more voters than desired.
pub fn dismiss_surplus(world: &World, view: &View) -> Option<Decision> {
    let staying = || world.own_voters(view).filter(|row| !world.is_dismissed(row));
    if staying().count() <= claim::wanted(world, view) {
        return None;
    }
    let victim = staying().min_by_key(|row| usefulness(world, view, row))?;
    let member = world.member_of(victim)?;
    let message = format!("{} members are wanted, and {} has to leave", world.wanted(), member.name());
    Some(shrinking(Leaves::ScaleDown, message).with(Step::Dismiss { member: member.name(), why: Leaves::ScaleDown }))
}

/// Returns a sort key: the member with the lowest key is removed first. In order of importance, it favours the leader,
/// ready members, members alone on their node, and older members.
fn usefulness(
    world: &World,
    view: &View,
    row: &Row,
) -> (bool, bool, bool, std::cmp::Reverse<Option<jiff::Timestamp>>, String) {
    let member = world.member_of(row);
    let node = member.and_then(|member| member.pod.as_ref()?.spec.as_ref()?.node_name.clone());
    let shares_node = node.is_some()
        && world
            .members
            .iter()
            .filter_map(|member| member.pod.as_ref()?.spec.as_ref()?.node_name.clone())
            .filter(|other| Some(other) == node.as_ref())
            .count()
            > 1;
    let made = member.and_then(|member| member.object.metadata.creation_timestamp.as_ref().map(|time| time.0));
    (view.leader() == row.id, view.is_ready(row.id), !shares_node, std::cmp::Reverse(made), row.name.clone())
}
