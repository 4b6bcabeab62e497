//! The mirror's main loop, with reconnects and endpoint failover.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use quorate_backoff::Backoff;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{MissedTickBehavior, sleep};

use super::apply::Applier;
use super::cut::{self, Cut, Refusal};
use super::divergence::Divergence;
use super::error::{Error, Side};
use super::lease::{Leases, mark_id};
use super::lease_keepalive::Keeper;
use super::member::Member;
use super::status::Board;
use super::watch::Feed;
use crate::etcd::Members;
use crate::report::sentence;

/// Exponential backoff between connection attempts.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(5));
/// A connection that lasted this long resets the backoff.
const GOOD: Duration = Duration::from_secs(30);
/// Time to wait for transactions that an earlier connection has sent.
const SETTLE: Duration = Duration::from_secs(1);
/// Interval between comparisons of the leases.
const COMPARE_LEASES: Duration = Duration::from_secs(10);
/// Interval between reads of the source's revision after the cut-over.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A request for the cut-over. The result is sent back through it.
pub(super) type Request = oneshot::Sender<Result<Cut, Refusal>>;

/// Replicates every source revision to the target. It is stateless: it resumes from the target's revision.
pub struct Mirror {
    source: Members,
    target: Members,
    board: Board,
    requests: mpsc::Receiver<Request>,
    /// Round-robin indexes of the next endpoints to try.
    source_number: usize,
    target_number: usize,
    source_id: Option<u64>,
    target_id: Option<u64>,
    /// Whether transactions may be in flight whose responses won't be received.
    is_uncertain: bool,
}

impl Mirror {
    pub(super) fn new(source: Members, target: Members, board: Board, requests: mpsc::Receiver<Request>) -> Self {
        Self {
            source,
            target,
            board,
            requests,
            source_number: 0,
            target_number: 0,
            source_id: None,
            target_id: None,
            is_uncertain: true,
        }
    }

    /// Runs until a fatal error, after which nothing more is written to the target.
    pub async fn run(mut self) -> Error {
        let mut backoff = BACKOFF;
        loop {
            let begun = Instant::now();
            let Err(error) = self.with_target().await;
            if error.is_final() {
                tracing::error!(error = sentence(&error), "the mirror has stopped, and won't try again");
                return error;
            }
            self.target_number += 1;
            self.wait(&error, begun, &mut backoff).await;
        }
    }

    async fn wait(&self, error: &Error, begun: Instant, backoff: &mut Backoff) {
        let words = sentence(error);
        tracing::warn!(error = words, "the mirror is interrupted, and will connect again");
        self.board.waits(words);
        if begun.elapsed() > GOOD {
            backoff.reset();
        }
        backoff.wait().await;
    }

    async fn with_target(&mut self) -> Result<Infallible, Error> {
        let (target, _) = Member::connect(Side::Target, &self.target, self.target_number).await?;
        keep_id(&mut self.target_id, &target)?;
        let (ids, _) = target.leases().await?;
        let mark = mark_id(target.cluster_id);
        if ids.contains(&mark)
            && let [mark] = target.found(vec![mark]).await?.as_slice()
        {
            self.board.cut(cut::found(&target, *mark, ids.len() - 1).await?);
        }
        if self.board.status().cut.is_some() {
            return Ok(self.look().await);
        }
        let leases = Leases::default();
        leases.add_found(&target.found(ids).await?, Instant::now());
        self.board.leases(leases.len());
        tracing::info!(endpoint = target.endpoint, leases = leases.len(), "connected to the target");
        tokio::select! {
            // Leases are also renewed while the source can't be reached.
            Err(error) = Keeper::run(target.clone(), leases.clone()) => return Err(error),
            ended = self.with_sources(&target, &leases) => ended?,
        }
        Ok(self.look().await)
    }

