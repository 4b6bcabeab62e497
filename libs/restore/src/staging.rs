//! A data folder with a temporary name while it is being written, so that no server starts on an incomplete one.
//!
//! `--data-dir` and `--wal-dir` may be volumes, which can't be renamed. So only folders and files in them are.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use quorate_format::bbolt::Reader;
use quorate_format::data_folder::{MEMBER, RESTORING};

use crate::database::{self, Contents, Written};
use crate::leftovers::{self, NOTE, STAGED_LOG, exists, segment_in, sync};
use crate::{Cluster, Error, Folders, Leftovers, log, store};

/// Format of a data folder.
#[derive(Clone, Copy, Debug)]
pub enum Format {
    /// etcd's format, which either server accepts. Quorate copies the data into a store at its first start.
    Etcd,
    /// Quorate's own format.
    Quorate(store::Begin),
}

/// A data folder that is being written. Dropping it before [`Staging::publish`] removes its files.
#[must_use = "a folder that isn't published disappears"]
pub struct Staging<'a> {
    folders: &'a Folders,
    format: Format,
    /// Temporary name of `member`.
    member: PathBuf,
    snap: PathBuf,
    wal: PathBuf,
    /// Whether this restore has given `member` its final name.
    in_place: bool,
    published: bool,
    tell_leftover: TellLeftover,
}

/// Called with the path of a file or folder that could not be removed.
pub type TellLeftover = fn(&Path, &io::Error);

/// A step of [`Staging::publish`]. A restore that is killed after the last one is complete. After any other one, the next restore begins again,
/// and no server starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// Makes all files durable.
    Sync,
    /// Records that the log belongs to this restore.
    Note,
    /// Gives the log its final name, if it has a folder of its own. It comes before the store: a server that found `member` without its log would
    /// take it for the folder of a new member.
    Log,
    Member,
}

const STEPS: [Step; 4] = [Step::Sync, Step::Note, Step::Log, Step::Member];

impl<'a> Staging<'a> {
    /// Creates the folders under temporary names.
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

    /// Syncs all files, then gives the log and the folder their final names.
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
                // Renaming would replace it.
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

    /// Removes what a complete restore doesn't need. The member doesn't mind if it stays.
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
        // A process that is killed from here on must leave no part of a member under the final name.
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

/// Syncs a folder and all folders in it. Their files are durable already.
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
mod tests;
