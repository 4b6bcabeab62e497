//! Tests of I/O errors, full disks and power loss.

use std::io::ErrorKind;

use quorate_machine::full_disk::DiskFullGate;

use super::*;
use quorate_machine::disk::{Fault, Operation};

fn fault(operation: Operation, error: ErrorKind) -> Option<Fault> {
    Some(Fault { operation, after: 0, error })
}

#[test]
fn failed_fsync_poisons_wal_permanently() {
    let mut log = TestWal::new(1 << 20, 1 << 20);
    log.append(&[entry(1, 1, "a")]).unwrap();
    log.writer.step();
    log.append(&[entry(1, 2, "b")]).unwrap();
    log.append(&[entry(1, 3, "c")]).unwrap();
    log.disk.set_fault(fault(Operation::Sync, ErrorKind::Other));
    assert_eq!(log.writer.step(), Step::Stopped);

    assert_eq!(log.acked(), [0, 1, 2]);
    assert!(log.acks.lock()[1..].iter().all(|(_, result)| result.is_err()));
    assert!(log.wal.failed().borrow().is_some());
    // The disk works again, but a later fsync wouldn't write what the failed one has lost.
    assert!(matches!(log.append(&[entry(1, 4, "d")]), Err(Error::Failed(_))));
    assert!(matches!(log.save_state(state(1, 7, 0)), Err(Error::Failed(_))));
    assert!(matches!(log.wal.truncate_after(3), Err(Error::Failed(_))));
    assert_eq!(log.writer.step(), Step::Stopped);
    assert!(matches!(block_on(log.wal.clone().close()), Err(Error::Failed(_))));
    // The acknowledged entry must be there. The others may be.
    assert_eq!(TestWal::open(&log.disk.crash(|| false), 1 << 20, 0).unwrap().recovered.last, at(1, 1));
}

#[test]
fn failed_write_poisons_wal_and_recovery_discards_torn_write() {
    let mut log = TestWal::new(1 << 20, 1 << 20);
    log.append(&[entry(1, 1, "a")]).unwrap();
    log.writer.step();
    log.append(&[entry(1, 2, &"b".repeat(3000))]).unwrap();
    log.disk.set_fault(fault(Operation::Write, ErrorKind::Other));
    assert_eq!(log.writer.step(), Step::Stopped);
    assert!(!log.wal.failed().borrow().as_ref().unwrap().is_out_of_space());
    let mut reopened = TestWal::open(&log.disk, 1 << 20, 0).unwrap();
    assert!(reopened.recovered.torn_bytes > 0);
    assert_eq!(reopened.recovered.last, at(1, 1));
    reopened.append(&[entry(1, 2, "c")]).unwrap();
    reopened.writer.step();
    assert_eq!(TestWal::open(&log.disk, 1 << 20, 0).unwrap().all(), [entry(1, 1, "a"), entry(1, 2, "c")]);
}

#[test]
fn append_blocked_on_full_queue_sees_fsync_failure() {
    let disk = new_disk(1 << 20);
    let options = Options { queue_commands: 1, ..options(&disk, 1 << 20, 0) };
    let (wal, _, mut writer) = Wal::open_without_thread(&dir(), options).unwrap();
    disk.set_fault(fault(Operation::Sync, ErrorKind::Other));
    block_on(async {
        wal.append(vec![entry(1, 1, "a")], drop).await.unwrap();
        let mut waiting = std::pin::pin!(wal.append(vec![entry(1, 2, "b")], drop));
        assert!(
            std::future::poll_fn(|context| std::task::Poll::Ready(waiting.as_mut().poll(context).is_pending())).await
        );
        writer.step();
        assert!(matches!(waiting.await, Err(Error::Failed(_))));
    });
}

