//! Which revision was current at which time, so that periodic compaction continues after a restart. Each member
//! writes this row by itself, and not through the Raft log.

use bytes::Bytes;

use crate::backend::{Batch, Family};
use crate::state::meta;
use crate::{Error, Store};

impl Store {
    /// Returns the pairs of Unix time in milliseconds and revision that were saved last.
    pub fn revision_times(&self) -> Result<Vec<(i64, i64)>, Error> {
        let backend = self.shared.read().backend.clone();
        let row = backend.get(Family::Meta, meta::REVISION_TIMES.as_bytes())?.unwrap_or_default();
        row.chunks(2 * size_of::<i64>()).map(|pair| meta::decode_pair(meta::REVISION_TIMES, pair)).collect()
    }

    /// Replaces these pairs. They are durable after the next flush.
    pub fn save_revision_times(&self, times: &[(i64, i64)]) -> Result<(), Error> {
        let row = times.iter().flat_map(|(unix_ms, revision)| meta::encode_pair(*unix_ms, *revision)).collect();
        let change = (Family::Meta, Bytes::from_static(meta::REVISION_TIMES.as_bytes()), Some(row));
        let backend = self.shared.read().backend.clone();
        self.shared.write_in_background(&*backend, Batch { others: vec![change], ..Batch::default() })
    }
}
