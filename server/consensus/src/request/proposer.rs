//! Passes proposals to openraft on the leader, and forwards them to the leader on other members.

use std::sync::Arc;

use bytes::Bytes;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, Fatal};
use openraft::impls::OneshotResponder;
use openraft::raft::ClientWriteResult;
use openraft::vote::leader_id_std::CommittedLeaderId;
use quorate_store::apply;
use tokio::sync::oneshot;

use super::forward::Forwarder;
use crate::handle::{Core, Error};
use crate::storage::state_machine::ForwardedProposals;
use crate::types::{self, Proposal, Reply, TypeConfig};

pub(crate) struct Proposer {
    core: Arc<Core>,
    forwarded: Arc<ForwardedProposals>,
    forwarder: Forwarder,
}

impl Proposer {
    /// Creates the proposer and spawns its forwarding task.
    pub fn start(core: &Arc<Core>, forwarded: Arc<ForwardedProposals>) -> Self {
        Self { core: core.clone(), forwarded, forwarder: Forwarder::start(core.transport.clone(), core.status.clone()) }
    }

    /// Passes a request to `leader` once. After `NotLeader`, it was never appended.
    pub async fn propose(&self, leader: u64, term: u64, id: u64, data: Bytes) -> Result<apply::Response, Error> {
        if leader == self.core.identity.member_id {
            return self.append(data).await?.into_response();
        }
        Ok(self.forward(leader, term, id, data).await?.ok_or(Error::NotLeader)??)
    }

    /// Appends a request to this member's log. Returns `NotLeader` if this member doesn't lead.
    pub(crate) async fn append(&self, data: Bytes) -> Result<AppendOutcome, Error> {
        let (responder, decided) = OneshotResponder::new_pair();
        self.core.raft.client_write_ff(Proposal(data), Some(responder)).await.map_err(|_: Fatal<_>| Error::Stopped)?;
        Ok(AppendOutcome::from_result(decided.await.map_err(|_| Error::Stopped)?))
    }

    /// Appends a request to this member's log if it leads in `term`.
    pub async fn append_in_term(&self, term: u64, data: Bytes) -> Result<apply::Response, Error> {
        let (responder, decided) = OneshotResponder::new_pair();
        let leader = CommittedLeaderId::new(term.saturating_sub(1));
        let write = self.core.raft.write(Proposal(data)).with_leader(leader).responder(responder);
        write.await.map_err(|_: Fatal<_>| Error::Stopped)?;
        AppendOutcome::from_result(decided.await.map_err(|_| Error::Stopped)?).into_response()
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
                    () = self.applied_beyond(term) => Err(Error::LeaderFailed),
                },
            },
        }
    }

    /// Waits until this member has applied entries of a later term than `term`, and has delivered their outcomes.
    async fn applied_beyond(&self, term: u64) {
        // `self.core.applied` changes before the outcomes are delivered, so this uses openraft's metrics. They are
        // exact here, because a term starts with a blank entry, which is never detached.
        let mut metrics = self.core.raft.metrics();
        while types::position_or_start(metrics.borrow_and_update().last_applied.as_ref()).term <= term {
            if metrics.changed().await.is_err() {
                return;
            }
        }
    }
}

/// Outcome of a request that was passed to openraft.
pub(crate) enum AppendOutcome {
    Applied(Reply),
    /// The request never entered the log.
    NotLeader,
    /// The request was appended, but the leader was then deposed. It may or may not be committed.
    Unknown,
}

impl AppendOutcome {
    fn into_response(self) -> Result<apply::Response, Error> {
        match self {
            Self::Applied(Reply(Some(outcome))) => outcome.map_err(Error::Refused),
            // `Reply(None)` can't occur, because applying a request always returns an outcome. Treat it as unknown.
            Self::Applied(Reply(None)) | Self::Unknown => Err(Error::LeaderFailed),
            Self::NotLeader => Err(Error::NotLeader),
        }
    }

    fn from_result(result: ClientWriteResult<TypeConfig>) -> Self {
        match result {
            Ok(response) => Self::Applied(response.data),
            Err(ClientWriteError::ForwardToLeader(_)) => Self::NotLeader,
            Err(ClientWriteError::LogEntryDiscarded(_)) => Self::Unknown,
            // Normal entries don't cause membership or precondition errors.
            Err(ClientWriteError::ChangeMembershipError(_) | ClientWriteError::PreconditionFailed(_)) => Self::Unknown,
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
