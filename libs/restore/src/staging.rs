//! Stages a data directory under a temporary name and renames it into place, so that no server starts on an incomplete
//! one.
//!
//! `--data-dir` and `--wal-dir` may be mount points, which can't be renamed, so staging happens inside them.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use quorate_format::bbolt::Reader;
use quorate_format::data_dir::{MEMBER, RESTORING};
use quorate_format::file::origin::Origin;

use crate::database::{self, Contents, RestoreStats};
use crate::dir::sync;
use crate::leftovers::{self, WAL_MARKER, WAL_STAGING_DIR, exists, segment_in};
use crate::{Cluster, Error, Leftovers, TargetDirs, etcd_wal, store, unnamed};

/// Makes the server ignore `--force-new-cluster` until it has started without the flag.
const FORCED_MARKER: &str = "forced";

/// Format of a data directory.
#[derive(Clone, Copy, Debug)]
pub enum Format {
    /// etcd's format, which either server accepts. Quorate copies the data into a store at its first start.
    Etcd,
    /// Quorate's own format.
    Quorate(store::StoreFactory),
}

/// A data directory that is being written. Dropping it before [`Staging::publish`] removes its files.
#[must_use = "a directory that isn't published disappears"]
pub struct Staging<'a> {
    dirs: &'a TargetDirs,
    format: Format,
    /// The staging directory, which is renamed to `member` once complete.
    member: PathBuf,
    snap: PathBuf,
    wal: PathBuf,
    /// The database in etcd's format. It has no name yet, so that a killed restore leaves no keys or values behind.
    database: OnceLock<File>,
    /// Whether this restore has renamed its staging directory to `member`.
    in_place: bool,
    published: bool,
    on_cleanup_error: CleanupErrorHandler,
}

/// Called with the path of a file or directory that could not be removed.
pub type CleanupErrorHandler = fn(&Path, &io::Error);

/// A step of [`Staging::publish`]. The last one is the commit point. After a crash before it, no server starts, and the
/// next restore starts over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PublishStep {
    /// Makes all files durable.
    Sync,
    /// Writes a marker file that identifies the restored WAL segment, so that cleanup after a crash can safely remove
    /// it.
    WriteMarker,
    /// Moves the WAL into `--wal-dir`, if set. This must precede `RenameMember`: a server that found `member` without a
    /// WAL would start as a new member.
    RenameWal,
    LinkDatabase,
    RenameMember,
}

const STEPS: [PublishStep; 5] = [
    PublishStep::Sync,
    PublishStep::WriteMarker,
    PublishStep::RenameWal,
    PublishStep::LinkDatabase,
    PublishStep::RenameMember,
];

impl<'a> Staging<'a> {
    /// Creates the directories under temporary names.
    pub fn create(dirs: &'a TargetDirs, format: Format, on_cleanup_error: CleanupErrorHandler) -> Result<Self, Error> {
        let member = dirs.data_dir.join(RESTORING);
        let wal = dirs.wal_dir.as_ref().map_or_else(|| member.join("wal"), |wal_dir| wal_dir.join(WAL_STAGING_DIR));
        let (snap, database) = (member.join("snap"), OnceLock::new());
        let staging =
            Self { dirs, format, member, snap, wal, database, in_place: false, published: false, on_cleanup_error };
        for path in [&staging.snap, &staging.wal] {
            let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
            created.map_err(|source| Error::CreateDir { path: path.clone(), source })?;
        }
        Ok(staging)
    }

    /// Writes the database or the store. Calls `progress` with the size in bytes of each row.
    pub fn write_data(
        &self,
        snapshot: &Reader,
        cluster: &Cluster,
        contents: Contents<'_>,
        progress: &mut dyn FnMut(usize),
    ) -> Result<RestoreStats, Error> {
        if cluster.members.len() > 1 {
            Origin::of(snapshot)?.write(&self.member).map_err(Error::Publish)?;
            // A `--force-new-cluster` that is left in the settings would remove the other restored members.
            let forced = quorate_format::file::private::create(&self.member.join(FORCED_MARKER));
            forced.and_then(|file| file.sync_all()).map_err(Error::Publish)?;
        }
        match self.format {
            Format::Etcd => {
                let (file, written) =
                    database::write(snapshot, &self.snap.join("db"), Some(cluster), contents, progress)?;
                self.database.get_or_init(|| file);
                Ok(written)
            }
            Format::Quorate(create_store) => {
                let mut store = create_store(&self.member.join("store"))?;
                let written = database::copy(snapshot, &mut *store, Some(cluster), contents, progress)?;
                store.finish(&cluster.membership())?;
                Ok(written)
            }
        }
    }

