//! The write pipeline to the target cluster.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Instant;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use quorate_proto::etcdserverpb::TxnResponse;
use tokio::sync::mpsc;

use super::coalesce::{CoalesceError, Coalescer, Deletion};
use super::divergence::Divergence;
use super::error::{Error, Side};
use super::lease::{FALLBACK_TTL_S, Leases};
use super::member::Member;
use super::request::{self, AppliedGuard, PRECONDITIONS_MAX, Step};
use super::revision::SourceRevision;
use super::status::MirrorMonitor;
use crate::etcd::{OPERATIONS_MAX, has_too_many_operations, is_too_large};

/// Maximum number of queued revisions. Their leases are looked up in one batch.
const QUEUED_MAX: usize = 128;
/// Maximum number of puts, and of deletes, that are checked against the target when mirroring resumes.
const SPOT_CHECKS_MAX: usize = 16;

/// Limits of the write pipeline: the number of transactions in flight, and the number of candidate revisions in each.
/// Transactions can arrive in any order, so each carries several revisions and applies only the next one that the
/// target needs.
const IN_FLIGHT_MAX: usize = 8;
const STEPS_MAX: usize = 8;
/// Maximum size of the keys and values in a transaction that carries several revisions. Pipelined transactions can
/// arrive in any order, so each revision is sent in several of them. A low limit keeps that duplicate traffic small.
const STEPS_BYTES_MAX: usize = 24 << 10;

/// Applies source revisions to the target in order, with pipelined transactions.
pub(super) struct Applier {
    pub(super) source: Member,
    pub(super) target: Member,
    pub(super) leases: Leases,
    pub(super) monitor: MirrorMonitor,
    revisions: mpsc::Receiver<SourceRevision>,
    /// The target has all revisions up to this one.
    applied: i64,
    /// The queue of revisions, starting at the oldest unacknowledged one, whose number is `first`.
    queue: VecDeque<QueuedRevision>,
    first: i64,
    /// The revision that the target will reach once all transactions in flight are applied. Each transaction applies
    /// exactly one revision.
    sent: i64,
    in_flight: FuturesUnordered<BoxFuture<'static, TxnOutcome>>,
    /// Number of transactions in flight, keyed by the newest source revision that each carries.
    ///
    /// Sending pauses when `sent` reaches the smallest key. Otherwise later transactions could overtake a delayed
    /// transaction and apply all its revisions. The delayed transaction might then apply an old revision again.
    newest: BTreeMap<i64, usize>,
    /// Whether a transaction has failed. It may still be applied later, for example after a timeout.
    has_failed: bool,
    operations_max: usize,
}

struct QueuedRevision {
    revision: SourceRevision,
    /// Txn compares with which later transactions check that the target has applied this revision. `None` if they
    /// aren't built yet, or if no compares can prove it.
    proof: Option<AppliedGuard>,
    is_acked: bool,
}

/// The result of one pipelined transaction. It carried the source revisions `first` to `last`, and applied at most one
/// of them.
pub(super) struct TxnOutcome {
    first: i64,
    last: i64,
    response: Result<TxnResponse, Error>,
}

/// An event for [`Applier::handle`].
pub(super) enum Event {
    Response(Box<TxnOutcome>),
    /// The next source revision, or `None` if the watch has closed.
    Revision(Option<SourceRevision>),
}

impl Applier {
    pub(super) fn new(
        (source, target): (Member, Member),
        leases: Leases,
        monitor: MirrorMonitor,
        revisions: mpsc::Receiver<SourceRevision>,
        applied: i64,
    ) -> Self {
        Self {
            source,
            target,
            leases,
            monitor,
            revisions,
            applied,
            queue: VecDeque::new(),
            first: applied + 1,
            sent: applied,
            in_flight: FuturesUnordered::new(),
            newest: BTreeMap::new(),
            has_failed: false,
            operations_max: OPERATIONS_MAX,
        }
    }

    /// Returns the last applied revision. It is the target's revision if no transactions are in flight.
    pub(super) fn applied(&self) -> i64 {
        self.applied
    }

    /// Returns whether transactions may be in flight. The target's state is unknown if the `Applier` is dropped then.
    pub(super) fn is_uncertain(&self) -> bool {
        self.has_failed || !self.in_flight.is_empty()
    }

    /// Returns the next event, or `None` after the deadline. Cancel safe.
    pub(super) async fn next(&mut self, deadline: Option<Instant>) -> Option<Event> {
        let has_capacity = self.queue.len() < QUEUED_MAX;
        tokio::select! {
            Some(response) = self.in_flight.next(), if !self.in_flight.is_empty() => Some(Event::Response(Box::new(response))),
            revision = self.revisions.recv(), if has_capacity => Some(Event::Revision(revision)),
            () = sleep_until(deadline) => None,
        }
    }

    /// Handles an event. Not cancel safe.
    pub(super) async fn handle(&mut self, event: Option<Event>) -> Result<(), Error> {
        match event {
            Some(Event::Response(response)) => self.on_response(*response).await,
            Some(Event::Revision(Some(revision))) => self.receive(revision).await,
            Some(Event::Revision(None)) => Err(Error::StreamClosed(Side::Source)),
            None => Ok(()),
        }
    }

