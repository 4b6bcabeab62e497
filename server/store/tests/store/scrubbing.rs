//! Tests of scrubbing, which detects corruption in a live store.

use std::{os::unix::fs::FileExt, path::PathBuf};

use quorate_machine::disk::{Disk, MemoryDisk};

use super::*;
use quorate_store::backend::{Backend, Engine};

/// Runs a full scrub and returns its number of steps.
fn scrub_steps(store: &Store, dir: &Path) -> Result<usize, Error> {
    let mut scrub = store.scrub(dir)?;
    let mut steps = 1;
    while scrub.read(1000)? {
        steps += 1;
    }
    Ok(steps)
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
    let dir = tempfile::tempdir().unwrap();
    let copy = dir.path().join("copy");
    let mut subject = TestStore::in_dir(&dir.path().join("store"));
    for key in 0..200 {
        subject.put(&format!("key {key}"), &format!("value {key}").repeat(10));
    }
    // Each step reads about ten rows.
    let read = scrub_steps(&subject.store, &copy).unwrap();
    assert!((15..60).contains(&read), "{read} steps");
    assert!(!copy.exists() && subject.store.corruption().reason().is_none());
    // Puts all rows into the cache.
    assert_eq!(subject.range(range("key ", "key!")).kvs.len(), 200);

    let largest = files(&dir.path().join("store"), ".sst").pop().unwrap();
    let middle = largest.metadata().unwrap().len() / 3;
    std::fs::File::options().write(true).open(largest).unwrap().write_all_at(&[0; 200], middle).unwrap();
    assert_eq!(subject.value("key 70"), Some("value 70".repeat(10)));
    assert!(scrub_steps(&subject.store, &copy).unwrap_err().is_data_loss());
    assert!(subject.store.corruption().reason().is_some() && !copy.exists());
}

/// Flips bits in an SST block, an SST footer and the `MANIFEST`.
#[test]
fn verify_detects_flipped_bit_without_repairing_it() {
    let dir = tempfile::tempdir().unwrap();
    let (store_dir, copy) = (dir.path().join("store"), dir.path().join("copy"));
    let mut subject = TestStore::in_dir(&store_dir);
    for key in 0..200 {
        subject.put(&format!("key {key}"), &format!("value {key}").repeat(10));
    }
    subject.store.flush().unwrap();
    let (sst_file, manifest) =
        (files(&store_dir, ".sst").pop().unwrap(), files(&store_dir, "MANIFEST-").pop().unwrap());
    let bytes = sst_file.metadata().unwrap().len();
    for (path, at) in [(&sst_file, bytes / 3), (&sst_file, bytes - 20), (&manifest, 9)] {
        let file = std::fs::File::options().read(true).write(true).open(path).unwrap();
        let byte = || {
            let mut byte = [0];
            file.read_exact_at(&mut byte, at).unwrap();
            byte[0]
        };
        let original = byte();
        file.write_all_at(&[original ^ 4], at).unwrap();
        assert!(subject.store.verify(&copy).unwrap_err().is_data_loss(), "{at} of {}", path.display());
        assert_eq!(byte(), original ^ 4, "{at} of {}", path.display());
        file.write_all_at(&[original], at).unwrap();
        subject.store.verify(&copy).unwrap();
        assert!(!copy.exists());
    }
}

/// An engine whose disk is full.
#[derive(Debug)]
struct FullDiskEngine;

impl Engine for FullDiskEngine {
    fn disk(&self) -> Arc<dyn Disk> {
        let disk = MemoryDisk::default();
        disk.set_full(true);
        Arc::new(disk)
    }

    fn open(&self, _: &Path, _: &Options) -> Result<Arc<dyn Backend>, Error> {
        Ok(Arc::new(MemoryBackend::default()))
    }

    fn open_read_only(&self, _: &Path, _: &Options) -> Result<Arc<dyn Backend>, Error> {
        Ok(Arc::new(MemoryBackend::default()))
    }
}

/// A scrub's checkpoint needs free space, and keeps obsolete SST files on disk.
#[test]
fn scrub_does_not_start_on_full_disk() {
    let options = Options { engine: Arc::new(FullDiskEngine), ..options() };
    let (store, _writer) = Store::open_on(Arc::new(MemoryBackend::default()), options).unwrap();
    let error = store.scrub(Path::new("/copy")).err().unwrap().to_string();
    assert!(error.contains("not enough free disk space") && store.corruption().reason().is_none(), "{error}");
}
