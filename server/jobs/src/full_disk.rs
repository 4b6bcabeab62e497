//! Handles a full disk: reports it to the other members, transfers the leadership to one with space, and returns the space of
//! deleted and compacted data to the disk.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_consensus::{self as consensus, FatalReason, Remedy};
use quorate_machine::{background, threads};
use quorate_member::full_disk::{Disks, Look, Patience};
use quorate_store::Store;

/// Pause between two checks for new compactions.
const PACE: Duration = Duration::from_millis(250);
/// Pause after a failed transfer of the leadership. The leader takes no requests during a transfer.
const TRANSFER_PACE: Duration = Duration::from_secs(10);
/// Pause between two attempts to continue with hardly any space.
const RESTART_PACE: Duration = Duration::from_secs(3);

/// Waits until a store that has run out of space can be opened again. For a member that doesn't run yet.
pub async fn wait_for_space(mut disks: Disks) {
    let begun = Instant::now();
    while !disks.look(|| 0).is_ok_and(|look| may_restart(look, begun)) {
        tokio::time::sleep(PACE).await;
    }
}

/// Returns whether there is enough space to try again with a store that had no space at `begun`.
fn may_restart(look: Look, begun: Instant) -> bool {
    !look.is_full || look.has_some && begun.elapsed() > RESTART_PACE
}

/// Runs as long as the member. `look` finds out how much space there is.
pub async fn watch_disks(
    raft: consensus::Handle,
    store: Store,
    look: impl FnMut() -> io::Result<Look> + Send + 'static,
    patience: Patience,
) {
    tokio::join!(watch_space(&raft, look, &patience), free(&raft, &store, &patience));
}

async fn watch_space(
    raft: &consensus::Handle,
    look: impl FnMut() -> io::Result<Look> + Send + 'static,
    patience: &Patience,
) {
    let (disks, begun) = (Arc::new(Mutex::new(look)), Instant::now());
    let mut failed: Option<Instant> = None;
    let mut before = Space::Enough;
    loop {
        let was_full = raft.has_full_disk();
        let looked = disks.clone();
        let look = match threads::spawn_blocking(move || (*looked.lock())()).await {
            Ok(Ok(look)) => look,
            Ok(Err(error)) => {
                tracing::warn!(%error, "can't find out how much space the disk has");
                Look::failed(was_full)
            }
            Err(_) => return,
        };
        let is_full = look.is_full || patience.has_short_log();
        let space = Space::of(is_full, raft.refuses_growth(), patience);
        let restarts = may_restart(look, begun) && patience.needs_restart();
        // The reason for a restart is logged instead: the user needn't make space for it.
        if space != std::mem::replace(&mut before, space) && !restarts {
            space.log();
        }
        raft.note_full_disk(is_full);
        raft.note_stuck(space == Space::Nothing);
        if restarts {
            let reason = "the disk was full and has space again: the store has to be reopened".to_owned();
            raft.declare_fatal(FatalReason { reason, remedy: Remedy::Restart });
            return;
        }
        let may_transfer = failed.is_none_or(|at| at.elapsed() > TRANSFER_PACE);
        if is_full && may_transfer && raft.is_leader() && !raft.refuses_growth() {
            failed = (!give_way(raft).await).then(Instant::now);
        }
        tokio::time::sleep(look.pause).await;
    }
}

/// What a member can do with the space on its disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Space {
    Enough,
    /// Only deletes and compactions are possible.
    Little,
    /// The log takes no entries, or the store applies nothing before a restart.
    Nothing,
}

impl Space {
    /// Returns what this member can do. `refuses_growth` says whether most members' disks are full. If they aren't, the others take the
    /// entries for which this log has no space.
    fn of(is_full: bool, refuses_growth: bool, patience: &Patience) -> Self {
        match patience.needs_restart() || patience.holds_up_log() && refuses_growth {
            true => Self::Nothing,
            false if is_full => Self::Little,
            false => Self::Enough,
        }
    }

    fn log(self) {
        match self {
            Self::Enough => tracing::info!("there is space on the disk of this member again"),
            Self::Little => tracing::error!(
                "no space left on the disk of this member: delete keys and compact, or make the disk larger; reads and deletes continue"
            ),
            Self::Nothing => tracing::error!(
                "no space left on the disk of this member, not even for deletes and compactions: delete other files, or make the disk larger; \
                 only serializable reads continue"
            ),
        }
    }
}

/// Transfers the leadership. Called only if most of the other members have space. Returns false if a transfer has failed.
async fn give_way(raft: &consensus::Handle) -> bool {
    let Some(successor) = raft.successor() else { return true };
    match raft.move_leader(successor, raft.request_timeout()).await {
        Ok(()) => {
            tracing::info!(to = format!("{successor:x}"), "a member with space on its disk leads now");
            true
        }
        Err(error) => {
            tracing::warn!(%error, "no member with space on its disk could take over");
            false
        }
    }
}