    /// Queues a revision. If the target already has it, spot-checks its keys instead.
    async fn receive(&mut self, revision: SourceRevision) -> Result<(), Error> {
        if revision.number > self.applied {
            self.queue.push_back(QueuedRevision { revision, proof: None, is_acked: false });
            return Ok(());
        }
        let different = Divergence::KeyMismatch { revision: revision.number };
        for pair in revision.puts().take(SPOT_CHECKS_MAX) {
            if self.target.get(&pair.key).await?.as_ref() != Some(pair) {
                return Err(different.into());
            }
        }
        for run in revision.delete_runs().take(SPOT_CHECKS_MAX) {
            if self.target.get(&run.first).await?.is_some() {
                return Err(different.into());
            }
        }
        Ok(())
    }

    /// Sends transactions until the pipeline is full or the queue is exhausted.
    pub(super) async fn send(&mut self) -> Result<(), Error> {
        while self.in_flight.len() < IN_FLIGHT_MAX
            && self.newest.first_key_value().is_none_or(|(newest, _)| self.sent < *newest)
        {
            self.grant_missing_leases().await?;
            let guards = self.next_guards();
            let low = self.index(self.applied + 1);
            let first = self.applied + 1;
            let last = self.applied + i64::try_from(guards.len()).unwrap_or(0);
            if self.sent >= last {
                break;
            }
            let mut steps = Vec::new();
            for (queued, before) in self.queue.range(low..).zip(&guards) {
                let revision = &queued.revision;
                let deletions = match revision.operations() <= self.operations_max {
                    true => request::single_key_deletes(revision),
                    false => coalesce(&self.target, revision).await?,
                };
                steps.push(Step { before, revision, deletions });
            }
            let Some(txn) = request::txn(steps) else { break };
            self.sent += 1;
            *self.newest.entry(last).or_default() += 1;
            let target = self.target.clone();
            self.in_flight.push(Box::pin(async move { TxnOutcome { first, last, response: target.txn(txn).await } }));
        }
        Ok(())
    }

    fn index(&self, number: i64) -> usize {
        usize::try_from(number - self.first).unwrap_or(usize::MAX)
    }

    /// Selects the source revisions for the next transaction, starting at the first unapplied one. Returns a guard for
    /// each revision: txn compares that succeed only if the target has applied the revision before it.
    fn next_guards(&mut self) -> Vec<AppliedGuard> {
        let low = self.index(self.applied + 1);
        let mut guards = Vec::new();
        // The previous revision is known to be applied, so it needs no guard.
        let mut before = AppliedGuard::default();
        let (mut path, mut operations, mut bytes) = (0, PRECONDITIONS_MAX, 0);
        for queued in self.queue.iter_mut().skip(low).take(STEPS_MAX) {
            let revision = &queued.revision;
            path += before.len().max(1);
            operations = operations.max(revision.operations());
            bytes += revision.bytes;
            // Servers count the operations along the longest path through nested transactions.
            if operations + path > self.operations_max || bytes > STEPS_BYTES_MAX {
                // A revision that exceeds the limits by itself gets its own transaction. If it has too many operations,
                // its deletes are merged into range deletes. Merging reads the target's current keys, so it must wait
                // until no transactions are in flight.
                let is_plain = revision.operations() <= self.operations_max;
                if guards.is_empty() && (is_plain || self.in_flight.is_empty()) {
                    guards.push(before);
                }
                break;
            }
            let proof = queued.proof.take().or_else(|| AppliedGuard::new(revision, &before));
            queued.proof.clone_from(&proof);
            guards.push(before);
            let Some(proof) = proof else { break };
            before = proof;
        }
        guards
    }

    /// Grants the leases that queued revisions reference and that the target lacks.
    async fn grant_missing_leases(&mut self) -> Result<(), Error> {
        let now = Instant::now();
        let puts = self.queue.iter().flat_map(|queued| queued.revision.puts());
        let referenced: BTreeSet<i64> = puts.map(|pair| pair.lease).filter(|id| *id != 0).collect();
        let unknown: Vec<i64> = referenced.into_iter().filter(|id| !self.leases.is_usable(*id, now)).collect();
        if unknown.is_empty() {
            return Ok(());
        }
        let found = self.source.lease_ttls(unknown.clone()).await?;
        let ttl_s = |id| found.iter().find(|found| found.id == id).map_or(FALLBACK_TTL_S, |found| found.granted_s);
        let grants: Vec<(i64, i64)> = unknown.into_iter().map(|id| (id, ttl_s(id))).collect();
        self.target.grant_all(&grants).await?;
        for (id, ttl_s) in grants {
            self.leases.renewed(id, ttl_s, now);
        }
        self.monitor.set_lease_count(self.leases.len());
        Ok(())
    }

