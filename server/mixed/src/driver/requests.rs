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
    /// By request ID.
    proposals: BTreeMap<u64, Pending>,
    /// By context, with the term in which each was requested.
    reads: BTreeMap<Bytes, (u64, Reply<Position>)>,
    /// The term of the last applied entry at the previous tick.
    applied_term: u64,
}

struct Pending {
    term: u64,
    may_be_skipped: bool,
    reply: Reply<Response>,
}

impl Requests {
    pub fn add_proposal(&mut self, id: u64, term: u64, reply: Reply<Response>) {
        self.proposals.insert(id, Pending { term, may_be_skipped: false, reply });
    }

    pub fn add_read(&mut self, context: Bytes, term: u64, reply: Reply<Position>) {
        self.reads.insert(context, (term, reply));
    }

    pub fn resolve(&mut self, outcomes: Outcomes) {
        for (id, outcome) in outcomes {
            if let Some(Pending { reply, .. }) = self.proposals.remove(&id) {
                let _ = reply.send(outcome);
            }
        }
    }

    pub fn resolve_read(&mut self, context: &Bytes, index: u64) {
        if let Some((term, reply)) = self.reads.remove(context) {
            let _ = reply.send(Ok(Position::new(term, index)));
        }
    }

    /// Records that some entries yield no outcomes, as with a snapshot. The proposals keep waiting, because most come
    /// after those entries.
    pub fn on_skipped_entries(&mut self) {
        self.proposals.values_mut().for_each(|pending| pending.may_be_skipped = true);
    }

    /// A proposal that isn't before the finalize entry will never be committed, so it can be repeated.
    pub fn fail_proposals(self) {
        for Pending { may_be_skipped, reply, .. } in self.proposals.into_values() {
            let _ = reply.send(Err(if may_be_skipped { Error::LeaderFailed } else { Error::NotLeader }));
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
        let ended = self.proposals.extract_if(.., |_, pending| pending.term < settled || pending.reply.is_closed());
        for (_, Pending { reply, .. }) in ended {
            let _ = reply.send(Err(Error::LeaderFailed));
        }
        self.reads.retain(|_, (_, reply)| !reply.is_closed());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proposal_that_snapshot_may_contain_is_not_repeated() {
        let mut requests = Requests::default();
        let ((first, mut before), (second, mut after)) = (oneshot::channel(), oneshot::channel());
        requests.add_proposal(1, 2, first);
        requests.on_skipped_entries();
        requests.add_proposal(2, 2, second);
        requests.fail_proposals();
        assert!(matches!(before.try_recv(), Ok(Err(Error::LeaderFailed))));
        assert!(matches!(after.try_recv(), Ok(Err(Error::NotLeader))));
    }
}
