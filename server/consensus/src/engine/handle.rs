//! Raft as the rest of the server sees it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use quorate_backoff::Backoff;
use quorate_format::position::Position;
use quorate_member::identity::Identity;
use quorate_member::process_id::ProcessId;
use quorate_proto::peer::{HashKvRequest, HashKvResponse};
use quorate_proto::served::etcdserverpb as pb;
use quorate_store::apply;
use quorate_store::auth::{Caller, ROOT};
use quorate_store::policy::Update;
use quorate_telemetry::traces;
use tokio::sync::{SetOnce, watch};
use tonic::transport::Channel;

use super::propose::Proposals;
use super::read::Reads;
use super::{Capabilities, Engine, Engines};
use crate::error::{Error, FatalReason};
use crate::local::{Local, SnapshotShortage};
use crate::membership::change::Change;
use crate::membership::convert::stored_membership;
use crate::membership::rules::ChangeContext;
use crate::membership::{Member, convert, logging};
use crate::status::Status;
use crate::timing::Timing;
use crate::transport::{Traffic, probe};

/// Backoff for polling: a leader may become ready, or be confirmed by a quorum, without a status notification.
pub(crate) const POLL_BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(160));
/// After a serializable read, more are expected until this many entries have been applied.
const SERIALIZABLE_READ_ENTRIES: u64 = 10_000;

/// Handle to Raft. Clones are cheap. It lives as long as the member runs, even if its engine is replaced.
#[derive(Clone)]
pub struct Handle(pub(crate) Arc<Inner>);

quorate_machine::send_and_sync!(Handle);

pub(crate) struct Inner {
    local: Arc<Local>,
    engines: Arc<Engines>,
    proposals: Proposals,
    reads: Reads,
    /// The applied index up to which serializable reads are expected.
    serializable_until: AtomicU64,
}

impl Handle {
    pub(crate) fn new(local: Arc<Local>, engine: Arc<dyn Engine>, max_request_bytes: usize) -> Self {
        let engines = Arc::new(Engines { first: engine, second: SetOnce::new() });
        let proposals = Proposals::new(local.clone(), engines.clone(), max_request_bytes);
        let reads = Reads::start(local.clone(), Arc::downgrade(&engines));
        Self(Arc::new(Inner { local, engines, proposals, reads, serializable_until: AtomicU64::new(0) }))
    }

    pub(crate) fn local(&self) -> &Local {
        &self.0.local
    }

    /// Returns the current engine, for the calls to which the handle adds nothing.
    pub fn engine(&self) -> &dyn Engine {
        self.0.engines.current()
    }

    pub(crate) fn replace_engine(&self, engine: Arc<dyn Engine>) {
        let replaced = self.0.engines.second.set(engine);
        debug_assert!(replaced.is_ok(), "a member finalizes once");
    }

    pub fn capabilities(&self) -> Capabilities {
        self.engine().capabilities()
    }

