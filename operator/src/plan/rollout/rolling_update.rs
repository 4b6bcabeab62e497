//! Rolling update (rolling restart) of pods that don't match the spec: one at a time, only while all other members are
//! ready, and the leader last, after a leader transfer.
//!
//! While peer TLS is switched on or off, a member whose peer URL has just changed restarts first. Until then, no peer
//! can open a new connection to it.

use kube::ResourceExt;

use super::{canary, resize, update};
use crate::crd::condition::{self, Reason};
use crate::crd::label;
use crate::crd::member::{Begins, Leaves};
use crate::crd::status::Phase;
use crate::crd::v1alpha1::EtcdClusterStatus;
use crate::desired::pod::{auto_bootstrap_hash, would_replace_itself};
use crate::observe::{ClusterView, Member, MemberEntry, World, pod};
use crate::plan::membership::replace::delete_pod;
use crate::plan::membership::{peer_tls, pods, quorum_rules, scale_down};
use crate::plan::step::{Decision, Step, Summary};
use crate::plan::storage::{deleted_pvc, volume};

fn rolling(message: String) -> Summary {
    Summary::new(Phase::Changing, Reason::RollingOut, message)
}

/// Returns whether the pod's spec hash differs from that of the desired pod.
pub fn has_stale_spec(world: &World, member: &Member) -> bool {
    let Some(found) = member.pod.as_ref().filter(|found| !pod::is_terminating(found)) else { return false };
    pod::spec_hash(found) != Some(pods::desired_spec_hash(world, member).as_str())
}

/// Returns whether recreating the pod would apply new settings or complete a volume expansion.
fn would_restart_help(world: &World, member: &Member) -> bool {
    volume::needs_restart(member, world.now) || resize::has_failed(world, member) || has_stale_spec(world, member)
}

/// Returns whether `bootstrap.auto` or its schedule was edited while the first member waits for its data.
fn has_stale_bootstrap(world: &World, member: &Member) -> bool {
    let pod = member.pod.as_ref().filter(|pod| !pod::is_terminating(pod) && world.cluster.formed_id().is_none());
    member.object.spec.begins == Begins::Forming
        && pod.is_some_and(|pod| {
            pod.annotations().get(label::AUTO_BOOTSTRAP)
                != auto_bootstrap_hash(&world.cluster, &world.bootstrap_source).as_ref()
        })
}

/// Returns whether the member must restart now, for a spec change or a volume expansion. If only an operator upgrade
/// made the pod outdated, the restart waits for this cluster's turn in the canary rollout.
fn is_outdated(world: &World, member: &Member) -> bool {
    volume::needs_restart(member, world.now)
        || resize::has_failed(world, member)
        || has_stale_spec(world, member) && !update::defers_restarts(world)
        || has_finished_fetching(world, member)
        || lacks_data_loss_setting(world, member)
}

/// Returns whether the pod is current, except that it was created while the operator left replacements to the server.
fn lacks_data_loss_setting(world: &World, member: &Member) -> bool {
    let pod = member.pod.as_ref().filter(|pod| !pod::is_terminating(pod) && world.has_volumes());
    pod.is_some_and(|pod| would_replace_itself(&world.cluster, pod)) && !has_stale_spec(world, member)
}

/// Returns whether the pod holds a PVC or a service account that only its fetch container needed.
fn has_finished_fetching(world: &World, member: &Member) -> bool {
    let pod = member.pod.as_ref().filter(|pod| !pod::is_terminating(pod) && world.has_volumes());
    member.object.spec.begins == Begins::Joined
        && pod.is_some_and(|pod| pod.annotations().contains_key(label::RESTART_AFTER_FETCH))
}

/// Returns whether this member already has the new spec while others don't. If it crashes, the new spec may be the
/// cause, so it isn't replaced.
pub fn is_canary(world: &World, member: &Member) -> bool {
    !would_restart_help(world, member) && world.members.iter().any(|other| would_restart_help(world, other))
}

/// Recreates a stuck pod if the spec has changed since its creation. This doesn't risk quorum, because the server isn't
/// running.
pub fn restart_stuck_pod(world: &World) -> Option<Decision> {
    let is_stuck = |member: &&Member| {
        // Deleting an in-memory member's pod loses its data, unless the cluster hasn't formed yet.
        let keeps_data = world.has_volumes() || world.cluster_id().is_none() && pods::may_start_empty(member);
        member.pod.as_ref().is_some_and(pod::is_stuck)
            && keeps_data
            && (would_restart_help(world, member) || has_stale_bootstrap(world, member))
            && !pods::is_removed(world, member)
            && !deleted_pvc::must_run(world, member)
    };
    let member = world.members.iter().find(is_stuck)?;
    let message = format!("{} couldn't run, and restarts with the current spec", member.name());
    restart(world, member, message)
}

