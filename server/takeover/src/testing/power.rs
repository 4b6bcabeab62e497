//! Cuts the power after every operation of a conversion.
//!
//! RocksDB and the bbolt reader need real files. So each change goes both to a real directory and to a [`MemoryDisk`],
//! which knows what is durable. RocksDB's own fsyncs are trusted, and a rename is atomic even between directories.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::{fs, io};

use quorate_machine::disk::{Disk, File, MemoryDisk};

use super::{Fixture, REAL};
use crate::{Error, files};

/// The content of each file in a data directory. Directories have `None`.
type Image = BTreeMap<PathBuf, Option<Vec<u8>>>;

thread_local! {
    /// RocksDB's files are too large to copy into thousands of images, which hold an index into this list instead.
    static STORE_FILES: RefCell<Vec<Vec<u8>>> = RefCell::default();
}

/// Passes `check` the directories that a power failure can leave, and whether `convert` had succeeded by then. The
/// conversion may also have been killed at any earlier operation, and run again.
pub fn cut_everywhere<T>(
    before: &Fixture,
    convert: impl Fn(&Fixture) -> Result<T, Error>,
    check: impl Fn(&Fixture, bool),
) {
    let before = Mirror::new(&before.layout.data_dir).crash(|| false);
    let mut checked = BTreeSet::new();
    for operations in 0.. {
        let mut fixture = restore(&before);
        let disk = Mirror::new(&fixture.layout.data_dir);
        fixture.layout.options.disk = Arc::new(disk.clone());
        disk.memory.kill_after(Some(operations));
        let (outcome, was_killed) = (convert(&fixture), disk.memory.is_killed());
        disk.memory.kill_after(None);
        if was_killed { convert(&fixture) } else { outcome }.unwrap();

        let during = std::mem::take(&mut *disk.images.lock().unwrap()).into_iter().map(|image| (image, false));
        for (image, has_succeeded) in during.chain([(disk.crash(|| false), true)]) {
            let stable = without_timestamps(&image);
            if checked.insert((stable.clone(), has_succeeded)) {
                eprintln!("killed after {operations} operations, and found {:?}", stable.keys());
                check(&restore(&image), has_succeeded);
            }
        }
        if !was_killed {
            return assert!(operations > 20, "the conversion bypasses the disk");
        }
    }
}

/// Drops what differs between runs: RocksDB's files.
fn without_timestamps(image: &Image) -> Image {
    let kept = image.iter().filter(|(path, content)| content.is_none() || !has(path, "/store"));
    kept.map(|(path, content)| (path.clone(), content.clone())).collect()
}

fn has(path: &Path, text: &str) -> bool {
    path.to_string_lossy().contains(text)
}

fn restore(image: &Image) -> Fixture {
    let fixture = Fixture::empty();
    for (name, content) in image {
        let path = fixture.layout.data_dir.join(name);
        match content {
            None => fs::create_dir(path).unwrap(),
            Some(index) if has(name, "/store") => {
                let index = usize::from_le_bytes(index[..].try_into().unwrap());
                STORE_FILES.with_borrow(|files| fs::write(path, &files[index])).unwrap();
            }
            Some(content) => fs::write(path, content).unwrap(),
        }
    }
    fixture
}

#[derive(Clone, Default)]
struct Mirror {
    root: PathBuf,
    memory: MemoryDisk,
    images: Arc<Mutex<BTreeSet<Image>>>,
    /// The directories of an unsynced rename between directories. They become durable together.
    coupled: Arc<Mutex<Vec<PathBuf>>>,
}

impl Mirror {
    fn new(root: &Path) -> Self {
        let disk = Self { root: root.to_owned(), ..Self::default() };
        disk.load(root).unwrap();
        root.ancestors().for_each(|dir| disk.memory.sync_dir(dir).unwrap());
        disk
    }

