//! Raises the backend quota as the data grows, within `storage.maxSize` or the PVCs that exist.

use super::volume;
use crate::crd::condition::Reason;
use crate::crd::status::Phase;
use crate::desired::{flags, quantity, requested_storage};
use crate::observe::{ClusterView, World};
use crate::plan::step::{Decision, Step, Summary};

/// The quota is raised when the data reaches this percentage of it.
const RAISE_THRESHOLD_PERCENT: i64 = 75;

/// Returns the larger quota that the data needs, in bytes, if one is allowed.
pub fn next_quota(world: &World, view: &ClusterView) -> Option<i64> {
    let limit = max_quota(world)?;
    let current = flags::quota_bytes(&world.cluster, volume::min_size_bytes(world));
    let data = view.statuses.values().map(|status| status.in_use_bytes).max()?;
    let has_space = |quota: &i64| data.saturating_mul(100) < quota.saturating_mul(RAISE_THRESHOLD_PERCENT);
    let doubled = std::iter::successors(Some(current.max(1)), |quota| quota.checked_mul(2));
    let next = doubled.take_while(|quota| *quota < limit).find(has_space).unwrap_or(limit);
    let may_grow = world.cluster.spec.etcd.quota_backend_bytes.is_none() && world.has_volumes();
    (may_grow && !has_space(&current) && next > current).then_some(next)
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
        "the data takes most of the database's quota, which grows to {}; the members restart with it, one by one",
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
    use crate::plan::fixture::guards::*;

    #[test]
    fn default_quota_is_raised_only_if_every_volume_has_space() {
        let filled = With(|world| {
            world.cluster.spec.storage.max_size = from_json(json!("12Gi"));
            status_mut(world, 0).in_use_bytes = 4 << 30;
        });
        let explicit = With(|world| world.cluster.spec.etcd.quota_backend_bytes = Some(2 << 30));
        let small = With(|world| {
            world.members[2].pvc.as_mut().unwrap().status = from_json(json!({"capacity": {"storage": "6Gi"}}));
        });
        assert_blocked_by(has_step(raise), &[filled], &[explicit, small, InMemory]);
    }
}
