//! Plans membership changes. Interrupted changes come first, then repairs, then new changes.
//!
//! - [`scale_up`], [`scale_down`], [`replace`], [`peer_tls`]: the steps of each change, which can resume after a crash.
//! - [`pods`]: which members need a pod and a PVC.
//! - [`quorum_rules`]: which steps preserve quorum.

pub mod peer_tls;
pub mod pods;
pub mod quorum_rules;
pub mod replace;
pub mod scale_down;
pub mod scale_up;

use super::recovery::{advice, from_pvcs, join, migrate, quorum_loss, restore};
use super::rollout::{rolling_update, takeover, update, version, window};
use super::step::{Decision, Step, Summary};
use super::storage::{defrag, deleted_pvc, offline_expansion, quota, replacement, volume};
use super::{incident, placement};
use crate::crd::condition::Reason;
use crate::crd::member::Begins;
use crate::crd::repair::Auto;
use crate::crd::status::Phase;
use crate::desired::name;
use crate::observe::{Alarm, ClusterView, EtcdState, Member, MemberEntry, ProbeFailure, World, pod};
use crate::quorum_size::quorum_size;

/// Returns the next step for a cluster that isn't being deleted.
pub fn next(world: &World) -> Decision {
    let mut decision = deleted_pvc::report(world, deleted_pvc::guard(world, next_unguarded(world)));
    // Always append a rejected version change to the status message.
    if let Some(refusal) = version::choose(world).refusal
        && decision.summary.reason != Reason::VersionRefused
    {
        decision.summary.message += &format!("; {refusal}");
    }
    join::report_errors(world, decision)
}

fn next_unguarded(world: &World) -> Decision {
    if world.cluster.spec.paused {
        let message = "spec.paused is set: everything is left as it is";
        return Summary::new(Phase::Paused, Reason::Paused, message).waiting();
    }
    if let Some(decision) = restore::next(world) {
        return decision;
    }
    if world.members.is_empty() && !world.cluster.is_joining() {
        return without_members(world);
    }
    if world.desired_replicas() == 0 {
        return hibernate(world);
    }
    let steps = [
        from_pvcs::next,
        update::start_if_image_missing,
        replace::delete_terminated_pod,
        rolling_update::restart_stuck_pod,
        quota::fit_initial_data,
        quota::fit_fetched_data,
    ];
    if let Some(decision) = steps.iter().find_map(|step| step(world)) {
        return decision;
    }
    match &world.etcd {
        EtcdState::Available(view) => with_view(world, view),
        EtcdState::NoMembers => without_view(world, &ProbeFailure::default()),
        EtcdState::Unavailable(failure) => without_view(world, failure),
    }
}

fn without_members(world: &World) -> Decision {
    match world.cluster_id() {
        None if world.desired_replicas() == 0 => {
            Summary::new(Phase::Hibernated, Reason::Hibernated, "spec.replicas is 0, and no member was ever created")
                .waiting()
        }
        None if !world.stale_members.is_empty() => Summary::new(
            Phase::Forming,
            Reason::UnknownMember,
            format!(
                "waiting until the EtcdMembers of another EtcdCluster of this name are gone ({}), because its members \
                 may still run. If you delete them, their pods are deleted, and this cluster starts without data",
                world.stale_members.join(", ")
            ),
        )
        .waiting(),
        None => from_pvcs::next(world)
            .or_else(|| scale_up::bootstrap_spanning(world))
            .unwrap_or_else(|| scale_up::bootstrap(world)),
        Some(id) => Summary::new(
            Phase::Unavailable,
            Reason::QuorumLost,
            format!(
                "restore the EtcdMembers from a Kubernetes backup, or create this EtcdCluster again from its PVCs, \
                 without bootstrap or with bootstrap.volumes: all EtcdMembers of cluster {id:x} are gone, and the \
                 operator forms no empty cluster in its place"
            ),
        )
        .waiting(),
    }
}

fn hibernate(world: &World) -> Decision {
    if let Some(decision) = scale_down::before_hibernation(world) {
        return decision;
    }
    let pods = || world.members.iter().filter_map(|member| member.pod.as_ref());
    let stopping = Summary::new(Phase::Changing, Reason::Hibernated, "the members stop; their PVCs are kept");
    match pods().find(|pod| !pod::is_terminating(pod)) {
        Some(pod) => stopping.with_step(replace::delete_pod(pod)),
        None if pods().any(|pod| !pod::is_on_dead_node(pod, world.now)) => stopping.waiting(),
        None => hibernated(world),
    }
}

/// Reports a hibernated cluster, and PVCs that were deleted while no pod used them. Ignores members that never joined
/// or are marked for removal, because their data isn't needed.
fn hibernated(world: &World) -> Decision {
    let is_needed = |member: &&Member| member.object.spec.leaves.is_none() && !pods::may_start_empty(member);
    let remaining: Vec<&Member> = world.members.iter().filter(is_needed).collect();
    let protected = remaining.iter().filter(|member| member.has_pvc_finalizer() && !member.has_live_pvc());
    let protected: Vec<String> = protected.map(|member| name::pvc(&member.name())).collect();
    if !protected.is_empty() {
        let message = format!(
            "the members are stopped; deleted PVCs ({}) {}",
            protected.join(", "),
            deleted_pvc::FINALIZER_ADVICE
        );
        return Summary::new(Phase::Hibernated, Reason::VolumesLeaving, message).waiting();
    }
    let lost = remaining.iter().filter(|member| deleted_pvc::has_lost_data(world, member));
    let without: Vec<String> = lost.map(|member| member.name()).collect();
    if without.is_empty() {
        let message = "the members are stopped; their PVCs are kept";
        return Summary::new(Phase::Hibernated, Reason::Hibernated, message).waiting();
    }
    let message = format!(
        "the members are stopped, and the PVCs of {} of {} were deleted ({})",
        without.len(),
        remaining.len(),
        without.join(", ")
    );
    Summary::new(Phase::Hibernated, Reason::VolumesLeaving, message).waiting()
}

