//! Takes a backup: downloads a member's snapshot, compares its hash with the member's, uploads it, reads it back, and
//! writes the manifest last.

mod error;
mod source;

use std::cell::Cell;
use std::io;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use jiff::Timestamp;
use object_store::ObjectStore;
use quorate_format::bbolt::Reader;
use quorate_proto::timeline::Timeline;
use rand::distr::{Alphanumeric, SampleString};
use tokio_util::sync::CancellationToken;

use crate::codec::{DecryptionKeys, Encoding};
use crate::etcd::ClusterAccess;
use crate::manifest::{self, Manifest};
use crate::report::Reason;
use crate::restore::AuthState;
use crate::timeline::TimelineId;
use crate::{catalogue, encryption, layout, store, transfer};

pub use error::Error;

/// Timeout for deleting the parts of a failed attempt. Pruning removes any leftovers later.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);
const NO_LEADER: &str = "the member had no leader, so the backup may lack the last writes";
const HASH_NOT_COMPARED: &str =
    "the member has compacted the snapshot's revision, so only the checksum was verified, and not the KV hash";

/// Parameters of one backup.
pub struct BackupSpec<'a> {
    pub members: &'a ClusterAccess,
    /// The expected cluster ID. Members of another cluster are rejected.
    pub cluster_id: Option<u64>,
    pub id: &'a str,
    pub series: Option<&'a str>,
    pub branch: Option<&'a str>,
    /// Whether any backup of this cluster and branch with this ID counts as success. By default it must have all
    /// writes, so that a schedule with a constant `--id` fails.
    pub is_idempotent: bool,
    pub allows_plaintext: bool,
    pub allows_no_quorum: bool,
    pub spool: &'a Path,
    pub encoding: Encoding,
    pub keys: DecryptionKeys,
}

impl BackupSpec<'_> {
    fn can_read_back(&self) -> bool {
        self.encoding.recipients.is_empty() || !self.keys.identities.is_empty()
    }
}

/// What the members report.
#[derive(Clone, Copy)]
struct LiveCluster {
    id: u64,
    nonce: u64,
    revision: i64,
}

/// A complete backup.
#[derive(Clone, Debug, PartialEq)]
pub struct CompletedBackup {
    pub manifest: Manifest,
    /// Whether another process had already completed a backup with this ID.
    pub existed: bool,
    pub warning: Option<String>,
    /// What a new backup's snapshot says about its timeline.
    pub timeline: Option<Timeline>,
}

/// Takes a backup. On failure or cancellation, deletes the uploaded parts, unless the manifest may have been written.
///
/// Concurrent runs with the same ID upload to separate prefixes, and the first manifest wins.
pub async fn take(
    store: &dyn ObjectStore,
    spec: &BackupSpec<'_>,
    stop: &CancellationToken,
) -> Result<CompletedBackup, Error> {
    let attempt = Alphanumeric.sample_string(&mut rand::rng(), 8);
    match catalogue::read(store, spec.id).await {
        Ok(manifest) => {
            return stop.run_until_cancelled(check_existing(store, manifest, spec)).await.ok_or(Error::Stopped)?;
        }
        Err(catalogue::Error::Missing(_)) => {}
        Err(error) => return Err(error.into()),
    }
    let may_be_committed = Cell::new(false);
    let result = tokio::select! {
        result = run_attempt(store, spec, &attempt, &may_be_committed) => result,
        () = stop.cancelled() => Err(Error::Stopped),
    };
    let cleanup = async {
        match &result {
            Ok(backup) => catalogue::delete_other_attempts(store, &backup.manifest).await,
            Err(_) if may_be_committed.get() => Ok(()),
            Err(_) => catalogue::delete_prefix(store, &layout::backup_object(spec.id, &attempt)).await,
        }
    };
    match tokio::time::timeout(CLEANUP_TIMEOUT, cleanup).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::warn!(error = &error as &dyn std::error::Error, "can't delete unfinished parts"),
        Err(_) => tracing::warn!("can't delete unfinished parts: the store is slow"),
    }
    result
}

