//! Volume expansion (PVC resize, storage autoscaling). PVCs are expanded to `storage.size`. With `storage.maxSize`,
//! they also expand automatically when a disk is full or the backend quota needs more space.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimCondition};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use super::{history, offline_expansion, quota};
use crate::crd::condition::Reason;
use crate::crd::member::Begins;
use crate::crd::status::Phase;
use crate::desired::quantity;
use crate::desired::volume::FILE_SYSTEM_FACTOR;
use crate::observe::{Alarm, ClusterView, EtcdState, Member, World, pod};
use crate::plan::step::{Decision, Step, Summary};

/// PVC condition: the volume has been expanded, but its file system hasn't.
pub(crate) const FS_RESIZE_PENDING: &str = "FileSystemResizePending";
/// Time allowed for the kubelet to resize a mounted file system before the member is restarted.
const FS_RESIZE_TIMEOUT: SignedDuration = SignedDuration::from_secs(120);
/// Time allowed for Kubernetes to set the `Resizing` condition on a PVC.
const RESIZE_START_TIMEOUT: SignedDuration = SignedDuration::from_secs(60);
/// Factor by which volumes grow when a disk is full.
const EXPANSION_FACTOR: f64 = 1.5;
/// Disk-full reports are ignored for this long after an expansion, because a crashed server can stay in
/// CrashLoopBackOff for minutes.
const EXPANSION_COOLDOWN: SignedDuration = SignedDuration::from_mins(10);

/// Expands the next PVC while its member keeps running. The storage class must allow expansion.
pub fn expand(world: &World, view: &ClusterView) -> Option<Decision> {
    if let Some(compaction) = history::compact_before_growth(world, view) {
        return Some(compaction);
    }
    let (step, message) = next_expansion(world, quota::next_quota(world, view))?;
    Some(Summary::new(Phase::Changing, Reason::GrowingVolumes, message).with_step(step))
}

/// Expands the PVC of a first member, which may be too small for its backup. Kubernetes expands only a bound PVC.
pub fn expand_before_bootstrap(world: &World) -> Option<Decision> {
    let is_first = |member: &Member| member.object.spec.begins == Begins::Forming;
    let may_grow = world.members.iter().all(is_first) && pvcs(world).all(|pvc| capacity(pvc).is_some());
    let (step, message) = next_expansion(world, None).filter(|_| may_grow)?;
    Some(Summary::new(Phase::Forming, Reason::GrowingVolumes, message).with_step(step))
}

/// Returns the next PVC expansion and its description. `quota` is the upcoming backend quota in bytes.
pub fn next_expansion(world: &World, quota: Option<i64>) -> Option<(Step, String)> {
    let size = desired_size(world, quota);
    if world.refused_sizes.contains(&size) {
        return None;
    }
    let bytes = quantity::bytes(&size)?;
    let requested_bytes = |pvc: &PersistentVolumeClaim| requested(pvc).and_then(quantity::bytes);
    if pvcs(world).any(|pvc| is_infeasible(pvc) && requested_bytes(pvc) == Some(bytes)) {
        return None;
    }
    let is_small = |pvc: &&PersistentVolumeClaim| {
        // After an infeasible expansion, Kubernetes allows lowering the request to any size above the current capacity.
        let current = if is_infeasible(pvc) { capacity(pvc).and_then(quantity::bytes) } else { requested_bytes(pvc) };
        pvc.metadata.deletion_timestamp.is_none() && current.is_some_and(|current| current < bytes)
    };
    let pvc = pvcs(world).find(is_small)?.metadata.name.clone().unwrap_or_default();
    let message = format!("{pvc} grows to {}", size.0);
    Some((Step::ExpandPvc { pvc, size }, message))
}

