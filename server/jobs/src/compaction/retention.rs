//! Compaction by a retention, in periodic or revision mode. The leader proposes the compactions.

use std::time::{Duration, Instant, SystemTime};

use quorate_config::AutoCompaction;
use quorate_consensus as consensus;
use quorate_format::go_value::format_duration;
use quorate_machine::threads;
use quorate_store::{RequestError, Store};

const HOUR: Duration = Duration::from_secs(3600);
/// Time between two compactions in revision mode, as in etcd.
const REVISION_INTERVAL: Duration = Duration::from_secs(5 * 60);
/// Number of times that the revision is recorded per interval in periodic mode, as in etcd.
const SAMPLES_PER_INTERVAL: u32 = 10;

/// Runs auto-compaction in the given mode.
pub async fn compact_periodically(raft: consensus::Handle, store: Store, mode: AutoCompaction) {
    match mode {
        AutoCompaction::Off | AutoCompaction::ForSpace => {}
        AutoCompaction::Revision(retention) => by_revision(&raft, &store, retention).await,
        AutoCompaction::Periodic(period) => by_time(&raft, &store, period).await,
    }
}

async fn by_revision(raft: &consensus::Handle, store: &Store, retention: i64) {
    let mut compacted = 0;
    loop {
        tokio::time::sleep(REVISION_INTERVAL).await;
        let revision = store.revision() - retention;
        if revision > 0
            && revision != compacted
            && raft.is_leader()
            && compact(raft, revision, AutoCompaction::Revision(retention)).await
        {
            compacted = revision;
        }
    }
}

/// Keeps the history of the last `period`. Compacts once per `period`, but at least once per hour, to the revision that
/// was current one `period` ago.
async fn by_time(raft: &consensus::Handle, store: &Store, period: Duration) {
    let interval = period.min(HOUR);
    let (started, started_ms) = (Instant::now(), millis(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()));
    let mut times = RevisionTimes::load(store, started_ms).await;
    let mut last_compaction: Option<Instant> = None;
    loop {
        // The wall clock only bridges restarts, so that a jump of it discards no history.
        let now_ms = started_ms + millis(started.elapsed());
        if times.record(now_ms, store.revision()) && !raft.has_full_disk() {
            times.save(store).await;
        }
        let due = times.revision_at(now_ms.saturating_sub(millis(period)));
        if let Some(revision) = due.filter(|revision| *revision > store.compact_revision())
            && last_compaction.is_none_or(|time| time.elapsed() >= interval)
            && raft.is_leader()
            && compact(raft, revision, AutoCompaction::Periodic(period)).await
        {
            last_compaction = Some(Instant::now());
        }
        tokio::time::sleep(interval / SAMPLES_PER_INTERVAL).await;
    }
}

fn millis(duration: Duration) -> i64 {
    duration.as_millis().try_into().unwrap_or(i64::MAX)
}

/// Unix times in milliseconds, each with the revision at that time, in ascending order. They are kept in the store.
/// Otherwise a member that restarts more often than its retention would never compact.
#[derive(Debug, Default)]
struct RevisionTimes(Vec<(i64, i64)>);

impl RevisionTimes {
    async fn load(store: &Store, now_ms: i64) -> Self {
        let (reader, revision) = (store.clone(), store.revision());
        // Without them, the first compaction only comes later.
        let saved = threads::spawn_blocking(move || reader.revision_times()).await.ok().and_then(Result::ok);
        Self(saved.into_iter().flatten().filter(|saved| saved.0 <= now_ms && saved.1 <= revision).collect())
    }

    async fn save(&self, store: &Store) {
        let (store, times) = (store.clone(), self.0.clone());
        if let Ok(Err(error)) = threads::spawn_blocking(move || store.save_revision_times(&times)).await {
            tracing::debug!(%error, "failed to save the times of revisions; the store's next write reports the reason");
        }
    }

    /// Returns false if the revision is already known.
    fn record(&mut self, now_ms: i64, revision: i64) -> bool {
        let is_new = self.0.last().is_none_or(|(_, last)| *last < revision);
        self.0.extend(is_new.then_some((now_ms, revision)));
        is_new
    }

    /// Returns the last revision that was recorded up to a time, and forgets the earlier ones.
    fn revision_at(&mut self, unix_ms: i64) -> Option<i64> {
        let last = self.0.iter().rposition(|(time, _)| *time <= unix_ms)?;
        self.0.drain(..last);
        Some(self.0[0].1)
    }
}

/// Returns the log fields for a policy: the mode's name, the period and the number of retained revisions.
fn log_fields(policy: AutoCompaction) -> (&'static str, Option<String>, Option<i64>) {
    match policy {
        AutoCompaction::Revision(retention) => ("revision", None, Some(retention)),
        AutoCompaction::Periodic(period) => ("periodic", Some(format_duration(period)), None),
        AutoCompaction::Off | AutoCompaction::ForSpace => ("periodic", None, None),
    }
}

async fn compact(raft: &consensus::Handle, revision: i64, policy: AutoCompaction) -> bool {
    let started = Instant::now();
    let (mode, compact_period, revision_compaction_retention) = log_fields(policy);
    tracing::info!(revision, compact_period, revision_compaction_retention, "starting auto {mode} compaction");
    match super::propose(raft, revision).await {
        Ok(()) => {
            tracing::info!(
                revision,
                compact_period,
                revision_compaction_retention,
                took = ?started.elapsed(),
                "completed auto {mode} compaction"
            );
            true
        }
        Err(consensus::Error::Refused(RequestError::Compacted)) => true,
        Err(error) => {
            tracing::warn!(
                revision,
                compact_period,
                revision_compaction_retention,
                %error,
                "failed auto {mode} compaction"
            );
            false
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revision_is_due_only_once_it_is_old_enough() {
        let mut times = RevisionTimes::default();
        let recorded = [(10, 1), (20, 5), (30, 5), (40, 9)].map(|(time, revision)| times.record(time, revision));
        assert_eq!(recorded, [true, true, false, true]);
        assert_eq!([9, 10, 39, 40, 99].map(|time| times.revision_at(time)), [None, Some(1), Some(5), Some(9), Some(9)]);
        assert_eq!(times.0, [(40, 9)]);
    }

    #[test]
    fn auto_compaction_logs_mode_and_retention() {
        assert_eq!(log_fields(AutoCompaction::Periodic(HOUR)), ("periodic", Some("1h0m0s".to_owned()), None));
        assert_eq!(log_fields(AutoCompaction::Revision(7)), ("revision", None, Some(7)));
    }
}
