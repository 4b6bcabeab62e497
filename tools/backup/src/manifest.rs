//! The backup manifest. It is immutable and written last, which commits the backup: parts without a manifest are an
//! incomplete upload. A store has no index besides its manifests.

use jiff::Timestamp;
use quorate_backup_report::Backup;
pub use quorate_backup_report::KvHash;
use quorate_format::hex;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::etcd;
use crate::timeline::TimelineId;

/// Newest version of the manifest's format. Readers reject a higher number.
pub const FORMAT: u32 = 3;

/// Returns the format version for a new manifest. Version 2 added the field `branch`, and version 3 `nonce`.
pub fn format(timeline: &TimelineId) -> u32 {
    match timeline {
        TimelineId { nonce: 1.., .. } => 3,
        TimelineId { branch: Some(_), .. } => 2,
        _ => 1,
    }
}

/// Maximum size of a manifest. It suffices for the parts of a backup of about 200 GB.
pub const BYTES_MAX: u64 = 4 << 20;

/// A backup: a snapshot of a cluster at one revision, stored in parts that are concatenated in order.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Manifest {
    pub format: u32,
    /// The backup ID, which also names its prefix. See [`crate::layout`].
    pub id: String,
    /// Cluster ID in hexadecimal.
    pub cluster_id: String,
    /// ID of the member that served the snapshot, in hexadecimal.
    pub member_id: String,
    pub etcd_version: String,
    pub started: Timestamp,
    /// When the snapshot download finished. All writes in the snapshot precede this time.
    pub taken: Timestamp,
    pub finished: Timestamp,
    /// Newest revision in the snapshot.
    pub revision: i64,
    /// Revision of the last compaction in the snapshot; -1 without a compaction.
    pub compact_revision: i64,
    pub raft_term: u64,
    /// Revision of the users and roles in the snapshot. Release 0.2.0 didn't store it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auth_revision: Option<u64>,
    pub keys: u64,
    pub hash: KvHash,
    /// Size of the database, without the checksum that etcd appends to a snapshot.
    pub database_bytes: u64,
    /// SHA-256 of the database, in hexadecimal.
    pub database_sha256: String,
    pub compression: Compression,
    pub encryption: Encryption,
    /// The series that the backup belongs to, such as a schedule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub series: Option<String>,
    /// Separates the backups of a cloned cluster from those of the original, which has the same cluster ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub branch: Option<String>,
    /// The nonce of the timeline, in hexadecimal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nonce: Option<String>,
    pub parts: Vec<Part>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Compression {
    None,
    Zstd,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Encryption {
    None,
    Age,
}

/// An object in the store that contains a part of the backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Part {
    /// Name relative to the backup's prefix.
    pub name: String,
    pub bytes: u64,
    /// SHA-256 of the object, in hexadecimal.
    pub sha256: String,
}

/// The stored representation: a manifest plus its checksum.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct StoredManifest {
    #[serde(flatten)]
    manifest: Manifest,
    /// SHA-256 of the other fields as compact JSON, in hexadecimal.
    manifest_sha256: String,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the file isn't a manifest")]
    Json(#[from] serde_json::Error),
    #[error("its checksum is wrong: the manifest was modified or corrupted")]
    ChecksumMismatch,
}

impl Manifest {
    pub fn into_json(self) -> Result<Vec<u8>, serde_json::Error> {
        let manifest_sha256 = self.sha256()?;
        serde_json::to_vec_pretty(&StoredManifest { manifest: self, manifest_sha256 })
    }

    pub fn from_json(text: &[u8]) -> Result<Manifest, Error> {
        let StoredManifest { manifest, manifest_sha256 } = serde_json::from_slice(text)?;
        if manifest.sha256()? == manifest_sha256 { Ok(manifest) } else { Err(Error::ChecksumMismatch) }
    }

    fn sha256(&self) -> Result<String, serde_json::Error> {
        Ok(hex(&Sha256::digest(serde_json::to_vec(self)?)))
    }

    pub fn timeline_id(&self) -> TimelineId {
        let id = |text: &str| etcd::parse_id(text).unwrap_or_default();
        let nonce = self.nonce.as_deref().map_or(0, id);
        TimelineId { cluster_id: id(&self.cluster_id), nonce, branch: self.branch.clone() }
    }

    /// Returns the fields for a report, without the list of parts.
    pub fn report(&self) -> Backup {
        Backup {
            id: self.id.clone(),
            cluster_id: self.cluster_id.clone(),
            branch: self.branch.clone(),
            timeline: self.timeline_id().to_string(),
            revision: self.revision,
            compact_revision: self.compact_revision,
            keys: self.keys,
            database_bytes: self.database_bytes,
            stored_bytes: self.stored_bytes(),
            sha256: self.database_sha256.clone(),
            hash: self.hash,
            etcd_version: self.etcd_version.clone(),
            started: self.started,
            taken: self.taken,
            finished: self.finished,
        }
    }

    pub fn stored_bytes(&self) -> u64 {
        self.parts.iter().map(|part| part.bytes).sum()
    }
}
