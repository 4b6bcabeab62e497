//! Keeps a leader from sending snapshots that don't fit. etcd doesn't compact its Raft log while it sends them.
//!
//! A leader sends none to a member that doesn't respond. An exit wouldn't do, because supervisors restart the member.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_format::go_size::format_size;
use quorate_machine::full_disk::DiskSpace;
use quorate_machine::threads::spawn_blocking;
use quorate_telemetry::throttle::Throttle;
use tokio::time::{sleep, timeout};

use super::local::Local;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The leader's database may have shrunk by then.
const RETRY_INTERVAL: Duration = Duration::from_hours(1);

impl Local {
    pub async fn free_bytes(&self) -> u64 {
        let dir = self.options.snapshot_dir.clone();
        spawn_blocking(move || DiskSpace::from_path(&dir).map_or(0, |space| space.free)).await.unwrap_or_default()
    }

    /// Stops the responses to the leader until there is clearly more space than at the start of the failed transfer.
    pub fn pause_snapshots(self: Arc<Self>, free_bytes: u64) {
        if !self.lacks_snapshot_space.swap(true, Relaxed) {
            tokio::spawn(async move {
                self.stop.run_until_cancelled(timeout(RETRY_INTERVAL, self.wait_for_space(free_bytes))).await;
                self.lacks_snapshot_space.store(false, Relaxed);
            });
        }
    }

    async fn wait_for_space(&self, free_bytes: u64) {
        let (errors, wanted_bytes) = (Throttle::default(), free_bytes + free_bytes / 4);
        while self.lacks_snapshot_space.load(Relaxed) && self.free_bytes().await <= wanted_bytes {
            if errors.allows() {
                tracing::error!(
                    free = format_size(free_bytes),
                    retry_with = format_size(wanted_bytes),
                    "no space for the leader's snapshot, so this member has stopped requesting it: it needs twice the \
                     size of the database; free some space, enlarge the disk, or remove the member"
                );
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
