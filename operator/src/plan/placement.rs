//! Keeps members on distinct nodes, and moves a member if the quorum depends on one node.
//!
//! A new cluster only prefers distinct nodes, so that it also starts on a small Kubernetes cluster. Once each member has
//! had a node to itself, a pod waits for a free node instead of sharing one. That rule is a topology spread constraint.
//! A required anti-affinity would also repel later pods, so that no edit could relax it before a rolling restart. The
//! rule never keeps down a member that the quorum needs.

use std::collections::{BTreeMap, BTreeSet};

use jiff::SignedDuration;
use k8s_openapi::api::core::v1::{Pod, TopologySpreadConstraint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement, Time};
use kube::ResourceExt;

use super::membership::{pods, quorum_rules, replace};
use super::recovery::quorum_loss;
use super::step::{Decision, Summary};
use super::storage::replacement;
use crate::crd::condition::Reason;
use crate::crd::label;
use crate::crd::pod::AntiAffinity;
use crate::crd::repair::Auto;
use crate::crd::status::{Phase, PlacementStatus};
use crate::desired::pod::HOST_LABEL;
use crate::observe::{ClusterView, Member, MemberEntry, World, pod};
use crate::quorum_size::quorum_size;

/// Time that the successor of a moved member gets to start. Rolling updates wait for it.
const MOVE_TIMEOUT: SignedDuration = SignedDuration::from_mins(2);
const MOVE_RETRY_INTERVAL: SignedDuration = SignedDuration::from_hours(1);
const DO_NOT_SCHEDULE: &str = "DoNotSchedule";

/// Returns whether the user leaves the choice of nodes to the operator.
fn is_managed(world: &World) -> bool {
    let template = &world.cluster.spec.pod_template;
    let is_own_rule =
        |rule: &TopologySpreadConstraint| rule.topology_key == HOST_LABEL && rule.when_unsatisfiable == DO_NOT_SCHEDULE;
    template.anti_affinity == AntiAffinity::Preferred
        && template.affinity.is_none()
        && !template.topology_spread_constraints.iter().any(is_own_rule)
}

fn recorded(world: &World) -> PlacementStatus {
    world.cluster.status.as_ref().and_then(|status| status.placement.clone()).unwrap_or_default()
}

/// Returns whether the member is about to be replaced or removed. Its successor may take its node.
fn is_leaving(world: &World, member: &Member) -> bool {
    member.object.spec.leaves.is_some() || member.would_lose_data() || replacement::is_outdated(world, member)
}

fn node_of(member: &Member) -> Option<&str> {
    pod::node(member.pod.as_ref().filter(|found| !pod::is_terminating(found))?)
}

/// Returns whether another member runs on the member's node.
pub fn shares_node(world: &World, member: &Member) -> bool {
    let mut others = world.members.iter().filter(|other| other.name() != member.name());
    node_of(member).is_some_and(|node| others.any(|other| node_of(other) == Some(node)))
}

/// Groups the members that stay by node.
fn by_node(world: &World) -> BTreeMap<&str, Vec<&Member>> {
    let mut nodes: BTreeMap<&str, Vec<&Member>> = BTreeMap::new();
    for member in world.members.iter().filter(|member| !is_leaving(world, member)) {
        if let Some(node) = node_of(member) {
            nodes.entry(node).or_default().push(member);
        }
    }
    nodes
}

/// Returns how many members may fail together. It is 0 for fewer than three, where placement can't save the quorum.
fn max_per_node(world: &World) -> usize {
    world.desired_replicas().saturating_sub(quorum_size(world.desired_replicas()))
}

/// Returns a node without which the others have no quorum, and its members. Returns `None` if no other node is known, or
/// if the cluster has members elsewhere.
fn overloaded_node(world: &World) -> Option<(&str, Vec<&Member>)> {
    let used = by_node(world);
    let known: BTreeSet<&str> = used.keys().copied().chain(world.nodes.keys().map(String::as_str)).collect();
    if known.len() < 2 || max_per_node(world) == 0 || world.cluster.has_remote_members() {
        return None;
    }
    used.into_iter().find(|(_, members)| members.len() > max_per_node(world))
}

