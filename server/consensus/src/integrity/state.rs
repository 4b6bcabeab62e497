//! State of the integrity checks: the peers' acknowledgements, and their reports about this member.

use std::sync::Arc;

use quorate_wal::Wal;
use tokio::sync::watch;

use super::acknowledged::{Acknowledged, Acknowledgements, LeaderTerms};
use super::heartbeat_state::HeartbeatState;
use crate::headers::{ACKNOWLEDGED_HEADER, REMOVED_HEADER};

/// Safety state shared by the peer client and server. The default value is for a process that hasn't started Raft.
#[derive(Default)]
pub struct Integrity {
    pub leader_terms: LeaderTerms,
    /// The last entry that each peer has acknowledged. Kept here, because openraft creates several RPC clients per
    /// peer.
    pub acknowledged: Acknowledgements,
    removed: watch::Sender<bool>,
    rejected_snapshots: watch::Sender<u64>,
    reported_term: watch::Sender<Acknowledged>,
    heartbeats: Option<Arc<HeartbeatState>>,
    wal: Option<Wal>,
}

impl Integrity {
    /// Creates the state, and recalls from the WAL which leader this member last followed, and in which term. If that
    /// leader loses data and campaigns for the same term again, this member can then reject it.
    pub fn new(own_id: u64, wal: Wal, heartbeats: Arc<HeartbeatState>) -> Self {
        let leader_terms = LeaderTerms::default();
        if let Some(state) = wal.state().filter(|state| state.vote_committed && state.vote != own_id) {
            leader_terms.record(state.vote, state.term);
        }
        Self { leader_terms, heartbeats: Some(heartbeats), wal: Some(wal), ..Self::default() }
    }

    pub fn heartbeats(&self) -> Option<&HeartbeatState> {
        self.heartbeats.as_deref()
    }

    pub fn wal(&self) -> Option<&Wal> {
        self.wal.as_ref()
    }

    /// Handles a peer's rejection of an RPC. Its metadata may report that this member was removed, or that it was
    /// leader in a term that it no longer has on disk. One peer's report of a removal is enough, because removals are
    /// permanent.
    pub fn on_rejection(&self, status: &tonic::Status) {
        if status.metadata().contains_key(REMOVED_HEADER) {
            self.mark_removed();
        }
        let reported = status.metadata().get(ACKNOWLEDGED_HEADER).and_then(|value| value.to_str().ok());
        if let Some(reported) = reported.and_then(Acknowledged::from_header) {
            self.reported_term.send_replace(reported);
        }
    }

    pub fn mark_removed(&self) {
        self.removed.send_replace(true);
    }

    pub fn record_rejected_snapshot(&self, target: u64, status: &tonic::Status) {
        tracing::error!(
            remote_peer_id = format!("{target:x}"),
            reason = status.message(),
            "a member could not read the snapshot it received"
        );
        self.rejected_snapshots.send_modify(|count| *count += 1);
    }

    /// Becomes true once this member has been removed from the cluster.
    pub fn removed(&self) -> watch::Receiver<bool> {
        self.removed.subscribe()
    }

    /// Counts snapshots from this member that others couldn't read.
    pub fn rejected_snapshots(&self) -> watch::Receiver<u64> {
        self.rejected_snapshots.subscribe()
    }

    /// The highest term in which peers report that this member was leader. After data loss, it may exceed the local
    /// term.
    pub fn reported_term(&self) -> watch::Receiver<Acknowledged> {
        self.reported_term.subscribe()
    }
}