/// Returns whether the CSI driver has permanently rejected the requested size, for example because it exceeds the
/// maximum.
pub(crate) fn is_infeasible(pvc: &PersistentVolumeClaim) -> bool {
    let state = pvc.status.as_ref().and_then(|status| status.allocated_resource_statuses.as_ref()?.get("storage"));
    // Kubernetes wrote `Failed` until release 1.30.
    state.is_some_and(|state| state.ends_with("Infeasible") || state.ends_with("Failed"))
}

/// Describes a volume that is smaller than `spec.storage.size`, because its driver has refused that size.
pub fn infeasible_message(world: &World) -> Option<String> {
    let size = &world.cluster.spec.storage.size;
    let is_small = |pvc: &PersistentVolumeClaim| capacity(pvc).and_then(quantity::bytes) < quantity::bytes(size);
    let pvc = pvcs(world).find(|pvc| is_infeasible(pvc) && is_small(pvc))?;
    let name = pvc.metadata.name.as_deref().unwrap_or_default();
    Some(format!(
        "lower spec.storage.size: the CSI driver can't expand {name} to {}{}",
        requested(pvc)?.0,
        resize_error(pvc)
    ))
}

/// Returns the CSI driver's error in parentheses, or an empty string.
fn resize_error(pvc: &PersistentVolumeClaim) -> String {
    let resize_error = condition(pvc, &["ControllerResizeError", "NodeResizeError"]);
    resize_error.and_then(|found| Some(format!(" ({})", found.message.as_ref()?))).unwrap_or_default()
}

pub(super) fn pvcs(world: &World) -> impl Iterator<Item = &PersistentVolumeClaim> {
    world.members.iter().filter_map(|member| member.pvc.as_ref())
}

/// Returns the size that all volumes should have.
fn desired_size(world: &World, quota: Option<i64>) -> Quantity {
    let storage = &world.cluster.spec.storage;
    let Some(limit) = storage.max_size.as_ref().filter(|_| world.refused_sizes.is_empty()) else {
        return storage.size.clone();
    };
    let present = quantity::largest(
        pvcs(world).filter(|pvc| !is_infeasible(pvc)).filter_map(requested).cloned().chain([storage.size.clone()]),
    );
    let more = present.as_ref().filter(|_| is_full(world)).and_then(quantity::bytes);
    let missing = world.members.iter().filter_map(|member| pod::missing_bytes(member.pod.as_ref()?)).max();
    let missing = FILE_SYSTEM_FACTOR * missing.unwrap_or_default() as f64;
    let more = more.map(|bytes| quantity::from_bytes((bytes * EXPANSION_FACTOR).max(bytes + missing)));
    // The quota gets half of the volume. The rest is for the WAL, and for the copy that defragmentation creates.
    let for_quota = quota.map(|bytes| quantity::from_bytes(2.0 * bytes as f64));
    match quantity::largest(more.into_iter().chain(for_quota).chain(present)) {
        Some(size) if quantity::bytes(&size) <= quantity::bytes(limit) => size,
        _ => limit.clone(),
    }
}

/// Returns whether a member's disk is full although the last expansion has had time to take effect.
pub fn is_full(world: &World) -> bool {
    let has_alarm = match &world.etcd {
        EtcdState::Available(view) => view.alarms().iter().any(|(alarm, _)| *alarm == Alarm::DiskFull),
        EtcdState::NoMembers | EtcdState::Unavailable(_) => false,
    };
    let has_crashed = || world.members.iter().any(|member| member.pod.as_ref().is_some_and(pod::is_disk_full));
    since_expansion(world).is_none_or(|time| time > EXPANSION_COOLDOWN)
        && !pvcs(world).any(|pvc| is_expanding(world, pvc))
        && (has_alarm || has_crashed())
}

/// Returns the time since the operator last requested an expansion.
fn since_expansion(world: &World) -> Option<SignedDuration> {
    let grown = world.cluster.status.as_ref()?.maintenance.as_ref()?.volumes_grown.as_ref()?;
    Some(world.now.duration_since(grown.0))
}

