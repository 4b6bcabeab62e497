//! Restarts members whose pods don't match the resource: one at a time, each only while all others serve, and the leader last. A member
//! that doesn't listen at its listed peer URL restarts before all others, because no member can open a new connection to it.

use super::replace::delete_pod;
use super::step::{Decision, Situation, Step};
use super::{claim, presence, quorum_rules, readdress, shrink, turn, update, volume};
use crate::crd::condition::{self, Reason};
use crate::crd::member::Leaves;
use crate::crd::status::{EtcdClusterStatus, Phase};
use crate::observe::{Member, Row, View, World, pod};

fn rolling(message: String) -> Situation {
    Situation::new(Phase::Changing, Reason::RollingOut, message)
}

/// Returns whether the operator would make another pod for the member.
pub fn is_old(world: &World, member: &Member) -> bool {
    let Some(found) = member.pod.as_ref().filter(|found| !pod::is_leaving(found)) else { return false };
    pod::intent(found) != Some(presence::intent_of(world, member).as_str())
}

/// Returns whether another pod would help: it has other settings, or lets the member's volume grow.
fn can_improve(world: &World, member: &Member) -> bool {
    volume::needs_restart(member, world.now) || is_old(world, member)
}

/// Returns whether the member has to restart. A change that comes only from the operator waits for its update.
fn is_outdated(world: &World, member: &Member) -> bool {
    volume::needs_restart(member, world.now) || is_old(world, member) && !update::keeps_pods(world)
}

/// Returns whether this member already runs with the settings of the resource while others don't. If it fails, the new settings may be the
/// cause, so its data isn't considered lost.
pub fn is_trial(world: &World, member: &Member) -> bool {
    !can_improve(world, member) && world.members.iter().any(|other| can_improve(world, other))
}

/// Replaces a pod that can't run, if the resource has changed since it was created. No quorum is at risk, because nothing runs in the pod.
pub fn unstick(world: &World) -> Option<Decision> {
    let is_stuck = |member: &&Member| {
        // Without volumes, the pod has the data. Before the cluster has formed, there is no data.
        let keeps_data = world.has_volumes() || world.cluster_id().is_none() && presence::may_begin(member);
        member.pod.as_ref().is_some_and(pod::is_stuck)
            && keeps_data
            && can_improve(world, member)
            && !presence::is_forgotten(world, member)
            && !claim::must_run(world, member)
    };
    let member = world.members.iter().find(is_stuck)?;
    let message = format!("{} couldn't run, and restarts with the current settings of the resource", member.name());
    restart(world, member, message)
}

/// Returns the next restart, or reports what it waits for.
pub fn next(world: &World, view: &View) -> Option<Decision> {
    let outdated: Vec<&Member> = world.members.iter().filter(|member| is_outdated(world, member)).collect();
    if outdated.is_empty() {
        return None;
    }
    let left = outdated.len();
    let is_served = |member: &Member| member.pod.as_ref().is_some_and(pod::is_ready);
    let (candidate, id) = outdated.iter().filter_map(|member| Some((*member, member.row(&view.rows)?.id))).min_by_key(
        |(member, id)| {
            let place = (*id == view.leader(), view.is_ready(*id), is_served(member));
            (!readdress::is_under_way(member), place, member.name())
        },
    )?;
    let name = candidate.name();
    // A member may be not ready because of a container beside it. If its pod is outdated, the restart may fix that, so only other members
    // are waited for.
    let is_held_up = |member: &Member| !is_served(member) && outdated.iter().all(|old| old.name() != member.name());
    let is_away = |member: &&Member| {
        let row = member.row(&view.rows);
        member.name() != name && row.is_some_and(|row| !answers(view, row.id) || is_held_up(member))
    };
    if let Some(other) = world.members.iter().find(is_away) {
        let why = other.pod.as_ref().and_then(pod::obstacle).unwrap_or_else(|| "it is starting".to_owned());
        let message = format!("restarts left: {left}; waiting for {} to serve ({why})", other.name());
        return Some(rolling(message).waiting());
    }
    if !quorum_rules::can_restart(view, id) {
        return Some(
            rolling(format!("{name} must restart; waiting for the others to have a quorum without it")).waiting(),
        );
    }
    if view.leader() == id
        && let Some(to) = shrink::heir(view, id)
    {
        let message = format!("{name} is the leader, and hands leadership over before it restarts");
        return Some(rolling(message).with(Step::HandOver { from: id, to }));
    }
    if !world.has_volumes() {
        return Some(without_volumes(world, view, candidate, id));
    }
    let why = if volume::needs_restart(candidate, world.now) {
        "so that its volume can grow"
    } else if turn::is_under_way(&world.cluster) {
        "with the new defaults of the operator"
    } else {
        "with the current settings of the resource"
    };
    restart(world, candidate, format!("{name} restarts {why}; {left} to go"))
}

/// Returns why the operator has stopped members, if that was its last reported change.
pub fn reason_of_stop(before: &EtcdClusterStatus) -> Option<Reason> {
    let progress = before.conditions.iter().find(|condition| condition.type_ == condition::PROGRESSING)?;
    let reasons = [Reason::RollingOut, Reason::Recovering, Reason::Hibernated, Reason::Restoring];
    reasons.into_iter().find(|reason| reason.text() == progress.reason)
}

/// Returns the reason of a change whose last members are still starting. It isn't over until they serve. `away` are the members that don't
/// serve.
pub fn unfinished(world: &World, away: &[&Row]) -> Option<Reason> {
    let before = world.cluster.status.as_ref().filter(|before| before.phase == Some(Phase::Changing))?;
    let starts = |row: &&Row| world.member_of(row).is_some_and(|member| presence::is_starting(world, member));
    reason_of_stop(before).filter(|_| away.iter().all(starts))
}

/// Returns why no quorum serves, if the operator itself has stopped the members and they are starting again.
pub fn interruption(world: &World) -> Option<Reason> {
    let before = world.cluster.status.as_ref()?;
    let reason = reason_of_stop(before)?;
    let stops_all = matches!(reason, Reason::Hibernated | Reason::Restoring);
    // With more than two voters, the others serve while one restarts.
    let is_own = stops_all || before.phase == Some(Phase::Changing) && before.voters <= 2;
    (is_own && presence::starting(world).next().is_some()).then_some(reason)
}

fn answers(view: &View, id: u64) -> bool {
    view.is_ready(id) && view.has_caught_up(id)
}

/// Deletes the member's pod, if Kubernetes would accept the next one.
fn restart(world: &World, member: &Member, message: String) -> Option<Decision> {
    let next = presence::pod_of(world, member);
    Some(rolling(message).with(delete_pod(member.pod.as_ref()?)).for_pod(next))
}

/// Replaces a member whose data is in memory, because a restart would lose that data.
fn without_volumes(world: &World, view: &View, member: &Member, id: u64) -> Decision {
    let name = member.name();
    if view.voters().count() < 3 || !quorum_rules::can_remove(view, id) {
        let message = format!(
            "{name} can't be restarted: storage.medium is Memory, and its data would be lost; scale to 3 members first"
        );
        return Situation::new(Phase::Degraded, Reason::RollingOut, message).waiting();
    }
    let message = format!(
        "{name} has its data in memory, so another member with the current settings of the resource replaces it"
    );
    let step = Step::Dismiss { member: name, why: Leaves::Replaced };
    rolling(message).with(step).for_pod(presence::pod_of(world, member))
}
