//! Compacts the oldest history before it fills the quota or the disk, and ends a `NOSPACE` alarm once there is space.
//!
//! Every voter does this for its own limits. Quotas and disks may differ, and the leader may be a server that doesn't.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use quorate_consensus::{self as consensus, Handle};
use quorate_format::error_chain;
use quorate_machine::threads;
use quorate_member::wakeups;
use quorate_proto::served::etcdserverpb::{self as pb, AlarmType, alarm_request::AlarmAction};
use quorate_store::watch::STALL_TIMEOUT;
use quorate_store::{Reclaimable, RequestError, Store};

use super::budget::{self, Decision, Demand, Limits, Thresholds};
use super::gate::{CompactionGate, has_nospace_alarm};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Minimum time between two rounds that writes ask for.
const MIN_PAUSE: Duration = Duration::from_millis(10);
/// The pause after a failure, which is logged.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// A volume can grow while the member runs, and so can the other files on it.
const DISK_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Writes may be waiting while a member fails to respond.
const PEER_TIMEOUT: Duration = Duration::from_millis(500);
/// What the quota's estimate adds to a request's size: 256 bytes for each of a transaction's 128 puts.
const REQUEST_OVERHEAD_BYTES: u64 = 32 << 10;

/// Runs for the member's lifetime.
pub async fn compact_for_space(raft: Handle, store: Store, gate: Arc<CompactionGate>, max_request_bytes: usize) {
    let mut job = Job {
        limits: Limits { quota_bytes: gate.quota_bytes, disk_bytes: u64::MAX },
        max_write_bytes: max_request_bytes as u64 + REQUEST_OVERHEAD_BYTES,
        raft,
        store,
        gate: gate.clone(),
        disk_checked: None,
        live_bytes: 0,
        settled: None,
        is_postponed: false,
        watched: HashMap::new(),
    };
    loop {
        let ((round, demand), started) = (gate.start_round(), Instant::now());
        let outcome = job.round(demand).await;
        gate.end_round(round, matches!(outcome, Outcome::Futile | Outcome::Impossible));
        match outcome {
            Outcome::Compacting => {}
            Outcome::Failed | Outcome::Impossible => tokio::time::sleep(RETRY_PAUSE).await,
            // Measuring a large index takes at most half of the time.
            Outcome::AwaitsWatchers => tokio::time::sleep(started.elapsed().clamp(MIN_PAUSE, RETRY_PAUSE)).await,
            Outcome::Idle | Outcome::Futile => {
                let _ = tokio::time::timeout(wakeups::next(POLL_INTERVAL), gate.wake.notified()).await;
            }
        }
    }
}

#[derive(Debug, Clone, Copy)]
enum Outcome {
    Idle,
    Compacting,
    AwaitsWatchers,
    /// The next round may succeed.
    Failed,
    /// Live data fills the quota.
    Futile,
    /// Corruption or a broken disk prevents compactions.
    Impossible,
}

struct Job {
    raft: Handle,
    store: Store,
    gate: Arc<CompactionGate>,
    limits: Limits,
    max_write_bytes: u64,
    /// The time and the store's revision.
    disk_checked: Option<(Instant, i64)>,
    /// As of the last measurement. Too low a value causes the next one earlier.
    live_bytes: u64,
    /// The revision and the size in use at which the last measurement found nothing to do.
    settled: Option<(i64, u64)>,
    /// Whether the last decision was [`Decision::Postpone`]. The next measurement then waits for more history.
    is_postponed: bool,
    /// The oldest revision that each other member has reported for its watchers, and when.
    watched: HashMap<u64, (i64, Instant)>,
}

impl Job {
    async fn round(&mut self, demand: Demand) -> Outcome {
        // A learner may be a shadow member, which must not affect its cluster.
        if self.raft.is_learner() {
            return Outcome::Futile;
        }
        self.check_disk().await;
        let in_use = self.store.size().in_use.unsigned_abs();
        let state = Some((self.store.revision(), in_use));
        // Deletes turn live data into history, but only puts reach a threshold, and the alarm refuses those.
        if in_use < self.live_bytes || self.settled != state && has_nospace_alarm(&self.store) {
            self.live_bytes = 0;
        }
        let thresholds = self.publish_thresholds();
        if in_use < thresholds.compact_bytes && self.gate.has_space(in_use, demand.bytes) {
            return self.recover(thresholds).await;
        }
        if self.settled == state && demand.bytes == 0 {
            return Outcome::Idle;
        }
        let store = self.store.clone();
        let Ok(Some(sizes)) = threads::spawn_blocking(move || store.reclaimable()).await else {
            return self.hurry_compaction().await;
        };
        self.live_bytes = sizes.live_bytes;
        self.publish_thresholds();
        let outcome = self.act(&sizes, demand).await;
        self.settled = state.filter(|_| matches!(outcome, Outcome::Idle | Outcome::Futile));
        outcome
    }

