//! Migration from etcd: imports a data directory (bbolt file and WAL) written by etcd or `etcdutl snapshot restore`.
//!
//! Keys and members are copied into a new store. The new WAL starts after the database's last applied entry, and must
//! be empty. etcd members that stopped at different times have different applied indexes, so an entry added here could
//! share its index with a write that a peer has applied. The leader would treat the two as equal, and never replicate
//! the write.
//!
//! The original files are kept. After a crash, the import starts over.

use std::fs::{self, File, TryLockError};
use std::io::{self, BufReader};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use quorate_config::Config;
use quorate_consensus as consensus;
use quorate_format::bbolt;
use quorate_format::position::Position;
use quorate_format::wal::{Decoder, EntryType, Record, SegmentName};
use quorate_member::data_dir::DataDir;
use quorate_member::identity::Identity;
use quorate_member::process_id::ProcessId;
use quorate_store::{self as store, Bucket};
use quorate_tls::net::dial::Dialer;
use quorate_wal::{self as wal, PRE_IMPORT_NAME, Wal};

use super::Error;
use super::etcd_cluster::{EtcdCluster, members_in};

/// Suffix added to an empty etcd database when it is moved aside.
const EMPTY_DB_SUFFIX: &str = "empty";

/// A prepared import: the new store is complete under a temporary name, and etcd's files are untouched. If it is
/// dropped, etcd can still start on the directory.
pub struct Import<'a> {
    marker: ImportMarker<'a>,
    database: PathBuf,
    wal_dir: PathBuf,
    options: wal::Options,
    summary: WalSummary,
    /// Position of the last entry that etcd has applied.
    applied: Position,
    cluster: EtcdCluster,
    _lock: File,
}

impl<'a> Import<'a> {
    /// Copies `member/snap/db` to a new store, unless a store already exists. Fails if a new etcd database has appeared
    /// next to a store in use: the administrator may have rolled back to etcd meanwhile.
    pub fn prepare(data_dir: &'a DataDir, wal_dir: &Path, options: &wal::Options) -> Result<Option<Self>, Error> {
        let database = data_dir.etcd_database();
        if !database.exists() {
            // An earlier import may have crashed just before deleting its marker.
            data_dir.clear_import_marker()?;
            return Ok(None);
        }
        let _lock = lock(&database)?;
        let marker = ImportMarker::new(data_dir, &database)?;
        if data_dir.is_initialized() && is_blank(&database) {
            tracing::warn!(database = %database.display(), "etcd was started on this data directory and left an empty database: moving it aside");
            return rename(&database, &with_suffix(&database, EMPTY_DB_SUFFIX)).map(|()| None);
        }
        if data_dir.store().exists() {
            if data_dir.is_initialized() && marker.read().is_none() {
                return Err(Error::NewDatabase { database, store: data_dir.store() });
            }
            return finish(data_dir, &database).map(|()| None);
        }
        // Older releases wrote the new WAL to a separate directory, and then swapped the two.
        remove_dir(&with_suffix(wal_dir, "importing"))?;
        let renamed = with_suffix(wal_dir, PRE_IMPORT_NAME);
        let log = if renamed.exists() && !Wal::exists(wal_dir, options)? { &renamed } else { wal_dir };
        let summary = marker.read().map_or_else(|| read_etcd_wal(log), Ok)?;
        tracing::info!(database = %database.display(), "importing the database of etcd");
        let new_store = new_store(data_dir);
        remove_dir(&new_store)?;
        let applied = copy(&database, &new_store)?;
        let members = members_in(&database).map_err(|source| Error::Database { path: database.clone(), source })?;
        let identity = Identity { cluster_id: summary.metadata.cluster_id, member_id: summary.metadata.node_id };
        let (cluster, log) = (EtcdCluster { identity, members }, log.to_owned());
        let (wal_dir, options) = (wal_dir.to_owned(), options.clone());
        let import = Self { marker, database, wal_dir, options, summary, applied, cluster, _lock };
        if summary.last_request > applied.index {
            return Err(Error::WalAhead { log, last: summary.last_request, applied: applied.index });
        }
        Ok(Some(import))
    }

