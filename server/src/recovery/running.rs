//! Supervises a running member until it must stop, and records the reason for the next start.
//!
//! With a corrupt store or WAL, the member keeps serving the readable data. It is replaced, or stops, as soon as the
//! others have a quorum without it.

use std::cell::Cell;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_consensus::{self as consensus, Change, FatalReason, Remedy, Replacement};
use quorate_format::error_chain;
use quorate_machine::{background, threads};
use quorate_member::data_dir::{DataDir, Loss};
use quorate_member::full_disk::DiskFullGate;
use quorate_store::Store;
use quorate_wal::Wal;
use tokio::time::Instant;

use super::decision::{Fault, FaultState, GRACE_BEFORE_REPLACEMENT, PeerPresence, RecoveryAction, StopReason, decide};
use super::error::stopped_by_policy;
use super::inspect::SurvivingState;
use super::scrub::{FIRST_SCRUB_DELAY, SCRUB_INTERVAL, VerifyWal, WalFault, scrub, verify_wal_chunk};
use super::{Error, Host, Recovery};

/// Interval between replacement requests.
const REPLACE_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between read attempts after an I/O error.
const READ_RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Why a running member stopped.
#[derive(Debug)]
pub enum ExitReason {
    /// A graceful shutdown was requested.
    Stopped,
    /// The member was removed from the cluster.
    Removed,
    /// A component failed, and continuing could lose or corrupt data.
    Failed(String),
    /// The member must restart to repair its data or, if `is_replaced` is set, to be replaced.
    Lost { reason: String, is_replaced: bool },
}

impl ExitReason {
    /// Returns whether to flush the store before exiting. A flush is useful if the data will be reused, or kept as a
    /// backup after the member is replaced. It is skipped after a failure and before a repair.
    fn needs_flush(&self) -> bool {
        match self {
            Self::Stopped | Self::Removed | Self::Lost { is_replaced: true, .. } => true,
            Self::Failed(_) | Self::Lost { is_replaced: false, .. } => false,
        }
    }
}

impl From<FatalReason> for ExitReason {
    fn from(FatalReason { reason, remedy }: FatalReason) -> Self {
        match remedy {
            Remedy::Replacement => Self::Lost { reason, is_replaced: true },
            Remedy::Restart => Self::Lost { reason, is_replaced: false },
            Remedy::Manual => Self::Failed(reason),
        }
    }
}

/// Watches a running member for failures, corruption and removal.
pub struct Supervisor<'a, H> {
    recovery: &'a Recovery<'a, H>,
    raft: consensus::Handle,
    wal: Wal,
    store: Store,
    verify_wal: VerifyWal,
    /// Whether this member may have requested to rejoin under a new ID, in this run or an earlier one. If so, the
    /// removal of its old ID is expected, and it restarts instead of exiting permanently.
    replacement_requested: Cell<bool>,
}

/// Where a running member has found a fault.
enum FaultSource {
    Store,
    Wal(WalFault),
}

impl<'a, H: Host> Supervisor<'a, H> {
    pub fn new(recovery: &'a Recovery<'a, H>, raft: consensus::Handle, wal: Wal, store: Store) -> Result<Self, Error> {
        let replacement_requested = Cell::new(recovery.data_dir.successor(raft.identity().member_id)?.is_some());
        let read = wal.clone();
        let verify_wal: VerifyWal = Arc::new(move |first, bytes| match read.verify(first, bytes) {
            Err(error) if error.is_data_loss() || error.is_unreadable() => {
                Err(WalFault { first, reason: error_chain(&error), is_transient: !error.is_data_loss() })
            }
            // Other errors don't indicate a WAL fault.
            found => Ok(found.unwrap_or_default()),
        });
        Ok(Self { recovery, raft, wal, store, verify_wal, replacement_requested })
    }

