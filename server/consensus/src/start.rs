//! Starts Raft on this member: replays the log, starts openraft and the background tasks.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Instant;

use futures::future::BoxFuture;
use quorate_format::position::Position;
use quorate_member::identity::Identity;
use quorate_store::{Store, Writer};
use quorate_wal::Wal;
use tokio::sync::watch;

use crate::adapter::Adapter;
use crate::engine::Engine;
use crate::engine::handle::Handle;
use crate::error::StartError;
use crate::handler::PeerHandler;
use crate::local::Local;
use crate::native::election::campaign::Campaigner;
use crate::native::election::transfer::Transfers;
use crate::native::election::vote_gate::VoteGate;
use crate::native::election::{campaign, check_quorum, transfer};
use crate::native::monitor::Monitor;
use crate::native::proposer::Proposer;
use crate::native::read_index::ReadIndex;
use crate::native::reconfigure::Reconfigurator;
use crate::native::{Native, monitor, snapshot_schedule};
use crate::options::Options;
use crate::status::{self, Status};
use crate::storage::log_store::LogStore;
use crate::storage::state_machine::StateMachine;
use crate::types::Peer;

/// Starts a member of a native cluster.
pub async fn start(options: Options, wal: Wal, store: Store, writer: Writer) -> Result<Handle, StartError> {
    Startup::new(options, wal, store).start(writer, Position::default()).await
}

/// A member whose openraft instance hasn't started. A mixed engine holds it until the takeover is finalized.
pub struct Startup {
    options: Options,
    local: Arc<Local>,
    /// Set while another engine runs.
    handle: Option<Handle>,
    status: watch::Sender<Status>,
    applied: watch::Sender<Position>,
}

impl Startup {
    pub fn new(options: Options, wal: Wal, store: Store) -> Self {
        let (status, applied) = (watch::Sender::<Status>::default(), watch::Sender::new(store.applied()));
        let local = Arc::new(Local::new(&options, wal, store, status.subscribe(), applied.subscribe()));
        Self { options, local, handle: None, status, applied }
    }

    /// Passes all further requests to `engine`.
    pub fn serve_with(&mut self, engine: Arc<dyn Engine>) -> Handle {
        if let Some(handle) = &self.handle {
            handle.replace_engine(engine);
            return handle.clone();
        }
        self.handle.insert(Handle::new(self.local.clone(), engine, self.options.max_request_bytes)).clone()
    }

    pub fn options(&self) -> &Options {
        &self.options
    }

    pub fn publish_status(&self, now: Status) {
        status::update(&self.status, now, self.options.identity, &self.local.leader_changes);
    }

    pub fn publish_applied(&self, applied: Position) {
        self.applied.send_replace(applied);
    }