/// Plans for a cluster whose member list is unavailable. Membership stays unchanged unless the user has consented to
/// disaster recovery.
fn without_view(world: &World, failure: &ProbeFailure) -> Decision {
    let why = if failure.errors.is_empty() { String::new() } else { format!(" ({})", failure.errors) };
    if let Some(decision) = from_pvcs::identify(world, &failure.statuses) {
        return decision;
    }
    if failure.is_denied {
        let message = format!(
            "put the password of root under the key `password` of a Secret, and name it in spec.auth.rootSecret: \
             authentication is on, and the members refuse the operator{why}. They serve clients, but nothing is \
             repaired or backed up"
        );
        return Summary::new(Phase::Degraded, Reason::NotRoot, message).waiting();
    }
    if let Some(decision) = join::report_unreachable(world, failure) {
        return decision;
    }
    if world.cluster_id().is_none() {
        return scale_up::bootstrap_spanning(world)
            .or_else(|| from_pvcs::wait(world, &why))
            .or_else(|| volume::expand_before_bootstrap(world))
            .unwrap_or_else(|| scale_up::await_first_member(world, &why));
    }
    if let Some(decision) =
        placement::release_waiting_member(world).or_else(|| quorum_loss::next(world, &failure.statuses))
    {
        return decision;
    }
    if quorum_rules::is_operator_partitioned(world) {
        let message = format!(
            "the operator reaches no member{why}, but Kubernetes considers their pods ready, so they probably serve \
             clients. Nothing changes until the operator reaches them: check NetworkPolicies and the network between \
             the operator and the members"
        );
        return Summary::new(Phase::Degraded, Reason::MembersUnreachable, message).waiting();
    }
    let what = if failure.is_partitioned {
        format!("the operator reaches no member{why}, and Kubernetes considers no pod ready")
    } else {
        format!("no quorum of the members responds{why}")
    };
    without_quorum(world, &what)
}

fn with_view(world: &World, view: &ClusterView) -> Decision {
    let is_other = |known_id: &u64| *known_id != view.cluster_id && !restore::is_committed(world);
    if let Some(known_id) = world.cluster_id().filter(is_other) {
        return Summary::new(
            Phase::Invalid,
            Reason::UnknownMember,
            format!(
                "the members report the cluster id {:x}, but this EtcdCluster has the id {known_id:x}: the operator \
                 leaves them alone",
                view.cluster_id
            ),
        )
        .waiting();
    }
    let steps = [
        mark_joined,
        migrate::cut_over,
        quorum_loss::clear_force_new_cluster,
        identify,
        scale_up::record_member_id,
        peer_tls::update_peer_url,
        scale_down::clean_up_removed,
        scale_down::handle_unmanaged,
        scale_down::remove_marked,
        join::remove_obstacle,
        scale_up::advance_learner,
        scale_up::add_learner,
        replace::mark_failed_member,
        deleted_pvc::replace,
        join::check,
        replacement::next,
        scale_down::mark_surplus,
        scale_up::create_member,
        // Volumes grow before the members restart, because the default quota depends on their size.
        volume::expand,
        quota::raise,
        rolling_update::next,
        peer_tls::next,
        scale_up::report_blocked,
        offline_expansion::wait,
    ];
    if !quorum_rules::can_reconfigure(view) {
        // Too few voters look ready, but the linearizable MemberList succeeded, so a quorum exists. Don't start a
        // disaster recovery; only continue one that is in progress.
        return quorum_loss::proceed(world).unwrap_or_else(|| lost_quorum(world, view));
    }
    keep_writable(world, steps.iter().find_map(|step| step(world, view)).unwrap_or_else(|| steady_state(world, view)))
}

/// Makes space in a full database instead of waiting. A wait can last until the user acts, as for a lost node, and
/// these steps need only a quorum.
pub fn keep_writable(world: &World, decision: Decision) -> Decision {
    let is_long_wait = decision.step.is_none() && pods::starting(world).next().is_none();
    let can_act = is_long_wait && !world.cluster.spec.paused && quorum_rules::has_quorum(world);
    let Some(view) = world.etcd.view().filter(|view| can_act && world.cluster_id() == Some(view.cluster_id)) else {
        return decision;
    };
    let needs_space = volume::is_full(world) || quota::next_quota(world, view).is_some();
    let growth = || volume::expand(world, view).or_else(|| quota::raise(world, view));
    let nospace = || {
        let (alarm, id) = view.alarms().into_iter().find(|(alarm, _)| *alarm == Alarm::NoSpace)?;
        Some(handle_alarm(world, view, alarm, id)).filter(|decision| decision.step.is_some())
    };
    needs_space.then(growth).flatten().or_else(nospace).unwrap_or(decision)
}

