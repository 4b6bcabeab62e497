//! The handlers on the peer port.

use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::extract::{FromRequestParts, Request, State};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get, post};
use axum::{Json, Router};
use http::request::Parts;
use http::{HeaderMap, Method, StatusCode};
use prost::Message as _;
use quorate_consensus::{CLUSTER_ID_HEADER, Handle, Identity};
use quorate_format::position::Position;
use quorate_jobs::Lessor;
use quorate_store::Store;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::local::{FINALIZED_HEADER, FROM_HEADER, Server, TO_HEADER, URLS_HEADER, header, hex, id_header, set_header};
use super::{Error, Options, Peer, Stream, Transport, digest, forward, frame, snapshot};
use crate::compare::Digests;
use crate::message::Message;

pub const MESSAGE_PATH: &str = "/raft";
pub const SNAPSHOT_PATH: &str = "/raft/snapshot";
pub const PROBING_PATH: &str = "/raft/probing";

impl Transport {
    pub fn router(&self, raft: Handle, lessor: Lessor, digests: Digests) -> Router {
        let digest = digest::router(self.clone(), digests, raft.clone());
        self.router_with(forward::router(raft, lessor, self.0.local.options.store.clone()).merge(digest))
    }

    pub(super) fn router_with(&self, other_routes: Router) -> Router {
        Router::new()
            .route(MESSAGE_PATH, post(receive_message))
            .route(&format!("{}/{{from}}", Stream::Message.path()), get(message_stream))
            .route(&format!("{}/{{from}}", Stream::Append.path()), get(append_stream))
            .route(SNAPSHOT_PATH, post(snapshot::receive))
            .route(PROBING_PATH, get(probing))
            .with_state(self.clone())
            .merge(other_routes)
            .route_layer(middleware::from_fn_with_state(self.clone(), serve_while_mixed))
    }
}

/// Returns the routes of a member that was finalized before its start. They inform the peers that are still mixed.
pub fn finalized_router(identity: Identity, entry: Position, store: Store) -> Router {
    let handler = any(move |request: Request| std::future::ready(finalized(identity, entry, &store, &request)));
    Router::new().route(MESSAGE_PATH, handler.clone()).route("/raft/{*rest}", handler)
}

/// Responds like a native member, and adds the finalize entry for the members of this cluster.
fn finalized(identity: Identity, entry: Position, store: &Store, request: &Request) -> Response {
    let mut response = (StatusCode::NOT_FOUND, "404 page not found\n").into_response();
    if id_header(request.headers(), CLUSTER_ID_HEADER) == Some(identity.cluster_id) {
        match id_header(request.headers(), FROM_HEADER) {
            Some(id) if store.is_removed_member(id) => response = reject_removed(request.method()),
            _ => set_header(response.headers_mut(), FINALIZED_HEADER, &entry.to_string()),
        }
        set_header(response.headers_mut(), CLUSTER_ID_HEADER, &hex(identity.cluster_id));
    }
    response
}

/// The sender exits on this response.
fn reject_removed(method: &Method) -> Response {
    let status = if method == Method::GET { StatusCode::GONE } else { StatusCode::FORBIDDEN };
    (status, Error::SenderRemoved.to_string()).into_response()
}

async fn serve_while_mixed(State(transport): State<Transport>, request: Request, next: Next) -> Response {
    let local = &transport.0.local;
    let Options { identity, store, state, .. } = &local.options;
    if let Some(entry) = state.borrow().finalized {
        return finalized(*identity, entry, store, &request);
    }
    let mut response = local.stop.run_until_cancelled(next.run(request)).await.ok_or(Error::Cancelled).into_response();
    local.add_headers(response.headers_mut());
    response
}

/// The sender of a Raft request: a supported server of this cluster that hasn't been removed.
pub struct Sender {
    pub peer: Arc<Peer>,
    pub server: Server,
}

impl Sender {
    fn identify(transport: &Transport, headers: &HeaderMap) -> Result<Self, Error> {
        let local = &transport.0.local;
        let server = local.identify(headers)?;
        let id = id_header(headers, FROM_HEADER).filter(|id| ![0, local.id()].contains(id));
        let id = id.ok_or(Error::Invalid("X-Server-From must be the ID of another member"))?;
        let urls: Vec<String> = header(headers, URLS_HEADER).split_terminator(',').map(str::to_owned).collect();
        let peer = transport.peer_or_start(id, &urls)?;
        peer.set_server(server);
        // etcd's POSTs name the receiver only in the message.
        match id_header(headers, TO_HEADER) {
            Some(to) if to != local.id() => Err(Error::OtherMember),
            _ => Ok(Self { peer, server }),
        }
    }
}

impl FromRequestParts<Transport> for Sender {
    type Rejection = Response;

    async fn from_request_parts(request: &mut Parts, transport: &Transport) -> Result<Self, Response> {
        let error = match Self::identify(transport, &request.headers) {
            Ok(sender) => return Ok(sender),
            Err(error) => error,
        };
        if transport.0.local.refusal_warnings.allows() {
            let remote_peer_id = header(&request.headers, FROM_HEADER);
            let remote_peer_cluster_id = header(&request.headers, CLUSTER_ID_HEADER);
            match error {
                Error::OtherCluster => {
                    tracing::warn!(remote_peer_id, remote_peer_cluster_id, "request cluster ID mismatch");
                }
                _ => tracing::warn!(remote_peer_id, %error, "rejected request from remote peer"),
            }
        }
        Err(if matches!(error, Error::SenderRemoved) { reject_removed(&request.method) } else { error.into_response() })
    }
}

async fn receive_message(Sender { peer, .. }: Sender, body: Body) -> Result<StatusCode, Error> {
    let body = timeout(peer.local.options.timing.snapshot_stall, to_bytes(body, frame::MESSAGE_BYTES_MAX)).await??;
    peer.meter.received(body.len() as u64);
    // Decoding a slice copies the entries out of the connection's buffer.
    let message = Message::decode(&body[..]).inspect_err(|_| peer.local.options.observer.receive_failed(peer.id))?;
    peer.on_post();
    peer.local.deliver(message).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn message_stream(Sender { peer, server }: Sender) -> Body {
    peer.open_stream(Stream::Message, server)
}

async fn append_stream(Sender { peer, server }: Sender) -> Body {
    peer.open_stream(Stream::Append, server)
}

/// etcd compares the time with its own, to warn of clock drift.
async fn probing() -> Json<Value> {
    Json(json!({"OK": true, "Now": jiff::Timestamp::now().to_string()}))
}
