//! The switch to openraft. Every step is idempotent, and each later start repeats them: the WAL doesn't record
//! truncations, and finds purged entries again until their segment is removed.

use quorate_consensus::{Handle, Startup};
use quorate_format::position::Position;
use quorate_wal::{HardState, completion};

use super::requests::Requests;
use super::{Error, Storage};

/// Records that the finalize entry is committed. From then on, the member never uses etcd's protocol again.
pub async fn record(storage: &Storage, entry: Position) -> Result<(), Error> {
    if storage.state().finalized != Some(entry) {
        storage.save_state(|state| state.finalized = Some(entry)).await?;
        tracing::info!(%entry, "the takeover is finalized: switching to Quorate's peer protocol");
    }
    Ok(())
}

/// Removes all entries that need etcd's rules from the log, and starts openraft.
pub async fn start_native(
    startup: Startup,
    storage: &Storage,
    entry: Position,
    mut requests: Requests,
    was_leader: bool,
) -> Result<Handle, Error> {
    let Storage { wal, store, .. } = storage;
    let has_entry = store.applied().index >= entry.index || wal.term_of(entry.index) == Some(entry.term);
    let commit = if has_entry { entry.index } else { wal.commit_index().min(wal.last().index) };
    storage.apply_all(commit, |outcomes| requests.resolve(outcomes)).await?;
    if !has_entry {
        requests.on_skipped_entries();
    }
    requests.fail_proposals();

    let start = store.applied().min(entry);
    if store.flushed() < start {
        storage.clone().flush().await?;
    }
    if !has_entry {
        wal.truncate_after(start.index)?;
    }
    if wal.purged().index < start.index {
        let (done, purged) = completion();
        wal.purge_through(start, done).await?;
        purged.await?;
    }

    // openraft has no term without a vote. One for this member is safe, because it only prevents another. A committed
    // vote makes the former leader campaign first.
    if let Some(state) = wal.state().filter(|state| state.vote == 0 || was_leader) {
        let (vote, (done, saved)) = (startup.options().identity.member_id, completion());
        wal.save_state(HardState { vote, vote_committed: was_leader, ..state }, done).await?;
        saved.await?;
    }
    Ok(startup.start(storage.take_writer().await?, entry).await?)
}
