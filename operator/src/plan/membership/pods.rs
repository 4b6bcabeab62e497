//! Decides which members need a pod and a PVC, and which receive client traffic.

use jiff::SignedDuration;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use super::peer_tls;
use crate::crd::label;
use crate::crd::member::Begins;
use crate::desired::backup::origin::{BootstrapSource, MissingSource};
use crate::desired::pod::PodParams;
use crate::desired::{self, name};
use crate::observe::{ClusterView, EtcdState, Member, World, pod};
use crate::plan::placement;
use crate::plan::recovery::{comparison, from_pvcs, migrate, quorum_loss, restore};
use crate::plan::rollout::{takeover, version};
use crate::plan::storage::{offline_expansion, quota, volume};

/// Returns whether the cluster has removed this member. Returns false if the member list isn't available: the member
/// may be needed for a quorum then.
pub fn is_removed(world: &World, member: &Member) -> bool {
    match &world.etcd {
        EtcdState::Available(view) => {
            // A member recreated from a retained PVC has no id until it responds, so match it by name.
            let is_unlisted =
                || from_pvcs::is_unidentified(member) && view.entries.iter().all(|entry| entry.name != member.name());
            member.entry(&view.entries).is_none() && (member.id().is_some() || is_unlisted())
        }
        EtcdState::NoMembers | EtcdState::Unavailable(_) => false,
    }
}

/// Returns whether the member should have a pod.
pub fn wants_pod(world: &World, member: &Member) -> bool {
    // Data in memory is lost when the pod terminates.
    let has_storage = if world.has_volumes() { member.pvc.is_some() } else { member.pod.is_some() };
    let has_data = has_storage || may_start_empty(member);
    world.desired_replicas() > 0
        && may_run_now(world, member)
        && member.object.spec.initial_cluster.is_some()
        && !is_removed(world, member)
        && has_data
        && missing_source(world, member).is_none()
        && !from_pvcs::is_creating_members(world)
        && !restore::is_rolled_back(world, member)
}

/// Returns why the member's bootstrap source is unavailable.
pub fn missing_source<'a>(world: &'a World, member: &Member) -> Option<&'a MissingSource> {
    match &world.bootstrap_source {
        BootstrapSource::Missing(unavailable)
            if member.object.spec.begins == Begins::Forming && !member.has_fetched_backup() =>
        {
            Some(unavailable)
        }
        _ => None,
    }
}

pub fn desired_pod(world: &World, member: &Member) -> Pod {
    let image = version::choose(world).image;
    let mut pod = desired::pod::pod(&world.cluster, &member.object, &build_params(world, member, &image));
    if let Some(revert) = takeover::revert(world, member, &image) {
        desired::pod::add_revert_container(&mut pod, revert);
    }
    placement::constrain(world, member, &mut pod);
    world.platform.apply(pod)
}

/// Returns the spec hash of the member's desired pod.
pub fn desired_spec_hash(world: &World, member: &Member) -> String {
    let image = version::choose(world).image;
    desired::pod::spec_hash(&world.cluster, &member.object, &build_params(world, member, &image))
}

fn build_params<'a>(world: &'a World, member: &Member, image: &'a str) -> PodParams<'a> {
    PodParams {
        image,
        restart_hash: world.certificates.restart_hash.as_deref(),
        certificates_hash: world.certificates.hash.as_deref(),
        has_peer_certificates: peer_tls::needs_certificates(world),
        has_external_peer: world.members.iter().any(|member| name::is_external_tls(&member.object.spec.peer_url)),
        bootstrap_source: if member.has_fetched_backup() { &BootstrapSource::Empty } else { &world.bootstrap_source },
        worker_image: &world.worker_image,
        volume_bytes: volume::min_size_bytes(world),
    }
}

/// Returns whether a pod has to be created for the member.
pub fn needs_pod(world: &World, member: &Member) -> bool {
    member.pod.is_none()
        && wants_pod(world, member)
        && !offline_expansion::stays_stopped(world, member)
        && quota::fit_fetched_data(world).is_none()
}

/// Returns the members that are starting, or will start once their old pods have terminated. Their health isn't known
/// yet.
pub fn starting(world: &World) -> impl Iterator<Item = &Member> {
    world.members.iter().filter(move |member| is_starting(world, member))
}

/// Returns whether the member is starting, or will start once its old pod has terminated.
pub fn is_starting(world: &World, member: &Member) -> bool {
    let comes_back = || world.has_volumes() && (member.has_live_pvc() || member.retained_pv().is_some());
    match &member.pod {
        Some(pod) if pod::is_terminating(pod) => !pod::is_on_dead_node(pod, world.now) && comes_back(),
        Some(pod) => pod::is_starting(pod, world.now, unready_timeout(world, pod)),
        // The member will also start if its PVC is gone but its PV was retained, because the operator recreates the
        // PVC.
        None => wants_pod(world, member) || member.pvc.is_none() && member.retained_pv().is_some(),
    }
}

