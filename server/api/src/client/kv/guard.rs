//! Proposals in a mixed cluster. There, entries are applied by etcd's rules, which lack some of Quorate's checks. So
//! those checks run before the proposal.

use bytes::Bytes;
use quorate_consensus as consensus;
use quorate_member::takeover::EtcdVersion;
use quorate_proto::served::etcdserverpb::{self as pb, alarm_request::AlarmAction, request_op::Request as Op};
use quorate_store::apply::{Response, Rules};
use tonic::Status;

use crate::client::auth::proposal::authorize;
use crate::client::member::Member;
use crate::status::{Invalid, invalid};

type Request = Box<pb::InternalRaftRequest>;

/// Rejects requests that crash etcd when it applies them.
pub fn validate(request: &pb::InternalRaftRequest) -> Result<(), Status> {
    if let Some(alarm) = &request.alarm
        && (AlarmAction::try_from(alarm.action).is_err() || pb::AlarmType::try_from(alarm.alarm).is_err())
    {
        return Err(Status::invalid_argument("etcdserver: unknown alarm action or type"));
    }
    request.txn.as_ref().map_or(Ok(()), |txn| check_kept_keys(txn, None).map(drop))
}

/// Rejects a put that keeps the value or lease of a key after its deletion. Only deletes without an upper bound get
/// past the check for duplicate keys. Takes and returns the lowest key that they may have deleted.
fn check_kept_keys<'a>(txn: &'a pb::TxnRequest, deleted: Option<&'a Bytes>) -> Result<Option<&'a Bytes>, Status> {
    let branch = |ops: &'a [pb::RequestOp]| {
        ops.iter().try_fold(deleted, |deleted, op| match &op.request {
            Some(Op::RequestDeleteRange(delete)) if delete.range_end[..] == [0] => {
                Ok(deleted.into_iter().chain([&delete.key]).min())
            }
            Some(Op::RequestPut(put))
                if (put.ignore_value || put.ignore_lease) && deleted.is_some_and(|from| *from <= put.key) =>
            {
                Err(invalid(Invalid::DuplicateKey))
            }
            Some(Op::RequestTxn(nested)) => check_kept_keys(nested, deleted),
            _ => Ok(deleted),
        })
    };
    Ok(branch(&txn.success)?.into_iter().chain(branch(&txn.failure)?).min())
}

/// Checks alarms and permissions, and proposes the request.
pub async fn propose(member: &Member, version: EtcdVersion, request: Request) -> Result<Response, consensus::Error> {
    let mut request = authorize(member, request).await?;
    let rules = Rules::Etcd { minor: version.minor, patch: version.patch };
    let is_guarded = !rules.checks_txn_ranges() && request.txn.as_mut().is_some_and(guard_ranges);
    let mut response = member.raft().propose(request).await?;
    if is_guarded && let Response::Txn(txn) = &mut response {
        txn.responses.pop();
    }
    Ok(response)
}

/// A range at a compacted or future revision must fail its transaction, but the rules check only nested ranges. So if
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