/// Returns the next restart, or reports what it waits for.
pub fn next(world: &World, view: &ClusterView) -> Option<Decision> {
    let outdated: Vec<&Member> = world.members.iter().filter(|member| is_outdated(world, member)).collect();
    if outdated.is_empty() {
        return None;
    }
    let left = outdated.len();
    let is_pod_ready = |member: &Member| member.pod.as_ref().is_some_and(pod::is_ready);
    let (candidate, id) = outdated
        .iter()
        .filter_map(|member| Some((*member, member.entry(&view.entries)?.id)))
        .min_by_key(|(member, id)| {
            let rank = (*id == view.leader(), view.is_ready(*id), is_pod_ready(member));
            (!peer_tls::is_switching(member), rank, member.name())
        })?;
    let name = candidate.name();
    // Before the next restart, wait for already updated pods to become ready. Don't require that of outdated pods: a
    // failing sidecar may keep them unready until they are restarted too.
    let is_blocking = |member: &Member| !is_pod_ready(member) && outdated.iter().all(|old| old.name() != member.name());
    let is_unready = |member: &&Member| {
        let entry = member.entry(&view.entries).filter(|entry| !entry.is_learner);
        member.name() != name && entry.is_some_and(|entry| !view.has_caught_up(entry.id) || is_blocking(member))
    };
    if let Some(other) = world.members.iter().find(is_unready) {
        let why = other.pod.as_ref().and_then(pod::blocked_reason).unwrap_or_else(|| "it is starting".to_owned());
        let message = format!("restarts left: {left}; waiting for {} to serve ({why})", other.name());
        return Some(rolling(message).waiting());
    }
    if let Some(step) = resize::step(world, candidate) {
        if let Some(other) = world.members.iter().find(|member| resize::is_in_progress(world, member)) {
            return Some(rolling(format!("resizes left: {left}; waiting for that of {}", other.name())).waiting());
        }
        return Some(rolling(format!("{name} is resized in place; {left} to go")).with_step(step));
    }
    if !quorum_rules::can_restart(view, id) {
        return Some(
            rolling(format!("{name} must restart; waiting for the others to have a quorum without it")).waiting(),
        );
    }
    if view.leader() == id
        && let Some(to) = scale_down::transferee(world, view, id)
    {
        let message = format!("{name} is the leader, and transfers leadership before it restarts");
        return Some(rolling(message).with_step(Step::TransferLeadership { from: id, to }));
    }
    if !world.has_volumes() {
        return Some(replace_in_memory(world, view, candidate, id));
    }
    let why = if volume::needs_restart(candidate, world.now) {
        "so that its volume can grow"
    } else if canary::is_updating(&world.cluster) {
        "with the new defaults of the operator"
    } else {
        "with the current spec"
    };
    restart(world, candidate, format!("{name} restarts {why}; {left} to go"))
}

/// Returns the operation for which the operator has deliberately stopped members, according to the previous status: a
/// rolling update, disaster recovery, hibernation or a restore.
pub fn stop_reason(before: &EtcdClusterStatus) -> Option<Reason> {
    let progress = before.conditions.iter().find(|condition| condition.type_ == condition::PROGRESSING)?;
    let reasons = [Reason::RollingOut, Reason::Recovering, Reason::Hibernated, Reason::Restoring];
    reasons.into_iter().find(|reason| reason.text() == progress.reason)
}

/// Returns the planned operation, such as a rolling update, that explains why the members in `unready` aren't ready
/// yet. The status then reports that operation instead of a degraded cluster. Returns `None` unless all those members
/// are starting.
pub fn pending_operation(world: &World, unready: &[&MemberEntry]) -> Option<Reason> {
    let before = world.cluster.status.as_ref().filter(|before| before.phase == Some(Phase::Changing))?;
    let starts = |entry: &&MemberEntry| world.member_of(entry).is_some_and(|member| pods::is_starting(world, member));
    stop_reason(before).filter(|_| unready.iter().all(starts))
}