/// Lists what prevents members from running, so that the user can fix it. Members with the same problem share one
/// entry.
fn blocked_reasons(world: &World) -> String {
    let mut shared: Vec<(Vec<String>, String, String)> = Vec::new();
    let mut deleted = String::new();
    for member in &world.members {
        let Some(why) = member.blocked_reason(world.now) else {
            if member.object.spec.leaves.is_none() && deleted_pvc::has_lost_data(world, member) {
                deleted += &format!("; the PVC of {} was deleted", member.name());
            }
            continue;
        };
        let cause = member.pod.as_ref().and_then(pod::failure_cause).unwrap_or_else(|| why.clone());
        match shared.iter_mut().find(|(.., known)| *known == cause) {
            Some((names, ..)) => names.push(member.name()),
            None => shared.push((vec![member.name()], why, cause)),
        }
    }
    shared.iter().map(|(names, why, _)| format!("; {} can't run: {why}", names.join(", "))).chain([deleted]).collect()
}

/// Returns the voters that seem to serve, but that the operator can't reach, if they would complete a quorum. The
/// network is then the likely cause. A successful MemberList alone doesn't show that: members may have stopped since.
pub fn unreachable_voters<'a>(world: &World, view: &'a ClusterView) -> Vec<&'a MemberEntry> {
    // A pod whose PVC was deleted is likely to follow, and Kubernetes takes seconds to report that.
    let seems_to_serve = |member: &Member| {
        member.pod.as_ref().is_some_and(pod::is_ready) && !member.would_lose_data() && !pods::is_starting(world, member)
    };
    let running = view.voters().filter(|entry| !view.terminating.contains(&entry.id));
    let (responding, silent): (Vec<_>, Vec<_>) = running.partition(|entry| view.statuses.contains_key(&entry.id));
    let unreachable: Vec<_> =
        silent.into_iter().filter(|entry| world.member_of(entry).is_none_or(seems_to_serve)).collect();
    let may_have_quorum = responding.len() + unreachable.len() >= quorum_size(view.voters().count());
    if may_have_quorum && !quorum_rules::can_reconfigure(view) { unreachable } else { Vec::new() }
}

/// Reports that the member list was served, but the operator sees too few ready voters for a membership change.
fn lost_quorum(world: &World, view: &ClusterView) -> Decision {
    let unreachable: Vec<String> =
        unreachable_voters(world, view).into_iter().map(|entry| world.describe_member(entry)).collect();
    if !unreachable.is_empty() {
        let message = format!(
            "a quorum of the members serves, but the operator can't reach {}, and changes nothing until it can: check \
             NetworkPolicies and the network between the operator and the members",
            unreachable.join(", ")
        );
        return Summary::new(Phase::Degraded, Reason::MembersUnreachable, message).waiting();
    }
    let (ready, voters) = (view.ready_voters().len(), view.voters().count());
    without_quorum(world, &format!("{ready} of {voters} voting members serve, too few for a quorum"))
}

/// Reports that the cluster is unavailable. `what` describes the probe result.
fn without_quorum(world: &World, what: &str) -> Decision {
    // It may have served before `quota::fit_initial_data` restarted it.
    if let [first] = &world.members[..]
        && first.object.spec.begins == Begins::Forming
        && pods::is_starting(world, first)
    {
        return scale_up::await_first_member(world, &format!(" ({what})"));
    }
    let (blockers, advice) = (blocked_reasons(world), advice::without_quorum(world));
    if let Some(reason) = rolling_update::planned_outage(world) {
        let message = format!(
            "{advice}. The operator has stopped members, and no client is served until they are back{blockers}"
        );
        return Summary::new(Phase::Changing, reason, message).waiting();
    }
    let message = format!("{advice}. The members are left as they are: {what}{blockers}");
    // Full disks may be the cause, and expanding a PVC disrupts nothing.
    match volume::next_expansion(world, None) {
        Some((step, growth)) => {
            Summary::new(Phase::Unavailable, Reason::QuorumLost, format!("{message}; {growth}")).with_step(step)
        }
        None => Summary::new(Phase::Unavailable, Reason::QuorumLost, message).waiting(),
    }
}

/// Records the id of a member that was recreated from a retained PVC.
fn identify(world: &World, view: &ClusterView) -> Option<Decision> {
    from_pvcs::identify(world, &view.statuses)
}

/// Records in the EtcdMember that its server has joined the cluster. If the member later restarts on an empty volume,
/// this prevents it from bootstrapping a second cluster.
fn mark_joined(world: &World, view: &ClusterView) -> Option<Decision> {
    let unmarked = world.members.iter().find(|member| {
        member.object.spec.begins != Begins::Joined
            && member.entry(&view.entries).is_some_and(|entry| !entry.name.is_empty() && view.is_ready(entry.id))
            && member.id().is_some()
    })?;
    // Prevent split brain after disaster recovery. One member restarted with `--force-new-cluster`, but the others
    // could still form a quorum with their old data. Marking that member as joined would let their pods start again, so
    // delete their EtcdMembers first.
    if unmarked.object.spec.begins == Begins::Recovering
        && let Some(decision) = scale_down::clean_up_removed(world, view)
    {
        return Some(decision);
    }
    let (phase, reason) = match unmarked.object.spec.begins {
        Begins::Forming => (Phase::Forming, Reason::Forming),
        Begins::Recovering => (Phase::Changing, Reason::Recovering),
        Begins::Joining | Begins::Joined => (Phase::Changing, Reason::Growing),
    };
    let summary = Summary::new(phase, reason, format!("{} serves", unmarked.name()));
    Some(summary.with_step(Step::MarkJoined { member: unmarked.name() }))
}

