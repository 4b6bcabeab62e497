//! The write pipeline to the target cluster.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Instant;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use quorate_proto::etcdserverpb::TxnResponse;
use tokio::sync::mpsc;

use super::divergence::Divergence;
use super::error::{Error, Side};
use super::fold::{Deletion, Fold, Unfolded};
use super::lease::{Leases, TTL_GONE_S};
use super::member::{Member, has_too_many_operations, is_too_large};
use super::request::{self, OWN_MAX, Proof, Step};
use super::revision::Revision;
use super::status::Board;

/// etcd's default for `--max-txn-ops`.
const OPERATIONS_MAX: usize = 128;
/// Maximum number of queued revisions. Their leases are looked up in one batch.
const WAITING_MAX: usize = 128;
/// Maximum number of puts, and of delete runs, that are spot-checked in the revision at which mirroring resumes.
const COMPARED_MAX: usize = 16;

/// Maximum number of transactions in flight, and of revisions in one transaction.
const SENT_MAX: usize = 8;
const STEPS_MAX: usize = 8;
/// Maximum size of the keys and values in a multi-revision transaction. It is low because pipelining resends each
/// revision in several transactions.
const STEPS_BYTES_MAX: usize = 24 << 10;

/// Applies source revisions to the target in order, with pipelined transactions.
pub(super) struct Applier {
    pub(super) source: Member,
    pub(super) target: Member,
    pub(super) leases: Leases,
    pub(super) board: Board,
    revisions: mpsc::Receiver<Revision>,
    /// The target has all revisions up to this one.
    applied: i64,
    /// The queue of revisions, starting at the oldest unacknowledged one, whose number is `first`.
    waiting: VecDeque<Waiting>,
    first: i64,
    /// The target's revision after all transactions in flight, each of which applies one revision.
    sent: i64,
    answers: FuturesUnordered<BoxFuture<'static, Sent>>,
    /// Number of in-flight transactions, keyed by the newest revision that each can apply. `sent` must not exceed the
    /// smallest key. Otherwise other transactions could apply that revision first, and the straggler could mistake an
    /// older revision for the next one.
    newest: BTreeMap<i64, usize>,
    /// Whether a transaction has failed. It may still be applied later, for example after a timeout.
    has_failed: bool,
    operations_max: usize,
}

struct Waiting {
    revision: Revision,
    /// Txn compares that hold once this revision is applied, if such compares exist.
    proof: Option<Proof>,
    is_answered: bool,
}

/// A transaction with one step for each revision from `first` to `last`, and its response.
pub(super) struct Sent {
    first: i64,
    last: i64,
    answer: Result<TxnResponse, Error>,
}

/// An event for [`Applier::note`].
pub(super) enum Event {
    Answer(Box<Sent>),
    /// The next source revision, or `None` if the watch has closed.
    Revision(Option<Revision>),
}

