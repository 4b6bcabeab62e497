//! Rolling update of pods that don't match the spec: one at a time, only while all other members are ready, and the
//! leader last. A member that doesn't listen at its advertised peer URL goes first, because no peer can open a new
//! connection to it.

use super::{turn, update};
use crate::crd::condition::{self, Reason};
use crate::crd::member::Leaves;
use crate::crd::status::{EtcdClusterStatus, Phase};
use crate::observe::{Member, Row, View, World, pod};
use crate::plan::membership::replace::delete_pod;
use crate::plan::membership::{presence, quorum_rules, readdress, shrink};
use crate::plan::step::{Decision, Situation, Step};
use crate::plan::storage::{claim, volume};

fn rolling(message: String) -> Situation {
    Situation::new(Phase::Changing, Reason::RollingOut, message)
}

/// Returns whether the pod's spec hash differs from that of the desired pod.
pub fn is_old(world: &World, member: &Member) -> bool {
    let Some(found) = member.pod.as_ref().filter(|found| !pod::is_leaving(found)) else { return false };
    pod::intent(found) != Some(presence::intent_of(world, member).as_str())
}

/// Returns whether recreating the pod would apply new settings or complete a volume expansion.
fn can_improve(world: &World, member: &Member) -> bool {
    volume::needs_restart(member, world.now) || is_old(world, member)
}

/// Returns whether the member must restart now. New operator defaults don't count until their update starts.
fn is_outdated(world: &World, member: &Member) -> bool {
    volume::needs_restart(member, world.now) || is_old(world, member) && !update::keeps_pods(world)
}

/// Returns whether this member already has the new spec while others don't. If it crashes, the new spec may be the
/// cause, so it isn't replaced.
pub fn is_trial(world: &World, member: &Member) -> bool {
    !can_improve(world, member) && world.members.iter().any(|other| can_improve(world, other))
}

/// Recreates a stuck pod if the spec has changed since its creation. This doesn't risk quorum, because the server isn't
/// running.
pub fn unstick(world: &World) -> Option<Decision> {
    let is_stuck = |member: &&Member| {
        // Deleting an in-memory member's pod loses its data, unless the cluster hasn't formed yet.
        let keeps_data = world.has_volumes() || world.cluster_id().is_none() && presence::may_begin(member);
        member.pod.as_ref().is_some_and(pod::is_stuck)
            && keeps_data
            && can_improve(world, member)
            && !presence::is_forgotten(world, member)
            && !claim::must_run(world, member)
    };
    let member = world.members.iter().find(is_stuck)?;
    let message = format!("{} couldn't run, and restarts with the current spec", member.name());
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
    // A failing sidecar can make a pod unready. If that pod is outdated, its restart may fix it, so wait only for the
    // readiness of up-to-date pods.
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
        let message = format!("{name} is the leader, and transfers leadership before it restarts");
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
        "with the current spec"
    };
    restart(world, candidate, format!("{name} restarts {why}; {left} to go"))
}

/// Returns the reason of the previous `Progressing` condition, if it is an operation that stops members.
pub fn reason_of_stop(before: &EtcdClusterStatus) -> Option<Reason> {
    let progress = before.conditions.iter().find(|condition| condition.type_ == condition::PROGRESSING)?;
    let reasons = [Reason::RollingOut, Reason::Recovering, Reason::Hibernated, Reason::Restoring];
    reasons.into_iter().find(|reason| reason.text() == progress.reason)
}

/// Returns the reason of an operation that only waits for its last members to start. `away` lists the unready members.
pub fn unfinished(world: &World, away: &[&Row]) -> Option<Reason> {
    let before = world.cluster.status.as_ref().filter(|before| before.phase == Some(Phase::Changing))?;
    let starts = |row: &&Row| world.member_of(row).is_some_and(|member| presence::is_starting(world, member));
    reason_of_stop(before).filter(|_| away.iter().all(starts))
}

/// Returns the reason of a planned outage: the operator has stopped the members, and they are starting again.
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

