//! Stateless validation of KV requests.
//!
//! The rules come from etcd's `v3rpc/key.go`. They cover empty keys, conflicting options, the number of operations in a
//! transaction, and overlapping writes on one execution path of a transaction.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_proto::served::etcdserverpb as pb;
use quorate_proto::served::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_proto::served::etcdserverpb::request_op::Request as Op;
use tonic::{Code, Status};

use crate::status::{Invalid, invalid};

pub fn range(request: &pb::RangeRequest) -> Result<(), Status> {
    if request.key.is_empty() {
        return Err(invalid(Invalid::EmptyKey));
    }
    if SortOrder::try_from(request.sort_order).is_err() || SortTarget::try_from(request.sort_target).is_err() {
        return Err(invalid(Invalid::SortOption));
    }
    Ok(())
}

pub fn range_stream(request: &pb::RangeRequest) -> Result<(), Status> {
    range(request)?;
    // Streams are always in ascending key order, so a request may specify that order explicitly.
    let natural = request.sort_order == SortOrder::None as i32
        || (request.sort_order == SortOrder::Ascend as i32 && request.sort_target == SortTarget::Key as i32);
    if !natural {
        return Err(Status::new(Code::Unimplemented, "RangeStream does not support custom sort orders"));
    }
    if is_filtered(request) {
        return Err(Status::new(Code::Unimplemented, "RangeStream does not support revision filters"));
    }
    Ok(())
}

pub fn put(request: &pb::PutRequest) -> Result<(), Status> {
    if request.key.is_empty() {
        return Err(invalid(Invalid::EmptyKey));
    }
    if request.ignore_value && !request.value.is_empty() {
        return Err(invalid(Invalid::ValueProvided));
    }
    if request.ignore_lease && request.lease != 0 {
        return Err(invalid(Invalid::LeaseProvided));
    }
    Ok(())
}

pub fn delete_range(request: &pb::DeleteRangeRequest) -> Result<(), Status> {
    if request.key.is_empty() { Err(invalid(Invalid::EmptyKey)) } else { Ok(()) }
}

pub fn txn(request: &pb::TxnRequest, max_ops: usize) -> Result<(), Status> {
    check_ops(request, max_ops, 1)?;
    // Deletes may overlap. One execution path must not put a key twice, or both put and delete it. See `write_set` for
    // the exceptions.
    write_set(&request.success)?;
    write_set(&request.failure)?;
    Ok(())
}

/// Number of operations that are checked in about a millisecond.
const SHORT_TXN_OPS: usize = 4096;

/// Returns true if validating with [`txn`] would block the async runtime for too long. Nested transactions can have
/// hundreds of thousands of operations.
pub fn is_long(request: &pb::TxnRequest) -> bool {
    remaining_ops(request, SHORT_TXN_OPS).is_none()
}

/// Subtracts the number of operations and compares from `left`. Returns `None` if there are more.
fn remaining_ops(request: &pb::TxnRequest, left: usize) -> Option<usize> {
    let pb::TxnRequest { compare, success, failure } = request;
    let left = left.checked_sub(compare.len() + success.len() + failure.len())?;
    success.iter().chain(failure).try_fold(left, |left, op| match &op.request {
        Some(Op::RequestTxn(nested)) => remaining_ops(nested, left),
        _ => Some(left),
    })
}

/// Largest depth of nested transactions. The protobuf decoder accepts at most 100 nested messages, and each transaction
/// consists of two. The transaction must also be decodable from the Raft log, where it is nested more deeply than in
/// the request.
const MAX_TXN_DEPTH: usize = 40;

fn check_ops(request: &pb::TxnRequest, max_ops: usize, depth: usize) -> Result<(), Status> {
    if depth > MAX_TXN_DEPTH {
        return Err(invalid(Invalid::TooManyOps));
    }
    let ops = request.compare.len().max(request.success.len()).max(request.failure.len());
    if ops > max_ops {
        return Err(invalid(Invalid::TooManyOps));
    }
    if request.compare.iter().any(|compare| compare.key.is_empty()) {
        return Err(invalid(Invalid::EmptyKey));
    }
    for op in request.success.iter().chain(&request.failure) {
        match &op.request {
            Some(Op::RequestRange(request)) => range(request)?,
            Some(Op::RequestPut(request)) => put(request)?,
            Some(Op::RequestDeleteRange(request)) => delete_range(request)?,
            Some(Op::RequestTxn(request)) => check_ops(request, max_ops - ops, depth + 1)?,
            None => return Err(invalid(Invalid::EmptyOp)),
        }
    }
    Ok(())
}

