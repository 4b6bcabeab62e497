//! The protobuf format of change log chunks.

use bytes::Bytes;
use prost::Message;
use quorate_format::revision::{Revision, RevisionKey};
use sha2::{Digest, Sha256};

use super::AccessCheck;

/// Version of [`Chunk`]'s format. Readers reject a higher number.
pub const FORMAT: u32 = 1;

/// Size at which a chunk is cut. Chunks can be larger, because the events of one watch response stay together.
pub const CHUNK_BYTES: usize = 4 << 20;

/// One object of the change log: the MVCC rows of revisions `after + 1` to `last`, as received from a watch.
///
/// A revision can span several chunks. `unfinished` means that more rows of `last` follow in the next chunk, which then
/// starts at a nonzero sub-revision.
#[derive(Clone, PartialEq, Message)]
pub struct Chunk {
    #[prost(uint32, tag = "1")]
    pub format: u32,
    #[prost(uint64, tag = "2")]
    pub cluster_id: u64,
    #[prost(int64, tag = "3")]
    pub after: i64,
    #[prost(int64, tag = "4")]
    pub last: i64,
    #[prost(bool, tag = "5")]
    pub unfinished: bool,
    /// Digest of the last row before this chunk, if the recorder received that row.
    #[prost(message, optional, tag = "6")]
    pub link: Option<RowDigest>,
    #[prost(uint64, tag = "7")]
    pub raft_term: u64,
    /// When the recorder received the revisions, sorted by both revision and time. Two entries with the same revision
    /// mean that the cluster had no writes between their times.
    #[prost(message, repeated, tag = "8")]
    pub watermarks: Vec<Watermark>,
    /// Leases referenced by the rows, unless the same recorder process has stored them in an earlier chunk.
    #[prost(message, repeated, tag = "9")]
    pub leases: Vec<Lease>,
    #[prost(message, repeated, tag = "10")]
    pub rows: Vec<Row>,
    /// The recorder's last successful poll of users, roles and the policy.
    #[prost(message, optional, tag = "11")]
    pub access: Option<AccessCheck>,
}

/// Maps wall-clock time to a revision: at `unix_ms`, the newest revision that the recorder had received was `revision`.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Watermark {
    #[prost(int64, tag = "1")]
    pub revision: i64,
    #[prost(int64, tag = "2")]
    pub unix_ms: i64,
    /// Nonzero while the recorder catches up after an outage. The cluster had reached this revision by `unix_ms`, and
    /// the times of the revisions up to it are unknown.
    #[prost(int64, tag = "3")]
    pub late_through: i64,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Lease {
    #[prost(int64, tag = "1")]
    pub id: i64,
    /// Granted TTL in seconds, or 0 if the lease was gone before the recorder could query it.
    #[prost(int64, tag = "2")]
    pub ttl_s: i64,
}

/// An MVCC row, as stored in etcd's `key` bucket.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Row {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub value: Bytes,
}

/// Digest of a row, used to detect divergent histories: adjacent chunks must agree on the row at their boundary. A
/// cluster recovered from quorum loss may have rolled back and reused revision numbers for different writes.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RowDigest {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub value_sha256: Bytes,
}

/// An error from decoding or validating a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChunkError {
    #[error("the object isn't a change log chunk")]
    Encoding,
    #[error("it has format {0}, which needs a newer version of quorate-backup")]
    UnsupportedFormat(u32),
    #[error("revisions are missing, malformed or out of order")]
    Rows,
    #[error("its timestamps are out of order")]
    Watermarks,
}

impl Chunk {
    /// Decodes a chunk, and checks the order of its rows and watermarks.
    pub fn parse(bytes: Bytes) -> Result<Self, ChunkError> {
        let chunk = Self::decode(bytes).map_err(|_| ChunkError::Encoding)?;
        if chunk.format > FORMAT {
            return Err(ChunkError::UnsupportedFormat(chunk.format));
        }
        chunk.check_rows()?;
        let in_order = chunk.watermarks.is_sorted_by(|a, b| a.revision <= b.revision && a.unix_ms <= b.unix_ms);
        let in_range =
            chunk.watermarks.iter().all(|watermark| (chunk.after..=chunk.last).contains(&watermark.revision));
        if in_order && in_range { Ok(chunk) } else { Err(ChunkError::Watermarks) }
    }

