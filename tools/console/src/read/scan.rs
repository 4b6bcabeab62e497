//! Reads a range of any size in batches.

use quorate_client::Error;
use quorate_client::key_range::{KeyRange, next_key};
use quorate_proto::etcdserverpb::RangeRequest;
use quorate_proto::mvccpb::KeyValue;

use super::Cluster;

/// Target size of a batch. The key limit adapts to the size of the previous batch.
const READ_BYTES: usize = 1 << 20;
/// Key limit of the first batch. It is small because each value may exceed a megabyte.
const FIRST_KEYS: i64 = 8;
const KEYS_MAX: i64 = 5000;

/// A read of a range at a single revision.
pub(crate) struct Scan {
    request: Option<RangeRequest>,
}

impl Scan {
    /// Reads keys with their values. Revision 0 is the current one.
    pub(crate) fn values(KeyRange { key, range_end }: KeyRange, revision: i64) -> Self {
        Self { request: Some(RangeRequest { key, range_end, revision, limit: FIRST_KEYS, ..Default::default() }) }
    }

    pub(crate) fn keys(KeyRange { key, range_end }: KeyRange, revision: i64) -> Self {
        let request = RangeRequest { key, range_end, revision, limit: KEYS_MAX, keys_only: true, ..Default::default() };
        Self { request: Some(request) }
    }

    pub(crate) async fn next_batch(&mut self, cluster: &Cluster) -> Result<Option<Vec<KeyValue>>, Error> {
        let Some(mut request) = self.request.take() else { return Ok(None) };
        let response = cluster.range(request.clone()).await?;
        let Some(last) = response.kvs.last() else { return Ok(None) };
        if request.revision == 0 {
            request.revision = response.header.unwrap_or_default().revision;
        }
        request.key = next_key(&last.key);
        request.limit = next_limit(request.limit, response.kvs.iter().map(|kv| kv.key.len() + kv.value.len()).sum());
        self.request = response.more.then_some(request);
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
        assert_eq!(next_limit(8, 8 << 20), 1);
        assert_eq!(next_limit(4000, 4000), KEYS_MAX);
        assert_eq!(next_limit(1000, 2 << 20), 500);
    }
}
