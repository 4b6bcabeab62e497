//! Applies transactions.

use quorate_proto::served::etcdserverpb::{self as pb, request_op::Request, response_op};

use super::{
    Rules,
    execution::Execution,
    header,
    kv::{check_put, delete_range, put_checked},
    policy::check_quotas,
};
use crate::{
    error::{Error, RequestError},
    kv::{TxnPathIter, check_revision, range_response, txn_path},
    policy::quotas::Write,
};

/// Applies a transaction in three steps. First it evaluates all compares, including those of nested transactions, on
/// the store as it was before. Then it checks every operation that could be rejected. Finally it executes the
/// operations in order, and each one sees the changes of those before it.
pub(super) fn txn(exec: &mut Execution<'_>, request: &pb::TxnRequest) -> Result<pb::TxnResponse, Error> {
    let path = txn_path(exec, request)?;
    check(exec, request, &mut path.iter(), exec.rules.checks_txn_ranges())?;
    if !exec.state.quotas.is_empty() {
        check_quotas(exec, &writes(request, &mut path.iter()))?;
    }
    let mut response = execute(exec, request, &mut path.iter())?;
    response.header = header(exec.revision());
    Ok(response)
}

/// Returns true if any branch contains a put, whether the branch is taken or not.
pub(super) fn contains_put(request: &pb::TxnRequest, rules: Rules) -> bool {
    request.success.iter().chain(&request.failure).any(|op| match &op.request {
        Some(Request::RequestPut(_)) => true,
        Some(Request::RequestTxn(nested)) => rules.counts_nested_puts() && contains_put(nested, rules),
        _ => false,
    })
}

fn check(
    exec: &Execution<'_>,
    request: &pb::TxnRequest,
    path: &mut TxnPathIter<'_>,
    checks_ranges: bool,
) -> Result<(), RequestError> {
    for op in path.next_ops(request).1 {
        match &op.request {
            Some(Request::RequestRange(range)) if checks_ranges => check_revision(exec, range.revision)?,
            Some(Request::RequestPut(put)) => check_put(exec, put)?,
            Some(Request::RequestTxn(nested)) => check(exec, nested, path, true)?,
            Some(Request::RequestRange(_) | Request::RequestDeleteRange(_)) | None => {}
        }
    }
    Ok(())
}

/// Returns the writes of the branches that are taken, in execution order.
fn writes<'a>(request: &'a pb::TxnRequest, path: &mut TxnPathIter<'_>) -> Vec<Write<'a>> {
    let mut found = Vec::new();
    for op in path.next_ops(request).1 {
        match &op.request {
            Some(Request::RequestPut(put)) => found.push(Write::Put(put)),
            Some(Request::RequestDeleteRange(delete)) => found.push(Write::Delete(delete)),
            Some(Request::RequestTxn(nested)) => found.extend(writes(nested, path)),
            Some(Request::RequestRange(_)) | None => {}
        }
    }
    found
}

fn execute(
    exec: &mut Execution<'_>,
    request: &pb::TxnRequest,
    path: &mut TxnPathIter<'_>,
) -> Result<pb::TxnResponse, Error> {
    use response_op::Response;
    let (succeeded, ops) = path.next_ops(request);
    let mut responses = Vec::with_capacity(if exec.is_awaited { ops.len() } else { 0 });
    for op in ops {
        let response = match &op.request {
            Some(Request::RequestRange(range)) => {
                exec.counts.ranges += 1;
                match exec.read_for_response(0, |exec| range_response(exec, range)) {
                    Err(Error::Rejected(_)) if !exec.rules.checks_txn_ranges() => None,
                    response => response?.map(Response::ResponseRange),
                }
            }
            Some(Request::RequestPut(put)) => Some(Response::ResponsePut(put_checked(exec, put)?)),
            Some(Request::RequestDeleteRange(range)) => Some(Response::ResponseDeleteRange(delete_range(exec, range)?)),
            Some(Request::RequestTxn(nested)) => Some(Response::ResponseTxn(execute(exec, nested, path)?)),
            None => None,
        };
        if exec.is_awaited {
            responses.push(pb::ResponseOp { response });
        }
    }
    // As in etcd, the response of a nested transaction has a header without a revision.
    Ok(pb::TxnResponse { header: header(0), succeeded, responses })
}
