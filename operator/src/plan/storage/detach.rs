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

use super::volume::{PENDING, condition, is_infeasible};
use crate::crd::condition::Reason;
use crate::crd::label;
use crate::crd::status::Phase;
use crate::observe::{Etcd, Member, View, World, pod};
use crate::plan::step::{Decision, Situation};

/// Time allowed for online expansion before the member is stopped.
const IN_USE: SignedDuration = SignedDuration::from_mins(5);
/// Maximum time that a member stays stopped. Kubernetes retries within five minutes, and offline expansion takes a
/// minute or two.
const STOPPED: SignedDuration = SignedDuration::from_mins(8);
/// Substrings of CSI driver errors that mean that the volume must be detached first.
const WORDS: [&str; 5] = ["in use", "in-use", "attached", "offline", "published"];

/// Returns the changes to the EtcdMember's annotations. `None` removes an annotation.
pub fn notes(world: &World, member: &Member) -> BTreeMap<&'static str, Option<String>> {
    let has = |key: &str| member.object.annotations().contains_key(key);
    let is_growing = member.volume.as_ref().is_some_and(grows);
    let is_stopped = has(label::STOPPED) || member.pod.is_none() && waits(member, world.now);
    let wanted = [(label::GROWS, is_growing), (label::STOPPED, is_growing && is_stopped)];
    let changes = wanted.into_iter().filter(|(key, is_wanted)| has(key) != *is_wanted);
    changes.map(|(key, is_wanted)| (key, is_wanted.then(|| world.now.to_string()))).collect()
}

fn noted(member: &Member, key: &str) -> Option<Timestamp> {
    member.object.annotations().get(key)?.parse().ok()
}

/// Returns whether controller-side expansion is in progress, as opposed to the file system resize.
fn grows(claim: &PersistentVolumeClaim) -> bool {
    condition(claim, &["Resizing"]).is_some() && condition(claim, &[PENDING]).is_none() && !is_infeasible(claim)
}

/// Returns whether online expansion has timed out.
fn waits(member: &Member, now: Timestamp) -> bool {
    let Some(claim) = member.volume.as_ref().filter(|claim| grows(claim)) else { return false };
    let is_late = |since: Timestamp| now.duration_since(since) > IN_USE;
    noted(member, label::GROWS).is_some_and(is_late) && !has_other_trouble(claim)
}

/// Returns whether the CSI driver reports an error that detaching wouldn't fix.
fn has_other_trouble(claim: &PersistentVolumeClaim) -> bool {
    let trouble = condition(claim, &["ControllerResizeError"]).and_then(|trouble| trouble.message.as_ref());
    trouble.is_some_and(|trouble| !WORDS.iter().any(|word| trouble.to_lowercase().contains(word)))
}

/// Returns whether the member has to stop, so that its volume can grow.
pub fn needs_stop(member: &Member, now: Timestamp) -> bool {
    member.pod.as_ref().is_some_and(|pod| !pod::is_leaving(pod))
        && waits(member, now)
        && noted(member, label::STOPPED).is_none()
}

/// Returns whether to delay recreating the member's pod. In a cluster of three or more, quorum loss ends the delay.
pub fn stays_stopped(world: &World, member: &Member) -> bool {
    let is_spared = matches!(world.etcd, Etcd::Seen(_)) || world.wanted() < 3;
    let is_early = |since: Timestamp| world.now.duration_since(since) < STOPPED;
    member.pod.is_none() && is_spared && waits(member, world.now) && noted(member, label::STOPPED).is_none_or(is_early)
}

/// Reports a member that stays stopped.
pub fn wait(world: &World, _: &View) -> Option<Decision> {
    let member = world.members.iter().find(|member| stays_stopped(world, member))?;
    let message = format!(
        "{} is stopped for up to {} minutes, because its volume doesn't grow while it is in use",
        member.name(),
        STOPPED.as_mins()
    );
    Some(Situation::new(Phase::Changing, Reason::RollingOut, message).waiting())
}
