//! The KV service.

pub mod check;
pub(crate) mod guard;
pub(crate) mod large;
pub(crate) mod quota;
pub(crate) mod range_stream;
pub(crate) mod read_limiter;
pub(crate) mod read_timer;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use large::Reply;
use opentelemetry::KeyValue;
use quorate_machine::background;
use quorate_proto::served::etcdserverpb as pb;
use quorate_proto::served::etcdserverpb::request_op::Request as Op;
use quorate_store::apply;
use quorate_store::auth::{AuthStore, Caller};
use quorate_store::operation::Operation;
use quorate_telemetry::traces;
use read_timer::ReadTimer;
use tonic::Status;

use super::auth::Credentials;
use super::member::Member;
use crate::status;

/// How long a serializable read waits for its revision. It must also get a response without a quorum.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);
/// Reading this many keys takes about as long as a trip to another thread.
const FEW_KEYS: usize = 100;

pub struct Service {
    member: Member,
    reads: ReadTimer,
}

impl Service {
    pub fn new(member: Member, reads: ReadTimer) -> Self {
        Self { member, reads }
    }

    /// Waits until the store is recent enough for a read at `revision`.
    async fn prepare_read(&self, is_serializable: bool, revision: i64) -> Result<(), Status> {
        let raft = self.member.raft();
        raft.prepare_read(is_serializable).await.map_err(status::raft)?;
        // The client may have this revision from another member, as in etcd's STM, and followers learn of commits late.
        if is_serializable && revision > self.member.store().revision() {
            // If this fails, the read reports a future revision.
            let _ = Box::pin(tokio::time::timeout(CATCH_UP_TIMEOUT, raft.read_barrier())).await;
        }
        Ok(())
    }

    /// Reads a range if the caller is permitted to. Unless the request is serializable, the result includes all
    /// acknowledged writes.
    async fn authorized_range(
        &self,
        credentials: &Credentials,
        request: &pb::RangeRequest,
    ) -> Result<Reply<pb::RangeResponse>, Status> {
        self.prepare_read(request.serializable, request.revision).await?;
        let authorize =
            |caller: &Caller, registry: &AuthStore| caller.check_read(registry, &request.key, &request.range_end);
        let permit = self.member.authorize(credentials, authorize).await?;
        let response = self.reads.time_store_read(pin!(self.read(credentials, request))).await?;
        self.member.confirm_or_authorize(permit, credentials, authorize).await?;
        Ok(response)
    }

    /// Executes a read-only transaction, with the same permission and consistency checks as a range.
    async fn authorized_read_txn(
        &self,
        credentials: &Credentials,
        request: Arc<pb::TxnRequest>,
    ) -> Result<Reply<pb::TxnResponse>, Status> {
        let revision = ranges(&request).map(|range| range.revision).max().unwrap_or(0);
        self.prepare_read(check::is_serializable(&request), revision).await?;
        // A read-only transaction attaches no keys to leases.
        let authorize = |caller: &Caller, registry: &AuthStore| caller.check_txn(registry, &request, &mut |_| Ok(()));
        let permit = self.member.authorize(credentials, authorize).await?;
        let is_long = self.has_long_range(&request);
        let response = self.read_blocking(credentials, is_long, request.clone()).await?;
        self.member.confirm_or_authorize(permit, credentials, authorize).await?;
        Ok(response)
    }

    /// Executes an internal transaction as `root`.
    pub async fn execute_as_root(&self, request: pb::TxnRequest) -> Result<(), Status> {
        let request = pb::InternalRaftRequest { txn: Some(request), ..Default::default() };
        self.member.raft().propose_as_root(request).await.map(drop).map_err(status::raft)
    }

    async fn read(
        &self,
        credentials: &Credentials,
        request: &pb::RangeRequest,
    ) -> Result<Reply<pb::RangeResponse>, Status> {
        let keys = || self.member.store().try_count(&request.key, &request.range_end);
        if (check::is_short(request) || keys().is_some_and(|keys| keys <= FEW_KEYS))
            && let Some(reply) = large::try_range(&self.member, credentials.remote.account.as_ref(), request)
        {
            return Ok(reply);
        }
        self.read_blocking(credentials, self.is_long(request), request.clone()).await
    }

