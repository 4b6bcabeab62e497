//! Rolls out new operator defaults. After an operator upgrade, the default image or the generated pods can differ
//! although the EtcdCluster is unchanged. Members keep their pods until the [canary rollout](super::canary) reaches
//! their cluster, and then restart one at a time. Spec changes don't wait for this.

use jiff::SignedDuration;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::canary::{self, is_updating};
use super::{rolling_update, version, window};
use crate::crd::condition::Reason;
use crate::crd::maintenance::{UpdatePhase, UpdateStatus, Updates};
use crate::crd::status::Phase;
use crate::crd::v1alpha1::EtcdCluster;
use crate::desired::{self, member};
use crate::observe::{Member, World, pod};
use crate::plan::membership::pods;
use crate::plan::step::{Decision, Step, Summary};

/// An update fails if a member that isn't starting is unready for this long. Members are briefly unready during an
/// election.
const UNREADY_TIMEOUT: SignedDuration = SignedDuration::from_secs(60);
/// An image counts as missing after pulls have failed for this long. Registries have brief outages and rate limits.
const IMAGE_PULL_TIMEOUT: SignedDuration = SignedDuration::from_mins(10);

/// Returns the image to use if the spec names none. After an operator upgrade, a cluster keeps the previous default
/// image until its own rolling update starts.
pub fn effective_default_image(world: &World) -> &str {
    let (cluster, newest) = (&world.cluster, world.default_image.as_str());
    let present = applied_image(cluster).filter(|_| !is_updating(cluster));
    let differs = |present: &&str| desired::pod::image(cluster, present) != desired::pod::image(cluster, newest);
    present.filter(differs).unwrap_or(newest)
}

/// Returns the default image that was last applied, or `None` for a new cluster.
fn applied_image(cluster: &EtcdCluster) -> Option<&str> {
    let status = cluster.status.as_ref().filter(|_| cluster.formed_id().is_some())?;
    // Prefer `status.image`. Use the default image recorded in `status.update` only if the spec has just changed.
    let has_changed = status.observed_generation != cluster.metadata.generation;
    // Until a takeover can start, `status.image` is still etcd's, which must not become the default.
    let is_takeover = cluster.takeover().is_some();
    let recorded = status.update.as_ref().filter(|_| has_changed || is_takeover);
    recorded.map(|update| update.default_image.as_str()).or(status.image.as_deref())
}

/// Returns the spec hash of a sample pod. The member name is fixed, so the hash depends only on the EtcdCluster and the
/// operator.
fn sample_spec_hash(world: &World) -> String {
    let any = member::joining(&world.cluster, "any", world.cluster.spec.tls.peer.mode);
    pods::desired_spec_hash(world, &Member { object: any, pod: None, pvc: None })
}

/// Returns whether outdated pods can only be due to an operator upgrade, and not to a spec change by the user.
fn is_operator_change(world: &World) -> bool {
    let cluster = &world.cluster;
    let Some(status) = cluster.status.as_ref().filter(|_| cluster.formed_id().is_some()) else { return false };
    match status.update.as_ref().filter(|update| update.id == world.fleet.defaults_id) {
        // The status holds the hash of the desired pod from right after the operator upgrade. If it still matches, the
        // user hasn't changed the pods' settings since.
        Some(update) => update.pods.as_ref().is_some_and(|pods| *pods == sample_spec_hash(world)),
        // If the cluster was running and its spec was fully applied, only an operator upgrade can have made its pods
        // outdated. Otherwise the cause may be a spec change that is still pending.
        None => status.observed_generation == cluster.metadata.generation && status.phase == Some(Phase::Running),
    }
}

/// Returns whether restarts of outdated pods are deferred until the update starts.
pub fn defers_restarts(world: &World) -> bool {
    !is_updating(&world.cluster) && is_operator_change(world)
}

/// Returns whether any pod is outdated only because of the operator upgrade.
fn has_deferred_restart(world: &World) -> bool {
    is_operator_change(world) && world.members.iter().any(|member| rolling_update::has_stale_spec(world, member))
}

