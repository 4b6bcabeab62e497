//! The leader's lease loop. It confirms leadership with a quorum, serves renewals, checkpoints remaining TTLs and
//! revokes expired leases.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use quorate_consensus as consensus;
use quorate_format::position::Position;
use quorate_member::wakeups;
use quorate_proto::served::etcdserverpb as pb;
use quorate_store::lease::Change;
use quorate_store::{Refusal, Store, apply};
use quorate_telemetry::metrics::Metrics;
use tokio::sync::{mpsc, watch};

use super::awake::{Awake, PULSE};
use super::deadlines::{Deadlines, Renewal};
use super::lessor::{Question, Request};

/// Maximum number of requests waiting for leadership confirmation or for a checkpoint to be cleared. Further requests
/// stay in the channel (backpressure).
const WAITING: usize = 4096;
/// Maximum number of in-flight revocations. Each is a Raft log entry, so the limit keeps them from starving other
/// writes.
const REVOCATIONS: usize = 256;
/// Maximum number of lease checkpoints per Raft log entry, as in etcd.
const RECORDS_AN_ENTRY: usize = 1000;
/// Maximum number of lease changes to apply in one batch.
const CHANGES: usize = 1024;
/// Delay after a failed leadership confirmation.
const AGAIN: Duration = Duration::from_millis(20);
const REVOKE_AGAIN: Duration = Duration::from_millis(500);
/// How long to sleep when there are no leases.
const IDLE: Duration = Duration::from_secs(3600);

pub struct Leader {
    pub raft: consensus::Handle,
    pub store: Store,
    pub metrics: Arc<Metrics>,
    /// Time that a new leader adds to every lease, because clients couldn't renew during the election.
    pub extension: Duration,
}

/// Signals that the [`Term`] is over: this member lost leadership or must rebuild its lease state. Pending requests are
/// dropped, and their callers retry with the next leader.
struct Over;

impl Leader {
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
            match self.begin().await {
                Ok(term) => {
                    let Over = term.run(&mut requests, &mut status).await;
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
                    tokio::time::sleep(AGAIN).await;
                }
            }
        }
    }

    async fn begin(&self) -> Result<Term<'_>, consensus::Error> {
        let term = self.raft.confirm_leadership().await?.term;
        // First apply any revocations that this member proposed before it temporarily lost its quorum.
        self.raft.wait_log_applied().await?;
        let mut clock = Awake::new(Instant::now());
        let (leases, changes) = self.store.follow_leases();
        let deadlines = Deadlines::restore(&leases, clock.read(Instant::now()), self.extension);
        Ok(Term {
            leader: self,
            term,
            clock,
            deadlines,
            changes,
            waiting: Vec::new(),
            recorded: Vec::new(),
            leaving: None,
            under_way: FuturesUnordered::new(),
            is_confirming: false,
            is_recording: false,
            revocations: 0,
        })
    }
}

/// The leader's lease state for one Raft term.
struct Term<'a> {
    leader: &'a Leader,
    term: u64,
    clock: Awake,
    deadlines: Deadlines,
    changes: mpsc::Receiver<Change>,
    /// Requests waiting for the next leadership confirmation.
    waiting: Vec<Request>,
    /// Renewals of checkpointed leases. They complete once the checkpoint is cleared.
    recorded: Vec<Request>,
    /// Pending request to checkpoint all leases before shutdown.
    leaving: Option<Request>,
    under_way: FuturesUnordered<BoxFuture<'static, Done>>,
    /// Whether a leadership confirmation is in flight. Only one runs at a time; requests that arrive meanwhile are
    /// batched into the next.
    is_confirming: bool,
    /// Whether a checkpoint entry is in flight. Only one runs at a time, so that the entry that clears a checkpoint
    /// follows the entry that wrote it.
    is_recording: bool,
    revocations: usize,
}

/// Result of a background operation.
enum Done {
    /// Leadership confirmation for these requests and for any expired leases.
    Confirmed(Vec<Request>, Result<Position, consensus::Error>),
    Revoked(i64, Result<apply::Response, consensus::Error>),
    /// Checkpoint entry, which also clears the checkpoints of these renewals.
    Recorded(Vec<Request>, Result<apply::Response, consensus::Error>),
}

