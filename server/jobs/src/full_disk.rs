//! Disk-full handling: notifies the other members, transfers leadership to a member with free space, and reclaims the
//! space of deleted and compacted data.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_consensus::{self as consensus, FatalReason, Remedy};
use quorate_machine::{background, threads};
use quorate_member::full_disk::{CompactionSpace, DiskFullGate, DiskMonitor, DiskStatus};
use quorate_member::wakeups;
use quorate_store::Store;

/// Interval for polling free space and new compactions.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Delay before retrying a leadership transfer. The leader accepts no requests during a transfer.
const TRANSFER_RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// Minimum time between restarts while the disk is still nearly full.
const RESTART_INTERVAL: Duration = Duration::from_secs(3);

/// Waits during startup until there is enough free space to reopen a store that ran out of it.
pub async fn wait_for_space(mut disks: DiskMonitor) {
    let started = Instant::now();
    while !disks.check(CompactionSpace::default).is_ok_and(|usage| may_restart(usage, started)) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns whether to retry opening a store that ran out of space at `started`.
fn may_restart(usage: DiskStatus, started: Instant) -> bool {
    !usage.is_full || usage.can_reopen_store && started.elapsed() > RESTART_INTERVAL
}

/// Monitors and reclaims disk space for the member's lifetime. `check_usage` measures the free space.
pub async fn watch_disks(
    raft: consensus::Handle,
    store: Store,
    check_usage: impl FnMut() -> io::Result<DiskStatus> + Send + 'static,
    gate: DiskFullGate,
) {
    tokio::join!(watch_space(&raft, check_usage, &gate), reclaim_space(&raft, &store, &gate));
}

async fn watch_space(
    raft: &consensus::Handle,
    usage: impl FnMut() -> io::Result<DiskStatus> + Send + 'static,
    gate: &DiskFullGate,
) {
    let (disks, started) = (Arc::new(Mutex::new(usage)), Instant::now());
    let mut attempted: Option<Instant> = None;
    let mut before = SpaceLevel::Enough;
    loop {
        let was_full = raft.has_full_disk();
        let probe = disks.clone();
        let usage = match threads::spawn_blocking(move || (*probe.lock())()).await {
            Ok(Ok(usage)) => usage,
            Ok(Err(error)) => {
                tracing::warn!(%error, "failed to read free disk space");
                DiskStatus::failed(was_full)
            }
            Err(_) => return,
        };
        let is_full = usage.is_full || gate.is_wal_almost_full() || raft.lacks_space_for_snapshot();
        let space = SpaceLevel::new(is_full, raft.refuses_growth(), gate);
        let restarts = may_restart(usage, started) && gate.needs_restart();
        // Skip the disk space message if the member is about to restart, because the user needn't free any space.
        if space != std::mem::replace(&mut before, space) && !restarts {
            space.log();
        }
        raft.set_disk_full(is_full);
        raft.set_stalled(space == SpaceLevel::Exhausted);
        if restarts {
            let reason = "the disk was full and has space again: the store has to be reopened".to_owned();
            raft.declare_fatal(FatalReason { reason, remedy: Remedy::Restart });
            return;
        }
        let may_transfer = attempted.is_none_or(|at| at.elapsed() > TRANSFER_RETRY_INTERVAL);
        if is_full && may_transfer && raft.is_leader() && has_better_leader(raft) {
            attempted = (!transfer_leadership(raft).await).then(Instant::now);
        }
        tokio::time::sleep(wakeups::next(usage.next_check)).await;
    }
}

/// Which writes the remaining disk space allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SpaceLevel {
    Enough,
    /// Only deletes and compactions are possible.
    Low,
    /// The WAL accepts no entries, or the store can't apply any until a restart.
    Exhausted,
}

impl SpaceLevel {
    /// Classifies this member's disk space. A blocked WAL counts as `Exhausted` only if most members' disks are full
    /// (`refuses_growth`). Otherwise the other members can still commit entries without this one.
    fn new(is_full: bool, refuses_growth: bool, gate: &DiskFullGate) -> Self {
        match gate.needs_restart() || gate.is_wal_blocked() && refuses_growth {
            true => Self::Exhausted,
            false if is_full => Self::Low,
            false => Self::Enough,
        }
    }

    fn log(self) {
        match self {
            Self::Enough => tracing::info!("there is space on the disk of this member again"),
            Self::Low => tracing::error!(
                "no space left on the disk of this member: delete keys and compact, or make the disk larger; reads and \
                 deletes continue"
            ),
            Self::Exhausted => tracing::error!(
                "no space left on the disk of this member, not even for deletes and compactions: delete other files, \
                 or make the disk larger; only serializable reads continue"
            ),
        }
    }
}

/// While no quorum has space, a full leader stays, so that the leadership doesn't circle. But a stalled one can't even
/// renew leases.
fn has_better_leader(raft: &consensus::Handle) -> bool {
    !raft.refuses_growth() || raft.is_stalled() && raft.engine().successor().is_some_and(|id| !raft.is_disk_full_on(id))
}

/// Transfers leadership away from this member. Returns false if the transfer failed.
async fn transfer_leadership(raft: &consensus::Handle) -> bool {
    let Some(successor) = raft.engine().successor() else { return true };
    match raft.move_leader(successor, raft.request_timeout()).await {
        Ok(()) => {
            tracing::info!(to = format!("{successor:x}"), "transferred leadership to a member with free disk space");
            true
        }
        Err(error) => {
            tracing::warn!(%error, "failed to transfer leadership to a member with free disk space");
            false
        }
    }
}

