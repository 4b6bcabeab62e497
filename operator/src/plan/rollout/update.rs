//! Rolls out new operator defaults. After an operator upgrade, the default image or the generated pods can differ
//! although the EtcdCluster is unchanged. Members keep their pods until the [canary rollout](super::turn) reaches their
//! cluster, and then restart one at a time. Spec changes don't wait for this.

use jiff::SignedDuration;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::turn::{self, is_under_way};
use super::{roll, version, window};
use crate::crd::EtcdCluster;
use crate::crd::condition::Reason;
use crate::crd::maintenance::{UpdatePhase, UpdateStatus, Updates};
use crate::crd::status::Phase;
use crate::desired::{self, member};
use crate::observe::{Member, World, pod};
use crate::plan::membership::presence;
use crate::plan::step::{Decision, Situation, Step};

/// An update fails if a member that isn't starting is unready for this long. Members are briefly unready during an
/// election.
const ABSENCE: SignedDuration = SignedDuration::from_secs(60);
/// An image counts as missing after pulls have failed for this long. Registries have brief outages and rate limits.
const PULL: SignedDuration = SignedDuration::from_mins(10);

/// Returns the default image in effect for this cluster. It changes when an update starts.
pub fn image(world: &World) -> &str {
    let (cluster, newest) = (&world.cluster, world.default_image.as_str());
    let present = present_image(cluster).filter(|_| !is_under_way(cluster));
    let differs = |present: &&str| desired::pod::image(cluster, present) != desired::pod::image(cluster, newest);
    present.filter(differs).unwrap_or(newest)
}

/// Returns the default image that was last applied, or `None` for a new cluster.
fn present_image(cluster: &EtcdCluster) -> Option<&str> {
    let status = cluster.status.as_ref().filter(|_| cluster.formed_id().is_some())?;
    // Prefer `status.image` unless the spec has changed. `status.update` can be stale, because release 82d7c89 doesn't
    // write it and may have run in between.
    let has_changed = status.observed_generation != cluster.metadata.generation;
    let noted = status.update.as_ref().filter(|_| has_changed).map(|update| update.default_image.as_str());
    noted.or(status.image.as_deref())
}

/// Returns the spec hash of a sample pod. The member name is fixed, so the hash depends only on the EtcdCluster and the
/// operator.
fn intent(world: &World) -> String {
    let any = member::joining(&world.cluster, "any", world.cluster.spec.tls.peer.mode);
    presence::intent_of(world, &Member { object: any, pod: None, volume: None })
}

/// Returns whether any difference from the desired pods is caused by the operator upgrade alone.
fn is_own_change(world: &World) -> bool {
    let cluster = &world.cluster;
    let Some(status) = cluster.status.as_ref().filter(|_| cluster.formed_id().is_some()) else { return false };
    match status.update.as_ref().filter(|update| update.id == world.fleet.defaults) {
        // A later spec change would have changed the hash.
        Some(update) => update.pods.as_ref().is_some_and(|pods| *pods == intent(world)),
        // The previous operator had fully reconciled this generation, so the upgrade causes the difference. In any
        // other phase, a spec change may have been pending.
        None => status.observed_generation == cluster.metadata.generation && status.phase == Some(Phase::Running),
    }
}

/// Returns whether restarts of outdated pods are deferred until the update starts.
pub fn keeps_pods(world: &World) -> bool {
    !is_under_way(&world.cluster) && is_own_change(world)
}

/// Returns whether any pod is outdated only because of the operator upgrade.
fn has_kept_pod(world: &World) -> bool {
    is_own_change(world) && world.members.iter().any(|member| roll::is_old(world, member))
}

/// Returns whether members have to restart for an update that hasn't started.
fn is_due(world: &World) -> bool {
    !is_under_way(&world.cluster) && (image(world) != world.default_image || has_kept_pod(world))
}

/// Starts the update of an otherwise converged cluster, or reports why it is blocked.
pub fn begin(world: &World) -> Option<Decision> {
    if !is_due(world) {
        return None;
    }
    let Some(why) = obstacle(world, false) else { return Some(adopt()) };
    let message = format!("all {} members serve; an update of the operator's defaults waits: {why}", world.wanted());
    Some(Situation::new(Phase::Running, Reason::AsWanted, message).waiting())
}

