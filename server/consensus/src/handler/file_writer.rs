//! Writes the files of an incoming snapshot. Writes and fsyncs run on blocking threads while the next chunks arrive.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_machine::disk::{Disk, File};
use quorate_machine::threads;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::storage::checkpoint::blocking;

/// Bytes written between two fsyncs. A larger fsync would stall WAL fsyncs on the same disk.
const SYNC_BYTES: usize = 4 << 20;
/// An fsync waits for the previous one until that has run this long. Otherwise the disk's latency would limit the
/// transfer.
const OVERLAP_DELAY: Duration = Duration::from_millis(30);
const MAX_OVERLAPPING_SYNCS: u32 = 8;

/// Limits the unsynced data of one transfer, across its files.
pub struct SyncLimiter {
    unsynced_bytes: usize,
    last_sync: Instant,
    permits: Arc<Semaphore>,
}

impl SyncLimiter {
    pub fn new() -> Self {
        Self {
            unsynced_bytes: 0,
            last_sync: Instant::now(),
            permits: Arc::new(Semaphore::new(MAX_OVERLAPPING_SYNCS as usize)),
        }
    }

    /// Records a write. If an fsync is due, waits until it may start, and returns a permit to hold while it runs.
    async fn after_write(&mut self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.unsynced_bytes += bytes;
        if self.unsynced_bytes < SYNC_BYTES {
            return None;
        }
        self.unsynced_bytes = 0;
        let all_done = self.permits.acquire_many(MAX_OVERLAPPING_SYNCS);
        drop(tokio::time::timeout_at(self.last_sync + OVERLAP_DELAY, all_done).await);
        let permit = self.permits.clone().acquire_owned().await.ok();
        self.last_sync = Instant::now();
        permit
    }
}

type Task = threads::Task<io::Result<()>>;

pub struct FileWriter {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    file: Arc<dyn File>,
    /// End offset of the writes issued so far.
    pub offset: u64,
    writing: Option<Task>,
    /// All fsyncs so far. The kernel reports an error to only one of them.
    syncs: Vec<Task>,
}

impl FileWriter {
    pub async fn create(disk: Arc<dyn Disk>, path: PathBuf) -> io::Result<Self> {
        blocking(move || {
            Ok(Self { file: disk.create(&path)?, disk, path, offset: 0, writing: None, syncs: Vec::new() })
        })
        .await
    }

    pub async fn write(&mut self, chunk: Bytes, limiter: &mut SyncLimiter) -> io::Result<()> {
        self.flush().await?;
        let (file, offset, bytes) = (self.file.clone(), self.offset, chunk.len());
        self.offset += bytes as u64;
        self.writing = Some(threads::spawn_blocking(move || file.write_all_at(&chunk, offset)));
        if let Some(permit) = limiter.after_write(bytes).await {
            self.flush().await?;
            let file = self.file.clone();
            self.syncs.push(threads::spawn_blocking(move || {
                let _permit = permit;
                file.sync_data()
            }));
        }
        Ok(())
    }

    /// Waits for the last write.
    pub async fn flush(&mut self) -> io::Result<()> {
        let Some(writing) = self.writing.take() else { return Ok(()) };
        writing.await?
    }

    /// Makes the content durable, and then gives the file its final name.
    pub async fn persist(mut self, path: PathBuf) -> io::Result<()> {
        self.flush().await?;
        for sync in self.syncs.drain(..) {
            sync.await??;
        }
        blocking(move || {
            self.file.sync_all()?;
            self.disk.rename(&self.path, &path)
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn fsync_waits_for_quick_predecessor() {
        let (mut limiter, started) = (SyncLimiter::new(), Instant::now());
        assert!(limiter.after_write(SYNC_BYTES - 1).await.is_none());
        let first = limiter.after_write(1).await.unwrap();
        tokio::spawn(async move {
            tokio::time::sleep(OVERLAP_DELAY / 2).await;
            drop(first);
        });
        assert!(limiter.after_write(SYNC_BYTES).await.is_some());
        assert_eq!(started.elapsed(), OVERLAP_DELAY / 2);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_fsyncs_overlap_up_to_limit() {
        let (mut limiter, started, mut running) = (SyncLimiter::new(), Instant::now(), Vec::new());
        for overlaps in 0..MAX_OVERLAPPING_SYNCS {
            running.push(limiter.after_write(SYNC_BYTES).await.unwrap());
            assert_eq!(started.elapsed(), overlaps * OVERLAP_DELAY);
        }
        assert!(tokio::time::timeout(100 * OVERLAP_DELAY, limiter.after_write(SYNC_BYTES)).await.is_err());
    }
}