    /// Starts openraft. The member doesn't campaign while its log ends before `min_campaign_log`.
    ///
    /// The future is boxed, so that openraft is compiled in this crate, and not in each crate that polls it.
    pub fn start(self, writer: Writer, min_campaign_log: Position) -> BoxFuture<'static, Result<Handle, StartError>> {
        Box::pin(self.start_openraft(writer, min_campaign_log))
    }

    async fn start_openraft(mut self, writer: Writer, min_campaign_log: Position) -> Result<Handle, StartError> {
        let Options { identity: Identity { member_id, .. }, heartbeat, election, pre_vote, .. } = self.options;
        let local = self.local.clone();
        let log = LogStore::new(local.wal.clone()).with_store(local.store.clone());
        let machine = self.replay(&log, writer).await.map_err(StartError::Replay)?;
        let (forwarded, apply_failure, is_checkpointing) =
            (machine.forwarded(), machine.failure(), machine.is_checkpointing());
        let was_leader = local.wal.state().is_some_and(|state| state.vote_committed && state.vote == member_id);

        let raft = Arc::new(Adapter::start(&self.options, local.transport.clone(), log, machine).await?);
        let others = other_voters(&raft, member_id).await?;
        *local.last_leader_contact.lock() = Instant::now();
        check_quorum::start(self.status.clone(), raft.watch_role(), local.clone());
        pause_heartbeats_without_peers(&raft, member_id, local.status.clone());
        local.transport.track_membership(local.status.clone());
        local.transport.keep_standby_connections(local.status.clone());
        stop_on_apply_failure(&raft, apply_failure.clone());

        let proposer = Proposer::start(raft.clone(), local.clone(), forwarded);
        let reads = Arc::new(ReadIndex::new(raft.clone(), local.clone()));
        let transfers = Arc::new(Transfers::new(raft.clone(), local.clone(), is_checkpointing));
        let members = Arc::new(Reconfigurator::new(raft.clone(), local.clone(), reads.clone()));
        let seed_urls = self.options.seed_urls.clone();
        let monitor =
            Arc::new(Monitor { raft: raft.clone(), local: local.clone(), members: members.clone(), seed_urls });
        let campaigner = Arc::new(Campaigner {
            raft: raft.clone(),
            local: local.clone(),
            transfers: transfers.clone(),
            vote_gate: watch::Sender::new(VoteGate::new(Instant::now(), election, others.keys().copied())),
            min_campaign_log,
            pre_vote,
        });
        let native =
            Arc::new(Native { raft, local, proposer, reads, campaigner, transfers, members, monitor, apply_failure });
        let handle = self.serve_with(native.clone());

        monitor::start(&native.monitor);
        check_reported_terms(&handle);
        campaign::start(&native.campaigner, heartbeat, election);
        snapshot_schedule::start(&native.raft, &native.local, &self.options);
        transfer::seek_better_leader(&native.transfers, &handle, election);
        campaign::query_peer_logs(&native.campaigner, others, was_leader);
        Ok(handle)
    }

    /// Creates the state machine and replays the WAL into it, up to the persisted commit index.
    async fn replay(&self, log: &LogStore, mut writer: Writer) -> io::Result<StateMachine> {
        let Options { observer, snapshot_dir, .. } = &self.options;
        let wal = self.local.wal.clone();
        let commit = wal.commit_index();
        writer.set_wal_index_source(move || wal.durable_index());
        let mut machine = StateMachine::new(writer, self.applied.clone(), observer.clone(), snapshot_dir.clone())?;
        machine.replay(log, commit).await?;
        Ok(machine)
    }
}

/// Returns the voters of the newest membership, without this member.
async fn other_voters(raft: &Adapter, own_id: u64) -> Result<BTreeMap<u64, Peer>, StartError> {
    let (_, members) = raft.vote_and_membership().await.map_err(|error| StartError::Start(error.to_string()))?;
    let others = members.voter_ids().filter(|id| *id != own_id);
    Ok(others.filter_map(|id| Some((id, members.get_node(&id)?.clone()))).collect())
}

/// Spawns a task that stops openraft's heartbeat timer while there are no peers. It would double the idle CPU time.
fn pause_heartbeats_without_peers(raft: &Arc<Adapter>, own_id: u64, mut status: watch::Receiver<Status>) {
    let raft = Arc::downgrade(raft);
    status.mark_changed();
    tokio::spawn(async move {
        while status.changed().await.is_ok()
            && let Some(raft) = raft.upgrade()
        {
            raft.set_heartbeat_timer(!matches!(&status.borrow().members[..], [only] if only.id == own_id));
        }
    });
}

/// Spawns a task that stops openraft after a [`StateMachine::failure`], so that this member doesn't go on leading.
fn stop_on_apply_failure(raft: &Arc<Adapter>, mut failure: watch::Receiver<Option<String>>) {
    let raft = Arc::downgrade(raft);
    tokio::spawn(async move {
        if failure.changed().await.is_ok()
            && let Some(raft) = raft.upgrade()
        {
            raft.shutdown().await;
        }
    });
}

/// Spawns a task that checks for data loss whenever a peer reports a term in which this member was leader.
fn check_reported_terms(handle: &Handle) {
    let (mut reported, inner) = (handle.local().integrity.reported_term(), Arc::downgrade(&handle.0));
    tokio::spawn(async move {
        while reported.changed().await.is_ok() {
            let Some(inner) = inner.upgrade() else { return };
            let acknowledged = *reported.borrow_and_update();
            if let Err(refusal) = PeerHandler(&Handle(inner)).check_acknowledged(acknowledged) {
                tracing::error!(%refusal, "another member has a newer record of this member than its own data directory");
            }
        }
    });
}
