//! Recognizes a data directory that the same command has restored before.
//!
//! Start scripts run `restore` or `copy` before every start. Equal IDs don't show that the job is done: the damaged
//! original has them too if its token is reused, and so has a restore of another backup.

use std::fs::{self, File};
use std::io::{self, BufReader, Write};
use std::path::{Path, PathBuf};

use jiff::{SignedDuration, Timestamp};
use prost::Message;
use quorate_format::bbolt::Reader;
use quorate_format::wal::{Decoder, Record};
use quorate_proto::{raftpb, snappb};
use quorate_restore::Cluster;
use serde::{Deserialize, Serialize};

use super::auth::AuthOptions;
use crate::contents;
use crate::manifest::Manifest;

/// File in `member/` with a [`Provenance`] as JSON. Servers ignore it, so it outlasts imports and member replacements.
const FILE: &str = "restored-from";
/// Where the restored database is in `member/`, before and after its import.
const DATABASES: [&str; 2] = ["snap/db", "snap/db.before-import"];
const MAX_CLOCK_SKEW: SignedDuration = SignedDuration::from_hours(1);

/// The flags that select the data, without credentials. The source itself isn't asked, because it may be gone or have
/// newer backups by the next start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum DataSource {
    Store {
        url: String,
        snapshot: Option<String>,
        id: Option<String>,
        cluster_id: Option<String>,
        at: Option<String>,
        at_revision: Option<i64>,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        latest: bool,
        bump_revision: Option<u64>,
    },
    /// Sorted.
    Endpoints(Vec<String>),
}

/// The member that a command creates, and the source of its data.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Provenance {
    cluster_id: String,
    member_id: String,
    source: DataSource,
    sets_root_password: bool,
    /// Whether authentication was enabled in the data.
    #[serde(default)]
    pub(super) has_authentication: bool,
}

impl Provenance {
    pub(super) fn new(cluster: &Cluster, source: &DataSource, auth: &AuthOptions) -> Self {
        let [cluster_id, member_id] = [cluster.id, cluster.local_id].map(|id| format!("{id:x}"));
        Self {
            cluster_id,
            member_id,
            source: source.clone(),
            sets_root_password: auth.root_password_file.is_some(),
            has_authentication: false,
        }
    }

    pub(super) fn write(&self, member_dir: &Path) -> io::Result<()> {
        let mut file = quorate_format::private_file::create(&member_dir.join(FILE))?;
        writeln!(file, "{}", serde_json::to_string(self)?)?;
        file.sync_all()
    }
}

/// Returns whether `member_dir` was restored from `source`, for the local member of `cluster`.
pub(super) fn matches(member_dir: &Path, cluster: &Cluster, source: &DataSource, auth: &AuthOptions) -> bool {
    match fs::read(member_dir.join(FILE)) {
        Ok(json) => serde_json::from_slice(&json).is_ok_and(|recorded: Provenance| {
            let has_authentication = recorded.has_authentication && !auth.refuse_authentication;
            recorded == Provenance { has_authentication, ..Provenance::new(cluster, source, auth) }
        }),
        Err(error) => error.kind() == io::ErrorKind::NotFound && matches_without_source(member_dir, cluster),
    }
}

/// Returns whether the member still has a store, or a database to import.
pub(super) fn has_data(member_dir: &Path) -> bool {
    fs::read_dir(member_dir.join("store")).is_ok_and(|mut entries| entries.next().is_some())
        || Reader::open(&member_dir.join("snap/db")).is_ok()
}

/// A restore that didn't record its source.
pub struct UnrecordedRestore {
    cluster_id: u64,
    time: Timestamp,
    /// The revision of the restored database, if that still exists unchanged.
    revision: Option<i64>,
}

impl UnrecordedRestore {
    pub(super) fn find(member_dir: &Path, cluster: &Cluster) -> Option<Self> {
        let modified = fs::metadata(raft_snapshot(member_dir, cluster.members.len())).ok()?.modified().ok()?;
        if member_dir.join(FILE).exists() {
            return None;
        }
        let revision =
            DATABASES.iter().find_map(|name| restored_revision(&member_dir.join(name), cluster.members.len()));
        Some(Self { cluster_id: cluster.id, time: modified.try_into().ok()?, revision })
    }

    /// Returns whether a restore of the backup without PITR is known to end at another revision. Comparing hashes would
    /// scan the database before every start.
    pub fn differs_from(&self, backup: &Manifest, bump_revision: Option<u64>) -> bool {
        // A bump counts from the last row, which a compaction may have removed.
        if bump_revision.is_some() && (backup.keys == 0 || backup.compact_revision >= backup.revision) {
            return false;
        }
        let expected = backup.revision.saturating_add_unsigned(bump_revision.unwrap_or(0));
        self.revision.is_some_and(|revision| revision != expected)
    }

    /// Returns whether the backup is newer, and so wasn't the source. That is expected for the restored cluster's own
    /// backups. Another cluster's may only seem newer because of its clock.
    pub fn precedes(&self, backup: &Manifest) -> bool {
        let is_own = backup.cluster_id == format!("{:x}", self.cluster_id);
        backup.taken.duration_since(self.time) > if is_own { SignedDuration::ZERO } else { MAX_CLOCK_SKEW }
    }
}

/// Releases up to cec0e9d6 didn't record the source, so any restore of this member counts.
fn matches_without_source(member_dir: &Path, cluster: &Cluster) -> bool {
    let ids: Vec<u64> = cluster.members.iter().map(|member| member.id).collect();
    // A member that was replaced after data loss has none of the initial IDs.
    let is_peer = wal_owner(member_dir).is_some_and(|id| id != cluster.local_id && ids.contains(&id));
    !is_peer && restored_voters(member_dir, ids.len()) == Some(ids)
}

/// Returns the path of the Raft snapshot of term 1. Only a restore writes one: the first election starts term 2.
fn raft_snapshot(member_dir: &Path, members: usize) -> PathBuf {
    member_dir.join(format!("snap/0000000000000001-{members:016x}.snap"))
}

/// Returns the revision of a database that has applied only the restore's own entries, one for each member.
fn restored_revision(database: &Path, members: usize) -> Option<i64> {
    let database = Reader::open(database).ok()?;
    let index = database.bucket(b"meta").ok()??.get(b"consistent_index").ok()??;
    if index[..] != (members as u64).to_be_bytes() {
        return None;
    }
    Some(contents::of(&database).ok()?.revision)
}

fn restored_voters(member_dir: &Path, members: usize) -> Option<Vec<u64>> {
    let file = fs::read(raft_snapshot(member_dir, members)).ok()?;
    let snapshot = raftpb::Snapshot::decode(snappb::Snapshot::decode(file.as_slice()).ok()?.data?).ok()?;
    Some(snapshot.metadata?.conf_state?.voters)
}

/// Returns the member ID with which every WAL segment begins.
fn wal_owner(member_dir: &Path) -> Option<u64> {
    let mut paths = fs::read_dir(member_dir.join("wal")).ok()?.flatten().map(|entry| entry.path());
    let segment = File::open(paths.find(|path| path.extension().is_some_and(|extension| extension == "wal"))?).ok()?;
    let mut decoder = Decoder::new(BufReader::new(&segment), segment.metadata().ok()?.len(), None, false);
    loop {
        if let Record::Metadata { node_id, .. } = decoder.next().ok()?? {
            return Some(node_id);
        }
    }
}
