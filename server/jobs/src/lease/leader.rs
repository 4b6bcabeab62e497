//! The leader's lease loop. It confirms leadership with a quorum, serves renewals, checkpoints remaining TTLs and
//! revokes expired leases.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use quorate_consensus as consensus;
use quorate_format::position::Position;
use quorate_machine::threads;
use quorate_member::wakeups;
use quorate_proto::served::etcdserverpb as pb;
use quorate_store::lease::LeaseChange;
use quorate_store::{RequestError, Store, apply};
use quorate_telemetry::metrics::Metrics;
use tokio::sync::{mpsc, watch};

use super::clock::{LeaseClock, TICK_INTERVAL};
use super::deadlines::{Deadlines, Renewal};
use super::lessor::{ExpiryObserver, LeaseOp, Request};

/// Maximum number of requests waiting for leadership confirmation or for a checkpoint to be cleared. Further requests
/// stay in the channel (backpressure).
const MAX_PENDING: usize = 4096;
/// Maximum number of in-flight revocations. Each is a Raft log entry, so the limit keeps them from starving other
/// writes.
const MAX_REVOCATIONS: usize = 256;
/// Maximum number of lease checkpoints per Raft log entry, as in etcd.
const MAX_CHECKPOINT_BATCH: usize = 1000;
/// Maximum number of lease changes to apply in one batch.
const MAX_CHANGE_BATCH: usize = 1024;
/// Delay after a failed leadership confirmation.
const CONFIRM_RETRY_INTERVAL: Duration = Duration::from_millis(20);
const REVOKE_RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// How long to sleep when there are no leases.
const IDLE_INTERVAL: Duration = Duration::from_secs(3600);

pub struct LeaseLoop {
    pub raft: consensus::Handle,
    pub store: Store,
    pub metrics: Arc<Metrics>,
    pub observer: Box<dyn ExpiryObserver>,
    /// Time that a new leader adds to every lease, because clients couldn't renew during the election.
    pub extension: Duration,
}

/// Signals that the [`TermState`] is over: this member lost leadership or must rebuild its lease state. Pending
/// requests are dropped, and their callers retry with the next leader.
struct TermEnded;

impl LeaseLoop {
    pub async fn run(self, mut requests: mpsc::Receiver<Request>) {
        let mut status = self.raft.watch_status();
        loop {
            if status.borrow_and_update().leader != self.raft.identity().member_id {
                tokio::select! {
                    changed = status.changed() => if changed.is_err() { return },
                    // Not the leader: drop the request, which the caller sees as `NotLeader`.
                    request = requests.recv() => if request.is_none() { return },
                }
                continue;
            }
            match self.start_term().await {
                Ok(term) => {
                    let TermEnded = term.run(&mut requests, &mut status).await;
                    if requests.is_closed() && requests.is_empty() {
                        return;
                    }
                }
                Err(consensus::Error::Stopped) => return,
                Err(error) => {
                    tracing::debug!(
                        %error,
                        "not managing leases yet: leadership is not confirmed by a quorum"
                    );
                    tokio::time::sleep(CONFIRM_RETRY_INTERVAL).await;
                }
            }
        }
    }

    async fn start_term(&self) -> Result<TermState<'_>, consensus::Error> {
        let term = self.raft.confirm_leadership().await?.term;
        // This member may have proposed lease revocations before it briefly lost its quorum. Wait until they are
        // applied, so that those leases aren't renewed.
        self.raft.wait_log_applied().await?;
        let (store, extension) = (self.store.clone(), self.extension);
        let restored = threads::spawn_blocking(move || {
            let (leases, changes) = store.subscribe_leases();
            let mut clock = LeaseClock::new(Instant::now());
            let deadlines = Deadlines::restore(&leases, clock.read(Instant::now()), extension);
            (clock, deadlines, changes)
        });
        let (clock, deadlines, changes) = restored.await.map_err(|_| consensus::Error::Stopped)?;
        Ok(TermState {
            leader: self,
            term,
            clock,
            deadlines,
            changes,
            waiting: Vec::new(),
            awaiting_clear: Vec::new(),
            checkpoint_request: None,
            in_flight: FuturesUnordered::new(),
            is_confirming: false,
            is_checkpointing: false,
        })
    }
}

