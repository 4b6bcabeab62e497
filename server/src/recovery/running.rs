//! Supervises a running member until it must stop, and records the reason for the next start.
//!
//! With a corrupt store or WAL, the member keeps serving the readable data. It is replaced as soon as the others have a
//! quorum without it.

use std::cell::Cell;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_consensus::{self as consensus, Change, FatalReason, Remedy, Replacement};
use quorate_machine::{background, threads};
use quorate_member::data_folder::Loss;
use quorate_member::full_disk::Patience;
use quorate_member::last_words;
use quorate_store::Store;
use quorate_wal::Wal;
use tokio::time::Instant;

use super::decision::{Action, Facts, Fault, Force, GRACE_BEFORE_REPLACEMENT, Others, decide};
use super::error::stopped_by_policy;
use super::inspect::Remains;
use super::scrub::{LogDamage, ReadLog, read_log_at, scrub};
use super::{Error, Host, Recovery};

/// Interval between replacement requests.
const AGAIN: Duration = Duration::from_secs(1);
/// Interval between read attempts after an I/O error.
const READ_PAUSE: Duration = Duration::from_secs(10);

/// Why a running member stopped.
#[derive(Debug)]
pub enum Ended {
    /// A graceful shutdown was requested.
    Stopped,
    /// The member was removed from the cluster.
    Removed,
    /// A component failed, and continuing could lose or corrupt data.
    Failed(String),
    /// The member must restart to repair its data or, if `is_replaced` is set, to be replaced.
    Lost { reason: String, is_replaced: bool },
}

impl Ended {
    /// Returns whether to flush the store, because the next start either uses or quarantines it.
    fn leaves_store(&self) -> bool {
        match self {
            Self::Stopped | Self::Removed | Self::Lost { is_replaced: true, .. } => true,
            Self::Failed(_) | Self::Lost { is_replaced: false, .. } => false,
        }
    }
}

impl From<FatalReason> for Ended {
    fn from(FatalReason { reason, remedy }: FatalReason) -> Self {
        match remedy {
            Remedy::Replacement => Self::Lost { reason, is_replaced: true },
            Remedy::Restart => Self::Lost { reason, is_replaced: false },
            Remedy::Decision => Self::Failed(reason),
        }
    }
}

/// Watches a running member for failures, corruption and removal.
pub struct Supervisor<'a, H> {
    recovery: &'a Recovery<'a, H>,
    raft: consensus::Handle,
    wal: Wal,
    store: Store,
    read_log: ReadLog,
    /// Whether this or an earlier run may have requested a replacement. If so, a removal may mean that it succeeded.
    has_asked: Cell<bool>,
}

/// Where a running member has found a fault.
enum Source {
    Store,
    Log(LogDamage),
}

impl<'a, H: Host> Supervisor<'a, H> {
    pub fn new(recovery: &'a Recovery<'a, H>, raft: consensus::Handle, wal: Wal, store: Store) -> Result<Self, Error> {
        let has_asked = Cell::new(recovery.folder.successor(raft.identity().member_id)?.is_some());
        let read = wal.clone();
        let read_log: ReadLog = Arc::new(move |first, bytes| match read.verify(first, bytes) {
            Err(error) if error.is_loss() || error.is_unreadable() => {
                Err(LogDamage { first, reason: last_words::chain(&error), may_pass: !error.is_loss() })
            }
            // Other errors don't indicate a WAL fault.
            found => Ok(found.unwrap_or_default()),
        });
        Ok(Self { recovery, raft, wal, store, read_log, has_asked })
    }

    /// Waits until a component fails or the member is removed.
    pub async fn wait_for_end(&self, patience: &Patience) -> Ended {
        let (raft, damage, mut wal_failed) = (&self.raft, self.store.damage(), self.wal.failed());
        tokio::select! {
            // If store corruption made Raft fail, restart so that startup recovery can repair it.
            reason = raft.failed() => match damage.found() {
                Some(damage) => Ended::Lost { reason: damage, is_replaced: false },
                // The store ran out of space. `jobs::watch_disks` restarts the member when there is some.
                None if patience.needs_restart() => raft.fatal_reason().await.into(),
                None => Ended::Failed(reason),
            },
            Ok(failure) = wal_failed.wait_for(Option::is_some) => {
                Ended::Failed(failure.as_ref().map(|failure| last_words::chain(failure)).unwrap_or_default())
            }
            fatal = raft.fatal_reason() => fatal.into(),
            ended = self.watch_data() => ended,
            () = raft.removed() => match self.has_asked.get() {
                true => Ended::Lost { reason: damage.found().unwrap_or_default(), is_replaced: true },
                false => Ended::Removed,
            },
        }
    }

