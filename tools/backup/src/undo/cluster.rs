//! The RPCs of an undo, with failover and retries. All of them are reads or guarded writes, so a retry is safe.

use std::time::Duration;

use bytes::Bytes;
use quorate_backoff::Backoff;
use quorate_format::etcd_error::EtcdError;
use quorate_format::{prefix_end, short_error_chain};
use quorate_proto::etcdserverpb::{LeaseTimeToLiveRequest, MemberListRequest, RangeRequest, StatusRequest, TxnRequest};
use quorate_proto::mvccpb::KeyValue;
use quorate_proto::timeline::Timeline;
use quorate_rpc::{Call, Connection};
use tokio::time::Instant;
use tonic::{Code, Status};

use super::Error;
use crate::etcd::{self, ClusterAccess, Session};
use crate::pages::Pages;
use crate::report::Reason;

/// etcd's own request timeout is 7 s.
const RPC_TIMEOUT: Duration = Duration::from_secs(10);
/// How long one request is retried while the cluster is unavailable, or rate-limits the user.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));

const RESPONSE_BYTES_MAX: usize = 32 << 20;

/// A connection to one member at a time.
pub struct Cluster {
    pub id: u64,
    /// The first endpoint is the one in use.
    access: ClusterAccess,
    session: Session,
}

impl Cluster {
    /// Tries each endpoint once.
    pub async fn connect(mut access: ClusterAccess) -> Result<Self, Error> {
        let mut last_error = Error::NoEndpoint;
        for _ in 0..access.endpoints.len() {
            match open(&access).await {
                Ok((session, id)) => return Ok(Self { id, access, session }),
                Err(error) if error.reason() == Reason::ClusterUnavailable => last_error = error,
                Err(error) => return Err(error),
            }
            access.endpoints.rotate_left(1);
        }
        Err(last_error)
    }

    /// Returns what the cluster knows about its timeline. etcd knows nothing, and neither does a cluster that began on
    /// release 0.2.0 and has had no recovery.
    pub async fn timeline_record(&self) -> Option<Timeline> {
        let connection = self.session.connection();
        let status = tokio::time::timeout(RPC_TIMEOUT, connection.call_with_headers(StatusRequest {})).await;
        status.ok().and_then(Result::ok).and_then(|status| quorate_rpc::timeline::from_status(&status))
    }

    /// Calls `each` for every key of the prefix, and returns the revision of the first page. If `at` is 0, each page
    /// is read at the latest revision, so that a compaction can't abort the scan.
    pub(super) async fn scan(
        &mut self,
        prefix: &Bytes,
        at: i64,
        mut each: impl FnMut(&KeyValue) -> Result<(), Error>,
    ) -> Result<i64, Error> {
        let mut pages = Pages::new(prefix.clone(), prefix_end(prefix), at);
        let mut revision = i64::MAX;
        loop {
            let page = match self.call(pages.request()).await {
                Err(Error::Rpc(status)) if EtcdError::of(status.message()) == Some(EtcdError::Compacted) => {
                    return Err(Error::Compacted(at));
                }
                Err(Error::Rpc(status)) if status.message().ends_with("is a future revision") => {
                    return Err(Error::FutureRevision(at));
                }
                Err(Error::Rpc(status)) if pages.shrink_after(&status) => continue,
                page => page?,
            };
            revision = revision.min(page.header.as_ref().map_or(0, |header| header.revision));
            page.kvs.iter().try_for_each(&mut each)?;
            if !pages.advance(&page) {
                return Ok(revision);
            }
        }
    }

    pub(super) async fn get(&mut self, key: &Bytes) -> Result<Option<KeyValue>, Error> {
        Ok(self.call(RangeRequest { key: key.clone(), ..RangeRequest::default() }).await?.kvs.pop())
    }

    /// Returns whether the compares held.
    pub(super) async fn txn(&mut self, request: TxnRequest) -> Result<bool, Error> {
        Ok(self.call(request).await?.succeeded)
    }

    pub(super) async fn has_lease(&mut self, id: i64) -> Result<bool, Error> {
        let request = LeaseTimeToLiveRequest { id, keys: false };
        match self.call(request).await {
            Err(Error::Rpc(status)) if EtcdError::of(status.message()) == Some(EtcdError::LeaseNotFound) => Ok(false),
            response => Ok(response?.ttl >= 0),
        }
    }

    async fn call<C: Call>(&mut self, request: C) -> Result<C::Response, Error> {
        let (deadline, mut backoff) = (Instant::now() + RETRY_TIMEOUT, BACKOFF);
        loop {
            let result = call_once(&self.session, request.clone()).await;
            match &result {
                _ if Instant::now() > deadline => return result,
                Err(Error::Rpc(status)) if etcd::is_rate_limited(status) => {}
                Err(Error::Rpc(status)) if etcd::is_token_stale(status) || is_transient(status) => {
                    tracing::warn!(error = status.message(), "a request failed, and is retried on a new connection");
                    self.reconnect().await?;
                }
                _ => return result,
            }
            backoff.wait().await;
        }
    }

    /// Logs in at the next reachable member. Keeps the old connection if there is none.
    async fn reconnect(&mut self) -> Result<(), Error> {
        self.access.endpoints.rotate_left(1);
        match Self::connect(self.access.clone()).await {
            Ok(next) if next.id == self.id => *self = next,
            Ok(other) => return Err(Error::MixedEndpoints(self.id, other.id)),
            Err(error) if error.reason() == Reason::ClusterUnavailable => {
                tracing::warn!(error = short_error_chain(&error), "no member is available");
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

/// Connects to the first endpoint, and also returns its cluster ID.
async fn open(access: &ClusterAccess) -> Result<(Session, u64), Error> {
    let session = access.session(access.endpoints.first().ok_or(Error::NoEndpoint)?).await?;
    let members = call_once(&session, MemberListRequest::default()).await?;
    Ok((session, members.header.unwrap_or_default().cluster_id))
}

async fn call_once<C: Call>(session: &Session, request: C) -> Result<C::Response, Error> {
    let connection = Connection { is_undo: true, max_response_bytes: RESPONSE_BYTES_MAX, ..session.connection() };
    match tokio::time::timeout(RPC_TIMEOUT, connection.call(request)).await {
        Ok(response) => response.map_err(|status| Error::Rpc(Box::new(status))),
        Err(_) => Err(Error::Rpc(Box::new(Status::deadline_exceeded("the member doesn't respond")))),
    }
}

/// tonic reports a broken connection as Unknown, Cancelled or Internal.
fn is_transient(status: &Status) -> bool {
    use Code::{Cancelled, DeadlineExceeded, Internal, Unavailable, Unknown};
    matches!(status.code(), Unavailable | DeadlineExceeded | Unknown | Cancelled | Internal)
        && EtcdError::of(status.message()).is_none()
}
