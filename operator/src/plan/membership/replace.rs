//! Replaces permanently failed members. This requires evidence of the failure, and a quorum without the member.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use quorate_format::exit;

use super::{pods, quorum_rules};
use crate::crd::condition::Reason;
use crate::crd::member::{Begins, Leaves};
use crate::crd::repair::Auto;
use crate::crd::status::Phase;
use crate::observe::{ClusterView, Member, MemberEntry, World, pod};
use crate::plan::rollout::rolling_update;
use crate::plan::step::{Decision, Step, Summary};

/// What etcd and Quorate log when the cluster has removed a member.
const REMOVED: &str = "has been permanently removed from the cluster";
/// What etcd logs when a member that has run before starts without data. Unlike Quorate, it reports no exit reason.
const ALREADY_BOOTSTRAPPED: &str = "has already been bootstrapped";
/// Part of the message of a server that exits because of `--on-data-loss=stop`.
const STOPPED_BY_POLICY: &str = "this member has lost a part of its data";

/// Returns whether a termination message reports data loss.
fn reports_data_loss(message: &str) -> bool {
    if let Some(reason) = exit::Reason::of(message) {
        return reason == exit::Reason::DataLost;
    }
    message.contains(REMOVED) || message.contains(ALREADY_BOOTSTRAPPED)
}

/// Returns the evidence of a server that found corruption while it ran, and exited. That counts even after its restart:
/// a large member doesn't verify its data at startup, and a small one may rebuild its store on the same disk.
fn corruption_while_running(pod: &Pod) -> Option<String> {
    let is_match = |message: &String| message.contains(STOPPED_BY_POLICY) && !reports_data_loss(message);
    pod::exit_message(pod).filter(is_match).map(|message| pod::last_line(&message))
}

/// Returns the server's own report of corrupt or incomplete data.
pub fn corruption(pod: &Pod) -> Option<String> {
    let at_start =
        pod::last_exit_message(pod).filter(|message| reports_data_loss(message) && !message.contains(REMOVED));
    at_start.map(|message| pod::last_line(&message)).or_else(|| corruption_while_running(pod))
}

pub fn delete_pod(pod: &Pod) -> Step {
    let metadata = &pod.metadata;
    Step::DeletePod { pod: metadata.name.clone().unwrap_or_default(), uid: metadata.uid.clone().unwrap_or_default() }
}

/// Deletes a pod in a terminal phase, for example after an eviction or a node shutdown. It never restarts, and the
/// member's data is on its PVC.
pub fn delete_terminated_pod(world: &World) -> Option<Decision> {
    let mut pods = world.members.iter().filter_map(|member| member.pod.as_ref());
    let pod = pods.find(|found| !pod::is_terminating(found) && pod::has_terminated(found))?;
    let name = pod.metadata.name.clone().unwrap_or_default();
    let message = format!("the pod of {name} has terminated and is recreated");
    Some(Summary::new(Phase::Degraded, Reason::MembersMissing, message).with_step(delete_pod(pod)))
}

/// Reason for replacing a member.
enum MemberFailure {
    DataLost(String),
    Unreachable(String),
}

pub fn mark_failed_member(world: &World, view: &ClusterView) -> Option<Decision> {
    let auto = world.cluster.spec.repair.auto;
    let mut blocked = None;
    // Skip members that are already marked for removal. They may keep running until replacements have joined.
    let remaining = world.members.iter().filter(|member| member.object.spec.leaves.is_none());
    let entries = remaining.filter_map(|member| Some((member, member.entry(&view.entries)?)));
    for (member, entry) in entries.filter(|(_, entry)| !entry.is_learner) {
        let why = match (diagnose(world, view, member, entry), auto) {
            (None, _) | (_, Auto::Disabled) | (Some(MemberFailure::Unreachable(_)), Auto::DataLoss) => continue,
            (Some(MemberFailure::DataLost(why)), Auto::DataLoss | Auto::All) => why,
            (Some(MemberFailure::Unreachable(why)), Auto::All) => why,
        };
        let name = member.name();
        if !quorum_rules::can_remove(view, entry.id) {
            let message =
                format!("{name} is broken ({why}), and can't be replaced while the others have no quorum without it");
            blocked = Some(Summary::new(Phase::Degraded, Reason::Replacing, message).waiting());
            continue;
        }
        let message = format!("{name} is replaced by another member ({why})");
        let step = Step::MarkForRemoval { member: name, reason: Leaves::Replaced };
        return Some(Summary::new(Phase::Changing, Reason::Replacing, message).with_step(step));
    }
    blocked
}

