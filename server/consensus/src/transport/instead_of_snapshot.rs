//! Sends log entries in place of a snapshot, if the follower no longer needs one.
//!
//! Once openraft has decided on a snapshot, it retries that until it succeeds, and never probes the follower's log
//! again. But the follower may have fetched a snapshot by itself meanwhile, and may have no space for a second one.

use std::io;

use openraft::raft::AppendEntriesRequest;
use quorate_format::position::Position;
use quorate_wal::Wal;

use super::{Transport, wire};
use crate::storage::log_store::{APPEND_LIMIT_BYTES, LogStore};
use crate::types::{self, Entry, Vote};

pub(super) struct Follower<'a> {
    pub transport: &'a Transport,
    pub id: u64,
    pub peer_urls: &'a [String],
    pub vote: Vote,
    /// The last entry of the snapshot.
    pub committed: Position,
}

impl Follower<'_> {
    /// Returns whether the follower now has all entries of the snapshot. Returns false if it lacks purged ones.
    pub async fn catch_up(&self, wal: &Wal) -> io::Result<bool> {
        let purged = wal.purged();
        if purged.index > self.committed.index || !self.append(purged, Vec::new()).await? {
            return Ok(false);
        }
        let _keeps_entries = self.transport.sending_snapshot();
        // A binary search for the last entry that it has.
        let (mut matched, mut missing) = (purged, self.committed.index + 1);
        while matched.index + 1 < missing {
            let index = matched.index.midpoint(missing);
            let middle =
                Position::new(wal.term_of(index).ok_or_else(|| io::Error::other("the log was purged"))?, index);
            match self.append(middle, Vec::new()).await? {
                true => matched = middle,
                false => missing = index,
            }
        }
        let log = LogStore::new(wal.clone());
        while matched.index < self.committed.index {
            let entries = log.read_async(matched.index + 1, self.committed.index + 1, APPEND_LIMIT_BYTES).await?;
            let Some(last) = entries.last().map(|entry| types::position(&entry.log_id)) else { return Ok(false) };
            if !self.append(matched, entries).await? {
                return Ok(false);
            }
            matched = last;
        }
        Ok(true)
    }

    /// Returns whether the follower has `previous`, and has accepted `entries` after it.
    async fn append(&self, previous: Position, entries: Vec<Entry>) -> io::Result<bool> {
        let (prev_log_id, leader_commit) = (types::log_id(previous), types::log_id(self.committed));
        let request = AppendEntriesRequest { vote: self.vote, prev_log_id, entries, leader_commit };
        let last = request.last_log_id();
        let call = self.transport.append_once(self.id, self.peer_urls, wire::append_request(request));
        let response = tokio::time::timeout(self.transport.timing().snapshot_stall, call).await?;
        let result = wire::append_response(response.map_err(io::Error::other)?, prev_log_id, last);
        Ok(result.map_err(io::Error::other)?.is_ok_and(|accepted| accepted == last))
    }
}
