//! Proposals with checks that applying their entry would skip.

use quorate_consensus as consensus;
use quorate_proto::served::etcdserverpb::{self as pb, request_op::Request as Op};
use quorate_store::apply::Response;

use crate::client::auth::Credentials;
use crate::client::auth::proposal::authorize;
use crate::client::member::Member;

/// Checks alarms and permissions, and proposes the request.
pub async fn propose(
    member: &Member,
    credentials: &Credentials,
    request: Box<pb::InternalRaftRequest>,
) -> Result<Response, consensus::Error> {
    let mut request = authorize(member, credentials, request).await?;
    let is_guarded = !member.raft().capabilities().txn_range_checks && request.txn.as_mut().is_some_and(guard_ranges);
    let mut response = member.raft().propose(request).await?;
    if is_guarded && let Response::Txn(txn) = &mut response {
        txn.responses.pop();
    }
    Ok(response)
}

/// A range at a compacted or future revision must fail its transaction, but old etcd checks only nested ranges. So if
/// any range has a revision, this repeats them in a nested transaction at the end of each branch, and returns true.
fn guard_ranges(txn: &mut pb::TxnRequest) -> bool {
    let guard = |op: &pb::RequestOp| match &op.request {
        Some(Op::RequestRange(pb::RangeRequest { key, revision, .. })) if *revision != 0 => {
            let range =
                pb::RangeRequest { key: key.clone(), revision: *revision, count_only: true, ..Default::default() };
            Some(pb::RequestOp { request: Some(Op::RequestRange(range)) })
        }
        _ => None,
    };
    if !txn.success.iter().chain(&txn.failure).any(|op| guard(op).is_some()) {
        return false;
    }
    for ops in [&mut txn.success, &mut txn.failure] {
        let nested = pb::TxnRequest { success: ops.iter().filter_map(guard).collect(), ..Default::default() };
        ops.push(pb::RequestOp { request: Some(Op::RequestTxn(nested)) });
    }
    true
}
