//! Compares the members with each other after each of their steps.

pub(crate) mod bounds;
pub(crate) mod elections;
pub(crate) mod ledger;
pub(crate) mod liveness;

use std::collections::BTreeMap;

use quorate_store::watch::History;
use quorate_store::{Store, Sum};

use crate::Id;
use crate::checks::ledger::Ledger;
use crate::member::process::Parts;

#[derive(Default)]
pub struct Checks {
    pub ledger: Ledger,
    pub elections: elections::Elections,
    pub liveness: liveness::Liveness,
    /// Checksums of everything that was written up to some log entries, by the index of the entry.
    sums: BTreeMap<u64, Sum>,
    /// State of each process at the last comparison.
    compared: BTreeMap<Id, Compared>,
    /// Index of the last durable entry, by the id of the member.
    durable: BTreeMap<Id, u64>,
}

#[derive(Clone, Copy)]
struct Compared {
    revision: i64,
    index: u64,
}

impl Checks {
    /// Forgets what was compared of a member, because its process has ended. The next one may have applied less.
    pub fn forget(&mut self, member: Id) {
        self.compared.remove(&member);
    }

    /// Allows the member with this id to start without some durable entries, because its own data can't show their loss.
    pub fn excuse_loss(&mut self, id: Id) {
        self.durable.remove(&id);
    }

    /// Compares what a member has done since the last look with what the others have done.
    pub fn look_at(&mut self, member: Id, parts: &Parts) -> Result<(), String> {
        self.check_log(member, parts)?;
        let store = &parts.store;
        let (applied, revision) = (store.applied().index, store.revision());
        let before = self.compared.get(&member).copied().unwrap_or_else(|| self.first(store));
        if before.revision > revision || before.index > applied {
            return Err(format!("its store went back from entry {} to {applied}", before.index));
        }
        self.compare_revisions(store, before.revision, revision)?;
        self.compare_sums(store, before.index, applied)?;
        self.ledger.note_compacted(store.compact_revision());
        self.compared.insert(member, Compared { revision, index: applied });
        Ok(())
    }

    /// Checks that the log has all entries that it calls durable, and in a new process all that the former one called so.
    fn check_log(&mut self, member: Id, Parts { raft, log, .. }: &Parts) -> Result<(), String> {
        let (durable, last) = (log.last_on_disk(), log.last().index);
        if durable > last {
            return Err(format!("its log ends at entry {last}, but calls entry {durable} durable"));
        }
        match self.durable.insert(raft.identity().member_id, durable) {
            Some(before) if before > last && !self.compared.contains_key(&member) => {
                Err(format!("it has started with a log that ends at entry {last}, although entry {before} was durable"))
            }
            _ => Ok(()),
        }
    }

    /// Returns where the comparison of a new process begins. Compacted revisions aren't complete any more.
    fn first(&self, store: &Store) -> Compared {
        Compared { revision: store.compact_revision().min(self.ledger.newest()).max(1), index: 0 }
    }

    fn compare_revisions(&mut self, store: &Store, after: i64, through: i64) -> Result<(), String> {
        if after == through {
            return Ok(());
        }
        let frames = store.events(after + 1, through, usize::MAX).map_err(|error| error.to_string())?;
        // A member may have compacted revisions in the same step. Of these, some changes are missing.
        let after = after.max(store.compact_revision()).min(through);
        let (compacted, whole): (Vec<_>, Vec<_>) = frames.iter().partition(|frame| frame.revision <= after);
        if !whole.iter().map(|frame| frame.revision).eq(after + 1..=through) {
            return Err(format!("its history lacks some of the revisions {} to {through}", after + 1));
        }
        compacted.into_iter().try_for_each(|frame| self.ledger.check_rest(frame))?;
        whole.into_iter().try_for_each(|frame| self.ledger.record(frame))
    }

    fn compare_sums(&mut self, store: &Store, after: u64, through: u64) -> Result<(), String> {
        if after == through {
            return Ok(());
        }
        for known in self.sums.range(after + 1..=through).map(|(_, known)| *known) {
            // `None` if the process has restarted since this entry.
            if let Some(own) = store.sum_beside(known)
                && own != known
            {
                return Err(format!(
                    "its checksum after entry {} is {own:?}, and another member's {known:?}",
                    known.index
                ));
            }
        }
        self.sums.extend(store.sum().map(|sum| (sum.index, sum)));
        Ok(())
    }
}
