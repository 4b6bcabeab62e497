//! The policy: prefix quotas, user limits and leader priorities. It is replicated like users and roles.
//!
//! The store itself enforces only the [`quotas`].

pub(crate) mod quotas;
pub(crate) mod refusal_log;

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::{DecodeError, Message};
use quorate_proto::policy::{self as pb, change::Change};
use quorate_proto::served::etcdserverpb::RequestHeader;

/// Precedes a policy entry, and the stored membership while there are rules. No protobuf message starts with a zero
/// byte, so release 90d04af5 exits when it reads either, and keeps its data.
///
/// That release would accept writes that the other members refuse. It skips unknown fields and rows, ignores the format
/// version, and discards a store that it can't open.
pub(crate) const FENCE: &[u8] = &[0];

/// Maximum size of the encoded policy. Each update rewrites all of it.
pub(crate) const MAX_POLICY_BYTES: usize = 512 << 10;

/// The priority of a member without a rule.
pub const DEFAULT_LEADER_PRIORITY: u32 = 1;

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Policy {
    quotas: BTreeMap<Bytes, pb::Quota>,
    user_limits: BTreeMap<String, pb::UserLimit>,
    leader_priorities: BTreeMap<String, pb::LeaderPriority>,
}

impl Policy {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub fn has_user_limits(&self) -> bool {
        !self.user_limits.is_empty()
    }

    pub fn user_limit(&self, user: &str) -> Option<&pb::UserLimit> {
        self.user_limits.get(user)
    }

    pub fn user_limits(&self) -> impl Iterator<Item = &pb::UserLimit> {
        self.user_limits.values()
    }

    pub fn has_leader_priorities(&self) -> bool {
        !self.leader_priorities.is_empty()
    }

    pub fn leader_priority(&self, member_name: &str) -> u32 {
        self.leader_priorities.get(member_name).map_or(DEFAULT_LEADER_PRIORITY, |rule| rule.priority)
    }

    pub fn leader_priorities(&self) -> impl Iterator<Item = &pb::LeaderPriority> {
        self.leader_priorities.values()
    }

    /// Returns this policy with the changes applied in order.
    pub fn updated(&self, changes: Vec<pb::Change>) -> Self {
        let Self { mut quotas, mut user_limits, mut leader_priorities } = self.clone();
        for change in changes.into_iter().filter_map(|change| change.change) {
            match change {
                Change::SetQuota(rule) => {
                    // A slice would keep the whole buffer of a WAL read alive.
                    let prefix = Bytes::copy_from_slice(&rule.prefix);
                    quotas.insert(prefix.clone(), pb::Quota { prefix, ..rule });
                }
                Change::RemoveQuota(prefix) => drop(quotas.remove(&prefix)),
                Change::SetUserLimit(rule) => drop(user_limits.insert(rule.user.clone(), rule)),
                Change::RemoveUserLimit(user) => drop(user_limits.remove(&user)),
                Change::SetLeaderPriority(rule) => drop(leader_priorities.insert(rule.member_name.clone(), rule)),
                Change::RemoveLeaderPriority(name) => drop(leader_priorities.remove(&name)),
            }
        }
        Self { quotas, user_limits, leader_priorities }
    }

    /// Encodes the policy as the update that creates it.
    pub(crate) fn encode(&self) -> Bytes {
        let Self { quotas, user_limits, leader_priorities } = self.clone();
        let quotas = quotas.into_values().map(Change::SetQuota);
        let user_limits = user_limits.into_values().map(Change::SetUserLimit);
        let leader_priorities = leader_priorities.into_values().map(Change::SetLeaderPriority);
        let changes = quotas.chain(user_limits).chain(leader_priorities);
        let changes = changes.map(|change| pb::Change { change: Some(change) }).collect();
        pb::UpdateRequest { changes }.encode_to_vec().into()
    }

    pub(crate) fn decode(row: &[u8]) -> Result<Self, DecodeError> {
        Ok(Self::default().updated(pb::UpdateRequest::decode(row)?.changes))
    }
}

/// The request of a policy entry in the Raft log.
#[derive(Clone, PartialEq, Message)]
pub struct Update {
    #[prost(message, optional, tag = "1")]
    pub header: Option<RequestHeader>,
    #[prost(message, repeated, tag = "2")]
    pub changes: Vec<pb::Change>,
}

impl Update {
    /// Returns the data of the entry, which [`Payload::decode`](crate::apply::Payload::decode) reads.
    pub fn to_entry(&self) -> Bytes {
        [FENCE, &self.encode_to_vec()].concat().into()
    }
}
