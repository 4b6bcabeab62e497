//! Runtime reconfiguration. The leader validates membership changes and applies them one at a time.
//!
//! A voter is added in two steps. It first joins as a pending voter, a Raft learner, which the current quorum can
//! commit immediately. Once it has caught up, it is promoted automatically (see [`super::promotion`]). Clients see it
//! as a voter from the start, as in etcd, but if it never starts, the cluster keeps its quorum.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::raft::Precondition;
use quorate_backoff::Backoff;
use quorate_config::Url;
use quorate_format::position::Position;
use quorate_member::process_id::ProcessId;
use tonic::Status as GrpcStatus;

use super::logging;
use super::strict::{self, ClusterHealth};
use crate::handle::{Core, Error, Handle, Native};
use crate::transport::probe;
use crate::types::{self, Peer, StoredMembership, TypeConfig};

/// Backoff for polling: a leader may become ready, or be confirmed by a quorum, without a status notification.
const POLL_BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(160));
/// Percentage of the leader's log that a learner must have before it may vote, as in etcd.
const READY_PERCENT: u64 = 90;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    Add { id: u64, peer_urls: Vec<String>, learner: bool },
    Remove(u64),
    Update { id: u64, peer_urls: Vec<String> },
    Promote(u64),
    Replace(Replacement),
}

/// Replaces a member that has lost data with a new member ID at the same peer URLs.
///
/// The former member may have forgotten acknowledged entries and granted votes, so its ID must never return. A voter's
/// replacement is promoted once it has caught up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Replacement {
    pub former_id: u64,
    pub id: u64,
    /// The last entry that the former member knew to be committed.
    pub committed: Position,
    /// Whether the former member is still running. It participates in Raft until it learns of its replacement.
    pub is_running: bool,
    /// Random ID of the process that requests the replacement. The leader uses it to verify that the same process
    /// serves the member's peer URLs. `None` for release 90d04af5, which sends none.
    pub requester: Option<u64>,
}

/// Why a membership change was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("a member with this id exists")]
    IdExists,
    #[error("a member with this id was removed, and its id can't be used again")]
    IdRemoved,
    #[error("a member with one of these peer URLs exists")]
    PeerUrlExists,
    #[error("no member has this id")]
    NotFound,
    #[error("the member is already a voter")]
    NotLearner,
    #[error("the learner has not caught up yet")]
    LearnerNotReady,
    #[error("the cluster has as many learners as --max-learners allows")]
    TooManyLearners,
    #[error("the last voting member can't be removed")]
    LastVoter,
    /// Another process runs as this member. One of them has a copy of the other's data directory.
    #[error("the member is running")]
    Running,
    /// The requester isn't the process at the member's peer URLs, so it may be running on a copy of the data directory.
    #[error("the process that requests the replacement doesn't respond at the member's peer URLs")]
    NotAtPeerUrls,
    #[error("the leader lacks entries that the member knows to be committed: its log ends at entry {last}")]
    CommittedMissing { last: u64 },
    #[error(transparent)]
    Strict(#[from] strict::Refusal),
}

/// The values of `--strict-reconfig-check` and `--max-learners`.
#[derive(Debug, Clone, Copy)]
pub struct ReconfigOptions {
    pub strict: bool,
    pub max_learners: usize,
}

/// Validates and proposes membership changes on the leader.
pub(crate) struct Reconfigurator {
    pub core: Arc<Core>,
    rules: ReconfigOptions,
    /// Locked while the membership changes.
    pub reconfiguring: tokio::sync::Mutex<()>,
    /// Number of leader changes that this member has seen.
    pub leader_changes: Arc<AtomicU64>,
}

/// The leader's next action for a requested membership change.
#[derive(Debug, PartialEq, Eq)]
pub enum ChangeStep {
    /// The change has already been applied.
    Done,
    /// Transfer leadership, so that the next leader removes this member. A leader that removed itself would have to
    /// keep leading until the others learn of it.
    TransferLeadership,
    Write(ChangeMembers<u64, Peer>),
}

