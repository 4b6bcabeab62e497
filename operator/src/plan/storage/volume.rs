//! Volume expansion. PVCs are expanded to `storage.size`. With `storage.maxSize`, they also expand automatically when a
//! disk is full or the backend quota needs more space.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimCondition};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use super::{detach, quota};
use crate::crd::condition::Reason;
use crate::crd::status::Phase;
use crate::desired::quantity;
use crate::observe::{Alarm, Etcd, Member, View, World, pod};
use crate::plan::step::{Decision, Situation, Step};

/// PVC condition: the volume has been expanded, but its file system hasn't.
pub(crate) const PENDING: &str = "FileSystemResizePending";
/// Time allowed for the kubelet to resize a mounted file system before the member is restarted.
const MOUNTED: SignedDuration = SignedDuration::from_secs(120);
/// Time allowed for Kubernetes to set the `Resizing` condition on a PVC.
const NOTED: SignedDuration = SignedDuration::from_secs(60);
/// Factor by which volumes grow when a disk is full.
const GROWTH: f64 = 1.5;
/// Disk-full reports are ignored for this long after an expansion, because a crashed server can stay in
/// CrashLoopBackOff for minutes.
const PAUSE: SignedDuration = SignedDuration::from_mins(10);

/// Expands the next PVC while its member keeps running. The storage class must allow expansion.
pub fn grow(world: &World, view: &View) -> Option<Decision> {
    let (step, message) = next_growth(world, quota::wanted(world, view))?;
    Some(Situation::new(Phase::Changing, Reason::GrowingVolumes, message).with(step))
}

/// Returns the next PVC expansion and its description. `quota` is the upcoming backend quota in bytes.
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
        // After an infeasible expansion, Kubernetes allows lowering the request to any size above the current capacity.
        let asked = if is_infeasible(claim) { provided(claim).and_then(quantity::bytes) } else { asks(claim) };
        claim.metadata.deletion_timestamp.is_none() && asked.is_some_and(|asked| asked < bytes)
    };
    let volume = claims(world).find(is_small)?.metadata.name.clone().unwrap_or_default();
    let message = format!("{volume} grows to {}", size.0);
    Some((Step::GrowVolume { volume, size }, message))
}

/// Returns whether the CSI driver has permanently rejected the requested size, for example because it exceeds the
/// maximum.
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
        "lower spec.storage.size: the CSI driver can't expand {name} to {}{}",
        requested(claim)?.0,
        trouble(claim)
    ))
}

/// Returns the CSI driver's error in parentheses, or an empty string.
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
    // The quota gets half of the volume. The rest is for the WAL, and for the copy that defragmentation creates.
    let for_quota = quota.map(|bytes| quantity::of(2.0 * bytes as f64));
    match quantity::largest(more.into_iter().chain(for_quota).chain(present)) {
        Some(size) if quantity::bytes(&size) <= quantity::bytes(limit) => size,
        _ => limit.clone(),
    }
}

/// Returns whether a member's disk is full although the last expansion has had time to take effect.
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

/// Returns the time since the operator last requested an expansion.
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

/// Returns whether the member must restart because its volume or file system expands only offline. A file system needs
/// just one restart, so a pod created after the resize became pending is kept.
pub fn needs_restart(member: &Member, now: Timestamp) -> bool {
    let pending = member.volume.as_ref().and_then(|claim| condition(claim, &[PENDING]));
    let since = pending.and_then(|pending| pending.last_transition_time.as_ref());
    let pod = member.pod.as_ref().filter(|pod| !pod::is_leaving(pod));
    let made = pod.and_then(|pod| pod.metadata.creation_timestamp.as_ref());
    since.zip(made).is_some_and(|(since, made)| made.0 < since.0 && now.duration_since(since.0) > MOUNTED)
        || detach::needs_stop(member, now)
}

fn is_growing(world: &World, claim: &PersistentVolumeClaim) -> bool {
    let lacks = provided(claim).zip(requested(claim)).is_some_and(|(has, wanted)| {
        quantity::bytes(has).zip(quantity::bytes(wanted)).is_some_and(|(has, wanted)| has < wanted)
    });
    let is_noted = condition(claim, &["Resizing", PENDING]).is_some();
    !is_infeasible(claim) && (is_noted || lacks && since_growth(world).is_some_and(|time| time < NOTED))
}

/// Describes an expansion in progress.
pub fn progress(world: &World) -> Option<String> {
    let claim = claims(world).find(|claim| is_growing(world, claim))?;
    let name = claim.metadata.name.as_deref().unwrap_or_default();
    let sizes = provided(claim).zip(requested(claim)).map(|(has, wanted)| format!(" from {} to {}", has.0, wanted.0));
    Some(format!("Kubernetes is expanding {name}{}{}", sizes.unwrap_or_default(), trouble(claim)))
}

/// Reports an expansion in progress.
pub fn wait(world: &World) -> Option<Decision> {
    let message = format!("all members serve; {}", progress(world)?);
    Some(Situation::new(Phase::Changing, Reason::GrowingVolumes, message).waiting())
}

/// Returns the smallest request or capacity among the PVCs. Capacity is below the request if the storage class can't
/// expand, and above it if the class rounds up.
pub fn size(world: &World) -> Option<Quantity> {
    let sizes = claims(world).flat_map(|claim| requested(claim).into_iter().chain(provided(claim)));
    let sizes = sizes.filter_map(|size| Some((quantity::bytes(size)?, size)));
    sizes.min_by(|(one, _), (other, _)| one.total_cmp(other)).map(|(_, size)| size.clone())
}

/// Returns [`size`] in bytes.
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
    fn infeasible_size_blocks_nothing_and_can_be_lowered() {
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