    /// Boxed, so that the future of a cached read stays small.
    fn read_blocking<'a, R: large::Read>(
        &'a self,
        credentials: &'a Credentials,
        is_long: bool,
        request: R,
    ) -> BoxFuture<'a, Result<Reply<R::Response>, Status>> {
        Box::pin(large::read(
            &self.member,
            credentials.remote.account.clone(),
            || self.member.client(credentials),
            if is_long { self.member.long_reads() } else { self.member.short_reads() },
            request,
        ))
    }

    /// Returns true if the range may scan many keys.
    fn is_long(&self, range: &pb::RangeRequest) -> bool {
        let keys = || self.member.store().try_count(&range.key, &range.range_end);
        !check::is_short(range) && keys().is_none_or(|keys| keys as i64 > check::SHORT_RANGE_KEYS)
    }

    fn has_long_range(&self, request: &pb::TxnRequest) -> bool {
        ranges(request).any(|range| self.is_long(range))
    }
}

fn ranges(request: &pb::TxnRequest) -> impl Iterator<Item = &pb::RangeRequest> {
    let ops = request.success.iter().chain(&request.failure);
    ops.filter_map(|op| if let Some(Op::RequestRange(range)) = &op.request { Some(range) } else { None })
}

/// Validates a transaction. A large one is validated on its own thread, so that it doesn't stall client and peer
/// traffic.
async fn validate_txn(request: pb::TxnRequest, max_ops: usize) -> Result<pb::TxnRequest, Status> {
    let is_long = check::is_long(&request);
    let check = move || check::txn(&request, max_ops).map(|()| request);
    if !is_long {
        return check();
    }
    background::run("txn", check).await.map_err(|error| Status::internal(error.to_string()))?
}

/// Returns etcd's attributes for the trace span, except the keys.
fn range_attributes(request: &pb::RangeRequest) -> Vec<KeyValue> {
    vec![
        KeyValue::new("rev", request.revision),
        KeyValue::new("limit", request.limit),
        KeyValue::new("count_only", request.count_only),
        KeyValue::new("keys_only", request.keys_only),
    ]
}

fn txn_attributes(request: &pb::TxnRequest) -> Vec<KeyValue> {
    vec![
        KeyValue::new("compare_len", request.compare.len() as i64),
        KeyValue::new("success_len", request.success.len() as i64),
        KeyValue::new("failure_len", request.failure.len() as i64),
        KeyValue::new("read_only", check::is_read_only(request)),
    ]
}

/// The RPCs, which `hook/kv.rs` serves.
impl Service {
    pub async fn range(
        &self,
        credentials: &Credentials,
        request: pb::RangeRequest,
    ) -> Result<Reply<pb::RangeResponse>, Status> {
        check::range(&request)?;
        let _span = traces::child_span("range", || range_attributes(&request));
        if !request.serializable && self.member.raft().is_learner() {
            let is_mixed = self.member.raft().capabilities().etcd_version.is_some();
            return Err(status::not_for_learner(is_mixed, credentials.is_go_3_6));
        }
        let ranged = pin!(self.authorized_range(credentials, &request));
        let describe = || read_timer::describe_range(&request);
        let client = || self.member.client(credentials);
        let mut response =
            self.reads.timed(Operation::Range, ranged, client, describe, read_timer::describe_range_response).await?;
        self.member.fill_header(&mut response.message.header);
        if let Some(header) = response.message.header.filter(|_| !request.serializable) {
            self.member.watched_reads().record(&request.key, header.revision);
        }
        Ok(response)
    }

    pub async fn range_stream(
        &self,
        credentials: &Credentials,
        request: pb::RangeRequest,
    ) -> Result<range_stream::Chunks, Status> {
        check::range_stream(&request)?;
        let _span = traces::child_span("range_streaming", || range_attributes(&request));
        self.prepare_read(request.serializable, request.revision).await?;
        let authorize =
            |caller: &Caller, registry: &AuthStore| caller.check_read(registry, &request.key, &request.range_end);
        let permit = self.member.authorize(credentials, authorize).await?;
        Ok(range_stream::start(self.member.clone(), credentials.clone(), permit, request))
    }

