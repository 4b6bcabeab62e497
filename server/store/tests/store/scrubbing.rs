//! Tests of scrubbing, which detects corruption in a live store.

use std::{os::unix::fs::FileExt, path::PathBuf};

use quorate_machine::disk::{Disk, MemoryDisk};

use super::*;
use quorate_store::backend::{Backend, Engine};

/// Runs a full scrub and returns its number of steps.
fn parts(store: &Store, folder: &Path) -> Result<usize, Error> {
    let mut scrub = store.scrub(folder)?;
    let mut parts = 1;
    while scrub.read(1000)? {
        parts += 1;
    }
    Ok(parts)
}

/// Returns the store's files whose path contains `part`, smallest first.
fn files(store: &Path, part: &str) -> Vec<PathBuf> {
    let files = std::fs::read_dir(store.join("rows-1")).unwrap().map(|entry| entry.unwrap().path());
    let mut files: Vec<PathBuf> = files.filter(|path| path.to_string_lossy().contains(part)).collect();
    files.sort_by_key(|path| path.metadata().unwrap().len());
    files
}

#[test]
fn scrub_detects_corruption_hidden_by_block_cache() {
    let folder = tempfile::tempdir().unwrap();
    let copy = folder.path().join("copy");
    let mut subject = Subject::in_folder(&folder.path().join("store"));
    for key in 0..200 {
        subject.put(&format!("key {key}"), &format!("value {key}").repeat(10));
    }
    // Each step reads about ten rows.
    let read = parts(&subject.store, &copy).unwrap();
    assert!((15..60).contains(&read), "{read} steps");
    assert!(!copy.exists() && subject.store.damage().found().is_none());
    // Puts all rows into the cache.
    assert_eq!(subject.range(range("key ", "key!")).kvs.len(), 200);

    let largest = files(&folder.path().join("store"), ".sst").pop().unwrap();
    let middle = largest.metadata().unwrap().len() / 3;
    std::fs::File::options().write(true).open(largest).unwrap().write_all_at(&[0; 200], middle).unwrap();
    assert_eq!(subject.value("key 70"), Some("value 70".repeat(10)));
    assert!(parts(&subject.store, &copy).unwrap_err().is_loss());
    assert!(subject.store.damage().found().is_some() && !copy.exists());
}

/// Flips bits in an SST block, an SST footer and the `MANIFEST`.
#[test]
fn verify_detects_flipped_bit_without_repairing_it() {
    let folder = tempfile::tempdir().unwrap();
    let (place, copy) = (folder.path().join("store"), folder.path().join("copy"));
    let mut subject = Subject::in_folder(&place);
    for key in 0..200 {
        subject.put(&format!("key {key}"), &format!("value {key}").repeat(10));
    }
    subject.store.flush().unwrap();
    let (table, manifest) = (files(&place, ".sst").pop().unwrap(), files(&place, "MANIFEST-").pop().unwrap());
    let bytes = table.metadata().unwrap().len();
    for (path, at) in [(&table, bytes / 3), (&table, bytes - 20), (&manifest, 9)] {
        let file = std::fs::File::options().read(true).write(true).open(path).unwrap();
        let byte = || {
            let mut byte = [0];
            file.read_exact_at(&mut byte, at).unwrap();
            byte[0]
        };
        let right = byte();
        file.write_all_at(&[right ^ 4], at).unwrap();
        assert!(subject.store.verify(&copy).unwrap_err().is_loss(), "{at} of {}", path.display());
        assert_eq!(byte(), right ^ 4, "{at} of {}", path.display());
        file.write_all_at(&[right], at).unwrap();
        subject.store.verify(&copy).unwrap();
        assert!(!copy.exists());
    }
}

/// An engine whose disk is full.
#[derive(Debug)]
struct Full;

impl Engine for Full {
    fn disk(&self) -> Arc<dyn Disk> {
        let disk = MemoryDisk::default();
        disk.set_full(true);
        Arc::new(disk)
    }

    fn open(&self, _: &Path, _: &Options) -> Result<Arc<dyn Backend>, Error> {
        Ok(Arc::new(Memory::default()))
    }

    fn open_for_reading(&self, _: &Path, _: &Options) -> Result<Arc<dyn Backend>, Error> {
        Ok(Arc::new(Memory::default()))
    }
}

/// The checkpoint would need space, and would keep obsolete SST files on disk.
#[test]
fn scrub_does_not_start_on_full_disk() {
    let options = Options { engine: Arc::new(Full), ..options() };
    let (store, _writer) = Store::open_on(Arc::new(Memory::default()), options).unwrap();
    let refused = store.scrub(Path::new("/copy")).err().unwrap().to_string();
    assert!(refused.contains("not enough free disk space") && store.damage().found().is_none(), "{refused}");
}
