//! The form of `EtcdRestore` that brings one prefix back into a running cluster.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::v1alpha1::Origin;

/// The prefix to bring back, and its last good state.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[x_kube(
    validation = Rule::new("!has(self.origin.snapshot)").message("undo.origin.snapshot: create another cluster from the snapshot file, and take a backup of that"),
    validation = Rule::new("!has(self.origin.select) || !has(self.origin.select.latest) || !self.origin.select.latest").message("undo.origin.select.latest: the latest state contains the mistake; give the last good time or revision"),
    validation = Rule::new("!has(self.until) || (has(self.origin.select) && (has(self.origin.select.time) || has(self.origin.select.revision)))").message("undo.until needs the last good time or revision in undo.origin.select"),
    validation = Rule::new("!has(self.until) || !self.deleteAdded").message("undo: give either until or deleteAdded; until deletes the keys that the mistake created")
)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Undo {
    /// Prefix of the keys. No other key is changed.
    #[schemars(length(min = 1, max = 1024), regex(pattern = r"^[^\x00]*$"))]
    pub prefix: String,

    /// The backup with the last good state. `bumpRevision` has no effect here.
    pub origin: Origin,

    /// End of the mistake. Changes up to it are reverted, and later ones count as newer. Without it, missing keys are
    /// recreated, and keys with another value count as newer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<Until>,

    /// What happens to keys with newer changes.
    #[serde(default)]
    pub newer: Newer,

    /// What happens to keys whose lease has expired.
    #[serde(default)]
    pub expired_leases: ExpiredLeases,

    /// What happens to keys that have a live lease, or would get one back, such as locks.
    #[serde(default)]
    pub live_leases: LiveLeases,

    /// Deletes the keys that didn't exist in the last good state.
    #[serde(default)]
    pub delete_added: bool,

    /// Accepts a backup with another cluster ID, such as one from before a full restore.
    #[serde(default)]
    pub allow_other_cluster: bool,
}

/// The end of a mistake.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[x_kube(
    validation = Rule::new("has(self.revision) != has(self.time)").message("undo.until: give either revision or time"),
    validation = Rule::new("!has(self.time) || self.time < timestamp('9999-01-01T00:00:00Z')").message("undo.until.time: give a time that has passed")
)]
#[non_exhaustive]
pub struct Until {
    /// Last revision to revert.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub revision: Option<i64>,

    /// Time of the last change to revert, by the clock of the continuous backup's recorder pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<Time>,
}

#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Newer {
    /// They stay as they are.
    #[default]
    Keep,
    /// They get their last good state.
    Overwrite,
}

#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ExpiredLeases {
    /// They aren't brought back.
    #[default]
    Skip,
    /// They come back without a lease, and never expire.
    Detach,
}

#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum LiveLeases {
    /// They stay as they are.
    #[default]
    Keep,
    /// They are treated like other keys, which can give a lock a second holder.
    Overwrite,
}

/// The differences between a prefix and its last good state, as `quorate-backup undo` reports them.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Differences {
    /// ID of the backup in the store.
    pub backup: String,
    /// Revision of the last good state.
    pub revision: i64,
    /// Revision of the cluster at the comparison. Keys that were put after the preview are never touched.
    pub cluster_revision: i64,
    /// Number of missing keys that are recreated.
    pub recreated: i64,
    /// Number of keys that get their earlier value.
    pub reverted: i64,
    /// Number of keys that are deleted.
    pub deleted: i64,
    /// Number of keys that don't differ.
    pub unchanged: i64,
    /// Number of keys that are left alone because they have newer changes.
    pub newer: i64,
    /// Number of keys that are left alone although they didn't exist then.
    pub added: i64,
    /// Number of keys that are left alone because their lease has expired.
    pub expired: i64,
    /// Number of keys that are left alone because of a live lease.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leased: Option<i64>,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::crd::v1alpha1;

    #[test]
    fn stored_undo_without_live_leases_keeps_leased_keys() {
        let spec = json!({"clusterName": "a", "undo": {"prefix": "app/", "origin": {"backupName": "b"}}});
        let differences = json!(Differences { leased: None, ..Differences::default() });
        let object = json!({"metadata": {"name": "r"}, "spec": spec, "status": {"undo": differences}});
        let restore: v1alpha1::EtcdRestore = serde_json::from_value(object).unwrap();
        assert_eq!(restore.spec.undo.unwrap().live_leases, LiveLeases::Keep);
    }

    #[test]
    fn undo_is_never_a_full_restore() {
        let origin = json!({"backupName": "b"});
        let undo = json!({"clusterName": "a", "undo": {"prefix": "app/", "origin": origin}, "confirmUndo": "c1"});
        let full = json!({"clusterName": "a", "origin": origin, "confirm": "c1", "oldVolumes": "Delete"});
        for (spec, is_full) in [(undo, false), (full, true)] {
            let object = json!({"metadata": {"name": "r"}, "spec": spec, "status": {"phase": "Restoring"}});
            assert_eq!(serde_json::from_value::<v1alpha1::EtcdRestore>(object).unwrap().is_full(), is_full);
        }
    }
}
