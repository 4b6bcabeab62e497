//! Logs `peer became active` and `peer became inactive`, on leaders and followers. Users alert on these etcd messages.
//! Bitnami's start script waits for `established TCP streaming connection with remote peer`.
//! The metrics of active and disconnected peers change with these lines.
//!
//! Any contact with a peer counts here. Quorum decisions are stricter, and count only responses to a leader's appends.

use std::collections::HashMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::error::RPCError;
use parking_lot::Mutex;

use crate::observer::Observer;
use crate::types::TypeConfig;

pub fn log_active(own_id: u64, peer: u64) {
    tracing::info!(peer_id = format!("{peer:x}"), "peer became active");
    tracing::info!(
        stream_reader_type = "stream Message",
        local_member_id = format!("{own_id:x}"),
        remote_peer_id = format!("{peer:x}"),
        "established TCP streaming connection with remote peer"
    );
}

pub fn log_inactive(peer: u64, error: impl Display) {
    tracing::warn!(peer_id = format!("{peer:x}"), %error, "peer became inactive (message send to peer failed)");
}

pub fn log_unhealthy(peer: u64, error: impl Display) {
    tracing::warn!(remote_peer_id = format!("{peer:x}"), %error, "prober detected unhealthy status");
}

pub fn log_foreign_cluster(own: u64, other: u64) {
    tracing::warn!(
        error = "cluster ID mismatch",
        "waiting for the other members: those at their addresses belong to cluster {other:x}, and this member to \
         cluster {own:x}. If the whole cluster is being restored, this ends when the others are restored too. \
         Otherwise, this data directory belongs to another cluster, or this member first started with another \
         --initial-cluster or --initial-cluster-token"
    );
}

pub struct ActivityLog {
    own_id: u64,
    /// How long a peer's RPCs may time out before it counts as inactive.
    timeout: Duration,
    /// The last contact with each active peer. Never locked while logging, because log output can block.
    last_contact: Mutex<HashMap<u64, Instant>>,
    observer: Arc<dyn Observer>,
}

impl ActivityLog {
    pub fn new(own_id: u64, timeout: Duration, observer: Arc<dyn Observer>) -> Self {
        Self { own_id, timeout, last_contact: Mutex::default(), observer }
    }

    /// Records a request or response from the peer.
    pub fn on_contact(&self, peer: u64) {
        let mut last_contact = self.last_contact.lock();
        if last_contact.insert(peer, Instant::now()).is_none() {
            self.observer.active(peer, true);
            drop(last_contact);
            log_active(self.own_id, peer);
        }
    }

    pub fn on_unreachable(&self, peer: u64, error: impl Display) {
        let mut last_contact = self.last_contact.lock();
        if last_contact.remove(&peer).is_some() {
            self.observer.active(peer, false);
            drop(last_contact);
            log_inactive(peer, error);
        }
    }

    pub fn on_rpc_result(&self, peer: u64, error: Option<&RPCError<TypeConfig>>) {
        match error {
            None => self.on_contact(peer),
            Some(error @ RPCError::Unreachable(_)) => self.on_unreachable(peer, error),
            Some(error) => self.on_failure(peer, error),
        }
    }

    /// Records a failure that makes the peer inactive only if there was no recent contact.
    pub fn on_failure(&self, peer: u64, error: impl Display) {
        let has_timed_out = self.last_contact.lock().get(&peer).is_some_and(|at| at.elapsed() >= self.timeout);
        if has_timed_out {
            self.on_unreachable(peer, error);
        }
    }

    pub fn active_peers(&self) -> Vec<u64> {
        self.last_contact.lock().keys().copied().collect()
    }

    /// Forgets removed members.
    pub fn retain(&self, is_member: impl Fn(&u64) -> bool) {
        for (peer, _) in self.last_contact.lock().extract_if(|peer, _| !is_member(peer)) {
            self.observer.active(peer, false);
        }
    }
}

#[cfg(test)]
mod tests {
    use openraft::error::NetworkError;
    use quorate_telemetry::capture;

    use super::*;
    use crate::observer::NoopObserver;

    #[test]
    fn only_changes_of_peer_activity_are_logged() {
        let log = ActivityLog::new(1, Duration::MAX, Arc::new(NoopObserver));
        assert!(capture::lines(|| log.on_unreachable(2, "never started")).is_empty());
        assert_eq!(capture::lines(|| (0..2).for_each(|_| log.on_contact(2))).len(), 2);
        assert_eq!(capture::lines(|| (0..2).for_each(|_| log.on_unreachable(2, "refused"))).len(), 1);
    }

    #[test]
    fn slow_peer_becomes_inactive_only_after_timeout() {
        let error = RPCError::Network(NetworkError::from_string("timed out"));
        for (timeout, lines) in [(Duration::MAX, 0), (Duration::ZERO, 1)] {
            let log = ActivityLog::new(1, timeout, Arc::new(NoopObserver));
            log.on_contact(2);
            assert_eq!(capture::lines(|| log.on_rpc_result(2, Some(&error))).len(), lines);
        }
    }
}
