//! Imports etcd's data directory. The database becomes the store, and the entries that etcd hasn't applied become the
//! new WAL. The server then replays them, as after any restart.

use std::fs::{File, TryLockError};
use std::path::Path;
use std::time::{Duration, Instant};

use quorate_member::data_dir::DataDir;
use quorate_member::takeover::TakeoverState;
use quorate_member::{marker, notify};
use quorate_store::{self as store, Bucket, POLICY_KEY};

use crate::etcd::database::{self, Database};
use crate::etcd::{Cluster, EtcdDir};
use crate::segment::SegmentWriter;
use crate::{Error, Layout, Space, commit, legacy, trial};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// The server's flags that affect an import.
#[derive(Debug, Clone, Copy)]
pub struct ImportOptions {
    pub max_learners: usize,
    pub discard_v2_keys: bool,
    /// See [`store::Options::write_buffer_bytes`].
    pub write_buffer_bytes: usize,
}

/// A prepared import: the new files are complete under temporary names. If it is dropped, etcd can still start on the
/// directory.
pub struct Import {
    data_dir: DataDir,
    layout: Layout,
    source: EtcdDir,
    write_buffer_bytes: usize,
    _lock: File,
}

impl Import {
    /// Converts etcd's files, and leaves them unchanged. Returns `None` if there is nothing to import.
    pub fn prepare(data_dir: DataDir, layout: Layout, options: ImportOptions) -> Result<Option<Self>, Error> {
        let Some(_lock) = lock_etcd_database(&data_dir, &layout)? else { return Ok(None) };
        let source = EtcdDir::read(&layout, options.max_learners)?;
        match source.check_no_v2_keys() {
            Err(Error::V2Keys { count, examples }) if options.discard_v2_keys => {
                tracing::warn!(count, keys = examples, "discarding the keys of the v2 API");
            }
            checked => checked?,
        }
        // A restored member has no etcd to fall back to, so it needs no spare space.
        let estimate = if source.has_run() { source.space(&layout)? } else { Vec::new() };
        tracing::info!(
            database = %source.database.path.display(),
            size_bytes = source.database_bytes(),
            applied_index = source.applied.index,
            commit_index = source.state.commit,
            last_log_index = source.last.index,
            "importing the database of etcd"
        );
        let import = Self { data_dir, layout, source, write_buffer_bytes: options.write_buffer_bytes, _lock };
        match estimate.iter().try_for_each(Space::check) {
            Ok(()) => import.write_store(false)?,
            Err(shortage) => import.write_store_if_it_fits().map_err(|error| {
                tracing::warn!(error = &error as &dyn std::error::Error, "the import failed on a nearly full disk");
                shortage
            })?,
        }
        import.write_segment(false)?;
        Ok(Some(import))
    }

    /// The estimate ignores compression, so only an attempt shows whether the store leaves enough space to run.
    fn write_store_if_it_fits(&self) -> Result<(), Error> {
        let check_rest = || self.source.space_for(&self.layout, 0)?.iter().try_for_each(Space::check);
        check_rest()?;
        self.write_store(false)?;
        check_rest()
    }

    pub fn source(&self) -> &EtcdDir {
        &self.source
    }

    /// Fails if a native member would refuse an unapplied entry that etcd may have acknowledged. A mixed member needs
    /// no such check, because it learns etcd's exact release from its peers.
    pub fn check_native_replay(&self) -> Result<(), Error> {
        let options = store::Options { write_buffer_bytes: self.write_buffer_bytes, ..store::Options::default() };
        let scratch = self.data_dir.temp_checkpoint_path();
        let checked = trial::replay(&self.source, &self.layout, &scratch, options);
        let removed = if scratch.exists() { self.layout.files().remove(&scratch) } else { Ok(()) };
        checked.and(removed)
    }

    /// Replaces etcd's files by the new ones, and keeps the former under other names. With `takeover`, the member
    /// enters a mixed cluster, and its WAL gets etcd's entries unchanged.
    pub fn complete(self, takeover: Option<TakeoverState>) -> Result<(), Error> {
        if takeover.is_some() {
            self.write_segment(true)?;
            if !self.source.has_run() && self.source.database.has_policy()? {
                self.layout.files().remove(&self.layout.partial_store())?;
                self.write_store(true)?;
            }
        }
        // Before the commit point, because the WAL is meaningless without it. `None` clears that of a crashed import.
        self.data_dir.record_takeover(takeover)?;
        // An untouched database from `quorate-backup` is only a copy of its source, and would take half of the volume.
        // Without that record, a repeated restore needs the database to recognize the member.
        let keeps_database = self.source.has_run() || !self.layout.restored_from().exists();
        commit::import(&self.data_dir, &self.layout, keeps_database)?;
        tracing::info!("imported the database of etcd");
        Ok(())
    }