/// The inputs from which the leader validates a membership change.
pub struct ChangeContext<'a> {
    pub rules: ReconfigOptions,
    pub membership: &'a StoredMembership,
    /// Whether the new member's ID belongs to a removed member.
    pub is_id_removed: bool,
    /// Whether the learner to promote has nearly all of the Raft log. With `--strict-reconfig-check`, a fresh probe of
    /// the learner must confirm this.
    pub has_caught_up: bool,
    /// Whether the member to replace responds to heartbeats, or is the leader itself.
    pub is_responsive: bool,
    /// Whether the process that requests a replacement is the one serving the member's peer URLs.
    pub is_own_request: bool,
    /// Whether a quorum of the voter set after the change has just responded to a heartbeat. Members that still await
    /// promotion don't count.
    pub keeps_quorum: bool,
    /// Whether this leader has the last entry that the member to replace knows to be committed.
    pub has_committed: bool,
    /// Index of the last entry in this leader's log.
    pub last: u64,
    pub health: ClusterHealth,
}

impl Handle {
    /// Changes the membership, forwarding to the leader if needed. After an error other than a rejection, the outcome
    /// is unknown.
    pub async fn change_members(&self, change: Change) -> Result<(), Error> {
        self.change_members_with_token(change, None).await
    }

    /// Like [`change_members`](Self::change_members), with the client's auth token. An etcd leader checks it again.
    pub fn change_members_with_token(&self, change: Change, token: Option<String>) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let changed = self.change_with_retries(change, token.as_deref());
            tokio::time::timeout(self.0.request_timeout, changed).await.map_err(|_| Error::Timeout)?
        })
    }

    async fn change_with_retries(&self, change: Change, token: Option<&str>) -> Result<(), Error> {
        let mut backoff = POLL_BACKOFF;
        while let Some(mixed) = self.mixed() {
            match mixed.change_members(self, change.clone(), token).await {
                Err(Error::NotLeader) => backoff.wait().await,
                decided => return decided,
            }
        }
        let before = self.core()?.membership();
        let (mut status, mut backoff, mut is_retry) = (self.watch_status(), POLL_BACKOFF, false);
        loop {
            status.mark_unchanged();
            let decided = match self.leader_client() {
                None if self.is_leader() => self.change_members_as_leader(change.clone()).await,
                None => Err(Error::NotLeader),
                Some((leader, mut client)) => {
                    match client.change_member(self.0.transport.change_request(leader, change.clone())).await {
                        Ok(_) => Ok(()),
                        Err(status) => Err(forwarding_error(status)),
                    }
                }
            };
            match decided {
                Err(Error::NotLeader) => {}
                Err(refusal) if is_retry && change.is_already_applied(&refusal, &before) => return Ok(()),
                decided => return decided,
            }
            // Despite "not leader", the attempt may take effect: if the deposed leader had started the change, the next
            // leader completes it. Remember this, in case the retry is rejected as a duplicate.
            is_retry = true;
            tokio::select! {
                Ok(()) = status.changed() => backoff.reset(),
                () = backoff.wait() => {}
            }
        }
    }

    /// Changes the membership without forwarding. Fails unless this member is the leader.
    pub(crate) async fn change_members_as_leader(&self, change: Change) -> Result<(), Error> {
        let promotes = matches!(change, Change::Promote(_));
        // Boxed, because the nested futures would exceed the compiler's recursion limit.
        let changed = Box::pin(self.execute_change(change)).await;
        if promotes {
            let refusal = changed.as_ref().err().map(ToString::to_string);
            self.0.observer.promoted(refusal.as_deref());
        }
        changed
    }

    async fn execute_change(&self, change: Change) -> Result<(), Error> {
        let Native { core, members, .. } = self.native()?;
        let _guard = members.reconfiguring.lock().await;
        // The membership may be stale if this leader has been deposed, or hasn't committed an entry in its term yet.
        core.catch_up_as_leader(self.0.health.is_stalled.subscribe()).await?;
        members.finish_joint_change().await?;
        let membership = core.membership();
        match change.next_step(core.identity.member_id, &membership) {
            ChangeStep::Done => Ok(()),
            ChangeStep::TransferLeadership => {
                members.validate(&change, &membership).await?;
                let successor = self.successor().ok_or(Error::NotLeader)?;
                self.move_leader(successor, core.request_timeout).await?;
                Err(Error::NotLeader)
            }
            ChangeStep::Write(step) => {
                members.validate(&change, &membership).await?;
                members.propose_change(step, &membership).await
            }
        }
    }
}

