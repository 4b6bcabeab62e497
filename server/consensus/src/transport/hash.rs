//! HashKV requests to peers, for the corruption check.

use std::time::Duration;

use quorate_proto::peer;
use tonic::Status;

use super::Traffic;
use crate::handle::{FatalReason, Handle};

/// Generous, because hashing a large MVCC history is slow. If the peer is down, the connection fails sooner.
const HASH_TIMEOUT: Duration = Duration::from_secs(600);

impl Handle {
    /// Requests a hash of another member's key history.
    pub async fn peer_hash_kv(
        &self,
        member_id: u64,
        request: peer::HashKvRequest,
    ) -> Result<peer::HashKvResponse, Status> {
        let mut client = self
            .0
            .transport
            .client(member_id, Traffic::Forward)
            .map_err(|error| Status::unavailable(error.to_string()))?;
        let response = client.hash_kv(self.peer_request(member_id, request));
        let response = tokio::time::timeout(HASH_TIMEOUT, response).await;
        response.map_err(|_| Status::deadline_exceeded("the hash request timed out"))?.map(tonic::Response::into_inner)
    }

    /// Waits until `index` is applied. Returns false after the request timeout.
    pub async fn catches_up(&self, index: u64) -> bool {
        let mut applied = self.0.applied.clone();
        let caught_up = applied.wait_for(|applied| applied.index >= index);
        matches!(tokio::time::timeout(self.0.request_timeout, caught_up).await, Ok(Ok(_)))
    }

    /// Stops this member, because it must not continue with its data.
    pub fn declare_fatal(&self, fatal: FatalReason) {
        self.0.health.fatal.send_replace(Some(fatal));
    }
}
