//! Handles PVCs that were deleted while in use. Kubernetes keeps such a PVC terminating until its pod stops, and then
//! deletes the data.
//!
//! The affected members keep serving and are replaced one at a time. No pod is deleted, not even that of a removed
//! member, until a quorum has all data on live (not terminating) PVCs.

use super::disk;
use crate::crd::condition::Reason;
use crate::crd::member::{Begins, Leaves};
use crate::crd::repair::Auto;
use crate::crd::status::Phase;
use crate::crd::storage::Policy;
use crate::observe::{Etcd, Member, Row, View, World, pod};
use crate::plan::membership::presence;
use crate::plan::membership::quorum_rules::{self, can_remove};
use crate::plan::recovery::{recover, restore};
use crate::plan::step::{Decision, Situation, Step};
use crate::quorum_size::quorum_size;

/// Advice for when the operator can't replace the members.
const IRREPLACEABLE: &str = "no other members can take over now: retain the PVs before the pods terminate, see \
                             docs/operator/failure-modes.md#a-claim-was-deleted";

/// Part of a message about deleted PVCs that the operator's finalizer protects.
pub const HELD: &str = "keep their data until you retain the PVs and create new PVCs, see \
                        docs/operator/failure-modes.md#a-claim-was-deleted";

/// What happens to a member's data when its pod terminates.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    Stays,
    Ends,
    /// The data is already lost.
    Gone,
}

impl Fate {
    /// The PVCs of members in other Kubernetes clusters aren't visible, so their data counts as durable.
    fn of(world: &World, row: &Row) -> Self {
        let Some(member) = world.member_of(row).filter(|_| world.has_volumes()) else { return Self::Stays };
        match (member.has_claim(), member.kept_disk()) {
            (true, _) => Self::Stays,
            (false, _) if member.would_lose_data() => Self::Ends,
            (false, Some(_)) => Self::Stays,
            (false, None) => Self::Gone,
        }
    }
}

/// Number of voters for each [`Fate`].
#[derive(Clone, Copy, Default)]
struct Count {
    staying: usize,
    ending: usize,
    gone: usize,
}

impl Count {
    fn of<'a>(world: &World, voters: impl Iterator<Item = &'a Row>) -> Self {
        voters.fold(Self::default(), |count, row| match Fate::of(world, row) {
            Fate::Stays => Self { staying: count.staying + 1, ..count },
            Fate::Ends => Self { ending: count.ending + 1, ..count },
            Fate::Gone => Self { gone: count.gone + 1, ..count },
        })
    }

    /// Returns whether no voter has a terminating PVC, or a quorum has durable data.
    fn is_safe(self) -> bool {
        let voters = self.staying + self.ending + self.gone;
        voters > 0 && (self.ending == 0 || self.staying >= quorum_size(voters))
    }
}

/// Returns whether the voter can be removed: the data is safe without it, or a replacement has joined and the desired
/// number of members remains.
fn can_spare(world: &World, view: &View, row: &Row) -> bool {
    let others = || view.voters().filter(|other| other.id != row.id);
    let all = Count::of(world, others());
    let own = Count::of(world, others().filter(|other| world.is_own(other)));
    let serving = own.staying + own.ending;
    all.is_safe() || serving >= world.wanted() && all.staying > 0 || serving > world.wanted()
}

/// Returns whether the data survives the termination of every pod whose PVC was deleted.
pub fn others_suffice(world: &World) -> bool {
    matches!(&world.etcd, Etcd::Seen(view) if Count::of(world, view.voters()).is_safe())
}

/// Returns whether the member may leave the cluster now.
pub fn can_leave(world: &World, view: &View, row: &Row) -> bool {
    row.is_learner || Fate::of(world, row) == Fate::Gone || can_spare(world, view, row)
}

/// Returns the voters that aren't marked for removal.
fn remaining<'a>(world: &'a World, view: &'a View) -> impl Iterator<Item = &'a Row> {
    view.voters().filter(|row| !world.is_dismissed(row))
}