/// Returns the space of compacted keys and of old log entries to the disk. Does the former at the start and after each compaction.
/// Both flush the store, so they wait until there is room for that.
async fn free(raft: &consensus::Handle, store: &Store, patience: &Patience) {
    // The last compaction whose space was returned to the disk. `None` if that isn't known since the start.
    let mut freed = None;
    let (mut was_full, mut lacked_segment, mut is_log_short) = (false, false, false);
    let mut lacked_room = false;
    loop {
        tokio::time::sleep(PACE).await;
        let compacted = Some(store.compact_revision());
        let (is_full, lacks_segment) = (raft.has_full_disk(), patience.lacks_segment());
        let is_worse = is_full && !was_full || lacks_segment && !lacked_segment;
        (was_full, lacked_segment) = (is_full, lacks_segment);
        if is_worse {
            // Waits for one round. Another process may be taking the last bytes at this moment, so that writes could fail.
            is_log_short = false;
            continue;
        }
        if !is_full {
            freed = compacted;
        }
        let lacks_room = is_full && lacks_room_to_flush(store).await;
        if lacks_room && !lacked_room {
            tracing::warn!(
                "no space to flush the store: deletes and compactions return no space until other files are deleted or the disk is larger"
            );
        }
        lacked_room = lacks_room;
        if lacks_room {
            continue;
        }
        if (is_full || lacks_segment) && !is_log_short {
            raft.shorten_log().await;
            is_log_short = true;
        }
        if freed == compacted || store.wait_compaction(store.compact_revision()).await.is_err() {
            continue;
        }
        let rewritten = store.clone();
        match background::run("free-space", move || rewritten.defragment()).await {
            Ok(Ok(())) => tracing::info!("returned compacted space to the disk"),
            Ok(Err(error)) => {
                tracing::warn!(
                    error = &error as &dyn std::error::Error,
                    "failed to return compacted space to the disk"
                );
            }
            Err(error) => tracing::warn!(%error, "failed to run the thread that returns compacted space to the disk"),
        }
        is_log_short = false;
        if freed.is_some() && store.lacked_space() {
            let reason =
                "the disk was too full to defragment the store: the store has to be reopened to try again".to_owned();
            raft.declare_fatal(FatalReason { reason, remedy: Remedy::Restart });
            return;
        }
        freed = compacted;
    }
}

/// Checks the disk now, because the result of the last regular check may be too old while another process fills it.
async fn lacks_room_to_flush(store: &Store) -> bool {
    // Without rows in memory there is nothing to check. A simulated store never reports any, so it needs no thread here.
    if store.unflushed_bytes() == 0 {
        return false;
    }
    let store = store.clone();
    // This fails only if it panics, which ends the process.
    threads::spawn_blocking(move || !store.has_room_to_flush()).await.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use quorate_telemetry::capture;

    use super::*;

    #[tokio::test]
    async fn a_member_that_had_no_space_to_start_starts_when_there_is_some() {
        let folder = tempfile::tempdir().unwrap();
        let disks = Disks::new(folder.path(), folder.path(), folder.path(), folder.path().join("reserve"));
        // Tests need some free space.
        tokio::time::timeout(Duration::from_secs(30), wait_for_space(disks)).await.unwrap();
    }

    #[test]
    fn a_member_that_can_delete_nothing_does_not_advise_to_delete_keys() {
        let lines = capture::lines(|| Space::Nothing.log()).join("\n");
        assert!(lines.contains("delete other files") && !lines.contains("delete keys"), "{lines}");
    }

    #[test]
    fn requests_fail_at_once_if_the_store_or_most_logs_have_no_space() {
        let patience = Patience::new();
        let space = |is_full, refuses_growth| Space::of(is_full, refuses_growth, &patience);
        assert_eq!(
            [space(false, false), space(true, false), space(true, true)],
            [Space::Enough, Space::Little, Space::Little]
        );
        patience.hold_up_log(true);
        assert_eq!([space(true, false), space(true, true)], [Space::Little, Space::Nothing]);
        patience.hold_up_log(false);
        patience.fail_until_restart();
        assert_eq!(space(true, false), Space::Nothing);
    }

    #[test]
    fn a_store_is_tried_again_with_hardly_any_space_but_not_all_the_time() {
        let look = |is_full, has_some| Look { is_full, has_some, pause: PACE };
        let now = Instant::now();
        let earlier = now.checked_sub(2 * RESTART_PACE).unwrap();
        assert!(may_restart(look(false, true), now) && may_restart(look(true, true), earlier));
        assert!(!may_restart(look(true, true), now) && !may_restart(look(true, false), earlier));
    }
}
