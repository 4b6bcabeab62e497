//! Recorded users, roles and policy, together called the access state. No watch delivers their changes, so the recorder
//! polls for them, and stores the whole state after each.

use std::fmt;

use bytes::Bytes;
use prost::Message;
use sha2::{Digest, Sha256};

use crate::restore::AuthState;

/// Version of [`AccessState`]'s format. Readers reject a higher number.
pub const ACCESS_FORMAT: u32 = 1;

/// An object's content before compression and encryption.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct AccessState {
    #[prost(uint32, tag = "1")]
    pub format: u32,
    /// All rows of etcd's auth buckets, with the password hashes. Empty if the cluster never had a user or role.
    #[prost(message, repeated, tag = "2")]
    pub auth: Vec<AuthRow>,
    /// An encoded [`quorate_policy::Policy`]. `None` if the server has no policy, like etcd.
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub policy: Option<Bytes>,
    /// The last check that found another state. The change happened after it.
    #[prost(message, optional, tag = "4")]
    pub previous: Option<AccessCheck>,
}

#[derive(Clone, PartialEq, Eq, Message)]
#[prost(skip_debug)]
pub struct AuthRow {
    #[prost(string, tag = "1")]
    pub bucket: String,
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
    #[prost(bytes = "vec", tag = "3")]
    pub value: Vec<u8>,
}

/// The result of one poll: the cluster had this access state at this revision and time.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AccessCheck {
    #[prost(fixed64, tag = "1")]
    pub fingerprint: u64,
    #[prost(int64, tag = "2")]
    pub revision: i64,
    #[prost(int64, tag = "3")]
    pub unix_ms: i64,
}

/// Identifies an access state. The auth revision rises with every change of a user, role or password.
pub fn fingerprint(auth: AuthState, policy: Option<&[u8]>) -> u64 {
    let sha256 = Sha256::new().chain_update([u8::from(auth.is_enabled)]).chain_update(auth.revision.to_be_bytes());
    prefix(&sha256.chain_update(policy.unwrap_or_default()).finalize())
}

pub(super) fn prefix(sha256: &[u8]) -> u64 {
    u64::from_be_bytes(sha256.first_chunk().copied().unwrap_or_default())
}

/// Name of an object under `changes/CLUSTER/access/`: `TIME_REVISION_AUTHREVISION_FINGERPRINT_SHA256`. It has no `-`,
/// so no release takes it for a chunk. A recorder can compare it with the cluster without the private key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AccessName {
    /// The time and the cluster's revision when the state was first seen.
    pub unix_ms: i64,
    pub revision: i64,
    pub auth_revision: u64,
    pub fingerprint: u64,
    /// First 8 bytes of the SHA-256 of the object's contents.
    pub sha256: u64,
}

impl AccessName {
    pub fn parse(text: &str) -> Option<Self> {
        let parts: Vec<&str> = text.split('_').collect();
        let [unix_ms, revision, auth_revision, fingerprint, sha256] = parts[..] else { return None };
        Some(Self {
            unix_ms: unix_ms.parse().ok()?,
            revision: revision.parse().ok()?,
            auth_revision: auth_revision.parse().ok()?,
            fingerprint: u64::from_str_radix(fingerprint, 16).ok()?,
            sha256: u64::from_str_radix(sha256, 16).ok()?,
        })
    }
}

impl fmt::Display for AccessName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { unix_ms, revision, auth_revision, fingerprint, sha256 } = self;
        write!(f, "{unix_ms:013}_{revision}_{auth_revision}_{fingerprint:016x}_{sha256:016x}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::changes::ChunkName;

    #[test]
    fn access_name_round_trips_and_is_no_chunk_name() {
        let name = AccessName { unix_ms: 1_700_000_000_000, revision: 9, auth_revision: 4, fingerprint: 1, sha256: 2 };
        assert_eq!(AccessName::parse(&name.to_string()), Some(name));
        assert_eq!(ChunkName::parse(&name.to_string()), None);
        assert_eq!(AccessName::parse("1_2_3"), None);
    }
}
