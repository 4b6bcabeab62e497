//! The parts of a member that don't depend on its engine.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use quorate_format::position::Position;
use quorate_member::identity::Identity;
use quorate_store::Store;
use quorate_wal::Wal;
use tokio::sync::watch;

use crate::error::{Error, FatalReason};
use crate::integrity::heartbeat_state::HeartbeatState;
use crate::integrity::state::Integrity;
use crate::membership::change::{Change, Replacement};
use crate::membership::rules::{ChangeContext, ReconfigOptions};
use crate::membership::strict::ClusterHealth;
use crate::observer::Observer;
use crate::options::Options;
use crate::status::Status;
use crate::timing::Timing;
use crate::transport::Transport;
use crate::types::StoredMembership;

pub struct Local {
    pub identity: Identity,
    pub store: Store,
    pub wal: Wal,
    pub transport: Transport,
    pub integrity: Arc<Integrity>,
    pub heartbeats: Arc<HeartbeatState>,
    pub observer: Arc<dyn Observer>,
    pub status: watch::Receiver<Status>,
    pub applied: watch::Receiver<Position>,
    pub leader_changes: AtomicU64,
    /// Time of the last RPC from a leader on Quorate's peer protocol, or of openraft's start.
    pub last_leader_contact: parking_lot::Mutex<Instant>,
    pub fatal: watch::Sender<Option<FatalReason>>,
    pub snapshot_shortage: watch::Sender<Option<SnapshotShortage>>,
    /// Whether the WAL or the store is stalled on a full disk.
    pub is_stalled: watch::Sender<bool>,
    /// Timeout of a client request, from arrival to response.
    pub request_timeout: Duration,
    pub rules: ReconfigOptions,
    pub was_forced: bool,
}

/// Why a member has refused the last snapshot.
#[derive(Debug, Clone, Copy)]
pub struct SnapshotShortage {
    pub missing_bytes: u64,
    /// The member's last applied entry at that time. A member that gets further needs the snapshot no longer.
    pub applied: Position,
}

impl Local {
    pub fn new(
        options: &Options,
        wal: Wal,
        store: Store,
        status: watch::Receiver<Status>,
        applied: watch::Receiver<Position>,
    ) -> Self {
        let (identity, last) = (options.identity, wal.clone());
        let heartbeats = Arc::new(HeartbeatState::new(identity.member_id, store.clone(), move || last.last().index));
        let integrity = Arc::new(Integrity::new(identity.member_id, wal.clone(), heartbeats.clone()));
        let timing = Timing::new(options.heartbeat, options.election);
        let transport = Transport::new(identity, timing, options.dial.clone(), options.observer.clone())
            .with_advertised_urls(&options.advertised_urls)
            .with_integrity(integrity.clone());

        Self {
            identity,
            store,
            wal,
            transport,
            integrity,
            heartbeats,
            observer: options.observer.clone(),
            status,
            applied,
            leader_changes: AtomicU64::new(0),
            last_leader_contact: parking_lot::Mutex::new(Instant::now()),
            fatal: watch::Sender::new(None),
            snapshot_shortage: watch::Sender::new(None),
            is_stalled: watch::Sender::new(false),
            // etcd's limit: five seconds for queueing, computation and disk, plus two election timeouts.
            request_timeout: Duration::from_secs(5) + 2 * options.election,
            rules: options.rules,
            was_forced: options.was_forced,
        }
    }

    /// Collects the inputs of the membership rules that every engine has. The others get values that reject a
    /// promotion and a replacement. `connected` lists the peers with the start of their connections.
    pub fn change_context<'a>(
        &self,
        change: &Change,
        membership: &'a StoredMembership,
        connected: impl IntoIterator<Item = (u64, Instant)>,
        is_new_leader: bool,
    ) -> ChangeContext<'a> {
        let started = self.store.member_attributes().into_iter().filter(|(_, own)| !own.name.is_empty());
        let mut health = ClusterHealth::new(self.identity.member_id, membership, started.map(|(id, _)| id).collect());
        for (id, since) in connected {
            health.record_connected(id, since.elapsed(), is_new_leader);
        }
        let is_id_removed = match change {
            Change::Add { id, .. } | Change::Replace(Replacement { id, .. }) => self.store.is_removed_member(*id),
            Change::Remove(_) | Change::Update { .. } | Change::Promote(_) => false,
        };
        ChangeContext {
            rules: self.rules,
            membership,
            is_id_removed,
            has_caught_up: false,
            is_responsive: true,
            is_own_request: false,
            keeps_quorum: true,
            has_committed: false,
            last: self.wal.last().index,
            health,
        }
    }

    /// Returns whether this member has an entry that another member knows to be committed.
    pub fn has_committed(&self, committed: Position) -> bool {
        if committed.index <= self.wal.purged().index {
            self.store.term_of(committed.index).is_none_or(|term| term == committed.term)
        } else {
            self.wal.term_of(committed.index) == Some(committed.term)
        }
    }

    /// Waits for a change of leader, but only briefly, because the same leader may be ready by then.
    pub async fn wait_before_retry(&self) -> Result<(), Error> {
        const RETRY_INTERVAL: Duration = Duration::from_millis(20);
        let mut status = self.status.clone();
        status.mark_unchanged();
        tokio::time::timeout(RETRY_INTERVAL, status.changed()).await.unwrap_or(Ok(())).map_err(|_| Error::Stopped)
    }
}
