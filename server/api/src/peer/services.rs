//! Dispatch of requests on the peer port. gRPC calls are recognized by their path, and all other requests go to the
//! HTTP router.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::routing::get;
use axum::{Json, Router};
use futures::future::BoxFuture;
use http::{Request, Response};
use hyper::body::Incoming;
use quorate_consensus::{MAX_MESSAGE_BYTES, PeerHandler, Timing};
use quorate_member::process_id::{self, ProcessId};
use quorate_proto::insight::insight_server::InsightServer;
use quorate_proto::peer::peer_server::PeerServer;
use quorate_proto::peer::presence_server::PresenceServer;
use quorate_proto::tenants::tenants_server::TenantsServer;
use quorate_telemetry::traffic::Totals;
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tower::Service as _;

use super::{Connection, Service, downgrade, hash, members, upgrade};
use crate::client::{Member, insight, policy};
use crate::{admin, listener};

pub const MAX_CONCURRENT_STREAMS: u32 = 10_000;

/// Services of the peer port. Cheap to clone.
#[derive(Clone)]
pub struct Services {
    service: Arc<Service>,
    peer: PeerServer<Service>,
    presence: PresenceServer<Service>,
    insight: InsightServer<insight::PeerService>,
    tenants: TenantsServer<policy::PeerService>,
    http: Router,
}

/// Creates the peer services. `version` is the router for `/version`.
pub fn services(service: Service, member: Member, version: Router) -> Services {
    let service = Arc::new(service);
    let presence = PresenceServer::from_arc(service.clone());
    let peer = PeerServer::from_arc(service.clone())
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let insight = InsightServer::new(insight::PeerService::new(member.clone()));
    let tenants = TenantsServer::new(policy::PeerService(member.clone()));
    let http = members::routes(member.clone()).merge(hash::routes(member.clone()));
    let http = http.merge(downgrade::routes(member)).merge(version).merge(process_route(service.raft.process_id()));
    Services { service, peer, presence, insight, tenants, http: http.fallback(admin::not_found) }
}

/// Returns the route that serves this process's [`ProcessId`], so that peers can tell which process listens on a peer
/// URL.
pub fn process_route(process_id: ProcessId) -> Router {
    Router::new().route(process_id::PATH, get(move || std::future::ready(Json(process_id))))
}

/// Only the leader can reopen a reverse connection, so it must detect its loss as soon as the follower does.
fn reverse_options(timing: Timing) -> listener::Options {
    listener::Options {
        max_concurrent_streams: MAX_CONCURRENT_STREAMS,
        keepalive_interval: Some(timing.keepalive),
        keepalive_timeout: timing.inactivity,
        reuse_port: false,
        drain_timeout: Duration::ZERO,
    }
}

impl Services {
    /// Serves the followers that can't dial this member, whenever it leads. Never returns.
    pub async fn serve_reverse_connections(self) {
        let Self { service, peer, .. } = self;
        let timing = service.raft.timing();
        let call = move |request, _: &Totals| peer.clone().call(request);
        let serve =
            |connection| listener::serve_connection(connection, reverse_options(timing), call.clone(), Arc::default());
        PeerHandler(&service.raft).keep_reverse_connections(serve).await;
    }

    pub fn serve(
        &self,
        request: Request<Incoming>,
        connection: &Connection,
    ) -> BoxFuture<'static, Result<Response<Body>, Infallible>> {
        let is_tenants = request.uri().path().starts_with("/quorate.tenants.Tenants/");
        if request.uri().path().starts_with("/quorate.peer.Peer/") {
            connection.identify_peer(request.headers(), &self.service.raft);
            self.peer.clone().call(request)
        } else if request.uri().path().starts_with("/quorate.peer.Presence/") {
            connection.identify_peer(request.headers(), &self.service.raft);
            self.presence.clone().call(request)
        } else if is_tenants || request.uri().path().starts_with("/quorate.insight.Insight/") {
            connection.identify_peer(request.headers(), &self.service.raft);
            match self.service.admit(&MetadataMap::from_headers(request.headers().clone())) {
                Ok(_) if is_tenants => self.tenants.clone().call(request),
                Ok(_) => self.insight.clone().call(request),
                Err(refused) => Box::pin(std::future::ready(Ok(refused.into_http()))),
            }
        } else if upgrade::is_requested(&request) {
            connection.identify_peer(request.headers(), &self.service.raft);
            let response = upgrade::accept(&self.service, request).unwrap_or_else(tonic::Status::into_http);
            Box::pin(std::future::ready(Ok(response)))
        } else {
            admin::serve(self.http.clone(), request)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use quorate_consensus::Timing;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn silent_reverse_connection_is_closed() {
        let timing = Timing::new(Duration::from_millis(100), Duration::from_secs(1));
        let (mut follower, leader) = tokio::io::duplex(1024);
        let preface_and_settings = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
        tokio::io::AsyncWriteExt::write_all(&mut follower, preface_and_settings).await.unwrap();
        let call = |request, _: &Totals| admin::serve(Router::new(), request);
        let started = tokio::time::Instant::now();
        listener::serve_connection(leader, reverse_options(timing), call, Arc::default()).await;
        assert_eq!(started.elapsed().as_secs(), 7);
    }
}
