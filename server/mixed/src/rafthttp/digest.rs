//! Both sides of the request for a member's [`Digest`]. Only Quorate has this route.

use axum::body::{Body, to_bytes};
use axum::extract::Path;
use axum::routing::get;
use axum::{Json, Router};
use http::Request;
use quorate_consensus::Handle;

use super::frame::MESSAGE_BYTES_MAX;
use super::routes::Sender;
use super::{Error, Transport};
use crate::compare::{Digest, Digests};

const PATH: &str = "/raft/digest";

impl Transport {
    /// Returns the result of [`Digests::complete`] on a peer. It has no timeout.
    pub async fn fetch_digest(&self, id: u64, marker: u64) -> Result<Option<Digest>, Error> {
        let (peer, request) = (self.peer(id)?, Request::get(format!("{PATH}/{marker}")).body(Body::empty())?);
        let mut connection = peer.client.connect().await?;
        let response = peer.client.send(&mut connection, request).await?;
        let body = to_bytes(response.into_body(), MESSAGE_BYTES_MAX).await?;
        serde_json::from_slice(&body).map_err(|_| Error::Invalid("the response is no digest"))
    }
}

pub fn router(transport: Transport, digests: Digests, raft: Handle) -> Router {
    let serve = move |_: Sender, Path(marker): Path<u64>| async move {
        digests.complete(marker, &raft).await.map(Json).map_err(Error::from)
    };
    Router::new().route(&format!("{PATH}/{{marker}}"), get(serve)).with_state(transport)
}
