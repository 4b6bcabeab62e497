//! Checks whether a member's log and store belong together.
//!
//! Log entries are deleted only after the store has flushed them. So the store's last entry is in the log, or directly before its first
//! entry. The log can lack it for three reasons:
//! - A crash has interrupted the installation of a snapshot between its two steps, which the store has recorded.
//! - The log never had the entry. It was applied because a quorum of the other members had it on disk, while this member's log waited for
//!   its disk. The store has recorded how much the log had by then. After that point, the log may have truncated entries, which come back
//!   at a start.
//! - The log has lost its end.

use std::io;
use std::path::Path;

use quorate_format::position::Position;
use quorate_store::Store;
use quorate_wal::{Wal, receipt};

use super::Error;

/// Makes the log continue after the store's last entry, if the log lacks this entry although no disk has lost anything. Returns an error if
/// log and store don't fit together; it names `folder`, the member's data directory.
pub async fn ensure(wal: &Wal, store: &Store, folder: &Path) -> Result<(), Error> {
    let (purged, last, applied) = (wal.purged(), wal.last(), store.applied());
    if applied.index < purged.index {
        return Err(Error::StoreTooOld { folder: folder.to_owned(), applied: applied.index, first: purged.index + 1 });
    }
    if applied.index == purged.index || wal.term_of(applied.index) == Some(applied.term) {
        return Ok(());
    }
    if !has_waited(wal, store)? && store.installed()? != Some(applied) {
        return Err(Error::LogBehindStore { folder: folder.to_owned(), last: last.index, applied: applied.index });
    }
    tracing::info!(%last, %applied, "the log continues after the last entry that the store has applied");
    follow(wal, applied).await.map_err(Error::FollowStore)
}

/// Returns whether the log still has all entries that it had when the store applied its last one.
fn has_waited(wal: &Wal, store: &Store) -> Result<bool, Error> {
    let logged = store.logged()?;
    // The store may not know the terms of old entries.
    let is_same = || store.term_of(logged).is_none_or(|term| wal.term_of(logged) == Some(term));
    Ok(logged <= wal.purged().index || logged <= wal.last().index && is_same())
}

async fn follow(wal: &Wal, applied: Position) -> io::Result<()> {
    let (done, purged) = receipt();
    wal.purge_through(applied, done).await.map_err(io::Error::other)?;
    purged.await
}

#[cfg(test)]
mod tests {
    use quorate_store::{self as store, Writer, apply};
    use quorate_wal::{self as wal, Entry, EntryKind};

    use super::*;

    async fn append(wal: &Wal, term: u64, index: u64) {
        let entry = Entry { kind: EntryKind::Normal, position: Position::new(term, index), data: Default::default() };
        let (done, appended) = receipt();
        wal.append(vec![entry], done).await.unwrap();
        appended.await.unwrap();
    }

    async fn log_through(dir: &Path, last: u64) -> Wal {
        let wal = Wal::create(dir, wal::Metadata { node_id: 1, cluster_id: 1 }, wal::Options::default()).unwrap();
        for index in 1..=last {
            append(&wal, 1, index).await;
        }
        wal
    }

    fn store_at(dir: &Path, position: Position) -> (Store, Writer) {
        let (store, mut writer) = Store::open(dir, store::Options::default()).unwrap();
        writer.apply(vec![apply::Entry { position, payload: apply::Payload::Blank }]).unwrap();
        (store, writer)
    }

    /// A replaced leader may be killed while it installs a snapshot from its successor. Then its log still has entries that the snapshot
    /// has replaced.
    #[tokio::test]
    async fn a_log_whose_entries_a_snapshot_has_replaced_continues_after_the_snapshot() {
        let folder = tempfile::tempdir().unwrap();
        let place = |name: &str| folder.path().join(name);
        let wal = log_through(&place("wal"), 9).await;
        let snapshot = Position::new(2, 6);
        let (successor, _writer) = store_at(&place("successor"), snapshot);
        successor.checkpoint(&place("received")).unwrap();
        let (store, mut writer) = store_at(&place("store"), Position::new(1, 3));
        writer.replace_with(store.prepare(&place("received")).unwrap()).unwrap();

        ensure(&wal, &store, folder.path()).await.unwrap();
        assert_eq!((wal.purged(), wal.last()), (snapshot, snapshot));
        append(&wal, 2, 7).await;
        wal.close().await.unwrap();
        let (again, recovered) = Wal::open(&place("wal"), wal::Options::default()).unwrap();
        assert_eq!((again.purged(), recovered.last), (snapshot, Position::new(2, 7)));
    }

