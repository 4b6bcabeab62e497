//! Runs a corruption check as soon as the members' checksums differ. Every heartbeat carries a running checksum of
//! everything the member has written. This check is always enabled.

use std::time::Duration;

use quorate_backoff::Backoff;

use super::comparison::Verdict;
use super::initial::act_on;
use super::members::Members;

/// Backoff before retrying a failed comparison.
const RETRY: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(1));

/// Runs for the member's lifetime. If its history differs from the majority's, the member exits and is replaced.
pub async fn compare_where_sums_differ(members: Members) {
    let mut differences = members.raft.checksum_mismatches();
    while differences.changed().await.is_ok() {
        tracing::error!(
            local_member_id = format!("{:x}", members.own_id()),
            "members have written different data for the same log entries: comparing their data"
        );
        let mut backoff = RETRY;
        let comparison = loop {
            match members.decide().await {
                Ok(comparison) => break comparison,
                Err(error) => {
                    tracing::warn!(error = &error as &dyn std::error::Error, "failed to compare the members' data")
                }
            }
            backoff.wait().await;
        };
        match comparison.verdict() {
            Verdict::Differ(_) => act_on(&members, &comparison).await,
            // Only the leader raises alarms and resets the checksums.
            _ if !members.raft.is_leader() => {}
            Verdict::NoMajority => {
                members.raise(&comparison).await;
            }
            // The data that differed has been overwritten or compacted.
            Verdict::Same => {
                tracing::info!(members = comparison.told(), "the data of all members is the same");
                members.store.begin_sums(rand::random());
            }
        }
    }
}
