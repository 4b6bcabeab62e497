//! The interface to Raft for the rest of the server.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use openraft::Raft;
use openraft::async_runtime::watch::WatchReceiver;
use quorate_format::position::Position;
use quorate_member::identity::Identity;
use quorate_member::process_id::ProcessId;
use quorate_proto::peer::peer_client::PeerClient;
use quorate_proto::served::etcdserverpb as pb;
use quorate_store::auth::ROOT;
use quorate_store::{self as store, Store, apply};
use quorate_telemetry::traces;
use quorate_wal::Wal;
use tokio::sync::{SetOnce, watch};
use tonic::transport::Channel;

use super::election::preference::Preference;
use super::election::transfer::LeaderTransfer;
use super::election::vote_gate::VoteGate;
use super::integrity::heartbeat_state::HeartbeatState;
use super::integrity::state::Integrity;
use super::membership::reconfigure::{self, ReconfigOptions, Reconfigurator};
use super::membership::{convert, promotion};
use super::mixed::MixedEngine;
use super::observer::Observer;
use super::request::propose::Proposals;
use super::request::proposer::Proposer;
use super::request::quorum::ConfirmationLimiter;
use super::request::read::Reads;
use super::status::{Member, Status};
use super::storage::state_machine::StateMachine;
use super::transport::{Traffic, Transport};
use super::types::{self, TypeConfig};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("no leader was known in time")]
    NoLeader,
    #[error("the request timed out")]
    Timeout,
    #[error("the leader was lost before the request was completed")]
    LeaderFailed,
    #[error("the local store did not catch up in time")]
    ApplyTooSlow,
    /// The WAL or the store is stalled on a full disk. Another member may be able to serve the request.
    #[error("no space left on the disk of this member")]
    DiskFull,
    /// No quorum has free disk space, so retrying on another member won't help.
    #[error("no space left on the disks of most members")]
    MostDisksFull,
    #[error("the request has {size} bytes, more than the {limit} of --max-request-bytes")]
    TooLarge { size: usize, limit: usize },
    #[error("too many requests are waiting to be applied")]
    Overloaded,
    #[error("this member is not the leader")]
    NotLeader,
    #[error("member {0:x} is not a voting member of the cluster")]
    BadTransferee(u64),
    #[error("membership change rejected: {0}")]
    Change(#[from] reconfigure::Refusal),
    /// The leader's error for a forwarded request. Its code and message are passed on to the client.
    #[error("the leader returned: {}", .0.message())]
    Leader(Box<tonic::Status>),
    #[error("the server is stopping")]
    Stopped,
    /// The entry was committed, but the store rejected the request when applying it.
    #[error(transparent)]
    Refused(#[from] store::RequestError),
}

/// Reason why a member must stop using its data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FatalReason {
    pub reason: String,
    pub remedy: Remedy,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Remedy {
    /// Rejoin under a new member ID, and get the lost data from the other members.
    Replacement,
    /// The next start repairs the data.
    Restart,
    /// An administrator has to decide.
    Manual,
}

/// Handle to Raft. Clones are cheap. It lives as long as the member runs.
#[derive(Clone)]
pub struct Handle(pub(crate) Arc<Inner>);

quorate_machine::send_and_sync!(Handle);

/// The components behind a [`Handle`]. They outlast the switch from the mixed engine to openraft.
pub(crate) struct Inner {
    pub identity: Identity,
    pub transport: Transport,
    pub integrity: Arc<Integrity>,
    pub status: watch::Receiver<Status>,
    pub applied: watch::Receiver<Position>,
    pub store: Store,
    pub wal: Wal,
    pub observer: Arc<dyn Observer>,
    /// Timeout of a client request, from arrival to response.
    pub request_timeout: Duration,
    pub rules: ReconfigOptions,
    pub was_forced: bool,
    pub leader_changes: Arc<AtomicU64>,
    pub proposals: Proposals,
    pub reads: Reads,
    pub health: Health,
    pub mixed: Option<Arc<dyn MixedEngine>>,
    /// Set from the start, unless there is a mixed engine.
    pub native: SetOnce<Native>,
}

/// The components that need openraft.
pub(crate) struct Native {
    pub core: Arc<Core>,
    pub proposer: Proposer,
    pub members: Arc<Reconfigurator>,
    pub apply_failure: watch::Receiver<Option<String>>,
}

/// The openraft instance with its storage and transport, shared by all other components.
pub(crate) struct Core {
    pub raft: Raft<TypeConfig, StateMachine>,
    pub identity: Identity,
    pub transport: Transport,
    pub integrity: Arc<Integrity>,
    pub status: watch::Receiver<Status>,
    /// Time of the last RPC from a leader.
    pub last_leader_contact: Arc<parking_lot::Mutex<Instant>>,
    pub vote_gate: watch::Sender<VoteGate>,
    pub leader_transfer: parking_lot::Mutex<Option<LeaderTransfer>>,
    pub preference: parking_lot::Mutex<Preference>,
    pub confirmations: ConfirmationLimiter,
    /// This member doesn't campaign while its log ends before this entry.
    pub min_campaign_log: Position,
    pub applied: watch::Receiver<Position>,
    pub store: Store,
    pub wal: Wal,
    pub request_timeout: Duration,
}

/// Fatal errors and disk-full state of this member.
pub(crate) struct Health {
    pub heartbeats: Arc<HeartbeatState>,
    pub fatal: watch::Sender<Option<FatalReason>>,
    /// Whether the WAL or the store is stalled on a full disk.
    pub is_stalled: watch::Sender<bool>,
}

impl Health {
    pub fn new(heartbeats: Arc<HeartbeatState>) -> Self {
        Self { heartbeats, fatal: watch::Sender::new(None), is_stalled: watch::Sender::new(false) }
    }
}

impl Handle {
    pub(crate) fn native(&self) -> Result<&Native, Error> {
        self.0.native.get().ok_or(Error::Stopped)
    }

    pub(crate) fn core(&self) -> Result<&Core, Error> {
        Ok(&self.native()?.core)
    }

    /// Proposes a request. Returns the result of applying it on this member.
    ///
    /// A request that was passed to a leader is never proposed again. So after any error other than `Refused`,
    /// `TooLarge` and `Overloaded`, the request may or may not have taken effect.
    ///
    /// Hot paths should pass a `Box`. A request has a field for every kind of request, and each nested future would
    /// hold a copy.
    pub async fn propose(&self, request: impl Into<Box<pb::InternalRaftRequest>>) -> Result<apply::Response, Error> {
        let _span = traces::child_span("propose", Vec::new);
        let mut is_stalled = self.0.health.is_stalled.subscribe();
        if *is_stalled.borrow() {
            return Err(self.disk_full_error());
        }
        tokio::select! {
            biased;
            outcome = self.submit(request.into()) => outcome,
            // The request may still take effect.
            _ = is_stalled.wait_for(|is_stalled| *is_stalled) => Err(Error::DiskFull),
        }
    }

    /// Chooses the error for a request that a full disk blocked before it had any effect. The error tells the client
    /// whether only this member's disk is full, or those of most members.
    fn disk_full_error(&self) -> Error {
        if self.refuses_growth() { Error::MostDisksFull } else { Error::DiskFull }
    }

    /// Proposes an internal request as `root`. Works even while this member is stalled on a full disk, because the
    /// others can still apply it: a compaction frees their space.
    pub async fn propose_as_root(&self, mut request: pb::InternalRaftRequest) -> Result<apply::Response, Error> {
        let registry = self.0.store.auth();
        if registry.enabled() {
            let header = request.header.get_or_insert_default();
            header.username = ROOT.to_owned();
            header.auth_revision = registry.revision();
        }
        self.submit(Box::new(request)).await
    }

    /// Read barrier for linearizable reads: waits until the local store has every write acknowledged before this call.
    pub async fn read_barrier(&self) -> Result<(), Error> {
        let _span = traces::child_span("read_barrier", Vec::new);
        let barrier = tokio::time::timeout(self.0.request_timeout, self.0.reads.barrier()).await;
        if barrier.is_err() {
            self.0.observer.read_barrier_failed(true);
        }
        match barrier.map_err(|_| Error::Timeout)? {
            Err(Error::DiskFull) => Err(self.disk_full_error()),
            result => result,
        }
    }

    pub fn status(&self) -> Status {
        self.0.status.borrow().clone()
    }

    /// Returns the members as of the last applied entry, or the initial members if nothing has been applied yet. Unlike
    /// [`status`](Self::status), this excludes uncommitted changes, which a new leader may discard.
    pub fn applied_members(&self) -> Vec<Member> {
        let applied = self.0.store.membership().and_then(|(_, data)| convert::members(&data).ok());
        applied.unwrap_or_else(|| self.status().members)
    }

    pub fn watch_status(&self) -> watch::Receiver<Status> {
        self.0.status.clone()
    }

    /// Returns the timeout of a client request, from arrival to response.
    pub fn request_timeout(&self) -> Duration {
        self.0.request_timeout
    }

    /// Returns the Raft term, which never decreases.
    pub fn term(&self) -> u64 {
        self.0.status.borrow().term
    }

    /// Returns the position of the last entry in the WAL.
    pub fn last_entry(&self) -> Position {
        self.0.wal.last()
    }

    pub fn identity(&self) -> Identity {
        self.0.identity
    }

    pub fn process_id(&self) -> ProcessId {
        self.0.transport.process_id()
    }

    /// Returns the timeout for a request to another member on a new connection.
    pub fn fetch_timeout(&self) -> Duration {
        self.0.transport.timing().fetch
    }

    /// Returns the members that were added as voters, but remain Raft learners until they have caught up.
    pub fn pending_voters(&self) -> Vec<u64> {
        let Ok(core) = self.core() else { return Vec::new() };
        promotion::pending_voters(core.membership().membership()).collect()
    }

    /// Returns the leader's member ID, or 0 if no leader is known.
    pub fn leader(&self) -> u64 {
        self.0.status.borrow().leader
    }

    pub fn is_learner(&self) -> bool {
        self.0.status.borrow().is_learner
    }

    pub fn is_leader(&self) -> bool {
        self.0.status.borrow().leader == self.0.identity.member_id
    }

    /// Returns the index of the newest entry that this member knows to be committed.
    pub fn committed(&self) -> u64 {
        let Ok(core) = self.core() else { return self.0.wal.commit_index() };
        let metrics = core.raft.metrics();
        let committed = metrics.borrow_watched().local_committed;
        types::position_or_start(committed.as_ref()).index
    }

    pub fn applied(&self) -> u64 {
        self.0.applied.borrow().index
    }

    /// Returns the leader's member ID and a client for its peer protocol. Returns `None` if this member leads or no
    /// leader is known.
    pub(crate) fn leader_client(&self) -> Option<(u64, PeerClient<Channel>)> {
        let leader = self.0.status.borrow().leader;
        if leader == 0 || leader == self.0.identity.member_id {
            return None;
        }
        Some((leader, self.0.transport.client(leader, Traffic::Forward).ok()?))
    }

    /// Adds the headers that the peer protocol requires to a message.
    pub fn peer_request<T>(&self, target: u64, message: T) -> tonic::Request<T> {
        self.0.transport.request(target, message)
    }

    /// Returns the channel for Insight RPCs to another member. In a mixed cluster, only the caller knows `peer_urls`.
    pub fn insight_channel(&self, target: u64, peer_urls: &[String]) -> Result<Channel, tonic::Status> {
        let channel = self.0.transport.channel(target, peer_urls, Traffic::Insight);
        channel.map_err(|error| tonic::Status::unavailable(error.to_string()))
    }

    /// Returns the number of proposals in flight.
    pub fn pending_proposals(&self) -> u64 {
        self.0.proposals.counts.pending.load(Ordering::Relaxed)
    }

    /// Returns the number of proposals that timed out, lost their leader or were cancelled.
    pub fn failed_proposals(&self) -> u64 {
        self.0.proposals.counts.failed.load(Ordering::Relaxed)
    }

    /// Returns the number of leader changes that this member has seen.
    pub fn leader_changes(&self) -> u64 {
        self.0.leader_changes.load(Ordering::Relaxed)
    }

    /// Records whether this member's disk is full. The leader learns it from the next heartbeat.
    pub fn set_disk_full(&self, is_full: bool) {
        self.0.health.heartbeats.set_disk_full(is_full);
    }

    /// Records whether the WAL or the store is stalled on a full disk. Requests that need them then fail fast, so that
    /// clients switch to other members.
    pub fn set_stalled(&self, is_stalled: bool) {
        self.0.health.is_stalled.send_if_modified(|known| std::mem::replace(known, is_stalled) != is_stalled);
    }

    pub fn has_full_disk(&self) -> bool {
        self.0.health.heartbeats.is_full(self.0.identity.member_id)
    }

    /// Returns whether writes that grow the data are refused, because most members' disks are full.
    pub fn refuses_growth(&self) -> bool {
        self.0.health.heartbeats.refuses_growth()
    }

    /// Returns a counter of store checksum mismatches found on this member or its followers.
    pub fn checksum_mismatches(&self) -> watch::Receiver<u64> {
        self.0.health.heartbeats.checksum_mismatches()
    }

    /// Flushes the store and purges all applied entries from the Raft log. Lagging followers then need a snapshot.
    pub async fn purge_applied_log(&self) {
        if let Some(mixed) = self.mixed() {
            return mixed.purge_applied_log().await;
        }
        let Ok(core) = self.core() else { return };
        let mut metrics = core.raft.metrics();
        let applied = metrics.borrow_watched().last_applied;
        let Some(last) = applied.as_ref().map(|last| last.index) else { return };
        // Fails only if Raft has shut down.
        let _ = core.raft.trigger().snapshot().await;
        let snapshot_done =
            async { while metrics.borrow_and_update().snapshot < applied && metrics.changed().await.is_ok() {} };
        if tokio::time::timeout(self.0.request_timeout, snapshot_done).await.is_ok() {
            let _ = core.raft.trigger().purge_log(last).await;
        }
    }

    /// Waits until this member has been removed from the cluster.
    pub async fn removed(&self) {
        let mut removed = self.0.integrity.removed();
        // Can't fail, because this handle keeps the sender.
        let _ = removed.wait_for(|removed| *removed).await;
    }

    /// Returns a counter of this member's snapshots that their receivers rejected as corrupt.
    pub fn rejected_snapshots(&self) -> watch::Receiver<u64> {
        self.0.integrity.rejected_snapshots()
    }

    /// Waits until this member must stop using its data.
    pub async fn fatal_reason(&self) -> FatalReason {
        let mut fatal = self.0.health.fatal.subscribe();
        // Can't fail, because this handle keeps the sender.
        match fatal.wait_for(Option::is_some).await.map(|fatal| fatal.clone()) {
            Ok(Some(fatal)) => fatal,
            _ => std::future::pending().await,
        }
    }

    /// Waits until Raft fails with a storage error or a bug. The member must then stop.
    pub async fn failed(&self) -> String {
        if let Some(mixed) = self.mixed()
            && let Some(reason) = mixed.failed().await
        {
            return reason;
        }
        let native = self.0.native.wait().await;
        // The metrics change with every request, but the vote rarely does. Its channel closes when openraft exits.
        let mut vote = native.core.raft.watch_vote_progress();
        while vote.changed().await.is_ok() {}
        if let Some(reason) = native.apply_failure.borrow().clone() {
            return reason;
        }
        let state = native.core.raft.metrics().borrow_watched().running_state.clone();
        state.err().map_or_else(|| "raft has stopped".to_owned(), |fatal| fatal.to_string())
    }

    pub async fn shutdown(&self) {
        // First, because the mixed engine may be starting openraft.
        if let Some(mixed) = self.mixed() {
            mixed.shutdown().await;
        }
        if let Ok(core) = self.core() {
            core.shutdown().await;
        }
    }
}

impl Core {
    pub async fn shutdown(&self) {
        if let Err(error) = self.raft.try_shutdown().await {
            tracing::warn!(%error, "raft did not shut down cleanly");
        }
    }
}