/// Returns why a learner can never catch up, if its data is lost.
pub fn data_loss_reason(world: &World, view: &ClusterView, member: &Member, entry: &MemberEntry) -> Option<String> {
    match diagnose(world, view, member, entry)? {
        MemberFailure::DataLost(why) => Some(why),
        // A learner that is receiving a snapshot can be unready for a long time.
        MemberFailure::Unreachable(_) => None,
    }
}

/// Returns whether the cluster can spare a member that serves: it has all its voters, at least three, and all serve. So
/// the successor of one corrupt member joins before the next one leaves.
fn is_complete(world: &World, view: &ClusterView) -> bool {
    view.voters().all(|entry| view.is_ready(entry.id) && !world.is_marked_for_removal(entry))
        && view.voters().count() >= 3
        && world.local_voters(view).count() >= world.desired_replicas()
}

fn diagnose(world: &World, view: &ClusterView, member: &Member, entry: &MemberEntry) -> Option<MemberFailure> {
    let is_dispensable = !view.is_ready(entry.id) || is_complete(world, view);
    if let Some(evidence) = member.pod.as_ref().and_then(corruption_while_running).filter(|_| is_dispensable) {
        return Some(MemberFailure::DataLost(evidence));
    }
    if view.is_ready(entry.id) {
        return None;
    }
    let has_joined = member.object.spec.begins == Begins::Joined;
    if world.has_volumes() && has_joined {
        match &member.pvc {
            // The member's PV is retained and gets a new PVC.
            None if member.retained_pv().is_some() => {}
            None => return Some(MemberFailure::DataLost("its PVC is gone".to_owned())),
            Some(volume) if volume.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Lost") => {
                return Some(MemberFailure::DataLost("its PVC has lost its PV".to_owned()));
            }
            Some(_) => {}
        }
    }
    if !world.has_volumes() && has_joined && member.pod.is_none() {
        return Some(MemberFailure::DataLost("its data was in memory, and its pod is gone".to_owned()));
    }
    let pod = member.pod.as_ref()?;
    if let Some(message) = pod::current_exit_message(pod).filter(|message| reports_data_loss(message)) {
        return Some(MemberFailure::DataLost(pod::last_line(&message)));
    }
    let timeout = pods::unready_timeout(world, pod);
    let (since, what) = if has_joined && let Some(since) = pod::pv_affinity_conflict_since(pod) {
        (since, "the node with its PV has accepted no pods")
    } else {
        (pod::unready_since(pod).filter(|_| pod::has_run(pod))?, "it hasn't been ready")
    };
    if pod::is_crashing(pod) && rolling_update::is_canary(world, member) {
        return None;
    }
    // No pod is ready while the cluster lacks quorum, so an outage must not count against this member. Measure its
    // unready time from the return of quorum at the earliest.
    let counted = if world.cluster.has_remote_members() { since } else { since.max(quorum_since(world)?) };
    (world.now.duration_since(counted) > timeout).then(|| MemberFailure::Unreachable(format!("{what} since {since}")))
}