/// Deletes the member's pod, provided that its replacement passes a dry run.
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
        "{name} has its data in memory, so another member with the current spec replaces it"
    );
    let step = Step::Dismiss { member: name, why: Leaves::Replaced };
    rolling(message).with(step).for_pod(presence::pod_of(world, member))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use kube::ResourceExt;
    use serde_json::json;

    use crate::crd::condition::Reason;
    use crate::crd::label;
    use crate::crd::status::Phase;
    use crate::crd::storage::Medium;
    use crate::observe::{Etcd, pod};
    use crate::plan::fixture::{Fault, Sim};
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
    fn rolling_update_restarts_leader_last_after_transfer() {
        let mut sim = Sim::settled(3);
        let (before, leader) = (sim.done.len(), sim.name_of(sim.leader));
        sim.cluster.spec.etcd.snapshot_count = Some(5000);
        sim.settle();
        let steps = &sim.done[before..];
        let deleted = deleted_pods(steps);
        assert_eq!(deleted.len(), 3);
        assert_eq!(deleted[2], leader);
        assert!(matches!(steps[2], Step::HandOver { .. }), "{steps:?}");
        assert_eq!(steps.len(), 4);
    }

    #[test]
    fn rolling_update_is_incomplete_while_last_pod_terminates() {
        let mut sim = Sim::settled(1);
        sim.cluster.spec.etcd.snapshot_count = Some(5000);
        assert!(matches!(sim.reconcile(Fault::None).step, Some(Step::DeletePod { .. })));
        let lasting = sim.reconcile(Fault::None);
        assert_eq!((lasting.step, lasting.situation.phase), (None, Phase::Changing));
        assert_eq!(sim.settle().situation.phase, Phase::Running);
    }

    #[test]
    fn last_restart_reports_degraded_only_after_timeout() {
        let mut sim = Sim::settled(3);
        sim.cluster.spec.etcd.snapshot_count = Some(5000);
        while deleted_pods(&sim.done).len() < 3 {
            sim.breathe();
            sim.reconcile(Fault::None);
        }
        for _ in 0..3 {
            let told = sim.reconcile(Fault::None).situation;
            assert_eq!((told.phase, told.reason), (Phase::Changing, Reason::RollingOut));
        }
        sim.now += jiff::SignedDuration::from_secs(600);
        assert_eq!(sim.reconcile(Fault::None).situation.phase, Phase::Degraded);
        assert_eq!(sim.settle().situation.phase, Phase::Running);
    }

    #[test]
    fn planned_outage_reports_quorum_loss_only_after_timeout() {
        for replicas in [1, 2] {
            let mut sim = Sim::settled(replicas);
            sim.cluster.spec.etcd.snapshot_count = Some(5000);
            assert!(matches!(sim.reconcile(Fault::None).step, Some(Step::DeletePod { .. })));
            sim.down = sim.rows.iter().map(|row| row.id).collect();
            for _ in 0..20 {
                let told = sim.reconcile(Fault::None).situation;
                assert_eq!((told.phase, told.reason), (Phase::Changing, Reason::RollingOut));
                sim.breathe();
            }
            sim.now += jiff::SignedDuration::from_secs(600);
            assert_eq!(sim.reconcile(Fault::None).situation.phase, Phase::Unavailable);
        }
    }

    /// The restarted member is part of the quorum for MemberList just before the operator can reach it.
    #[test]
    fn starting_member_is_not_reported_as_unreachable() {
        let mut sim = Sim::settled(2);
        sim.cluster.spec.etcd.snapshot_count = Some(5000);
        let Some(Step::DeletePod { pod, .. }) = sim.reconcile(Fault::None).step else { panic!("nothing is restarted") };
        sim.breathe();
        let id = sim.rows.iter().find(|row| row.name == pod).unwrap().id;
        let mut world = sim.world();
        let Etcd::Seen(view) = &mut world.etcd else { panic!("no quorum responds") };
        view.answers.remove(&id);
        let told = next(&world).situation;
        assert_eq!((told.phase, told.reason), (Phase::Changing, Reason::RollingOut));
    }

    #[test]
    fn rolling_update_waits_for_previous_member() {
        let mut sim = Sim::settled(3);
        sim.cluster.spec.etcd.snapshot_count = Some(5000);
        let first = sim.reconcile(Fault::None);
        assert!(matches!(first.step, Some(Step::DeletePod { .. })));
        // The pod is deleted, and the next one doesn't exist yet.
        for _ in 0..3 {
            let decision = sim.reconcile(Fault::None);
            assert_eq!((decision.step, decision.situation.reason), (None, Reason::RollingOut));
        }
        sim.breathe();
        // The next pod exists, but isn't ready.
        let id = sim.rows.iter().map(|row| row.id).find(|id| *id != sim.leader).unwrap();
        sim.loses_its_node(id);
        let decision = sim.reconcile(Fault::None);
        assert_eq!((decision.step, decision.situation.reason), (None, Reason::RollingOut));
    }

    #[test]
    fn bad_image_halts_rollout_and_revert_restarts_only_broken_member() {
        let mut sim = Sim::settled(3);
        let good = images(&sim);
        sim.cluster.spec.image.tag = Some("v3.7.4".to_owned());
        sim.reconcile(Fault::None);
        sim.breathe();
        let broken = sim.done.iter().rev().find_map(|step| deleted_pods(std::slice::from_ref(step)).pop()).unwrap();
        let id = sim.rows.iter().find(|row| row.name == broken).unwrap().id;
        sim.says_at_its_end(id, "");
        for _ in 0..5 {
            let decision = sim.reconcile(Fault::None);
            assert_eq!(decision.step, None);
            assert!(decision.situation.message.contains(&broken), "{}", decision.situation.message);
            assert!(decision.situation.message.contains("CrashLoopBackOff"), "{}", decision.situation.message);
        }
        let before = sim.done.len();
        sim.cluster.spec.image.tag = None;
        sim.down.clear();
        sim.settle();
        assert_eq!(deleted_pods(&sim.done[before..]), [broken]);
        assert_eq!(images(&sim), good);
    }

    #[test]
    fn one_and_two_member_clusters_restart_despite_outage() {
        for replicas in [1, 2] {
            let mut sim = Sim::settled(replicas);
            let before = sim.done.len();
            sim.cluster.spec.etcd.snapshot_count = Some(5000);
            sim.settle();
            assert_eq!(deleted_pods(&sim.done[before..]).len(), usize::try_from(replicas).unwrap());
        }
    }

    #[test]
    fn in_memory_members_are_replaced_instead_of_restarted() {
        let mut sim = Sim::new(3);
        sim.cluster.spec.storage.medium = Medium::Memory;
        sim.settle();
        let (before, ids) = (sim.done.len(), sim.rows.iter().map(|row| row.id).collect::<Vec<_>>());
        sim.cluster.spec.etcd.snapshot_count = Some(5000);
        sim.settle();
        assert!(sim.rows.len() == 3 && sim.rows.iter().all(|row| !ids.contains(&row.id)), "{:?}", sim.rows);
        for (at, step) in sim.done.iter().enumerate().skip(before) {
            // A member's pod is deleted only after the member has left the cluster.
            let Step::DeletePod { pod, .. } = step else { continue };
            let left = |step: &Step| matches!(step, Step::Remove { member: Some(member), .. } if member == pod);
            assert!(sim.done[before..at].iter().any(left), "{pod}");
        }

        let mut alone = Sim::new(1);
        alone.cluster.spec.storage.medium = Medium::Memory;
        alone.settle();
        alone.cluster.spec.etcd.snapshot_count = Some(5000);
        let decision = alone.settle();
        assert!(decision.situation.message.contains("scale to 3 members first"), "{}", decision.situation.message);
    }

    #[test]
    fn in_memory_bootstrap_recovers_after_image_is_fixed() {
        let mut sim = Sim::new(3);
        sim.cluster.spec.storage.medium = Medium::Memory;
        sim.lacks_image(true);
        for _ in 0..10 {
            sim.breathe();
            assert_eq!(sim.reconcile(Fault::None).situation.phase, Phase::Forming);
        }
        assert_eq!(deleted_pods(&sim.done), [""; 0]);
        sim.lacks_image(false);
        assert_eq!(sim.settle().situation.phase, Phase::Running);
    }

    #[test]
    fn pods_with_failing_sidecars_restart_one_at_a_time() {
        let mut sim = Sim::settled(3);
        for row in sim.rows.clone() {
            sim.side_container_crashes(&row.name);
        }
        let before = sim.done.len();
        sim.cluster.spec.etcd.snapshot_count = Some(5000);
        let first = sim.reconcile(Fault::None);
        assert!(matches!(first.step, Some(Step::DeletePod { .. })), "{first:?}");
        let second = sim.reconcile(Fault::None);
        assert_eq!((second.step, second.situation.reason), (None, Reason::RollingOut), "the first member hasn't restarted yet");
        sim.settle();
        assert_eq!(deleted_pods(&sim.done[before..]).len(), 3);

        // The next pod crashes too, so the other members keep their pods.
        sim.cluster.spec.etcd.snapshot_count = Some(6000);
        let Some(Step::DeletePod { pod, .. }) = sim.reconcile(Fault::None).step else { panic!("nothing is restarted") };
        sim.breathe();
        sim.side_container_crashes(&pod);
        for _ in 0..3 {
            sim.breathe();
            let decision = sim.reconcile(Fault::None);
            assert_eq!(decision.step, None);
            assert!(decision.situation.message.contains("container=side"), "{}", decision.situation.message);
        }
    }

    #[test]
    fn pod_is_deleted_only_if_replacement_passes_dry_run() {
        let mut sim = Sim::settled(3);
        sim.cluster.spec.etcd.snapshot_count = Some(5000);
        let decision = sim.reconcile(Fault::Before);
        let (Some(Step::DeletePod { pod, .. }), Some(next)) = (&decision.step, &decision.makes_room_for) else {
            panic!("{decision:?}")
        };
        assert_eq!((next.name_any(), pod::intent(next) == pod::intent(&sim.pods[pod])), (pod.clone(), false));
        let held = decision.hold().despite(&["Pod \"a\" is invalid: spec.x".to_owned()]);
        assert_eq!((held.step, held.situation.reason), (None, Reason::ObjectRefused));
        assert!(held.situation.message.ends_with("; Kubernetes refuses: Pod \"a\" is invalid: spec.x"));
        let steady = Sim::settled(3).settle().despite(&["Service \"a\" is invalid".to_owned()]);
        assert_eq!((steady.situation.phase, steady.situation.reason), (Phase::Invalid, Reason::ObjectRefused));
    }

    #[test]
    fn member_crashing_on_new_spec_is_not_replaced() {
        let mut sim = Sim::settled(3);
        sim.cluster.spec.etcd.extra_args = vec!["--nonsense=1".to_owned()];
        let Some(Step::DeletePod { pod, .. }) = sim.reconcile(Fault::None).step else { panic!("nothing is restarted") };
        sim.breathe();
        let id = sim.rows.iter().find(|row| row.name == pod).unwrap().id;
        sim.loses_its_node(id);
        sim.says_at_its_end(id, "flag provided but not defined: -nonsense");
        for _ in 0..3 {
            sim.now += jiff::SignedDuration::from_secs(3600);
            let decision = sim.reconcile(Fault::None);
            assert_eq!(decision.step, None, "{decision:?}");
            assert!(decision.situation.message.contains("-nonsense"), "{}", decision.situation.message);
        }
        // When the wrong argument is removed, the member restarts.
        sim.cluster.spec.etcd.extra_args = Vec::new();
        let decision = sim.reconcile(Fault::None);
        assert!(matches!(&decision.step, Some(Step::DeletePod { pod: again, .. }) if *again == pod), "{decision:?}");
    }

    #[test]
    fn rejected_version_in_stuck_rollout_falls_back_to_working_image() {
        let mut sim = Sim::settled(3);
        let good = images(&sim);
        sim.cluster.spec.image.tag = Some("v3.7.4".to_owned());
        sim.reconcile(Fault::None);
        sim.breathe();
        let broken = sim.done.iter().rev().find_map(|step| deleted_pods(std::slice::from_ref(step)).pop()).unwrap();
        let id = sim.rows.iter().find(|row| row.name == broken).unwrap().id;
        sim.says_at_its_end(id, "");
        sim.reconcile(Fault::None);
        sim.cluster.spec.image.tag = Some("v3.9.0".to_owned());
        let decision = sim.reconcile(Fault::Before);
        assert!(decision.situation.message.contains("3.9.0 is more than one minor above"), "{decision:?}");
        assert_eq!(version::choose(&sim.world()).image, *good.first().unwrap());
    }

    #[test]
    fn image_tag_takes_precedence_over_spec_version() {
        for (tag, is_refused) in [("v3.6.4", true), ("3.6.4-amd64", true), ("v3.7.4", false), ("latest", false)] {
            let mut sim = Sim::settled(3);
            sim.cluster.spec.version = Some("3.7.3".to_owned());
            sim.cluster.spec.image.tag = Some(tag.to_owned());
            let refusal = version::choose(&sim.world()).refusal;
            assert_eq!(refusal.is_some(), is_refused, "{tag}: {refusal:?}");
        }
    }

    #[test]
    fn skipped_minor_version_and_minor_downgrade_are_rejected() {
        for (version, words) in [("3.9.0", "ask for 3.8 first"), ("3.6.12", "ask for 3.7 or newer")] {
            let mut sim = Sim::settled(3);
            let before = (sim.done.len(), images(&sim));
            sim.cluster.spec.version = Some(version.to_owned());
            let decision = sim.settle();
            assert_eq!((decision.situation.phase, decision.situation.reason), (Phase::Invalid, Reason::VersionRefused));
            assert!(decision.situation.message.contains(words), "{}", decision.situation.message);
            assert_eq!((sim.done.len(), images(&sim)), before);
            // A member that is added meanwhile runs the same image as the others.
            sim.scale(5);
            sim.settle();
            assert_eq!((sim.pods.len(), images(&sim)), (5, before.1));
        }
        for version in ["3.8.0", "3.7.0", "3.7.9"] {
            let mut sim = Sim::settled(3);
            sim.cluster.spec.version = Some(version.to_owned());
            sim.settle();
            assert_eq!(images(&sim), BTreeSet::from([format!("image:v{version}")]));
        }
    }

    #[test]
    fn partial_upgrade_can_be_rolled_back() {
        let mut sim = Sim::settled(3);
        sim.cluster.spec.version = Some("3.8.0".to_owned());
        sim.reconcile(Fault::None);
        sim.breathe();
        assert_eq!(images(&sim).len(), 2);
        sim.cluster.spec.version = None;
        sim.settle();
        assert_eq!(images(&sim), BTreeSet::from(["image:v3.7.3".to_owned()]));
    }

    #[test]
    fn pvcs_expand_without_restart() {
        let mut sim = Sim::settled(3);
        let before = sim.done.len();
        sim.cluster.spec = serde_json::from_value(json!({"storage": {"size": "16Gi"}})).unwrap();
        sim.settle();
        let grown = sim.done[before..].iter().map(Step::kind).collect::<Vec<_>>();
        assert_eq!(grown, ["GrowVolume"; 3]);
    }

    /// Kubernetes sets the PVC's `Resizing` condition only after a delay.
    #[test]
    fn expansion_completes_when_pvc_capacity_matches() {
        let mut sim = Sim::settled(1);
        let name = format!("data-{}", sim.name_of(sim.leader));
        let has = |sim: &mut Sim, size: &str, conditions: &[&str]| {
            let condition = |type_: &&str| json!({"type": type_, "status": "True", "message": "quota exceeded"});
            let conditions: Vec<_> = conditions.iter().map(condition).collect();
            let status = json!({"capacity": {"storage": size}, "conditions": conditions});
            sim.volumes.get_mut(&name).unwrap().status = Some(serde_json::from_value(status).unwrap());
            sim.reconcile(Fault::None)
        };
        sim.cluster.spec.storage.size.0 = "16Gi".to_owned();
        assert!(matches!(has(&mut sim, "8Gi", &[]).step, Some(Step::GrowVolume { .. })));
        for (conditions, words) in [
            (&[][..], "from 8Gi to 16Gi"),
            (&["Resizing"], "from 8Gi to 16Gi"),
            (&["Resizing", "ControllerResizeError"], "from 8Gi to 16Gi (quota exceeded)"),
        ] {
            let told = has(&mut sim, "8Gi", conditions).situation;
            assert_eq!((told.phase, told.reason), (Phase::Changing, Reason::GrowingVolumes));
            assert!(told.message.ends_with(words), "{}", told.message);
        }
        assert_eq!(has(&mut sim, "16Gi", &[]).situation.phase, Phase::Running);
    }

    #[test]
    fn offline_file_system_resize_restarts_member_once() {
        let mut sim = Sim::settled(3);
        let (before, name) = (sim.done.len(), sim.name_of(sim.follower()));
        let claim = sim.volumes.get_mut(&format!("data-{name}")).unwrap();
        claim.status = Some(
            serde_json::from_value(json!({"capacity": {"storage": "8Gi"}, "conditions": [
            {"type": "FileSystemResizePending", "status": "True", "lastTransitionTime": sim.now.to_string()}]}))
            .unwrap(),
        );
        // Most storage classes expand the volume of a running pod within this time.
        sim.now += jiff::SignedDuration::from_secs(100);
        let told = sim.reconcile(Fault::None);
        assert_eq!((told.step, told.situation.reason), (None, Reason::GrowingVolumes));
        sim.now += jiff::SignedDuration::from_secs(100);
        for _ in 0..5 {
            sim.reconcile(Fault::None);
            sim.breathe();
        }
        assert_eq!(deleted_pods(&sim.done[before..]), std::slice::from_ref(&name));
        sim.volumes.get_mut(&format!("data-{name}")).unwrap().status = None;
        assert_eq!(sim.settle().situation.phase, Phase::Running);
    }

    /// Sets the conditions of the member's PVC, at the current simulated time.
    fn claim_says(sim: &mut Sim, member: &str, conditions: &[(&str, &str)]) {
        let now = sim.now.to_string();
        let condition = |(type_, message): &(&str, &str)| json!({"type": type_, "status": "True", "lastTransitionTime": now, "message": message});
        let conditions: Vec<_> = conditions.iter().map(condition).collect();
        let status = json!({"capacity": {"storage": "8Gi"}, "conditions": conditions});
        sim.volumes.get_mut(&format!("data-{member}")).unwrap().status = Some(serde_json::from_value(status).unwrap());
    }

    /// Advances the clock, and then reconciles several times.
    fn pass(sim: &mut Sim, minutes: i64) -> crate::plan::Decision {
        sim.now += jiff::SignedDuration::from_mins(minutes);
        for _ in 0..5 {
            sim.reconcile(Fault::None);
            sim.breathe();
        }
        sim.reconcile(Fault::None)
    }

    /// Simulates one expansion attempt by Kubernetes, which resets the timestamp of the PVC's condition.
    fn attempt(sim: &mut Sim, member: &str, trouble: Option<&str>) {
        let trouble = trouble.map(|trouble| ("ControllerResizeError", trouble));
        claim_says(sim, member, &[("Resizing", "")].into_iter().chain(trouble).collect::<Vec<_>>());
        pass(sim, 0);
    }

    #[test]
    fn member_stays_stopped_during_offline_expansion() {
        let mut sim = Sim::settled(3);
        let (before, name) = (sim.done.len(), sim.name_of(sim.follower()));
        attempt(&mut sim, &name, None);
        pass(&mut sim, 4);
        assert!(sim.pods.contains_key(&name), "most volumes grow while they are in use");
        attempt(&mut sim, &name, None);
        let told = pass(&mut sim, 2).situation;
        assert!(!sim.pods.contains_key(&name) && told.message.contains("doesn't grow while it is in use"), "{told:?}");
        attempt(&mut sim, &name, None);
        assert!(!sim.pods.contains_key(&name), "the attempt hasn't ended yet");
        claim_says(&mut sim, &name, &[("FileSystemResizePending", "")]);
        pass(&mut sim, 0);
        assert!(sim.pods.contains_key(&name));
        claim_says(&mut sim, &name, &[]);
        assert_eq!(sim.settle().situation.phase, Phase::Running);
        assert_eq!(deleted_pods(&sim.done[before..]), std::slice::from_ref(&name));
        let notes = sim.records[&name].annotations();
        assert!(!notes.contains_key(label::GROWS) && !notes.contains_key(label::STOPPED), "{notes:?}");
    }

    #[test]
    fn failing_expansion_restarts_member_at_most_once() {
        for (trouble, restarts) in [(None, 1), (Some("volume is in use"), 1), (Some("quota exceeded"), 0)] {
            let mut sim = Sim::settled(3);
            let (before, name) = (sim.done.len(), sim.name_of(sim.follower()));
            for _ in 0..10 {
                attempt(&mut sim, &name, trouble);
                pass(&mut sim, 4);
            }
            assert!(sim.pods.contains_key(&name));
            assert_eq!(deleted_pods(&sim.done[before..]).len(), restarts, "{trouble:?}");
        }
    }

    #[test]
    fn paused_cluster_is_not_changed() {
        let mut sim = Sim::settled(3);
        sim.cluster.spec.paused = true;
        sim.scale(5);
        sim.cluster.spec.etcd.snapshot_count = Some(5000);
        let decision = sim.reconcile(Fault::None);
        assert_eq!((decision.step, decision.situation.phase), (None, Phase::Paused));
        sim.cluster.spec.paused = false;
        sim.settle();
        assert_eq!(sim.rows.len(), 5);
    }
}
