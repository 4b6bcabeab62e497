//! Bootstrap and scale-up. A new member gets an EtcdMember, is added as a learner, starts, and is promoted to voter
//! once it has caught up.

use jiff::SignedDuration;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use super::{peer_tls, pods, quorum_rules, replace};
use crate::crd::condition::Reason;
use crate::crd::member::Leaves;
use crate::crd::repair::Auto;
use crate::crd::status::Phase;
use crate::desired;
use crate::desired::backup::origin::{BootstrapSource, MissingSource};
use crate::observe::{Alarm, ClusterView, Member, MemberEntry, World, job, pod};
use crate::plan::rollout::rolling_update;
use crate::plan::step::{Decision, Step, Summary};
use crate::plan::storage::{deleted_pvc, replacement, volume};

/// Bootstraps a new cluster by creating its first EtcdMember.
pub fn bootstrap(world: &World) -> Decision {
    let member = match (&world.restore, &world.bootstrap_source) {
        // The EtcdRestore has already fetched the data of this member.
        (Some(restore), _) => desired::member::first_for_restore(&world.cluster, &restore.uid),
        (None, BootstrapSource::Missing(unavailable)) => return report_missing_source(world, unavailable),
        (None, _) => desired::member::first(&world.cluster, &world.new_member_name),
    };
    let message = format!("{} will form the cluster", member.name_any());
    Summary::new(Phase::Forming, Reason::Forming, message).with_step(Step::CreateMember(Box::new(member)))
}

/// Reports that the bootstrap source is unavailable.
fn report_missing_source(world: &World, unavailable: &MissingSource) -> Decision {
    if unavailable.is_final(world.cluster.metadata.creation_timestamp.as_ref(), world.now) {
        let message = format!(
            "bootstrap.restore: {}; this field can't be changed: delete this EtcdCluster, which has no data yet, and \
             create it again with a backup that `kubectl get etcdbackups` shows as Completed",
            unavailable.why
        );
        return Summary::new(Phase::Invalid, Reason::Restoring, message).waiting();
    }
    let message = format!("waiting for the data that the cluster starts from: {}", unavailable.why);
    Summary::new(Phase::Forming, Reason::Restoring, message).waiting()
}

/// Reports that the first member is starting. `why` is the error of the last attempt to reach it.
pub fn await_first_member(world: &World, why: &str) -> Decision {
    let waiting = world.members.iter().filter(|member| member.pod.is_none());
    if let Some(unavailable) = waiting.into_iter().find_map(|member| pods::missing_source(world, member)) {
        return report_missing_source(world, unavailable);
    }
    let reason = match &world.bootstrap_source {
        BootstrapSource::Empty => Reason::Forming,
        BootstrapSource::Backup(_) | BootstrapSource::Missing(_) => Reason::Restoring,
        BootstrapSource::Etcd(_) => Reason::Migrating,
    };
    let blocker = world.members.iter().find_map(|member| member.blocked_reason(world.now));
    let has_failed = |pod: &Pod| pod::fetch_message(pod).is_some_and(|message| job::parse_failure(&message).is_some());
    let is_fixed = world.restore.is_none() && world.cluster.spec.auto_bootstrap().is_none();
    let is_wrong = is_fixed && world.members.iter().filter_map(|one| one.pod.as_ref()).any(has_failed);
    let remedy = if is_wrong {
        "; spec.bootstrap can't be changed: if it is wrong, delete this EtcdCluster, which has no data yet, and create \
         it again"
    } else {
        ""
    };
    let why = blocker.map_or_else(|| why.to_owned(), |blocker| format!(" ({blocker})"));
    Summary::new(Phase::Forming, reason, format!("waiting for the first member to serve{why}{remedy}")).waiting()
}

/// Creates the next initial EtcdMember of a cluster that spans several Kubernetes clusters. All initial members start
/// together and discover each other.
pub fn bootstrap_spanning(world: &World) -> Option<Decision> {
    let spanning = world.cluster.spec.spanning()?;
    if world.members.len() >= world.desired_replicas() {
        return None;
    }
    let exists = |name: &&String| world.members.iter().any(|member| member.name() == **name);
    let name = spanning.members.iter().find(|name| !exists(name)).unwrap_or(&world.new_member_name);
    let member = desired::member::initial_spanning(&world.cluster, spanning, name);
    let message = format!("{name} will form the cluster with others");
    Some(Summary::new(Phase::Forming, Reason::Forming, message).with_step(Step::CreateMember(Box::new(member))))
}

