//! The inbound side of the peer protocol. `transport` is the outbound side.

pub(crate) mod fetch;
mod file_writer;
mod framed;
pub(crate) mod snapshot;

use std::any::Any;
use std::net::IpAddr;
use std::path::Path;
use std::time::Instant;

use futures::{Stream, StreamExt};
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use quorate_format::position::Position;
use quorate_machine::mark;
use quorate_proto::peer;
use quorate_store as store;

use crate::engine::handle::Handle;
use crate::error::{Error, FatalReason, Remedy};
use crate::integrity::acknowledged::Acknowledged;
use crate::integrity::fork;
use crate::local::{Local, SnapshotShortage};
use crate::membership::change::Change;
use crate::native::Native;
use crate::native::read_index::Requester;
use crate::observer::{Direction, SnapshotTransfer};
use crate::transport::rejoin::CommittedLost;
use crate::transport::{probe, wire};
use crate::types::{self, TypeConfig};

/// Why an RPC from a peer failed.
#[derive(Debug, thiserror::Error)]
pub enum PeerError {
    #[error("the message is not valid")]
    Invalid(#[from] wire::Error),
    #[error("raft has stopped on this member: {0}")]
    Stopped(String),
    #[error("the snapshot was not accepted")]
    Snapshot(#[from] snapshot::Error),
    #[error("the member has been permanently removed from the cluster")]
    Removed,
    #[error("the caller is not a member of the cluster")]
    Unknown,
    /// This member has lost data, which the message describes.
    #[error("{0}")]
    DataLost(String),
    #[error("failed to copy the store")]
    Checkpoint(#[source] std::io::Error),
    #[error("the store of this member doesn't continue after entry {0}")]
    NotAhead(Position),
    #[error("the member has led term {} and has forgotten it", .0.term)]
    TermForgotten(Acknowledged),
    #[error(transparent)]
    Raft(#[from] Error),
}

fn stopped(error: impl std::fmt::Display) -> PeerError {
    PeerError::Stopped(error.to_string())
}

/// Serves Quorate's peer protocol for a member. Until openraft runs, its Raft messages fail as on a stopped member.
#[derive(Clone, Copy)]
pub struct PeerHandler<'a>(pub &'a Handle);

impl<'a> PeerHandler<'a> {
    pub(crate) fn native(self) -> Result<&'a Native, Error> {
        (self.0.engine() as &dyn Any).downcast_ref().ok_or(Error::Stopped)
    }

    /// Records contact from a current or former leader, and its term.
    fn record_leader_contact(self, request: &peer::AppendRequest) {
        *self.0.local().last_leader_contact.lock() = Instant::now();
        if let Some(peer::Vote { term, node_id: Some(leader), .. }) = request.vote {
            self.0.local().integrity.leader_terms.record(leader, term);
            self.0.local().transport.activity_log().on_contact(leader);
        }
    }

    /// Responds to a member's probe, and records its source address.
    pub fn probe(
        self,
        from: u64,
        ip: Option<IpAddr>,
        headers: &tonic::metadata::MetadataMap,
    ) -> tonic::Response<peer::ProbeResponse> {
        let transport = &self.0.local().transport;
        if let Some(ip) = ip {
            transport.on_probe(from, ip, headers);
        }
        let mut response = probe::probe_response(transport);
        if headers.contains_key(probe::WATCHED_HEADER)
            && let Some(revision) = self.0.local().store.oldest_watched()
        {
            response.metadata_mut().insert(probe::WATCHED_HEADER, revision.into());
        }
        response
    }

    /// Decodes a vote or pre-vote request, and records the sender's last log position.
    fn read_vote_request(self, request: peer::VoteRequest) -> Result<VoteRequest<TypeConfig>, PeerError> {
        let request = wire::vote_request_from_wire(request)?;
        let candidate = request.vote.leader_id.voted_for;
        self.native()?.campaigner.record_last_log(candidate, request.last_log_id.as_ref());
        self.0.local().transport.activity_log().on_contact(candidate);
        Ok(request)
    }

    /// Serves a pipelined stream of appends, responding in order.
    pub fn append_stream(
        self,
        requests: impl Stream<Item = peer::AppendRequest> + Send + 'static,
    ) -> impl Stream<Item = Result<peer::AppendResponse, PeerError>> + Send + 'static {
        let Ok(native) = self.native() else { return futures::stream::empty().left_stream() };
        // A rejected append closes the stream. Earlier appends still get their responses.
        let requests =
            futures::stream::unfold((requests.boxed(), self.0.clone()), |(mut requests, member)| async move {
                match PeerHandler(&member).read_append(requests.next().await?).await {
                    Ok(request) => Some((request, (requests, member))),
                    Err(error) => {
                        tracing::warn!(error = &error as &dyn std::error::Error, "refused a leader's append");
                        None
                    }
                }
            });
        let responses = native.raft.on_appends(requests).map(|result| match result {
            Ok(result) => Ok(wire::append_response_to_wire(result)),
            Err(fatal) => Err(stopped(fatal)),
        });
        responses.right_stream()
    }

    /// Decodes an append. Stops this member if its history has forked from the leader's.
    async fn read_append(self, request: peer::AppendRequest) -> Result<AppendEntriesRequest<TypeConfig>, PeerError> {
        self.record_leader_contact(&request);
        let Local { wal, identity, .. } = self.0.local();
        let forked = match fork::second_leader(wal.state().unwrap_or_default(), identity.member_id, &request) {
            Some(term) => Some(term),
            None => fork::find(wal, &request).await.map(|position| position.term),
        };
        if let Some(term) = forked {
            mark!("raft: forked history is detected");
            tracing::error!(term, "the leader has another history: this term has had two leaders");
            self.declare_committed_lost();
            return Err(stopped("its log belongs to another history"));
        }
        Ok(wire::append_request_from_wire(request)?)
    }

    /// Stops this member if it has lost entries that it acknowledged, or a term that it led. Otherwise it could vote
    /// for a leader without those entries.
    pub fn check_acknowledged(self, acknowledged: Acknowledged) -> Result<(), PeerError> {
        let Local { wal, store, .. } = self.0.local();
        let term = wal.state().map_or(0, |state| state.term);
        // While a snapshot is being installed, the store is ahead of the WAL.
        let Some(loss) = acknowledged.describe_loss(term, wal.last().index.max(store.applied().index)) else {
            return Ok(());
        };
        mark!("raft: loss of acknowledged entries is detected");
        let reason = format!("{loss}: the directory was replaced by an older one, or the disk has lost writes");
        self.0.declare_fatal(FatalReason { reason, remedy: Remedy::Replacement });
        Err(PeerError::DataLost(loss))
    }

    pub async fn append_once(self, request: peer::AppendRequest) -> Result<peer::AppendResponse, PeerError> {
        let beat = request.beat;
        let is_confirmed = self.native()?.reads.is_confirmation(&request);
        let request = self.read_append(request).await?;
        if is_confirmed {
            return Ok(wire::append_response_to_wire(Ok(None)));
        }
        let response = self.native()?.raft.on_append(request).await.map_err(stopped)?;
        let is_follower = response.is_ok();
        let beat = beat.filter(|_| is_follower);
        if beat.is_some_and(|beat| beat.lacks_committed) {
            self.declare_committed_lost();
        }
        let beat = beat.map(|beat| self.0.local().heartbeats.on_request(&beat));
        Ok(peer::AppendResponse { beat, ..wire::append_response_to_wire(response) })
    }

    /// Stops this member because the others have lost committed entries. Its data may be the only complete copy, so it
    /// is kept for manual recovery.
    fn declare_committed_lost(self) {
        mark!("raft: loss of committed entries is detected");
        let reason = CommittedLost(self.0.local().store.applied().index).to_string();
        self.0.declare_fatal(FatalReason { reason, remedy: Remedy::Manual });
    }

    /// Rejects RPCs from removed members.
    ///
    /// Unknown callers are normally accepted: this member may be the last to learn of a new one, and its vote may be
    /// needed. After `--force-new-cluster`, however, they may belong to the old cluster, so they are rejected while
    /// this member is leader and thus knows the full membership.
    pub fn check_member(self, id: u64) -> Result<(), PeerError> {
        if self.0.local().store.is_removed_member(id) {
            return Err(PeerError::Removed);
        }
        if !self.0.local().was_forced {
            return Ok(());
        }
        let own_id = self.0.local().identity.member_id;
        // Use `status` to decide whether this member is leader: openraft's metrics still name a leader that has lost
        // its quorum.
        let status = self.0.local().status.borrow();
        let is_alone = matches!(&status.members[..], [only] if only.id == own_id);
        let is_unknown = status.members.iter().all(|member| member.id != id);
        if is_unknown && (status.leader == own_id || is_alone) { Err(PeerError::Unknown) } else { Ok(()) }
    }

    /// Rejects a candidate for `term` that was already leader in that term or a later one, and so has lost data.
    pub fn check_term(self, id: u64, term: u64) -> Result<(), PeerError> {
        let forgotten = self.0.local().integrity.leader_terms.forgotten_by(id, term);
        forgotten.map_or(Ok(()), |forgotten| Err(PeerError::TermForgotten(forgotten)))
    }

    pub async fn vote(self, request: peer::VoteRequest) -> Result<peer::VoteResponse, PeerError> {
        let is_transfer = request.leadership_transfer;
        let request = self.read_vote_request(request)?;
        self.native()?.campaigner.wait_for_vote_gate(types::position_or_start(request.last_log_id.as_ref())).await;
        let response = self.native()?.raft.on_vote(request, is_transfer).await.map_err(stopped)?;
        let logged_term = || self.0.local().wal.state().map_or(0, |state| state.term);
        debug_assert!(
            !response.vote_granted || logged_term() >= types::term(response.vote.leader_id.term),
            "a vote is in the WAL before it is sent"
        );
        Ok(wire::vote_response_to_wire(response))
    }

    pub async fn pre_vote(self, request: peer::VoteRequest) -> Result<peer::VoteResponse, PeerError> {
        let request = self.read_vote_request(request)?;
        let response = self.native()?.raft.on_pre_vote(request).await.map_err(stopped)?;
        Ok(wire::vote_response_to_wire(response))
    }

    pub async fn transfer_leader(self, request: peer::TransferLeaderRequest) -> Result<(), PeerError> {
        let request = wire::transfer_request_from_wire(request)?;
        self.native()?.transfers.current_preference().on_transfer(*request.to_node_id(), Instant::now());
        let (leader, target) = (*request.from_leader(), *request.to_node_id());
        self.native()?.raft.on_transfer(request).await.map_err(stopped)?.map_err(stopped)?;
        if target == self.0.identity().member_id {
            tokio::spawn(self.native()?.campaigner.clone().announce_slow_campaign(leader));
        }
        Ok(())
    }

    /// Serves a peer's membership change request. `nonce` identifies the requesting process.
    pub async fn change_member(self, message: peer::MemberChange, nonce: Option<u64>) -> Result<(), PeerError> {
        let mut change = wire::member_change_from_wire(message)?;
        if let Change::Replace(replacement) = &mut change {
            replacement.requester = nonce;
        }
        Ok(self.native()?.members.change(self.0, change).await?)
    }

    /// Starts recording metrics for an incoming snapshot.
    pub fn receiving_from(self, member_id: u64) -> SnapshotTransfer {
        self.0.local().transport.start_snapshot_transfer(member_id, Direction::Receive)
    }

    /// Reads a snapshot's header. `dir` is the parent of the staging directories.
    pub async fn accept_snapshot<S>(self, chunks: S, dir: &Path) -> Result<snapshot::Incoming<S>, PeerError>
    where
        S: Stream<Item = Result<peer::SnapshotChunk, tonic::Status>> + Unpin,
    {
        let local = self.0.local();
        let incoming = snapshot::start(chunks, local.store.disk(), dir).await;
        local.snapshot_shortage.send_replace(match incoming {
            Err(snapshot::Error::NoSpace { missing_bytes }) => {
                Some(SnapshotShortage { missing_bytes, applied: *local.applied.borrow() })
            }
            _ => None,
        });
        Ok(incoming?)
    }

    /// Receives the rest of a snapshot and installs it.
    pub async fn install_snapshot<S>(self, incoming: snapshot::Incoming<S>) -> Result<peer::SnapshotResponse, PeerError>
    where
        S: Stream<Item = Result<peer::SnapshotChunk, tonic::Status>> + Unpin,
    {
        let (vote, received) = (incoming.vote()?, incoming.finish().await?);
        self.0.local().observer.snapshot_synced(received.sync_duration);
        if let Err(error) = received.check(&self.0.local().store).await {
            if matches!(error, snapshot::Error::Store(store::Error::DivergedHistory)) {
                self.declare_committed_lost();
            }
            return Err(error.into());
        }
        let vote = self.native()?.raft.on_snapshot(vote, received.snapshot).await.map_err(stopped)?;
        Ok(peer::SnapshotResponse { vote: Some(wire::vote_to_wire(&vote)) })
    }

    /// Commits requests that another member has received from its clients. It gets the results from its own store.
    pub async fn propose(self, request: peer::ProposeRequest) -> Result<peer::ProposeResponse, PeerError> {
        let raft = &self.native()?.raft;
        let appends = request.requests.into_iter().map(|data| raft.commit(data));
        let mut response = peer::ProposeResponse::default();
        for result in futures::future::join_all(appends).await {
            response.push_outcomes(match result {
                Ok(()) => peer::ProposeOutcome::Applied,
                Err(Error::NotLeader) => peer::ProposeOutcome::NotLeader,
                Err(Error::LeaderFailed) => peer::ProposeOutcome::Unknown,
                Err(error) => return Err(error.into()),
            });
        }
        Ok(response)
    }

    pub async fn read_index(self, requester: Option<Requester>) -> Result<peer::ReadIndexResponse, PeerError> {
        Ok(peer::ReadIndexResponse { index: self.native()?.reads.confirm_leadership(requester).await?.index })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use openraft::storage::RaftLogStorage;
    use quorate_proto::peer::append_response::Result as AppendResult;
    use quorate_wal::{self as wal, Wal};

    use super::*;
    use crate::membership::convert;
    use crate::storage::log_store::LogStore;
    use crate::testing::{Fixture, OWN_ID, PEER_ID, TEST_TIMEOUT};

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
        let appended = PeerHandler(&member).append_once(append);
        tokio::pin!(appended);
        for _ in 0..3 {
            let heartbeat =
                peer::AppendRequest { vote: Some(leader), beat: Some(Default::default()), ..Default::default() };
            let response = tokio::select! {
                biased;
                response = &mut appended => panic!("the entry is not on disk: {response:?}"),
                response = tokio::time::timeout(TEST_TIMEOUT, PeerHandler(&member).append_once(heartbeat)) => response.unwrap().unwrap(),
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
        let without_third = convert::entry([OWN_ID, PEER_ID].map(|id| (id, vec![fixture.peer_url()], false)).into());
        let payload = Some(peer::log_entry::Payload::Membership(without_third.unwrap()));
        let entries = vec![peer::LogEntry { term: 5, index: 2, payload }];
        let applied =
            async |index| member.local().applied.clone().wait_for(|at| at.index == index).await.map(drop).unwrap();

        let append = peer::AppendRequest { vote, prev: first, entries, committed: first, ..Default::default() };
        PeerHandler(&member).append_once(append).await.unwrap();
        applied(1).await;
        member.watch_status().wait_for(|status| status.members.len() == 2).await.unwrap();
        assert_eq!(member.applied_members().len(), 3);

        let commit = peer::AppendRequest { vote, prev: second, committed: second, ..Default::default() };
        PeerHandler(&member).append_once(commit).await.unwrap();
        applied(2).await;
        assert_eq!(member.applied_members().len(), 2);
        member.shutdown().await;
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
        PeerHandler(&member).check_member(NEW_ID).unwrap();
        member.change_members(Change::Remove(NEW_ID)).await.unwrap();
        assert!(matches!(PeerHandler(&member).check_member(NEW_ID), Err(PeerError::Removed)));
        PeerHandler(&member).check_member(UNKNOWN_ID).unwrap();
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
        assert!(PeerHandler(&member).pre_vote(request(3, 9)).await.unwrap().granted);
        let response =
            tokio::time::timeout(TEST_TIMEOUT, PeerHandler(&member).vote(request(PEER_ID, 1))).await.unwrap().unwrap();
        assert!(response.granted, "the other voter has had enough time");
        let waited = started.elapsed();
        assert!(waited >= Duration::from_secs(2), "it has voted after {waited:?}");
        member.shutdown().await;
    }

    #[tokio::test]
    async fn leadership_is_confirmed_only_until_later_term() {
        let fixture = Fixture::new();
        let member = fixture.start(fixture.create_wal(&[OWN_ID, PEER_ID, 3])).await;
        for (term, leader, expected) in [(5, PEER_ID, true), (5, PEER_ID, true), (6, 3, true), (5, PEER_ID, false)] {
            let vote = Some(peer::Vote { term, node_id: Some(leader), committed: true });
            let response =
                PeerHandler(&member).append_once(peer::AppendRequest { vote, ..Default::default() }).await.unwrap();
            assert_eq!(matches!(response.result, Some(AppendResult::Accepted(_))), expected, "term {term}");
        }
        member.shutdown().await;
    }
}