/// The leader's lease state for one Raft term.
struct TermState<'a> {
    leader: &'a LeaseLoop,
    term: u64,
    clock: LeaseClock,
    deadlines: Deadlines,
    changes: mpsc::Receiver<LeaseChange>,
    /// Requests waiting for the next leadership confirmation.
    waiting: Vec<Request>,
    /// Renewals that wait for their lease's checkpoint (its persisted remaining TTL) to be cleared from the store.
    awaiting_clear: Vec<Request>,
    /// Pending request to checkpoint all leases before shutdown.
    checkpoint_request: Option<Request>,
    in_flight: FuturesUnordered<BoxFuture<'static, Completion>>,
    /// Whether a leadership confirmation is in flight. Only one runs at a time; requests that arrive meanwhile are
    /// batched into the next.
    is_confirming: bool,
    /// Whether a lease checkpoint proposal is in flight. Only one runs at a time, so that writing and clearing a
    /// lease's checkpoint can't be reordered.
    is_checkpointing: bool,
}

/// Result of a background operation.
enum Completion {
    /// A leadership confirmation finished. Holds the requests that waited for it.
    Confirmed(Vec<Request>, Result<Position, consensus::Error>),
    /// A lease's revocation has taken effect, or never will.
    RevocationEnded(i64),
    /// A lease checkpoint proposal finished. Holds the renewals that waited for it to clear their checkpoints.
    Checkpointed(Vec<Request>, Result<apply::Response, consensus::Error>),
}

