//! Keeps a leader from sending snapshots that don't fit. etcd doesn't compact its Raft log while it sends them.
//!
//! A leader sends none to a member that doesn't respond. An exit wouldn't do, because supervisors restart the member.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::time::Duration;

use quorate_format::go_size::format_size;
use quorate_machine::full_disk::DiskSpace;
use quorate_machine::threads::spawn_blocking;
use quorate_telemetry::throttle::Throttle;
use tokio::time::{sleep, timeout};

use super::local::Local;
use crate::message::{Kind, Message};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// For each further failure, the pause is longer. The disk may have been full only briefly, or the database may shrink.
const PAUSES: [Duration; 3] = [Duration::from_mins(2), Duration::from_mins(15), Duration::from_hours(1)];

#[derive(Default)]
pub struct SnapshotPause {
    /// The ID of the leader that gets no responses, or 0. Another leader may not need to send a snapshot.
    leader: AtomicU64,
    failures: AtomicUsize,
}

impl Local {
    pub async fn free_bytes(&self) -> u64 {
        let dir = self.options.snapshot_dir.clone();
        spawn_blocking(move || DiskSpace::from_path(&dir).map_or(0, |space| space.free)).await.unwrap_or_default()
    }

    /// Stops the responses to the leader until there is clearly more space than at the start of the failed transfer.
    pub fn pause_snapshots(self: Arc<Self>, leader: u64, free_bytes: u64) {
        if self.snapshot_pause.leader.swap(leader, Relaxed) == 0 {
            let pause = PAUSES[self.snapshot_pause.failures.fetch_add(1, Relaxed).min(PAUSES.len() - 1)];
            tokio::spawn(async move {
                self.stop.run_until_cancelled(timeout(pause, self.wait_for_space(free_bytes))).await;
                self.snapshot_pause.leader.store(0, Relaxed);
            });
        }
    }

    pub fn resume_snapshots(&self) {
        self.snapshot_pause.leader.store(0, Relaxed);
        self.snapshot_pause.failures.store(0, Relaxed);
    }

    pub fn is_withheld(&self, message: &Message) -> bool {
        matches!(message.kind(), Kind::HeartbeatResp | Kind::AppResp)
            && message.to == self.snapshot_pause.leader.load(Relaxed)
    }

    async fn wait_for_space(&self, free_bytes: u64) {
        let (errors, wanted_bytes) = (Throttle::default(), free_bytes + free_bytes / 4);
        while self.snapshot_pause.leader.load(Relaxed) != 0 && self.free_bytes().await <= wanted_bytes {
            if errors.allows() {
                tracing::error!(
                    free = format_size(free_bytes),
                    retry_with = format_size(wanted_bytes),
                    "no space for the leader's snapshot, so this member has stopped requesting it: it needs twice the \
                     size of the database; delete the files named *before-import in the data directory, free other \
                     space, or enlarge the disk"
                );
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
