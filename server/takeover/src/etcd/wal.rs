//! Reads etcd's WAL without keeping its entries in memory.
//!
//! A later record can replace any uncommitted entry. So a first pass finds the records that are valid at the end, and
//! later passes read only those.

use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};

use quorate_format::position::Position;
use quorate_format::wal::{self as format, Decoder, Entry, Record, SegmentName, State};
use quorate_member::identity::Identity;

use crate::{Error, files};

const READ_BUFFER_BYTES: usize = 1 << 20;

pub struct EtcdWal {
    dir: PathBuf,
    pub identity: Identity,
    pub state: State,
    /// The committed snapshots, in ascending order.
    pub snapshots: Vec<Position>,
    /// Each segment, with the number of entry records before it.
    segments: Vec<(PathBuf, u64)>,
    log: LogIndex,
}

/// Locates the entries of the Raft log among the entry records, which are numbered from 0.
#[derive(Default)]
struct LogIndex {
    /// The start of each run of consecutive records of one term: its position and its record number.
    runs: Vec<(Position, u64)>,
    last_index: u64,
    records: u64,
}

impl EtcdWal {
    pub fn scan(dir: &Path) -> Result<Self, Error> {
        let mut paths = files::list(dir)?;
        paths.retain(|path| path.file_name().is_some_and(|name| name.to_string_lossy().parse::<SegmentName>().is_ok()));
        let (mut identity, mut state, mut snapshots) = (None, State::default(), Vec::new());
        let (mut segments, mut log, mut chain) = (Vec::new(), LogIndex::default(), None);
        for path in &paths {
            segments.push((path.clone(), log.records));
            let crc = read_segment(path, chain, Some(path) == paths.last(), |record| {
                match record {
                    Record::Metadata { node_id, cluster_id } => {
                        identity = Some(Identity { cluster_id, member_id: node_id });
                    }
                    Record::Entry(entry) => log.push(Position::new(entry.term, entry.index)),
                    Record::State(saved) => state = saved,
                    Record::Snapshot(snapshot) => {
                        // Entries that conflict with the leader's snapshot were never committed.
                        if log.locate(snapshot.index).is_some_and(|(term, _)| term != snapshot.term) {
                            log.truncate_from(snapshot.index);
                        }
                        snapshots.push(Position::new(snapshot.term, snapshot.index));
                    }
                    Record::Crc(_) => {}
                }
                Ok(())
            })?;
            chain = Some(crc);
        }
        // etcd ignores a received snapshot if it crashed before it saved the commit index.
        snapshots.retain(|snapshot| snapshot.index <= state.commit);
        snapshots.sort();
        let identity = identity.ok_or_else(|| Error::NoWal(dir.to_owned()))?;
        Ok(Self { dir: dir.to_owned(), identity, state, snapshots, segments, log })
    }

    /// Returns the position of the last entry or snapshot.
    pub fn last(&self) -> Position {
        let index = self.log.last_index.max(self.snapshots.last().map_or(0, |snapshot| snapshot.index));
        Position::new(self.term_of(index).unwrap_or_default(), index)
    }

    pub fn term_of(&self, index: u64) -> Option<u64> {
        let snapshot = self.snapshots.iter().find(|snapshot| snapshot.index == index);
        snapshot.map(|snapshot| snapshot.term).or_else(|| Some(self.log.locate(index)?.0))
    }

    /// Passes the entries after `after` and through `last` to `each`. Fails if one is missing.
    pub fn for_each(
        &self,
        mut after: u64,
        last: u64,
        mut each: impl FnMut(Entry) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let next_record = |after: u64| self.log.locate(after + 1).filter(|_| after < last).map(|(_, record)| record);
        for (number, (path, first_record)) in self.segments.iter().enumerate() {
            let Some(wanted) = next_record(after) else { break };
            let next_segment = self.segments.get(number + 1);
            if next_segment.is_some_and(|(_, first_record)| *first_record <= wanted) {
                continue;
            }
            let mut records = *first_record..;
            read_segment(path, None, next_segment.is_none(), |record| match record {
                Record::Entry(entry) if records.next() == next_record(after) => {
                    after = entry.index;
                    each(entry)
                }
                _ => Ok(()),
            })?;
        }
        if after < last { Err(Error::MissingEntry { dir: self.dir.clone(), index: after + 1 }) } else { Ok(()) }
    }
}

