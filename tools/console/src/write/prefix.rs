//! Deletes all keys with a prefix, in small transactions, so that other clients can write meanwhile.

use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_client::Error;
use quorate_client::key_range::{KeyRange, next_key};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::response_op::Response;
use quorate_proto::etcdserverpb::{DeleteRangeRequest, RangeRequest, RequestOp, TxnRequest};
use quorate_proto::mvccpb::KeyValue;

use super::key::is_unchanged;
use crate::read::Cluster;

/// Number of keys that one Range request reads. It is large to keep the requests few, because etcd counts all keys in
/// the range on each request, regardless of the limit.
const READ_BATCH_SIZE: i64 = 10_000;
/// Keys deleted per transaction.
const DELETE_BATCH_SIZE: usize = 500;
/// Time after which deletion stops and the user must confirm again, so that the HTTP request doesn't time out.
const DELETE_TIME_BUDGET: Duration = Duration::from_secs(20);

/// Result of a deletion: the deleted keys and the remaining ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PrefixDeletion {
    pub removed: i64,
    pub remaining: i64,
    /// Whether the deletion reached the end of the prefix, without a timeout or an error.
    ///
    /// Keys can remain even then. The console shows the user which keys it will delete, and keeps every key that was
    /// written after that confirmation page was built.
    pub is_complete: bool,
    /// The error that stopped the deletion.
    pub error: Option<String>,
}

/// Deletes the keys under `prefix` that weren't written after `revision`. An error after a partial deletion is returned
/// in [`PrefixDeletion::error`].
pub(super) async fn remove(cluster: &Cluster, prefix: &Bytes, revision: i64) -> Result<PrefixDeletion, Error> {
    let mut removal = PrefixDeletion::default();
    let result = remove_batches(cluster, prefix, revision, &mut removal).await;
    match result {
        Err(error) if removal.removed > 0 => removal.error = Some(error.explanation()),
        result => result?,
    }
    Ok(removal)
}

async fn remove_batches(
    cluster: &Cluster,
    prefix: &Bytes,
    revision: i64,
    removal: &mut PrefixDeletion,
) -> Result<(), Error> {
    let started = Instant::now();
    let KeyRange { mut key, range_end } = KeyRange::with_prefix(prefix.clone());
    while started.elapsed() < DELETE_TIME_BUDGET {
        let range_end = range_end.clone();
        let request = RangeRequest { key, range_end, limit: READ_BATCH_SIZE, keys_only: true, ..Default::default() };
        let keys = cluster.call(request).await?.kvs;
        let Some(last) = keys.last() else {
            removal.is_complete = true;
            break;
        };
        key = next_key(&last.key);
        for range in deletable_ranges(&keys, revision) {
            match delete(cluster, range.clone(), revision).await? {
                Some(count) => removal.removed += count,
                None => {
                    // The delete transaction failed because another client wrote a key in this range. Read again from
                    // the start of the range, to find that key and skip it.
                    key = range.key;
                    break;
                }
            }
        }
    }
    removal.remaining = cluster.first_keys(prefix, 1).await?.count;
    Ok(())
}

/// Groups `keys` into ranges to delete, excluding keys modified after `revision`.
fn deletable_ranges(keys: &[KeyValue], revision: i64) -> Vec<KeyRange> {
    let is_old = |kv: &KeyValue| kv.mod_revision <= revision;
    let runs = keys.chunk_by(|one, next| is_old(one) == is_old(next)).filter(|run| run.iter().all(is_old));
    let parts = runs.flat_map(|run| run.chunks(DELETE_BATCH_SIZE));
    let range = |part: &[KeyValue]| {
        let (first, last) = (part.first()?, part.last()?);
        Some(KeyRange { key: first.key.clone(), range_end: next_key(&last.key) })
    };
    parts.filter_map(range).collect()
}

/// Deletes a range, and returns the number of its keys. Returns `None` if one of them was written after `revision`.
async fn delete(cluster: &Cluster, range: KeyRange, revision: i64) -> Result<Option<i64>, Error> {
    let KeyRange { key, range_end } = range.clone();
    let delete = DeleteRangeRequest { key, range_end, ..Default::default() };
    let delete = RequestOp { request: Some(Request::RequestDeleteRange(delete)) };
    let compare = vec![is_unchanged(range, revision)];
    let response = cluster.call(TxnRequest { compare, success: vec![delete], failure: Vec::new() }).await?;
    Ok(response.succeeded.then(|| match response.responses.first().and_then(|op| op.response.as_ref()) {
        Some(Response::ResponseDeleteRange(deleted)) => deleted.deleted,
        _ => 0,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_deletion_skips_keys_modified_after_given_revision() {
        let kv = |key: &'static str, mod_revision| KeyValue { key: key.into(), mod_revision, ..Default::default() };
        let keys = [kv("a", 5), kv("b", 7), kv("c", 8), kv("d", 1)];
        let run = |key: &'static str, end: &'static str| KeyRange { key: key.into(), range_end: end.into() };
        assert_eq!(deletable_ranges(&keys, 7), [run("a", "b\0"), run("d", "d\0")]);
        assert_eq!(deletable_ranges(&keys, 0), []);
        let many: Vec<KeyValue> = (0..=DELETE_BATCH_SIZE).map(|_| kv("k", 1)).collect();
        assert_eq!(deletable_ranges(&many, 1).len(), 2);
    }
}
