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
use crate::changes::{ChunkStore, ChunkStoreError, Name};

/// Backpressure limit: the recorder pauses its watch while more bytes than this await upload.
pub(super) const BYTES_MAX: usize = 16 << 20;

/// Timeout for the final flush. It is shorter than a pod's default termination grace period (30 s).
pub(super) const LAST_LIMIT: Duration = Duration::from_secs(20);

/// An encoded chunk that awaits upload.
pub(super) struct Letter {
    pub(super) name: Name,
    pub(super) bytes: Bytes,
    pub(super) recorded: RecordedTo,
}

/// Uploads chunks one at a time and in order, so that the change log has no gaps. Retries forever.
pub(super) struct Outbox {
    chunk_store: ChunkStore,
    letters: VecDeque<Letter>,
    bytes: usize,
    writing: Option<Writing>,
    backoff: Backoff,
    retry_at: Option<Instant>,
}

type Writing = Pin<Box<dyn Future<Output = Result<(), ChunkStoreError>> + Send>>;

impl Outbox {
    pub(super) fn new(chunk_store: ChunkStore) -> Self {
        Self { chunk_store, letters: VecDeque::new(), bytes: 0, writing: None, backoff: BACKOFF, retry_at: None }
    }

    pub(super) fn push(&mut self, letter: Letter) {
        self.bytes += letter.bytes.len();
        self.letters.push_back(letter);
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.letters.is_empty()
    }

    /// Drives the current upload and returns after each attempt. Stays pending while the queue is empty. Cancel safe.
    pub(super) async fn step(&mut self) -> Result<Letter, ChunkStoreError> {
        let Some(letter) = self.letters.front() else { return future::pending().await };
        if let Some(retry_at) = self.retry_at {
            tokio::time::sleep_until(retry_at).await;
            self.retry_at = None;
        }
        let writing = self.writing.get_or_insert_with(|| {
            let (chunk_store, name, bytes) = (self.chunk_store.clone(), letter.name, letter.bytes.clone());
            Box::pin(async move { chunk_store.write(&name, bytes).await })
        });
        let result = writing.await;
        self.writing = None;
        if let Err(error) = result {
            self.retry_at = Some(Instant::now() + self.backoff.next_delay());
            return Err(error);
        }
        self.backoff.reset();
        let Some(letter) = self.letters.pop_front() else { return future::pending().await };
        self.bytes -= letter.bytes.len();
        Ok(letter)
    }
}