/// Returns why no member can be moved off an overloaded node.
fn obstacle(world: &World) -> Option<String> {
    const BY_HAND: &str = "cordon that node, and delete the PVC of one of these members";
    let needed = world.desired_replicas().div_ceil(max_per_node(world).max(1));
    let retry = recorded(world).move_failed.map(|time| time.0 + MOVE_RETRY_INTERVAL).filter(|time| *time > world.now);
    if !is_managed(world) {
        Some("the operator moves no member, because spec.podTemplate has its own placement rules".to_owned())
    } else if world.cluster.spec.repair.auto != Auto::All {
        Some("set spec.repair.auto to All to have a member moved".to_owned())
    } else if world.nodes.is_empty() {
        Some(format!("the operator can't list nodes, so move a member yourself once {needed} have room: {BY_HAND}"))
    } else if world.nodes.values().filter(|is_open| **is_open).count() < needed {
        Some(format!("a member is moved as soon as {needed} nodes accept its pod"))
    } else {
        retry.map(|time| format!("a new member couldn't start on another node; the next attempt is at {time:.0}"))
    }
}

/// Describes a quorum that depends on one node of several, and what would end that.
pub fn problem(world: &World) -> Option<String> {
    let (node, members) = overloaded_node(world)?;
    let names: Vec<String> = members.into_iter().map(Member::name).collect();
    let remedy = obstacle(world).unwrap_or_else(|| "a member is moved to another node".to_owned());
    Some(format!("the quorum is lost if node {node} fails, which runs {}: {remedy}", names.join(", ")))
}

/// Returns the voter to replace by a member on another node. A move starts only in a complete and healthy cluster.
pub fn misplaced<'a>(world: &'a World, view: &'a ClusterView) -> Option<(&'a Member, &'a MemberEntry)> {
    let (_, members) = overloaded_node(world)?;
    let is_healthy =
        view.voters().all(|entry| view.is_ready(entry.id)) && view.voters().count() >= world.desired_replicas();
    if !is_healthy || obstacle(world).is_some() {
        return None;
    }
    let entries = members.into_iter().filter_map(|member| Some((member, member.entry(&view.entries)?)));
    entries.filter(|(_, entry)| !entry.is_learner).min_by_key(|(_, entry)| entry.id == view.leader())
}

fn is_moving(world: &World) -> bool {
    world.etcd.view().is_some_and(|view| misplaced(world, view).is_some())
}

/// Returns whether the successor of a moved member can't start, for example because the free node lacks memory.
fn has_move_failed(world: &World) -> bool {
    let is_stuck = |member: &Member| {
        let created = member.object.creation_timestamp().map_or(world.now, |time| time.0);
        pods::may_start_empty(member)
            && (member.pod.is_none() || member.blocked_reason(world.now).is_some())
            && world.now.duration_since(created) > MOVE_TIMEOUT
    };
    is_moving(world) && world.members.iter().any(is_stuck)
}

/// Keeps a new pod off the nodes that have enough members. The pod's hash doesn't change.
pub fn constrain(world: &World, member: &Member, pod: &mut Pod) {
    let replicas = world.cluster.spec.replicas;
    let has_data = !pods::may_start_empty(member);
    let is_needed_for_quorum = has_data && !quorum_rules::has_quorum(world);
    let per_node =
        if !is_managed(world) || is_leaving(world, member) || is_needed_for_quorum || max_per_node(world) == 0 {
            return;
        } else if recorded(world).distinct_nodes.is_some_and(|nodes| nodes >= replicas) {
            1
        } else if !has_data && is_moving(world) {
            max_per_node(world)
        } else {
            return;
        };
    // A pending new member may have taken this member's node while its pod was away, and its PV may be there.
    let is_ignored = |other: &&Member| is_leaving(world, other) || has_data && pods::may_start_empty(other);
    let ignored: Vec<String> = world.members.iter().filter(is_ignored).map(Member::name).collect();
    let requirement = |operator: &str, values| LabelSelectorRequirement {
        key: label::MEMBER.to_owned(),
        operator: operator.to_owned(),
        values,
    };
    let stays = (!ignored.is_empty()).then(|| requirement("NotIn", Some(ignored)));
    let constraint = TopologySpreadConstraint {
        topology_key: HOST_LABEL.to_owned(),
        when_unsatisfiable: DO_NOT_SCHEDULE.to_owned(),
        max_skew: i32::try_from(per_node).unwrap_or(1),
        // With more domains than other members, the skew is always measured against an empty node.
        min_domains: Some(replicas + 1),
        label_selector: Some(LabelSelector {
            match_labels: Some(BTreeMap::from([(label::CLUSTER.to_owned(), world.cluster.name_any())])),
            match_expressions: Some(std::iter::once(requirement("Exists", None)).chain(stays).collect()),
        }),
        ..TopologySpreadConstraint::default()
    };
    pod.spec.get_or_insert_default().topology_spread_constraints.get_or_insert_default().push(constraint);
}