#[test]
fn full_disk_is_reported_and_does_not_prevent_reopen() {
    let mut log = TestWal::new(1024, 0);
    log.append(&[entry(1, 1, &"a".repeat(500))]).unwrap();
    log.writer.step();
    let files = log.disk.list(&dir()).unwrap();
    log.disk.set_fault(fault(Operation::Allocate, ErrorKind::StorageFull));
    log.append(&[entry(1, 2, &"b".repeat(500))]).unwrap();
    assert_eq!(log.writer.step(), Step::Stopped);
    assert_eq!(log.disk.list(&dir()).unwrap(), files, "the partly allocated segment must be removed");
    let failure = log.wal.failed().borrow().clone().unwrap();
    assert!(failure.is_out_of_space());
    assert!(failure.to_string().contains("free some space"), "{failure}");

    let mut reopened = TestWal::open(&log.disk, 1024, 0).unwrap();
    assert_eq!(reopened.recovered.last, at(1, 1));
    reopened.append(&[entry(1, 2, "small")]).unwrap();
    assert_eq!(reopened.writer.step(), Step::Wrote);
    assert!(reopened.acks.lock()[0].1.is_ok());
}

#[test]
fn wal_reports_blocked_until_space_is_freed() {
    let (disk, gate) = (new_disk(1024), DiskFullGate::new());
    let options = Options { disk_full_gate: gate.clone(), ..options(&disk, 1024, 0) };
    let (wal, _, mut writer) = Wal::open_without_thread(&dir(), options).unwrap();
    disk.set_full(true);
    // The second entry needs a new segment.
    let entries = (1..=2).map(|index| entry(1, index, &"v".repeat(500))).collect();
    block_on(wal.append(entries, drop)).unwrap();
    std::thread::scope(|scope| {
        let written = scope.spawn(|| writer.step());
        while !gate.is_wal_blocked() {
            assert!(!written.is_finished());
            std::thread::yield_now();
        }
        disk.set_full(false);
        assert_eq!(written.join().unwrap(), Step::Wrote);
    });
    assert!(!gate.is_wal_blocked());
}

#[test]
fn wal_reports_almost_full_when_next_segment_has_no_space() {
    let (disk, gate) = (new_disk(1024), DiskFullGate::default());
    let options = Options { disk_full_gate: gate.clone(), ..options(&disk, 1024, 0) };
    let (wal, _, mut writer) = Wal::open_without_thread(&dir(), options).unwrap();
    let mut append = |index, bytes| {
        block_on(wal.append(vec![entry(1, index, &"v".repeat(bytes))], drop)).unwrap();
        assert_eq!(writer.step(), Step::Wrote);
    };
    gate.set_lacks_next_segment(true);
    append(1, 100);
    assert!(!gate.is_wal_almost_full());
    append(2, 560);
    assert!(gate.is_wal_almost_full());
    gate.set_lacks_next_segment(false);
    assert!(!gate.is_wal_almost_full());
}

#[test]
fn failed_segment_removal_is_retried_on_next_purge() {
    let mut log = TestWal::with_several_segments();
    let before = log.segments().len();
    log.disk.set_fault(fault(Operation::Remove, ErrorKind::PermissionDenied));
    log.purge(at(1, 30));
    assert_eq!(log.writer.step(), Step::Wrote);
    assert!(log.acks.lock()[1].1.is_ok());
    assert_eq!(log.segments().len(), before);
    log.purge(at(1, 31));
    log.writer.step();
    assert!(log.segments().len() < before);
}

/// A second fsync would prove nothing, and the removal of the next segment could leave a gap after a power loss.
#[test]
fn failed_fsync_of_segment_removal_poisons_wal() {
    let mut log = TestWal::with_several_segments();
    let before = log.segments().len();
    log.disk.set_fault(fault(Operation::SyncDir, ErrorKind::Other));
    log.purge(at(1, 50));
    assert_eq!(log.writer.step(), Step::Stopped);
    assert!(log.wal.failed().borrow().is_some());
    assert_eq!(log.segments().len(), before - 1);
    assert_eq!(TestWal::open(&log.disk.crash(|| false), 1024, 0).unwrap().recovered.last, at(1, 60));
}

