//! Starts Raft on this member: replays the log, configures openraft, and starts the background tasks.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use openraft::{Config, Raft, SnapshotPolicy};
use quorate_format::position::Position;
use quorate_member::identity::Identity;
use quorate_store::{Store, Writer};
use quorate_tls::net::dial::Dialer;
use quorate_wal::Wal;
use tokio::sync::{SetOnce, watch};

use super::election::check_quorum::CheckQuorum;
use super::election::preference::Preference;
use super::election::vote_gate::VoteGate;
use super::election::{campaign, heartbeat, priority};
use super::handle::{Core, Handle, Health, Inner, Native};
use super::integrity::heartbeat_state::HeartbeatState;
use super::integrity::state::Integrity;
use super::membership::promotion;
use super::membership::reconfigure::{ReconfigOptions, Reconfigurator};
use super::mixed::MixedEngine;
use super::observer::Observer;
use super::request::propose::Proposals;
use super::request::proposer::Proposer;
use super::request::quorum::ConfirmationLimiter;
use super::request::read::{self, Reads};
use super::role::RoleWatch;
use super::snapshot::schedule;
use super::status::{self, Status};
use super::storage::log_store::LogStore;
use super::storage::state_machine::{ForwardedProposals, StateMachine};
use super::timing::Timing;
use super::transport::Transport;
use super::types::{Peer, TypeConfig};

pub struct Options {
    pub identity: Identity,
    pub heartbeat: Duration,
    pub election: Duration,
    pub pre_vote: bool,
    /// Number of applied entries between two snapshots.
    pub snapshot_count: u64,
    /// Number of entries before a snapshot to keep in the log, for followers that lag a little.
    pub catchup_entries: u64,
    /// Minimum number of entries to purge from the Raft log at once.
    pub purge_batch: u64,
    pub max_request_bytes: usize,
    /// Directory for snapshots to send. It must be on the store's file system.
    pub snapshot_dir: PathBuf,
    /// Peer URLs for a joining member to probe before it has received a membership. They let it learn that it was
    /// removed in the meantime.
    pub seed_urls: Vec<String>,
    /// Connector to the other members.
    pub dial: Dialer,
    pub observer: Arc<dyn Observer>,
    pub rules: ReconfigOptions,
    /// Whether this member has ever been started with `--force-new-cluster`.
    pub was_forced: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("failed to replay the WAL into the store")]
    Replay(#[source] io::Error),
    #[error("invalid raft settings: {0}")]
    Settings(String),
    #[error("raft did not start: {0}")]
    Start(String),
}

/// Starts a member of a native cluster.
pub async fn start(options: Options, wal: Wal, store: Store, writer: Writer) -> Result<Handle, Error> {
    Startup::new(options, wal, store, None).start(writer, Position::default()).await
}

/// A member whose openraft instance hasn't started. A mixed engine holds it until the takeover is finalized.
pub struct Startup {
    options: Options,
    handle: Handle,
    status: watch::Sender<Status>,
    applied: watch::Sender<Position>,
}

impl Startup {
    pub fn new(options: Options, wal: Wal, store: Store, mixed: Option<Arc<dyn MixedEngine>>) -> Self {
        let (identity, last) = (options.identity, wal.clone());
        let heartbeats = Arc::new(HeartbeatState::new(identity.member_id, store.clone(), move || last.last().index));
        let integrity = Arc::new(Integrity::new(identity.member_id, wal.clone(), heartbeats.clone()));
        let timing = Timing::new(options.heartbeat, options.election);
        let transport = Transport::new(identity, timing, options.dial.clone(), options.observer.clone())
            .with_integrity(integrity.clone());
        let (status, applied) = (watch::Sender::<Status>::default(), watch::Sender::new(store.applied()));
        let (reads, waiting_reads) = Reads::new();
        let handle = Handle(Arc::new(Inner {
            identity,
            transport,
            integrity,
            status: status.subscribe(),
            applied: applied.subscribe(),
            store,
            wal,
            observer: options.observer.clone(),
            // etcd's limit: five seconds for queueing, computation and disk, plus two election timeouts.
            request_timeout: Duration::from_secs(5) + 2 * options.election,
            rules: options.rules,
            was_forced: options.was_forced,
            leader_changes: Arc::default(),
            proposals: Proposals::new(identity.member_id, options.max_request_bytes),
            reads,
            health: Health::new(heartbeats),
            mixed,
            native: SetOnce::new(),
        }));
        read::serve(&handle, handle.0.health.is_stalled.subscribe(), waiting_reads);
        Self { options, handle, status, applied }
    }