/// Keys that one execution path may put, and key ranges that it may delete. Nested transactions can contain very many
/// of both, so comparing every key with every range would take too long.
#[derive(Default)]
struct WriteSet {
    puts: BTreeSet<Bytes>,
    deletes: RangeSet,
}

/// Set of disjoint, non-adjacent key ranges, as a map from start to end.
#[derive(Default)]
struct RangeSet(BTreeMap<Bytes, Bytes>);

impl RangeSet {
    fn add_request(&mut self, request: &pb::DeleteRangeRequest) {
        let end = match &request.range_end[..] {
            [] => {
                // Without an end, the range contains only the key. It ends at the key's immediate successor.
                let mut next = request.key.to_vec();
                next.push(0);
                next.into()
            }
            // A range end of one zero byte means "no upper bound". Like etcd, leave such deletes out of the duplicate
            // key check, so that one transaction can delete all keys and put new ones.
            [0] => return,
            _ => request.range_end.clone(),
        };
        self.add(request.key.clone(), end);
    }

    fn add(&mut self, mut start: Bytes, mut end: Bytes) {
        if end <= start {
            return;
        }
        // Merge the ranges that overlap or touch the new one, beginning with the last.
        while let Some((other, other_end)) = self.floor(&end).filter(|(_, other_end)| **other_end >= start) {
            let (other, other_end) = (other.clone(), other_end.clone());
            self.0.remove(&other);
            start = start.min(other);
            end = end.max(other_end);
        }
        self.0.insert(start, end);
    }

    /// Returns the last range that starts at or before the key.
    fn floor(&self, key: &Bytes) -> Option<(&Bytes, &Bytes)> {
        self.0.range::<Bytes, _>(..=key).next_back()
    }

    fn contains(&self, key: &Bytes) -> bool {
        self.floor(key).is_some_and(|(_, end)| key < end)
    }
}

impl WriteSet {
    /// Merges the smaller set into the larger, so that keys aren't moved again at every nesting level.
    fn merge(&mut self, mut other: Self) {
        if self.puts.len() < other.puts.len() {
            std::mem::swap(&mut self.puts, &mut other.puts);
        }
        self.puts.extend(other.puts);
        if self.deletes.0.len() < other.deletes.0.len() {
            std::mem::swap(&mut self.deletes, &mut other.deletes);
        }
        for (start, end) in other.deletes.0 {
            self.deletes.add(start, end);
        }
    }
}

fn write_set(ops: &[pb::RequestOp]) -> Result<WriteSet, Status> {
    let mut all = WriteSet::default();
    for op in ops {
        if let Some(Op::RequestDeleteRange(request)) = &op.request {
            all.deletes.add_request(request);
        }
    }
    let mut own_puts = BTreeSet::new();
    for op in ops {
        match &op.request {
            Some(Op::RequestPut(request)) if !own_puts.insert(request.key.clone()) => {
                return Err(invalid(Invalid::DuplicateKey));
            }
            Some(Op::RequestTxn(request)) => {
                // Only one of the two branches is executed, so both may write the same key.
                let mut nested = write_set(&request.success)?;
                nested.merge(write_set(&request.failure)?);
                // As in etcd, a nested transaction may delete a key that an earlier one has put, but may not put a key
                // that an earlier one has deleted.
                if nested.puts.iter().any(|key| all.puts.contains(key) || all.deletes.contains(key)) {
                    return Err(invalid(Invalid::DuplicateKey));
                }
                all.merge(nested);
            }
            _ => {}
        }
    }
    if own_puts.iter().any(|key| all.puts.contains(key) || all.deletes.contains(key)) {
        return Err(invalid(Invalid::DuplicateKey));
    }
    all.puts.extend(own_puts);
    Ok(all)
}

/// Returns true if the transaction contains only ranges, and therefore needs no Raft log entry. As in etcd, a nested
/// transaction counts as a write.
pub fn is_read_only(request: &pb::TxnRequest) -> bool {
    request.success.iter().chain(&request.failure).all(|op| matches!(op.request, Some(Op::RequestRange(_))))
}

