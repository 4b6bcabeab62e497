//! Updates: the operator has another default image than before, or makes pods differently, so members have to restart although their
//! resource hasn't changed. They keep their image and their pods until the cluster may [begin](super::turn), and then restart one by one. A
//! change of the resource is rolled out at once.

use jiff::SignedDuration;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::step::{Decision, Situation, Step};
use super::turn::{self, is_under_way};
use super::{presence, roll, version, window};
use crate::crd::EtcdCluster;
use crate::crd::condition::Reason;
use crate::crd::maintenance::{UpdatePhase, UpdateStatus, Updates};
use crate::crd::status::Phase;
use crate::desired::{self, member};
use crate::observe::{Member, World, pod};

/// Time for which a member may be away during an update, except while it starts. Members aren't ready during an election.
const ABSENCE: SignedDuration = SignedDuration::from_secs(60);
/// Time after which an image counts as gone. Registries have short interruptions, and limits on the number of pulls.
const PULL: SignedDuration = SignedDuration::from_mins(10);

/// Returns the default image that the cluster's members have. It changes when an update begins.
pub fn image(world: &World) -> &str {
    let (cluster, newest) = (&world.cluster, world.default_image.as_str());
    let present = present_image(cluster).filter(|_| !is_under_way(cluster));
    let differs = |present: &&str| desired::pod::image(cluster, present) != desired::pod::image(cluster, newest);
    present.filter(differs).unwrap_or(newest)
}

/// Returns the default image by which the members' images were chosen last. Returns `None` for a new cluster.
fn present_image(cluster: &EtcdCluster) -> Option<&str> {
    let status = cluster.status.as_ref().filter(|_| cluster.formed_id().is_some())?;
    // The chosen image stands for the default one, unless the resource has changed. Release 0.1 doesn't write `update`, and may have been
    // at work in between.
    let has_changed = status.observed_generation != cluster.metadata.generation;
    let noted = status.update.as_ref().filter(|_| has_changed).map(|update| update.default_image.as_str());
    noted.or(status.image.as_deref())
}

/// Returns the intent of a pod that the operator would make for this cluster. The member's name is always the same, so it changes only with
/// the resource and the operator.
fn intent(world: &World) -> String {
    let any = member::joining(&world.cluster, "any", world.cluster.spec.tls.peer.mode);
    presence::intent_of(world, &Member { object: any, pod: None, volume: None })
}

/// Returns whether members need other pods only because the operator has changed.
fn is_own_change(world: &World) -> bool {
    let cluster = &world.cluster;
    let Some(status) = cluster.status.as_ref().filter(|_| cluster.formed_id().is_some()) else { return false };
    match status.update.as_ref().filter(|update| update.id == world.fleet.defaults) {
        // Any other change since then makes other pods.
        Some(update) => update.pods.as_ref().is_some_and(|pods| *pods == intent(world)),
        // Another release has left the members as the resource wanted them, so the difference comes from the operator. In any other phase,
        // a change of the resource may have been waiting.
        None => status.observed_generation == cluster.metadata.generation && status.phase == Some(Phase::Running),
    }
}

/// Returns whether the members keep their pods until the update begins, although the operator would make others.
pub fn keeps_pods(world: &World) -> bool {
    !is_under_way(&world.cluster) && is_own_change(world)
}

/// Returns whether a member has a pod that only an update replaces.
fn has_kept_pod(world: &World) -> bool {
    is_own_change(world) && world.members.iter().any(|member| roll::is_old(world, member))
}

/// Returns whether members have to restart for an update that hasn't begun.
fn is_due(world: &World) -> bool {
    !is_under_way(&world.cluster) && (image(world) != world.default_image || has_kept_pod(world))
}

/// Begins the update of a cluster that needs nothing else, or reports why it waits.
pub fn begin(world: &World) -> Option<Decision> {
    if !is_due(world) {
        return None;
    }
    let Some(why) = obstacle(world, false) else { return Some(adopt()) };
    let message = format!("all {} members serve; an update of the operator's defaults waits: {why}", world.wanted());
    Some(Situation::new(Phase::Running, Reason::AsWanted, message).waiting())
}

/// Begins the update if a member can't run because its image is missing. The new default image may be the cure.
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

/// Returns why the update can't begin. An urgent one waits neither for a window nor for the cluster's own members.
fn obstacle(world: &World, is_urgent: bool) -> Option<String> {
    let (maintenance, id) = (&world.cluster.spec.maintenance, &world.fleet.defaults);
    if maintenance.updates == Updates::Approved && maintenance.approved_update.as_ref() != Some(id) {
        return Some(format!("it needs your approval: set spec.maintenance.approvedUpdate to {id:?}"));
    }
    if let Some(refusal) = version::refuse(world, &desired::pod::image(&world.cluster, &world.default_image)) {
        return Some(refusal);
    }
    // The members could never restart. The update would not end, and the other clusters would wait for it.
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
    turn::obstacle(&world.fleet, &world.cluster, world.now)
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
        // The time begins anew if the operator's defaults have changed again.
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

/// Returns why the update doesn't continue by itself.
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
