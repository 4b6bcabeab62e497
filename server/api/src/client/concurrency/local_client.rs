//! In-process client that the Lock and Election services use to call KV, Lease and Watch. It forwards the original
//! caller's credentials, so the caller's permissions apply.

use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, stream};
use quorate_proto::etcdserverpb as plain;
use quorate_proto::etcdserverpb::watch_client::WatchClient;
use quorate_proto::etcdserverpb::watch_create_request::FilterType;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::served::etcdserverpb as pb;
use quorate_proto::served::etcdserverpb::lease_server::Lease;
use quorate_proto::served::etcdserverpb::watch_server::WatchServer;
use tonic::metadata::MetadataMap;
use tonic::{Extensions, Request, Status, Streaming};

use crate::client::auth::Credentials;
use crate::client::{kv, lease, watch};

/// Services on which locks and elections are based.
pub struct CoreServices {
    pub kv: kv::Service,
    pub lease: lease::Service,
    pub watch: watch::Service,
}

/// In-process client that acts with the original caller's credentials.
#[derive(Clone)]
pub(super) struct LocalClient {
    services: Arc<CoreServices>,
    metadata: MetadataMap,
    extensions: Extensions,
}

impl LocalClient {
    pub(super) fn from_request<T>(services: &Arc<CoreServices>, request: Request<T>) -> (Self, T) {
        let (metadata, extensions, message) = request.into_parts();
        (Self { services: services.clone(), metadata, extensions }, message)
    }

    fn credentials(&self) -> Credentials {
        Credentials::from_parts(&self.metadata, &self.extensions)
    }

    fn request<T>(&self, message: T) -> Request<T> {
        Request::from_parts(self.metadata.clone(), self.extensions.clone(), message)
    }

    pub(super) async fn txn(&self, request: pb::TxnRequest) -> Result<pb::TxnResponse, Status> {
        self.services.kv.buffered_txn(&self.credentials(), request).await
    }

    /// Executes a cleanup transaction as `root`, because the caller may have lost its permissions.
    pub(super) async fn txn_as_root(&self, request: pb::TxnRequest) -> Result<(), Status> {
        self.services.kv.execute_as_root(request).await
    }

    pub(super) async fn delete(&self, key: Bytes) -> Result<pb::DeleteRangeResponse, Status> {
        let request = pb::DeleteRangeRequest { key, ..Default::default() };
        Ok(self.services.kv.delete_range(&self.credentials(), request).await?.message)
    }

    pub(super) async fn grant(&self, ttl: i64) -> Result<i64, Status> {
        let request = pb::LeaseGrantRequest { ttl, id: 0 };
        Ok(self.services.lease.lease_grant(self.request(request)).await?.into_inner().id)
    }

    pub(super) async fn revoke(&self, id: i64) -> Result<(), Status> {
        self.services.lease.lease_revoke(self.request(pb::LeaseRevokeRequest { id })).await?;
        Ok(())
    }

    /// Watches keys or ranges on a single stream.
    pub(super) async fn watch(&self, creates: Vec<plain::WatchCreateRequest>) -> Result<WatchStream, Status> {
        let creates = creates
            .into_iter()
            .map(|create| plain::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) });
        // Keep the request stream open. If it ended, the watch would end after the last watcher is cancelled.
        let requests = stream::iter(creates).chain(stream::pending());
        let server = WatchServer::new(self.services.watch.clone());
        let mut client = WatchClient::new(server).max_decoding_message_size(usize::MAX);
        Ok(WatchStream { responses: client.watch(self.request(requests)).await?.into_inner() })
    }
}

/// Returns a request to watch for the deletion of a key.
pub(super) fn watch_delete(key: Bytes, start_revision: i64) -> plain::WatchCreateRequest {
    plain::WatchCreateRequest { filters: vec![FilterType::Noput.into()], ..watch_key(key, start_revision) }
}

/// Returns a request to watch for all changes of a key.
pub(super) fn watch_key(key: Bytes, start_revision: i64) -> plain::WatchCreateRequest {
    plain::WatchCreateRequest { key, start_revision, ..Default::default() }
}

/// Open watch stream. Dropping it cancels the watch.
pub(super) struct WatchStream {
    responses: Streaming<plain::WatchResponse>,
}

pub(super) enum WatchUpdate {
    Events(plain::WatchResponse),
    /// The start revision has been compacted, so the events after it are unknown.
    Compacted,
}

impl WatchStream {
    pub(super) async fn next(&mut self) -> Result<WatchUpdate, Status> {
        loop {
            let response = self.responses.message().await?;
            let response = response.ok_or_else(|| Status::unavailable("etcdserver: the watch has ended"))?;
            if response.compact_revision != 0 {
                return Ok(WatchUpdate::Compacted);
            }
            if response.canceled {
                return Err(Status::failed_precondition(response.cancel_reason));
            }
            if !response.events.is_empty() {
                return Ok(WatchUpdate::Events(response));
            }
        }
    }
}