/// Handles a backup that existed before this run: succeeds if it has done this run's job.
async fn check_existing(
    store: &dyn ObjectStore,
    manifest: Manifest,
    spec: &BackupSpec<'_>,
) -> Result<CompletedBackup, Error> {
    let live = match spec.cluster_id {
        Some(_) if spec.is_idempotent => None,
        _ => source::live_cluster(spec).await,
    };
    let existing = accept_existing(manifest, spec, live)?;
    if !spec.is_idempotent {
        transfer::check_parts(store, &existing.manifest).await?;
        let live_auth = source::live_auth(spec).await;
        if !has_current_auth(store, &existing.manifest, spec, live_auth).await? {
            return Err(already_exists(existing.manifest));
        }
    }
    Ok(existing)
}

/// Changes of users and roles don't increase the revision, so only the backup's database shows whether it has them.
/// Returns false if that is unknown, as without the key of an encrypted backup.
async fn has_current_auth(
    store: &dyn ObjectStore,
    manifest: &Manifest,
    spec: &BackupSpec<'_>,
    live: Option<AuthState>,
) -> Result<bool, Error> {
    if live == Some(AuthState::INITIAL) {
        return Ok(true);
    }
    if live.is_none() || !spec.can_read_back() {
        return Ok(false);
    }
    let file = tempfile::tempfile_in(spec.spool).map_err(|source| Error::Spool { path: spec.spool.into(), source })?;
    let file = transfer::download(store, manifest, &spec.keys, file).await?;
    Ok(Reader::new(file).is_ok_and(|database| AuthState::read(&database).ok() == live))
}

/// Succeeds if the manifest describes the backup that `spec` asks for.
fn accept_existing(
    manifest: Manifest,
    spec: &BackupSpec<'_>,
    live: Option<LiveCluster>,
) -> Result<CompletedBackup, Error> {
    let cluster_id = spec.cluster_id.or(live.map(|live| live.id));
    let is_same_cluster = cluster_id.is_none_or(|id| format!("{id:x}") == manifest.cluster_id)
        && manifest.branch.as_deref() == spec.branch;
    let has_same_flags = manifest.series.as_deref() == spec.series && manifest.encryption == spec.encoding.encryption();
    let is_recent =
        live.is_some_and(|live| (live.nonce, live.revision) == (manifest.timeline_id().nonce, manifest.revision));
    match is_same_cluster && (spec.is_idempotent || is_recent && has_same_flags) {
        true => Ok(CompletedBackup { manifest, existed: true, warning: None, timeline: None }),
        false => Err(already_exists(manifest)),
    }
}

fn already_exists(Manifest { id, cluster_id, revision, .. }: Manifest) -> Error {
    Error::AlreadyExists { id, cluster_id, revision }
}