/// Returns the first true condition of one of these types.
pub(crate) fn condition<'a>(
    pvc: &'a PersistentVolumeClaim,
    types: &[&str],
) -> Option<&'a PersistentVolumeClaimCondition> {
    let mut conditions = pvc.status.as_ref()?.conditions.iter().flatten();
    conditions.find(|condition| types.contains(&condition.type_.as_str()) && condition.status == "True")
}

/// Returns whether the member must restart to complete a volume expansion. Some volumes grow only while detached, and
/// some file systems only when remounted. A pod created after the file system resize became pending has already
/// remounted it, and isn't restarted again.
pub fn needs_restart(member: &Member, now: Timestamp) -> bool {
    let pending = member.pvc.as_ref().and_then(|pvc| condition(pvc, &[FS_RESIZE_PENDING]));
    let since = pending.and_then(|pending| pending.last_transition_time.as_ref());
    let pod = member.pod.as_ref().filter(|pod| !pod::is_terminating(pod));
    let created = pod.and_then(|pod| pod.metadata.creation_timestamp.as_ref());
    since
        .zip(created)
        .is_some_and(|(since, created)| created.0 < since.0 && now.duration_since(since.0) > FS_RESIZE_TIMEOUT)
        || offline_expansion::needs_stop(member, now)
}

fn is_expanding(world: &World, pvc: &PersistentVolumeClaim) -> bool {
    let lacks = capacity(pvc).zip(requested(pvc)).is_some_and(|(has, wanted)| {
        quantity::bytes(has).zip(quantity::bytes(wanted)).is_some_and(|(has, wanted)| has < wanted)
    });
    let has_condition = condition(pvc, &["Resizing", FS_RESIZE_PENDING]).is_some();
    !is_infeasible(pvc)
        && (has_condition || lacks && since_expansion(world).is_some_and(|time| time < RESIZE_START_TIMEOUT))
}

/// Describes an expansion in progress.
pub fn progress(world: &World) -> Option<String> {
    let pvc = pvcs(world).find(|pvc| is_expanding(world, pvc))?;
    let name = pvc.metadata.name.as_deref().unwrap_or_default();
    let sizes = capacity(pvc).zip(requested(pvc)).map(|(has, wanted)| format!(" from {} to {}", has.0, wanted.0));
    Some(format!("Kubernetes is expanding {name}{}{}", sizes.unwrap_or_default(), resize_error(pvc)))
}

/// Reports an expansion in progress.
pub fn wait(world: &World) -> Option<Decision> {
    let message = format!("all members serve; {}", progress(world)?);
    Some(Summary::new(Phase::Changing, Reason::GrowingVolumes, message).waiting())
}

/// Returns the smallest request or capacity among the PVCs. Capacity is below the request if the storage class can't
/// expand, and above it if the class rounds up.
pub fn min_size(world: &World) -> Option<Quantity> {
    let sizes = pvcs(world).flat_map(|pvc| requested(pvc).into_iter().chain(capacity(pvc)));
    let sizes = sizes.filter_map(|size| Some((quantity::bytes(size)?, size)));
    sizes.min_by(|(one, _), (other, _)| one.total_cmp(other)).map(|(_, size)| size.clone())
}

/// Returns [`min_size`] in bytes.
pub fn min_size_bytes(world: &World) -> Option<f64> {
    min_size(world).as_ref().and_then(quantity::bytes)
}

fn requested(pvc: &PersistentVolumeClaim) -> Option<&Quantity> {
    pvc.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?.get("storage")
}

