//! A waiter in the queue of a lock or election, represented by the key `NAME/LEASE`.

use std::time::Duration;

use bytes::Bytes;
use quorate_client::key_range::KeyRange;
use quorate_client::watch_stream::WatchStream;
use quorate_client::{Client, Error};
use quorate_proto::etcdserverpb::compare::{CompareResult, TargetUnion};
use quorate_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::response_op::Response;
use quorate_proto::etcdserverpb::watch_create_request::FilterType;
use quorate_proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RangeResponse, RequestOp, ResponseHeader, TxnRequest,
    WatchCreateRequest,
};
use quorate_rpc::txn::compare;
use tokio::time::Instant;

/// etcd's error message for a waiter whose key or lease is gone.
pub(in crate::command) const SESSION_EXPIRED: &str = "mutex: session is expired";

/// Effectively no timeout: only the lease limits how long a waiter blocks.
const UNBOUNDED_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3600);

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub(in crate::command) struct Contender {
    client: Client,
    range: KeyRange,
    key: Bytes,
    lease: i64,
}

impl Contender {
    pub(in crate::command) fn new(client: &Client, name: &[u8], lease: i64) -> Self {
        let range = queue_range(name);
        let key = [&range.key, format!("{lease:x}").as_bytes()].concat().into();
        Self { client: client.clone(), range, key, lease }
    }

    pub(in crate::command) fn key(&self) -> &Bytes {
        &self.key
    }

    /// Acquires the lock or wins the election: creates this client's key, and waits until all older keys under the same
    /// prefix are deleted. Returns the header of the last response. Returns `None` if this client's key was deleted
    /// meanwhile, for example because its lease expired.
    pub(in crate::command) async fn acquire(&mut self, value: Bytes) -> Result<Option<ResponseHeader>, Error> {
        let enqueued = self.client.call(self.enqueue_txn(value)).await?;
        let header = enqueued.header.unwrap_or_default();
        let created = match enqueued.responses.first().and_then(|op| op.response.as_ref()) {
            // The key exists already. It was put by another command with the same lease.
            Some(Response::ResponseRange(range)) => {
                range.kvs.first().map_or(header.revision, |own| own.create_revision)
            }
            _ => header.revision,
        };
        if !self.wait_for_predecessors(created).await? {
            return Ok(Some(header));
        }
        let own = self.read().await?;
        Ok(own.kvs.first().and(own.header))
    }

    /// Reads this waiter's key.
    pub(in crate::command) async fn read(&mut self) -> Result<RangeResponse, Error> {
        let own = RangeRequest { key: self.key.clone(), ..Default::default() };
        self.client.call_until(own, Instant::now() + UNBOUNDED_TIMEOUT).await
    }

    /// Waits until this holder's key is deleted, which existed at `revision`. The next renewal would show a revoked
    /// lease only later, and a deleted key never. Retries after errors, because the lease covers an outage.
    pub(in crate::command) async fn deleted(&mut self, mut revision: i64) {
        loop {
            match self.watch_deletion(self.key.clone(), revision).await {
                Ok(true) => return,
                Ok(false) => {}
                Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
            }
            match self.read().await {
                Ok(own) if own.kvs.is_empty() => return,
                Ok(own) => revision = own.header.unwrap_or_default().revision,
                Err(_) => {}
            }
        }
    }

    /// Deletes this waiter's key, which releases the lock or leaves the queue.
    pub(in crate::command) async fn release(mut self) -> Result<(), Error> {
        self.client.call(DeleteRangeRequest { key: self.key, ..Default::default() }).await?;
        Ok(())
    }

    fn enqueue_txn(&self, value: Bytes) -> TxnRequest {
        let key = self.key.clone();
        let is_new = compare(&key, CompareResult::Equal, TargetUnion::CreateRevision(0));
        let put = PutRequest { key: key.clone(), value, lease: self.lease, ..Default::default() };
        let get = RangeRequest { key, ..Default::default() };
        TxnRequest {
            compare: vec![is_new],
            success: vec![RequestOp { request: Some(Request::RequestPut(put)) }],
            failure: vec![RequestOp { request: Some(Request::RequestRange(get)) }],
        }
    }

    /// Waits until all keys created before revision `created` are deleted. Returns false if it didn't have to wait.
    async fn wait_for_predecessors(&mut self, created: i64) -> Result<bool, Error> {
        let predecessor = RangeRequest {
            max_create_revision: created - 1,
            keys_only: true,
            ..first_by_creation(&self.range, SortOrder::Descend)
        };
        let mut has_waited = false;
        loop {
            let response = self.client.call_until(predecessor.clone(), Instant::now() + UNBOUNDED_TIMEOUT).await?;
            let Some(older) = response.kvs.into_iter().next() else { return Ok(has_waited) };
            has_waited = true;
            self.watch_deletion(older.key, response.header.unwrap_or_default().revision).await?;
        }
    }

    /// Waits until `key` is deleted after `revision`. Returns false if a compaction hides whether it was.
    async fn watch_deletion(&self, key: Bytes, revision: i64) -> Result<bool, Error> {
        let mut deletion = WatchStream::with_failover(self.client.clone());
        let filters = vec![FilterType::Noput.into()];
        deletion
            .add(WatchCreateRequest { key, start_revision: revision + 1, filters, ..Default::default() }, Vec::new());
        loop {
            let update = deletion.next().await?;
            if !update.response.events.is_empty() || update.response.compact_revision != 0 {
                return Ok(!update.response.events.is_empty());
            }
            if let Some(reason) = update.cancel_reason {
                return Err(Error::Status(tonic::Status::failed_precondition(reason)));
            }
        }
    }
}

/// Returns the key range of all waiters for `name`.
pub(super) fn queue_range(name: &[u8]) -> KeyRange {
    KeyRange::with_prefix([name, b"/"].concat().into())
}

/// Returns a request for the key that was created first or last.
pub(super) fn first_by_creation(range: &KeyRange, order: SortOrder) -> RangeRequest {
    RangeRequest {
        key: range.key.clone(),
        range_end: range.range_end.clone(),
        limit: 1,
        sort_order: order.into(),
        sort_target: SortTarget::Create.into(),
        ..Default::default()
    }
}
