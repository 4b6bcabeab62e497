//! The recorder's upload queue.

use std::collections::VecDeque;
use std::future;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use quorate_backoff::Backoff;
use tokio::time::Instant;

use super::BACKOFF;
use super::status::RecordedTo;
use crate::changes::{ChunkName, ChunkStore, ChunkStoreError};

/// Backpressure limit: the recorder pauses its watch while more bytes than this await upload.
pub(super) const BYTES_MAX: usize = 16 << 20;

/// Timeout for the final flush. It is shorter than a pod's default termination grace period (30 s).
pub(super) const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(20);

/// An encoded chunk that awaits upload.
pub(super) struct PendingChunk {
    pub(super) name: ChunkName,
    pub(super) bytes: Bytes,
    pub(super) recorded: RecordedTo,
}

/// Uploads chunks one at a time and in order, so that the change log has no gaps. Retries forever.
pub(super) struct UploadQueue {
    chunk_store: ChunkStore,
    chunks: VecDeque<PendingChunk>,
    bytes: usize,
    upload: Option<UploadFuture>,
    backoff: Backoff,
    retry_at: Option<Instant>,
}

type UploadFuture = Pin<Box<dyn Future<Output = Result<(), ChunkStoreError>> + Send>>;

impl UploadQueue {
    pub(super) fn new(chunk_store: ChunkStore) -> Self {
        Self { chunk_store, chunks: VecDeque::new(), bytes: 0, upload: None, backoff: BACKOFF, retry_at: None }
    }

    pub(super) fn push(&mut self, chunk: PendingChunk) {
        self.bytes += chunk.bytes.len();
        self.chunks.push_back(chunk);
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    /// Drives the current upload and returns after each attempt. Stays pending while the queue is empty. Cancel safe.
    pub(super) async fn upload_next(&mut self) -> Result<PendingChunk, ChunkStoreError> {
        let Some(chunk) = self.chunks.front() else { return future::pending().await };
        if let Some(retry_at) = self.retry_at {
            tokio::time::sleep_until(retry_at).await;
            self.retry_at = None;
        }
        let upload = self.upload.get_or_insert_with(|| {
            let (chunk_store, name, bytes) = (self.chunk_store.clone(), chunk.name, chunk.bytes.clone());
            Box::pin(async move { chunk_store.write(&name, bytes).await })
        });
        let result = upload.await;
        self.upload = None;
        if let Err(error) = result {
            self.retry_at = Some(Instant::now() + self.backoff.next_delay());
            return Err(error);
        }
        self.backoff.reset();
        let Some(chunk) = self.chunks.pop_front() else { return future::pending().await };
        self.bytes -= chunk.bytes.len();
        Ok(chunk)
    }
}
