//! Decides when and how far to compact for space.
//!
//! The *budget* is the space that the live data leaves for history. All thresholds are shares of it, so a compaction
//! always frees a useful part, however much live data there is.

use quorate_store::Reclaimable;

/// A compaction starts when the history takes this much of the budget.
const COMPACT_PERCENT: u64 = 80;
/// It keeps this much.
const KEEP_PERCENT: u64 = 60;
/// Writes wait from here on. The rest of the budget is for those that are under way.
const WAIT_PERCENT: u64 = 90;
/// A compaction for overdue writes keeps this much. If it freed only what they need, the next ones would wait as long,
/// and a slow watcher would set the pace of all writers.
const OVERDUE_KEEP_PERCENT: u64 = 70;
/// The history that stays behind the slowest watcher. Its client may resume from an earlier revision than the member
/// has sent, and it is what a watcher can lose before it is cancelled.
const WATCHER_MARGIN_PERCENT: u64 = 25;
/// No compaction frees less.
const MIN_FREED_PERCENT: u64 = 1;
/// Live data that leaves less of the quota has filled the database. Compactions would follow each other ever faster,
/// and only put off the alarm.
const MIN_BUDGET_PERCENT_OF_QUOTA: u64 = 5;
/// The budget that a small disk allows in any case, as a share of its limit.
const MIN_BUDGET_PERCENT_OF_DISK: u64 = 25;

/// The sizes that one member's database must stay below.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// `u64::MAX` without a quota.
    pub quota_bytes: u64,
    /// The database size that the disk is sure to hold. Unlike the quota, it limits only the history.
    pub disk_bytes: u64,
}

/// The sizes in use at which to act, for a given amount of live data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Thresholds {
    pub compact_bytes: u64,
    pub wait_bytes: u64,
}

/// What the writes that wait for space need.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Demand {
    /// The size of the largest one. 0 if none waits.
    pub bytes: u64,
    /// Whether one has waited so long that watchers no longer come first.
    pub is_overdue: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    /// There is room for the history.
    Keep,
    /// Live data fills the quota, so a compaction wouldn't help.
    Full,
    AwaitWatchers,
    /// The next step would discard far more than necessary, so it waits until writes need the space.
    Postpone,
    /// Compacts at this revision.
    Compact(i64),
    /// The same, although a watcher may need that history.
    OverruleWatchers(i64),
}

impl Limits {
    pub fn thresholds(self, live_bytes: u64) -> Thresholds {
        let at = |share| self.budget(live_bytes).map_or(self.quota_bytes, |bytes| live_bytes + percent(bytes, share));
        Thresholds { compact_bytes: at(COMPACT_PERCENT), wait_bytes: at(WAIT_PERCENT) }
    }

    /// Returns `None` if the live data fills the quota.
    fn budget(self, live_bytes: u64) -> Option<u64> {
        let in_quota = self.quota_bytes.saturating_sub(live_bytes);
        let on_disk =
            self.disk_bytes.saturating_sub(live_bytes).max(percent(self.disk_bytes, MIN_BUDGET_PERCENT_OF_DISK));
        (in_quota > percent(self.quota_bytes, MIN_BUDGET_PERCENT_OF_QUOTA)).then_some(in_quota.min(on_disk))
    }
}

/// `watched` is the oldest revision that a watcher on any member needs.
pub fn decide(limits: Limits, sizes: &Reclaimable, demand: Demand, watched: Option<i64>) -> Decision {
    let Some(budget) = limits.budget(sizes.live_bytes.saturating_add(demand.bytes)) else { return Decision::Full };
    let (share, history) = (|share| percent(budget, share), sizes.history_bytes());
    if history < share(COMPACT_PERCENT) {
        return Decision::Keep;
    }
    let unwatched = watched.map_or(u64::MAX, |revision| {
        sizes.freed_at(revision.saturating_sub(1)).saturating_sub(share(WATCHER_MARGIN_PERCENT))
    });
    let harmless = unwatched.min(history - share(KEEP_PERCENT));
    let for_writes = history.saturating_sub(share(WAIT_PERCENT - MIN_FREED_PERCENT));
    let decision = if demand.is_overdue && harmless < for_writes {
        sizes.revision_that_frees(history - share(OVERDUE_KEEP_PERCENT)).map(Decision::OverruleWatchers)
    } else if harmless <= share(MIN_FREED_PERCENT) {
        None
    } else if history >= share(WAIT_PERCENT) {
        sizes.revision_that_frees(harmless).map(Decision::Compact)
    } else {
        // Round down, because one revision can free most of the history. After a deletion of many keys by mistake, that
        // history is what brings them back.
        let last = sizes.freed.iter().take_while(|(_, bytes)| *bytes <= harmless).last();
        let useful = last.filter(|(_, bytes)| *bytes > share(MIN_FREED_PERCENT));
        Some(useful.map_or(Decision::Postpone, |(revision, _)| Decision::Compact(*revision)))
    };
    decision.unwrap_or(Decision::AwaitWatchers)
}

