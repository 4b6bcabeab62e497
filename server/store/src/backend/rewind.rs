//! Returns a store that was copied while it was open to its newest complete state.
//!
//! A copy lists the directory first, and reads the `MANIFEST` later. By then, the `MANIFEST` may name SST files that
//! weren't listed, or were only partly written. Each of its prefixes is a state that a crash could have left.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, symlink};
use std::path::Path;

use super::{Backend, RocksBackend};
use crate::error::Error;
use crate::options::Options;
use crate::snapshot::store_dir::StoreDir;
use crate::state::meta;

/// Maximum number of `MANIFEST` records to drop. A busy member writes a few per second.
const RECORDS_MAX: usize = 512;
/// A `MANIFEST` consists of blocks of this size, which no record crosses.
const BLOCK_BYTES: usize = 32 << 10;
/// Size of a record's checksum (4 bytes), the length of its payload (2) and its type (1).
const HEADER_BYTES: usize = 7;

/// Truncates the `MANIFEST` of the closed store in `dir`, so that it names only complete SST files. Changes nothing if
/// the store would then lack entries before `first_wal_index`. `scratch` is an unused path for a temporary directory.
pub fn rewind(dir: &Path, scratch: &Path, first_wal_index: u64, options: &Options) -> Result<(), Error> {
    let rows = StoreDir::open(options.engine.disk(), dir)?.db_path();
    let current = fs::read_to_string(rows.join("CURRENT")).unwrap_or_default();
    let path = rows.join(current.trim_end());
    if !current.starts_with("MANIFEST-") || !path.is_file() || applied_if_complete(&rows, options).is_some() {
        return Ok(());
    }
    let manifest = fs::read(&path).map_err(Error::file(&path))?;
    let found = longest_complete_prefix(&rows, &manifest, scratch, options).map_err(Error::file(scratch))?;
    fs::remove_dir_all(scratch).map_err(Error::file(scratch))?;
    if let Some((length, applied_index)) = found.filter(|(_, applied)| applied + 1 >= first_wal_index) {
        let file = File::options().write(true).open(&path).map_err(Error::file(&path))?;
        file.set_len(length as u64).and_then(|()| file.sync_all()).map_err(Error::file(&path))?;
        tracing::warn!(applied_index, "the copied store lacks its newest files; continuing from an earlier flush");
    }
    Ok(())
}

/// Tries the prefixes of `manifest` in `scratch`. Returns the length and the applied index of the longest complete one.
fn longest_complete_prefix(
    rows: &Path,
    manifest: &[u8],
    scratch: &Path,
    options: &Options,
) -> io::Result<Option<(usize, u64)>> {
    fs::DirBuilder::new().mode(0o700).create(scratch)?;
    for file in fs::read_dir(rows.canonicalize()?)? {
        let file = file?;
        if file.path().extension().is_some_and(|extension| extension == "sst") {
            symlink(file.path(), scratch.join(file.file_name()))?;
        }
    }
    fs::write(scratch.join("CURRENT"), "MANIFEST-000001\n")?;
    for length in record_ends(manifest).into_iter().rev().take(RECORDS_MAX) {
        fs::write(scratch.join("MANIFEST-000001"), &manifest[..length])?;
        if let Some(applied) = applied_if_complete(scratch, options) {
            return Ok(Some((length, applied)));
        }
    }
    Ok(None)
}

/// Returns the end offset of each complete record.
fn record_ends(manifest: &[u8]) -> Vec<usize> {
    let mut ends = Vec::new();
    for (number, block) in manifest.chunks(BLOCK_BYTES).enumerate() {
        let mut rest = block;
        while let [_, _, _, _, low, high, ..] = *rest
            && let Some(after) = rest.get(HEADER_BYTES + usize::from(u16::from_le_bytes([low, high]))..)
        {
            rest = after;
            ends.push(number * BLOCK_BYTES + block.len() - rest.len());
        }
    }
    ends
}

/// Returns the applied index of the database in `rows`, or `None` if it doesn't open or lacks a part of an SST file.
fn applied_if_complete(rows: &Path, options: &Options) -> Option<u64> {
    let backend = RocksBackend::open_read_only(rows, options).ok().filter(RocksBackend::has_all_sst_files)?;
    let Some(row) = backend.get_applied().ok()? else { return Some(0) };
    Some(meta::Applied::decode(&row).ok()?.position.index)
}

#[cfg(test)]
mod tests {
    use quorate_format::position::Position;

    use super::*;
    use crate::{Store, apply};

    #[test]
    fn store_returns_to_previous_flush_only_if_wal_has_later_entries() {
        let faults: [fn(&Path) -> io::Result<()>; 2] = [|sst| fs::remove_file(sst), |sst| fs::write(sst, "partial")];
        for fault in faults {
            let temp = tempfile::tempdir().unwrap();
            let (dir, scratch) = (temp.path().join("store"), temp.path().join("scratch"));
            let (store, mut writer) = Store::open(&dir, Options::default()).unwrap();
            for index in [1, 2] {
                let entry = apply::Entry { position: Position::new(1, index), payload: apply::Payload::Blank };
                writer.apply(vec![entry]).unwrap();
                store.flush().unwrap();
            }
            drop((store, writer));
            let rewound = |first_wal_index| {
                rewind(&dir, &scratch, first_wal_index, &Options::default()).unwrap();
                applied_if_complete(&dir.join("rows-1"), &Options::default())
            };
            assert_eq!(rewound(0), Some(2));

            let files = fs::read_dir(dir.join("rows-1")).unwrap().map(|file| file.unwrap().path());
            fault(&files.filter(|path| path.extension().is_some_and(|is| is == "sst")).max().unwrap()).unwrap();
            assert_eq!(rewound(3), None);
            assert_eq!(rewound(2), Some(1));
        }
    }
}
