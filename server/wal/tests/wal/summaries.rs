//! Tests of the summaries from which recovery replays old segments.

use super::*;

const SEGMENT_BYTES: u64 = 4096;

fn open(disk: &MemoryDisk) -> Result<TestWal, Error> {
    TestWal::open_with(disk, Options { verified_segments: Some(1), ..options(disk, SEGMENT_BYTES, 0) })
}

fn entries(value: &str) -> Vec<Entry> {
    (1..=100).map(|index| entry(1 + index / 30, index, &value.repeat(200))).collect()
}

fn filled(value: &str) -> MemoryDisk {
    let mut log = open(&new_disk(SEGMENT_BYTES)).unwrap();
    log.append(&entries(value)).unwrap();
    log.writer.step();
    log.disk
}

fn paths(disk: &MemoryDisk, suffix: &str) -> Vec<PathBuf> {
    let mut names = disk.list(&dir()).unwrap();
    names.retain(|name| name.ends_with(suffix));
    names.sort();
    names.iter().map(|name| dir().join(name)).collect()
}

fn flip(disk: &MemoryDisk, path: &Path, offset: usize) {
    let mut bytes = disk.content(path).unwrap();
    bytes[offset] ^= 1;
    disk.overwrite(path, bytes).unwrap();
}

#[test]
fn corrupt_entry_of_old_segment_is_never_read_and_fails_the_next_start() {
    let disk = filled("v");
    flip(&disk, &paths(&disk, ".wal")[1], 1000);
    let log = open(&disk).unwrap();
    assert_eq!((log.wal.last(), log.wal.term_of(29), log.wal.term_of(30)), (at(4, 100), Some(1), Some(2)));
    assert!(log.wal.read(1..101, usize::MAX).is_err_and(|error| error.is_data_loss()));
    drop(log);
    assert!(open(&disk).is_err_and(|error| error.is_data_loss()));
}

#[test]
fn newest_full_segment_is_always_verified() {
    let disk = filled("v");
    flip(&disk, paths(&disk, ".wal").iter().nth_back(1).unwrap(), 1000);
    assert!(open(&disk).is_err_and(|error| error.is_data_loss()));
}

#[test]
fn missing_corrupt_and_foreign_summaries_are_rebuilt() {
    let (disk, other) = (filled("v"), filled("w"));
    let summaries = paths(&disk, ".summary.tmp");
    let contents = || Vec::from_iter(summaries.iter().map(|path| disk.content(path).unwrap()));
    let before = contents();
    disk.remove_file(&summaries[0]).unwrap();
    flip(&disk, &summaries[1], 16);
    disk.overwrite(&summaries[2], other.content(&summaries[2]).unwrap()).unwrap();
    assert_eq!(open(&disk).unwrap().all(), entries("v"));
    assert_eq!(contents(), before);
}

#[test]
fn summaries_are_removed_with_their_segments() {
    let mut log = open(&filled("v")).unwrap();
    log.purge(at(4, 100));
    log.writer.step();
    assert_eq!(paths(&log.disk, ".summary.tmp"), [] as [PathBuf; 0]);
}

#[test]
fn fault_that_a_read_or_a_full_recovery_has_found_is_not_hidden_by_a_summary() {
    let disk = filled("v");
    flip(&disk, &paths(&disk, ".wal")[1], 1000);
    assert!(TestWal::open(&disk, SEGMENT_BYTES, 0).is_err() && open(&disk).is_err());

    let mut log = open(&filled("v")).unwrap();
    flip(&log.disk, paths(&log.disk, ".wal").iter().nth_back(1).unwrap(), 1000);
    log.wal.read(1..101, usize::MAX).unwrap_err();
    log.append(&Vec::from_iter((101..200).map(|index| entry(5, index, &"v".repeat(200))))).unwrap();
    log.writer.step();
    assert!(open(&log.disk).is_err_and(|error| error.is_data_loss()));
}
