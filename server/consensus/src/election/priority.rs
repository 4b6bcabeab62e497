//! Leader priorities: checks the followers periodically, and transfers the leadership when [`Preference`] decides to.

use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::MutexGuard;
use quorate_member::wakeups;

use super::preference::{Follower, LeaderState, Preference, Priorities};
use crate::handle::{Core, Handle};
use crate::transport::probe;
use crate::types;

/// Spawns the task that checks once per election timeout, until the handle is dropped.
pub fn start(handle: &Handle, election: Duration) {
    let inner = Arc::downgrade(&handle.0);
    tokio::spawn(async move {
        loop {
            // Shares its wakeup with other timers, but always leaves the followers time to catch up.
            tokio::time::sleep(election / 2 + wakeups::next(election / 2)).await;
            let Some(handle) = inner.upgrade().map(Handle) else { return };
            if let Some(target) = handle.preferred_leader() {
                handle.transfer_to_preferred(target).await;
            }
        }
    });
}

impl Core {
    pub fn priorities(&self) -> Priorities {
        let policy = self.store.policy();
        if !policy.has_leader_priorities() {
            return Priorities::default();
        }
        let members = self.store.member_attributes().into_iter();
        members.map(|(id, attributes)| (id, policy.leader_priority(&attributes.name))).collect()
    }

    /// Locks the preference, and gives it the current priorities.
    pub fn current_preference(&self) -> MutexGuard<'_, Preference> {
        let mut preference = self.preference.lock();
        preference.set_priorities(self.priorities());
        preference
    }
}

impl Handle {
    fn preferred_leader(&self) -> Option<u64> {
        let core = self.core().ok()?;
        let mut preference = core.current_preference();
        if preference.priorities().are_default() || !self.is_leader() {
            return None;
        }
        let leader = LeaderState { term: self.term(), committed: self.committed(), followers: self.followers(core)? };
        // A transfer would interrupt the membership change.
        let is_joint = core.membership().membership().get_joint_config().len() > 1;
        preference.decide(&leader, Instant::now()).filter(|_| !is_joint)
    }

    /// Returns the other voters that respond to heartbeats, or `None` if this member doesn't lead.
    fn followers(&self, core: &Core) -> Option<Vec<Follower>> {
        let matched = core.raft.metrics().borrow_watched().replication.clone()?;
        let (members, alarms, heartbeats) = (core.membership(), core.store.alarms(), &self.0.health.heartbeats);
        let follower = |(id, active_since): (u64, Instant)| {
            let matched = types::position_or_start(matched.get(&id)?.as_ref()).index;
            let has_alarm = alarms.iter().any(|alarm| alarm.member_id == id);
            let has_fault = has_alarm || heartbeats.is_full(id) || heartbeats.has_mismatch(id);
            Some(Follower { id, active_since, progress: matched.min(heartbeats.applied(id)?), has_fault })
        };
        let is_eligible = |id| members.voter_ids().any(|voter| voter == id) && core.transport.is_responsive(id);
        Some(
            core.transport.active_since().into_iter().filter(|(id, _)| is_eligible(*id)).filter_map(follower).collect(),
        )
    }

    async fn transfer_to_preferred(&self, target: u64) {
        // A failed transfer blocks requests for an election timeout. So make sure that the target hasn't hung or begun
        // to shut down since its last heartbeat.
        if !probe::has_acknowledged_entries(&self.0.transport, target).await {
            return;
        }
        let to = format!("{target:x}");
        match self.move_leader(target, self.request_timeout()).await {
            Ok(()) => tracing::info!(to, "transferred leadership to a member with a higher priority"),
            Err(error) => {
                tracing::warn!(to, %error, "failed to transfer leadership to a member with a higher priority")
            }
        }
    }
}
