//! Tests with real files and the writer thread.

use std::os::unix::fs::MetadataExt;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use super::*;

#[derive(Default)]
struct Counts {
    syncs: AtomicUsize,
    bytes: AtomicUsize,
}

impl Observer for Counts {
    fn on_fsync(&self, _took: Duration) {
        self.syncs.fetch_add(1, Ordering::Relaxed);
    }

    fn on_write(&self, bytes: usize, _took: Duration) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }
}

#[test]
fn wal_on_real_disk_survives_restarts() {
    let temp_dir = tempfile::tempdir().unwrap();
    let dir = temp_dir.path().join("member/wal");
    std::fs::create_dir(temp_dir.path().join("member")).unwrap();
    let options = Options { segment_bytes: 64 << 10, tail_bytes: 10_000, ..Options::default() };
    assert!(!Wal::exists(&dir, &options).unwrap());
    let mut wal = Wal::create(&dir, METADATA, options.clone()).unwrap();
    assert!(Wal::exists(&dir, &options).unwrap());
    let mut written = Vec::new();
    for round in 0..5_u64 {
        block_on(async {
            wal.save_state(state(round + 1, 7, 0), drop).await.unwrap();
            for _ in 0..100 {
                let next = entry(round + 1, wal.last().index + 1, &"v".repeat(999));
                written.push(next.clone());
                wal.append(vec![next], drop).await.unwrap();
            }
            wal.save_commit_lazily(wal.last().index - 3);
            wal.clone().close().await.unwrap();
        });
        assert!(matches!(block_on(wal.append(vec![], drop)), Err(Error::Closed)));
        let (reopened, recovered) = Wal::open(&dir, options.clone()).unwrap();
        assert_eq!(recovered.last, at(round + 1, 100 * (round + 1)));
        assert_eq!((recovered.torn_bytes, recovered.state.unwrap().term), (0, round + 1));
        assert_eq!(reopened.read(1..u64::MAX, usize::MAX).unwrap(), written);
        wal = reopened;
    }
    let names: Vec<_> =
        std::fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    assert!(names.iter().filter(|name| name.ends_with(".wal")).count() > 5, "{names:?}");
}

#[test]
fn wal_can_be_created_at_mount_point() {
    let temp_dir = tempfile::tempdir().unwrap();
    let dir = temp_dir.path().join("volume");
    std::fs::create_dir_all(dir.join("lost+found")).unwrap();
    let inode = || std::fs::metadata(&dir).unwrap().ino();
    let before = inode();
    let options = Options { segment_bytes: 64 << 10, ..Options::default() };
    block_on(Wal::create(&dir, METADATA, options.clone()).unwrap().close()).unwrap();
    block_on(Wal::open(&dir, options).unwrap().0.close()).unwrap();
    assert!(dir.join("lost+found").exists());
    // The inode must be the same, because a mount point can't be replaced.
    assert_eq!(inode(), before);
}

#[test]
fn locked_wal_cannot_be_opened_or_modified() {
    let temp_dir = tempfile::tempdir().unwrap();
    let dir = temp_dir.path().join("wal");
    let options = Options { segment_bytes: 64 << 10, ..Options::default() };
    let wal = Wal::create(&dir, METADATA, options.clone()).unwrap();
    // Recovery removes temporary files, so this file shows whether it ran.
    let unfinished = dir.join("unfinished.tmp");
    std::fs::write(&unfinished, "").unwrap();
    assert!(matches!(Wal::open(&dir, options.clone()), Err(Error::InUse(_))));
    assert!(matches!(Wal::create(&dir, METADATA, options.clone()), Err(Error::InUse(_))));
    assert!(unfinished.exists());
    block_on(wal.close()).unwrap();
    Wal::open(&dir, options).unwrap();
    assert!(!unfinished.exists());
}

#[test]
fn dropping_last_handle_flushes_queued_commands() {
    let temp_dir = tempfile::tempdir().unwrap();
    let dir = temp_dir.path().join("wal");
    let counts = Arc::new(Counts::default());
    let options = Options { segment_bytes: 64 << 10, observer: counts.clone(), ..Options::default() };
    let wal = Wal::create(&dir, METADATA, options.clone()).unwrap();
    let (sender, acks) = std::sync::mpsc::sync_channel(10);
    block_on(wal.append(vec![entry(1, 1, "a")], move |result| sender.send(result.is_ok()).unwrap())).unwrap();
    drop(wal);
    assert!(acks.recv().unwrap());
    // Waits until the writer threads have removed their preallocated segment. A server needn't wait, because it opens a
    // WAL only after the previous process has exited.
    while Arc::strong_count(&counts) > 2 {
        std::thread::yield_now();
    }
    assert_eq!(Wal::open(&dir, options).unwrap().1.last, at(1, 1));
}

#[test]
fn reads_are_consistent_during_append_truncate_and_purge() {
    let temp_dir = tempfile::tempdir().unwrap();
    let dir = temp_dir.path().join("wal");
    let counts = Arc::new(Counts::default());
    let options =
        Options { segment_bytes: 32 << 10, tail_bytes: 5_000, observer: counts.clone(), ..Options::default() };
    let wal = Wal::create(&dir, METADATA, options.clone()).unwrap();
    let done = AtomicUsize::new(0);
    let acked = Arc::new(AtomicU64::new(0));
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                while done.load(Ordering::Acquire) == 0 {
                    let (first, last) = (wal.first_index(), wal.last().index);
                    let start = first + (last.saturating_sub(first)) / 3;
                    match wal.read(start..last + 1, 20_000) {
                        Err(Error::Purged { .. }) => {}
                        Err(other) => panic!("{other}"),
                        Ok(entries) => {
                            for (offset, entry) in entries.iter().enumerate() {
                                assert_eq!(entry.position.index, start + offset as u64);
                                assert_eq!(entry.data, format!("{}", entry.position).repeat(20));
                            }
                        }
                    }
                }
            });
        }
        scope.spawn(|| {
            while done.load(Ordering::Acquire) == 0 {
                let mut next = Some(0);
                while let Some(first) = next {
                    next = wal.verify(first, 20_000).unwrap();
                }
            }
        });
        block_on(async {
            for round in 1..=60_u64 {
                if round % 3 == 0 {
                    wal.truncate_after(wal.last().index - 7).unwrap();
                }
                let next = wal.last().index + 1;
                let chunk = (next..next + 20)
                    .map(|index| entry(round, index, &at(round, index).to_string().repeat(20)))
                    .collect();
                let acked = acked.clone();
                // Callbacks come in the order of the commands.
                wal.append(chunk, move |_| assert_eq!(acked.fetch_add(1, Ordering::Relaxed) + 1, round)).await.unwrap();
                if round % 10 == 0 {
                    let index = wal.last().index - 100;
                    wal.purge_through(at(wal.term_of(index).unwrap(), index), drop).await.unwrap();
                }
                tokio::task::yield_now().await;
            }
            wal.clone().close().await.unwrap();
        });
        done.store(1, Ordering::Release);
    });
    assert_eq!(acked.load(Ordering::Relaxed), 60);
    assert!(counts.syncs.load(Ordering::Relaxed) > 0);
    assert!(counts.bytes.load(Ordering::Relaxed) > 60 * 20 * 60);
    let before = wal.read(wal.first_index()..u64::MAX, usize::MAX).unwrap();
    let (reopened, recovered) = Wal::open(&dir, options).unwrap();
    assert_eq!(recovered.last, wal.last());
    assert_eq!(reopened.read(wal.first_index()..u64::MAX, usize::MAX).unwrap(), before);
}
