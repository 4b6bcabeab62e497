//! The headers of the peer protocol.

use std::str::FromStr;

use tonic::metadata::MetadataMap;

pub const CLUSTER_ID_HEADER: &str = "x-etcd-cluster-id";
pub const FROM_HEADER: &str = "x-server-from";
pub const TO_HEADER: &str = "x-raft-to";
/// Tells a member what its peer remembers about it, so that it can detect its own data loss. An append carries the last
/// entry that the member acknowledged. A vote request or a rejection carries the last term in which it was leader.
pub const ACKNOWLEDGED_HEADER: &str = "x-quorate-acknowledged";
/// Set on a rejection if the caller was removed from the cluster.
pub const REMOVED_HEADER: &str = "x-quorate-removed";
/// Header of refused membership changes: the name of a [`RefusalReason`](quorate_proto::peer::RefusalReason).
pub const REASON_HEADER: &str = "x-quorate-reason";
/// Header of membership changes and probes: the nonce of the caller's
/// [`ProcessId`](quorate_member::process_id::ProcessId).
pub const PROCESS_HEADER: &str = "x-quorate-process";
/// Allows the receiver to slow a hash down for its WAL.
pub const PACED_HEADER: &str = "x-quorate-paced";

/// Returns `None` if the header is missing or malformed.
pub fn parse_header<T: FromStr>(headers: &MetadataMap, name: &str) -> Option<T> {
    headers.get(name)?.to_str().ok()?.parse().ok()
}
