//! Moves a cluster to another StorageClass or to smaller volumes. A PVC can do neither, so its member is replaced.
//! A member that must [leave its node](crate::plan::placement) is replaced in the same way.

use std::cmp::Reverse;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelectorRequirement;

use crate::crd::condition::Reason;
use crate::crd::label;
use crate::crd::member::Leaves;
use crate::crd::pod::AntiAffinity;
use crate::crd::status::Phase;
use crate::desired::pod::ZONE_LABEL;
use crate::desired::requested_storage;
use crate::observe::{ClusterView, Member, MemberEntry, World};
use crate::plan::membership::{quorum_rules, scale_down};
use crate::plan::placement;
use crate::plan::step::{Decision, Step, Summary};

fn remaining<'a>(world: &'a World, view: &'a ClusterView) -> impl Iterator<Item = &'a MemberEntry> {
    world.local_voters(view).filter(|entry| !world.is_marked_for_removal(entry))
}

/// Returns whether the spec asks for storage that the member's PVC can't provide.
pub fn is_outdated(world: &World, member: &Member) -> bool {
    member.pvc.as_ref().is_some_and(|pvc| requested_storage::needs_new_pvc(&world.cluster, pvc))
}

/// Returns the next voter to replace: one that shares its node, then one from the zone with the most voters, and
/// otherwise the leader last.
fn outdated<'a>(world: &'a World, view: &'a ClusterView) -> Option<(&'a Member, &'a MemberEntry)> {
    let all = remaining(world, view).filter_map(|entry| Some((world.member_of(entry)?, entry)));
    all.filter(|(member, _)| is_outdated(world, member)).min_by_key(|(member, entry)| {
        let in_zone = scale_down::voters_in_zone(world, view, entry);
        let is_alone = !placement::shares_node(world, member);
        (view.is_ready(entry.id), is_alone, Reverse(in_zone), entry.id == view.leader(), member.name())
    })
}

/// Makes an extra member's pod avoid only the zones of members that stay. Otherwise all zones would tie, and the last
/// member to leave could leave its zone empty. The pod's hash doesn't change.
pub fn ignore_outdated_zones(world: &World, pod: &mut Pod) {
    let leaving: Vec<_> = world.members.iter().filter(|member| is_outdated(world, member)).map(Member::name).collect();
    let is_extra = world.members.len() > world.desired_replicas();
    if leaving.is_empty() || !is_extra || world.cluster.spec.pod_template.affinity.is_some() {
        return;
    }
    let anti_affinity = pod.spec.as_mut().and_then(|spec| spec.affinity.as_mut()?.pod_anti_affinity.as_mut());
    let terms = anti_affinity.and_then(|rules| rules.preferred_during_scheduling_ignored_during_execution.as_mut());
    let mut terms = terms.into_iter().flatten().map(|weighted| &mut weighted.pod_affinity_term);
    if let Some(term) = terms.find(|term| term.topology_key == ZONE_LABEL) {
        term.label_selector.get_or_insert_default().match_expressions = Some(vec![LabelSelectorRequirement {
            key: label::MEMBER.to_owned(),
            operator: "NotIn".to_owned(),
            values: Some(leaving),
        }]);
    }
}

/// Returns the number of extra members. The new one joins first, unless it may need the old one's node, or
/// could take the majority from the old members of a join.
pub fn surge(world: &World, view: &ClusterView) -> usize {
    let template = &world.cluster.spec.pod_template;
    let needs_node = template.affinity.as_ref().map_or(template.anti_affinity == AntiAffinity::Required, |own| {
        let mut rules = own.pod_anti_affinity.iter();
        rules.any(|rules| rules.required_during_scheduling_ignored_during_execution.iter().flatten().next().is_some())
    });
    let leaves_first = needs_node && world.desired_replicas() >= 3 || world.cluster.is_joining();
    usize::from(outdated(world, view).is_some() && !leaves_first || placement::misplaced(world, view).is_some())
}

pub fn next(world: &World, view: &ClusterView) -> Option<Decision> {
    let ((member, entry), successor) = match outdated(world, view) {
        Some(voter) => (voter, "whose PVC matches spec.storage"),
        None => (placement::misplaced(world, view)?, "on another node, so that the quorum doesn't depend on one node"),
    };
    let others_serve = view.voters().all(|other| other.id == entry.id || view.is_ready(other.id));
    let is_replaced = remaining(world, view).count() >= world.desired_replicas() + surge(world, view);
    if !is_replaced || !others_serve || !quorum_rules::can_remove(view, entry.id) {
        return None;
    }
    let message = format!("{} is replaced by a member {successor}", member.name());
    let step = Step::MarkForRemoval { member: member.name(), reason: Leaves::Replaced };
    Some(Summary::new(Phase::Changing, Reason::Replacing, message).with_step(step))
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

    use super::*;
    use crate::desired::name;
    use crate::observe::EtcdState;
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
    fn successor_takes_the_zone_of_an_old_member_which_then_leaves() {
        let mut sim = Sim::converged(3);
        let old: Vec<_> = sim.entries.iter().map(|entry| entry.name.clone()).collect();
        sim.cluster.spec.storage.storage_class_name = Some("fast".to_owned());
        while sim.entries.len() < 4 || sim.entries.iter().any(|entry| entry.is_learner) {
            sim.reconcile(Fault::None);
            sim.tick();
        }
        let mut world = sim.world();
        let new = world.members.iter().find(|member| !old.contains(&member.name())).unwrap();
        let (mut pod, new) = (new.pod.clone().unwrap(), new.name());
        ignore_outdated_zones(&world, &mut pod);
        assert!(serde_json::json!(pod.spec.unwrap().affinity).to_string().contains(r#""operator":"NotIn""#));
        for shared in &old {
            world.zones = old.iter().map(|name| (name.clone(), name.clone())).collect();
            world.zones.insert(new.clone(), shared.clone());
            let EtcdState::Available(view) = &world.etcd else { panic!("no quorum") };
            assert_eq!(&outdated(&world, view).unwrap().0.name(), shared);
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
