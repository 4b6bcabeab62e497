//! The mirror's main loop, with reconnects and endpoint failover.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use quorate_backoff::Backoff;
use quorate_format::short_error_chain;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{MissedTickBehavior, sleep};

use super::apply::Applier;
use super::cutover::{self, AccountCopier, Cutover, CutoverRejection};
use super::divergence::Divergence;
use super::error::{Error, Side};
use super::lease::{Leases, marker_id};
use super::lease_keepalive::LeaseRenewer;
use super::member::Member;
use super::status::MirrorMonitor;
use super::watch::RevisionFeed;
use crate::etcd::ClusterAccess;
use crate::monitor::Monitor;

/// Exponential backoff between connection attempts.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(5));
/// A connection that lasted this long resets the backoff.
const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(30);
/// Time to wait for transactions that an earlier connection has sent.
const SETTLE_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which the target's leases are synced with the source's.
const LEASE_SYNC_INTERVAL: Duration = Duration::from_secs(10);
/// Interval between reads of the source's revision after the cut-over.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A cut-over request: the channel on which its result is returned.
pub(super) type CutoverRequest = oneshot::Sender<Result<Cutover, CutoverRejection>>;

/// Replicates every source revision to the target. It is stateless: it resumes from the target's revision.
pub struct Mirror {
    source: ClusterAccess,
    target: ClusterAccess,
    copier: AccountCopier,
    monitor: MirrorMonitor,
    requests: mpsc::Receiver<CutoverRequest>,
    /// Round-robin indexes of the next endpoints to try.
    source_index: usize,
    target_index: usize,
    source_id: Option<u64>,
    target_id: Option<u64>,
    /// Whether transactions may be in flight whose responses won't be received.
    is_uncertain: bool,
}

impl Mirror {
    pub(super) fn new(
        source: ClusterAccess,
        target: ClusterAccess,
        copier: AccountCopier,
        monitor: MirrorMonitor,
        requests: mpsc::Receiver<CutoverRequest>,
    ) -> Self {
        Self {
            source,
            target,
            copier,
            monitor,
            requests,
            source_index: 0,
            target_index: 0,
            source_id: None,
            target_id: None,
            is_uncertain: true,
        }
    }

    /// Runs until a fatal error, after which nothing more is written to the target.
    pub async fn run(mut self) -> Error {
        let mut backoff = BACKOFF;
        loop {
            let started = Instant::now();
            let Err(error) = self.run_with_target().await;
            if error.is_fatal() {
                tracing::error!(error = short_error_chain(&error), "the mirror has stopped, and won't try again");
                return error;
            }
            self.target_index += 1;
            self.back_off(&error, started, &mut backoff).await;
        }
    }

    async fn back_off(&self, error: &Error, started: Instant, backoff: &mut Backoff) {
        let message = short_error_chain(error);
        tracing::warn!(error = message, "the mirror is interrupted, and will connect again");
        self.monitor.on_interrupted(message);
        if started.elapsed() > BACKOFF_RESET_AFTER {
            backoff.reset();
        }
        backoff.wait().await;
    }

    async fn run_with_target(&mut self) -> Result<Infallible, Error> {
        let (target, _) = Member::connect(Side::Target, &self.target, self.target_index).await?;
        pin_cluster_id(&mut self.target_id, &target)?;
        let (ids, _) = target.leases().await?;
        let marker = marker_id(target.cluster_id);
        if ids.contains(&marker)
            && let [marker] = target.lease_ttls(vec![marker]).await?.as_slice()
        {
            self.monitor.on_cutover(cutover::recover(&target, *marker, ids.len() - 1).await?);
        }
        if self.monitor.status().cut.is_some() {
            return Ok(self.monitor_source().await);
        }
        let leases = Leases::default();
        leases.add_existing(&target.lease_ttls(ids).await?, Instant::now());
        self.monitor.set_lease_count(leases.len());
        tracing::info!(endpoint = target.endpoint, leases = leases.len(), "connected to the target");
        tokio::select! {
            // Leases are also renewed while the source can't be reached.
            Err(error) = LeaseRenewer::run(target.clone(), leases.clone()) => return Err(error),
            result = self.run_with_failover(&target, &leases) => result?,
        }
        Ok(self.monitor_source().await)
    }