    pub fn write_wal(&self, cluster: &Cluster) -> Result<(), Error> {
        match self.format {
            Format::Etcd => etcd_wal::write(&self.wal, &self.snap, cluster),
            Format::Quorate(_) => store::write_wal(&self.wal, cluster),
        }
    }

    /// Fsyncs everything, then renames the WAL and the member directory into place.
    pub fn publish(mut self) -> Result<(), Error> {
        STEPS.into_iter().try_for_each(|step| self.run_step(step)).map_err(Error::Publish)?;
        self.published = true;
        self.clean_up();
        Ok(())
    }

    fn run_step(&mut self, step: PublishStep) -> io::Result<()> {
        let TargetDirs { data_dir, wal_dir, .. } = self.dirs;
        match (step, wal_dir) {
            (PublishStep::Sync, _) => {
                sync_dirs(&self.wal)?;
                sync_dirs(&self.member)?;
                self.dirs.sync_parents()
            }
            (PublishStep::WriteMarker, Some(_)) => leftovers::write_wal_marker(&self.member, &segment_in(&self.wal)),
            (PublishStep::RenameWal, Some(wal_dir)) => {
                let segment = segment_in(wal_dir);
                // A rename would silently overwrite an existing segment.
                if exists(&segment) {
                    return Err(io::ErrorKind::AlreadyExists.into());
                }
                fs::rename(segment_in(&self.wal), segment)?;
                sync(wal_dir)
            }
            (PublishStep::WriteMarker | PublishStep::RenameWal, None) => Ok(()),
            (PublishStep::LinkDatabase, _) => {
                self.database.get().map_or(Ok(()), |file| unnamed::link(file, &self.snap.join("db")))?;
                sync(&self.snap)
            }
            (PublishStep::RenameMember, _) => {
                fs::rename(&self.member, data_dir.join(MEMBER))?;
                self.in_place = true;
                sync(data_dir)
            }
        }
    }

    /// Removes the marker file and the WAL staging directory. Both are harmless if this fails.
    fn clean_up(&self) {
        if self.dirs.wal_dir.is_none() {
            return;
        }
        let marker = self.dirs.data_dir.join(MEMBER).join(WAL_MARKER);
        for (removed, path) in [(fs::remove_file(&marker), &marker), (fs::remove_dir(&self.wal), &self.wal)] {
            if let Err(error) = removed {
                (self.on_cleanup_error)(path, &error);
            }
        }
    }
}

impl Drop for Staging<'_> {
    fn drop(&mut self) {
        if self.published {
            return;
        }
        let TargetDirs { data_dir, wal_dir, .. } = self.dirs;
        // Undo the rename first, so that a crash during cleanup can't leave a partial `member` directory.
        if self.in_place
            && let Err(error) = fs::rename(data_dir.join(MEMBER), &self.member)
        {
            (self.on_cleanup_error)(&data_dir.join(MEMBER), &error);
            return;
        }
        if let Err((path, error)) = Leftovers::find_unfinished(data_dir, wal_dir.as_deref()).remove() {
            (self.on_cleanup_error)(path, &error);
        }
    }
}

