//! Writes a WAL of one segment, so that one rename puts it in place. etcd and Quorate read the same records.

use std::io::{BufWriter, Write};

use quorate_format::position::Position;
use quorate_format::wal::{ConfState, Entry, Record, State};
use quorate_member::identity::Identity;
use quorate_wal::{FirstSegment, Metadata};

use crate::files::FileWriter;
use crate::{Error, Layout};

/// Streams a [`FirstSegment`] to [`Layout::staged_segment`], because the entries may not fit in memory.
pub struct SegmentWriter<'a> {
    layout: &'a Layout,
    out: BufWriter<FileWriter>,
    segment: FirstSegment,
}

impl<'a> SegmentWriter<'a> {
    /// Starts a Raft log that continues after `start`, where the membership is `members`.
    pub fn create(layout: &'a Layout, identity: Identity, start: Position, members: ConfState) -> Result<Self, Error> {
        let path = layout.staged_segment();
        let out = layout.files().create(&path)?;
        out.file.allocate(layout.options.segment_bytes).map_err(Error::file(&path))?;
        let mut segment = FirstSegment::new(Metadata { node_id: identity.member_id, cluster_id: identity.cluster_id });
        segment.append_snapshot(start, members);
        Ok(Self { layout, out: BufWriter::new(out), segment })
    }

    pub fn append(&mut self, entry: Entry) -> Result<(), Error> {
        self.write(&Record::Entry(entry))
    }

    /// Writes the hard state, and makes the segment durable. The state comes last, because replay rejects a commit
    /// index beyond the last entry.
    pub fn finish(mut self, state: State) -> Result<(), Error> {
        let path = self.layout.staged_segment();
        self.write(&Record::State(state))?;
        self.out.flush().and_then(|()| self.out.get_ref().file.sync_all()).map_err(Error::file(&path))?;
        self.layout.files().sync_parent(&path)
    }

    fn write(&mut self, record: &Record) -> Result<(), Error> {
        self.segment.append(record);
        self.out.write_all(&self.segment.take()).map_err(Error::file(&self.layout.staged_segment()))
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