/// Returns the next member to replace because its PVC was deleted. The leader comes last.
fn next_to_go<'a>(world: &'a World, view: &'a View) -> Option<(&'a Member, &'a Row)> {
    let ending = remaining(world, view).filter(|row| Fate::of(world, row) == Fate::Ends);
    let members = ending.filter_map(|row| Some((world.member_of(row)?, row)));
    members.min_by_key(|(member, row)| (row.id == view.leader(), member.name()))
}

/// Returns the desired number of members including surge. A member with a deleted PVC may need its replacement to join
/// first. That adds one member, or two if the replacement's PVC was deleted too.
pub fn wanted(world: &World, view: &View) -> usize {
    let wanted = world.wanted();
    let waits = |row: &&Row| world.is_dismissed(row) && !can_leave(world, view, row);
    let is_waiting = view.voters().any(|row| waits(&row));
    let is_needed = next_to_go(world, view).is_some_and(|(_, row)| !can_spare(world, view, row));
    if !is_waiting && !is_needed {
        return wanted;
    }
    let own = Count::of(world, remaining(world, view).filter(|row| world.is_own(row)));
    (own.staying + own.ending + 1).clamp(wanted, wanted + 2)
}

/// Marks members with deleted PVCs for removal, one at a time.
pub fn replace(world: &World, view: &View) -> Option<Decision> {
    let (member, row) = next_to_go(world, view)?;
    let name = member.name();
    let claim = claim_of(member);
    if world.cluster.spec.repair.auto == Auto::Disabled {
        let message = format!(
            "{claim} was deleted, and its data is lost when the pod of {name} terminates. The operator restarts nothing until another member has replaced it, but spec.repair.auto is Disabled: set it to DataLoss"
        );
        return Some(Situation::new(Phase::Degraded, Reason::VolumesLeaving, message).waiting());
    }
    let is_one_leaving = view.voters().any(|row| world.is_dismissed(row));
    if is_one_leaving || !can_spare(world, view, row) {
        // Another member has to join first.
        return None;
    }
    let situation = |what: &str| {
        let message = format!("{claim} was deleted, and disappears when the pod of {name} terminates: {what}");
        Situation::new(Phase::Changing, Reason::VolumesLeaving, message)
    };
    Some(if can_remove(view, row.id) {
        situation("another member replaces it").with(Step::Dismiss { member: name, why: Leaves::Replaced })
    } else {
        situation("another member replaces it as soon as all members serve").waiting()
    })
}

/// Returns whether deleting the member's pod could destroy the only copy of some data.
pub fn must_run(world: &World, member: &Member) -> bool {
    let is_idle = member.pod.as_ref().is_none_or(|pod| pod::has_ended(pod) || pod::is_stuck(pod));
    if member.object.spec.begins == Begins::Joining || is_idle && !member.would_lose_data() {
        return false;
    }
    // Without a quorum no client is served, so a restart interrupts nothing.
    if disk::is_kept(world, member) && (is_idle || !quorum_rules::has_quorum(world)) {
        return false;
    }
    let has_consent = if member.is_retired() {
        world.restore.as_ref().is_some_and(|restore| restore.old_volumes == Policy::Delete)
    } else {
        recover::survivor(world).is_some_and(|survivor| survivor.name() != member.name())
    };
    // Either the user has accepted the loss, or the member holds only a copy of the backup.
    if has_consent || restore::is_taken_back(world, member) {
        return false;
    }
    match &world.etcd {
        Etcd::Seen(_) => !others_suffice(world) && !is_outlived(world, member),
        Etcd::NoMembers | Etcd::Silent(_) => member.would_lose_data(),
    }
}

/// Returns whether the member has left the cluster, but may have the last complete copy of the data, because the PVCs of the other
/// members were deleted.
pub fn is_last_copy(world: &World, member: &Member) -> bool {
    holds_data(member) && !others_suffice(world) && !is_outlived(world, member)
}

/// Returns whether the member has data on a PVC, including a terminating PVC that its pod still uses.
fn holds_data(member: &Member) -> bool {
    member.object.spec.begins != Begins::Joining && (member.has_claim() || member.would_lose_data())
}

