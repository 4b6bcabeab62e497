//! Passes proposals to openraft on the leader, and forwards them to the leader on other members.

use std::sync::Arc;

use bytes::Bytes;
use quorate_store::apply;
use tokio::sync::oneshot;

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
        Ok(self.forward(leader, term, id, data).await?.ok_or(Error::NotLeader)??)
    }

    /// Forwards a request to the leader. Returns `None` if the leader didn't accept it.
    async fn forward(&self, leader: u64, term: u64, id: u64, data: Bytes) -> Result<Option<apply::Outcome>, Error> {
        let mut applied = Registration::new(&self.forwarded, id);
        let accepted = self.forwarder.send(leader, data);
        tokio::pin!(accepted);
        tokio::select! {
            biased;
            outcome = &mut applied.outcome => outcome.map(Some).map_err(|_| Error::Stopped),
            accepted = &mut accepted => match accepted {
                Some(peer_outcome) => match peer_outcome {
                    quorate_proto::peer::ProposeOutcome::NotLeader => Ok(None),
                    quorate_proto::peer::ProposeOutcome::Unknown => Err(Error::LeaderFailed),
                    quorate_proto::peer::ProposeOutcome::Applied => {
                        (&mut applied.outcome).await.map(Some).map_err(|_| Error::Stopped)
                    }
                },
                // The RPC failed, but the leader may have appended the request. Wait for it to be applied locally, and
                // give up once an entry of a later term is applied.
                None => tokio::select! {
                    biased;
                    outcome = &mut applied.outcome => outcome.map(Some).map_err(|_| Error::Stopped),
                    () = self.raft.applied_beyond(term) => Err(Error::LeaderFailed),
                },
            },
        }
    }
}

/// Guard that subscribes to a forwarded proposal's outcome, and unsubscribes on drop.
struct Registration<'a> {
    forwarded: &'a ForwardedProposals,
    id: u64,
    outcome: oneshot::Receiver<apply::Outcome>,
}

impl<'a> Registration<'a> {
    fn new(forwarded: &'a ForwardedProposals, id: u64) -> Self {
        Self { forwarded, id, outcome: forwarded.register(id) }
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.forwarded.forget(self.id);
    }
}
