//! The recorder's watch and lease RPCs.

use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use quorate_proto::etcdserverpb::{
    LeaseTimeToLiveRequest, RangeRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
    kv_client::KvClient, lease_client::LeaseClient, watch_client::WatchClient, watch_request::RequestUnion,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataValue;
use tonic::{Request, Streaming};

use super::Error;
use crate::changes::Lease;
use crate::etcd::{self, Members, Session};

/// Timeout for unary RPCs and for opening the watch.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
/// Maximum size of one response. A fragment has about 2 MiB, unless a single value is larger.
const RESPONSE_BYTES_MAX: usize = 16 << 20;
/// Maximum number of concurrent lease RPCs.
const QUESTIONS_MAX: usize = 16;

/// A connection to a member that has served a linearizable read.
pub(super) struct Member {
    session: Session,
    pub(super) cluster_id: u64,
    /// The cluster's revision at connection time.
    pub(super) revision: i64,
}

/// A watch on all keys, served by one member.
pub(super) struct Watch {
    responses: Streaming<WatchResponse>,
    requests: mpsc::Sender<WatchRequest>,
    session: Session,
    /// The cluster's revision at connection time.
    pub(super) revision: i64,
}

/// Returns the ID of the cluster, from the first member that responds.
pub async fn cluster_id(members: &Members) -> Result<u64, Error> {
    let mut last = Error::Silent;
    for endpoint in &members.endpoints {
        match Member::connect(members, endpoint).await {
            Ok(member) => return Ok(member.cluster_id),
            Err(error) => last = error,
        }
    }
    Err(last)
}

impl Member {
    pub(super) async fn connect(members: &Members, endpoint: &str) -> Result<Self, Error> {
        let session = members.session(endpoint).await?;
        // The read is linearizable, so a lagging member responds only after it has caught up.
        let question = RangeRequest { key: Bytes::from_static(b"\0"), count_only: true, ..RangeRequest::default() };
        let answer = within(KvClient::new(session.transport()).range(question)).await?.into_inner();
        let header = answer.header.unwrap_or_default();
        Ok(Self { session, cluster_id: header.cluster_id, revision: header.revision })
    }

    /// Starts a watch. The first events are those of `start_revision`.
    pub(super) async fn watch(self, start_revision: i64) -> Result<Watch, Error> {
        let create = WatchCreateRequest {
            key: Bytes::from_static(b"\0"),
            range_end: Bytes::from_static(b"\0"),
            start_revision,
            progress_notify: true,
            fragment: true,
            ..WatchCreateRequest::default()
        };
        let (requests, receiver) = mpsc::channel(4);
        let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        requests.send(create).await.map_err(|_| Error::Ended)?;
        let mut request = Request::new(ReceiverStream::new(receiver));
        // With `hasleader`, a member that loses its leader cancels the watch. Otherwise a partitioned member would look
        // like an idle cluster.
        request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
        let mut client = WatchClient::new(self.session.transport()).max_decoding_message_size(RESPONSE_BYTES_MAX);
        let responses = within(client.watch(request)).await?.into_inner();
        Ok(Watch { responses, requests, session: self.session, revision: self.revision })
    }
}

impl Watch {
    /// Returns the next response. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<WatchResponse, Error> {
        self.responses.message().await.map_err(Error::Call)?.ok_or(Error::Ended)
    }

    /// Requests a progress notification. Does nothing if the request channel is full.
    pub(super) fn ask_progress(&self) {
        let ask = WatchRequest { request_union: Some(RequestUnion::ProgressRequest(WatchProgressRequest {})) };
        // A failed send needs no handling: the recorder times out a stalled watch.
        let _ = self.requests.try_send(ask);
    }

    pub(super) async fn leases(&mut self, ids: &[i64]) -> Result<Vec<Lease>, Error> {
        match self.ask_leases(ids).await {
            // A watch can outlive its auth token, so authenticate again.
            Err(Error::Call(status)) if etcd::is_token_stale(&status) => {
                self.session.log_in().await?;
                self.ask_leases(ids).await
            }
            answer => answer,
        }
    }

    async fn ask_leases(&self, ids: &[i64]) -> Result<Vec<Lease>, Error> {
        let questions = ids.iter().map(|&id| {
            let mut client = LeaseClient::new(self.session.transport());
            async move {
                let question = LeaseTimeToLiveRequest { id, keys: false };
                let answer = within(client.lease_time_to_live(question)).await?.into_inner();
                let is_alive = answer.ttl >= 0;
                Ok(Lease { id, ttl_s: if is_alive { answer.granted_ttl } else { 0 } })
            }
        });
        stream::iter(questions).buffered(QUESTIONS_MAX).try_collect().await
    }
}

async fn within<T>(answer: impl Future<Output = Result<T, tonic::Status>>) -> Result<T, Error> {
    tokio::time::timeout(ANSWER_LIMIT, answer).await.map_err(|_| Error::Silent)?.map_err(Error::Call)
}
