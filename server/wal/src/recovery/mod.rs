//! WAL recovery: replays every segment once, in order, or an old one's summary.
//!
//! It distinguishes two faults:
//! - **A torn write at the end.** The machine crashed while writing the last batch, so some sectors are zero or the
//!   file ends inside a record. Nothing in that batch was acknowledged, so its remains are overwritten with zeros.
//! - **Corruption.** Durable data has changed. The member must not start, because it may have lost acknowledged
//!   entries. What looks like a torn write is corruption if its batch is known to have been durable: a sync marker
//!   follows it (see `writer`), or it starts before the recorded end of the last fsync (see `synced`). WALs written by
//!   etcd have neither, so only etcd's own rule applies to them.
//!
//! A record's checksum doesn't cover its type, so one flipped bit can change it. The codec rejects data that doesn't
//! match its type. [`Replay`] rejects what Raft never writes: a gap between entries, a decreasing term or commit index,
//! an overwritten committed entry, and a commit index beyond the last entry.

pub(crate) mod replay;
mod resync;
pub(crate) mod rewrite;
pub(crate) mod salvage;
mod scan;
pub(crate) mod trailing;

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Condvar, Mutex};
use quorate_format::position::Position;
use quorate_format::wal::{Encoder, SegmentName};
use quorate_machine::mark;
use replay::{Replay, Replayed};
use rewrite::RecoveryMarker;
use scan::{ScanResult, SegmentScan};
use tokio::sync::{Notify, watch};
use trailing::TrailingBytes;

use super::catalog::{Catalog, SeekPointSampler};
use super::disk::{Disk, File};
use super::entry::{HardState, Metadata};
use super::error::Error;
use super::handle::Wal;
use super::options::Options;
use super::shared::{Shared, State};
use super::summary::{self, Summary};
use super::writer::pipeline::SegmentPipeline;
use super::writer::segment::TEMPORARY_SUFFIX;
use super::writer::synced::{self, SyncWatermark, WalOffset};
use super::writer::{ActiveSegment, Writer, create};

/// The state recovered by opening a WAL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recovered {
    pub metadata: Metadata,
    /// The last saved hard state, with the highest commit index written.
    pub state: Option<HardState>,
    /// Position directly before the first recovered entry. It comes from the oldest snapshot marker whose following
    /// entries are all still in the WAL.
    pub purged: Position,
    /// Position of the last entry; `purged` if the WAL is empty.
    pub last: Position,
    /// Position of the newest snapshot marker.
    pub snapshot: Position,
    /// Size of the torn write that was discarded.
    pub torn_bytes: u64,
}

impl Recovered {
    /// Returns the index of the first entry. If the WAL is empty, returns the index that its first entry will have.
    pub fn first_index(&self) -> u64 {
        self.purged.index + 1
    }
}

/// Subdirectory that keeps etcd's original WAL after a migration. etcd's database file gets this name as a suffix.
pub const PRE_IMPORT_NAME: &str = "before-import";
/// Subdirectory that keeps Quorate's WAL after a conversion back to etcd's format.
pub const PRE_REVERT_NAME: &str = "before-revert";
/// Present if the WAL directory is a mount point.
const LOST_AND_FOUND: &str = "lost+found";

impl Wal {
    /// Repairs a WAL that was copied while it was open. It then ends at the first unwritten bytes of its last segment,
    /// even if they are known to have been fsynced. Returns an error for any other corruption.
    pub fn trim_live_copy(dir: &Path, options: &Options) -> Result<(), Error> {
        recover(dir, options, true).map(drop)
    }
}

pub(super) fn open(dir: &Path, options: &Options) -> Result<(Recovered, Arc<Shared>, Writer), Error> {
    recover(dir, options, false)
}