/// Handles an alarm raised by member `id`. A CORRUPT alarm is only reported, because the user must decide which data to
/// discard.
fn handle_alarm(world: &World, view: &ClusterView, alarm: Alarm, id: u64) -> Decision {
    let name = view.entry(id).map_or_else(|| format!("{id:x}"), |entry| entry.name.clone());
    let (reason, message) = match alarm {
        Alarm::NoSpace => return defrag::handle_nospace(world, view, id, &name),
        Alarm::DiskFull => {
            let remedy = volume::progress(world)
                .unwrap_or_else(|| "raise spec.storage.size, or delete keys and compact".to_owned());
            let message = format!(
                "No space left on the disk of {name}: {remedy}. The member takes part again as soon as there is space; \
                 writes are refused while most disks are full"
            );
            (Reason::NoSpace, message)
        }
        Alarm::Corrupt => (
            Reason::Corrupt,
            format!(
                "the data of {name} differs from the other members'. Have it replaced: set the reclaim policy of its \
                 PersistentVolume to Retain, which keeps the data, and run `kubectl delete pvc data-{name} \
                 --wait=false`. Then run `etcdctl alarm disarm`"
            ),
        ),
    };
    Summary::new(Phase::Degraded, reason, message).waiting()
}

/// Reports corrupt members that the operator doesn't replace.
fn report_corruption(world: &World) -> Option<Decision> {
    let corrupt = incident::corrupt_members(world);
    let remedy = match world.cluster.spec.repair.auto {
        _ if corrupt.is_empty() => return None,
        _ if world.members.len() == 1 => "no other member has the data: repair it as its log says, or restore a backup",
        Auto::Disabled => "spec.repair.auto is Disabled: set it to DataLoss to have the member replaced",
        Auto::DataLoss | Auto::All => "see docs/operator/failure-modes.md#data-is-lost-or-corrupt",
    };
    let message = format!("data is corrupt or incomplete ({}); {remedy}", incident::describe(&corrupt));
    Some(Summary::new(Phase::Degraded, Reason::Corrupt, message).waiting())
}

fn steady_state(world: &World, view: &ClusterView) -> Decision {
    let (serving, unready): (Vec<&MemberEntry>, Vec<&MemberEntry>) =
        world.local_voters(view).partition(|entry| view.is_ready(entry.id));
    let (ready, wanted) = (serving.len(), world.desired_replicas());
    if ready < wanted {
        if let Some(decision) = report_corruption(world) {
            return decision;
        }
        let names: Vec<String> = unready.iter().map(|entry| world.describe_member(entry)).collect();
        let message = format!("{ready} of {wanted} members serve; waiting for {}", names.join(", "));
        let summary = match rolling_update::pending_operation(world, &unready) {
            Some(reason) => Summary::new(Phase::Changing, reason, message),
            None => Summary::new(Phase::Degraded, Reason::MembersMissing, message),
        };
        return summary.waiting();
    }
    if let Some(left) = world.members.iter().find(|member| member.entry(&view.entries).is_none()) {
        let message =
            format!("{}; waiting for the pod of the former member {} to terminate", all_serve(wanted), left.name());
        return Summary::new(Phase::Changing, Reason::Shrinking, message).waiting();
    }
    if let Some(decision) = migrate::report_progress(world) {
        return decision;
    }
    if let Some(decision) = restore::delete_retired(world) {
        return decision;
    }
    if let Some((alarm, id)) = view.alarms().first() {
        return handle_alarm(world, view, *alarm, *id);
    }
    if let Some(decision) =
        report_corruption(world).or_else(|| join::next(world, view)).or_else(|| takeover::next(world))
    {
        return decision;
    }
    if let Some(refusal) = version::choose(world).refusal {
        return Summary::new(Phase::Invalid, Reason::VersionRefused, refusal).waiting();
    }
    if let Err(wrong) = window::next_opening(&world.cluster.spec.maintenance, world.now) {
        return Summary::new(Phase::Invalid, Reason::InvalidSpec, wrong).waiting();
    }
    if let Some(decision) =
        volume::wait(world).or_else(|| defrag::routine(world, view)).or_else(|| update::start(world))
    {
        return decision;
    }
    if quorum_loss::has_consent(world) {
        let message = format!(
            "{}; spec.recovery is not needed: remove it, or it takes effect if the quorum is lost",
            all_serve(wanted)
        );
        return Summary::new(Phase::Running, Reason::AsWanted, message).waiting();
    }
    let hint = if let Some(advice) = join::advice(world).map(str::to_owned).or_else(|| placement::problem(world)) {
        format!("; {advice}")
    } else if wanted.is_multiple_of(2) {
        format!(" ({wanted} tolerate no more failures than {})", wanted - 1)
    } else {
        String::new()
    };
    Summary::new(Phase::Running, Reason::AsWanted, all_serve(wanted) + &hint).waiting()
}