/// Starts the update early if a member's image can't be pulled, because the new default image may fix that.
pub fn rescue(world: &World) -> Option<Decision> {
    let lacks_image = |member: &Member| {
        let pod = member.pod.as_ref().filter(|pod| pod::lacks_image(pod));
        let made = pod.and_then(|pod| pod.metadata.creation_timestamp.as_ref());
        made.is_some_and(|made| world.now.duration_since(made.0) > PULL)
    };
    let is_needed = world.members.iter().any(lacks_image) && image(world) != world.default_image;
    (is_needed && obstacle(world, true).is_none()).then(adopt)
}

fn adopt() -> Decision {
    let message = "the members restart with the operator's new defaults, one by one";
    Situation::new(Phase::Changing, Reason::RollingOut, message).with(Step::AdoptDefaults)
}

/// Returns why the update can't start.
fn obstacle(world: &World, is_urgent: bool) -> Option<String> {
    own_obstacle(world, is_urgent)
        .or_else(|| Some(turn::obstacle(&world.fleet, &world.cluster, world.now)?.to_string()))
}

/// Returns why the canary rollout blocks an update that could otherwise start.
pub fn awaited_turn(world: &World) -> Option<turn::Obstacle> {
    let is_ready = is_due(world) && own_obstacle(world, false).is_none();
    is_ready.then(|| turn::obstacle(&world.fleet, &world.cluster, world.now))?
}

