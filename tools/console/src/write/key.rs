//! Puts and deletes a key with compare-and-swap on its mod revision.

use bytes::Bytes;
use quorate_client::Error;
use quorate_client::key_range::KeyRange;
use quorate_proto::etcdserverpb::compare::{CompareResult, TargetUnion};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::response_op::Response;
use quorate_proto::etcdserverpb::{Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest};
use quorate_proto::mvccpb::KeyValue;
use quorate_rpc::txn::compare;

use crate::read::Cluster;

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum WriteOutcome {
    Done,
    /// Another client modified the key. Holds its current version, or `None` if it was deleted.
    Conflict(Option<KeyValue>),
}

/// Puts a value if the key's mod revision is `expected`, where 0 means that it must not exist. Keeps its lease.
pub(crate) async fn put(cluster: &Cluster, key: Bytes, value: Bytes, expected: i64) -> Result<WriteOutcome, Error> {
    let put = PutRequest { key: key.clone(), value, ignore_lease: expected > 0, ..Default::default() };
    compare_and_swap(cluster, key, expected, Request::RequestPut(put)).await
}

/// Deletes a key if its mod revision is `expected`.
pub(crate) async fn delete(cluster: &Cluster, key: Bytes, expected: i64) -> Result<WriteOutcome, Error> {
    let delete = DeleteRangeRequest { key: key.clone(), ..Default::default() };
    compare_and_swap(cluster, key, expected, Request::RequestDeleteRange(delete)).await
}

async fn compare_and_swap(
    cluster: &Cluster,
    key: Bytes,
    expected: i64,
    request: Request,
) -> Result<WriteOutcome, Error> {
    let response = cluster.call(conditional(key, expected, request)).await?;
    if response.succeeded {
        return Ok(WriteOutcome::Done);
    }
    let current = match response.responses.into_iter().next().and_then(|op| op.response) {
        Some(Response::ResponseRange(range)) => range.kvs.into_iter().next(),
        _ => None,
    };
    Ok(WriteOutcome::Conflict(current))
}

/// Returns a transaction that runs `request` if the mod revision matches, and otherwise reads the key.
fn conditional(key: Bytes, expected: i64, request: Request) -> TxnRequest {
    let is_as_expected = compare(&key, CompareResult::Equal, TargetUnion::ModRevision(expected));
    let read = Request::RequestRange(RangeRequest { key, ..Default::default() });
    TxnRequest {
        compare: vec![is_as_expected],
        success: vec![RequestOp { request: Some(request) }],
        failure: vec![RequestOp { request: Some(read) }],
    }
}

/// Returns a comparison that is true if no key of the range was written after `revision`.
pub(super) fn is_unchanged(range: KeyRange, revision: i64) -> Compare {
    let KeyRange { key, range_end } = range;
    Compare { range_end, ..compare(&key, CompareResult::Less, TargetUnion::ModRevision(revision + 1)) }
}
