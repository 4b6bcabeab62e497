//! The state of a member that has joined a running etcd cluster.

use quorate_format::position::Position;
pub use quorate_format::version::EtcdVersion;
use serde::{Deserialize, Serialize};

/// The content of `member/takeover`. A member without that file has never used etcd's peer protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakeoverState {
    /// The version that this member reports to its peers, and by whose rules it applies entries.
    pub etcd_version: EtcdVersion,
    /// The finalize entry, once it is known to be committed.
    pub finalized: Option<Position>,
}
