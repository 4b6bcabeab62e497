//! RocksDB checkpoints: hard-linked copies of the store.

use std::path::Path;

use bytes::Bytes;
use quorate_format::position::Position;

use crate::{Store, backend::Family, error::Error, state::meta};

/// Metadata of a checkpoint.
#[derive(Debug)]
pub struct Checkpoint {
    pub applied: Position,
    /// The membership and the position of its log entry.
    pub membership: Option<(Position, Bytes)>,
    /// ID of the source database. In checkpoints with the same ID, SST files of the same name are identical.
    pub source: u64,
}

impl Store {
    /// Creates a durable checkpoint in `dir`, which must not exist. If `dir` is on the same file system, RocksDB
    /// only creates hard links. The copy can be opened with [`Store::open`]. After [`Store::prepare`], it can also
    /// replace another store with [`super::super::Writer::install_snapshot`].
    pub fn checkpoint(&self, dir: &Path) -> Result<Checkpoint, Error> {
        let backend = self.shared.read().backend.clone();
        let source = backend.checkpoint(dir)?;
        let disk = self.disk();
        disk.sync_dir(dir).map_err(Error::file(dir))?;
        if let Some(parent) = dir.parent().filter(|parent| !parent.as_os_str().is_empty()) {
            disk.sync_dir(parent).map_err(Error::file(parent))?;
        }
        // Read the position from the checkpoint, because entries may have been applied while it was created. This also
        // proves that it can be opened.
        let copy = self.shared.options.engine.open_read_only(dir, &self.shared.options)?;
        let get_meta = |name: &str| copy.get(Family::Meta, name.as_bytes());
        let applied = get_meta(meta::APPLIED)?.map(|row| meta::Applied::decode(&row)).transpose()?;
        let membership = get_meta(meta::MEMBERSHIP)?.map(|row| meta::decode_membership(&row)).transpose()?;
        let applied = applied.map(|applied| applied.position).unwrap_or_default();
        Ok(Checkpoint { applied, membership, source })
    }
}
