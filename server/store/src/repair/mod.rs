//! Corrects single flipped bits in the files of a closed store. Only `etcdutl repair` does this, and only to a copy.
//!
//! If a single bit has flipped, flipping it back makes the checksum match again. In a block with other corruption,
//! flipping some bit may also match the checksum by chance, and the block then contains wrong data. The probability is
//! the block's number of bits divided by 2^32: one in 130,000 for 4 KiB. So this is an administrator's decision, for
//! data that no other member has.
//!
//! [`manifest`], [`sst`] and [`block`] find the bits, and change nothing.

mod block;
mod flip;
mod footer;
mod manifest;
mod sst;

use std::{
    fs::File,
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

use quorate_format::position::Position;

use crate::{backend::Family, error::Error, open, options::Options, snapshot::store_dir::StoreDir};

/// Maximum number of bits to correct. More flips indicate a failing disk.
const FLIPS_MAX: usize = 100;

/// A flipped bit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BitFlip {
    pub path: PathBuf,
    /// Offset in the file.
    pub byte: u64,
    /// Bit number within the byte, from 0 (least significant) to 7.
    pub bit: u8,
}

/// The state of a store whose rows could all be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VerifiedStore {
    pub applied: Position,
    pub revision: i64,
}

/// Corrects flipped bits of the store in `dir` until all its rows can be read, and calls `corrected` for each of them.
/// Returns an error if the store has other corruption. Writes to the files in place, so they must not be hard-linked
/// with another store.
pub fn repair(dir: &Path, corrected: &mut dyn FnMut(&BitFlip)) -> Result<VerifiedStore, Error> {
    let options = Options::default();
    let rows = StoreDir::open(options.engine.disk(), dir)?.db_path();
    let mut flips = 0;
    loop {
        let flip = match find_in_metadata(&rows)? {
            Some(flip) => flip,
            None => match read_all(&rows, &options) {
                Ok(verified) => return Ok(verified),
                Err(corruption) => block::find(&rows, &corruption)?.ok_or(corruption)?,
            },
        };
        if flips == FLIPS_MAX {
            return Err(Error::Corrupt(format!("more than {FLIPS_MAX} bits have flipped")));
        }
        flip.undo().map_err(Error::file(&flip.path))?;
        corrected(&flip);
        flips += 1;
    }
}

/// Returns a flipped bit in `CURRENT`, the `MANIFEST` or SST metadata. These must be repaired before RocksDB reads
/// them: it treats a `MANIFEST` record with a wrong length as a torn write, and silently opens an older state.
fn find_in_metadata(rows: &Path) -> Result<Option<BitFlip>, Error> {
    manifest::find(rows)?.map_or_else(|| sst::find(rows), |flip| Ok(Some(flip)))
}

/// Reads and decodes all rows. Opens the database read-only, because RocksDB would otherwise delete SST files that a
/// corrupt `MANIFEST` doesn't list.
fn read_all(rows: &Path, options: &Options) -> Result<VerifiedStore, Error> {
    let backend = options.engine.open_read_only(rows, options)?;
    // `open::restore` reads only some rows of these column families.
    for family in [Family::Meta, Family::Auth] {
        open::for_each(&*backend, family, |_, _| Ok(()))?;
    }
    let state = open::restore(backend, &Options::default())?;
    Ok(VerifiedStore { applied: state.applied, revision: state.revision })
}

impl BitFlip {
    /// `bit` counts from the lowest bit of the byte at `offset`.
    fn at(path: PathBuf, offset: u64, bit: usize) -> Self {
        Self { path, byte: offset + (bit / 8) as u64, bit: (bit % 8) as u8 }
    }

    fn undo(&self) -> io::Result<()> {
        let file = File::options().read(true).write(true).open(&self.path)?;
        let mut byte = [0];
        file.read_exact_at(&mut byte, self.byte)?;
        file.write_all_at(&[byte[0] ^ (1 << self.bit)], self.byte)?;
        file.sync_all()
    }
}
