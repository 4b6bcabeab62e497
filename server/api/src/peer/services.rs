//! Dispatch of requests on the peer port. gRPC calls are recognized by their path, and all other requests go to the HTTP
//! router.

use std::convert::Infallible;

use axum::routing::get;
use axum::{Json, Router};
use futures::future::BoxFuture;
use http::{Request, Response};
use hyper::body::Incoming;
use quorate_consensus::{Handle, MAX_MESSAGE_BYTES};
use quorate_member::process_id::{self, ProcessId};
use quorate_proto::peer::peer_server::PeerServer;
use tonic::body::Body;
use tower::Service as _;

use super::{Connection, Service, downgrade, hash, members};
use crate::admin;
use crate::client::Member;

/// Services of the peer port. Cheap to clone.
#[derive(Clone)]
pub struct Services {
    raft: Handle,
    peer: PeerServer<Service>,
    http: Router,
}

/// Creates the services. `version` contains the routes that the client port has, too.
pub fn services(service: Service, member: Member, version: Router) -> Services {
    let raft = service.raft.clone();
    let peer = PeerServer::new(service)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let http = members::routes(member.clone()).merge(hash::routes(member.clone()));
    let http = http.merge(downgrade::routes(member)).merge(version).merge(process_route(raft.process_id()));
    Services { raft, peer, http: http.fallback(admin::not_found) }
}

/// Returns the route by which the other members recognise this process.
pub fn process_route(process_id: ProcessId) -> Router {
    Router::new().route(process_id::PATH, get(move || std::future::ready(Json(process_id))))
}

impl Services {
    pub fn serve(
        &self,
        request: Request<Incoming>,
        connection: &Connection,
    ) -> BoxFuture<'static, Result<Response<Body>, Infallible>> {
        if request.uri().path().starts_with("/quorate.peer.Peer/") {
            connection.look_at(request.headers(), &self.raft);
            self.peer.clone().call(request)
        } else {
            admin::serve(self.http.clone(), request)
        }
    }
}