/// Returns why the cluster itself isn't ready for the update. An urgent update ignores maintenance windows and pod
/// readiness.
fn own_obstacle(world: &World, is_urgent: bool) -> Option<String> {
    let (maintenance, id) = (&world.cluster.spec.maintenance, &world.fleet.defaults);
    if maintenance.updates == Updates::Approved && maintenance.approved_update.as_ref() != Some(id) {
        return Some(format!("it needs your approval: set spec.maintenance.approvedUpdate to {id:?}"));
    }
    if let Some(refusal) = version::refuse(world, &desired::pod::image(&world.cluster, &world.default_image)) {
        return Some(refusal);
    }
    // These members can't restart, so the update would never finish and would block other clusters.
    if !world.has_volumes() && world.wanted() < 3 {
        return Some("its data is in memory, and a restart would lose it; scale to 3 members first".to_owned());
    }
    if !is_urgent {
        match window::opening(maintenance, world.now) {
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

/// Returns the state of the update after a decision.
pub fn status(world: &World, decision: &Decision) -> Option<UpdateStatus> {
    let before = world.cluster.status.as_ref().and_then(|status| status.update.as_ref());
    if world.cluster.spec.paused {
        return before.cloned();
    }
    let id = world.fleet.defaults.clone();
    let same = before.filter(|before| before.id == id);
    let begins = decision.step == Some(Step::AdoptDefaults);
    if begins || is_under_way(&world.cluster) {
        let is_late = same.is_some_and(|same| turn::is_late(same, world.now));
        let late = || is_late.then(|| "it has taken longer than an hour".to_owned());
        let (phase, message) = if begins {
            (UpdatePhase::Running, None)
        } else if is_over(world) {
            (UpdatePhase::Done, None)
        } else if let Some(why) = trouble(world, decision).or_else(late) {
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
        (Some(UpdatePhase::Waiting), obstacle(world, false))
    } else {
        (same.and_then(|same| same.phase).filter(|phase| *phase == UpdatePhase::Done), None)
    };
    let pods = has_kept_pod(world).then(|| intent(world));
    Some(UpdateStatus { id, phase, message, default_image: image(world).to_owned(), pods, started: None })
}

/// Returns whether all members serve with the new defaults. A hibernated cluster starts with them.
fn is_over(world: &World) -> bool {
    world.wanted() == 0 || world.members.iter().all(|member| is_ready(member) && !roll::is_old(world, member))
}

/// Returns why the update is stuck.
fn trouble(world: &World, decision: &Decision) -> Option<String> {
    let situation = &decision.situation;
    if matches!(situation.reason, Reason::ObjectRefused | Reason::VersionRefused) {
        return Some(situation.message.clone());
    }
    let is_away = |member: &&Member| {
        let since = member.pod.as_ref().and_then(pod::unready_since);
        let is_long = since.is_none_or(|since| world.now.duration_since(since) > ABSENCE);
        // Members that join or leave are replaced if they fail.
        let stays = !presence::may_begin(member) && member.object.spec.leaves.is_none();
        stays && is_long && !is_ready(member) && !presence::is_starting(world, member)
    };
    let member = world.members.iter().find(is_away)?;
    Some(format!("{} doesn't serve{}", member.name(), member.obstacle_in_brackets(world.now)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use jiff::SignedDuration;
    use kube::ResourceExt;
    use serde_json::json;

    use crate::crd::maintenance::{UpdatePhase, UpdateStatus};
    use crate::crd::status::Phase;
    use crate::crd::storage::Medium;
    use crate::crd::{EtcdCluster, label};
    use crate::observe::pod;
    use crate::plan::fixture::{Fault, Sim};
    use crate::plan::step::{Decision, Step};

    const NEXT: &str = "image:v3.7.4";

    fn images(sim: &Sim) -> BTreeSet<String> {
        sim.pods.values().map(|pod| pod::image(pod).unwrap()).collect()
    }

    fn update(sim: &Sim) -> UpdateStatus {
        sim.cluster.status.as_ref().unwrap().update.clone().unwrap()
    }

    fn look(sim: &mut Sim, times: usize) -> Decision {
        for _ in 0..times {
            sim.breathe();
            sim.reconcile(Fault::None);
        }
        sim.reconcile(Fault::None)
    }

    /// Several clusters of one operator, and their statuses in its cache.
    struct Site {
        sims: Vec<Sim>,
        cached: Vec<Arc<EtcdCluster>>,
    }

    impl Site {
        fn new(clusters: usize) -> Self {
            let mut sims: Vec<Sim> = (0..clusters).map(|_| Sim::settled(1)).collect();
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
        fn look(&mut self) -> Vec<Option<UpdatePhase>> {
            for (number, sim) in self.sims.iter_mut().enumerate() {
                sim.fleet.clusters.clone_from(&self.cached);
                sim.breathe();
                sim.reconcile(Fault::None);
                self.cached[number] = Arc::new(sim.cluster.clone());
            }
            self.sims.iter().map(|sim| update(sim).phase).collect()
        }
    }

    #[test]
    fn new_default_image_rolls_out_one_cluster_at_a_time() {
        use UpdatePhase::{Done, Running, Waiting};
        let mut site = Site::new(3);
        site.upgrade(NEXT);
        assert_eq!(site.look(), [Some(Running), Some(Waiting), Some(Waiting)]);
        let waiting = site.sims[1].cluster.status.clone().unwrap();
        assert!(waiting.message.unwrap().contains("other clusters are first"));
        assert_eq!(waiting.phase, Some(Phase::Running), "the cluster matches its spec");
        let mut phases = Vec::new();
        while phases != [Some(Done); 3] {
            phases = site.look();
            assert!(phases.iter().filter(|phase| **phase == Some(Running)).count() <= 1, "{phases:?}");
        }
        assert!(site.sims.iter().all(|sim| images(sim) == BTreeSet::from([NEXT.to_owned()])));
        let before: Vec<usize> = site.sims.iter().map(|sim| sim.done.len()).collect();
        site.look();
        assert_eq!(site.sims.iter().map(|sim| sim.done.len()).collect::<Vec<_>>(), before);
    }

    #[test]
    fn missing_default_image_affects_only_canary_cluster() {
        let mut site = Site::new(2);
        let good = images(&site.sims[0]);
        site.upgrade("nothere:v3.7.4");
        for _ in 0..5 {
            site.look();
        }
        site.sims.iter_mut().for_each(|sim| sim.now += SignedDuration::from_secs(100));
        assert_eq!(site.look(), [Some(UpdatePhase::Failed), Some(UpdatePhase::Waiting)]);
        let why = update(&site.sims[0]).message.unwrap();
        assert!(why.contains("ErrImagePull"), "{why}");
        site.look();
        let told = site.sims[1].cluster.status.clone().unwrap().message.unwrap();
        assert!(told.contains("it has failed for ns/a"), "{told}");
        assert_eq!(images(&site.sims[1]), good);
        site.upgrade("image:v3.7.3");
        for _ in 0..5 {
            site.look();
        }
        assert_eq!(site.look(), [Some(UpdatePhase::Done), None]);
        assert!(site.sims.iter().all(|sim| images(sim) == good));
    }

    #[test]
    fn spec_change_rolls_out_without_pending_default_image() {
        let mut sim = Sim::settled(3);
        let (before, good) = (sim.done.len(), images(&sim));
        sim.fleet.at_once = 0;
        sim.upgrade(NEXT);
        assert_eq!((sim.settle().situation.phase, sim.done.len()), (Phase::Running, before));
        sim.cluster.spec.etcd.snapshot_count = Some(5000);
        sim.settle();
        let restarts = sim.kinds().split_off(before).into_iter().filter(|kind| *kind == "DeletePod").count();
        assert_eq!((restarts, images(&sim)), (3, good.clone()));
        // New members run the same image as the existing members.
        sim.scale(5);
        sim.settle();
        assert_eq!((sim.pods.len(), images(&sim)), (5, good));
    }

    /// Changes the pods as if an earlier release of the operator had created them.
    fn age(sim: &mut Sim) {
        for pod in sim.pods.values_mut() {
            pod.annotations_mut().insert(label::INTENT.to_owned(), "earlier".to_owned());
        }
        sim.fleet.defaults = "next".to_owned();
    }

    #[test]
    fn pod_changes_from_operator_upgrade_wait_for_fleet_rollout() {
        let mut sim = Sim::settled(3);
        let before = sim.done.len();
        sim.fleet.at_once = 0;
        age(&mut sim);
        look(&mut sim, 5);
        assert_eq!((sim.done.len(), update(&sim).phase), (before, Some(UpdatePhase::Waiting)));
        sim.fleet.at_once = 1;
        sim.settle();
        assert_eq!(sim.kinds()[before..], ["AdoptDefaults", "DeletePod", "DeletePod", "HandOver", "DeletePod"]);
        assert_eq!(update(&sim).phase, Some(UpdatePhase::Done));

        // A spec change restarts the outdated pods without waiting for the update.
        age(&mut sim);
        sim.fleet.at_once = 0;
        sim.fleet.defaults = "another".to_owned();
        look(&mut sim, 1);
        let before = sim.done.len();
        sim.cluster.spec.etcd.snapshot_count = Some(5000);
        sim.settle();
        assert_eq!(sim.kinds()[before..], ["DeletePod", "DeletePod", "HandOver", "DeletePod"]);
    }

    /// The previous operator deferred a spec change while it replaced a member. The new operator must not mistake that
    /// change for new defaults.
    #[test]
    fn pending_spec_change_survives_operator_upgrade() {
        let mut sim = Sim::settled(3);
        sim.fleet.at_once = 0;
        sim.cluster.spec.etcd.snapshot_count = Some(5000);
        let world = sim.world();
        let status = sim.cluster.status.as_mut().unwrap();
        status.observed_generation = world.cluster.metadata.generation;
        status.phase = Some(Phase::Changing);
        sim.fleet.defaults = "next".to_owned();
        let before = sim.done.len();
        sim.settle();
        assert_eq!(sim.kinds()[before..], ["DeletePod", "DeletePod", "HandOver", "DeletePod"]);
    }

    /// Release 82d7c89 wrote no `status.update`, and restarted all clusters at once.
    #[test]
    fn operator_upgrade_without_update_status_defers_restarts() {
        for image in ["image:v3.7.3", NEXT] {
            let mut sim = Sim::settled(3);
            let before = sim.done.len();
            sim.cluster.status.as_mut().unwrap().update = None;
            sim.fleet.at_once = 0;
            sim.upgrade(image);
            look(&mut sim, 5);
            assert_eq!(sim.done.len(), before);
            let waits = (image == NEXT).then_some(UpdatePhase::Waiting);
            assert_eq!(update(&sim).phase, waits, "{image}");
        }
    }

    #[test]
    fn update_resumes_after_operator_restart() {
        let mut sim = Sim::settled(3);
        sim.upgrade(NEXT);
        while images(&sim).len() < 2 {
            look(&mut sim, 1);
        }
        // The status holds all state, so even an operator that may start no updates finishes this update.
        sim.fleet.at_once = 0;
        sim.settle();
        assert_eq!((images(&sim).len(), update(&sim).phase), (1, Some(UpdatePhase::Done)));
    }

    /// A restart would lose the data. So the update would never end, and all other clusters would wait for it.
    #[test]
    fn update_does_not_start_for_single_in_memory_member() {
        let mut sim = Sim::new(1);
        sim.cluster.spec.storage.medium = Medium::Memory;
        sim.settle();
        let before = sim.done.len();
        sim.upgrade(NEXT);
        let told = sim.settle().situation;
        assert!(told.phase == Phase::Running && told.message.contains("scale to 3 members first"), "{}", told.message);
        assert_eq!((sim.done.len(), update(&sim).phase), (before, Some(UpdatePhase::Waiting)));
    }

    /// Otherwise the update would block other clusters without any alert.
    #[test]
    fn timed_out_update_is_reported_and_continues() {
        let mut sim = Sim::settled(3);
        sim.upgrade(NEXT);
        look(&mut sim, 1);
        assert_eq!(update(&sim).phase, Some(UpdatePhase::Running));
        sim.breathe();
        sim.now += SignedDuration::from_mins(61);
        sim.reconcile(Fault::Before);
        let told = update(&sim);
        assert_eq!(
            (told.phase, told.message.as_deref()),
            (Some(UpdatePhase::Failed), Some("it has taken longer than an hour"))
        );
        sim.settle();
        assert_eq!(update(&sim).phase, Some(UpdatePhase::Done));
    }

    #[test]
    fn update_waits_for_approval_and_maintenance_window() {
        let mut sim = Sim::settled(1);
        sim.upgrade(NEXT);
        let id = sim.fleet.defaults.clone();
        let mut told = |maintenance| {
            sim.cluster.spec.maintenance = serde_json::from_value(maintenance).unwrap();
            let decision = sim.reconcile(Fault::Before);
            (decision.step, decision.situation.message)
        };
        let (step, message) = told(json!({"updates": "Approved", "approvedUpdate": "an earlier one"}));
        assert!(step.is_none() && message.contains(&format!("spec.maintenance.approvedUpdate to {id:?}")), "{message}");
        // The simulation starts on a Tuesday, at 22:13 UTC.
        let (step, message) = told(json!({"windows": [{"schedule": "0 3 * * 6", "minutes": 60}]}));
        assert!(step.is_none() && message.contains("opens at 2023-11-18T03:00:00Z"), "{message}");
        let open = json!({"updates": "Approved", "approvedUpdate": id, "windows": [{"schedule": "0 22 * * 2", "minutes": 60}]});
        assert_eq!(told(open).0, Some(Step::AdoptDefaults));
    }

    #[test]
    fn invalid_window_is_reported_without_pending_update() {
        let mut sim = Sim::settled(1);
        let windows = json!({"windows": [{"schedule": "every night", "minutes": 60}]});
        sim.cluster.spec.maintenance = serde_json::from_value(windows).unwrap();
        let told = sim.reconcile(Fault::None).situation;
        assert!(told.phase == Phase::Invalid && told.message.contains("is not a cron expression"), "{}", told.message);
    }

    /// The default image was wrong, or has been deleted from its registry.
    #[test]
    fn image_pull_failure_starts_update_outside_window() {
        let mut sim = Sim::settled(3);
        let windows = json!({"windows": [{"schedule": "0 3 * * 6", "minutes": 60}]});
        sim.cluster.spec.maintenance = serde_json::from_value(windows).unwrap();
        sim.settle();
        let member = sim.name_of(sim.follower());
        let waiting = json!([{"name": "etcd", "image": "", "imageID": "", "ready": false, "restartCount": 0,
        "state": {"waiting": {"reason": "ErrImagePull"}}}]);
        let status = sim.pods.get_mut(&member).unwrap().status.as_mut().unwrap();
        status.container_statuses = serde_json::from_value(waiting).unwrap();
        sim.upgrade(NEXT);
        assert_eq!(sim.reconcile(Fault::None).step, None, "its registry may be back soon");
        sim.now += SignedDuration::from_mins(11);
        assert_eq!(sim.reconcile(Fault::None).step, Some(Step::AdoptDefaults));
        sim.settle();
        assert_eq!(images(&sim), BTreeSet::from([NEXT.to_owned()]));
    }
}
