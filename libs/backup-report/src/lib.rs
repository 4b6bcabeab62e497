//! The JSON report of `quorate-backup take` and `prune`. The operator reads it from a pod's termination message.
//!
//! The worker's image may be older or newer than the operator. So a new field must be optional, and unknown fields are
//! ignored.

pub mod comparison;
pub mod shortage;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// The result of a successful run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Report {
    /// The backup that `take` has completed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<Backup>,
    /// Whether an earlier run had already taken it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub existed: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// Number of deleted backups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pruned: Option<usize>,
    /// As many of their IDs as fit into the report.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pruned_ids: Vec<String>,
    /// The machine-readable reason why pruning failed. It is text, because a newer worker may have more reasons.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prune_error: Option<String>,
    /// The message of that failure.
    #[serde(rename = "pruneTrouble")]
    pub prune_message: Option<String>,
    /// The backups that remain.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub catalogue: Option<Summary>,
    /// Number of timelines in the store that no recovery has replaced.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub live_timelines: Option<usize>,
}

/// An excerpt of a backup's manifest, which describes the fields.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Backup {
    pub id: String,
    pub cluster_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub branch: Option<String>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub timeline: String,
    pub revision: i64,
    pub compact_revision: i64,
    pub keys: u64,
    pub database_bytes: u64,
    pub stored_bytes: u64,
    pub sha256: String,
    pub hash: KvHash,
    pub etcd_version: String,
    pub started: Timestamp,
    pub taken: Timestamp,
    pub finished: Timestamp,
}

/// The snapshot's KV hash. It matched the member's `HashKV` response, unless the report has a warning about that.
///
/// Manifests store it too, and their checksums depend on the order of its fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KvHash {
    pub hash: u32,
    pub revision: i64,
    /// The compact revision for which the hash was computed.
    pub compact_revision: i64,
}

/// Summary of the backups in a store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Summary {
    pub count: usize,
    pub oldest: String,
    pub newest: String,
    pub stored_bytes: u64,
    /// Number of unreadable backups in the whole store, regardless of cluster.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub unreadable: usize,
}

fn is_zero(number: &usize) -> bool {
    *number == 0
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn reports_of_all_releases_keep_their_keys() {
        let time = "2026-11-28T05:00:12Z";
        let backup = json!({"id": "b", "clusterId": "c1", "revision": 7, "compactRevision": -1, "keys": 6,
            "databaseBytes": 20480, "storedBytes": 900, "sha256": "ab", "etcdVersion": "3.7.3", "started": time,
            "taken": time, "finished": time, "hash": {"hash": 5, "revision": 7, "compactRevision": -1}});
        let catalogue = json!({"count": 1, "oldest": "b", "newest": "b", "storedBytes": 900});
        for written in [
            // Releases 0.1.0 and 0.1.1 write only these two forms.
            json!({"backup": backup, "pruned": 0, "pruneTrouble": null, "catalogue": catalogue}),
            json!({"backup": backup, "pruneTrouble": "denied"}),
            json!({"backup": backup, "pruneTrouble": "no", "pruneError": "Other", "existed": true, "warning": "w"}),
            json!({"pruned": 1, "prunedIds": ["a"], "pruneTrouble": null, "catalogue": catalogue}),
        ] {
            let mut newer = written.clone();
            newer["unknown"] = json!(1);
            assert_eq!(json!(Report::deserialize(newer).unwrap()), written);
        }
    }
}
