//! Tells history from live data, and compacts it so that nothing grows or stays full because of it.
//!
//! Quorate's members compact by themselves before they are full. The operator compacts for those that don't, such as
//! etcd.

use super::{quota, volume};
use crate::crd::condition::Reason;
use crate::crd::maintenance::Auto;
use crate::crd::status::Phase;
use crate::desired::{flags, quantity};
use crate::observe::members::etcd::LiveData;
use crate::observe::{ClusterView, World};
use crate::plan::recovery::migrate;
use crate::plan::step::{Decision, Step, Summary};

/// While clients write, a compaction never reaches the current revision. This close, the rest counts as live data.
const MIN_REVISIONS: i64 = 100;
/// History explains a full disk if it takes this percentage of the quota.
const FULL_DISK_HISTORY_PERCENT: i64 = 25;

/// Returns the size that the quota must hold, or `None` if it isn't known.
pub fn needed_bytes(world: &World, view: &ClusterView) -> Option<i64> {
    match view.live_data {
        _ if world.cluster.spec.etcd.keeps_all_history() => Some(view.in_use_bytes()),
        LiveData::Bytes(bytes) => Some(bytes.min(view.in_use_bytes())),
        // `compact_before_growth` has removed what it could.
        LiveData::NotReported => Some(view.in_use_bytes()),
        LiveData::Unknown => None,
    }
}

/// Compacts if the quota or the volumes would otherwise grow for what may be history.
pub fn compact_before_growth(world: &World, view: &ClusterView) -> Option<Decision> {
    let is_suspect = match view.live_data {
        LiveData::NotReported => quota::next_quota(world, view).is_some(),
        LiveData::Bytes(live) => {
            let quota = flags::quota_bytes(&world.cluster, volume::min_size_bytes(world));
            world.cluster.spec.storage.max_size.is_some()
                && volume::is_full(world)
                && view.in_use_bytes() - live > quota / 100 * FULL_DISK_HISTORY_PERCENT
        }
        LiveData::Unknown => false,
    };
    let step = compact_older_half(world, view).filter(|_| is_suspect)?;
    let message = format!("the database has {}; old history is compacted before anything grows", describe(world, view));
    Some(Summary::new(Phase::Changing, Reason::GrowingVolumes, message).with_step(step))
}

/// Returns the compaction of the older half of the revisions, if the operator may compact and any are left. Repeating
/// it until there is space keeps the recent history, without knowing the size of each revision.
pub fn compact_older_half(world: &World, view: &ClusterView) -> Option<Step> {
    let spec = &world.cluster.spec;
    let is_allowed = spec.maintenance.auto != Auto::Disabled
        && !spec.etcd.keeps_all_history()
        && !world.cluster.has_remote_members()
        && !migrate::is_in_progress(&world.cluster);
    let (compacted, revision) = revisions(world, view)?;
    // With a fixed number, a busy cluster would write more than that between two steps, and never grow.
    let kept = if view.alarms().is_empty() { MIN_REVISIONS.max(revision / 100) } else { 0 };
    (is_allowed && revision - compacted > kept)
        .then(|| Step::Compact { revision: revision - (revision - compacted) / 2 })
}

/// Returns the revision of the operator's last compaction, and the current one.
fn revisions(world: &World, view: &ClusterView) -> Option<(i64, i64)> {
    let revision = view.statuses.get(&view.leader())?.revision;
    let status = world.cluster.status.as_ref().and_then(|status| status.maintenance.as_ref());
    // A restore can go back before that compaction.
    let compacted = status.and_then(|status| status.compacted_revision).filter(|compacted| *compacted <= revision);
    Some((compacted.unwrap_or(0), revision))
}

/// Describes what the database holds, such as "2.0Mi of live data and 254.0Mi of history".
pub fn describe(world: &World, view: &ClusterView) -> String {
    let (in_use, show) = (view.in_use_bytes(), quantity::format_bytes);
    match view.live_data {
        LiveData::Bytes(live) => {
            format!("{} of live data and {} of history", show(live.min(in_use)), show((in_use - live).max(0)))
        }
        _ if revisions(world, view).is_some_and(|(compacted, revision)| compacted == revision) => {
            format!("{} of live data and no history", show(in_use))
        }
        _ => format!("{} of live data and history together", show(in_use)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::observe::Alarm;
    use crate::plan::fixture::Sim;
    use crate::plan::fixture::guards::*;

    /// Returns the steps for a cluster that may grow, and has 1900 MiB of its 2 GiB in use.
    fn steps(history_mib: i64, change: impl Fn(&mut Sim)) -> Vec<&'static str> {
        let mut sim = Sim::converged(3);
        let before = sim.steps.len();
        sim.cluster.spec.storage.max_size = from_json(json!("12Gi"));
        sim.databases = sim.entries.iter().map(|entry| (entry.id, (1900 << 20, 1900 << 20))).collect();
        sim.history_bytes = history_mib << 20;
        change(&mut sim);
        sim.converge();
        let mut steps = sim.step_kinds().split_off(before);
        steps.retain(|step| ["Compact", "RaiseQuota", "GrowVolume"].contains(step));
        steps.dedup();
        steps
    }

    #[test]
    fn quota_grows_only_for_live_data() {
        assert_eq!(steps(1800, |_| {}), [""; 0]);
        assert_eq!(steps(100, |_| {}), ["RaiseQuota"]);
    }

    #[test]
    fn etcd_is_compacted_before_its_quota_grows() {
        assert_eq!(steps(1800, |sim| sim.reports_live_data = false), ["Compact"]);
        assert_eq!(steps(100, |sim| sim.reports_live_data = false), ["Compact", "RaiseQuota"]);
    }

    #[test]
    fn quota_grows_for_history_that_the_spec_keeps() {
        for retention in ["0", "0h0m"] {
            let keep =
                |sim: &mut Sim| sim.cluster.spec.etcd.auto_compaction = from_json(json!({"retention": retention}));
            assert_eq!(steps(1800, keep), ["RaiseQuota"]);
        }
    }

    #[test]
    fn full_disk_grows_only_after_its_history_is_compacted() {
        let fill_disk = |sim: &mut Sim| {
            sim.alarms.insert((sim.leader, Alarm::DiskFull));
        };
        assert_eq!(steps(1800, fill_disk), ["Compact", "GrowVolume"]);
    }

    #[test]
    fn compaction_ends_although_clients_keep_writing() {
        let mut world = world_with(&[With(|world| status_mut(world, 0).revision = 1_000_000)]);
        let steps = std::iter::from_fn(|| {
            let Step::Compact { revision } = compact_older_half(&world, view(&world))? else { return None };
            world.cluster.status.as_mut().unwrap().maintenance = from_json(json!({"compactedRevision": revision}));
            status_mut(&mut world, 0).revision += 1000;
            Some(revision)
        });
        assert!((1..20).contains(&steps.take(20).count()));
    }

    #[test]
    fn operator_compacts_only_if_the_spec_allows_it() {
        let disabled = With(|world| world.cluster.spec.maintenance.auto = Auto::Disabled);
        let kept = With(|world| world.cluster.spec.etcd.auto_compaction = from_json(json!({"retention": "0"})));
        let compacts = |world: &World| compact_older_half(world, view(world)).is_some();
        assert_blocked_by(compacts, &[], &[disabled, kept, Spanning]);
    }
}
