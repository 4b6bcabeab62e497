//! Tests of corruption detection and salvage.

use quorate_format::wal::SegmentName;

use super::*;

/// Result of opening a corrupt WAL.
#[derive(Debug, PartialEq, Eq)]
enum OpenOutcome {
    Rejected,
    /// The WAL opened with this many of the original entries, all intact.
    Prefix(usize),
}

const SEGMENT_BYTES: u64 = 2048;
const SYNC_MARKER_BYTES: usize = 16;

/// Returns a WAL with two segments, several batches, votes and markers. `sealed`: whether a sync marker follows the
/// last batch.
fn sample(sealed: bool) -> (MemoryDisk, Vec<Entry>) {
    let mut log = TestWal::new(SEGMENT_BYTES, 0);
    let mut entries: Vec<Entry> = (1..=9).map(|index| entry(1, index, &"v".repeat(7 * index as usize))).collect();
    entries[0].data = Bytes::new();
    entries[3] = Entry { kind: EntryKind::ConfChangeV2, ..entries[3].clone() };
    entries[8].data = Bytes::from(vec![0; 1200]);
    log.save_state(state(1, 7, 0)).unwrap();
    for (batch, chunk) in entries.chunks(2).enumerate() {
        log.append(chunk).unwrap();
        log.wal.save_commit_lazily(batch as u64);
        if batch == 2 {
            log.purge(at(1, 3));
        }
        if batch < 4 || sealed {
            log.writer.step();
        } else {
            // Stops the WAL right after an fsync, before it writes the next sync marker.
            log.disk.set_fault(Some(disk::Fault {
                operation: disk::Operation::Write,
                after: 4,
                error: std::io::ErrorKind::Other,
            }));
            log.writer.step();
        }
    }
    let acks = log.acks.lock().clone();
    assert!(acks.len() == 7 && acks.iter().all(|(_, result)| result.is_ok()), "{acks:?}");
    assert_eq!(log.segments().len(), 2);
    (log.disk.crash(|| sealed), entries)
}

fn open_and_check(disk: &MemoryDisk, entries: &[Entry]) -> OpenOutcome {
    let Ok(log) = TestWal::open(disk, SEGMENT_BYTES, 0) else { return OpenOutcome::Rejected };
    let found = log.all();
    assert_eq!(found, entries[..found.len()], "different data");
    assert_eq!(log.recovered.metadata, METADATA);
    let saved = log.recovered.state.unwrap_or_default();
    assert!(
        saved == HardState::default() || (saved.term, saved.vote, saved.vote_committed) == (1, 7, true),
        "{saved:?}"
    );
    assert!(saved.commit as usize <= found.len());
    // A WAL that was opened once must open again and accept new entries.
    drop(log);
    let mut log = TestWal::open(disk, SEGMENT_BYTES, 0).unwrap();
    assert_eq!(log.recovered.torn_bytes, 0);
    log.append(&[entry(1, found.len() as u64 + 1, "more")]).unwrap();
    log.writer.step();
    assert_eq!(TestWal::open(disk, SEGMENT_BYTES, 0).unwrap().all().len(), found.len() + 1);
    OpenOutcome::Prefix(found.len())
}

/// Returns the path and content of each segment.
fn files(disk: &MemoryDisk) -> Vec<(PathBuf, Vec<u8>)> {
    segments(disk)
        .iter()
        .map(|name| dir().join(name))
        .map(|path| (path.clone(), disk.content(&path).unwrap()))
        .collect()
}

fn with_file(disk: &MemoryDisk, path: &Path, bytes: Vec<u8>) -> MemoryDisk {
    let disk = disk.crash(|| true);
    disk.overwrite(path, bytes).unwrap();
    disk
}

