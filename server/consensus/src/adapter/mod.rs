//! All calls to openraft. `docs/adr/0001-consensus-openraft.md` lists what they assume, and `contract` tests that.

pub(crate) mod config;
pub(crate) mod role;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::Stream;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, Fatal, LinearizableReadError, RaftError};
use openraft::network::{NetSnapshot, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, Precondition, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use openraft::vote::leader_id_std::CommittedLeaderId;
use openraft::{ChangeMembers, Instant as _, Raft, ReadPolicy};
use quorate_format::position::Position;
use quorate_store::apply;
use role::RoleWatch;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot, watch};
use tokio::time::Instant;

use crate::error::{Error, StartError};
use crate::membership::change::Refusal;
use crate::options::Options;
use crate::storage::checkpoint::{Snapshot, SnapshotDir};
use crate::storage::log_store::LogStore;
use crate::storage::state_machine::StateMachine;
use crate::transport::NO_MEMBER;
use crate::types::{self, LogId, Peer, Proposal, Reply, StoredMembership, TypeConfig, Vote, WriteResponder};

/// openraft's queue counts only entries. On a slow disk, it would fill with those of clients that have timed out.
const MAX_UNCOMMITTED_BYTES: usize = 32 << 20;
/// For these, openraft's limit of 65,536 entries is enough.
const SMALL_PROPOSAL_BYTES: usize = 512;

/// The error of an openraft instance that has stopped.
pub type Stopped = Fatal<TypeConfig>;

impl From<Stopped> for Error {
    fn from(_: Stopped) -> Self {
        Self::Stopped
    }
}

pub struct Adapter {
    raft: Raft<TypeConfig, StateMachine>,
    vote_synced: watch::Receiver<Instant>,
    uncommitted: Arc<Semaphore>,
}

impl Adapter {
    pub async fn start(
        options: &Options,
        transport: impl RaftNetworkFactory<TypeConfig, Network: NetSnapshot<TypeConfig, SnapshotData = SnapshotDir>>,
        log: LogStore,
        machine: StateMachine,
    ) -> Result<Self, StartError> {
        let vote_synced = log.vote_synced();
        let raft =
            Raft::new(options.identity.member_id, Arc::new(config::config(options)?), transport, log, machine).await;
        Ok(Self {
            raft: raft.map_err(|error| StartError::Start(error.to_string()))?,
            vote_synced,
            uncommitted: Arc::new(Semaphore::new(MAX_UNCOMMITTED_BYTES)),
        })
    }

    pub fn watch_role(&self) -> RoleWatch {
        RoleWatch::new(&self.raft)
    }

    /// Returns the newest membership in the log.
    pub fn membership(&self) -> Arc<StoredMembership> {
        self.raft.server_metrics().borrow_watched().membership_config.clone()
    }

    /// Returns the newest membership in the log, and the newest committed one.
    pub fn memberships(&self) -> [Arc<StoredMembership>; 2] {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        [metrics.membership_config.clone(), metrics.committed_membership_config.clone()]
    }

    /// Asks openraft's task, because its metrics can lag.
    pub async fn vote_and_membership(&self) -> Result<(Vote, Arc<StoredMembership>), Stopped> {
        self.raft.with_raft_state(|state| (*state.vote_ref(), state.membership_state.effective().clone())).await
    }

    /// Returns this member's vote, and the time since that became durable or the member last heard from its leader.
    pub async fn own_vote(&self) -> Result<(Vote, Duration), Stopped> {
        let read_state = |state: &openraft::RaftState<TypeConfig>| {
            (*state.vote_ref(), state.vote_last_modified().map(|modified| modified.elapsed()).unwrap_or_default())
        };
        let (vote, since_modified) = self.raft.with_raft_state(read_state).await?;
        Ok((vote, since_modified.min(self.vote_synced.borrow().elapsed())))
    }

    pub fn committed(&self) -> u64 {
        types::position_or_start(self.raft.metrics().borrow_watched().local_committed.as_ref()).index
    }

    pub fn last_index(&self) -> u64 {
        self.raft.metrics().borrow_watched().last_log_index.map_or(0, |index| index + 1)
    }

    pub fn snapshot_index(&self) -> u64 {
        types::position_or_start(self.raft.metrics().borrow_watched().snapshot.as_ref()).index
    }

    /// Returns the last entry that each member is known to have. `None` unless this member leads.
    pub fn matched(&self) -> Option<BTreeMap<u64, Option<LogId>>> {
        self.raft.metrics().borrow_watched().replication.clone()
    }

    pub async fn campaign(&self, pre_vote: bool) -> Result<(), Stopped> {
        self.raft.trigger().elect(pre_vote).await
    }

    /// Switches openraft's election timer. Only that timer makes a leader campaign after a failed transfer.
    pub fn set_election_timer(&self, is_enabled: bool) {
        if self.raft.runtime_config().is_elect_enabled() != is_enabled {
            self.raft.runtime_config().elect(is_enabled);
        }
    }

