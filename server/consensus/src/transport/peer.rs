//! The server side of the peer protocol. `network` is the client side.

use std::path::Path;
use std::time::Instant;

use futures::{Stream, StreamExt};
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use quorate_proto::peer;
use quorate_store as store;
use tokio::sync::oneshot;

use super::wire;
use crate::handle::{Core, Error, FatalReason, Handle, Inner, Remedy};
use crate::integrity::acknowledged::Acknowledged;
use crate::integrity::fork;
use crate::membership::reconfigure::Change;
use crate::membership::rejoin::CommittedLost;
use crate::observer::{Direction, SnapshotTransfer};
use crate::request::proposer::AppendOutcome;
use crate::request::quorum::Follower;
use crate::snapshot::receive;
use crate::types::{self, TypeConfig};

/// Why an RPC from a peer failed.
#[derive(Debug, thiserror::Error)]
pub enum PeerError {
    #[error("the message is not valid")]
    Invalid(#[from] wire::Error),
    #[error("raft has stopped on this member: {0}")]
    Stopped(String),
    #[error("the snapshot was not accepted")]
    Snapshot(#[from] receive::Error),
    #[error("the member has been permanently removed from the cluster")]
    Removed,
    #[error("the caller is not a member of the cluster")]
    Unknown,
    /// This member has lost data, which the message describes.
    #[error("{0}")]
    DataLost(String),
    #[error("the member has led term {} and has forgotten it", .0.term)]
    TermForgotten(Acknowledged),
    #[error(transparent)]
    Raft(#[from] Error),
}

fn stopped(error: impl std::fmt::Display) -> PeerError {
    PeerError::Stopped(error.to_string())
}

impl Core {
    /// Records contact from a current or former leader, and its term.
    fn record_leader_contact(&self, request: &peer::AppendRequest) {
        *self.last_leader_contact.lock() = Instant::now();
        if let Some(peer::Vote { term, node_id: Some(leader), .. }) = request.vote {
            self.integrity.leader_terms.record(leader, term);
            self.transport.activity_log().on_contact(leader);
        }
    }

    /// Decodes a vote or pre-vote request, and records the sender's last log position.
    fn read_vote_request(&self, request: peer::VoteRequest) -> Result<VoteRequest<TypeConfig>, wire::Error> {
        let request = wire::vote_request_from_wire(request)?;
        let candidate = request.vote.leader_id.voted_for;
        self.record_last_log(candidate, request.last_log_id.as_ref());
        self.transport.activity_log().on_contact(candidate);
        Ok(request)
    }
}

impl Handle {
    /// Serves a pipelined stream of appends, responding in order.
    pub fn append_stream(
        &self,
        requests: impl Stream<Item = peer::AppendRequest> + Send + 'static,
    ) -> impl Stream<Item = Result<peer::AppendResponse, PeerError>> + Send + 'static {
        let Ok(core) = self.core() else { return futures::stream::empty().left_stream() };
        // A rejected append closes the stream. Earlier appends still get their responses.
        let requests = futures::stream::unfold((requests.boxed(), self.clone()), |(mut requests, member)| async move {
            match member.read_append(requests.next().await?).await {
                Ok(request) => Some((request, (requests, member))),
                Err(error) => {
                    tracing::warn!(error = &error as &dyn std::error::Error, "refused a leader's append");
                    None
                }
            }
        });
        let responses = core.raft.stream_append(requests).map(|result| match result {
            Ok(result) => Ok(wire::append_response_to_wire(result)),
            Err(fatal) => Err(stopped(fatal)),
        });
        responses.right_stream()
    }

    /// Decodes an append. Stops this member if its history has forked from the leader's.
    async fn read_append(&self, request: peer::AppendRequest) -> Result<AppendEntriesRequest<TypeConfig>, PeerError> {
        self.core()?.record_leader_contact(&request);
        let Inner { wal, identity, .. } = &*self.0;
        let forked = match fork::second_leader(wal.state().unwrap_or_default(), identity.member_id, &request) {
            Some(term) => Some(term),
            None => fork::find(wal, &request).await.map(|position| position.term),
        };
        if let Some(term) = forked {
            tracing::error!(term, "the leader has another history: this term has had two leaders");
            self.declare_committed_lost();
            return Err(stopped("its log belongs to another history"));
        }
        Ok(wire::append_request_from_wire(request)?)
    }

    /// Stops this member if it has lost entries that it acknowledged, or a term that it led. Otherwise it could vote
    /// for a leader without those entries.
    pub fn check_acknowledged(&self, acknowledged: Acknowledged) -> Result<(), PeerError> {
        let Inner { wal, store, .. } = &*self.0;
        let term = wal.state().map_or(0, |state| state.term);
        // While a snapshot is being installed, the store is ahead of the WAL.
        let Some(loss) = acknowledged.describe_loss(term, wal.last().index.max(store.applied().index)) else {
            return Ok(());
        };
        let reason = format!("{loss}: the directory was replaced by an older one, or the disk has lost writes");
        self.declare_fatal(FatalReason { reason, remedy: Remedy::Replacement });
        Err(PeerError::DataLost(loss))
    }

    /// Serves a single append. Responds to a heartbeat as soon as Raft has accepted its sender as leader.
    ///
    /// openraft's response can wait for the disk, as after a leader change or during a snapshot installation. But a
    /// heartbeat only confirms leadership, and waiting for a slow disk would cost the leader its quorum.
    pub async fn append_once(&self, request: peer::AppendRequest) -> Result<peer::AppendResponse, PeerError> {
        let beat = request.beat;
        // A confirmation of leadership has only a vote. If that is this member's, Raft needn't see it.
        let is_confirmed =
            request == peer::AppendRequest { vote: Some(self.core()?.logged_vote()), ..Default::default() };
        let request = self.read_append(request).await?;
        if is_confirmed {
            return Ok(wire::append_response_to_wire(Ok(None)));
        }
        let (leader, is_heartbeat) = (request.vote, request.entries.is_empty());
        let appended = self.core()?.raft.append_entries(request);
        // Checks whether Raft has accepted the sender as leader, without waiting for the disk. Raft sees the append
        // before this query, because the biased `select!` below polls the append first.
        let follows = async {
            let (sender, follows) = oneshot::channel();
            let read_state = move |state: &openraft::RaftState<TypeConfig>| {
                // The receiver is gone if the append has already completed.
                let _ = sender.send(*state.vote_ref() == leader);
            };
            self.core()?.raft.external_request(read_state).await.map_err(stopped)?;
            follows.await.map_err(stopped)
        };
        tokio::pin!(appended, follows);
        let response = tokio::select! {
            biased;
            response = &mut appended => response.map_err(stopped)?,
            follows = &mut follows, if is_heartbeat => match follows? {
                true => Ok(None),
                false => appended.await.map_err(stopped)?,
            },
        };
        let is_follower = response.is_ok();
        let beat = beat.filter(|_| is_follower);
        if beat.is_some_and(|beat| beat.lacks_committed) {
            self.declare_committed_lost();
        }
        let beat = beat.map(|beat| self.0.health.heartbeats.on_request(&beat));
        Ok(peer::AppendResponse { beat, ..wire::append_response_to_wire(response) })
    }

    /// Stops this member because the others have lost committed entries. Its data may be the only complete copy, so it
    /// is kept for manual recovery.
    fn declare_committed_lost(&self) {
        let reason = CommittedLost(self.0.store.applied().index).to_string();
        self.declare_fatal(FatalReason { reason, remedy: Remedy::Manual });
    }

    /// Rejects RPCs from removed members.
    ///
    /// Unknown callers are normally accepted: this member may be the last to learn of a new one, and its vote may be
    /// needed. After `--force-new-cluster`, however, they may belong to the old cluster, so they are rejected while
    /// this member is leader and thus knows the full membership.
    pub fn check_member(&self, id: u64) -> Result<(), PeerError> {
        if self.0.store.is_removed_member(id) {
            return Err(PeerError::Removed);
        }
        if !self.0.was_forced {
            return Ok(());
        }
        let own_id = self.0.identity.member_id;
        // Use `status` to decide whether this member is leader: openraft's metrics still name a leader that has lost
        // its quorum.
        let status = self.0.status.borrow();
        let is_alone = matches!(&status.members[..], [only] if only.id == own_id);
        let is_unknown = status.members.iter().all(|member| member.id != id);
        if is_unknown && (status.leader == own_id || is_alone) { Err(PeerError::Unknown) } else { Ok(()) }
    }

    /// Rejects a candidate for `term` that was already leader in that term or a later one, and so has lost data.
    pub fn check_term(&self, id: u64, term: u64) -> Result<(), PeerError> {
        let forgotten = self.0.integrity.leader_terms.forgotten_by(id, term);
        forgotten.map_or(Ok(()), |forgotten| Err(PeerError::TermForgotten(forgotten)))
    }

    pub async fn vote(&self, request: peer::VoteRequest) -> Result<peer::VoteResponse, PeerError> {
        let is_transfer = request.leadership_transfer;
        let mut request = self.core()?.read_vote_request(request)?;
        self.core()?.wait_for_vote_gate(types::position_or_start(request.last_log_id.as_ref())).await;
        if is_transfer {
            // A transferee campaigns in the term after its leader's, and may override only that leader's lease.
            let (own, _) = self.core()?.own_vote().await.map_err(stopped)?;
            request.leadership_transfer_from = (own.leader_id.term + 1 == request.vote.leader_id.term).then_some(own);
        }
        let response = self.core()?.raft.vote(request).await.map_err(stopped)?;
        Ok(wire::vote_response_to_wire(response))
    }

    pub async fn pre_vote(&self, request: peer::VoteRequest) -> Result<peer::VoteResponse, PeerError> {
        let request = self.core()?.read_vote_request(request)?;
        let response = self.core()?.raft.pre_vote(request).await.map_err(stopped)?;
        Ok(wire::vote_response_to_wire(response))
    }

    pub async fn handle_transfer_leader(&self, request: peer::TransferLeaderRequest) -> Result<(), PeerError> {
        let request = wire::transfer_request_from_wire(request)?;
        self.core()?.current_preference().on_transfer(*request.to_node_id(), Instant::now());
        match self.core()?.raft.handle_transfer_leader(request).await.map_err(stopped)? {
            Ok(()) => Ok(()),
            Err(refused) => Err(stopped(refused)),
        }
    }

    /// Serves a peer's membership change request. `nonce` identifies the requesting process.
    pub async fn change_member_for_peer(
        &self,
        message: peer::MemberChange,
        nonce: Option<u64>,
    ) -> Result<(), PeerError> {
        let mut change = wire::member_change_from_wire(message)?;
        if let Change::Replace(replacement) = &mut change {
            replacement.requester = nonce;
        }
        Ok(self.change_members_as_leader(change).await?)
    }

    /// Starts recording metrics for an incoming snapshot.
    pub fn receiving_from(&self, member_id: u64) -> SnapshotTransfer {
        self.0.transport.start_snapshot_transfer(member_id, Direction::Receive)
    }

    /// Reads a snapshot's header. `dir` is the parent of the staging directories.
    pub async fn accept_snapshot<S>(&self, chunks: S, dir: &Path) -> Result<receive::Incoming<S>, PeerError>
    where
        S: Stream<Item = Result<peer::SnapshotChunk, tonic::Status>> + Unpin,
    {
        Ok(receive::start(chunks, self.0.store.disk(), dir).await?)
    }

    /// Receives the rest of a snapshot and installs it.
    pub async fn install_snapshot<S>(&self, incoming: receive::Incoming<S>) -> Result<peer::SnapshotResponse, PeerError>
    where
        S: Stream<Item = Result<peer::SnapshotChunk, tonic::Status>> + Unpin,
    {
        let received = incoming.finish().await?;
        if let Err(error) = received.check(&self.0.store).await {
            if matches!(error, receive::Error::Store(store::Error::DivergedHistory)) {
                self.declare_committed_lost();
            }
            return Err(error.into());
        }
        let response =
            self.core()?.raft.install_full_snapshot(received.vote, received.snapshot).await.map_err(stopped)?;
        Ok(peer::SnapshotResponse { vote: Some(wire::vote_to_wire(&response.vote)) })
    }

    /// Appends requests that another member has received from its clients.
    pub async fn propose_for_peer(&self, request: peer::ProposeRequest) -> Result<peer::ProposeResponse, PeerError> {
        let proposer = &self.native()?.proposer;
        let decided = futures::future::join_all(request.requests.into_iter().map(|data| proposer.append(data))).await;
        let outcomes = decided
            .into_iter()
            .map(|decision| {
                Ok(match decision? {
                    AppendOutcome::Applied(_) => peer::ProposeOutcome::Applied,
                    AppendOutcome::NotLeader => peer::ProposeOutcome::NotLeader,
                    AppendOutcome::Unknown => peer::ProposeOutcome::Unknown,
                } as i32)
            })
            .collect::<Result<Vec<_>, Error>>()?;
        Ok(peer::ProposeResponse { outcomes })
    }

    pub async fn read_index_for_peer(&self) -> Result<peer::ReadIndexResponse, PeerError> {
        self.read_index_for(None).await
    }

    pub(crate) async fn read_index_for(
        &self,
        requester: Option<Follower>,
    ) -> Result<peer::ReadIndexResponse, PeerError> {
        Ok(peer::ReadIndexResponse { index: self.core()?.confirm_leadership_for(requester).await?.index })
    }
}

/// Tests one real member against peers that are down or played by the test.
#[cfg(test)]
pub(crate) mod tests {
    use std::net::TcpListener;
    use std::sync::Arc;
    use std::time::{Duration, Instant};

    use bytes::Bytes;
    use openraft::errors::{RPCError, Unreachable};
    use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
    use openraft::storage::{RaftLogStorage, RaftSnapshotBuilder, RaftStateMachine};
    use quorate_format::position::Position;
    use quorate_machine::disk::RealDisk;
    use quorate_proto::membershippb;
    use quorate_proto::peer::append_response::Result as AppendResult;
    use quorate_proto::peer::{self, ProposeOutcome};
    use quorate_proto::served::etcdserverpb as pb;
    use quorate_store::{self as store, Store};
    use quorate_telemetry::capture::{self, Capture};
    use quorate_tls::net::dial::Dialer;
    use quorate_wal::{self as wal, Entry, EntryKind, Wal};
    use tempfile::TempDir;
    use tokio::sync::watch;

    use super::PeerError;
    use crate::membership::reconfigure::{Change, ReconfigOptions};
    use crate::observer::NoopObserver;
    use crate::request::forward::Forwarder;
    use crate::snapshot::checkpoint::{Snapshot, SnapshotDir, SnapshotMeta};
    use crate::storage::log_store::LogStore;
    use crate::storage::state_machine::StateMachine;
    use crate::timing::Timing;
    use crate::transport::{Transport, probe, wire};
    use crate::{Error, Handle, Identity, Member, Options, Status, membership_entry, start, types};

    pub const TEST_TIMEOUT: Duration = Duration::from_secs(30);
    pub const OWN_ID: u64 = 1;
    pub const PEER_ID: u64 = 2;

    pub struct Fixture {
        dir: TempDir,
        /// Stands in for all peers. Accepts connections but never responds.
        hung_peer: TcpListener,
    }

    impl Fixture {
        pub fn new() -> Fixture {
            Fixture { dir: tempfile::tempdir().unwrap(), hung_peer: TcpListener::bind("127.0.0.1:0").unwrap() }
        }

        fn peer_url(&self) -> String {
            format!("http://{}", self.hung_peer.local_addr().unwrap())
        }

        /// Returns the URL of a closed port, which refuses connections.
        pub fn refusing_url() -> String {
            Self::new().peer_url()
        }

        /// Creates a WAL with the initial membership.
        pub fn create_wal(&self, voters: &[u64]) -> Wal {
            let voters = voters.iter().map(|id| (*id, vec![self.peer_url()], false)).collect();
            let data = membership_entry(voters).unwrap();
            let first = Entry { kind: EntryKind::ConfChangeV2, position: Position::new(1, 1), data };
            let metadata = wal::Metadata { node_id: OWN_ID, cluster_id: 1 };
            Wal::create_with(&self.dir.path().join("wal"), metadata, &[first], wal::Options::default()).unwrap()
        }

        pub async fn start(&self, wal: Wal) -> Handle {
            self.start_with(wal, Duration::from_secs(1)).await
        }

        pub async fn start_with(&self, wal: Wal, election: Duration) -> Handle {
            let (store, writer) = Store::open(&self.dir.path().join("store"), store::Options::default()).unwrap();
            let options = Options {
                identity: Identity { cluster_id: 1, member_id: OWN_ID },
                heartbeat: Duration::from_millis(100),
                election,
                pre_vote: true,
                snapshot_count: 10_000,
                catchup_entries: 5000,
                purge_batch: 1024,
                max_request_bytes: 1 << 20,
                snapshot_dir: self.dir.path().to_owned(),
                seed_urls: Vec::new(),
                dial: Dialer::default(),
                observer: Arc::new(NoopObserver),
                rules: ReconfigOptions { strict: true, max_learners: 1 },
                was_forced: false,
            };
            start(options, wal, store, writer).await.unwrap()
        }
    }

    /// Creates a transport with the given RPC timeout.
    pub fn transport(rpc: Duration) -> Transport {
        let timing = Timing { rpc, ..Timing::new(TEST_TIMEOUT, TEST_TIMEOUT) };
        Transport::new(Identity { cluster_id: 1, member_id: OWN_ID }, timing, Dialer::default(), Arc::new(NoopObserver))
    }

    #[tokio::test]
    async fn follower_with_hung_disk_responds_to_heartbeats() {
        let fixture = Fixture::new();
        let leader = peer::Vote { term: 5, node_id: Some(PEER_ID), committed: true };
        let wal = fixture.create_wal(&[OWN_ID, PEER_ID, 3]);
        LogStore::new(wal.clone()).save_vote(&wire::vote_from_wire(Some(leader)).unwrap()).await.unwrap();
        wal.close().await.unwrap();
        // The WAL writer is never run, which simulates a hung disk.
        let (wal, _, _writer) =
            Wal::open_without_thread(&fixture.dir.path().join("wal"), wal::Options::default()).unwrap();
        let member = fixture.start(wal).await;

        let first = peer::LogId { term: 1, index: 1 };
        let blank = peer::LogEntry { term: 5, index: 2, payload: Some(peer::log_entry::Payload::Blank(true)) };
        let append =
            peer::AppendRequest { vote: Some(leader), prev: Some(first), entries: vec![blank], ..Default::default() };
        let appended = member.append_once(append);
        tokio::pin!(appended);
        for _ in 0..3 {
            let heartbeat =
                peer::AppendRequest { vote: Some(leader), beat: Some(Default::default()), ..Default::default() };
            let response = tokio::select! {
                biased;
                response = &mut appended => panic!("the entry is not on disk: {response:?}"),
                response = tokio::time::timeout(TEST_TIMEOUT, member.append_once(heartbeat)) => response.unwrap().unwrap(),
            };
            assert!(matches!(response.result, Some(AppendResult::Accepted(_))), "{response:?}");
        }
    }

    #[tokio::test]
    async fn member_list_shows_change_only_after_commit() {
        let fixture = Fixture::new();
        let member = fixture.start(fixture.create_wal(&[OWN_ID, PEER_ID, 3])).await;
        let vote = Some(peer::Vote { term: 5, node_id: Some(PEER_ID), committed: true });
        let (first, second) = (Some(peer::LogId { term: 1, index: 1 }), Some(peer::LogId { term: 5, index: 2 }));
        let without_third = membership_entry([OWN_ID, PEER_ID].map(|id| (id, vec![fixture.peer_url()], false)).into());
        let payload = Some(peer::log_entry::Payload::Membership(without_third.unwrap()));
        let entries = vec![peer::LogEntry { term: 5, index: 2, payload }];
        let applied = async |index| member.0.applied.clone().wait_for(|at| at.index == index).await.map(drop).unwrap();

        let append = peer::AppendRequest { vote, prev: first, entries, committed: first, ..Default::default() };
        member.append_once(append).await.unwrap();
        applied(1).await;
        member.watch_status().wait_for(|status| status.members.len() == 2).await.unwrap();
        assert_eq!(member.applied_members().len(), 3);

        let commit = peer::AppendRequest { vote, prev: second, committed: second, ..Default::default() };
        member.append_once(commit).await.unwrap();
        applied(2).await;
        assert_eq!(member.applied_members().len(), 2);
        member.shutdown().await;
    }

    /// The initial membership commits only with the leader's first entry, and openraft rejects changes until then.
    #[tokio::test]
    async fn membership_change_succeeds_right_after_election() {
        for _ in 0..3 {
            let fixture = Fixture::new();
            let member = fixture.start(fixture.create_wal(&[OWN_ID])).await;
            member.watch_status().wait_for(|status| status.leader == OWN_ID).await.unwrap();
            let change = Change::Add { id: 9, peer_urls: vec!["http://127.0.0.1:1".to_owned()], learner: true };
            member.change_members(change).await.unwrap();
            member.shutdown().await;
        }
    }

    #[tokio::test]
    async fn removed_peer_is_rejected_but_unknown_peer_is_accepted() {
        const NEW_ID: u64 = 9;
        const UNKNOWN_ID: u64 = 10;
        let fixture = Fixture::new();
        let member = fixture.start(fixture.create_wal(&[OWN_ID])).await;
        member
            .change_members(Change::Add { id: NEW_ID, peer_urls: vec!["http://127.0.0.1:1".to_owned()], learner: true })
            .await
            .unwrap();
        member.check_member(NEW_ID).unwrap();
        member.change_members(Change::Remove(NEW_ID)).await.unwrap();
        assert!(matches!(member.check_member(NEW_ID), Err(PeerError::Removed)));
        member.check_member(UNKNOWN_ID).unwrap();
        member.shutdown().await;
    }

    /// The candidate's data directory may have been rolled back to an older copy.
    #[tokio::test]
    async fn starting_member_delays_vote_for_candidate_with_older_log() {
        let (fixture, started) = (Fixture::new(), Instant::now());
        let member = fixture.start(fixture.create_wal(&[OWN_ID, PEER_ID, 3])).await;
        let request = |id, last| peer::VoteRequest {
            vote: Some(peer::Vote { term: 5, node_id: Some(id), committed: false }),
            last_log_id: Some(peer::LogId { term: 1, index: last }),
            leadership_transfer: false,
        };
        assert!(member.pre_vote(request(3, 9)).await.unwrap().granted);
        let response = tokio::time::timeout(TEST_TIMEOUT, member.vote(request(PEER_ID, 1))).await.unwrap().unwrap();
        assert!(response.granted, "the other voter has had enough time");
        let waited = started.elapsed();
        assert!(waited >= Duration::from_secs(2), "it has voted after {waited:?}");
        member.shutdown().await;
    }

    #[tokio::test]
    async fn leadership_transfer_to_unpromoted_voter_is_rejected() {
        const NEW_ID: u64 = 9;
        let fixture = Fixture::new();
        let member = fixture.start(fixture.create_wal(&[OWN_ID])).await;
        // The strict reconfig check requires started voters, and a member counts as started once it has published its
        // name.
        let named = membershippb::Attributes { name: "own".to_owned(), ..Default::default() };
        let named = membershippb::ClusterMemberAttrSetRequest { member_id: OWN_ID, member_attributes: Some(named) };
        let named = pb::InternalRaftRequest { cluster_member_attr_set: Some(named), ..Default::default() };
        member.propose(named.clone()).await.unwrap();
        let peer_urls = vec![Fixture::refusing_url()];
        member.change_members(Change::Add { id: NEW_ID, peer_urls, learner: false }).await.unwrap();
        let mut changes = member.watch_status();
        changes.wait_for(|status| status.members.len() == 2).await.unwrap();

        let moved = member.move_leader(NEW_ID, TEST_TIMEOUT).await;
        assert!(matches!(moved, Err(Error::BadTransferee(NEW_ID))), "{moved:?}");
        member.propose(named).await.unwrap();
        member.shutdown().await;
    }

    #[tokio::test]
    async fn proposal_forwarded_to_hung_leader_times_out_after_leader_change() {
        let fixture = Fixture::new();
        let transport = transport(Duration::from_millis(1));
        let hanging = Member { id: PEER_ID, peer_urls: vec![fixture.peer_url()], is_learner: false };
        let status = watch::Sender::new(Status { leader: PEER_ID, members: vec![hanging], ..Status::default() });
        transport.track_membership(status.subscribe());
        while transport.urls(PEER_ID).is_empty() {
            tokio::task::yield_now().await;
        }
        let forwarder = Forwarder::start(transport, status.subscribe());
        let sent = forwarder.send(PEER_ID, Bytes::new());
        tokio::pin!(sent);
        let hung_peer = fixture.hung_peer.try_clone().unwrap();
        let called = tokio::task::spawn_blocking(move || hung_peer.accept().unwrap());
        let _connection = tokio::select! {
            outcome = &mut sent => panic!("the leader hangs: {outcome:?}"),
            connection = called => connection.unwrap(),
        };

        status.send_modify(|status| status.leader = 3);
        assert_eq!(tokio::time::timeout(TEST_TIMEOUT, sent).await.unwrap(), None, "it may have the request");
        assert_eq!(
            forwarder.send(PEER_ID, Bytes::new()).await,
            Some(ProposeOutcome::NotLeader),
            "it never got this one"
        );
    }

    #[tokio::test]
    async fn probe_reports_unreachable_peers() {
        let transport = transport(TEST_TIMEOUT);
        let member = |id| Member { id, peer_urls: vec![Fixture::refusing_url()], is_learner: false };
        let status = watch::Sender::new(Status { members: vec![member(OWN_ID), member(PEER_ID)], ..Status::default() });
        transport.track_membership(status.subscribe());
        while transport.urls(PEER_ID).is_empty() {
            tokio::task::yield_now().await;
        }
        assert_eq!(probe::probe_members(&transport).await, [PEER_ID]);
    }

    #[tokio::test]
    async fn read_without_quorum_is_logged_like_etcd() {
        let fixture = Fixture::new();
        let capture = Capture::start();
        let member = fixture.start(fixture.create_wal(&[OWN_ID, PEER_ID])).await;
        let read = tokio::time::timeout(Duration::from_millis(700), member.read_barrier()).await;
        assert!(read.is_err(), "there is no leader");
        for text in [
            r#""msg":"waiting for ReadIndex response took too long, retrying","retry-timeout":"500ms""#,
            r#""msg":"timed out waiting for read index response (local node might have slow network)","timeout":"7s""#,
        ] {
            let logged = async {
                while !capture.lines().iter().any(|line| line.contains(text)) {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
            };
            tokio::time::timeout(TEST_TIMEOUT, logged).await.unwrap();
        }
        member.shutdown().await;
    }

    #[test]
    fn peer_active_and_inactive_are_logged_like_etcd() {
        let transport = transport(TEST_TIMEOUT);
        let lines = capture::lines(|| {
            transport.record_rpc_result(PEER_ID, None);
            transport.record_rpc_result(PEER_ID, Some(&RPCError::Unreachable(Unreachable::from_string("refused"))));
        });
        assert_eq!(lines[0], r#"{"level":"info","msg":"peer became active","peer-id":"2"}"#);
        let inactive =
            r#"{"level":"warn","msg":"peer became inactive (message send to peer failed)","peer-id":"2","error":""#;
        assert!(lines[1].contains("established TCP streaming connection with remote peer"), "{lines:?}");
        assert!(lines[2].starts_with(inactive), "{lines:?}");
    }

    /// Slow log output must not block heartbeats to other peers.
    #[test]
    fn peer_activity_lock_is_not_held_while_logging() {
        let transport = transport(TEST_TIMEOUT);
        let other = transport.clone();
        let lines = capture::on_each_line(
            move || _ = other.is_responsive(PEER_ID),
            || {
                transport.record_rpc_result(PEER_ID, None);
                transport.record_rpc_result(PEER_ID, Some(&RPCError::Unreachable(Unreachable::from_string("refused"))));
            },
        );
        assert_eq!(lines, 3);
    }

    #[test]
    fn only_ongoing_or_successful_snapshot_send_blocks_log_purge() {
        let transport = transport(TEST_TIMEOUT);
        let sending = transport.sending_snapshot();
        assert!(transport.needs_entries_after_snapshot());
        drop(sending);
        assert!(!transport.needs_entries_after_snapshot(), "the next attempt sends a newer snapshot");
        transport.sending_snapshot().succeeded();
        assert!(transport.needs_entries_after_snapshot());
    }

    #[tokio::test]
    async fn snapshot_retry_waits_until_follower_responds() {
        let dir = tempfile::tempdir().unwrap();
        let copy = dir.path().join("copy");
        std::fs::create_dir(&copy).unwrap();
        let snapshot = SnapshotDir::owned(Arc::new(RealDisk::default()), copy, 0);
        let snapshot = Snapshot { meta: SnapshotMeta::default(), snapshot };
        let mut transport = transport(TEST_TIMEOUT);
        let offline = types::Peer { peer_urls: vec![Fixture::refusing_url()], wants_vote: false };
        let mut network = transport.new_snapshot_client(PEER_ID, &offline).await;
        let leader = types::vote(2, OWN_ID, true).unwrap();
        let capture = Capture::start();

        // openraft creates a new checkpoint as soon as this returns.
        let sending = network.full_snapshot(leader, snapshot, std::future::pending(), RPCOption::new(TEST_TIMEOUT));
        tokio::pin!(sending);
        let sent = tokio::time::timeout(Duration::from_millis(300), &mut sending).await;
        assert!(sent.is_err(), "it has not waited for the member: {sent:?}");
        let line = r#"{"level":"info","msg":"sending merged snapshot","from":"1","to":"2","bytes":0,"size":"0 B"}"#;
        assert!(capture.lines().iter().any(|logged| logged == line), "{:?}", capture.lines());
        transport.record_rpc_result(PEER_ID, None);
        assert!(tokio::time::timeout(TEST_TIMEOUT, sending).await.unwrap().is_err());
    }

    #[tokio::test]
    async fn failed_checkpoint_is_retried_after_delay() {
        let dir = tempfile::tempdir().unwrap();
        let not_a_dir = dir.path().join("file");
        std::fs::write(&not_a_dir, "").unwrap();
        let (store, writer) = Store::open(&dir.path().join("store"), store::Options::default()).unwrap();
        let mut machine = StateMachine::new(store, writer, Arc::default(), not_a_dir).unwrap();
        machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
        // An error here would be fatal to openraft.
        let snapshot = machine.get_current_snapshot().await.unwrap().unwrap();

        let mut transport = transport(TEST_TIMEOUT);
        transport.record_rpc_result(PEER_ID, None);
        let other = types::Peer { peer_urls: vec![Fixture::refusing_url()], wants_vote: false };
        let mut network = transport.new_snapshot_client(PEER_ID, &other).await;
        let leader = types::vote(2, OWN_ID, true).unwrap();
        let sending = network.full_snapshot(leader, snapshot, std::future::pending(), RPCOption::new(TEST_TIMEOUT));
        let sent = tokio::time::timeout(Duration::from_millis(300), sending).await;
        assert!(sent.is_err(), "the next copy is made at once: {sent:?}");
    }

    #[tokio::test]
    async fn leadership_is_confirmed_only_until_later_term() {
        let fixture = Fixture::new();
        let member = fixture.start(fixture.create_wal(&[OWN_ID, PEER_ID, 3])).await;
        for (term, leader, expected) in [(5, PEER_ID, true), (5, PEER_ID, true), (6, 3, true), (5, PEER_ID, false)] {
            let vote = Some(peer::Vote { term, node_id: Some(leader), committed: true });
            let response = member.append_once(peer::AppendRequest { vote, ..Default::default() }).await.unwrap();
            assert_eq!(matches!(response.result, Some(AppendResult::Accepted(_))), expected, "term {term}");
        }
        member.shutdown().await;
    }
}