fn recover(dir: &Path, options: &Options, is_live_copy: bool) -> Result<(Recovered, Arc<Shared>, Writer), Error> {
    let disk = &*options.disk;
    // Lock the directory before modifying anything in it.
    let lock = disk.lock(dir).map_err(|_| Error::InUse(dir.to_owned()))?;
    let names = segment_names(disk, dir)?;
    let Some(first) = names.first() else { return Err(Error::Missing(dir.to_owned())) };
    let synced = WalOffset::read(disk, dir)?.filter(|_| !is_live_copy);
    let marker = RecoveryMarker::create(disk, dir)?;

    let mut replay = Replay::new(first.first_index, options.tail_bytes);
    let verified = options.verified_segments.filter(|_| !is_live_copy).unwrap_or(usize::MAX);
    let Scanned { catalog, sampler, summaries, newest } =
        scan_segments(disk, dir, &names, verified, &marker, &mut replay)?;
    let metadata = replay.metadata().ok_or_else(|| Error::NoSnapshotMarker(dir.to_owned()))?;
    newest.check_size(options.segment_bytes)?;
    newest.check_end(synced)?;
    let torn_bytes = discard_torn_write(&newest.path, &*newest.file, &newest.scanned, is_live_copy)?;
    newest.preallocate(options.segment_bytes);
    newest.sync(disk, dir)?;
    marker.remove(disk);

    let last_index = replay.last_index();
    let replayed = replay.finish().ok_or_else(|| Error::NoSnapshotMarker(dir.to_owned()))?;
    let recovered = Recovered {
        metadata,
        state: replayed.state,
        purged: replayed.purged,
        last: replayed.last,
        snapshot: replayed.snapshot,
        torn_bytes,
    };
    let shared = Arc::new(shared_state(replayed, catalog, options));
    let LastSegment { name, path, file, scanned, summary } = newest;
    let mut writer = Writer {
        _lock: lock,
        shared: shared.clone(),
        pipeline: SegmentPipeline::new(
            options.disk.clone(),
            options.disk_full_gate.clone(),
            dir.to_owned(),
            options.segment_bytes,
        ),
        options: options.clone(),
        dir: dir.to_owned(),
        metadata,
        active: ActiveSegment {
            name,
            path,
            file,
            offset: scanned.end,
            has_records: true,
            highest_index: scanned.highest_index,
            summary,
        },
        summaries,
        encoder: Encoder::new(scanned.crc),
        buffer: Vec::new(),
        sampler,
        seek_points: Vec::new(),
        state: recovered.state,
        last_index,
        durable_seq: 0,
        sealed: scanned.sealed,
        synced: SyncWatermark::open(disk, dir),
        purge_sequence: 0,
        purges: Default::default(),
        is_removing: false,
    };
    writer.finish_recovery(scanned.size)?;
    Ok((recovered, shared, writer))
}

/// The result of [`scan_segments`].
struct Scanned {
    catalog: Catalog,
    sampler: SeekPointSampler,
    /// The full segments that were read, oldest first.
    summaries: VecDeque<(PathBuf, Summary)>,
    newest: LastSegment,
}

/// Replays all segments in order. Reads at least the last one, and `verified` others before it.
fn scan_segments(
    disk: &dyn Disk,
    dir: &Path,
    names: &[SegmentName],
    verified: usize,
    marker: &RecoveryMarker,
    replay: &mut Replay,
) -> Result<Scanned, Error> {
    let (mut catalog, mut sampler) = (Catalog::default(), SeekPointSampler::default());
    let (mut prev_crc, mut summaries) = (None, VecDeque::new());
    for (at, name) in names.iter().enumerate() {
        let path = dir.join(name.to_string());
        let file = disk.open(&path).map_err(Error::io("open", &path))?;
        let later = &names[at + 1..];
        let last_segment = later.is_empty();
        if last_segment {
            marker.rewrite(&file, prev_crc).map_err(Error::io("rewrite the end of", &path))?;
        }
        let mut scan =
            SegmentScan { path, file, name: *name, last_segment, catalog: &mut catalog, sampler: &mut sampler };
        if later.len() > verified
            && let Some((metadata, summary)) = scan.valid_summary(disk, prev_crc, &dir.join(later[0].to_string()))
        {
            scan.run_summary(replay, metadata, &summary)?;
            prev_crc = Some(summary.end.1);
            continue;
        }
        let (scanned, summary) = scan.run(replay, prev_crc).inspect_err(|_| summary::remove(disk, &scan.path))?;
        let SegmentScan { path, file, .. } = scan;
        if last_segment {
            let newest = LastSegment { name: *name, path, file, scanned, summary };
            return Ok(Scanned { catalog, sampler, summaries, newest });
        }
        prev_crc = Some(scanned.crc);
        summaries.push_back((path, summary));
    }
    Err(Error::Missing(dir.to_owned()))
}