    /// Returns whether the import must wait until a quorum of members runs Quorate. While it waits, etcd's files are
    /// untouched, so a rollback to etcd stays possible.
    ///
    /// There is no need to wait in a single-member cluster, when resuming an interrupted import, or for a freshly
    /// restored snapshot.
    pub fn needs_quorum(&self) -> bool {
        self.summary.last_request > 0 && self.marker.read().is_none() && self.cluster.members.len() > 1
    }

    /// Returns the process ID to serve at the peer URLs while waiting for a quorum.
    pub fn process_id(&self) -> ProcessId {
        ProcessId::new(self.cluster.identity)
    }

    pub async fn wait_for_quorum(&self, config: &Config, dial: &Dialer) -> Result<(), Error> {
        self.cluster.wait_for_quorum(config, dial).await
    }

    /// Commits the import: replaces etcd's WAL, and renames the new store into place. After a crash, the import starts
    /// over.
    pub fn complete(self) -> Result<(), Error> {
        let Self { marker, database, wal_dir, options, summary, applied, .. } = &self;
        let backup_dir = wal_dir.join(PRE_IMPORT_NAME);
        if marker.read().is_none() {
            // With `--wal-dir`, these directories may be left from an import into a different data directory.
            remove_dir(&backup_dir)?;
            remove_dir(&with_suffix(&backup_dir, "part"))?;
            marker.write(*summary)?;
        }
        move_wal_aside(wal_dir, &backup_dir)?;
        // Removes what an interrupted import has written.
        Wal::remove(wal_dir, options)?;
        // The new WAL records a vote for this member in the last entry's term, so it can't vote for anyone else in that
        // term.
        Wal::write_after(wal_dir, summary.metadata, *applied, options)?;
        // Renaming the store is the commit point. The WAL may be on another disk, so it must be durable first.
        rename(&new_store(marker.data_dir), &marker.data_dir.store())?;
        tracing::info!("imported the database of etcd");
        finish(marker.data_dir, database)
    }
}

impl Drop for Import<'_> {
    fn drop(&mut self) {
        // Best effort: a leftover only wastes space until the next import deletes it.
        let _ = remove_dir(&new_store(self.marker.data_dir));
    }
}

fn new_store(data_dir: &DataDir) -> PathBuf {
    with_suffix(&data_dir.store(), "importing")
}

/// Cleans up after a committed import: moves etcd's database aside, and deletes the marker.
fn finish(data_dir: &DataDir, database: &Path) -> Result<(), Error> {
    // Rename etcd's database. If the next start found it under its original name, it would assume that etcd has run
    // again since the import.
    rename(database, &with_suffix(database, PRE_IMPORT_NAME))?;
    // Delete the import marker last. After a crash before the rename above, the marker tells the next start that etcd's
    // database has already been imported.
    Ok(data_dir.clear_import_marker()?)
}

/// Returns whether a database has neither members nor keys. etcd leaves such a file when it fails to start on a Quorate
/// WAL.
fn is_blank(database: &Path) -> bool {
    let has_no_rows = || -> Result<bool, bbolt::Error> {
        let reader = bbolt::Reader::open(database)?;
        for name in [Bucket::Members, Bucket::Key].map(Bucket::name) {
            if let Some(bucket) = reader.bucket(name.as_bytes())?
                && bucket.rows().next()?.is_some()
            {
                return Ok(false);
            }
        }
        Ok(true)
    };
    fs::metadata(database).is_ok_and(|file| file.len() == 0) || has_no_rows().unwrap_or(false)
}

/// Renames a file or directory durably.
fn rename(from: &Path, to: &Path) -> Result<(), Error> {
    fs::rename(from, to).map_err(failed(from))?;
    sync_parent_dir(to)
}

