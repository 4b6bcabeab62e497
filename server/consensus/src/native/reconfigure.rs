//! Runtime reconfiguration. The leader validates membership changes and applies them one at a time.
//!
//! A voter is added in two steps. It first joins as a pending voter, a Raft learner, which the current quorum can
//! commit immediately. Once it has caught up, it is promoted automatically. Clients see it as a voter from the start,
//! as in etcd, but if it never starts, the cluster keeps its quorum.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use openraft::ChangeMembers;
use quorate_machine::mark;
use quorate_member::process_id::ProcessId;

use super::read_index::ReadIndex;
use crate::adapter::Adapter;
use crate::engine::handle::{Handle, POLL_BACKOFF};
use crate::error::Error;
use crate::local::Local;
use crate::membership::change::{Change, ChangeStep, Refusal, Replacement};
use crate::membership::rules::{ChangeContext, is_learner_ready};
use crate::membership::{logging, strict};
use crate::transport::probe;
use crate::types::{self, Membership, StoredMembership};

/// Validates and proposes membership changes on the leader.
pub struct Reconfigurator {
    raft: Arc<Adapter>,
    local: Arc<Local>,
    reads: Arc<ReadIndex>,
    /// Locked while the membership changes.
    reconfiguring: tokio::sync::Mutex<()>,
}

impl Reconfigurator {
    pub fn new(raft: Arc<Adapter>, local: Arc<Local>, reads: Arc<ReadIndex>) -> Self {
        Self { raft, local, reads, reconfiguring: tokio::sync::Mutex::default() }
    }

    /// Changes the membership without forwarding. Fails unless this member is the leader.
    pub async fn change(&self, handle: &Handle, change: Change) -> Result<(), Error> {
        let promotes = matches!(change, Change::Promote(_));
        // Boxed, because the nested futures would exceed the compiler's recursion limit.
        let changed = Box::pin(self.execute_change(handle, change)).await;
        if promotes {
            let refusal = changed.as_ref().err().map(ToString::to_string);
            self.local.observer.promoted(refusal.as_deref());
        }
        changed
    }

    async fn execute_change(&self, handle: &Handle, change: Change) -> Result<(), Error> {
        let guard = self.reconfiguring.lock().await;
        // The membership may be stale if this leader has been deposed, or hasn't committed an entry in its term yet.
        self.reads.catch_up_as_leader().await?;
        // A pending change may still be discarded, so it justifies neither success nor a refusal.
        while self.is_pending(&self.raft.membership()) {
            tokio::time::sleep(self.local.transport.timing().heartbeat).await;
            self.reads.catch_up_as_leader().await?;
        }
        self.finish_joint_change().await?;
        let membership = self.raft.membership();
        match change.next_step(self.local.identity.member_id, &membership) {
            ChangeStep::Done => Ok(()),
            ChangeStep::TransferLeadership => {
                self.validate(&change, &membership).await?;
                mark!("raft: leader transfers leadership before its removal");
                let successor = handle.engine().successor().ok_or(Error::NotLeader)?;
                handle.move_leader(successor, self.local.request_timeout).await?;
                if handle.leader() == successor {
                    return Err(Error::NotLeader);
                }
                // The successor may be forwarding its own removal to this member.
                drop(guard);
                // The successor hasn't reached this member, so a retry here would find no leader.
                self.local.transport.change_members(successor, change).await
            }
            ChangeStep::Write(step) => {
                self.validate(&change, &membership).await?;
                self.raft.propose_change(step, &membership).await
            }
        }
    }

    /// Leaves joint consensus, or promotes one pending voter that has caught up.
    pub async fn complete_changes(&self) -> Result<(), Error> {
        // A client's change that holds the lock completes any joint consensus itself.
        let Ok(_guard) = self.reconfiguring.try_lock() else { return Ok(()) };
        let membership = self.raft.membership();
        if membership.membership().get_joint_config().len() > 1 {
            self.reads.catch_up_as_leader().await?;
            return self.finish_joint_change().await;
        }
        if self.is_pending(&membership) {
            return Ok(());
        }
        let is_ready = |id| self.has_caught_up(id) && self.local.transport.is_responsive(id);
        match next_voter(membership.membership(), is_ready) {
            // The member may have exited or lost its data since it caught up. Promoting it would add an unavailable
            // voter.
            Some(id)
                if probe::has_acknowledged_entries(&self.local.transport, id).await
                    && self.keeps_quorum(&Change::Promote(id), &membership).await =>
            {
                tracing::info!(member_id = format!("{id:x}"), "promoting a member that has caught up to voter");
                self.raft.propose_change(ChangeMembers::AddVoterIds(BTreeSet::from([id])), &membership).await
            }
            _ => Ok(()),
        }
    }

    fn is_pending(&self, membership: &StoredMembership) -> bool {
        types::position_or_start(membership.log_id().as_ref()).index > self.local.applied.borrow().index
    }

