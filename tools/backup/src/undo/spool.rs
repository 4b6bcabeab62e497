//! Keeps values on disk, so that a prefix needn't fit into memory.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use bytes::Bytes;

/// An append-only temporary file. It has no name, so even a killed process leaves no values behind.
pub struct Spool {
    file: File,
    end: u64,
}

impl Spool {
    pub fn create(dir: &Path) -> io::Result<Self> {
        Ok(Self { file: tempfile::tempfile_in(dir)?, end: 0 })
    }

    /// Returns the value's offset.
    pub fn append(&mut self, value: &[u8]) -> io::Result<u64> {
        let offset = self.end;
        self.file.write_all_at(value, offset)?;
        self.end += value.len() as u64;
        Ok(offset)
    }

    pub fn read(&self, offset: u64, bytes: usize) -> io::Result<Bytes> {
        let mut value = vec![0; bytes];
        self.file.read_exact_at(&mut value, offset)?;
        Ok(value.into())
    }
}