/// Returns true if all ranges of a read-only transaction accept stale data.
pub fn is_serializable(request: &pb::TxnRequest) -> bool {
    request
        .success
        .iter()
        .chain(&request.failure)
        .all(|op| matches!(&op.request, Some(Op::RequestRange(range)) if range.serializable))
}

/// Maximum number of keys that a range may scan and still count as cheap.
pub const SHORT_RANGE_KEYS: i64 = 1000;

/// Returns true if the range scans only a few keys.
pub fn is_short(request: &pb::RangeRequest) -> bool {
    max_scanned_keys(request) <= SHORT_RANGE_KEYS as usize
}

/// Returns the most keys that the range can scan. A limit counts only with key order and no revision filters; otherwise
/// the store scans the whole range before applying it.
pub fn max_scanned_keys(request: &pb::RangeRequest) -> usize {
    if request.range_end.is_empty() || request.count_only {
        return 1;
    }
    let ends_at_limit = request.limit > 0 && request.sort_target == SortTarget::Key as i32 && !is_filtered(request);
    if ends_at_limit { request.limit as usize } else { usize::MAX }
}

/// Returns true if the request filters by create or mod revision.
fn is_filtered(request: &pb::RangeRequest) -> bool {
    let bounds =
        [request.min_mod_revision, request.max_mod_revision, request.min_create_revision, request.max_create_revision];
    bounds.iter().any(|bound| *bound != 0)
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    fn put_op(key: &'static str) -> pb::RequestOp {
        let put = pb::PutRequest { key: Bytes::from_static(key.as_bytes()), ..Default::default() };
        pb::RequestOp { request: Some(Op::RequestPut(put)) }
    }

    fn delete_op(key: &'static str, end: &'static str) -> pb::RequestOp {
        let delete = pb::DeleteRangeRequest { key: key.into(), range_end: end.into(), prev_kv: false };
        pb::RequestOp { request: Some(Op::RequestDeleteRange(delete)) }
    }

    fn txn_op(success: Vec<pb::RequestOp>, failure: Vec<pb::RequestOp>) -> pb::RequestOp {
        let txn = pb::TxnRequest { compare: vec![], success, failure };
        pb::RequestOp { request: Some(Op::RequestTxn(txn)) }
    }

    #[test]
    fn limit_makes_range_cheap_only_in_unfiltered_key_order() {
        let limited = |limit| pb::RangeRequest { range_end: Bytes::from_static(b"\0"), limit, ..Default::default() };
        assert!(is_short(&limited(1)) && is_short(&limited(SHORT_RANGE_KEYS)));
        assert!(!is_short(&limited(0)) && !is_short(&limited(SHORT_RANGE_KEYS + 1)));
        assert!(!is_short(&pb::RangeRequest { sort_target: SortTarget::Value.into(), ..limited(1) }));
        assert!(!is_short(&pb::RangeRequest { min_mod_revision: 2, ..limited(1) }));
        assert!(is_short(&pb::RangeRequest { count_only: true, ..limited(0) }));
        assert!(is_short(&pb::RangeRequest::default()));
    }

    #[test]
    fn txn_at_max_depth_is_decodable_from_raft_log() {
        let nested = |depth: usize| {
            let innermost = pb::TxnRequest { success: vec![put_op("k")], ..Default::default() };
            (1..depth).fold(innermost, |inner, _| pb::TxnRequest {
                success: vec![pb::RequestOp { request: Some(Op::RequestTxn(inner)) }],
                ..Default::default()
            })
        };
        let deepest = nested(MAX_TXN_DEPTH);
        assert!(txn(&deepest, 128).is_ok());
        let entry = pb::InternalRaftRequest { txn: Some(deepest), ..Default::default() };
        assert_eq!(pb::InternalRaftRequest::decode(&*entry.encode_to_vec()).unwrap(), entry);
        let refused = txn(&nested(MAX_TXN_DEPTH + 1), 128).unwrap_err();
        assert_eq!(refused.message(), "etcdserver: too many operations in txn request");
    }

    #[track_caller]
    fn check(success: Vec<pb::RequestOp>, refused: Option<&str>) {
        let request = pb::TxnRequest { compare: vec![], success, failure: vec![] };
        let result = txn(&request, 4).map_err(|status| status.message().to_owned());
        assert_eq!(result.err().as_deref(), refused);
    }

    const DUPLICATE: Option<&str> = Some("etcdserver: duplicate key given in txn request");

    #[test]
    fn txn_rejects_duplicate_puts_and_puts_in_deleted_range() {
        check(vec![put_op("a"), put_op("b")], None);
        check(vec![put_op("a"), put_op("a")], DUPLICATE);
        check(vec![delete_op("a", "c"), put_op("b")], DUPLICATE);
        check(vec![put_op("b"), delete_op("a", "c")], DUPLICATE);
        check(vec![put_op("c"), delete_op("a", "c")], None);
        check(vec![put_op("z"), delete_op("a", "\0")], None);
        check(vec![delete_op("a", "c"), delete_op("b", "d")], None);
    }

    #[test]
    fn duplicate_key_check_covers_nested_txns_per_branch() {
        check(vec![txn_op(vec![put_op("a")], vec![put_op("a")])], None);
        check(vec![put_op("a"), txn_op(vec![], vec![put_op("a")])], DUPLICATE);
        check(vec![txn_op(vec![delete_op("a", "")], vec![]), put_op("a")], DUPLICATE);
        check(vec![txn_op(vec![put_op("a")], vec![]), txn_op(vec![put_op("a")], vec![])], DUPLICATE);
        check(vec![txn_op(vec![put_op("a")], vec![]), txn_op(vec![delete_op("a", "")], vec![])], None);
        check(vec![txn_op(vec![delete_op("a", "")], vec![]), txn_op(vec![put_op("a")], vec![])], DUPLICATE);
    }

    /// A quadratic overlap check would take minutes on this input.
    #[test]
    fn huge_nested_txn_is_validated_quickly() {
        let key = |kind: &str, number: usize| Bytes::from(format!("{kind}{number}"));
        let put = |number| Op::RequestPut(pb::PutRequest { key: key("put", number), ..Default::default() });
        let delete = |number| {
            Op::RequestDeleteRange(pb::DeleteRangeRequest { key: key("delete", number), ..Default::default() })
        };
        // Creates three levels of 50 operations each.
        fn tree(level: usize, first: usize, leaf: &dyn Fn(usize) -> Op) -> pb::RequestOp {
            let below = |at| match level {
                1 => pb::RequestOp { request: Some(leaf(first * 50 + at)) },
                _ => tree(level - 1, first * 50 + at, leaf),
            };
            txn_op((0..50).map(below).collect(), vec![])
        }
        let request = pb::TxnRequest { success: vec![tree(3, 0, &delete), tree(3, 0, &put)], ..Default::default() };
        assert!(is_long(&request) && txn(&request, 256).is_ok());
    }

    #[test]
    fn range_set_contains_exactly_the_added_ranges() {
        const KEYS: u8 = 6;
        let key = |number: u8| Bytes::from(vec![number]);
        // Test every combination of three ranges between a few keys.
        let spans: Vec<(u8, u8)> = (0..KEYS).flat_map(|start| (0..KEYS).map(move |end| (start, end))).collect();
        for number in 0..spans.len().pow(3) {
            let three = [1, spans.len(), spans.len().pow(2)].map(|divisor| spans[number / divisor % spans.len()]);
            let mut joined = RangeSet::default();
            for (start, end) in three {
                joined.add(key(start), key(end));
            }
            for number in 0..KEYS {
                let expected = three.iter().any(|(start, end)| number >= *start && number < *end);
                assert_eq!(joined.contains(&key(number)), expected, "{number} in {three:?}");
            }
        }
    }

    #[test]
    fn txn_size_counts_nested_operations() {
        let half = || vec![delete_op("a", ""); SHORT_TXN_OPS / 2];
        let nested = |success| pb::TxnRequest { success, failure: vec![txn_op(half(), vec![])], ..Default::default() };
        assert!(!is_long(&nested(half()[2..].to_vec())));
        assert!(is_long(&nested(half())));
    }

    #[test]
    fn nested_operations_count_towards_max_txn_ops() {
        let wide = |n: usize| (0..n).map(|_| delete_op("a", "")).collect::<Vec<_>>();
        check(wide(4), None);
        check(wide(5), Some("etcdserver: too many operations in txn request"));
        check(vec![txn_op(wide(3), vec![])], None);
        check(vec![txn_op(wide(4), vec![])], Some("etcdserver: too many operations in txn request"));
    }

    #[test]
    fn empty_operation_and_empty_key_are_rejected() {
        check(vec![pb::RequestOp { request: None }], Some("etcdserver: key not found"));
        check(vec![put_op("")], Some("etcdserver: key is not provided"));
    }
}