#[test]
fn bit_flip_in_closed_wal_is_detected_or_harmless() {
    let (disk, entries) = sample(true);
    assert_eq!(open_and_check(&disk.crash(|| true), &entries), OpenOutcome::Prefix(9));
    for (path, bytes) in files(&disk) {
        let used = bytes.iter().rposition(|byte| *byte != 0).unwrap() + 64;
        let mut rejected = 0;
        for bit in 0..used.min(bytes.len()) * 8 {
            let mut bytes = bytes.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            match open_and_check(&with_file(&disk, &path, bytes), &entries) {
                OpenOutcome::Rejected => rejected += 1,
                OpenOutcome::Prefix(9) => {}
                outcome => panic!("bit {bit} of {}: {outcome:?}", path.display()),
            }
        }
        assert!(rejected > used * 4, "{rejected} of {} flips seen in {}", used * 8, path.display());
    }
}

#[test]
fn bit_flip_after_crash_loses_at_most_last_batch() {
    let (disk, entries) = sample(false);
    for (path, bytes) in files(&disk) {
        for bit in 0..bytes.len() * 8 {
            let mut bytes = bytes.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            match open_and_check(&with_file(&disk, &path, bytes), &entries) {
                OpenOutcome::Rejected | OpenOutcome::Prefix(8 | 9) => {}
                outcome => panic!("bit {bit} of {}: {outcome:?}", path.display()),
            }
        }
    }
}

/// After each fsync, the WAL records that the batch is durable, but a power loss can drop that record. Recovery must
/// write it again. Otherwise later corruption of the batch would be discarded as a torn write.
#[test]
fn corruption_of_last_batch_is_detected_after_recovery() {
    let (disk, entries) = sample(false);
    drop(TestWal::open(&disk, SEGMENT_BYTES, 0).unwrap());
    let (path, bytes) = files(&disk).pop().unwrap();
    let used = bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1;
    let check = |bytes: Vec<u8>, what: &str, at: usize| {
        let outcome = open_and_check(&with_file(&disk, &path, bytes), &entries);
        assert!(
            matches!(outcome, OpenOutcome::Rejected | OpenOutcome::Prefix(9)),
            "{what} {at} of {used}: {outcome:?}"
        );
    };
    for bit in 0..used * 8 {
        let mut flipped = bytes.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        check(flipped, "bit", bit);
    }
    for start in (0..used).step_by(8) {
        let mut lost = bytes.clone();
        lost[start..].fill(0);
        check(lost, "zero from", start);
    }
}

#[test]
fn open_rejects_truncated_last_segment() {
    let (disk, entries) = sample(true);
    let (path, bytes) = files(&disk).pop().unwrap();
    for cut in 0..bytes.len() {
        assert_eq!(
            open_and_check(&with_file(&disk, &path, bytes[..cut].to_vec()), &entries),
            OpenOutcome::Rejected,
            "cut at {cut}"
        );
    }
    assert_eq!(open_and_check(&with_file(&disk, &path, bytes), &entries), OpenOutcome::Prefix(9));
}

#[test]
fn open_rejects_truncated_older_segment_unless_only_padding_is_lost() {
    let (disk, entries) = sample(true);
    let (path, bytes) = files(&disk).remove(0);
    let used = bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1;
    for cut in 0..bytes.len() {
        let outcome = open_and_check(&with_file(&disk, &path, bytes[..cut].to_vec()), &entries);
        if cut < used.next_multiple_of(8) - 16 {
            assert_eq!(outcome, OpenOutcome::Rejected, "cut at {cut}");
        } else if cut >= used && cut % 8 == 0 {
            assert_eq!(outcome, OpenOutcome::Prefix(9), "cut at {cut}");
        }
    }
}

#[test]
fn open_rejects_zeroed_sector_in_middle_of_wal() {
    let (disk, entries) = sample(true);
    for (path, bytes) in files(&disk) {
        let used = bytes.iter().rposition(|byte| *byte != 0).unwrap();
        for sector in 0..used / 512 {
            let mut bytes = bytes.clone();
            bytes[sector * 512..(sector + 1) * 512].fill(0);
            let outcome = open_and_check(&with_file(&disk, &path, bytes), &entries);
            // A sector that held only zeros is unchanged.
            assert!(
                matches!(outcome, OpenOutcome::Rejected | OpenOutcome::Prefix(9)),
                "sector {sector} of {}: {outcome:?}",
                path.display()
            );
        }
    }
}

