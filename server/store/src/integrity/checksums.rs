//! Detects data inconsistency (divergence) between members at once, with a running checksum of all key rows written by
//! applied entries.
//!
//! The checksum is stored with the applied position. Two checksums are comparable only if they started from the same
//! value. The ID of that starting value is called the lineage. A member without a checksum adopts the leader's value
//! and lineage. This happens if its data was written by an older release or restored from a snapshot file.

use std::collections::VecDeque;

use twox_hash::XxHash3_64;

use crate::backend::{Family, View};
use crate::error::Error;
use crate::kv::row::RowKey;
use crate::state::meta;

/// Number of recent checksums that are retained, so that members at different applied indexes can compare a common one.
const MAX_RETAINED: usize = 1 << 16;

/// Lineage of stores that started empty. A lineage identifies a checksum's starting value.
const FIRST_LINEAGE: u64 = 1;
/// Marks a store that shares no starting value with other members yet, so its checksums aren't comparable.
const NO_LINEAGE: u64 = 0;

/// The checksum of a member after it applied the entry at `index`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Checksum {
    pub index: u64,
    pub lineage: u64,
    pub value: u64,
}

#[derive(Debug)]
pub struct Checksums {
    lineage: u64,
    /// Index of the last applied entry.
    index: u64,
    /// The checksums after each of the latest entries, oldest first. Never empty.
    recent: VecDeque<u64>,
}

/// Hashes a key row. The result is added to the store's running checksum.
pub(crate) fn hash_row(key: &RowKey, value: &[u8]) -> u64 {
    XxHash3_64::oneshot_with_seed(XxHash3_64::oneshot(key.as_bytes()), value)
}

impl Checksums {
    /// Reads the stored checksum. Ignores a checksum that doesn't belong to the last applied entry.
    pub(crate) fn restore(view: &(impl View + ?Sized), applied: u64) -> Result<Self, Error> {
        let stored =
            view.get(Family::Meta, meta::CHECKSUM.as_bytes())?.map(|row| meta::decode_checksum(&row)).transpose()?;
        let known = stored.filter(|stored| stored.index == applied);
        let Checksum { index, lineage, value } = known.unwrap_or(Checksum {
            index: applied,
            lineage: if applied == 0 { FIRST_LINEAGE } else { NO_LINEAGE },
            value: 0,
        });
        Ok(Self { lineage, index, recent: VecDeque::from([value]) })
    }

    pub(crate) fn add(&mut self, index: u64, rows: u64) {
        debug_assert!(index > self.index, "entry {index} is applied only once");
        let checksum = self.last().value.wrapping_add(rows);
        if index != self.index + 1 {
            self.recent.clear();
        } else if self.recent.len() == MAX_RETAINED {
            self.recent.pop_front();
        }
        self.recent.push_back(checksum);
        self.index = index;
    }

    pub fn last(&self) -> Checksum {
        Checksum { index: self.index, lineage: self.lineage, value: self.recent.back().copied().unwrap_or_default() }
    }

    /// Returns the checksum after the entry at `index`. `None` if the entry isn't applied yet, or if its checksum was
    /// dropped.
    fn at(&self, index: u64) -> Option<Checksum> {
        let back = usize::try_from(self.index.checked_sub(index)?).ok()?;
        let offset = self.recent.len().checked_sub(back + 1)?;
        Some(Checksum { index, lineage: self.lineage, value: self.recent[offset] })
    }

    /// Returns this member's checksum at the Raft index of the leader's checksum, so that the caller can detect
    /// diverged data. `None` if that index isn't applied yet or is too old.
    ///
    /// Running checksums are comparable only if they started from the same value, which `lineage` identifies. If the
    /// leader has a different one, this member adopts the leader's checksum. The two then match until later writes
    /// differ.
    pub fn compare(&mut self, leader: Checksum) -> Option<Checksum> {
        let own = self.at(leader.index)?;
        if own.lineage == leader.lineage || leader.lineage == NO_LINEAGE {
            return Some(own);
        }
        let difference = leader.value.wrapping_sub(own.value);
        self.recent.iter_mut().for_each(|checksum| *checksum = checksum.wrapping_add(difference));
        self.lineage = leader.lineage;
        Some(leader)
    }

    pub fn has_lineage(&self) -> bool {
        self.lineage != NO_LINEAGE
    }

    /// Makes this member's checksum the new baseline, which the other members then adopt as their own. `lineage`
    /// identifies the baseline and must be unique in the cluster.
    pub fn start_lineage(&mut self, lineage: u64) {
        self.lineage = lineage.max(FIRST_LINEAGE + 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checksums(lineage: u64) -> Checksums {
        Checksums { lineage, index: 0, recent: VecDeque::from([0]) }
    }

    #[test]
    fn members_have_equal_checksums_until_their_writes_differ() {
        let (mut ahead, mut lagging) = (checksums(FIRST_LINEAGE), checksums(FIRST_LINEAGE));
        for index in 1..=MAX_RETAINED as u64 + 10 {
            ahead.add(index, index * 7);
        }
        for index in 1..=500 {
            lagging.add(index, index * 7);
        }
        assert_eq!(ahead.at(500), lagging.at(500));
        assert_eq!((ahead.at(9), lagging.at(501)), (None, None));
        assert_eq!(lagging.compare(ahead.at(499).unwrap()), ahead.at(499));
        lagging.add(501, 1);
        assert_ne!(lagging.compare(ahead.at(501).unwrap()), ahead.at(501));
    }

    #[test]
    fn follower_adopts_leader_checksum_then_detects_divergence() {
        let (mut leader, mut follower) = (checksums(7), checksums(NO_LINEAGE));
        leader.add(1, 100);
        follower.add(1, 3);
        follower.add(2, 5);
        assert_eq!(follower.compare(leader.at(1).unwrap()), leader.at(1));
        leader.add(2, 5);
        assert_eq!(follower.compare(leader.last()), Some(leader.last()));
        leader.add(3, 1);
        follower.add(3, 2);
        assert_ne!(follower.compare(leader.last()), Some(leader.last()));
    }
}