/// Builds the state shared by the handles and the writer thread.
fn shared_state(replayed: Replayed, catalog: Catalog, options: &Options) -> Shared {
    Shared {
        state: Mutex::new(State {
            purged: replayed.purged,
            last: replayed.last,
            terms: replayed.terms,
            tail: replayed.tail,
            hard_state: replayed.state,
            snapshot_index: replayed.snapshot.index,
            catalog,
            durable_index: replayed.last.index,
            is_complete: replayed.purged.index == 0,
            queue: Default::default(),
            queued_bytes: 0,
            append_seq: 0,
            closed: false,
            failure: None,
        }),
        not_empty: Condvar::new(),
        not_full: Notify::new(),
        rotated: Notify::new(),
        failure: watch::Sender::new(None),
        disk: options.disk.clone(),
        has_failed_read: false.into(),
        queue_bytes_max: options.queue_bytes,
        queue_commands_max: options.queue_commands,
    }
}

/// The last segment, to which new records are appended.
struct LastSegment {
    name: SegmentName,
    path: PathBuf,
    file: Arc<dyn File>,
    scanned: ScanResult,
    summary: Summary,
}

impl LastSegment {
    /// Checks that the segment isn't truncated. Segments are preallocated before they are renamed into place, so a
    /// short one means data loss, not a crash.
    fn check_size(&self, segment_bytes: u64) -> Result<(), Error> {
        let ScanResult { end, size, .. } = self.scanned;
        if size < segment_bytes {
            let reason = format!("it has {size} bytes, but was created with {segment_bytes}");
            return Err(Error::Corrupt { file: self.path.clone(), offset: end, reason });
        }
        Ok(())
    }

    /// Checks that the WAL reaches the end of the last fsync.
    fn check_end(&self, synced: Option<WalOffset>) -> Result<(), Error> {
        let found = WalOffset { sequence: self.name.sequence, offset: self.scanned.end };
        let Some(WalOffset { sequence, offset }) = synced.filter(|synced| *synced > found) else { return Ok(()) };
        mark!("wal: fsynced records are missing");
        Err(Error::SyncedDataLost { file: self.path.clone(), end: found.offset, sequence, offset })
    }

    /// Extends the segment to its full size. This can fail on a full disk, which only makes fsyncs slower.
    fn preallocate(&self, segment_bytes: u64) {
        if let Err(error) = self.file.allocate(segment_bytes) {
            tracing::warn!(path = %self.path.display(), %error, "cannot reserve space for the current WAL segment");
        }
    }

    /// Fsyncs the segment, the WAL directory and its parent. Raft relies on everything that was replayed, even if the
    /// previous process never fsynced it.
    fn sync(&self, disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
        self.file.sync_all().map_err(Error::io("sync", &self.path))?;
        disk.sync_dir(dir).map_err(Error::io("sync", dir))?;
        // The process that created the WAL may have crashed before this fsync.
        create::sync_parent(disk, dir)
    }
}

