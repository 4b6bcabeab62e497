//! Accepts upgrades from HTTP/1.1 to framed connections.

use http::header::{CONNECTION, UPGRADE};
use http::{HeaderValue, Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use quorate_consensus::PeerHandler;
use quorate_consensus::transport::framed::{APPENDS_PATH, CALLS_PATH, PINGS_HEADER, PROTOCOL, REVERSE_PATH};
use tonic::Status;
use tonic::body::Body;
use tonic::metadata::MetadataMap;

use super::{Service, append};

pub fn is_requested(request: &Request<Incoming>) -> bool {
    matches!(request.uri().path(), APPENDS_PATH | CALLS_PATH | REVERSE_PATH)
        && request.headers().get(UPGRADE).is_some_and(|protocol| protocol == PROTOCOL)
}

/// Checks the caller as for a gRPC call, and serves the connection in a new task.
pub fn accept(service: &Service, request: Request<Incoming>) -> Result<Response<Body>, Status> {
    let metadata = MetadataMap::from_headers(request.headers().clone());
    let (from, raft) = (service.admit(&metadata)?, service.raft.clone());
    let uri = request.uri().clone();
    if uri.path() == APPENDS_PATH {
        append::check_acknowledged(&raft, &metadata)?;
    }
    tokio::spawn(async move {
        let Ok(upgraded) = hyper::upgrade::on(request).await else { return };
        let connection = Box::new(TokioIo::new(upgraded));
        let served = match uri.path() {
            APPENDS_PATH => PeerHandler(&raft).serve_framed_appends(from, connection).await,
            REVERSE_PATH => PeerHandler(&raft).accept_reverse_connection(from, connection).await,
            _ => PeerHandler(&raft).serve_framed_calls(from, connection).await,
        };
        if let Err(error) = served {
            tracing::debug!(%error, "a framed connection ended with an error");
        }
    });
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("upgrade"));
    response.headers_mut().insert(UPGRADE, HeaderValue::from_static(PROTOCOL));
    response.headers_mut().insert(PINGS_HEADER, HeaderValue::from(1));
    Ok(response)
}
