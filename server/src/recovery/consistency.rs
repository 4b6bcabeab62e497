//! Checks that a member's WAL and store are consistent with each other.
//!
//! Entries are purged only after the store has flushed them, so the last applied entry is normally in the WAL or
//! directly before it. It can be missing for three reasons:
//! - A crash interrupted a snapshot installation between replacing the store and purging the WAL. The store records
//!   such installations.
//! - The WAL lagged the store: the entry was applied because it was durable on a quorum of the other members. The store
//!   records how far the WAL was durable then. Truncated entries beyond that point may reappear on restart.
//! - The WAL has lost its tail.

use std::io;
use std::path::Path;

use quorate_format::position::Position;
use quorate_machine::mark;
use quorate_store::Store;
use quorate_wal::{Wal, completion};

use super::Error;

/// Reconciles the WAL with the store at startup. After a crash, the store may have applied entries that never reached
/// the local WAL. That is harmless, and the WAL skips ahead to the applied index. Fails if the WAL or the store has
/// lost durable entries. `dir` is used only in error messages.
pub async fn ensure(wal: &Wal, store: &Store, dir: &Path) -> Result<(), Error> {
    let (purged, last, applied) = (wal.purged(), wal.last(), store.applied());
    if applied.index < purged.index {
        mark!("recovery: store is older than the WAL");
        return Err(Error::StoreTooOld { dir: dir.to_owned(), applied: applied.index, first: purged.index + 1 });
    }
    if applied.index == purged.index || wal.term_of(applied.index) == Some(applied.term) {
        return Ok(());
    }
    if !wal_lagged_store(wal, store)? && store.installed_snapshot()? != Some(applied) {
        mark!("recovery: WAL has lost applied entries");
        return Err(Error::WalBehindStore { dir: dir.to_owned(), last: last.index, applied: applied.index });
    }
    mark!("recovery: WAL skips ahead to the store");
    tracing::info!(%last, %applied, "the WAL continues after the last entry that the store has applied");
    fast_forward(wal, applied).await.map_err(Error::FastForwardWal)
}

/// Distinguishes a WAL that only lagged the store (true) from one that has lost data (false). With each apply, the
/// store records the WAL's last fsynced index. The WAL must still reach that index.
fn wal_lagged_store(wal: &Wal, store: &Store) -> Result<bool, Error> {
    let logged = store.wal_synced_index()?;
    // The store may not know the terms of old entries.
    let is_same = || store.term_of(logged).is_none_or(|term| wal.term_of(logged) == Some(term));
    Ok(logged <= wal.purged().index || logged <= wal.last().index && is_same())
}

