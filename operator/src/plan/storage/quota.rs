//! Raises the backend quota as the live data grows, within `storage.maxSize` or the PVCs that exist.

use super::{history, volume};
use crate::crd::condition::Reason;
use crate::crd::member::Begins;
use crate::crd::status::Phase;
use crate::desired::backup::origin::BootstrapSource;
use crate::desired::{flags, quantity, requested_storage};
use crate::observe::members::live::NEARLY_FULL_PERCENT;
use crate::observe::{ClusterView, Member, World, pod};
use crate::plan::membership::replace;
use crate::plan::step::{Decision, Step, Summary};

/// Returns the larger quota that the data needs, in bytes, if one is allowed.
pub fn next_quota(world: &World, view: &ClusterView) -> Option<i64> {
    let limit = max_quota(world)?;
    let current = flags::quota_bytes(&world.cluster, volume::min_size_bytes(world));
    grown_quota(world, current, history::needed_bytes(world, view)?, limit)
}

/// Doubles the quota until `data` bytes fit, up to `limit`. Returns `None` if it stays.
fn grown_quota(world: &World, current: i64, data: i64, limit: i64) -> Option<i64> {
    let has_space = |quota: &i64| data.saturating_mul(100) < quota.saturating_mul(NEARLY_FULL_PERCENT);
    let doubled = std::iter::successors(Some(current.max(1)), |quota| quota.checked_mul(2));
    let next = doubled.take_while(|quota| *quota < limit).find(has_space).unwrap_or(limit);
    let may_grow = world.cluster.spec.etcd.quota_backend_bytes.is_none() && world.has_volumes();
    (may_grow && !has_space(&current) && next > current).then_some(next)
}

/// Raises the quota of a new cluster whose initial data exceeds it, and restarts the first member while that still
/// imports the data. Otherwise the first write would raise NOSPACE until all members have joined and restarted.
pub fn fit_initial_data(world: &World) -> Option<Decision> {
    // Without its source, the member would get no new pod.
    let has_source = !matches!(world.bootstrap_source, BootstrapSource::Missing(_));
    let pod = first_member(world)?.pod.as_ref().filter(|pod| has_source && !pod::is_terminating(pod))?;
    // Only the pod that has fetched the data has this report, so the member restarts once.
    let data = world.restore_report()?.get("databaseBytes")?.as_i64()?;
    match flags::raised_quota(&world.cluster) {
        Some(quota) => Some(growing(world, data, quota).with_step(replace::delete_pod(pod))),
        None => raise_for(world, data),
    }
}

/// The same for an in-place restore. Its data is fetched earlier, so the first member's pod waits for this step.
pub fn fit_fetched_data(world: &World) -> Option<Decision> {
    let data = quantity::bytes(world.restore.as_ref()?.database_size.as_ref()?)?;
    first_member(world).filter(|member| member.pod.is_none()).and_then(|_| raise_for(world, data as i64))
}

/// Returns the member that forms the cluster. It may serve already, and have a cluster ID.
fn first_member(world: &World) -> Option<&Member> {
    let [member] = &world.members[..] else { return None };
    (member.object.spec.begins == Begins::Forming).then_some(member)
}

/// Raises the quota if `data` bytes exceed it, up to half of the PVC and of `storage.maxSize`.
fn raise_for(world: &World, data: i64) -> Option<Decision> {
    let capacity = volume::min_size_bytes(world)?;
    let current = flags::quota_bytes(&world.cluster, Some(capacity));
    let declared = world.cluster.spec.storage.max_size.as_ref().and_then(quantity::bytes);
    let limit = declared.map_or(capacity, |declared| declared.min(capacity)) as i64 / 2;
    let bytes = grown_quota(world, current, data, limit).filter(|_| data >= current)?;
    Some(growing(world, data, bytes).with_step(Step::RaiseQuota { bytes }))
}

fn growing(world: &World, data: i64, quota: i64) -> Summary {
    let (data, quota) = (quantity::format_bytes(data), quantity::format_bytes(quota));
    let message = format!("the data takes {data}, so the quota grows to {quota}");
    match world.restore {
        Some(_) => Summary::new(Phase::Changing, Reason::Restoring, message),
        None => Summary::new(Phase::Forming, Reason::Forming, message),
    }
}

/// Returns half of `storage.maxSize`, or the default quota of PVCs that are larger than the spec says, if that is more.
/// A cluster that starts from retained PVCs may have more data than its manifest provides for.
fn max_quota(world: &World) -> Option<i64> {
    let declared = world.cluster.spec.storage.max_size.as_ref().and_then(quantity::bytes).map(|bytes| bytes / 2.0);
    let are_kept = volume::pvcs(world).all(|pvc| requested_storage::is_kept(&world.cluster, pvc));
    let present = volume::min_size_bytes(world).filter(|_| are_kept).map(flags::default_quota);
    declared.into_iter().chain(present).map(|bytes| bytes as i64).max()
}