impl Applier {
    pub(super) fn new(
        (source, target): (Member, Member),
        leases: Leases,
        board: Board,
        revisions: mpsc::Receiver<Revision>,
        applied: i64,
    ) -> Self {
        Self {
            source,
            target,
            leases,
            board,
            revisions,
            applied,
            waiting: VecDeque::new(),
            first: applied + 1,
            sent: applied,
            answers: FuturesUnordered::new(),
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
        self.has_failed || !self.answers.is_empty()
    }

    /// Returns the next event, or `None` after the deadline. Cancel safe.
    pub(super) async fn next(&mut self, deadline: Option<Instant>) -> Option<Event> {
        let may_wait = self.waiting.len() < WAITING_MAX;
        tokio::select! {
            Some(answer) = self.answers.next(), if !self.answers.is_empty() => Some(Event::Answer(Box::new(answer))),
            revision = self.revisions.recv(), if may_wait => Some(Event::Revision(revision)),
            () = sleep_until(deadline) => None,
        }
    }

    /// Handles an event. Not cancel safe.
    pub(super) async fn note(&mut self, event: Option<Event>) -> Result<(), Error> {
        match event {
            Some(Event::Answer(answer)) => self.note_answer(*answer).await,
            Some(Event::Revision(Some(revision))) => self.receive(revision).await,
            Some(Event::Revision(None)) => Err(Error::Ended(Side::Source)),
            None => Ok(()),
        }
    }

    /// Queues a revision. If the target already has it, spot-checks its keys instead.
    async fn receive(&mut self, revision: Revision) -> Result<(), Error> {
        if revision.number > self.applied {
            self.waiting.push_back(Waiting { revision, proof: None, is_answered: false });
            return Ok(());
        }
        let different = Divergence::Different { revision: revision.number };
        for pair in revision.puts().take(COMPARED_MAX) {
            if self.target.get(&pair.key).await?.as_ref() != Some(pair) {
                return Err(different.into());
            }
        }
        for run in revision.runs().take(COMPARED_MAX) {
            if self.target.get(&run.first).await?.is_some() {
                return Err(different.into());
            }
        }
        Ok(())
    }

    /// Sends transactions until the pipeline is full or the queue is exhausted.
    pub(super) async fn send(&mut self) -> Result<(), Error> {
        while self.answers.len() < SENT_MAX
            && self.newest.first_key_value().is_none_or(|(newest, _)| self.sent < *newest)
        {
            self.grant().await?;
            let befores = self.befores();
            let low = self.index(self.applied + 1);
            let first = self.applied + 1;
            let last = self.applied + i64::try_from(befores.len()).unwrap_or(0);
            if self.sent >= last {
                break;
            }
            let mut steps = Vec::new();
            for (waiting, before) in self.waiting.range(low..).zip(&befores) {
                let revision = &waiting.revision;
                let deletions = match revision.operations() <= self.operations_max {
                    true => request::unfolded(revision),
                    false => fold(&self.target, revision).await?,
                };
                steps.push(Step { before, revision, deletions });
            }
            let Some(txn) = request::txn(steps) else { break };
            self.sent += 1;
            *self.newest.entry(last).or_default() += 1;
            let target = self.target.clone();
            self.answers.push(Box::pin(async move { Sent { first, last, answer: target.txn(txn).await } }));
        }
        Ok(())
    }

    fn index(&self, number: i64) -> usize {
        usize::try_from(number - self.first).unwrap_or(usize::MAX)
    }

    /// Selects the revisions for the next transaction, starting at the first unapplied one. Returns a guard for each,
    /// which holds once its predecessor is applied.
    fn befores(&mut self) -> Vec<Proof> {
        let low = self.index(self.applied + 1);
        let mut befores = Vec::new();
        // The previous revision is known to be applied, so it needs no guard.
        let mut before = Proof::default();
        let (mut path, mut operations, mut bytes) = (0, OWN_MAX, 0);
        for waiting in self.waiting.iter_mut().skip(low).take(STEPS_MAX) {
            let revision = &waiting.revision;
            path += before.len().max(1);
            operations = operations.max(revision.operations());
            bytes += revision.bytes;
            // Servers count the operations along the longest path through nested transactions.
            if operations + path > self.operations_max || bytes > STEPS_BYTES_MAX {
                // An oversized revision is sent alone. If its deletes must be coalesced into ranges, the pipeline has
                // to drain first, because coalescing reads the target's current keys.
                let is_plain = revision.operations() <= self.operations_max;
                if befores.is_empty() && (is_plain || self.answers.is_empty()) {
                    befores.push(before);
                }
                break;
            }
            let proof = waiting.proof.take().or_else(|| Proof::of(revision, &before));
            waiting.proof.clone_from(&proof);
            befores.push(before);
            let Some(proof) = proof else { break };
            before = proof;
        }
        befores
    }

    /// Grants the leases that queued revisions reference and that the target lacks.
    async fn grant(&mut self) -> Result<(), Error> {
        let now = Instant::now();
        let puts = self.waiting.iter().flat_map(|waiting| waiting.revision.puts());
        let named: BTreeSet<i64> = puts.map(|pair| pair.lease).filter(|id| *id != 0).collect();
        let unknown: Vec<i64> = named.into_iter().filter(|id| !self.leases.has(*id, now)).collect();
        if unknown.is_empty() {
            return Ok(());
        }
        let found = self.source.found(unknown.clone()).await?;
        let ttl_s = |id| found.iter().find(|found| found.id == id).map_or(TTL_GONE_S, |found| found.granted_s);
        let grants: Vec<(i64, i64)> = unknown.into_iter().map(|id| (id, ttl_s(id))).collect();
        self.target.grant_all(&grants).await?;
        for (id, ttl_s) in grants {
            self.leases.renewed(id, ttl_s, now);
        }
        self.board.leases(self.leases.len());
        Ok(())
    }

    async fn note_answer(&mut self, sent: Sent) -> Result<(), Error> {
        let Sent { first, last, answer } = sent;
        if let Entry::Occupied(mut count) = self.newest.entry(last) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
        let answer = match answer {
            Ok(answer) => answer,
            Err(Error::Call { status, .. }) if has_too_many_operations(&status) => {
                self.again().await?;
                return self.allow_fewer(last);
            }
            Err(Error::Call { status, .. }) if is_too_large(&status) && first == last => {
                let bytes = self.waiting.front().map_or(0, |waiting| waiting.revision.bytes);
                return Err(Divergence::TooLarge { revision: last, bytes }.into());
            }
            Err(error) => {
                self.has_failed = true;
                return Err(error);
            }
        };
        let got = answer.header.unwrap_or_default().revision;
        let steps = usize::try_from(last - first + 1).unwrap_or(0);
        let Some((depth, responses)) = request::done(&answer, steps) else {
            return match (first - 1..last).contains(&got) {
                // The transaction contained the next revision, but its compares failed: the target's keys differ from
                // the source's.
                true => Err(Divergence::Different { revision: got }.into()),
                // Delayed transactions from an earlier connection were applied. Reconnecting verifies the target again.
                false => Err(Error::Moved),
            };
        };
        let number = last - i64::try_from(depth).unwrap_or(last);
        let index = self.index(number);
        let misnumbered = Divergence::Misnumbered { wanted: number, got };
        let Some(waiting) = self.waiting.get_mut(index).filter(|waiting| got == number && !waiting.is_answered) else {
            return Err(misnumbered.into());
        };
        waiting.is_answered = true;
        let deletions: usize = waiting.revision.runs().map(|run| run.count).sum();
        if request::deleted(responses) != deletions {
            return Err(Divergence::Different { revision: number }.into());
        }
        self.applied = self.applied.max(number);
        self.board.applied(self.applied, waiting.revision.bytes);
        while self.waiting.pop_front_if(|waiting| waiting.is_answered).is_some() {
            self.first += 1;
        }
        Ok(())
    }

    /// Drains the pipeline and rewinds to the last applied revision, so that later ones are resent.
    async fn again(&mut self) -> Result<(), Error> {
        while let Some(sent) = self.answers.next().await {
            let is_refused = matches!(&sent.answer, Err(Error::Call { status, .. }) if has_too_many_operations(status));
            if !is_refused {
                Box::pin(self.note_answer(sent)).await?;
            }
        }
        self.sent = self.applied;
        self.newest.clear();
        Ok(())
    }

    /// Halves the operation limit after the target rejected a transaction for exceeding `--max-txn-ops`.
    fn allow_fewer(&mut self, number: i64) -> Result<(), Error> {
        let operations = self.waiting.front().map_or(0, |waiting| waiting.revision.operations());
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
async fn fold(target: &Member, revision: &Revision) -> Result<Vec<Vec<Deletion>>, Error> {
    let written: BTreeSet<_> = revision.puts().map(|pair| pair.key.clone()).collect();
    let mut folded = Vec::new();
    for run in revision.runs() {
        let mut fold = Fold::new(run, &written);
        while let Some(asked) = fold.question() {
            let count = target.count(&asked).await?;
            fold.answer(asked, count).map_err(|unfolded| match unfolded {
                Unfolded::Missing => Divergence::Different { revision: revision.number - 1 },
                Unfolded::Forgotten | Unfolded::TooMany => {
                    Divergence::TooManyOperations { revision: revision.number, operations: revision.operations() }
                }
            })?;
        }
        folded.push(fold.found());
    }
    Ok(folded)
}

#[cfg(test)]
mod tests {
    use tonic::transport::Endpoint;

    use super::*;

    #[tokio::test]
    async fn timed_out_txn_leaves_target_state_unknown() {
        // The channel is lazy and never used, so it never connects.
        let channel = Endpoint::from_static("http://127.0.0.1:1").connect_lazy();
        let member = |side| Member { side, channel: channel.clone(), endpoint: String::new(), cluster_id: 7 };
        let (_revisions, receiver) = mpsc::channel(1);
        let members = (member(Side::Source), member(Side::Target));
        let mut applier = Applier::new(members, Leases::default(), Board::default(), receiver, 5);
        assert!(!applier.is_uncertain());
        let sent = Sent { first: 6, last: 6, answer: Err(Error::Silent(Side::Target)) };
        assert!(applier.note(Some(Event::Answer(Box::new(sent)))).await.is_err());
        assert!(applier.is_uncertain());
    }
}
