//! Keeps quotas from blocking their own remedies: a compaction, and an administrator's undo.
//!
//! An exempt request is proposed only after a quota has refused the plain one. So a cluster without quotas, such as a
//! mixed one, never has such an entry in its log.

use quorate_proto::served::etcdserverpb::{self as pb, request_op::Request as Op};
use quorate_store::auth::Caller;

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
