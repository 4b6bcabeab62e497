//! Opens a member's WAL and store. On a fault, classifies it and collects the state that survives.

use std::error::Error as _;

use bytes::Bytes;
use quorate_config::url::to_strings;
use quorate_consensus as consensus;
use quorate_format::error_chain;
use quorate_format::position::Position;
use quorate_machine::mark;
use quorate_machine::threads;
use quorate_member::data_dir::{self, Loss};
use quorate_member::identity::Identity;
use quorate_store::{self as store, Store, Writer};
use quorate_wal::{self as wal, EntryKind, SalvagePreview, Wal};

use super::decision::{Fault, PeerPresence};
use super::{Error, Host, Recovery, consistency};
use crate::bootstrap::static_list;

/// Batch size for scanning the WAL.
const CHUNK_BYTES: usize = 8 << 20;

/// The result of inspecting a data directory.
pub enum Inspection {
    Empty,
    Intact(Box<Intact>),
    Faulty(Box<FaultReport>),
}

pub struct Intact {
    pub identity: Identity,
    pub wal: Wal,
    pub store: Store,
    pub writer: Writer,
}

/// A fault found by inspection. The WAL and the store have been closed again.
pub struct FaultReport {
    pub fault: Fault,
    /// The error to exit with, including repair advice, if the member isn't replaced.
    pub error: Error,
    pub wal_is_complete: bool,
    /// `None` if there are no other members, or if this member's ID is lost.
    pub surviving: Option<SurvivingState>,
}

/// The state that is still readable after a fault, as needed to request a replacement.
#[derive(Debug, Clone)]
pub struct SurvivingState {
    pub identity: Identity,
    /// The last entry that is known to be committed.
    pub committed: Position,
    /// The last readable entry in the WAL or the store.
    pub last: Position,
    /// The other members' peer URLs. Empty if no readable file has them.
    pub peer_urls: Vec<String>,
}

impl FaultReport {
    /// Describes the fault, without the repair advice.
    pub fn reason(&self) -> String {
        self.error.source().map_or_else(|| self.error.to_string(), error_chain)
    }

    pub fn peer_presence(&self) -> PeerPresence {
        match &self.surviving {
            None => PeerPresence::Absent,
            Some(surviving) if surviving.peer_urls.is_empty() => PeerPresence::Unknown,
            Some(_) => PeerPresence::Known,
        }
    }
}

impl SurvivingState {
    /// Builds the data loss record, with `successor` as the replacement's member ID.
    pub fn to_loss(&self, reason: String, successor: u64) -> Loss {
        let Self { identity: Identity { cluster_id, member_id }, committed, last, peer_urls } = self.clone();
        let (is_readable, is_final) = (false, true);
        Loss {
            reason,
            cluster_id,
            former_id: member_id,
            id: successor,
            is_readable,
            is_final,
            committed,
            last,
            peer_urls,
        }
    }
}