fn all_serve(members: usize) -> String {
    if members == 1 { "the only member serves".to_owned() } else { format!("all {members} members serve") }
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;
    use proptest::prelude::*;
    use serde_json::json;

    use crate::crd::condition::Reason;
    use crate::crd::member::{Begins, Leaves};
    use crate::crd::repair::Auto;
    use crate::crd::status::Phase;
    use crate::crd::storage::Policy;
    use crate::desired::backup::worker;
    use crate::desired::name;
    use crate::observe::{MemberEntry, World};
    use crate::plan::fixture::guards::*;
    use crate::plan::fixture::{Fault, Sim};
    use crate::plan::membership::pods;
    use crate::plan::next;
    use crate::plan::step::Step;

    #[test]
    fn unprovisioned_pvc_is_reported() {
        let mut sim = Sim::new(1);
        sim.reconcile(Fault::None);
        sim.tick();
        let mut world = sim.world();
        world.etcd = crate::observe::EtcdState::NoMembers;
        let pvc = json!({"metadata": {"name": "data-a", "creationTimestamp": "2023-11-14T22:00:00Z"},
        "spec": {"storageClassName": "fast"}, "status": {"phase": "Pending"}});
        world.members[0].pvc = serde_json::from_value(pvc).unwrap();
        world.members[0].pod = None;
        let message = next(&world).summary.message;
        assert!(message.contains("its PVC data-a isn't provisioned") && message.contains("\"fast\""), "{message}");
    }

    #[test]
    fn failed_bootstrap_fetch_reports_error_and_remedy() {
        let mut sim = Sim::new(1);
        sim.reconcile(Fault::None);
        sim.tick();
        let mut world = sim.world();
        world.etcd = crate::observe::EtcdState::NoMembers;
        let output = json!({"error": "StoreMissing", "message": "create the bucket, or correct its name"}).to_string();
        let status = json!({"phase": "Pending", "initContainerStatuses": [{"name": worker::CONTAINER, "image": "", "imageID": "",
        "ready": false, "restartCount": 1, "state": {"terminated": {"exitCode": 1, "message": output}}}]});
        world.members[0].pod.as_mut().unwrap().status = serde_json::from_value(status).unwrap();
        world.cluster.status = None;
        let message = next(&world).summary.message;
        assert!(message.contains("create the bucket, or correct its name"), "{message}");
        assert!(
            message.contains("spec.bootstrap can't be changed: if it is wrong, delete this EtcdCluster"),
            "{message}"
        );
    }

    #[test]
    fn bootstrap_waits_for_members_of_earlier_cluster_to_be_deleted() {
        let mut world = Sim::new(3).world();
        world.stale_members = vec!["a-old".to_owned()];
        let decision = next(&world);
        assert_eq!((decision.step, decision.summary.reason), (None, Reason::UnknownMember));
        assert!(decision.summary.message.contains("a-old"));
        world.stale_members.clear();
        assert!(matches!(next(&world).step, Some(Step::CreateMember(_))));
    }

    #[test]
    fn cluster_bootstraps_from_one_member_and_adds_learners() {
        let sim = Sim::converged(3);
        let joining = ["Intend", "Announce", "Record", "Promote"];
        let expected = [&["Intend", "Record", "Disarm"][..], &joining, &["Disarm"], &joining, &["Disarm"]].concat();
        // A learner is marked as joined as soon as it serves, which can be before or after its promotion, so ignore the
        // order.
        let mut kinds = sim.step_kinds();
        let mut expected = expected;
        kinds.sort_unstable();
        expected.sort_unstable();
        assert_eq!(kinds, expected);
        assert_eq!(sim.entries.len(), 3);
        assert!(
            sim.etcd_members
                .values()
                .all(|etcd_member| etcd_member.spec.begins == Begins::Joined && etcd_member.spec.id.is_some())
        );
    }

    #[test]
    fn bootstrap_pod_is_detected_as_able_to_form_second_cluster() {
        let mut sim = Sim::new(3);
        sim.reconcile(Fault::None);
        sim.tick();
        let could_rebootstrap =
            |sim: &Sim| sim.world().members.iter().filter(|one| pods::could_rebootstrap(one)).count();
        assert_eq!((sim.pods.len(), could_rebootstrap(&sim)), (1, 0));
        sim.converge();
        assert_eq!((sim.pods.len(), could_rebootstrap(&sim)), (3, 1));
    }

    #[test]
    fn converged_cluster_needs_no_steps() {
        let mut sim = Sim::converged(3);
        let before = sim.steps.len();
        for _ in 0..10 {
            sim.tick();
            let decision = sim.reconcile(Fault::None);
            assert_eq!((decision.step, decision.summary.phase), (None, Phase::Running));
        }
        assert_eq!(sim.steps.len(), before);
    }

    #[test]
    fn scale_down_removes_newest_follower_and_keeps_leader() {
        let mut sim = Sim::converged(3);
        let newest = sim.entries[2].name.clone();
        sim.scale(2);
        sim.converge();
        assert!(!sim.etcd_members.contains_key(&newest));
        // Make the newer member the leader. Scale-down must still keep it.
        sim.leader = sim.entries[1].id;
        let leader = sim.name_of(sim.leader);
        sim.scale(1);
        sim.converge();
        assert_eq!(sim.etcd_members.keys().cloned().collect::<Vec<_>>(), [leader]);
        assert!(!sim.step_kinds().contains(&"HandOver"));
    }

    #[test]
    fn leader_transfers_leadership_before_removal() {
        let mut sim = Sim::converged(3);
        let leader = sim.leader;
        let name = sim.name_of(leader);
        sim.etcd_members.get_mut(&name).unwrap().spec.leaves = Some(Leaves::Replaced);
        let before = sim.steps.len();
        sim.converge();
        assert!(
            matches!(sim.steps[before], Step::TransferLeadership { from, .. } if from == leader),
            "{:?}",
            sim.steps[before]
        );
        assert!(matches!(sim.steps[before + 1], Step::RemoveMember { id, .. } if id == leader));
        assert_eq!(sim.entries.len(), 3);
    }

    #[test]
    fn scale_down_applies_pvc_reclaim_policy() {
        for (policy, left) in [(Policy::Delete, 2), (Policy::Retain, 3)] {
            let mut sim = Sim::converged(3);
            sim.cluster.spec.storage.reclaim.on_scale_down = policy;
            sim.scale(2);
            sim.converge();
            assert_eq!(sim.pvcs.len(), left);
            assert_eq!(sim.pods.len(), 2);
        }
    }

    #[test]
    fn cancelled_scale_up_removes_learner_without_promotion() {
        let mut sim = Sim::converged(2);
        sim.scale(3);
        while sim.steps.last().map(Step::kind) != Some("Announce") {
            sim.tick();
            sim.reconcile(Fault::None);
        }
        sim.scale(2);
        let promotions = sim.step_kinds().iter().filter(|kind| **kind == "Promote").count();
        sim.converge();
        assert_eq!(sim.entries.len(), 2);
        assert_eq!(sim.etcd_members.len(), 2);
        assert_eq!(sim.step_kinds().iter().filter(|kind| **kind == "Promote").count(), promotions);
    }

    #[test]
    fn cancelled_scale_up_deletes_member_not_yet_added() {
        let mut sim = Sim::converged(1);
        sim.scale(2);
        sim.tick();
        sim.reconcile(Fault::None);
        assert_eq!(sim.steps.last().map(Step::kind), Some("Intend"));
        sim.scale(1);
        sim.converge();
        assert_eq!((sim.etcd_members.len(), sim.entries.len()), (1, 1));
        assert_eq!(sim.steps.last().map(Step::kind), Some("Forget"));
    }

    #[test]
    fn failed_member_list_is_not_treated_as_empty() {
        let mut sim = Sim::converged(3);
        sim.down = sim.entries.iter().map(|entry| entry.id).collect();
        sim.scale(1);
        let before = sim.steps.len();
        let decision = sim.converge();
        assert_eq!((decision.summary.phase, decision.summary.reason), (Phase::Unavailable, Reason::QuorumLost));
        assert_eq!(sim.steps.len(), before);
    }

    #[test]
    fn member_with_lost_pvc_is_replaced_under_new_name_and_id() {
        let mut sim = Sim::converged(3);
        let lost = sim.follower();
        let name = sim.name_of(lost);
        sim.pvcs.remove(&format!("data-{name}"));
        sim.down.push(lost);
        sim.converge();
        assert_eq!(sim.entries.len(), 3);
        assert!(!sim.etcd_members.contains_key(&name) && sim.entries.iter().all(|entry| entry.id != lost));
    }

    /// A server that has lost part of its data rejoins with a new id, but the same name and peer URL.
    #[test]
    fn member_rejoining_with_new_id_keeps_pod_and_resource() {
        for has_started in [false, true] {
            let mut sim = Sim::converged(3);
            let (id, before) = (sim.follower(), sim.steps.len());
            let name = sim.name_of(id);
            let entry = sim.entries.iter_mut().find(|entry| entry.id == id).unwrap();
            entry.id = 0xbeef;
            if !has_started {
                entry.name.clear();
            }
            sim.reconcile(Fault::None);
            sim.converge();
            assert_eq!(sim.step_kinds().split_off(before), ["Record"]);
            assert_eq!(sim.etcd_members[&name].spec.id.as_deref(), Some("beef"));
        }
    }

    fn data_lost() -> String {
        quorate_format::exit::Reason::DataLost.before("the log of this member can't be used: it was cut")
    }

    #[test]
    fn member_is_replaced_for_corruption_but_not_other_errors() {
        let mut sim = Sim::converged(3);
        let corrupt = sim.follower();
        sim.crash_with_message(corrupt, &data_lost());
        sim.converge();
        assert!(sim.entries.iter().all(|entry| entry.id != corrupt));
        assert_eq!(sim.pvcs.len(), 4, "the corrupt member's PVC is kept");

        for output in [
            "failed to start the member: address already in use",
            "the store of this member can't be used: IO error: No space left on device: While appending to a file",
            "the log of this member can't be used: write 0.tmp: no space left on device",
        ] {
            let mut sim = Sim::converged(3);
            let other = sim.follower();
            sim.crash_with_message(other, output);
            sim.now += SignedDuration::from_hours(1);
            let decision = sim.converge();
            assert_eq!(decision.summary.phase, Phase::Degraded);
            assert!(sim.entries.iter().any(|entry| entry.id == other));
        }
    }

    #[test]
    fn member_on_unreachable_node_is_replaced_after_timeout() {
        let mut sim = Sim::converged(3);
        let gone = sim.follower();
        sim.fail_node(gone);
        sim.now += SignedDuration::from_secs(200);
        let decision = sim.converge();
        assert_eq!(decision.summary.phase, Phase::Degraded);
        assert!(sim.entries.iter().any(|entry| entry.id == gone), "five minutes are not over");
        sim.now += SignedDuration::from_secs(200);
        sim.converge();
        assert!(sim.entries.iter().all(|entry| entry.id != gone));
        assert_eq!(sim.entries.len(), 3);
    }

    /// All members are down for longer than the replacement timeout, and two of them recover first.
    #[test]
    fn replacement_timeout_restarts_when_quorum_returns() {
        let mut sim = Sim::converged(3);
        let ids: Vec<u64> = sim.entries.iter().map(|entry| entry.id).collect();
        ids.iter().for_each(|id| sim.fail_node(*id));
        sim.now += SignedDuration::from_secs(600);
        assert_eq!(sim.converge().summary.phase, Phase::Unavailable);
        // The members respond shortly before their pods are ready.
        sim.down = vec![ids[2]];
        sim.tick();
        assert_eq!(sim.reconcile(Fault::None).step, None);
        ids[..2].iter().for_each(|id| sim.recover_node(*id));
        assert_eq!(sim.converge().summary.phase, Phase::Degraded);
        assert!(sim.entries.iter().any(|entry| entry.id == ids[2]));
        sim.now += SignedDuration::from_secs(301);
        assert_eq!(sim.converge().summary.phase, Phase::Running);
        assert!(sim.entries.iter().all(|entry| entry.id != ids[2]));
    }

    /// Returns a cluster of three with a fourth member, a learner that runs but lags, and the learner's id.
    fn with_lagging_learner() -> (Sim, u64) {
        let mut sim = Sim::converged(3);
        sim.scale(4);
        while sim.entries.len() < 4 || sim.entries[3].name.is_empty() {
            sim.tick();
            sim.reconcile(Fault::None);
        }
        let learner = sim.entries[3].id;
        sim.down.push(learner);
        (sim, learner)
    }

    #[test]
    fn learner_timeout_scales_with_database_size() {
        for (mib, seconds) in [(0, 600), (2000, 800)] {
            let (mut sim, learner) = with_lagging_learner();
            sim.database_bytes = mib << 20;
            sim.now += SignedDuration::from_secs(seconds - 100);
            let decision = sim.reconcile(Fault::None);
            assert_eq!(decision.step, None, "{mib} MiB are not copied yet");
            sim.now += SignedDuration::from_secs(101);
            let decision = sim.converge();
            assert_eq!(decision.summary.phase, Phase::Running, "{decision:?}");
            assert!(
                sim.entries.len() == 4 && sim.entries.iter().all(|entry| entry.id != learner && !entry.is_learner),
                "{:?}",
                sim.entries
            );
        }
    }

    #[test]
    fn corrupt_learner_is_replaced_immediately() {
        let (mut sim, learner) = with_lagging_learner();
        sim.crash_with_message(learner, &data_lost());
        let decision = sim.reconcile(Fault::None);
        assert!(matches!(decision.step, Some(Step::MarkForRemoval { reason: Leaves::Replaced, .. })), "{decision:?}");
    }

    #[test]
    fn replacement_requires_auto_repair_and_quorum() {
        let mut off = Sim::converged(3);
        off.cluster.spec.repair.auto = Auto::Disabled;
        let lost = off.follower();
        off.crash_with_message(lost, &data_lost());
        assert_eq!(off.converge().summary.phase, Phase::Degraded);
        assert!(off.entries.iter().any(|entry| entry.id == lost));

        // If one of two members has lost its data, the other one has no quorum to replace it.
        let mut pair = Sim::converged(2);
        let lost = pair.follower();
        pair.crash_with_message(lost, &data_lost());
        assert_eq!(pair.converge().summary.reason, Reason::QuorumLost);
        assert_eq!(pair.entries.len(), 2);
    }

    #[test]
    fn unmanaged_member_is_removed_only_if_never_started() {
        let mut sim = Sim::converged(3);
        let unmanaged = |name: &str| MemberEntry {
            id: 0xbad,
            name: name.to_owned(),
            peer_urls: vec!["http://elsewhere:2380".to_owned()],
            is_learner: true,
            ..MemberEntry::default()
        };
        sim.entries.push(unmanaged(""));
        sim.converge();
        assert_eq!(sim.entries.len(), 3);
        sim.entries.push(MemberEntry { is_learner: false, ..unmanaged("somebody") });
        sim.down.push(0xbad);
        let decision = sim.converge();
        assert_eq!(decision.summary.reason, Reason::UnknownMember);
        assert!(decision.summary.message.contains("somebody") && decision.summary.message.contains("bad"));
        assert_eq!(sim.entries.len(), 4);
    }

    #[test]
    fn cluster_id_mismatch_blocks_changes() {
        let mut sim = Sim::converged(3);
        sim.cluster.status.as_mut().unwrap().cluster_id = Some("ffff".to_owned());
        sim.scale(1);
        let decision = sim.converge();
        assert_eq!(decision.summary.phase, Phase::Invalid);
        assert_eq!(sim.entries.len(), 3);
    }

    #[test]
    fn deleting_all_members_does_not_bootstrap_empty_cluster() {
        let mut sim = Sim::converged(3);
        sim.etcd_members.clear();
        sim.pods.clear();
        let decision = sim.converge();
        assert_eq!(decision.summary.reason, Reason::QuorumLost);
        assert!(sim.etcd_members.is_empty());
    }

    #[test]
    fn hibernation_stops_pods_and_keeps_members_and_pvcs() {
        let mut sim = Sim::converged(3);
        let ids: Vec<u64> = sim.entries.iter().map(|entry| entry.id).collect();
        sim.scale(0);
        assert_eq!(sim.converge().summary.phase, Phase::Hibernated);
        assert_eq!((sim.pods.len(), sim.pvcs.len(), sim.etcd_members.len()), (0, 3, 3));
        sim.scale(3);
        let starting = sim.reconcile(Fault::None).summary;
        assert_eq!((starting.phase, starting.reason), (Phase::Changing, Reason::Hibernated));
        assert_eq!(sim.converge().summary.phase, Phase::Running);
        assert_eq!(sim.entries.iter().map(|entry| entry.id).collect::<Vec<_>>(), ids);
    }

    /// One of two members has lost its PVC, but its pod still runs. It must be removed before the cluster scales to
    /// zero, or the other member would have no quorum when the cluster resumes.
    #[test]
    fn member_without_pvc_is_removed_before_hibernation() {
        let mut sim = Sim::converged(2);
        let lost = sim.name_of(sim.follower());
        sim.pvcs.remove(&name::pvc(&lost)).unwrap();
        sim.scale(0);
        assert_eq!(sim.converge().summary.phase, Phase::Hibernated);
        assert_eq!(sim.entries.len(), 1);
        sim.scale(2);
        assert_eq!(sim.converge().summary.phase, Phase::Running);
        assert!(sim.entries.len() == 2 && !sim.etcd_members.contains_key(&lost), "{:?}", sim.step_kinds());
    }

    #[test]
    fn evicted_pod_is_recreated_with_same_pvc() {
        let mut sim = Sim::converged(3);
        let evicted = sim.follower();
        let name = sim.name_of(evicted);
        sim.pods.get_mut(&name).unwrap().status.as_mut().unwrap().phase = Some("Failed".to_owned());
        let entries = sim.entries.clone();
        sim.converge();
        assert_eq!(sim.entries, entries);
        assert_eq!(sim.pvcs.len(), 3);
    }

    #[test]
    fn member_is_marked_as_joined_only_when_it_serves_under_recorded_id() {
        assert_blocked_by(plans("Disarm"), &[Joining(2)], &[Down(2), Unstarted(2), NoId(2)]);
    }

    #[test]
    fn hibernation_is_reported_only_when_pods_have_stopped() {
        let is_hibernated = |world: &World| next(world).summary.phase == Phase::Hibernated;
        assert_allowed_by(is_hibernated, &[Voters(1), Replicas(0), PodTerminating(0)], &[NoPod(0), HourLater]);
    }

    #[test]
    fn new_cluster_id_is_accepted_only_after_restore() {
        let new_id = With(|world| view_mut(world).cluster_id += 1);
        assert_allowed_by(plans("Disarm"), &[Voters(1), Forming(0), new_id], &[Restored(0)]);
    }

    proptest! {
        /// The operator crashes at random points while `replicas` keeps changing. The simulation panics if a step would
        /// lose quorum.
        #[test]
        fn scaling_converges_despite_operator_crashes(
            scalings in prop::collection::vec((1i32..6, 0usize..12), 1..6),
            faults in prop::collection::vec(prop_oneof![3 => Just(Fault::None), 1 => Just(Fault::CrashBefore), 1 => Just(Fault::CrashAfter)], 72),
            first in 1i32..4,
        ) {
            let mut sim = Sim::new(first);
            let mut faults = faults.into_iter();
            for (replicas, reconciles) in &scalings {
                for _ in 0..*reconciles {
                    sim.tick();
                    sim.reconcile(faults.next().unwrap_or(Fault::None));
                }
                sim.scale(*replicas);
            }
            sim.converge();
            let wanted = sim.world().desired_replicas();
            prop_assert_eq!(sim.entries.len(), wanted);
            prop_assert_eq!(sim.etcd_members.len(), wanted);
            prop_assert_eq!(sim.pods.len(), wanted);
            prop_assert_eq!(sim.pvcs.len(), wanted);
            prop_assert!(sim.entries.iter().all(|entry| !entry.is_learner));
        }
    }

    #[test]
    fn network_is_blamed_only_for_members_that_seem_to_serve() {
        let blames_network = |world: &World| next(world).summary.reason == Reason::MembersUnreachable;
        let silent = [Down(1), Down(2), HourLater];
        for gone in [PvcDeleted, PodUnready, PodStuck, PodTerminating, NoPod] {
            assert_blocked_by(blames_network, &[&silent[..], &[PodTerminating(1)]].concat(), &[gone(2)]);
        }
    }
}
