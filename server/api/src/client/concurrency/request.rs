//! Builds the transactions behind locks and elections.

use bytes::Bytes;
use quorate_format::prefix_end;
use quorate_proto::served::etcdserverpb as pb;
use quorate_proto::served::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_proto::served::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_proto::served::etcdserverpb::request_op::Request;

/// Returns the key prefix shared by all contenders for `name`.
pub(super) fn prefix(name: &[u8]) -> Bytes {
    [name, b"/"].concat().into()
}

/// Returns the key of the contender with this lease. It ends in the lease id as a signed hexadecimal number, as in
/// etcd.
pub(super) fn key(prefix: &[u8], lease: i64) -> Bytes {
    let sign = if lease < 0 { "-" } else { "" };
    [prefix, format!("{sign}{:x}", lease.unsigned_abs()).as_bytes()].concat().into()
}

/// Returns a transaction that puts a new key, and reads the oldest key. If the key already exists, the transaction
/// fails and reads the existing key.
pub(super) fn enqueue(prefix: &Bytes, key: &Bytes, value: Bytes, lease: i64) -> pb::TxnRequest {
    let own = pb::RangeRequest { key: key.clone(), keys_only: true, ..Default::default() };
    pb::TxnRequest { failure: ops([Request::RequestRange(own)]), ..enqueue_existing(prefix, key, 0, value, lease) }
}

/// Returns the transaction of [`enqueue`] for an existing key with this create revision. The key keeps its position in
/// the queue.
pub(super) fn enqueue_existing(
    prefix: &Bytes,
    key: &Bytes,
    create_revision: i64,
    value: Bytes,
    lease: i64,
) -> pb::TxnRequest {
    let oldest = pb::RangeRequest { keys_only: true, ..oldest(prefix) };
    let mut txn = proclaim(key, create_revision, value, lease);
    txn.success.extend(ops([Request::RequestRange(oldest)]));
    txn
}

/// Returns a transaction that reads the newest of all keys that were created before `create_revision`. It fails if
/// `key` has been deleted.
pub(super) fn find_older(prefix: &Bytes, key: &Bytes, create_revision: i64) -> pb::TxnRequest {
    let older = pb::RangeRequest {
        sort_order: SortOrder::Descend.into(),
        max_create_revision: create_revision - 1,
        ..first_by_creation(prefix)
    };
    pb::TxnRequest {
        compare: vec![created_at(key, create_revision)],
        success: ops([Request::RequestRange(pb::RangeRequest { keys_only: true, ..older })]),
        failure: Vec::new(),
    }
}

/// Returns a transaction that reads the oldest key, which belongs to the leader.
pub(super) fn leader(prefix: &Bytes) -> pb::TxnRequest {
    pb::TxnRequest { success: ops([Request::RequestRange(oldest(prefix))]), ..Default::default() }
}

/// Returns a transaction that puts a value if the key still has this create revision.
pub(super) fn proclaim(key: &Bytes, create_revision: i64, value: Bytes, lease: i64) -> pb::TxnRequest {
    let put = pb::PutRequest { key: key.clone(), value, lease, ..Default::default() };
    pb::TxnRequest {
        compare: vec![created_at(key, create_revision)],
        success: ops([Request::RequestPut(put)]),
        failure: Vec::new(),
    }
}

/// Returns a transaction that deletes the key if it still has this create revision.
pub(super) fn resign(key: &Bytes, create_revision: i64) -> pb::TxnRequest {
    pb::TxnRequest {
        compare: vec![created_at(key, create_revision)],
        success: vec![deletion(key)],
        failure: Vec::new(),
    }
}

/// Returns a transaction that deletes the key if it has not been put after this revision.
pub(super) fn withdraw(key: &Bytes, mod_revision: i64) -> pb::TxnRequest {
    let unchanged = compare(key, CompareTarget::Mod, TargetUnion::ModRevision(mod_revision));
    pb::TxnRequest { compare: vec![unchanged], success: vec![deletion(key)], failure: Vec::new() }
}

fn oldest(prefix: &Bytes) -> pb::RangeRequest {
    pb::RangeRequest { sort_order: SortOrder::Ascend.into(), ..first_by_creation(prefix) }
}

fn first_by_creation(prefix: &Bytes) -> pb::RangeRequest {
    pb::RangeRequest {
        key: prefix.clone(),
        range_end: prefix_end(prefix),
        limit: 1,
        sort_target: SortTarget::Create.into(),
        ..Default::default()
    }
}

fn created_at(key: &Bytes, revision: i64) -> pb::Compare {
    compare(key, CompareTarget::Create, TargetUnion::CreateRevision(revision))
}

fn compare(key: &Bytes, target: CompareTarget, value: TargetUnion) -> pb::Compare {
    pb::Compare {
        result: CompareResult::Equal.into(),
        target: target.into(),
        key: key.clone(),
        target_union: Some(value),
        ..Default::default()
    }
}

fn deletion(key: &Bytes) -> pb::RequestOp {
    let request = pb::DeleteRangeRequest { key: key.clone(), ..Default::default() };
    pb::RequestOp { request: Some(Request::RequestDeleteRange(request)) }
}

fn ops<const N: usize>(requests: [Request; N]) -> Vec<pb::RequestOp> {
    requests.map(|request| pb::RequestOp { request: Some(request) }).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_key_is_name_and_unpadded_hex_lease_id() {
        assert_eq!(key(&prefix(b"jobs"), 0x0c5f), "jobs/c5f");
        assert_eq!(key(&prefix(b""), 1), "/1");
        assert_eq!(key(&prefix(b"jobs"), -0x1f), "jobs/-1f");
    }

    #[test]
    fn lock_prefix_covers_only_its_own_keys() {
        let prefix = prefix(b"jobs");
        let range = prefix.clone()..prefix_end(&prefix);
        assert!(range.contains(&key(&prefix, 1)) && range.contains(&key(&prefix, i64::MAX)));
        assert!(!range.contains(&Bytes::from("jobs")) && !range.contains(&key(b"jobs-2/", 1)));
    }
}