impl<H: Host> Recovery<'_, H> {
    /// Returns a fault report if an earlier run recorded data loss in the data directory.
    pub(super) fn recorded_loss(&self) -> Result<Option<FaultReport>, Error> {
        let Some(loss) = self.data_dir.loss()? else { return Ok(None) };
        let Loss { reason, cluster_id, former_id, id, is_readable, is_final, committed, last, peer_urls } = loss;
        mark!("recovery: earlier run has recorded data loss");
        self.data_dir.record_successor(former_id, id)?;
        // Release 90d04af5 wrote the data loss marker even for startup faults that may be transient. Delete such a
        // marker, so that the data is inspected afresh. Keep it if `--force-new-cluster` has since rewritten the WAL,
        // because an inspection would then miss the loss.
        if !is_final && !is_readable && !Wal::was_salvaged(&self.config.wal_path(), &self.host.wal_options()) {
            self.data_dir.clear_loss()?;
            return Ok(None);
        }
        let peer_urls =
            if peer_urls.is_empty() { to_strings(&static_list::other_peer_urls(self.config)) } else { peer_urls };
        let surviving =
            SurvivingState { identity: Identity { cluster_id, member_id: former_id }, committed, last, peer_urls };
        let error = Error::Recorded(reason);
        Ok(Some(FaultReport { fault: Fault::Recorded, error, wal_is_complete: false, surviving: Some(surviving) }))
    }

    pub(super) async fn inspect(&self) -> Result<Inspection, Error> {
        let (dir, options) = (self.config.wal_path(), self.host.wal_options());
        if !Wal::exists(&dir, &options)? {
            return self.inspect_without_wal().await;
        }
        let (wal, recovered) = match self.host.open_wal(&dir) {
            Ok(opened) => opened,
            Err(error) if error.is_data_loss() || error.is_unreadable() => {
                // Release 82d7c89 didn't write the IDs to the marker file.
                if self.data_dir.identity()?.is_none()
                    && let Some(owner) = Wal::owner(&dir, &options)
                {
                    self.data_dir
                        .mark_initialized(Identity { cluster_id: owner.cluster_id, member_id: owner.node_id })?;
                }
                let fault = if error.is_data_loss() { Fault::WalCorrupt } else { Fault::WalUnreadable };
                let store = self.open_store().await.ok();
                return self
                    .faulty(fault, Error::WalCorrupt(error), None, store.as_ref().map(|(store, _)| store))
                    .await;
            }
            Err(error) => return Err(error.into()),
        };
        let identity = Identity { cluster_id: recovered.metadata.cluster_id, member_id: recovered.metadata.node_id };
        self.data_dir.mark_initialized(identity)?;
        let opened = self.open_store().await;
        let store = opened.as_ref().ok().map(|(store, _)| store);
        if self.is_outdated(store)? {
            return self.faulty(Fault::StoreOutdated, Error::StoreOutdated, Some(wal), store).await;
        }
        let (store, writer) = match opened {
            Ok(opened) => opened,
            Err(error) if error.is_data_loss() => {
                mark!("recovery: store is corrupt");
                return self.faulty(Fault::StoreCorrupt, error.into(), Some(wal), None).await;
            }
            Err(error) if error.is_unreadable() => {
                mark!("recovery: store is unreadable");
                return self.faulty(Fault::StoreUnreadable, error.into(), Some(wal), None).await;
            }
            Err(error) => return Err(error.into()),
        };
        let (fault, error) = match consistency::ensure(&wal, &store, &self.config.data_dir).await {
            Ok(()) => return Ok(Inspection::Intact(Box::new(Intact { identity, wal, store, writer }))),
            Err(error @ Error::WalBehindStore { .. }) => (Fault::WalCorrupt, error),
            Err(error @ Error::StoreTooOld { .. }) => (Fault::StoreCorrupt, error),
            Err(error) => return Err(error),
        };
        self.faulty(fault, error, Some(wal), Some(&store)).await
    }

    /// `store` is `None` if it can't be opened, as after a crash during its deletion.
    fn is_outdated(&self, store: Option<&Store>) -> Result<bool, Error> {
        let outdated = self.data_dir.outdated_store()?.filter(|_| !self.config.force_new_cluster);
        Ok(outdated.is_some_and(|outdated| store.is_none_or(|store| store.applied().index <= outdated.applied.index)))
    }

    async fn inspect_without_wal(&self) -> Result<Inspection, Error> {
        // Bootstrap creates the WAL first. So a store or identity file without a WAL either belongs to another member,
        // or means that this member has lost its votes and acknowledged entries.
        if !self.data_dir.has_store() && !self.data_dir.is_initialized() {
            return Ok(Inspection::Empty);
        }
        mark!("recovery: WAL is missing");
        let (disk, dir) = (self.data_dir.disk(), self.config.wal_path());
        let fault = match data_dir::contents(disk, &dir) {
            _ if self.config.wal_dir.is_some() || disk.is_symlink(&dir) => Fault::WalVolumeMissing,
            Ok(names) if !names.is_empty() || !disk.exists(&dir) => Fault::WalMissing,
            _ => Fault::WalEmpty,
        };
        let error = Error::WalMissing { member: self.data_dir.member().to_owned(), wal: dir };
        if fault == Fault::WalVolumeMissing && !self.config.force_new_cluster {
            // The member is going to exit, so don't open the store, which would write to it.
            return self.faulty(fault, error, None, None).await;
        }
        let store = match self.open_store().await {
            Err(error) if !error.is_data_loss() && !error.is_unreadable() => return Err(error.into()),
            opened => opened.ok(),
        };
        self.faulty(fault, error, None, store.as_ref().map(|(store, _)| store)).await
    }

    pub(super) async fn open_store(&self) -> Result<(Store, Writer), store::Error> {
        let (dir, options) = (self.data_dir.store(), self.host.store_options());
        let opened = threads::spawn_blocking(move || Store::open(&dir, options)).await;
        opened.map_err(|error| store::Error::Dir(error.to_string()))?
    }

    /// Builds the report for a fault, and closes the WAL. `wal` and `store` are `None` if they can't be opened.
    async fn faulty(
        &self,
        fault: Fault,
        error: Error,
        wal: Option<Wal>,
        store: Option<&Store>,
    ) -> Result<Inspection, Error> {
        let surviving = self.surviving_state(wal.as_ref(), store);
        let wal_is_complete = match wal.clone().filter(|wal| wal.purged().index == 0) {
            Some(wal) => threads::spawn_blocking(move || is_readable(&wal)).await.unwrap_or_default(),
            None => false,
        };
        if let Some(wal) = wal {
            wal.close().await?;
        }
        Ok(Inspection::Faulty(Box::new(FaultReport { fault, error, wal_is_complete, surviving: surviving? })))
    }

    fn surviving_state(&self, wal: Option<&Wal>, store: Option<&Store>) -> Result<Option<SurvivingState>, Error> {
        let Some(identity) = self.data_dir.identity()? else { return Ok(None) };
        let applied = store.map(Store::applied).unwrap_or_default();
        let SalvagePreview { last, members: changed } = match wal {
            Some(wal) => SalvagePreview { last: wal.last(), members: None },
            None => {
                let owner = wal::Metadata { node_id: identity.member_id, cluster_id: identity.cluster_id };
                // Even a WAL that fails to open may be partly readable, so scan it for its last entry and newest
                // membership. If the scan fails, assume that it has nothing newer than the store.
                Wal::preview_salvage(&self.config.wal_path(), owner, applied, &self.host.wal_options())
                    .unwrap_or_default()
            }
        };
        let members = match changed {
            Some(data) => consensus::members_of(&data)?,
            None => newest_members(wal, store)?,
        };
        let others = members.iter().filter(|member| member.id != identity.member_id);
        let others = Some(others.flat_map(|member| member.peer_urls.clone()).collect()).filter(|_| !members.is_empty());
        // Use the peer URLs saved in the data directory if no membership is readable. Also use them after
        // `--force-new-cluster`: a corrupt WAL may have lost the entry that removed the old members, and would still
        // list them. In a mixed cluster, `members` lacks the changes since the store's last flush.
        let prefers_recorded = others.is_none() || self.data_dir.was_forced() || self.data_dir.is_mixed()?;
        let recorded = self.data_dir.peers().filter(|_| prefers_recorded);
        let peer_urls = match recorded.or(others) {
            Some(peer_urls) if peer_urls.is_empty() => return Ok(None),
            Some(peer_urls) => peer_urls,
            None => to_strings(&static_list::other_peer_urls(self.config)),
        };
        let in_log = wal.and_then(|wal| {
            let index = wal.state()?.commit;
            Some(Position::new(wal.term_of(index)?, index))
        });
        let committed = applied.max(in_log.unwrap_or_default());
        Ok(Some(SurvivingState { identity, committed, last: last.max(applied), peer_urls }))
    }
}