    pub fn handle(&self) -> &Handle {
        &self.handle
    }

    pub fn options(&self) -> &Options {
        &self.options
    }

    pub fn publish_status(&self, now: Status) {
        status::update(&self.status, now, self.options.identity, &self.handle.0.leader_changes);
    }

    pub fn publish_applied(&self, applied: Position) {
        self.applied.send_replace(applied);
    }

    /// Starts openraft. The member doesn't campaign while its log ends before `min_campaign_log`.
    ///
    /// The future is boxed, so that openraft is compiled in this crate, and not in each crate that polls it.
    pub fn start(self, writer: Writer, min_campaign_log: Position) -> BoxFuture<'static, Result<Handle, Error>> {
        Box::pin(self.start_openraft(writer, min_campaign_log))
    }

    async fn start_openraft(self, writer: Writer, min_campaign_log: Position) -> Result<Handle, Error> {
        let Self { options, handle, status, applied } = self;
        let (inner, identity) = (&handle.0, options.identity);
        let log = LogStore::new(inner.wal.clone()).with_store(inner.store.clone());
        let forwarded = Arc::new(ForwardedProposals::default());
        let replayed = replay(&options, &inner.wal, &log, writer, forwarded.clone(), applied).await;
        let machine = replayed.map_err(Error::Replay)?;
        let apply_failure = machine.failure();
        let was_leader =
            inner.wal.state().is_some_and(|state| state.vote_committed && state.vote == identity.member_id);

        let raft = Raft::new(identity.member_id, Arc::new(config(&options)?), inner.transport.clone(), log, machine)
            .await
            .map_err(|error| Error::Start(error.to_string()))?;
        let others = other_voters(&raft, identity.member_id).await?;
        let last_leader_contact = Arc::new(parking_lot::Mutex::new(Instant::now()));
        let check_quorum =
            CheckQuorum::new(identity.member_id, raft.metrics(), last_leader_contact.clone(), options.election);
        status::spawn_tracker(status, identity, RoleWatch::new(&raft), check_quorum, inner.leader_changes.clone());
        inner.transport.track_membership(inner.status.clone());
        inner.transport.keep_standby_connections(inner.status.clone());
        let core = Arc::new(Core {
            raft,
            identity,
            transport: inner.transport.clone(),
            integrity: inner.integrity.clone(),
            status: inner.status.clone(),
            last_leader_contact,
            vote_gate: watch::Sender::new(VoteGate::new(Instant::now(), options.election, others.keys().copied())),
            leader_transfer: parking_lot::Mutex::default(),
            preference: parking_lot::Mutex::new(Preference::new(identity.member_id, options.election)),
            confirmations: ConfirmationLimiter::default(),
            min_campaign_log,
            applied: inner.applied.clone(),
            store: inner.store.clone(),
            wal: inner.wal.clone(),
            request_timeout: inner.request_timeout,
        });
        let members = Arc::new(Reconfigurator::new(core.clone(), options.rules, inner.leader_changes.clone()));
        stop_on_apply_failure(&core, apply_failure.clone());
        let proposer = Proposer::start(&core, forwarded);
        let native = Native { core: core.clone(), proposer, members: members.clone(), apply_failure };
        // Can't fail, because this method consumes the handle's only `Startup`.
        let _ = inner.native.set(native);

        promotion::start(&members, inner.health.is_stalled.subscribe(), options.seed_urls);
        check_reported_terms(inner);
        let Options { election, pre_vote, .. } = options;
        let timing = campaign::CampaignOptions { heartbeat: options.heartbeat, election, pre_vote };
        campaign::start(Arc::downgrade(&core), timing);
        schedule::start(&core, options.snapshot_count);
        heartbeat::start(&core, options.heartbeat);
        priority::start(&handle, election);
        campaign::query_peer_logs(&core, others, was_leader, pre_vote);
        Ok(handle)
    }
}

