//! Records in a separate file how far the log was synced.
//!
//! Both a torn write and a write that the disk has lost leave only zeros at the end of a segment. A torn write was never acknowledged, but
//! a lost one may have been. To distinguish them, the end of the last successful sync is also written to a small file. That file is
//! synced only once for each segment. So after a power failure it names the newest segment. Its offset may be outdated, but is still true.

use std::io;
use std::path::Path;
use std::sync::Arc;

use crate::disk::{Disk, File};
use crate::error::Error;
use crate::recovery::leftovers::fill;

/// The file's name. It has the suffix of unfinished files, so that releases that don't know this file remove it.
const NAME: &str = "synced.tmp";

/// Three 8-byte words: segment, offset, and the checksum of both.
const RECORD_BYTES: usize = 24;

/// Position through which the log was durable: everything before `offset` in the segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Place {
    pub(crate) sequence: u64,
    pub(crate) offset: u64,
}

/// The open file. `None` if it can't be opened; then nothing is recorded.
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
            // Not an error, because a log must open on a full disk.
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "cannot note how far the log is synced");
                Self(None)
            }
        }
    }

    /// Records `place`. Call it after a successful sync.
    pub(crate) fn note(&self, place: Place) {
        let Some(file) = &self.0 else { return };
        // If this fails, the file keeps an earlier place, which is still true.
        if let Err(error) = file.write_all_at(&place.encode(), 0) {
            tracing::debug!(%error, "cannot note how far the log is synced");
        }
    }

    /// Records the first `place` of a segment so that it survives a power failure. Nothing in the earlier segments shows that another one
    /// follows them.
    pub(crate) fn note_segment(&self, place: Place) {
        self.note(place);
        if let Some(Err(error)) = self.0.as_ref().map(|file| file.sync_data()) {
            tracing::warn!(%error, "cannot note how far the log is synced");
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

    /// Otherwise, a log that is whole couldn't be opened.
    #[test]
    fn a_record_that_the_disk_cannot_read_says_nothing() {
        let folder = tempfile::tempdir().unwrap();
        // The kernel answers a read at the beginning of this file with an I/O error, as for a bad sector.
        std::os::unix::fs::symlink("/proc/self/mem", folder.path().join(NAME)).unwrap();
        assert_eq!(Place::read(&RealDisk::default(), folder.path()).unwrap(), None);
    }

    #[test]
    fn a_record_with_any_flipped_bit_says_nothing() {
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