    /// Stops Raft, closes the WAL and the store, and records a removal or data loss for the next start.
    pub async fn finish(&self, ended: &Ended) -> Result<(), Error> {
        self.raft.shutdown().await;
        let committed = self.store.applied();
        let last = self.wal.last().max(committed);
        if ended.leaves_store() {
            self.close_data().await;
        }
        match ended {
            Ended::Removed => self.recovery.folder.mark_removed()?,
            Ended::Lost { reason, is_replaced: true } => {
                let identity = self.raft.identity();
                let others = self.raft.status().members.into_iter().filter(|member| member.id != identity.member_id);
                let mut peer_urls: Vec<String> = others.flat_map(|member| member.peer_urls).collect();
                // A member that has lost all entries knows no members.
                if peer_urls.is_empty() {
                    peer_urls = self.recovery.folder.peers().unwrap_or_default();
                }
                let successor = self.recovery.successor(identity.member_id)?;
                let loss = Remains { identity, committed, last, peer_urls }.to_loss(reason.clone(), successor);
                self.recovery.folder.note_loss(&Loss { is_readable: true, ..loss })?;
            }
            Ended::Lost { is_replaced: false, .. } | Ended::Stopped | Ended::Failed(_) => {}
        }
        Ok(())
    }

    /// Closes the WAL and flushes the store, so that a restart has nothing to replay.
    async fn close_data(&self) {
        if let Err(error) = self.wal.clone().close().await {
            tracing::error!(error = &error as &dyn std::error::Error, "failed to close the WAL");
        }
        let store = self.store.clone();
        if let Ok(Err(error)) = threads::spawn_blocking(move || store.flush()).await {
            tracing::error!(error = &error as &dyn std::error::Error, "failed to flush the store");
        }
    }

    /// Handles WAL and store faults as they are detected. Returns when the member must stop.
    async fn watch_data(&self) -> Ended {
        let copy = self.recovery.folder.copy_of_store().with_extension("scrub");
        let check = || scrub(&self.store, &copy, &self.read_log);
        let (mut rejected, mut log_damage) = (self.raft.rejected_snapshots(), std::pin::pin!(check()));
        let (mut is_log_damaged, mut serves_damaged_store) = (false, false);
        loop {
            let source = tokio::select! {
                _ = self.store.damage().met(), if !serves_damaged_store => Source::Store,
                damage = &mut log_damage => {
                    log_damage.set(check());
                    Source::Log(damage)
                }
                Ok(()) = rejected.changed() => {
                    self.verify_store().await;
                    continue;
                }
            };
            match (self.handle(&source, is_log_damaged).await, source) {
                (Handled::Ends(ended), _) => return ended,
                (Handled::Passed, _) => {}
                (Handled::Stays, Source::Store) => serves_damaged_store = true,
                (Handled::Stays, Source::Log(_)) => is_log_damaged = true,
            }
        }
    }

    /// Rechecks a fault and acts on it, until it clears, is tolerated, or stops the member.
    async fn handle(&self, source: &Source, is_log_damaged: bool) -> Handled {
        // The scrub has already retried the WAL for the whole grace period.
        let before = if matches!(source, Source::Log(_)) { GRACE_BEFORE_REPLACEMENT } else { Duration::ZERO };
        let (begun, mut told) = (Instant::now(), None);
        loop {
            let (fault, reason) = match self.look(source).await {
                Ok(found) => found,
                Err(handled) => return handled,
            };
            let own_id = self.raft.identity().member_id;
            let is_alone = self.raft.status().members.iter().all(|member| member.id == own_id);
            match decide(Facts {
                fault,
                lasted: before + begun.elapsed(),
                is_running: true,
                wal_is_complete: self.wal.is_complete() && !is_log_damaged,
                others: if is_alone { Others::Absent } else { Others::Known },
                force: Force::Unset,
                on_data_loss: self.recovery.config.on_data_loss,
            }) {
                Action::Wait => tokio::time::sleep(READ_PAUSE).await,
                Action::RebuildStore => return Handled::Ends(Ended::Lost { reason, is_replaced: false }),
                Action::Stop(_) => return Handled::Ends(Ended::Failed(stopped_by_policy(&reason))),
                Action::Serve | Action::SalvageWal => {
                    log_advice(source, &reason);
                    return Handled::Stays;
                }
                Action::Replace => {
                    let Err(said) = self.ask_for_replacement().await else {
                        return Handled::Ends(Ended::Lost { reason, is_replaced: true });
                    };
                    if told.as_ref() != Some(&said) {
                        tracing::warn!(
                            error = said,
                            "the data of this member is corrupt, and the member can't be replaced yet; it continues with the readable data"
                        );
                        told = Some(said);
                    }
                    tokio::time::sleep(if fault.is_io_error() { READ_PAUSE } else { AGAIN }).await;
                }
            }
        }
    }