fn scaling_up(message: String) -> Summary {
    Summary::new(Phase::Changing, Reason::Growing, message)
}

/// Copies a member's id from etcd's member list into its EtcdMember. This also covers a lost MemberAdd response, an
/// operator crash, and a server that has replaced itself after data loss.
pub fn record_member_id(world: &World, view: &ClusterView) -> Option<Decision> {
    let (member, entry) = world.members.iter().find_map(|member| {
        let entry = member.entry(&view.entries)?;
        (member.id() != Some(entry.id) || member.object.spec.initial_cluster.is_none()).then_some((member, entry))
    })?;
    let step = Step::RecordMemberId {
        member: member.name(),
        id: entry.id,
        initial_cluster: view.initial_cluster(&member.name(), entry.id),
    };
    Some(scaling_up(format!("{} is in the cluster's member list", member.name())).with_step(step))
}

/// Returns whether the EtcdMember hasn't been added to etcd's member list yet.
fn is_pending_add(member: &Member, view: &ClusterView) -> bool {
    member.object.spec.id.is_none() && pods::may_start_empty(member) && member.entry(&view.entries).is_none()
}

/// Counts this EtcdCluster's voters that aren't marked for removal.
fn remaining_voters(world: &World, view: &ClusterView) -> usize {
    world.local_voters(view).filter(|entry| !world.is_marked_for_removal(entry)).count()
}

pub fn add_learner(world: &World, view: &ClusterView) -> Option<Decision> {
    let member = world.members.iter().find(|member| is_pending_add(member, view))?;
    let name = member.name();
    if remaining_voters(world, view) >= deleted_pvc::replicas_with_surge(world, view) {
        return Some(scaling_up(format!("{name} is no longer needed")).with_step(Step::DeleteMember { member: name }));
    }
    if !quorum_rules::can_add(view) {
        // Failed voters are repaired or replaced first.
        return None;
    }
    // etcd allows one learner at a time. `advance_learner` has already handled local learners, so this learner runs in
    // another Kubernetes cluster.
    if let Some(learner) = view.learners().next() {
        let message = format!("{name} joins after member {:x}, which is still a learner", learner.id);
        return Some(scaling_up(message).waiting());
    }
    let step = Step::AddLearner { member: name.clone(), peer_url: member.object.spec.peer_url.clone() };
    Some(scaling_up(format!("{name} joins the cluster")).with_step(step))
}

/// Returns how long a learner may take to catch up. The timeout grows with the database size.
fn learner_timeout(world: &World) -> SignedDuration {
    SignedDuration::from_secs(world.cluster.spec.repair.learner_timeout_seconds) + world.database_read_time()
}

fn has_caught_up(view: &ClusterView, learner: &MemberEntry) -> bool {
    !learner.name.is_empty() && view.has_caught_up(learner.id)
}

/// Returns whether a new member can't start for a cause that would stop its successor too, such as a missing image or
/// the lack of a node.
fn needs_user(world: &World, member: &Member) -> bool {
    let Some(pod) = &member.pod else { return pods::wants_pod(world, member) };
    member.blocked_reason(world.now).is_some()
        && !pod::is_terminating(pod)
        && pod::pv_affinity_conflict_since(pod).is_none()
        && !rolling_update::has_stale_spec(world, member)
}

/// Returns why another member should join in place of this learner.
fn learner_failure(world: &World, view: &ClusterView, member: &Member, entry: &MemberEntry) -> Option<String> {
    if member.would_lose_data() {
        return Some("its PVC was deleted".to_owned());
    }
    if has_caught_up(view, entry) {
        return None;
    }
    if let Some(why) = replace::data_loss_reason(world, view, member, entry) {
        return Some(why);
    }
    if entry.name.is_empty() && !pods::may_start_empty(member) && member.pod.as_ref().is_some_and(pod::is_crashing) {
        return Some("it was recreated from a PVC on which it had never started".to_owned());
    }
    if needs_user(world, member) {
        let is_outdated = replacement::is_outdated(world, member);
        return is_outdated.then(|| "its PVC doesn't match spec.storage".to_owned());
    }
    // The time that the learner has waited for a node or an image doesn't count.
    let since =
        member.pod.as_ref().and_then(pod::last_start).or_else(|| Some(member.object.creation_timestamp()?.0))?;
    let timeout = learner_timeout(world);
    (world.now.duration_since(since) > timeout)
        .then(|| format!("it has not caught up within {} s, see spec.repair.learnerTimeoutSeconds", timeout.as_secs()))
}