    pub async fn put(
        &self,
        credentials: &Credentials,
        request: pb::PutRequest,
    ) -> Result<Reply<pb::PutResponse>, Status> {
        check::put(&request)?;
        let _span = traces::child_span("put", Vec::new);
        self.member.check_quota(quota::put(&request)).await?;
        let returning = request.prev_kv.then(|| Op::RequestPut(request.clone()));
        let reply = large::reserve_for_operation(&self.member, credentials, returning).await?;
        let request = Box::new(pb::InternalRaftRequest { put: Some(request), ..Default::default() });
        let response = self.member.propose(credentials, request).await?;
        let apply::Response::Put(mut response) = response else { return Err(status::wrong_response()) };
        self.member.fill_header(&mut response.header);
        Ok(reply.with_message(response))
    }

    pub async fn delete_range(
        &self,
        credentials: &Credentials,
        request: pb::DeleteRangeRequest,
    ) -> Result<Reply<pb::DeleteRangeResponse>, Status> {
        check::delete_range(&request)?;
        let _span = traces::child_span("delete_range", Vec::new);
        let returning = request.prev_kv.then(|| Op::RequestDeleteRange(request.clone()));
        let reply = large::reserve_for_operation(&self.member, credentials, returning).await?;
        let request = Box::new(pb::InternalRaftRequest { delete_range: Some(request), ..Default::default() });
        let response = self.member.propose(credentials, request).await?;
        let apply::Response::DeleteRange(mut response) = response else { return Err(status::wrong_response()) };
        self.member.fill_header(&mut response.header);
        Ok(reply.with_message(response))
    }

    pub async fn txn(
        &self,
        credentials: &Credentials,
        request: pb::TxnRequest,
    ) -> Result<Reply<pb::TxnResponse>, Status> {
        let request = validate_txn(request, self.member.limits().max_txn_ops).await?;
        let _span = traces::child_span("txn", || txn_attributes(&request));
        let mut response = if check::is_read_only(&request) {
            let describe = read_timer::describe_txn(&request);
            let read = pin!(self.authorized_read_txn(credentials, request.into()));
            let client = || self.member.client(credentials);
            self.reads.timed(Operation::ReadonlyTxn, read, client, describe, read_timer::describe_txn_response).await?
        } else {
            self.member.check_quota(quota::txn(&request)).await?;
            let reply = large::reserve_for_write(&self.member, credentials, &request).await?;
            let request = Box::new(pb::InternalRaftRequest { txn: Some(request), ..Default::default() });
            let response = self.member.propose(credentials, request).await?;
            let apply::Response::Txn(response) = response else { return Err(status::wrong_response()) };
            reply.with_message(response)
        };
        self.member.fill_header(&mut response.message.header);
        Ok(response)
    }

    /// Like [`Self::txn`], for a caller in this process that reads a few keys.
    pub async fn buffered_txn(
        &self,
        credentials: &Credentials,
        request: pb::TxnRequest,
    ) -> Result<pb::TxnResponse, Status> {
        self.txn(credentials, request).await?.load(self.member.short_reads()).await
    }

    pub async fn compact(
        &self,
        credentials: &Credentials,
        request: pb::CompactionRequest,
    ) -> Result<pb::CompactionResponse, Status> {
        let _span = traces::child_span("compact", || {
            vec![KeyValue::new("is_physical", request.physical), KeyValue::new("rev", request.revision)]
        });
        let internal = pb::InternalRaftRequest { compaction: Some(request), ..Default::default() };
        let response = self.member.propose(credentials, internal).await?;
        let apply::Response::Compaction(mut response) = response else { return Err(status::wrong_response()) };
        if request.physical {
            self.member.store().wait_compaction(request.revision).await.map_err(status::store)?;
        }
        self.member.fill_header(&mut response.header);
        // As in etcd, the header has the current revision, which may be newer than the compaction.
        if let Some(header) = &mut response.header {
            header.revision = self.member.store().revision();
        }
        Ok(response)
    }
}
