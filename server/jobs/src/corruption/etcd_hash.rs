//! The limit of hash comparisons with etcd members.

use quorate_proto::served::etcdserverpb as pb;
use quorate_store::{self as store, HashKv, Store};

/// Returns whether etcd computes the same hash from the same history. If no key is live at the hashed revision, etcd
/// includes the compacted rows that it still has, so its hash depends on the progress of its compaction.
///
/// Blocks, and fails if the hashed revision is compacted.
pub fn is_comparable_with_etcd(store: &Store, hash: &HashKv) -> Result<bool, store::Error> {
    let all_keys = pb::RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        revision: hash.hash_revision,
        count_only: true,
        ..Default::default()
    };
    Ok(hash.compact_revision <= 0 || store.range(&all_keys)?.count > 0)
}