/// Returns the names of the segments in order, and checks that they have no gap. Removes temporary files and ignores
/// other files.
fn segment_names(disk: &dyn Disk, dir: &Path) -> Result<Vec<SegmentName>, Error> {
    let listed = match disk.list(dir) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Err(Error::Missing(dir.to_owned())),
        listed => listed.map_err(Error::io("list WAL directory", dir))?,
    };
    let mut names = Vec::new();
    for file in &listed {
        let path = dir.join(file);
        let is_summary = summary::segment_of(file).is_some_and(|segment| listed.contains(&segment.to_string()));
        if let Ok(name) = file.parse::<SegmentName>() {
            names.push(name);
        } else if file.ends_with(".wal") {
            return Err(Error::BadName(path));
        } else if is_summary || rewrite::is_marker_file(file) || synced::is_watermark_file(file) {
            // These files have the temporary suffix, but are in use.
        } else if file.ends_with(TEMPORARY_SUFFIX) {
            mark!("wal: unfinished segment is removed");
            disk.remove_file(&path).map_err(Error::io("remove unfinished WAL segment", &path))?;
        } else if ![PRE_IMPORT_NAME, PRE_REVERT_NAME, salvage::QUARANTINE_DIR, LOST_AND_FOUND].contains(&file.as_str())
        {
            tracing::warn!(path = %path.display(), "ignoring a file in the WAL directory that is not a WAL segment");
        }
    }
    names.sort_unstable();
    for pair in names.windows(2) {
        let [before, after] = pair else { continue };
        if after.sequence != before.sequence + 1 {
            let missing = before.sequence + 1;
            return Err(Error::MissingSegment { missing, before: dir.join(after.to_string()) });
        }
    }
    Ok(names)
}

/// Zeroes a torn write after the last complete record and returns its size in bytes.
///
/// Returns an error if the unreadable bytes are followed by a sync marker, a record that is written only after an
/// fsync. They were durable then, so this is corruption and not a torn write. In a live copy, the writer has overtaken
/// the reader instead.
fn discard_torn_write(path: &Path, file: &dyn File, scanned: &ScanResult, is_live_copy: bool) -> Result<u64, Error> {
    let ScanResult { end, size, torn, .. } = scanned;
    let trailing = TrailingBytes::find(file, *end, *size).map_err(Error::io("read", path))?;
    if let Some(mark) = trailing.sync_marker.filter(|_| !is_live_copy) {
        mark!("wal: sync marker disproves a torn write");
        let reason = torn.unwrap_or("its length field is zero");
        let reason = format!(
            "{reason}, and this is not a torn write: the sync marker at byte {mark} shows that the data was fsynced"
        );
        return Err(Error::Corrupt { file: path.to_owned(), offset: *end, reason });
    }
    if trailing.end == *end {
        return Ok(0);
    }
    mark!("wal: torn write is discarded");
    let torn_bytes = trailing.end - end;
    tracing::warn!(
        path = %path.display(), offset = end, bytes = torn_bytes, reason = torn.unwrap_or("its first sector is missing"),
        "discarding a torn write that a crash left at the end of the WAL",
    );
    trailing.zero(file).map_err(Error::io("write", path))?;
    Ok(torn_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Entry, EntryKind};

    #[tokio::test]
    async fn live_copy_ends_where_writer_overtook_reader() {
        let temp = tempfile::tempdir().unwrap();
        let (dir, options) = (temp.path().join("wal"), Options { segment_bytes: 1 << 20, ..Options::default() });
        let entry =
            |index| Entry { kind: EntryKind::Normal, position: Position::new(1, index), data: "v".repeat(100).into() };
        Wal::write_new(&dir, Metadata { node_id: 1, cluster_id: 2 }, &[entry(1)], &options).unwrap();
        let (wal, _, mut writer) = Wal::open_without_thread(&dir, options.clone()).unwrap();
        let copied = writer.active.offset;
        wal.append((2..100).map(entry).collect(), drop).await.unwrap();
        writer.step();
        writer.active.file.write_all_at(&vec![0; 4096 - copied as usize], copied).unwrap();
        drop(writer);

        assert!(open(&dir, &options).is_err_and(|error| error.is_data_loss()));
        Wal::trim_live_copy(&dir, &options).unwrap();
        assert_eq!(open(&dir, &options).unwrap().0.last.index, 1);
    }
}
