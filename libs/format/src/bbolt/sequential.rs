//! Streams a bbolt file without storing it.
//!
//! The meta pages come first in the file, but are known last. So the file is written twice: once only to learn its
//! [`FileLayout`], and once to send it.

use std::io::{self, Seek, SeekFrom, Write};

use super::PAGE_BYTES;

/// The meta pages and the size of a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileLayout {
    meta_pages: Vec<u8>,
    /// The size of the whole file.
    pub size_bytes: u64,
}

/// A file that passes its bytes on in order. Only its meta pages can be overwritten.
pub struct SequentialFile<W> {
    out: W,
    layout: FileLayout,
    position: u64,
}

impl SequentialFile<io::Sink> {
    /// Discards the bytes.
    pub fn first_pass() -> Self {
        Self { out: io::sink(), layout: FileLayout { meta_pages: vec![0; 2 * PAGE_BYTES], size_bytes: 0 }, position: 0 }
    }
}

impl<W> SequentialFile<W> {
    /// `out` gets the meta pages of `first` instead of their placeholders.
    pub fn second_pass(first: &FileLayout, out: W) -> Self {
        Self { out, layout: FileLayout { size_bytes: 0, ..first.clone() }, position: 0 }
    }

    /// Returns the layout of what was written. If it differs from the first pass, `out` has an invalid file.
    pub fn into_layout(self) -> FileLayout {
        self.layout
    }
}

impl<W: Write> Write for SequentialFile<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let FileLayout { meta_pages, size_bytes } = &mut self.layout;
        let mut meta = meta_pages.get_mut(self.position as usize..).unwrap_or_default();
        let written = if self.position < *size_bytes {
            meta.write(bytes)?
        } else if meta.is_empty() {
            self.out.write(bytes)?
        } else {
            self.out.write(&meta[..meta.len().min(bytes.len())])?
        };
        self.position += written as u64;
        *size_bytes = self.position.max(*size_bytes);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

impl<W> Seek for SequentialFile<W> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        match to {
            SeekFrom::Start(position) if position <= self.layout.size_bytes => self.position = position,
            _ => return Err(io::ErrorKind::NotSeekable.into()),
        }
        Ok(self.position)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bbolt::RowWriter;

    fn write<W: Write + Seek>(file: W, rows: u32) -> W {
        let mut database = RowWriter::create(file).unwrap();
        for row in 0..rows {
            database.put("key", &row.to_be_bytes(), &vec![row as u8; 7 * row as usize]).unwrap();
        }
        database.finish().unwrap().0
    }

    #[test]
    fn second_pass_has_bytes_of_real_file() {
        for rows in [0, 1, 1000] {
            let (layout, mut sent) = (write(SequentialFile::first_pass(), rows).into_layout(), Vec::new());
            assert!(write(SequentialFile::second_pass(&layout, &mut sent), rows).into_layout() == layout);
            assert_eq!(layout.size_bytes, sent.len() as u64);
            assert!(sent == write(io::Cursor::new(Vec::new()), rows).into_inner(), "{rows} rows");
        }
    }

    #[test]
    fn data_pages_cannot_be_overwritten() {
        let mut file = write(SequentialFile::first_pass(), 1);
        file.seek(SeekFrom::Start(2 * PAGE_BYTES as u64)).unwrap();
        assert!(file.write_all(b"late").is_err());
    }
}
