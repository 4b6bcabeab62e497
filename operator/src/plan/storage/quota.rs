//! Raises the backend quota as the data grows, within `storage.maxSize`.

use super::volume;
use crate::crd::condition::Reason;
use crate::crd::status::Phase;
use crate::desired::{flags, quantity};
use crate::observe::{View, World};
use crate::plan::step::{Decision, Situation, Step};

/// The quota is raised when the data reaches this percentage of it.
const FILLED: i64 = 75;

/// Returns the larger quota that the data needs, in bytes, if the spec allows one. It is at most half of `storage.maxSize`.
pub fn wanted(world: &World, view: &View) -> Option<i64> {
    let limit = quantity::bytes(world.cluster.spec.storage.max_size.as_ref()?)? as i64 / 2;
    let present = flags::quota_bytes(&world.cluster, volume::smallest(world));
    let data = view.answers.values().map(|answer| answer.in_use_bytes).max()?;
    let is_filled = data.saturating_mul(100) >= present.saturating_mul(FILLED);
    let next = present.saturating_mul(2).min(limit);
    let may_grow = world.cluster.spec.etcd.quota_backend_bytes.is_none() && world.has_volumes();
    (may_grow && is_filled && next > present).then_some(next)
}

/// Raises the quota once every volume is at least twice as large as the new quota.
pub fn raise(world: &World, view: &View) -> Option<Decision> {
    let bytes = wanted(world, view)?;
    let room = quantity::bytes(&volume::size(world)?)?;
    let message = format!(
        "the data takes most of the database's quota, which grows to {}; the members restart with it, one by one",
        quantity::of(bytes as f64).0
    );
    let situation = Situation::new(Phase::Changing, Reason::RollingOut, message);
    (room >= 2.0 * bytes as f64).then(|| situation.with(Step::RaiseQuota { bytes }))
}
