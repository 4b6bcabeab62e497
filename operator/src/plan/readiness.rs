//! The `Ready` and `Stalled` conditions for GitOps health checks. They follow kstatus, which Flux and Helm use: a
//! resource is ready only if `status.observedGeneration` is current and `Ready` is true, and failed if `Stalled` is
//! true.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};

use crate::crd::condition::{READY, STALLED};

/// A resource's progress towards its spec.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// The observed state matches the spec.
    Ready,
    /// The operator is reconciling, or waiting for a dependency.
    InProgress,
    /// No progress is possible until the user changes or recreates the resource.
    Stalled,
}

/// Returns a condition. Its transition time changes only if its status changes. `before` contains the resource's
/// previous conditions.
pub fn condition(
    before: &[Condition],
    type_: &str,
    (status, reason, message): (&str, &str, &str),
    generation: Option<i64>,
    now: Timestamp,
) -> Condition {
    let same = before.iter().find(|condition| condition.type_ == type_ && condition.status == status);
    Condition {
        type_: type_.to_owned(),
        status: status.to_owned(),
        reason: reason.to_owned(),
        message: message.to_owned(),
        observed_generation: generation,
        last_transition_time: same.map_or(Time(now), |condition| condition.last_transition_time.clone()),
    }
}

/// Returns the conditions of a one-shot resource, such as an EtcdBackup. The condition `type_` becomes true on success.
pub fn one_shot_conditions(
    before: &[Condition],
    type_: &str,
    readiness: Readiness,
    (reason, message): (&str, &str),
    generation: Option<i64>,
    now: Timestamp,
) -> Vec<Condition> {
    let is_done = match readiness {
        Readiness::Ready => "True",
        Readiness::Stalled => "False",
        Readiness::InProgress => "Unknown",
    };
    let done = condition(before, type_, (is_done, reason, message), generation, now);
    std::iter::once(done).chain(conditions(before, readiness, (reason, message), generation, now)).collect()
}

