//! Answers calls from other members. The calling side is `transport`.

use std::path::Path;
use std::time::Instant;

use futures::{Stream, StreamExt};
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, VoteRequest};
use quorate_proto::peer;
use tokio::sync::oneshot;

use super::acknowledged::Acknowledged;
use super::handle::{Core, Error, FatalReason, Handle, Remedy};
use super::observer::{Direction, Transfer};
use super::propose::Decision;
use super::reconfigure::Change;
use super::rejoin::CommittedLost;
use super::types::{self, TypeConfig};
use super::{fork, snapshot_receive, wire};
use crate::store;

/// Error of a call from another member.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    #[error("the message is not valid")]
    Invalid(#[from] wire::Error),
    #[error("raft has stopped on this member: {0}")]
    Stopped(String),
    #[error("the snapshot was not accepted")]
    Snapshot(#[from] snapshot_receive::Error),
    #[error("the member has been permanently removed from the cluster")]
    Removed,
    #[error("the caller is not a member of the cluster")]
    Unknown,
    /// Says what this member has lost.
    #[error("{0}")]
    DataLost(String),
    #[error("the member has led term {} and has forgotten it", .0.term)]
    TermForgotten(Acknowledged),
    #[error(transparent)]
    Raft(#[from] Error),
}

fn stopped(error: impl std::fmt::Display) -> Refusal {
    Refusal::Stopped(error.to_string())
}

impl Core {
    /// Records a call from a leader or a former leader.
    fn note_call(&self, request: &peer::AppendRequest) {
        *self.heard.lock() = Instant::now();
        if let Some(peer::Vote { term, node_id: Some(leader), .. }) = request.vote {
            self.transport.led().note(leader, term);
        }
    }

    /// Reads a request for a vote or a pre-vote, and records where the log of its sender ends.
    fn read_vote_request(&self, request: peer::VoteRequest) -> Result<VoteRequest<TypeConfig>, wire::Error> {
        let request = wire::vote_request_from_wire(request)?;
        self.hear_log(request.vote.leader_id.voted_for, request.last_log_id.as_ref());
        Ok(request)
    }
}

impl Handle {
    /// Answers a leader's stream of appends in order. Several can be under way at once.
    pub fn append_stream(
        &self,
        requests: impl Stream<Item = peer::AppendRequest> + Send + 'static,
    ) -> impl Stream<Item = Result<peer::AppendResponse, Refusal>> + Send + 'static {
        // A message that is refused ends the stream. Earlier messages are still answered.
        let requests = futures::stream::unfold((requests.boxed(), self.clone()), |(mut requests, member)| async move {
            match member.read_append(requests.next().await?).await {
                Ok(request) => Some((request, (requests, member))),
                Err(error) => {
                    tracing::warn!(error = &error as &dyn std::error::Error, "refused a leader's append");
                    None
                }
            }
        });
        self.0.core.raft.stream_append(requests).map(|result| match result {
            Ok(result) => Ok(wire::append_response_to_wire(AppendEntriesResponse::from(result))),
            Err(fatal) => Err(stopped(fatal)),
        })
    }

    /// Reads a leader's request. Stops this member if the leader has another history.
    async fn read_append(&self, request: peer::AppendRequest) -> Result<AppendEntriesRequest<TypeConfig>, Refusal> {
        self.0.core.note_call(&request);
        let Core { wal, identity, .. } = &*self.0.core;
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

    /// Stops this member if it has lost entries that it acknowledged, or a term that it led. Otherwise it could vote for a leader without
    /// those entries.
    pub fn check_acknowledged(&self, said: Acknowledged) -> Result<(), Refusal> {
        let Core { wal, store, .. } = &*self.0.core;
        let term = wal.state().map_or(0, |state| state.term);
        // The store has a snapshot before the log continues after it.
        let Some(loss) = said.loss(term, wal.last().index.max(store.applied().index)) else { return Ok(()) };
        let reason = format!("{loss}: the folder was replaced by an older one, or the disk has lost writes");
        self.declare_fatal(FatalReason { reason, remedy: Remedy::Replacement });
        Err(Refusal::DataLost(loss))
    }

    /// Answers an append. Answers a heartbeat as soon as Raft has accepted its sender as the leader.
    ///
    /// openraft answers an append only when all earlier entries are on disk. But a heartbeat only asks whether this member still follows.
    /// With a slow disk the answer would come too late, and the leader would lose its quorum.
    pub async fn append_once(&self, request: peer::AppendRequest) -> Result<peer::AppendResponse, Refusal> {
        let beat = request.beat;
        let request = self.read_append(request).await?;
        let (leader, is_heartbeat) = (request.vote, request.entries.is_empty());
        let answered = self.0.core.raft.append_entries(request);
        // Raft gets this question after the request, because the first poll below passes the request on.
        let follows = async {
            let (answer, follows) = oneshot::channel();
            let look = move |state: &openraft::RaftState<TypeConfig>| {
                // The request may have been answered before, so that nothing waits for this.
                let _ = answer.send(*state.vote_ref() == leader);
            };
            self.0.core.raft.external_request(look).await.map_err(stopped)?;
            follows.await.map_err(stopped)
        };
        tokio::pin!(answered, follows);
        let response = tokio::select! {
            biased;
            response = &mut answered => response.map_err(stopped)?,
            follows = &mut follows, if is_heartbeat => match follows? {
                true => AppendEntriesResponse::Success,
                false => answered.await.map_err(stopped)?,
            },
        };
        let is_follower = matches!(response, AppendEntriesResponse::Success);
        let beat = beat.filter(|_| is_follower);
        if beat.is_some_and(|beat| beat.lacks_committed) {
            self.declare_committed_lost();
        }
        let beat = beat.map(|beat| self.0.health.beats.answer(&beat));
        Ok(peer::AppendResponse { beat, ..wire::append_response_to_wire(response) })
    }

    /// Stops this member and keeps its data. It may be the only complete copy, so data from other members must not replace it.
    fn declare_committed_lost(&self) {
        let reason = CommittedLost(self.0.core.store.applied().index).to_string();
        self.declare_fatal(FatalReason { reason, remedy: Remedy::Decision });
    }

    /// Refuses a caller that isn't a member any more, or never was.
    ///
    /// Unknown members are accepted: this member may be the last to learn of a new one, and its vote may be needed. But after
    /// `--force-new-cluster`, an unknown caller may have joined the former cluster. So that member refuses it while it leads and knows all
    /// members.
    pub fn check_member(&self, id: u64) -> Result<(), Refusal> {
        if self.0.core.store.is_removed_member(id) {
            return Err(Refusal::Removed);
        }
        if !self.0.core.was_forced {
            return Ok(());
        }
        let own_id = self.0.core.identity.member_id;
        // Unlike openraft, the status forgets a leadership that has lost its quorum.
        let status = self.0.core.status.borrow();
        let is_alone = matches!(&status.members[..], [only] if only.id == own_id);
        let is_unknown = status.members.iter().all(|member| member.id != id);
        if is_unknown && (status.leader == own_id || is_alone) { Err(Refusal::Unknown) } else { Ok(()) }
    }

    /// Refuses a vote to a member that has forgotten a term that it led. `term` is the one for which it requests votes.
    pub fn check_term(&self, id: u64, term: u64) -> Result<(), Refusal> {
        let forgotten = self.0.core.transport.led().forgotten_by(id, term);
        forgotten.map_or(Ok(()), |forgotten| Err(Refusal::TermForgotten(forgotten)))
    }

    pub async fn vote(&self, request: peer::VoteRequest) -> Result<peer::VoteResponse, Refusal> {
        let request = self.0.core.read_vote_request(request)?;
        self.0.core.wait_for_other_logs(types::position_or_start(request.last_log_id.as_ref())).await;
        let response = self.0.core.raft.vote(request).await.map_err(stopped)?;
        Ok(wire::vote_response_to_wire(response))
    }

    pub async fn pre_vote(&self, request: peer::VoteRequest) -> Result<peer::VoteResponse, Refusal> {
        let request = self.0.core.read_vote_request(request)?;
        let response = self.0.core.raft.pre_vote(request).await.map_err(stopped)?;
        Ok(wire::vote_response_to_wire(response))
    }

    pub async fn take_leadership(&self, request: peer::TransferLeaderRequest) -> Result<(), Refusal> {
        let request = wire::transfer_request_from_wire(request)?;
        match self.0.core.raft.handle_transfer_leader(request).await.map_err(stopped)? {
            Ok(()) => Ok(()),
            Err(refused) => Err(stopped(refused)),
        }
    }

    /// Changes the members. `nonce` identifies the process that asks.
    pub async fn change_member_for_peer(&self, message: peer::MemberChange, nonce: Option<u64>) -> Result<(), Refusal> {
        let mut change = wire::member_change_from_wire(message)?;
        if let Change::Replace(replacement) = &mut change {
            replacement.requester = nonce;
        }
        Ok(self.change_members_here(change).await?)
    }

    /// Begins to measure the transfer of a snapshot from a member.
    pub fn receiving_from(&self, member_id: u64) -> Transfer {
        self.0.core.transport.transfer(member_id, Direction::Receive)
    }

    /// Reads the head of a snapshot. `dir` contains the folders of incoming snapshots.
    pub async fn begin_snapshot<S>(&self, pieces: S, dir: &Path) -> Result<snapshot_receive::Incoming<S>, Refusal>
    where
        S: Stream<Item = Result<peer::SnapshotChunk, tonic::Status>> + Unpin,
    {
        Ok(snapshot_receive::begin(pieces, self.0.core.store.disk(), dir).await?)
    }

    /// Receives the rest of a snapshot and installs it.
    pub async fn install_snapshot<S>(
        &self,
        incoming: snapshot_receive::Incoming<S>,
    ) -> Result<peer::SnapshotResponse, Refusal>
    where
        S: Stream<Item = Result<peer::SnapshotChunk, tonic::Status>> + Unpin,
    {
        let received = incoming.finish().await?;
        if let Err(error) = received.check(&self.0.core.store).await {
            if matches!(error, snapshot_receive::Error::Store(store::Error::OtherHistory)) {
                self.declare_committed_lost();
            }
            return Err(error.into());
        }
        let response =
            self.0.core.raft.install_full_snapshot(received.vote, received.snapshot).await.map_err(stopped)?;
        Ok(peer::SnapshotResponse { vote: Some(wire::vote_to_wire(&response.vote)) })
    }

    /// Appends requests that another member has received from its clients.
    pub async fn propose_for_peer(&self, request: peer::ProposeRequest) -> Result<peer::ProposeResponse, Refusal> {
        let decided =
            futures::future::join_all(request.requests.into_iter().map(|data| self.0.proposals.append(data))).await;
        let outcomes = decided
            .into_iter()
            .map(|decision| {
                Ok(match decision? {
                    Decision::Applied(_) => peer::ProposeOutcome::Applied,
                    Decision::NotLeader => peer::ProposeOutcome::NotLeader,
                    Decision::Unknown => peer::ProposeOutcome::Unknown,
                } as i32)
            })
            .collect::<Result<Vec<_>, Error>>()?;
        Ok(peer::ProposeResponse { outcomes })
    }

    pub async fn read_index_for_peer(&self) -> Result<peer::ReadIndexResponse, Refusal> {
        Ok(peer::ReadIndexResponse { index: self.0.core.read_index().await? })
    }
}
