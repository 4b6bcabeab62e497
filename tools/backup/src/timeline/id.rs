//! The name of a timeline.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::{etcd, layout};

/// Identifies one unbroken history, as `CLUSTER[-NONCE][.BRANCH]`. Revisions of different timelines aren't comparable.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct TimelineId {
    pub cluster_id: u64,
    /// 0 if the cluster ID alone names the timeline.
    pub nonce: u64,
    pub branch: Option<String>,
}

impl TimelineId {
    /// Returns the prefix of its change log.
    pub fn prefix(&self) -> String {
        format!("{}/{self}", layout::CHANGES)
    }

    /// Returns whether both differ at most in their branch, as a cluster and a copy of its volumes do.
    pub fn is_copy_of(&self, other: &Self) -> bool {
        (self.cluster_id, self.nonce) == (other.cluster_id, other.nonce)
    }
}

impl fmt::Display for TimelineId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.cluster_id)?;
        if self.nonce != 0 {
            write!(f, "-{:x}", self.nonce)?;
        }
        self.branch.iter().try_for_each(|branch| write!(f, ".{branch}"))
    }
}

impl FromStr for TimelineId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (ids, branch) = text.split_once('.').map_or((text, None), |(ids, branch)| (ids, Some(branch)));
        let (cluster_id, nonce) = ids.split_once('-').unwrap_or((ids, "0"));
        let id = |digits| etcd::parse_id(digits).map_err(|_| "use a name that `quorate-backup list` shows".to_owned());
        Ok(Self {
            cluster_id: id(cluster_id)?,
            nonce: id(nonce)?,
            branch: branch.map(layout::parse_branch).transpose()?,
        })
    }
}

impl TryFrom<String> for TimelineId {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<TimelineId> for String {
    fn from(id: TimelineId) -> Self {
        id.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_survives_a_round_trip_and_cannot_leave_its_prefix() {
        for name in ["a1", "a1-2f", "a1.drill-2", "a1-2f.drill-2"] {
            assert_eq!(name.parse::<TimelineId>().unwrap().to_string(), name);
        }
        for name in ["", "a1-", "a1-2f-3", "a1./", "../a1"] {
            assert!(name.parse::<TimelineId>().is_err(), "{name}");
        }
    }
}
