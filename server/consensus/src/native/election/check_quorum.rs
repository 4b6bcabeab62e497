//! CheckQuorum: detects a leader that has lost its quorum, or that a follower no longer hears from.
//!
//! An openraft leader doesn't step down without a quorum, and a follower remembers its leader until there is a new one.
//! This is safe, because nothing is acknowledged meanwhile. But clients, probes and alerts must see "no leader", as
//! with etcd.

use std::sync::Arc;
use std::time::Duration;

use quorate_member::wakeups;
use tokio::sync::watch;

use crate::adapter::role::RoleWatch;
use crate::local::Local;
use crate::status::{self, Status};

/// Starts a task that updates the status from openraft's metrics, until Raft shuts down.
pub fn start(sender: watch::Sender<Status>, mut role: RoleWatch, local: Arc<Local>) {
    status::update(&sender, role.status(), local.identity, &local.leader_changes);
    tokio::spawn(async move {
        let mut idle = Duration::ZERO;
        loop {
            let pause = wakeups::after(idle, local.transport.timing().rpc / 10);
            let has_changed = match tokio::time::timeout(pause, role.changed()).await {
                Ok(Ok(())) => true,
                Ok(Err(_)) => return,
                // Recheck on timeout too: the leader may have become unresponsive, or responsive again.
                Err(_) => false,
            };
            let mut now = role.status();
            let alive_for = alive_for(now.leader, &role, &local);
            if alive_for.is_none() {
                now.leader = 0;
            }
            // Recheck soon after a change, because openraft publishes the quorum's acknowledgements separately.
            idle = alive_for.filter(|_| !has_changed).unwrap_or_default();
            status::update(&sender, now, local.identity, &local.leader_changes);
        }
    });
}

/// Returns how long the leader is sure to count as alive without further contact, or `None` if it is unresponsive.
fn alive_for(leader: u64, role: &RoleWatch, local: &Local) -> Option<Duration> {
    let election = local.transport.timing().rpc;
    if leader != local.identity.member_id {
        // Busy CPUs delay heartbeats, so allow somewhat more than an election timeout.
        return (election * 3 / 2).checked_sub(local.last_leader_contact.lock().elapsed());
    }
    // Without any contact, this member was elected a moment ago.
    role.since_quorum_contact().map_or(Some(Duration::ZERO), |since| election.checked_sub(since))
}
