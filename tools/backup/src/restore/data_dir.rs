//! Locks, writes and atomically publishes a restored data directory.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use prost::Message;
use quorate_format::bbolt::Reader;
use quorate_format::data_dir::RESTORING;
use quorate_proto::timeline::{Recovery, Timeline};
use quorate_restore::database::{Buckets, Contents, RestoreStats, RowFilter, all_rows};
use quorate_restore::{Cluster, Format, Staging, TargetDirs};
use sha2::{Digest, Sha256};

use super::auth::AuthOptions;
use super::provenance::{self, DataSource, Provenance};
use super::{Error, LastVersions, Replay, space};
use crate::changes::RecoveryPoint;
use crate::timeline::record;

/// Flags for the new member and its data directory, named as in etcd.
#[derive(Clone, Debug, clap::Args)]
pub struct NewMember {
    /// Data directory of the new member; it must have no member, unless the same command has created it
    #[arg(long, value_name = "DIR")]
    pub data_dir: PathBuf,

    /// Name of the new member
    #[arg(long, value_name = "NAME")]
    pub name: String,

    /// Members of the new cluster, as NAME=URL separated by commas
    #[arg(long, value_name = "LIST")]
    pub initial_cluster: String,

    /// Token from which the IDs of the new members are derived
    #[arg(long, value_name = "TOKEN")]
    pub initial_cluster_token: String,

    /// Peer URLs of the new member, separated by commas
    #[arg(long, value_name = "LIST")]
    pub initial_advertise_peer_urls: String,

    /// Succeed without changing anything if the data directory has any member
    #[arg(long)]
    pub idempotent: bool,

    #[command(flatten)]
    pub auth: AuthOptions,

    /// `existing` if the member has run before. An empty data directory then means data loss, so the command succeeds
    /// without restoring stale data into it
    #[arg(long, value_name = "STATE", value_parser = ["new", "existing", ""], hide_possible_values = true)]
    pub member_state: Option<String>,
}

/// A data directory that is locked against other restores.
pub struct LockedDataDir {
    data_dir: PathBuf,
    cluster: Cluster,
    provenance: Provenance,
    auth: AuthOptions,
    /// Buckets to use instead of the snapshot's.
    pub replaced: Buckets,
    /// If set, only these versions of the changed keys are restored.
    pub last_versions: Option<LastVersions>,
    /// Holds the lock on the data directory until it is dropped or the process exits.
    dirs: TargetDirs,
}

/// Result of writing a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestoreOutcome {
    pub written: RestoreStats,
    /// ID of the new cluster.
    pub cluster_id: u64,
    pub database_bytes: u64,
    /// The point that the replay reached. `None` without a recovery target.
    pub reached: Option<RecoveryPoint>,
    /// See [`Replay::keys_with_assumed_ttl`].
    pub keys_with_assumed_ttl: usize,
}

impl NewMember {
    /// Returns the path of the existing member's data, if there is any.
    pub fn member_dir(&self) -> Option<PathBuf> {
        let member = self.data_dir.join("member");
        fs::symlink_metadata(&member).is_ok().then_some(member)
    }

    /// Returns whether to skip the restore, because the data directory is initialized or the member has run before.
    ///
    /// An initialized directory is an error unless this command has restored it. Any is accepted with `--idempotent`.
    pub fn should_skip(&self, source: &DataSource) -> Result<bool, Error> {
        match self.member_dir() {
            Some(_) if self.idempotent => Ok(true),
            Some(dir) if provenance::matches(&dir, &self.cluster()?, source, &self.auth) => {
                // With peers, the start script must go on, so that the server gets the data from them.
                if self.cluster()?.members.len() == 1 && !provenance::has_data(&dir) {
                    return Err(Error::StoreLost(self.data_dir.clone()));
                }
                tracing::warn!(
                    path = %self.data_dir.display(),
                    "this member was restored before, and keeps its data; to restore it again, move the directory away"
                );
                Ok(true)
            }
            Some(_) => Err(Error::MemberExists(self.data_dir.clone())),
            None => Ok(self.member_state.as_deref() == Some("existing")),
        }
    }

