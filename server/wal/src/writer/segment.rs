//! Creates segment files durably and encodes their heads.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_format::wal::{Encoder, Record, SegmentName};

use crate::disk::{Disk, File};
use crate::entry::{HardState, Metadata};
use crate::error::Failure;

/// A segment file without a name or content yet. Its space is reserved. Replay ignores it.
pub(crate) struct Blank {
    pub(crate) path: PathBuf,
    file: Arc<dyn File>,
}

/// Suffix of unfinished files, which the next start removes.
pub(crate) const TEMPORARY_SUFFIX: &str = ".tmp";

impl Blank {
    /// Creates a file and reserves its space. `stem` is the name of the temporary file. An existing file of that name is emptied,
    /// so it must not be a segment that is still to be published. After a failure, no file is left.
    pub(crate) fn prepare(disk: &dyn Disk, dir: &Path, stem: &str, bytes: u64) -> Result<Self, Failure> {
        let path = dir.join(format!("{stem}{TEMPORARY_SUFFIX}"));
        let file = disk.create(&path).map_err(|source| Failure::new("create log segment", &path, source))?;
        if let Err(source) = file.allocate(bytes) {
            // The file may have got the last free space, which the store needs. If this fails, the next start removes the file.
            let _ = disk.remove_file(&path);
            return Err(Failure::new("reserve space for log segment", &path, source));
        }
        Ok(Self { path, file })
    }

    /// Writes the head and gives the segment its name. When this returns, the segment survives any crash. If a crash interrupts it,
    /// the segment exists completely or not at all. All earlier segments must be durable.
    pub(crate) fn publish(
        self,
        disk: &dyn Disk,
        dir: &Path,
        name: SegmentName,
        head: &[u8],
    ) -> Result<(PathBuf, Arc<dyn File>), Failure> {
        let Self { path, file } = self;
        file.write_all_at(head, 0).map_err(|source| Failure::new("write log segment", &path, source))?;
        file.sync_all().map_err(|source| Failure::new("sync log segment", &path, source))?;
        let named = dir.join(name.to_string());
        disk.rename(&path, &named).map_err(|source| Failure::new("name log segment", &named, source))?;
        disk.sync_dir(dir).map_err(|source| Failure::new("sync log directory", dir, source))?;
        Ok((named, file))
    }
}

/// Encodes the head of a segment: the crc chain so far, the log's member and cluster, and the state. So the segment can be read
/// without the earlier ones.
pub(crate) fn head(encoder: &mut Encoder, metadata: Metadata, state: Option<HardState>) -> Vec<u8> {
    let Metadata { node_id, cluster_id } = metadata;
    let mut head = Vec::new();
    encoder.append(&Record::Crc(encoder.crc()), &mut head);
    encoder.append(&Record::Metadata { node_id, cluster_id }, &mut head);
    if let Some(state) = state {
        encoder.append(&Record::State(state), &mut head);
    }
    head
}