    /// Waits until a component fails or the member is removed.
    pub async fn wait_for_exit(&self, disk_full_gate: &DiskFullGate) -> ExitReason {
        let (raft, corruption, mut wal_failed) = (&self.raft, self.store.corruption(), self.wal.failed());
        tokio::select! {
            // If store corruption made Raft fail, restart so that startup recovery can repair it.
            reason = raft.failed() => match corruption.reason() {
                Some(corruption) => ExitReason::Lost { reason: corruption, is_replaced: false },
                // The store ran out of space. `jobs::watch_disks` restarts the member when there is some.
                None if disk_full_gate.needs_restart() => raft.fatal_reason().await.into(),
                None => ExitReason::Failed(reason),
            },
            Ok(failure) = wal_failed.wait_for(Option::is_some) => {
                ExitReason::Failed(failure.as_ref().map(|failure| error_chain(failure)).unwrap_or_default())
            }
            fatal = raft.fatal_reason() => fatal.into(),
            exit = self.watch_data() => exit,
            () = self.recovery.until_store_is_outdated(raft) => {
                ExitReason::Lost { reason: Error::StoreOutdated.to_string(), is_replaced: false }
            }
            () = raft.removed() => match self.replacement_requested.get() {
                true => ExitReason::Lost { reason: corruption.reason().unwrap_or_default(), is_replaced: true },
                false => ExitReason::Removed,
            },
        }
    }