/// A disk that loses its last writes leaves the same zeros as a torn write, but these writes were acknowledged.
#[test]
fn open_rejects_loss_of_fsynced_tail() {
    let (disk, entries) = sample(true);
    let (path, bytes) = files(&disk).pop().unwrap();
    let used = bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1;
    for start in (0..used).step_by(8) {
        let mut bytes = bytes.clone();
        bytes[start..].fill(0);
        let outcome = open_and_check(&with_file(&disk, &path, bytes), &entries);
        // The sync marker after the last batch isn't fsynced yet, so the WAL is intact without it.
        let is_intact = outcome == OpenOutcome::Prefix(9) && start + SYNC_MARKER_BYTES >= used;
        assert!(outcome == OpenOutcome::Rejected || is_intact, "zero from {start} of {used}: {outcome:?}");
    }
    assert_eq!(open_and_check(&with_file(&disk, &path, bytes), &entries), OpenOutcome::Prefix(9));
}

#[test]
fn verify_detects_corruption_in_open_wal() {
    let mut log = TestWal::new(SEGMENT_BYTES, 1 << 20);
    log.append(&(1..=60).map(|index| entry(1, index, &"v".repeat(50))).collect::<Vec<_>>()).unwrap();
    assert_eq!(log.wal.verify(0, 500).unwrap(), None);
    log.writer.step();
    let check = || -> Result<u64, Error> {
        let mut next = 0;
        while let Some(following) = log.wal.verify(next, 500)? {
            assert!((next + 1..=next + 12).contains(&following), "{following} after {next}");
            next = following;
        }
        Ok(next)
    };
    assert_eq!(check().unwrap(), 61);
    let (path, mut bytes) = files(&log.disk).remove(1);
    bytes[1000..1010].iter_mut().for_each(|byte| *byte ^= 1);
    log.disk.overwrite(&path, bytes).unwrap();
    let corruption = check().unwrap_err();
    assert!(corruption.is_data_loss() && corruption.to_string().contains(&path.display().to_string()), "{corruption}");
    // The cached entries are unaffected.
    assert_eq!(log.all().len(), 60);
}

#[test]
fn corruption_error_names_file_and_offset() {
    let (disk, _) = sample(true);
    let (path, mut bytes) = files(&disk).remove(0);
    bytes[300] ^= 4;
    let disk = with_file(&disk, &path, bytes);
    let message = TestWal::open(&disk, SEGMENT_BYTES, 0).err().unwrap().to_string();
    assert!(message.starts_with(&format!("{} is corrupt at byte ", path.display())), "{message}");
}

#[test]
fn open_rejects_missing_segment_even_after_power_loss() {
    let log = TestWal::with_several_segments();
    let names = log.segments();
    assert!(names.len() > 4);
    for (at, name, survives) in names.iter().enumerate().flat_map(|(at, name)| [(at, name, true), (at, name, false)]) {
        let disk = log.disk.crash(|| survives);
        disk.remove_file(&dir().join(name)).unwrap();
        match TestWal::open(&disk, 1024, 0) {
            Err(Error::MissingSegment { missing, .. }) => assert_eq!(missing, at as u64),
            Err(Error::NoSnapshotMarker(_)) => assert_eq!(at, 0),
            Err(Error::SyncedDataLost { sequence, .. }) => assert_eq!((at, at as u64), (names.len() - 1, sequence)),
            Err(other) => panic!("{other}"),
            Ok(_) => panic!("the missing segment {name} wasn't detected"),
        }
    }
}

/// Salvages the WAL after `start` and returns its last index, or `None` if there was nothing to salvage.
fn salvaged(disk: &MemoryDisk, start: Position, entries: &[Entry]) -> Option<u64> {
    if !Wal::salvage(&dir(), METADATA, start, &options(disk, SEGMENT_BYTES, 0)).unwrap() {
        return None;
    }
    let mut log = TestWal::open(disk, SEGMENT_BYTES, 0).unwrap();
    let last = log.recovered.last;
    assert_eq!((log.recovered.purged, log.all()), (start, entries[start.index as usize..last.index as usize].to_vec()));
    assert!(log.recovered.state.unwrap().term >= last.term);
    log.append(&[entry(1, last.index + 1, "more")]).unwrap();
    assert_eq!(log.writer.step(), Step::Wrote);
    Some(last.index)
}

