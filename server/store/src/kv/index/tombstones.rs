//! The tombstones of a leaf's deleted keys, as one bit per key.

use super::growth;
use crate::kv::revision::Revision;

/// The newest row of each deleted key in a leaf. The version that it deleted stays in the leaf's rows.
///
/// One request can delete every key. With a row for each tombstone, it would multiply the index on all members at once.
#[derive(Debug, Default)]
pub struct Tombstones {
    /// No run is empty, and no slot is in two runs.
    runs: Vec<Run>,
}

/// Keys that were deleted in key order, with consecutive sub revisions.
#[derive(Debug, Clone, Copy)]
struct Run {
    first: Revision,
    /// One bit for each key's position in the leaf. Before it splits, a leaf has more than 64 keys.
    slots: u128,
}

impl Run {
    fn contains(&self, slot: usize) -> bool {
        self.slots & (1 << slot) != 0
    }

    /// Returns the part of the run at and after `slot`.
    fn tail(&self, slot: usize) -> Self {
        let skipped = (self.slots & below(slot)).count_ones();
        let first = Revision::new(self.first.main, self.first.sub + i64::from(skipped));
        Self { first, slots: self.slots & !below(slot) }
    }
}

impl Tombstones {
    pub fn get(&self, slot: usize) -> Option<Revision> {
        Some(self.runs.iter().find(|run| run.contains(slot))?.tail(slot).first)
    }

    /// Adds a tombstone for the key at `slot`, which must have none.
    pub fn insert(&mut self, slot: usize, at: Revision) {
        match self.runs.last_mut() {
            Some(last) if last.tail(slot).slots == 0 && last.tail(slot).first == at => last.slots |= 1 << slot,
            _ => self.push(Run { first: at, slots: 1 << slot }),
        }
    }

    pub fn remove(&mut self, slot: usize) -> Option<Revision> {
        let run = self.runs.remove(self.runs.iter().position(|run| run.contains(slot))?);
        self.push(Run { slots: run.slots & below(slot), ..run });
        self.push(run.tail(slot + 1));
        self.runs.shrink_to(2 * self.runs.len());
        Some(run.tail(slot).first)
    }

    /// Shifts the slots after a key was inserted into the leaf at `slot`.
    pub fn key_inserted(&mut self, slot: usize) {
        for run in &mut self.runs {
            run.slots = (run.slots & below(slot)) | (run.tail(slot).slots << 1);
        }
    }

    /// Shifts the slots after the key at `slot` was removed from the leaf. That key must have no tombstone left.
    pub fn key_removed(&mut self, slot: usize) {
        for run in &mut self.runs {
            run.slots = (run.slots & below(slot)) | (run.tail(slot).slots >> 1);
        }
    }

    /// Removes the tombstones from `slot` on and returns them. In the result, the slots begin at 0.
    pub fn split_off(&mut self, slot: usize) -> Self {
        let mut right = Self::default();
        for run in std::mem::take(&mut self.runs) {
            self.push(Run { slots: run.slots & below(slot), ..run });
            right.push(Run { slots: run.slots >> slot, ..run.tail(slot) });
        }
        right
    }

    /// Merges in the tombstones of the right sibling leaf. `slots` is this leaf's key count before the merge.
    pub fn append(&mut self, next: Self, slots: usize) {
        self.runs.extend(next.runs.into_iter().map(|run| Run { slots: run.slots << slots, ..run }));
    }

    pub fn heap_bytes(&self) -> usize {
        self.runs.capacity() * size_of::<Run>()
    }

    fn push(&mut self, run: Run) {
        if run.slots != 0 {
            growth::reserve(&mut self.runs, 1);
            self.runs.push(run);
        }
    }
}

/// Returns the bits of the slots before `slot`.
fn below(slot: usize) -> u128 {
    (1 << slot) - 1
}
