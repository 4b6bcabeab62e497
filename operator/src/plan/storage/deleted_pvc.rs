//! Handles PVCs that were deleted while in use. Kubernetes keeps such a PVC terminating until its pod stops, and then
//! deletes the data.
//!
//! The affected members keep serving and are replaced one at a time. No pod is deleted, not even that of a removed
//! member, until a quorum has all data on live (not terminating) PVCs.

use super::{pv, replacement};
use crate::crd::condition::Reason;
use crate::crd::member::{Begins, Leaves};
use crate::crd::repair::Auto;
use crate::crd::status::Phase;
use crate::crd::storage::Policy;
use crate::observe::{ClusterView, EtcdState, Member, MemberEntry, World, pod};
use crate::plan::membership::pods;
use crate::plan::membership::quorum_rules::{self, can_remove};
use crate::plan::recovery::{quorum_loss, restore};
use crate::plan::step::{Decision, Step, Summary};
use crate::quorum_size::quorum_size;

/// Advice for when the operator can't replace the members.
const RETAIN_PVS_ADVICE: &str = "no other members can take over now: retain the PVs before the pods terminate, see \
                             docs/operator/failure-modes.md#a-claim-was-deleted";

/// Part of a message about deleted PVCs that the operator's finalizer protects.
pub const FINALIZER_ADVICE: &str = "keep their data until you retain the PVs and create new PVCs, see \
                        docs/operator/failure-modes.md#a-claim-was-deleted";

/// What happens to a member's data when its pod terminates.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Durability {
    Durable,
    Terminating,
    /// The data is already lost.
    Lost,
}

impl Durability {
    /// The PVCs of members in other Kubernetes clusters aren't visible, so their data counts as durable.
    fn for_voter(world: &World, entry: &MemberEntry) -> Self {
        let Some(member) = world.member_of(entry).filter(|_| world.has_volumes()) else { return Self::Durable };
        match (member.has_live_pvc(), member.retained_pv()) {
            (true, _) => Self::Durable,
            (false, _) if member.would_lose_data() => Self::Terminating,
            (false, Some(_)) => Self::Durable,
            (false, None) => Self::Lost,
        }
    }
}

/// Number of voters for each [`Durability`].
#[derive(Clone, Copy, Default)]
struct VoterCounts {
    durable: usize,
    terminating: usize,
    lost: usize,
}

impl VoterCounts {
    fn new<'a>(world: &World, voters: impl Iterator<Item = &'a MemberEntry>) -> Self {
        voters.fold(Self::default(), |count, entry| match Durability::for_voter(world, entry) {
            Durability::Durable => Self { durable: count.durable + 1, ..count },
            Durability::Terminating => Self { terminating: count.terminating + 1, ..count },
            Durability::Lost => Self { lost: count.lost + 1, ..count },
        })
    }

    /// Returns whether no voter has a terminating PVC, or a quorum has durable data.
    fn is_safe(self) -> bool {
        let voters = self.durable + self.terminating + self.lost;
        voters > 0 && (self.terminating == 0 || self.durable >= quorum_size(voters))
    }
}

/// Returns whether this voter can be removed while some PVCs are being deleted. It can if a quorum of the other voters
/// has durable data. It also can once a replacement has joined, so that the desired number of members remains.
fn is_redundant(world: &World, view: &ClusterView, entry: &MemberEntry) -> bool {
    let others = || view.voters().filter(|other| other.id != entry.id);
    let all = VoterCounts::new(world, others());
    let own = VoterCounts::new(world, others().filter(|other| world.is_local(other)));
    let serving = own.durable + own.terminating;
    all.is_safe() || serving >= world.desired_replicas() && all.durable > 0 || serving > world.desired_replicas()
}

/// Returns whether the data survives the termination of every pod whose PVC was deleted.
pub fn is_data_safe(world: &World) -> bool {
    matches!(&world.etcd, EtcdState::Available(view) if VoterCounts::new(world, view.voters()).is_safe())
}

/// Returns whether the member can be removed from the cluster without risking data loss.
pub fn can_leave(world: &World, view: &ClusterView, entry: &MemberEntry) -> bool {
    entry.is_learner || Durability::for_voter(world, entry) == Durability::Lost || is_redundant(world, view, entry)
}

/// Returns the voters that aren't marked for removal.
fn remaining<'a>(world: &'a World, view: &'a ClusterView) -> impl Iterator<Item = &'a MemberEntry> {
    view.voters().filter(|entry| !world.is_marked_for_removal(entry))
}

