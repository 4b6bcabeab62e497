//! A fake RocksDB. It keeps a store's rows in memory, and writes them to the simulated disk only on a flush.
//!
//! As in RocksDB, a flush writes an immutable SST file. The file `CURRENT` lists the live SST files. So a snapshot
//! consists of several files, and a power loss can drop any that wasn't fsynced.

use std::collections::BTreeMap;
use std::collections::hash_map::DefaultHasher;
use std::hash::{Hash, Hasher};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fmt, io};

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use quorate_machine::disk::{Disk, MemoryDisk};
use quorate_store::backend::{Backend, Batch, Engine, Family, MemoryBackend, RowVisitor, View};
use quorate_store::kv::row::RowKey;
use quorate_store::{CorruptionTracker, Error, Options};

use crate::environment::kernel;

const CURRENT: &str = "CURRENT";
pub const SST_SUFFIX: &str = ".sst";
/// Maximum number of SST files. At this number, the next flush compacts all rows into one file.
const MAX_SST_FILES: usize = 8;

/// The storage engine of one simulated process. Clones share their state.
#[derive(Clone)]
pub struct FakeEngine {
    disk: MemoryDisk,
    /// Rows of the database that was opened last. `None` before that.
    open_rows: Arc<Mutex<Option<MemoryBackend>>>,
    /// Whether the next checkpoint fails.
    fails_checkpoint: Arc<AtomicBool>,
}

impl FakeEngine {
    pub fn new(disk: MemoryDisk) -> Self {
        Self { disk, open_rows: Arc::default(), fails_checkpoint: Arc::default() }
    }

    /// Sets whether the next checkpoint fails. Unlike a disk fault, this leaves the WAL and the database intact.
    pub fn fail_next_checkpoint(&self, fails: bool) {
        self.fails_checkpoint.store(fails, Ordering::Relaxed);
    }

    pub fn fails_next_checkpoint(&self) -> bool {
        self.fails_checkpoint.load(Ordering::Relaxed)
    }

    /// Corrupts one MVCC row of the open database. `number` selects the row.
    pub fn corrupt_row(&self, number: usize) {
        if let Some(rows) = &*self.open_rows.lock() {
            rows.corrupt_row(number);
        }
    }
}

impl fmt::Debug for FakeEngine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FakeEngine")
    }
}

impl Engine for FakeEngine {
    fn disk(&self) -> Arc<dyn Disk> {
        Arc::new(self.disk.clone())
    }

    fn open(&self, dir: &Path, options: &Options) -> Result<Arc<dyn Backend>, Error> {
        let database = Database::read(self, dir, options.corruption.clone(), true)?;
        database.remove_orphans().map_err(file_error(dir))?;
        *self.open_rows.lock() = Some(database.rows.clone());
        Ok(Arc::new(database))
    }

    fn open_read_only(&self, dir: &Path, _: &Options) -> Result<Arc<dyn Backend>, Error> {
        // These rows may come from another member, so corruption in them must not mark the local store as corrupt.
        Ok(Arc::new(Database::read(self, dir, CorruptionTracker::default(), false)?))
    }
}

struct Database {
    rows: MemoryBackend,
    disk: MemoryDisk,
    dir: PathBuf,
    /// Random ID that identifies this database as the source of its checkpoints.
    source: u64,
    files: Mutex<Files>,
    /// Whether a flush has failed. Like RocksDB, the database then rejects all writes.
    has_failed: AtomicBool,
    is_discarded: AtomicBool,
    fails_checkpoint: Arc<AtomicBool>,
}

struct Files {
    /// Names of the live SST files, oldest first.
    ssts: Vec<String>,
    /// Number of the newest SST file.
    last_number: u64,
    /// The memtable: changes since the last flush.
    unflushed: BTreeMap<(Family, Bytes), Option<Bytes>>,
}

/// Contents of a fake SST file.
#[derive(Clone, PartialEq, Message)]
struct SstFile {
    #[prost(message, repeated, tag = "1")]
    changes: Vec<Change>,
}

