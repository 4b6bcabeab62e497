//! Detects whether the leader that Raft reports is still reachable.
//!
//! In openraft, a leader continues to lead when it doesn't reach a quorum, and a follower remembers its leader until
//! there is a new one. The data stays safe, because nothing is acknowledged meanwhile. But clients, probes and alerts
//! must learn that there is no leader, as with etcd.

use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::Instant as _;
use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftMetrics;
use parking_lot::Mutex;

use crate::types::TypeConfig;

/// Monitor of the leader's latest messages and answers.
pub struct Contact {
    own: u64,
    metrics: WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>,
    /// Time of the last call from a leader.
    heard: Arc<Mutex<Instant>>,
    election: Duration,
}

impl Contact {
    pub fn new(
        own: u64,
        metrics: WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>,
        heard: Arc<Mutex<Instant>>,
        election: Duration,
    ) -> Self {
        Self { own, metrics, heard, election }
    }

    /// Returns the time between two checks.
    pub fn pace(&self) -> Duration {
        self.election / 10
    }

    pub fn is_alive(&self, leader: u64) -> bool {
        if leader != self.own {
            // Heartbeats are late when CPUs are busy, so this allows a little more time than passes before an
            // election.
            return self.heard.lock().elapsed() < self.election * 3 / 2;
        }
        let metrics = self.metrics.borrow_watched();
        let is_alone = metrics.membership_config.voter_ids().count() == 1;
        // `None` means that this member was elected a moment ago.
        is_alone || metrics.last_quorum_acked.is_none_or(|acked| acked.into_inner().elapsed() < self.election)
    }
}