/// Moves etcd's WAL segments to `backup_dir`, one by one, because the WAL directory may be a mount point. Idempotent:
/// `backup_dir` only appears once the move is complete.
fn move_wal_aside(wal_dir: &Path, backup_dir: &Path) -> Result<(), Error> {
    if backup_dir.exists() {
        return Ok(());
    }
    let part = with_suffix(backup_dir, "part");
    fs::DirBuilder::new().recursive(true).mode(0o700).create(&part).map_err(failed(&part))?;
    for entry in fs::read_dir(wal_dir).map_err(failed(wal_dir))? {
        let path = entry.map_err(failed(wal_dir))?.path();
        if let Some(name) = path.file_name().filter(|name| name.to_string_lossy().ends_with(".wal")) {
            fs::rename(&path, part.join(name)).map_err(failed(&path))?;
        }
    }
    sync_parent_dir(&part.join("any file"))?;
    rename(&part, backup_dir)
}

fn failed(path: &Path) -> impl Fn(io::Error) -> Error {
    move |source| Error::Import { path: path.to_owned(), source }
}

fn remove_dir(path: &Path) -> Result<(), Error> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed(path)(error)),
        _ => Ok(()),
    }
}

/// Marker file of an import in progress. It preserves the summary of etcd's WAL, which may have been moved already.
struct ImportMarker<'a> {
    data_dir: &'a DataDir,
    /// Size and mtime of the database. If they change, etcd has run again, and the marker is stale.
    database: (u64, i64, i64),
}

impl<'a> ImportMarker<'a> {
    fn new(data_dir: &'a DataDir, database: &Path) -> Result<Self, Error> {
        let metadata = fs::metadata(database).map_err(failed(database))?;
        Ok(Self { data_dir, database: (metadata.len(), metadata.mtime(), metadata.mtime_nsec()) })
    }

    fn read(&self) -> Option<WalSummary> {
        let text = self.data_dir.import_marker()?;
        let numbers: Vec<u64> = text.split_whitespace().map_while(|number| number.parse().ok()).collect();
        let [node_id, cluster_id, last_request] = numbers[..] else { return None };
        let summary = WalSummary { metadata: wal::Metadata { node_id, cluster_id }, last_request };
        (text == self.encode(summary)).then_some(summary)
    }

    fn write(&self, summary: WalSummary) -> Result<(), Error> {
        Ok(self.data_dir.write_import_marker(&self.encode(summary))?)
    }

    fn encode(&self, summary: WalSummary) -> String {
        let WalSummary { metadata: wal::Metadata { node_id, cluster_id }, last_request } = summary;
        format!("{node_id} {cluster_id} {last_request}\n{:?}\n", self.database)
    }
}

/// Locks the database as etcd does, until the returned file is dropped. An etcd that still runs would write to the
/// original files after the import.
fn lock(database: &Path) -> Result<File, Error> {
    // On NFS, only a file that is open for writing can be locked.
    let file = File::options().read(true).write(true).open(database).or_else(|_| File::open(database));
    let file = file.map_err(failed(database))?;
    match file.try_lock() {
        Err(TryLockError::WouldBlock) => Err(Error::EtcdRunning(database.to_owned())),
        // Some network file systems have no such locks.
        Ok(()) | Err(TryLockError::Error(_)) => Ok(file),
    }
}

/// Fsyncs the parent directory of `path`.
fn sync_parent_dir(path: &Path) -> Result<(), Error> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let synced = File::open(parent).and_then(|parent| parent.sync_all());
    synced.map_err(failed(parent))
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(".");
    name.push(suffix);
    path.with_file_name(name)
}

/// The values that an import needs from etcd's WAL.
#[derive(Debug, Clone, Copy)]
struct WalSummary {
    metadata: wal::Metadata,
    /// Index of the last client request in etcd's WAL. The import fails if etcd's database hasn't applied it.
    /// Membership entries are ignored, because the database already has their result.
    last_request: u64,
}