/// Returns the next member to replace because its PVC was deleted. The leader comes last.
fn next_to_replace<'a>(world: &'a World, view: &'a ClusterView) -> Option<(&'a Member, &'a MemberEntry)> {
    let terminating =
        remaining(world, view).filter(|entry| Durability::for_voter(world, entry) == Durability::Terminating);
    let members = terminating.filter_map(|entry| Some((world.member_of(entry)?, entry)));
    members.min_by_key(|(member, entry)| (entry.id == view.leader(), member.name()))
}

/// Returns the desired number of members, plus temporary extra members (surge). A member whose PVC was deleted may have
/// to stay until its replacement has joined. That takes one extra member, or two if the replacement's PVC was deleted
/// too.
pub fn replicas_with_surge(world: &World, view: &ClusterView) -> usize {
    let wanted = world.desired_replicas();
    let waits = |entry: &&MemberEntry| world.is_marked_for_removal(entry) && !can_leave(world, view, entry);
    let is_waiting = view.voters().any(|entry| waits(&entry));
    let is_needed = next_to_replace(world, view).is_some_and(|(_, entry)| !is_redundant(world, view, entry));
    if !is_waiting && !is_needed {
        return wanted + replacement::surge(world, view);
    }
    let own = VoterCounts::new(world, remaining(world, view).filter(|entry| world.is_local(entry)));
    (own.durable + own.terminating + 1).clamp(wanted, wanted + 2)
}

/// Marks members with deleted PVCs for removal, one at a time.
pub fn replace(world: &World, view: &ClusterView) -> Option<Decision> {
    let (member, entry) = next_to_replace(world, view)?;
    let name = member.name();
    let pvc = pvc_name(member);
    if world.cluster.spec.repair.auto == Auto::Disabled {
        let message = format!(
            "{pvc} was deleted, and its data is lost when the pod of {name} terminates. The operator restarts nothing \
             until another member has replaced it, but spec.repair.auto is Disabled: set it to DataLoss"
        );
        return Some(Summary::new(Phase::Degraded, Reason::VolumesLeaving, message).waiting());
    }
    let is_one_leaving = view.voters().any(|entry| world.is_marked_for_removal(entry));
    if is_one_leaving || !is_redundant(world, view, entry) {
        // Wait until the previous removal has finished and a replacement has joined.
        return None;
    }
    let summary = |what: &str| {
        let message = format!("{pvc} was deleted, and disappears when the pod of {name} terminates: {what}");
        Summary::new(Phase::Changing, Reason::VolumesLeaving, message)
    };
    Some(if can_remove(view, entry.id) {
        summary("another member replaces it").with_step(Step::MarkForRemoval { member: name, reason: Leaves::Replaced })
    } else {
        summary("another member replaces it as soon as all members serve").waiting()
    })
}

/// Returns whether deleting the member's pod could destroy the only copy of some data.
pub fn must_run(world: &World, member: &Member) -> bool {
    let is_idle = member.pod.as_ref().is_none_or(|pod| pod::has_terminated(pod) || pod::is_stuck(pod));
    if member.object.spec.begins == Begins::Joining || is_idle && !member.would_lose_data() {
        return false;
    }
    // A retained PV keeps the data when the pod stops. Allow the restart if it interrupts no client: the pod isn't
    // running anyway, or the cluster has no quorum.
    if pv::is_retained(world, member) && (is_idle || !quorum_rules::has_quorum(world)) {
        return false;
    }
    let has_consent = if member.is_retired() {
        world.restore.as_ref().is_some_and(|restore| restore.old_volumes == Policy::Delete)
    } else {
        quorum_loss::survivor(world).is_some_and(|survivor| survivor.name() != member.name())
    };
    // The pod may stop if the user has accepted the data loss, or if it belongs to a cancelled restore.
    if has_consent || restore::is_rolled_back(world, member) {
        return false;
    }
    match &world.etcd {
        EtcdState::Available(_) => !is_data_safe(world) && !is_surplus_copy(world, member),
        EtcdState::NoMembers | EtcdState::Unavailable(_) => member.would_lose_data(),
    }
}

/// Returns whether the member has left the cluster, but may have the last complete copy of the data, because the PVCs
/// of the other members were deleted.
pub fn is_last_copy(world: &World, member: &Member) -> bool {
    holds_data(member) && !is_data_safe(world) && !is_surplus_copy(world, member)
}

