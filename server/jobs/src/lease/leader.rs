//! The leader's loop for leases. It confirms the leadership with a quorum, answers renewals, and revokes expired
//! leases.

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

/// Most requests that may wait for a round or for the removal of a record. Others stay in the queue.
const WAITING: usize = 4096;
/// Most revocations under way. Each is a log entry, so this limit lets other writes through.
const REVOCATIONS: usize = 256;
/// Most leases in one entry that records remaining times, as in etcd.
const RECORDS_AN_ENTRY: usize = 1000;
/// Most changes of leases to apply at once.
const CHANGES: usize = 1024;
/// Pause after a failed round.
const AGAIN: Duration = Duration::from_millis(20);
/// Pause before a failed revocation is tried again.
const REVOKE_AGAIN: Duration = Duration::from_millis(500);
/// Pause if there are no leases.
const IDLE: Duration = Duration::from_secs(3600);

pub struct Leader {
    pub raft: consensus::Handle,
    pub store: Store,
    pub metrics: Arc<Metrics>,
    /// Time that a new leader adds to every lease, because clients couldn't renew during the election.
    pub extension: Duration,
}

/// The end of a [`Term`]: this member doesn't lead any more, or must begin again. Requests that are dropped with it go
/// to the next leader.
struct Over;

impl Leader {
    pub async fn run(self, mut requests: mpsc::Receiver<Request>) {
        let mut status = self.raft.changes();
        loop {
            if status.borrow_and_update().leader != self.raft.identity().member_id {
                tokio::select! {
                    changed = status.changed() => if changed.is_err() { return },
                    // Drops the request, because this member doesn't lead.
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
                        "a quorum has not confirmed yet that this member leads, so it doesn't manage leases"
                    );
                    tokio::time::sleep(AGAIN).await;
                }
            }
        }
    }

    async fn begin(&self) -> Result<Term<'_>, consensus::Error> {
        let term = self.raft.confirm_leadership().await?.term;
        // Waits for revocations that this member proposed before it lost contact with the others for a while.
        self.raft.apply_log().await?;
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

/// The state of a leader in one term.
struct Term<'a> {
    leader: &'a Leader,
    term: u64,
    clock: Awake,
    deadlines: Deadlines,
    changes: mpsc::Receiver<Change>,
    /// Requests for the next round.
    waiting: Vec<Request>,
    /// Renewals of leases whose remaining time is recorded. They are answered when the record is removed.
    recorded: Vec<Request>,
    /// Request to record all remaining times. It is answered when that is done.
    leaving: Option<Request>,
    under_way: FuturesUnordered<BoxFuture<'static, Done>>,
    /// Whether a round is under way. There is only one at a time, and requests that arrive meanwhile share the next
    /// one.
    is_confirming: bool,
    /// Whether a record is being written. There is only one at a time, so that a renewal's entry comes after the one
    /// whose record it removes.
    is_recording: bool,
    revocations: usize,
}

/// Result of a background operation.
enum Done {
    /// A quorum was asked to confirm the leadership, for these requests and for expired leases.
    Confirmed(Vec<Request>, Result<Position, consensus::Error>),
    Revoked(i64, Result<apply::Response, consensus::Error>),
    /// Remaining times were recorded, and removed for these renewals.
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
                // Renews at once, because the request arrived in time, no matter how long the quorum takes. The response
                // restarts the lease's time again.
                self.deadlines.renew(id, now);
            }
            self.waiting.push(request);
        }
    }

    /// Begins a round with the quorum if requests or expired leases wait for one.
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

    /// Begins to record remaining times if some are due and no other record is being written.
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
        // Removals come after the records. So if a lease is in both, its renewal counts.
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
                        tracing::warn!(%error, "failed to record the remaining time of leases");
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
                // Answers renewals before revoking leases, so that those which waited while this member was paused
                // still count.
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

    /// Applies changes that the store has made since the last look.
    fn take_changes(&mut self) {
        let now = self.now();
        while let Ok(change) = self.changes.try_recv() {
            self.deadlines.apply(change, now);
        }
    }

    /// Answers a request, after a quorum has confirmed that this member leads.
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

/// Returns an equal error for each caller that waited for the same entry.
fn same(error: &consensus::Error) -> consensus::Error {
    match error {
        consensus::Error::NotLeader => consensus::Error::NotLeader,
        consensus::Error::LeaderFailed => consensus::Error::LeaderFailed,
        consensus::Error::Overloaded => consensus::Error::Overloaded,
        _ => consensus::Error::Timeout,
    }
}