fn read_etcd_wal(dir: &Path) -> Result<WalSummary, Error> {
    let mut segments: Vec<(SegmentName, PathBuf)> = Vec::new();
    for entry in fs::read_dir(dir).map_err(failed(dir))? {
        let path = entry.map_err(failed(dir))?.path();
        let name = path.file_name().map(|name| name.to_string_lossy().parse::<SegmentName>());
        if let Some(Ok(name)) = name {
            segments.push((name, path));
        }
    }
    segments.sort();
    let mut metadata = None;
    let mut last_request = 0;
    let mut chain = None;
    let count = segments.len();
    for (number, (_, path)) in segments.into_iter().enumerate() {
        let file = File::open(&path).map_err(failed(&path))?;
        let bytes = file.metadata().map_err(failed(&path))?.len();
        let mut decoder = Decoder::new(BufReader::new(file), bytes, chain, number + 1 == count);
        let corrupt = |error| Error::ImportWal { path: path.clone(), source: error };
        while let Some(record) = decoder.next().map_err(corrupt)? {
            match record {
                Record::Metadata { node_id, cluster_id } => metadata = Some(wal::Metadata { node_id, cluster_id }),
                Record::Entry(entry) if entry.entry_type == EntryType::Normal && !entry.data.is_empty() => {
                    last_request = entry.index;
                }
                _ => {}
            }
        }
        chain = Some(decoder.crc());
    }
    let metadata = metadata.ok_or_else(|| Error::NoMetadata(dir.to_owned()))?;
    Ok(WalSummary { metadata, last_request })
}

