//! Decides which of the clusters in a store has replaced the others.
//!
//! Every restore gives a new cluster ID, and the new cluster writes to the same store. A store doesn't say which
//! cluster was restored from which, so times and revisions must show it.

use jiff::{SignedDuration, Timestamp};

use crate::changes::HistoryId;

/// How long a cluster must outlive its clone before the clone is disregarded. Until then, the clone may be the cluster
/// that the users have moved to, whose loss is the reason for the restore.
const CLONE_GONE_FOR: SignedDuration = SignedDuration::from_hours(7 * 24);

/// The first and the last trace of a cluster in the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Lifetime {
    pub(super) history: HistoryId,
    pub(super) start: Timestamp,
    pub(super) end: Timestamp,
    pub(super) lowest_revision: i64,
    pub(super) highest_revision: i64,
}

impl Lifetime {
    pub(super) fn at(history: HistoryId, time: Timestamp, revision: i64) -> Self {
        Self { history, start: time, end: time, lowest_revision: revision, highest_revision: revision }
    }

    pub(super) fn extend(&mut self, time: Timestamp, revision: i64) {
        (self.start, self.end) = (self.start.min(time), self.end.max(time));
        self.lowest_revision = self.lowest_revision.min(revision);
        self.highest_revision = self.highest_revision.max(revision);
    }

    /// A cluster that started empty after a disaster is later too, but has a lower revision.
    pub(super) fn succeeds(&self, other: &Self) -> bool {
        other.end < self.start && other.highest_revision <= self.lowest_revision
    }

    /// Returns whether `other` came and went while this cluster ran, and has been gone for longer than it lived.
    pub(super) fn outlived(&self, other: &Self) -> bool {
        let (lived, gone) = (other.end.duration_since(other.start), self.end.duration_since(other.end));
        self.start < other.start && gone >= CLONE_GONE_FOR.max(lived)
    }
}

/// Returns the clusters that no other has replaced, the most recent first. The choice is clear if that is one.
///
/// Only a cluster that ends later replaces another, so the result is empty only if `all` is.
pub(super) fn unreplaced(all: &[Lifetime]) -> Vec<&Lifetime> {
    // A cluster that restarts from its volumes gets a branch too, so only a branch that overlaps is a clone. It stays
    // ambiguous, because it was declared.
    let replaces = |one: &Lifetime, other: &Lifetime| {
        one.succeeds(other) || one.history.branch == other.history.branch && one.outlived(other)
    };
    let mut left: Vec<_> = all.iter().filter(|other| !all.iter().any(|one| replaces(one, other))).collect();
    left.sort_by_key(|lifetime| std::cmp::Reverse(lifetime.end));
    left
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUMP: i64 = 1_000_000_000;

    fn cluster(id: &str, days: [i64; 2], revisions: [i64; 2]) -> Lifetime {
        let [start, end] = days.map(|day| Timestamp::from_second(day * 86_400).unwrap());
        let history = HistoryId { cluster_id: id.to_owned(), branch: None };
        Lifetime { history, start, end, lowest_revision: revisions[0], highest_revision: revisions[1] }
    }

    fn ids(all: &[Lifetime]) -> String {
        unreplaced(all).iter().map(|lifetime| &*lifetime.history.cluster_id).collect()
    }

    #[test]
    fn later_cluster_replaces_earlier_one_unless_its_revision_is_lower() {
        let a = || cluster("a", [0, 9], [5, 90]);
        let b = || cluster("b", [10, 19], [BUMP + 90, BUMP + 200]);
        assert_eq!(ids(&[a(), b()]), "b");
        assert_eq!(ids(&[cluster("c", [20, 20], [2 * BUMP + 200; 2]), a(), b()]), "c");
        assert_eq!(ids(&[a(), cluster("b", [10, 10], [90, 90])]), "b", "restored without a bump");
        assert_eq!(ids(&[a(), cluster("e", [10, 99], [1, 500])]), "ea", "started empty");
    }

    #[test]
    fn overlapping_clusters_stay_ambiguous() {
        for days in [[5, 6], [5, 9], [5, 99], [9, 10]] {
            assert_eq!(ids(&[cluster("a", [0, 9], [5, 90]), cluster("c", days, [BUMP; 2])]).len(), 2, "{days:?}");
        }
    }

    #[test]
    fn clone_is_disregarded_once_it_is_gone_for_a_week_and_for_longer_than_it_lived() {
        let original = |end| cluster("a", [0, end], [5, 90]);
        let clone = |end| cluster("c", [1, end], [BUMP + 50, BUMP + 900]);
        assert_eq!(ids(&[original(8), clone(2)]), "ac");
        assert_eq!(ids(&[original(9), clone(2)]), "a");
        assert_eq!(ids(&[original(59), clone(31)]), "ac");
        assert_eq!(ids(&[original(61), clone(31)]), "a");
        assert_eq!(ids(&[original(9), clone(2), cluster("b", [10, 10], [BUMP + 90; 2])]), "b");
    }

    #[test]
    fn branch_replaces_original_only_without_overlap() {
        let branch = |days| {
            let history = HistoryId { cluster_id: "b".to_owned(), branch: Some("again".to_owned()) };
            Lifetime { history, ..cluster("b", days, [90, 95]) }
        };
        let original = || cluster("a", [0, 9], [5, 90]);
        assert_eq!(ids(&[original(), branch([1, 1])]), "ab");
        assert_eq!(ids(&[original(), branch([10, 11])]), "b");
        assert_eq!(ids(&[original(), branch([10, 11]), cluster("c", [12, 12], [BUMP; 2])]), "c");
    }
}
