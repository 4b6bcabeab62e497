//! etcd's minor releases.

use std::fmt;

use quorate_member::takeover::EtcdVersion;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release {
    major: u32,
    minor: u32,
}

impl Release {
    /// The cluster version of every release until all members have started.
    pub(crate) const V3_0: Self = Self { major: 3, minor: 0 };
    pub const V3_5: Self = Self { major: 3, minor: 5 };
    pub const V3_6: Self = Self { major: 3, minor: 6 };
    pub const V3_7: Self = Self { major: 3, minor: 7 };

    pub fn of(EtcdVersion { major, minor, patch: _ }: EtcdVersion) -> Self {
        Self { major, minor }
    }

    /// Parses a version or an image tag, such as `3.5`, `v3.5.16` or `3.5.16-0`.
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.trim().trim_start_matches('v').split('.');
        Some(Self { major: parts.next()?.parse().ok()?, minor: parts.next()?.parse().ok()? })
    }

    /// Returns the cluster version or storage version as etcd stores it.
    pub(crate) fn version(self) -> String {
        format!("{self}.0")
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}
