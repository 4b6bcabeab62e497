//! Write proposals. The leader appends them to its Raft log, and followers forward them to the leader. Either way, the
//! result comes from applying the entry locally.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use bytes::Bytes;
use prost::Message;
use quorate_proto::served::etcdserverpb as pb;
use quorate_store::auth::Caller;
use quorate_store::operation::Operation;
use quorate_store::policy::{EXEMPT_PREFIX, Update};
use quorate_store::{RequestError, apply};

use super::Engines;
use super::id::RequestIds;
use crate::error::Error;
use crate::local::Local;

/// Backpressure, as in etcd: new proposals are rejected while the applied index lags the commit index by more than
/// this.
const MAX_APPLY_LAG: u64 = 5000;

/// Identifies, limits and counts this member's proposals.
pub struct Proposals {
    local: Arc<Local>,
    engines: Arc<Engines>,
    pub request_ids: RequestIds,
    pub counts: ProposalCounts,
    /// Maximum size of an encoded request.
    max_request_bytes: usize,
}

/// Proposal counters for metrics.
#[derive(Default)]
pub struct ProposalCounts {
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
pub struct PendingProposal<'a> {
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
    pub(super) fn new(local: Arc<Local>, engines: Arc<Engines>, max_request_bytes: usize) -> Self {
        let request_ids = RequestIds::new(local.identity.member_id);
        Self { local, engines, request_ids, counts: ProposalCounts::default(), max_request_bytes }
    }

    pub async fn submit(&self, mut request: Box<pb::InternalRaftRequest>) -> Result<apply::Response, Error> {
        let EncodedRequest { id, operation, data } = self.prepare(&mut request)?;
        // Don't hold both the decoded and the encoded request while waiting.
        drop(request);
        self.await_decision(id, operation, pin!(self.submit_encoded(id, data))).await
    }

    pub async fn submit_in_term(
        &self,
        term: u64,
        mut request: pb::InternalRaftRequest,
    ) -> Result<apply::Response, Error> {
        let EncodedRequest { id, operation, data } = self.prepare(&mut request)?;
        self.await_decision(id, operation, pin!(self.engines.current().propose_in_term(term, id, data))).await
    }

    pub async fn submit_exempt(&self, mut request: Box<pb::InternalRaftRequest>) -> Result<apply::Response, Error> {
        let EncodedRequest { id, operation, data } = self.prepare(&mut request)?;
        self.await_decision(id, operation, pin!(self.submit_encoded(id, [EXEMPT_PREFIX, &data].concat().into()))).await
    }

    pub async fn update_policy(&self, caller: Caller, update: Update) -> Result<(), Error> {
        if !self.engines.current().capabilities().policy {
            return Err(RequestError::NotSupported("a policy in a mixed cluster").into());
        }
        let id = self.request_ids.next();
        let header = Some(pb::RequestHeader { id, username: caller.name, auth_revision: caller.revision });
        let data = Update { header, ..update }.to_entry();
        // Exempt from backpressure, because the update may be what ends the overload.
        self.check_size(data.len())?;
        self.await_decision(id, Operation::PolicyUpdate, pin!(self.submit_encoded(id, data))).await.map(drop)
    }

    fn check_size(&self, size: usize) -> Result<(), Error> {
        let limit = self.max_request_bytes;
        if size > limit { Err(Error::TooLarge { size, limit }) } else { Ok(()) }
    }

    fn prepare(&self, request: &mut pb::InternalRaftRequest) -> Result<EncodedRequest, Error> {
        if self.engines.current().committed() > self.local.applied.borrow().index + MAX_APPLY_LAG {
            return Err(Error::Overloaded);
        }
        let id = self.request_ids.next();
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
        let _awaited = self.local.store.await_response(id);
        let started = Instant::now();
        let pending = self.counts.pending_proposal();
        let outcome = match tokio::time::timeout(self.local.request_timeout, decision).await {
            Ok(decided) => decided,
            Err(_) if self.local.status.borrow().leader == 0 => Err(Error::NoLeader),
            Err(_) => Err(Error::Timeout),
        };
        let is_decided = !matches!(outcome, Err(Error::NoLeader | Error::Timeout | Error::LeaderFailed));
        if is_decided {
            pending.decided();
        }
        self.local.observer.proposed(operation, is_decided, started.elapsed());
        outcome
    }

    async fn submit_encoded(&self, id: u64, data: Bytes) -> Result<apply::Response, Error> {
        let mut status = self.local.status.clone();
        loop {
            let (leader, term) = match status.wait_for(|status| status.leader != 0).await {
                Ok(status) => (status.leader, status.term),
                Err(_) => return Err(Error::Stopped),
            };
            match self.engines.current().propose(leader, term, id, data.clone()).await {
                // The request was never appended, so it is safe to retry with the next leader, or the same one once it
                // is ready.
                Err(Error::NotLeader) => self.local.wait_before_retry().await?,
                outcome => return outcome,
            }
        }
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
