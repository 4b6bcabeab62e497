//! A member receives a snapshot beside its store. On a disk that can't hold both, it would never catch up, although the
//! snapshot makes that store useless. A new member has no store, so a replacement ends this.

use std::io;

use quorate_consensus::SnapshotShortage;
use quorate_machine::threads;
use quorate_member::data_dir::{self, DataDir};
use tokio::sync::watch;
use tokio::time::Instant;

use super::decision::GRACE_BEFORE_REPLACEMENT;
use super::quarantine::dir_size;

/// A new member first allocates a spare WAL segment and the reserve file, for which this one may have had no space.
const NEW_MEMBER_BYTES: u64 = 100 << 20;

pub const NO_SPACE: &str = "there is no space left for the leader's snapshot beside the outdated store of this member";

pub fn stopped_by_policy() -> String {
    format!(
        "{NO_SPACE}, and --on-data-loss is stop. Make the disk larger, or start the member with \
         --on-data-loss=replace, so that the others replace it (no data is lost)"
    )
}

pub struct ShortageMonitor {
    shortage: watch::Receiver<Option<SnapshotShortage>>,
    data_dir: DataDir,
    /// The applied index at which the store is in the way, and since when.
    stuck: Option<(u64, Instant)>,
}

impl ShortageMonitor {
    pub fn new(shortage: watch::Receiver<Option<SnapshotShortage>>, data_dir: DataDir) -> Self {
        Self { shortage, data_dir, stuck: None }
    }

    /// Returns after a refused snapshot that would fit without the store. It first gives users time to free space.
    pub async fn until_store_is_in_the_way(&mut self) {
        while self.shortage.changed().await.is_ok() {
            // A transfer that was accepted may fail as well, so only progress ends the grace period.
            let Some(SnapshotShortage { missing_bytes, applied }) = *self.shortage.borrow_and_update() else {
                continue;
            };
            let data_dir = self.data_dir.clone();
            match threads::spawn_blocking(move || is_store_in_the_way(&data_dir, missing_bytes)).await {
                Ok(Ok(true)) => {
                    self.stuck = self.stuck.filter(|(at, _)| *at == applied).or(Some((applied, Instant::now())));
                }
                Ok(Err(error)) => tracing::warn!(%error, "failed to make space for a snapshot"),
                Ok(Ok(false)) | Err(_) => self.stuck = None,
            }
            if self.stuck.is_some_and(|(_, since)| since.elapsed() >= GRACE_BEFORE_REPLACEMENT) {
                return;
            }
        }
        std::future::pending().await
    }
}

/// Deletes the data of a replaced member first, as a full disk does.
fn is_store_in_the_way(data_dir: &DataDir, missing_bytes: u64) -> io::Result<bool> {
    if data_dir::remove_former(data_dir.disk(), data_dir.root())? {
        tracing::warn!("a snapshot needs space: deleted the old data that was kept when this member was replaced");
        return Ok(false);
    }
    Ok(dir_size(data_dir.disk(), &data_dir.store())? >= missing_bytes.saturating_add(NEW_MEMBER_BYTES))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use quorate_machine::disk::MemoryDisk;

    use super::*;

    /// A member whose store would free 100 bytes for a snapshot refuses one each second. Returns when it is replaced.
    async fn replaced_after(refusal: impl Fn(u64) -> (u64, u64)) -> Option<u64> {
        let data_dir = DataDir::open_on(Arc::new(MemoryDisk::default()), "/data".as_ref()).unwrap();
        let (disk, former) = (data_dir.disk(), data_dir.root().join("former-a"));
        [&former, &data_dir.store()].into_iter().for_each(|dir| disk.create_dir(dir).unwrap());
        disk.write(&data_dir.store().join("1.sst"), &vec![0; NEW_MEMBER_BYTES as usize + 100]).unwrap();
        let (sender, receiver) = watch::channel(None);
        let mut monitor = ShortageMonitor::new(receiver, data_dir.clone());
        for second in 0..200 {
            let (missing_bytes, applied) = refusal(second);
            sender.send_replace(Some(SnapshotShortage { missing_bytes, applied }));
            if tokio::time::timeout(Duration::from_secs(1), monitor.until_store_is_in_the_way()).await.is_ok() {
                return Some(second);
            }
            assert!(!disk.exists(&former));
        }
        None
    }

    #[tokio::test(start_paused = true)]
    async fn member_is_replaced_only_if_it_stays_stuck_and_its_store_is_large_enough() {
        assert_eq!(replaced_after(|_| (100, 7)).await, Some(61));
        assert_eq!(replaced_after(|_| (101, 7)).await, None);
        assert_eq!(replaced_after(|second| (100, second / 50)).await, None);
    }
}
