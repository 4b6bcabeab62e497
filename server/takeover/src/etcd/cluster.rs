//! etcd's member list, and its rules for membership changes.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::{DecodeError, Message};
use quorate_format::wal::ConfState;
use quorate_proto::membershippb::Attributes;
use quorate_proto::peer;
use quorate_proto::raftpb::{ConfChange, ConfChangeType, ConfChangeV2};
use quorate_store::Bucket;
use serde::{Deserialize, Serialize};
use serde_json::json;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Cluster {
    pub members: BTreeMap<u64, Member>,
    pub removed: BTreeSet<u64>,
}

/// A member in etcd's JSON encoding.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Member {
    pub id: u64,
    #[serde(rename = "peerURLs", deserialize_with = "null_as_empty")]
    pub peer_urls: Vec<String>,
    #[serde(rename = "isLearner")]
    pub is_learner: bool,
    pub name: String,
    #[serde(rename = "clientURLs", deserialize_with = "null_as_empty")]
    pub client_urls: Vec<String>,
}

/// Why etcd skips a committed change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Invalid {
    IdRemoved,
    IdExists,
    NotFound,
    NotLearner,
    PeerUrlExists,
    TooManyLearners,
}

/// The context of a `ConfChange` that adds, promotes or updates a member.
#[derive(Deserialize)]
struct Context {
    #[serde(flatten)]
    member: Member,
    #[serde(rename = "isPromote", default)]
    is_promote: bool,
}

/// Go encodes a nil slice as `null`.
fn null_as_empty<'de, D: serde::Deserializer<'de>>(input: D) -> Result<Vec<String>, D::Error> {
    Option::deserialize(input).map(Option::unwrap_or_default)
}

/// Decodes a membership entry of Quorate's Raft log.
pub(crate) fn decode_membership(data: &[u8]) -> Result<peer::Membership, DecodeError> {
    peer::Membership::decode(ConfChangeV2::decode(data)?.context.unwrap_or_default())
}

pub fn parse_id(hex: &str) -> Option<u64> {
    u64::from_str_radix(hex, 16).ok()
}

impl Member {
    pub(crate) fn into_attributes(self) -> Attributes {
        Attributes { name: self.name, client_urls: self.client_urls }
    }
}

impl Cluster {
    /// The buckets of [`Cluster::rows`].
    pub(crate) const BUCKETS: [Bucket; 2] = [Bucket::Members, Bucket::MembersRemoved];

