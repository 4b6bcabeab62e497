//! In-memory snapshots of a directory tree, for detecting what a process has changed.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::Error;

/// Contents of a directory at one moment.
pub struct DirSnapshot {
    root: PathBuf,
    entries: BTreeMap<PathBuf, Entry>,
}

#[derive(PartialEq, Eq)]
enum Entry {
    Directory,
    File(Vec<u8>),
    Link(PathBuf),
}

/// How a path differs from the snapshot.
#[derive(Debug, PartialEq, Eq)]
pub enum Change {
    Added(PathBuf),
    Altered(PathBuf),
    Removed(PathBuf),
}

impl DirSnapshot {
    /// Reads everything below `root`. Doesn't follow symbolic links.
    pub fn capture(root: &Path) -> Result<DirSnapshot, Error> {
        let entries = read(root).map_err(Error::io(format!("reading all files below {}", root.display())))?;
        Ok(DirSnapshot { root: root.to_owned(), entries })
    }

    /// Reads the directory again, and returns all differences.
    pub fn changes(&self) -> Result<Vec<Change>, Error> {
        let mut now = DirSnapshot::capture(&self.root)?.entries;
        let mut changes = Vec::new();
        for (path, before) in &self.entries {
            match now.remove(path) {
                None => changes.push(Change::Removed(path.clone())),
                Some(entry) if entry != *before => changes.push(Change::Altered(path.clone())),
                Some(_) => {}
            }
        }
        changes.extend(now.into_keys().map(Change::Added));
        Ok(changes)
    }

    /// Returns the differences except for new files and directories.
    pub fn losses(&self) -> Result<Vec<Change>, Error> {
        Ok(self.changes()?.into_iter().filter(|change| !matches!(change, Change::Added(_))).collect())
    }
}

fn read(root: &Path) -> io::Result<BTreeMap<PathBuf, Entry>> {
    let mut entries = BTreeMap::new();
    let mut directories = vec![PathBuf::new()];
    while let Some(directory) = directories.pop() {
        for found in fs::read_dir(root.join(&directory))? {
            let found = found?;
            let (path, kind) = (directory.join(found.file_name()), found.file_type()?);
            let entry = if kind.is_dir() {
                directories.push(path.clone());
                Entry::Directory
            } else if kind.is_symlink() {
                Entry::Link(fs::read_link(found.path())?)
            } else {
                Entry::File(fs::read(found.path())?)
            };
            entries.insert(path, entry);
        }
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_reports_added_modified_and_removed_paths() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        fs::create_dir(path("below")).unwrap();
        for name in ["below/altered", "kept", "removed"] {
            fs::write(path(name), "a").unwrap();
        }
        let contents = DirSnapshot::capture(root.path()).unwrap();
        assert_eq!(contents.changes().unwrap(), []);

        fs::write(path("below/altered"), "b").unwrap();
        fs::remove_file(path("removed")).unwrap();
        std::os::unix::fs::symlink("nowhere", path("added")).unwrap();
        let all =
            [Change::Altered("below/altered".into()), Change::Removed("removed".into()), Change::Added("added".into())];
        assert_eq!(contents.changes().unwrap(), all);
        assert_eq!(contents.losses().unwrap(), all[..2]);
    }
}
