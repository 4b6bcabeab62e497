//! The memory that all streams of a member share for large revisions.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio_util::task::AbortOnDropHandle;

/// Size of a permit. A semaphore grants at most `u32::MAX` permits at once.
const PERMIT_BYTES: usize = 1 << 10;
/// A client that has stopped reading keeps its reservation. So a stream leaves a queue that hasn't moved for this long.
const MAX_STALL: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub struct Budget {
    free: Arc<Semaphore>,
    total_bytes: usize,
    /// Signals each end of a successful wait.
    granted: watch::Sender<()>,
}

impl Budget {
    pub fn new(total_bytes: usize) -> Self {
        Self {
            free: Arc::new(Semaphore::new(permits(total_bytes) as usize)),
            total_bytes,
            granted: watch::Sender::new(()),
        }
    }

    pub fn total_bytes(&self) -> usize {
        self.total_bytes
    }

    pub fn try_reserve(&self, bytes: usize) -> Option<Reservation> {
        Arc::clone(&self.free).try_acquire_many_owned(permits(bytes)).ok()
    }

    /// Waits until `bytes` are free. Callers are served in order. Returns `None` if the queue has stalled.
    pub async fn reserve(&self, bytes: usize) -> Option<Reservation> {
        let (acquire, granted) = (Arc::clone(&self.free).acquire_many_owned(permits(bytes)), self.granted.clone());
        let mut moves = granted.subscribe();
        // The timeout needs its own task: a connection stops polling a stream whose client doesn't read.
        let task = tokio::spawn(async move {
            tokio::select! {
                biased;
                reservation = acquire => reservation.ok().inspect(|_| granted.send_replace(())),
                () = async { while tokio::time::timeout(MAX_STALL, moves.changed()).await.is_ok() {} } => None,
            }
        });
        AbortOnDropHandle::new(task).await.ok()?
    }
}

/// A part of the [`Budget`], which is freed on drop.
pub type Reservation = OwnedSemaphorePermit;

fn permits(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(PERMIT_BYTES)).unwrap_or(u32::MAX)
}
