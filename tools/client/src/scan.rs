//! Reads a range of any size in batches.

use quorate_proto::etcdserverpb::{RangeRequest, RangeResponse};
use quorate_proto::mvccpb::KeyValue;

use crate::Error;
use crate::key_range::{KeyRange, next_key};

/// Target size of a batch. The key limit adapts to the size of the previous batch.
/// etcd counts all remaining keys for each batch, so small batches are slow.
const READ_BYTES: usize = 4 << 20;
/// Key limit of the first batch. It is small because each value may exceed a megabyte.
const FIRST_KEYS: i64 = 8;
const KEYS_MAX: i64 = 5000;

/// A read of a range at a single revision.
pub struct Scan {
    request: RangeRequest,
    has_more: bool,
}

impl Scan {
    /// Reads keys with their values. Revision 0 is the current one.
    pub fn values(KeyRange { key, range_end }: KeyRange, revision: i64) -> Self {
        let request = RangeRequest { key, range_end, revision, limit: FIRST_KEYS, ..Default::default() };
        Self { request, has_more: true }
    }

    pub fn keys(KeyRange { key, range_end }: KeyRange, revision: i64) -> Self {
        let request = RangeRequest { key, range_end, revision, limit: KEYS_MAX, keys_only: true, ..Default::default() };
        Self { request, has_more: true }
    }

    /// Returns the revision that is read. The current one is known after the first batch.
    pub fn revision(&self) -> i64 {
        self.request.revision
    }

    /// Reads the next batch with `send`. Returns `None` at the end of the range.
    pub async fn next_batch<F>(&mut self, send: impl FnOnce(RangeRequest) -> F) -> Result<Option<Vec<KeyValue>>, Error>
    where
        F: Future<Output = Result<RangeResponse, Error>>,
    {
        if !self.has_more {
            return Ok(None);
        }
        let request = &mut self.request;
        let response = send(request.clone()).await?;
        self.has_more = response.more;
        if request.revision == 0 {
            request.revision = response.header.unwrap_or_default().revision;
        }
        let Some(last) = response.kvs.last() else { return Ok(None) };
        request.key = next_key(&last.key);
        request.limit = next_limit(request.limit, response.kvs.iter().map(|kv| kv.key.len() + kv.value.len()).sum());
        Ok(Some(response.kvs))
    }
}

fn next_limit(limit: i64, bytes: usize) -> i64 {
    let fitting = usize::try_from(limit).unwrap_or(1).saturating_mul(READ_BYTES) / bytes.max(1);
    // Grow the batch at most fourfold, because the next values may be much larger than those read so far.
    i64::try_from(fitting).unwrap_or(KEYS_MAX).clamp(1, (limit * 4).min(KEYS_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_grows_while_values_are_small() {
        assert_eq!(next_limit(8, 800), 32);
        assert_eq!(next_limit(8, 8 * READ_BYTES), 1);
        assert_eq!(next_limit(4000, 4000), KEYS_MAX);
        assert_eq!(next_limit(1000, 2 * READ_BYTES), 500);
    }
}
