//! gzip compression for metrics and profiles.

use std::io::{self, Write};

use flate2::Compression;
use flate2::write::GzEncoder;

/// Compresses the bytes with gzip. Prefers speed to a small result.
pub fn gzip(bytes: &[u8]) -> io::Result<Vec<u8>> {
    let mut zipped = GzEncoder::new(Vec::new(), Compression::fast());
    zipped.write_all(bytes)?;
    zipped.finish()
}
