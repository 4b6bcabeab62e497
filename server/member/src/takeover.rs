//! The state of a member that has joined a running etcd cluster.

use std::fmt;

use quorate_format::position::Position;
use serde::{Deserialize, Serialize};

/// The content of `member/takeover`. A member without that file has never used etcd's peer protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakeoverState {
    /// The version that this member reports to its peers, and by whose rules it applies entries.
    pub etcd_version: EtcdVersion,
    /// The finalize entry, once it is known to be committed.
    pub finalized: Option<Position>,
}

/// An etcd release. Patch releases differ in how they apply entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct EtcdVersion {
    pub major: u32,
    pub minor: u32,
    pub patch: u32,
}

impl EtcdVersion {
    pub const fn new(major: u32, minor: u32, patch: u32) -> Self {
        Self { major, minor, patch }
    }

    /// Parses `X.Y.Z`, and ignores a suffix that begins with `-` or `+`.
    pub fn parse(text: &str) -> Option<Self> {
        let mut numbers = text.split(['-', '+']).next()?.splitn(3, '.').map(|number| number.parse().ok());
        Some(Self::new(numbers.next()??, numbers.next()??, numbers.next()??))
    }

    /// Returns whether Quorate can share a cluster with this release.
    pub fn is_supported(self) -> bool {
        (Self::new(3, 5, 0)..Self::new(3, 8, 0)).contains(&self)
    }
}

impl fmt::Display for EtcdVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.major, self.minor, self.patch)
    }
}
