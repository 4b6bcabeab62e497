//! Grows volumes that are smaller than the resource says. If the resource has `storage.maxSize`, they also grow by themselves when a disk
//! is full or the quota needs more.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimCondition};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use super::{detach, quota};
use crate::crd::condition::Reason;
use crate::crd::status::Phase;
use crate::desired::quantity;
use crate::observe::{Alarm, Etcd, Member, View, World, pod};
use crate::plan::step::{Decision, Situation, Step};

/// Condition of a claim whose disk has grown, but not its file system.
pub(crate) const PENDING: &str = "FileSystemResizePending";
/// Time in which the kubelet enlarges the file system of a mounted volume, if its storage class allows that.
const MOUNTED: SignedDuration = SignedDuration::from_secs(120);
/// Time in which Kubernetes notes in a claim that it enlarges the volume.
const NOTED: SignedDuration = SignedDuration::from_secs(60);
/// Factor by which volumes grow when a disk is full.
const GROWTH: f64 = 1.5;
/// Time after a growth in which a full disk doesn't count. A server that has ended because of it may wait for minutes until it starts
/// again.
const PAUSE: SignedDuration = SignedDuration::from_mins(10);

/// Asks for more space for the next volume. The storage class decides whether it grows, and the member keeps running.
pub fn grow(world: &World, view: &View) -> Option<Decision> {
    let (step, message) = next_growth(world, quota::wanted(world, view))?;
    Some(Situation::new(Phase::Changing, Reason::GrowingVolumes, message).with(step))
}

/// Returns the request for more space for the next volume, and describes it. `quota` is the size in bytes that the database may reach soon.
pub fn next_growth(world: &World, quota: Option<i64>) -> Option<(Step, String)> {
    let size = wanted(world, quota);
    if world.refused_sizes.contains(&size) {
        return None;
    }
    let bytes = quantity::bytes(&size)?;
    let asks = |claim: &PersistentVolumeClaim| requested(claim).and_then(quantity::bytes);
    if claims(world).any(|claim| is_infeasible(claim) && asks(claim) == Some(bytes)) {
        return None;
    }
    let is_small = |claim: &&PersistentVolumeClaim| {
        // Kubernetes lets a request that the driver has refused fall to any size above the volume's.
        let asked = if is_infeasible(claim) { provided(claim).and_then(quantity::bytes) } else { asks(claim) };
        claim.metadata.deletion_timestamp.is_none() && asked.is_some_and(|asked| asked < bytes)
    };
    let volume = claims(world).find(is_small)?.metadata.name.clone().unwrap_or_default();
    let message = format!("{volume} grows to {}", size.0);
    Some((Step::GrowVolume { volume, size }, message))
}

/// Returns whether the driver has refused the requested size for good, for example because it exceeds its largest disk.
pub(crate) fn is_infeasible(claim: &PersistentVolumeClaim) -> bool {
    let state = claim.status.as_ref().and_then(|status| status.allocated_resource_statuses.as_ref()?.get("storage"));
    // Kubernetes wrote `Failed` until release 1.30.
    state.is_some_and(|state| state.ends_with("Infeasible") || state.ends_with("Failed"))
}

/// Describes a volume that is smaller than `spec.storage.size`, because its driver has refused that size.
pub fn refusal(world: &World) -> Option<String> {
    let size = &world.cluster.spec.storage.size;
    let is_small = |claim: &PersistentVolumeClaim| provided(claim).and_then(quantity::bytes) < quantity::bytes(size);
    let claim = claims(world).find(|claim| is_infeasible(claim) && is_small(claim))?;
    let name = claim.metadata.name.as_deref().unwrap_or_default();
    Some(format!(
        "lower spec.storage.size: the driver can't enlarge {name} to {}{}",
        requested(claim)?.0,
        trouble(claim)
    ))
}

/// Returns the driver's error in parentheses, or an empty text.
fn trouble(claim: &PersistentVolumeClaim) -> String {
    let trouble = condition(claim, &["ControllerResizeError", "NodeResizeError"]);
    trouble.and_then(|found| Some(format!(" ({})", found.message.as_ref()?))).unwrap_or_default()
}

fn claims(world: &World) -> impl Iterator<Item = &PersistentVolumeClaim> {
    world.members.iter().filter_map(|member| member.volume.as_ref())
}

/// Returns the size that all volumes should have.
fn wanted(world: &World, quota: Option<i64>) -> Quantity {
    let storage = &world.cluster.spec.storage;
    let Some(limit) = storage.max_size.as_ref().filter(|_| world.refused_sizes.is_empty()) else {
        return storage.size.clone();
    };
    let present = quantity::largest(
        claims(world)
            .filter(|claim| !is_infeasible(claim))
            .filter_map(requested)
            .cloned()
            .chain([storage.size.clone()]),
    );
    let more = present.as_ref().filter(|_| is_full(world)).and_then(quantity::bytes);
    let more = more.map(|bytes| quantity::of(bytes * GROWTH));
    // The other half is for the log, and for the copy that a defragmentation makes.
    let for_quota = quota.map(|bytes| quantity::of(2.0 * bytes as f64));
    match quantity::largest(more.into_iter().chain(for_quota).chain(present)) {
        Some(size) if quantity::bytes(&size) <= quantity::bytes(limit) => size,
        _ => limit.clone(),
    }
}

