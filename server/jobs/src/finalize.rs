//! Finalizes a cluster that is mixed only because a member was absent after a restore, and might have run etcd.

use std::time::Duration;

use quorate_consensus::Handle;
use quorate_proto::takeover::Stage;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Each attempt hashes the store on all members.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Once an etcd member has joined, finalizing is the administrator's decision.
pub async fn finalize_unless_etcd_joins(raft: Handle) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let stage = raft.engine().takeover_status(&raft).stage();
        if stage == Stage::Native || raft.engine().has_met_etcd() {
            return;
        }
        if stage == Stage::Ready
            && let Err(reason) = finalize(&raft).await
        {
            tracing::warn!(reason, "can't finalize the restored cluster yet");
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

async fn finalize(raft: &Handle) -> Result<(), String> {
    let obstacles = raft.engine().finalize_obstacles(raft).await.map_err(|error| error.to_string())?;
    if !obstacles.is_empty() {
        return Err(obstacles.join("; "));
    }
    raft.engine().finalize(raft).await.map_err(|error| error.to_string())
}