#[test]
fn purge_without_file_descriptors_is_retried_on_next_purge() {
    let mut log = TestWal::with_several_segments();
    let before = log.segments().len();
    log.disk.set_fault(fault(Operation::SyncDir, ErrorKind::ResourceBusy));
    log.purge(at(1, 50));
    assert_eq!((log.writer.step(), log.segments().len()), (Step::Wrote, before - 1));
    log.purge(at(1, 51));
    log.writer.step();
    assert!(log.segments().len() < before - 1);
}

#[test]
fn purge_continues_after_segment_that_is_already_removed() {
    let mut log = TestWal::with_several_segments();
    let oldest = log.segments().into_iter().min().unwrap();
    log.disk.remove_file(&dir().join(oldest)).unwrap();
    let before = log.segments().len();
    log.purge(at(1, 50));
    log.writer.step();
    assert!(log.segments().len() < before);
}

#[test]
fn create_is_atomic_under_io_errors() {
    for operation in [Operation::Sync, Operation::SyncDir, Operation::Write, Operation::Allocate] {
        for after in 0..3 {
            let disk = MemoryDisk::default();
            disk.create_dir(Path::new("/member")).unwrap();
            disk.sync_dir(Path::new("/")).unwrap();
            disk.set_fault(Some(Fault { operation, after, error: ErrorKind::Other }));
            let created = Wal::write_new(&dir(), METADATA, &[], &options(&disk, 1024, 0));
            for disk in [disk.crash(|| false), disk.crash(|| true), disk] {
                disk.set_fault(None);
                let options = options(&disk, 1024, 0);
                if !Wal::exists(&dir(), &options).unwrap() {
                    assert!(created.is_err());
                    Wal::write_new(&dir(), METADATA, &[], &options).unwrap();
                }
                TestWal::open(&disk, 1024, 0).unwrap();
            }
        }
    }
}

#[test]
fn create_is_atomic_under_power_loss() {
    let mut created = 0;
    for operations in 0..40 {
        for seed in 0..20 {
            let disk = MemoryDisk::default();
            disk.create_dir(Path::new("/member")).unwrap();
            disk.sync_dir(Path::new("/")).unwrap();
            disk.set_survivors(model::random_survivors(seed * 7));
            disk.set_fault(Some(Fault { operation: Operation::Any, after: operations, error: ErrorKind::Other }));
            let is_created = Wal::write_new(&dir(), METADATA, &[], &options(&disk, 1024, 0)).is_ok();
            created += u64::from(is_created);
            let disk = disk.crash(model::random_survivors(seed));
            let options = options(&disk, 1024, 0);
            if !Wal::exists(&dir(), &options).unwrap() {
                assert!(!is_created, "{operations} {seed}");
                Wal::write_new(&dir(), METADATA, &[], &options).unwrap();
            }
            TestWal::open(&disk, 1024, 0).unwrap();
        }
    }
    assert!((20..20 * 40).contains(&created), "{created}");
}

/// An administrator may delete only the segments, and an older release may have left a partly created `wal.tmp`.
#[test]
fn create_removes_leftovers_of_earlier_wal() {
    let mut log = TestWal::new(4096, 1 << 20);
    log.append(&[entry(1, 1, "a")]).unwrap();
    assert_eq!(log.writer.step(), Step::Wrote);
    let disk = log.disk.clone();
    drop(log);
    for name in segments(&disk) {
        disk.remove_file(&dir().join(name)).unwrap();
    }
    disk.create_dir(Path::new("/member/wal.tmp")).unwrap();
    Wal::write_new(&dir(), METADATA, &[], &options(&disk, 4096, 0)).unwrap();
    assert_eq!(TestWal::open(&disk, 4096, 0).unwrap().recovered.last, at(0, 0));
    assert_eq!(disk.list(Path::new("/member")).unwrap(), ["wal"]);
}
