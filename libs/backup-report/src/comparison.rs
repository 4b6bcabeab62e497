//! The field `compared` in the report of `quorate-backup compare`.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Comparison {
    pub best: Best,
    pub why: String,
    /// The member with the newest Raft log, if members were asked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    /// What the member was compared with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store: Option<StoredEnd>,
}

/// Where a recovery loses the least.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Best {
    Member,
    Store,
    /// Each may have writes that the other lacks.
    Unclear,
}

/// The last stored state of a timeline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredEnd {
    pub timeline: String,
    pub revision: i64,
    pub time: Timestamp,
}