    /// Mirrors until the cut-over, failing over between the source's members.
    async fn with_sources(&mut self, target: &Member, leases: &Leases) -> Result<(), Error> {
        let mut backoff = BACKOFF;
        loop {
            let begun = Instant::now();
            match self.with_source(target, leases).await {
                Ok(cut) => {
                    self.board.cut(cut);
                    return Ok(());
                }
                Err(error) if error.is_final() || error.side() != Some(Side::Source) => return Err(error),
                Err(error) => {
                    self.source_number += 1;
                    self.wait(&error, begun, &mut backoff).await;
                }
            }
        }
    }

    async fn with_source(&mut self, target: &Member, leases: &Leases) -> Result<Cut, Error> {
        let (source, now) = Member::connect(Side::Source, &self.source, self.source_number).await?;
        keep_id(&mut self.source_id, &source)?;
        if source.cluster_id == target.cluster_id {
            return Err(Error::Same);
        }
        let revision = self.settled(target).await?;
        self.board.source_at(now);
        if revision > now {
            return Err(Divergence::Ahead { target: revision, source_revision: now }.into());
        }
        tracing::info!(endpoint = source.endpoint, source = now, target = revision, "connected to the source");
        self.board.begun(revision);
        let (feed, revisions) = Feed::new(source.clone(), self.board.clone());
        let members = (source, target.clone());
        let mut applier = Applier::new(members, leases.clone(), self.board.clone(), revisions, revision);
        let ended = tokio::select! {
            // The watch starts at the target's current revision, so that this revision can be compared on both sides.
            Err(error) = feed.run(revision) => Err(error),
            ended = follow(&mut applier, &mut self.requests) => ended,
        };
        self.is_uncertain |= applier.is_uncertain();
        ended
    }

    /// Returns the target's revision, after all transactions sent earlier have arrived.
    async fn settled(&mut self, target: &Member) -> Result<i64, Error> {
        let mut revision = target.revision().await?;
        while self.is_uncertain {
            sleep(SETTLE).await;
            let before = std::mem::replace(&mut revision, target.revision().await?);
            self.is_uncertain = before != revision;
        }
        Ok(revision)
    }

    /// Monitors the source after the cut-over, to report writes that the target will never get.
    async fn look(&mut self) -> Infallible {
        let mut source = None;
        let mut tick = tokio::time::interval(CHECK_INTERVAL);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                Some(request) = self.requests.recv() => {
                    if let Some(cut) = self.board.status().cut {
                        // The client may have disconnected.
                        let _ = request.send(Ok(cut));
                    }
                }
                _ = tick.tick() => {
                    let looked = match source.take() {
                        Some(source) => revision(source).await,
                        None => Member::connect(Side::Source, &self.source, self.source_number).await,
                    };
                    match looked {
                        Ok((member, revision)) => {
                            self.board.source_at(revision);
                            source = Some(member);
                        }
                        // After the cut-over, the source may be shut down.
                        Err(_) => self.source_number += 1,
                    }
                }
            }
        }
    }
}

async fn revision(source: Member) -> Result<(Member, i64), Error> {
    let revision = source.revision().await?;
    Ok((source, revision))
}

/// Applies revisions until the cut-over.
async fn follow(applier: &mut Applier, requests: &mut mpsc::Receiver<Request>) -> Result<Cut, Error> {
    let mut compare = tokio::time::interval(COMPARE_LEASES);
    compare.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        applier.send().await?;
        tokio::select! {
            event = applier.next(None) => applier.note(event).await?,
            Some(request) = requests.recv() => match applier.cut().await? {
                Ok(cut) => {
                    let _ = request.send(Ok(cut.clone()));
                    return Ok(cut);
                }
                Err(refusal) => {
                    tracing::warn!(%refusal, "the cut-over is refused");
                    let _ = request.send(Err(refusal));
                }
            },
            _ = compare.tick() => applier.compare_leases().await?,
        }
    }
}

fn keep_id(known: &mut Option<u64>, member: &Member) -> Result<(), Error> {
    match *known.get_or_insert(member.cluster_id) == member.cluster_id {
        true => Ok(()),
        false => Err(Error::Other(member.side)),
    }
}
