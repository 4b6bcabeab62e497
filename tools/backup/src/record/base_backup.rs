//! Checks that the store has a backup, and all recorded changes after it. A user or a lifecycle rule may delete them.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use jiff::Timestamp;
use object_store::path::Path;
use tokio::time::{Instant, sleep};

use super::status::{Gap, RecorderMonitor};
use crate::changes::{ChunkName, ChunkStore, ChunkStoreError, StoredChunk};
use crate::monitor::Monitor;

const INTERVAL: Duration = Duration::from_secs(60);
/// While a backup is missing, the recorder looks for new ones this often, so that it soon stops reporting trouble.
const SEARCH_INTERVAL: Duration = Duration::from_secs(2);
/// In a large store, it pauses this many times as long as the search took.
const SEARCH_PAUSE_FACTOR: u32 = 10;
/// A listing takes a request for each thousand chunks.
const LISTING_INTERVAL: Duration = Duration::from_secs(3600);

const NO_BACKUP: &str = "this timeline has no backup of its own yet, so take one";
const NO_CHANGES: &str = "the store lacks changes after the newest backup";
const NO_NEW_BACKUP: &str =
    "the cluster has gone back to an earlier revision, and its changes can't be restored without a new backup";

/// The oldest objects that a restore needed at the last listing. Expiry takes those first.
struct Base {
    listed: Instant,
    revision: i64,
    manifest: Path,
    /// `None` if nothing was recorded after the backup.
    first_chunk: Option<Path>,
}

/// The uploads report a store that fails.
pub(super) async fn check_forever(chunk_store: ChunkStore, monitor: RecorderMonitor) -> Infallible {
    let mut base: Option<Base> = None;
    loop {
        if let Some(known) = &base
            && known.is_outdated(&chunk_store, &monitor).await
        {
            base = None;
        }
        let mut known_backups = None;
        if base.is_none() {
            known_backups = chunk_store.backup_summary().await.ok();
            base = check(&chunk_store, &monitor).await.ok().flatten();
        }
        tokio::select! {
            () = sleep(INTERVAL) => {}
            () = monitor.resumed() => base = None,
            () = new_backup(&chunk_store, known_backups), if base.is_none() => {}
        }
    }
}

/// Completes when the store's backups differ from `known`.
async fn new_backup(chunk_store: &ChunkStore, known: Option<(usize, Option<Timestamp>)>) {
    let mut pause = SEARCH_INTERVAL;
    loop {
        sleep(pause).await;
        let started = Instant::now();
        if chunk_store.backup_summary().await.is_ok_and(|found| Some(found) != known) {
            return;
        }
        pause = SEARCH_INTERVAL.max(started.elapsed() * SEARCH_PAUSE_FACTOR);
    }
}

impl Base {
    async fn is_outdated(&self, chunk_store: &ChunkStore, monitor: &RecorderMonitor) -> bool {
        self.listed.elapsed() >= LISTING_INTERVAL
            || chunk_store.is_missing(&self.manifest).await
            || match &self.first_chunk {
                Some(chunk) => chunk_store.is_missing(chunk).await,
                None => recorded_revision(monitor) > self.revision,
            }
    }
}

fn recorded_revision(monitor: &RecorderMonitor) -> i64 {
    monitor.status().recorded_to.map_or(0, |recorded| recorded.revision)
}

async fn check(chunk_store: &ChunkStore, monitor: &RecorderMonitor) -> Result<Option<Base>, ChunkStoreError> {
    let (started, recorded) = (Timestamp::now(), recorded_revision(monitor));
    let Some((revision, manifest)) = chunk_store.newest_backup().await? else {
        match chunk_store.period().await?.since {
            // A backup wouldn't count yet.
            Some(rollback) if started < rollback.time => {}
            Some(_) => monitor.on_backup_search(Some((started, NO_NEW_BACKUP))),
            None => monitor.on_backup_search(Some((started, NO_BACKUP))),
        }
        return Ok(None);
    };
    let (mut ranges, mut first) = (Ranges::default(), None::<ChunkName>);
    if recorded > revision {
        let listing = chunk_store.for_each_current(|StoredChunk { name, .. }| {
            if name.last_complete() > revision.max(name.after) {
                ranges.add(name.after, name.last_complete());
                first = Some(first.map_or(name, |first| first.min(name)));
            }
        });
        listing.await?;
    }
    let resumed_at = ranges.start_of(recorded);
    // A later backup's retention may have deleted the chunks during the listing.
    if revision < resumed_at && chunk_store.newest_backup().await?.is_none_or(|newest| newest.0 < resumed_at) {
        monitor.on_missing_changes(Gap { after: ranges.end_of(revision), resumed_at, why: NO_CHANGES.to_owned() });
        // The operator takes a gap for covered if its last backup is later, but that backup may be gone.
        monitor.on_backup_search(Some((started, NO_CHANGES)));
        return Ok(None);
    }
    monitor.on_backup_search(None);
    let first_chunk = first.map(|name| chunk_store.path(&name));
    Ok(Some(Base { listed: Instant::now(), revision, manifest, first_chunk }))
}

/// Disjoint ranges of recorded revisions, as `after` and `last`. Adjacent ones are merged, so they are few.
#[derive(Default)]
struct Ranges(BTreeMap<i64, i64>);

impl Ranges {
    fn add(&mut self, mut after: i64, mut last: i64) {
        while let Some((&start, &end)) = self.0.range(..=last).next_back().filter(|(_, end)| **end >= after) {
            self.0.remove(&start);
            (after, last) = (after.min(start), last.max(end));
        }
        self.0.insert(after, last);
    }

