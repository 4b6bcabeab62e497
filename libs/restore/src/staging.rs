//! Stages a data directory under a temporary name and renames it into place, so that no server starts on an incomplete
//! one.
//!
//! `--data-dir` and `--wal-dir` may be mount points, which can't be renamed, so staging happens inside them.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use quorate_format::bbolt::Reader;
use quorate_format::data_dir::{MEMBER, RESTORING};

use crate::database::{self, Contents, Written};
use crate::leftovers::{self, NOTE, STAGED_LOG, exists, segment_in, sync};
use crate::{Cluster, Error, Folders, Leftovers, log, store};

/// Format of a data directory.
#[derive(Clone, Copy, Debug)]
pub enum Format {
    /// etcd's format, which either server accepts. Quorate copies the data into a store at its first start.
    Etcd,
    /// Quorate's own format.
    Quorate(store::Begin),
}

/// A data directory that is being written. Dropping it before [`Staging::publish`] removes its files.
#[must_use = "a directory that isn't published disappears"]
pub struct Staging<'a> {
    folders: &'a Folders,
    format: Format,
    /// Temporary name of `member`.
    member: PathBuf,
    snap: PathBuf,
    wal: PathBuf,
    /// Whether this restore has renamed its staging directory to `member`.
    in_place: bool,
    published: bool,
    tell_leftover: TellLeftover,
}

/// Called with the path of a file or directory that could not be removed.
pub type TellLeftover = fn(&Path, &io::Error);

/// A step of [`Staging::publish`]. The last one is the commit point. After a crash before it, no server starts, and the
/// next restore starts over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// Makes all files durable.
    Sync,
    /// Writes the marker file that ties the WAL to this restore.
    Note,
    /// Moves the WAL into `--wal-dir`, if set. This precedes the store: a server that found `member` without a WAL
    /// would start as a new member.
    Log,
    Member,
}

const STEPS: [Step; 4] = [Step::Sync, Step::Note, Step::Log, Step::Member];

impl<'a> Staging<'a> {
    /// Creates the directories under temporary names.
    pub fn create(folders: &'a Folders, format: Format, tell_leftover: TellLeftover) -> Result<Self, Error> {
        let member = folders.data_dir.join(RESTORING);
        let wal = folders.wal_dir.as_ref().map_or_else(|| member.join("wal"), |wal_dir| wal_dir.join(STAGED_LOG));
        let snap = member.join("snap");
        let staging = Self { folders, format, member, snap, wal, in_place: false, published: false, tell_leftover };
        for path in [&staging.snap, &staging.wal] {
            let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
            created.map_err(|source| Error::Folder { path: path.clone(), source })?;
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
    ) -> Result<Written, Error> {
        match self.format {
            Format::Etcd => database::write(snapshot, &self.snap.join("db"), Some(cluster), contents, progress),
            Format::Quorate(begin) => {
                let mut store = begin(&self.member.join("store"))?;
                let written = database::copy(snapshot, &mut *store, Some(cluster), contents, progress)?;
                store.finish(&cluster.membership())?;
                Ok(written)
            }
        }
    }

    pub fn write_log(&self, cluster: &Cluster) -> Result<(), Error> {
        match self.format {
            Format::Etcd => log::write(&self.wal, &self.snap, cluster),
            Format::Quorate(_) => store::write_log(&self.wal, cluster),
        }
    }

    /// Fsyncs everything, then renames the WAL and the member directory into place.
    pub fn publish(mut self) -> Result<(), Error> {
        STEPS.into_iter().try_for_each(|step| self.take(step)).map_err(Error::Publish)?;
        self.published = true;
        self.tidy();
        Ok(())
    }

    fn take(&mut self, step: Step) -> io::Result<()> {
        let Folders { data_dir, wal_dir, .. } = self.folders;
        match (step, wal_dir) {
            (Step::Sync, _) => {
                sync_folders(&self.wal)?;
                sync_folders(&self.member)?;
                self.folders.sync_names()
            }
            (Step::Note, Some(_)) => leftovers::note(&self.member, &segment_in(&self.wal)),
            (Step::Log, Some(wal_dir)) => {
                let segment = segment_in(wal_dir);
                // A rename would silently overwrite an existing segment.
                if exists(&segment) {
                    return Err(io::ErrorKind::AlreadyExists.into());
                }
                fs::rename(segment_in(&self.wal), segment)?;
                sync(wal_dir)
            }
            (Step::Note | Step::Log, None) => Ok(()),
            (Step::Member, _) => {
                fs::rename(&self.member, data_dir.join(MEMBER))?;
                self.in_place = true;
                sync(data_dir)
            }
        }
    }

    /// Removes the marker file and the WAL staging directory. Both are harmless if this fails.
    fn tidy(&self) {
        if self.folders.wal_dir.is_none() {
            return;
        }
        let note = self.folders.data_dir.join(MEMBER).join(NOTE);
        for (removed, path) in [(fs::remove_file(&note), &note), (fs::remove_dir(&self.wal), &self.wal)] {
            if let Err(error) = removed {
                (self.tell_leftover)(path, &error);
            }
        }
    }
}

impl Drop for Staging<'_> {
    fn drop(&mut self) {
        if self.published {
            return;
        }
        let Folders { data_dir, wal_dir, .. } = self.folders;
        // Undo the rename first, so that a crash during cleanup can't leave a partial `member` directory.
        if self.in_place
            && let Err(error) = fs::rename(data_dir.join(MEMBER), &self.member)
        {
            (self.tell_leftover)(&data_dir.join(MEMBER), &error);
            return;
        }
        if let Err((path, error)) = Leftovers::of_unfinished(data_dir, wal_dir.as_deref()).remove() {
            (self.tell_leftover)(path, &error);
        }
    }
}

