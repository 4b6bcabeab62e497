//! Creates segment files durably and encodes their headers.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_format::wal::{Encoder, Record, SegmentName};

use crate::disk::{Disk, File};
use crate::entry::{HardState, Metadata};
use crate::error::WriteFailure;

/// An empty, preallocated segment under a temporary name. Replay ignores it.
pub(crate) struct TempSegment {
    pub(crate) path: PathBuf,
    file: Arc<dyn File>,
}

/// Suffix of temporary files, which recovery removes.
pub(crate) const TEMPORARY_SUFFIX: &str = ".tmp";

impl TempSegment {
    /// Creates and preallocates a temporary segment file, named `stem` plus `.tmp`. An existing file is truncated, so
    /// no other `TempSegment` may be using that name. Leaves no file behind on failure.
    pub(crate) fn preallocate(disk: &dyn Disk, dir: &Path, stem: &str, bytes: u64) -> Result<Self, WriteFailure> {
        let path = dir.join(format!("{stem}{TEMPORARY_SUFFIX}"));
        let file = disk.create(&path).map_err(|source| WriteFailure::new("create WAL segment", &path, source))?;
        if let Err(source) = file.allocate(bytes) {
            // A partial allocation may hold the last free space, which the store needs. If the removal fails, recovery
            // removes the file.
            let _ = disk.remove_file(&path);
            return Err(WriteFailure::new("reserve space for WAL segment", &path, source));
        }
        Ok(Self { path, file })
    }

    /// Writes the header and renames the segment into place, atomically and durably. All earlier segments must already
    /// be durable.
    pub(crate) fn publish(
        self,
        disk: &dyn Disk,
        dir: &Path,
        name: SegmentName,
        header: &[u8],
    ) -> Result<(PathBuf, Arc<dyn File>), WriteFailure> {
        let Self { path, file } = self;
        file.write_all_at(header, 0).map_err(|source| WriteFailure::new("write WAL segment", &path, source))?;
        file.sync_all().map_err(|source| WriteFailure::new("sync WAL segment", &path, source))?;
        let named = dir.join(name.to_string());
        disk.rename(&path, &named).map_err(|source| WriteFailure::new("rename WAL segment", &named, source))?;
        disk.sync_dir(dir).map_err(|source| WriteFailure::new("sync WAL directory", dir, source))?;
        Ok((named, file))
    }
}

/// Encodes a segment header: the rolling CRC, the member and cluster IDs, and the hard state. It makes the segment
/// readable without the earlier ones.
pub(crate) fn header(encoder: &mut Encoder, metadata: Metadata, state: Option<HardState>) -> Vec<u8> {
    let Metadata { node_id, cluster_id } = metadata;
    let mut header = Vec::new();
    encoder.append(&Record::Crc(encoder.crc()), &mut header);
    encoder.append(&Record::Metadata { node_id, cluster_id }, &mut header);
    if let Some(state) = state {
        encoder.append(&Record::State(state), &mut header);
    }
    header
}