async fn run_attempt(
    store: &dyn ObjectStore,
    spec: &BackupSpec<'_>,
    attempt: &str,
    may_be_committed: &Cell<bool>,
) -> Result<CompletedBackup, Error> {
    let started = Timestamp::now();
    let snapshot = source::fetch(spec).await?;
    encryption::admit(store, spec.encoding.encryption(), spec.allows_plaintext).await?;
    let uploaded = transfer::upload(store, spec.id, attempt, snapshot.file, &spec.encoding).await?;
    let nonce = snapshot.timeline.as_ref().map_or(0, |timeline| timeline.nonce);
    let timeline = TimelineId { cluster_id: snapshot.cluster_id, nonce, branch: spec.branch.map(str::to_owned) };
    let mut manifest = Manifest {
        format: manifest::format(&timeline),
        id: spec.id.to_owned(),
        cluster_id: format!("{:x}", snapshot.cluster_id),
        member_id: format!("{:x}", snapshot.member_id),
        etcd_version: snapshot.version,
        started,
        taken: snapshot.taken,
        finished: started,
        revision: snapshot.contents.revision,
        compact_revision: snapshot.contents.compact_revision,
        raft_term: snapshot.raft_term,
        auth_revision: Some(snapshot.auth_revision),
        keys: snapshot.rows,
        hash: snapshot.hash,
        database_bytes: uploaded.database_bytes,
        database_sha256: uploaded.database_sha256,
        compression: spec.encoding.compression,
        encryption: spec.encoding.encryption(),
        series: spec.series.map(str::to_owned),
        branch: timeline.branch,
        nonce: (nonce != 0).then(|| format!("{nonce:x}")),
        parts: uploaded.parts,
    };
    // Read the upload back to verify it.
    if spec.can_read_back() {
        transfer::download(store, &manifest, &spec.keys, io::sink()).await?;
    } else {
        transfer::check_parts(store, &manifest).await?;
    }
    manifest.finished = Timestamp::now();
    may_be_committed.set(true);
    let warnings =
        [(!snapshot.has_leader).then_some(NO_LEADER), (!snapshot.is_hash_compared).then_some(HASH_NOT_COMPARED)];
    let warning =
        warnings.into_iter().flatten().map(str::to_owned).reduce(|first, second| format!("{first}; {second}"));
    match commit(store, &manifest).await? {
        None => Ok(CompletedBackup { manifest, existed: false, warning, timeline: snapshot.timeline }),
        Some(first) => {
            may_be_committed.set(false);
            accept_existing(
                first,
                spec,
                Some(LiveCluster { id: snapshot.cluster_id, nonce, revision: manifest.revision }),
            )
        }
    }
}

/// Commits the backup by writing its manifest. If another attempt won the race, returns that attempt's manifest.
async fn commit(store: &dyn ObjectStore, manifest: &Manifest) -> Result<Option<Manifest>, Error> {
    let text = manifest.clone().into_json().map_err(Error::Manifest)?;
    match store::put_new(store, &layout::manifest(&manifest.id), Bytes::from(text)).await {
        Err(error) if error.reason() == Reason::BackupExists => Ok(Some(catalogue::read(store, &manifest.id).await?)),
        put => Ok(put.map(|()| None)?),
    }
}

#[cfg(test)]
mod tests {
    use object_store::ObjectStoreExt;
    use object_store::local::LocalFileSystem;
    use object_store::memory::InMemory;
    use object_store::throttle::{ThrottleConfig, ThrottledStore};

    use super::*;
    use crate::manifest::Compression;

