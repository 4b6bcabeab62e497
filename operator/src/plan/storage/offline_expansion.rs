//! Offline volume expansion: keeps a member stopped if its CSI driver expands only detached volumes. Kubernetes doesn't
//! expose which drivers do, so the operator infers it from a stalled expansion.
//!
//! EtcdMember annotations record when the expansion started and when the member stopped. They stay until the expansion
//! completes, so a volume that can't expand at all costs only one restart. The timestamp of the PVC's condition is of
//! no use, because each retry resets it.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;

use super::volume::{FS_RESIZE_PENDING, condition, is_infeasible};
use crate::crd::condition::Reason;
use crate::crd::label;
use crate::crd::status::Phase;
use crate::observe::{ClusterView, EtcdState, Member, World, pod};
use crate::plan::step::{Decision, Summary};

/// Time allowed for online expansion before the member is stopped.
const ONLINE_TIMEOUT: SignedDuration = SignedDuration::from_mins(5);
/// Maximum time that a member stays stopped. Kubernetes retries within five minutes, and offline expansion takes a
/// minute or two.
const MAX_DOWNTIME: SignedDuration = SignedDuration::from_mins(8);
/// Substrings of CSI driver errors that mean that the volume must be detached first.
const IN_USE_ERRORS: [&str; 5] = ["in use", "in-use", "attached", "offline", "published"];

/// Returns the changes to the EtcdMember's annotations. `None` removes an annotation.
pub fn annotation_changes(world: &World, member: &Member) -> BTreeMap<&'static str, Option<String>> {
    let has = |key: &str| member.object.annotations().contains_key(key);
    let is_expanding = member.pvc.as_ref().is_some_and(is_resizing);
    let is_stopped = has(label::STOPPED) || member.pod.is_none() && is_stalled(member, world.now);
    let wanted = [(label::GROWS, is_expanding), (label::STOPPED, is_expanding && is_stopped)];
    let changes = wanted.into_iter().filter(|(key, is_wanted)| has(key) != *is_wanted);
    changes.map(|(key, is_wanted)| (key, is_wanted.then(|| world.now.to_string()))).collect()
}

fn annotated_time(member: &Member, key: &str) -> Option<Timestamp> {
    member.object.annotations().get(key)?.parse().ok()
}

/// Returns whether controller-side expansion is in progress, as opposed to the file system resize.
fn is_resizing(pvc: &PersistentVolumeClaim) -> bool {
    condition(pvc, &["Resizing"]).is_some() && condition(pvc, &[FS_RESIZE_PENDING]).is_none() && !is_infeasible(pvc)
}

/// Returns whether online expansion has timed out.
fn is_stalled(member: &Member, now: Timestamp) -> bool {
    let Some(pvc) = member.pvc.as_ref().filter(|pvc| is_resizing(pvc)) else { return false };
    let is_late = |since: Timestamp| now.duration_since(since) > ONLINE_TIMEOUT;
    annotated_time(member, label::GROWS).is_some_and(is_late) && !has_other_error(pvc)
}

/// Returns whether the CSI driver reports an error that detaching wouldn't fix.
fn has_other_error(pvc: &PersistentVolumeClaim) -> bool {
    let error = condition(pvc, &["ControllerResizeError"]).and_then(|error| error.message.as_ref());
    error.is_some_and(|error| !IN_USE_ERRORS.iter().any(|word| error.to_lowercase().contains(word)))
}

/// Returns whether the member has to stop, so that its volume can grow.
pub fn needs_stop(member: &Member, now: Timestamp) -> bool {
    member.pod.as_ref().is_some_and(|pod| !pod::is_terminating(pod))
        && is_stalled(member, now)
        && annotated_time(member, label::STOPPED).is_none()
}

/// Returns whether the member must stay without a pod, so that its volume can expand while detached. If a cluster of
/// three or more members loses quorum meanwhile, the member starts again at once.
pub fn stays_stopped(world: &World, member: &Member) -> bool {
    let may_be_down = matches!(world.etcd, EtcdState::Available(_)) || world.desired_replicas() < 3;
    let is_early = |since: Timestamp| world.now.duration_since(since) < MAX_DOWNTIME;
    member.pod.is_none()
        && may_be_down
        && is_stalled(member, world.now)
        && annotated_time(member, label::STOPPED).is_none_or(is_early)
}

/// Reports a member that stays stopped.
pub fn wait(world: &World, _: &ClusterView) -> Option<Decision> {
    let member = world.members.iter().find(|member| stays_stopped(world, member))?;
    let message = format!(
        "{} is stopped for up to {} minutes, because its volume doesn't grow while it is in use",
        member.name(),
        MAX_DOWNTIME.as_mins()
    );
    Some(Summary::new(Phase::Changing, Reason::RollingOut, message).waiting())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::plan::fixture::guards::*;

    #[test]
    fn stopped_member_starts_again_when_quorum_is_lost() {
        let resizing = With(|world| {
            let member = &mut world.members[2];
            let status = json!({"conditions": [{"type": "Resizing", "status": "True"}]});
            member.pvc.as_mut().unwrap().status = from_json(status);
            annotate_member(member, label::GROWS, &world.now.to_string());
        });
        assert_blocked_by(for_member(2, stays_stopped), &[resizing, NoPod(2), HourLater], &[NoQuorum]);
    }
}