/// Promotes the learner, marks it for removal, or waits for it to catch up.
pub fn advance_learner(world: &World, view: &ClusterView) -> Option<Decision> {
    let (entry, member) = view.learners().find_map(|entry| Some((entry, world.member_of(entry)?)))?;
    let name = member.name();
    if remaining_voters(world, view) >= deleted_pvc::replicas_with_surge(world, view) {
        let step = Step::MarkForRemoval { member: name.clone(), reason: Leaves::ScaleDown };
        return Some(scaling_up(format!("{name} is no longer needed")).with_step(step));
    }
    if let Some(why) = learner_failure(world, view, member, entry) {
        if world.cluster.spec.repair.auto == Auto::Disabled {
            let message = format!("{name} can't join ({why}), but spec.repair.auto is Disabled: set it to DataLoss");
            return Some(Summary::new(Phase::Degraded, Reason::MembersMissing, message).waiting());
        }
        let message = format!("{name} is replaced by another member ({why})");
        let step = Step::MarkForRemoval { member: name, reason: Leaves::Replaced };
        return Some(Summary::new(Phase::Changing, Reason::Replacing, message).with_step(step));
    }
    if !has_caught_up(view, entry) {
        let what = if entry.name.is_empty() { "start" } else { "catch up" };
        let waiting = scaling_up(format!("waiting for {name} to {what}{}", member.blocked_suffix(world.now))).waiting();
        return Some(needs_user(world, member).then(|| despite_learner(world, view)).flatten().unwrap_or(waiting));
    }
    if !quorum_rules::can_promote(view, entry.id) {
        return Some(
            scaling_up(format!("{name} has caught up; waiting for the other members to serve before it is promoted"))
                .waiting(),
        );
    }
    Some(
        scaling_up(format!("{name} has caught up and is promoted to voter"))
            .with_step(Step::PromoteLearner { member: name, id: entry.id }),
    )
}

/// Returns a step that needn't wait for a learner, which may itself wait for the user indefinitely.
fn despite_learner(world: &World, view: &ClusterView) -> Option<Decision> {
    // A restart of one of two voters interrupts the service, which only a database that refuses writes justifies.
    let may_restart = view.voters().count() > 2 || view.alarms().iter().any(|(alarm, _)| *alarm == Alarm::NoSpace);
    let keeps_data = !world.members.iter().any(Member::would_lose_data);
    let restart = (may_restart && keeps_data).then(|| rolling_update::next(world, view)).flatten();
    let decisions = [replace::mark_failed_member(world, view), volume::expand(world, view), restart];
    decisions.into_iter().flatten().find(|decision| decision.step.is_some())
}

fn lacks_members(world: &World, view: &ClusterView) -> bool {
    let remaining =
        view.entries.iter().filter(|entry| world.is_local(entry) && !world.is_marked_for_removal(entry)).count();
    remaining < deleted_pvc::replicas_with_surge(world, view)
}

/// Creates an EtcdMember if there are fewer than desired.
pub fn create_member(world: &World, view: &ClusterView) -> Option<Decision> {
    if !lacks_members(world, view) || !quorum_rules::can_add(view) {
        return None;
    }
    let mut member =
        desired::member::joining(&world.cluster, &world.new_member_name, peer_tls::mode_for_new_members(world));
    // Inherit the uid of the EtcdRestore that created this cluster. A later restore uses it to tell old members from
    // new ones.
    let inherited = || world.members.iter().find_map(|member| member.object.spec.incarnation.clone());
    member.spec.incarnation = world.restore.as_ref().map(|restore| restore.uid.clone()).or_else(inherited);
    Some(scaling_up(format!("{} joins the cluster", member.name_any())).with_step(Step::CreateMember(Box::new(member))))
}