impl TermState<'_> {
    async fn run(
        mut self,
        requests: &mut mpsc::Receiver<Request>,
        status: &mut watch::Receiver<consensus::Status>,
    ) -> TermEnded {
        let mut arrived = Vec::new();
        let mut changed = Vec::new();
        loop {
            let now = self.now();
            self.confirm(now);
            self.checkpoint(now);
            let delay = self.next_wakeup(now);
            let capacity = MAX_PENDING.saturating_sub(self.waiting.len() + self.awaiting_clear.len());
            let outcome = tokio::select! {
                update = status.changed() => match update {
                    Ok(()) if self.is_current(&status.borrow_and_update()) => Ok(()),
                    _ => Err(TermEnded),
                },
                count = self.changes.recv_many(&mut changed, MAX_CHANGE_BATCH) => {
                    let now = self.now();
                    changed.drain(..).for_each(|change| self.deadlines.apply(change, now));
                    if count == 0 { Err(TermEnded) } else { Ok(()) }
                }
                count = requests.recv_many(&mut arrived, capacity), if capacity > 0 => {
                    self.enqueue(&mut arrived);
                    if count == 0 { Err(TermEnded) } else { Ok(()) }
                }
                Some(done) = self.in_flight.next(), if !self.in_flight.is_empty() => self.finish(done),
                () = tokio::time::sleep(delay) => Ok(()),
            };
            if let Err(ended) = outcome {
                return ended;
            }
        }
    }

    /// A member may be elected again before this loop sees another leader. The status may also lag behind the term.
    fn is_current(&self, status: &consensus::Status) -> bool {
        status.leader == self.leader.raft.identity().member_id && status.term <= self.term
    }

    fn now(&mut self) -> Duration {
        self.clock.read(Instant::now())
    }

    /// Returns the time until something is due or the clock must be read again.
    fn next_wakeup(&self, now: Duration) -> Duration {
        if self.deadlines.is_empty() {
            return IDLE_INTERVAL;
        }
        let revocation = self.deadlines.next_revocation().filter(|_| self.may_revoke());
        let checkpoint =
            self.deadlines.next_checkpoint().filter(|_| !self.is_checkpointing && self.writes_checkpoints());
        let next = revocation.into_iter().chain(checkpoint).min();
        let tick = wakeups::next(TICK_INTERVAL);
        next.map_or(tick, |next| next.saturating_sub(now).min(tick))
    }

    fn writes_checkpoints(&self) -> bool {
        self.leader.raft.capabilities().lease_checkpoints
    }

    fn may_revoke(&self) -> bool {
        !self.is_confirming && self.deadlines.revocations_in_flight() < MAX_REVOCATIONS
    }

    fn enqueue(&mut self, arrived: &mut Vec<Request>) {
        let now = self.now();
        for request in arrived.drain(..) {
            if let Some(id) = request.renewed_lease() {
                // Renew the lease on arrival, so that it can't expire while a quorum confirms this member's leadership.
                // It is renewed again when the response is sent.
                self.deadlines.renew(id, now);
            }
            self.waiting.push(request);
        }
    }

    /// Starts a leadership confirmation if requests or expired leases are waiting for one.
    fn confirm(&mut self, now: Duration) {
        if self.is_confirming {
            return;
        }
        self.waiting.retain(|request| !request.response_tx.is_closed());
        let is_due = self.may_revoke() && self.deadlines.next_revocation().is_some_and(|at| at <= now);
        if self.waiting.is_empty() && !is_due {
            return;
        }
        self.is_confirming = true;
        let (raft, requests) = (self.leader.raft.clone(), std::mem::take(&mut self.waiting));
        self.in_flight.push(Box::pin(async move {
            let confirmed = raft.confirm_leadership().await;
            if confirmed.is_err() {
                tokio::time::sleep(CONFIRM_RETRY_INTERVAL).await;
            }
            Completion::Confirmed(requests, confirmed)
        }));
    }

    /// Proposes a checkpoint entry if any checkpoints are due and no such entry is in flight.
    fn checkpoint(&mut self, now: Duration) {
        if self.is_checkpointing {
            return;
        }
        let renewals: Vec<Request> =
            self.awaiting_clear.drain(..self.awaiting_clear.len().min(MAX_CHECKPOINT_BATCH)).collect();
        let limit = if self.writes_checkpoints() { MAX_CHECKPOINT_BATCH - renewals.len() } else { 0 };
        let due = self.deadlines.take_checkpoints(now, limit);
        if renewals.is_empty() && due.is_empty() {
            if self.deadlines.next_checkpoint().is_none_or(|at| at > now)
                && let Some(request) = self.checkpoint_request.take()
            {
                request.respond(Ok(None));
            }
            return;
        }
        self.is_checkpointing = true;
        let removed = renewals.iter().filter_map(Request::renewed_lease).map(|id| (id, 0));
        // A lease may be both due for a checkpoint and just renewed. Renewals (remaining TTL 0) come last, so that its
        // checkpoint ends up cleared.
        let checkpoints = due.into_iter().chain(removed);
        let checkpoints = checkpoints.map(|(id, remaining_ttl)| pb::LeaseCheckpoint { id, remaining_ttl }).collect();
        let request = pb::InternalRaftRequest {
            lease_checkpoint: Some(pb::LeaseCheckpointRequest { checkpoints }),
            ..Default::default()
        };
        let (raft, term) = (self.leader.raft.clone(), self.term);
        self.in_flight.push(Box::pin(async move {
            Completion::Checkpointed(renewals, raft.propose_in_term(term, request).await)
        }));
    }

    fn finish(&mut self, done: Completion) -> Result<(), TermEnded> {
        match done {
            Completion::Confirmed(requests, confirmed) => {
                self.is_confirming = false;
                self.on_confirmed(requests, confirmed)
            }
            Completion::RevocationEnded(id) => {
                self.apply_changes();
                let retry_at = self.now() + REVOKE_RETRY_INTERVAL;
                self.deadlines.end_revocation(id, retry_at);
                Ok(())
            }
            Completion::Checkpointed(renewals, outcome) => {
                self.is_checkpointing = false;
                self.apply_changes();
                match outcome {
                    Ok(_) => {
                        for id in renewals.iter().filter_map(Request::renewed_lease) {
                            self.deadlines.clear_checkpoint(id);
                        }
                        renewals.into_iter().for_each(|request| self.serve(request));
                    }
                    Err(error) => {
                        tracing::warn!(%error, "failed to checkpoint leases");
                        renewals.into_iter().for_each(|request| request.respond(Err(clone_error(&error))));
                    }
                }
                Ok(())
            }
        }
    }

    fn on_confirmed(
        &mut self,
        requests: Vec<Request>,
        confirmed: Result<Position, consensus::Error>,
    ) -> Result<(), TermEnded> {
        match confirmed {
            Ok(position) if position.term == self.term => {
                self.apply_changes();
                // Serve renewals before revoking, so that renewals that queued up during a process pause still count.
                requests.into_iter().for_each(|request| self.serve(request));
                self.revoke();
                Ok(())
            }
            Err(consensus::Error::Timeout | consensus::Error::ApplyTooSlow) => {
                self.waiting.extend(requests);
                Ok(())
            }
            Ok(_) | Err(_) => Err(TermEnded),
        }
    }

    /// Applies all pending lease changes from the store.
    fn apply_changes(&mut self) {
        let now = self.now();
        while let Ok(change) = self.changes.try_recv() {
            self.deadlines.apply(change, now);
        }
    }

    /// Serves a request once a quorum has confirmed this member's leadership.
    fn serve(&mut self, request: Request) {
        let now = self.now();
        match request.op {
            LeaseOp::TimeToLive(id) => request.respond(Ok(self.deadlines.remaining_s(id, now))),
            LeaseOp::CheckpointAll => {
                self.deadlines.checkpoint_all(now);
                self.checkpoint_request = Some(request);
            }
            LeaseOp::Renew(id) => match self.deadlines.renew(id, now) {
                Renewal::NotFound => request.respond(Ok(None)),
                Renewal::Renewed { ttl_s } => {
                    self.leader.metrics.lease.renewed.inc();
                    request.respond(Ok(Some(ttl_s)));
                }
                Renewal::StaleCheckpoint => self.awaiting_clear.push(request),
                Renewal::Revoking => self.waiting.push(request),
            },
        }
    }

    fn revoke(&mut self) {
        let now = self.now();
        for id in self.deadlines.revoke(now, MAX_REVOCATIONS - self.deadlines.revocations_in_flight()) {
            let request =
                pb::InternalRaftRequest { lease_revoke: Some(pb::LeaseRevokeRequest { id }), ..Default::default() };
            let (raft, term, metrics) = (self.leader.raft.clone(), self.term, self.leader.metrics.clone());
            if metrics.lease.revision_before_expiry.get() == 0 {
                metrics.lease.revision_before_expiry.set(self.leader.store.revision());
            }
            let proposer = raft.clone();
            let revocation = Box::pin(async move { proposer.propose_in_term(term, request).await });
            let revocation = self.leader.observer.observe(id, revocation);
            self.in_flight.push(Box::pin(async move {
                match revocation.await {
                    Ok(_) => _ = metrics.lease.expired.inc(),
                    // A client has revoked the lease already.
                    Err(consensus::Error::Refused(RequestError::LeaseNotFound)) => {}
                    Err(error) => {
                        tracing::warn!(lease = format!("{id:016x}"), %error, "failed to revoke an expired lease");
                        if !has_no_effect(&error) {
                            wait_for_earlier_proposals(&raft, term).await;
                        }
                    }
                }
                Completion::RevocationEnded(id)
            }));
        }
    }
}

