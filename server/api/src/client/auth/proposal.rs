//! Checks alarms and permissions before a proposal, for clusters whose rules at apply time are too lenient.

use quorate_consensus as consensus;
use quorate_proto::served::etcdserverpb::request_op::Request as Op;
use quorate_proto::served::etcdserverpb::{self as pb};
use quorate_store::Store;
use quorate_store::auth::Caller;

use crate::client::member::Member;

type Request = Box<pb::InternalRaftRequest>;

pub async fn authorize(member: &Member, request: Request) -> Result<Request, consensus::Error> {
    let (store, caller) = (member.store(), Caller::from_header(request.header.clone()));
    // This member may lag. That is harmless for a permitted write, because its old auth revision is rejected at apply
    // time. But etcd may not look at the revision of the other requests.
    let is_rechecked =
        request.put.is_some() || request.delete_range.is_some() || request.txn.as_ref().is_some_and(is_flat);
    let is_current = is_rechecked && caller.revision <= store.auth().revision() && store.alarms().is_empty();
    if is_current && store.try_check_request(&caller, &request) == Some(Ok(())) {
        return Ok(request);
    }
    member.raft().read_barrier().await?;
    let check = move |store: &Store| store.check_request(&caller, &request).map(|()| request);
    Ok(member.read_store(check).await.map_err(|_| consensus::Error::Stopped)??)
}

fn is_flat(txn: &pb::TxnRequest) -> bool {
    !txn.success.iter().chain(&txn.failure).any(|op| matches!(op.request, Some(Op::RequestTxn(_))))
}
