//! IDs of members and clusters.

use quorate_config::Url;
pub use quorate_format::id::cluster_id;

/// A member's cluster ID and member ID. Peers check both, so that a member of another cluster at a reused address can't
/// acknowledge this cluster's entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Identity {
    pub cluster_id: u64,
    pub member_id: u64,
}

/// Computes the ID of a member, see [`quorate_format::id::member_id`].
pub fn member_id(peer_urls: &[Url], token: &str, added_at_seconds: Option<i64>) -> u64 {
    quorate_format::id::member_id(peer_urls.iter().map(Url::as_str), token, added_at_seconds)
}
