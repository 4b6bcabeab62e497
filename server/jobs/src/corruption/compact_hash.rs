//! `CompactHashCheck`: the leader compares the hashes that all members have stored at recent compactions.

use std::time::Duration;

use super::checker::CorruptionChecker;
use super::comparison::Verdict;

/// Runs the compaction hash check every `interval`. `None` disables it.
pub async fn check_compact_hashes(checker: CorruptionChecker, interval: Option<Duration>) {
    let Some(interval) = interval else { return };
    checker.raft.wait_for(|capabilities| capabilities.corruption_checks).await;
    tracing::info!(
        local_member_id = format!("{:x}", checker.local_id()),
        ?interval,
        "enabled compaction hash checking"
    );
    let mut checked = 0;
    loop {
        tokio::time::sleep(interval).await;
        if checker.raft.is_leader() {
            checked = compare(&checker, checked).await;
        }
    }
}

/// Compares the newest compaction hash that all members have, which also covers the older ones. Returns the revision up
/// to which compactions have been checked.
async fn compare(checker: &CorruptionChecker, checked: i64) -> i64 {
    for stored in checker.store.compaction_hashes() {
        if stored.hash_revision <= checked {
            break;
        }
        let comparison = match checker.compare_compaction(stored).await {
            Ok(comparison) => comparison,
            Err(error) => {
                tracing::warn!(
                    error = &error as &dyn std::error::Error,
                    "failed to compare the hashes of a compaction"
                );
                break;
            }
        };
        comparison.log_skipped();
        let is_settled = match comparison.verdict() {
            Verdict::Consistent => comparison.skipped.is_empty(),
            Verdict::Mismatch(_) | Verdict::NoMajority => checker.raise_alarms(&comparison).await,
        };
        if is_settled {
            tracing::info!(
                number_of_peers_checked = comparison.reported.len() - 1,
                revision = stored.hash_revision,
                compact_revision = stored.compact_revision,
                "finished compaction hash check"
            );
            return stored.hash_revision;
        }
    }
    checked
}
