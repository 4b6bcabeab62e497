//! Moves a cluster to another StorageClass or to smaller volumes. A PVC can do neither, so its member is replaced.

use crate::crd::condition::Reason;
use crate::crd::member::Leaves;
use crate::crd::pod::AntiAffinity;
use crate::crd::status::Phase;
use crate::desired::requested_storage;
use crate::observe::{ClusterView, Member, MemberEntry, World};
use crate::plan::membership::quorum_rules;
use crate::plan::step::{Decision, Step, Summary};

fn remaining<'a>(world: &'a World, view: &'a ClusterView) -> impl Iterator<Item = &'a MemberEntry> {
    world.local_voters(view).filter(|entry| !world.is_marked_for_removal(entry))
}

/// Returns the next voter to replace. The leader comes last.
fn outdated<'a>(world: &'a World, view: &'a ClusterView) -> Option<(&'a Member, &'a MemberEntry)> {
    let is_outdated = |member: &&Member| {
        member.pvc.as_ref().is_some_and(|pvc| requested_storage::needs_new_pvc(&world.cluster.spec.storage, pvc))
    };
    let all = remaining(world, view).filter_map(|entry| Some((world.member_of(entry).filter(is_outdated)?, entry)));
    all.min_by_key(|(member, entry)| (view.is_ready(entry.id), entry.id == view.leader(), member.name()))
}

/// Returns the number of extra members. The new one joins first, unless it may need the old one's node.
pub fn surge(world: &World, view: &ClusterView) -> usize {
    let template = &world.cluster.spec.pod_template;
    let needs_node = template.anti_affinity == AntiAffinity::Required && template.affinity.is_none();
    usize::from(outdated(world, view).is_some() && !(needs_node && world.desired_replicas() >= 3))
}

pub fn next(world: &World, view: &ClusterView) -> Option<Decision> {
    let (member, entry) = outdated(world, view)?;
    let others_serve = view.voters().all(|other| other.id == entry.id || view.is_ready(other.id));
    let is_replaced = remaining(world, view).count() >= world.desired_replicas() + surge(world, view);
    if !is_replaced || !others_serve || !quorum_rules::can_remove(view, entry.id) {
        return None;
    }
    let message = format!("{} is replaced by a member whose PVC matches spec.storage", member.name());
    let step = Step::MarkForRemoval { member: member.name(), reason: Leaves::Replaced };
    Some(Summary::new(Phase::Changing, Reason::Replacing, message).with_step(step))
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

    use super::*;
    use crate::desired::name;
    use crate::plan::fixture::{Fault, Sim};

    /// Reconciles until the cluster is converged, and returns the lowest number of voters meanwhile.
    fn fewest_voters(sim: &mut Sim, crash_at: usize) -> usize {
        let voters = (0..150).map(|round| {
            sim.reconcile(if round == crash_at { Fault::CrashBefore } else { Fault::None });
            sim.tick();
            sim.entries.iter().filter(|entry| !entry.is_learner).count()
        });
        voters.min().unwrap()
    }

    fn pvc_specs(sim: &Sim) -> Vec<serde_json::Value> {
        sim.etcd_members.keys().map(|member| serde_json::json!(sim.pvcs[&name::pvc(member)].spec)).collect()
    }

    #[test]
    fn new_storage_class_replaces_each_member_after_its_successor_has_joined() {
        for (replicas, crash_at) in [1, 3].into_iter().flat_map(|replicas| (0..10).map(move |at| (replicas, at))) {
            let mut sim = Sim::converged(replicas);
            sim.cluster.spec.storage.storage_class_name = Some("fast".to_owned());
            let wanted = sim.entries.len();
            assert_eq!((fewest_voters(&mut sim, crash_at), sim.peak.0), (wanted, wanted + 1));
            let classes: Vec<_> = pvc_specs(&sim).iter().map(|spec| spec["storageClassName"].clone()).collect();
            assert_eq!(classes, vec!["fast"; wanted]);
        }
    }

    #[test]
    fn smaller_volumes_need_no_extra_node_with_required_anti_affinity() {
        let mut sim = Sim::converged(3);
        sim.cluster.spec.pod_template.anti_affinity = AntiAffinity::Required;
        sim.cluster.spec.storage.size = Quantity("5Gi".to_owned());
        assert_eq!((fewest_voters(&mut sim, usize::MAX), sim.peak.0), (2, 3));
        let sizes: Vec<_> =
            pvc_specs(&sim).iter().map(|spec| spec["resources"]["requests"]["storage"].clone()).collect();
        assert_eq!(sizes, ["5Gi"; 3]);
    }
}