    /// Leaves joint consensus if a membership change was interrupted between its two entries. A change of one voter
    /// takes a single entry, but a stored log of 0.1 can end in joint consensus.
    async fn finish_joint_change(&self) -> Result<(), Error> {
        debug_assert!(self.reconfiguring.try_lock().is_err(), "membership changes run one at a time");
        let membership = self.raft.membership();
        match membership.membership().get_joint_config().as_slice() {
            [_, .., target] => {
                mark!("raft: joint consensus of earlier release is left");
                tracing::info!(voters = ?target, "completing an interrupted membership change");
                self.raft.propose_change(ChangeMembers::ReplaceAllVoters(target.clone()), &membership).await
            }
            _ => Ok(()),
        }
    }

    /// Validates a membership change. A new leader first waits until it has heard from enough members.
    async fn validate(&self, change: &Change, membership: &StoredMembership) -> Result<(), Refusal> {
        let mut backoff = POLL_BACKOFF;
        loop {
            let activity_changed = self.local.transport.activity_changed();
            let checked = self.context(change, membership).await.check(change);
            match checked {
                Err(Refusal::Strict(strict::Refusal::Unhealthy)) if self.is_new_leader() => {
                    let _ = tokio::time::timeout(backoff.next_delay(), activity_changed).await;
                }
                checked => {
                    return checked
                        .inspect_err(|refusal| logging::log_rejection(self.local.identity, change, *refusal));
                }
            }
        }
    }

    /// Returns whether this member replaced another leader less than [`strict::HEALTH_INTERVAL`] ago, too recently to
    /// judge peer health.
    fn is_new_leader(&self) -> bool {
        let leader_since = self.local.status.borrow().leader_since;
        let has_known_leaders = self.local.leader_changes.load(Ordering::Relaxed) > 1;
        has_known_leaders && leader_since.is_some_and(|since| since.elapsed() < strict::HEALTH_INTERVAL)
    }

    async fn context<'a>(&self, change: &Change, membership: &'a StoredMembership) -> ChangeContext<'a> {
        let connected = self.local.transport.active_since();
        let mut context = self.local.change_context(change, membership, connected, self.is_new_leader());
        match change {
            Change::Promote(id) => {
                context.has_caught_up = self.has_caught_up(*id)
                    && (!self.local.rules.strict || probe::has_acknowledged_entries(&self.local.transport, *id).await);
            }
            Change::Replace(Replacement { former_id, committed, requester, .. }) => {
                context.is_own_request = self.is_own_request(*former_id, *requester).await;
                context.is_responsive =
                    *former_id == self.local.identity.member_id || self.local.transport.is_responsive(*former_id);
                context.has_committed = self.local.has_committed(*committed);
            }
            Change::Add { .. } | Change::Remove(_) | Change::Update { .. } => {}
        }
        // Check the quorum last, so that the result is as fresh as possible.
        if self.local.rules.strict || matches!(change, Change::Replace(_)) {
            context.keeps_quorum = self.keeps_quorum(change, membership).await;
        }
        context
    }

    /// Returns whether a quorum of the voter set after `change` confirms this member's leadership.
    async fn keeps_quorum(&self, change: &Change, membership: &StoredMembership) -> bool {
        let Some(voters) = change.voters_after(membership) else { return true };
        let Ok((vote, _)) = self.raft.own_vote().await else { return false };
        // Check leadership first, because only a leader may send heartbeats.
        types::elected(&vote) == Some(self.local.identity.member_id)
            && self.reads.is_followed_by_quorum(vote, &[voters]).await
    }

    /// Verifies that a replacement request comes from the member itself, not from a process with a copy of its data
    /// directory. The process at the member's peer URLs must report the random ID `requester`. Requests without an ID
    /// pass.
    async fn is_own_request(&self, member_id: u64, requester: Option<u64>) -> bool {
        let (transport, Some(nonce)) = (&self.local.transport, requester) else { return true };
        let found = ProcessId::fetch_all(transport.dial(), &transport.urls(member_id), transport.timing().fetch).await;
        found.iter().any(|process| process.nonce == nonce)
    }

    /// Returns whether a learner or pending voter has nearly all of the Raft log. Works only on the leader.
    fn has_caught_up(&self, id: u64) -> bool {
        let matched = self.raft.matched().and_then(|matched| *matched.get(&id)?);
        matched.is_some_and(|matched| is_learner_ready(types::position(&matched).index, self.raft.last_index()))
    }
}

/// Returns the pending voters: members that were added as voters, but remain Raft learners until they have caught up.
pub fn pending_voters(members: &Membership) -> impl Iterator<Item = u64> {
    let is_voter = |id: u64| members.voter_ids().any(|voter| voter == id);
    members.nodes().filter(move |(id, node)| node.wants_vote && !is_voter(**id)).map(|(id, _)| *id)
}

/// Returns the first member that was added as a voter, still awaits promotion, and satisfies `is_ready`.
pub fn next_voter(members: &Membership, is_ready: impl Fn(u64) -> bool) -> Option<u64> {
    pending_voters(members).find(|id| is_ready(*id))
}
