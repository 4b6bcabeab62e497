//! Replicates the [`Policy`], like users and roles. The store itself enforces only the [`quotas`] and the maximum of
//! leases.

pub(crate) mod quotas;
pub(crate) mod refusal_log;

use bytes::Bytes;
use prost::Message;
use quorate_policy::Edit;
pub use quorate_policy::{DEFAULT_LEADER_PRIORITY, Format, Policy};
use quorate_proto::policy as pb;
use quorate_proto::served::etcdserverpb::RequestHeader;

/// Maximum size of the encoded policy. Each update rewrites all of it.
pub(crate) const MAX_POLICY_BYTES: usize = 512 << 10;

/// Precedes a request in an entry that no quota may refuse. It starts with the [`fence`] of [`Format::V2`].
pub const EXEMPT_PREFIX: &[u8] = &[0, 0, 1];

/// Precedes a policy entry, and the stored membership while there are rules. No protobuf message starts with a zero
/// byte, so a release that strips fewer of them exits when it reads either, and keeps its data.
///
/// It would otherwise accept writes that the other members refuse. It skips unknown fields and rows, ignores the format
/// version, and discards a store that it can't open.
pub(crate) fn fence(format: Format) -> &'static [u8] {
    &[0, 0][..format as usize]
}

pub(crate) fn strip_fence(data: &[u8]) -> Option<&[u8]> {
    data.strip_prefix(fence(Format::V2)).or_else(|| data.strip_prefix(fence(Format::V1)))
}

/// The request of a policy entry in the Raft log.
#[derive(Clone, PartialEq, Message)]
pub struct Update {
    #[prost(message, optional, tag = "1")]
    pub header: Option<RequestHeader>,
    #[prost(message, repeated, tag = "2")]
    pub changes: Vec<pb::Change>,
    #[prost(message, repeated, tag = "3")]
    pub edits: Vec<Edit>,
}

impl Update {
    pub fn format(&self) -> Format {
        if self.edits.is_empty() { Format::V1 } else { Format::V2 }
    }

    /// Returns the data of the entry, which [`Payload::decode`](crate::apply::Payload::decode) reads.
    pub fn to_entry(&self) -> Bytes {
        [fence(self.format()), &self.encode_to_vec()].concat().into()
    }
}