/// Returns the reason of a planned outage: the operator has stopped the members, and they are starting again.
pub fn planned_outage(world: &World) -> Option<Reason> {
    let before = world.cluster.status.as_ref()?;
    let reason = stop_reason(before)?;
    let stops_all = matches!(reason, Reason::Hibernated | Reason::Restoring);
    // A rolling update explains an outage only with one or two voters. A larger cluster keeps quorum while one member
    // restarts.
    let is_planned = stops_all || before.phase == Some(Phase::Changing) && before.voters <= 2;
    (is_planned && pods::starting(world).next().is_some()).then_some(reason)
}

/// Deletes the member's pod, provided that its replacement passes a dry run.
fn restart(world: &World, member: &Member, message: String) -> Option<Decision> {
    let next = pods::desired_pod(world, member);
    Some(rolling(message).with_step(delete_pod(member.pod.as_ref()?)).with_replacement_pod(next))
}

/// Replaces a member whose data is in memory, because a restart would lose that data.
fn replace_in_memory(world: &World, view: &ClusterView, member: &Member, id: u64) -> Decision {
    let name = member.name();
    if view.voters().count() < 3 || !quorum_rules::can_remove(view, id) {
        let message = format!(
            "{name} can't be restarted: storage.medium is Memory, and its data would be lost; scale to 3 members first"
        );
        return Summary::new(Phase::Degraded, Reason::RollingOut, message).waiting();
    }
    let message = format!("{name} has its data in memory, so another member with the current spec replaces it");
    let step = Step::MarkForRemoval { member: name, reason: Leaves::Replaced };
    rolling(message).with_step(step).with_replacement_pod(pods::desired_pod(world, member))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use kube::ResourceExt;
    use serde_json::json;

    use crate::crd::condition::Reason;
    use crate::crd::label;
    use crate::crd::member::Begins;
    use crate::crd::status::Phase;
    use crate::crd::storage::Medium;
    use crate::desired::backup::origin::{BootstrapSource, RestoreSource};
    use crate::observe::{EtcdState, World, pod};
    use crate::plan::fixture::guards::*;
    use crate::plan::fixture::{Fault, Sim};
    use crate::plan::membership::pods;
    use crate::plan::next;
    use crate::plan::rollout::version;
    use crate::plan::step::Step;

    fn deleted_pods(steps: &[Step]) -> Vec<String> {
        let pods = steps.iter().filter_map(|step| match step {
            Step::DeletePod { pod, .. } => Some(pod.clone()),
            _ => None,
        });
        pods.collect()
    }

    fn images(sim: &Sim) -> BTreeSet<String> {
        sim.pods.values().map(|pod| pod.spec.as_ref().unwrap().containers[0].image.clone().unwrap()).collect()
    }

    #[test]
    fn first_member_restarts_if_its_backup_needed_a_pvc_or_a_service_account() {
        let bucket = json!({"s3": {"bucket": "b"}});
        for (origin, restarts) in [
            (json!({"store": bucket}), 0),
            (json!({"store": bucket, "worker": {"serviceAccountName": "reader"}}), 1),
            (json!({"store": {"volume": {"claimName": "backups"}}}), 1),
        ] {
            let mut sim = Sim::converged(1);
            let (mut world, before) = (sim.world(), sim.steps.len());
            let source = RestoreSource::from_origin(&serde_json::from_value(origin).unwrap(), &world.cluster, None);
            world.bootstrap_source = BootstrapSource::Backup(Box::new(source.unwrap()));
            world.members[0].object.spec.begins = Begins::Forming;
            let first = pods::desired_pod(&world, &world.members[0]);
            sim.pods.get_mut(&first.name_any()).unwrap().metadata.annotations = first.metadata.annotations.clone();
            sim.converge();
            assert_eq!(deleted_pods(&sim.steps[before..]).len(), restarts);
        }
    }

    #[test]
    fn rolling_update_restarts_leader_last_after_transfer() {
        let mut sim = Sim::converged(3);
        let (before, leader) = (sim.steps.len(), sim.name_of(sim.leader));
        sim.cluster.spec.etcd.snapshot_count = Some(5000);
        sim.converge();
        let steps = &sim.steps[before..];
        let deleted = deleted_pods(steps);
        assert_eq!(deleted.len(), 3);
        assert_eq!(deleted[2], leader);
        assert!(matches!(steps[2], Step::TransferLeadership { .. }), "{steps:?}");
        assert_eq!(steps.len(), 4);
    }

    #[test]
    fn rolling_update_is_incomplete_while_last_pod_terminates() {
        let mut sim = Sim::converged(1);
        sim.cluster.spec.etcd.snapshot_count = Some(5000);
        assert!(matches!(sim.reconcile(Fault::None).step, Some(Step::DeletePod { .. })));
        let terminating = sim.reconcile(Fault::None);
        assert_eq!((terminating.step, terminating.summary.phase), (None, Phase::Changing));
        assert_eq!(sim.converge().summary.phase, Phase::Running);
    }

    #[test]
    fn slow_final_restart_of_rollout_is_degraded_only_after_timeout() {
        let mut sim = Sim::converged(3);
        sim.cluster.spec.etcd.snapshot_count = Some(5000);
        while deleted_pods(&sim.steps).len() < 3 {
            sim.tick();
            sim.reconcile(Fault::None);
        }
        for _ in 0..3 {
            let reported = sim.reconcile(Fault::None).summary;
            assert_eq!((reported.phase, reported.reason), (Phase::Changing, Reason::RollingOut));
        }
        sim.now += jiff::SignedDuration::from_secs(600);
        assert_eq!(sim.reconcile(Fault::None).summary.phase, Phase::Degraded);
        assert_eq!(sim.converge().summary.phase, Phase::Running);
    }

    #[test]
    fn planned_outage_reports_quorum_loss_only_after_timeout() {
        for replicas in [1, 2] {
            let mut sim = Sim::converged(replicas);
            sim.cluster.spec.etcd.snapshot_count = Some(5000);
            assert!(matches!(sim.reconcile(Fault::None).step, Some(Step::DeletePod { .. })));
            sim.down = sim.entries.iter().map(|entry| entry.id).collect();
            for _ in 0..20 {
                let reported = sim.reconcile(Fault::None).summary;
                assert_eq!((reported.phase, reported.reason), (Phase::Changing, Reason::RollingOut));
                sim.tick();
            }
            sim.now += jiff::SignedDuration::from_secs(600);
            assert_eq!(sim.reconcile(Fault::None).summary.phase, Phase::Unavailable);
        }
    }

    /// A restarted member can join the quorum shortly before it responds to the operator's probe.
    #[test]
    fn starting_member_is_not_reported_as_unreachable() {
        let mut sim = Sim::converged(2);
        sim.cluster.spec.etcd.snapshot_count = Some(5000);
        let Some(Step::DeletePod { pod, .. }) = sim.reconcile(Fault::None).step else { panic!("nothing is restarted") };
        sim.tick();
        let id = sim.entries.iter().find(|entry| entry.name == pod).unwrap().id;
        let mut world = sim.world();
        let EtcdState::Available(view) = &mut world.etcd else { panic!("no quorum responds") };
        view.statuses.remove(&id);
        let reported = next(&world).summary;
        assert_eq!((reported.phase, reported.reason), (Phase::Changing, Reason::RollingOut));
    }

    #[test]
    fn rolling_update_waits_for_previous_member() {
        let mut sim = Sim::converged(3);
        sim.cluster.spec.etcd.snapshot_count = Some(5000);
        let first = sim.reconcile(Fault::None);
        assert!(matches!(first.step, Some(Step::DeletePod { .. })));
        // The old pod is terminating, and its replacement doesn't exist yet.
        for _ in 0..3 {
            let decision = sim.reconcile(Fault::None);
            assert_eq!((decision.step, decision.summary.reason), (None, Reason::RollingOut));
        }
        sim.tick();
        // The replacement pod exists, but isn't ready.
        let id = sim.entries.iter().map(|entry| entry.id).find(|id| *id != sim.leader).unwrap();
        sim.fail_node(id);
        let decision = sim.reconcile(Fault::None);
        assert_eq!((decision.step, decision.summary.reason), (None, Reason::RollingOut));
    }

    #[test]
    fn bad_image_halts_rollout_and_revert_restarts_only_broken_member() {
        let mut sim = Sim::converged(3);
        let good = images(&sim);
        sim.cluster.spec.image.tag = Some("v3.7.4".to_owned());
        sim.reconcile(Fault::None);
        sim.tick();
        let broken = sim.steps.iter().rev().find_map(|step| deleted_pods(std::slice::from_ref(step)).pop()).unwrap();
        let id = sim.entries.iter().find(|entry| entry.name == broken).unwrap().id;
        sim.crash_with_message(id, "");
        for _ in 0..5 {
            let decision = sim.reconcile(Fault::None);
            assert_eq!(decision.step, None);
            assert!(decision.summary.message.contains(&broken), "{}", decision.summary.message);
            assert!(decision.summary.message.contains("CrashLoopBackOff"), "{}", decision.summary.message);
        }
        let before = sim.steps.len();
        sim.cluster.spec.image.tag = None;
        sim.down.clear();
        sim.converge();
        assert_eq!(deleted_pods(&sim.steps[before..]), [broken]);
        assert_eq!(images(&sim), good);
    }

    #[test]
    fn one_and_two_member_clusters_restart_despite_outage() {
        for replicas in [1, 2] {
            let mut sim = Sim::converged(replicas);
            let before = sim.steps.len();
            sim.cluster.spec.etcd.snapshot_count = Some(5000);
            sim.converge();
            assert_eq!(deleted_pods(&sim.steps[before..]).len(), usize::try_from(replicas).unwrap());
        }
    }

    #[test]
    fn in_memory_members_are_replaced_instead_of_restarted() {
        let mut sim = Sim::new(3);
        sim.cluster.spec.storage.medium = Medium::Memory;
        sim.converge();
        let (before, ids) = (sim.steps.len(), sim.entries.iter().map(|entry| entry.id).collect::<Vec<_>>());
        sim.cluster.spec.etcd.snapshot_count = Some(5000);
        sim.converge();
        assert!(
            sim.entries.len() == 3 && sim.entries.iter().all(|entry| !ids.contains(&entry.id)),
            "{:?}",
            sim.entries
        );
        for (at, step) in sim.steps.iter().enumerate().skip(before) {
            // A member's pod is deleted only after the member has left the cluster.
            let Step::DeletePod { pod, .. } = step else { continue };
            let left = |step: &Step| matches!(step, Step::RemoveMember { member: Some(member), .. } if member == pod);
            assert!(sim.steps[before..at].iter().any(left), "{pod}");
        }

        let mut alone = Sim::new(1);
        alone.cluster.spec.storage.medium = Medium::Memory;
        alone.converge();
        alone.cluster.spec.etcd.snapshot_count = Some(5000);
        let decision = alone.converge();
        assert!(decision.summary.message.contains("scale to 3 members first"), "{}", decision.summary.message);
    }

    #[test]
    fn in_memory_bootstrap_recovers_after_image_is_fixed() {
        let mut sim = Sim::new(3);
        sim.cluster.spec.storage.medium = Medium::Memory;
        sim.set_image_missing(true);
        for _ in 0..10 {
            sim.tick();
            assert_eq!(sim.reconcile(Fault::None).summary.phase, Phase::Forming);
        }
        assert_eq!(deleted_pods(&sim.steps), [""; 0]);
        sim.set_image_missing(false);
        assert_eq!(sim.converge().summary.phase, Phase::Running);
    }

    #[test]
    fn pods_with_failing_sidecars_restart_one_at_a_time() {
        let mut sim = Sim::converged(3);
        for entry in sim.entries.clone() {
            sim.crash_sidecar(&entry.name);
        }
        let before = sim.steps.len();
        sim.cluster.spec.etcd.snapshot_count = Some(5000);
        let first = sim.reconcile(Fault::None);
        assert!(matches!(first.step, Some(Step::DeletePod { .. })), "{first:?}");
        let second = sim.reconcile(Fault::None);
        assert_eq!(
            (second.step, second.summary.reason),
            (None, Reason::RollingOut),
            "the first member hasn't restarted yet"
        );
        sim.converge();
        assert_eq!(deleted_pods(&sim.steps[before..]).len(), 3);

        // If the sidecar also crashes in the replacement pod, the rolling update halts.
        sim.cluster.spec.etcd.snapshot_count = Some(6000);
        let Some(Step::DeletePod { pod, .. }) = sim.reconcile(Fault::None).step else { panic!("nothing is restarted") };
        sim.tick();
        sim.crash_sidecar(&pod);
        for _ in 0..3 {
            sim.tick();
            let decision = sim.reconcile(Fault::None);
            assert_eq!(decision.step, None);
            assert!(decision.summary.message.contains("container=side"), "{}", decision.summary.message);
        }
    }

    #[test]
    fn pod_is_deleted_only_if_replacement_passes_dry_run() {
        let mut sim = Sim::converged(3);
        sim.cluster.spec.etcd.snapshot_count = Some(5000);
        let decision = sim.reconcile(Fault::CrashBefore);
        let (Some(Step::DeletePod { pod, .. }), Some(next)) = (&decision.step, &decision.replacement_pod) else {
            panic!("{decision:?}")
        };
        assert_eq!((next.name_any(), pod::spec_hash(next) == pod::spec_hash(&sim.pods[pod])), (pod.clone(), false));
        let held = decision.without_step().with_refusals(&["Pod \"a\" is invalid: spec.x".to_owned()]);
        assert_eq!((held.step, held.summary.reason), (None, Reason::ObjectRefused));
        assert!(held.summary.message.ends_with("; Kubernetes refuses: Pod \"a\" is invalid: spec.x"));
        let steady = Sim::converged(3).converge().with_refusals(&["Service \"a\" is invalid".to_owned()]);
        assert_eq!((steady.summary.phase, steady.summary.reason), (Phase::Invalid, Reason::ObjectRefused));
    }

    #[test]
    fn member_crashing_on_new_spec_is_not_replaced() {
        let mut sim = Sim::converged(3);
        sim.cluster.spec.etcd.extra_args = vec!["--nonsense=1".to_owned()];
        let Some(Step::DeletePod { pod, .. }) = sim.reconcile(Fault::None).step else { panic!("nothing is restarted") };
        sim.tick();
        let id = sim.entries.iter().find(|entry| entry.name == pod).unwrap().id;
        sim.fail_node(id);
        sim.crash_with_message(id, "flag provided but not defined: -nonsense");
        for _ in 0..3 {
            sim.now += jiff::SignedDuration::from_secs(3600);
            let decision = sim.reconcile(Fault::None);
            assert_eq!(decision.step, None, "{decision:?}");
            assert!(decision.summary.message.contains("-nonsense"), "{}", decision.summary.message);
        }
        // When the wrong argument is removed, the member restarts.
        sim.cluster.spec.etcd.extra_args = Vec::new();
        let decision = sim.reconcile(Fault::None);
        assert!(matches!(&decision.step, Some(Step::DeletePod { pod: again, .. }) if *again == pod), "{decision:?}");
    }

    #[test]
    fn rejected_version_in_stuck_rollout_falls_back_to_working_image() {
        let mut sim = Sim::converged(3);
        let good = images(&sim);
        sim.cluster.spec.image.tag = Some("v3.7.4".to_owned());
        sim.reconcile(Fault::None);
        sim.tick();
        let broken = sim.steps.iter().rev().find_map(|step| deleted_pods(std::slice::from_ref(step)).pop()).unwrap();
        let id = sim.entries.iter().find(|entry| entry.name == broken).unwrap().id;
        sim.crash_with_message(id, "");
        sim.reconcile(Fault::None);
        sim.cluster.spec.image.tag = Some("v3.9.0".to_owned());
        let decision = sim.reconcile(Fault::CrashBefore);
        assert!(decision.summary.message.contains("3.9.0 is more than one minor above"), "{decision:?}");
        assert_eq!(version::choose(&sim.world()).image, *good.first().unwrap());
    }

    #[test]
    fn image_tag_takes_precedence_over_spec_version() {
        for (tag, is_refused) in [("v3.6.4", true), ("3.6.4-amd64", true), ("v3.7.4", false), ("latest", false)] {
            let mut sim = Sim::converged(3);
            sim.cluster.spec.version = Some("3.7.3".to_owned());
            sim.cluster.spec.image.tag = Some(tag.to_owned());
            let refusal = version::choose(&sim.world()).refusal;
            assert_eq!(refusal.is_some(), is_refused, "{tag}: {refusal:?}");
        }
    }

    #[test]
    fn skipped_minor_version_and_minor_downgrade_are_rejected() {
        for (version, expected) in [("3.9.0", "ask for 3.8 first"), ("3.6.12", "ask for 3.7 or newer")] {
            let mut sim = Sim::converged(3);
            let before = (sim.steps.len(), images(&sim));
            sim.cluster.spec.version = Some(version.to_owned());
            let decision = sim.converge();
            assert_eq!((decision.summary.phase, decision.summary.reason), (Phase::Invalid, Reason::VersionRefused));
            assert!(decision.summary.message.contains(expected), "{}", decision.summary.message);
            assert_eq!((sim.steps.len(), images(&sim)), before);
            // A member that is added meanwhile runs the same image as the others.
            sim.scale(5);
            sim.converge();
            assert_eq!((sim.pods.len(), images(&sim)), (5, before.1));
        }
        for version in ["3.8.0", "3.7.0", "3.7.9"] {
            let mut sim = Sim::converged(3);
            sim.cluster.spec.version = Some(version.to_owned());
            sim.converge();
            assert_eq!(images(&sim), BTreeSet::from([format!("image:v{version}")]));
        }
    }

    #[test]
    fn partial_upgrade_can_be_rolled_back() {
        let mut sim = Sim::converged(3);
        sim.cluster.spec.version = Some("3.8.0".to_owned());
        sim.reconcile(Fault::None);
        sim.tick();
        assert_eq!(images(&sim).len(), 2);
        sim.cluster.spec.version = None;
        sim.converge();
        assert_eq!(images(&sim), BTreeSet::from(["image:v3.7.3".to_owned()]));
    }

    #[test]
    fn pvcs_expand_without_restart() {
        let mut sim = Sim::converged(3);
        let before = sim.steps.len();
        sim.cluster.spec = serde_json::from_value(json!({"storage": {"size": "16Gi"}})).unwrap();
        sim.converge();
        let grown = sim.steps[before..].iter().map(Step::kind).collect::<Vec<_>>();
        assert_eq!(grown, ["GrowVolume"; 3]);
    }

    /// Kubernetes sets the PVC's `Resizing` condition only after a delay.
    #[test]
    fn expansion_completes_when_pvc_capacity_matches() {
        let mut sim = Sim::converged(1);
        let name = format!("data-{}", sim.name_of(sim.leader));
        let has = |sim: &mut Sim, size: &str, conditions: &[&str]| {
            let condition = |type_: &&str| json!({"type": type_, "status": "True", "message": "quota exceeded"});
            let conditions: Vec<_> = conditions.iter().map(condition).collect();
            let status = json!({"capacity": {"storage": size}, "conditions": conditions});
            sim.pvcs.get_mut(&name).unwrap().status = Some(serde_json::from_value(status).unwrap());
            sim.reconcile(Fault::None)
        };
        sim.cluster.spec.storage.size.0 = "16Gi".to_owned();
        assert!(matches!(has(&mut sim, "8Gi", &[]).step, Some(Step::ExpandPvc { .. })));
        for (conditions, expected) in [
            (&[][..], "from 8Gi to 16Gi"),
            (&["Resizing"], "from 8Gi to 16Gi"),
            (&["Resizing", "ControllerResizeError"], "from 8Gi to 16Gi (quota exceeded)"),
        ] {
            let reported = has(&mut sim, "8Gi", conditions).summary;
            assert_eq!((reported.phase, reported.reason), (Phase::Changing, Reason::GrowingVolumes));
            assert!(reported.message.ends_with(expected), "{}", reported.message);
        }
        assert_eq!(has(&mut sim, "16Gi", &[]).summary.phase, Phase::Running);
    }

    #[test]
    fn offline_file_system_resize_restarts_member_once() {
        let mut sim = Sim::converged(3);
        let (before, name) = (sim.steps.len(), sim.name_of(sim.follower()));
        let pvc = sim.pvcs.get_mut(&format!("data-{name}")).unwrap();
        pvc.status = Some(
            serde_json::from_value(json!({"capacity": {"storage": "8Gi"}, "conditions": [
            {"type": "FileSystemResizePending", "status": "True", "lastTransitionTime": sim.now.to_string()}]}))
            .unwrap(),
        );
        // Most storage classes expand the volume of a running pod within this time.
        sim.now += jiff::SignedDuration::from_secs(100);
        let reported = sim.reconcile(Fault::None);
        assert_eq!((reported.step, reported.summary.reason), (None, Reason::GrowingVolumes));
        sim.now += jiff::SignedDuration::from_secs(100);
        for _ in 0..5 {
            sim.reconcile(Fault::None);
            sim.tick();
        }
        assert_eq!(deleted_pods(&sim.steps[before..]), std::slice::from_ref(&name));
        sim.pvcs.get_mut(&format!("data-{name}")).unwrap().status = None;
        assert_eq!(sim.converge().summary.phase, Phase::Running);
    }

    /// Sets the conditions of the member's PVC, at the current simulated time.
    fn set_pvc_conditions(sim: &mut Sim, member: &str, conditions: &[(&str, &str)]) {
        let now = sim.now.to_string();
        let condition = |(type_, message): &(&str, &str)| json!({"type": type_, "status": "True", "lastTransitionTime": now, "message": message});
        let conditions: Vec<_> = conditions.iter().map(condition).collect();
        let status = json!({"capacity": {"storage": "8Gi"}, "conditions": conditions});
        sim.pvcs.get_mut(&format!("data-{member}")).unwrap().status = Some(serde_json::from_value(status).unwrap());
    }

    /// Advances the clock, and then reconciles several times.
    fn advance_minutes(sim: &mut Sim, minutes: i64) -> crate::plan::Decision {
        sim.now += jiff::SignedDuration::from_mins(minutes);
        for _ in 0..5 {
            sim.reconcile(Fault::None);
            sim.tick();
        }
        sim.reconcile(Fault::None)
    }

    /// Simulates one expansion attempt by Kubernetes, which resets the timestamp of the PVC's condition.
    fn attempt_expansion(sim: &mut Sim, member: &str, error: Option<&str>) {
        let error = error.map(|error| ("ControllerResizeError", error));
        set_pvc_conditions(sim, member, &[("Resizing", "")].into_iter().chain(error).collect::<Vec<_>>());
        advance_minutes(sim, 0);
    }

    #[test]
    fn member_stays_stopped_during_offline_expansion() {
        let mut sim = Sim::converged(3);
        let (before, name) = (sim.steps.len(), sim.name_of(sim.follower()));
        attempt_expansion(&mut sim, &name, None);
        advance_minutes(&mut sim, 4);
        assert!(sim.pods.contains_key(&name), "most volumes grow while they are in use");
        attempt_expansion(&mut sim, &name, None);
        let reported = advance_minutes(&mut sim, 2).summary;
        assert!(
            !sim.pods.contains_key(&name) && reported.message.contains("doesn't grow while it is in use"),
            "{reported:?}"
        );
        attempt_expansion(&mut sim, &name, None);
        assert!(!sim.pods.contains_key(&name), "the attempt hasn't ended yet");
        set_pvc_conditions(&mut sim, &name, &[("FileSystemResizePending", "")]);
        advance_minutes(&mut sim, 0);
        assert!(sim.pods.contains_key(&name));
        set_pvc_conditions(&mut sim, &name, &[]);
        assert_eq!(sim.converge().summary.phase, Phase::Running);
        assert_eq!(deleted_pods(&sim.steps[before..]), std::slice::from_ref(&name));
        let annotations = sim.etcd_members[&name].annotations();
        assert!(
            !annotations.contains_key(label::GROWS) && !annotations.contains_key(label::STOPPED),
            "{annotations:?}"
        );
    }

    #[test]
    fn failing_expansion_restarts_member_at_most_once() {
        for (error, restarts) in [(None, 1), (Some("volume is in use"), 1), (Some("quota exceeded"), 0)] {
            let mut sim = Sim::converged(3);
            let (before, name) = (sim.steps.len(), sim.name_of(sim.follower()));
            for _ in 0..10 {
                attempt_expansion(&mut sim, &name, error);
                advance_minutes(&mut sim, 4);
            }
            assert!(sim.pods.contains_key(&name));
            assert_eq!(deleted_pods(&sim.steps[before..]).len(), restarts, "{error:?}");
        }
    }

    #[test]
    fn paused_cluster_is_not_changed() {
        let mut sim = Sim::converged(3);
        sim.cluster.spec.paused = true;
        sim.scale(5);
        sim.cluster.spec.etcd.snapshot_count = Some(5000);
        let decision = sim.reconcile(Fault::None);
        assert_eq!((decision.step, decision.summary.phase), (None, Phase::Paused));
        sim.cluster.spec.paused = false;
        sim.converge();
        assert_eq!(sim.entries.len(), 5);
    }

    #[test]
    fn stuck_pod_restarts_only_if_member_keeps_its_data() {
        let restarts = |world: &World| super::restart_stuck_pod(world).is_some();
        assert_blocked_by(restarts, &[NewSpec, PodStuck(2), NoQuorum], &[InMemory, PvcDeleted(2)]);
        assert_blocked_by(restarts, &[NewSpec, PodStuck(2)], &[Removed(2)]);
        assert_allowed_by(restarts, &[NewSpec, PodStuck(0), InMemory, Forming(0)], &[Unformed]);
        assert_allowed_by(restarts, &[NewSpec, PodStuck(0), InMemory, Unformed], &[Forming(0)]);
    }

    #[test]
    fn restart_waits_for_lagging_member_and_for_quorum_with_remote_members() {
        assert_blocked_by(plans("DeletePod"), &[NewSpec], &[Lagging(2)]);
        let remote_down = With(|world| drop(view_mut(world).statuses.pop_last()));
        assert_blocked_by(plans("DeletePod"), &[NewSpec, Spanning, Replicas(2), LastUnmanaged], &[remote_down]);
    }

    #[test]
    fn in_memory_member_is_replaced_only_among_three_voters() {
        assert_blocked_by(has_step(super::next), &[NewSpec, InMemory], &[Removed(2)]);
    }
}
