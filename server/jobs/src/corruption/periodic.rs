//! `--corrupt-check-time`: the leader compares all members at one revision.

use std::time::Duration;

use super::checker::CorruptionChecker;

/// Runs the corruption check every `interval`. `None` disables it.
pub async fn periodic_corruption_check(checker: CorruptionChecker, interval: Option<Duration>) {
    let Some(interval) = interval else { return };
    checker.raft.wait_for(|capabilities| capabilities.corruption_checks).await;
    tracing::info!(local_member_id = format!("{:x}", checker.local_id()), ?interval, "enabled corruption checking");
    loop {
        tokio::time::sleep(interval).await;
        if !checker.raft.is_leader() {
            continue;
        }
        match checker.compare_now(true).await {
            Ok(comparison) => {
                comparison.log_skipped();
                // If an alarm can't be raised, the next comparison tries again.
                checker.raise_alarms(&comparison).await;
                tracing::info!(
                    number_of_peers_checked = comparison.reported.len() - 1,
                    revision = comparison.local.hash_revision,
                    "finished peer corruption check"
                );
            }
            Err(error) => {
                tracing::warn!(error = &error as &dyn std::error::Error, "failed to check hash KV");
            }
        }
    }
}
