//! Checks that the store has a backup for the recorded changes to continue. A user or a lifecycle rule may delete it.

use std::convert::Infallible;
use std::time::Duration;

use jiff::Timestamp;

use super::status::RecorderMonitor;
use crate::changes::ChunkStore;

const INTERVAL: Duration = Duration::from_secs(60);

/// Reads the manifests again only if the known one is gone. The uploads report a store that fails.
pub(super) async fn check_forever(chunk_store: ChunkStore, monitor: RecorderMonitor) -> Infallible {
    let mut known = None;
    loop {
        let (started, is_gone) = match &known {
            Some(manifest) => (Timestamp::now(), chunk_store.is_missing(manifest).await),
            None => (Timestamp::now(), true),
        };
        if is_gone && let Ok(found) = chunk_store.newest_backup(i64::MAX).await {
            monitor.on_backup_search(found.as_ref().map(|(revision, _)| *revision), started);
            known = found.map(|(_, manifest)| manifest);
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use object_store::memory::InMemory;

    use super::*;
    use crate::catalogue;
    use crate::monitor::Monitor;

    #[tokio::test(start_paused = true)]
    async fn deletion_of_the_last_backup_is_reported() {
        let (store, monitor) = (Arc::new(InMemory::new()), RecorderMonitor::default());
        tokio::spawn(check_forever(ChunkStore::new(store.clone(), 0xc1), monitor.clone()));
        let lacks_backup = async || {
            tokio::time::sleep(INTERVAL * 2).await;
            assert_eq!(monitor.status().trouble.is_some(), monitor.status().no_backup_at.is_some());
            monitor.status().no_backup_at.is_some()
        };
        catalogue::tests::add(&store, "c2", 3, 10).await;
        assert!(lacks_backup().await);
        let older = catalogue::tests::add(&store, "c1", 2, 10).await;
        let newer = catalogue::tests::add(&store, "c1", 1, 20).await;
        for backup in [newer, older] {
            assert!(!lacks_backup().await);
            catalogue::delete(&*store, &backup.id).await.unwrap();
        }
        assert!(lacks_backup().await);
    }

    #[tokio::test(start_paused = true)]
    async fn backup_that_was_uploading_when_the_log_began_is_followed_by_a_gap() {
        for (revision, expected) in [(31, Some((31, 32))), (32, None)] {
            let (store, monitor) = (Arc::new(InMemory::new()), RecorderMonitor::default());
            tokio::spawn(check_forever(ChunkStore::new(store.clone(), 0xc1), monitor.clone()));
            monitor.on_log_start(32, None);
            tokio::time::sleep(INTERVAL * 2).await;
            catalogue::tests::add(&store, "c1", 0, revision).await;
            tokio::time::sleep(INTERVAL * 2).await;
            let restarted = RecorderMonitor::default();
            restarted.on_log_start(32, Some(revision));
            let gaps = [monitor, restarted].map(|one| one.status().gap.map(|gap| (gap.after, gap.resumed_at)));
            assert_eq!(gaps, [expected; 2]);
        }
    }
}
