//! Plans PV retention. During restarts, hibernation and restores no pod protects a member's PVC, so deleting the PVC
//! would delete the PV. The operator sets the reclaim policy to `Retain` for that time. With a retained PV, an
//! irreplaceable member can also restart although its PVC was deleted.
//!
//! If RBAC forbids changing PVs, the operator instead puts a finalizer on the PVC while an irreplaceable member
//! restarts. A deleted PVC then keeps its data until the user retains the PV. The PVCs of a hibernated cluster get no
//! finalizer, because it would block their deletion once the operator is uninstalled.

use super::claim;
use crate::crd::member::Begins;
use crate::desired::name;
use crate::observe::{Etcd, Member, World, pod};
use crate::plan::membership::{presence, quorum_rules};
use crate::plan::step::Step;

/// The next action for a member's PV or PVC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// Set the reclaim policy to `Retain`: Kubernetes could delete the PV, which may hold the only copy of the data.
    Retain,
    /// Bind a new PVC to the retained PV.
    Claim,
    /// Restore the PV's original reclaim policy.
    Release,
    /// Remove the operator's finalizer from the PVC.
    Free,
    Nothing,
}

pub fn need(world: &World, member: &Member) -> Need {
    let runs = runs(member);
    match &member.volume {
        _ if member.is_held() && is_free(world, member) => Need::Free,
        _ if member.kept_disk().is_none() && is_at_risk(world, member) => Need::Retain,
        _ if member.kept_disk().is_none() => Need::Nothing,
        _ if !stays(world, member) => Need::Release,
        None => Need::Claim,
        // The PV stays retained until the new members serve, see `released`.
        Some(_) if member.is_retired() => Need::Nothing,
        Some(claim) if claim.metadata.deletion_timestamp.is_none() && runs => Need::Release,
        Some(_) => Need::Nothing,
    }
}

fn runs(member: &Member) -> bool {
    member.pod.as_ref().is_some_and(|pod| !pod::is_leaving(pod) && pod::has_run(pod))
}

fn is_free(world: &World, member: &Member) -> bool {
    !stays(world, member) || member.has_claim() && (runs(member) || is_hibernated(world))
}

/// Returns whether the cluster is hibernated, and all of its pods are gone.
fn is_hibernated(world: &World) -> bool {
    world.wanted() == 0 && world.members.iter().all(|member| member.pod.is_none())
}

/// Returns whether the PVC needs a finalizer during a restart if the PV can't be retained: true unless the other
/// members have quorum.
pub fn needs_claim(world: &World, member: &Member) -> bool {
    let is_spared = match (&world.etcd, member.id()) {
        (Etcd::Seen(view), Some(id)) => quorum_rules::others_serve(view, id),
        _ => false,
    };
    member.has_claim() && !is_spared
}

fn is_at_risk(world: &World, member: &Member) -> bool {
    let rests = world.wanted() == 0 && member.pod.is_none() && member.volume.is_some();
    // Kubernetes deletes a PVC at once if its pod isn't scheduled yet.
    let is_held = member.pod.as_ref().is_some_and(pod::has_node);
    let is_unheld =
        !is_held && member.volume.is_some() && !presence::may_begin(member) && !quorum_rules::has_quorum(world);
    // Don't retain the PV of a crashing member: users delete its PVC to have it replaced.
    let is_to_restart = member.pod.as_ref().is_some_and(pod::lacks_something) && !claim::others_suffice(world);
    let is_irreplaceable = member.would_lose_data() && (is_to_restart || !quorum_rules::has_quorum(world));
    (rests || is_unheld || is_irreplaceable) && member.object.spec.begins != Begins::Joining && stays(world, member)
}

/// Returns whether the member's data survives the deletion of both its pod and its PVC.
pub fn is_kept(world: &World, member: &Member) -> bool {
    member.kept_disk().is_some() && stays(world, member)
}

/// Returns whether the member's PVC is terminating, so that only the retained PV makes a restart safe.
pub fn is_counted_on(member: &Member) -> bool {
    member.kept_disk().is_some() && member.would_lose_data()
}

/// Returns whether the EtcdMember will be kept. Only its annotation tells the operator that it has retained the PV.
fn stays(world: &World, member: &Member) -> bool {
    member.is_retired() || !presence::is_forgotten(world, member)
}

/// Returns the member whose PV must be retained before this step, because the step deletes the member's pod.
pub fn endangered<'a>(world: &'a World, step: &Step) -> Option<&'a Member> {
    let Step::DeletePod { pod, .. } = step else { return None };
    let mut members = world.members.iter().chain(&world.retired);
    members.find(|member| member.name() == *pod && stays(world, member))
}

/// Returns the retired member whose PV and PVC must be released before this step, because the step deletes the member's objects.
pub fn released<'a>(world: &'a World, step: &Step) -> Option<&'a Member> {
    let is_cleared = |member: &&Member| match step {
        Step::Forget { member: name } => *name == member.name(),
        Step::DeleteVolume { volume, .. } => *volume == name::volume(&member.name()),
        _ => false,
    };
    world.retired.iter().filter(|member| member.kept_disk().is_some() || member.is_held()).find(is_cleared)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crd::label;
    use crate::plan::fixture::Sim;

    #[test]
    fn pv_is_retained_until_pod_runs_again() {
        let sim = Sim::settled(1);
        let world = sim.world();
        let member = || {
            let mut member = world.members[0].clone();
            member.object.metadata.annotations.get_or_insert_default().insert(label::DISK.to_owned(), "d".to_owned());
            member
        };
        assert_eq!(need(&world, &world.members[0]), Need::Nothing);
        assert_eq!(need(&world, &member()), Need::Release);
        assert_eq!(need(&world, &Member { pod: None, ..member() }), Need::Nothing);
        assert_eq!(need(&world, &Member { pod: None, volume: None, ..member() }), Need::Claim);
        let mut removed = sim.world();
        if let Etcd::Seen(view) = &mut removed.etcd {
            view.rows.clear();
        }
        assert_eq!(need(&removed, &Member { pod: None, ..member() }), Need::Release);
    }

    #[test]
    fn single_member_pv_is_retained_while_pod_is_unscheduled() {
        let mut sim = Sim::settled(1);
        let name = sim.name_of(sim.leader);
        sim.down = vec![sim.leader];
        let away = sim.world();
        assert_eq!(need(&away, &away.members[0]), Need::Nothing);
        let pod = sim.pods.get_mut(&name).and_then(|pod| pod.spec.as_mut());
        pod.into_iter().for_each(|spec| spec.node_name = None);
        let waits = sim.world();
        assert_eq!(need(&waits, &waits.members[0]), Need::Retain);
    }

    #[test]
    fn pvs_are_retained_during_hibernation() {
        let mut sim = Sim::settled(3);
        sim.keeps_disks = true;
        let is_kept = |sim: &Sim| sim.world().members.iter().all(|member| member.kept_disk().is_some());
        sim.scale(0);
        sim.settle();
        // An earlier release of the operator may have released the PVs.
        let names: Vec<String> = sim.records.keys().cloned().collect();
        names.iter().for_each(|name| sim.keep_disk(name, false));
        sim.settle();
        for _ in 0..3 {
            assert!(is_kept(&sim));
            sim.delete_claims(&names);
            sim.breathe();
            sim.settle();
        }
        assert_eq!(sim.volumes.len(), 3);
        sim.scale(3);
        sim.settle();
        assert!(sim.world().members.iter().all(|member| member.kept_disk().is_none()));
        assert!(sim.records.keys().eq(&names));
    }
}
