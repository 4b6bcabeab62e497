//! Position of an entry in the Raft log.

use serde::{Deserialize, Serialize};

/// Term and index of a log entry, numbered as in etcd: the first index is 1, and `{0, 0}` is the position before the
/// first entry.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Position {
    pub term: u64,
    pub index: u64,
}

impl Position {
    pub const fn new(term: u64, index: u64) -> Self {
        Self { term, index }
    }
}

impl std::str::FromStr for Position {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (term, index) = text.split_once(':').unwrap_or((text, ""));
        Ok(Self { term: term.parse()?, index: index.parse()? })
    }
}

impl std::fmt::Display for Position {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.term, self.index)
    }
}