impl Term<'_> {
    async fn run(
        mut self,
        requests: &mut mpsc::Receiver<Request>,
        status: &mut watch::Receiver<consensus::Status>,
    ) -> Over {
        let mut arrived = Vec::new();
        let mut changed = Vec::new();
        loop {
            let now = self.now();
            self.confirm(now);
            self.record(now);
            let pause = self.pause(now);
            let room = WAITING.saturating_sub(self.waiting.len() + self.recorded.len());
            let outcome = tokio::select! {
                news = status.changed() => match news {
                    Ok(()) if status.borrow_and_update().leader == self.leader.raft.identity().member_id => Ok(()),
                    _ => Err(Over),
                },
                count = self.changes.recv_many(&mut changed, CHANGES) => {
                    let now = self.now();
                    changed.drain(..).for_each(|change| self.deadlines.apply(change, now));
                    if count == 0 { Err(Over) } else { Ok(()) }
                }
                count = requests.recv_many(&mut arrived, room), if room > 0 => {
                    self.arrive(&mut arrived);
                    if count == 0 { Err(Over) } else { Ok(()) }
                }
                Some(done) = self.under_way.next(), if !self.under_way.is_empty() => self.finish(done),
                () = tokio::time::sleep(pause) => Ok(()),
            };
            if let Err(over) = outcome {
                return over;
            }
        }
    }

    fn now(&mut self) -> Duration {
        self.clock.read(Instant::now())
    }

    /// Returns the time until something is due or the clock must be read again.
    fn pause(&self, now: Duration) -> Duration {
        if self.deadlines.is_empty() {
            return IDLE;
        }
        let revocation = self.deadlines.next_revocation().filter(|_| self.may_revoke());
        let record = self.deadlines.next_record().filter(|_| !self.is_recording);
        let next = revocation.into_iter().chain(record).min();
        let pulse = wakeups::next(PULSE);
        next.map_or(pulse, |next| next.saturating_sub(now).min(pulse))
    }

    fn may_revoke(&self) -> bool {
        !self.is_confirming && self.revocations < REVOCATIONS
    }

    fn arrive(&mut self, arrived: &mut Vec<Request>) {
        let now = self.now();
        for request in arrived.drain(..) {
            if let Question::Renew(id) = request.question {
                // Renew immediately: the request arrived in time, however long the confirmation takes. The TTL is reset
                // again when the response is sent.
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
        self.waiting.retain(|request| !request.answer.is_closed());
        let is_due = self.may_revoke() && self.deadlines.next_revocation().is_some_and(|at| at <= now);
        if self.waiting.is_empty() && !is_due {
            return;
        }
        self.is_confirming = true;
        let (raft, asked) = (self.leader.raft.clone(), std::mem::take(&mut self.waiting));
        self.under_way.push(Box::pin(async move {
            let confirmed = raft.confirm_leadership().await;
            if confirmed.is_err() {
                tokio::time::sleep(AGAIN).await;
            }
            Done::Confirmed(asked, confirmed)
        }));
    }

    /// Proposes a checkpoint entry if any checkpoints are due and no such entry is in flight.
    fn record(&mut self, now: Duration) {
        if self.is_recording {
            return;
        }
        let renewals: Vec<Request> = self.recorded.drain(..self.recorded.len().min(RECORDS_AN_ENTRY)).collect();
        let records = self.deadlines.record(now, RECORDS_AN_ENTRY - renewals.len());
        if renewals.is_empty() && records.is_empty() {
            if self.deadlines.next_record().is_none_or(|at| at > now)
                && let Some(request) = self.leaving.take()
            {
                request.answer(Ok(None));
            }
            return;
        }
        self.is_recording = true;
        let removed = renewals.iter().filter_map(|request| match request.question {
            Question::Renew(id) => Some((id, 0)),
            Question::Remaining(_) | Question::RecordAll => None,
        });
        // Clearing comes last, so that the renewal wins if a lease is in both lists.
        let checkpoints = records.into_iter().chain(removed);
        let checkpoints = checkpoints.map(|(id, remaining_ttl)| pb::LeaseCheckpoint { id, remaining_ttl }).collect();
        let request = pb::InternalRaftRequest {
            lease_checkpoint: Some(pb::LeaseCheckpointRequest { checkpoints }),
            ..Default::default()
        };
        let (raft, term) = (self.leader.raft.clone(), self.term);
        self.under_way
            .push(Box::pin(async move { Done::Recorded(renewals, raft.propose_in_term(term, request).await) }));
    }

    fn finish(&mut self, done: Done) -> Result<(), Over> {
        match done {
            Done::Confirmed(asked, confirmed) => {
                self.is_confirming = false;
                self.confirmed(asked, confirmed)
            }
            Done::Revoked(id, outcome) => {
                self.revocations -= 1;
                self.revoked(id, outcome);
                Ok(())
            }
            Done::Recorded(renewals, outcome) => {
                self.is_recording = false;
                self.take_changes();
                match outcome {
                    Ok(_) => renewals.into_iter().for_each(|request| self.answer(request)),
                    Err(error) => {
                        tracing::warn!(%error, "failed to checkpoint leases");
                        renewals.into_iter().for_each(|request| request.answer(Err(same(&error))));
                    }
                }
                Ok(())
            }
        }
    }

    fn confirmed(&mut self, asked: Vec<Request>, confirmed: Result<Position, consensus::Error>) -> Result<(), Over> {
        match confirmed {
            Ok(position) if position.term == self.term => {
                self.take_changes();
                // Serve renewals before revoking, so that renewals that queued up during a process pause still count.
                asked.into_iter().for_each(|request| self.answer(request));
                self.revoke();
                Ok(())
            }
            Err(consensus::Error::Timeout | consensus::Error::ApplyTooSlow) => {
                self.waiting.extend(asked);
                Ok(())
            }
            Ok(_) | Err(_) => Err(Over),
        }
    }

    /// Applies all pending lease changes from the store.
    fn take_changes(&mut self) {
        let now = self.now();
        while let Ok(change) = self.changes.try_recv() {
            self.deadlines.apply(change, now);
        }
    }

    /// Serves a request once a quorum has confirmed this member's leadership.
    fn answer(&mut self, request: Request) {
        let now = self.now();
        match request.question {
            Question::Remaining(id) => request.answer(Ok(self.deadlines.remaining_s(id, now))),
            Question::RecordAll => {
                self.deadlines.record_all(now);
                self.leaving = Some(request);
            }
            Question::Renew(id) => match self.deadlines.renew(id, now) {
                Renewal::Unknown => request.answer(Ok(None)),
                Renewal::Renewed { ttl_s } => {
                    self.leader.metrics.lease.renewed.inc();
                    request.answer(Ok(Some(ttl_s)));
                }
                Renewal::Recorded => self.recorded.push(request),
                Renewal::Ending => self.waiting.push(request),
            },
        }
    }

    fn revoke(&mut self) {
        let now = self.now();
        for id in self.deadlines.revoke(now, REVOCATIONS - self.revocations) {
            self.revocations += 1;
            let request =
                pb::InternalRaftRequest { lease_revoke: Some(pb::LeaseRevokeRequest { id }), ..Default::default() };
            let (raft, term) = (self.leader.raft.clone(), self.term);
            self.under_way.push(Box::pin(async move { Done::Revoked(id, raft.propose_in_term(term, request).await) }));
        }
    }

    fn revoked(&mut self, id: i64, outcome: Result<apply::Response, consensus::Error>) {
        let may_take_effect = match outcome {
            Ok(_) => {
                self.leader.metrics.lease.expired.inc();
                return;
            }
            // A client has revoked the lease already.
            Err(consensus::Error::Refused(Refusal::LeaseNotFound)) => return,
            Err(error) => {
                tracing::warn!(lease = format!("{id:016x}"), %error, "failed to revoke an expired lease");
                !has_no_effect(&error)
            }
        };
        let at = self.now() + REVOKE_AGAIN;
        self.deadlines.revoke_again(id, at, may_take_effect);
    }
}

impl Request {
    fn answer(self, answer: super::lessor::Answer) {
        // The caller may have stopped waiting.
        let _ = self.answer.send(answer);
    }
}

/// Returns whether a request that failed with this error can never be applied.
fn has_no_effect(error: &consensus::Error) -> bool {
    use quorate_consensus::Error;
    matches!(error, Error::NotLeader | Error::Overloaded | Error::TooLarge { .. } | Error::Refused(_))
}

/// Copies an error for each caller that waited on the same entry. Unlisted errors become `Timeout`.
fn same(error: &consensus::Error) -> consensus::Error {
    match error {
        consensus::Error::NotLeader => consensus::Error::NotLeader,
        consensus::Error::LeaderFailed => consensus::Error::LeaderFailed,
        consensus::Error::Overloaded => consensus::Error::Overloaded,
        _ => consensus::Error::Timeout,
    }
}