/// Returns the latest membership in the WAL, else the store's, else an empty list. It skips etcd's `ConfChange`
/// entries, whose effect is known only once they are applied.
pub fn newest_members(wal: Option<&Wal>, store: Option<&Store>) -> Result<Vec<consensus::Member>, Error> {
    let mut newest = store.and_then(Store::membership).map(|(_, data)| data);
    let applied = store.map(Store::applied).unwrap_or_default();
    if let Some(wal) = wal {
        newest = last_membership_in_wal(wal, applied.index + 1)?.or(newest);
    }
    Ok(newest.map_or(Ok(Vec::new()), |data| consensus::members_of(&data))?)
}

fn last_membership_in_wal(wal: &Wal, first: u64) -> Result<Option<Bytes>, Error> {
    let (mut next, last) = (wal.first_index().max(first), wal.last().index);
    let mut newest = None;
    while next <= last {
        let entries = wal.read(next..last + 1, CHUNK_BYTES)?;
        let Some(end) = entries.last() else { break };
        next = end.position.index + 1;
        let change = entries.into_iter().rfind(|entry| entry.kind == EntryKind::ConfChangeV2);
        newest = change.map(|entry| entry.data).or(newest);
    }
    Ok(newest)
}

/// A rebuild deletes the store, so it first needs the segments that the start has skipped.
fn is_readable(wal: &Wal) -> bool {
    let mut next = Ok(Some(0));
    while let Ok(Some(first)) = next {
        next = wal.verify(first, CHUNK_BYTES);
    }
    next.is_ok()
}
