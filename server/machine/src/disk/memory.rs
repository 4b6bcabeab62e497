//! An in-memory file system with fault injection: torn writes, failed fsyncs, power loss and a full disk.

use std::collections::BTreeMap;
use std::io;
use std::path::{Component, Path};
use std::sync::Arc;

use parking_lot::Mutex;

use super::{Disk, File};

/// An in-memory file system with the weakest crash guarantees allowed. Until an fsync, each written sector and each
/// directory change may or may not survive a [`crash`](Self::crash). Clones share the same disk.
#[derive(Clone, Default)]
pub struct MemoryDisk {
    /// Not part of `state`: each file refers to that, so the files would never be freed.
    root: Arc<Mutex<Dir>>,
    state: Arc<Mutex<State>>,
}

/// An injected I/O error.
#[derive(Debug, Clone, Copy)]
pub struct Fault {
    pub operation: Operation,
    /// Number of matching operations that succeed before the error.
    pub after: u64,
    pub error: io::ErrorKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    Write,
    /// File fsync. As on Linux, a failure drops the dirty pages: they stay readable, but a later fsync succeeds without
    /// writing them.
    Sync,
    Allocate,
    /// Directory fsync. After a failure, a retry succeeds without writing the lost changes. They become durable only
    /// when the directory is changed and fsynced again, because an fsync writes the whole directory.
    SyncDir,
    Remove,
    Create,
    Rename,
    /// Every operation. All of them fail from the first failure on, as in a power loss.
    Any,
}

#[derive(Default)]
struct State {
    fault: Option<Fault>,
    /// Number of operations until the simulated process is killed.
    ops_until_kill: Option<u64>,
    is_full: bool,
    survives_failed_sync: Option<SurvivalFn>,
    written_bytes: u64,
}

/// Function that decides for each unsynced sector, and for each changed directory, whether it reaches the disk.
type SurvivalFn = Box<dyn FnMut() -> bool + Send>;

#[derive(Default, Clone)]
struct Dir {
    names: BTreeMap<String, Node>,
    durable_names: BTreeMap<String, Node>,
    /// Whether the next sync has changes to write.
    is_dirty: bool,
}

#[derive(Clone)]
enum Node {
    File(Arc<MemoryFile>),
    Dir(Arc<Mutex<Dir>>),
}

struct MemoryFile {
    content: Mutex<Content>,
    disk: Arc<Mutex<State>>,
}

#[derive(Default, Clone)]
struct Content {
    bytes: Vec<u8>,
    durable: Vec<u8>,
    /// Writes since the last sync: offset and bytes.
    unsynced: Vec<(usize, Vec<u8>)>,
    is_unreadable: bool,
}

/// Unit that survives a crash completely or not at all.
const SECTOR_BYTES: usize = 512;

impl MemoryDisk {
    /// Injects a one-time fault. A `StorageFull` error persists until this is called with `None`.
    pub fn set_fault(&self, fault: Option<Fault>) {
        self.state.lock().fault = fault;
    }

    /// Simulates a kill of the process after `operations` more operations: all later ones fail without effect. Pass
    /// `None` to simulate the restart.
    pub fn kill_after(&self, operations: Option<u64>) {
        self.state.lock().ops_until_kill = operations;
    }

    /// Returns whether the kill scheduled by [`kill_after`](Self::kill_after) has happened.
    pub fn is_killed(&self) -> bool {
        self.state.lock().ops_until_kill == Some(0)
    }

    /// Sets whether the disk is full. Files on a full disk can be overwritten, renamed and removed, but not created or
    /// extended.
    pub fn set_full(&self, is_full: bool) {
        self.state.lock().is_full = is_full;
    }

    /// Sets which sectors reach the disk despite a failed fsync. By default, no sector does.
    pub fn set_survivors(&self, survives: impl FnMut() -> bool + Send + 'static) {
        self.state.lock().survives_failed_sync = Some(Box::new(survives));
    }

    /// Returns the disk as it is after a power loss at this moment. Calls `survives` for each unsynced sector and each
    /// changed directory.
    pub fn crash(&self, mut survives: impl FnMut() -> bool) -> Self {
        let after = Self::default();
        let root = self.root.lock().clone();
        let root = root.after_crash(&after.state, &mut survives);
        *after.root.lock() = root;
        after
    }

    /// Returns how many bytes have been passed to writes so far.
    pub fn written_bytes(&self) -> u64 {
        self.state.lock().written_bytes
    }

    /// Returns the content of a file, including unsynced writes.
    pub fn content(&self, path: &Path) -> io::Result<Vec<u8>> {
        Ok(self.file(path)?.content.lock().bytes.clone())
    }