/// Converts the status of a forwarded membership change into the leader's rejection or a transport error.
fn forwarding_error(status: GrpcStatus) -> Error {
    let Some(mut cause) = std::error::Error::source(&status) else { return Error::from_leader_status(status) };
    loop {
        let io = cause.downcast_ref::<std::io::Error>();
        if io.is_some_and(|error| error.kind() == std::io::ErrorKind::ConnectionRefused) {
            // The leader never got the request, because there was no connection.
            return Error::NotLeader;
        }
        match cause.source() {
            Some(deeper) => cause = deeper,
            None => return Error::LeaderFailed,
        }
    }
}

impl Change {
    /// Decides what the leader `own_id` has to do for this change.
    pub fn next_step(&self, own_id: u64, membership: &StoredMembership) -> ChangeStep {
        if self.is_done(membership) {
            ChangeStep::Done
        } else if *self == Change::Remove(own_id) && membership.voter_ids().count() > 1 {
            ChangeStep::TransferLeadership
        } else {
            ChangeStep::Write(self.clone().into_openraft(membership))
        }
    }

    /// Returns whether this change is a member replacement that has already been applied. The requester retries if the
    /// response is lost.
    fn is_done(&self, membership: &StoredMembership) -> bool {
        let has = |wanted: u64| membership.nodes().any(|(id, _)| *id == wanted);
        matches!(self, Change::Replace(Replacement { former_id, id, .. }) if has(*id) && !has(*former_id))
    }

    /// Returns whether the rejection of a retry shows that an earlier attempt succeeded. `before` is the membership
    /// before the first attempt.
    fn is_already_applied(&self, refusal: &Error, before: &StoredMembership) -> bool {
        let is_reason = |reason: Refusal| matches!(refusal, Error::Change(refusal) if *refusal == reason);
        let node = |id: &u64| before.membership().get_node(id);
        match self {
            Change::Remove(id) => node(id).is_some() && is_reason(Refusal::NotFound),
            Change::Promote(id) => {
                let was_learner =
                    node(id).is_some_and(|node| !node.wants_vote) && before.voter_ids().all(|voter| voter != *id);
                was_learner && is_reason(Refusal::NotLearner)
            }
            Change::Add { .. } | Change::Update { .. } | Change::Replace(_) => false,
        }
    }

    /// Returns the voter set after the change, or `None` if it stays the same.
    pub fn voters_after(&self, membership: &StoredMembership) -> Option<BTreeSet<u64>> {
        let mut voters: BTreeSet<u64> = membership.voter_ids().collect();
        let is_changed = match self {
            Change::Remove(id) | Change::Replace(Replacement { former_id: id, .. }) => voters.remove(id),
            Change::Promote(id) => voters.insert(*id),
            Change::Add { .. } | Change::Update { .. } => false,
        };
        is_changed.then_some(voters)
    }

