//! A member receives a snapshot beside its store. On a disk that can't hold both, it would never catch up, although the
//! snapshot makes that store useless. So it restarts, deletes the store, and fetches a snapshot before Raft starts.
//!
//! It keeps its ID, its vote and its WAL, so the cluster never has fewer voters.

use std::io;

use quorate_consensus::{self as consensus, FetchError, SnapshotError, SnapshotOffer, SnapshotShortage};
use quorate_format::error_chain;
use quorate_format::position::Position;
use quorate_machine::threads;
use quorate_member::data_dir::{self, DataDir, OutdatedStore};
use quorate_telemetry::throttle::Throttle;

use super::inspect::SurvivingState;
use super::quarantine::dir_size;
use super::{Error, Host, Recovery};

/// The space that a member needs beside its store to accept entries, for a WAL segment and the reserve file.
const WORKING_BYTES: u64 = 100 << 20;

pub enum FetchOutcome {
    /// The data is ready for another inspection.
    Done,
    Removed,
    /// No member has sent a snapshot. Holds their errors.
    NotYet(String),
}

impl<H: Host> Recovery<'_, H> {
    /// Returns when the running member has recorded that its next start gives up the store.
    pub(super) async fn until_store_is_outdated(&self, raft: &consensus::Handle) {
        let (mut shortage, warnings) = (raft.snapshot_shortage(), Throttle::default());
        while shortage.changed().await.is_ok() {
            let Some(SnapshotShortage { missing_bytes, applied }) = *shortage.borrow_and_update() else { continue };
            match self.record_if_store_is_in_the_way(raft, applied, missing_bytes).await {
                Ok(true) => return,
                Err(error) if warnings.allows() => {
                    tracing::warn!(error = error_chain(&error), "failed to make space for a snapshot");
                }
                Ok(false) | Err(_) => {}
            }
        }
        std::future::pending().await
    }

    async fn record_if_store_is_in_the_way(
        &self,
        raft: &consensus::Handle,
        applied: Position,
        missing_bytes: u64,
    ) -> io::Result<bool> {
        let data_dir = self.data_dir.clone();
        if !threads::spawn_blocking(move || is_store_in_the_way(&data_dir, missing_bytes)).await?? {
            return Ok(false);
        }
        let status = raft.status();
        let Some(leader) = status.members.iter().find(|member| member.id == status.leader) else { return Ok(false) };
        // A leader of 0.2.0 offers no snapshot, and neither does one with another history.
        let source = (leader.id, &leader.peer_urls[..]);
        let offer = SnapshotOffer::request(raft.identity(), source, applied, self.timing(), self.dial.clone());
        offer.await.map_err(io::Error::other)?;
        let (data_dir, outdated) = (self.data_dir.clone(), OutdatedStore { applied, leader: leader.id });
        threads::spawn_blocking(move || data_dir.record_outdated_store(outdated)).await?.map_err(io::Error::other)?;
        Ok(true)
    }

    /// Asks each member in turn for a snapshot. Deletes the store only once one is on offer that fits in its place.
    pub(super) async fn fetch_store(&self, surviving: &SurvivingState) -> Result<FetchOutcome, Error> {
        let Some(OutdatedStore { applied, leader }) = self.data_dir.outdated_store()? else {
            return Ok(FetchOutcome::Done);
        };
        let (identity, committed) = (surviving.identity, applied.max(surviving.committed));
        let mut members = Vec::from_iter(self.members(surviving).await);
        members.retain(|(id, _)| *id != identity.member_id);
        // The sender keeps the entries after its snapshot, and those come from the leader.
        members.sort_by_key(|(id, _)| *id != leader);
        let mut reasons = Vec::new();
        for (id, peer_urls) in members {
            let offer = SnapshotOffer::request(identity, (id, &peer_urls), committed, self.timing(), self.dial.clone());
            let fetched = match offer.await {
                Ok(offer) => self.replace_store(offer).await?,
                Err(error) => Err(error),
            };
            match fetched {
                Ok(()) => return Ok(FetchOutcome::Done),
                Err(FetchError::Removed) => return Ok(FetchOutcome::Removed),
                Err(error) => reasons.push(format!("{id:x}: {}", error_chain(&error))),
            }
        }
        if self.open_store().await.is_ok_and(|(store, _)| store.applied().index > 0) {
            // With its store, the member can at least vote and serve reads. The leader's next snapshot starts over.
            tracing::warn!(
                ?reasons,
                "no member sends a snapshot that fits, so this one starts with its outdated store"
            );
            self.data_dir.clear_outdated_store()?;
            return Ok(FetchOutcome::Done);
        }
        Ok(FetchOutcome::NotYet(if reasons.is_empty() {
            "no other member responds".into()
        } else {
            reasons.join("; ")
        }))
    }

    async fn replace_store(&self, offer: SnapshotOffer) -> Result<Result<(), FetchError>, Error> {
        let (disk, dir) = (self.data_dir.disk(), self.data_dir.member());
        // After the deletion, the transfer checks the space itself, and counts the files of an earlier attempt.
        if let Ok(store_bytes @ WORKING_BYTES..) = dir_size(disk, &self.data_dir.store()) {
            let available = disk.free_bytes(dir).unwrap_or(u64::MAX).saturating_add(store_bytes);
            if let missing_bytes @ 1.. = offer.bytes().saturating_sub(available) {
                return Ok(Err(SnapshotError::NoSpace { missing_bytes }.into()));
            }
            tracing::warn!("deleting the outdated store, and fetching a snapshot");
        }
        self.data_dir.clear_store()?;
        Ok(offer.install(self.open_store().await?.1, dir).await)
    }
}

/// Deletes the data of a replaced member first, as a full disk does.
fn is_store_in_the_way(data_dir: &DataDir, missing_bytes: u64) -> io::Result<bool> {
    if data_dir::remove_former(data_dir.disk(), data_dir.root())? {
        tracing::warn!("a snapshot needs space: deleted the old data that was kept when this member was replaced");
        return Ok(false);
    }
    Ok(dir_size(data_dir.disk(), &data_dir.store())? >= missing_bytes.saturating_add(WORKING_BYTES))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_machine::disk::MemoryDisk;

    use super::*;

    #[test]
    fn store_is_given_up_only_after_former_data_and_if_the_snapshot_then_fits() {
        let data_dir = DataDir::open_on(Arc::new(MemoryDisk::default()), "/data".as_ref()).unwrap();
        let (disk, former) = (data_dir.disk(), data_dir.root().join("former-a"));
        [&former, &data_dir.store()].into_iter().for_each(|dir| disk.create_dir(dir).unwrap());
        disk.write(&data_dir.store().join("1.sst"), &vec![0; WORKING_BYTES as usize + 100]).unwrap();
        let decisions = [100, 100, 101].map(|missing_bytes| is_store_in_the_way(&data_dir, missing_bytes).unwrap());
        assert_eq!(decisions, [false, true, false]);
        assert!(!disk.exists(&former));
    }
}