    async fn upload(store: &dyn ObjectStore, attempt: &str) -> Manifest {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), [7; 4096]).unwrap();
        let encoding = Encoding { compression: Compression::None, recipients: Vec::new() };
        let uploaded = transfer::upload(store, "id", attempt, file.reopen().unwrap(), &encoding).await.unwrap();
        transfer::tests::manifest("id", uploaded, &encoding)
    }

    #[tokio::test]
    async fn first_manifest_wins_when_two_attempts_share_backup_id() {
        let store = InMemory::new();
        let (slow, quick) = (upload(&store, "slow").await, upload(&store, "quick").await);
        assert_eq!(commit(&store, &quick).await.unwrap(), None);
        let winner = commit(&store, &slow).await.unwrap().unwrap();
        assert_eq!(winner, quick);
        catalogue::delete_other_attempts(&store, &winner).await.unwrap();
        transfer::download(&store, &quick, &DecryptionKeys::default(), io::sink()).await.unwrap();
    }

    pub(super) fn spec<'a>(members: &'a ClusterAccess, spool: &'a Path) -> BackupSpec<'a> {
        let encoding = Encoding { compression: Compression::None, recipients: Vec::new() };
        BackupSpec {
            members,
            cluster_id: Some(7),
            id: "id",
            series: None,
            branch: None,
            is_idempotent: true,
            allows_plaintext: false,
            allows_no_quorum: false,
            spool,
            encoding,
            keys: DecryptionKeys::default(),
        }
    }

    #[tokio::test]
    async fn existing_backup_id_succeeds_only_for_idempotent_retry() {
        let store = InMemory::new();
        let manifest = upload(&store, "one").await;
        commit(&store, &manifest).await.unwrap();
        let (members, spool) = (ClusterAccess::default(), tempfile::tempdir().unwrap());
        let same = || BackupSpec { cluster_id: Some(0xc1), ..spec(&members, spool.path()) };
        let stop = CancellationToken::new();
        assert_eq!(
            take(&store, &same(), &stop).await.unwrap(),
            CompletedBackup { manifest, existed: true, warning: None, timeline: None }
        );
        for other in [
            BackupSpec { is_idempotent: false, ..same() },
            BackupSpec { cluster_id: Some(7), ..same() },
            BackupSpec { branch: Some("drill"), ..same() },
        ] {
            assert_eq!(take(&store, &other, &stop).await.unwrap_err().reason(), Reason::BackupExists);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn parts_of_8_gib_are_deleted_within_cleanup_timeout() {
        let slow = ThrottleConfig { wait_delete_per_call: Duration::from_millis(50), ..ThrottleConfig::default() };
        let store = ThrottledStore::new(InMemory::new(), slow);
        for part in 0..1024 {
            store.put(&format!("backups/id/one/{part:05}").into(), "part".into()).await.unwrap();
        }
        tokio::time::timeout(CLEANUP_TIMEOUT, catalogue::delete_prefix(&store, "backups/id/one"))
            .await
            .unwrap()
            .unwrap();
        assert!(store.list_with_delimiter(None).await.unwrap().common_prefixes.is_empty());
    }

    /// `Ok(false)` would be reported as `BackupExists`.
    #[tokio::test]
    async fn auth_comparison_reports_corrupt_part_and_store_error() {
        let (members, dir) = (ClusterAccess::default(), tempfile::tempdir().unwrap());
        let store = LocalFileSystem::new_with_prefix(dir.path()).unwrap();
        let (manifest, spec) = (upload(&store, "one").await, spec(&members, dir.path()));
        let live = Some(AuthState { is_enabled: true, revision: 4 });
        let parts = dir.path().join("backups/id/one");

        std::fs::write(parts.join("00000"), [8; 4096]).unwrap();
        let compared = has_current_auth(&store, &manifest, &spec, live).await;
        assert_eq!(compared.unwrap_err().reason(), Reason::BackupDamaged);

        // Opening the part now fails with ENOTDIR.
        std::fs::remove_dir_all(&parts).unwrap();
        std::fs::write(&parts, "").unwrap();
        let compared = has_current_auth(&store, &manifest, &spec, live).await;
        assert_eq!(compared.unwrap_err().reason(), Reason::StoreUnavailable);
    }

    #[tokio::test]
    async fn cancelled_or_failed_backup_keeps_parts_of_other_attempts() {
        let store = InMemory::new();
        // Parts of another attempt, which may still be running.
        upload(&store, "another").await;
        let (members, spool) = (ClusterAccess::default(), tempfile::tempdir().unwrap());
        let spec = spec(&members, spool.path());
        let stop = CancellationToken::new();
        assert_eq!(take(&store, &spec, &stop).await.unwrap_err().reason(), Reason::ClusterUnavailable);
        stop.cancel();
        let unreachable = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let stuck = ClusterAccess {
            endpoints: vec![format!("http://{}", unreachable.local_addr().unwrap())],
            ..ClusterAccess::default()
        };
        let spec = BackupSpec { members: &stuck, ..spec };
        assert_eq!(take(&store, &spec, &stop).await.unwrap_err().reason(), Reason::Stopped);
        assert!(store.head(&object_store::path::Path::from("backups/id/another/00000")).await.is_ok());
    }
}