/// Returns the voters of the newest membership, without this member.
async fn other_voters(raft: &Raft<TypeConfig, StateMachine>, own_id: u64) -> Result<BTreeMap<u64, Peer>, Error> {
    let read_state = move |state: &openraft::RaftState<TypeConfig>| {
        let members = state.membership_state.effective();
        let others = members.voter_ids().filter(|id| *id != own_id);
        others.filter_map(|id| Some((id, members.get_node(&id)?.clone()))).collect::<BTreeMap<u64, Peer>>()
    };
    raft.with_raft_state(read_state).await.map_err(|error| Error::Start(error.to_string()))
}

/// Creates the state machine and replays the WAL into it, up to the persisted commit index.
async fn replay(
    options: &Options,
    wal: &Wal,
    log: &LogStore,
    mut writer: Writer,
    forwarded: Arc<ForwardedProposals>,
    applied: watch::Sender<Position>,
) -> io::Result<StateMachine> {
    let logged = wal.clone();
    writer.set_wal_index_source(move || logged.durable_index());
    let mut machine = StateMachine::new(writer.store(), writer, forwarded, options.snapshot_dir.clone())?;
    machine.set_applied_sender(applied);
    machine.set_observer(options.observer.clone());
    let commit = wal.commit_index();
    machine.replay(log, commit).await?;
    Ok(machine)
}

/// Spawns a task that stops openraft after a [`StateMachine::failure`], so that this member doesn't go on leading.
fn stop_on_apply_failure(core: &Arc<Core>, mut failure: watch::Receiver<Option<String>>) {
    let core = Arc::downgrade(core);
    tokio::spawn(async move {
        if failure.changed().await.is_ok()
            && let Some(core) = core.upgrade()
        {
            core.shutdown().await;
        }
    });
}

/// Spawns a task that checks for data loss whenever a peer reports a term in which this member was leader.
fn check_reported_terms(inner: &Arc<Inner>) {
    let (mut reported, inner) = (inner.integrity.reported_term(), Arc::downgrade(inner));
    tokio::spawn(async move {
        while reported.changed().await.is_ok() {
            let Some(inner) = inner.upgrade() else { return };
            let acknowledged = *reported.borrow_and_update();
            if let Err(refusal) = Handle(inner).check_acknowledged(acknowledged) {
                tracing::error!(%refusal, "another member has a newer record of this member than its own data directory");
            }
        }
    });
}

fn config(options: &Options) -> Result<Config, Error> {
    // openraft uses `election_timeout_max` as the leader lease. Followers reject other candidates for this long after a
    // leader RPC, and the leader accepts proposals for this long after a quorum acknowledgement. The lease must expire
    // just before followers campaign, or they would get no votes.
    let lease_ms = options.election.as_millis() as u64 * 9 / 10;
    let config = Config {
        cluster_name: format!("{:x}", options.identity.cluster_id),
        // Serves only as the heartbeat RPC timeout. Must be below the election timeouts.
        heartbeat_interval: lease_ms.saturating_sub(2),
        // How long the target of a leadership transfer waits for the leader's last entries.
        election_timeout_min: lease_ms.saturating_sub(1),
        election_timeout_max: lease_ms,
        // The `election` module has its own timers for elections and heartbeats.
        enable_tick: false,
        enable_elect: false,
        // A leader without a quorum suspends its heartbeats, appends and snapshots for this long, so that its remaining
        // followers can help elect a new leader.
        quorum_loss_probe_interval: Some(2 * lease_ms),
        enable_pre_vote: Some(options.pre_vote),
        // Covers the whole transfer, so it is generous. `snapshot::send` aborts stalled transfers itself.
        install_snapshot_timeout: 24 * 3600 * 1000,
        max_payload_entries: 4096,
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: options.catchup_entries,
        purge_batch_size: options.purge_batch,
        replication_lag_threshold: u64::MAX / 2,
        // For snapshot transfers. Appends have their own backoff, in `transport::network`.
        backoff: Some("50ms 100ms 200ms ..1s".to_owned()),
        ..Config::default()
    };
    config.validate().map_err(|error| Error::Settings(error.to_string()))
}
