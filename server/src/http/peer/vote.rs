//! Calls for elections and for leadership transfers.

use quorate_proto::peer;
use tonic::{Request, Status};

use super::forward::status;
use super::{append, identity};
use crate::raft::Handle;

pub async fn vote(raft: &Handle, request: Request<peer::VoteRequest>) -> Result<peer::VoteResponse, Status> {
    check_candidate(raft, &request)?;
    raft.vote(request.into_inner()).await.map_err(status)
}

pub async fn pre_vote(raft: &Handle, request: Request<peer::VoteRequest>) -> Result<peer::VoteResponse, Status> {
    check_candidate(raft, &request)?;
    raft.pre_vote(request.into_inner()).await.map_err(status)
}

/// Checks that the caller belongs to this cluster, and that neither it nor this member has lost a part of its state.
fn check_candidate(raft: &Handle, request: &Request<peer::VoteRequest>) -> Result<(), Status> {
    let headers = request.metadata();
    // Comes first, as in etcd: a removed member may not know which member listens here now.
    if let Some(from) = identity::caller(headers.as_ref(), raft.identity()) {
        raft.check_not_removed(from).map_err(status)?;
    }
    let from = identity::check(headers, raft.identity())?;
    append::check_acknowledged(raft, headers)?;
    raft.check_term(from, request.get_ref().vote.map_or(u64::MAX, |vote| vote.term)).map_err(status)
}

pub async fn take_leadership(
    raft: &Handle,
    request: peer::TransferLeaderRequest,
) -> Result<peer::TransferLeaderResponse, Status> {
    raft.take_leadership(request).await.map_err(status)?;
    Ok(peer::TransferLeaderResponse {})
}
