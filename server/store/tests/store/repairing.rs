//! Tests of the offline repair of flipped bits.

use std::{collections::BTreeMap, fs, path::PathBuf};

use super::*;
use quorate_store::repair::{BitFlip, VerifiedStore, repair};

type Files = BTreeMap<PathBuf, Vec<u8>>;

/// Writes a store with two SST files of keys, and closes it. Returns its state and its files.
fn create_closed_store(dir: &Path) -> (VerifiedStore, Files) {
    let mut subject = TestStore::in_dir(dir);
    for key in 0..60 {
        subject.put(&format!("key {key}"), &format!("value {key}").repeat(10));
        if key % 50 == 9 {
            subject.store.flush().unwrap();
        }
    }
    let expected = VerifiedStore { applied: subject.store.applied(), revision: subject.store.revision() };
    drop(subject);
    (expected, files(dir))
}

fn files(dir: &Path) -> Files {
    let paths = fs::read_dir(dir.join("rows-1")).unwrap().map(|entry| entry.unwrap().path());
    paths.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

fn flip(path: &Path, byte: usize, bit: u8) -> BitFlip {
    let mut content = fs::read(path).unwrap();
    content[byte] ^= 1 << bit;
    fs::write(path, content).unwrap();
    BitFlip { path: path.to_owned(), byte: byte as u64, bit }
}

fn repaired(dir: &Path) -> Result<(VerifiedStore, Vec<BitFlip>), Error> {
    let mut flips = Vec::new();
    Ok((repair(dir, &mut |flip| flips.push(flip.clone()))?, flips))
}

fn files_matching<'a>(files: &'a Files, parts: &'a [&str]) -> impl Iterator<Item = (&'a PathBuf, &'a Vec<u8>)> {
    files.iter().filter(|(path, _)| parts.iter().any(|part| path.file_name().unwrap().to_string_lossy().contains(part)))
}

#[test]
fn repair_leaves_intact_store_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    let (expected, before) = create_closed_store(dir.path());
    assert_eq!(repaired(dir.path()).unwrap(), (expected, Vec::new()));
    assert!(files(dir.path()) == before);
}

/// The stride through the SST file is small enough to hit every kind of block.
#[test]
fn repair_corrects_flipped_bit_anywhere_in_store() {
    let dir = tempfile::tempdir().unwrap();
    let (expected, before) = create_closed_store(dir.path());
    let sst_file = files_matching(&before, &[".sst"]).max_by_key(|(_, content)| content.len()).unwrap();
    let others = files_matching(&before, &["MANIFEST-", "CURRENT"]).map(|file| (file, 97));
    for ((path, content), step) in others.chain([(sst_file, 29)]) {
        for byte in (0..content.len()).rev().step_by(step) {
            let flipped = flip(path, byte, (byte % 8) as u8);
            let found = repaired(dir.path()).unwrap_or_else(|error| panic!("{flipped:?}: {error:?}"));
            assert_eq!(found, (expected, vec![flipped]));
        }
    }
    assert!(files(dir.path()) == before);
}

#[test]
fn repair_corrects_flipped_bits_in_several_files() {
    let dir = tempfile::tempdir().unwrap();
    let (expected, before) = create_closed_store(dir.path());
    let mut flipped = Vec::new();
    for (path, content) in files_matching(&before, &[".sst", "MANIFEST-"]) {
        flipped.extend([flip(path, 10, 1), flip(path, content.len() - 20, 2)]);
    }
    let (found, flips) = repaired(dir.path()).unwrap();
    assert_eq!((found, flips.len()), (expected, flipped.len()));
    assert!(files(dir.path()) == before);
}

#[test]
fn repair_fails_on_multi_bit_corruption_or_missing_file() {
    let dir = tempfile::tempdir().unwrap();
    let (_, before) = create_closed_store(dir.path());
    for (path, content) in files_matching(&before, &[".sst", "MANIFEST-", "CURRENT"]) {
        for byte in [7, 8] {
            flip(path, byte, 1);
        }
        assert!(repaired(dir.path()).is_err(), "two bits of {}", path.display());
        fs::remove_file(path).unwrap();
        assert!(repaired(dir.path()).is_err(), "without {}", path.display());
        fs::write(path, content).unwrap();
    }
}