/// Syncs a directory and all directories in it. Their files are durable already.
fn sync_dirs(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            sync_dirs(&entry.path())?;
        }
    }
    sync(dir)
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use quorate_format::bbolt::RowWriter;

    use super::*;

    /// Returns (data directory, `--wal-dir`) pairs: the default, a separate volume, and a sibling of `member`.
    fn layouts(dir: &Path) -> [(PathBuf, Option<PathBuf>); 3] {
        let data_dir = dir.join("data");
        [
            (data_dir.clone(), None),
            (data_dir.clone(), Some(dir.join("volume"))),
            (data_dir.clone(), Some(data_dir.join("log"))),
        ]
    }

    /// Writes a whole data directory under its temporary name.
    fn write(dirs: &TargetDirs) -> Staging<'_> {
        let mut rows = RowWriter::create(tempfile::tempfile().unwrap()).unwrap();
        rows.put("auth", b"a", b"b").unwrap();
        let snapshot = Reader::new(rows.finish().unwrap().0).unwrap();
        let url = "http://127.0.0.1:2380";
        let cluster = Cluster::from_flags(&format!("a={url}"), "token", url, "a").unwrap();
        let staging = Staging::create(dirs, Format::Etcd, |path, error| panic!("{}: {error}", path.display())).unwrap();
        staging.write_data(&snapshot, &cluster, Contents::default(), &mut |_| {}).unwrap();
        staging.write_wal(&cluster).unwrap();
        staging
    }

    /// Runs a restore through `steps`, then skips its cleanup, as if the process were killed.
    fn interrupt(data_dir: &Path, wal_dir: Option<&Path>, steps: &[PublishStep]) {
        let dirs = TargetDirs::lock(data_dir, wal_dir).unwrap();
        let mut staging = write(&dirs);
        steps.iter().for_each(|step| staging.run_step(*step).unwrap());
        std::mem::forget(staging);
    }

    #[track_caller]
    fn assert_complete(data_dir: &Path, wal_dir: Option<&Path>) {
        let log = wal_dir.map_or_else(|| data_dir.join("member/wal"), Path::to_owned);
        assert!(segment_in(&log).exists() && data_dir.join("member/snap/db").exists());
        assert!(!data_dir.join(RESTORING).exists());
    }

    #[test]
    fn restore_killed_before_it_is_complete_leaves_no_data() {
        let dir = tempfile::tempdir().unwrap();
        interrupt(dir.path(), None, &[PublishStep::Sync, PublishStep::WriteMarker, PublishStep::RenameWal]);
        let snap = dir.path().join(RESTORING).join("snap");
        let names = Vec::from_iter(fs::read_dir(snap).unwrap().map(|entry| entry.unwrap().file_name()));
        assert_eq!(names, ["0000000000000001-0000000000000001.snap"]);
    }

    #[test]
    fn restore_killed_before_last_step_can_be_retried() {
        for completed in 0..STEPS.len() {
            let dir = tempfile::tempdir().unwrap();
            for (data_dir, wal_dir) in layouts(dir.path()) {
                let wal_dir = wal_dir.as_deref();
                interrupt(&data_dir, wal_dir, &STEPS[..completed]);
                // The staging directory keeps a server from starting.
                assert!(data_dir.join(RESTORING).exists() && !data_dir.join(MEMBER).exists(), "{completed}");
                let leftovers = Leftovers::find(&data_dir, wal_dir);
                assert!(leftovers.is_otherwise_empty(&data_dir), "{completed}: {leftovers:?}");
                assert!(
                    wal_dir.is_none_or(|wal_dir| leftovers.is_otherwise_empty(wal_dir)),
                    "{completed}: {leftovers:?}"
                );

                let dirs = TargetDirs::lock(&data_dir, wal_dir).unwrap();
                write(&dirs).publish().unwrap();
                assert_complete(&data_dir, wal_dir);
                assert!(!data_dir.join(MEMBER).join(WAL_MARKER).exists());
                assert!(wal_dir.is_none_or(|wal_dir| !wal_dir.join(WAL_STAGING_DIR).exists()));
                fs::remove_dir_all(&data_dir).unwrap();
                let _ = fs::remove_dir_all(dir.path().join("volume"));
            }
        }
    }

    #[test]
    fn restore_killed_after_last_step_is_complete() {
        for at in 0..3 {
            let dir = tempfile::tempdir().unwrap();
            let (data_dir, wal_dir) = &layouts(dir.path())[at];
            interrupt(data_dir, wal_dir.as_deref(), &STEPS);
            assert!(!Leftovers::find(data_dir, wal_dir.as_deref()).is_otherwise_empty(data_dir));
            drop(TargetDirs::lock(data_dir, wal_dir.as_deref()).unwrap());
            assert_complete(data_dir, wal_dir.as_deref());
        }
    }

    #[test]
    fn interrupted_cleanup_is_resumed() {
        let dir = tempfile::tempdir().unwrap();
        let (data_dir, wal_dir) = (dir.path().join("data"), dir.path().join("volume"));
        for removed in 0..3 {
            interrupt(&data_dir, Some(&wal_dir), &STEPS[..3]);
            let order = [segment_in(&wal_dir), wal_dir.join(WAL_STAGING_DIR), data_dir.join(RESTORING)];
            for path in &order[..removed] {
                if path.is_dir() { fs::remove_dir_all(path).unwrap() } else { fs::remove_file(path).unwrap() }
            }
            drop(TargetDirs::lock(&data_dir, Some(&wal_dir)).unwrap());
            assert!(order.iter().all(|path| !path.exists()), "{removed}");
        }
    }

    #[test]
    fn cleanup_keeps_wal_of_another_member() {
        let dir = tempfile::tempdir().unwrap();
        let (data_dir, wal_dir) = (dir.path().join("data"), dir.path().join("volume"));
        let segment = segment_in(&wal_dir);
        let assert_wal_kept = |data_dir: &Path| {
            assert!(!Leftovers::find(data_dir, Some(&wal_dir)).is_otherwise_empty(&wal_dir));
            drop(TargetDirs::lock(data_dir, Some(&wal_dir)).unwrap());
            assert!(segment.exists());
        };
        // Another member has created its WAL after the restore was killed.
        interrupt(&data_dir, Some(&wal_dir), &STEPS[..2]);
        fs::write(&segment, "log").unwrap();
        assert_wal_kept(&data_dir);
        fs::remove_file(&segment).unwrap();

        // A server has used the restored WAL.
        interrupt(&data_dir, Some(&wal_dir), &STEPS[..3]);
        File::options().write(true).open(&segment).unwrap().set_len(1 << 20).unwrap();
        assert_wal_kept(&data_dir);
        fs::remove_file(&segment).unwrap();

        // The WAL belongs to another data directory.
        interrupt(&data_dir, Some(&wal_dir), &STEPS);
        assert_wal_kept(&dir.path().join("other"));
    }

    #[test]
    fn failed_restore_keeps_files_it_did_not_create() {
        let dir = tempfile::tempdir().unwrap();
        let (data_dir, wal_dir) = (dir.path().join("data"), dir.path().join("volume"));
        let dirs = TargetDirs::lock(&data_dir, Some(&wal_dir)).unwrap();
        let staging = write(&dirs);
        fs::create_dir_all(data_dir.join("member/store")).unwrap();
        assert!(matches!(staging.publish(), Err(Error::Publish(_))));
        assert!(data_dir.join("member/store").exists() && !data_dir.join(RESTORING).exists());
        assert_eq!(fs::read_dir(&wal_dir).unwrap().count(), 0);
        fs::remove_dir_all(data_dir.join(MEMBER)).unwrap();

        let staging = write(&dirs);
        fs::write(segment_in(&wal_dir), "log").unwrap();
        assert!(matches!(staging.publish(), Err(Error::Publish(_))));
        assert_eq!(fs::read(segment_in(&wal_dir)).unwrap(), b"log");
        drop(dirs);
        assert!(!data_dir.exists() && wal_dir.exists());
    }

    #[test]
    fn concurrent_restores_to_same_directory_are_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let (data_dir, wal_dir) = (dir.path().join("data"), dir.path().join("volume"));
        let held = TargetDirs::lock(&data_dir, Some(&wal_dir)).unwrap();
        assert!(matches!(TargetDirs::lock(&data_dir, None), Err(Error::Locked(path)) if path == data_dir));
        let other = dir.path().join("other");
        assert!(matches!(TargetDirs::lock(&other, Some(&wal_dir)), Err(Error::Locked(path)) if path == wal_dir));
        assert!(!other.exists());
        drop(held);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
        // `--wal-dir` may be the data directory itself.
        drop(TargetDirs::lock(&data_dir, Some(&data_dir)).unwrap());
    }
}