/// Returns whether the cluster needs a rolling update to new operator defaults that hasn't started yet.
fn is_due(world: &World) -> bool {
    !is_updating(&world.cluster)
        && (effective_default_image(world) != world.default_image || has_deferred_restart(world))
}

/// Starts the update of an otherwise converged cluster, or reports why it is blocked.
pub fn start(world: &World) -> Option<Decision> {
    if !is_due(world) {
        return None;
    }
    let Some(why) = blocked_reason(world, false) else { return Some(adopt_defaults()) };
    let message =
        format!("all {} members serve; an update of the operator's defaults waits: {why}", world.desired_replicas());
    Some(Summary::new(Phase::Running, Reason::AsWanted, message).waiting())
}

/// Starts the update early if a member's image can't be pulled, because the new default image may fix that.
pub fn start_if_image_missing(world: &World) -> Option<Decision> {
    let lacks_image = |member: &Member| {
        let pod = member.pod.as_ref().filter(|pod| pod::lacks_image(pod));
        let created = pod.and_then(|pod| pod.metadata.creation_timestamp.as_ref());
        created.is_some_and(|created| world.now.duration_since(created.0) > IMAGE_PULL_TIMEOUT)
    };
    let is_needed = world.members.iter().any(lacks_image) && effective_default_image(world) != world.default_image;
    (is_needed && blocked_reason(world, true).is_none()).then(adopt_defaults)
}

fn adopt_defaults() -> Decision {
    let message = "the members restart with the operator's new defaults, one by one";
    Summary::new(Phase::Changing, Reason::RollingOut, message).with_step(Step::AdoptDefaults)
}

/// Returns why the update can't start.
fn blocked_reason(world: &World, is_urgent: bool) -> Option<String> {
    cluster_blocker(world, is_urgent)
        .or_else(|| Some(canary::blocked_reason(&world.fleet, &world.cluster, world.now)?.to_string()))
}

/// Returns why the canary rollout blocks an update that could otherwise start.
pub fn fleet_blocker(world: &World) -> Option<canary::BlockedReason> {
    let is_ready = is_due(world) && cluster_blocker(world, false).is_none();
    is_ready.then(|| canary::blocked_reason(&world.fleet, &world.cluster, world.now))?
}

/// Returns why the cluster itself isn't ready for the update. An urgent update ignores maintenance windows and pod
/// readiness.
fn cluster_blocker(world: &World, is_urgent: bool) -> Option<String> {
    let (maintenance, id) = (&world.cluster.spec.maintenance, &world.fleet.defaults_id);
    if maintenance.updates == Updates::Approved && maintenance.approved_update.as_ref() != Some(id) {
        return Some(format!("it needs your approval: set spec.maintenance.approvedUpdate to {id:?}"));
    }
    if let Some(refusal) = version::rejection_reason(world, &desired::pod::image(&world.cluster, &world.default_image))
    {
        return Some(refusal);
    }
    // Fewer than three in-memory members can't be restarted without data loss, so the update would never finish and
    // would block other clusters.
    if !world.has_volumes() && world.desired_replicas() < 3 {
        return Some("its data is in memory, and a restart would lose it; scale to 3 members first".to_owned());
    }
    if !is_urgent {
        match window::next_opening(maintenance, world.now) {
            Ok(None) => {}
            Ok(Some(opens)) => return Some(format!("the next maintenance window opens at {opens}")),
            Err(why) => return Some(why),
        }
        if !world.members.iter().all(is_ready) {
            return Some("all pods must be ready first".to_owned());
        }
    }
    None
}

fn is_ready(member: &Member) -> bool {
    member.pod.as_ref().is_some_and(pod::is_ready)
}

