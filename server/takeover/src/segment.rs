//! Writes a WAL of one segment, so that one rename puts it in place. etcd and Quorate read the same records.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};

use quorate_format::position::Position;
use quorate_format::wal::{ConfState, Encoder, Entry, Record, Snapshot, State};
use quorate_member::identity::Identity;
use rustix::io::Errno;

use crate::{Error, files};

/// Size to which both servers preallocate a segment.
pub const SEGMENT_BYTES: u64 = 64_000_000;

pub struct SegmentWriter {
    path: PathBuf,
    file: BufWriter<File>,
    encoder: Encoder,
}

impl SegmentWriter {
    /// Starts a Raft log that continues after `start`, where the membership is `members`.
    pub fn create(path: &Path, identity: Identity, start: Position, members: ConfState) -> Result<Self, Error> {
        let file = files::create(path)?;
        let allocated = match rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, SEGMENT_BYTES) {
            Err(Errno::OPNOTSUPP | Errno::INTR) => file.set_len(SEGMENT_BYTES),
            allocated => allocated.map_err(Into::into),
        };
        allocated.map_err(Error::file(path))?;
        let mut writer = Self { path: path.to_owned(), file: BufWriter::new(file), encoder: Encoder::new(0) };
        writer.write(&Record::Crc(0))?;
        writer.write(&Record::Metadata { node_id: identity.member_id, cluster_id: identity.cluster_id })?;
        writer.write(&Record::Snapshot(Snapshot::default()))?;
        if let Position { term, index: index @ 1.. } = start {
            writer.write(&Record::Snapshot(Snapshot { index, term, conf_state: Some(members) }))?;
        }
        Ok(writer)
    }

    pub fn append(&mut self, entry: Entry) -> Result<(), Error> {
        self.write(&Record::Entry(entry))
    }

    /// Writes the hard state, and makes the segment durable. The state comes last, because replay rejects a commit
    /// index beyond the last entry.
    pub fn finish(mut self, state: State) -> Result<(), Error> {
        self.write(&Record::State(state))?;
        self.file.flush().and_then(|()| self.file.get_ref().sync_all()).map_err(Error::file(&self.path))?;
        files::sync_parent(&self.path)
    }

    fn write(&mut self, record: &Record) -> Result<(), Error> {
        let mut frame = Vec::new();
        self.encoder.append(record, &mut frame);
        self.file.write_all(&frame).map_err(Error::file(&self.path))
    }
}

/// Returns the hard state for a converted WAL. The saved state may be older than the data, because neither server
/// fsyncs it before applying an entry.
pub fn hard_state(saved: State, member_id: u64, applied: Position, last: Position) -> State {
    let term = saved.term.max(last.term).max(1);
    // openraft has no term without a vote. A vote for this member is safe: it can only prevent another vote.
    let vote = if term == saved.term && saved.vote != 0 { saved.vote } else { member_id };
    State { term, vote, commit: saved.commit.max(applied.index), vote_committed: false }
}
