//! Auto-compaction of the MVCC history, in periodic or revision mode. The leader proposes the compactions.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use quorate_config::AutoCompaction;
use quorate_consensus as consensus;
use quorate_format::go_value::format_duration;
use quorate_proto::served::etcdserverpb as pb;
use quorate_store::{RequestError, Store};

const HOUR: Duration = Duration::from_secs(3600);
/// Time between two compactions in revision mode, as in etcd.
const REVISION_INTERVAL: Duration = Duration::from_secs(5 * 60);
/// Number of times that the revision is recorded per interval in periodic mode, as in etcd.
const SAMPLES_PER_INTERVAL: u32 = 10;

/// Runs auto-compaction in the given mode.
pub async fn compact_periodically(raft: consensus::Handle, store: Store, mode: AutoCompaction) {
    match mode {
        AutoCompaction::Off => {}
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
    let sample = interval / SAMPLES_PER_INTERVAL;
    let max_samples = (period.as_nanos() / sample.as_nanos().max(1)) as usize + 1;
    let mut revisions = VecDeque::new();
    let mut compacted = 0;
    let mut elapsed_samples = 0;
    loop {
        revisions.push_back(store.revision());
        if revisions.len() > max_samples {
            revisions.pop_front();
        }
        tokio::time::sleep(sample).await;
        elapsed_samples += 1;
        if elapsed_samples < SAMPLES_PER_INTERVAL || revisions.len() < max_samples {
            continue;
        }
        let Some(revision) = revisions.front().copied() else { continue };
        if revision == compacted || !raft.is_leader() {
            continue;
        }
        if compact(raft, revision, AutoCompaction::Periodic(period)).await {
            compacted = revision;
            elapsed_samples = 0;
        }
    }
}

/// Returns the log fields for a policy: the mode's name, the period and the number of retained revisions.
fn log_fields(policy: AutoCompaction) -> (&'static str, Option<String>, Option<i64>) {
    match policy {
        AutoCompaction::Revision(retention) => ("revision", None, Some(retention)),
        AutoCompaction::Periodic(period) => ("periodic", Some(format_duration(period)), None),
        AutoCompaction::Off => ("periodic", None, None),
    }
}

async fn compact(raft: &consensus::Handle, revision: i64, policy: AutoCompaction) -> bool {
    let started = Instant::now();
    let (mode, compact_period, revision_compaction_retention) = log_fields(policy);
    tracing::info!(revision, compact_period, revision_compaction_retention, "starting auto {mode} compaction");
    let request = pb::CompactionRequest { revision, physical: false };
    let request = pb::InternalRaftRequest { compaction: Some(request), ..Default::default() };
    match raft.propose_as_root(request).await {
        Ok(_) => {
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
    fn auto_compaction_logs_mode_and_retention() {
        assert_eq!(log_fields(AutoCompaction::Periodic(HOUR)), ("periodic", Some("1h0m0s".to_owned()), None));
        assert_eq!(log_fields(AutoCompaction::Revision(7)), ("revision", None, Some(7)));
    }
}
