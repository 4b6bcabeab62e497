//! Rewrites the end of the WAL at startup, in case the previous process failed to fsync it ("fsyncgate").
//!
//! When an fsync fails, Linux may mark the unwritten pages clean. They stay readable from the page cache, and a later
//! fsync succeeds without writing them. A restarted process would read those pages and treat them as durable. So
//! recovery first rewrites, byte for byte, everything that no sync marker (see `writer`) proves durable. That is the
//! last batch, or the whole last segment if etcd wrote it. Earlier segments were fsynced before the last one was
//! created.
//!
//! Recovery's own fsync can fail too. A torn write that it zeroed then reads as zeros, but may still be on disk. The
//! marker file [`MARKER_FILE`] makes the next recovery rewrite those zeros. It needs no fsync, because a reboot drops
//! the page cache anyway.

use std::io::{self, BufReader};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_format::wal::{Decoder, Record};
use quorate_machine::full_disk;
use quorate_machine::mark;

use super::trailing::{CHUNK_BYTES, TrailingBytes};
use crate::disk::{Disk, File};
use crate::error::Error;
use crate::read::FileReader;

/// File that exists only while WAL recovery runs, so that the next startup can detect an interrupted recovery. Its name
/// ends in `.tmp`, so that older releases delete it at startup.
const MARKER_FILE: &str = "starting.tmp";

/// Marks a recovery in progress, during which the last segment may exist only in the page cache.
pub(crate) struct RecoveryMarker {
    path: PathBuf,
    /// Whether the previous recovery was interrupted.
    was_interrupted: bool,
}

impl RecoveryMarker {
    /// Creates the marker file. Must be called before anything is written or removed.
    pub(crate) fn create(disk: &dyn Disk, dir: &Path) -> Result<Self, Error> {
        let path = dir.join(MARKER_FILE);
        let was_interrupted = match disk.open(&path) {
            Ok(_) => {
                mark!("wal: previous recovery was interrupted");
                true
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => false,
            Err(error) => return Err(Error::io("open", &path)(error)),
        };
        // Create the file even if it exists. This marks the WAL directory dirty, so that the next fsync really writes
        // it. After an earlier failed fsync, the kernel may wrongly consider the directory clean.
        match disk.create(&path) {
            Ok(_) => {}
            // A WAL must open on a full disk. The marker file matters only if recovery's own fsync fails too.
            Err(error) if full_disk::is_out_of_space(&error) => {
                tracing::warn!(path = %path.display(), %error, "no space for the WAL recovery marker file");
            }
            Err(error) => return Err(Error::io("create", &path)(error)),
        }
        Ok(Self { path, was_interrupted })
    }

    /// Writes the possibly unsynced end of the last segment again, unchanged. After a failed fsync, Linux may consider
    /// these pages clean although they never reached the disk. The caller must replay and fsync the segment only after
    /// this call.
    ///
    /// `prev_crc` is the CRC at the end of the previous segment.
    pub(crate) fn rewrite(&self, file: &Arc<dyn File>, prev_crc: Option<u32>) -> io::Result<()> {
        let size = file.size()?;
        let start = last_sync_marker(file, size, prev_crc);
        let end = if self.was_interrupted { size } else { TrailingBytes::find(&**file, start, size)?.end };
        let mut chunk = vec![0; (end - start).min(CHUNK_BYTES as u64) as usize];
        let mut at = start;
        while at < end {
            let wanted = (end - at).min(CHUNK_BYTES as u64) as usize;
            let filled = file.fill_at(&mut chunk[..wanted], at)?;
            if filled == 0 {
                break;
            }
            file.write_all_at(&chunk[..filled], at)?;
            at += filled as u64;
        }
        tracing::debug!(from = start, through = end, "rewrote the end of the WAL, which may not have been fsynced");
        Ok(())
    }

    /// Removes the marker file. Call it after everything is fsynced.
    pub(crate) fn remove(self, disk: &dyn Disk) {
        // If the file remains, the next startup only writes more than necessary.
        if let Err(error) = disk.remove_file(&self.path) {
            tracing::debug!(
                path = %self.path.display(),
                %error,
                "cannot remove the WAL recovery marker file"
            );
        }
    }
}

pub(crate) fn is_marker_file(file_name: &str) -> bool {
    file_name == MARKER_FILE
}

/// Returns the offset up to which the segment is known to be durable. That is the offset of its last CRC record (sync
/// marker), which is written only after everything before it was fsynced.
///
/// The search stops at the first unreadable record. The caller decides whether that is corruption.
fn last_sync_marker(file: &Arc<dyn File>, size: u64, prev_crc: Option<u32>) -> u64 {
    let reader = BufReader::with_capacity(size.min(CHUNK_BYTES as u64) as usize, FileReader::new(file.clone(), 0));
    let mut decoder = Decoder::new(reader, size, prev_crc, true);
    let mut mark = 0;
    loop {
        let offset = decoder.offset();
        match decoder.next() {
            Ok(Some(Record::Crc(_))) => mark = offset,
            Ok(Some(_)) => {}
            Ok(None) | Err(_) => return mark,
        }
    }
}
