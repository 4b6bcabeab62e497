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
    /// The revision of its users and roles, if they were recorded.
    #[serde(default, rename = "authRevision", skip_serializing_if = "Option::is_none")]
    pub auth_revision: Option<u64>,
}

/// How far a member of the same timeline has got.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    pub revision: i64,
    pub auth_revision: Option<u64>,
    /// Number of log entries that it hasn't applied.
    pub unapplied: u64,
}

impl StoredEnd {
    /// A forced recovery commits the rest of the member's log, and an entry makes at most one change. But the entries
    /// prove nothing: they may change only leases, or be the proposals of a deposed leader. So the member wins only if
    /// it has applied all that the store has.
    pub fn compare(&self, member: Progress) -> Best {
        let Ok(revisions) = u64::try_from(self.revision - member.revision) else { return Best::Member };
        let auth = self.auth_revision.zip(member.auth_revision).map_or(0, |(stored, own)| stored.saturating_sub(own));
        match revisions + auth {
            0 => Best::Member,
            missing if missing >= member.unapplied => Best::Store,
            _ => Best::Unclear,
        }
    }

    /// Returns the facts behind [`Self::compare`].
    pub fn describe(&self, name: &str, member: Progress) -> String {
        let (Self { timeline, revision, time, .. }, Progress { revision: own, unapplied, .. }) = (self, member);
        let lacks_auth = member.auth_revision.is_some() && self.auth_revision > member.auth_revision;
        let auth = if lacks_auth { ", and later changes of users or roles" } else { "" };
        format!(
            "{name} has revision {own} and {unapplied} unapplied log entries, and the store has revision {revision} of \
             timeline {timeline}, from {time:.0}{auth}"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_wins_only_if_it_has_applied_all_that_the_store_has() {
        let stored =
            StoredEnd { timeline: "a".to_owned(), revision: 12, time: Timestamp::UNIX_EPOCH, auth_revision: Some(5) };
        for (revision, auth_revision, unapplied, expected) in [
            (13, Some(5), 0, Best::Member),
            (12, Some(5), 9, Best::Member),
            (12, None, 0, Best::Member),
            (12, Some(4), 0, Best::Store),
            (10, Some(5), 2, Best::Store),
            (10, Some(5), 3, Best::Unclear),
            (10, Some(4), 3, Best::Store),
        ] {
            let member = Progress { revision, auth_revision, unapplied };
            assert_eq!(stored.compare(member), expected, "{member:?}");
        }
    }
}