    pub fn has_heartbeat_timer(&self) -> bool {
        self.raft.runtime_config().is_heartbeat_enabled()
    }

    pub fn set_heartbeat_timer(&self, is_enabled: bool) {
        if self.has_heartbeat_timer() != is_enabled {
            self.raft.runtime_config().heartbeat(is_enabled);
        }
    }

    /// Drops the leader lease, so that this member can vote for another candidate immediately.
    pub async fn forget_leader(&self, leader: Vote) -> Result<(), Stopped> {
        // A leadership transfer to a nonexistent member has no other effect.
        self.on_transfer(TransferLeaderRequest::new(leader, NO_MEMBER, None)).await.map(drop)
    }

    /// Starts a leadership transfer. For the rest of its term, this leader accepts no requests and sends no heartbeats.
    pub async fn transfer_leader(&self, target: u64) -> Result<(), Stopped> {
        self.raft.trigger().transfer_leader(target).await
    }

    /// Appends a request if this member leads, and if given, `in_term`. Returns the result of applying it.
    ///
    /// After `NotLeader`, the request never entered the log. After `LeaderFailed`, it may or may not be committed.
    pub async fn append(&self, data: Bytes, in_term: Option<u64>) -> Result<apply::Response, Error> {
        let (responder, decided) = WriteResponder::new(false, self.reserve(&data).await);
        match in_term.map(|term| CommittedLeaderId::new(term.saturating_sub(1))) {
            Some(leader) => self.raft.write(Proposal(data)).with_leader(leader).responder(responder).await?,
            None => self.raft.client_write_ff(Proposal(data), Some(responder)).await?,
        }
        match decided.await.ok().flatten().ok_or(Error::Stopped)?.map(|response| response.data) {
            Ok(Reply(Some(outcome))) => Ok(outcome?),
            Err(ClientWriteError::ForwardToLeader(_)) => Err(Error::NotLeader),
            // The entry was discarded. The other cases don't occur for a request.
            Ok(Reply(None)) | Err(_) => Err(Error::LeaderFailed),
        }
    }

    /// Like [`append`](Self::append), but returns once the request is committed, even if this member's store hangs.
    pub async fn commit(&self, data: Bytes) -> Result<(), Error> {
        let (responder, decided) = WriteResponder::new(true, self.reserve(&data).await);
        self.raft.client_write_ff(Proposal(data), Some(responder)).await?;
        match decided.await.map_err(|_| Error::Stopped)? {
            None | Some(Ok(_)) => Ok(()),
            Some(Err(ClientWriteError::ForwardToLeader(_))) => Err(Error::NotLeader),
            Some(Err(_)) => Err(Error::LeaderFailed),
        }
    }

    async fn reserve(&self, data: &[u8]) -> Option<OwnedSemaphorePermit> {
        let bytes = (data.len() > SMALL_PROPOSAL_BYTES).then_some(data.len().min(MAX_UNCOMMITTED_BYTES))?;
        self.uncommitted.clone().acquire_many_owned(bytes as u32).await.ok()
    }

    /// Waits until this member has applied entries of a later term than `term`, and has delivered their outcomes.
    pub async fn applied_beyond(&self, term: u64) {
        // The position is published before the outcomes are delivered, so this uses openraft's metrics. They are
        // exact here, because a term starts with a blank entry, which is never detached.
        let mut metrics = self.raft.metrics();
        while types::position_or_start(metrics.borrow_and_update().last_applied.as_ref()).term <= term {
            if metrics.changed().await.is_err() {
                return;
            }
        }
    }

    /// Returns this leader's term, and the later of its commit index and its first entry. A deposed leader can succeed,
    /// so only a quorum's later confirmation makes this a read index.
    pub async fn unconfirmed_read_index(&self) -> Result<Position, Error> {
        match self.read_position(ReadPolicy::LeaseRead).await {
            // The leader lease has expired, and only openraft's own heartbeats renew it. `ReadIndex` sends them.
            Err(Error::Timeout) => self.read_position(ReadPolicy::ReadIndex).await,
            position => position,
        }
    }

