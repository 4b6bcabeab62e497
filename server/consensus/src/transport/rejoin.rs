//! Rejoining after data loss: requests that the cluster replace this member with a new member ID.

use std::sync::Arc;

use quorate_member::identity::Identity;
use quorate_member::process_id::ProcessId;
use quorate_tls::net::dial::Dialer;
use tonic::{Code, Status};

use super::{Traffic, Transport};
use crate::membership::change::{Change, Replacement};
use crate::observer::NoopObserver;
use crate::timing::Timing;

/// Why the cluster rejected a replacement request.
#[derive(Debug, thiserror::Error)]
pub enum ReplacementError {
    /// An administrator has removed the member.
    #[error("the member has been permanently removed from the cluster")]
    Removed,
    #[error("the member is running")]
    Running,
    /// The other members have lost committed entries that this member still has.
    #[error("{0}")]
    CommittedMissing(String),
    #[error("{0}")]
    Retryable(String),
}

/// The other members have lost committed entries. Holds the highest index that this member knows to be committed.
#[derive(Debug, thiserror::Error)]
#[error(
    "the other members have lost entries that this one knows to be committed, through entry {0}. Keep this data \
     directory: it may be the only complete copy. docs/operate/recovery.md explains how to create a new cluster from it"
)]
pub struct CommittedLost(pub u64);

/// Client for a replacement request. The caller tries each member in turn until it reaches the leader.
pub struct ReplacementClient {
    transport: Transport,
    replacement: Replacement,
}

impl ReplacementClient {
    /// `process_id` must be served at the member's peer URLs during the request, because the leader verifies it.
    pub fn new(process_id: ProcessId, replacement: Replacement, timing: Timing, dial: Dialer) -> Self {
        let identity = Identity { cluster_id: process_id.cluster_id, member_id: replacement.former_id };
        let transport = Transport::new(identity, timing, dial, Arc::new(NoopObserver));
        Self { transport: transport.with_process_id(process_id), replacement }
    }

    /// Sends the request to a member. After `Ok`, the new member belongs to the cluster.
    pub async fn send(&self, member_id: u64, peer_urls: &[String]) -> Result<(), ReplacementError> {
        let retryable =
            |reason: &dyn std::fmt::Display| ReplacementError::Retryable(format!("{member_id:x}: {reason}"));
        let mut client =
            self.transport.client_at(member_id, peer_urls, Traffic::Forward).map_err(|error| retryable(&error))?;
        let request = self.transport.change_request(member_id, Change::Replace(self.replacement));
        // A quorum has to commit the change, so this waits as long as for a client's change.
        let timeout = 10 * self.transport.timing().rpc;
        match tokio::time::timeout(timeout, client.change_member(request)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(status)) => Err(permanent_error(&status).unwrap_or_else(|| retryable(&status.message()))),
            Err(_) => Err(retryable(&"the request timed out")),
        }
    }
}

fn permanent_error(status: &Status) -> Option<ReplacementError> {
    match status.code() {
        Code::NotFound => Some(ReplacementError::Removed),
        Code::AlreadyExists => Some(ReplacementError::Running),
        Code::DataLoss => Some(ReplacementError::CommittedMissing(status.message().to_owned())),
        _ => None,
    }
}
