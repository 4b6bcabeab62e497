//! `InitialCorruptCheck`: a restarted member compares its data with the other members' before it serves clients.

use std::time::Duration;

use quorate_backoff::Backoff;
use quorate_consensus::{FatalReason, Remedy};

use super::comparison::Verdict;
use super::members::{Comparison, Error, Members};

/// Delay before retrying members that couldn't be compared.
const RETRY: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(5));

/// Runs the initial corruption check, and returns once this member may serve clients. Never returns if its data
/// differs, because the member then exits.
///
/// Unreachable members are compared later in the background. etcd skips them.
pub async fn compare_before_serving(members: &Members) {
    tracing::info!(local_member_id = format!("{:x}", members.own_id()), "starting initial corruption check");
    let rest = match compare(members).await {
        Ok(rest) => rest,
        Err(error) => {
            tracing::warn!(error = &error as &dyn std::error::Error, "failed to compare the members' data");
            members.others()
        }
    };
    if rest.is_empty() {
        log_passed(members);
    } else {
        tracing::warn!(
            members = format!("{rest:x?}"),
            "initial corruption checking found no corruption so far, but it could not compare with every member; it continues in the background"
        );
        tokio::spawn(compare_rest(members.clone(), rest));
    }
}

/// Returns the members that couldn't be compared.
async fn compare(members: &Members) -> Result<Vec<u64>, Error> {
    let comparison = members.decide().await?;
    comparison.log_not_compared();
    act_on(members, &comparison).await;
    Ok(comparison.not_compared.into_iter().map(|(member, _)| member).collect())
}

/// Retries the skipped members until all have been compared.
async fn compare_rest(members: Members, mut rest: Vec<u64>) {
    let mut backoff = RETRY;
    while !rest.is_empty() {
        backoff.wait().await;
        let others = members.others();
        rest.retain(|member| others.contains(member));
        // A comparison reads the whole history, so only start one if a pending member responds.
        if rest.is_empty() || !members.answers(&rest).await {
            continue;
        }
        match compare(&members).await {
            Ok(left) => rest.retain(|member| left.contains(member)),
            Err(error) => {
                tracing::warn!(error = &error as &dyn std::error::Error, "failed to compare the members' data");
            }
        }
    }
    log_passed(&members);
}

fn log_passed(members: &Members) {
    tracing::info!(
        local_member_id = format!("{:x}", members.own_id()),
        "initial corruption checking passed; no corruption"
    );
}

/// Stops this member if its data differs from the majority's, or if there is no majority. A member that agrees with the
/// majority keeps running, unlike in etcd, where it exits on any mismatch.
pub(super) async fn act_on(members: &Members, comparison: &Comparison) {
    let own_id = members.own_id();
    let (advice, remedy) = match comparison.verdict() {
        Verdict::Same => return,
        Verdict::Differ(differing) if !differing.contains(&own_id) => {
            tracing::error!(
                revision = comparison.own.hash_revision,
                members = comparison.told(),
                corrupted_member_ids = format!("{differing:x?}"),
                "found hash mismatch: other members differ from the majority, which includes this member"
            );
            return;
        }
        Verdict::Differ(_) => (
            "more than half of the members agree with each other, so this member has to be replaced",
            Remedy::Replacement,
        ),
        Verdict::NoMajority => (
            "no more than half of the members agree, so find out whose data is right, and replace the other members",
            Remedy::Manual,
        ),
    };
    let reason = format!(
        "{own_id:x} found data inconsistency with peers at revision {} ({}): {advice}",
        comparison.own.hash_revision,
        comparison.told()
    );
    members.raft.declare_fatal(FatalReason { reason, remedy });
    // Never return: the task that waits on `fatal_reason` terminates the process.
    std::future::pending::<()>().await;
}