    async fn read_position(&self, policy: ReadPolicy) -> Result<Position, Error> {
        match self.raft.get_read_linearizer(policy).await {
            Ok(linearizer) => Ok(types::position(linearizer.read_log_id().log_id())),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_))) => Err(Error::NotLeader),
            Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => Err(Error::Timeout),
            Err(RaftError::Fatal(_)) => Err(Error::Stopped),
        }
    }

    /// Proposes a change. It fails if the membership isn't exactly `membership` any more.
    pub async fn propose_change(
        &self,
        change: ChangeMembers<u64, Peer>,
        membership: &StoredMembership,
    ) -> Result<(), Error> {
        let unchanged: Precondition<TypeConfig> =
            Precondition::LastMembershipLogId { last_membership_log_id: *membership.log_id() };
        match self.raft.change_membership_if(change, false, [unchanged]).await {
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

    pub async fn take_snapshot(&self) -> Result<(), Stopped> {
        self.raft.trigger().snapshot().await
    }

    /// Purges the entries through `index` that are in the last snapshot, once no append stream needs them.
    pub async fn purge_through(&self, index: u64) -> Result<(), Stopped> {
        let Some(zero_based) = index.checked_sub(1) else { return Ok(()) };
        self.raft.trigger().purge_log(zero_based).await
    }

    /// Takes a snapshot, and then purges all entries that were applied before this call.
    pub async fn purge_applied_log(&self) -> Result<(), Stopped> {
        let mut metrics = self.raft.metrics();
        let Some(applied) = metrics.borrow_watched().last_applied else { return Ok(()) };
        self.take_snapshot().await?;
        while metrics.borrow_and_update().snapshot < Some(applied) && metrics.changed().await.is_ok() {}
        self.raft.trigger().purge_log(applied.index).await
    }

    pub fn on_appends(
        &self,
        appends: impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + 'static,
    ) -> impl Stream<Item = Result<AppendResult<TypeConfig>, Stopped>> + Send + 'static {
        self.raft.stream_append(appends)
    }

    /// Responds to a heartbeat as soon as openraft has accepted its sender as leader.
    ///
    /// openraft's response can wait for the disk, as after a leader change or during a snapshot installation. But a
    /// heartbeat only confirms leadership, and waiting for a slow disk would cost the leader its quorum.
    pub async fn on_append(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendResult<TypeConfig>, Stopped> {
        let (leader, is_heartbeat) = (request.vote, request.entries.is_empty());
        let appended = self.raft.append_entries(request);
        // Checks whether Raft has accepted the sender as leader, without waiting for the disk. Raft sees the append
        // before this query, because the biased `select!` below polls the append first.
        let follows = async {
            let (sender, follows) = oneshot::channel();
            let read_state = move |state: &openraft::RaftState<TypeConfig>| {
                // The receiver is gone if the append has already completed.
                let _ = sender.send(*state.vote_ref() == leader);
            };
            self.raft.external_request(read_state).await?;
            follows.await.map_err(|_| Stopped::Stopped)
        };
        tokio::pin!(appended, follows);
        tokio::select! {
            biased;
            response = &mut appended => response.map_err(stopped),
            follows = &mut follows, if is_heartbeat => match follows? {
                true => Ok(Ok(None)),
                false => appended.await.map_err(stopped),
            },
        }
    }

    pub async fn on_vote(
        &self,
        mut request: VoteRequest<TypeConfig>,
        is_transfer: bool,
    ) -> Result<VoteResponse<TypeConfig>, Stopped> {
        if is_transfer {
            // A transferee campaigns in the term after its leader's, and may override only that leader's lease.
            let (own, _) = self.own_vote().await?;
            request.leadership_transfer_from = (own.leader_id.term + 1 == request.vote.leader_id.term).then_some(own);
        }
        self.raft.vote(request).await.map_err(stopped)
    }

    /// Rejects a request that arrives during a vote's fsync. Its sender has timed out waiting for that election, and
    /// would depose the winner.
    pub async fn on_pre_vote(&self, request: VoteRequest<TypeConfig>) -> Result<VoteResponse<TypeConfig>, Stopped> {
        let arrived = Instant::now();
        let mut response = self.raft.pre_vote(request).await.map_err(stopped)?;
        response.vote_granted &= *self.vote_synced.borrow() <= arrived;
        Ok(response)
    }

    pub async fn on_transfer(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> Result<TransferLeaderResponse<TypeConfig>, Stopped> {
        self.raft.handle_transfer_leader(request).await
    }

    /// Returns this member's vote.
    pub async fn on_snapshot(&self, leader: Vote, snapshot: Snapshot) -> Result<Vote, Stopped> {
        Ok(self.raft.install_full_snapshot(leader, snapshot).await?.vote)
    }

    /// Waits until openraft has stopped, and returns the reason.
    pub async fn stopped(&self) -> String {
        // The metrics change with every request, but the vote rarely does. Its channel closes when openraft exits.
        let mut vote = self.raft.watch_vote_progress();
        while vote.changed().await.is_ok() {}
        let state = self.raft.metrics().borrow_watched().running_state.clone();
        state.err().map_or_else(|| "raft has stopped".to_owned(), |fatal| fatal.to_string())
    }

    pub async fn shutdown(&self) {
        if let Err(error) = self.raft.try_shutdown().await {
            tracing::warn!(%error, "raft did not shut down cleanly");
        }
    }
}

fn stopped(error: RaftError<TypeConfig>) -> Stopped {
    let RaftError::Fatal(fatal) = error;
    fatal
}
