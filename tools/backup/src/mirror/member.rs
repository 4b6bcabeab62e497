//! The mirror's RPCs to a member of either cluster.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use prost::Message;
use quorate_backoff::Backoff;
use quorate_format::etcd_error::EtcdError;
use quorate_proto::etcdserverpb::{
    CompactionRequest, HashKvRequest, HashKvResponse, LeaseGrantRequest, LeaseLeasesRequest, LeaseRevokeRequest,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, RangeRequest, ResponseHeader, StatusRequest, TxnRequest,
    TxnResponse,
};
use quorate_proto::mvccpb::KeyValue;
use quorate_rpc::Call;
use sha2::{Digest, Sha256};
use tonic::Status;

use super::coalesce::Deletion;
use super::error::{Error, Side};
use crate::etcd::{self, ClusterAccess, Session};
use crate::pages::Pages;

/// RPC timeout. etcd's own request timeout is 7 s.
const RPC_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for `HashKV` and `Compact` on an empty database.
const MAINTENANCE_TIMEOUT: Duration = Duration::from_secs(120);
const RATE_LIMIT_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
/// Maximum number of concurrent Lease or Auth RPCs.
pub(super) const CONCURRENT_RPCS_MAX: usize = 32;

/// A connection to a member that has served a linearizable read.
#[derive(Clone)]
pub(super) struct Member {
    pub(super) side: Side,
    pub(super) session: Session,
    pub(super) endpoint: String,
    pub(super) cluster_id: u64,
}

/// The granted and remaining TTL of an existing lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LeaseTtl {
    pub(super) id: i64,
    pub(super) granted_s: i64,
    pub(super) remaining_s: i64,
}

impl Member {
    /// Connects to the endpoint at `index`, modulo the endpoint count. Also returns the cluster's revision.
    pub(super) async fn connect(side: Side, members: &ClusterAccess, index: usize) -> Result<(Self, i64), Error> {
        let endpoint = members.endpoints.get(index % members.endpoints.len().max(1)).ok_or(Error::NoEndpoint(side))?;
        let session = members.session(endpoint).await.map_err(|source| Error::Connect { side, source })?;
        let mut member = Self { side, session, endpoint: endpoint.clone(), cluster_id: 0 };
        let ResponseHeader { cluster_id, revision, .. } = member.header().await?;
        member.cluster_id = cluster_id;
        Ok((member, revision))
    }

    /// Returns the cluster's revision, by a linearizable read.
    pub(super) async fn revision(&self) -> Result<i64, Error> {
        Ok(self.header().await?.revision)
    }

    async fn header(&self) -> Result<ResponseHeader, Error> {
        Ok(self.call(etcd::revision_request()).await?.header.unwrap_or_default())
    }

    /// Returns the current number of keys in a range.
    pub(super) async fn count(&self, range: &Deletion) -> Result<usize, Error> {
        let (key, range_end) = (range.key.clone(), range.range_end.clone());
        let request = RangeRequest { key, range_end, count_only: true, ..RangeRequest::default() };
        Ok(usize::try_from(self.call(request).await?.count).unwrap_or(0))
    }

    pub(super) async fn get(&self, key: &Bytes) -> Result<Option<KeyValue>, Error> {
        let request = RangeRequest { key: key.clone(), ..RangeRequest::default() };
        Ok(self.call(request).await?.kvs.pop())
    }

    /// Sends a transaction. Without a response, its outcome is unknown, and it may still be applied later.
    pub(super) async fn txn(self, txn: TxnRequest) -> Result<TxnResponse, Error> {
        self.call(txn).await
    }

    pub(super) async fn leases(&self) -> Result<(Vec<i64>, i64), Error> {
        let response = self.call(LeaseLeasesRequest {}).await?;
        let ids = response.leases.into_iter().map(|lease| lease.id).collect();
        Ok((ids, response.header.unwrap_or_default().revision))
    }

    /// Returns the granted and remaining TTL of each lease that still exists.
    pub(super) async fn lease_ttls(&self, ids: Vec<i64>) -> Result<Vec<LeaseTtl>, Error> {
        let requests = ids.into_iter().map(|id| async move {
            let response = self.time_to_live(id, false).await?;
            let found = LeaseTtl { id, granted_s: response.granted_ttl, remaining_s: response.ttl };
            Ok((response.ttl >= 0).then_some(found))
        });
        let found =
            stream::iter(requests).buffered(CONCURRENT_RPCS_MAX).try_filter_map(|found| async move { Ok(found) });
        found.try_collect().await
    }

    /// Returns whether the lease exists and has no keys.
    pub(super) async fn is_lease_unused(&self, id: i64) -> Result<bool, Error> {
        let response = self.time_to_live(id, true).await?;
        Ok(response.ttl >= 0 && response.keys.is_empty())
    }