/// Copies the database to a new store. Returns the position of the last entry that etcd has applied.
fn copy(database: &Path, target: &Path) -> Result<Position, Error> {
    let unreadable = |source| Error::Database { path: database.to_owned(), source };
    let reader = bbolt::Reader::open(database).map_err(unreadable)?;
    let mut import = store::import(target, &store::Options::default())?;
    for bucket in Bucket::ALL {
        let Some(source) = reader.bucket(bucket.name().as_bytes()).map_err(unreadable)? else { continue };
        let mut rows = source.rows();
        while let Some(row) = rows.next().map_err(unreadable)? {
            import.row(bucket, &row.key, &row.value)?;
        }
    }
    let members = &import.metadata().members;
    if members.is_empty() {
        return Err(Error::NoMembers(database.to_owned()));
    }
    let members = members.iter().map(|member| (member.id, member.peer_urls.clone(), member.is_learner)).collect();
    import.set_membership(&consensus::membership_entry(members).map_err(Error::Membership)?);
    Ok(import.finish()?.applied)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use futures::executor::block_on;
    use quorate_format::bbolt::RowWriter;

    use super::*;

    fn import(data_dir: &DataDir, wal_dir: &Path, options: &wal::Options) -> Result<(), Error> {
        Import::prepare(data_dir, wal_dir, options)?.map_or(Ok(()), Import::complete)
    }

    fn options() -> wal::Options {
        wal::Options { segment_bytes: 1 << 20, ..wal::Options::default() }
    }

    /// Creates the same layout as `etcdutl snapshot restore --wal-dir`.
    fn restore(data_path: &Path, wal_dir: &Path, member_id: u64) -> DataDir {
        let metadata = wal::Metadata { node_id: member_id, cluster_id: 7 };
        block_on(Wal::create(wal_dir, metadata, options()).unwrap().close()).unwrap();
        let data_dir = DataDir::open(data_path).unwrap();
        let mut rows = RowWriter::create(File::create(data_dir.etcd_database()).unwrap()).unwrap();
        let member = format!(r#"{{"id":{member_id},"peerURLs":["http://127.0.0.1:2380"]}}"#);
        rows.put("members", format!("{member_id:x}").as_bytes(), member.as_bytes()).unwrap();
        for name in ["consistent_index", "term"] {
            rows.put("meta", name.as_bytes(), &1_u64.to_be_bytes()).unwrap();
        }
        rows.finish().unwrap();
        data_dir
    }

    /// Runs the import, and returns the member ID in the new WAL.
    fn imported(data_dir: &DataDir, wal_dir: &Path) -> u64 {
        import(data_dir, wal_dir, &options()).unwrap();
        assert!(data_dir.store().exists() && !data_dir.etcd_database().exists());
        let (wal, recovered) = Wal::open(wal_dir, options()).unwrap();
        block_on(wal.close()).unwrap();
        recovered.metadata.node_id
    }

    #[test]
    fn import_uses_new_member_id_when_wal_dir_path_is_reused() {
        let dir = tempfile::tempdir().unwrap();
        let wal_dir = dir.path().join("wal");
        assert_eq!(imported(&restore(&dir.path().join("one"), &wal_dir, 1), &wal_dir), 1);
        fs::remove_dir_all(&wal_dir).unwrap();
        assert_eq!(imported(&restore(&dir.path().join("two"), &wal_dir, 2), &wal_dir), 2);
    }

    #[test]
    fn import_fails_while_etcd_holds_database_lock() {
        let dir = tempfile::tempdir().unwrap();
        let wal_dir = dir.path().join("wal");
        let data_dir = restore(&dir.path().join("data"), &wal_dir, 1);
        let held = File::open(data_dir.etcd_database()).unwrap();
        held.lock().unwrap();
        assert!(matches!(import(&data_dir, &wal_dir, &options()), Err(Error::EtcdRunning(_))));
        drop(held);
        assert_eq!(imported(&data_dir, &wal_dir), 1);
        // Simulate a rollback to etcd that leaves the store in place.
        let database = data_dir.etcd_database();
        fs::rename(with_suffix(&database, PRE_IMPORT_NAME), &database).unwrap();
        let held = File::open(&database).unwrap();
        held.lock().unwrap();
        assert!(matches!(import(&data_dir, &wal_dir, &options()), Err(Error::EtcdRunning(_))));
        assert!(database.exists());
    }

    #[test]
    fn start_fails_if_etcd_database_reappears_after_migration() {
        let dir = tempfile::tempdir().unwrap();
        let (data_path, wal_dir) = (dir.path().join("data"), dir.path().join("wal"));
        let data_dir = restore(&data_path, &wal_dir, 1);
        imported(&data_dir, &wal_dir);
        data_dir.mark_initialized(Identity { cluster_id: 7, member_id: 1 }).unwrap();
        drop(data_dir);

        // Simulate a rollback to etcd, followed by a second migration.
        fs::remove_dir_all(&wal_dir).unwrap();
        let data_dir = restore(&data_path, &wal_dir, 1);
        assert!(matches!(import(&data_dir, &wal_dir, &options()), Err(Error::NewDatabase { .. })));
        assert!(data_dir.etcd_database().exists());
        fs::rename(data_dir.store(), dir.path().join("moved")).unwrap();
        assert_eq!(imported(&data_dir, &wal_dir), 1);
    }

    #[test]
    fn empty_etcd_database_next_to_store_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let wal_dir = dir.path().join("wal");
        let data_dir = restore(&dir.path().join("data"), &wal_dir, 1);
        imported(&data_dir, &wal_dir);
        data_dir.mark_initialized(Identity { cluster_id: 7, member_id: 1 }).unwrap();
        for has_pages in [false, true] {
            let file = File::create(data_dir.etcd_database()).unwrap();
            if has_pages {
                RowWriter::create(file).unwrap().finish().unwrap();
            }
            assert_eq!(imported(&data_dir, &wal_dir), 1);
        }
    }

    #[test]
    fn prepared_import_leaves_etcd_files_untouched() {
        let dir = tempfile::tempdir().unwrap();
        let wal_dir = dir.path().join("wal");
        let data_dir = restore(&dir.path().join("data"), &wal_dir, 1);
        let names = |dir: &Path| fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect::<BTreeSet<_>>();
        let all = || [&wal_dir, data_dir.member(), &data_dir.member().join("snap")].map(names);
        let before = all();
        drop(Import::prepare(&data_dir, &wal_dir, &options()).unwrap().unwrap());
        assert_eq!(all(), before);
    }

    /// The import must not append an entry: etcd peers that stopped later may have a different write at the next index.
    #[test]
    fn imported_wal_is_empty_and_starts_after_applied_index() {
        let dir = tempfile::tempdir().unwrap();
        let wal_dir = dir.path().join("wal");
        let data_dir = restore(&dir.path().join("data"), &wal_dir, 1);
        imported(&data_dir, &wal_dir);
        let (wal, recovered) = Wal::open(&wal_dir, options()).unwrap();
        block_on(wal.close()).unwrap();
        let applied = Position::new(1, 1);
        assert_eq!((recovered.purged, recovered.last), (applied, applied));
        let (store, _writer) = store::Store::open(&data_dir.store(), store::Options::default()).unwrap();
        let (position, members) = store.membership().unwrap();
        assert_eq!((position, consensus::members_of(&members).unwrap()[0].id), (applied, 1));
    }

    #[test]
    fn import_resumes_after_crash_at_any_step() {
        for step in 0..8 {
            let dir = tempfile::tempdir().unwrap();
            let wal_dir = dir.path().join("wal");
            let data_dir = restore(&dir.path().join("data"), &wal_dir, 1);
            let (database, backup_dir) = (data_dir.etcd_database(), wal_dir.join(PRE_IMPORT_NAME));
            let (marker, summary) =
                (ImportMarker::new(&data_dir, &database).unwrap(), read_etcd_wal(&wal_dir).unwrap());
            if step == 0 {
                // An older release crashed halfway through swapping the WAL directories.
                fs::rename(&wal_dir, with_suffix(&wal_dir, PRE_IMPORT_NAME)).unwrap();
                fs::create_dir(with_suffix(&wal_dir, "importing")).unwrap();
            } else {
                marker.write(summary).unwrap();
            }
            if step > 1 {
                move_wal_aside(&wal_dir, &backup_dir).unwrap();
            }
            if step == 2 {
                // Crash after moving the segments, but before their directory was renamed.
                fs::rename(&backup_dir, with_suffix(&backup_dir, "part")).unwrap();
            }
            if step > 3 {
                let metadata = wal::Metadata { node_id: 9, cluster_id: 9 };
                block_on(Wal::create(&wal_dir, metadata, options()).unwrap().close()).unwrap();
            }
            if step > 4 {
                // Crash after the commit, but before the database was moved aside.
                imported(&data_dir, &wal_dir);
                fs::rename(with_suffix(&database, PRE_IMPORT_NAME), &database).unwrap();
            }
            if step > 5 {
                marker.write(summary).unwrap();
            }
            if step > 6 {
                // The member is already marked as initialized, from an earlier import whose store was deleted.
                data_dir.mark_initialized(Identity { cluster_id: 7, member_id: 1 }).unwrap();
            }
            assert_eq!(imported(&data_dir, &wal_dir), 1, "{step}");
            assert_eq!(fs::read_dir(&backup_dir).unwrap().count(), usize::from(step > 0), "{step}");
            assert!(!data_dir.member().join("importing").exists() && !with_suffix(&wal_dir, "importing").exists());
            assert_eq!(fs::metadata(&wal_dir).unwrap().mode() & 0o077, 0, "{step}");
        }
    }

    #[test]
    fn import_marker_is_invalid_after_database_changes() {
        let dir = tempfile::tempdir().unwrap();
        let wal_dir = dir.path().join("wal");
        let data_dir = restore(&dir.path().join("data"), &wal_dir, 1);
        let database = data_dir.etcd_database();
        let marker = || ImportMarker::new(&data_dir, &database).unwrap();
        marker().write(read_etcd_wal(&wal_dir).unwrap()).unwrap();
        assert!(marker().read().is_some());
        File::options().append(true).open(&database).unwrap().set_len(1 << 20).unwrap();
        assert!(marker().read().is_none());
    }

    #[test]
    fn import_keeps_wal_dir_that_may_be_mount_point() {
        let dir = tempfile::tempdir().unwrap();
        let wal_dir = dir.path().join("volume");
        let data_dir = restore(&dir.path().join("data"), &wal_dir, 1);
        fs::create_dir(wal_dir.join("lost+found")).unwrap();
        let number = || fs::metadata(&wal_dir).unwrap().ino();
        let before = number();
        assert_eq!(imported(&data_dir, &wal_dir), 1);
        assert_eq!(number(), before);
        assert!(wal_dir.join("lost+found").exists());
    }

    #[test]
    fn sync_parent_dir_accepts_relative_path() {
        sync_parent_dir(Path::new("wal")).unwrap();
    }
}