    async fn on_response(&mut self, sent: TxnOutcome) -> Result<(), Error> {
        let TxnOutcome { first, last, response } = sent;
        if let Entry::Occupied(mut count) = self.newest.entry(last) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
        let response = match response {
            Ok(response) => response,
            Err(Error::Rpc { status, .. }) if has_too_many_operations(&status) => {
                self.drain_and_rewind().await?;
                return self.halve_operation_limit(last);
            }
            Err(Error::Rpc { status, .. }) if is_too_large(&status) && first == last => {
                let bytes = self.queue.front().map_or(0, |queued| queued.revision.bytes);
                return Err(Divergence::TooLarge { revision: last, bytes }.into());
            }
            Err(error) => {
                self.has_failed = true;
                return Err(error);
            }
        };
        let got = response.header.unwrap_or_default().revision;
        let steps = usize::try_from(last - first + 1).unwrap_or(0);
        let Some((depth, responses)) = request::applied_step(&response, steps) else {
            return match (first - 1..last).contains(&got) {
                // The transaction contained the next revision, but its compares failed: the target's keys differ from
                // the source's.
                true => Err(Divergence::KeyMismatch { revision: got }.into()),
                // The target's revision is outside the range that this transaction expected, probably because writes
                // from an earlier connection arrived late. Reconnect, which checks the target again.
                false => Err(Error::DelayedWrites),
            };
        };
        let number = last - i64::try_from(depth).unwrap_or(last);
        let index = self.index(number);
        let misnumbered = Divergence::RevisionMismatch { wanted: number, got };
        let Some(queued) = self.queue.get_mut(index).filter(|queued| got == number && !queued.is_acked) else {
            return Err(misnumbered.into());
        };
        queued.is_acked = true;
        let deletions: usize = queued.revision.delete_runs().map(|run| run.count).sum();
        if request::deleted_count(responses) != deletions {
            return Err(Divergence::KeyMismatch { revision: number }.into());
        }
        self.applied = self.applied.max(number);
        self.monitor.on_applied(self.applied, queued.revision.bytes);
        while self.queue.pop_front_if(|queued| queued.is_acked).is_some() {
            self.first += 1;
        }
        Ok(())
    }

    /// Drains the pipeline and rewinds to the last applied revision, so that later ones are resent.
    async fn drain_and_rewind(&mut self) -> Result<(), Error> {
        while let Some(sent) = self.in_flight.next().await {
            let is_refused =
                matches!(&sent.response, Err(Error::Rpc { status, .. }) if has_too_many_operations(status));
            if !is_refused {
                Box::pin(self.on_response(sent)).await?;
            }
        }
        self.sent = self.applied;
        self.newest.clear();
        Ok(())
    }

    /// Halves the operation limit after the target rejected a transaction for exceeding `--max-txn-ops`.
    fn halve_operation_limit(&mut self, number: i64) -> Result<(), Error> {
        let operations = self.queue.front().map_or(0, |queued| queued.revision.operations());
        // The deletions of this revision are already coalesced into ranges, so it can't get smaller.
        if operations > self.operations_max || self.operations_max <= 1 {
            return Err(Divergence::TooManyOperations { revision: number, operations }.into());
        }
        self.operations_max /= 2;
        Ok(())
    }
}

async fn sleep_until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline.into()).await,
        None => std::future::pending().await,
    }
}

/// Coalesces the deletions of a revision into ranges. All earlier revisions must be applied, because this counts the
/// target's current keys.
async fn coalesce(target: &Member, revision: &SourceRevision) -> Result<Vec<Vec<Deletion>>, Error> {
    let written: BTreeSet<_> = revision.puts().map(|pair| pair.key.clone()).collect();
    let mut ranges = Vec::new();
    for run in revision.delete_runs() {
        let mut coalescer = Coalescer::new(run, &written);
        while let Some(range) = coalescer.next_range() {
            let count = target.count(&range).await?;
            coalescer.on_count(range, count).map_err(|error| match error {
                CoalesceError::Missing => Divergence::KeyMismatch { revision: revision.number - 1 },
                CoalesceError::KeysDropped | CoalesceError::TooMany => {
                    Divergence::TooManyOperations { revision: revision.number, operations: revision.operations() }
                }
            })?;
        }
        ranges.push(coalescer.into_ranges());
    }
    Ok(ranges)
}

#[cfg(test)]
mod tests {
    use quorate_rpc::Connection;
    use tonic::transport::Endpoint;

    use super::*;
    use crate::etcd::Session;

    #[tokio::test]
    async fn timed_out_txn_leaves_target_state_unknown() {
        // The channel is lazy and never used, so it never connects.
        let session = Session::new(Connection::new(Endpoint::from_static("http://127.0.0.1:1").connect_lazy()), None);
        let member = |side| Member { side, session: session.clone(), endpoint: String::new(), cluster_id: 7 };
        let (_revisions, receiver) = mpsc::channel(1);
        let members = (member(Side::Source), member(Side::Target));
        let mut applier = Applier::new(members, Leases::default(), MirrorMonitor::default(), receiver, 5);
        assert!(!applier.is_uncertain());
        let sent = TxnOutcome { first: 6, last: 6, response: Err(Error::Timeout(Side::Target)) };
        assert!(applier.handle(Some(Event::Response(Box::new(sent)))).await.is_err());
        assert!(applier.is_uncertain());
    }
}
