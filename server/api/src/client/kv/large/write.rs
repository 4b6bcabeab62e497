//! Reserves memory for a write's response before the proposal, because apply can't wait.

use quorate_proto::served::etcdserverpb::{self as pb, request_op::Request as Op};
use quorate_store::auth::{AuthStore, Caller};
use quorate_store::{Store, returned_range};
use tonic::Status;

use super::LARGE_BYTES;
use super::read::page_bytes;
use crate::client::Member;
use crate::client::auth::Credentials;
use crate::memory::Reservation;

/// The size of fewer pairs isn't estimated. This spares the transactions of Kubernetes and of locks a second read.
const FEW_PAIRS: usize = 4;

pub async fn reserve_for_write(
    member: &Member,
    credentials: &Credentials,
    request: &pb::TxnRequest,
) -> Result<Option<Reservation>, Status> {
    match count_few_pairs(member.store(), request, 0) {
        Some(_) => Ok(None),
        None => Box::pin(reserve(member, credentials, request.clone())).await,
    }
}

async fn reserve(
    member: &Member,
    credentials: &Credentials,
    request: pb::TxnRequest,
) -> Result<Option<Reservation>, Status> {
    let authorize = |caller: &Caller, auth: &AuthStore| caller.check_txn(auth, &request, &mut |_| Ok(()));
    // Apply decides, because this member may lag.
    if member.authorize(credentials, authorize).await.is_err() {
        return Ok(None);
    }
    let store = member.store().clone();
    let size = member.short_reads().run(move || store.txn_size(&request)).await?;
    if size.buffered_bytes <= LARGE_BYTES {
        return Ok(None);
    }
    let bytes = size.buffered_bytes + page_bytes(size);
    Ok(Some(match member.memory().buffered.try_reserve(bytes) {
        Some(reservation) => reservation,
        None => member.memory().streamed.reserve(&member.client(credentials), bytes).await,
    }))
}

/// Adds the pairs that both branches return to `pairs`. Returns `None` if they may be many.
fn count_few_pairs(store: &Store, request: &pb::TxnRequest, pairs: usize) -> Option<usize> {
    let mut operations = request.success.iter().chain(&request.failure).filter_map(|op| op.request.as_ref());
    operations.try_fold(pairs, |pairs, operation| {
        let more = match (operation, returned_range(operation)) {
            (Op::RequestTxn(nested), _) => return count_few_pairs(store, nested, pairs),
            (_, None) => 0,
            (_, Some(range)) if range.range_end.is_empty() || range.limit == 1 => 1,
            (_, Some(range)) if range.revision > 0 => return None,
            // Empty ranges count too, which bounds the work on this thread.
            (_, Some(range)) => store.try_count(&range.key, &range.range_end)?.max(1),
        };
        Some(pairs + more).filter(|pairs| *pairs <= FEW_PAIRS)
    })
}
