//! Branch selection for all transactions, and execution of read-only ones.

use std::slice;
use std::sync::Arc;

use quorate_proto::served::etcdserverpb::{self as pb, request_op::Request, response_op::Response};

use super::read::pinned;
use super::read::streamed::{self, Streamed};
use super::{ReadSource, check_revision, compare, range_response};
use crate::{
    apply::header,
    error::{Error, RequestError},
    shared::Shared,
};

/// The compare results of a transaction and its nested transactions, in execution order. etcd calls this the txn path.
pub(crate) struct TxnPath(Vec<bool>);

impl TxnPath {
    pub(crate) fn iter(&self) -> TxnPathIter<'_> {
        TxnPathIter(self.0.iter())
    }
}

pub(crate) struct TxnPathIter<'a>(slice::Iter<'a, bool>);

impl TxnPathIter<'_> {
    /// Returns whether the compares of the next transaction hold, and the operations of the branch that it takes.
    pub(crate) fn next_ops<'r>(&mut self, request: &'r pb::TxnRequest) -> (bool, &'r [pb::RequestOp]) {
        let succeeded = self.0.next().copied().unwrap_or_default();
        (succeeded, if succeeded { &request.success } else { &request.failure })
    }
}

/// Evaluates all compares before any operation is executed, including those of nested transactions.
pub(crate) fn txn_path(source: &impl ReadSource, request: &pb::TxnRequest) -> Result<TxnPath, Error> {
    let (mut compares, mut path) = (Vec::new(), TxnPath(Vec::new()));
    collect_compares(request, &mut compares);
    extend_path(request, true, &mut &compare::evaluate(source, &compares)?[..], &mut path);
    Ok(path)
}

fn collect_compares<'r>(request: &'r pb::TxnRequest, compares: &mut Vec<&'r pb::Compare>) {
    compares.extend(&request.compare);
    nested(&request.success).chain(nested(&request.failure)).for_each(|txn| collect_compares(txn, compares));
}

/// Consumes `results` in the order of [`collect_compares`].
fn extend_path(request: &pb::TxnRequest, is_executed: bool, results: &mut &[bool], path: &mut TxnPath) {
    let (own, rest) = results.split_at(request.compare.len());
    *results = rest;
    let succeeded = !own.contains(&false);
    if is_executed {
        path.0.push(succeeded);
    }
    nested(&request.success).for_each(|txn| extend_path(txn, is_executed && succeeded, results, path));
    nested(&request.failure).for_each(|txn| extend_path(txn, is_executed && !succeeded, results, path));
}

fn nested(ops: &[pb::RequestOp]) -> impl Iterator<Item = &pb::TxnRequest> {
    ops.iter().filter_map(|op| if let Some(Request::RequestTxn(txn)) = &op.request { Some(txn) } else { None })
}

/// Executes a read-only transaction at a single revision.
pub(crate) fn read_txn(shared: &Arc<Shared>, request: &pb::TxnRequest) -> Result<pb::TxnResponse, Error> {
    pinned::read(shared, |source| respond(source, request, &mut |range| range_response(source, range)))
}

/// Like [`read_txn`], but leaves the pairs in a snapshot.
pub(crate) fn stream_txn(shared: &Arc<Shared>, request: &pb::TxnRequest) -> Result<Streamed<pb::TxnResponse>, Error> {
    pinned::read(shared, |source| {
        let mut stored = Vec::new();
        let response = respond(source, request, &mut |range| streamed::range_response(source, range, &mut stored))?;
        Ok((response, stored))
    })
}

type ReadRange<'a> = dyn FnMut(&pb::RangeRequest) -> Result<pb::RangeResponse, Error> + 'a;

fn respond(
    source: &impl ReadSource,
    request: &pb::TxnRequest,
    read: &mut ReadRange<'_>,
) -> Result<pb::TxnResponse, Error> {
    let path = txn_path(source, request)?;
    check(source, request, &mut path.iter())?;
    Ok(pb::TxnResponse { header: header(source.revision()), ..execute(read, request, &mut path.iter())? })
}

fn check(source: &impl ReadSource, request: &pb::TxnRequest, path: &mut TxnPathIter<'_>) -> Result<(), RequestError> {
    for op in path.next_ops(request).1 {
        match &op.request {
            Some(Request::RequestRange(range)) => check_revision(source, range.revision)?,
            Some(Request::RequestTxn(nested)) => check(source, nested, path)?,
            Some(Request::RequestPut(_) | Request::RequestDeleteRange(_)) => {
                return Err(RequestError::NotSupported("a write in a read-only transaction"));
            }
            None => {}
        }
    }
    Ok(())
}

fn execute(
    read: &mut ReadRange<'_>,
    request: &pb::TxnRequest,
    path: &mut TxnPathIter<'_>,
) -> Result<pb::TxnResponse, Error> {
    let (succeeded, ops) = path.next_ops(request);
    let mut responses = Vec::with_capacity(ops.len());
    for op in ops {
        let response = match &op.request {
            Some(Request::RequestRange(range)) => Some(Response::ResponseRange(read(range)?)),
            Some(Request::RequestTxn(nested)) => Some(Response::ResponseTxn(execute(read, nested, path)?)),
            _ => None,
        };
        responses.push(pb::ResponseOp { response });
    }
    Ok(pb::TxnResponse { header: header(0), succeeded, responses })
}
