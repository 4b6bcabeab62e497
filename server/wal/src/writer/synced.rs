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
use crate::recovery::leftovers::fill;

/// Has the temporary suffix, so that releases that don't maintain this file remove it.
const NAME: &str = "synced.tmp";

/// Three 8-byte words: segment, offset, and the checksum of both.
const RECORD_BYTES: usize = 24;

/// A byte offset in the WAL: a segment's sequence number and an offset in that segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Place {
    pub(crate) sequence: u64,
    pub(crate) offset: u64,
}

/// The watermark file. `None` if it couldn't be opened, in which case nothing is recorded.
pub(crate) struct Synced(Option<Arc<dyn File>>);

impl Place {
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
        let place = Self { sequence: u64::from_le_bytes(*sequence), offset: u64::from_le_bytes(*offset) };
        (place.encode() == *record).then_some(place)
    }

    /// Reads the file. Returns `None` if it doesn't exist, if the disk can't read it, or if its checksum is wrong.
    pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Self>, Error> {
        let path = dir.join(NAME);
        let file = match disk.open(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file.map_err(Error::io("open", &path))?,
        };
        let mut record = [0; RECORD_BYTES];
        Ok(fill(&*file, &mut record, 0).ok().and_then(|_| Self::decode(&record)))
    }
}

impl Synced {
    /// Opens the file, or creates it.
    pub(crate) fn open(disk: &dyn Disk, dir: &Path) -> Self {
        let path = dir.join(NAME);
        match disk.open(&path).or_else(|_| disk.create(&path)) {
            Ok(file) => Self(Some(file)),
            // Not an error, because a WAL must open on a full disk.
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "cannot record the WAL's fsync watermark");
                Self(None)
            }
        }
    }

    /// Records `place`. Call it after a successful fsync.
    pub(crate) fn note(&self, place: Place) {
        let Some(file) = &self.0 else { return };
        // On failure, the file keeps an earlier offset, which is still a valid lower bound.
        if let Err(error) = file.write_all_at(&place.encode(), 0) {
            tracing::debug!(%error, "cannot record the WAL's fsync watermark");
        }
    }

    /// Records and fsyncs the first offset of a new segment. The loss of that segment would otherwise be undetectable,
    /// because earlier segments don't refer to it.
    pub(crate) fn note_segment(&self, place: Place) {
        self.note(place);
        if let Some(Err(error)) = self.0.as_ref().map(|file| file.sync_data()) {
            tracing::warn!(%error, "cannot record the WAL's fsync watermark");
        }
    }
}

pub(crate) fn is_note(file_name: &str) -> bool {
    file_name == NAME
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::RealDisk;

    /// An unreadable watermark must not prevent an intact WAL from opening.
    #[test]
    fn unreadable_watermark_is_ignored() {
        let folder = tempfile::tempdir().unwrap();
        // Reading this file at offset 0 fails with `EIO`, like a bad sector.
        std::os::unix::fs::symlink("/proc/self/mem", folder.path().join(NAME)).unwrap();
        assert_eq!(Place::read(&RealDisk::default(), folder.path()).unwrap(), None);
    }

    #[test]
    fn watermark_with_any_flipped_bit_is_ignored() {
        let place = Place { sequence: 3, offset: 4096 };
        let record = place.encode();
        assert_eq!(Place::decode(&record), Some(place));
        for bit in 0..RECORD_BYTES * 8 {
            let mut flipped = record;
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Place::decode(&flipped), None);
        }
        assert_eq!(Place::decode(&[0; RECORD_BYTES]), None);
    }
}
