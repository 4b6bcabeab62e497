//! This member's proposals and reads that await their result. etcd's leader reports no failures, so a lost request is
//! noticed only by a new term or a timeout.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_consensus::Error;
use quorate_format::position::Position;
use quorate_store::apply::Response;
use tokio::sync::oneshot;

use super::storage::Outcomes;

pub type Reply<T> = oneshot::Sender<Result<T, Error>>;

/// Replies can't be delivered to callers that have timed out, so the results of `send` are ignored.
#[derive(Default)]
pub struct Requests {
    /// By request ID, with the term in which each was proposed.
    proposals: BTreeMap<u64, (u64, Reply<Response>)>,
    /// By context, with the term in which each was requested.
    reads: BTreeMap<Bytes, (u64, Reply<Position>)>,
    /// The term of the last applied entry at the previous tick.
    applied_term: u64,
}

impl Requests {
    pub fn add_proposal(&mut self, id: u64, term: u64, reply: Reply<Response>) {
        self.proposals.insert(id, (term, reply));
    }

    pub fn add_read(&mut self, context: Bytes, term: u64, reply: Reply<Position>) {
        self.reads.insert(context, (term, reply));
    }

    pub fn resolve(&mut self, outcomes: Outcomes) {
        for (id, outcome) in outcomes {
            if let Some((_, reply)) = self.proposals.remove(&id) {
                let _ = reply.send(outcome);
            }
        }
    }

    pub fn resolve_read(&mut self, context: &Bytes, index: u64) {
        if let Some((term, reply)) = self.reads.remove(context) {
            let _ = reply.send(Ok(Position::new(term, index)));
        }
    }

    pub fn fail_proposals(&mut self, error: impl Fn() -> Error) {
        for (_, reply) in std::mem::take(&mut self.proposals).into_values() {
            let _ = reply.send(Err(error()));
        }
    }

    pub fn fail_reads(&mut self) {
        for (_, reply) in std::mem::take(&mut self.reads).into_values() {
            let _ = reply.send(Err(Error::NotLeader));
        }
    }

    /// Fails the proposals of earlier terms. That happens one tick late, because a former leader may still pass them on.
    pub fn tick(&mut self, applied_term: u64) {
        let settled = std::mem::replace(&mut self.applied_term, applied_term);
        for (_, (_, reply)) in self.proposals.extract_if(.., |_, (term, reply)| *term < settled || reply.is_closed()) {
            let _ = reply.send(Err(Error::LeaderFailed));
        }
        self.reads.retain(|_, (_, reply)| !reply.is_closed());
    }
}
