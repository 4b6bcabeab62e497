//! Requests hashes of the other members' key histories, to compare them with this member's.

use std::time::Duration;

use quorate_proto::peer;
use tonic::Status;

use super::Traffic;
use crate::handle::{FatalReason, Handle};

/// Longest time for a hash, because reading a large history takes long. If the member is gone, the connection fails
/// earlier.
const LIMIT: Duration = Duration::from_secs(600);

impl Handle {
    /// Requests a hash of another member's key history.
    pub async fn hash_kv_of(
        &self,
        member_id: u64,
        request: peer::HashKvRequest,
    ) -> Result<peer::HashKvResponse, Status> {
        let mut client = self
            .0
            .core
            .transport
            .client(member_id, Traffic::Forward)
            .map_err(|error| Status::unavailable(error.to_string()))?;
        let answer = client.hash_kv(self.peer_request(member_id, request));
        let answer = tokio::time::timeout(LIMIT, answer).await;
        answer.map_err(|_| Status::deadline_exceeded("no hash was made in time"))?.map(tonic::Response::into_inner)
    }

    /// Waits until the log is applied up to `index`. Returns false if that takes longer than a request may.
    pub async fn catches_up(&self, index: u64) -> bool {
        let mut applied = self.0.core.applied.clone();
        let caught_up = applied.wait_for(|applied| applied.index >= index);
        matches!(tokio::time::timeout(self.0.core.request_timeout, caught_up).await, Ok(Ok(_)))
    }

    /// Stops this member, because it must not continue with its data.
    pub fn declare_fatal(&self, fatal: FatalReason) {
        self.0.health.fatal.send_replace(Some(fatal));
    }
}