/// After quorum loss, recreates the pod of a member that has data and waits for a node of its own. Its next pod may
/// share one.
pub fn release_waiting_member(world: &World) -> Option<Decision> {
    let mut waiting =
        world.members.iter().filter(|member| !pods::may_start_empty(member)).filter_map(|one| one.pod.as_ref());
    let found = waiting.find(|found| !pod::is_terminating(found) && pod::waits_for_own_node(found))?;
    let message = format!("the quorum is lost, so {} may share a node with another member", found.name_any());
    let summary = Summary::new(Phase::Unavailable, Reason::QuorumLost, message);
    (is_managed(world) && quorum_loss::is_outage_sustained(world))
        .then(|| summary.with_step(replace::delete_pod(found)))
}

/// Computes `status.placement`.
pub fn status(world: &World) -> Option<PlacementStatus> {
    let (mut status, used) = (recorded(world), by_node(world));
    if used.values().any(|members| members.len() > 1) {
        status.distinct_nodes = None;
    } else if max_per_node(world) > 0 && used.len() >= world.desired_replicas() {
        status = PlacementStatus { distinct_nodes: i32::try_from(world.desired_replicas()).ok(), move_failed: None };
    }
    if has_move_failed(world) {
        status.move_failed = Some(Time(world.now));
    }
    (status != PlacementStatus::default()).then_some(status)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crd::condition;
    use crate::plan::fixture::{Fault, Sim};

    /// Returns a converged cluster on this many nodes.
    fn on_nodes(replicas: i32, nodes: usize) -> Sim {
        let mut sim = Sim::new(replicas);
        add_nodes(&mut sim, nodes);
        sim.converge();
        sim
    }

    fn add_nodes(sim: &mut Sim, total: usize) {
        sim.nodes.extend((1..=total).map(|number| (format!("node-{number}"), true)));
    }

    /// Returns the number of members on each node that has any, in ascending order.
    fn spread(sim: &Sim) -> Vec<usize> {
        let on = |node: &String| sim.pods.values().filter(|found| pod::node(found) == Some(node)).count();
        let mut counts: Vec<usize> = sim.nodes.keys().map(on).filter(|count| *count > 0).collect();
        counts.sort_unstable();
        counts
    }

    fn run(sim: &mut Sim, seconds: usize) {
        for _ in 0..seconds / 10 {
            sim.now += SignedDuration::from_secs(9);
            sim.tick();
            sim.reconcile(Fault::None);
        }
    }

    /// Returns the reasons of `QuorumHealthy` and `Degraded`.
    fn reasons(sim: &Sim) -> [String; 2] {
        let conditions = &sim.cluster.status.as_ref().unwrap().conditions;
        [condition::QUORUM_HEALTHY, condition::DEGRADED]
            .map(|type_| conditions.iter().find(|one| one.type_ == type_).unwrap().reason.clone())
    }

    #[test]
    fn quorum_on_one_node_is_unhealthy_only_if_there_are_several() {
        assert_eq!(reasons(&on_nodes(3, 1)), ["AsWanted"; 2]);
        assert_eq!(reasons(&on_nodes(3, 2)), ["QuorumOnOneNode"; 2]);
        assert_eq!(reasons(&on_nodes(3, 3)), ["AsWanted"; 2]);
        assert_eq!(reasons(&on_nodes(5, 3)), ["AsWanted"; 2]);
    }

    #[test]
    fn members_are_moved_once_there_is_room() {
        for (replicas, before, expected) in [(3, 1, [1, 1, 1]), (3, 2, [1, 1, 1]), (5, 1, [1, 2, 2])] {
            let mut sim = on_nodes(replicas, before);
            add_nodes(&mut sim, 3);
            for _ in 0..100 {
                run(&mut sim, 10);
                assert!(sim.view().ready_voters().len() >= sim.cluster.spec.replicas as usize);
            }
            assert_eq!((spread(&sim), reasons(&sim)), (expected.to_vec(), ["AsWanted"; 2].map(str::to_owned)));
        }
    }

    #[test]
    fn no_member_is_moved_without_room_or_permission() {
        let changes: [fn(&mut Sim); 3] = [
            |sim| sim.nodes.extend([("node-3".to_owned(), false)]),
            |sim| sim.cluster.spec.repair.auto = Auto::Disabled,
            |sim| sim.cluster.spec.pod_template.anti_affinity = AntiAffinity::Disabled,
        ];
        for change in changes {
            let mut sim = on_nodes(3, 2);
            let members: Vec<String> = sim.etcd_members.keys().cloned().collect();
            add_nodes(&mut sim, 3);
            change(&mut sim);
            run(&mut sim, 600);
            assert!(sim.etcd_members.keys().eq(&members));
            assert_eq!(reasons(&sim), ["QuorumOnOneNode"; 2]);
        }
    }

    #[test]
    fn move_to_a_full_node_is_given_up_and_retried() {
        let mut sim = on_nodes(3, 2);
        add_nodes(&mut sim, 3);
        sim.full_nodes.insert("node-3".to_owned());
        run(&mut sim, 300);
        let summary = sim.reconcile(Fault::None).summary;
        assert!(summary.phase == Phase::Running && summary.message.contains("next attempt"), "{summary:?}");
        assert_eq!((sim.etcd_members.len(), sim.pvcs.len()), (3, 3));
        sim.full_nodes.clear();
        run(&mut sim, 4000);
        assert_eq!(spread(&sim), [1, 1, 1]);
    }

    #[test]
    fn new_storage_class_keeps_one_member_per_node() {
        for leader in 0..3 {
            let mut sim = on_nodes(3, 3);
            sim.leader = sim.entries[leader].id;
            let before = sim.steps.len();
            sim.cluster.spec.storage.storage_class_name = Some("fast".to_owned());
            sim.converge();
            let added = sim.step_kinds()[before..].iter().filter(|kind| **kind == "Intend").count();
            assert_eq!((spread(&sim), added), (vec![1, 1, 1], 3));
        }
    }

    #[test]
    fn successor_of_a_member_on_a_drained_node_waits_for_a_free_node() {
        let mut sim = on_nodes(3, 3);
        let drained = sim.name_of(sim.follower());
        let node = pod::node(&sim.pods[&drained]).unwrap().to_owned();
        sim.nodes.insert(node.clone(), false);
        sim.delete_pod(&drained);
        let before = sim.steps.len();
        run(&mut sim, 7200);
        let added = sim.step_kinds()[before..].iter().filter(|kind| **kind == "Intend").count();
        assert_eq!((spread(&sim), added), (vec![1, 1], 1));
        let message = sim.reconcile(Fault::None).summary.message;
        assert!(message.contains("uncordon or add a node"), "{message}");
        sim.nodes.insert(node, true);
        sim.converge();
        assert_eq!((spread(&sim), sim.pvcs.len()), (vec![1, 1, 1], 4));
    }

    #[test]
    fn voter_returns_to_its_node_although_a_pending_learner_has_taken_it() {
        for replicas in [3, 5] {
            let mut sim = on_nodes(replicas, replicas as usize);
            let drained = sim.name_of(sim.follower());
            sim.nodes.insert(pod::node(&sim.pods[&drained]).unwrap().to_owned(), false);
            sim.delete_pod(&drained);
            run(&mut sim, 600);
            let (restarted, learner) = (sim.name_of(sim.follower()), sim.world().members.pop().unwrap().name());
            let node = sim.pods.remove(&restarted).unwrap().spec.unwrap().node_name;
            sim.pods.get_mut(&learner).unwrap().spec.as_mut().unwrap().node_name.clone_from(&node);
            sim.tick();
            assert_eq!(pod::node(&sim.pods[&restarted]), node.as_deref());
        }
    }

    #[test]
    fn member_with_data_stops_waiting_for_its_own_node_once_the_quorum_is_lost() {
        let mut sim = on_nodes(3, 3);
        let drained = sim.name_of(sim.follower());
        sim.nodes.insert(pod::node(&sim.pods[&drained]).unwrap().to_owned(), false);
        // Its PV can be attached to any node.
        sim.pvcs
            .get_mut(&format!("data-{drained}"))
            .unwrap()
            .annotations_mut()
            .retain(|key, _| !key.ends_with("-node"));
        sim.delete_pod(&drained);
        run(&mut sim, 600);
        assert_eq!(spread(&sim), [1, 1]);
        sim.fail_node(sim.leader);
        run(&mut sim, 100);
        assert_eq!(sim.view().ready_voters().len(), 2);
    }

    #[test]
    fn members_share_nodes_after_a_scale_up_or_if_anti_affinity_is_disabled() {
        let mut sim = on_nodes(3, 3);
        sim.scale(5);
        sim.converge();
        assert_eq!(spread(&sim), [1, 2, 2]);

        let mut sim = on_nodes(3, 3);
        let drained = sim.name_of(sim.follower());
        sim.nodes.insert(pod::node(&sim.pods[&drained]).unwrap().to_owned(), false);
        sim.delete_pod(&drained);
        run(&mut sim, 600);
        sim.cluster.spec.pod_template.anti_affinity = AntiAffinity::Disabled;
        sim.converge();
        assert_eq!(spread(&sim), [1, 2]);
    }
}