    fn write_segment(&self, is_mixed: bool) -> Result<(), Error> {
        let Self { source, layout, .. } = self;
        let members = source.applied_cluster().conf_state();
        let mut segment = SegmentWriter::create(layout, source.identity, source.applied, members)?;
        let append = |entry| segment.append(entry);
        match is_mixed {
            true => source.raw_entries(append)?,
            false => source.converted_entries(append)?,
        }
        segment.finish(source.state)
    }

    fn write_store(&self, is_mixed: bool) -> Result<(), Error> {
        let Self { source, layout, .. } = self;
        // etcd ignores the policy of a restored snapshot. A quota must not refuse entries that etcd accepts.
        let drops_policy = is_mixed || source.has_run();
        let options = store::Options { write_buffer_bytes: self.write_buffer_bytes, ..store::Options::default() };
        let mut store = store::import(&layout.partial_store(), &options)?;
        let (mut copied_bytes, mut last_report) = (0, Instant::now());
        for bucket in Bucket::ALL.into_iter().filter(|bucket| !Cluster::BUCKETS.contains(bucket)) {
            source.database.for_each(bucket, |key, value| {
                if drops_policy && (bucket, key) == (Bucket::Cluster, POLICY_KEY) {
                    return Ok(());
                }
                copied_bytes += key.len() + value.len();
                if last_report.elapsed() >= PROGRESS_INTERVAL {
                    last_report = Instant::now();
                    notify::extend_timeout();
                    tracing::info!(copied_bytes, size_bytes = source.database_bytes(), "import in progress");
                }
                Ok(store.row(bucket, key, value)?)
            })?;
        }
        store.row(Bucket::Meta, database::TERM, &source.applied.term.to_be_bytes())?;
        let cluster = source.applied_cluster();
        cluster.rows().iter().try_for_each(|(bucket, key, value)| store.row(*bucket, key, value))?;
        if !cluster.members.is_empty() {
            store.set_membership(&cluster.to_membership());
        }
        store.set_mixed_rows(source.mixed_state().unwrap_or_default().take_rows());
        Ok(store.finish().map(drop)?)
    }
}

impl Drop for Import {
    fn drop(&mut self) {
        // Best effort: the next start removes leftovers too.
        let _ = commit::abort(&self.layout);
    }
}

/// Determines whose data a directory has, after resuming any interrupted conversion. Returns a lock on the database if
/// it is etcd's, and `None` if it is Quorate's or empty.
pub(crate) fn lock_etcd_database(data_dir: &DataDir, layout: &Layout) -> Result<Option<File>, Error> {
    commit::resume(data_dir, layout)?;
    let database = layout.database();
    if !marker::is_database(&database) {
        let is_only_marker = database.exists() && !data_dir.has_store() && !data_dir.is_initialized();
        return if is_only_marker { Err(Error::OnlyMarker(database)) } else { Ok(None) };
    }
    let lock = lock(&database)?;
    if data_dir.is_initialized() && Database::is_blank(&database) {
        tracing::warn!(
            database = %database.display(),
            "etcd was started on this data directory and left an empty database: moving it aside"
        );
        return layout.files().rename(&database, &database.with_added_extension("empty")).map(|()| None);
    }
    legacy::resume(data_dir, layout)?;
    match (database.exists(), data_dir.has_store()) {
        (false, _) => Ok(None),
        (true, false) => Ok(Some(lock)),
        (true, true) => Err(Error::NewDatabase { database, store: layout.store() }),
    }
}