    /// Applies a change if it is valid. etcd commits invalid changes too, and then skips them.
    pub fn apply(
        &mut self,
        change: &ConfChange,
        max_learners: usize,
    ) -> Result<Result<(), Invalid>, serde_json::Error> {
        let id = change.node_id();
        if self.removed.contains(&id) {
            return Ok(Err(Invalid::IdRemoved));
        }
        let context = || serde_json::from_slice::<Context>(change.context());
        Ok(match change.r#type() {
            ConfChangeType::ConfChangeRemoveNode => self.remove(id),
            ConfChangeType::ConfChangeUpdateNode => self.update(id, context()?.member.peer_urls),
            ConfChangeType::ConfChangeAddNode | ConfChangeType::ConfChangeAddLearnerNode => {
                let Context { member, is_promote } = context()?;
                if is_promote { self.promote(id) } else { self.add(id, member, max_learners) }
            }
        })
    }

    fn add(&mut self, id: u64, member: Member, max_learners: usize) -> Result<(), Invalid> {
        if self.members.contains_key(&id) {
            return Err(Invalid::IdExists);
        }
        if self.others_use(id, &member.peer_urls) {
            return Err(Invalid::PeerUrlExists);
        }
        if member.is_learner && self.conf_state().learners.len() >= max_learners {
            return Err(Invalid::TooManyLearners);
        }
        self.members.insert(id, member);
        Ok(())
    }

    fn promote(&mut self, id: u64) -> Result<(), Invalid> {
        let member = self.members.get_mut(&id).ok_or(Invalid::NotFound)?;
        if !member.is_learner {
            return Err(Invalid::NotLearner);
        }
        member.is_learner = false;
        Ok(())
    }

    /// Sets only the URLs: etcd 3.5 also clears the learner flag here, but its Raft still counts no vote.
    fn update(&mut self, id: u64, peer_urls: Vec<String>) -> Result<(), Invalid> {
        let is_taken = self.others_use(id, &peer_urls);
        let member = self.members.get_mut(&id).ok_or(Invalid::NotFound)?;
        if is_taken {
            return Err(Invalid::PeerUrlExists);
        }
        member.peer_urls = peer_urls;
        Ok(())
    }

    fn remove(&mut self, id: u64) -> Result<(), Invalid> {
        self.members.remove(&id).ok_or(Invalid::NotFound)?;
        self.removed.insert(id);
        Ok(())
    }

    fn others_use(&self, id: u64, peer_urls: &[String]) -> bool {
        let others = self.members.values().filter(|other| other.id != id);
        others.flat_map(|other| &other.peer_urls).any(|url| peer_urls.contains(url))
    }

    /// Returns false if there is no such member.
    pub(crate) fn set_attributes(&mut self, id: u64, Attributes { name, client_urls }: Attributes) -> bool {
        let Some(member) = self.members.get_mut(&id) else { return false };
        (member.name, member.client_urls) = (name, client_urls);
        true
    }

    pub fn is_learner(&self, id: u64) -> bool {
        self.members.get(&id).is_some_and(|member| member.is_learner)
    }

    /// Returns the members of a Raft configuration. This list supplies only their URLs and names.
    pub(crate) fn with_configuration(&self, voters: &[u64], learners: &[u64]) -> Self {
        let member = |&id: &u64| {
            let listed = self.members.get(&id).cloned().unwrap_or_default();
            (id, Member { id, is_learner: !voters.contains(&id), ..listed })
        };
        let members: BTreeMap<_, _> = voters.iter().chain(learners).map(member).collect();
        Self { removed: self.removed.iter().copied().filter(|id| !members.contains_key(id)).collect(), members }
    }

    pub fn conf_state(&self) -> ConfState {
        let (learners, voters) = self.members.keys().partition(|id| self.members[id].is_learner);
        ConfState { voters, learners, ..ConfState::default() }
    }

    /// Returns the rows of etcd's database, sorted.
    pub(crate) fn rows(&self) -> BTreeSet<(Bucket, Bytes, Bytes)> {
        let row = |bucket, id: &u64, value: String| (bucket, format!("{id:x}").into(), value.into());
        let members = self.members.iter().map(|(id, member)| row(Bucket::Members, id, json!(member).to_string()));
        members.chain(self.removed.iter().map(|id| row(Bucket::MembersRemoved, id, "removed".to_owned()))).collect()
    }

    /// Encodes the members as an entry of Quorate's Raft log.
    pub fn to_membership(&self) -> Bytes {
        let members = self.members.iter().map(|(id, member)| peer::Member {
            id: *id,
            peer_urls: member.peer_urls.clone(),
            wants_vote: !member.is_learner,
        });
        let configs = vec![peer::VoterSet { ids: self.conf_state().voters }];
        peer::Membership { configs, members: members.collect() }.to_entry()
    }

    /// Returns `None` during joint consensus, which etcd doesn't support. A voter that is still catching up becomes a
    /// learner, so that the quorum stays the same.
    pub fn from_membership(peer::Membership { configs, members }: peer::Membership) -> Option<Self> {
        let [voters] = &configs[..] else { return None };
        let members = members.into_iter().map(|peer::Member { id, peer_urls, wants_vote: _ }| {
            (id, Member { id, peer_urls, is_learner: !voters.ids.contains(&id), ..Member::default() })
        });
        Some(Self { members: members.collect(), removed: BTreeSet::new() })
    }
}

#[cfg(test)]
mod tests {
    use ConfChangeType::{
        ConfChangeAddLearnerNode as AddLearner, ConfChangeAddNode as Add, ConfChangeRemoveNode as Remove,
        ConfChangeUpdateNode as Update,
    };

    use super::*;
    use crate::testing::conf_change;

    #[test]
    fn changes_that_etcd_skips_have_no_effect() {
        let at = |url: &str| json!({"peerURLs": [url]});
        let learner = |url: &str| json!({"peerURLs": [url], "isLearner": true});
        let promote = || json!({"peerURLs": null, "isPromote": true});
        let mut cluster = Cluster::default();
        for (kind, id, context, expected) in [
            (Add, 1, at("a"), Ok(())),
            (Add, 1, at("b"), Err(Invalid::IdExists)),
            (Add, 2, at("a"), Err(Invalid::PeerUrlExists)),
            (Add, 2, promote(), Err(Invalid::NotFound)),
            (AddLearner, 2, learner("b"), Ok(())),
            (AddLearner, 3, learner("c"), Err(Invalid::TooManyLearners)),
            (Update, 2, at("a"), Err(Invalid::PeerUrlExists)),
            (Update, 2, at("d"), Ok(())),
            (Update, 3, at("c"), Err(Invalid::NotFound)),
            (Add, 2, promote(), Ok(())),
            (Add, 2, promote(), Err(Invalid::NotLearner)),
            (Remove, 3, json!({}), Err(Invalid::NotFound)),
            (Remove, 1, json!({}), Ok(())),
            (Add, 1, at("a"), Err(Invalid::IdRemoved)),
        ] {
            let (before, change) = (cluster.clone(), conf_change(kind, id, context));
            assert_eq!(cluster.apply(&change, 1).unwrap(), expected, "{change:?}");
            assert_eq!(cluster != before, expected.is_ok(), "{change:?}");
        }
        assert_eq!((cluster.conf_state().voters, cluster.removed), (vec![2], [1].into()));
    }
}