    fn into_openraft(self, membership: &StoredMembership) -> ChangeMembers<u64, Peer> {
        match self {
            Change::Add { id, peer_urls, learner } => {
                ChangeMembers::AddNodes(BTreeMap::from([(id, Peer { peer_urls, wants_vote: !learner })]))
            }
            Change::Remove(id) if membership.voter_ids().any(|voter| voter == id) => {
                ChangeMembers::RemoveVoters(BTreeSet::from([id]))
            }
            Change::Remove(id) => ChangeMembers::RemoveNodes(BTreeSet::from([id])),
            Change::Update { id, peer_urls } => {
                let wants_vote = membership.membership().get_node(&id).is_some_and(|node| node.wants_vote);
                ChangeMembers::SetNodes(BTreeMap::from([(id, Peer { peer_urls, wants_vote })]))
            }
            Change::Promote(id) => ChangeMembers::AddVoterIds(BTreeSet::from([id])),
            Change::Replace(Replacement { former_id, id, .. }) => {
                let former = membership.membership().get_node(&former_id).cloned().unwrap_or_default();
                let votes = membership.voter_ids().any(|voter| voter == former_id);
                let removed = BTreeSet::from([former_id]);
                ChangeMembers::Batch(vec![
                    if votes { ChangeMembers::RemoveVoters(removed) } else { ChangeMembers::RemoveNodes(removed) },
                    ChangeMembers::AddNodes(BTreeMap::from([(
                        id,
                        Peer { wants_vote: votes || former.wants_vote, ..former },
                    )])),
                ])
            }
        }
    }
}

impl Core {
    pub(crate) fn membership(&self) -> Arc<StoredMembership> {
        self.raft.server_metrics().borrow_watched().membership_config.clone()
    }
}

impl Reconfigurator {
    pub fn new(core: Arc<Core>, rules: ReconfigOptions, leader_changes: Arc<AtomicU64>) -> Self {
        Self { core, rules, reconfiguring: tokio::sync::Mutex::default(), leader_changes }
    }

    /// Leaves joint consensus if a membership change was interrupted between its two entries. Only earlier releases
    /// enter it: a change of one voter takes a single entry.
    pub(crate) async fn finish_joint_change(&self) -> Result<(), Error> {
        let membership = self.core.membership();
        match membership.membership().get_joint_config().as_slice() {
            [_, .., target] => {
                tracing::info!(voters = ?target, "completing an interrupted membership change");
                self.propose_change(ChangeMembers::ReplaceAllVoters(target.clone()), &membership).await
            }
            _ => Ok(()),
        }
    }

    /// Proposes a change. It fails if the membership isn't exactly `membership` any more.
    pub(crate) async fn propose_change(
        &self,
        change: ChangeMembers<u64, Peer>,
        membership: &StoredMembership,
    ) -> Result<(), Error> {
        let unchanged: Precondition<TypeConfig> =
            Precondition::LastMembershipLogId { last_membership_log_id: *membership.log_id() };
        match self.core.raft.change_membership_if(change, false, [unchanged]).await {
            Ok(_) => Ok(()),
            // A new leader may change the membership only once its first entry is committed. Callers retry.
            Err(RaftError::APIError(
                ClientWriteError::ForwardToLeader(_)
                | ClientWriteError::ChangeMembershipError(ChangeMembershipError::UncommittedLeaderLog(_)),
            )) => Err(Error::NotLeader),
            Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::EmptyMembership(_),
            ))) => Err(Error::Change(Refusal::LastVoter)),
            Err(RaftError::APIError(error)) => {
                tracing::warn!(%error, "failed to change the membership");
                Err(Error::LeaderFailed)
            }
            Err(RaftError::Fatal(_)) => Err(Error::Stopped),
        }
    }

    /// Validates a membership change. A new leader first waits until it has heard from enough members.
    async fn validate(&self, change: &Change, membership: &StoredMembership) -> Result<(), Refusal> {
        let mut backoff = POLL_BACKOFF;
        loop {
            let activity_changed = self.core.transport.activity_changed();
            let checked = self.context(change, membership).await.check(change);
            match checked {
                Err(Refusal::Strict(strict::Refusal::Unhealthy)) if self.is_new_leader() => {
                    let _ = tokio::time::timeout(backoff.next_delay(), activity_changed).await;
                }
                checked => {
                    return checked.inspect_err(|refusal| logging::log_rejection(self.core.identity, change, *refusal));
                }
            }
        }
    }

    /// Returns whether this member replaced another leader less than [`strict::HEALTH_INTERVAL`] ago, too recently to
    /// judge peer health.
    fn is_new_leader(&self) -> bool {
        let leader_since = self.core.status.borrow().leader_since;
        let has_known_leaders = self.leader_changes.load(Ordering::Relaxed) > 1;
        has_known_leaders && leader_since.is_some_and(|since| since.elapsed() < strict::HEALTH_INTERVAL)
    }
}

