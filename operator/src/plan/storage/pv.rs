//! Protects a member's data from PVC deletion while its pod is stopped.
//!
//! Kubernetes delays the deletion of a PVC only while a pod uses it. During restarts, hibernation and restores, the
//! operator therefore sets the PV's reclaim policy to `Retain`. This also lets a member restart after its PVC was
//! deleted.
//!
//! If RBAC forbids changing PVs, the operator instead puts a finalizer on the PVC while a member that is needed for
//! quorum restarts. The PVCs of a hibernated cluster get no finalizer, because it would block their deletion once the
//! operator is uninstalled.

use super::deleted_pvc;
use crate::crd::member::Begins;
use crate::desired::name;
use crate::observe::{EtcdState, Member, World, pod};
use crate::plan::membership::{pods, quorum_rules};
use crate::plan::step::Step;

/// The next action for a member's PV or PVC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PvAction {
    /// Set the reclaim policy to `Retain`: Kubernetes could delete the PV, which may hold the only copy of the data.
    Retain,
    /// Bind a new PVC to the retained PV.
    RecreatePvc,
    /// Restore the PV's original reclaim policy.
    Release,
    /// Remove the operator's finalizer from the PVC.
    RemoveFinalizer,
    Nothing,
}

pub fn next_action(world: &World, member: &Member) -> PvAction {
    let is_running = is_running(member);
    match &member.pvc {
        _ if member.has_pvc_finalizer() && can_remove_finalizer(world, member) => PvAction::RemoveFinalizer,
        _ if member.retained_pv().is_none() && is_at_risk(world, member) => PvAction::Retain,
        _ if member.retained_pv().is_none() => PvAction::Nothing,
        _ if !is_member_kept(world, member) => PvAction::Release,
        None => PvAction::RecreatePvc,
        // An EtcdRestore is replacing this member. Keep its PV retained until the restored cluster serves, see
        // `to_release_before`.
        Some(_) if member.is_retired() => PvAction::Nothing,
        Some(pvc) if pvc.metadata.deletion_timestamp.is_none() && is_running => PvAction::Release,
        Some(_) => PvAction::Nothing,
    }
}

fn is_running(member: &Member) -> bool {
    member.pod.as_ref().is_some_and(|pod| !pod::is_terminating(pod) && pod::has_run(pod))
}

fn can_remove_finalizer(world: &World, member: &Member) -> bool {
    !is_member_kept(world, member) || member.has_live_pvc() && (is_running(member) || is_hibernated(world))
}

/// Returns whether the cluster is hibernated, and all of its pods are gone.
fn is_hibernated(world: &World) -> bool {
    world.desired_replicas() == 0 && world.members.iter().all(|member| member.pod.is_none())
}

/// Returns whether a finalizer must protect the member's PVC from deletion while its pod restarts. This is the fallback
/// if the PV's reclaim policy can't be set to `Retain`. It is unnecessary if the other members have quorum without this
/// one.
pub fn needs_finalizer(world: &World, member: &Member) -> bool {
    let is_redundant = match (&world.etcd, member.id()) {
        (EtcdState::Available(view), Some(id)) => quorum_rules::has_quorum_without(view, id),
        _ => false,
    };
    member.has_live_pvc() && !is_redundant
}

fn is_at_risk(world: &World, member: &Member) -> bool {
    let is_stopped = world.desired_replicas() == 0 && member.pod.is_none() && member.pvc.is_some();
    // Kubernetes deletes a PVC at once if its pod isn't scheduled yet.
    let is_scheduled = member.pod.as_ref().is_some_and(pod::is_scheduled);
    let is_unprotected =
        !is_scheduled && member.pvc.is_some() && !pods::may_start_empty(member) && !quorum_rules::has_quorum(world);
    // Protect the data of a pod that can't start for lack of an image or a Secret. A crashing pod doesn't qualify:
    // users delete its PVC on purpose, to have the member replaced.
    let needs_restart = member.pod.as_ref().is_some_and(pod::lacks_dependency) && !deleted_pvc::is_data_safe(world);
    let is_irreplaceable = member.would_lose_data() && (needs_restart || !quorum_rules::has_quorum(world));
    (is_stopped || is_unprotected || is_irreplaceable)
        && member.object.spec.begins != Begins::Joining
        && is_member_kept(world, member)
}

/// Returns whether the member's data survives the deletion of both its pod and its PVC.
pub fn is_retained(world: &World, member: &Member) -> bool {
    member.retained_pv().is_some() && is_member_kept(world, member)
}

/// Returns whether the member's PVC is being deleted, but its data will survive because the PV's reclaim policy is
/// `Retain`.
pub fn depends_on_retention(member: &Member) -> bool {
    member.retained_pv().is_some() && member.would_lose_data()
}

/// Returns whether the EtcdMember object will continue to exist. If not, its PV's original reclaim policy must be
/// restored now: only an annotation on the EtcdMember tells the operator which PV it has set to `Retain`.
fn is_member_kept(world: &World, member: &Member) -> bool {
    member.is_retired() || !pods::is_removed(world, member)
}

/// Returns the member whose PV must be retained before this step, because the step deletes the member's pod.
pub fn to_retain_before<'a>(world: &'a World, step: &Step) -> Option<&'a Member> {
    let Step::DeletePod { pod, .. } = step else { return None };
    let mut members = world.members.iter().chain(&world.retired);
    members.find(|member| member.name() == *pod && is_member_kept(world, member))
}