/// Raises the quota once every volume is at least twice as large as the new quota. Until then, it goes as far as the
/// volumes allow if that doubles it, because their expansion may fail.
pub fn raise(world: &World, view: &ClusterView) -> Option<Decision> {
    let (needed, capacity) = (next_quota(world, view)?, volume::min_size_bytes(world)?);
    let bytes = needed.min(capacity as i64 / 2);
    let message = format!(
        "live data takes most of the database's quota, which grows to {}; the members restart with it, one by one",
        quantity::from_bytes(bytes as f64).0
    );
    let summary = Summary::new(Phase::Changing, Reason::RollingOut, message);
    (bytes == needed || bytes / 2 >= flags::quota_bytes(&world.cluster, Some(capacity)))
        .then(|| summary.with_step(Step::RaiseQuota { bytes }))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::crd::storage::Policy;
    use crate::observe::EtcdState;
    use crate::observe::members::etcd::LiveData;
    use crate::plan::fixture::guards::*;
    use crate::plan::membership::pods;
    use crate::plan::next;

    #[test]
    fn default_quota_is_raised_only_if_every_volume_has_space() {
        let filled = With(|world| {
            world.cluster.spec.storage.max_size = from_json(json!("12Gi"));
            status_mut(world, 0).in_use_bytes = 4 << 30;
            view_mut(world).live_data = LiveData::Bytes(4 << 30);
        });
        let explicit = With(|world| world.cluster.spec.etcd.quota_backend_bytes = Some(2 << 30));
        let small = With(|world| {
            world.members[2].pvc.as_mut().unwrap().status = from_json(json!({"capacity": {"storage": "6Gi"}}));
        });
        assert_blocked_by(has_step(raise), &[filled], &[explicit, small, InMemory]);
        let fits_pvcs = With(|world| world.cluster.spec.storage.max_size = from_json(json!("8Gi")));
        let stuck = [filled, fits_pvcs, Learner(2), Down(2), PodStuck(2), Joining(2), HourLater];
        assert!(plans("RaiseQuota")(&world_with(&stuck)));
    }

    /// Returns a new cluster with a PVC of 24 GiB, whose first member has just fetched this much data.
    fn importing(gib: i64) -> World {
        let mut world = world_with(&[Voters(1)]);
        (world.cluster.status, world.etcd) = (None, EtcdState::NoMembers);
        let member = &mut world.members[0];
        member.object.spec.begins = Begins::Forming;
        member.pvc.as_mut().unwrap().spec = from_json(json!({"resources": {"requests": {"storage": "24Gi"}}}));
        member.pvc.as_mut().unwrap().status = None;
        let report = json!({"restored": {"revision": 7, "databaseBytes": gib << 30}}).to_string();
        let fetch = json!({"name": "quorate-backup", "state": {"terminated": {"exitCode": 0, "message": report}}});
        member.pod.as_mut().unwrap().status = from_json(json!({"initContainerStatuses": [fetch]}));
        world
    }

    #[test]
    fn first_member_restarts_once_with_quota_for_restored_data() {
        let mut world = importing(10);
        let reconcile = |world: &mut World| {
            let decision = next(world);
            world.cluster.status = Some(crate::status::compute(world, &decision));
            decision.step
        };
        assert_eq!(reconcile(&mut world), Some(Step::RaiseQuota { bytes: 12 << 30 }));
        assert!(matches!(reconcile(&mut world), Some(Step::DeletePod { .. })));
        let pod = pods::desired_pod(&world, &world.members[0]);
        assert!(json!(pod).to_string().contains(&format!("--quota-backend-bytes={}", 12_i64 << 30)));
        world.members[0].pod = Some(pod);
        assert_eq!(reconcile(&mut world), None);
        assert_eq!(crate::desired::volume::size(&world.cluster).0, "24Gi");
        assert_eq!(world.cluster.status.unwrap().restored.unwrap().revision, 7);
    }

    #[test]
    fn first_member_of_in_place_restore_starts_with_quota_for_fetched_data() {
        let mut world = importing(10);
        world.restore = world_with(&[Restore(Policy::Retain)]).restore;
        let restore = world.restore.as_mut().unwrap();
        restore.database_size = from_json(json!("10.0Gi"));
        world.members[0].object.spec.incarnation = Some(restore.uid.clone());
        world.members[0].pod = None;
        let decision = next(&world);
        assert_eq!(decision.step, Some(Step::RaiseQuota { bytes: 12 << 30 }));
        assert!(!pods::needs_pod(&world, &world.members[0]));
        world.cluster.status = Some(crate::status::compute(&world, &decision));
        assert!(pods::needs_pod(&world, &world.members[0]));
        let pod = pods::desired_pod(&world, &world.members[0]);
        assert!(json!(pod).to_string().contains(&format!("--quota-backend-bytes={}", 12_i64 << 30)));
    }

    #[test]
    fn first_member_restarts_although_it_has_begun_to_serve() {
        let mut world = importing(10);
        let mut status = crate::status::compute(&world, &fit_initial_data(&world).unwrap());
        status.cluster_id = Some("c1".to_owned());
        world.cluster.status = Some(status);
        assert!(matches!(fit_initial_data(&world).unwrap().step, Some(Step::DeletePod { .. })));
    }

    #[test]
    fn restart_of_first_member_is_no_quorum_loss() {
        let has_lost_quorum = |world: &World| next(world).summary.reason == Reason::QuorumLost;
        let still_responds = With(|world| {
            let id = view(world).entries[0].id;
            view_mut(world).terminating.extend([id]);
        });
        for restart in [[PodTerminating(0), still_responds], [PodTerminating(0), NoQuorum], [NoPod(0), NoQuorum]] {
            assert_blocked_by(has_lost_quorum, &[&[Voters(1)], &restart[..]].concat(), &[Forming(0)]);
        }
    }

    #[test]
    fn quota_for_restored_data_respects_spec() {
        assert_eq!(fit_initial_data(&importing(1)), None);
        let mut world = importing(10);
        world.cluster.spec.storage.max_size = from_json(json!("22Gi"));
        assert_eq!(fit_initial_data(&world).unwrap().step, Some(Step::RaiseQuota { bytes: 11 << 30 }));
        world.cluster.spec.etcd.quota_backend_bytes = Some(2 << 30);
        assert_eq!(fit_initial_data(&world), None);
    }
}
