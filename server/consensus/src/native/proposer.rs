//! Passes proposals to openraft on the leader, and forwards them to the leader on other members.

use std::sync::Arc;

use bytes::Bytes;
use quorate_proto::peer::ProposeOutcome;
use quorate_store::apply;

use crate::adapter::Adapter;
use crate::error::Error;
use crate::local::Local;
use crate::storage::state_machine::ForwardedProposals;
use crate::transport::forward::Forwarder;

pub(crate) struct Proposer {
    raft: Arc<Adapter>,
    local: Arc<Local>,
    forwarded: Arc<ForwardedProposals>,
    forwarder: Forwarder,
}

impl Proposer {
    /// Creates the proposer and spawns its forwarding task.
    pub fn start(raft: Arc<Adapter>, local: Arc<Local>, forwarded: Arc<ForwardedProposals>) -> Self {
        Self { forwarder: Forwarder::start(local.transport.clone(), local.status.clone()), raft, local, forwarded }
    }

    /// Passes a request to `leader` once. After `NotLeader`, it was never appended.
    pub async fn propose(&self, leader: u64, term: u64, id: u64, data: Bytes) -> Result<apply::Response, Error> {
        if leader == self.local.identity.member_id {
            return self.raft.append(data, None).await;
        }
        let mut registration = self.forwarded.register(id);
        tokio::select! {
            biased;
            outcome = &mut registration.outcome => Ok(outcome.map_err(|_| Error::Stopped)??),
            error = self.forward(leader, term, data) => Err(error),
        }
    }

    /// Forwards a request to the leader. Returns only once this member shouldn't wait to apply it any longer.
    async fn forward(&self, leader: u64, term: u64, data: Bytes) -> Error {
        match self.forwarder.send(leader, data).await {
            Some(ProposeOutcome::NotLeader) => Error::NotLeader,
            Some(ProposeOutcome::Unknown) => Error::LeaderFailed,
            Some(ProposeOutcome::Applied) => std::future::pending().await,
            // The RPC failed, but the leader may have appended the request, before any entry of a later term.
            None => {
                self.raft.applied_beyond(term).await;
                Error::LeaderFailed
            }
        }
    }
}