/// Computes `status.update`, the progress of the rolling update to the operator's defaults.
pub fn status(world: &World, decision: &Decision) -> Option<UpdateStatus> {
    let before = world.cluster.status.as_ref().and_then(|status| status.update.as_ref());
    if world.cluster.spec.paused {
        return before.cloned();
    }
    let id = world.fleet.defaults_id.clone();
    let same = before.filter(|before| before.id == id);
    let starts = decision.step == Some(Step::AdoptDefaults);
    if starts || is_updating(&world.cluster) {
        let is_late = same.is_some_and(|same| canary::has_timed_out(same, world.now));
        let late = || is_late.then(|| "it has taken longer than an hour".to_owned());
        let (phase, message) = if starts {
            (UpdatePhase::Running, None)
        } else if is_complete(world) {
            (UpdatePhase::Done, None)
        } else if let Some(why) = failure_reason(world, decision).or_else(late) {
            (UpdatePhase::Failed, Some(why))
        } else {
            (UpdatePhase::Running, None)
        };
        // The timeout restarts if the operator's defaults have changed again.
        let started = same.and_then(|same| same.started.clone()).unwrap_or(Time(world.now));
        let started = (phase != UpdatePhase::Done).then_some(started);
        let default_image = world.default_image.clone();
        return Some(UpdateStatus { id, phase: Some(phase), message, default_image, pods: None, started });
    }
    let (phase, message) = if is_due(world) {
        (Some(UpdatePhase::Waiting), blocked_reason(world, false))
    } else {
        (same.and_then(|same| same.phase).filter(|phase| *phase == UpdatePhase::Done), None)
    };
    let pods = has_deferred_restart(world).then(|| sample_spec_hash(world));
    Some(UpdateStatus {
        id,
        phase,
        message,
        default_image: effective_default_image(world).to_owned(),
        pods,
        started: None,
    })
}

/// Returns whether all members serve with the new defaults. A hibernated cluster starts with them.
fn is_complete(world: &World) -> bool {
    world.desired_replicas() == 0
        || world.members.iter().all(|member| is_ready(member) && !rolling_update::has_stale_spec(world, member))
}

