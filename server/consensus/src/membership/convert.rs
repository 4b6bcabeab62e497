//! Converts between openraft memberships and Raft log entries. A membership is a whole configuration: one voter set, or
//! two during joint consensus.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::Bytes;
use prost::Message;
use quorate_format::position::Position;
use quorate_proto::{peer, raftpb};

use super::Member;
use crate::types::{self, Membership, Peer, StoredMembership};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("a membership entry in the Raft log can't be decoded")]
    Decode(#[from] prost::DecodeError),
    #[error(
        "a membership entry in the Raft log has no configuration in its context: it was not written by this server"
    )]
    Foreign,
    #[error("a membership entry in the Raft log is not a valid configuration: {0}")]
    Invalid(String),
}

/// Encodes a membership as [`peer::Membership::to_entry`] does.
pub fn encode(membership: &Membership) -> Bytes {
    to_peer(membership).to_entry()
}

pub fn decode(data: &[u8]) -> Result<Membership, Error> {
    let change = raftpb::ConfChangeV2::decode(data)?;
    let context = change.context.filter(|context| !context.is_empty()).ok_or(Error::Foreign)?;
    from_peer(peer::Membership::decode(context)?)
}

/// Decodes the store's membership.
pub fn stored_membership(stored: Option<(Position, Bytes)>) -> io::Result<StoredMembership> {
    let Some((position, data)) = stored else { return Ok(StoredMembership::default()) };
    let membership = decode(&data).map_err(io::Error::other)?;
    Ok(StoredMembership::new(types::log_id(position), membership))
}

/// Encodes the initial membership of a restored cluster from `(id, peer_urls, is_learner)` tuples.
pub fn entry(members: Vec<(u64, Vec<String>, bool)>) -> Result<Bytes, Error> {
    let voters: BTreeSet<u64> = members.iter().filter(|(_, _, learner)| !learner).map(|(id, _, _)| *id).collect();
    let nodes: BTreeMap<u64, Peer> =
        members.into_iter().map(|(id, peer_urls, learner)| (id, Peer { peer_urls, wants_vote: !learner })).collect();
    Ok(encode(&validate(vec![voters], nodes)?))
}

/// Returns the members of an encoded membership.
pub fn members(data: &[u8]) -> Result<Vec<Member>, Error> {
    Ok(list(&decode(data)?))
}

/// Returns the members as clients see them, ordered by ID.
pub fn list(membership: &Membership) -> Vec<Member> {
    let voters: BTreeSet<u64> = membership.voter_ids().collect();
    let members = membership.nodes().map(|(id, node)| Member {
        id: *id,
        peer_urls: node.peer_urls.clone(),
        is_learner: !voters.contains(id) && !node.wants_vote,
    });
    members.collect()
}

fn to_peer(membership: &Membership) -> peer::Membership {
    peer::Membership {
        configs: membership
            .get_joint_config()
            .iter()
            .map(|voters| peer::VoterSet { ids: voters.iter().copied().collect() })
            .collect(),
        members: membership
            .nodes()
            .map(|(id, node)| peer::Member { id: *id, peer_urls: node.peer_urls.clone(), wants_vote: node.wants_vote })
            .collect(),
    }
}

fn from_peer(stored: peer::Membership) -> Result<Membership, Error> {
    let configs: Vec<BTreeSet<u64>> = stored.configs.into_iter().map(|set| set.ids.into_iter().collect()).collect();
    let nodes: BTreeMap<u64, Peer> = stored
        .members
        .into_iter()
        .map(|member| (member.id, Peer { peer_urls: member.peer_urls, wants_vote: member.wants_vote }))
        .collect();
    if configs.is_empty() && nodes.is_empty() {
        return Ok(Membership::default());
    }
    validate(configs, nodes)
}

fn validate(configs: Vec<BTreeSet<u64>>, nodes: BTreeMap<u64, Peer>) -> Result<Membership, Error> {
    if configs.iter().any(BTreeSet::is_empty) {
        return Err(Error::Invalid("it has no voters".to_owned()));
    }
    Membership::new(configs, nodes).map_err(|error| Error::Invalid(error.to_string()))
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    fn nodes(ids: &[u64]) -> BTreeMap<u64, Peer> {
        ids.iter()
            .map(|id| (*id, Peer { peer_urls: vec![format!("http://127.0.0.1:{id}")], wants_vote: false }))
            .collect()
    }

    #[test]
    fn joint_configuration_with_learner_round_trips() {
        let membership =
            Membership::new(vec![BTreeSet::from([1, 2]), BTreeSet::from([2, 3])], nodes(&[1, 2, 3, 4])).unwrap();
        assert_eq!(decode(&encode(&membership)).unwrap(), membership);
    }

    #[test]
    fn empty_voter_set_is_rejected() {
        assert!(matches!(entry(vec![(1, Vec::new(), true)]), Err(Error::Invalid(_))));
        let stored = peer::Membership { configs: vec![peer::VoterSet::default()], members: Vec::new() };
        assert!(matches!(from_peer(stored), Err(Error::Invalid(_))));
    }

    #[test]
    fn conf_change_not_written_by_quorate_is_rejected() {
        let foreign = raftpb::ConfChangeV2::default().encode_to_vec();
        assert!(matches!(decode(&foreign), Err(Error::Foreign)));
    }
}
