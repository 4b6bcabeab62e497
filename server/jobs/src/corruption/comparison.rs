//! Identifies corrupt members by majority, from their KV hashes at one revision.

use std::collections::BTreeMap;
use std::fmt;

use quorate_proto::peer::HashKvResponse;
use quorate_store::HashKv;

/// What a member reports for a revision. Members with the same history report the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Said {
    Hash(u32),
    /// The member has applied every entry up to the revision, but its store doesn't have the revision.
    Missing,
    /// The member's revision or compact revision is ahead of anything committed.
    Beyond,
}

/// Reason why a member couldn't be compared. Its data may or may not be corrupt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NotCompared {
    NoAnswer(String),
    /// The member has another compact revision, so its hash must differ.
    OtherCompaction {
        compact_revision: i64,
    },
    /// The member has compacted the revision, or has no stored hash for that compaction.
    Gone {
        compact_revision: i64,
    },
}

/// The latest committed revision and compact revision.
#[derive(Debug, Clone, Copy)]
pub struct Agreed {
    pub revision: i64,
    pub compact_revision: i64,
}

/// Classifies a peer's `HashKV` response against the local hash `own`.
pub fn read(own: &HashKv, answer: &HashKvResponse, agreed: Agreed) -> Result<Said, NotCompared> {
    let &HashKvResponse { hash, compact_revision, revision } = answer;
    if revision > agreed.revision || compact_revision > agreed.compact_revision {
        return Ok(Said::Beyond);
    }
    match hash {
        Some(hash) if compact_revision == own.compact_revision => Ok(Said::Hash(hash)),
        Some(_) => Err(NotCompared::OtherCompaction { compact_revision }),
        None if revision < own.hash_revision => Ok(Said::Missing),
        None => Err(NotCompared::Gone { compact_revision }),
    }
}

#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    Same,
    /// A majority agrees, and these members differ from it.
    Differ(Vec<u64>),
    /// The reports differ, and none has a majority.
    NoMajority,
}

/// Compares the responses. `cluster` is the number of all members, including those without a response.
pub fn compare_hashes(said: &[(u64, Said)], cluster: usize) -> Verdict {
    let mut by_what: BTreeMap<Said, Vec<u64>> = BTreeMap::new();
    for (member, said) in said {
        by_what.entry(*said).or_default().push(*member);
    }
    if by_what.len() < 2 {
        return Verdict::Same;
    }
    let Some(majority) = by_what.iter().find(|(_, members)| members.len() * 2 > cluster).map(|(said, _)| *said) else {
        return Verdict::NoMajority;
    };
    let mut others: Vec<u64> = said.iter().filter(|(_, said)| *said != majority).map(|(member, _)| *member).collect();
    others.sort_unstable();
    Verdict::Differ(others)
}

impl fmt::Display for Said {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Hash(hash) => write!(f, "hash {hash}"),
            Self::Missing => f.write_str("no such revision"),
            Self::Beyond => f.write_str("a revision that was never committed"),
        }
    }
}

impl fmt::Display for NotCompared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoAnswer(reason) => write!(f, "no response: {reason}"),
            Self::OtherCompaction { compact_revision } => write!(f, "its compact revision is {compact_revision}"),
            Self::Gone { compact_revision } => {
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
        let said: Vec<(u64, Said)> = (1..)
            .zip(all.chars())
            .filter_map(|(member, what)| match what {
                '.' => None,
                '-' => Some((member, Said::Missing)),
                '+' => Some((member, Said::Beyond)),
                hash => Some((member, Said::Hash(hash.into()))),
            })
            .collect();
        assert_eq!(compare_hashes(&said, all.len()), *expected, "{all}");
    }

    #[test]
    fn hash_comparison_blames_members_outside_majority() {
        use Verdict::{Differ, NoMajority, Same};
        for (all, expected) in [
            ("a", Same),
            ("aaa", Same),
            ("a..", Same),
            ("aab", Differ(vec![3])),
            // The first member is the leader. Its response has no extra weight.
            ("baa", Differ(vec![1])),
            ("aaabc", Differ(vec![4, 5])),
            ("baaa.", Differ(vec![1])),
            ("aab-+", NoMajority),
            ("ab", NoMajority),
            ("ab.", NoMajority),
            ("abc", NoMajority),
            ("aabb", NoMajority),
            // Two of five agree, and the other three differ or don't respond.
            ("aab..", NoMajority),
            ("aa-", Differ(vec![3])),
            ("aa+", Differ(vec![3])),
            ("--a", Differ(vec![3])),
        ] {
            check(all, &expected);
        }
    }

    #[test]
    fn hashes_are_comparable_only_at_same_compact_revision() {
        let own = HashKv { hash: 7, compact_revision: 10, hash_revision: 20, revision: 25 };
        let agreed = Agreed { revision: 30, compact_revision: 15 };
        let answer = |hash, compact_revision, revision| HashKvResponse { hash, compact_revision, revision };
        for (answer, expected) in [
            (answer(Some(7), 10, 20), Ok(Said::Hash(7))),
            (answer(Some(8), 10, 30), Ok(Said::Hash(8))),
            (answer(Some(8), -1, 30), Err(NotCompared::OtherCompaction { compact_revision: -1 })),
            (answer(Some(8), 15, 30), Err(NotCompared::OtherCompaction { compact_revision: 15 })),
            (answer(None, 10, 19), Ok(Said::Missing)),
            (answer(None, 15, 30), Err(NotCompared::Gone { compact_revision: 15 })),
            (answer(Some(7), 10, 31), Ok(Said::Beyond)),
            (answer(Some(7), 16, 30), Ok(Said::Beyond)),
        ] {
            assert_eq!(read(&own, &answer, agreed), expected, "{answer:?}");
        }
    }
}
