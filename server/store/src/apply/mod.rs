//! Applies committed log entries: turns them into rows, watch events and responses. Every write to keys passes through
//! this module.
//!
//! The rows depend only on the entries and the [`Rules`]. Each request is checked before it changes anything, so a
//! rejected request leaves the data unchanged. After any other error, the process must stop.
//!
//! An entry needs memory in proportion to what it changes. Only a response that is [`awaited`] grows with what it reads.

mod alarm;
mod auth;
mod authorize;
mod awaited;
mod cluster;
mod compaction;
mod dispatch;
mod execution;
mod kv;
mod lease;
mod policy;
mod rules;
mod timeline;
mod txn;
mod writer;

use bytes::Bytes;
use prost::{DecodeError, Message};
use quorate_format::position::Position;
use quorate_proto::served::etcdserverpb as pb;

pub use awaited::AwaitGuard;
pub(crate) use awaited::Awaited;
pub use dispatch::grows_data;
pub use rules::Rules;
pub use timeline::ForcedRecovery;
pub use writer::Writer;

use super::error::RequestError;
use super::lease::RevokedKeys;
use super::policy::{EXEMPT_PREFIX, Update, strip_fence};

/// A committed log entry.
#[derive(Debug, Clone)]
pub struct Entry {
    pub position: Position,
    pub payload: Payload,
}

#[derive(Debug, Clone)]
pub enum Payload {
    /// An entry without a request. Only its position is recorded.
    Blank,
    Request(Box<pb::InternalRaftRequest>),
    /// A request that no quota refuses.
    ExemptRequest(Box<pb::InternalRaftRequest>),
    Policy(Box<Update>),
    ForcedRecovery(ForcedRecovery),
    /// A membership change. It carries the complete new membership.
    Membership {
        /// The membership in `raft`'s encoding. It is stored unchanged, together with its position.
        data: Bytes,
        /// IDs of the members that this entry removes.
        removed: Vec<u64>,
    },
}

impl Payload {
    /// Decodes the data of a normal entry.
    pub fn decode(data: Bytes) -> Result<Self, DecodeError> {
        if let Some(request) = data.strip_prefix(EXEMPT_PREFIX) {
            return Ok(Self::ExemptRequest(Box::new(pb::InternalRaftRequest::decode(request)?)));
        }
        if let Some(forced) = data.strip_prefix(timeline::PREFIX) {
            return ForcedRecovery::decode(forced).map(Self::ForcedRecovery);
        }
        Ok(match strip_fence(&data) {
            Some(update) => Self::Policy(Box::new(Update::decode(update)?)),
            None => Self::Request(Box::new(pb::InternalRaftRequest::decode(data)?)),
        })
    }

    /// Returns the ID by which the proposer awaits the outcome, or 0 if there is none.
    pub fn request_id(&self) -> u64 {
        let header = match self {
            Self::Request(request) | Self::ExemptRequest(request) => request.header.as_ref(),
            Self::Policy(update) => update.header.as_ref(),
            Self::Blank | Self::ForcedRecovery(_) | Self::Membership { .. } => None,
        };
        header.map_or(0, |header| header.id)
    }
}

/// The result of applying one entry.
pub type Outcome = Result<Response, RequestError>;

/// The response to a request. Its header has only the revision; the caller sets the other fields.
#[derive(Debug, Clone, PartialEq)]
pub enum Response {
    /// The request has no response, or nobody awaits it.
    Empty,
    /// The request was applied, but its response doesn't fit into this member's memory.
    NoMemory,
    Range(pb::RangeResponse),
    Put(pb::PutResponse),
    DeleteRange(pb::DeleteRangeResponse),
    Txn(pb::TxnResponse),
    Compaction(pb::CompactionResponse),
    LeaseGrant(pb::LeaseGrantResponse),
    LeaseRevoke(pb::LeaseRevokeResponse, RevokedKeys),
    LeaseCheckpoint(pb::LeaseCheckpointResponse),
    Alarm(pb::AlarmResponse),
    /// The new token of the authenticated user.
    Authenticate(String),
}

pub(crate) fn header(revision: i64) -> Option<pb::ResponseHeader> {
    Some(pb::ResponseHeader { revision, ..Default::default() })
}
