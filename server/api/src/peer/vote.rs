//! Leader election RPCs: vote (RequestVote), pre-vote, and leadership transfer (leader transfer).

use quorate_consensus::{Handle, PeerHandler};
use quorate_proto::peer;
use tonic::{Request, Status};

use super::append;
use super::forward::status;

pub async fn vote(raft: &Handle, from: u64, request: Request<peer::VoteRequest>) -> Result<peer::VoteResponse, Status> {
    check_candidate(raft, from, &request)?;
    PeerHandler(raft).vote(request.into_inner()).await.map_err(status)
}

pub async fn pre_vote(
    raft: &Handle,
    from: u64,
    request: Request<peer::VoteRequest>,
) -> Result<peer::VoteResponse, Status> {
    check_candidate(raft, from, &request)?;
    PeerHandler(raft).pre_vote(request.into_inner()).await.map_err(status)
}

/// Checks that neither the candidate nor this member has lost persistent Raft state.
fn check_candidate(raft: &Handle, from: u64, request: &Request<peer::VoteRequest>) -> Result<(), Status> {
    append::check_acknowledged(raft, request.metadata())?;
    PeerHandler(raft).check_term(from, request.get_ref().vote.map_or(u64::MAX, |vote| vote.term)).map_err(status)
}

pub async fn take_leadership(
    raft: &Handle,
    request: peer::TransferLeaderRequest,
) -> Result<peer::TransferLeaderResponse, Status> {
    PeerHandler(raft).transfer_leader(request).await.map_err(status)?;
    Ok(peer::TransferLeaderResponse {})
}