/// Returns why the update is stuck.
fn failure_reason(world: &World, decision: &Decision) -> Option<String> {
    let summary = &decision.summary;
    if matches!(summary.reason, Reason::ObjectRefused | Reason::VersionRefused) {
        return Some(summary.message.clone());
    }
    let is_unready = |member: &&Member| {
        let since = member.pod.as_ref().and_then(pod::unready_since);
        let is_long = since.is_none_or(|since| world.now.duration_since(since) > UNREADY_TIMEOUT);
        // Ignore joining and leaving members: their failures don't fail the update.
        let stays = !pods::may_start_empty(member) && member.object.spec.leaves.is_none();
        stays && is_long && !is_ready(member) && !pods::is_starting(world, member)
    };
    let member = world.members.iter().find(is_unready)?;
    Some(format!("{} doesn't serve{}", member.name(), member.blocked_suffix(world.now)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use jiff::SignedDuration;
    use kube::ResourceExt;
    use serde_json::json;

    use crate::crd::label;
    use crate::crd::maintenance::{UpdatePhase, UpdateStatus};
    use crate::crd::status::Phase;
    use crate::crd::storage::Medium;
    use crate::crd::v1alpha1::EtcdCluster;
    use crate::observe::pod;
    use crate::plan::fixture::guards::*;
    use crate::plan::fixture::{Fault, Sim};
    use crate::plan::step::{Decision, Step};

    const NEW_IMAGE: &str = "image:v3.7.4";

    fn images(sim: &Sim) -> BTreeSet<String> {
        sim.pods.values().map(|pod| pod::image(pod).unwrap()).collect()
    }

    fn update(sim: &Sim) -> UpdateStatus {
        sim.cluster.status.as_ref().unwrap().update.clone().unwrap()
    }

    fn reconcile_times(sim: &mut Sim, times: usize) -> Decision {
        for _ in 0..times {
            sim.tick();
            sim.reconcile(Fault::None);
        }
        sim.reconcile(Fault::None)
    }

    /// Several clusters of one operator, and their statuses in its cache.
    struct SimFleet {
        sims: Vec<Sim>,
        cached: Vec<Arc<EtcdCluster>>,
    }

    impl SimFleet {
        fn new(clusters: usize) -> Self {
            let mut sims: Vec<Sim> = (0..clusters).map(|_| Sim::converged(1)).collect();
            for (number, sim) in sims.iter_mut().enumerate() {
                sim.cluster.metadata.uid = Some(number.to_string());
            }
            let cached = sims.iter().map(|sim| Arc::new(sim.cluster.clone())).collect();
            Self { sims, cached }
        }

        fn upgrade(&mut self, image: &str) {
            self.sims.iter_mut().for_each(|sim| sim.upgrade(image));
        }

        /// Reconciles each cluster once. Returns the phases of their updates.
        fn reconcile_all(&mut self) -> Vec<Option<UpdatePhase>> {
            for (number, sim) in self.sims.iter_mut().enumerate() {
                sim.fleet.clusters.clone_from(&self.cached);
                sim.tick();
                sim.reconcile(Fault::None);
                self.cached[number] = Arc::new(sim.cluster.clone());
            }
            self.sims.iter().map(|sim| update(sim).phase).collect()
        }
    }

    #[test]
    fn new_default_image_rolls_out_one_cluster_at_a_time() {
        use UpdatePhase::{Done, Running, Waiting};
        let mut fleet = SimFleet::new(3);
        fleet.upgrade(NEW_IMAGE);
        assert_eq!(fleet.reconcile_all(), [Some(Running), Some(Waiting), Some(Waiting)]);
        let waiting = fleet.sims[1].cluster.status.clone().unwrap();
        assert!(waiting.message.unwrap().contains("other clusters are first"));
        assert_eq!(waiting.phase, Some(Phase::Running), "the cluster matches its spec");
        let mut phases = Vec::new();
        while phases != [Some(Done); 3] {
            phases = fleet.reconcile_all();
            assert!(phases.iter().filter(|phase| **phase == Some(Running)).count() <= 1, "{phases:?}");
        }
        assert!(fleet.sims.iter().all(|sim| images(sim) == BTreeSet::from([NEW_IMAGE.to_owned()])));
        let before: Vec<usize> = fleet.sims.iter().map(|sim| sim.steps.len()).collect();
        fleet.reconcile_all();
        assert_eq!(fleet.sims.iter().map(|sim| sim.steps.len()).collect::<Vec<_>>(), before);
    }

    #[test]
    fn missing_default_image_affects_only_canary_cluster() {
        let mut fleet = SimFleet::new(2);
        let good = images(&fleet.sims[0]);
        fleet.upgrade("nothere:v3.7.4");
        for _ in 0..5 {
            fleet.reconcile_all();
        }
        fleet.sims.iter_mut().for_each(|sim| sim.now += SignedDuration::from_secs(100));
        assert_eq!(fleet.reconcile_all(), [Some(UpdatePhase::Failed), Some(UpdatePhase::Waiting)]);
        let why = update(&fleet.sims[0]).message.unwrap();
        assert!(why.contains("ErrImagePull"), "{why}");
        fleet.reconcile_all();
        let reported = fleet.sims[1].cluster.status.clone().unwrap().message.unwrap();
        assert!(reported.contains("it has failed for ns/a"), "{reported}");
        assert_eq!(images(&fleet.sims[1]), good);
        fleet.upgrade("image:v3.7.3");
        for _ in 0..5 {
            fleet.reconcile_all();
        }
        assert_eq!(fleet.reconcile_all(), [Some(UpdatePhase::Done), None]);
        assert!(fleet.sims.iter().all(|sim| images(sim) == good));
    }

    #[test]
    fn spec_change_keeps_old_image_while_operator_update_is_deferred() {
        let mut sim = Sim::converged(3);
        let (before, good) = (sim.steps.len(), images(&sim));
        sim.fleet.max_concurrent = 0;
        sim.upgrade(NEW_IMAGE);
        assert_eq!((sim.converge().summary.phase, sim.steps.len()), (Phase::Running, before));
        sim.cluster.spec.etcd.snapshot_count = Some(5000);
        sim.converge();
        let restarts = sim.step_kinds().split_off(before).into_iter().filter(|kind| *kind == "DeletePod").count();
        assert_eq!((restarts, images(&sim)), (3, good.clone()));
        // New members run the same image as the existing members.
        sim.scale(5);
        sim.converge();
        assert_eq!((sim.pods.len(), images(&sim)), (5, good));
    }

    /// Changes the pods as if an earlier release of the operator had created them.
    fn outdate_pods(sim: &mut Sim) {
        for pod in sim.pods.values_mut() {
            pod.annotations_mut().insert(label::INTENT.to_owned(), "earlier".to_owned());
        }
        sim.fleet.defaults_id = "next".to_owned();
    }

    #[test]
    fn pod_changes_from_operator_upgrade_wait_for_fleet_rollout() {
        let mut sim = Sim::converged(3);
        let before = sim.steps.len();
        sim.fleet.max_concurrent = 0;
        outdate_pods(&mut sim);
        reconcile_times(&mut sim, 5);
        assert_eq!((sim.steps.len(), update(&sim).phase), (before, Some(UpdatePhase::Waiting)));
        sim.fleet.max_concurrent = 1;
        sim.converge();
        assert_eq!(sim.step_kinds()[before..], ["AdoptDefaults", "DeletePod", "DeletePod", "HandOver", "DeletePod"]);
        assert_eq!(update(&sim).phase, Some(UpdatePhase::Done));

        // A spec change restarts the outdated pods without waiting for the update.
        outdate_pods(&mut sim);
        sim.fleet.max_concurrent = 0;
        sim.fleet.defaults_id = "another".to_owned();
        reconcile_times(&mut sim, 1);
        let before = sim.steps.len();
        sim.cluster.spec.etcd.snapshot_count = Some(5000);
        sim.converge();
        assert_eq!(sim.step_kinds()[before..], ["DeletePod", "DeletePod", "HandOver", "DeletePod"]);
    }

    /// The operator is upgraded before it has applied a user's spec change. The new operator must apply that change at
    /// once. Only restarts caused by the upgrade itself may be deferred.
    #[test]
    fn pending_spec_change_survives_operator_upgrade() {
        let mut sim = Sim::converged(3);
        sim.fleet.max_concurrent = 0;
        sim.cluster.spec.etcd.snapshot_count = Some(5000);
        let world = sim.world();
        let status = sim.cluster.status.as_mut().unwrap();
        status.observed_generation = world.cluster.metadata.generation;
        status.phase = Some(Phase::Changing);
        sim.fleet.defaults_id = "next".to_owned();
        let before = sim.steps.len();
        sim.converge();
        assert_eq!(sim.step_kinds()[before..], ["DeletePod", "DeletePod", "HandOver", "DeletePod"]);
    }

    #[test]
    fn operator_upgrade_without_update_status_defers_restarts() {
        for image in ["image:v3.7.3", NEW_IMAGE] {
            let mut sim = Sim::converged(3);
            let before = sim.steps.len();
            sim.cluster.status.as_mut().unwrap().update = None;
            sim.fleet.max_concurrent = 0;
            sim.upgrade(image);
            reconcile_times(&mut sim, 5);
            assert_eq!(sim.steps.len(), before);
            let waits = (image == NEW_IMAGE).then_some(UpdatePhase::Waiting);
            assert_eq!(update(&sim).phase, waits, "{image}");
        }
    }

    #[test]
    fn update_resumes_after_operator_restart() {
        let mut sim = Sim::converged(3);
        sim.upgrade(NEW_IMAGE);
        while images(&sim).len() < 2 {
            reconcile_times(&mut sim, 1);
        }
        // An update in progress resumes from the status, even if the restarted operator may start no new updates.
        sim.fleet.max_concurrent = 0;
        sim.converge();
        assert_eq!((images(&sim).len(), update(&sim).phase), (1, Some(UpdatePhase::Done)));
    }

    /// Restarting the member would lose its data, so the update could never finish and would block other clusters.
    #[test]
    fn update_does_not_start_for_single_in_memory_member() {
        let mut sim = Sim::new(1);
        sim.cluster.spec.storage.medium = Medium::Memory;
        sim.converge();
        let before = sim.steps.len();
        sim.upgrade(NEW_IMAGE);
        let reported = sim.converge().summary;
        assert!(
            reported.phase == Phase::Running && reported.message.contains("scale to 3 members first"),
            "{}",
            reported.message
        );
        assert_eq!((sim.steps.len(), update(&sim).phase), (before, Some(UpdatePhase::Waiting)));
    }

    /// Without the timeout, a stuck update would block other clusters and raise no alert.
    #[test]
    fn timed_out_update_is_reported_and_continues() {
        let mut sim = Sim::converged(3);
        sim.upgrade(NEW_IMAGE);
        reconcile_times(&mut sim, 1);
        assert_eq!(update(&sim).phase, Some(UpdatePhase::Running));
        sim.tick();
        sim.now += SignedDuration::from_mins(61);
        sim.reconcile(Fault::CrashBefore);
        let reported = update(&sim);
        assert_eq!(
            (reported.phase, reported.message.as_deref()),
            (Some(UpdatePhase::Failed), Some("it has taken longer than an hour"))
        );
        sim.converge();
        assert_eq!(update(&sim).phase, Some(UpdatePhase::Done));
    }

    #[test]
    fn update_waits_for_approval_and_maintenance_window() {
        let mut sim = Sim::converged(1);
        sim.upgrade(NEW_IMAGE);
        let id = sim.fleet.defaults_id.clone();
        let mut reported = |maintenance| {
            sim.cluster.spec.maintenance = serde_json::from_value(maintenance).unwrap();
            let decision = sim.reconcile(Fault::CrashBefore);
            (decision.step, decision.summary.message)
        };
        let (step, message) = reported(json!({"updates": "Approved", "approvedUpdate": "an earlier one"}));
        assert!(step.is_none() && message.contains(&format!("spec.maintenance.approvedUpdate to {id:?}")), "{message}");
        // The simulation starts on a Tuesday, at 22:13 UTC.
        let (step, message) = reported(json!({"windows": [{"schedule": "0 3 * * 6", "minutes": 60}]}));
        assert!(step.is_none() && message.contains("opens at 2023-11-18T03:00:00Z"), "{message}");
        let open = json!({"updates": "Approved", "approvedUpdate": id, "windows": [{"schedule": "0 22 * * 2", "minutes": 60}]});
        assert_eq!(reported(open).0, Some(Step::AdoptDefaults));
    }

    #[test]
    fn invalid_window_is_reported_without_pending_update() {
        let mut sim = Sim::converged(1);
        let windows = json!({"windows": [{"schedule": "every night", "minutes": 60}]});
        sim.cluster.spec.maintenance = serde_json::from_value(windows).unwrap();
        let reported = sim.reconcile(Fault::None).summary;
        assert!(
            reported.phase == Phase::Invalid && reported.message.contains("is not a cron expression"),
            "{}",
            reported.message
        );
    }

    /// The default image was wrong, or has been deleted from its registry.
    #[test]
    fn image_pull_failure_starts_update_outside_window() {
        let mut sim = Sim::converged(3);
        let windows = json!({"windows": [{"schedule": "0 3 * * 6", "minutes": 60}]});
        sim.cluster.spec.maintenance = serde_json::from_value(windows).unwrap();
        sim.converge();
        let member = sim.name_of(sim.follower());
        let waiting = json!([{"name": "etcd", "image": "", "imageID": "", "ready": false, "restartCount": 0,
        "state": {"waiting": {"reason": "ErrImagePull"}}}]);
        let status = sim.pods.get_mut(&member).unwrap().status.as_mut().unwrap();
        status.container_statuses = serde_json::from_value(waiting).unwrap();
        sim.upgrade(NEW_IMAGE);
        assert_eq!(sim.reconcile(Fault::None).step, None, "its registry may be back soon");
        sim.now += SignedDuration::from_mins(11);
        assert_eq!(sim.reconcile(Fault::None).step, Some(Step::AdoptDefaults));
        sim.converge();
        assert_eq!(images(&sim), BTreeSet::from([NEW_IMAGE.to_owned()]));
    }

    #[test]
    fn new_defaults_wait_for_ready_pods_and_allowed_version() {
        let upgraded = With(|world| world.default_image = NEW_IMAGE.to_owned());
        let too_new = With(|world| world.default_image = "image:v3.9.0".to_owned());
        let other_major = With(|world| status_mut(world, 0).version = "2.7.0".to_owned());
        assert_blocked_by(plans("AdoptDefaults"), &[upgraded], &[PodUnready(2), too_new, other_major]);
    }
}