fn percent(bytes: u64, percent: u64) -> u64 {
    (u128::from(bytes) * u128::from(percent) / 100) as u64
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::Decision::*;
    use super::*;

    const QUOTA: Limits = Limits { quota_bytes: 1000, disk_bytes: u64::MAX };
    const OVERDUE: Demand = Demand { bytes: 0, is_overdue: true };

    /// Each revision frees one byte.
    fn sizes(live_bytes: u64, history_bytes: u64) -> Reclaimable {
        Reclaimable { live_bytes, freed: (1..=history_bytes).map(|bytes| (bytes as i64, bytes)).collect() }
    }

    fn unwatched(limits: Limits, live_bytes: u64, history_bytes: u64) -> Decision {
        decide(limits, &sizes(live_bytes, history_bytes), Demand::default(), None)
    }

    #[test]
    fn only_oldest_history_is_compacted_and_only_near_the_quota() {
        assert_eq!([799, 800, 1100].map(|history| unwatched(QUOTA, 0, history)), [Keep, Compact(200), Compact(500)]);
        assert_eq!([79, 80].map(|history| unwatched(QUOTA, 900, history)), [Keep, Compact(20)]);
    }

    #[test]
    fn history_is_kept_if_live_data_fills_the_quota() {
        assert_eq!([950, 1200].map(|live| unwatched(QUOTA, live, 50)), [Full; 2]);
        assert_eq!(QUOTA.thresholds(950), Thresholds { compact_bytes: 1000, wait_bytes: 1000 });
    }

    #[test]
    fn large_write_gets_its_space_unless_it_can_never_fit() {
        let with = |bytes| decide(QUOTA, &sizes(100, 500), Demand { bytes, is_overdue: false }, None);
        assert_eq!([100, 400, 900].map(with), [Keep, Compact(200), Full]);
    }

    #[test]
    fn small_disk_limits_history_but_not_live_data() {
        for quota_bytes in [1000, u64::MAX] {
            let limits = Limits { quota_bytes, disk_bytes: 400 };
            assert_eq!([319, 320].map(|history| unwatched(limits, 0, history)), [Keep, Compact(80)]);
            assert_eq!([79, 80].map(|history| unwatched(limits, 700, history)), [Keep, Compact(20)]);
        }
    }

    #[test]
    fn watcher_keeps_its_history_until_a_write_is_overdue() {
        let with = |demand, watched| decide(QUOTA, &sizes(0, 900), demand, Some(watched));
        let watched = [901, 351, 255, 1];
        assert_eq!(
            watched.map(|at| with(Demand::default(), at)),
            [Compact(300), Compact(100), AwaitWatchers, AwaitWatchers]
        );
        assert_eq!(
            watched.map(|at| with(OVERDUE, at)),
            [Compact(300), Compact(100), OverruleWatchers(200), OverruleWatchers(200)]
        );
    }

    #[test]
    fn deletion_of_all_keys_is_compacted_although_it_is_one_revision() {
        let sizes = Reclaimable { live_bytes: 10, freed: vec![(7, 990)] };
        assert_eq!([8, 7].map(|at| decide(QUOTA, &sizes, Demand::default(), Some(at))), [Compact(7), AwaitWatchers]);
    }

    #[test]
    fn history_before_large_deletion_is_kept_until_writes_need_its_space() {
        let with = |freed| decide(QUOTA, &Reclaimable { live_bytes: 0, freed }, Demand::default(), None);
        assert_eq!(with(vec![(3, 50), (7, 820)]), Compact(3));
        assert_eq!(with(vec![(7, 820)]), Postpone);
        assert_eq!(with(vec![(7, 820), (9, 900)]), Compact(7));
    }

    proptest! {
        #[test]
        fn overdue_write_fits_after_one_decision_unless_live_data_fills_the_quota(
            live in 0..1100u64,
            history in 0..1100u64,
            bytes in 1..300u64,
            disk_bytes in 400..2000u64,
            watched in prop::option::of(1..1200i64),
        ) {
            let limits = Limits { disk_bytes, ..QUOTA };
            let decision = decide(limits, &sizes(live, history), Demand { bytes, ..OVERDUE }, watched);
            let in_use = live + history - match decision {
                Full => return Ok(()),
                Keep | AwaitWatchers | Postpone => 0,
                Compact(revision) | OverruleWatchers(revision) => revision as u64,
            };
            prop_assert!(in_use + bytes < QUOTA.quota_bytes && in_use <= limits.thresholds(live).wait_bytes);
            prop_assert!(!matches!((decision, watched), (Compact(revision), Some(needed)) if revision >= needed));
        }
    }
}
