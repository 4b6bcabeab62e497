//! The fsync watermark: a small file that records how far the WAL is durable.
//!
//! A torn write and a write that the disk lost both leave zeros at the end of a segment, but only the lost one may have
//! been acknowledged. To distinguish them, the end offset of each successful fsync is written to this file. The file
//! itself is fsynced only once per segment. After a power loss it therefore names the newest segment, with an offset
//! that may be stale but is a valid lower bound.

use std::io;
use std::path::Path;
use std::sync::Arc;

use crate::disk::{Disk, File};
use crate::error::Error;

/// The file that records how far the WAL is fsynced. Its name ends in `.tmp`, so that older releases, which don't
/// update it, delete it at startup.
const FILE_NAME: &str = "synced.tmp";

/// Three 8-byte words: segment, offset, and the checksum of both.
const RECORD_BYTES: usize = 24;

/// A byte offset in the WAL: a segment's sequence number and an offset in that segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WalOffset {
    pub(crate) sequence: u64,
    pub(crate) offset: u64,
}

/// The watermark file. `None` if it couldn't be opened, in which case nothing is recorded.
pub(crate) struct SyncWatermark(Option<Arc<dyn File>>);

impl WalOffset {
    fn encode(self) -> [u8; RECORD_BYTES] {
        let mut record = [0; RECORD_BYTES];
        let (words, checksum) = record.split_at_mut(16);
        words[..8].copy_from_slice(&self.sequence.to_le_bytes());
        words[8..].copy_from_slice(&self.offset.to_le_bytes());
        checksum.copy_from_slice(&u64::from(crc32c::crc32c(words)).to_le_bytes());
        record
    }

    fn decode(record: &[u8; RECORD_BYTES]) -> Option<Self> {
        let ([sequence, offset, _], []) = record.as_chunks::<8>() else { return None };
        let wal_offset = Self { sequence: u64::from_le_bytes(*sequence), offset: u64::from_le_bytes(*offset) };
        (wal_offset.encode() == *record).then_some(wal_offset)
    }

    /// Reads the file. Returns `None` if it doesn't exist, if the disk can't read it, or if its checksum is wrong.
    pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Self>, Error> {
        let path = dir.join(FILE_NAME);
        let file = match disk.open(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file.map_err(Error::io("open", &path))?,
        };
        let mut record = [0; RECORD_BYTES];
        Ok(file.fill_at(&mut record, 0).ok().and_then(|_| Self::decode(&record)))
    }
}

impl SyncWatermark {
    /// Opens the file, or creates it.
    pub(crate) fn open(disk: &dyn Disk, dir: &Path) -> Self {
        let path = dir.join(FILE_NAME);
        match disk.open(&path).or_else(|_| disk.create(&path)) {
            Ok(file) => Self(Some(file)),
            // Not an error, because a WAL must open on a full disk.
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "cannot record the WAL's fsync watermark");
                Self(None)
            }
        }
    }

    /// Records `wal_offset`. Call it after a successful fsync.
    pub(crate) fn record(&self, wal_offset: WalOffset) {
        let Some(file) = &self.0 else { return };
        // On failure, the file keeps an earlier offset, which is still a valid lower bound.
        if let Err(error) = file.write_all_at(&wal_offset.encode(), 0) {
            tracing::debug!(%error, "cannot record the WAL's fsync watermark");
        }
    }

    /// Durably records that the WAL has reached a new segment. Without this, recovery couldn't detect that the newest
    /// segment file is missing, because earlier segments don't refer to it.
    pub(crate) fn record_new_segment(&self, wal_offset: WalOffset) {
        self.record(wal_offset);
        if let Some(Err(error)) = self.0.as_ref().map(|file| file.sync_data()) {
            tracing::warn!(%error, "cannot record the WAL's fsync watermark");
        }
    }
}

pub(crate) fn is_watermark_file(file_name: &str) -> bool {
    file_name == FILE_NAME
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::RealDisk;

    /// An unreadable watermark must not prevent an intact WAL from opening.
    #[test]
    fn unreadable_fsync_offset_file_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        // Reading this file at offset 0 fails with `EIO`, like a bad sector.
        std::os::unix::fs::symlink("/proc/self/mem", dir.path().join(FILE_NAME)).unwrap();
        assert_eq!(WalOffset::read(&RealDisk::default(), dir.path()).unwrap(), None);
    }

    #[test]
    fn recorded_fsync_offset_with_flipped_bit_is_ignored() {
        let wal_offset = WalOffset { sequence: 3, offset: 4096 };
        let record = wal_offset.encode();
        assert_eq!(WalOffset::decode(&record), Some(wal_offset));
        for bit in 0..RECORD_BYTES * 8 {
            let mut flipped = record;
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(WalOffset::decode(&flipped), None);
        }
        assert_eq!(WalOffset::decode(&[0; RECORD_BYTES]), None);
    }
}