    /// Checks that no row is missing between the first and the last.
    fn check_rows(&self) -> Result<(), ChunkError> {
        let mut before: Option<Revision> = None;
        for row in &self.rows {
            let revision = row.revision()?;
            let follows = match before {
                None => revision.main == self.after + 1,
                Some(before) => follows(before, revision),
            };
            if !follows {
                return Err(ChunkError::Rows);
            }
            before = Some(revision);
        }
        let last = before.map_or(self.after, |revision| revision.main);
        if last == self.last && (self.last > self.after || !self.unfinished) { Ok(()) } else { Err(ChunkError::Rows) }
    }

    /// Returns the last revision whose rows are all in this chunk or earlier ones.
    pub fn last_complete(&self) -> i64 {
        if self.unfinished { self.last - 1 } else { self.last }
    }

    /// Returns the sub-revision of the first row. It is nonzero if that revision started in an earlier chunk.
    pub fn first_sub(&self) -> i64 {
        self.rows.first().and_then(|row| row.revision().ok()).map_or(0, |revision| revision.sub)
    }
}

/// Returns whether `revision` directly follows `before`. Revisions are consecutive, and the writes within a revision
/// are numbered from 0.
pub(super) fn follows(before: Revision, revision: Revision) -> bool {
    let same = before.main == revision.main && before.sub + 1 == revision.sub;
    same || (before.main + 1 == revision.main && revision.sub == 0)
}

impl Row {
    pub fn revision(&self) -> Result<Revision, ChunkError> {
        RevisionKey::parse(&self.key).map(|key| key.revision).map_err(|_| ChunkError::Rows)
    }

    pub fn digest(&self) -> RowDigest {
        RowDigest::new(self.key.clone(), &self.value)
    }
}

impl RowDigest {
    pub fn new(key: Bytes, value: &[u8]) -> Self {
        let value_sha256: [u8; 32] = Sha256::digest(value).into();
        Self { key, value_sha256: Bytes::copy_from_slice(&value_sha256) }
    }

    pub fn is_tombstone(&self) -> bool {
        RevisionKey::parse(&self.key).is_ok_and(|key| key.tombstone)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Returns the row of a put, or a tombstone if `value` is empty.
    pub(in crate::changes) fn row(main: i64, sub: i64, value: &str) -> Row {
        let key = RevisionKey { revision: Revision::new(main, sub), tombstone: value.is_empty() };
        let (bytes, len) = key.to_bytes();
        Row { key: Bytes::copy_from_slice(&bytes[..len]), value: Bytes::copy_from_slice(value.as_bytes()) }
    }

    /// Returns a chunk with one row per revision. Revision N is timestamped at N seconds.
    pub(in crate::changes) fn chunk(after: i64, last: i64) -> Chunk {
        let mains = after + 1..=last;
        let mut chunk = Chunk { format: FORMAT, cluster_id: 7, after, last, raft_term: 2, ..Chunk::default() };
        chunk.link = Some(row(after, 0, "v").digest());
        chunk.watermarks =
            mains.clone().map(|revision| Watermark { revision, unix_ms: revision * 1000, late_through: 0 }).collect();
        chunk.rows = mains.map(|main| row(main, 0, "v")).collect();
        chunk
    }

    fn open(chunk: &Chunk) -> Result<Chunk, ChunkError> {
        Chunk::parse(chunk.encode_to_vec().into())
    }

    #[test]
    fn chunk_encoding_round_trips() {
        let whole = chunk(4, 9);
        assert_eq!(open(&whole), Ok(whole));
        let idle = chunk(4, 4);
        assert_eq!(open(&idle), Ok(idle));
    }

    #[test]
    fn chunk_with_missing_or_duplicate_row_is_rejected() {
        for at in 0..5 {
            let mut missing = chunk(4, 9);
            missing.rows.remove(at);
            assert_eq!(open(&missing), Err(ChunkError::Rows), "without {at}");
            let mut twice = chunk(4, 9);
            twice.rows.insert(at, twice.rows[at].clone());
            assert_eq!(open(&twice), Err(ChunkError::Rows), "{at} twice");
        }
    }

    #[test]
    fn decode_rejects_garbage_newer_format_and_unordered_timestamps() {
        assert_eq!(Chunk::parse(Bytes::from_static(b"\xff\xff")), Err(ChunkError::Encoding));
        assert_eq!(open(&Chunk { format: 2, ..chunk(4, 9) }), Err(ChunkError::UnsupportedFormat(2)));
        let mut swapped = chunk(4, 9);
        swapped.watermarks.swap(0, 1);
        assert_eq!(open(&swapped), Err(ChunkError::Watermarks));
    }
}
