//! Reads a snapshot's revisions and computes its `HashKV`, for comparison with the member's.

use std::io;
use std::path::Path;

use quorate_format::bbolt::{self, Reader};
use quorate_format::hash_kv::{self, Hasher};
use quorate_format::revision::{self, RevisionKey};

use crate::live_rows::{KEYS_MAX, LiveRows};

pub use quorate_format::contents::{Contents, of};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the snapshot isn't a valid bbolt database")]
    Database(#[from] bbolt::Error),
    #[error("the snapshot has an invalid revision")]
    Row(#[from] revision::Error),
    #[error("the snapshot has a malformed value")]
    Value(#[from] hash_kv::NotAKeyValue),
    #[error("the snapshot has more than four billion rows: compact the cluster")]
    TooMany,
    #[error("a temporary file can't be used")]
    Spool(#[source] io::Error),
}

impl From<quorate_format::contents::Error> for Error {
    fn from(error: quorate_format::contents::Error) -> Self {
        match error {
            quorate_format::contents::Error::Database(error) => Self::Database(error),
            quorate_format::contents::Error::Row(error) => Self::Row(error),
        }
    }
}

/// Returns the KV hash at `revision`, and the number of rows. A member returns the same hash if its last
/// compaction was at `compact_revision`. `spool` is a directory for temporary files.
pub fn hash(reader: &Reader, revision: i64, compact_revision: i64, spool: &Path) -> Result<(u32, u64), Error> {
    let mut hasher = Hasher::new(compact_revision, revision);
    let Some(keys) = reader.bucket(b"key")? else { return Ok((hasher.finish(), 0)) };
    // Up to the compact revision, the hash includes only rows that survive compaction. Finding them takes an extra
    // scan, which is skipped if the cluster was never compacted.
    let kept =
        if compact_revision > 0 { LiveRows::find(&keys, revision, KEYS_MAX, spool)? } else { LiveRows::default() };
    let mut rows = keys.rows();
    let mut count: u32 = 0;
    while let Some(row) = rows.next()? {
        hasher.row(RevisionKey::parse(&row.key)?, &row.key, &row.value, |_| kept.contains(count));
        count = count.checked_add(1).ok_or(Error::TooMany)?;
    }
    Ok((hasher.finish(), count.into()))
}