    /// Classifies the fault, rereading the data after an I/O error. Returns `Err` with the outcome if the fault has
    /// cleared.
    async fn look(&self, source: &Source) -> Result<(Fault, String), Handled> {
        let log = match source {
            Source::Store => return self.look_at_store().await,
            Source::Log(damage) if damage.may_pass => read_log_at(&self.read_log, damage.first).await.err(),
            Source::Log(damage) => Some(damage.clone()),
        };
        let LogDamage { reason, may_pass, .. } = log.ok_or(Handled::Passed)?;
        Ok((if may_pass { Fault::WalUnreadable } else { Fault::WalDamaged }, reason))
    }

    async fn look_at_store(&self) -> Result<(Fault, String), Handled> {
        let damage = self.store.damage();
        while damage.may_pass() {
            let reason = damage.found().unwrap_or_default();
            match verify(&self.store, &self.recovery.folder.copy_of_store()).await {
                Some(Err(fault)) => return Ok((fault, reason)),
                // Permanent corruption was recorded during the verification.
                Some(Ok(())) if !damage.may_pass() => {}
                // After some errors, the store has to be opened again.
                Some(Ok(())) if !self.store.takes_writes() => {
                    return Err(Handled::Ends(Ended::Lost { reason, is_replaced: false }));
                }
                Some(Ok(())) => {
                    tracing::info!("the disk can read the store of this member again");
                    damage.forget();
                }
                None => tokio::time::sleep(READ_PAUSE).await,
            }
        }
        damage.found().map(|reason| (Fault::StoreDamaged, reason)).ok_or(Handled::Passed)
    }

    /// Verifies the whole store after a peer rejected a snapshot of it. The store itself records any corruption found.
    async fn verify_store(&self) {
        if verify(&self.store, &self.recovery.folder.copy_of_store()).await == Some(Ok(())) {
            tracing::info!(
                "the store of this member is readable, so the snapshot that another member could not read was corrupted in transit"
            );
        }
    }

    async fn ask_for_replacement(&self) -> Result<(), String> {
        let Recovery { folder, config, .. } = self.recovery;
        let (raft, former_id) = (&self.raft, self.raft.identity().member_id);
        // Replacement is irreversible, so first check that the new member could write its data.
        folder.check_writable(&config.wal_path()).map_err(|error| last_words::chain(&error))?;
        let id = self.recovery.successor(former_id).map_err(|error| last_words::chain(&error))?;
        self.has_asked.set(true);
        let asked = async {
            if raft.is_leader() {
                // A leader sends snapshots of its store, so a corrupt member must give up leadership.
                let successor = raft.successor().ok_or(consensus::Error::NoLeader)?;
                raft.move_leader(successor, raft.request_timeout()).await?;
            }
            let committed = self.store.applied();
            let replacement = Replacement { former_id, id, committed, is_running: true, requester: None };
            raft.change_members(Change::Replace(replacement)).await
        };
        asked.await.map_err(|error| error.to_string())
    }
}

/// The outcome of handling a runtime fault.
enum Handled {
    Passed,
    /// The member continues with the fault.
    Stays,
    Ends(Ended),
}

/// Verifies the whole store, using a temporary checkpoint at `copy`. Returns `None` if inconclusive, for example on a
/// full disk.
async fn verify(store: &Store, copy: &Path) -> Option<Result<(), Fault>> {
    let (store, copy) = (store.clone(), copy.to_owned());
    match background::run("verify", move || store.verify(&copy)).await.ok()? {
        Ok(()) => Some(Ok(())),
        Err(error) if error.is_loss() => Some(Err(Fault::StoreDamaged)),
        Err(error) => error.is_unreadable().then_some(Err(Fault::StoreUnreadable)),
    }
}

/// Logs repair instructions for a single-member cluster.
fn log_advice(source: &Source, reason: &str) {
    match source {
        Source::Store => tracing::error!(
            reason,
            "the store of this member is corrupt, there is no other member to copy the data from, and the WAL doesn't start at entry 1. It \
             serves what it can read. Stop it and try `etcdutl repair`, or restore a snapshot"
        ),
        Source::Log(_) => tracing::error!(
            reason,
            "the WAL of this member is corrupt, so the next start will fail, but the store has everything: stop the member with SIGTERM, and \
             start it with --force-new-cluster"
        ),
    }
}

#[cfg(test)]
mod tests {
    use quorate_store as store;

    use super::*;

    #[tokio::test]
    async fn healthy_store_passes_verification_and_stays_writable() {
        let folder = tempfile::tempdir().unwrap();
        let (store, _writer) = Store::open(&folder.path().join("store"), store::Options::default()).unwrap();
        assert_eq!(verify(&store, &folder.path().join("copy")).await, Some(Ok(())));
        assert!(store.takes_writes());
    }

    #[test]
    fn store_is_flushed_before_replacement_but_not_before_repair() {
        let lost = |is_replaced| Ended::Lost { reason: String::new(), is_replaced };
        assert!(lost(true).leaves_store() && !lost(false).leaves_store());
    }
}