#[test]
fn salvage_recovers_entries_before_corruption_and_backs_up_segments() {
    let (disk, entries) = sample(true);
    let (mut longest, mut quarantined) = (None, 0);
    for (path, bytes) in files(&disk) {
        let used = bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1;
        let copy = dir().join("damaged").join(path.file_name().unwrap());
        for at in (0..used).step_by(16) {
            let mut corrupt = bytes.clone();
            corrupt[at] ^= 0x55;
            let disk = with_file(&disk, &path, corrupt.clone());
            if TestWal::open(&disk, SEGMENT_BYTES, 0).is_ok() {
                continue;
            }
            let last = salvaged(&disk, Position::default(), &entries);
            assert!(last >= longest, "{last:?} entries before byte {at} of {}, {longest:?} before", path.display());
            // Damage before the first entry loses none.
            if last < Some(9) {
                longest = last;
            }
            if last.is_some() {
                assert!(disk.content(&copy).unwrap() == corrupt, "the copy of {} differs", path.display());
                quarantined += 1;
            }
        }
    }
    assert!(longest >= Some(8) && quarantined > 20, "{longest:?} entries, {quarantined} copies");
}

#[test]
fn salvage_preview_reports_last_entry_and_membership() {
    let (disk, entries) = sample(true);
    let (path, bytes) = files(&disk).pop().unwrap();
    let disk = with_file(&disk, &path, bytes[..1000].to_vec());
    let readable = |start| Wal::preview_salvage(&dir(), METADATA, start, &options(&disk, SEGMENT_BYTES, 0)).unwrap();
    let members = Some(entries[3].data.clone());
    assert_eq!(readable(Position::default()), SalvagePreview { last: at(1, 8), members });
    assert_eq!(readable(at(1, 8)), SalvagePreview { last: at(1, 8), members: None });
    assert_eq!(disk.content(&path).unwrap().len(), 1000);
}

#[test]
fn salvage_skips_corrupt_segment_that_is_already_applied() {
    let (disk, entries) = sample(true);
    let (path, bytes) = files(&disk).remove(0);
    for byte in (0..bytes.len()).step_by(16) {
        let mut corrupt = bytes.clone();
        corrupt[byte] ^= 0x55;
        assert_eq!(salvaged(&with_file(&disk, &path, corrupt), at(1, 8), &entries), Some(9), "byte {byte}");
    }
}

/// Returns a WAL of one segment whose entries 1 to 20 are in batches of five. Entry 10 has `tenth` as its data.
fn single_segment_wal(tenth: Bytes) -> (MemoryDisk, Vec<Entry>) {
    let mut log = TestWal::new(4 * SEGMENT_BYTES, 0);
    let mut entries: Vec<Entry> = (1..=20).map(|index| entry(1, index, &format!("value {index:060}"))).collect();
    entries[9].data = tenth;
    for batch in entries.chunks(5) {
        log.append(batch).unwrap();
        log.writer.step();
    }
    (log.disk.crash(|| true), entries)
}

fn offset_of(bytes: &[u8], data: &[u8]) -> usize {
    bytes.windows(data.len()).position(|window| window == data).unwrap()
}

#[test]
fn salvage_keeps_entries_behind_damage_that_store_has_applied() {
    let (disk, entries) = single_segment_wal("tenth".into());
    let (path, bytes) = files(&disk).remove(0);
    let applied_end = offset_of(&bytes, b"tenth") + 5;
    for byte in 0..applied_end + SYNC_MARKER_BYTES {
        let (mut changed, mut zeroed) = (bytes.clone(), bytes.clone());
        changed[byte] ^= 0x55;
        zeroed[byte.saturating_sub(700)..byte.min(applied_end)].fill(0);
        for corrupt in [changed, zeroed] {
            assert_eq!(salvaged(&with_file(&disk, &path, corrupt), at(1, 10), &entries), Some(20), "byte {byte}");
        }
    }
}