/// Returns whether this is the oldest of too many removed members that still hold data. They pile up if PVCs are
/// deleted repeatedly. The oldest isn't needed, because the serving members have all its data.
fn is_outlived(world: &World, member: &Member) -> bool {
    let left = || world.members.iter().filter(|member| presence::is_forgotten(world, member) && holds_data(member));
    let age = |member: &&Member| (member.object.metadata.creation_timestamp.as_ref().map(|time| time.0), member.name());
    left().count() > (world.wanted() / 2).max(1)
        && left().min_by_key(age).is_some_and(|oldest| oldest.name() == member.name())
}

/// Returns whether the member's data was deleted with its PVC.
pub fn has_lost_data(world: &World, member: &Member) -> bool {
    let has_none = member.volume.is_none() && member.kept_disk().is_none();
    world.has_volumes() && has_none && !presence::may_begin(member)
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
        "{}; this waits, because PVCs were deleted ({}): their data is lost when the pods terminate, and {IRREPLACEABLE}",
        decision.situation.message,
        deleted(world).join(", ")
    );
    Situation::new(Phase::Degraded, Reason::VolumesLeaving, message).waiting()
}

/// Appends any terminating PVCs to the status message.
pub fn report(world: &World, mut decision: Decision) -> Decision {
    let claims = deleted(world);
    if !claims.is_empty() && decision.situation.reason != Reason::VolumesLeaving {
        let ending = || world.members.iter().chain(&world.retired).filter(|member| member.would_lose_data());
        let what = if ending().all(disk::is_counted_on) {
            "disappear when their pods terminate; the PVs are retained, and get new PVCs then"
        } else if can_replace(world) {
            "disappear when their pods terminate; other members take over before that"
        } else if ending().all(Member::is_held) {
            HELD
        } else {
            &format!("disappear when their pods terminate, and {IRREPLACEABLE}")
        };
        decision.situation.message += &format!("; deleted PVCs ({}) {what}", claims.join(", "));
        if world.cluster.spec.replicas == 0 {
            decision.situation.message +=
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
pub fn must_all_run(world: &World) -> bool {
    world.members.iter().any(Member::would_lose_data) && !others_suffice(world)
}

/// Returns the names of the deleted PVCs that pods still use.
fn deleted(world: &World) -> Vec<String> {
    world.members.iter().chain(&world.retired).filter(|member| member.would_lose_data()).map(claim_of).collect()
}

fn claim_of(member: &Member) -> String {
    member.volume.as_ref().and_then(|claim| claim.metadata.name.clone()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::has_lost_data;
    use crate::crd::condition::Reason;
    use crate::crd::repair::Auto;
    use crate::crd::status::Phase;
    use crate::desired::name::volume;
    use crate::plan::fixture::{Fault, Sim};
    use crate::plan::next;
    use crate::plan::step::Step;

    /// A spec change that stops pods.
    #[derive(Clone, Copy, Debug)]
    enum Wish {
        Nothing,
        Restart,
        Hibernate,
        ScaleDown,
    }

    impl Wish {
        fn ask(self, sim: &mut Sim) {
            match self {
                Wish::Nothing => {}
                Wish::Restart => sim.cluster.spec.etcd.snapshot_count = Some(5000),
                Wish::Hibernate => sim.scale(0),
                Wish::ScaleDown => sim.scale(1),
            }
        }
    }

    fn names(sim: &Sim) -> Vec<String> {
        sim.records.keys().cloned().collect()
    }

    /// Reconciles until nothing is left to do, and checks that no deleted PVC is in use then. The simulation panics if a step would lose
    /// data.
    fn must_settle_on_volumes_that_stay(sim: &mut Sim, wish: Wish) {
        let wanted = sim.cluster.spec.replicas as usize;
        let decision = sim.settle();
        let phase = if wanted == 0 { Phase::Hibernated } else { Phase::Running };
        assert_eq!(decision.situation.phase, phase, "{wish:?}: {decision:?}");
        let all_stay = sim.volumes.values().all(|claim| claim.metadata.deletion_timestamp.is_none());
        assert!(all_stay, "{wish:?}: {decision:?}: {:?}", sim.kinds());
        if wanted > 0 {
            assert_eq!(sim.rows.len(), wanted, "{wish:?}");
        } else {
            assert!(sim.pods.is_empty() && !sim.volumes.is_empty());
            // If a pod with a deleted PVC was deleted, its data is lost, and the status has to report that.
            let world = sim.world();
            let mut staying = world.members.iter().filter(|member| member.object.spec.leaves.is_none());
            let has_lost_one = staying.any(|member| has_lost_data(&world, member));
            let reason = if has_lost_one { Reason::VolumesLeaving } else { Reason::Hibernated };
            assert_eq!(decision.situation.reason, reason, "{decision:?}");
        }
    }

    #[test]
    fn members_with_deleted_pvcs_are_replaced_without_data_loss() {
        for replicas in [1, 2, 3, 5] {
            for deleted in 1..=replicas as usize {
                for wish in [Wish::Nothing, Wish::Restart, Wish::Hibernate, Wish::ScaleDown] {
                    let mut sim = Sim::settled(replicas);
                    let members = names(&sim);
                    sim.delete_claims(&members[..deleted]);
                    wish.ask(&mut sim);
                    must_settle_on_volumes_that_stay(&mut sim, wish);
                }
            }
        }
    }

    #[test]
    fn single_member_is_removed_only_after_replacement_is_promoted() {
        let mut sim = Sim::settled(1);
        let (old, before) = (names(&sim), sim.done.len());
        sim.delete_claims(&old);
        assert!(next(&sim.world()).situation.message.contains("deleted PVCs (data-"));
        sim.settle();
        let kinds = sim.kinds().split_off(before);
        let place = |kind| kinds.iter().position(|found| *found == kind).unwrap();
        assert!(place("Promote") < place("Remove") && place("Remove") < place("DeletePod"), "{kinds:?}");
    }

    #[test]
    fn pod_with_deleted_pvc_is_kept_without_quorum() {
        let mut sim = Sim::settled(1);
        let members = names(&sim);
        sim.delete_claims(&members);
        sim.down = sim.rows.iter().map(|row| row.id).collect();
        for wish in [Wish::Restart, Wish::Hibernate] {
            wish.ask(&mut sim);
            let decision = sim.reconcile(Fault::None);
            assert_eq!(decision.step, None, "{decision:?}");
            assert!(decision.situation.message.contains("retain the PVs before the pods terminate"), "{decision:?}");
        }
    }

    /// RBAC forbids retaining PVs, and all PVCs are deleted at varying points of a restart.
    #[test]
    fn finalizer_keeps_deleted_pvc_until_user_retains_pv() {
        let mut saved = 0;
        for case in 0..48 {
            let (replicas, turns) = (1 + case % 2, case / 4);
            let wish = if case % 4 < 2 { Wish::Restart } else { Wish::Hibernate };
            let mut sim = Sim::settled(replicas);
            wish.ask(&mut sim);
            for turn in 0..turns {
                // A deleted pod disappears on the next tick.
                if turn % 2 == 0 { drop(sim.reconcile(Fault::None)) } else { sim.breathe() }
            }
            if sim.world().wanted() == 0 && sim.pods.is_empty() {
                continue;
            }
            let members = names(&sim);
            sim.delete_claims(&members);
            let mut message = String::new();
            for _ in 0..60 {
                sim.breathe();
                message = sim.reconcile(Fault::None).situation.message;
                let has_data = sim.rows.iter().any(|row| sim.volumes.contains_key(&volume(&row.name)));
                assert!(has_data, "{wish:?} after {turns} turns: {message}");
            }
            let is_left = |name: &&String| {
                sim.volumes.get(&volume(name)).is_some_and(|claim| claim.metadata.deletion_timestamp.is_some())
            };
            let left: Vec<String> = members.iter().filter(is_left).cloned().collect();
            if !left.is_empty() {
                assert!(message.contains("failure-modes.md#a-claim-was-deleted"), "{message}");
                saved += 1;
                sim.scale(replicas);
                sim.breathe();
                left.iter().for_each(|name| sim.save_disk(name));
            }
            must_settle_on_volumes_that_stay(&mut sim, wish);
        }
        assert!(saved > 2);
    }

    /// A stuck member has just been removed when the PVCs of all remaining members are deleted, so it has the last live
    /// PVC.
    #[test]
    fn scale_down_keeps_last_live_pvc() {
        for keeps_disks in [true, false] {
            let mut sim = Sim::settled(3);
            sim.keeps_disks = keeps_disks;
            sim.has_one_without_image();
            sim.scale(1);
            while sim.rows.len() == 3 {
                sim.breathe();
                sim.reconcile(Fault::None);
            }
            let staying: Vec<String> = sim.rows.iter().map(|row| row.name.clone()).collect();
            sim.delete_claims(&staying);
            for _ in 0..20 {
                sim.breathe();
                sim.reconcile(Fault::None);
            }
            sim.lacks_image(false);
            must_settle_on_volumes_that_stay(&mut sim, Wish::ScaleDown);
        }
    }

    #[test]
    fn hibernation_blocked_by_deleted_pvcs_is_reported() {
        let mut sim = Sim::settled(3);
        let members = names(&sim);
        sim.delete_claims(&members);
        sim.lacks_image(true);
        Wish::Hibernate.ask(&mut sim);
        for _ in 0..20 {
            sim.breathe();
            let message = sim.reconcile(Fault::None).situation.message;
            assert!(message.contains("hibernates as soon as all of its data is on PVCs"), "{message}");
        }
    }

    #[test]
    fn fixing_image_recovers_cluster_with_all_pvcs_deleted() {
        for replicas in [1, 2, 3, 5] {
            let mut sim = Sim::settled(replicas);
            sim.keeps_disks = true;
            let (name, members) = (sim.has_one_without_image(), names(&sim));
            sim.delete_claims(&members);
            for _ in 0..60 {
                sim.breathe();
                let message = sim.reconcile(Fault::None).situation.message;
                assert!(!message.contains("spec.recovery.consent") && !message.contains("backup"), "{message}");
            }
            sim.lacks_image(false);
            let decision = sim.reconcile(Fault::None);
            assert!(matches!(&decision.step, Some(Step::DeletePod { pod, .. }) if *pod == name), "{decision:?}");
            must_settle_on_volumes_that_stay(&mut sim, Wish::Nothing);
        }
    }

    #[test]
    fn crashing_member_is_replaced_when_pvc_and_pod_are_deleted() {
        let mut sim = Sim::settled(3);
        sim.keeps_disks = true;
        let id = sim.follower();
        let name = sim.name_of(id);
        sim.says_at_its_end(id, "what it has is nonsense");
        sim.delete_claims(std::slice::from_ref(&name));
        sim.breathe();
        sim.delete_pod(&name);
        must_settle_on_volumes_that_stay(&mut sim, Wish::Nothing);
        assert!(!names(&sim).contains(&name));
    }

    #[test]
    fn resumed_cluster_reports_pvcs_deleted_during_hibernation() {
        for deleted in [2, 3] {
            let mut sim = Sim::settled(3);
            sim.scale(0);
            sim.settle();
            let members = names(&sim);
            sim.delete_claims(&members[..deleted]);
            sim.breathe();
            sim.scale(3);
            for _ in 0..40 {
                sim.breathe();
                sim.reconcile(Fault::None);
            }
            let message = sim.settle().situation.message;
            assert!(
                members[..deleted].iter().all(|name| message.contains(&format!("the PVC of {name} was deleted"))),
                "{message}"
            );
            assert_eq!(message.contains("No member has a PVC left"), deleted == 3, "{message}");
        }
    }

    #[test]
    fn deleted_pvc_blocks_restarts_when_repair_is_disabled() {
        let mut sim = Sim::settled(3);
        sim.cluster.spec.repair.auto = Auto::Disabled;
        let members = names(&sim);
        sim.delete_claims(&members[..1]);
        Wish::Restart.ask(&mut sim);
        let decision = sim.reconcile(Fault::None);
        assert_eq!((decision.step, decision.situation.reason), (None, Reason::VolumesLeaving));
        assert!(decision.situation.message.contains("spec.repair.auto"));
    }

    #[test]
    fn hibernated_cluster_reports_deleted_pvcs() {
        let mut sim = Sim::settled(3);
        sim.scale(0);
        sim.settle();
        let volume = sim.volumes.keys().next().unwrap().clone();
        sim.volumes.remove(&volume);
        let decision = sim.settle();
        assert!(decision.situation.message.contains("the PVCs of 1 of 3 were deleted"), "{decision:?}");
    }

    /// One member loses its pod, and its volume with it, after the PVCs of all members were deleted.
    #[test]
    fn member_with_lost_pvc_is_replaced_while_other_pvcs_terminate() {
        for replicas in [3, 5] {
            for lost in 0..replicas as usize {
                let mut sim = Sim::settled(replicas);
                let members = names(&sim);
                sim.delete_claims(&members);
                sim.delete_pod(&members[lost]);
                must_settle_on_volumes_that_stay(&mut sim, Wish::Nothing);
                assert!(names(&sim).iter().all(|name| !members.contains(name)));
            }
        }
    }

    #[test]
    fn repeated_pvc_deletion_keeps_surge_bounded() {
        for replicas in [1, 2, 3, 5] {
            for turns in [1, 3, 6, 10] {
                let mut sim = Sim::settled(replicas);
                for _ in 0..12 {
                    let members = names(&sim);
                    sim.delete_claims(&members);
                    for _ in 0..turns {
                        sim.breathe();
                        sim.reconcile(Fault::None);
                    }
                }
                must_settle_on_volumes_that_stay(&mut sim, Wish::Nothing);
                let (wanted, (voters, pods)) = (replicas as usize, sim.most);
                assert!(voters <= wanted + 2, "{voters} voters instead of {wanted}");
                assert!(pods <= wanted + 3 + wanted / 2, "{pods} pods instead of {wanted}");
            }
        }
    }

    proptest! {
        /// PVCs are deleted at random points, pods are deleted while the other members have quorum, and the operator
        /// sometimes crashes. The simulation panics if a step would lose data.
        #[test]
        fn no_pod_is_deleted_until_quorum_has_live_pvcs(
            replicas in prop_oneof![Just(1), Just(2), Just(3), Just(5)],
            events in proptest::collection::vec((0..10_u8, 0..5_usize, 0..12_usize), 1..8),
            keeps_disks: bool,
        ) {
            let mut sim = Sim::settled(replicas);
            sim.keeps_disks = keeps_disks;
            for (event, member, turns) in events {
                // Delete only the PVCs of running pods: a terminating pod would lose its data immediately.
                let running = sim.pods.iter().filter(|(_, pod)| pod.metadata.deletion_timestamp.is_none());
                let running: Vec<String> = running.map(|(name, _)| name.clone()).collect();
                match event {
                    0 => Wish::Restart.ask(&mut sim),
                    1 => Wish::Hibernate.ask(&mut sim),
                    2 => Wish::ScaleDown.ask(&mut sim),
                    3 => sim.scale(replicas),
                    4 => sim.delete_claims(&running),
                    5 => {
                        if let Some(name) = running.get(member).filter(|name| sim.can_miss(name)) {
                            sim.delete_pod(name);
                        }
                    }
                    // If the operator may not retain PVs, a member without an image would wait for the user, and the test would never converge.
                    6 => sim.lacks_image(keeps_disks),
                    7 => sim.lacks_image(false),
                    _ => sim.delete_claims(&running.get(member).cloned().into_iter().collect::<Vec<_>>()),
                }
                for turn in 0..turns {
                    if turn % 2 == 0 {
                        sim.breathe();
                    }
                    sim.reconcile(if turn % 5 == 4 { Fault::Before } else { Fault::None });
                }
            }
            sim.lacks_image(false);
            must_settle_on_volumes_that_stay(&mut sim, Wish::Nothing);
        }
    }
}