/// Returns whether a member lacks space on its disk, although the last growth has had time to help.
fn is_full(world: &World) -> bool {
    let has_alarm = match &world.etcd {
        Etcd::Seen(view) => view.alarms().iter().any(|(alarm, _)| *alarm == Alarm::FullDisk),
        Etcd::NoMembers | Etcd::Silent(_) => false,
    };
    let has_ended = || world.members.iter().any(|member| member.pod.as_ref().is_some_and(pod::lacks_space));
    since_growth(world).is_none_or(|time| time > PAUSE)
        && !claims(world).any(|claim| is_growing(world, claim))
        && (has_alarm || has_ended())
}

/// Returns the time since the operator last asked for a larger volume.
fn since_growth(world: &World) -> Option<SignedDuration> {
    let grown = world.cluster.status.as_ref()?.maintenance.as_ref()?.volumes_grown.as_ref()?;
    Some(world.now.duration_since(grown.0))
}

/// Returns the first true condition of one of these types.
pub(crate) fn condition<'a>(
    claim: &'a PersistentVolumeClaim,
    types: &[&str],
) -> Option<&'a PersistentVolumeClaimCondition> {
    let mut conditions = claim.status.as_ref()?.conditions.iter().flatten();
    conditions.find(|condition| types.contains(&condition.type_.as_str()) && condition.status == "True")
}

/// Returns whether the member has to restart because its storage class enlarges volumes or file systems only while no pod uses them. For a
/// file system, one restart is enough, so a pod that was created after Kubernetes had begun to wait for it stays.
pub fn needs_restart(member: &Member, now: Timestamp) -> bool {
    let pending = member.volume.as_ref().and_then(|claim| condition(claim, &[PENDING]));
    let since = pending.and_then(|pending| pending.last_transition_time.as_ref());
    let pod = member.pod.as_ref().filter(|pod| !pod::is_leaving(pod));
    let made = pod.and_then(|pod| pod.metadata.creation_timestamp.as_ref());
    since.zip(made).is_some_and(|(since, made)| made.0 < since.0 && now.duration_since(since.0) > MOUNTED)
        || detach::needs_stop(member, now)
}

/// Returns whether Kubernetes is enlarging the volume.
fn is_growing(world: &World, claim: &PersistentVolumeClaim) -> bool {
    let lacks = provided(claim).zip(requested(claim)).is_some_and(|(has, wanted)| {
        quantity::bytes(has).zip(quantity::bytes(wanted)).is_some_and(|(has, wanted)| has < wanted)
    });
    let is_noted = condition(claim, &["Resizing", PENDING]).is_some();
    !is_infeasible(claim) && (is_noted || lacks && since_growth(world).is_some_and(|time| time < NOTED))
}

/// Describes the growth of a volume that Kubernetes is still enlarging.
pub fn progress(world: &World) -> Option<String> {
    let claim = claims(world).find(|claim| is_growing(world, claim))?;
    let name = claim.metadata.name.as_deref().unwrap_or_default();
    let sizes = provided(claim).zip(requested(claim)).map(|(has, wanted)| format!(" from {} to {}", has.0, wanted.0));
    Some(format!("Kubernetes enlarges {name}{}{}", sizes.unwrap_or_default(), trouble(claim)))
}

/// Reports a volume that Kubernetes is still enlarging.
pub fn wait(world: &World) -> Option<Decision> {
    let message = format!("all members serve; {}", progress(world)?);
    Some(Situation::new(Phase::Changing, Reason::GrowingVolumes, message).waiting())
}

/// Returns the size that each volume has at least. A volume is smaller than its claim asks for if the storage class can't enlarge it, and
/// larger if the class has no smaller ones.
pub fn size(world: &World) -> Option<Quantity> {
    let sizes = claims(world).flat_map(|claim| requested(claim).into_iter().chain(provided(claim)));
    let sizes = sizes.filter_map(|size| Some((quantity::bytes(size)?, size)));
    sizes.min_by(|(one, _), (other, _)| one.total_cmp(other)).map(|(_, size)| size.clone())
}

/// Returns the same size in bytes.
pub fn smallest(world: &World) -> Option<f64> {
    size(world).as_ref().and_then(quantity::bytes)
}

fn requested(claim: &PersistentVolumeClaim) -> Option<&Quantity> {
    claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?.get("storage")
}

fn provided(claim: &PersistentVolumeClaim) -> Option<&Quantity> {
    claim.status.as_ref()?.capacity.as_ref()?.get("storage")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::plan::fixture::Sim;
    use crate::plan::next;

    #[test]
    fn a_size_that_the_driver_refuses_blocks_nothing_and_can_be_lowered() {
        let mut world = Sim::settled(3).world();
        let before = world.cluster.spec.storage.size.clone();
        let claim = world.members[0].volume.as_mut().unwrap();
        claim.spec.as_mut().unwrap().resources =
            serde_json::from_value(json!({"requests": {"storage": "100Ti"}})).unwrap();
        claim.status = serde_json::from_value(json!({"phase": "Bound", "capacity": {"storage": before},
            "allocatedResourceStatuses": {"storage": "ControllerResizeInfeasible"}, "conditions": [{"type": "Resizing", "status": "True"}]}))
        .unwrap();
        assert_eq!((next(&world).situation.phase, refusal(&world)), (Phase::Running, None));
        world.cluster.spec.storage.size = Quantity("100Ti".to_owned());
        assert!(next_growth(&world, None).is_none() && progress(&world).is_none());
        assert!(refusal(&world).unwrap().starts_with("lower spec.storage.size"));
        world.cluster.spec.storage.size = Quantity("100Gi".to_owned());
        let volume = crate::desired::name::volume(&world.members[0].name());
        assert_eq!(next(&world).step, Some(Step::GrowVolume { volume, size: Quantity("100Gi".to_owned()) }));
    }
}
