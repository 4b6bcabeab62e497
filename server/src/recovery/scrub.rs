//! The daily scrub: a rate-limited read of the WAL and the store, to find silent corruption (bit rot) before the data
//! is needed.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_machine::{background, threads};
use quorate_store::Store;
use tokio::time::sleep;

/// Time between scrubs.
pub const SCRUB_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// Time before the first one. A large member starts without reading most of its data.
pub const FIRST_SCRUB_DELAY: Duration = Duration::from_secs(3600);
/// Rate limit of the scrub: one chunk of this size per interval.
const CHUNK_BYTES: usize = 8 << 20;
const CHUNK_INTERVAL: Duration = Duration::from_secs(1);
/// Number of consecutive I/O errors on one WAL chunk after which the scrub reports a fault.
const MAX_READ_ATTEMPTS: u32 = 60;

/// Verifies one WAL chunk, given its first index and a size limit in bytes. Returns the next index, or `None` at the
/// end.
pub type VerifyWal = Arc<dyn Fn(u64, usize) -> Result<Option<u64>, WalFault> + Send + Sync>;

/// Corruption or an I/O error in a WAL chunk.
#[derive(Debug, Clone)]
pub struct WalFault {
    /// First index of the chunk.
    pub first: u64,
    pub reason: String,
    /// True for an I/O error, which may be transient, and false for corruption.
    pub is_transient: bool,
}

/// Scrubs after `delay`, and then daily, until it finds a WAL fault, which it returns. The store records its own corruption. `copy` is the path
/// for a temporary checkpoint.
pub async fn scrub(store: &Store, copy: &Path, verify_wal: &VerifyWal, mut delay: Duration) -> WalFault {
    loop {
        sleep(std::mem::replace(&mut delay, SCRUB_INTERVAL)).await;
        if let Err(fault) = scrub_wal(verify_wal, CHUNK_INTERVAL).await {
            return fault;
        }
        scrub_store(store, copy).await;
    }
}

async fn scrub_wal(verify_wal: &VerifyWal, interval: Duration) -> Result<(), WalFault> {
    let (mut next, mut failures) = (Some(0), 0);
    while let Some(first) = next {
        match verify_wal_chunk(verify_wal, first).await {
            Ok(following) => (next, failures) = (following, 0),
            Err(fault) if !fault.is_transient || failures + 1 == MAX_READ_ATTEMPTS => return Err(fault),
            Err(_) => failures += 1,
        }
        sleep(interval).await;
    }
    Ok(())
}

/// Verifies the WAL chunk that starts at `first`. Returns the next index.
pub async fn verify_wal_chunk(verify_wal: &VerifyWal, first: u64) -> Result<Option<u64>, WalFault> {
    let read = verify_wal.clone();
    // If the thread can't start, leave the rest to the next scrub.
    background::run("scrub", move || read(first, CHUNK_BYTES)).await.unwrap_or(Ok(None))
}

async fn scrub_store(store: &Store, copy: &Path) {
    let (store, copy) = (store.clone(), copy.to_owned());
    let start = move || BlockingDrop(store.scrub(&copy).ok());
    let mut next = background::run("scrub", start).await;
    while let Ok(mut scrub @ BlockingDrop(Some(_))) = next {
        let read = move || {
            // The scrub ends when it has finished, found corruption, or run out of disk space.
            scrub.0.take_if(|scrub| !matches!(scrub.read(CHUNK_BYTES), Ok(true)));
            scrub
        };
        next = background::run("scrub", read).await;
        sleep(CHUNK_INTERVAL).await;
    }
}

/// Keeps a cancelled task from dropping the value on a runtime thread. Dropping a scrub deletes its checkpoint.
struct BlockingDrop<T: Send + 'static>(Option<T>);

impl<T: Send + 'static> Drop for BlockingDrop<T> {
    fn drop(&mut self) {
        if let Some(value) = self.0.take() {
            threads::clean_up(move || drop(value));
        }
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    #[tokio::test]
    async fn wal_scrub_retries_io_errors_but_stops_at_corruption() {
        // Reading entry 3 fails `failures` times. Only I/O errors are retried.
        for (is_transient, failures, attempts, is_faulty) in [
            (true, 0, 1, false),
            (true, MAX_READ_ATTEMPTS - 1, MAX_READ_ATTEMPTS, false),
            (true, MAX_READ_ATTEMPTS, MAX_READ_ATTEMPTS, true),
            (false, 1, 1, true),
        ] {
            let reads = Arc::new(Mutex::new(Vec::new()));
            let recorded = reads.clone();
            let verify_wal: VerifyWal = Arc::new(move |first, _| {
                let mut recorded = recorded.lock();
                recorded.push(first);
                let failed = recorded.iter().filter(|read| **read == 3).count();
                match first {
                    3 if failed <= failures as usize => {
                        Err(WalFault { first, reason: "damaged".to_owned(), is_transient })
                    }
                    _ => Ok((first < 5).then_some(first + 1)),
                }
            });
            assert_eq!(scrub_wal(&verify_wal, Duration::ZERO).await.is_err(), is_faulty);
            let mut reads = reads.lock();
            assert_eq!(reads.iter().filter(|read| **read == 3).count(), attempts as usize);
            reads.dedup();
            let last = if is_faulty { 3 } else { 5 };
            assert_eq!(*reads, (0..=last).collect::<Vec<_>>());
        }
    }

    #[tokio::test]
    async fn value_is_not_dropped_on_runtime_thread() {
        struct Reporter(tokio::sync::mpsc::Sender<std::thread::ThreadId>);
        impl Drop for Reporter {
            fn drop(&mut self) {
                self.0.try_send(std::thread::current().id()).unwrap();
            }
        }
        let (sender, mut dropped_on) = tokio::sync::mpsc::channel(1);
        drop(BlockingDrop(Some(Reporter(sender))));
        assert_ne!(dropped_on.recv().await.unwrap(), std::thread::current().id());
    }
}
