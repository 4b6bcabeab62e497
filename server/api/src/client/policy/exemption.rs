//! Keeps quotas from blocking their own remedies: a compaction, and an administrator's undo.
//!
//! Release 0.1.2 can't apply an exempt request. So one is proposed only after a quota has refused the plain request.

use quorate_consensus as consensus;
use quorate_policy::Format;
use quorate_proto::served::etcdserverpb::{self as pb, request_op::Request as Op};
use quorate_store::apply;
use quorate_store::auth::Caller;

use super::update;
use crate::client::auth::Credentials;
use crate::client::member::Member;

/// kube-apiserver compacts only after it has written a revision to this key.
pub const COMPACTION_KEY: &str = "compact_rev_key";
const MAX_REVISION_DIGITS: usize = 19;

pub fn applies(member: &Member, credentials: &Credentials, request: &pb::InternalRaftRequest) -> bool {
    let Some(txn) = &request.txn else { return false };
    let precedes_compaction = txn.success.iter().chain(&txn.failure).all(|op| match &op.request {
        // A proxy may have added its namespace.
        Some(Op::RequestPut(put)) => {
            put.key.ends_with(COMPACTION_KEY.as_bytes()) && put.value.len() <= MAX_REVISION_DIGITS
        }
        other => matches!(other, Some(Op::RequestRange(_))),
    });
    // Only an administrator can compact.
    (precedes_compaction || credentials.is_undo)
        && Caller::from_header(request.header.clone()).check_admin(&member.store().auth()).is_ok()
}

/// Returns `None` if a member may be too old.
pub async fn propose(
    member: &Member,
    request: Box<pb::InternalRaftRequest>,
) -> Option<Result<apply::Response, consensus::Error>> {
    if member.store().policy().format() < Format::V2
        && update::formats(member).await.iter().any(|(_, format)| *format < Some(Format::V2))
    {
        return None;
    }
    Some(member.raft().propose_exempt(request).await)
}
