//! Write proposals. The leader appends them to its Raft log, and followers forward them to the leader. Either way, the
//! result comes from applying the entry locally.

use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use bytes::Bytes;
use openraft::async_runtime::watch::WatchReceiver;
use prost::Message;
use quorate_format::position::Position;
use quorate_proto::policy::Change;
use quorate_proto::served::etcdserverpb as pb;
use quorate_store::auth::{Caller, ROOT};
use quorate_store::operation::Operation;
use quorate_store::policy::Update;
use quorate_store::{RequestError, apply};

use super::id::RequestIds;
use crate::handle::{Error, Handle};

/// Backpressure, as in etcd: new proposals are rejected while the applied index lags the commit index by more than
/// this.
const MAX_APPLY_LAG: u64 = 5000;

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
        let registry = self.0.store.auth();
        if registry.enabled() {
            let header = request.header.get_or_insert_default();
            header.username = ROOT.to_owned();
            header.auth_revision = registry.revision();
        }
        let EncodedRequest { id, operation, data } = self.prepare(&mut request)?;
        match self.mixed() {
            Some(mixed) => self.await_decision(id, operation, pin!(mixed.propose(id, data, Some(term)))).await,
            None => self.await_decision(id, operation, pin!(self.native()?.proposer.append_in_term(term, data))).await,
        }
    }

    /// Proposes a policy update. Members that can't apply it exit, so check [`Handle::supports_policy`] first.
    pub async fn update_policy(&self, caller: Caller, changes: Vec<Change>) -> Result<(), Error> {
        if self.mixed().is_some() {
            return Err(RequestError::NotSupported("a policy in a mixed cluster").into());
        }
        let id = self.0.proposals.request_ids.next();
        let header = Some(pb::RequestHeader { id, username: caller.name, auth_revision: caller.revision });
        let data = Update { header, changes }.to_entry();
        // Exempt from backpressure, because the update may be what ends the overload.
        self.check_size(data.len())?;
        self.await_decision(id, Operation::PolicyUpdate, pin!(self.submit_encoded(id, data))).await.map(drop)
    }

    /// Confirms with a quorum that this member leads, and waits until its store has every write that was acknowledged
    /// before this call. The returned position has the term in which this member leads.
    pub async fn confirm_leadership(&self) -> Result<Position, Error> {
        let confirmed = match self.mixed() {
            Some(mixed) => mixed.read_index(true).await?,
            None => self.core()?.confirm_leadership().await?,
        };
        self.wait_applied(confirmed.index).await?;
        Ok(confirmed)
    }

    /// Waits until every entry now in the local Raft log has been applied, or overwritten by another leader.
    pub async fn wait_log_applied(&self) -> Result<(), Error> {
        let last = match self.mixed() {
            Some(_) => self.0.wal.last().index,
            None => self.core()?.raft.metrics().borrow_watched().last_log_index.map_or(0, |index| index + 1),
        };
        self.wait_applied(last).await
    }

    async fn wait_applied(&self, index: u64) -> Result<(), Error> {
        let mut applied = self.0.applied.clone();
        let reached = applied.wait_for(|applied| applied.index >= index);
        match tokio::time::timeout(self.0.request_timeout, reached).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(Error::Stopped),
            Err(_) => Err(Error::ApplyTooSlow),
        }
    }
}

/// Identifies, limits and counts this member's proposals.
pub(crate) struct Proposals {
    pub request_ids: RequestIds,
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
    pub fn new(member_id: u64, max_request_bytes: usize) -> Self {
        Self { request_ids: RequestIds::new(member_id), counts: ProposalCounts::default(), max_request_bytes }
    }
}

impl Handle {
    pub(crate) async fn submit(&self, mut request: Box<pb::InternalRaftRequest>) -> Result<apply::Response, Error> {
        let EncodedRequest { id, operation, data } = self.prepare(&mut request)?;
        // Don't hold both the decoded and the encoded request while waiting.
        drop(request);
        self.await_decision(id, operation, pin!(self.submit_encoded(id, data))).await
    }

    fn check_load(&self) -> Result<(), Error> {
        if self.committed() > self.0.applied.borrow().index + MAX_APPLY_LAG {
            return Err(Error::Overloaded);
        }
        Ok(())
    }

    fn check_size(&self, size: usize) -> Result<(), Error> {
        let limit = self.0.proposals.max_request_bytes;
        if size > limit { Err(Error::TooLarge { size, limit }) } else { Ok(()) }
    }

    fn prepare(&self, request: &mut pb::InternalRaftRequest) -> Result<EncodedRequest, Error> {
        self.check_load()?;
        let id = self.0.proposals.request_ids.next();
        request.header.get_or_insert_default().id = id;
        let data = Bytes::from(request.encode_to_vec());
        self.check_size(data.len())?;
        Ok(EncodedRequest { id, operation: Operation::from_request(request), data })
    }

    /// Awaits a proposal under the request timeout, and records its latency. The future is borrowed, because an async
    /// function stores an owned future argument twice.
    async fn await_decision(
        &self,
        id: u64,
        operation: Operation,
        decision: Pin<&mut impl Future<Output = Result<apply::Response, Error>>>,
    ) -> Result<apply::Response, Error> {
        let _awaited = self.0.store.await_response(id);
        let started = Instant::now();
        let pending = self.0.proposals.counts.pending_proposal();
        let outcome = match tokio::time::timeout(self.0.request_timeout, decision).await {
            Ok(decided) => decided,
            Err(_) if self.0.status.borrow().leader == 0 => Err(Error::NoLeader),
            Err(_) => Err(Error::Timeout),
        };
        let is_decided = !matches!(outcome, Err(Error::NoLeader | Error::Timeout | Error::LeaderFailed));
        if is_decided {
            pending.decided();
        }
        self.0.observer.proposed(operation, is_decided, started.elapsed());
        outcome
    }

    async fn submit_encoded(&self, id: u64, data: Bytes) -> Result<apply::Response, Error> {
        let mut status = self.0.status.clone();
        loop {
            let (leader, term) = match status.wait_for(|status| status.leader != 0).await {
                Ok(status) => (status.leader, status.term),
                Err(_) => return Err(Error::Stopped),
            };
            let outcome = match self.mixed() {
                Some(mixed) => mixed.propose(id, data.clone(), None).await,
                None => self.native()?.proposer.propose(leader, term, id, data.clone()).await,
            };
            match outcome {
                // The request was never appended, so it is safe to retry with the next leader, or the same one once it
                // is ready.
                Err(Error::NotLeader) => self.wait_before_retry(&mut status).await?,
                outcome => return outcome,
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
