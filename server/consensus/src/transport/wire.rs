//! Conversion between openraft's messages and the peer protocol.

use bytes::Bytes;
use openraft::EntryPayload;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, ConflictHint, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use quorate_format::position::Position;
use quorate_proto::peer;

use crate::membership::change::{Change, Replacement};
use crate::membership::convert;
use crate::types::{self, Entry, LogId, Proposal, TypeConfig, Vote};

type C = TypeConfig;

/// Largest peer message. An append carries up to 1 MiB of entries, or a single entry with the largest allowed request.
/// `--max-request-bytes` has no upper limit, so this limit is as high as possible.
pub const MAX_MESSAGE_BYTES: usize = i32::MAX as usize;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("a peer's message lacks the field {0}")]
    Missing(&'static str),
    #[error("a peer's log id or vote is not valid")]
    Invalid,
    #[error("the follower reports a conflict at the start of the log")]
    ConflictAtStart,
    #[error("a peer sent a membership that can't be read")]
    Membership(#[source] convert::Error),
}

pub fn vote_to_wire(vote: &Vote) -> peer::Vote {
    peer::Vote {
        term: types::term(vote.leader_id.term),
        node_id: Some(vote.leader_id.voted_for),
        committed: vote.committed,
    }
}

pub fn vote_from_wire(vote: Option<peer::Vote>) -> Result<Vote, Error> {
    let vote = vote.ok_or(Error::Missing("vote"))?;
    let node_id = vote.node_id.ok_or(Error::Missing("vote.node_id"))?;
    types::vote(vote.term, node_id, vote.committed).ok_or(Error::Invalid)
}

pub fn log_id_to_wire(id: &LogId) -> peer::LogId {
    let Position { term, index } = types::position(id);
    peer::LogId { term, index }
}

pub fn log_id_from_wire(id: Option<peer::LogId>) -> Result<Option<LogId>, Error> {
    match id {
        None => Ok(None),
        Some(peer::LogId { term, index }) if term > 0 && index > 0 => Ok(types::log_id(Position::new(term, index))),
        Some(_) => Err(Error::Invalid),
    }
}

pub fn append_request(rpc: AppendEntriesRequest<C>) -> peer::AppendRequest {
    peer::AppendRequest {
        vote: Some(vote_to_wire(&rpc.vote)),
        prev: rpc.prev_log_id.as_ref().map(log_id_to_wire),
        entries: rpc.entries.into_iter().map(entry_to_wire).collect(),
        committed: rpc.leader_commit.as_ref().map(log_id_to_wire),
        beat: None,
        sum: None,
    }
}

pub fn append_request_from_wire(request: peer::AppendRequest) -> Result<AppendEntriesRequest<C>, Error> {
    Ok(AppendEntriesRequest {
        vote: vote_from_wire(request.vote)?,
        prev_log_id: log_id_from_wire(request.prev)?,
        entries: request.entries.into_iter().map(entry_from_wire).collect::<Result<_, _>>()?,
        leader_commit: log_id_from_wire(request.committed)?,
    })
}

fn entry_to_wire(entry: Entry) -> peer::LogEntry {
    let Position { term, index } = types::position(&entry.log_id);
    let payload = match entry.payload {
        EntryPayload::Blank => peer::log_entry::Payload::Blank(true),
        EntryPayload::Normal(Proposal(data)) => peer::log_entry::Payload::Request(data),
        EntryPayload::Membership(membership) => peer::log_entry::Payload::Membership(convert::encode(&membership)),
    };
    peer::LogEntry { term, index, payload: Some(payload) }
}

fn entry_from_wire(entry: peer::LogEntry) -> Result<Entry, Error> {
    let log_id = log_id_from_wire(Some(peer::LogId { term: entry.term, index: entry.index }))?.ok_or(Error::Invalid)?;
    let payload = match entry.payload.ok_or(Error::Missing("entries.payload"))? {
        peer::log_entry::Payload::Blank(_) => EntryPayload::Blank,
        peer::log_entry::Payload::Request(data) => EntryPayload::Normal(Proposal(data)),
        peer::log_entry::Payload::Membership(data) => EntryPayload::Membership(membership_from_wire(&data)?),
    };
    Ok(Entry { log_id, payload })
}

pub fn membership_from_wire(data: &Bytes) -> Result<types::Membership, Error> {
    convert::decode(data).map_err(Error::Membership)
}

/// Encodes the result of an append. No log ID is needed: a follower accepts all entries, or has a conflict at the
/// request's `prev`.
pub fn append_response_to_wire(response: AppendResult<C>) -> peer::AppendResponse {
    use peer::append_response::Result as Wire;
    let result = match response {
        Ok(_) => Wire::Accepted(peer::AppendAccepted { last: None, partial: false }),
        Err(AppendError::Conflict { log_id: _, hint }) => Wire::Conflict(hint.map(hint_to_wire).unwrap_or_default()),
        Err(AppendError::HigherVote(vote)) => Wire::HigherVote(vote_to_wire(&vote)),
    };
    peer::AppendResponse { result: Some(result), beat: None }
}

/// Decodes the response to an append of the entries after `prev` through `last`.
pub fn append_response(
    response: peer::AppendResponse,
    prev: Option<LogId>,
    last: Option<LogId>,
) -> Result<AppendResult<C>, Error> {
    use peer::append_response::Result as Wire;
    Ok(match response.result.ok_or(Error::Missing("result"))? {
        Wire::Accepted(peer::AppendAccepted { partial: false, .. }) => Ok(last),
        Wire::Accepted(peer::AppendAccepted { partial: true, last }) => Ok(log_id_from_wire(last)?),
        Wire::Conflict(hint) => {
            Err(AppendError::Conflict { log_id: prev.ok_or(Error::ConflictAtStart)?, hint: hint_from_wire(hint)? })
        }
        Wire::HigherVote(vote) => Err(AppendError::HigherVote(vote_from_wire(Some(vote))?)),
    })
}

/// Without a hint, openraft bisects the log, and each probe carries up to 1 MiB of entries.
fn hint_to_wire(hint: ConflictHint<C>) -> peer::LogId {
    let last = hint.log_ids.last().map(log_id_to_wire).unwrap_or_default();
    peer::LogId { term: last.term, index: last.index + 1 }
}

fn hint_from_wire(hint: peer::LogId) -> Result<Option<ConflictHint<C>>, Error> {
    let Some(index) = hint.index.checked_sub(1) else { return Ok(None) };
    let last = log_id_from_wire((index > 0).then_some(peer::LogId { term: hint.term, index }))?;
    Ok(Some(ConflictHint::new(Vec::from_iter(last))))
}

pub fn member_change(change: Change) -> peer::MemberChange {
    use peer::member_change::Change as Wire;
    peer::MemberChange {
        change: Some(match change {
            Change::Add { id, peer_urls, learner } => Wire::Add(peer::Member { id, peer_urls, wants_vote: !learner }),
            Change::Remove(id) => Wire::Remove(id),
            Change::Update { id, peer_urls } => Wire::Update(peer::Member { id, peer_urls, wants_vote: false }),
            Change::Promote(id) => Wire::Promote(id),
            Change::Replace(Replacement { former_id, id, committed: Position { term, index }, is_running, .. }) => {
                let committed = (index > 0).then_some(peer::LogId { term, index });
                Wire::Replace(peer::Replacement { former_id, id, committed, is_running })
            }
        }),
    }
}

pub fn member_change_from_wire(message: peer::MemberChange) -> Result<Change, Error> {
    use peer::member_change::Change as Wire;
    Ok(match message.change.ok_or(Error::Missing("change"))? {
        Wire::Add(peer::Member { id, peer_urls, wants_vote }) => Change::Add { id, peer_urls, learner: !wants_vote },
        Wire::Remove(id) => Change::Remove(id),
        Wire::Update(peer::Member { id, peer_urls, .. }) => Change::Update { id, peer_urls },
        Wire::Promote(id) => Change::Promote(id),
        Wire::Replace(peer::Replacement { former_id, id, committed, is_running }) => {
            let peer::LogId { term, index } = committed.unwrap_or_default();
            let committed = Position::new(term, index);
            Change::Replace(Replacement { former_id, id, committed, is_running, requester: None })
        }
    })
}

pub fn vote_request(rpc: VoteRequest<C>) -> peer::VoteRequest {
    peer::VoteRequest {
        vote: Some(vote_to_wire(&rpc.vote)),
        last_log_id: rpc.last_log_id.as_ref().map(log_id_to_wire),
        leadership_transfer: rpc.leadership_transfer_from.is_some(),
    }
}

/// Leaves `leadership_transfer_from` to the receiver, because the message doesn't name the former leader.
pub fn vote_request_from_wire(request: peer::VoteRequest) -> Result<VoteRequest<C>, Error> {
    Ok(VoteRequest {
        vote: vote_from_wire(request.vote)?,
        last_log_id: log_id_from_wire(request.last_log_id)?,
        leadership_transfer_from: None,
    })
}

pub fn vote_response_to_wire(response: VoteResponse<C>) -> peer::VoteResponse {
    peer::VoteResponse {
        vote: Some(vote_to_wire(&response.vote)),
        granted: response.vote_granted,
        last_log_id: response.last_log_id.as_ref().map(log_id_to_wire),
    }
}

pub fn vote_response(response: peer::VoteResponse) -> Result<VoteResponse<C>, Error> {
    let vote = vote_from_wire(response.vote)?;
    Ok(VoteResponse::new(vote, log_id_from_wire(response.last_log_id)?, response.granted))
}

pub fn transfer_request(rpc: &TransferLeaderRequest<C>) -> peer::TransferLeaderRequest {
    peer::TransferLeaderRequest {
        from_leader: Some(vote_to_wire(rpc.from_leader())),
        to_node_id: *rpc.to_node_id(),
        last_log_id: rpc.last_log_id().map(log_id_to_wire),
    }
}

pub fn transfer_request_from_wire(request: peer::TransferLeaderRequest) -> Result<TransferLeaderRequest<C>, Error> {
    Ok(TransferLeaderRequest::new(
        vote_from_wire(request.from_leader)?,
        request.to_node_id,
        log_id_from_wire(request.last_log_id)?,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conflict_hint_distinguishes_empty_log_from_earlier_release() {
        let last = log_id_from_wire(Some(peer::LogId { term: 2, index: 7 })).unwrap();
        for log_ids in [vec![], Vec::from_iter(last)] {
            let sent = hint_to_wire(ConflictHint::new(log_ids.clone()));
            assert_eq!(hint_from_wire(sent).unwrap().unwrap().log_ids, log_ids);
        }
        assert!(hint_from_wire(peer::LogId::default()).unwrap().is_none());
    }
}
