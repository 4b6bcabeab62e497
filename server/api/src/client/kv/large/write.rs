//! Reserves memory for a write's response before the proposal, because apply can't wait.

use std::sync::Arc;

use bytes::Bytes;
use quorate_proto::served::etcdserverpb::{self as pb, request_op::Request as Op};
use quorate_store::ReadSize;
use quorate_store::auth::{AuthStore, Caller};
use tonic::Status;

use super::read::{CHARGED_BYTES, page_bytes};
use super::{LARGE_BYTES, Reply};
use crate::client::Member;
use crate::client::auth::Credentials;

/// More ranges are measured on a blocking thread.
const FEW_RANGES: usize = 8;

/// Returns a reply that lacks its message.
pub async fn reserve_for_write(
    member: &Member,
    credentials: &Credentials,
    request: &pb::TxnRequest,
) -> Result<Reply<()>, Status> {
    let mut ranges = Vec::new();
    collect_ranges(request, &mut ranges);
    let try_size = |range| member.recent_sizes().try_size(member.store(), range);
    let measure = || ranges.iter().map(try_size).sum::<Option<ReadSize>>();
    let size = if ranges.len() <= FEW_RANGES { measure() } else { None };
    if size.is_some_and(|size| size.pair_bytes < CHARGED_BYTES) {
        return Ok(().into());
    }
    Box::pin(async {
        let authorize = |caller: &Caller, auth: &AuthStore| caller.check_txn(auth, request, &mut |_| Ok(()));
        // Apply decides, because this member may lag. Older etcd releases permit reads that this check refuses.
        if member.rules().authorizes_txn_put_options() && member.authorize(credentials, authorize).await.is_err() {
            return Ok(().into());
        }
        let size = match size {
            Some(size) => size,
            None => {
                let own = member.clone();
                let measure = move || ranges.iter().map(|range| own.recent_sizes().size(own.store(), range)).sum();
                member.estimates().run(measure).await?
            }
        };
        reserve(member, credentials, size).await
    })
    .await
}

/// Like [`reserve_for_write`], for a put or a deletion with `prev_kv`.
pub async fn reserve_for_operation(
    member: &Member,
    credentials: &Credentials,
    operation: Option<Op>,
) -> Result<Reply<()>, Status> {
    if operation.is_none() {
        return Ok(().into());
    }
    let request = pb::TxnRequest { success: vec![pb::RequestOp { request: operation }], ..Default::default() };
    reserve_for_write(member, credentials, &request).await
}

async fn reserve(member: &Member, credentials: &Credentials, size: ReadSize) -> Result<Reply<()>, Status> {
    let mut reply = Reply::from(());
    // A lock's range selects many keys, but returns one.
    if size.buffered_bytes > LARGE_BYTES && size.pair_bytes >= CHARGED_BYTES {
        let bytes = size.buffered_bytes + page_bytes(size);
        let mut reservation = match member.memory().buffered.try_reserve(bytes) {
            Some(reservation) => reservation,
            None => member.memory().streamed.reserve(&member.client(credentials), bytes).await,
        };
        // The client can't get this response again.
        reservation.is_preemptible = false;
        reply.reservation = Some(reservation);
    } else if let (Some(account), bytes @ CHARGED_BYTES..) = (&credentials.remote.account, size.pair_bytes) {
        reply.charge = Some(Arc::new(match account.try_charge_response(bytes) {
            Some(charge) => charge,
            None => account.charge_response(bytes).await?,
        }));
    }
    Ok(reply)
}

/// Takes both branches, because earlier proposals may change which one runs.
fn collect_ranges(request: &pb::TxnRequest, ranges: &mut Vec<pb::RangeRequest>) {
    let range =
        |key: &Bytes, end: &Bytes| pb::RangeRequest { key: key.clone(), range_end: end.clone(), ..Default::default() };
    for operation in request.success.iter().chain(&request.failure).filter_map(|op| op.request.as_ref()) {
        match operation {
            Op::RequestTxn(nested) => collect_ranges(nested, ranges),
            Op::RequestRange(range) if !range.count_only => ranges.push(range.clone()),
            Op::RequestPut(put) if put.prev_kv => ranges.push(range(&put.key, &Bytes::new())),
            Op::RequestDeleteRange(delete) if delete.prev_kv => ranges.push(range(&delete.key, &delete.range_end)),
            _ => {}
        }
    }
}
