//! The daily scrub: a rate-limited read of the WAL and the store, to find corruption before the data is needed.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_machine::background;
use quorate_store::Store;
use tokio::time::sleep;

/// Time between scrubs, and before the first one, since startup also reads all data.
const PAUSE: Duration = Duration::from_secs(24 * 3600);
/// Rate limit of the scrub: one chunk of this size per interval.
const PART_BYTES: usize = 8 << 20;
const PACE: Duration = Duration::from_secs(1);
/// Number of consecutive I/O errors on one WAL chunk after which the scrub reports a fault.
const READS_MAX: u32 = 60;

/// Verifies one WAL chunk, given its first index and a size limit in bytes. Returns the next index, or `None` at the
/// end.
pub type ReadLog = Arc<dyn Fn(u64, usize) -> Result<Option<u64>, LogDamage> + Send + Sync>;

/// Corruption or an I/O error in a WAL chunk.
#[derive(Debug, Clone)]
pub struct LogDamage {
    /// First index of the chunk.
    pub first: u64,
    pub reason: String,
    /// True for an I/O error, which may be transient, and false for corruption.
    pub may_pass: bool,
}

/// Scrubs daily until it finds a WAL fault, which it returns. The store records its own corruption. `copy` is the path
/// for a temporary checkpoint.
pub async fn scrub(store: &Store, copy: &Path, read_log: &ReadLog) -> LogDamage {
    loop {
        sleep(PAUSE).await;
        if let Err(damage) = scrub_log(read_log, PACE).await {
            return damage;
        }
        scrub_store(store, copy).await;
    }
}

async fn scrub_log(read_log: &ReadLog, pace: Duration) -> Result<(), LogDamage> {
    let (mut next, mut failures) = (Some(0), 0);
    while let Some(first) = next {
        match read_log_at(read_log, first).await {
            Ok(following) => (next, failures) = (following, 0),
            Err(damage) if !damage.may_pass || failures + 1 == READS_MAX => return Err(damage),
            Err(_) => failures += 1,
        }
        sleep(pace).await;
    }
    Ok(())
}

/// Verifies the WAL chunk that starts at `first`. Returns the next index.
pub async fn read_log_at(read_log: &ReadLog, first: u64) -> Result<Option<u64>, LogDamage> {
    let read = read_log.clone();
    // If the thread can't start, leave the rest to the next scrub.
    background::run("scrub", move || read(first, PART_BYTES)).await.unwrap_or(Ok(None))
}

async fn scrub_store(store: &Store, copy: &Path) {
    let (begun, copy) = (store.clone(), copy.to_owned());
    let Ok(Ok(mut scrub)) = background::run("scrub", move || begun.scrub(&copy)).await else { return };
    loop {
        let read = background::run("scrub", move || scrub.read(PART_BYTES).map(|has_more| has_more.then_some(scrub)));
        match read.await {
            Ok(Ok(Some(rest))) => scrub = rest,
            // The scrub has finished, found corruption, or run out of disk space.
            _ => return,
        }
        sleep(PACE).await;
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    #[tokio::test]
    async fn wal_scrub_retries_io_errors_but_stops_at_corruption() {
        // Reading entry 3 fails `failures` times. Only I/O errors are retried.
        for (may_pass, failures, attempts, is_damaged) in [
            (true, 0, 1, false),
            (true, READS_MAX - 1, READS_MAX, false),
            (true, READS_MAX, READS_MAX, true),
            (false, 1, 1, true),
        ] {
            let reads = Arc::new(Mutex::new(Vec::new()));
            let seen = reads.clone();
            let read_log: ReadLog = Arc::new(move |first, _| {
                let mut seen = seen.lock();
                seen.push(first);
                let failed = seen.iter().filter(|read| **read == 3).count();
                match first {
                    3 if failed <= failures as usize => {
                        Err(LogDamage { first, reason: "damaged".to_owned(), may_pass })
                    }
                    _ => Ok((first < 5).then_some(first + 1)),
                }
            });
            assert_eq!(scrub_log(&read_log, Duration::ZERO).await.is_err(), is_damaged);
            let mut reads = reads.lock();
            assert_eq!(reads.iter().filter(|read| **read == 3).count(), attempts as usize);
            reads.dedup();
            let last = if is_damaged { 3 } else { 5 };
            assert_eq!(*reads, (0..=last).collect::<Vec<_>>());
        }
    }
}