impl ChangeContext<'_> {
    pub fn check(&self, change: &Change) -> Result<(), Refusal> {
        let check_strictly = || match self.rules.strict {
            true => self.check_strictly(change).map_err(Refusal::from),
            false => Ok(()),
        };
        // Same order as etcd: cluster health comes first for an addition, and the member ID for all other changes.
        match change {
            Change::Add { .. } => check_strictly().and_then(|()| self.check_members(change)),
            _ => self.check_members(change).and_then(|()| check_strictly()),
        }
    }

    fn check_members(&self, change: &Change) -> Result<(), Refusal> {
        let membership = self.membership;
        let nodes = || membership.nodes();
        let find = |wanted: u64| nodes().find(|(id, _)| **id == wanted).map(|(_, node)| node);
        let is_voter = |wanted: u64| membership.voter_ids().any(|voter| voter == wanted);
        let is_learner = |wanted: u64, node: &Peer| !is_voter(wanted) && !node.wants_vote;
        let taken = |urls: &[String], except: Option<u64>| {
            let is_taken = |url: &String| urls.iter().any(|wanted| is_same_url(url, wanted));
            nodes().any(|(id, node)| Some(*id) != except && node.peer_urls.iter().any(is_taken))
        };
        match change {
            Change::Add { id, .. } if find(*id).is_some() => Err(Refusal::IdExists),
            Change::Add { .. } if self.is_id_removed => Err(Refusal::IdRemoved),
            Change::Add { peer_urls, .. } if taken(peer_urls, None) => Err(Refusal::PeerUrlExists),
            Change::Add { learner: true, .. }
                if nodes().filter(|(id, node)| is_learner(**id, node)).count() >= self.rules.max_learners =>
            {
                Err(Refusal::TooManyLearners)
            }
            Change::Add { .. } => Ok(()),
            Change::Remove(id) | Change::Update { id, .. } | Change::Promote(id) if find(*id).is_none() => {
                Err(Refusal::NotFound)
            }
            Change::Remove(id) if is_voter(*id) && membership.voter_ids().count() == 1 => Err(Refusal::LastVoter),
            Change::Remove(_) => Ok(()),
            Change::Update { id, peer_urls } if taken(peer_urls, Some(*id)) => Err(Refusal::PeerUrlExists),
            Change::Update { .. } => Ok(()),
            Change::Promote(id) if !find(*id).is_some_and(|node| is_learner(*id, node)) => Err(Refusal::NotLearner),
            Change::Promote(_) if !self.has_caught_up => Err(Refusal::LearnerNotReady),
            Change::Promote(_) => Ok(()),
            Change::Replace(replacement) => self.check_replacement(replacement),
        }
    }

    fn check_replacement(&self, replacement: &Replacement) -> Result<(), Refusal> {
        let &Replacement { former_id, id, is_running, .. } = replacement;
        let has = |wanted: u64| self.membership.nodes().any(|(id, _)| *id == wanted);
        if !has(former_id) {
            return Err(Refusal::NotFound);
        }
        if has(id) {
            return Err(Refusal::IdExists);
        }
        if self.is_id_removed {
            return Err(Refusal::IdRemoved);
        }
        if self.membership.voter_ids().eq([former_id]) {
            return Err(Refusal::LastVoter);
        }
        if is_running {
            // The remaining members must have a quorum without the replaced member.
            self.health.check_remove_voter(former_id)?;
        } else if self.is_responsive {
            return Err(Refusal::Running);
        }
        if !self.is_own_request {
            return Err(Refusal::NotAtPeerUrls);
        }
        // Replacements are automatic, so check the quorum even without `--strict-reconfig-check`.
        self.check_quorum()?;
        if self.has_committed { Ok(()) } else { Err(Refusal::CommittedMissing { last: self.last }) }
    }

    fn check_strictly(&self, change: &Change) -> Result<(), strict::Refusal> {
        let health = &self.health;
        match change {
            Change::Add { learner: true, .. } => health.check_healthy(),
            Change::Add { .. } => health.check_add_voter().and_then(|()| health.check_healthy()),
            Change::Remove(id) if health.voters.contains(id) => health.check_remove_voter(*id).and(self.check_quorum()),
            Change::Remove(_) | Change::Update { .. } => Ok(()),
            Change::Promote(id) => health.check_promote(*id).and(self.check_quorum()),
            // Replacing a member that has lost data is exempt from etcd's strict checks. It doesn't raise the quorum
            // size, and keeping the member would endanger committed writes.
            Change::Replace(_) => Ok(()),
        }
    }

    /// Rejects a change that would leave no active quorum. etcd's checks aren't enough here: they count a newly added
    /// voter immediately, although it can't vote until it has caught up.
    fn check_quorum(&self) -> Result<(), strict::Refusal> {
        if self.keeps_quorum { Ok(()) } else { Err(strict::Refusal::Unhealthy) }
    }
}

