//! Reads the log and the store from disk once a day, a little each second, so that damage is found before the data is needed.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_machine::background;
use quorate_store::Store;
use tokio::time::sleep;

/// Time between two checks. A start reads everything too.
const PAUSE: Duration = Duration::from_secs(24 * 3600);
/// Number of bytes that are read at once, and the pause in between.
const PART_BYTES: usize = 8 << 20;
const PACE: Duration = Duration::from_secs(1);
/// Number of times that the disk may fail to read a part of the log before that counts as damaged.
const READS_MAX: u32 = 60;

/// Reads log entries from disk, beginning with an index, up to a number of bytes. Returns the index at which to continue, or `None` at the
/// end.
pub type ReadLog = Arc<dyn Fn(u64, usize) -> Result<Option<u64>, LogDamage> + Send + Sync>;

/// Reason why a part of the log can't be read.
#[derive(Debug, Clone)]
pub struct LogDamage {
    /// Index at which the part begins.
    pub first: u64,
    pub reason: String,
    /// Whether the disk only failed to read the file. Such an error may pass.
    pub may_pass: bool,
}

/// Checks all data every day until the log is damaged. Returns that damage. The store records its own damage. `copy` is the path
/// for a temporary copy of the store.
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

/// Reads the part of the log that begins at `first`. Returns the index at which to continue.
pub async fn read_log_at(read_log: &ReadLog, first: u64) -> Result<Option<u64>, LogDamage> {
    let read = read_log.clone();
    // If the thread can't run, the next check tries again.
    background::run("scrub", move || read(first, PART_BYTES)).await.unwrap_or(Ok(None))
}

async fn scrub_store(store: &Store, copy: &Path) {
    let (begun, copy) = (store.clone(), copy.to_owned());
    let Ok(Ok(mut scrub)) = background::run("scrub", move || begun.scrub(&copy)).await else { return };
    loop {
        let read = background::run("scrub", move || scrub.read(PART_BYTES).map(|has_more| has_more.then_some(scrub)));
        match read.await {
            Ok(Ok(Some(rest))) => scrub = rest,
            // The end, damage, or too little space.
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
    async fn the_log_is_read_in_parts_until_its_end_or_its_damage() {
        // Entry 3 can't be read at first. The disk may recover, but damage doesn't pass.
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
