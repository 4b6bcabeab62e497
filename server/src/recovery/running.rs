//! Watches a running member until it has to end, and records what the next start must know.
//!
//! With a damaged store or log, the member continues with the readable rest. It is replaced as soon as the others have a quorum without it.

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

/// Pause between two requests for a replacement.
const AGAIN: Duration = Duration::from_secs(1);
/// Pause before data is read again after an I/O error.
const READ_PAUSE: Duration = Duration::from_secs(10);

/// Reason why a running member has ended.
#[derive(Debug)]
pub enum Ended {
    /// The member was asked to stop.
    Stopped,
    /// The other members have removed this one.
    Removed,
    /// A part of the process failed, and continuing could lose or corrupt data.
    Failed(String),
    /// This member can't continue with its data as it is. The next start repairs it, or has it replaced if `is_replaced` is set.
    Lost { reason: String, is_replaced: bool },
}

impl Ended {
    /// Returns whether the store must be complete on disk: the next start continues with it, or keeps it as the old data of a replaced member.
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

/// Watches the parts of a running member.
pub struct Supervisor<'a, H> {
    recovery: &'a Recovery<'a, H>,
    raft: consensus::Handle,
    wal: Wal,
    store: Store,
    read_log: ReadLog,
    /// Whether this or an earlier process may have asked for a replacement. Then a removal may be the response.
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
            // Other errors say nothing about the log.
            found => Ok(found.unwrap_or_default()),
        });
        Ok(Self { recovery, raft, wal, store, read_log, has_asked })
    }

    /// Waits until a part of the member fails, or until the other members have removed it.
    pub async fn wait_for_end(&self, patience: &Patience) -> Ended {
        let (raft, damage, mut wal_failed) = (&self.raft, self.store.damage(), self.wal.failed());
        tokio::select! {
            // If Raft has failed because of the store, the next start finds out what is left and repairs it.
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

    /// Stops Raft, closes the data, and records in the data directory what the next start must know.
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

    /// Closes the log and flushes the store. After this, a restart has no entries to replay.
    async fn close_data(&self) {
        if let Err(error) = self.wal.clone().close().await {
            tracing::error!(error = &error as &dyn std::error::Error, "failed to close the log");
        }
        let store = self.store.clone();
        if let Ok(Err(error)) = threads::spawn_blocking(move || store.flush()).await {
            tracing::error!(error = &error as &dyn std::error::Error, "failed to flush the store");
        }
    }

    /// Handles each fault of the data. Returns when the member has to stop using it.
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

    /// Looks at a fault, decides and acts, until the fault has passed or has led to an action that lasts.
    async fn handle(&self, source: &Source, is_log_damaged: bool) -> Handled {
        // The daily check has tried the log again for that long.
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
                            "the data of this member is damaged, and the member can't be replaced yet; it continues with the readable data"
                        );
                        told = Some(said);
                    }
                    tokio::time::sleep(if fault.is_io_error() { READ_PAUSE } else { AGAIN }).await;
                }
            }
        }
    }

    /// Returns the fault and its description. Reads the data again after an I/O error, and returns an error if that has passed.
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
                // Other damage was found meanwhile.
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

    /// Checks the whole store, because another member couldn't read data from this one. The store records the damage that this finds.
    async fn verify_store(&self) {
        if verify(&self.store, &self.recovery.folder.copy_of_store()).await == Some(Ok(())) {
            tracing::info!(
                "the store of this member is readable, so the snapshot that another member could not read was damaged in transit"
            );
        }
    }

    async fn ask_for_replacement(&self) -> Result<(), String> {
        let Recovery { folder, config, .. } = self.recovery;
        let (raft, former_id) = (&self.raft, self.raft.identity().member_id);
        // After the request, the former id is gone, and only a new member can start here.
        folder.check_writable(&config.wal_path()).map_err(|error| last_words::chain(&error))?;
        let id = self.recovery.successor(former_id).map_err(|error| last_words::chain(&error))?;
        self.has_asked.set(true);
        let asked = async {
            if raft.is_leader() {
                // The leader sends its rows to other members, so a damaged member must not lead.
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

/// How a fault of a running member has ended.
enum Handled {
    Passed,
    /// The member continues with the fault.
    Stays,
    Ends(Ended),
}

/// Reads the whole store. `copy` is the path for a temporary copy. Returns `None` after an error that says nothing about the store: for
/// example, a full disk has no space for the copy.
async fn verify(store: &Store, copy: &Path) -> Option<Result<(), Fault>> {
    let (store, copy) = (store.clone(), copy.to_owned());
    match background::run("verify", move || store.verify(&copy)).await.ok()? {
        Ok(()) => Some(Ok(())),
        Err(error) if error.is_loss() => Some(Err(Fault::StoreDamaged)),
        Err(error) => error.is_unreadable().then_some(Err(Fault::StoreUnreadable)),
    }
}

/// Tells the administrator of a single member how to repair it.
fn log_advice(source: &Source, reason: &str) {
    match source {
        Source::Store => tracing::error!(
            reason,
            "the store of this member is damaged, there is no other member to copy the data from, and the log doesn't begin at entry 1. It \
             serves what it can read. Stop it and try `etcdutl repair`, or restore a snapshot"
        ),
        Source::Log(_) => tracing::error!(
            reason,
            "the log of this member is damaged, so the next start will fail, but the store has everything: stop the member with SIGTERM, and \
             start it with --force-new-cluster"
        ),
    }
}

#[cfg(test)]
mod tests {
    use quorate_store as store;

    use super::*;

    #[tokio::test]
    async fn a_store_that_can_be_read_is_kept_after_an_io_error() {
        let folder = tempfile::tempdir().unwrap();
        let (store, _writer) = Store::open(&folder.path().join("store"), store::Options::default()).unwrap();
        assert_eq!(verify(&store, &folder.path().join("copy")).await, Some(Ok(())));
        assert!(store.takes_writes());
    }

    #[test]
    fn the_store_of_a_replaced_member_is_flushed_before_it_is_kept() {
        let lost = |is_replaced| Ended::Lost { reason: String::new(), is_replaced };
        assert!(lost(true).leaves_store() && !lost(false).leaves_store());
    }
}