impl Reconfigurator {
    async fn context<'a>(&self, change: &Change, membership: &'a StoredMembership) -> ChangeContext<'a> {
        let mut context = ChangeContext {
            rules: self.rules,
            membership,
            is_id_removed: false,
            has_caught_up: false,
            is_responsive: false,
            is_own_request: false,
            keeps_quorum: false,
            has_committed: false,
            last: self.core.wal.last().index,
            health: self.cluster_health(membership),
        };
        match change {
            Change::Add { id, .. } => context.is_id_removed = self.core.store.is_removed_member(*id),
            Change::Promote(id) => {
                context.has_caught_up = self.has_caught_up(*id)
                    && (!self.rules.strict || probe::has_acknowledged_entries(&self.core.transport, *id).await);
            }
            Change::Replace(Replacement { former_id, id, committed, requester, .. }) => {
                context.is_own_request = self.is_own_request(*former_id, *requester).await;
                context.is_id_removed = self.core.store.is_removed_member(*id);
                context.is_responsive =
                    *former_id == self.core.identity.member_id || self.core.transport.is_responsive(*former_id);
                context.has_committed = self.has_committed(*committed);
            }
            Change::Remove(_) | Change::Update { .. } => {}
        }
        // Check the quorum last, so that the result is as fresh as possible.
        if self.rules.strict || matches!(change, Change::Replace(_)) {
            context.keeps_quorum = self.keeps_quorum(change, membership).await;
        }
        context
    }

    /// Returns whether a quorum of the voter set after `change` confirms this member's leadership.
    pub(crate) async fn keeps_quorum(&self, change: &Change, membership: &StoredMembership) -> bool {
        let Some(voters) = change.voters_after(membership) else { return true };
        let Ok((vote, _)) = self.core.own_vote().await else { return false };
        // Check leadership first, because only a leader may send heartbeats.
        types::elected(&vote) == Some(self.core.identity.member_id)
            && self.core.is_followed_by_quorum(vote, &[voters]).await
    }

    /// Verifies that a replacement request comes from the member itself, not from a process with a copy of its data
    /// directory. The process at the member's peer URLs must report the random ID `requester`. Requests without an ID
    /// pass.
    async fn is_own_request(&self, member_id: u64, requester: Option<u64>) -> bool {
        let (transport, Some(nonce)) = (&self.core.transport, requester) else { return true };
        let found = ProcessId::fetch_all(transport.dial(), &transport.urls(member_id), transport.timing().fetch).await;
        found.iter().any(|process| process.nonce == nonce)
    }

    /// Returns whether this member has an entry that another member knows to be committed.
    fn has_committed(&self, committed: Position) -> bool {
        if committed.index <= self.core.wal.purged().index {
            self.core.store.term_of(committed.index).is_none_or(|term| term == committed.term)
        } else {
            self.core.wal.term_of(committed.index) == Some(committed.term)
        }
    }

    fn cluster_health(&self, membership: &StoredMembership) -> ClusterHealth {
        let started = self.core.store.member_attributes().into_iter().filter(|(_, own)| !own.name.is_empty());
        let mut health =
            ClusterHealth::new(self.core.identity.member_id, membership, started.map(|(id, _)| id).collect());
        let is_new_leader = self.is_new_leader();
        for (id, since) in self.core.transport.active_since() {
            health.record_connected(id, since.elapsed(), is_new_leader);
        }
        health
    }

    /// Returns whether a learner or pending voter has nearly all of the Raft log. Works only on the leader.
    pub(crate) fn has_caught_up(&self, id: u64) -> bool {
        let metrics = self.core.raft.metrics();
        let metrics = metrics.borrow_watched();
        let matched = metrics.replication.as_ref().and_then(|replication| replication.get(&id).copied().flatten());
        let (Some(matched), Some(last)) = (matched, metrics.last_log_index) else { return false };
        is_learner_ready(matched.index, last)
    }
}