    #[tokio::test]
    async fn a_store_from_before_the_beginning_of_the_log_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let wal = log_through(&folder.path().join("wal"), 9).await;
        follow(&wal, Position::new(1, 5)).await.unwrap();
        let (store, _writer) = store_at(&folder.path().join("store"), Position::new(1, 3));
        let refused = ensure(&wal, &store, folder.path()).await;
        let Err(error @ Error::StoreTooOld { applied: 3, first: 6, .. }) = refused else { panic!("{refused:?}") };
        assert!(error.to_string().contains("the store is missing or too old for this log"), "{error}");
    }

    #[tokio::test]
    async fn a_log_without_entries_that_its_store_has_applied_continues_after_them() {
        let folder = tempfile::tempdir().unwrap();
        let wal = log_through(&folder.path().join("wal"), 5).await;
        let (store, mut writer) = store_at(&folder.path().join("store"), Position::new(1, 4));
        let logged = wal.clone();
        writer.follow_log(move || logged.last_on_disk());
        writer.apply(vec![apply::Entry { position: Position::new(1, 9), payload: apply::Payload::Blank }]).unwrap();
        ensure(&wal, &store, folder.path()).await.unwrap();
        assert_eq!(wal.last(), Position::new(1, 9));
    }

    /// The log waits for its disk while a new leader replaces the end of the log, and the process is killed.
    #[tokio::test]
    async fn a_log_whose_truncated_end_has_come_back_continues_after_its_store() {
        let folder = tempfile::tempdir().unwrap();
        let wal = log_through(&folder.path().join("wal"), 9).await;
        let (store, mut writer) = store_at(&folder.path().join("store"), Position::new(1, 4));
        wal.truncate_after(5).unwrap();
        let logged = wal.clone();
        writer.follow_log(move || logged.last_on_disk());
        let applied = Position::new(2, 7);
        writer.apply(vec![apply::Entry { position: applied, payload: apply::Payload::Blank }]).unwrap();
        wal.close().await.unwrap();
        let (wal, recovered) = Wal::open(&folder.path().join("wal"), wal::Options::default()).unwrap();
        assert_eq!(recovered.last, Position::new(1, 9));
        ensure(&wal, &store, folder.path()).await.unwrap();
        assert_eq!(wal.last(), applied);
    }

    /// A replaced leader installs a snapshot from its successor, and applies the next entry. It is killed while its log still waits for the
    /// disk, which has entries that were never committed.
    #[tokio::test]
    async fn a_log_that_a_snapshot_has_replaced_before_the_disk_was_ready_continues_after_its_store() {
        let folder = tempfile::tempdir().unwrap();
        let place = folder.path().join("wal");
        log_through(&place, 9).await.close().await.unwrap();
        let (store, mut writer) = store_at(&folder.path().join("store"), Position::new(2, 5));
        let (wal, _, waiting) = Wal::open_by_hand(&place, wal::Options::default()).unwrap();
        wal.purge_through(Position::new(2, 12), |_| {}).await.unwrap();
        let logged = wal.clone();
        writer.follow_log(move || logged.last_on_disk());
        let applied = Position::new(2, 13);
        writer.apply(vec![apply::Entry { position: applied, payload: apply::Payload::Blank }]).unwrap();
        drop(waiting);
        let (wal, recovered) = Wal::open(&place, wal::Options::default()).unwrap();
        assert_eq!(recovered.last, Position::new(1, 9));
        ensure(&wal, &store, folder.path()).await.unwrap();
        assert_eq!(wal.last(), applied);
    }

    #[tokio::test]
    async fn a_log_that_lost_applied_entries_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let wal = log_through(&folder.path().join("wal"), 5).await;
        let (store, _writer) = store_at(&folder.path().join("store"), Position::new(1, 6));
        let refused = ensure(&wal, &store, folder.path()).await;
        assert!(matches!(refused, Err(Error::LogBehindStore { last: 5, applied: 6, .. })), "{refused:?}");
    }
}
