//! Stops the growth of the data while no quorum has free space.
//!
//! etcd members don't know that, so a Quorate member leads and drops their proposals. An alarm would give their clients
//! a better error, but turns off the permission checks of etcd 3.5.

use std::time::Duration;

use quorate_wal::{Entry, EntryKind};
use tokio::time::Instant;

use super::Driver;
use crate::apply::grows_data;

/// The leader accepts no requests during a transfer.
const TRANSFER_RETRY_INTERVAL: Duration = Duration::from_secs(10);

impl Driver {
    pub(super) fn exchange_disk_states(&self) {
        self.transport.set_disk_full(self.handle.has_full_disk());
        let peers = self.transport.peers().into_iter().map(|(id, peer)| (id, peer.has_full_disk));
        self.handle.set_peer_disks(&self.status, peers);
    }

    pub(super) fn lacks_space_for(&self, proposal: &Entry) -> bool {
        proposal.kind == EntryKind::Normal && self.handle.refuses_growth() && grows_data(&proposal.data)
    }

    pub(super) fn lead_if_disks_are_full(&mut self) {
        if self.handle.refuses_growth()
            && !self.status.is_learner
            && self.transport.peers().get(&self.raft.leader()).is_some_and(|leader| !leader.is_quorate)
            && self.last_transfer.is_none_or(|at| at.elapsed() > TRANSFER_RETRY_INTERVAL)
            // Each member's request would abort the previous one.
            && rand::random_ratio(1, 5)
        {
            tracing::warn!("requesting leadership to refuse puts, because no quorum has free disk space");
            self.last_transfer = Some(Instant::now());
            self.raft.transfer_leadership(self.handle.identity().member_id);
        }
    }
}