#[derive(Clone, PartialEq, Message)]
struct Change {
    /// Index into [`Family::ALL`].
    #[prost(uint32, tag = "1")]
    family: u32,
    #[prost(bytes = "bytes", tag = "2")]
    key: Bytes,
    /// `None` for a tombstone.
    #[prost(message, optional, tag = "3")]
    row: Option<Row>,
}

#[derive(Clone, PartialEq, Message)]
struct Row {
    #[prost(bytes = "bytes", tag = "1")]
    value: Bytes,
}

impl Database {
    /// Loads the live SST files. Corruption that later reads detect is recorded in `corruption`. With
    /// `create_if_missing`, an empty directory becomes a new database.
    fn read(
        engine: &FakeEngine,
        dir: &Path,
        corruption: CorruptionTracker,
        create_if_missing: bool,
    ) -> Result<Self, Error> {
        let FakeEngine { disk, fails_checkpoint, .. } = engine.clone();
        let names = disk.list(dir).map_err(file_error(dir))?;
        let has_ssts = names.iter().any(|name| name.ends_with(SST_SUFFIX));
        let ssts: Vec<String> = match disk.read(&dir.join(CURRENT)) {
            Ok(current) => String::from_utf8_lossy(&current).lines().map(str::to_owned).collect(),
            Err(_) if create_if_missing && !has_ssts => {
                write_current(&disk, dir, &[]).map_err(file_error(dir))?;
                Vec::new()
            }
            Err(_) => return Err(Error::Corrupt(format!("{} has no file {CURRENT}", dir.display()))),
        };
        let rows = MemoryBackend::with_tracker(corruption);
        for sst in &ssts {
            let changes = SstFile::load(&disk, &dir.join(sst))?.changes;
            let others = changes.into_iter().map(Change::into_parts).collect::<Option<Vec<_>>>();
            let others =
                others.ok_or_else(|| Error::Corrupt(format!("SST file {sst} has an unknown column family")))?;
            rows.write(Batch { others, ..Batch::default() })?;
        }
        let numbers = names.iter().filter_map(|name| name.strip_suffix(SST_SUFFIX)?.parse::<u64>().ok());
        let files = Files { ssts, last_number: numbers.max().unwrap_or(0), unflushed: BTreeMap::new() };
        Ok(Self {
            rows,
            disk,
            dir: dir.to_owned(),
            source: kernel::random(),
            files: Mutex::new(files),
            has_failed: AtomicBool::new(false),
            is_discarded: AtomicBool::new(false),
            fails_checkpoint,
        })
    }

    /// Removes the orphaned SST files of an interrupted flush.
    fn remove_orphans(&self) -> io::Result<()> {
        let files = self.files.lock();
        let is_orphan = |name: &String| name.ends_with(SST_SUFFIX) && !files.ssts.contains(name);
        let names = self.disk.list(&self.dir)?;
        names.iter().filter(|name| is_orphan(name)).try_for_each(|name| self.disk.remove_file(&self.dir.join(name)))
    }

    /// Flushes the memtable to a new SST file. With `compact_all`, the file gets all rows and replaces the other files.
    fn write_sst(&self, files: &mut Files, compact_all: bool) -> io::Result<()> {
        let changes =
            if compact_all { self.all_rows()? } else { files.unflushed.iter().map(Change::from_entry).collect() };
        files.last_number += 1;
        let name = format!("{:06}{SST_SUFFIX}", files.last_number);
        SstFile { changes }.save(&self.disk, &self.dir.join(&name))?;
        let mut ssts = if compact_all { Vec::new() } else { files.ssts.clone() };
        ssts.push(name);
        write_current(&self.disk, &self.dir, &ssts)?;
        let previous = std::mem::replace(&mut files.ssts, ssts);
        files.unflushed.clear();
        let mut replaced = previous.iter().filter(|_| compact_all);
        replaced.try_for_each(|name| self.disk.remove_file(&self.dir.join(name)))
    }

