//! Starts on a copy of a data directory that was taken while the member ran, as kubeadm's backups are.
//!
//! The files of such a copy have different ages, but each is at least as new as the start of the copy:
//!
//! | what was copied too early | remedy |
//! |---|---|
//! | the listing of SST files, before the `MANIFEST` | the store returns to an earlier flush, and replays the WAL |
//! | the store, before the WAL was purged | purged segments are kept for [`PURGE_DELAY`] |
//! | the end of the WAL, before `synced.tmp` or the store | a single member continues with the entries that it has |
//!
//! The last case looks exactly like a disk that has lost acknowledged writes. [`RunningMarker`] distinguishes them. A
//! member with peers is replaced in both, because they rely on its votes and acknowledgements.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use quorate_format::wal::SegmentName;
use quorate_machine::threads;
use quorate_member::data_dir::{DataDir, RUNNING_FILE};
use quorate_store as store;
use quorate_wal::Wal;

use super::inspect::FaultReport;
use super::{Error, Host, Recovery, consistency};

/// How long a copy may take from the store to the WAL.
pub const PURGE_DELAY: Duration = Duration::from_secs(60);

/// A file that exists while the member runs. It contains its own [`file_id`], which no longer matches in a copy.
pub struct RunningMarker(PathBuf);

impl RunningMarker {
    /// Only logs a failure, because a member must also run on a full disk.
    pub fn create(data_dir: &DataDir) -> Self {
        let path = data_dir.member().join(RUNNING_FILE);
        if let Err(error) = data_dir.disk().write(&path, b"").and_then(|_| fs::write(&path, file_id(&path)?)) {
            tracing::warn!(path = %path.display(), %error, "cannot mark the member as running");
        }
        Self(path)
    }

    /// Returns whether the data directory has the copy of a marker. Deletes an original that a crash has left: if this
    /// start finds data loss, copying the directory mustn't hide it.
    pub fn detect_copy(data_dir: &DataDir) -> bool {
        let path = data_dir.member().join(RUNNING_FILE);
        let (Ok(recorded), Ok(found)) = (fs::read_to_string(&path), file_id(&path)) else { return false };
        // A power failure may leave the file empty or zeroed.
        let is_copy = recorded.ends_with('\n') && recorded != found;
        if !is_copy {
            drop(Self(path));
        }
        is_copy
    }
}

impl Drop for RunningMarker {
    fn drop(&mut self) {
        // On failure, the file remains as it does after a crash.
        let _ = fs::remove_file(&self.0);
    }
}

/// Returns a line that a copy changes, but a rename, `chown` or remount doesn't: the file's birth time. Falls back to
/// the inode number, which a copy may get again once the original is deleted.
fn file_id(path: &Path) -> std::io::Result<String> {
    let metadata = fs::metadata(path)?;
    let born = metadata.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    Ok(format!("{}\n", born.map_or(metadata.ino().into(), |time| time.as_nanos())))
}

impl<H: Host> Recovery<'_, H> {
    /// Drops the store's flushes whose files weren't copied, if the WAL still has their entries. Other faults are left
    /// to the inspection.
    pub(super) async fn rewind_copied_store(&self) -> Result<(), store::Error> {
        let names = self.data_dir.disk().list(&self.config.wal_path()).unwrap_or_default();
        let oldest = names.iter().filter_map(|name| name.parse::<SegmentName>().ok()).min();
        let Some(SegmentName { first_index, .. }) = oldest else { return Ok(()) };
        let (dir, scratch, options) =
            (self.data_dir.store(), self.data_dir.temp_checkpoint_path(), self.host.store_options());
        let rewound = threads::spawn_blocking(move || store::backend::rewind(&dir, &scratch, first_index, &options));
        rewound.await.map_err(|error| store::Error::Dir(error.to_string()))?
    }

    /// Accepts the end of the copied WAL, and skips ahead to the store if that is newer. Other faults are left to the
    /// next inspection.
    pub(super) async fn accept_copied_wal(&self, report: &FaultReport) -> Result<(), Error> {
        let dir = self.config.wal_path();
        match Wal::trim_live_copy(&dir, &self.host.wal_options()) {
            Err(error) if error.is_data_loss() => return Ok(()),
            trimmed => trimmed?,
        }
        let (wal, recovered) = self.host.open_wal(&dir)?;
        let applied = self.open_store().await.map(|(store, _)| store.applied()).unwrap_or_default();
        // A single member keeps its term while it runs. A WAL of an earlier term isn't from the same run.
        if applied > recovered.last && recovered.state.is_some_and(|state| state.term == applied.term) {
            consistency::fast_forward(&wal, applied).await.map_err(Error::FastForwardWal)?;
        }
        tracing::warn!(
            reason = report.reason(),
            last_log_index = wal.last().index,
            "the data directory was copied while the member ran; writes made during the copy may be missing"
        );
        Ok(wal.close().await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marker_left_by_crash_is_no_copy_and_is_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = DataDir::open(dir.path()).unwrap();
        for after_power_failure in [None, Some(""), Some("\0\0\0\0")] {
            let marker = RunningMarker::create(&data_dir);
            if let Some(content) = after_power_failure {
                fs::write(&marker.0, content).unwrap();
            }
            assert!(marker.0.exists());
            assert!(!RunningMarker::detect_copy(&data_dir));
            assert!(!marker.0.exists());
        }
    }
}