/// Returns the member whose deletion protection must be lifted before this step. This applies when the step deletes the
/// PVC or EtcdMember of a member that an EtcdRestore has replaced. The caller resets the PV's reclaim policy and
/// removes the PVC's finalizer.
pub fn to_release_before<'a>(world: &'a World, step: &Step) -> Option<&'a Member> {
    let is_deleted = |member: &&Member| match step {
        Step::DeleteMember { member: name } => *name == member.name(),
        Step::DeletePvc { pvc, .. } => *pvc == name::pvc(&member.name()),
        _ => false,
    };
    world.retired.iter().filter(|member| member.retained_pv().is_some() || member.has_pvc_finalizer()).find(is_deleted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crd::label;
    use crate::plan::fixture::Sim;
    use crate::plan::fixture::guards::*;
    use crate::plan::membership::replace::delete_pod;

    #[test]
    fn pv_is_retained_until_pod_runs_again() {
        let sim = Sim::converged(1);
        let world = sim.world();
        let member = || {
            let mut member = world.members[0].clone();
            member.object.metadata.annotations.get_or_insert_default().insert(label::DISK.to_owned(), "d".to_owned());
            member
        };
        assert_eq!(next_action(&world, &world.members[0]), PvAction::Nothing);
        assert_eq!(next_action(&world, &member()), PvAction::Release);
        assert_eq!(next_action(&world, &Member { pod: None, ..member() }), PvAction::Nothing);
        assert_eq!(next_action(&world, &Member { pod: None, pvc: None, ..member() }), PvAction::RecreatePvc);
        let mut removed = sim.world();
        if let EtcdState::Available(view) = &mut removed.etcd {
            view.entries.clear();
        }
        assert_eq!(next_action(&removed, &Member { pod: None, ..member() }), PvAction::Release);
    }

    #[test]
    fn single_member_pv_is_retained_while_pod_is_unscheduled() {
        let mut sim = Sim::converged(1);
        let name = sim.name_of(sim.leader);
        sim.down = vec![sim.leader];
        let unready = sim.world();
        assert_eq!(next_action(&unready, &unready.members[0]), PvAction::Nothing);
        let pod = sim.pods.get_mut(&name).and_then(|pod| pod.spec.as_mut());
        pod.into_iter().for_each(|spec| spec.node_name = None);
        let waits = sim.world();
        assert_eq!(next_action(&waits, &waits.members[0]), PvAction::Retain);
    }

    #[test]
    fn pvs_are_retained_during_hibernation() {
        let mut sim = Sim::converged(3);
        sim.can_retain_pvs = true;
        let is_retained = |sim: &Sim| sim.world().members.iter().all(|member| member.retained_pv().is_some());
        sim.scale(0);
        sim.converge();
        // Simulate PVs that an earlier operator release didn't retain during hibernation.
        let names: Vec<String> = sim.etcd_members.keys().cloned().collect();
        names.iter().for_each(|name| sim.set_pv_retained(name, false));
        sim.converge();
        for _ in 0..3 {
            assert!(is_retained(&sim));
            sim.delete_pvcs(&names);
            sim.tick();
            sim.converge();
        }
        assert_eq!(sim.pvcs.len(), 3);
        sim.scale(3);
        sim.converge();
        assert!(sim.world().members.iter().all(|member| member.retained_pv().is_none()));
        assert!(sim.etcd_members.keys().eq(&names));
    }

    fn takes(action: PvAction) -> impl Fn(&World) -> bool + Copy {
        move |world| next_action(world, world.members.iter().chain(&world.retired).last().unwrap()) == action
    }

    #[test]
    fn pv_is_released_only_while_running_pod_protects_it() {
        let facts = [Retired(2), PodTerminating(2), PodStuck(2), PvcDeleted(2)];
        assert_blocked_by(takes(PvAction::Release), &[PvRetained(2)], &facts);
    }

    #[test]
    fn pv_of_unlisted_member_stays_retained_during_restore() {
        assert_blocked_by(takes(PvAction::Release), &[PvRetained(2), NoPod(2), Removed(2)], &[Retired(2)]);
    }

    #[test]
    fn pv_is_retained_only_if_its_data_is_needed_and_at_risk() {
        let retains = takes(PvAction::Retain);
        assert_blocked_by(retains, &[Replicas(0), NoPod(2)], &[Replicas(3), Joining(2), Removed(2)]);
        assert_allowed_by(retains, &[PvcDeleted(1), PvcDeleted(2)], &[PodStuck(2), NoQuorum]);
        let retains_first =
            for_member(2, |world, member| to_retain_before(world, &delete_pod(member.pod.as_ref().unwrap())).is_some());
        assert_blocked_by(retains_first, &[], &[Removed(2)]);
    }

    #[test]
    fn finalizer_protects_live_pvc_during_restart_but_not_hibernation() {
        // Kubernetes rejects new finalizers on a terminating object.
        assert_blocked_by(for_member(0, needs_finalizer), &[Voters(1)], &[PvcDeleted(0)]);
        assert_allowed_by(for_member(0, can_remove_finalizer), &[Voters(1), NoPod(0)], &[Replicas(0)]);
    }

    #[test]
    fn deleting_retired_member_releases_only_its_own_pv() {
        let releases = for_member(2, |world, member| {
            to_release_before(world, &Step::DeleteMember { member: member.name() }).is_some()
        });
        assert_allowed_by(releases, &[Retired(1), Retired(2), PvRetained(1)], &[PvRetained(2)]);
    }

    #[test]
    fn deleting_retired_pvc_releases_only_its_own_pv() {
        let releases = for_member(2, |world, member| {
            let step = Step::DeletePvc { pvc: name::pvc(&member.name()), uid: String::new() };
            to_release_before(world, &step).is_some()
        });
        assert_allowed_by(releases, &[Retired(1), Retired(2), PvRetained(1)], &[PvRetained(2)]);
    }
}