    /// Replaces the content of a file durably, to simulate corruption.
    pub fn overwrite(&self, path: &Path, bytes: Vec<u8>) -> io::Result<()> {
        *self.file(path)?.content.lock() = Content { bytes: bytes.clone(), durable: bytes, ..Content::default() };
        Ok(())
    }

    /// Sets whether reads of a file fail with an I/O error.
    pub fn set_unreadable(&self, path: &Path, is_unreadable: bool) -> io::Result<()> {
        self.file(path)?.content.lock().is_unreadable = is_unreadable;
        Ok(())
    }

    fn file(&self, path: &Path) -> io::Result<Arc<MemoryFile>> {
        match self.with_parent_dir(path, |dir, name| dir.names.get(name).cloned())? {
            Some(Node::File(file)) => Ok(file),
            Some(Node::Dir(_)) | None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    /// Returns an error if there is no space for a new file or directory with this path.
    fn check_space_to_create(&self, path: &Path) -> io::Result<()> {
        let exists = self.with_parent_dir(path, |dir, name| dir.names.contains_key(name))?;
        self.state.lock().check_space(!exists)
    }

    fn with_parent_dir<T>(&self, path: &Path, act: impl FnOnce(&mut Dir, &str) -> T) -> io::Result<T> {
        let mut components = components(path);
        let name = components.pop().ok_or(io::ErrorKind::InvalidInput)?;
        self.with_dir(&components, |dir| act(dir, &name))
    }

    fn with_dir<T>(&self, components: &[String], act: impl FnOnce(&mut Dir) -> T) -> io::Result<T> {
        let mut root = self.root.lock();
        let Some((first, rest)) = components.split_first() else { return Ok(act(&mut root)) };
        let mut dir = root.dir(first)?;
        for part in rest {
            let inner = dir.lock().dir(part)?;
            dir = inner;
        }
        let mut dir = dir.lock();
        Ok(act(&mut dir))
    }
}

impl State {
    /// Counts an operation and applies injected faults. For operations that have no effect when they fail.
    fn start_operation(&mut self, operation: Operation) -> io::Result<()> {
        self.count_operation()?;
        self.check(operation)
    }

    /// Counts an operation. Returns an error if the process was killed.
    fn count_operation(&mut self) -> io::Result<()> {
        match &mut self.ops_until_kill {
            None => Ok(()),
            Some(0) => Err(io::Error::other("the process was killed")),
            Some(left) => {
                *left -= 1;
                Ok(())
            }
        }
    }

    fn check_space(&self, is_needed: bool) -> io::Result<()> {
        if self.is_full && is_needed { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    fn check(&mut self, operation: Operation) -> io::Result<()> {
        let Some(fault) = &mut self.fault else { return Ok(()) };
        if fault.operation != operation && fault.operation != Operation::Any {
            return Ok(());
        }
        if fault.after > 0 {
            fault.after -= 1;
            return Ok(());
        }
        let error = fault.error;
        if error != io::ErrorKind::StorageFull && fault.operation != Operation::Any {
            self.fault = None;
        }
        Err(error.into())
    }
}

impl Dir {
    fn dir(&self, name: &str) -> io::Result<Arc<Mutex<Self>>> {
        match self.names.get(name) {
            Some(Node::Dir(dir)) => Ok(dir.clone()),
            Some(Node::File(_)) | None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    fn after_crash(&self, disk: &Arc<Mutex<State>>, survives: &mut dyn FnMut() -> bool) -> Self {
        let found = if self.is_dirty && survives() { &self.names } else { &self.durable_names };
        let names: BTreeMap<String, Node> = found
            .iter()
            .map(|(name, node)| {
                let node = match node {
                    Node::File(file) => {
                        let content = Mutex::new(file.content.lock().after_crash(survives));
                        Node::File(Arc::new(MemoryFile { content, disk: disk.clone() }))
                    }
                    Node::Dir(dir) => Node::Dir(Arc::new(Mutex::new(dir.lock().after_crash(disk, survives)))),
                };
                (name.clone(), node)
            })
            .collect();
        Self { durable_names: names.clone(), names, is_dirty: false }
    }

    fn insert(&mut self, name: &str, node: Node) {
        self.is_dirty = true;
        self.names.insert(name.to_owned(), node);
    }

    fn remove(&mut self, name: &str) -> Option<Node> {
        self.is_dirty = true;
        self.names.remove(name)
    }

    fn sync(&mut self, is_written: bool) {
        if std::mem::take(&mut self.is_dirty) && is_written {
            self.durable_names = self.names.clone();
        }
    }
}

impl Content {
    fn after_crash(&self, survives: &mut dyn FnMut() -> bool) -> Self {
        let mut bytes = self.durable.clone();
        put_sectors(&mut bytes, &self.unsynced, survives);
        Self { durable: bytes.clone(), bytes, ..Content::default() }
    }
}

/// Applies unsynced `writes` to `bytes` as a crash would, which simulates torn writes. Each sector keeps its writes up
/// to some point and loses the later ones. `survives` chooses that point for each sector.
fn put_sectors(bytes: &mut Vec<u8>, writes: &[(usize, Vec<u8>)], survives: &mut dyn FnMut() -> bool) {
    let mut pending: BTreeMap<usize, Vec<(usize, &[u8])>> = BTreeMap::new();
    for (offset, written) in writes {
        let mut at = 0;
        while at < written.len() {
            let position = offset + at;
            let count = (SECTOR_BYTES - position % SECTOR_BYTES).min(written.len() - at);
            let sector = pending.entry(position / SECTOR_BYTES).or_default();
            sector.push((position, &written[at..at + count]));
            if survives() {
                for (position, piece) in sector.drain(..) {
                    put(bytes, position, piece);
                }
            }
            at += count;
        }
    }
}

fn put(bytes: &mut Vec<u8>, offset: usize, written: &[u8]) {
    let end = offset + written.len();
    if bytes.len() < end {
        bytes.resize(end, 0);
    }
    bytes[offset..end].copy_from_slice(written);
}

/// Deletes the content of a removed directory, recursively. This models that `remove_dir_all` isn't atomic: after a
/// crash, the directory may reappear without its files.
fn empty(node: Node) {
    if let Node::Dir(dir) = node {
        let names = {
            let mut dir = dir.lock();
            dir.is_dirty = true;
            std::mem::take(&mut dir.names)
        };
        names.into_values().for_each(empty);
    }
}

fn components(path: &Path) -> Vec<String> {
    path.components()
        .filter_map(|part| match part {
            Component::Normal(name) => Some(name.to_string_lossy().into_owned()),
            _ => None,
        })
        .collect()
}

impl Disk for MemoryDisk {
    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.state.lock().start_operation(Operation::Create)?;
        self.check_space_to_create(path)?;
        let file = Arc::new(MemoryFile { content: Mutex::default(), disk: self.state.clone() });
        self.with_parent_dir(path, |dir, name| dir.insert(name, Node::File(file.clone())))?;
        Ok(file)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.state.lock().start_operation(Operation::Create)?;
        let file = self.file(from)?;
        self.with_parent_dir(to, |dir, name| dir.insert(name, Node::File(file)))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        Ok(self.file(path)?)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.state.lock().start_operation(Operation::Rename)?;
        let node = self.with_parent_dir(from, |dir, name| dir.remove(name))?.ok_or(io::ErrorKind::NotFound)?;
        self.with_parent_dir(to, |dir, name| dir.insert(name, node))?;
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.state.lock().start_operation(Operation::Remove)?;
        self.with_parent_dir(path, |dir, name| dir.remove(name))?
            .map(drop)
            .ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.state.lock().start_operation(Operation::Remove)?;
        if let Some(removed) = self.with_parent_dir(path, |dir, name| dir.remove(name))? {
            empty(removed);
        }
        Ok(())
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.state.lock().start_operation(Operation::Create)?;
        let is_full = self.state.lock().is_full;
        let mut ancestors = Vec::new();
        for part in components(path) {
            self.with_dir(&ancestors, |dir| {
                if dir.names.contains_key(&part) {
                    return Ok(());
                }
                if is_full {
                    return Err(io::Error::from(io::ErrorKind::StorageFull));
                }
                dir.insert(&part, Node::Dir(Arc::default()));
                Ok(())
            })??;
            ancestors.push(part);
        }
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.with_dir(&components(dir), |dir| dir.names.keys().cloned().collect())
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let (result, is_written) = {
            let mut state = self.state.lock();
            state.count_operation()?;
            let result = state.check(Operation::SyncDir);
            let survives = state.survives_failed_sync.as_mut();
            let is_written = result.is_ok() || survives.is_some_and(|survives| survives());
            (result, is_written)
        };
        self.with_dir(&components(dir), |dir| dir.sync(is_written))?;
        result
    }

    fn has_free_space(&self, _: &Path, _: u64) -> bool {
        !self.state.lock().is_full
    }
}

impl File for MemoryFile {
    fn size(&self) -> io::Result<u64> {
        Ok(self.content.lock().bytes.len() as u64)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let content = self.content.lock();
        if content.is_unreadable {
            return Err(rustix::io::Errno::IO.into());
        }
        let rest = content.bytes.get(offset as usize..).unwrap_or_default();
        let count = rest.len().min(buffer.len());
        buffer[..count].copy_from_slice(&rest[..count]);
        Ok(count)
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut content = self.content.lock();
        let result = {
            let mut disk = self.disk.lock();
            disk.count_operation()?;
            disk.check_space(offset as usize + bytes.len() > content.bytes.len())?;
            disk.written_bytes += bytes.len() as u64;
            disk.check(Operation::Write)
        };
        let done = match &result {
            Ok(()) => bytes,
            // A failed write may have written some whole sectors.
            Err(_) => {
                let end = (offset as usize + bytes.len() / 2) / SECTOR_BYTES * SECTOR_BYTES;
                &bytes[..end.saturating_sub(offset as usize)]
            }
        };
        put(&mut content.bytes, offset as usize, done);
        content.unsynced.push((offset as usize, done.to_vec()));
        result
    }

    fn allocate(&self, size: u64) -> io::Result<()> {
        let mut content = self.content.lock();
        let size = content.bytes.len().max(size as usize);
        {
            let mut disk = self.disk.lock();
            disk.start_operation(Operation::Allocate)?;
            disk.check_space(size > content.bytes.len())?;
        }
        content.bytes.resize(size, 0);
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        let result = {
            let mut disk = self.disk.lock();
            disk.count_operation()?;
            disk.check(Operation::Sync)
        };
        let mut content = self.content.lock();
        let unsynced = std::mem::take(&mut content.unsynced);
        if result.is_ok() {
            let size = content.bytes.len();
            content.durable.resize(size, 0);
            put_sectors(&mut content.durable, &unsynced, &mut || true);
        } else if let Some(survives) = &mut self.disk.lock().survives_failed_sync {
            put_sectors(&mut content.durable, &unsynced, survives);
        }
        result
    }

    fn sync_all(&self) -> io::Result<()> {
        self.sync_data()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a disk with the directory `/a`, which has a synced file.
    fn disk() -> MemoryDisk {
        let disk = MemoryDisk::default();
        disk.create_dir(Path::new("/a")).unwrap();
        disk.write(Path::new("/a/file"), b"old").unwrap().sync_all().unwrap();
        disk.sync_dir(Path::new("/a")).unwrap();
        disk.sync_dir(Path::new("/")).unwrap();
        disk
    }

    #[test]
    fn operations_after_kill_fail_without_effect() {
        let disk = disk();
        let file = disk.open(Path::new("/a/file")).unwrap();
        disk.kill_after(Some(1));
        file.write_all_at(b"new", 0).unwrap();
        assert!(disk.is_killed());
        assert!(file.sync_all().is_err() && file.write_all_at(b"bad", 0).is_err());
        assert!(disk.remove_dir_all(Path::new("/a")).is_err());
        disk.kill_after(None);
        assert_eq!(disk.read(Path::new("/a/file")).unwrap(), b"new");
        file.sync_all().unwrap();
        assert_eq!(disk.crash(|| false).read(Path::new("/a/file")).unwrap(), b"new");
    }

    #[test]
    fn full_disk_allows_overwrite_and_rename_but_no_growth() {
        let disk = disk();
        disk.set_full(true);
        let [file, other] = ["/a/file", "/a/other"].map(Path::new);
        disk.open(file).unwrap().write_all_at(b"new", 0).unwrap();
        let is_refused = |result: io::Result<()>| result.unwrap_err().kind() == io::ErrorKind::StorageFull;
        assert!(is_refused(disk.open(file).unwrap().write_all_at(b"long", 0)));
        assert!(is_refused(disk.create(other).map(drop)) && is_refused(disk.create_dir(other)));
        disk.rename(file, other).unwrap();
        disk.set_full(false);
        disk.write(file, b"long").unwrap();
    }

    #[test]
    fn crash_may_restore_removed_dir_without_its_files() {
        let disk = disk();
        disk.remove_dir_all(Path::new("/a")).unwrap();
        assert_eq!(disk.crash(|| false).list(Path::new("/a")).unwrap(), ["file"]);
        // The removal of `/a` from the root is lost, but the removal of its files survives.
        let mut survives = [false, true].into_iter();
        assert!(disk.crash(|| survives.next().unwrap()).list(Path::new("/a")).unwrap().is_empty());
    }

    #[test]
    fn hard_link_survives_removal_of_original() {
        let disk = disk();
        disk.link(Path::new("/a/file"), Path::new("/a/link")).unwrap();
        disk.remove_file(Path::new("/a/file")).unwrap();
        assert_eq!(disk.read(Path::new("/a/link")).unwrap(), b"old");
    }

    #[test]
    fn dropped_disk_frees_its_files() {
        let disk = MemoryDisk::default();
        let file = Arc::downgrade(&disk.create(Path::new("/file")).unwrap());
        assert!(file.upgrade().is_some());
        drop(disk);
        assert!(file.upgrade().is_none());
    }
}
