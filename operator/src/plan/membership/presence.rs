//! Decides which members need a pod and a PVC, and which receive client traffic.

use jiff::SignedDuration;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use super::readdress;
use crate::crd::label;
use crate::crd::member::Begins;
use crate::desired;
use crate::desired::backup::origin::{From, Lack};
use crate::desired::pod::Build;
use crate::observe::{Etcd, Member, View, World, pod};
use crate::plan::recovery::{migrate, recover, restore, revive};
use crate::plan::rollout::version;
use crate::plan::storage::{detach, volume};

/// Returns whether the cluster has removed this member. Returns false if the member list isn't available: the member may be needed for a
/// quorum then.
pub fn is_forgotten(world: &World, member: &Member) -> bool {
    match &world.etcd {
        Etcd::Seen(view) => {
            // A member recreated from a retained PVC has no id until it responds, so match it by name.
            let is_missed = || revive::is_unknown(member) && view.rows.iter().all(|row| row.name != member.name());
            member.row(&view.rows).is_none() && (member.id().is_some() || is_missed())
        }
        Etcd::NoMembers | Etcd::Silent(_) => false,
    }
}

/// Returns whether the member should have a pod.
pub fn wants_pod(world: &World, member: &Member) -> bool {
    // Data in memory is lost when the pod terminates.
    let is_kept = if world.has_volumes() { member.volume.is_some() } else { member.pod.is_some() };
    let has_data = is_kept || may_begin(member);
    world.wanted() > 0
        && may_run_now(world, member)
        && member.object.spec.initial_cluster.is_some()
        && !is_forgotten(world, member)
        && has_data
        && lack(world, member).is_none()
        && !revive::is_gathering(world)
        && !restore::is_taken_back(world, member)
}

/// Returns why the member's bootstrap source is unavailable.
pub fn lack<'a>(world: &'a World, member: &Member) -> Option<&'a Lack> {
    match &world.from {
        From::Missing(lack) if member.object.spec.begins == Begins::Forming && !member.has_fetched() => Some(lack),
        _ => None,
    }
}

pub fn pod_of(world: &World, member: &Member) -> Pod {
    let image = version::choose(world).image;
    world.platform.fit(desired::pod::pod(&world.cluster, &member.object, &build(world, member, &image)))
}

/// Returns the spec hash of the member's desired pod.
pub fn intent_of(world: &World, member: &Member) -> String {
    let image = version::choose(world).image;
    desired::pod::intent(&world.cluster, &member.object, &build(world, member, &image))
}

fn build<'a>(world: &'a World, member: &Member, image: &'a str) -> Build<'a> {
    Build {
        image,
        restart_for: world.certificates.restart_for.as_deref(),
        certificates: world.certificates.hash.as_deref(),
        has_peer_certificates: readdress::needs_certificates(world),
        from: if member.has_fetched() { &From::Nothing } else { &world.from },
        worker_image: &world.worker_image,
        volume_bytes: volume::smallest(world),
    }
}

/// Returns whether a pod has to be created for the member.
pub fn lacks_pod(world: &World, member: &Member) -> bool {
    member.pod.is_none() && wants_pod(world, member) && !detach::stays_stopped(world, member)
}

/// Returns the members that are starting, or will start once their old pods have terminated. Their health isn't known
/// yet.
pub fn starting(world: &World) -> impl Iterator<Item = &Member> {
    world.members.iter().filter(move |member| is_starting(world, member))
}

/// Returns whether the member is starting, or will start once its old pod has terminated.
pub fn is_starting(world: &World, member: &Member) -> bool {
    // A slow start has the same timeout as an unreachable member.
    let limit = SignedDuration::from_secs(world.cluster.spec.repair.member_unreachable_after_seconds);
    let comes_back = || world.has_volumes() && (member.has_claim() || member.kept_disk().is_some());
    match &member.pod {
        Some(pod) if pod::is_leaving(pod) => !pod::is_out_of_reach(pod, world.now) && comes_back(),
        Some(pod) => pod::is_starting(pod, world.now, limit),
        // A retained PV without a PVC is about to get a new PVC.
        None => wants_pod(world, member) || member.volume.is_none() && member.kept_disk().is_some(),
    }
}

/// Returns whether the certificate files in the pod may be older than the Secrets.
pub fn has_old_files(world: &World, pod: &Pod) -> bool {
    let is_noted = |hash: &String| pod.annotations().get(label::CERTIFICATES) == Some(hash);
    pod.metadata.deletion_timestamp.is_none() && world.certificates.hash.as_ref().is_some_and(|hash| !is_noted(hash))
}

/// Returns whether the pod lacks the cluster autoscaler's `safe-to-evict` annotation. Release 82d7c89 created pods
/// without it.
pub fn holds_its_node(world: &World, pod: &Pod) -> bool {
    desired::pod::may_move(&world.cluster) && !pod::is_leaving(pod) && !pod.annotations().contains_key(label::EVICTABLE)
}

/// Returns whether the member may run now. During disaster recovery only the survivor runs, and only after all other
/// members have stopped.
fn may_run_now(world: &World, member: &Member) -> bool {
    let Some(survivor) = recover::survivor(world) else { return true };
    let is_gone = |other: &Member| other.pod.as_ref().is_none_or(|pod| pod::is_out_of_reach(pod, world.now));
    let mut others = world.members.iter().filter(|other| other.name() != survivor.name());
    member.name() == survivor.name() && others.all(is_gone)
}

/// Returns whether to create a PVC for the member. A member that has had data never gets an empty PVC.
pub fn wants_volume(world: &World, member: &Member) -> bool {
    world.has_volumes() && member.volume.is_none() && may_begin(member) && wants_pod(world, member)
}

/// Returns whether the pod still has the initial cluster state `new` although its member has served. On an empty
/// volume, it would bootstrap a second cluster with the same ids.
pub fn could_form_again(member: &Member) -> bool {
    let is_new = |pod: &Pod| pod.annotations().get(label::STATE).is_some_and(|state| state == desired::pod::NEW);
    member.object.spec.begins != Begins::Forming && member.pod.as_ref().is_some_and(is_new)
}

/// Returns whether the client Service should select the member. Members marked for removal are drained first.
pub fn takes_clients(world: &World, view: &View, member: &Member) -> bool {
    may_take_clients(world, member) && member.row(&view.rows).is_some_and(|row| !row.is_learner && !row.name.is_empty())
}

/// Returns whether the member served clients when the member list was last available. Its new pod must join the Service
/// even while the operator can't read the list.
pub fn has_taken_clients(world: &World, member: &Member) -> bool {
    may_take_clients(world, member) && member.object.spec.begins == Begins::Joined
}

fn may_take_clients(world: &World, member: &Member) -> bool {
    member.object.spec.leaves.is_none() && !migrate::is_under_way(&world.cluster) && !restore::is_provisional(member)
}

/// Returns whether the member hasn't served yet, and so may start without data.
pub fn may_begin(member: &Member) -> bool {
    matches!(member.object.spec.begins, Begins::Forming | Begins::Joining)
}