impl LogIndex {
    fn push(&mut self, entry: Position) {
        // A gap follows a snapshot from the leader, which replaces the whole log.
        self.truncate_from(if entry.index > self.last_index + 1 { 1 } else { entry.index });
        let previous = self.locate(entry.index - 1);
        if previous.is_none_or(|(term, record)| term != entry.term || record + 1 != self.records) {
            self.runs.push((entry, self.records));
        }
        self.last_index = entry.index;
        self.records += 1;
    }

    fn truncate_from(&mut self, index: u64) {
        self.runs.truncate(self.runs.partition_point(|(start, _)| start.index < index));
        self.last_index = index - 1;
    }

    /// Returns the term and the record number of an entry.
    fn locate(&self, index: u64) -> Option<(u64, u64)> {
        let (start, record) = self.runs[..self.runs.partition_point(|(start, _)| start.index <= index)].last()?;
        (index <= self.last_index).then(|| (start.term, record + (index - start.index)))
    }
}

/// Passes a segment's records to `each`, and returns the CRC at its end. Like etcd, it ignores a torn write.
fn read_segment(
    path: &Path,
    chain: Option<u32>,
    is_last: bool,
    mut each: impl FnMut(Record) -> Result<(), Error>,
) -> Result<u32, Error> {
    let file = File::open(path).map_err(Error::file(path))?;
    let bytes = file.metadata().map_err(Error::file(path))?.len();
    let mut decoder = Decoder::new(BufReader::with_capacity(READ_BUFFER_BYTES, file), bytes, chain, is_last);
    loop {
        match decoder.next() {
            Ok(Some(record)) => each(record)?,
            Ok(None) | Err(format::Error::Torn { .. }) => return Ok(decoder.crc()),
            Err(source) => return Err(Error::WalCorrupt { path: path.to_owned(), source }),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quorate_format::wal::Encoder;

    use super::*;
    use crate::testing::put;

    proptest! {
        /// Entries are also replaced within one term, as by `--force-new-cluster`.
        #[test]
        fn entries_match_model_despite_truncations_segments_and_torn_write(
            steps in prop::collection::vec((0..12_usize, 0..2_u64, prop::bool::weighted(0.2)), 1..40),
            skipped in 0..10_usize,
        ) {
            let (mut encoder, mut segments) = (Encoder::new(0), Vec::<Vec<u8>>::new());
            let (mut model, mut term) = (Vec::new(), 1);
            for (step, (replaced, new_terms, cuts)) in steps.into_iter().enumerate() {
                let mut records = Vec::new();
                if cuts || step == 0 {
                    segments.push(Vec::new());
                    records = vec![Record::Crc(encoder.crc()), Record::Metadata { node_id: 1, cluster_id: 7 }];
                }
                model.truncate(model.len().saturating_sub(replaced.saturating_sub(8)));
                term += new_terms;
                model.push(put(term, model.len() as u64 + 1, &step.to_string()));
                for record in records.iter().chain(model.last()) {
                    encoder.append(record, segments.last_mut().unwrap());
                }
            }
            let tail = segments.last_mut().unwrap();
            encoder.append(&put(term, 1, "a torn write"), tail);
            tail.truncate(tail.len() - 10);
            let dir = tempfile::tempdir().unwrap();
            for (sequence, content) in (0..).zip(segments) {
                std::fs::write(dir.path().join(SegmentName { sequence, first_index: 0 }.to_string()), content).unwrap();
            }

            let (wal, mut found) = (EtcdWal::scan(dir.path()).unwrap(), Vec::new());
            prop_assert_eq!(wal.last(), Position::new(term, model.len() as u64));
            let collect = |entry| {
                found.push(Record::Entry(entry));
                Ok(())
            };
            wal.for_each(skipped as u64, wal.last().index, collect).unwrap();
            prop_assert_eq!(found, model.get(skipped..).unwrap_or_default());
        }
    }
}
