//! `InitialCorruptCheck`: a restarted member compares its data with the other members' before it serves clients.

use std::time::Duration;

use quorate_backoff::Backoff;
use quorate_consensus::{FatalReason, Remedy};

use super::checker::{Comparison, CorruptionChecker, Error};
use super::comparison::Verdict;

/// Delay before retrying members that couldn't be compared.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(5));

/// Runs the initial corruption check, and returns once this member may serve clients. Never returns if its data
/// differs, because the member then exits.
///
/// Unreachable members are compared later in the background. etcd skips them.
pub async fn initial_corruption_check(checker: &CorruptionChecker) {
    if !checker.raft.capabilities().corruption_checks {
        tracing::info!("skipped initial corruption check; during a takeover, the data is compared in the background");
        return;
    }
    tracing::info!(local_member_id = format!("{:x}", checker.local_id()), "starting initial corruption check");
    let pending = match compare(checker).await {
        Ok(pending) => pending,
        Err(error) => {
            tracing::warn!(error = &error as &dyn std::error::Error, "failed to compare the members' data");
            checker.peer_ids()
        }
    };
    if pending.is_empty() {
        log_passed(checker);
    } else {
        tracing::warn!(
            members = format!("{pending:x?}"),
            "initial corruption checking found no corruption so far, but it could not compare with every member; it \
             continues in the background"
        );
        tokio::spawn(retry_skipped(checker.clone(), pending));
    }
}

/// Returns the members that couldn't be compared.
async fn compare(checker: &CorruptionChecker) -> Result<Vec<u64>, Error> {
    let comparison = checker.compare_until_majority().await?;
    comparison.log_skipped();
    handle_verdict(checker, &comparison).await;
    Ok(comparison.skipped.into_iter().map(|(member, _)| member).collect())
}

/// Retries the skipped members until all have been compared.
async fn retry_skipped(checker: CorruptionChecker, mut pending: Vec<u64>) {
    let mut backoff = RETRY_BACKOFF;
    while !pending.is_empty() {
        backoff.wait().await;
        let others = checker.peer_ids();
        pending.retain(|member| others.contains(member));
        // A comparison reads the whole history, so only start one if a pending member responds.
        if pending.is_empty() || !checker.any_responds(&pending).await {
            continue;
        }
        match compare(&checker).await {
            Ok(left) => pending.retain(|member| left.contains(member)),
            Err(error) => {
                tracing::warn!(error = &error as &dyn std::error::Error, "failed to compare the members' data");
            }
        }
    }
    log_passed(&checker);
}

fn log_passed(checker: &CorruptionChecker) {
    tracing::info!(
        local_member_id = format!("{:x}", checker.local_id()),
        "initial corruption checking passed; no corruption"
    );
}

/// Stops this member if its data differs from the majority's, or if there is no majority. A member that agrees with the
/// majority keeps running, unlike in etcd, where it exits on any mismatch.
pub(super) async fn handle_verdict(checker: &CorruptionChecker, comparison: &Comparison) {
    let local_id = checker.local_id();
    let (advice, remedy) = match comparison.verdict() {
        Verdict::Consistent => return,
        Verdict::Mismatch(differing) if !differing.contains(&local_id) => {
            tracing::error!(
                revision = comparison.local.hash_revision,
                members = comparison.summary(),
                corrupted_member_ids = format!("{differing:x?}"),
                "found hash mismatch: other members differ from the majority, which includes this member"
            );
            return;
        }
        Verdict::Mismatch(_) => (
            "more than half of the members agree with each other, so this member has to be replaced",
            Remedy::Replacement,
        ),
        Verdict::NoMajority => (
            "no more than half of the members agree, so find out whose data is right, and replace the other members",
            Remedy::Manual,
        ),
    };
    let reason = format!(
        "{local_id:x} found data inconsistency with peers at revision {} ({}): {advice}",
        comparison.local.hash_revision,
        comparison.summary()
    );
    checker.raft.declare_fatal(FatalReason { reason, remedy });
    // Never return: the task that waits on `fatal_reason` terminates the process.
    std::future::pending::<()>().await;
}