/// Syncs a directory and all directories in it. Their files are durable already.
fn sync_folders(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            sync_folders(&entry.path())?;
        }
    }
    sync(folder)
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use quorate_format::bbolt::RowWriter;

    use super::*;

    /// Returns (data directory, `--wal-dir`) pairs: the default, a separate volume, and a sibling of `member`.
    fn layouts(folder: &Path) -> [(PathBuf, Option<PathBuf>); 3] {
        let data_dir = folder.join("data");
        [
            (data_dir.clone(), None),
            (data_dir.clone(), Some(folder.join("volume"))),
            (data_dir.clone(), Some(data_dir.join("log"))),
        ]
    }

    /// Writes a whole data directory under its temporary name.
    fn write(folders: &Folders) -> Staging<'_> {
        let mut rows = RowWriter::create(tempfile::tempfile().unwrap()).unwrap();
        rows.put("auth", b"a", b"b").unwrap();
        let snapshot = Reader::new(rows.finish().unwrap().0).unwrap();
        let url = "http://127.0.0.1:2380";
        let cluster = Cluster::from_flags(&format!("a={url}"), "token", url, "a").unwrap();
        let staging =
            Staging::create(folders, Format::Etcd, |path, error| panic!("{}: {error}", path.display())).unwrap();
        staging.write_data(&snapshot, &cluster, Contents::default(), &mut |_| {}).unwrap();
        staging.write_log(&cluster).unwrap();
        staging
    }

    /// Runs a restore through `steps`, then skips its cleanup, as if the process were killed.
    fn interrupt(data_dir: &Path, wal_dir: Option<&Path>, steps: &[Step]) {
        let folders = Folders::lock(data_dir, wal_dir).unwrap();
        let mut staging = write(&folders);
        steps.iter().for_each(|step| staging.take(*step).unwrap());
        std::mem::forget(staging);
    }

    #[track_caller]
    fn assert_complete(data_dir: &Path, wal_dir: Option<&Path>) {
        let log = wal_dir.map_or_else(|| data_dir.join("member/wal"), Path::to_owned);
        assert!(segment_in(&log).exists() && data_dir.join("member/snap/db").exists());
        assert!(!data_dir.join(RESTORING).exists());
    }

    #[test]
    fn restore_killed_before_last_step_can_be_retried() {
        for taken in 0..STEPS.len() {
            let folder = tempfile::tempdir().unwrap();
            for (data_dir, wal_dir) in layouts(folder.path()) {
                let wal_dir = wal_dir.as_deref();
                interrupt(&data_dir, wal_dir, &STEPS[..taken]);
                // The staging directory keeps a server from starting.
                assert!(data_dir.join(RESTORING).exists() && !data_dir.join(MEMBER).exists(), "{taken}");
                let leftovers = Leftovers::find(&data_dir, wal_dir);
                assert!(leftovers.are_all_in(&data_dir), "{taken}: {leftovers:?}");
                assert!(wal_dir.is_none_or(|wal_dir| leftovers.are_all_in(wal_dir)), "{taken}: {leftovers:?}");

                let folders = Folders::lock(&data_dir, wal_dir).unwrap();
                write(&folders).publish().unwrap();
                assert_complete(&data_dir, wal_dir);
                assert!(!data_dir.join(MEMBER).join(NOTE).exists());
                assert!(wal_dir.is_none_or(|wal_dir| !wal_dir.join(STAGED_LOG).exists()));
                fs::remove_dir_all(&data_dir).unwrap();
                let _ = fs::remove_dir_all(folder.path().join("volume"));
            }
        }
    }

    #[test]
    fn restore_killed_after_last_step_is_complete() {
        for at in 0..3 {
            let folder = tempfile::tempdir().unwrap();
            let (data_dir, wal_dir) = &layouts(folder.path())[at];
            interrupt(data_dir, wal_dir.as_deref(), &STEPS);
            assert!(!Leftovers::find(data_dir, wal_dir.as_deref()).are_all_in(data_dir));
            drop(Folders::lock(data_dir, wal_dir.as_deref()).unwrap());
            assert_complete(data_dir, wal_dir.as_deref());
        }
    }

    #[test]
    fn interrupted_cleanup_is_resumed() {
        let folder = tempfile::tempdir().unwrap();
        let (data_dir, wal_dir) = (folder.path().join("data"), folder.path().join("volume"));
        for removed in 0..3 {
            interrupt(&data_dir, Some(&wal_dir), &STEPS[..3]);
            let order = [segment_in(&wal_dir), wal_dir.join(STAGED_LOG), data_dir.join(RESTORING)];
            for path in &order[..removed] {
                if path.is_dir() { fs::remove_dir_all(path).unwrap() } else { fs::remove_file(path).unwrap() }
            }
            drop(Folders::lock(&data_dir, Some(&wal_dir)).unwrap());
            assert!(order.iter().all(|path| !path.exists()), "{removed}");
        }
    }

    #[test]
    fn cleanup_keeps_wal_of_another_member() {
        let folder = tempfile::tempdir().unwrap();
        let (data_dir, wal_dir) = (folder.path().join("data"), folder.path().join("volume"));
        let segment = segment_in(&wal_dir);
        let stays = |data_dir: &Path| {
            assert!(!Leftovers::find(data_dir, Some(&wal_dir)).are_all_in(&wal_dir));
            drop(Folders::lock(data_dir, Some(&wal_dir)).unwrap());
            assert!(segment.exists());
        };
        // Another member has created its WAL after the restore was killed.
        interrupt(&data_dir, Some(&wal_dir), &STEPS[..2]);
        fs::write(&segment, "log").unwrap();
        stays(&data_dir);
        fs::remove_file(&segment).unwrap();

        // A server has used the restored WAL.
        interrupt(&data_dir, Some(&wal_dir), &STEPS[..3]);
        File::options().write(true).open(&segment).unwrap().set_len(1 << 20).unwrap();
        stays(&data_dir);
        fs::remove_file(&segment).unwrap();

        // The WAL belongs to another data directory.
        interrupt(&data_dir, Some(&wal_dir), &STEPS);
        stays(&folder.path().join("other"));
    }

    #[test]
    fn failed_restore_keeps_files_it_did_not_create() {
        let folder = tempfile::tempdir().unwrap();
        let (data_dir, wal_dir) = (folder.path().join("data"), folder.path().join("volume"));
        let folders = Folders::lock(&data_dir, Some(&wal_dir)).unwrap();
        let staging = write(&folders);
        fs::create_dir_all(data_dir.join("member/store")).unwrap();
        assert!(matches!(staging.publish(), Err(Error::Publish(_))));
        assert!(data_dir.join("member/store").exists() && !data_dir.join(RESTORING).exists());
        assert_eq!(fs::read_dir(&wal_dir).unwrap().count(), 0);
        fs::remove_dir_all(data_dir.join(MEMBER)).unwrap();

        let staging = write(&folders);
        fs::write(segment_in(&wal_dir), "log").unwrap();
        assert!(matches!(staging.publish(), Err(Error::Publish(_))));
        assert_eq!(fs::read(segment_in(&wal_dir)).unwrap(), b"log");
        drop(folders);
        assert!(!data_dir.exists() && wal_dir.exists());
    }

    #[test]
    fn concurrent_restores_to_same_directory_are_rejected() {
        let folder = tempfile::tempdir().unwrap();
        let (data_dir, wal_dir) = (folder.path().join("data"), folder.path().join("volume"));
        let held = Folders::lock(&data_dir, Some(&wal_dir)).unwrap();
        assert!(matches!(Folders::lock(&data_dir, None), Err(Error::Locked(path)) if path == data_dir));
        let other = folder.path().join("other");
        assert!(matches!(Folders::lock(&other, Some(&wal_dir)), Err(Error::Locked(path)) if path == wal_dir));
        assert!(!other.exists());
        drop(held);
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
        // `--wal-dir` may be the data directory itself.
        drop(Folders::lock(&data_dir, Some(&data_dir)).unwrap());
    }
}