/// Returns whether the member has data on a PVC, including a terminating PVC that its pod still uses.
fn holds_data(member: &Member) -> bool {
    member.object.spec.begins != Begins::Joining && (member.has_live_pvc() || member.would_lose_data())
}

/// Returns whether a former member's copy of the data can be deleted.
///
/// While the current members' PVCs are terminating, the operator keeps removed members as spare copies. It keeps at
/// most half the replica count (at least one), and drops the oldest first.
fn is_surplus_copy(world: &World, member: &Member) -> bool {
    let left = || world.members.iter().filter(|member| pods::is_removed(world, member) && holds_data(member));
    let age = |member: &&Member| (member.object.metadata.creation_timestamp.as_ref().map(|time| time.0), member.name());
    left().count() > (world.desired_replicas() / 2).max(1)
        && left().min_by_key(age).is_some_and(|oldest| oldest.name() == member.name())
}

/// Returns whether the member's data was deleted with its PVC.
pub fn has_lost_data(world: &World, member: &Member) -> bool {
    let has_none = member.pvc.is_none() && member.retained_pv().is_none();
    world.has_volumes() && has_none && !pods::may_start_empty(member)
}

/// Blocks a pod deletion that would lose data.
pub fn guard(world: &World, decision: Decision) -> Decision {
    let Some(Step::DeletePod { pod, .. }) = &decision.step else { return decision };
    let Some(member) = world.members.iter().chain(&world.retired).find(|member| member.name() == *pod) else {
        return decision;
    };
    if !must_run(world, member) {
        return decision;
    }
    let message = format!(
        "{}; this waits, because PVCs were deleted ({}): their data is lost when the pods terminate, and \
         {RETAIN_PVS_ADVICE}",
        decision.summary.message,
        terminating_pvcs(world).join(", ")
    );
    Summary::new(Phase::Degraded, Reason::VolumesLeaving, message).waiting()
}

/// Appends any terminating PVCs to the status message.
pub fn report(world: &World, mut decision: Decision) -> Decision {
    let pvcs = terminating_pvcs(world);
    if !pvcs.is_empty() && decision.summary.reason != Reason::VolumesLeaving {
        let terminating = || world.members.iter().chain(&world.retired).filter(|member| member.would_lose_data());
        let what = if terminating().all(pv::depends_on_retention) {
            "disappear when their pods terminate; the PVs are retained, and get new PVCs then"
        } else if can_replace(world) {
            "disappear when their pods terminate; other members take over before that"
        } else if terminating().all(Member::has_pvc_finalizer) {
            FINALIZER_ADVICE
        } else {
            &format!("disappear when their pods terminate, and {RETAIN_PVS_ADVICE}")
        };
        decision.summary.message += &format!("; deleted PVCs ({}) {what}", pvcs.join(", "));
        if world.cluster.spec.replicas == 0 {
            decision.summary.message +=
                "; the cluster hibernates as soon as all of its data is on PVCs that weren't deleted";
        }
    }
    decision
}

/// Returns whether the operator can replace members whose PVCs were deleted.
fn can_replace(world: &World) -> bool {
    quorum_rules::has_quorum(world) && !world.cluster.spec.paused && world.cluster.spec.repair.auto != Auto::Disabled
}

/// Returns whether the PDB must block all evictions, because pods have terminating PVCs and too few other members have
/// the data.
pub fn must_block_evictions(world: &World) -> bool {
    world.members.iter().any(Member::would_lose_data) && !is_data_safe(world)
}

/// Returns the names of the deleted PVCs that pods still use.
fn terminating_pvcs(world: &World) -> Vec<String> {
    world.members.iter().chain(&world.retired).filter(|member| member.would_lose_data()).map(pvc_name).collect()
}