    /// Copies a real file or directory into memory. Its content becomes durable, but its name doesn't.
    fn load(&self, path: &Path) -> io::Result<()> {
        if path.is_dir() {
            self.memory.create_dir(path)?;
            files::list(path).unwrap().iter().try_for_each(|path| self.load(path))?;
            return self.memory.sync_dir(path);
        }
        let mut content = fs::read(path)?;
        if has(path.strip_prefix(&self.root).unwrap(), "/store") {
            content = STORE_FILES.with_borrow_mut(|files| {
                files.push(content);
                (files.len() - 1).to_le_bytes().into()
            });
        }
        self.memory.create(path)?;
        self.memory.overwrite(path, content)
    }

    fn crash(&self, survives: impl FnMut() -> bool) -> Image {
        let (disk, mut image, mut pending) = (self.memory.crash(survives), Image::new(), vec![PathBuf::from("member")]);
        while let Some(path) = pending.pop() {
            let absolute = self.root.join(&path);
            pending.extend(disk.list(&absolute).unwrap_or_default().iter().map(|name| path.join(name)));
            image.insert(path, disk.content(&absolute).ok());
        }
        // Files refer to their disk, so it is freed only without them.
        disk.remove_dir_all(&self.root).and_then(|()| disk.sync_dir(self.root.parent().unwrap())).unwrap();
        image
    }

    /// Records power failures that keep none, all and every other of the unsynced sectors and directories.
    fn record(&self) {
        let mut images = self.images.lock().unwrap();
        for first in [false, true] {
            images.insert(self.crash(|| first));
            if self.coupled.lock().unwrap().is_empty() {
                let mut survives = [first, !first].into_iter().cycle();
                images.insert(self.crash(|| survives.next().unwrap()));
            }
        }
    }

    fn change(&self, change: impl Fn(&dyn Disk) -> io::Result<()>) -> io::Result<()> {
        change(&self.memory).and_then(|()| change(&REAL)).map(|()| self.record())
    }
}

impl Disk for Mirror {
    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.change(|disk| disk.create(path).map(drop))?;
        self.open(path)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.change(|disk| disk.link(from, to))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(MirrorFile { disk: self.clone(), memory: self.memory.open(path)?, real: REAL.open(path)? }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        // RocksDB has written it.
        if !self.memory.exists(from) {
            self.load(from)?;
        }
        if from.parent() != to.parent() && !self.memory.is_killed() {
            self.coupled.lock().unwrap().extend([from, to].map(|path| path.parent().unwrap().to_owned()));
        }
        self.change(|disk| disk.rename(from, to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        path.metadata()?;
        self.change(|disk| disk.remove_file(path))
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.change(|disk| disk.remove_dir_all(path))
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.change(|disk| disk.create_dir(path))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        REAL.list(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.memory.sync_dir(dir)?;
        let mut coupled = self.coupled.lock().unwrap();
        if coupled.iter().any(|other| other == dir) {
            for other in coupled.drain(..).filter(|other| other != dir) {
                // Not even a kill separates the two.
                if self.memory.is_killed() {
                    self.memory.kill_after(Some(1));
                }
                self.memory.sync_dir(&other)?;
            }
        }
        drop(coupled);
        self.record();
        Ok(())
    }
}

struct MirrorFile {
    disk: Mirror,
    memory: Arc<dyn File>,
    real: Arc<dyn File>,
}

impl File for MirrorFile {
    fn size(&self) -> io::Result<u64> {
        self.real.size()
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.real.read_at(buffer, offset)
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.memory.write_all_at(bytes, offset)?;
        self.real.write_all_at(bytes, offset).map(|()| self.disk.record())
    }

    fn allocate(&self, size: u64) -> io::Result<()> {
        self.memory.allocate(size)?;
        self.real.allocate(size).map(|()| self.disk.record())
    }

    fn sync_data(&self) -> io::Result<()> {
        self.memory.sync_data().map(|()| self.disk.record())
    }

    fn sync_all(&self) -> io::Result<()> {
        self.sync_data()
    }
}