    fn cluster(&self) -> Result<Cluster, Error> {
        let Self { name, initial_cluster, initial_cluster_token, initial_advertise_peer_urls, .. } = self;
        Ok(Cluster::from_flags(initial_cluster, initial_cluster_token, initial_advertise_peer_urls, name)?)
    }

    /// Validates the flags, locks the data directory, and removes leftovers of a killed restore. Returns `None` if the
    /// restore must be skipped.
    pub fn prepare(&self, source: &DataSource) -> Result<Option<LockedDataDir>, Error> {
        let (data_dir, cluster) = (&self.data_dir, self.cluster()?);
        if self.should_skip(source)? {
            return Ok(None);
        }
        let to_error = |source| Error::Dir { path: data_dir.clone(), source };
        DirBuilder::new().recursive(true).mode(0o700).create(data_dir).map_err(to_error)?;
        let dirs = TargetDirs::lock(data_dir, None)?;
        // Check again: the previous lock holder may have completed the restore.
        if self.should_skip(source)? {
            return Ok(None);
        }
        let provenance = Provenance::new(&cluster, source, &self.auth);
        Ok(Some(LockedDataDir {
            data_dir: data_dir.clone(),
            cluster,
            provenance,
            auth: self.auth.clone(),
            replaced: Buckets::new(),
            last_versions: None,
            dirs,
        }))
    }
}

impl LockedDataDir {
    /// The download goes here too, because no other directory is known to have enough space.
    pub fn path(&self) -> &Path {
        &self.data_dir
    }

    /// Records the new timeline, and gives the cluster an ID of its own. Must follow the choice of `replaced`.
    ///
    /// The ID depends on all that is restored, of which `source` names the snapshot. So members that have got different
    /// data refuse to form a cluster, and a reused token doesn't mix two timelines.
    pub fn begin_timeline(&mut self, snapshot: &Reader, source: &str, mut recovery: Recovery) -> Result<(), Error> {
        let mut hasher = Sha256::new().chain_update(self.cluster.id.to_be_bytes()).chain_update(source);
        hasher.update(recovery.encode_length_delimited_to_vec());
        self.replaced.values().flatten().for_each(|(key, value)| hasher.update([&key[..], value].concat()));
        self.cluster.id = u64::from_be_bytes(hasher.finalize().first_chunk().copied().unwrap_or_default());
        recovery.cluster_id = self.cluster.id;
        let mut rows = self.replaced.remove(record::BUCKET).map_or_else(|| all_rows(snapshot, record::BUCKET), Ok)?;
        rows.insert(Timeline::KEY.to_vec(), Timeline { nonce: 0, recovery: Some(recovery) }.encode_to_vec());
        self.replaced.insert(record::BUCKET, rows);
        Ok(())
    }

    /// Checks that the volume has enough free space. Must be called before anything is downloaded.
    pub fn check_space(&self, database_bytes: u64, changes_bytes: u64) -> Result<(), Error> {
        space::check(&self.data_dir, space::required_bytes(database_bytes, changes_bytes))
    }

    /// Writes the data directory on a blocking thread. For `compact_at`, see [`Contents`].
    pub async fn restore(
        mut self,
        snapshot: Reader,
        compact_at: Option<i64>,
        remaining_ttl_s: Option<i64>,
        replay: Option<Replay>,
    ) -> Result<RestoreOutcome, Error> {
        self.provenance.has_authentication = self.auth.apply(&snapshot, &mut self.replaced, self.cluster.id)?;
        tracing::info!(path = %self.data_dir.display(), "writing the data directory");
        let outcome = tokio::task::spawn_blocking(move || self.write(&snapshot, compact_at, remaining_ttl_s, replay));
        outcome.await.unwrap_or(Err(Error::TaskFailed))
    }