/// Compares peer URLs, ignoring the case of the host name. Data from etcd or older releases may have it in upper case.
fn is_same_url(one: &str, other: &str) -> bool {
    one == other || Url::parse(one).is_ok_and(|one| Url::parse(other).is_ok_and(|other| one == other))
}

/// Returns whether a learner with match index `matched` is ready for promotion. `last` is the leader's last index.
pub fn is_learner_ready(matched: u64, last: u64) -> bool {
    matched.saturating_mul(100) >= last.saturating_mul(READY_PERCENT)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Membership;

    #[test]
    fn peer_url_comparison_ignores_case_of_host_only() {
        for (one, other, expected) in [
            ("http://M1.Example.com:2380", "http://m1.example.com:2380", true),
            ("http://m1:2380", "https://m1:2380", false),
            ("unix:///run/M1", "unix:///run/m1", false),
            ("http://m1", "http://m1", true),
        ] {
            assert_eq!(is_same_url(one, other), expected, "{one} {other}");
        }
    }

    #[test]
    fn retried_membership_change_is_recognized_as_already_applied() {
        let nodes = [1, 2, 3, 4].map(|id| (id, Peer { peer_urls: Vec::new(), wants_vote: id < 4 }));
        let members = Membership::new(vec![BTreeSet::from([1, 2, 3])], BTreeMap::from(nodes)).unwrap();
        let before = StoredMembership::new(None, members);
        let from_leader = |text: &str| forwarding_error(GrpcStatus::unknown(text));
        for (change, refusal, is_applied) in [
            (Change::Remove(3), Error::Change(Refusal::NotFound), true),
            (Change::Remove(4), from_leader("etcdserver: member not found"), true),
            (Change::Remove(3), Error::Change(Refusal::LastVoter), false),
            (Change::Remove(9), Error::Change(Refusal::NotFound), false),
            (Change::Promote(4), Error::Change(Refusal::NotLearner), true),
            (Change::Promote(4), from_leader("etcdserver: can only promote a learner member"), true),
            (Change::Promote(3), Error::Change(Refusal::NotLearner), false),
        ] {
            assert_eq!(change.is_already_applied(&refusal, &before), is_applied, "{change:?} {refusal}");
        }
    }
}
