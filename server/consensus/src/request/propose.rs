//! Write proposals. The leader appends them to its Raft log, and followers forward them to the leader. Either way, the
//! result comes from applying the entry locally.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use bytes::Bytes;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, Fatal};
use openraft::impls::OneshotResponder;
use openraft::raft::ClientWriteResult;
use openraft::vote::leader_id_std::CommittedLeaderId;
use prost::Message;
use quorate_format::position::Position;
use quorate_proto::served::etcdserverpb as pb;
use quorate_store::apply;
use quorate_store::auth::ROOT;
use quorate_store::operation::Operation;
use tokio::sync::oneshot;

use super::forward::Forwarder;
use super::id::RequestIds;
use crate::handle::{Core, Error, Handle};
use crate::storage::state_machine::ForwardedProposals;
use crate::types::{self, Proposal, Reply, TypeConfig};

/// Backpressure, as in etcd: new proposals are rejected while the applied index lags the commit index by more than
/// this.
const MAX_APPLY_LAG: u64 = 5000;

/// Outcome of a request that was passed to openraft.
pub(crate) enum AppendOutcome {
    Applied(Reply),
    /// The request never entered the log.
    NotLeader,
    /// The request was appended, but the leader was then deposed. It may or may not be committed.
    Unknown,
}

impl AppendOutcome {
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

impl Handle {
    /// Appends an internal request to this member's log, if it leads in `term`. The request is neither forwarded
    /// nor retried: a leader's decision that depends on its clock must not take effect under the next leader.
    ///
    /// After `NotLeader`, `Overloaded`, `TooLarge` and `Refused`, the request has no effect. After any other error, it
    /// may or may not have taken effect.
    pub async fn propose_in_term(
        &self,
        term: u64,
        mut request: pb::InternalRaftRequest,
    ) -> Result<apply::Response, Error> {
        let registry = self.0.core.store.auth();
        if registry.enabled() {
            let header = request.header.get_or_insert_default();
            header.username = ROOT.to_owned();
            header.auth_revision = registry.revision();
        }
        let EncodedRequest { operation, data, .. } = self.0.proposals.prepare(&mut request)?;
        self.0.proposals.timed(operation, pin!(self.0.proposals.append_in_term(term, data))).await
    }

    /// Confirms with a quorum that this member leads, and waits until its store has every write that was acknowledged
    /// before this call. The returned position has the term in which this member leads.
    pub async fn confirm_leadership(&self) -> Result<Position, Error> {
        let confirmed = self.0.core.confirm_leadership().await?;
        self.wait_applied(confirmed.index).await?;
        Ok(confirmed)
    }

    /// Waits until every entry now in the local Raft log has been applied, or overwritten by another leader.
    pub async fn wait_log_applied(&self) -> Result<(), Error> {
        let last = self.0.core.raft.metrics().borrow_watched().last_log_index.map_or(0, |index| index + 1);
        self.wait_applied(last).await
    }

    async fn wait_applied(&self, index: u64) -> Result<(), Error> {
        let mut applied = self.0.core.applied.clone();
        let reached = applied.wait_for(|applied| applied.index >= index);
        match tokio::time::timeout(self.0.core.request_timeout, reached).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(Error::Stopped),
            Err(_) => Err(Error::ApplyTooSlow),
        }
    }
}

/// Submits this member's proposals and tracks their outcomes.
pub(crate) struct Proposals {
    core: Arc<Core>,
    forwarded: Arc<ForwardedProposals>,
    forwarder: Forwarder,
    request_ids: RequestIds,
    pub counts: ProposalCounts,
    /// Maximum size of an encoded request.
    max_request_bytes: usize,
}

/// Proposal counters for metrics.
#[derive(Default)]
pub(crate) struct ProposalCounts {
    pub pending: AtomicU64,
    pub failed: AtomicU64,
}

impl ProposalCounts {
    pub fn pending_proposal(&self) -> PendingProposal<'_> {
        self.pending.fetch_add(1, Ordering::Relaxed);
        PendingProposal { counts: self, is_decided: false }
    }
}

/// Guard that counts a proposal as pending. Dropping it without an outcome, as on a timeout, counts it as failed.
pub(crate) struct PendingProposal<'a> {
    counts: &'a ProposalCounts,
    is_decided: bool,
}

impl PendingProposal<'_> {
    pub fn decided(mut self) {
        self.is_decided = true;
    }
}

