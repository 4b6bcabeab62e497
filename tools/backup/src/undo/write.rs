//! Writes a plan in transactions that fail if a key has changed since the comparison.

use quorate_format::etcd_error::EtcdError;
use quorate_format::go_quote::quote;
use quorate_proto::etcdserverpb::compare::{CompareResult, TargetUnion};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};
use quorate_rpc::txn::compare;

use super::{Cluster, Counts, Difference, Error, Plan, Spool};
use crate::etcd::{self, OPERATIONS_MAX};
use crate::progress::Progress;

/// A third of etcd's default for `--max-request-bytes`. A larger value gets its own transaction.
const BATCH_BYTES_MAX: usize = 512 << 10;

/// Executes the plan's writes, and returns what happened.
pub async fn apply(cluster: &mut Cluster, plan: Plan) -> Result<Counts, Error> {
    let Plan { differences: mut writes, mut counts, spool, .. } = plan;
    writes.retain(|write| write.action.is_write());
    // Writes that free space go first, so that the others fit into a quota.
    writes.sort_by_key(|write| write.good_bytes > write.live_bytes);
    let total = writes.len();
    let mut progress = Progress::start("writing the keys", Some(writes.iter().map(size).sum::<usize>() as u64));
    let (mut done, mut limit) = (0, OPERATIONS_MAX);
    while done < total {
        let batch = next_batch(&writes[done..], limit);
        let result = write(cluster, &spool, batch).await;
        let is_written = result.map_err(|error| Error::Interrupted { done, total, source: Box::new(error) })?;
        match batch {
            _ if is_written => limit = OPERATIONS_MAX.min(limit + 1),
            [changed] => {
                tracing::warn!(key = quote(&changed.key), "the key or its lease has just changed, so it is left alone");
                *counts.of(changed.action) -= 1;
                counts.changed += 1;
            }
            // Halving isolates a changed key, and adapts to a server with lower limits.
            _ => {
                limit = batch.len() / 2;
                continue;
            }
        }
        done += batch.len();
        progress.add(batch.iter().map(size).sum());
    }
    Ok(counts)
}

/// The key is sent twice: in the compare and in the operation.
fn size(write: &Difference) -> usize {
    2 * write.key.len() + write.good_bytes.unwrap_or(0)
}

fn next_batch(writes: &[Difference], limit: usize) -> &[Difference] {
    let mut bytes = 0;
    let fitting = writes.iter().take(limit).take_while(|write| {
        bytes += size(write);
        bytes <= BATCH_BYTES_MAX
    });
    &writes[..fitting.count().max(1)]
}

/// Returns false if a key or lease has changed, or if the batch must be split.
async fn write(cluster: &mut Cluster, spool: &Spool, batch: &[Difference]) -> Result<bool, Error> {
    let good_value = |write: &Difference| write.good_bytes.map(|bytes| spool.read(write.offset, bytes)).transpose();
    let mut txn = TxnRequest::default();
    for write in batch {
        let key = write.key.clone();
        txn.compare.push(compare(&key, CompareResult::Equal, TargetUnion::ModRevision(write.mod_revision)));
        let request = match good_value(write)? {
            Some(value) => Request::RequestPut(PutRequest { key, value, lease: write.lease, ..PutRequest::default() }),
            None => Request::RequestDeleteRange(DeleteRangeRequest { key, ..DeleteRangeRequest::default() }),
        };
        txn.success.push(RequestOp { request: Some(request) });
    }
    match (cluster.txn(txn).await, batch) {
        // The compare also fails if an earlier attempt was applied, and its response was lost.
        (Ok(false), [only]) => {
            let live = cluster.get(&only.key).await?.map(|pair| (pair.value, pair.lease));
            Ok(live == good_value(only)?.map(|value| (value, only.lease)))
        }
        (Err(Error::Rpc(status)), [only]) if etcd::is_too_large(&status) => Err(Error::TooLarge(quote(&only.key))),
        (Err(Error::Rpc(status)), [_, _, ..])
            if etcd::is_too_large(&status) || etcd::has_too_many_operations(&status) =>
        {
            Ok(false)
        }
        (Err(Error::Rpc(status)), _) if EtcdError::of(status.message()) == Some(EtcdError::LeaseNotFound) => Ok(false),
        (result, _) => result,
    }
}