fn pvc_name(member: &Member) -> String {
    member.pvc.as_ref().and_then(|pvc| pvc.metadata.name.clone()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{has_lost_data, is_last_copy, must_block_evictions, must_run, replace, replicas_with_surge};
    use crate::crd::condition::Reason;
    use crate::crd::repair::Auto;
    use crate::crd::status::Phase;
    use crate::crd::storage::Policy;
    use crate::desired::name::pvc;
    use crate::observe::World;
    use crate::plan::fixture::guards::*;
    use crate::plan::fixture::{Fault, Sim};
    use crate::plan::next;
    use crate::plan::step::Step;

    /// A spec change that stops pods.
    #[derive(Clone, Copy, Debug)]
    enum SpecChange {
        Nothing,
        Restart,
        Hibernate,
        ScaleDown,
    }

    impl SpecChange {
        fn apply(self, sim: &mut Sim) {
            match self {
                SpecChange::Nothing => {}
                SpecChange::Restart => sim.cluster.spec.etcd.snapshot_count = Some(5000),
                SpecChange::Hibernate => sim.scale(0),
                SpecChange::ScaleDown => sim.scale(1),
            }
        }
    }

    fn names(sim: &Sim) -> Vec<String> {
        sim.etcd_members.keys().cloned().collect()
    }

    /// Reconciles until nothing is left to do, and checks that no deleted PVC is in use then. The simulation panics if
    /// a step would lose data.
    fn assert_converges_on_live_pvcs(sim: &mut Sim, change: SpecChange) {
        let wanted = sim.cluster.spec.replicas as usize;
        let decision = sim.converge();
        let phase = if wanted == 0 { Phase::Hibernated } else { Phase::Running };
        assert_eq!(decision.summary.phase, phase, "{change:?}: {decision:?}");
        let all_stay = sim.pvcs.values().all(|pvc| pvc.metadata.deletion_timestamp.is_none());
        assert!(all_stay, "{change:?}: {decision:?}: {:?}", sim.step_kinds());
        if wanted > 0 {
            assert_eq!(sim.entries.len(), wanted, "{change:?}");
        } else {
            assert!(sim.pods.is_empty() && !sim.pvcs.is_empty());
            // If a pod with a deleted PVC was deleted, its data is lost, and the status has to report that.
            let world = sim.world();
            let mut remaining = world.members.iter().filter(|member| member.object.spec.leaves.is_none());
            let has_lost_one = remaining.any(|member| has_lost_data(&world, member));
            let reason = if has_lost_one { Reason::VolumesLeaving } else { Reason::Hibernated };
            assert_eq!(decision.summary.reason, reason, "{decision:?}");
        }
    }

    #[test]
    fn members_with_deleted_pvcs_are_replaced_without_data_loss() {
        for replicas in [1, 2, 3, 5] {
            for deleted in 1..=replicas as usize {
                for change in [SpecChange::Nothing, SpecChange::Restart, SpecChange::Hibernate, SpecChange::ScaleDown] {
                    let mut sim = Sim::converged(replicas);
                    let members = names(&sim);
                    sim.delete_pvcs(&members[..deleted]);
                    change.apply(&mut sim);
                    assert_converges_on_live_pvcs(&mut sim, change);
                }
            }
        }
    }

    #[test]
    fn single_member_is_removed_only_after_replacement_is_promoted() {
        let mut sim = Sim::converged(1);
        let (old, before) = (names(&sim), sim.steps.len());
        sim.delete_pvcs(&old);
        assert!(next(&sim.world()).summary.message.contains("deleted PVCs (data-"));
        sim.converge();
        let kinds = sim.step_kinds().split_off(before);
        let position = |kind| kinds.iter().position(|found| *found == kind).unwrap();
        assert!(position("Promote") < position("Remove") && position("Remove") < position("DeletePod"), "{kinds:?}");
    }

    #[test]
    fn pod_with_deleted_pvc_is_kept_without_quorum() {
        let mut sim = Sim::converged(1);
        let members = names(&sim);
        sim.delete_pvcs(&members);
        sim.down = sim.entries.iter().map(|entry| entry.id).collect();
        for change in [SpecChange::Restart, SpecChange::Hibernate] {
            change.apply(&mut sim);
            let decision = sim.reconcile(Fault::None);
            assert_eq!(decision.step, None, "{decision:?}");
            assert!(decision.summary.message.contains("retain the PVs before the pods terminate"), "{decision:?}");
        }
    }

    /// RBAC forbids retaining PVs, and all PVCs are deleted at varying points of a restart.
    #[test]
    fn finalizer_keeps_deleted_pvc_until_user_retains_pv() {
        let mut saved = 0;
        for case in 0..48 {
            let (replicas, rounds) = (1 + case % 2, case / 4);
            let change = if case % 4 < 2 { SpecChange::Restart } else { SpecChange::Hibernate };
            let mut sim = Sim::converged(replicas);
            change.apply(&mut sim);
            for round in 0..rounds {
                // A deleted pod disappears on the next tick.
                if round % 2 == 0 { drop(sim.reconcile(Fault::None)) } else { sim.tick() }
            }
            if sim.world().desired_replicas() == 0 && sim.pods.is_empty() {
                continue;
            }
            let members = names(&sim);
            sim.delete_pvcs(&members);
            let mut message = String::new();
            for _ in 0..60 {
                sim.tick();
                message = sim.reconcile(Fault::None).summary.message;
                let has_data = sim.entries.iter().any(|entry| sim.pvcs.contains_key(&pvc(&entry.name)));
                assert!(has_data, "{change:?} after {rounds} turns: {message}");
            }
            let is_left =
                |name: &&String| sim.pvcs.get(&pvc(name)).is_some_and(|pvc| pvc.metadata.deletion_timestamp.is_some());
            let left: Vec<String> = members.iter().filter(is_left).cloned().collect();
            if !left.is_empty() {
                assert!(message.contains("failure-modes.md#a-claim-was-deleted"), "{message}");
                saved += 1;
                sim.scale(replicas);
                sim.tick();
                left.iter().for_each(|name| sim.rebind_pv(name));
            }
            assert_converges_on_live_pvcs(&mut sim, change);
        }
        assert!(saved > 2);
    }

    /// Scale-down removes a member, and then the user deletes the PVCs of all remaining members. The removed member's
    /// PVC now has the only durable copy of the data, so the operator must not delete it.
    #[test]
    fn scale_down_keeps_last_live_pvc() {
        for can_retain_pvs in [true, false] {
            let mut sim = Sim::converged(3);
            sim.can_retain_pvs = can_retain_pvs;
            sim.roll_out_missing_image();
            sim.scale(1);
            while sim.entries.len() == 3 {
                sim.tick();
                sim.reconcile(Fault::None);
            }
            let remaining: Vec<String> = sim.entries.iter().map(|entry| entry.name.clone()).collect();
            sim.delete_pvcs(&remaining);
            for _ in 0..20 {
                sim.tick();
                sim.reconcile(Fault::None);
            }
            sim.set_image_missing(false);
            assert_converges_on_live_pvcs(&mut sim, SpecChange::ScaleDown);
        }
    }

    #[test]
    fn hibernation_blocked_by_deleted_pvcs_is_reported() {
        let mut sim = Sim::converged(3);
        let members = names(&sim);
        sim.delete_pvcs(&members);
        sim.set_image_missing(true);
        SpecChange::Hibernate.apply(&mut sim);
        for _ in 0..20 {
            sim.tick();
            let message = sim.reconcile(Fault::None).summary.message;
            assert!(message.contains("hibernates as soon as all of its data is on PVCs"), "{message}");
        }
    }

    #[test]
    fn fixing_image_recovers_cluster_with_all_pvcs_deleted() {
        for replicas in [1, 2, 3, 5] {
            let mut sim = Sim::converged(replicas);
            sim.can_retain_pvs = true;
            let (name, members) = (sim.roll_out_missing_image(), names(&sim));
            sim.delete_pvcs(&members);
            for _ in 0..60 {
                sim.tick();
                let message = sim.reconcile(Fault::None).summary.message;
                assert!(!message.contains("spec.recovery.consent") && !message.contains("backup"), "{message}");
            }
            sim.set_image_missing(false);
            let decision = sim.reconcile(Fault::None);
            assert!(matches!(&decision.step, Some(Step::DeletePod { pod, .. }) if *pod == name), "{decision:?}");
            assert_converges_on_live_pvcs(&mut sim, SpecChange::Nothing);
        }
    }

    #[test]
    fn crashing_member_is_replaced_when_pvc_and_pod_are_deleted() {
        let mut sim = Sim::converged(3);
        sim.can_retain_pvs = true;
        let id = sim.follower();
        let name = sim.name_of(id);
        sim.crash_with_message(id, "what it has is nonsense");
        sim.delete_pvcs(std::slice::from_ref(&name));
        sim.tick();
        sim.delete_pod(&name);
        assert_converges_on_live_pvcs(&mut sim, SpecChange::Nothing);
        assert!(!names(&sim).contains(&name));
    }

    #[test]
    fn resumed_cluster_reports_pvcs_deleted_during_hibernation() {
        for deleted in [2, 3] {
            let mut sim = Sim::converged(3);
            sim.scale(0);
            sim.converge();
            let members = names(&sim);
            sim.delete_pvcs(&members[..deleted]);
            sim.tick();
            sim.scale(3);
            for _ in 0..40 {
                sim.tick();
                sim.reconcile(Fault::None);
            }
            let message = sim.converge().summary.message;
            assert!(
                members[..deleted].iter().all(|name| message.contains(&format!("the PVC of {name} was deleted"))),
                "{message}"
            );
            assert_eq!(message.contains("No member has a PVC left"), deleted == 3, "{message}");
        }
    }

    #[test]
    fn deleted_pvc_blocks_restarts_when_repair_is_disabled() {
        let mut sim = Sim::converged(3);
        sim.cluster.spec.repair.auto = Auto::Disabled;
        let members = names(&sim);
        sim.delete_pvcs(&members[..1]);
        SpecChange::Restart.apply(&mut sim);
        let decision = sim.reconcile(Fault::None);
        assert_eq!((decision.step, decision.summary.reason), (None, Reason::VolumesLeaving));
        assert!(decision.summary.message.contains("spec.repair.auto"));
    }

    #[test]
    fn hibernated_cluster_reports_deleted_pvcs() {
        let mut sim = Sim::converged(3);
        sim.scale(0);
        sim.converge();
        let volume = sim.pvcs.keys().next().unwrap().clone();
        sim.pvcs.remove(&volume);
        let decision = sim.converge();
        assert!(decision.summary.message.contains("the PVCs of 1 of 3 were deleted"), "{decision:?}");
    }

    /// All PVCs are deleted. Then one pod is deleted too, which destroys that member's data.
    #[test]
    fn member_with_lost_pvc_is_replaced_while_other_pvcs_terminate() {
        for replicas in [3, 5] {
            for lost in 0..replicas as usize {
                let mut sim = Sim::converged(replicas);
                let members = names(&sim);
                sim.delete_pvcs(&members);
                sim.delete_pod(&members[lost]);
                assert_converges_on_live_pvcs(&mut sim, SpecChange::Nothing);
                assert!(names(&sim).iter().all(|name| !members.contains(name)));
            }
        }
    }

    #[test]
    fn repeated_pvc_deletion_adds_bounded_number_of_extra_members() {
        for replicas in [1, 2, 3, 5] {
            for rounds in [1, 3, 6, 10] {
                let mut sim = Sim::converged(replicas);
                for _ in 0..12 {
                    let members = names(&sim);
                    sim.delete_pvcs(&members);
                    for _ in 0..rounds {
                        sim.tick();
                        sim.reconcile(Fault::None);
                    }
                }
                assert_converges_on_live_pvcs(&mut sim, SpecChange::Nothing);
                let (wanted, (voters, pods)) = (replicas as usize, sim.peak);
                assert!(voters <= wanted + 2, "{voters} voters instead of {wanted}");
                assert!(pods <= wanted + 3 + wanted / 2, "{pods} pods instead of {wanted}");
            }
        }
    }

    fn may_stop(index: usize) -> impl Fn(&World) -> bool {
        for_member(index, |world, member| !must_run(world, member))
    }

    #[test]
    fn running_pod_stops_only_if_quorum_has_live_pvcs() {
        assert_blocked_by(may_stop(2), &[PvcDeleted(1)], &[PvcDeleted(0), PvcDeleted(2), NoPvc(0)]);
        assert_allowed_by(may_stop(2), &[PvcDeleted(1), NoPvc(0)], &[PvRetained(0), PodStuck(2), Joining(2)]);
    }

    #[test]
    fn idle_pod_with_deleted_pvc_stops_only_if_pv_is_retained() {
        assert_allowed_by(may_stop(0), &[Voters(1), PvcDeleted(0), PodStuck(0)], &[PvRetained(0)]);
        assert_allowed_by(may_stop(0), &[Voters(1), PvcDeleted(0), PvRetained(0)], &[PodStuck(0), NoQuorum]);
        // The PV of a removed member is about to be released.
        assert_blocked_by(may_stop(2), &[PvcDeleted(1), PvcDeleted(2), PodStuck(2), PvRetained(2)], &[Removed(2)]);
    }

    #[test]
    fn recovery_stops_pods_with_deleted_pvcs_except_survivor() {
        assert_allowed_by(may_stop(2), &[NoQuorum, PvcDeleted(2)], &[Survivor(0)]);
        assert_blocked_by(plans("DeletePod"), &[NoQuorum, Survivor(0), NoPod(1), NoPod(2)], &[PvcDeleted(0)]);
    }

    #[test]
    fn restore_stops_pod_with_deleted_pvc_only_if_data_is_retained_or_unwanted() {
        let old = [Voters(1), NoQuorum, Restore(Policy::Retain), Retired(0), PvcDeleted(0)];
        assert_allowed_by(plans("DeletePod"), &old, &[PvRetained(0), Restore(Policy::Delete)]);
        let cancelled = [Voters(2), NoQuorum, Retired(1), Restored(0), Forming(0), PvcDeleted(0)];
        assert_blocked_by(may_stop(0), &cancelled, &[Joined(0), Restore(Policy::Retain)]);
    }

    #[test]
    fn only_voter_with_deleted_pvc_gets_replacement_before_it_leaves() {
        assert_allowed_by(plans("Intend"), &[Voters(1)], &[PvcDeleted(0)]);
    }

    #[test]
    fn evictions_are_allowed_only_if_quorum_has_live_pvcs() {
        assert_blocked_by(|world| !must_block_evictions(world), &[PvcDeleted(2)], &[PvcDeleted(1), NoQuorum]);
    }

    #[test]
    fn members_with_deleted_pvcs_leave_one_at_a_time_with_quorum() {
        assert_blocked_by(has_step(replace), &[PvcDeleted(2)], &[Marked(1), Down(1), PvcDeleted(1)]);
    }

    #[test]
    fn last_member_with_live_pvc_stays_until_replacement_has_joined() {
        assert_blocked_by(plans("Remove"), &[Replicas(2), Marked(2), PvcDeleted(1)], &[PvcDeleted(0)]);
        let surges = |world: &World| replicas_with_surge(world, view(world)) > 2;
        assert_allowed_by(surges, &[Replicas(2), Marked(2), PvcDeleted(1)], &[PvcDeleted(0)]);
    }

    #[test]
    fn removed_member_is_deleted_only_if_newer_spare_copy_exists() {
        let is_deletable = |index| for_member(index, |world, member| !is_last_copy(world, member));
        let state = [PvcDeleted(0), Removed(1), Removed(2)];
        assert_blocked_by(is_deletable(1), &state, &[Joining(2), NoPvc(2)]);
        assert!(!is_deletable(2)(&world_with(&state)));
    }

    proptest! {
        /// PVCs are deleted at random points, pods are deleted while the other members have quorum, and the operator
        /// sometimes crashes. The simulation panics if a step would lose data.
        #[test]
        fn no_pod_is_deleted_until_quorum_has_live_pvcs(
            replicas in prop_oneof![Just(1), Just(2), Just(3), Just(5)],
            events in proptest::collection::vec((0..10_u8, 0..5_usize, 0..12_usize), 1..8),
            can_retain_pvs: bool,
        ) {
            let mut sim = Sim::converged(replicas);
            sim.can_retain_pvs = can_retain_pvs;
            for (event, member, rounds) in events {
                // Delete only the PVCs of running pods: a terminating pod would lose its data immediately.
                let running = sim.pods.iter().filter(|(_, pod)| pod.metadata.deletion_timestamp.is_none());
                let running: Vec<String> = running.map(|(name, _)| name.clone()).collect();
                match event {
                    0 => SpecChange::Restart.apply(&mut sim),
                    1 => SpecChange::Hibernate.apply(&mut sim),
                    2 => SpecChange::ScaleDown.apply(&mut sim),
                    3 => sim.scale(replicas),
                    4 => sim.delete_pvcs(&running),
                    5 => {
                        if let Some(name) = running.get(member).filter(|name| sim.has_quorum_without(name)) {
                            sim.delete_pod(name);
                        }
                    }
                    // Inject an image pull failure only if the operator may retain PVs. Otherwise recovery would need
                    // manual action, and the test would never converge.
                    6 => sim.set_image_missing(can_retain_pvs),
                    7 => sim.set_image_missing(false),
                    _ => sim.delete_pvcs(&running.get(member).cloned().into_iter().collect::<Vec<_>>()),
                }
                for round in 0..rounds {
                    if round % 2 == 0 {
                        sim.tick();
                    }
                    sim.reconcile(if round % 5 == 4 { Fault::CrashBefore } else { Fault::None });
                }
            }
            sim.set_image_missing(false);
            assert_converges_on_live_pvcs(&mut sim, SpecChange::Nothing);
        }
    }
}
