//! Watches this member's role, vote and membership.

use openraft::Raft;
use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::watch::{RecvError, WatchReceiver};
use openraft::metrics::RaftServerMetrics;

use crate::storage::state_machine::StateMachine;
use crate::types::TypeConfig;

type Metrics = RaftServerMetrics<TypeConfig>;

/// openraft's server metrics without the time of the last leader contact, which changes with every append.
pub struct RoleWatch {
    metrics: WatchReceiverOf<TypeConfig, Metrics>,
    seen: Metrics,
}

impl RoleWatch {
    pub fn new(raft: &Raft<TypeConfig, StateMachine>) -> Self {
        let metrics = raft.server_metrics();
        let seen = without_contact(&metrics.borrow_watched());
        Self { metrics, seen }
    }

    /// Returns the newest metrics, and marks them as seen.
    pub fn current(&mut self) -> &Metrics {
        self.update();
        &self.seen
    }

    /// Waits for metrics that differ from the last ones seen. Fails once Raft has stopped. Cancel safe.
    pub async fn changed(&mut self) -> Result<(), RecvError> {
        loop {
            self.metrics.changed().await?;
            if self.update() {
                return Ok(());
            }
        }
    }

    /// Returns whether the metrics have changed.
    fn update(&mut self) -> bool {
        let now = without_contact(&self.metrics.borrow_and_update());
        std::mem::replace(&mut self.seen, now) != self.seen
    }
}

fn without_contact(metrics: &Metrics) -> Metrics {
    Metrics { last_leader_contact: None, ..metrics.clone() }
}
