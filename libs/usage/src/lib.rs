//! The space that keys use ([`Usage`]), summed up by prefix ([`TreeBuilder`]). The server, `etcdutl du` and the scan of
//! an etcd server all build their trees here.
//!
//! This crate is internal to Quorate's binaries.

mod tree;

use std::ops::AddAssign;

use quorate_proto::insight::UsageNode;
pub use tree::{DEFAULT_DEPTH, DEFAULT_LIMIT, Error, TreeBuilder};

/// The space that some keys use. A version counts with its key and value, and a tombstone with its key.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    /// Keys that exist.
    pub keys: u64,
    /// Their current versions.
    pub live_bytes: u64,
    /// All other versions and tombstones that the last compaction has kept, or that were written after it.
    pub history_bytes: u64,
    /// The number of all those versions and tombstones. Only the store knows it.
    pub versions: u64,
}

impl Usage {
    pub fn total_bytes(self) -> u64 {
        self.live_bytes + self.history_bytes
    }
}

impl AddAssign for Usage {
    fn add_assign(&mut self, other: Self) {
        self.keys += other.keys;
        self.live_bytes += other.live_bytes;
        self.history_bytes += other.history_bytes;
        self.versions += other.versions;
    }
}

impl From<&UsageNode> for Usage {
    fn from(node: &UsageNode) -> Self {
        Self { keys: node.keys, live_bytes: node.live_bytes, history_bytes: node.history_bytes, versions: 0 }
    }
}
