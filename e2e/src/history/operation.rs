//! A client's call and its outcome.

use serde::Deserialize;

/// Request of a client. Every value in a history is unique, so a value identifies its write.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub enum Call {
    Put {
        key: String,
        value: String,
    },
    Delete {
        key: String,
    },
    /// Reads one key. A serializable read may return an old value.
    Get {
        key: String,
        serializable: bool,
    },
    /// A transaction like those of Kubernetes: puts if the key's modification revision is `expected`, otherwise gets.
    PutIf {
        key: String,
        expected: i64,
        value: String,
    },
}

/// Value of a key as a read returned it.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Version {
    pub value: String,
    pub mod_revision: i64,
}

/// Result of a call. Every known result has the revision from the header of the response.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub enum Outcome {
    /// A put, or a `PutIf` whose condition was true.
    Written { revision: i64 },
    /// A delete. `deleted` is 0 or 1.
    Deleted { revision: i64, deleted: i64 },
    /// A get, or a `PutIf` whose condition was false.
    Read { revision: i64, found: Option<Version> },
    /// The request definitely failed, so the write must never be applied.
    Failed,
    /// Indeterminate, after a timeout or lost connection. The write may be applied at any time after the invocation, or
    /// never.
    Unknown,
}

impl Outcome {
    /// Returns the revision from the header of the response.
    pub fn revision(&self) -> Option<i64> {
        match self {
            Outcome::Written { revision } | Outcome::Deleted { revision, .. } | Outcome::Read { revision, .. } => {
                Some(*revision)
            }
            Outcome::Failed | Outcome::Unknown => None,
        }
    }
}

/// A call with its start and end, in nanoseconds since the start of the history on a monotonic clock.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Operation {
    pub client: usize,
    pub call: Call,
    pub outcome: Outcome,
    /// Time before the request was sent.
    pub invoked_ns: u64,
    /// Time after the response arrived.
    pub returned_ns: u64,
}

impl Call {
    pub fn key(&self) -> &str {
        match self {
            Call::Put { key, .. } | Call::Delete { key } | Call::Get { key, .. } | Call::PutIf { key, .. } => key,
        }
    }

    /// Returns the value that the call writes.
    pub fn value(&self) -> Option<&str> {
        match self {
            Call::Put { value, .. } | Call::PutIf { value, .. } => Some(value),
            Call::Delete { .. } | Call::Get { .. } => None,
        }
    }

    /// Returns whether the response must be consistent with real time. Only a serializable read may return an old
    /// value.
    pub fn is_linearizable(&self) -> bool {
        !matches!(self, Call::Get { serializable: true, .. })
    }
}
