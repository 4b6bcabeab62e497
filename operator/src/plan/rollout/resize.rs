//! Changes a member's CPU and memory without a restart. Whatever Kubernetes can't resize is left to the rolling update.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::PodCondition;
use kube::ResourceExt;

use crate::crd::label;
use crate::observe::{Member, World, pod};
use crate::plan::membership::pods;
use crate::plan::step::Step;

/// Time for the node to make room, or for the server to shrink below a lower memory limit.
const TIMEOUT: SignedDuration = SignedDuration::from_mins(2);
/// Time for a member to fail its readiness probe with its new resources, before the next member gets them.
const OBSERVATION_PERIOD: SignedDuration = SignedDuration::from_secs(20);

/// Returns the resize of a pod that differs from the desired one only in its resources.
pub fn step(world: &World, member: &Member) -> Option<Step> {
    let found = member.pod.as_ref().filter(|_| world.cluster.spec.resize_in_place)?;
    let desired = pods::desired_pod(world, member);
    let hash = pod::spec_hash(&desired).filter(|hash| pod::spec_hash(found) != Some(hash))?.to_owned();
    let is_otherwise_equal = found.annotations().get(label::RESIZABLE) == desired.annotations().get(label::RESIZABLE);
    is_otherwise_equal.then(|| Step::ResizePod {
        pod: member.name(),
        uid: found.uid().unwrap_or_default(),
        resources: Box::new(world.cluster.spec.resources.clone()),
        hash,
    })
}

/// Returns the conditions that tell of a resize that the kubelet hasn't finished.
fn unfinished(member: &Member) -> impl Iterator<Item = &PodCondition> {
    let pods = member.pod.iter().filter(|found| !pod::is_terminating(found));
    let conditions = pods.filter_map(|found| found.status.as_ref()?.conditions.as_ref()).flatten();
    conditions
        .filter(|one| matches!(one.type_.as_str(), "PodResizePending" | "PodResizeInProgress") && one.status == "True")
}

/// Returns whether the kubelet can't carry out a resize that the API server has accepted.
pub fn has_failed(world: &World, member: &Member) -> bool {
    let is_overdue = |since: Timestamp| world.now.duration_since(since) > TIMEOUT;
    world.cluster.spec.resize_in_place
        && unfinished(member).any(|one| {
            one.reason.as_deref() == Some("Infeasible")
                || one.last_transition_time.as_ref().is_some_and(|since| is_overdue(since.0))
        })
}

/// Returns whether it is too early to tell that the member works with its new resources.
pub fn is_in_progress(world: &World, member: &Member) -> bool {
    let resized = member.pod.as_ref().and_then(|found| found.annotations().get(label::RESIZED_AT)?.parse().ok());
    let is_recent = resized.is_some_and(|at| world.now.duration_since(at) < OBSERVATION_PERIOD);
    is_recent || unfinished(member).next().is_some() && !has_failed(world, member)
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use crate::plan::fixture::{Fault, Sim};

    /// Returns how many pods were resized, and how many restarted.
    fn converge(sim: &mut Sim) -> [usize; 2] {
        sim.steps.clear();
        sim.converge();
        ["ResizePod", "DeletePod"].map(|kind| sim.steps.iter().filter(|step| step.kind() == kind).count())
    }

    #[test]
    fn only_a_change_of_resources_alone_avoids_the_restart() {
        for (is_in_place, has_label, expected) in [(true, false, [3, 0]), (false, false, [0, 3]), (true, true, [0, 3])]
        {
            let mut sim = Sim::converged(3);
            sim.cluster.spec.resize_in_place = is_in_place;
            sim.cluster.spec.resources = from_value(json!({"limits": {"memory": "1Gi"}})).unwrap();
            sim.cluster.spec.pod_template.labels.extend(has_label.then(|| ("a".to_owned(), "b".to_owned())));
            assert_eq!(converge(&mut sim), expected, "{is_in_place} {has_label}");
        }
    }

    #[test]
    fn next_member_waits_for_the_kubelet() {
        let mut sim = Sim::converged(3);
        sim.cluster.spec.resize_in_place = true;
        sim.cluster.spec.resources = from_value(json!({"limits": {"memory": "1Gi"}})).unwrap();
        let running = from_value(json!({"type": "PodResizeInProgress", "status": "True"}));
        let status = sim.pods.values_mut().next().unwrap().status.as_mut().unwrap();
        status.conditions.get_or_insert_default().push(running.unwrap());
        sim.steps.clear();
        sim.reconcile(Fault::None);
        assert_eq!(sim.step_kinds(), [""; 0]);
    }

    #[test]
    fn infeasible_resize_restarts_its_member() {
        let mut sim = Sim::converged(3);
        sim.cluster.spec.resize_in_place = true;
        let infeasible = from_value(json!({"type": "PodResizePending", "status": "True", "reason": "Infeasible"}));
        let status = sim.pods.values_mut().next().unwrap().status.as_mut().unwrap();
        status.conditions.get_or_insert_default().push(infeasible.unwrap());
        assert_eq!(converge(&mut sim), [0, 1]);
    }
}
