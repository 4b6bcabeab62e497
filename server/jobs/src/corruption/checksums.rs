//! Runs a corruption check as soon as the members' checksums differ. Every heartbeat carries a running checksum of
//! everything the member has written. This check is always enabled.

use std::time::Duration;

use quorate_backoff::Backoff;

use super::checker::CorruptionChecker;
use super::comparison::Verdict;
use super::initial::handle_verdict;

/// Backoff before retrying a failed comparison.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(1));

/// Runs for the member's lifetime. If its history differs from the majority's, the member exits and is replaced.
pub async fn check_on_checksum_mismatch(checker: CorruptionChecker) {
    let mut differences = checker.raft.checksum_mismatches();
    checker.raft.wait_for(|capabilities| capabilities.corruption_checks).await;
    while differences.changed().await.is_ok() {
        tracing::error!(
            local_member_id = format!("{:x}", checker.local_id()),
            "members have written different data for the same log entries: comparing their data"
        );
        let mut backoff = RETRY_BACKOFF;
        let comparison = loop {
            match checker.compare_until_majority().await {
                Ok(comparison) => break comparison,
                Err(error) => {
                    tracing::warn!(error = &error as &dyn std::error::Error, "failed to compare the members' data")
                }
            }
            backoff.wait().await;
        };
        match comparison.verdict() {
            Verdict::Mismatch(_) => handle_verdict(&checker, &comparison).await,
            // Only the leader raises alarms and resets the checksums.
            _ if !checker.raft.is_leader() => {}
            Verdict::NoMajority => {
                checker.raise_alarms(&comparison).await;
            }
            // The KV hashes agree, so whatever caused the checksum mismatch has since been overwritten or compacted.
            // Reset the running checksums.
            Verdict::Consistent => {
                tracing::info!(members = comparison.summary(), "the data of all members is the same");
                checker.store.start_checksum_lineage(rand::random());
            }
        }
    }
}