/// Waits until this leader's earlier proposals are applied or lost, by proposing an entry without effect. Repeating a
/// revocation instead could revoke a lease that a client has granted with the same ID in between.
async fn wait_for_earlier_proposals(raft: &consensus::Handle, term: u64) {
    let request = || pb::InternalRaftRequest { lease_checkpoint: Some(Default::default()), ..Default::default() };
    while !matches!(raft.propose_in_term(term, request()).await, Ok(_) | Err(consensus::Error::Refused(_))) {
        tokio::time::sleep(REVOKE_RETRY_INTERVAL).await;
    }
}

impl Request {
    fn renewed_lease(&self) -> Option<i64> {
        match self.op {
            LeaseOp::Renew(id) => Some(id),
            LeaseOp::TimeToLive(_) | LeaseOp::CheckpointAll => None,
        }
    }

    fn respond(self, response: super::lessor::LeaseResult) {
        // The caller may have stopped waiting.
        let _ = self.response_tx.send(response);
    }
}

/// Returns whether a request that failed with this error can never be applied.
fn has_no_effect(error: &consensus::Error) -> bool {
    use quorate_consensus::Error;
    matches!(error, Error::NotLeader | Error::Overloaded | Error::TooLarge { .. } | Error::Refused(_))
}

/// Copies an error for each caller that waited on the same entry. Unlisted errors become `Timeout`.
fn clone_error(error: &consensus::Error) -> consensus::Error {
    match error {
        consensus::Error::NotLeader => consensus::Error::NotLeader,
        consensus::Error::LeaderFailed => consensus::Error::LeaderFailed,
        consensus::Error::Overloaded => consensus::Error::Overloaded,
        _ => consensus::Error::Timeout,
    }
}
