//! Writes the end of the log again at start, because the previous process may have failed to sync it.
//!
//! When a sync fails, Linux may mark pages clean that it couldn't write. They can still be read, but aren't on the disk, and a later
//! sync succeeds without writing them. The log ends at a failed sync, but the next start would read those pages and treat them as
//! durable. So before reading, a start writes everything again that no sync mark (see `writer`) proves durable, with the same bytes.
//! That is the last batch. If the segment has no sync marks, because etcd wrote it, it is the whole segment. Earlier segments are
//! durable: otherwise the last one wouldn't exist.
//!
//! The sync of a start can fail too. What that start cut off then reads as zeros, but may still be on the disk. The file [`NOTE`] makes
//! the next start write those zeros again. It needs no sync: after a restart of the machine, everything is read from the disk anyway.

use std::io::{self, BufReader};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_format::wal::{Decoder, Record};
use quorate_machine::full_disk;

use super::leftovers::{CHUNK_BYTES, Leftovers, fill};
use crate::disk::{Disk, File};
use crate::error::Error;
use crate::read::FileReader;

/// File that exists while a log is being opened. It has the suffix of unfinished files, so every release removes it.
const NOTE: &str = "starting.tmp";

/// The last segment of a log that is being opened. Its content may not be on the disk yet.
pub(crate) struct Unproven {
    note: PathBuf,
    /// Whether the previous start was interrupted.
    is_repeated: bool,
}

impl Unproven {
    /// Records that a start has begun. Must be called before anything is written or removed.
    pub(crate) fn note(disk: &dyn Disk, dir: &Path) -> Result<Self, Error> {
        let note = dir.join(NOTE);
        let is_repeated = match disk.open(&note) {
            Ok(_) => true,
            Err(error) if error.kind() == io::ErrorKind::NotFound => false,
            Err(error) => return Err(Error::io("open", &note)(error)),
        };
        // Creating the file also changes the directory, so the next sync writes the directory again. A failed sync may have marked the
        // directory's pages clean as well.
        match disk.create(&note) {
            Ok(_) => {}
            // A log must open on a full disk. The file matters only if a second sync in a row fails.
            Err(error) if full_disk::is_out_of_space(&error) => {
                tracing::warn!(path = %note.display(), %error, "no space to record that the log is being opened");
            }
            Err(error) => return Err(Error::io("create", &note)(error)),
        }
        Ok(Self { note, is_repeated })
    }

    /// Writes the last segment again, beginning with its last sync mark. The caller syncs it. Later reads return the rewritten
    /// bytes, so the caller must read the segment only afterwards.
    ///
    /// `chain` is the crc at the end of the previous segment.
    pub(crate) fn rewrite(&self, file: &Arc<dyn File>, chain: Option<u32>) -> io::Result<()> {
        let size = file.size()?;
        let start = last_sync_mark(file, size, chain);
        let end = if self.is_repeated { size } else { Leftovers::find(&**file, start, size)?.end };
        let mut chunk = vec![0; (end - start).min(CHUNK_BYTES as u64) as usize];
        let mut at = start;
        while at < end {
            let wanted = (end - at).min(CHUNK_BYTES as u64) as usize;
            let filled = fill(&**file, &mut chunk[..wanted], at)?;
            if filled == 0 {
                break;
            }
            file.write_all_at(&chunk[..filled], at)?;
            at += filled as u64;
        }
        tracing::debug!(
            from = start,
            through = end,
            "wrote the end of the log again, because it may not be on the disk"
        );
        Ok(())
    }

    /// Removes the note. Call it when everything is synced.
    pub(crate) fn end(self, disk: &dyn Disk) {
        // If the file remains, the next start only writes more than necessary.
        if let Err(error) = disk.remove_file(&self.note) {
            tracing::debug!(
                path = %self.note.display(),
                %error,
                "cannot remove the record that the log is being opened"
            );
        }
    }
}

pub(crate) fn is_note(file_name: &str) -> bool {
    file_name == NOTE
}

/// Returns the offset of the last sync mark: everything before it is durable. The first record of a segment counts as one, because a
/// segment gets its name only when its head is synced.
///
/// The search ends at the first unreadable record. The caller has to find out whether that is damage.
fn last_sync_mark(file: &Arc<dyn File>, size: u64, chain: Option<u32>) -> u64 {
    let reader = BufReader::with_capacity(size.min(CHUNK_BYTES as u64) as usize, FileReader::new(file.clone(), 0));
    let mut decoder = Decoder::new(reader, size, chain, true);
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