    /// Stops Raft, closes the WAL and the store, and records a removal or data loss for the next start.
    pub async fn finish(&self, exit: &ExitReason) -> Result<(), Error> {
        self.raft.shutdown().await;
        let committed = self.store.applied();
        let last = self.wal.last().max(committed);
        if exit.needs_flush() {
            self.close_data().await;
        }
        match exit {
            ExitReason::Removed => self.recovery.data_dir.mark_removed()?,
            ExitReason::Lost { reason, is_replaced: true } => {
                let identity = self.raft.identity();
                let others = self.raft.status().members.into_iter().filter(|member| member.id != identity.member_id);
                let mut peer_urls: Vec<String> = others.flat_map(|member| member.peer_urls).collect();
                // With an empty Raft log, the membership is unknown, so fall back to the peers file.
                if peer_urls.is_empty() {
                    peer_urls = self.recovery.data_dir.peers().unwrap_or_default();
                }
                let successor = self.recovery.successor(identity.member_id)?;
                let loss = SurvivingState { identity, committed, last, peer_urls }.to_loss(reason.clone(), successor);
                self.recovery.data_dir.record_loss(&Loss { is_readable: true, ..loss })?;
            }
            ExitReason::Lost { is_replaced: false, .. } | ExitReason::Stopped | ExitReason::Failed(_) => {}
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
    async fn watch_data(&self) -> ExitReason {
        let copy = self.recovery.data_dir.temp_checkpoint_path().with_extension("scrub");
        let check = |delay| scrub(&self.store, &copy, &self.verify_wal, delay);
        let (mut rejected, mut wal_scrub) = (self.raft.rejected_snapshots(), std::pin::pin!(check(FIRST_SCRUB_DELAY)));
        let (mut is_wal_corrupt, mut serves_corrupt_store) = (false, false);
        loop {
            let source = tokio::select! {
                _ = self.store.corruption().wait(), if !serves_corrupt_store => FaultSource::Store,
                corruption = &mut wal_scrub => {
                    wal_scrub.set(check(SCRUB_INTERVAL));
                    self.recovery.host.report_corrupt_wal(true);
                    FaultSource::Wal(corruption)
                }
                Ok(()) = rejected.changed() => {
                    self.verify_store().await;
                    continue;
                }
            };
            match (self.handle(&source, is_wal_corrupt).await, source) {
                (FaultOutcome::Exit(exit), _) => return exit,
                (FaultOutcome::Cleared, _) => self.recovery.host.report_corrupt_wal(is_wal_corrupt),
                (FaultOutcome::Tolerated, FaultSource::Store) => serves_corrupt_store = true,
                (FaultOutcome::Tolerated, FaultSource::Wal(_)) => is_wal_corrupt = true,
            }
        }
    }

    /// Rechecks a fault and acts on it, until it clears, is tolerated, or stops the member.
    async fn handle(&self, source: &FaultSource, is_wal_corrupt: bool) -> FaultOutcome {
        // An I/O error must persist for a grace period before the member is replaced. For the WAL, count that period as
        // over: the background scrub reports the error only after retrying for that long.
        let before = if matches!(source, FaultSource::Wal(_)) { GRACE_BEFORE_REPLACEMENT } else { Duration::ZERO };
        let (started, mut last_error) = (Instant::now(), None);
        loop {
            let (fault, reason) = match self.recheck(source).await {
                Ok(found) => found,
                Err(handled) => return handled,
            };
            let own_id = self.raft.identity().member_id;
            let is_alone = self.raft.status().members.iter().all(|member| member.id == own_id);
            match decide(FaultState {
                fault,
                lasted: before + started.elapsed(),
                is_running: true,
                is_live_copy: false,
                wal_is_complete: self.wal.is_complete() && !is_wal_corrupt,
                can_replace: self.raft.capabilities().member_replacement,
                peers: if is_alone { PeerPresence::Absent } else { PeerPresence::Known },
                is_forced: false,
                on_data_loss: self.recovery.config.on_data_loss,
            }) {
                RecoveryAction::Wait => tokio::time::sleep(READ_RETRY_INTERVAL).await,
                RecoveryAction::RebuildStore => {
                    return FaultOutcome::Exit(ExitReason::Lost { reason, is_replaced: false });
                }
                RecoveryAction::Stop(StopReason::Mixed) => {
                    return FaultOutcome::Exit(ExitReason::Failed(Error::Mixed(reason).to_string()));
                }
                RecoveryAction::Serve
                | RecoveryAction::SalvageWal
                | RecoveryAction::AcceptCopiedWal
                | RecoveryAction::FetchStore => {
                    log_advice(source, &reason);
                    return FaultOutcome::Tolerated;
                }
                action @ (RecoveryAction::Replace | RecoveryAction::Stop(_)) => {
                    let (allowed, exit) = match action {
                        RecoveryAction::Replace => {
                            (self.request_replacement().await, ExitReason::Lost { reason, is_replaced: true })
                        }
                        _ => (self.check_quorum_of_others().await, ExitReason::Failed(stopped_by_policy(&reason))),
                    };
                    let Err(error) = allowed else { return FaultOutcome::Exit(exit) };
                    if last_error.as_ref() != Some(&error) {
                        tracing::warn!(
                            error,
                            "the data of this member is corrupt, and the member can't be replaced yet; it continues \
                             with the readable data"
                        );
                        last_error = Some(error);
                    }
                    tokio::time::sleep(if fault.is_io_error() { READ_RETRY_INTERVAL } else { REPLACE_RETRY_INTERVAL })
                        .await;
                }
            }
        }
    }

    /// Classifies the fault, rereading the data after an I/O error. Returns `Err` with the outcome if the fault has
    /// cleared.
    async fn recheck(&self, source: &FaultSource) -> Result<(Fault, String), FaultOutcome> {
        let log = match source {
            FaultSource::Store => return self.recheck_store().await,
            FaultSource::Wal(corruption) if corruption.is_transient => {
                verify_wal_chunk(&self.verify_wal, corruption.first).await.err()
            }
            FaultSource::Wal(corruption) => Some(corruption.clone()),
        };
        let WalFault { reason, is_transient, .. } = log.ok_or(FaultOutcome::Cleared)?;
        Ok((if is_transient { Fault::WalUnreadable } else { Fault::WalCorrupt }, reason))
    }

    async fn recheck_store(&self) -> Result<(Fault, String), FaultOutcome> {
        let corruption = self.store.corruption();
        while corruption.may_be_transient() {
            let reason = corruption.reason().unwrap_or_default();
            match verify(&self.store, &self.recovery.data_dir.temp_checkpoint_path()).await {
                Some(Err(fault)) => return Ok((fault, reason)),
                // Permanent corruption was recorded during the verification.
                Some(Ok(())) if !corruption.may_be_transient() => {}
                // After some errors, the store has to be opened again.
                Some(Ok(())) if !is_writable(&self.store).await => {
                    return Err(FaultOutcome::Exit(ExitReason::Lost { reason, is_replaced: false }));
                }
                Some(Ok(())) => {
                    tracing::info!("the disk can read the store of this member again");
                    corruption.clear();
                }
                None => tokio::time::sleep(READ_RETRY_INTERVAL).await,
            }
        }
        corruption.reason().map(|reason| (Fault::StoreCorrupt, reason)).ok_or(FaultOutcome::Cleared)
    }

    /// Verifies the whole store after a peer rejected a snapshot of it. The store itself records any corruption found.
    async fn verify_store(&self) {
        if verify(&self.store, &self.recovery.data_dir.temp_checkpoint_path()).await == Some(Ok(())) {
            tracing::info!(
                "the store of this member is readable, so the snapshot that another member could not read was \
                 corrupted in transit"
            );
        }
    }

    /// Fails while this member's exit would end the quorum, and the return of another member would change that.
    async fn check_quorum_of_others(&self) -> Result<(), String> {
        let (own_id, mut voters) = (self.raft.identity().member_id, self.raft.status().members);
        voters.retain(|member| !member.is_learner);
        let quorum = voters.len() / 2 + 1;
        voters.retain(|member| member.id != own_id);
        let probes = voters.iter().map(|other| self.raft.check_reachable(other.id, &other.peer_urls));
        let reachable = futures::future::join_all(probes).await.iter().flatten().count();
        if voters.len() >= quorum && reachable < quorum && !self.raft.is_learner() {
            return Err("the other members have no quorum without this one".to_owned());
        }
        Ok(())
    }

    async fn request_replacement(&self) -> Result<(), String> {
        let Recovery { data_dir, config, host, .. } = self.recovery;
        let (raft, former_id) = (&self.raft, self.raft.identity().member_id);
        let (data_dir, wal_dir, proposed_id) =
            (DataDir::clone(data_dir), config.wal_path(), host.successor_of(former_id));
        let chosen = threads::spawn_blocking(move || {
            // Replacement is irreversible, so first check that the new member could write its data.
            data_dir.check_writable(&wal_dir).map_err(|error| error_chain(&error))?;
            data_dir.choose_successor(former_id, proposed_id).map_err(|error| error_chain(&error))
        });
        let id = chosen.await.map_err(|error| error.to_string())??;
        self.replacement_requested.set(true);
        let request = async {
            if raft.is_leader() {
                // A leader sends snapshots of its store, so a corrupt member must give up leadership.
                let successor = raft.engine().successor().ok_or(consensus::Error::NoLeader)?;
                raft.move_leader(successor, raft.request_timeout()).await?;
            }
            let committed = self.store.applied();
            let replacement = Replacement { former_id, id, committed, is_running: true, requester: None };
            raft.change_members(Change::Replace(replacement)).await
        };
        request.await.map_err(|error| error.to_string())
    }
}

/// The outcome of handling a runtime fault.
enum FaultOutcome {
    Cleared,
    /// The member continues with the fault.
    Tolerated,
    Exit(ExitReason),
}

/// Verifies the whole store, using a temporary checkpoint at `copy`. Returns `None` if inconclusive, for example on a
/// full disk.
async fn verify(store: &Store, copy: &Path) -> Option<Result<(), Fault>> {
    let (store, copy) = (store.clone(), copy.to_owned());
    match background::run("verify", move || store.verify(&copy)).await.ok()? {
        Ok(()) => Some(Ok(())),
        Err(error) if error.is_data_loss() => Some(Err(Fault::StoreCorrupt)),
        Err(error) => error.is_unreadable().then_some(Err(Fault::StoreUnreadable)),
    }
}

async fn is_writable(store: &Store) -> bool {
    let store = store.clone();
    threads::spawn_blocking(move || store.is_writable()).await.unwrap_or_default()
}

/// Logs repair instructions for a single-member cluster.
fn log_advice(source: &FaultSource, reason: &str) {
    match source {
        FaultSource::Store => tracing::error!(
            reason,
            "the store of this member is corrupt, there is no other member to copy the data from, and the WAL doesn't \
             start at entry 1. It serves what it can read. Stop it and try `etcdutl repair`, or restore a snapshot"
        ),
        FaultSource::Wal(_) => tracing::error!(
            reason,
            "the WAL of this member is corrupt, so the next start will fail, but the store has everything: stop the \
             member with SIGTERM, and start it with --force-new-cluster"
        ),
    }
}

#[cfg(test)]
mod tests {
    use quorate_store as store;

    use super::*;

    #[tokio::test]
    async fn healthy_store_passes_verification_and_stays_writable() {
        let data_dir = tempfile::tempdir().unwrap();
        let (store, _writer) = Store::open(&data_dir.path().join("store"), store::Options::default()).unwrap();
        assert_eq!(verify(&store, &data_dir.path().join("copy")).await, Some(Ok(())));
        assert!(store.is_writable());
    }

    #[test]
    fn exit_flushes_store_for_member_replacement_but_not_for_repair() {
        let lost = |is_replaced| ExitReason::Lost { reason: String::new(), is_replaced };
        assert!(lost(true).needs_flush() && !lost(false).needs_flush());
    }
}