pub async fn fast_forward(wal: &Wal, applied: Position) -> io::Result<()> {
    let (done, purged) = completion();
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
        let (done, appended) = completion();
        wal.append(vec![entry], done).await.unwrap();
        appended.await.unwrap();
    }

    async fn wal_through(dir: &Path, last: u64) -> Wal {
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

    /// A deposed leader may be killed while installing a snapshot. Its WAL then still has entries that the snapshot
    /// supersedes.
    #[tokio::test]
    async fn wal_fast_forwards_after_interrupted_snapshot_install() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        let wal = wal_through(&path("wal"), 9).await;
        let snapshot = Position::new(2, 6);
        let (successor, _writer) = store_at(&path("successor"), snapshot);
        successor.checkpoint(&path("received")).unwrap();
        let (store, mut writer) = store_at(&path("store"), Position::new(1, 3));
        writer.install_snapshot(store.prepare(&path("received")).unwrap()).unwrap();

        ensure(&wal, &store, dir.path()).await.unwrap();
        assert_eq!((wal.purged(), wal.last()), (snapshot, snapshot));
        append(&wal, 2, 7).await;
        wal.close().await.unwrap();
        let (reopened, recovered) = Wal::open(&path("wal"), wal::Options::default()).unwrap();
        assert_eq!((reopened.purged(), recovered.last), (snapshot, Position::new(2, 7)));
    }

    #[tokio::test]
    async fn store_older_than_first_wal_entry_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let wal = wal_through(&dir.path().join("wal"), 9).await;
        fast_forward(&wal, Position::new(1, 5)).await.unwrap();
        let (store, _writer) = store_at(&dir.path().join("store"), Position::new(1, 3));
        let refused = ensure(&wal, &store, dir.path()).await;
        let Err(error @ Error::StoreTooOld { applied: 3, first: 6, .. }) = refused else { panic!("{refused:?}") };
        assert!(error.to_string().contains("the store is missing or too old for this WAL"), "{error}");
    }

    #[tokio::test]
    async fn lagging_wal_fast_forwards_to_applied_index() {
        let dir = tempfile::tempdir().unwrap();
        let wal = wal_through(&dir.path().join("wal"), 5).await;
        let (store, mut writer) = store_at(&dir.path().join("store"), Position::new(1, 4));
        let logged = wal.clone();
        writer.set_wal_index_source(move || logged.durable_index());
        writer.apply(vec![apply::Entry { position: Position::new(1, 9), payload: apply::Payload::Blank }]).unwrap();
        ensure(&wal, &store, dir.path()).await.unwrap();
        assert_eq!(wal.last(), Position::new(1, 9));
    }

    /// A new leader overwrites the WAL's tail, and the process is killed before that is durable.
    #[tokio::test]
    async fn wal_skips_to_applied_index_when_crash_undoes_truncation() {
        let dir = tempfile::tempdir().unwrap();
        let wal = wal_through(&dir.path().join("wal"), 9).await;
        let (store, mut writer) = store_at(&dir.path().join("store"), Position::new(1, 4));
        wal.truncate_after(5).unwrap();
        let logged = wal.clone();
        writer.set_wal_index_source(move || logged.durable_index());
        let applied = Position::new(2, 7);
        writer.apply(vec![apply::Entry { position: applied, payload: apply::Payload::Blank }]).unwrap();
        wal.close().await.unwrap();
        let (wal, recovered) = Wal::open(&dir.path().join("wal"), wal::Options::default()).unwrap();
        assert_eq!(recovered.last, Position::new(1, 9));
        ensure(&wal, &store, dir.path()).await.unwrap();
        assert_eq!(wal.last(), applied);
    }

    /// A deposed leader installs a snapshot and applies the next entry. It is killed before the WAL purge is durable,
    /// so uncommitted entries remain on disk.
    #[tokio::test]
    async fn wal_skips_to_applied_index_when_crash_undoes_purge() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("wal");
        wal_through(&path, 9).await.close().await.unwrap();
        let (store, mut writer) = store_at(&dir.path().join("store"), Position::new(2, 5));
        let (wal, _, waiting) = Wal::open_without_thread(&path, wal::Options::default()).unwrap();
        wal.purge_through(Position::new(2, 12), |_| {}).await.unwrap();
        let logged = wal.clone();
        writer.set_wal_index_source(move || logged.durable_index());
        let applied = Position::new(2, 13);
        writer.apply(vec![apply::Entry { position: applied, payload: apply::Payload::Blank }]).unwrap();
        drop(waiting);
        let (wal, recovered) = Wal::open(&path, wal::Options::default()).unwrap();
        assert_eq!(recovered.last, Position::new(1, 9));
        ensure(&wal, &store, dir.path()).await.unwrap();
        assert_eq!(wal.last(), applied);
    }

    #[tokio::test]
    async fn wal_that_lost_applied_entries_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let wal = wal_through(&dir.path().join("wal"), 5).await;
        let (store, _writer) = store_at(&dir.path().join("store"), Position::new(1, 6));
        let refused = ensure(&wal, &store, dir.path()).await;
        assert!(matches!(refused, Err(Error::WalBehindStore { last: 5, applied: 6, .. })), "{refused:?}");
    }
}
