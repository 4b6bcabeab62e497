//! The recorder's watch and lease RPCs.

use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{
    LeaseTimeToLiveRequest, ResponseHeader, StatusRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use quorate_proto::timeline::Timeline;
use tokio::sync::mpsc;
use tonic::Streaming;

use super::Error;
use super::status::RecorderMonitor;
use crate::changes::Lease;
use crate::etcd::{self, ClusterAccess, Session};

/// Timeout for unary RPCs and for opening the watch.
const RPC_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between reads of the cluster's revision.
const REVISION_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum number of concurrent lease RPCs.
const CONCURRENT_RPCS_MAX: usize = 16;

/// A connection to a member that has served a linearizable read.
pub(super) struct Member {
    pub(super) session: Session,
    pub(super) cluster_id: u64,
    /// The cluster's revision at connection time.
    pub(super) revision: i64,
}

/// A watch on all keys, served by one member.
pub(super) struct Watch {
    responses: Streaming<WatchResponse>,
    requests: mpsc::Sender<WatchRequest>,
    pub(super) session: Session,
    /// The cluster's revision at connection time.
    pub(super) revision: i64,
}

/// Returns the ID of the cluster, from the first member that responds.
pub async fn cluster_id(members: &ClusterAccess) -> Result<u64, Error> {
    let mut last = Error::Timeout;
    for endpoint in &members.endpoints {
        match Member::connect(members, endpoint).await {
            Ok(member) => return Ok(member.cluster_id),
            Err(error) => last = error,
        }
    }
    Err(last)
}

impl Member {
    pub(super) async fn connect(members: &ClusterAccess, endpoint: &str) -> Result<Self, Error> {
        let session = members.session(endpoint).await?;
        let header = current_header(&session).await?;
        Ok(Self { session, cluster_id: header.cluster_id, revision: header.revision })
    }

    /// Must follow the linearizable read, so that the member has applied the start of its timeline.
    pub(super) async fn timeline(&self) -> Result<Option<Timeline>, Error> {
        let status = with_timeout(self.session.connection().call_with_headers(StatusRequest {})).await?;
        Ok(quorate_rpc::timeline::from_status(&status))
    }

    pub(super) async fn update_revision(&mut self) -> Result<(), Error> {
        self.revision = current_header(&self.session).await?.revision;
        Ok(())
    }

    /// Starts a watch. The first events are those of `start_revision`.
    pub(super) async fn watch(self, start_revision: i64) -> Result<Watch, Error> {
        let (requests, responses) = with_timeout(self.session.watch_all(start_revision)).await?;
        Ok(Watch { responses, requests, session: self.session, revision: self.revision })
    }
}

impl Watch {
    /// Returns the next response. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<WatchResponse, Error> {
        self.responses.message().await.map_err(Error::Rpc)?.ok_or(Error::StreamClosed)
    }

    /// Reports the cluster's revision, which the headers of a lagging watch don't show. Never completes, and leaves
    /// connection errors to the watch.
    pub(super) fn report_revision(&self, monitor: RecorderMonitor) -> impl Future<Output = ()> + use<> {
        monitor.on_received(self.revision);
        let session = self.session.clone();
        async move {
            loop {
                tokio::time::sleep(REVISION_INTERVAL).await;
                match current_header(&session).await {
                    Ok(header) => monitor.on_received(header.revision),
                    Err(Error::Rpc(status)) if etcd::is_token_stale(&status) => drop(session.log_in().await),
                    Err(_) => {}
                }
            }
        }
    }

    pub(super) async fn current_revision(&self) -> Result<i64, Error> {
        // A watch can outlive its auth token.
        self.session.log_in().await?;
        Ok(current_header(&self.session).await?.revision)
    }

    /// Requests a progress notification. Does nothing if the request channel is full.
    pub(super) fn request_progress(&self) {
        let request = WatchRequest { request_union: Some(RequestUnion::ProgressRequest(WatchProgressRequest {})) };
        // A failed send needs no handling: the recorder times out a stalled watch.
        let _ = self.requests.try_send(request);
    }

    /// Looks up the TTLs of leases. The watch can go on meanwhile.
    pub(super) fn leases(&self, ids: Vec<i64>) -> impl Future<Output = Result<Vec<Lease>, Error>> + use<> {
        let session = self.session.clone();
        async move {
            match query_ttls(&session, &ids).await {
                // A watch can outlive its auth token, so authenticate again.
                Err(Error::Rpc(status)) if etcd::is_token_stale(&status) => {
                    session.log_in().await?;
                    query_ttls(&session, &ids).await
                }
                response => response,
            }
        }
    }
}

async fn query_ttls(session: &Session, ids: &[i64]) -> Result<Vec<Lease>, Error> {
    let requests = ids.iter().map(|&id| async move {
        let response = with_timeout(session.call(LeaseTimeToLiveRequest { id, keys: false })).await?;
        let is_alive = response.ttl >= 0;
        Ok(Lease { id, ttl_s: if is_alive { response.granted_ttl } else { 0 } })
    });
    stream::iter(requests).buffered(CONCURRENT_RPCS_MAX).try_collect().await
}

/// The read is linearizable, so a lagging member responds only after it has caught up.
async fn current_header(session: &Session) -> Result<ResponseHeader, Error> {
    Ok(with_timeout(session.call(etcd::revision_request())).await?.header.unwrap_or_default())
}

async fn with_timeout<T>(response: impl Future<Output = Result<T, tonic::Status>>) -> Result<T, Error> {
    tokio::time::timeout(RPC_TIMEOUT, response).await.map_err(|_| Error::Timeout)?.map_err(Error::Rpc)
}