#[test]
fn salvage_ends_at_damaged_entry_that_store_lacks() {
    let (disk, entries) = single_segment_wal("tenth".into());
    let (path, mut bytes) = files(&disk).remove(0);
    for (damaged, last) in [(3, 20), (17, 16), (8, 7)] {
        let offset = offset_of(&bytes, &entries[damaged - 1].data);
        bytes[offset] ^= 1;
        // No sync marker separates entry 3 from the first one that the store lacks.
        assert_eq!(salvaged(&with_file(&disk, &path, bytes.clone()), at(1, 3), &entries), Some(last));
    }
}

#[test]
fn salvage_ignores_records_inside_value_of_damaged_entry() {
    use quorate_format::wal::{self as format, Encoder, Record};
    for padding in 0..8 {
        let (mut encoder, mut value) = (Encoder::new(0), [b"tenth".to_vec(), vec![1; padding]].concat());
        encoder.append(&Record::Crc(0), &mut value);
        for index in 11..30 {
            let forged = format::Entry { entry_type: EntryKind::Normal, term: 1, index, data: "forged".into() };
            encoder.append_entry(&forged, &mut value);
        }
        let (disk, entries) = single_segment_wal(value.into());
        let (path, mut bytes) = files(&disk).remove(0);
        let offset = offset_of(&bytes, b"tenth");
        bytes[offset - 100..offset].fill(0);
        assert_eq!(salvaged(&with_file(&disk, &path, bytes), at(1, 10), &entries), Some(20), "{padding}");
    }
}

#[test]
fn salvage_recovers_entries_of_truncated_segment() {
    let (disk, entries) = sample(true);
    let (path, bytes) = files(&disk).pop().unwrap();
    for size in (0..bytes.len()).step_by(96) {
        let last = salvaged(&with_file(&disk, &path, bytes[..size].to_vec()), Position::default(), &entries);
        assert!(matches!(last, Some(8 | 9)), "{last:?} after a cut at {size}");
    }
}

/// Returns a WAL with several segments, their names, and the entries.
fn multi_segment_wal() -> (TestWal, Vec<SegmentName>, Vec<Entry>) {
    let mut log = TestWal::new(SEGMENT_BYTES, 0);
    let entries: Vec<Entry> = (1..=150).map(|index| entry(1, index, &"v".repeat(50))).collect();
    log.append(&entries).unwrap();
    log.writer.step();
    let names: Vec<SegmentName> = log.segments().iter().map(|name| name.parse().unwrap()).collect();
    assert!(names.len() > 4);
    (log, names, entries)
}

#[test]
fn salvage_skips_missing_segment_only_if_store_has_its_entries() {
    let (log, names, entries) = multi_segment_wal();
    let [missing, next] = [2, 3].map(|number: usize| names[number].first_index - 1);
    for (start, expected) in [(Position::default(), missing), (at(1, next - 1), next - 1), (at(1, next), 150)] {
        let disk = log.disk.crash(|| true);
        disk.remove_file(&dir().join(names[2].to_string())).unwrap();
        assert_eq!(salvaged(&disk, start, &entries), Some(expected), "{start}");
    }
}

#[test]
fn salvage_fails_on_gap_between_store_and_wal() {
    let (mut log, ..) = multi_segment_wal();
    log.purge(at(1, 150));
    log.writer.step();
    let before = log.segments();
    let rejected = Wal::salvage(&dir(), METADATA, at(1, 5), &options(&log.disk, SEGMENT_BYTES, 0));
    assert!(matches!(rejected, Err(Error::Purged { index: 6, .. })), "{rejected:?}");
    assert_eq!(log.segments(), before);
}

#[test]
fn salvage_creates_wal_when_it_is_missing() {
    let disk = MemoryDisk::default();
    disk.create_dir(Path::new("/member")).unwrap();
    assert_eq!(salvaged(&disk, Position::default(), &[]), None);
    let entries: Vec<Entry> = (1..=5).map(|index| entry(1, index, "")).collect();
    assert_eq!(salvaged(&disk, at(1, 5), &entries), Some(5));
}