    fn write(
        &self,
        snapshot: &Reader,
        compact_at: Option<i64>,
        remaining_ttl_s: Option<i64>,
        mut replay: Option<Replay>,
    ) -> Result<RestoreOutcome, Error> {
        if let Some(versions) = &self.last_versions {
            let kept_bytes = versions.kept_bytes(snapshot)?;
            space::check(&self.data_dir, space::required_after_download(snapshot.size_bytes(), kept_bytes))?;
        }
        // Use etcd's format, because the new members may run etcd instead of Quorate.
        let staging = Staging::create(&self.dirs, Format::Etcd, |path, error| {
            tracing::warn!(path = %path.display(), %error, "can't delete the incomplete data directory");
        })?;
        let changes = replay.as_mut().map(|replay| replay as &mut dyn quorate_restore::database::Changes);
        let filter = self.last_versions.as_ref().map(|versions| |row, value: &[u8]| versions.supersede(row, value));
        let is_superseded = filter.as_ref().map(|filter| filter as RowFilter<'_>);
        let replaced = self.replaced.clone();
        let contents = Contents {
            last_revision: None,
            changes,
            bump_revision: None,
            compact_at,
            is_superseded,
            remaining_ttl_s,
            replaced,
        };
        let written = staging.write_data(snapshot, &self.cluster, contents, &mut |_| {})?;
        let keys_with_assumed_ttl = replay.as_ref().map_or(Ok(0), |replay| replay.keys_with_assumed_ttl(snapshot))?;
        let reached = replay.map(Replay::finish).transpose()?;
        // The last versions must be those of the same changes.
        let planned = self.last_versions.as_ref().map(|versions| versions.reached);
        if let Some(reached) = reached.filter(|reached| planned.is_some_and(|planned| planned != reached.revision)) {
            return Err(Error::ChangesMissing(reached));
        }
        staging.write_wal(&self.cluster)?;
        let to_error = |source| Error::Dir { path: self.data_dir.clone(), source };
        self.provenance.write(&self.data_dir.join(RESTORING)).map_err(to_error)?;
        staging.publish()?;
        let database_bytes = fs::metadata(self.data_dir.join("member/snap/db")).map_err(to_error)?.len();
        Ok(RestoreOutcome { written, cluster_id: self.cluster.id, database_bytes, reached, keys_with_assumed_ttl })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use object_store::memory::InMemory;
    use quorate_format::bbolt::Writer;
    use quorate_format::revision::Revision;

    use super::super::ReplayBase;
    use super::*;
    use crate::changes::{Chunk, ChunkStore, RecoveryTarget, Row, Watermark};

    const SOURCE: DataSource = DataSource::Endpoints(Vec::new());

    fn new_member(data_dir: PathBuf) -> NewMember {
        let [name, initial_cluster_token] = ["a", "t"].map(str::to_owned);
        let initial_advertise_peer_urls = "http://127.0.0.1:2380".to_owned();
        let initial_cluster = format!("a={initial_advertise_peer_urls}");
        let member_state = None;
        NewMember {
            auth: AuthOptions::default(),
            data_dir,
            name,
            initial_cluster,
            initial_cluster_token,
            initial_advertise_peer_urls,
            idempotent: false,
            member_state,
        }
    }

    fn row(main: i64) -> (Vec<u8>, Vec<u8>) {
        (Revision::new(main, 0).to_bytes().to_vec(), format!("value {main}").into_bytes())
    }

    /// Returns a snapshot with the revisions 2 to `last`.
    fn snapshot(last: i64) -> Reader {
        let mut writer = Writer::create(tempfile::tempfile().unwrap()).unwrap();
        let mut keys = writer.bucket("key").unwrap();
        for (key, value) in (2..=last).map(row) {
            keys.put(&key, &value).unwrap();
        }
        keys.finish().unwrap();
        Reader::new(writer.finish().unwrap().0).unwrap()
    }

    async fn store_chunk(chunk_store: &ChunkStore, after: i64, last: i64) {
        let link = row(after);
        let chunk = Chunk {
            cluster_id: 7,
            after,
            last,
            link: Some(crate::changes::RowDigest::new(link.0.into(), &link.1)),
            watermarks: vec![Watermark { revision: last, unix_ms: last * 1000, late_through: 0 }],
            rows: (after + 1..=last)
                .map(row)
                .map(|(key, value)| Row { key: key.into(), value: value.into() })
                .collect(),
            ..Chunk::default()
        };
        let (name, bytes): (_, Bytes) = chunk_store.encode(&chunk).unwrap();
        chunk_store.write(&name, bytes.clone()).await.unwrap();
        // Repeats the write, as after a lost response.
        chunk_store.write(&name, bytes).await.unwrap();
    }

    async fn restore(
        new_member: &NewMember,
        chunk_store: &ChunkStore,
        target: RecoveryTarget,
    ) -> Result<RestoreOutcome, Error> {
        let prepared = new_member.prepare(&SOURCE).unwrap().unwrap();
        let snapshot = snapshot(4);
        let base = ReplayBase::from_snapshot(&snapshot).unwrap();
        let objects = chunk_store.objects(base.revision, target).await.unwrap();
        let names = objects.into_iter().map(|(name, _)| name).collect();
        let replay = Replay::start(chunk_store.clone(), names, 7, &base, target);
        prepared.restore(snapshot, None, None, Some(replay)).await
    }

    fn rows(new_member: &NewMember) -> Vec<(Vec<u8>, Vec<u8>)> {
        let reader = Reader::open(&new_member.data_dir.join("member/snap/db")).unwrap();
        let bucket = reader.bucket(b"key").unwrap().unwrap();
        let mut rows = bucket.rows();
        let next = || rows.next().unwrap().map(|row| (row.key.to_vec(), row.value.to_vec()));
        std::iter::from_fn(next).collect()
    }

    fn names(dir: &Path) -> Vec<String> {
        fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
    }

    #[tokio::test]
    async fn restored_data_dir_contains_backup_and_replayed_changes() {
        let root = tempfile::tempdir().unwrap();
        let chunk_store = ChunkStore::new(Arc::new(InMemory::new()), 7);
        for (after, last) in [(4, 6), (6, 9), (9, 12)] {
            store_chunk(&chunk_store, after, last).await;
        }
        for (number, (target, last)) in
            [(RecoveryTarget::Revision(8), 8), (RecoveryTarget::UnixMs(9000), 9), (RecoveryTarget::Revision(4), 4)]
                .into_iter()
                .enumerate()
        {
            let new_member = new_member(root.path().join(number.to_string()));
            let outcome = restore(&new_member, &chunk_store, target).await.unwrap();
            assert_eq!((outcome.written.latest, outcome.reached.unwrap().revision), (last, last));
            assert_eq!(rows(&new_member), (2..=last).map(row).collect::<Vec<_>>());
            assert_eq!(names(&new_member.data_dir), ["member"]);
            // A second run changes nothing.
            assert!(new_member.prepare(&SOURCE).unwrap().is_none());
        }
    }

    #[test]
    fn restored_directory_is_refused_for_peer_and_other_cluster_and_without_provenance() {
        let root = tempfile::tempdir().unwrap();
        let initial_cluster = "a=http://127.0.0.1:2380,b=http://127.0.0.1:2381".to_owned();
        let own = NewMember { initial_cluster, ..new_member(root.path().join("data")) };
        own.prepare(&SOURCE).unwrap().unwrap().write(&snapshot(4), None, None, None).unwrap();
        let initial_advertise_peer_urls = "http://127.0.0.1:2381".to_owned();
        let peer = NewMember { name: "b".to_owned(), initial_advertise_peer_urls, ..own.clone() };
        let other = NewMember { initial_cluster_token: "other".to_owned(), ..own.clone() };
        let skips = || [&own, &peer, &other].map(|member| member.should_skip(&SOURCE).ok());
        assert_eq!(skips(), [Some(true), None, None]);
        fs::remove_file(own.data_dir.join("member/restored-from")).unwrap();
        assert_eq!(skips(), [None, None, None]);
    }

    #[tokio::test]
    async fn replaced_key_is_needed_only_for_changes_after_the_backup() {
        for target in [RecoveryTarget::Revision(9), RecoveryTarget::UnixMs(9000)] {
            for (last_with_old_key, expected) in [(4, Ok(9)), (5, Err(crate::report::Reason::KeyMissing))] {
                let (root, store) = (tempfile::tempdir().unwrap(), Arc::new(InMemory::new()));
                let [old, new] = [(); 2].map(|()| age::x25519::Identity::generate()).map(|identity| {
                    let recipients = vec![identity.to_public()];
                    let keys = crate::codec::DecryptionKeys { identities: vec![identity] };
                    ChunkStore::new(store.clone(), 7).with_encryption(recipients, keys)
                });
                store_chunk(&old, 2, last_with_old_key).await;
                store_chunk(&new, last_with_old_key, 9).await;
                let outcome = restore(&new_member(root.path().join("data")), &new, target).await;
                let found = outcome.map(|outcome| outcome.written.latest).map_err(|error| error.reason());
                assert_eq!(found, expected, "{target:?}");
            }
        }
    }

    #[tokio::test]
    async fn change_log_gap_aborts_restore_and_reports_last_reachable_point() {
        let root = tempfile::tempdir().unwrap();
        let chunk_store = ChunkStore::new(Arc::new(InMemory::new()), 7);
        store_chunk(&chunk_store, 4, 6).await;
        store_chunk(&chunk_store, 7, 9).await;
        let new_member = new_member(root.path().join("data"));
        let error = restore(&new_member, &chunk_store, RecoveryTarget::Revision(8)).await.unwrap_err();
        assert_eq!(error.reason(), crate::report::Reason::ChangesMissing);
        let message =
            "changes are missing: the last revision that can be reached is 6, the last time 1970-01-01T00:00:06Z";
        assert_eq!(error.to_string(), message);
        assert_eq!(names(&new_member.data_dir), [""; 0]);
        assert_eq!(restore(&new_member, &chunk_store, RecoveryTarget::Revision(6)).await.unwrap().written.latest, 6);
    }

    #[tokio::test]
    async fn restore_removes_leftovers_and_locks_out_concurrent_restore() {
        let root = tempfile::tempdir().unwrap();
        let new_member = new_member(root.path().join("data"));
        let left = new_member.data_dir.join("member.restoring/snap");
        fs::create_dir_all(&left).unwrap();
        fs::write(left.join("db"), "half").unwrap();
        let prepared = new_member.prepare(&SOURCE).unwrap().unwrap();
        assert!(matches!(new_member.prepare(&SOURCE), Err(Error::Restore(quorate_restore::Error::Locked(_)))));
        let huge = prepared.check_space(u64::MAX / 4, 0).unwrap_err();
        assert_eq!(huge.reason(), crate::report::Reason::NoSpace);
        prepared.restore(snapshot(4), Some(104), None, None).await.unwrap();
        assert_eq!(rows(&new_member).last().unwrap().0, Revision::new(104, 0).to_bytes());
        assert_eq!(names(&new_member.data_dir), ["member"]);
    }

    #[test]
    fn existing_member_with_empty_data_dir_is_not_restored() {
        let root = tempfile::tempdir().unwrap();
        let state =
            |state: &str| NewMember { member_state: Some(state.to_owned()), ..new_member(root.path().join("data")) };
        assert!(state("existing").prepare(&SOURCE).unwrap().is_none());
        assert_eq!(names(root.path()), [""; 0]);
        for first in ["new", ""] {
            assert!(state(first).prepare(&SOURCE).unwrap().is_some());
        }
    }
}