    fn all_rows(&self) -> io::Result<Vec<Change>> {
        let mut rows = Vec::new();
        for family in Family::ALL {
            let mut add = |key: &[u8], value: &[u8]| {
                let [key, value] = [key, value].map(Bytes::copy_from_slice);
                rows.push(Change::from_entry((&(family, key), &Some(value))));
                ControlFlow::<()>::Continue(())
            };
            View::scan(&self.rows, family, &[], None, &mut add).map_err(io::Error::other)?;
        }
        Ok(rows)
    }

    fn flush_with(&self, compact_all: bool) -> Result<(), Error> {
        let mut files = self.files.lock();
        if files.unflushed.is_empty() && !compact_all {
            return Ok(());
        }
        let compact_all = compact_all || files.ssts.len() == MAX_SST_FILES;
        self.write_sst(&mut files, compact_all).map_err(|error| {
            self.has_failed.store(true, Ordering::Relaxed);
            file_error(&self.dir)(error)
        })
    }
}

/// Atomically replaces the list of live SST files in `CURRENT`.
fn write_current(disk: &MemoryDisk, dir: &Path, ssts: &[String]) -> io::Result<()> {
    let new = dir.join("CURRENT.new");
    disk.write(&new, ssts.join("\n").as_bytes())?.sync_all()?;
    disk.rename(&new, &dir.join(CURRENT))?;
    disk.sync_dir(dir)
}

impl SstFile {
    /// Writes the file with its checksum, and fsyncs it.
    fn save(&self, disk: &MemoryDisk, path: &Path) -> io::Result<()> {
        let content = self.encode_to_vec();
        disk.write(path, &[&checksum(&content)[..], &content].concat())?.sync_all()
    }

    fn load(disk: &MemoryDisk, path: &Path) -> Result<Self, Error> {
        let corrupt = |reason: &str| Error::Corrupt(format!("{} {reason}", path.display()));
        let file = disk.read(path).map_err(|_| corrupt("is missing"))?;
        match file.split_first_chunk::<8>() {
            Some((stored, content)) if *stored == checksum(content) => {
                Self::decode(content).map_err(|_| corrupt("can't be decoded"))
            }
            _ => Err(corrupt("has a wrong checksum")),
        }
    }
}

fn checksum(content: &[u8]) -> [u8; 8] {
    let mut hasher = DefaultHasher::new();
    content.hash(&mut hasher);
    hasher.finish().to_le_bytes()
}

impl Change {
    fn from_entry(((family, key), value): (&(Family, Bytes), &Option<Bytes>)) -> Self {
        Self { family: *family as u32, key: key.clone(), row: value.clone().map(|value| Row { value }) }
    }

    fn into_parts(self) -> Option<(Family, Bytes, Option<Bytes>)> {
        let family = Family::ALL.get(self.family as usize)?;
        Some((*family, self.key, self.row.map(|row| row.value)))
    }
}

fn file_error(dir: &Path) -> impl FnOnce(io::Error) -> Error {
    let path = dir.to_owned();
    move |source| Error::File { path, source }
}

impl View for Database {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, Error> {
        View::get(&self.rows, family, key)
    }

    fn rows(&self, keys: &[RowKey]) -> Result<Vec<Option<Bytes>>, Error> {
        View::rows(&self.rows, keys)
    }

    fn scan(&self, family: Family, from: &[u8], to: Option<&[u8]>, each: &mut RowVisitor<'_>) -> Result<(), Error> {
        View::scan(&self.rows, family, from, to, each)
    }
}

