//! Invariant checks. After every step of a member, its WAL and store are compared with those of the other members.

pub(crate) mod bounds;
pub(crate) mod elections;
pub(crate) mod history;
pub(crate) mod liveness;
mod quotas;

use std::collections::BTreeMap;

use quorate_store::kv::revision::Revision;
use quorate_store::watch::{Filters, Frame, History as _, Limit, Query, Range};
use quorate_store::{Checksum, Store};

use crate::Id;
use crate::checks::history::History;
use crate::member::process::Components;

#[derive(Default)]
pub struct Checks {
    pub history: History,
    pub elections: elections::Elections,
    pub liveness: liveness::Liveness,
    quotas: quotas::Quotas,
    /// Running checksums of the store's writes, by applied index.
    checksums: BTreeMap<u64, Checksum>,
    /// How far each machine's current process has been checked.
    checked: BTreeMap<Id, CheckedUpTo>,
    /// Index of the last durable entry, by member ID.
    durable: BTreeMap<Id, u64>,
}

#[derive(Clone, Copy)]
struct CheckedUpTo {
    revision: i64,
    index: u64,
}

impl Checks {
    /// Restarts the checks of a member from the beginning. After a crash, its next process may have a lower applied
    /// index.
    pub fn reset_member(&mut self, member: Id) {
        self.checked.remove(&member);
    }

    /// Allows a member to restart without some durable entries, after a fault that it can't detect locally.
    pub fn allow_data_loss(&mut self, id: Id) {
        self.durable.remove(&id);
    }

    /// Checks everything that a member has applied since the last call.
    pub fn check_member(&mut self, member: Id, components: &Components) -> Result<(), String> {
        self.check_wal(member, components)?;
        let store = &components.store;
        let (applied, revision) = (store.applied().index, store.revision());
        let before = self.checked.get(&member).copied().unwrap_or_else(|| self.start_position(store));
        if before.revision > revision || before.index > applied {
            return Err(format!("its store went back from entry {} to {applied}", before.index));
        }
        self.compare_revisions(store, before.revision, revision)?;
        self.compare_checksums(store, before.index, applied)?;
        if before.index != applied {
            self.quotas.check_store(store, &self.history)?;
        }
        self.history.record_compaction(store.compact_revision());
        self.checked.insert(member, CheckedUpTo { revision, index: applied });
        Ok(())
    }

    /// Checks that the WAL contains every entry that it reports as durable, and that no such entry is lost in a
    /// restart.
    fn check_wal(&mut self, member: Id, components: &Components) -> Result<(), String> {
        let Components { raft, wal, .. } = components;
        // Such a member drops its uncommitted entries at each start.
        let lacks_finalize_entry = || components.finalized().is_some_and(|entry| wal.last() < entry);
        let (durable, last) = (wal.durable_index(), wal.last().index);
        if durable > last {
            return Err(format!("its WAL ends at entry {last}, but reports entry {durable} as durable"));
        }
        match self.durable.insert(raft.identity().member_id, durable) {
            Some(before) if before > last && !self.checked.contains_key(&member) && !lacks_finalize_entry() => {
                Err(format!("it has started with a WAL that ends at entry {last}, although entry {before} was durable"))
            }
            _ => Ok(()),
        }
    }

    /// Returns where the checks of a new process start: after the compacted revisions, which are incomplete.
    fn start_position(&self, store: &Store) -> CheckedUpTo {
        CheckedUpTo { revision: store.compact_revision().min(self.history.latest_revision()).max(1), index: 0 }
    }

    fn compare_revisions(&mut self, store: &Store, after: i64, through: i64) -> Result<(), String> {
        if after == through {
            return Ok(());
        }
        let frames = read_frames(store, after + 1, through)?;
        // A member may apply and compact a revision in the same step, which removes some of its changes.
        let after = after.max(store.compact_revision()).min(through);
        let (compacted, complete): (Vec<_>, Vec<_>) = frames.iter().partition(|frame| frame.revision <= after);
        if !complete.iter().map(|frame| frame.revision).eq(after + 1..=through) {
            return Err(format!("its history lacks some of the revisions {} to {through}", after + 1));
        }
        compacted.into_iter().try_for_each(|frame| self.history.check_compacted(frame))?;
        complete.into_iter().try_for_each(|frame| self.history.record(frame))
    }

    fn compare_checksums(&mut self, store: &Store, after: u64, through: u64) -> Result<(), String> {
        if after == through {
            return Ok(());
        }
        for known in self.checksums.range(after + 1..=through).map(|(_, known)| *known) {
            // Skip entries applied before the last restart: the store has no checksums for them.
            if let Some(own) = store.compare_checksum(known)
                && own != known
            {
                return Err(format!(
                    "its checksum after entry {} is {own:?}, and another member's {known:?}",
                    known.index
                ));
            }
        }
        self.checksums.extend(store.checksum().map(|sum| (sum.index, sum)));
        Ok(())
    }
}

fn read_frames(store: &Store, from: i64, to: i64) -> Result<Vec<Frame>, String> {
    let range = Range::Span { start: Default::default(), end: None };
    let query = Query { range, filters: Filters::default(), prev_kv: false };
    let events = store.events(&query, Revision::new(from, 0), to, Limit::NONE).map_err(|error| error.to_string())?;
    let revisions = events.list.chunk_by(|(one, _), (next, _)| one.main == next.main);
    let frames = revisions.map(|events| Frame {
        revision: events[0].0.main,
        gap: None,
        events: events.iter().map(|(_, event)| event.clone()).collect(),
    });
    Ok(frames.collect())
}