    async fn act(&mut self, sizes: &Reclaimable, demand: Demand) -> Outcome {
        let mut decision = budget::decide(self.limits, sizes, demand, None);
        if let Decision::Compact(_) = decision {
            decision = budget::decide(self.limits, sizes, demand, self.oldest_watched().await);
        }
        self.is_postponed = decision == Decision::Postpone;
        let revision = match decision {
            Decision::Keep | Decision::Postpone => return Outcome::Idle,
            Decision::Full => return Outcome::Futile,
            Decision::AwaitWatchers => return Outcome::AwaitsWatchers,
            Decision::Compact(revision) | Decision::OverruleWatchers(revision) => revision,
        };
        // Another member was faster.
        if sizes.freed_at(self.store.compact_revision()) > 0 {
            return Outcome::Compacting;
        }
        match super::propose(&self.raft, revision).await {
            Ok(()) => self.log_compaction(decision, revision, sizes),
            Err(consensus::Error::Refused(RequestError::Compacted)) => {}
            Err(error) => {
                tracing::warn!(revision, %error, "failed to compact the oldest history");
                return if matches!(error, consensus::Error::Refused(_)) {
                    Outcome::Impossible
                } else {
                    Outcome::Failed
                };
            }
        }
        Outcome::Compacting
    }

    fn log_compaction(&self, decision: Decision, revision: i64, sizes: &Reclaimable) {
        let (live_bytes, history_bytes) = (sizes.live_bytes, sizes.history_bytes());
        let limit = if self.limits.disk_bytes < self.limits.quota_bytes { "disk" } else { "quota" };
        if let Decision::OverruleWatchers(_) = decision {
            tracing::warn!(revision, limit, "compacted history that a slow watcher may need, because writes wait");
        } else {
            tracing::info!(revision, live_bytes, history_bytes, limit, "compacted the oldest history to free space");
        }
    }

    /// Returns soon, so that writes proceed as soon as enough rows are removed.
    async fn hurry_compaction(&self) -> Outcome {
        let Ok(Err(error)) = tokio::time::timeout(MIN_PAUSE, self.store.hurry_compaction()).await else {
            return Outcome::Compacting;
        };
        tracing::debug!(error = error_chain(&error), "the last compaction frees no space");
        Outcome::Impossible
    }

    fn publish_thresholds(&self) -> Thresholds {
        let mut thresholds = self.limits.thresholds(self.live_bytes);
        if self.is_postponed {
            thresholds.compact_bytes = thresholds.wait_bytes;
        }
        self.gate.set_thresholds(thresholds);
        thresholds
    }

    async fn check_disk(&mut self) {
        let revision = self.store.revision();
        let is_idle = |at| at == revision && !self.raft.has_full_disk();
        if self.disk_checked.is_some_and(|(time, at)| is_idle(at) || time.elapsed() < DISK_CHECK_INTERVAL) {
            return;
        }
        self.disk_checked = Some((Instant::now(), revision));
        let store = self.store.clone();
        if let Ok(Some(bytes)) = threads::spawn_blocking(move || store.disk_capacity()).await {
            self.settled = self.settled.filter(|_| bytes >= self.limits.disk_bytes);
            self.limits.disk_bytes = bytes;
        }
    }

    /// Returns the oldest revision that a watcher on any member needs. A member that doesn't respond may be merely
    /// busy, so its last report counts for a while.
    async fn oldest_watched(&mut self) -> Option<i64> {
        let (raft, mut peers) = (&self.raft, self.raft.status().members);
        peers.retain(|peer| peer.id != raft.identity().member_id);
        let reports = peers.iter().map(|peer| tokio::time::timeout(PEER_TIMEOUT, raft.oldest_watched_on(peer)));
        for (peer, report) in peers.iter().zip(join_all(reports).await) {
            if let Ok(Ok(revision)) = report {
                self.watched.insert(peer.id, (revision.unwrap_or(i64::MAX), Instant::now()));
            }
        }
        self.watched.retain(|_, (_, time)| time.elapsed() < STALL_TIMEOUT);
        let others = self.watched.values().map(|(revision, _)| *revision);
        others.filter(|revision| *revision >= self.store.compact_revision()).chain(self.store.oldest_watched()).min()
    }

    /// Removes the traces of a database that was full, now that it has space.
    async fn recover(&self, thresholds: Thresholds) -> Outcome {
        let size = self.store.size();
        let (peak, in_use) = (size.total.unsigned_abs(), size.in_use.unsigned_abs());
        if !has_nospace_alarm(&self.store) {
            // Alerts and tools would take the database for full until someone defragments it.
            if peak > thresholds.wait_bytes {
                let store = self.store.clone();
                let _ = threads::spawn_blocking(move || store.reset_total_size()).await;
            }
            return Outcome::Idle;
        }
        // An alarm that the quota can't have caused was raised by hand, to stop writes.
        let takes_any_write = |bytes| self.gate.is_within_quota(bytes, self.max_write_bytes);
        let (member_id, alarm) = (self.raft.identity().member_id, AlarmType::Nospace.into());
        let is_own = self.store.alarms().contains(&pb::AlarmMember { member_id, alarm });
        if !is_own || takes_any_write(peak) || !takes_any_write(in_use) {
            return Outcome::Idle;
        }
        let request = pb::AlarmRequest { action: AlarmAction::Deactivate.into(), member_id, alarm };
        if self.raft.propose(pb::InternalRaftRequest { alarm: Some(request), ..Default::default() }).await.is_err() {
            return Outcome::Failed;
        }
        tracing::info!("disarmed this member's NOSPACE alarm, because the database has space again");
        Outcome::Idle
    }
}