    /// Mirrors until the cut-over, failing over between the source's members.
    async fn run_with_failover(&mut self, target: &Member, leases: &Leases) -> Result<(), Error> {
        let mut backoff = BACKOFF;
        loop {
            let started = Instant::now();
            match self.run_with_source(target, leases).await {
                Ok(cut) => {
                    self.monitor.on_cutover(cut);
                    return Ok(());
                }
                Err(error) if error.is_fatal() || error.side() != Some(Side::Source) => return Err(error),
                Err(error) => {
                    self.source_index += 1;
                    self.back_off(&error, started, &mut backoff).await;
                }
            }
        }
    }

    async fn run_with_source(&mut self, target: &Member, leases: &Leases) -> Result<Cutover, Error> {
        let (source, now) = Member::connect(Side::Source, &self.source, self.source_index).await?;
        pin_cluster_id(&mut self.source_id, &source)?;
        if source.cluster_id == target.cluster_id {
            return Err(Error::SameCluster);
        }
        let revision = self.stable_revision(target).await?;
        self.monitor.observe_source(now);
        if revision > now {
            return Err(Divergence::Ahead { target: revision, source_revision: now }.into());
        }
        cutover::policy::suspend(&source, target).await?;
        tracing::info!(endpoint = source.endpoint, source = now, target = revision, "connected to the source");
        self.monitor.on_connected(revision);
        let (feed, revisions) = RevisionFeed::new(source.clone(), self.monitor.clone());
        let members = (source.clone(), target.clone());
        let mut applier = Applier::new(members, leases.clone(), self.monitor.clone(), revisions, revision);
        let result = tokio::select! {
            // The watch starts at the target's current revision, so that this revision can be compared on both sides.
            Err(error) = feed.run(revision) => Err(error),
            never = self.copier.prefetch(&source, target) => match never {},
            result = follow(&mut applier, &self.copier, &mut self.requests) => result,
        };
        self.is_uncertain |= applier.is_uncertain();
        result
    }

    /// Returns the target's revision, after all transactions sent earlier have arrived.
    async fn stable_revision(&mut self, target: &Member) -> Result<i64, Error> {
        let mut revision = target.revision().await?;
        while self.is_uncertain {
            sleep(SETTLE_INTERVAL).await;
            let before = std::mem::replace(&mut revision, target.revision().await?);
            self.is_uncertain = before != revision;
        }
        Ok(revision)
    }

    /// Monitors the source after the cut-over, to report writes that the target will never get.
    async fn monitor_source(&mut self) -> Infallible {
        let mut source = None;
        let mut tick = tokio::time::interval(CHECK_INTERVAL);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                Some(request) = self.requests.recv() => {
                    if let Some(cut) = self.monitor.status().cut {
                        // The client may have disconnected.
                        let _ = request.send(Ok(cut));
                    }
                }
                _ = tick.tick() => {
                    let polled = match source.take() {
                        Some(source) => revision(source).await,
                        None => Member::connect(Side::Source, &self.source, self.source_index).await,
                    };
                    match polled {
                        Ok((member, revision)) => {
                            self.monitor.observe_source(revision);
                            source = Some(member);
                        }
                        // After the cut-over, the source may be shut down.
                        Err(_) => self.source_index += 1,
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
async fn follow(
    applier: &mut Applier,
    copier: &AccountCopier,
    requests: &mut mpsc::Receiver<CutoverRequest>,
) -> Result<Cutover, Error> {
    let mut compare = tokio::time::interval(LEASE_SYNC_INTERVAL);
    compare.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        applier.send().await?;
        tokio::select! {
            event = applier.next(None) => applier.handle(event).await?,
            Some(request) = requests.recv() => match applier.cut_over(copier).await? {
                Ok(cut) => {
                    let _ = request.send(Ok(cut.clone()));
                    return Ok(cut);
                }
                Err(refusal) => {
                    tracing::warn!(%refusal, "the cut-over is refused");
                    let _ = request.send(Err(refusal));
                }
            },
            _ = compare.tick() => applier.sync_leases().await?,
        }
    }
}

fn pin_cluster_id(known: &mut Option<u64>, member: &Member) -> Result<(), Error> {
    match *known.get_or_insert(member.cluster_id) == member.cluster_id {
        true => Ok(()),
        false => Err(Error::ClusterIdChanged(member.side)),
    }
}
