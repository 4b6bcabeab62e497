//! Creates a WAL atomically: its first segment is renamed into place only when it is complete.
//!
//! etcd renames a whole temporary directory instead. That fails if the directory is a mount point, which can't be
//! renamed and may contain `lost+found`.

use std::io;
use std::path::{Path, PathBuf};

use quorate_format::position::Position;
use quorate_format::wal::{Encoder, Record, SegmentName, Snapshot};

use super::segment::{self, TempSegment};
use crate::disk::{Disk, parent};
use crate::entry::{ConfState, Entry, HardState, Metadata};
use crate::error::Error;
use crate::options::Options;
use crate::recovery::replay::reset_conf_state;

/// Encodes the first segment of a WAL, for a bootstrap, a restore or a conversion. etcd reads the same records.
pub struct FirstSegment {
    encoder: Encoder,
    bytes: Vec<u8>,
}

impl FirstSegment {
    pub fn new(metadata: Metadata) -> Self {
        let mut encoder = Encoder::new(0);
        let mut bytes = segment::header(&mut encoder, metadata, None);
        // Replay begins at a snapshot marker, so a new WAL has one before its first entry.
        encoder.append(&Record::Snapshot(Snapshot::default()), &mut bytes);
        Self { encoder, bytes }
    }

    pub fn append(&mut self, record: &Record) {
        self.encoder.append(record, &mut self.bytes);
    }

    /// Appends a snapshot marker, except at index 0, which has one already.
    pub fn append_snapshot(&mut self, Position { term, index }: Position, members: ConfState) {
        if index > 0 {
            self.append(&Record::Snapshot(Snapshot { index, term, conf_state: Some(members) }));
        }
    }

    /// Returns the bytes encoded since the last call.
    pub fn take(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.bytes)
    }
}

pub(crate) fn exists(disk: &dyn Disk, dir: &Path) -> Result<bool, Error> {
    match disk.list(dir) {
        Ok(names) => Ok(names.iter().any(|name| name.ends_with(".wal"))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(Error::io("list WAL directory", dir)(error)),
    }
}

/// Removes the WAL's files. Keeps the directory and other files in it.
pub(crate) fn remove(disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
    let names = match disk.list(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        names => names.map_err(Error::io("list WAL directory", dir))?,
    };
    for name in names.iter().filter(|name| name.ends_with(".wal") || name.ends_with(segment::TEMPORARY_SUFFIX)) {
        let path = dir.join(name);
        disk.remove_file(&path).map_err(Error::io("remove", &path))?;
    }
    disk.sync_dir(dir).map_err(Error::io("sync directory", dir))
}

pub(crate) fn create_with(dir: &Path, metadata: Metadata, first: &[Entry], options: &Options) -> Result<(), Error> {
    let mut segment = FirstSegment::new(metadata);
    for entry in first {
        segment.append(&Record::Entry(entry.to_record()));
    }
    write(dir, &segment.take(), options)
}

/// Creates an empty WAL that starts after `start`, a store's applied position. Its hard state has a vote for this
/// member in `start.term`.
pub(crate) fn create_after(dir: &Path, metadata: Metadata, start: Position, options: &Options) -> Result<(), Error> {
    let Position { term, index } = start;
    let mut segment = FirstSegment::new(metadata);
    segment.append_snapshot(start, reset_conf_state());
    // The hard state must follow the snapshot marker, because replay rejects a commit index beyond the last entry.
    let state = HardState { term, vote: metadata.node_id, commit: index, vote_committed: false };
    segment.append(&Record::State(state));
    write(dir, &segment.take(), options)
}

/// Creates the WAL's first segment with this content.
fn write(dir: &Path, content: &[u8], options: &Options) -> Result<(), Error> {
    let disk = &*options.disk;
    disk.create_dir(dir).map_err(Error::io("create WAL directory", dir))?;
    // If two members have the same `--wal-dir`, the second one must not write to the WAL of the first.
    let _lock = disk.lock(dir).map_err(|_| Error::InUse(dir.to_owned()))?;
    if exists(disk, dir)? {
        return Err(Error::Exists(dir.to_owned()));
    }
    remove_leftovers(disk, dir)?;
    let temp = TempSegment::preallocate(disk, dir, "0", options.segment_bytes)?;
    temp.publish(disk, dir, SegmentName::default(), content)?;
    sync_parent(disk, dir)
}

/// Removes files that an earlier WAL left behind. An old `synced.tmp` records an fsync offset that the new WAL doesn't
/// reach, which would look like data loss. Older releases may also have left a half-created WAL in a sibling `.tmp`
/// directory.
fn remove_leftovers(disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
    let mut sibling = dir.as_os_str().to_owned();
    sibling.push(segment::TEMPORARY_SUFFIX);
    let sibling = PathBuf::from(sibling);
    disk.remove_dir_all(&sibling).map_err(Error::io("remove unfinished WAL", &sibling))?;
    remove(disk, dir)
}

/// Fsyncs the parent of the WAL directory.
pub(crate) fn sync_parent(disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
    use io::ErrorKind;
    let parent = parent(dir);
    match disk.sync_dir(parent).map_err(|error| (error.kind(), error)) {
        // Ignore a parent directory that is read-only, inaccessible or can't be fsynced. This happens if the WAL
        // directory is a mount point, whose directory entry needs no fsync.
        Err((
            ErrorKind::PermissionDenied
            | ErrorKind::InvalidInput
            | ErrorKind::Unsupported
            | ErrorKind::ReadOnlyFilesystem,
            _,
        )) => Ok(()),
        Err((_, error)) => Err(Error::io("sync", parent)(error)),
        Ok(()) => Ok(()),
    }
}
