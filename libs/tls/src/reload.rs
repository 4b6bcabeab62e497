//! Certificate rotation without a restart (hot reload): rebuilds a value, such as a TLS configuration, when the files
//! it was loaded from change.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::Error;

/// Delay before a failed load is retried, if the files haven't changed.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Inode, size and modification time of a file. They show whether it was replaced or rewritten.
type FileStamp = Option<(u64, u64, i64, i64)>;

pub struct Reloading<T> {
    files: Vec<PathBuf>,
    load: Box<dyn Fn() -> Result<T, Error> + Send + Sync>,
    value: Mutex<Arc<T>>,
    /// Locked during a check, so that a hung disk holds only one thread.
    last: Arc<tokio::sync::Mutex<LastLoad>>,
}

struct LastLoad {
    /// Inode, size and modification time of each file at the last load attempt.
    last_stamps: Vec<FileStamp>,
    /// Time of the last load, if it failed. The value is then stale.
    failed_at: Option<Instant>,
}

impl<T: Send + Sync + 'static> Reloading<T> {
    pub fn new(
        files: Vec<PathBuf>,
        load: impl Fn() -> Result<T, Error> + Send + Sync + 'static,
    ) -> Result<Arc<Self>, Error> {
        let last_stamps = stamps(&files);
        let last = Arc::new(tokio::sync::Mutex::new(LastLoad { last_stamps, failed_at: None }));
        let value = Mutex::new(Arc::new(load()?));
        Ok(Arc::new(Self { files, load: Box::new(load), value, last }))
    }

    /// Reloads the value if the files changed. If loading fails, returns the last good value.
    ///
    /// Waits for a slow disk, because the files may revoke a certificate.
    pub async fn current(self: &Arc<Self>) -> Arc<T> {
        let (mut last, this) = (self.last.clone().lock_owned().await, self.clone());
        // Fails only during the runtime's shutdown.
        let _ = tokio::task::spawn_blocking(move || this.check(&mut last)).await;
        self.value.lock().clone()
    }

    fn check(&self, last: &mut LastLoad) {
        let now = stamps(&self.files);
        let have_changed = last.last_stamps != now;
        // Retry a failed load even if the files look unchanged. Fixing a file's permissions doesn't change its inode,
        // size or modification time.
        if have_changed || last.failed_at.is_some_and(|failed| failed.elapsed() >= RETRY_INTERVAL) {
            last.last_stamps = now;
            let loaded = (self.load)();
            last.failed_at = loaded.is_err().then(Instant::now);
            match loaded {
                Ok(loaded) => {
                    tracing::info!(files = ?self.files, "loaded changed certificate files");
                    *self.value.lock() = Arc::new(loaded);
                }
                Err(error) if have_changed => tracing::warn!(
                    error = &error as &dyn std::error::Error,
                    "failed to load changed certificate files; the previous ones stay in use"
                ),
                Err(_) => {}
            }
        }
    }
}

fn stamps(files: &[PathBuf]) -> Vec<FileStamp> {
    files
        .iter()
        .map(|file| {
            let meta = fs::metadata(file).ok()?;
            Some((meta.ino(), meta.len(), meta.mtime(), meta.mtime_nsec()))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    fn load_number(path: &std::path::Path) -> Result<Arc<Reloading<u32>>, Error> {
        let own = path.to_owned();
        Reloading::new(vec![path.to_owned()], move || {
            let failed = |source| Error::Read { path: own.clone(), source };
            let text = fs::read_to_string(&own).map_err(failed)?;
            text.parse().map_err(|error| failed(std::io::Error::other(error)))
        })
    }

    #[tokio::test(start_paused = true)]
    async fn reloads_changed_file_and_keeps_last_value_if_invalid() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        assert!(load_number(&path).is_err());
        fs::write(&path, "1").unwrap();
        let loaded = load_number(&path).unwrap();
        assert_eq!(*loaded.current().await, 1);
        for (text, expected) in [("22", 22), ("half", 22), ("", 22), ("333", 333)] {
            fs::write(&path, text).unwrap();
            assert_eq!((*loaded.current().await, *loaded.current().await), (expected, expected), "{text:?}");
        }
        // Replace the file by another one with the same size.
        let new = dir.path().join("new");
        fs::write(&new, "444").unwrap();
        fs::rename(&new, &path).unwrap();
        assert_eq!(*loaded.current().await, 444);
        fs::remove_file(&path).unwrap();
        assert_eq!(*loaded.current().await, 444);
    }

    /// A load can fail transiently: a new file may have the wrong owner at first, or the process may be out of file
    /// descriptors.
    #[tokio::test(start_paused = true)]
    async fn failed_load_is_retried_without_file_change() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        fs::write(&path, "1").unwrap();
        let is_readable = Arc::new(AtomicBool::new(true));
        let (own, may_read) = (path.clone(), is_readable.clone());
        let loaded = Reloading::new(vec![path.clone()], move || {
            let failed = |source| Error::Read { path: own.clone(), source };
            let refused = || failed(std::io::ErrorKind::PermissionDenied.into());
            may_read.load(Ordering::Relaxed).then_some(()).ok_or_else(refused)?;
            fs::read_to_string(&own).map_err(failed)
        });
        let loaded = loaded.unwrap();
        is_readable.store(false, Ordering::Relaxed);
        fs::write(&path, "22").unwrap();
        assert_eq!((loaded.current().await.as_str(), loaded.current().await.as_str()), ("1", "1"));
        is_readable.store(true, Ordering::Relaxed);
        loaded.last.lock().await.failed_at = Instant::now().checked_sub(RETRY_INTERVAL);
        assert_eq!(loaded.current().await.as_str(), "22");
    }

    #[tokio::test]
    async fn slow_load_delays_handshake_but_not_runtime() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let (values, receiver) = std::sync::mpsc::sync_channel(1);
        let receiver = Mutex::new(receiver);
        values.send(1).unwrap();
        let loaded = Reloading::new(vec![file.path().to_owned()], move || Ok(receiver.lock().recv().unwrap())).unwrap();
        fs::write(&file, "changed").unwrap();
        assert!(tokio::time::timeout(Duration::from_secs(1), loaded.current()).await.is_err());
        values.send(2).unwrap();
        assert_eq!(*loaded.current().await, 2);
    }
}
