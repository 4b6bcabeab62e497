//! etcd's versions: [`EtcdVersion`] is that of a binary, and [`Release`] that of a cluster or a database.

mod release;

use std::fmt;

pub use release::Release;
use serde::{Deserialize, Serialize};

/// `X.Y.Z`. Patch releases differ in how they apply entries.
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

    pub fn release(self) -> Release {
        Release { major: self.major.into(), minor: self.minor.into() }
    }

    /// Returns whether Quorate can share a cluster with this release.
    pub fn is_supported(self) -> bool {
        self.release().is_supported()
    }
}

impl fmt::Display for EtcdVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.major, self.minor, self.patch)
    }
}
