//! Raises the quota of the database when the data needs it and `storage.maxSize` leaves room.

use super::volume;
use crate::crd::condition::Reason;
use crate::crd::status::Phase;
use crate::desired::{flags, quantity};
use crate::observe::{View, World};
use crate::plan::step::{Decision, Situation, Step};

/// Percentage of the quota that the data may take before the quota grows.
const FILLED: i64 = 75;

/// Returns the larger quota that the data needs, in bytes, if the resource allows one. It is at most half of `storage.maxSize`.
pub fn wanted(world: &World, view: &View) -> Option<i64> {
    let limit = quantity::bytes(world.cluster.spec.storage.max_size.as_ref()?)? as i64 / 2;
    let present = flags::quota_bytes(&world.cluster, volume::smallest(world));
    let data = view.answers.values().map(|answer| answer.in_use_bytes).max()?;
    let is_filled = data.saturating_mul(100) >= present.saturating_mul(FILLED);
    let next = present.saturating_mul(2).min(limit);
    let may_grow = world.cluster.spec.etcd.quota_backend_bytes.is_none() && world.has_volumes();
    (may_grow && is_filled && next > present).then_some(next)
}

/// Raises the quota when all volumes have room for it.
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