    async fn time_to_live(&self, id: i64, keys: bool) -> Result<LeaseTimeToLiveResponse, Error> {
        let request = LeaseTimeToLiveRequest { id, keys };
        match self.call(request).await {
            Err(Error::Rpc { status, .. }) if EtcdError::of(status.message()) == Some(EtcdError::LeaseNotFound) => {
                Ok(LeaseTimeToLiveResponse { id, ttl: -1, ..LeaseTimeToLiveResponse::default() })
            }
            response => response,
        }
    }

    /// Grants a lease. Succeeds if it already exists.
    pub(super) async fn grant(&self, id: i64, ttl_s: i64) -> Result<(), Error> {
        ignore_error(EtcdError::LeaseExist, self.call(LeaseGrantRequest { ttl: ttl_s, id }).await)
    }

    pub(super) async fn grant_all(&self, leases: &[(i64, i64)]) -> Result<(), Error> {
        let grants = leases.iter().map(|(id, ttl_s)| self.grant(*id, *ttl_s));
        stream::iter(grants).buffered(CONCURRENT_RPCS_MAX).try_collect().await
    }

    /// Revokes a lease. Succeeds if it doesn't exist.
    pub(super) async fn revoke(&self, id: i64) -> Result<(), Error> {
        ignore_error(EtcdError::LeaseNotFound, self.call(LeaseRevokeRequest { id }).await)
    }

    /// Compacts up to `revision`. Succeeds if that revision is already compacted.
    pub(super) async fn compact(&self, revision: i64) -> Result<(), Error> {
        let request = CompactionRequest { revision, physical: false };
        ignore_error(EtcdError::Compacted, self.call_maintenance(request).await)
    }

    /// Returns the KV hash up to a revision.
    pub(super) async fn hash(&self, revision: i64) -> Result<HashKvResponse, Error> {
        self.call_maintenance(HashKvRequest { revision }).await
    }

    /// Returns a hash of all keys at a revision, without their history.
    pub(super) async fn hash_keys(&self, revision: i64) -> Result<u32, Error> {
        let (mut pages, mut hash) =
            (Pages::new(Bytes::from_static(b"\0"), Bytes::from_static(b"\0"), revision), Sha256::new());
        loop {
            let page = match self.call(pages.request()).await {
                Err(Error::Rpc { status, .. }) if pages.shrink_after(&status) => continue,
                page => page?,
            };
            page.kvs.iter().for_each(|pair| hash.update(pair.encode_length_delimited_to_vec()));
            if !pages.advance(&page) {
                let [a, b, c, d, ..] = <[u8; 32]>::from(hash.finalize());
                return Ok(u32::from_be_bytes([a, b, c, d]));
            }
        }
    }

    async fn call_maintenance<C: Call>(&self, request: C) -> Result<C::Response, Error> {
        let database_bytes = self.call(StatusRequest {}).await?.db_size.max(0).cast_unsigned();
        self.call_within(etcd::scan_timeout(MAINTENANCE_TIMEOUT, database_bytes), request).await
    }

    pub(super) async fn call<C: Call>(&self, request: C) -> Result<C::Response, Error> {
        self.call_within(RPC_TIMEOUT, request).await
    }

    /// Sends a unary RPC. Retries it for up to `timeout` while it is rate-limited.
    async fn call_within<C: Call>(&self, timeout: Duration, request: C) -> Result<C::Response, Error> {
        let (started, mut backoff) = (Instant::now(), RATE_LIMIT_BACKOFF);
        loop {
            match self.with_login(|| self.with_timeout(timeout, self.session.call(request.clone()))).await {
                Err(Error::Rpc { status, .. }) if etcd::is_rate_limited(&status) && started.elapsed() < timeout => {}
                result => return result,
            }
            backoff.wait().await;
        }
    }

    /// Runs `attempt`, and repeats it after a new login if the auth token has expired. That is safe for writes too: a
    /// request with a stale token has no effect.
    pub(super) async fn with_login<T, F>(&self, attempt: impl Fn() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        match attempt().await {
            Err(Error::Rpc { status, .. }) if etcd::is_token_stale(&status) => {}
            result => return result,
        }
        self.session.log_in().await.map_err(|source| Error::Connect { side: self.side, source })?;
        attempt().await
    }

    pub(super) async fn with_timeout<T>(
        &self,
        timeout: Duration,
        response: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Error> {
        let response = tokio::time::timeout(timeout, response).await.map_err(|_| Error::Timeout(self.side))?;
        response.map_err(|status| self.rpc_error(status))
    }

    pub(super) fn rpc_error(&self, status: Status) -> Error {
        Error::Rpc { side: self.side, status: Box::new(status) }
    }
}

fn ignore_error<T>(expected: EtcdError, response: Result<T, Error>) -> Result<(), Error> {
    match response {
        Err(Error::Rpc { status, .. }) if EtcdError::of(status.message()) == Some(expected) => Ok(()),
        response => response.map(drop),
    }
}