/// Estimates when the cluster gained quorum: the earliest time at which a currently ready pod became ready. The
/// readiness probe passes only with quorum. Returns `None` if no pod is ready.
fn quorum_since(world: &World) -> Option<Timestamp> {
    world.members.iter().filter_map(|member| pod::ready_since(member.pod.as_ref()?)).min()
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use serde_json::json;

    use super::*;
    use crate::plan::fixture::guards::*;

    #[test]
    fn exit_reason_decides_on_data_loss_and_wording_only_for_etcd() {
        for (message, is_lost) in [
            ("member 1f has already been bootstrapped".to_owned(), true),
            ("open 0.wal: permission denied".to_owned(), false),
            (exit::Reason::Other.before("member 1f has already been bootstrapped"), false),
            (exit::Reason::DataLost.before("any text"), true),
        ] {
            assert_eq!(reports_data_loss(&message), is_lost, "{message}");
        }
    }

    #[test]
    fn evicted_pod_is_deleted_once() {
        let evicted =
            With(|world| world.members[2].pod.as_mut().unwrap().status = from_json(json!({"phase": "Failed"})));
        assert_blocked_by(plans("DeletePod"), &[evicted], &[PodTerminating(2)]);
    }

    #[test]
    fn member_without_storage_is_replaced_only_if_its_data_is_lost() {
        let replaces = has_step(mark_failed_member);
        assert_blocked_by(replaces, &[Down(2), NoPvc(2)], &[PvRetained(2), InMemory, Marked(2)]);
        assert_allowed_by(replaces, &[Down(2), NoPvc(2), InMemory], &[NoPod(2)]);
    }

    #[test]
    fn failed_member_is_replaced_only_if_others_have_quorum() {
        assert_blocked_by(has_step(mark_failed_member), &[Down(2), NoPvc(2)], &[Down(1), Removed(1)]);
    }

    #[test]
    fn unready_member_is_replaced_only_if_it_has_run_and_does_not_respond() {
        let replaces = has_step(mark_failed_member);
        assert_allowed_by(replaces, &[PodUnready(2), HourLater], &[Down(2)]);
        assert_blocked_by(replaces, &[PodUnready(2), HourLater, Down(2)], &[Repair(Auto::DataLoss)]);
        assert!(!replaces(&world_with(&[PodStuck(2), HourLater, Down(2)])));
    }

    #[test]
    fn starting_member_gets_time_for_its_database_unless_its_node_is_lost() {
        // The kubelet of a lost node last reported the container as ready.
        for case @ (gib, uptime_s, is_node_lost, unready_s, is_replaced) in [
            (0, 0, false, 301, true),
            (8, 0, false, 1100, false),
            (8, 0, false, 1120, true),
            (8, 0, true, 301, true),
            (8, 3600, false, 301, true),
        ] {
            let mut world = world_with(&[Down(2)]);
            status_mut(&mut world, 0).database_bytes = gib << 30;
            let started = Time(world.now - jiff::SignedDuration::from_secs(uptime_s));
            set_unready(&mut world, 2, json!({"ready": is_node_lost, "state": {"running": {"startedAt": started}}}));
            world.now += jiff::SignedDuration::from_secs(unready_s);
            assert_eq!(has_step(mark_failed_member)(&world), is_replaced, "{case:?}");
        }
    }

    #[test]
    fn member_with_unschedulable_pv_is_replaced_only_if_it_has_joined() {
        let unschedulable = With(|world| {
            let condition = json!({"type": "PodScheduled", "status": "False", "message": "volume node affinity",
                "lastTransitionTime": Time(world.now)});
            world.members[2].pod.as_mut().unwrap().status = from_json(json!({"conditions": [condition]}));
        });
        assert_blocked_by(has_step(mark_failed_member), &[unschedulable, Down(2), HourLater], &[Joining(2)]);
    }

    #[test]
    fn crashing_member_is_not_replaced_if_new_spec_may_be_cause() {
        let crashing = With(|world| set_unready(world, 2, json!({"lastState": {"terminated": {"exitCode": 1}}})));
        let other_outdated = With(|world| world.members[1].pod.as_mut().unwrap().metadata.annotations = None);
        assert_blocked_by(has_step(mark_failed_member), &[crashing, Down(2), HourLater], &[other_outdated]);
    }

    #[test]
    fn server_stops_on_data_loss_wherever_the_operator_decides() {
        let stops =
            |world: &World| json!(pods::desired_pod(world, &world.members[0])).to_string().contains("ON_DATA_LOSS");
        let own_flag = With(|world| world.cluster.spec.etcd.extra_args.push("--on-data-loss=replace".to_owned()));
        assert_blocked_by(stops, &[], &[Replicas(1), Replicas(2), own_flag]);
        assert_allowed_by(stops, &[Replicas(1)], &[Repair(Auto::Disabled), Spanning]);
        assert_allowed_by(has_step(rolling_update::next), &[Voters(2)], &[Repair(Auto::Disabled), Replicas(3)]);
        assert!(!has_step(rolling_update::next)(&world_with(&[Replicas(1)])));
    }
}