/// Locks the database as etcd does, until the returned file is dropped.
fn lock(database: &Path) -> Result<File, Error> {
    // On NFS, only a file that is open for writing can be locked.
    let file = File::options().read(true).write(true).open(database).or_else(|_| File::open(database));
    let file = file.map_err(Error::file(database))?;
    match file.try_lock() {
        Err(TryLockError::WouldBlock) => Err(Error::EtcdRunning(database.to_owned())),
        // Some network file systems have no such locks.
        Ok(()) | Err(TryLockError::Error(_)) => Ok(file),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::MetadataExt;

    use quorate_format::bbolt::RowWriter;

    use super::*;
    use crate::files;
    use crate::testing::{Fixture, IDENTITY, MIXED, add_learner, power, put, state};

    fn killed_member() -> Fixture {
        Fixture::new("3.7.0", 2, &[put(2, 2, "a"), put(2, 3, "b"), put(2, 4, "c"), put(3, 4, "d"), state(5, 9, 3)])
    }

    #[test]
    fn import_keeps_term_vote_and_uncommitted_entries() {
        let fixture = killed_member();
        fixture.import().unwrap();
        assert_eq!(fixture.quorate_log(), (state(5, 9, 3), vec![put(2, 3, "b"), put(3, 4, "d")]));
    }

    /// An import into a mixed cluster has all steps of a native one, and also records the takeover.
    #[test]
    fn import_is_atomic_under_power_failure() {
        let records = [put(2, 2, "a"), add_learner(2, 3, 9), put(3, 4, "b"), state(5, 9, 3)];
        let before = Fixture::new("3.6.0", 2, &records);
        let (log, database) = (before.etcd_log(), fs::read(before.layout.database()).unwrap());
        let segment = |dir: &Path| fs::read(&files::with_extension(dir, "wal").unwrap()[0]).unwrap();
        let run = |fixture: &Fixture| fixture.import_with(Some(MIXED));
        power::cut_everywhere(&before, run, |fixture, has_succeeded| {
            let (layout, data_dir) = (&fixture.layout, fixture.data_dir());
            let is_committed = marker::is_marker(&layout.database());
            if !is_committed {
                assert!(!has_succeeded);
                assert_eq!(fixture.etcd_log(), log);
            }
            // If the import starts over, it is now a native one, which converts the membership change.
            fixture.import().unwrap();
            let (state, entries) = fixture.quorate_log();
            assert_eq!((&state, &entries[1..], entries == log.1), (&log.0, &log.1[1..], is_committed));
            let (store, _writer) = store::Store::open(&layout.store(), store::Options::default()).unwrap();
            assert_eq!(store.applied().index, 2);
            assert_eq!(data_dir.takeover().unwrap(), is_committed.then_some(MIXED));
            assert_eq!(fs::read(layout.member().join("format")).is_ok_and(|format| format == b"2\n"), is_committed);
            assert!(fs::read(layout.database_before_import()).unwrap() == database);
            assert!(segment(&layout.wal_before_import()) == segment(&before.layout.wal_dir));
        });
    }

    #[test]
    fn database_is_kept_unless_it_is_an_untouched_restore_of_known_source() {
        for (term, is_recorded, is_kept) in [(1, true, false), (1, false, true), (2, true, true)] {
            let fixture = Fixture::new("3.7.0", 1, &[state(term, 0, 1)]);
            if is_recorded {
                fs::write(fixture.layout.restored_from(), "{}").unwrap();
            }
            fixture.import().unwrap();
            assert_eq!(fixture.layout.database_before_import().exists(), is_kept, "{term} {is_recorded}");
        }
    }

    #[test]
    fn import_that_drops_database_is_atomic_under_power_failure() {
        let before = Fixture::new("3.7.0", 1, &[state(1, 0, 1)]);
        before.layout.files().write(&before.layout.restored_from(), b"{}").unwrap();
        power::cut_everywhere(&before, Fixture::import, |fixture, _| {
            fixture.import().unwrap();
            let (store, _writer) = store::Store::open(&fixture.layout.store(), store::Options::default()).unwrap();
            assert_eq!((store.applied().index, fixture.layout.database_before_import().exists()), (1, false));
        });
    }

    #[test]
    fn dropped_import_leaves_no_files() {
        let fixture = killed_member();
        let layout = &fixture.layout;
        let all = || [&layout.member(), &layout.snap_dir(), &layout.wal_dir].map(|dir| files::list(dir).unwrap());
        drop(DataDir::open(&layout.data_dir));
        let before = all();
        drop(fixture.prepare().unwrap().unwrap());
        assert_eq!(all(), before);
    }

    #[test]
    fn import_keeps_wal_dir_that_may_be_mount_point() {
        let fixture = killed_member();
        let dir = &fixture.layout.wal_dir;
        fs::create_dir(dir.join("lost+found")).unwrap();
        let before = dir.metadata().unwrap().ino();
        fixture.import().unwrap();
        assert_eq!(dir.metadata().unwrap().ino(), before);
        assert!(dir.join("lost+found").exists());
    }

    #[test]
    fn import_fails_while_etcd_holds_database_lock() {
        let fixture = killed_member();
        let _held = lock(&fixture.layout.database()).unwrap();
        assert!(matches!(fixture.import(), Err(Error::EtcdRunning(_))));
    }

    #[test]
    fn database_next_to_store_is_refused_unless_blank() {
        let fixture = killed_member();
        let layout = &fixture.layout;
        fixture.import().unwrap();
        let data_dir = DataDir::open(&layout.data_dir).unwrap();
        data_dir.mark_initialized(IDENTITY).unwrap();
        commit::write_marker(&data_dir).unwrap();
        drop(data_dir);
        fs::copy(layout.database_before_import(), layout.database()).unwrap();
        assert!(matches!(fixture.import(), Err(Error::NewDatabase { .. })));
        for has_pages in [false, true] {
            let file = File::create(layout.database()).unwrap();
            if has_pages {
                RowWriter::create(file).unwrap().finish().unwrap();
            }
            assert!(fixture.prepare().unwrap().is_none() && !layout.database().exists());
        }
    }

    #[test]
    fn marker_restored_as_database_is_refused() {
        let fixture = killed_member();
        fs::write(fixture.layout.database(), marker::CONTENT).unwrap();
        assert!(matches!(fixture.import(), Err(Error::OnlyMarker(_))));
        fs::remove_dir_all(&fixture.layout.wal_dir).unwrap();
        assert!(matches!(fixture.import(), Err(Error::OnlyMarker(_))));
    }
}