/// Reports a scale-up that is blocked because too many voters are unavailable.
pub fn report_blocked(world: &World, view: &ClusterView) -> Option<Decision> {
    if !lacks_members(world, view) || quorum_rules::can_add(view) {
        return None;
    }
    let unready = view.voters().filter(|entry| !view.is_ready(entry.id));
    let unready: Vec<String> = unready.map(|entry| world.describe_member(entry)).collect();
    let message = format!("another member joins as soon as these serve: {}", unready.join(", "));
    Some(Summary::new(Phase::Degraded, Reason::MembersMissing, message).waiting())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::fixture::guards::*;

    #[test]
    fn bootstrap_waits_for_its_source() {
        assert_blocked_by(plans("Intend"), &[Unformed, With(|world| world.members.clear())], &[SourceMissing]);
    }

    #[test]
    fn learner_is_added_only_if_needed_and_larger_cluster_has_quorum() {
        assert_blocked_by(plans("Announce"), &[Voters(4), Joining(3), Removed(3), NoId(3)], &[Replicas(3), Down(1)]);
    }

    #[test]
    fn member_is_never_added_twice() {
        let adds = has_step(add_learner);
        assert_allowed_by(adds, &[Joining(2), Removed(2)], &[NoId(2)]);
        assert_allowed_by(adds, &[Joining(2), NoId(2)], &[Removed(2)]);
        assert_allowed_by(adds, &[Removed(2), NoId(2)], &[Joining(2)]);
    }

    #[test]
    fn learner_is_promoted_only_with_all_data_on_live_pvc_and_quorum() {
        assert_blocked_by(plans("Promote"), &[Learner(2)], &[Lagging(2), Unstarted(2), PvcDeleted(2)]);
        assert_blocked_by(has_step(advance_learner), &[Learner(2)], &[Down(1)]);
    }

    #[test]
    fn unready_learner_is_replaced_before_its_timeout_only_for_data_loss() {
        let long_timeout = With(|world| world.cluster.spec.repair.learner_timeout_seconds = 7200);
        assert_allowed_by(
            plans("Dismiss"),
            &[long_timeout, Learner(2), Down(2), PodUnready(2), HourLater],
            &[NoPvc(2)],
        );
    }

    #[test]
    fn learner_is_not_replaced_if_its_successor_would_fail_too_or_repair_is_disabled() {
        let late = [Learner(2), Joining(2), Down(2), HourLater];
        assert_blocked_by(plans("Dismiss"), &late, &[PodStuck(2), NoPod(2), Repair(Auto::Disabled)]);
        let new_class = With(|world| world.cluster.spec.storage.storage_class_name = Some("fast".to_owned()));
        assert_allowed_by(plans("Dismiss"), &[&late[..], &[PodStuck(2)]].concat(), &[new_class]);
    }

    #[test]
    fn stuck_learner_does_not_hold_up_the_replacement_of_a_voter() {
        assert_allowed_by(plans("Dismiss"), &[Voters(5), Learner(4), Down(4), PodStuck(4), Down(3)], &[NoPvc(3)]);
    }

    const STUCK_FOURTH: [Fact; 5] = [Voters(4), Learner(3), Down(3), PodStuck(3), Joining(3)];

    #[test]
    fn stuck_learner_does_not_hold_up_the_growth_of_volumes() {
        let larger = With(|world| world.cluster.spec.storage.size = from_json(serde_json::json!("100Gi")));
        assert_allowed_by(plans("GrowVolume"), &STUCK_FOURTH, &[larger]);
    }

    #[test]
    fn voters_restart_beside_a_stuck_learner_if_they_keep_serving_or_refuse_writes() {
        let outdated = With(|world| drop(world.members[1].pod.as_mut().unwrap().metadata.annotations.take()));
        assert_allowed_by(plans("DeletePod"), &STUCK_FOURTH, &[outdated]);
        let full = With(|world| status_mut(world, 0).alarms.extend([(1, Alarm::NoSpace)]));
        assert_allowed_by(plans("DeletePod"), &[Learner(2), Down(2), PodStuck(2), Joining(2), outdated], &[full]);
    }
}