/// Reclaims space on a full disk by purging old Raft log entries, and by defragmenting at startup and whenever keys have
/// been compacted since the last time. Both flush the store, so they wait until there is space for a flush.
async fn reclaim_space(raft: &consensus::Handle, store: &Store, gate: &DiskFullGate) {
    // Compact revision up to which space has been reclaimed. `None` if unknown since startup.
    let mut freed: Option<i64> = None;
    let (mut was_full, mut lacked_segment, mut is_log_purged) = (false, false, false);
    let mut lacked_space = false;
    loop {
        // A shared wakeup may come at once: before the first free space check, or just after the disk has filled up.
        let is_idle = freed.is_some() && !was_full && !lacked_segment;
        tokio::time::sleep(if is_idle { wakeups::next(POLL_INTERVAL) } else { POLL_INTERVAL }).await;
        let compacted = Some(store.compact_revision());
        let (is_full, lacks_segment) = (raft.has_full_disk(), gate.lacks_next_segment());
        let is_worse = is_full && !was_full || lacks_segment && !lacked_segment;
        (was_full, lacked_segment) = (is_full, lacks_segment);
        if is_worse {
            // The disk has only just filled up, so wait one poll before reclaiming space. Reclaiming needs to write,
            // which could fail while another process is still using up the last free bytes.
            is_log_purged = false;
            continue;
        }
        if !is_full {
            // The space of compactions so far is reclaimed only when the disk becomes full.
            freed.get_or_insert(0);
        }
        let lacks_space = is_full && lacks_space_to_flush(store).await;
        if lacks_space && !lacked_space {
            tracing::warn!(
                "no space to flush the store: deletes and compactions return no space until other files are deleted or \
                 the disk is larger"
            );
        }
        lacked_space = lacks_space;
        if lacks_space {
            continue;
        }
        if (is_full || lacks_segment) && !is_log_purged {
            raft.engine().purge_applied_log().await;
            is_log_purged = true;
        }
        if !is_full || freed >= compacted || store.wait_compaction(store.compact_revision()).await.is_err() {
            continue;
        }
        let rewritten = store.clone();
        let defragmented = tokio::select! {
            result = background::run("free-space", move || rewritten.defragment()) => result,
            never = purge_whenever_full(raft, store) => match never {},
        };
        match defragmented {
            Ok(Ok(())) => tracing::info!("reclaimed disk space after compaction"),
            Ok(Err(error)) => {
                tracing::warn!(
                    error = &error as &dyn std::error::Error,
                    "failed to reclaim disk space after compaction"
                );
            }
            Err(error) => tracing::warn!(%error, "failed to run the thread that reclaims disk space"),
        }
        is_log_purged = false;
        if freed.is_some() && has_background_errors(store).await {
            let reason =
                "the disk was too full to defragment the store: the store has to be reopened to try again".to_owned();
            raft.declare_fatal(FatalReason { reason, remedy: Remedy::Restart });
            return;
        }
        freed = compacted;
    }
}

/// A defragmentation can take a minute. If the first of its files make space for writes, their WAL fills the disk again.
async fn purge_whenever_full(raft: &consensus::Handle, store: &Store) -> Infallible {
    let mut is_log_purged = true;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if !raft.has_full_disk() {
            is_log_purged = false;
        } else if !is_log_purged && !lacks_space_to_flush(store).await {
            raft.engine().purge_applied_log().await;
            is_log_purged = true;
        }
    }
}

/// Measures free space afresh, because the periodic check may be stale while another process fills the disk.
async fn lacks_space_to_flush(store: &Store) -> bool {
    let store = store.clone();
    // The task only fails on a panic, which terminates the process.
    threads::spawn_blocking(move || store.unflushed_bytes() > 0 && !store.has_space_to_flush())
        .await
        .unwrap_or_default()
}

async fn has_background_errors(store: &Store) -> bool {
    let store = store.clone();
    threads::spawn_blocking(move || store.has_background_errors()).await.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use quorate_telemetry::capture;

    use super::*;

    #[tokio::test]
    async fn wait_for_space_returns_when_disk_has_free_space() {
        let dir = tempfile::tempdir().unwrap();
        let disks = DiskMonitor::new(dir.path(), dir.path(), dir.path(), dir.path().join("reserve"));
        // Assumes that the test machine has free disk space.
        tokio::time::timeout(Duration::from_secs(30), wait_for_space(disks)).await.unwrap();
    }

    #[test]
    fn exhausted_disk_message_advises_deleting_files_not_keys() {
        let lines = capture::lines(|| SpaceLevel::Exhausted.log()).join("\n");
        assert!(lines.contains("delete other files") && !lines.contains("delete keys"), "{lines}");
    }

    #[test]
    fn space_is_exhausted_when_store_or_majority_of_wals_are_full() {
        let gate = DiskFullGate::new();
        let space = |is_full, refuses_growth| SpaceLevel::new(is_full, refuses_growth, &gate);
        assert_eq!(
            [space(false, false), space(true, false), space(true, true)],
            [SpaceLevel::Enough, SpaceLevel::Low, SpaceLevel::Low]
        );
        gate.set_wal_blocked(true);
        assert_eq!([space(true, false), space(true, true)], [SpaceLevel::Low, SpaceLevel::Exhausted]);
        gate.set_wal_blocked(false);
        gate.request_restart();
        assert_eq!(space(true, false), SpaceLevel::Exhausted);
    }

    #[test]
    fn restarts_are_rate_limited_while_disk_is_nearly_full() {
        let usage = |is_full, can_reopen_store| DiskStatus { is_full, can_reopen_store, next_check: POLL_INTERVAL };
        let now = Instant::now();
        let earlier = now.checked_sub(2 * RESTART_INTERVAL).unwrap();
        assert!(may_restart(usage(false, true), now) && may_restart(usage(true, true), earlier));
        assert!(!may_restart(usage(true, true), now) && !may_restart(usage(true, false), earlier));
    }
}
