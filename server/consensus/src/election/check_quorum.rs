//! CheckQuorum: detects a leader that has lost its quorum, or that a follower no longer hears from.
//!
//! An openraft leader doesn't step down without a quorum, and a follower remembers its leader until there is a new one.
//! This is safe, because nothing is acknowledged meanwhile. But clients, probes and alerts must see "no leader", as
//! with etcd.

use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::Instant as _;
use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftMetrics;
use parking_lot::Mutex;

use crate::types::TypeConfig;

/// Judges the leader's liveness by its last RPC (on a follower) or its last quorum acknowledgement (on the leader).
pub struct CheckQuorum {
    own_id: u64,
    metrics: WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>,
    /// Time of the last RPC from a leader.
    last_leader_contact: Arc<Mutex<Instant>>,
    election: Duration,
}

impl CheckQuorum {
    pub fn new(
        own_id: u64,
        metrics: WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>,
        last_leader_contact: Arc<Mutex<Instant>>,
        election: Duration,
    ) -> Self {
        Self { own_id, metrics, last_leader_contact, election }
    }

    pub fn check_interval(&self) -> Duration {
        self.election / 10
    }

    /// Returns how long the leader is sure to count as alive without further contact, or `None` if it is unresponsive.
    pub fn alive_for(&self, leader: u64) -> Option<Duration> {
        if leader != self.own_id {
            // Busy CPUs delay heartbeats, so allow somewhat more than an election timeout.
            return (self.election * 3 / 2).checked_sub(self.last_leader_contact.lock().elapsed());
        }
        let metrics = self.metrics.borrow_watched();
        if metrics.membership_config.voter_ids().count() == 1 {
            return Some(self.election);
        }
        match metrics.last_quorum_acked {
            Some(acked) => self.election.checked_sub(acked.into_inner().elapsed()),
            // This member was elected a moment ago.
            None => Some(Duration::ZERO),
        }
    }
}
