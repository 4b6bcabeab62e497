//! Writes a large file without filling the page cache.
//!
//! Snapshots are often saved on a member's host. Gigabytes of dirty pages would evict its store, and their writeback
//! would stall its WAL's fsyncs.

use std::fs::File;
use std::io::{self, Write};

use rustix::fs::{Advice, fadvise};

/// Writeback starts after this many bytes, so that it overlaps with the download.
const WRITEBACK_BYTES: usize = 1 << 20;
/// Limits the dirty pages if the disk is slower than the download. A multiple of [`WRITEBACK_BYTES`].
const SYNC_BYTES: usize = 4 << 20;

pub(super) struct UncachedWriter<'a> {
    file: &'a File,
    unsynced_bytes: usize,
}

impl<'a> UncachedWriter<'a> {
    pub(super) fn new(file: &'a File) -> Self {
        Self { file, unsynced_bytes: 0 }
    }
}

impl Write for UncachedWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.unsynced_bytes == SYNC_BYTES {
            self.file.sync_data()?;
            self.unsynced_bytes = 0;
        }
        let until_writeback = WRITEBACK_BYTES - self.unsynced_bytes % WRITEBACK_BYTES;
        let written = self.file.write(&bytes[..bytes.len().min(until_writeback)])?;
        self.unsynced_bytes += written;
        if written == until_writeback {
            // Linux starts the writeback of dirty pages, and drops clean ones. A failure costs only time.
            let _ = fadvise(self.file, 0, None, Advice::DontNeed);
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_of_any_size_are_complete_and_synced_in_steps() {
        let data = b"0123456".repeat(SYNC_BYTES / 3);
        for chunk_bytes in [9_999, WRITEBACK_BYTES, data.len()] {
            let file = tempfile::NamedTempFile::new().unwrap();
            let mut writer = UncachedWriter::new(file.as_file());
            data.chunks(chunk_bytes).for_each(|chunk| writer.write_all(chunk).unwrap());
            assert_eq!(writer.unsynced_bytes, data.len() % SYNC_BYTES);
            assert!(std::fs::read(file.path()).unwrap() == data);
        }
    }
}