impl Backend for Database {
    fn snapshot(&self) -> Box<dyn View + '_> {
        self.rows.snapshot()
    }

    fn wait_writable(&self) -> Result<(), Error> {
        match self.has_failed.load(Ordering::Relaxed) {
            true => Err(file_error(&self.dir)(io::Error::other("an earlier flush has failed"))),
            false => Ok(()),
        }
    }

    fn write(&self, batch: Batch) -> Result<(), Error> {
        let key = |row: &RowKey| (Family::Key, Bytes::copy_from_slice(row.as_bytes()));
        let mut files = self.files.lock();
        let Files { unflushed, .. } = &mut *files;
        unflushed.extend(batch.rows.iter().map(|(row, value)| (key(row), Some(value.clone()))));
        unflushed.extend(batch.removed.iter().map(|row| (key(row), None)));
        unflushed.extend(batch.others.iter().map(|(family, key, value)| ((*family, key.clone()), value.clone())));
        self.rows.write(batch)
    }

    fn flush(&self) -> Result<(), Error> {
        self.flush_with(false)
    }

    fn compact(&self) -> Result<(), Error> {
        self.flush_with(true)
    }

    fn has_background_errors(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    fn checkpoint(&self, dir: &Path) -> Result<u64, Error> {
        self.flush()?;
        if self.fails_checkpoint.swap(false, Ordering::Relaxed) {
            return Err(file_error(dir)(io::Error::other("too many open files")));
        }
        let files = self.files.lock();
        let link = |sst: &String| self.disk.link(&self.dir.join(sst), &dir.join(sst));
        let created = self.disk.create_dir(dir).and_then(|()| files.ssts.iter().try_for_each(link));
        created.and_then(|()| write_current(&self.disk, dir, &files.ssts)).map_err(file_error(dir))?;
        Ok(self.source)
    }

    fn discard(&self) {
        self.is_discarded.store(true, Ordering::Relaxed);
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        if self.is_discarded.load(Ordering::Relaxed) {
            // If this fails, the next startup removes the directory.
            let _ = self.disk.remove_dir_all(&self.dir);
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_format::position::Position;
    use quorate_store::apply::{Entry, Payload};
    use quorate_store::{Store, Writer};

    use super::*;
    use crate::random::Random;

    const COPY: &str = "/member/copy";
    const OLD: Position = Position { term: 1, index: 3 };
    const NEW: Position = Position { term: 1, index: 9 };

    fn new_disk() -> MemoryDisk {
        let disk = MemoryDisk::default();
        disk.create_dir(Path::new("/member")).unwrap();
        disk.sync_dir(Path::new("/")).unwrap();
        disk
    }

    fn open(disk: &MemoryDisk, dir: &str) -> (Store, Writer) {
        let options = Options { engine: Arc::new(FakeEngine::new(disk.clone())), ..Options::default() };
        Store::open(Path::new(dir), options).unwrap()
    }

    fn open_at(disk: &MemoryDisk, dir: &str, position: Position) -> (Store, Writer) {
        let (store, mut writer) = open(disk, dir);
        writer.apply(vec![Entry { position, payload: Payload::Blank }]).unwrap();
        store.flush().unwrap();
        (store, writer)
    }

    #[test]
    fn snapshot_install_is_atomic_across_power_loss() {
        let mut installed = 0;
        for operations in 0..30 {
            let disk = new_disk();
            let (store, mut writer) = open_at(&disk, "/member/store", OLD);
            open_at(&disk, "/member/leader", NEW).0.checkpoint(Path::new(COPY)).unwrap();
            let prepared = store.prepare(Path::new(COPY)).unwrap();
            disk.kill_after(Some(operations));
            let is_installed = writer.install_snapshot(prepared).is_ok();
            drop((store, writer));
            let mut random = Random::new(operations);
            let found = open(&disk.crash(|| random.chance(50)), "/member/store").0.applied();
            assert!(found == NEW || found == OLD && !is_installed, "{operations} {found}");
            installed += u64::from(is_installed);
        }
        assert!((1..30).contains(&installed), "{installed}");
    }

    #[test]
    fn power_loss_during_flush_keeps_earlier_flushes() {
        for operations in 0..200 {
            let disk = new_disk();
            let (store, mut writer) = open(&disk, "/member/store");
            disk.kill_after(Some(operations));
            let mut flushed = 0;
            // Enough flushes to trigger a compaction of the SST files.
            for index in 1..=2 * MAX_SST_FILES as u64 {
                let entry = Entry { position: Position::new(1, index), payload: Payload::Blank };
                if writer.apply(vec![entry]).is_err() || store.flush().is_err() {
                    break;
                }
                flushed = index;
            }
            let mut random = Random::new(operations);
            let found = open(&disk.crash(|| random.chance(50)), "/member/store").0.applied().index;
            assert!(found == flushed || found == flushed + 1, "{operations}: {found} instead of {flushed}");
        }
    }
}