fn capacity(pvc: &PersistentVolumeClaim) -> Option<&Quantity> {
    pvc.status.as_ref()?.capacity.as_ref()?.get("storage")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::plan::fixture::Sim;
    use crate::plan::fixture::guards::*;
    use crate::plan::next;

    #[test]
    fn pvc_size_rejected_by_csi_driver_is_reported_and_can_be_lowered() {
        let mut world = Sim::converged(3).world();
        let before = world.cluster.spec.storage.size.clone();
        let pvc = world.members[0].pvc.as_mut().unwrap();
        pvc.spec.as_mut().unwrap().resources =
            serde_json::from_value(json!({"requests": {"storage": "100Ti"}})).unwrap();
        pvc.status = serde_json::from_value(json!({"phase": "Bound", "capacity": {"storage": before},
            "allocatedResourceStatuses": {"storage": "ControllerResizeInfeasible"}, "conditions": [{"type": "Resizing", "status": "True"}]}))
        .unwrap();
        assert_eq!((next(&world).summary.phase, infeasible_message(&world)), (Phase::Running, None));
        world.cluster.spec.storage.size = Quantity("100Ti".to_owned());
        assert!(next_expansion(&world, None).is_none() && progress(&world).is_none());
        assert!(infeasible_message(&world).unwrap().starts_with("lower spec.storage.size"));
        world.cluster.spec.storage.size = Quantity("100Gi".to_owned());
        let pvc = crate::desired::name::pvc(&world.members[0].name());
        assert_eq!(next(&world).step, Some(Step::ExpandPvc { pvc, size: Quantity("100Gi".to_owned()) }));
    }

    #[test]
    fn pvc_is_not_expanded_if_deleted_or_size_was_refused() {
        let larger = With(|world| world.cluster.spec.storage.size = Quantity("9Gi".to_owned()));
        let refused = With(|world| world.refused_sizes.push(Quantity("9Gi".to_owned())));
        assert_blocked_by(has_step(expand), &[Voters(1), larger], &[refused, PvcDeleted(0)]);
    }

    #[test]
    fn full_disk_is_not_expanded_again_during_expansion() {
        let full = With(|world| {
            world.cluster.spec.storage.max_size = Some(Quantity("20Gi".to_owned()));
            status_mut(world, 0).alarms.insert((1, Alarm::DiskFull));
        });
        let resizing = With(|world| {
            let status = json!({"conditions": [{"type": "Resizing", "status": "True"}]});
            world.members[0].pvc.as_mut().unwrap().status = from_json(status);
        });
        assert_blocked_by(plans("GrowVolume"), &[full], &[resizing]);
    }

    #[test]
    fn pvc_grows_if_it_is_too_small_for_the_backup_of_the_first_member() {
        for (error, max_size, is_bound, grows) in [
            ("NoSpace", true, true, true),
            ("NoSpace", false, true, false),
            ("NoSpace", true, false, false),
            ("StoreDenied", true, true, false),
        ] {
            let mut world = Sim::converged(1).world();
            (world.cluster.status, world.etcd) = (None, EtcdState::NoMembers);
            world.cluster.spec.storage.max_size = max_size.then(|| Quantity("20Gi".to_owned()));
            let member = &mut world.members[0];
            member.object.spec.begins = Begins::Forming;
            member.pvc.as_mut().unwrap().status = is_bound.then(|| from_json(json!({"capacity": {"storage": "8Gi"}})));
            let message = format!("/data has {}", quorate_backup_report::shortage::describe(7 << 30, 16 << 30));
            let ended = json!({"exitCode": 1, "message": json!({"error": error, "message": message}).to_string()});
            let fetch = json!({"name": "quorate-backup", "state": {"terminated": ended}});
            member.pod.as_mut().unwrap().status = from_json(json!({"initContainerStatuses": [fetch]}));
            let pvc = crate::desired::name::pvc(&member.name());
            let expected = grows.then(|| Step::ExpandPvc { pvc, size: Quantity("18330Mi".to_owned()) });
            let step = next(&world).step.filter(|step| matches!(step, Step::ExpandPvc { .. }));
            assert_eq!(step, expected, "{error} {max_size} {is_bound}");
        }
    }
}
