use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use quorate_format::data_dir::MEMBER;
use quorate_format::wal::SegmentName;

use super::{Error, STORE, WAL};
use crate::dir::parent;
use crate::leftovers::LOST_AND_FOUND;

/// Guards against symlink loops. A member's files are at most four levels deep.
const DEPTH_MAX: usize = 8;
const ENTRIES_MAX: usize = 1_000_000;
/// Name prefixes of the files in `member` that startup doesn't need: reserved space, and snapshots in transit.
const TEMPORARY_PREFIXES: [&str; 3] = ["reserve", "outgoing-", "incoming-"];
/// Preallocated WAL segments, which are still empty.
const SPARE_SEGMENTS: [&str; 2] = ["0.tmp", "1.tmp"];

/// The files of a stopped member.
#[derive(Debug)]
pub struct Original {
    data_dir: PathBuf,
    /// Metadata of the data directory.
    pub(super) metadata: Metadata,
    /// Each directory comes before its content. The first one is `member`.
    pub(super) entries: Vec<Entry>,
}

/// A file or directory to copy.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) from: PathBuf,
    /// Path below `member` in the copy.
    pub(super) to: PathBuf,
    pub(super) metadata: Metadata,
}

impl Original {
    /// Lists the files. Follows symbolic links, so that the copy shares nothing with the original. A WAL in `wal_dir`
    /// becomes `member/wal`.
    pub fn list(data_dir: &Path, wal_dir: Option<&Path>) -> Result<Self, Error> {
        let metadata = fs::metadata(data_dir).map_err(Error::read(data_dir))?;
        let member = data_dir.join(MEMBER);
        let store = member.join(STORE);
        if !store.try_exists().map_err(Error::read(&store))? {
            return Err(Error::NoStore(store));
        }
        let mut original = Self { data_dir: data_dir.to_owned(), metadata, entries: Vec::new() };
        original.add(&member, Path::new(""))?;
        // With `--wal-dir`, the server ignores `member/wal`.
        let wal = wal_dir.map_or_else(|| member.join(WAL), Path::to_owned);
        if wal_dir.is_some() || wal.exists() {
            original.add(&wal, Path::new(WAL))?;
        }
        if wal_dir.is_some() && !original.has_wal() {
            return Err(Error::NoWal(wal));
        }
        Ok(original)
    }

    fn add(&mut self, from: &Path, to: &Path) -> Result<(), Error> {
        if to.components().count() > DEPTH_MAX || self.entries.len() == ENTRIES_MAX {
            return Err(Error::TraversalLimit(from.to_owned()));
        }
        let metadata = fs::metadata(from).map_err(Error::read(from))?;
        let is_dir = metadata.is_dir();
        if !is_dir && !metadata.is_file() {
            return Err(Error::SpecialFile(from.to_owned()));
        }
        self.entries.push(Entry { from: from.to_owned(), to: to.to_owned(), metadata });
        if is_dir {
            for entry in fs::read_dir(from).map_err(Error::read(from))? {
                let name = entry.map_err(Error::read(from))?.file_name();
                if !is_skipped(to, &name.to_string_lossy()) {
                    self.add(&from.join(&name), &to.join(&name))?;
                }
            }
        }
        Ok(())
    }

    /// Returns the size of all files to copy.
    pub fn size_bytes(&self) -> u64 {
        self.entries.iter().filter(|entry| entry.metadata.is_file()).map(|entry| entry.metadata.len()).sum()
    }

    /// Returns whether the files to copy include a WAL segment.
    pub fn has_wal(&self) -> bool {
        let is_segment = |name: &Path| name.to_string_lossy().parse::<SegmentName>().is_ok();
        self.entries.iter().any(|entry| entry.to.strip_prefix(WAL).is_ok_and(is_segment))
    }

    /// Returns whether writing to `path`, which need not exist, could change the original.
    pub(super) fn overlaps(&self, path: &Path) -> bool {
        let own = || self.entries.iter().filter(|entry| entry.metadata.is_dir());
        let ancestors = ancestor_ids(path);
        let is_inside = own()
            .map(|entry| &entry.metadata)
            .chain([&self.metadata])
            .any(|metadata| ancestors.contains(&file_id(metadata)));
        let mut own_paths = own().map(|entry| &entry.from).chain([&self.data_dir]);
        is_inside
            || fs::metadata(path)
                .is_ok_and(|metadata| own_paths.any(|own| ancestor_ids(own).contains(&file_id(&metadata))))
    }
}

/// Returns whether the copy skips the entry `name` in `directory`, which is relative to `member`.
fn is_skipped(directory: &Path, name: &str) -> bool {
    name == LOST_AND_FOUND
        || match directory.to_str() {
            Some("") => name == WAL || TEMPORARY_PREFIXES.iter().any(|start| name.starts_with(start)),
            // `--wal-dir` may be the data directory itself.
            Some(WAL) => name == MEMBER || SPARE_SEGMENTS.contains(&name),
            _ => false,
        }
}

/// Returns the device and inode numbers of `path` and its ancestors. Comparing paths would miss symlinks and bind
/// mounts.
fn ancestor_ids(path: &Path) -> Vec<(u64, u64)> {
    let mut at = path;
    while !at.exists() && parent(at) != at {
        at = parent(at);
    }
    let (mut at, mut ids) = (at.to_owned(), Vec::new());
    // The root is its own parent.
    while let Some(found) =
        fs::metadata(&at).ok().map(|metadata| file_id(&metadata)).filter(|found| ids.last() != Some(found))
    {
        ids.push(found);
        at.push("..");
    }
    ids
}

fn file_id(metadata: &Metadata) -> (u64, u64) {
    (metadata.dev(), metadata.ino())
}