impl Drop for PendingProposal<'_> {
    fn drop(&mut self) {
        self.counts.pending.fetch_sub(1, Ordering::Relaxed);
        if !self.is_decided {
            self.counts.failed.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// A request encoded for the Raft log.
struct EncodedRequest {
    id: u64,
    operation: Operation,
    data: Bytes,
}

impl Proposals {
    /// Creates the proposer and spawns its forwarding task.
    pub fn start(core: &Arc<Core>, forwarded: Arc<ForwardedProposals>, max_request_bytes: usize) -> Self {
        Self {
            core: core.clone(),
            forwarded,
            forwarder: Forwarder::start(core.transport.clone(), core.status.clone()),
            request_ids: RequestIds::new(core.identity.member_id),
            counts: ProposalCounts::default(),
            max_request_bytes,
        }
    }

    pub(crate) async fn propose(&self, mut request: Box<pb::InternalRaftRequest>) -> Result<apply::Response, Error> {
        let EncodedRequest { id, operation, data } = self.prepare(&mut request)?;
        // Don't hold both the decoded and the encoded request while waiting.
        drop(request);
        self.timed(operation, pin!(self.submit(id, data))).await
    }

    fn check_load(&self) -> Result<(), Error> {
        let metrics = self.core.raft.metrics();
        let committed = metrics.borrow_watched().local_committed;
        let committed = types::position_or_start(committed.as_ref()).index;
        if committed > self.core.applied.borrow().index + MAX_APPLY_LAG {
            return Err(Error::Overloaded);
        }
        Ok(())
    }

    fn prepare(&self, request: &mut pb::InternalRaftRequest) -> Result<EncodedRequest, Error> {
        self.check_load()?;
        let id = self.request_ids.next();
        request.header.get_or_insert_default().id = id;
        let size = request.encoded_len();
        if size > self.max_request_bytes {
            return Err(Error::TooLarge { size, limit: self.max_request_bytes });
        }
        Ok(EncodedRequest {
            id,
            operation: Operation::from_request(request),
            data: Bytes::from(request.encode_to_vec()),
        })
    }

    /// Awaits a proposal under the request timeout, and records its latency. The future is borrowed, because an async
    /// function stores an owned future argument twice.
    async fn timed(
        &self,
        operation: Operation,
        decision: Pin<&mut impl Future<Output = Result<apply::Response, Error>>>,
    ) -> Result<apply::Response, Error> {
        let started = Instant::now();
        let pending = self.counts.pending_proposal();
        let outcome = match tokio::time::timeout(self.core.request_timeout, decision).await {
            Ok(decided) => decided,
            Err(_) if self.core.status.borrow().leader == 0 => Err(Error::NoLeader),
            Err(_) => Err(Error::Timeout),
        };
        let is_decided = !matches!(outcome, Err(Error::NoLeader | Error::Timeout | Error::LeaderFailed));
        if is_decided {
            pending.decided();
        }
        self.core.observer.proposed(operation, is_decided, started.elapsed());
        outcome
    }

    async fn submit(&self, id: u64, data: Bytes) -> Result<apply::Response, Error> {
        let mut status = self.core.status.clone();
        loop {
            let (leader, term) = match status.wait_for(|status| status.leader != 0).await {
                Ok(status) => (status.leader, status.term),
                Err(_) => return Err(Error::Stopped),
            };
            let outcome = if leader == self.core.identity.member_id {
                match self.append(data.clone()).await? {
                    AppendOutcome::Applied(Reply(Some(outcome))) => Some(outcome),
                    // `Reply(None)` can't occur, because applying a request always returns an outcome. Treat it as
                    // unknown.
                    AppendOutcome::Applied(Reply(None)) | AppendOutcome::Unknown => return Err(Error::LeaderFailed),
                    AppendOutcome::NotLeader => None,
                }
            } else {
                self.forward(leader, term, id, data.clone()).await?
            };
            match outcome {
                Some(outcome) => return outcome.map_err(Error::Refused),
                // The request was never appended, so it is safe to retry with the next leader, or the same one once it
                // is ready.
                None => self.wait_before_retry(&mut status).await?,
            }
        }
    }

    /// Appends a request to this member's log. Returns `NotLeader` if this member doesn't lead.
    pub(crate) async fn append(&self, data: Bytes) -> Result<AppendOutcome, Error> {
        let (responder, decided) = OneshotResponder::new_pair();
        self.core.raft.client_write_ff(Proposal(data), Some(responder)).await.map_err(|_: Fatal<_>| Error::Stopped)?;
        Ok(AppendOutcome::from_result(decided.await.map_err(|_| Error::Stopped)?))
    }

    /// Appends a request to this member's log if it leads in `term`.
    async fn append_in_term(&self, term: u64, data: Bytes) -> Result<apply::Response, Error> {
        let (responder, decided) = OneshotResponder::new_pair();
        let leader = CommittedLeaderId::new(term.saturating_sub(1));
        let write = self.core.raft.write(Proposal(data)).with_leader(leader).responder(responder);
        write.await.map_err(|_: Fatal<_>| Error::Stopped)?;
        match AppendOutcome::from_result(decided.await.map_err(|_| Error::Stopped)?) {
            AppendOutcome::Applied(Reply(Some(outcome))) => outcome.map_err(Error::Refused),
            AppendOutcome::Applied(Reply(None)) | AppendOutcome::Unknown => Err(Error::LeaderFailed),
            AppendOutcome::NotLeader => Err(Error::NotLeader),
        }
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
        // `self.core.applied` changes before the outcomes are delivered, so this uses openraft's metrics.
        let mut metrics = self.core.raft.metrics();
        while types::position_or_start(metrics.borrow_and_update().last_applied.as_ref()).term <= term {
            if metrics.changed().await.is_err() {
                return;
            }
        }
    }

    /// Waits for a change of leader, but only briefly, because the same leader may be ready by then.
    async fn wait_before_retry(&self, status: &mut tokio::sync::watch::Receiver<crate::Status>) -> Result<(), Error> {
        const RETRY_INTERVAL: std::time::Duration = std::time::Duration::from_millis(20);
        status.mark_unchanged();
        tokio::time::timeout(RETRY_INTERVAL, status.changed()).await.unwrap_or(Ok(())).map_err(|_| Error::Stopped)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cancelled_proposal_counts_as_failed_not_pending() {
        let counts = ProposalCounts::default();
        let numbers = || (counts.pending.load(Ordering::Relaxed), counts.failed.load(Ordering::Relaxed));
        let cancelled = counts.pending_proposal();
        let decided = counts.pending_proposal();
        assert_eq!(numbers(), (2, 0));
        drop(cancelled);
        assert_eq!(numbers(), (1, 1));
        decided.decided();
        assert_eq!(numbers(), (0, 1));
    }
}