    fn around(&self, revision: i64) -> (i64, i64) {
        let range = self.0.range(..=revision).next_back().filter(|(_, last)| **last >= revision);
        range.map_or((revision, revision), |(after, last)| (*after, *last))
    }

    fn start_of(&self, revision: i64) -> i64 {
        self.around(revision).0
    }

    fn end_of(&self, revision: i64) -> i64 {
        self.around(revision).1
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use object_store::ObjectStoreExt;
    use object_store::memory::InMemory;

    use super::*;
    use crate::catalogue;
    use crate::record::status::RecordedTo;

    struct Checked {
        store: Arc<InMemory>,
        chunk_store: ChunkStore,
        monitor: RecorderMonitor,
    }

    impl Checked {
        fn start() -> Self {
            let (store, monitor) = (Arc::new(InMemory::new()), RecorderMonitor::default());
            let chunk_store = ChunkStore::new(store.clone(), 0xc1);
            tokio::spawn(check_forever(chunk_store.clone(), monitor.clone()));
            Self { store, chunk_store, monitor }
        }

        async fn record(&self, after: i64, last: i64) -> Path {
            let name = ChunkName { after, first_sub: 0, last, unfinished: false, sha256: [0; 8] };
            self.chunk_store.write(&name, "".into()).await.unwrap();
            self.monitor.on_uploaded(RecordedTo { revision: last, time: None }, 0);
            self.chunk_store.path(&name)
        }

        async fn gap_after(&self, time: Duration) -> Option<(i64, i64)> {
            tokio::time::sleep(time + INTERVAL).await;
            self.monitor.status().gap.map(|gap| (gap.after, gap.resumed_at))
        }

        async fn lacks_backup(&self) -> bool {
            tokio::time::sleep(INTERVAL * 2).await;
            let status = self.monitor.status();
            assert_eq!(status.trouble.is_some(), status.no_backup_at.is_some());
            status.no_backup_at.is_some()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn deletion_of_the_last_backup_is_reported() {
        let checked = Checked::start();
        catalogue::tests::add(&checked.store, "c2", 3, 10).await;
        assert!(checked.lacks_backup().await);
        let older = catalogue::tests::add(&checked.store, "c1", 2, 10).await;
        let newer = catalogue::tests::add(&checked.store, "c1", 1, 20).await;
        for backup in [newer, older] {
            assert!(!checked.lacks_backup().await);
            catalogue::delete(&*checked.store, &backup.id).await.unwrap();
        }
        assert!(checked.lacks_backup().await);
    }

    #[tokio::test(start_paused = true)]
    async fn first_backup_ends_the_trouble_within_seconds() {
        let checked = Checked::start();
        sleep(Duration::from_secs(5)).await;
        assert_eq!(checked.monitor.status().trouble.as_deref(), Some(NO_BACKUP));
        catalogue::tests::add(&checked.store, "c1", 0, 10).await;
        sleep(Duration::from_secs(3)).await;
        assert_eq!(checked.monitor.status().trouble, None);
    }

    #[tokio::test(start_paused = true)]
    async fn backup_is_requested_only_after_the_time_of_a_rollback() {
        for (seconds, expected) in [(50, false), (-1, true)] {
            let checked = Checked::start();
            let time = Timestamp::now() + jiff::SignedDuration::from_secs(seconds);
            checked.chunk_store.write_rollback(time, 5).await.unwrap();
            assert_eq!(checked.lacks_backup().await, expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn backup_that_was_uploading_when_the_log_began_is_followed_by_a_gap() {
        for (revision, expected) in [(31, Some((31, 32))), (32, None)] {
            let checked = Checked::start();
            checked.monitor.on_resumed(32, RecordedTo { revision: 32, time: None });
            assert_eq!(checked.gap_after(INTERVAL).await, None);
            catalogue::tests::add(&checked.store, "c1", 0, revision).await;
            assert_eq!(checked.gap_after(INTERVAL).await, expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn deleted_chunk_is_a_gap_if_the_newest_backup_needs_it() {
        for (deleted, delay, expected) in
            [(0, LISTING_INTERVAL, None), (1, INTERVAL, Some((10, 12))), (2, LISTING_INTERVAL, Some((12, 15)))]
        {
            let (checked, mut chunks) = (Checked::start(), Vec::new());
            catalogue::tests::add(&checked.store, "c1", 0, 10).await;
            for (after, last) in [(5, 8), (8, 12), (12, 15), (15, 17), (16, 20)] {
                chunks.push(checked.record(after, last).await);
            }
            assert_eq!(checked.gap_after(INTERVAL).await, None);
            checked.store.delete(&chunks[deleted]).await.unwrap();
            assert_eq!(checked.gap_after(delay).await, expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn gap_of_an_earlier_recorder_is_reported_again() {
        let checked = Checked::start();
        catalogue::tests::add(&checked.store, "c1", 1, 10).await;
        checked.record(10, 12).await;
        checked.record(15, 20).await;
        assert_eq!(checked.gap_after(INTERVAL).await, Some((12, 15)));
        assert!(checked.lacks_backup().await);
        catalogue::tests::add(&checked.store, "c1", 0, 15).await;
        assert!(!checked.lacks_backup().await);
    }

    #[test]
    fn ranges_merge_in_any_order() {
        let mut ranges = Ranges::default();
        [(7, 9), (1, 3), (12, 13), (4, 5), (3, 8)].into_iter().for_each(|(after, last)| ranges.add(after, last));
        assert_eq!(ranges.0, [(1, 9), (12, 13)].into());
        assert_eq!([9, 10, 13].map(|revision| ranges.start_of(revision)), [1, 10, 12]);
    }
}
