//! Identifies corrupt members by majority, from their KV hashes at one revision.

use std::collections::BTreeMap;
use std::fmt;

use quorate_proto::peer::HashKvResponse;
use quorate_store::HashKv;

/// A member's HashKV result at one revision. Members with the same MVCC history have equal reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum HashReport {
    Hash(u32),
    /// The member has applied every entry up to the revision, but its store doesn't have the revision.
    Missing,
    /// The member's revision or compact revision is ahead of anything committed.
    Uncommitted,
}

/// Reason why a member couldn't be compared. Its data may or may not be corrupt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SkipReason {
    NoResponse(String),
    /// The member has another compact revision, so its hash must differ.
    CompactRevisionMismatch {
        compact_revision: i64,
    },
    /// The member has compacted the revision, or has no stored hash for that compaction.
    Compacted {
        compact_revision: i64,
    },
}

/// The latest committed revision and compact revision.
#[derive(Debug, Clone, Copy)]
pub struct Committed {
    pub revision: i64,
    pub compact_revision: i64,
}

/// Classifies a peer's `HashKV` response against the local hash `local`.
pub fn classify(local: &HashKv, response: &HashKvResponse, committed: Committed) -> Result<HashReport, SkipReason> {
    let &HashKvResponse { hash, compact_revision, revision } = response;
    if revision > committed.revision || compact_revision > committed.compact_revision {
        return Ok(HashReport::Uncommitted);
    }
    match hash {
        Some(hash) if compact_revision == local.compact_revision => Ok(HashReport::Hash(hash)),
        Some(_) => Err(SkipReason::CompactRevisionMismatch { compact_revision }),
        None if revision < local.hash_revision => Ok(HashReport::Missing),
        None => Err(SkipReason::Compacted { compact_revision }),
    }
}

#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    Consistent,
    /// A majority agrees, and these members differ from it.
    Mismatch(Vec<u64>),
    /// The reports differ, and none has a majority.
    NoMajority,
}

/// Compares the responses. `cluster_size` is the number of all members, including those without a response.
pub fn compare_hashes(reported: &[(u64, HashReport)], cluster_size: usize) -> Verdict {
    let mut groups: BTreeMap<HashReport, Vec<u64>> = BTreeMap::new();
    for (member, reported) in reported {
        groups.entry(*reported).or_default().push(*member);
    }
    if groups.len() < 2 {
        return Verdict::Consistent;
    }
    let Some(majority) =
        groups.iter().find(|(_, members)| members.len() * 2 > cluster_size).map(|(reported, _)| *reported)
    else {
        return Verdict::NoMajority;
    };
    let mut others: Vec<u64> =
        reported.iter().filter(|(_, reported)| *reported != majority).map(|(member, _)| *member).collect();
    others.sort_unstable();
    Verdict::Mismatch(others)
}

impl fmt::Display for HashReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Hash(hash) => write!(f, "hash {hash}"),
            Self::Missing => f.write_str("no such revision"),
            Self::Uncommitted => f.write_str("a revision that was never committed"),
        }
    }
}

impl fmt::Display for SkipReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoResponse(reason) => write!(f, "no response: {reason}"),
            Self::CompactRevisionMismatch { compact_revision } => {
                write!(f, "its compact revision is {compact_revision}")
            }
            Self::Compacted { compact_revision } => {
                write!(f, "it has no such hash any more; its compact revision is {compact_revision}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Asserts the verdict for `all`, which has one character per member: a letter is a hash, `-` a missing revision,
    /// `+` an uncommitted revision, and `.` no response.
    #[track_caller]
    fn check(all: &str, expected: &Verdict) {
        let reported: Vec<(u64, HashReport)> = (1..)
            .zip(all.chars())
            .filter_map(|(member, symbol)| match symbol {
                '.' => None,
                '-' => Some((member, HashReport::Missing)),
                '+' => Some((member, HashReport::Uncommitted)),
                hash => Some((member, HashReport::Hash(hash.into()))),
            })
            .collect();
        assert_eq!(compare_hashes(&reported, all.len()), *expected, "{all}");
    }

    #[test]
    fn hash_comparison_blames_members_outside_majority() {
        use Verdict::{Consistent, Mismatch, NoMajority};
        for (all, expected) in [
            ("a", Consistent),
            ("aaa", Consistent),
            ("a..", Consistent),
            ("aab", Mismatch(vec![3])),
            // The first member is the leader. Its response has no extra weight.
            ("baa", Mismatch(vec![1])),
            ("aaabc", Mismatch(vec![4, 5])),
            ("baaa.", Mismatch(vec![1])),
            ("aab-+", NoMajority),
            ("ab", NoMajority),
            ("ab.", NoMajority),
            ("abc", NoMajority),
            ("aabb", NoMajority),
            // Two of five agree, and the other three differ or don't respond.
            ("aab..", NoMajority),
            ("aa-", Mismatch(vec![3])),
            ("aa+", Mismatch(vec![3])),
            ("--a", Mismatch(vec![3])),
        ] {
            check(all, &expected);
        }
    }

    #[test]
    fn hashes_are_comparable_only_at_same_compact_revision() {
        let local = HashKv { hash: 7, compact_revision: 10, hash_revision: 20, revision: 25 };
        let committed = Committed { revision: 30, compact_revision: 15 };
        let response = |hash, compact_revision, revision| HashKvResponse { hash, compact_revision, revision };
        for (response, expected) in [
            (response(Some(7), 10, 20), Ok(HashReport::Hash(7))),
            (response(Some(8), 10, 30), Ok(HashReport::Hash(8))),
            (response(Some(8), -1, 30), Err(SkipReason::CompactRevisionMismatch { compact_revision: -1 })),
            (response(Some(8), 15, 30), Err(SkipReason::CompactRevisionMismatch { compact_revision: 15 })),
            (response(None, 10, 19), Ok(HashReport::Missing)),
            (response(None, 15, 30), Err(SkipReason::Compacted { compact_revision: 15 })),
            (response(Some(7), 10, 31), Ok(HashReport::Uncommitted)),
            (response(Some(7), 16, 30), Ok(HashReport::Uncommitted)),
        ] {
            assert_eq!(classify(&local, &response, committed), expected, "{response:?}");
        }
    }
}