#[test]
fn interrupted_salvage_is_atomic_and_can_be_retried() {
    let (disk, entries) = sample(true);
    let (path, mut bytes) = files(&disk).remove(0);
    bytes[300] ^= 4;
    let corrupt = with_file(&disk, &path, bytes);
    let mut interrupted = 0;
    for operations in 0..40 {
        let disk = corrupt.crash(|| true);
        disk.kill_after(Some(operations));
        interrupted += u64::from(Wal::salvage(&dir(), METADATA, at(1, 8), &options(&disk, SEGMENT_BYTES, 0)).is_err());
        disk.kill_after(None);
        for disk in [disk.crash(|| false), disk.crash(|| true), disk] {
            if let Ok(log) = TestWal::open(&disk, SEGMENT_BYTES, 0) {
                assert_eq!(log.all(), entries[8..], "after {operations} operations");
            }
            assert_eq!(salvaged(&disk, at(1, 8), &entries), Some(9), "after {operations} operations");
        }
    }
    assert!((8..40).contains(&interrupted), "{interrupted}");
}

#[test]
fn salvage_does_not_overwrite_quarantined_segments() {
    let disk = new_disk(SEGMENT_BYTES);
    let options = options(&disk, SEGMENT_BYTES, 0);
    for count in 1..4 {
        // The store has entries that the WAL lacks.
        assert!(Wal::salvage(&dir(), METADATA, at(1, 5), &options).unwrap());
        assert_eq!(disk.list(&dir().join("damaged")).unwrap().len(), count);
        Wal::remove(&dir(), &options).unwrap();
        Wal::write_new(&dir(), METADATA, &[], &options).unwrap();
    }
}

#[test]
fn member_id_is_readable_from_corrupt_wal() {
    let (disk, _) = sample(true);
    let (path, mut bytes) = files(&disk).remove(0);
    bytes[20] ^= 4;
    let disk = with_file(&disk, &path, bytes);
    assert!(TestWal::open(&disk, SEGMENT_BYTES, 0).is_err());
    assert_eq!(Wal::owner(&dir(), &options(&disk, SEGMENT_BYTES, 0)), Some(METADATA));
}

#[test]
fn open_removes_temp_files_and_rejects_misnamed_segments() {
    let (disk, entries) = sample(true);
    for name in ["0.tmp", "1.tmp", "notes.txt"] {
        disk.create(&dir().join(name)).unwrap();
    }
    assert_eq!(open_and_check(&disk, &entries), OpenOutcome::Prefix(9));
    assert!(disk.list(&dir()).unwrap().contains(&"notes.txt".to_owned()));
    assert!(!disk.list(&dir()).unwrap().contains(&"0.tmp".to_owned()));
    disk.create(&dir().join("copy of 1.wal")).unwrap();
    assert!(matches!(TestWal::open(&disk, SEGMENT_BYTES, 0), Err(Error::BadName(_))));
}

#[test]
fn open_rejects_segment_of_another_member() {
    let (disk, _) = sample(true);
    let (path, _) = files(&disk).remove(1);
    let other = MemoryDisk::default();
    other.create_dir(Path::new("/member")).unwrap();
    Wal::write_new(&dir(), Metadata { node_id: 1, cluster_id: 2 }, &[], &options(&other, SEGMENT_BYTES, 0)).unwrap();
    let foreign = files(&other).remove(0).1;
    assert!(matches!(TestWal::open(&with_file(&disk, &path, foreign), SEGMENT_BYTES, 0), Err(Error::Corrupt { .. })));
}

#[test]
fn open_reports_missing_wal() {
    let disk = MemoryDisk::default();
    assert!(matches!(TestWal::open(&disk, 1024, 0), Err(Error::Missing(_))));
    disk.create_dir(&dir()).unwrap();
    assert!(matches!(TestWal::open(&disk, 1024, 0), Err(Error::Missing(_))));
    assert!(!Wal::exists(&dir(), &options(&disk, 1024, 0)).unwrap());
}