/// Returns `Ready`, and also `Stalled` if the resource is stalled.
pub fn conditions(
    before: &[Condition],
    readiness: Readiness,
    (reason, message): (&str, &str),
    generation: Option<i64>,
    now: Timestamp,
) -> Vec<Condition> {
    let is_ready = if readiness == Readiness::Ready { "True" } else { "False" };
    let ready = condition(before, READY, (is_ready, reason, message), generation, now);
    let stalled = || condition(before, STALLED, ("True", reason, message), generation, now);
    std::iter::once(ready).chain((readiness == Readiness::Stalled).then(stalled)).collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use serde::Serialize;
    use serde_json::{Value, json};

    use crate::crd::{self, condition};
    use crate::plan::fixture::{Fault, Sim};
    use crate::plan::next;
    use crate::status;

    /// Reimplements the kstatus result for a custom resource.
    pub(crate) fn kstatus(generation: Option<i64>, status: &impl Serialize) -> &'static str {
        let status = json!(status);
        let generations = generation.zip(status["observedGeneration"].as_i64());
        if generations.is_some_and(|(generation, observed)| generation != observed) {
            return "InProgress";
        }
        let status_of = |type_: &str| {
            let mut conditions = status["conditions"].as_array().into_iter().flatten();
            conditions.find(|condition| condition["type"] == type_).map(|condition| condition["status"] == "True")
        };
        match (status_of("Stalled"), status_of("Ready")) {
            (Some(true), _) => "Failed",
            (_, Some(false)) => "InProgress",
            // kstatus treats a resource without a `Ready` condition as current.
            (_, Some(true) | None) => "Current",
        }
    }

    /// Returns the simulated cluster's kstatus after a reconcile.
    fn verdict(sim: &Sim) -> &'static str {
        let world = sim.world();
        kstatus(sim.cluster.metadata.generation, &status::compute(&world, &next(&world)))
    }

    /// Returns whether the operator reports that it is changing the simulated cluster.
    fn is_progressing(sim: &Sim) -> bool {
        let world = sim.world();
        let conditions = status::compute(&world, &next(&world)).conditions;
        conditions.iter().any(|condition| condition.type_ == condition::PROGRESSING && condition.status == "True")
    }

    fn converged() -> Sim {
        let mut sim = Sim::converged(3);
        sim.cluster.metadata.generation = Some(1);
        sim
    }

    #[test]
    fn unreconciled_resource_is_not_ready() {
        let mut kinds = 0;
        for (file, crd) in crd::v1alpha1::definitions() {
            let crd = json!(crd);
            let status = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["status"];
            if !status.is_null() {
                assert_eq!(kstatus(Some(1), &status["default"]), "InProgress", "{file}");
                kinds += 1;
            }
        }
        assert_eq!((kinds, kstatus(Some(1), &Value::Null)), (5, "Current"));
    }

    #[test]
    fn new_cluster_is_ready_when_all_members_serve() {
        let mut sim = Sim::new(3);
        sim.cluster.metadata.generation = Some(1);
        while sim.entries.iter().filter(|entry| !entry.is_learner).count() < 3 {
            assert!(is_progressing(&sim) && verdict(&sim) == "InProgress", "{:?}", sim.step_kinds());
            sim.tick();
            sim.reconcile(Fault::None);
        }
        sim.converge();
        assert!(!is_progressing(&sim) && verdict(&sim) == "Current");
    }

    #[test]
    fn cluster_is_not_ready_until_rolling_update_completes() {
        let mut sim = converged();
        sim.cluster.metadata.generation = Some(2);
        sim.cluster.spec.etcd.snapshot_count = Some(5000);
        while sim.step_kinds().iter().filter(|kind| **kind == "DeletePod").count() < 3 {
            assert_eq!(verdict(&sim), "InProgress");
            sim.tick();
            sim.reconcile(Fault::None);
        }
        assert_eq!(verdict(&sim), "InProgress");
        sim.converge();
        assert_eq!(verdict(&sim), "Current");
        sim.down = vec![sim.follower()];
        assert_eq!(verdict(&sim), "InProgress");
    }

    #[test]
    fn hibernated_cluster_is_ready_when_pods_are_gone() {
        let mut sim = converged();
        sim.scale(0);
        assert_eq!(verdict(&sim), "InProgress");
        sim.converge();
        assert_eq!(verdict(&sim), "Current");
    }

    #[test]
    fn paused_cluster_is_ready_without_pending_changes() {
        let mut sim = converged();
        sim.cluster.spec.paused = true;
        assert_eq!(verdict(&sim), "Current");
        sim.cluster.spec.etcd.snapshot_count = Some(5000);
        assert_eq!(verdict(&sim), "InProgress");
    }

    #[test]
    fn invalid_version_stalls_cluster_but_rejected_object_does_not() {
        let mut sim = converged();
        sim.cluster.spec.version = Some("3.9.0".to_owned());
        assert_eq!(verdict(&sim), "Failed");
        // Kubernetes may accept an object later, for example when a quota has been raised.
        let world = converged().world();
        let refused = next(&world).with_refusals(&["exceeded quota".to_owned()]);
        assert_eq!(kstatus(Some(1), &status::compute(&world, &refused)), "InProgress");
    }

    #[test]
    fn cluster_stays_ready_after_transient_error_unless_spec_changed() {
        let mut sim = converged();
        let world = sim.world();
        sim.cluster.status = Some(status::compute(&world, &next(&world)));
        let failed = |sim: &Sim, is_persistent: bool| {
            let status = status::with_error(&sim.cluster, "no response", is_persistent, sim.now);
            kstatus(sim.cluster.metadata.generation, &status)
        };
        assert_eq!((failed(&sim, false), failed(&sim, true)), ("Current", "InProgress"));
        sim.cluster.metadata.generation = Some(2);
        assert_eq!(failed(&sim, false), "InProgress");
        sim.cluster.status = None;
        assert_eq!((failed(&sim, false), failed(&sim, true)), ("InProgress", "InProgress"));
    }
}