    /// Waits until the cluster has a capability.
    pub async fn wait_for(&self, capability: fn(Capabilities) -> bool) {
        if !capability(self.capabilities()) {
            self.0.engines.second.wait().await;
        }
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
        let mut is_stalled = self.0.local.is_stalled.subscribe();
        if *is_stalled.borrow() {
            return Err(self.disk_full_error());
        }
        tokio::select! {
            biased;
            outcome = self.0.proposals.submit(request.into()) => outcome,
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
    pub async fn propose_as_root(&self, request: pb::InternalRaftRequest) -> Result<apply::Response, Error> {
        self.0.proposals.submit(Box::new(self.as_root(request))).await
    }

    /// Appends an internal request to this member's log, if it leads in `term`. The request is neither forwarded
    /// nor retried: a leader's decision that depends on its clock must not take effect under the next leader.
    ///
    /// After `NotLeader`, `Overloaded`, `TooLarge` and `Refused`, the request has no effect. After any other error, it
    /// may or may not have taken effect.
    pub async fn propose_in_term(&self, term: u64, request: pb::InternalRaftRequest) -> Result<apply::Response, Error> {
        self.0.proposals.submit_in_term(term, self.as_root(request)).await
    }

    fn as_root(&self, mut request: pb::InternalRaftRequest) -> pb::InternalRaftRequest {
        let registry = self.0.local.store.auth();
        if registry.enabled() {
            let header = request.header.get_or_insert_default();
            header.username = ROOT.to_owned();
            header.auth_revision = registry.revision();
        }
        request
    }

    pub async fn update_policy(&self, caller: Caller, update: Update) -> Result<(), Error> {
        self.0.proposals.update_policy(caller, update).await
    }

    /// Proposes a request that no quota refuses.
    pub async fn propose_exempt(&self, request: Box<pb::InternalRaftRequest>) -> Result<apply::Response, Error> {
        self.0.proposals.submit_exempt(request).await
    }

    /// Returns a new ID for a proposal.
    pub fn next_request_id(&self) -> u64 {
        self.0.proposals.request_ids.next()
    }

    /// Call before a client's read. Waits for the [`read_barrier`](Self::read_barrier), unless the read is serializable.
    pub async fn prepare_read(&self, is_serializable: bool) -> Result<(), Error> {
        if !is_serializable {
            return self.read_barrier().await;
        }
        self.0.serializable_until.store(self.applied() + SERIALIZABLE_READ_ENTRIES, Ordering::Relaxed);
        Ok(())
    }

    /// Returns whether clients read this member's store without asking the leader, and so would notice a late commit.
    pub(crate) fn has_readers(&self) -> bool {
        self.0.local.store.watch().counters().streams() > 0
            || self.applied() < self.0.serializable_until.load(Ordering::Relaxed)
    }

    /// Read barrier for linearizable reads: waits until the local store has every write acknowledged before this call.
    pub async fn read_barrier(&self) -> Result<(), Error> {
        let _span = traces::child_span("read_barrier", Vec::new);
        let barrier = tokio::time::timeout(self.0.local.request_timeout, self.0.reads.barrier()).await;
        if barrier.is_err() {
            self.0.local.observer.read_barrier_failed(true);
        }
        match barrier.map_err(|_| Error::Timeout)? {
            Err(Error::DiskFull) => Err(self.disk_full_error()),
            result => result,
        }
    }

    /// Confirms with a quorum that this member leads, and waits until its store has every write that was acknowledged
    /// before this call. The returned position has the term in which this member leads.
    pub async fn confirm_leadership(&self) -> Result<Position, Error> {
        let confirmed = self.engine().confirm_leadership().await?;
        self.wait_applied(confirmed.index).await?;
        Ok(confirmed)
    }

    /// Waits until every entry now in the local Raft log has been applied, or overwritten by another leader.
    pub async fn wait_log_applied(&self) -> Result<(), Error> {
        self.wait_applied(self.engine().last_index()).await
    }

    /// Waits until `index` is applied, at most for the request timeout.
    pub async fn wait_applied(&self, index: u64) -> Result<(), Error> {
        let mut applied = self.0.local.applied.clone();
        let reached = applied.wait_for(|applied| applied.index >= index);
        match tokio::time::timeout(self.0.local.request_timeout, reached).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(Error::Stopped),
            Err(_) => Err(Error::ApplyTooSlow),
        }
    }

    /// Changes the membership, forwarding to the leader if needed. After an error other than a rejection, the outcome
    /// is unknown.
    pub async fn change_members(&self, change: Change) -> Result<(), Error> {
        self.change_members_with_token(change, None).await
    }

    /// Like [`change_members`](Self::change_members), with the client's auth token. An etcd leader checks it again.
    pub fn change_members_with_token(&self, change: Change, token: Option<String>) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let changed = self.change_with_retries(change, token.as_deref());
            tokio::time::timeout(self.0.local.request_timeout, changed).await.map_err(|_| Error::Timeout)?
        })
    }

    async fn change_with_retries(&self, change: Change, token: Option<&str>) -> Result<(), Error> {
        let (mut status, mut backoff) = (self.watch_status(), POLL_BACKOFF);
        loop {
            status.mark_unchanged();
            match self.engine().change_members(self, change.clone(), token).await {
                Err(Error::NotLeader) => {}
                decided => return decided,
            }
            tokio::select! {
                Ok(()) = status.changed() => backoff.reset(),
                () = backoff.wait() => {}
            }
        }
    }

    /// Validates a change against the applied membership, as etcd does before it proposes one. `connected` lists the
    /// peers with the start of their connections. `has_caught_up` concerns the learner to promote.
    pub fn check_change(
        &self,
        change: &Change,
        connected: impl IntoIterator<Item = (u64, Instant)>,
        has_caught_up: bool,
    ) -> Result<(), Error> {
        let membership = stored_membership(self.0.local.store.membership()).map_err(|_| Error::Stopped)?;
        let context =
            ChangeContext { has_caught_up, ..self.0.local.change_context(change, &membership, connected, false) };
        Ok(context.check(change).inspect_err(|refusal| logging::log_rejection(self.identity(), change, *refusal))?)
    }

    /// Transfers leadership to a voter, and waits up to `timeout` for it to become leader.
    pub async fn move_leader(&self, target: u64, timeout: Duration) -> Result<(), Error> {
        let (own_id, mut status, started) = (self.identity().member_id, self.watch_status(), Instant::now());
        if !self.is_leader() {
            return Err(Error::NotLeader);
        }
        if target == own_id {
            return Ok(());
        }
        let term = self.engine().start_transfer(self, target).await?;
        let (old, new) = (format!("{own_id:x}"), format!("{target:x}"));
        tracing::info!(
            local_member_id = old,
            current_leader_member_id = old,
            transferee_member_id = new,
            "leadership transfer starting"
        );
        let outcome = async {
            tokio::select! {
                now = status.wait_for(|now| now.transfer_outcome(term, target).is_some()) => {
                    now.map(|now| now.leader == target).map_err(|_| Error::Stopped)
                }
                // The new leader may be unable to dial this member.
                () = probe::wait_until_elected(&self.0.local.transport, target, term) => Ok(true),
            }
        };
        if !tokio::time::timeout(timeout, outcome).await.unwrap_or(Ok(false))? {
            return Err(Error::LeaderFailed);
        }
        tracing::info!(
            local_member_id = old,
            old_leader_member_id = old,
            new_leader_member_id = new,
            took = ?started.elapsed(),
            "leadership transfer finished"
        );
        Ok(())
    }

    pub fn status(&self) -> Status {
        self.0.local.status.borrow().clone()
    }

    /// Returns the members as of the last applied entry, or the initial members if nothing has been applied yet. Unlike
    /// [`status`](Self::status), this excludes uncommitted changes, which a new leader may discard.
    pub fn applied_members(&self) -> Vec<Member> {
        let applied = self.0.local.store.membership().and_then(|(_, data)| convert::members(&data).ok());
        applied.unwrap_or_else(|| self.status().members)
    }

    pub fn watch_status(&self) -> watch::Receiver<Status> {
        self.0.local.status.clone()
    }

    /// Returns the timeout of a client request, from arrival to response.
    pub fn request_timeout(&self) -> Duration {
        self.0.local.request_timeout
    }

    /// Returns the Raft term, which never decreases.
    pub fn term(&self) -> u64 {
        self.0.local.status.borrow().term
    }

    /// Returns the position of the last entry in the WAL.
    pub fn last_entry(&self) -> Position {
        self.0.local.wal.last()
    }

    pub fn identity(&self) -> Identity {
        self.0.local.identity
    }

    pub fn timing(&self) -> Timing {
        self.0.local.transport.timing()
    }

    pub fn process_id(&self) -> ProcessId {
        self.0.local.transport.process_id()
    }

    /// Returns the leader's member ID, or 0 if no leader is known.
    pub fn leader(&self) -> u64 {
        self.0.local.status.borrow().leader
    }

    pub fn is_learner(&self) -> bool {
        self.0.local.status.borrow().is_learner
    }

    pub fn is_leader(&self) -> bool {
        self.0.local.status.borrow().leader == self.0.local.identity.member_id
    }

    pub fn applied(&self) -> u64 {
        self.0.local.applied.borrow().index
    }

    /// Adds the headers that the peer protocol requires to a message.
    pub fn peer_request<T>(&self, target: u64, message: T) -> tonic::Request<T> {
        self.0.local.transport.request(target, message)
    }

    /// Returns the channel for Insight RPCs to another member. In a mixed cluster, only the caller knows `peer_urls`.
    pub fn insight_channel(&self, target: u64, peer_urls: &[String]) -> Result<Channel, tonic::Status> {
        let channel = self.0.local.transport.channel(target, peer_urls, Traffic::Insight);
        channel.map_err(|error| tonic::Status::unavailable(error.to_string()))
    }

    /// Checks that Quorate's own peer protocol reaches another member, also before the takeover is finalized.
    pub async fn check_reachable(&self, target: u64, peer_urls: &[String]) -> Result<(), tonic::Status> {
        probe::check_reachable(&self.0.local.transport, target, peer_urls).await
    }

    /// Returns the oldest revision that the watchers of another member need. It has no timeout.
    pub async fn oldest_watched_on(&self, peer: &Member) -> Result<Option<i64>, tonic::Status> {
        probe::oldest_watched(&self.0.local.transport, peer.id, self.insight_channel(peer.id, &peer.peer_urls)?).await
    }

    /// Requests a hash of another member's key history.
    pub async fn peer_hash_kv(
        &self,
        target: u64,
        request: HashKvRequest,
        is_paced: bool,
    ) -> Result<HashKvResponse, tonic::Status> {
        self.0.local.transport.hash_kv(target, request, is_paced).await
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
        self.0.local.leader_changes.load(Ordering::Relaxed)
    }

    /// Records whether this member's disk is full. The leader learns it from the next heartbeat.
    pub fn set_disk_full(&self, is_full: bool) {
        self.0.local.heartbeats.set_disk_full(is_full);
    }

    /// Records whether each peer's disk is full, for an engine whose heartbeats don't carry that.
    pub fn set_peer_disks(&self, status: &Status, peers: impl Iterator<Item = (u64, bool)>) {
        self.0.local.heartbeats.set_peer_disks(status, peers);
    }

    /// Records whether the WAL or the store is stalled on a full disk. Requests that need them then fail fast, so that
    /// clients switch to other members.
    pub fn set_stalled(&self, is_stalled: bool) {
        self.0.local.is_stalled.send_if_modified(|known| std::mem::replace(known, is_stalled) != is_stalled);
    }

    pub fn is_stalled(&self) -> bool {
        *self.0.local.is_stalled.borrow()
    }

    pub fn has_full_disk(&self) -> bool {
        self.is_disk_full_on(self.0.local.identity.member_id)
    }

    /// Only a leader is sure to know that of its peers.
    pub fn is_disk_full_on(&self, member: u64) -> bool {
        self.0.local.heartbeats.is_full(member)
    }

    /// Returns whether writes that grow the data are refused, because most members' disks are full.
    pub fn refuses_growth(&self) -> bool {
        self.refuses_growth_for().is_some()
    }

    pub fn refuses_growth_for(&self) -> Option<Duration> {
        self.0.local.heartbeats.refuses_growth_for()
    }

    /// Returns whether writes that grow the data should wait, because a voter's disk has just become full.
    pub fn delays_growth(&self) -> bool {
        self.0.local.heartbeats.delays_growth()
    }

    /// Returns a counter of store checksum mismatches found on this member or its followers.
    pub fn checksum_mismatches(&self) -> watch::Receiver<u64> {
        self.0.local.heartbeats.checksum_mismatches()
    }

    /// Records that this member was removed from the cluster.
    pub fn mark_removed(&self) {
        self.0.local.integrity.mark_removed();
    }

    /// Waits until this member has been removed from the cluster.
    pub async fn removed(&self) {
        let mut removed = self.0.local.integrity.removed();
        // Can't fail, because this handle keeps the sender.
        let _ = removed.wait_for(|removed| *removed).await;
    }

    /// Returns a counter of this member's snapshots that their receivers rejected as corrupt.
    pub fn rejected_snapshots(&self) -> watch::Receiver<u64> {
        self.0.local.integrity.rejected_snapshots()
    }

    /// Changes with each snapshot that the leader offers.
    pub fn snapshot_shortage(&self) -> watch::Receiver<Option<SnapshotShortage>> {
        self.0.local.snapshot_shortage.subscribe()
    }

    /// Returns whether this member can't catch up, because the leader's snapshot doesn't fit on its disk.
    pub fn lacks_space_for_snapshot(&self) -> bool {
        self.0.local.snapshot_shortage.borrow().is_some_and(|shortage| shortage.applied.index == self.applied())
    }

    /// Stops this member, because it must not continue with its data.
    pub fn declare_fatal(&self, fatal: FatalReason) {
        self.0.local.fatal.send_replace(Some(fatal));
    }

    /// Waits until this member must stop using its data.
    pub async fn fatal_reason(&self) -> FatalReason {
        let mut fatal = self.0.local.fatal.subscribe();
        // Can't fail, because this handle keeps the sender.
        match fatal.wait_for(Option::is_some).await.map(|fatal| fatal.clone()) {
            Ok(Some(fatal)) => fatal,
            _ => std::future::pending().await,
        }
    }

    /// Waits until Raft fails with a storage error or a bug. The member must then stop.
    pub async fn failed(&self) -> String {
        match self.engine().failed().await {
            Some(reason) => reason,
            None => self.0.engines.second.wait().await.failed().await.unwrap_or_default(),
        }
    }

    pub async fn shutdown(&self) {
        let Engines { first, second } = &*self.0.engines;
        // The first engine may be starting the second.
        if !second.initialized() {
            first.shutdown().await;
        }
        if let Some(second) = second.get() {
            second.shutdown().await;
        }
    }
}