/// Returns how long a pod may be unready: `memberUnreachableAfterSeconds`, and more if its server has started recently
/// and may be reading or receiving a large database.
pub fn unready_timeout(world: &World, pod: &Pod) -> SignedDuration {
    let timeout = SignedDuration::from_secs(world.cluster.spec.repair.member_unreachable_after_seconds);
    let extended = timeout + world.database_read_time();
    let is_recent = pod::unready_server_start(pod).is_some_and(|start| world.now.duration_since(start) <= extended);
    if is_recent { extended } else { timeout }
}

/// Returns whether the certificate files in the pod may be older than the Secrets.
pub fn has_stale_certificates(world: &World, pod: &Pod) -> bool {
    let is_current = |hash: &String| pod.annotations().get(label::CERTIFICATES) == Some(hash);
    pod.metadata.deletion_timestamp.is_none() && world.certificates.hash.as_ref().is_some_and(|hash| !is_current(hash))
}

/// Returns false if disaster recovery requires this member to stay stopped. Only the member chosen for
/// `--force-new-cluster` may run, and only after all others have stopped.
fn may_run_now(world: &World, member: &Member) -> bool {
    let Some(survivor) = quorum_loss::survivor(world) else { return true };
    let is_gone = |other: &Member| other.pod.as_ref().is_none_or(|pod| pod::is_on_dead_node(pod, world.now));
    let mut others = world.members.iter().filter(|other| other.name() != survivor.name());
    member.name() == survivor.name() && others.all(is_gone)
}

/// Returns whether to create a PVC for the member. A member that has had data never gets an empty PVC.
pub fn needs_pvc(world: &World, member: &Member) -> bool {
    world.has_volumes() && member.pvc.is_none() && may_start_empty(member) && wants_pod(world, member)
}

/// Returns whether the pod still has the initial cluster state `new` although its member has served. On an empty
/// volume, it would bootstrap a second cluster with the same ids.
pub fn could_rebootstrap(member: &Member) -> bool {
    let is_new = |pod: &Pod| pod.annotations().get(label::STATE).is_some_and(|state| state == desired::pod::NEW);
    member.object.spec.begins != Begins::Forming && member.pod.as_ref().is_some_and(is_new)
}

/// Returns whether the client Service should select the member. Members marked for removal are drained first.
pub fn serves_clients(world: &World, view: &ClusterView, member: &Member) -> bool {
    may_serve_clients(world, member)
        && member.entry(&view.entries).is_some_and(|entry| !entry.is_learner && !entry.name.is_empty())
}

/// Returns whether the member finished joining the cluster and may still serve clients, judging by Kubernetes objects
/// alone. The operator uses this when it can't reach etcd, so that a restarted pod is still added to the client
/// Service.
pub fn has_served_clients(world: &World, member: &Member) -> bool {
    may_serve_clients(world, member) && member.object.spec.begins == Begins::Joined
}

fn may_serve_clients(world: &World, member: &Member) -> bool {
    member.object.spec.leaves.is_none()
        && !migrate::is_in_progress(&world.cluster)
        && !restore::is_provisional(member)
        && comparison::lineage_of_pvcs(world).is_none()
}

/// Returns whether the member hasn't served yet, and so may start without data.
pub fn may_start_empty(member: &Member) -> bool {
    matches!(member.object.spec.begins, Begins::Forming | Begins::Joining)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::fixture::guards::*;

    #[test]
    fn member_that_had_data_never_starts_empty() {
        assert_blocked_by(
            for_member(2, needs_pvc),
            &[Joining(2), NoPod(2), NoPvc(2)],
            &[Joined(2), Survivor(2), InMemory],
        );
        assert_blocked_by(for_member(2, needs_pod), &[NoPod(2)], &[NoPvc(2), InMemory]);
    }

    #[test]
    fn joining_member_starts_only_with_initial_cluster() {
        let unrecorded = With(|world| world.members[2].object.spec.initial_cluster = None);
        assert_blocked_by(for_member(2, needs_pod), &[Joining(2), NoPod(2)], &[unrecorded]);
    }

    #[test]
    fn missing_bootstrap_source_stops_only_first_start() {
        assert_blocked_by(for_member(0, needs_pod), &[SourceMissing, NoPod(0)], &[Forming(0)]);
    }

    #[test]
    fn survivor_starts_only_after_other_pods_have_stopped() {
        let state = [Survivor(0), NoPod(0), NoPod(1), PodTerminating(2), NoQuorum];
        assert_allowed_by(for_member(0, needs_pod), &state, &[NoPod(2), HourLater]);
    }

    #[test]
    fn member_without_id_is_not_removed_while_its_name_is_listed() {
        let other_url = With(|world| world.members[2].object.spec.peer_url = "http://other.test:2380".to_owned());
        let other_name = With(|world| view_mut(world).entries[2].name = "other".to_owned());
        assert_allowed_by(for_member(2, is_removed), &[NoId(2), other_url], &[other_name]);
    }

    #[test]
    fn clients_reach_only_voters_that_stay_and_have_all_data() {
        let serves = for_member(2, |world, member| serves_clients(world, view(world), member));
        assert_blocked_by(serves, &[], &[Learner(2), Unstarted(2), Marked(2), Migrating]);
        assert_blocked_by(for_member(2, has_served_clients), &[NoQuorum], &[Joining(2), Marked(2), Migrating]);
    }
}
