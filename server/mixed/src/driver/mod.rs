//! The task that owns [`Raft`]. It passes messages, commands and ticks in ([`input`]), and performs the resulting I/O
//! ([`output`]). Applying, fsyncing and flushing run concurrently, so that they delay no heartbeat.

mod backlog;
mod deferred;
mod finalize;
mod full_disk;
mod heartbeats;
mod input;
mod intent;
mod output;
mod requests;
mod stall;
mod storage;
mod sync;
mod wal_lag;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use backlog::Backlog;
use bytes::Bytes;
use deferred::Deferred;
use heartbeats::Heartbeats;
use quorate_consensus::{self as consensus, Handle, Startup, Status, Timing};
use quorate_format::error_chain;
use quorate_format::position::Position;
use quorate_member::data_dir;
use quorate_raft::{Log, Members, Raft, Settings};
use quorate_store::apply::Response;
use quorate_store::{self as store};
use quorate_wal::{self as wal, EntryKind};
pub use requests::Reply;
use requests::Requests;
use storage::Outcomes;
pub use storage::Storage;
use sync::SyncQueue;
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinError, JoinHandle, JoinSet};
use tokio::time::{Instant, MissedTickBehavior};
use wal_lag::WalLag;

use crate::engine::MixedEngine;
use crate::rafthttp::{self, Event, Transport};
use crate::{Protocol, apply, compare, version};

/// Capacity of the queues of commands and events, and the most that are handled as one batch.
const QUEUE_CAPACITY: usize = 256;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(
        "the log of this member ends at entry {last}, but it has acknowledged entry {acknowledged}: remove the member, \
         and add it again with an empty data directory"
    )]
    DataLost { last: u64, acknowledged: u64 },
    #[error("{0}")]
    Snapshot(String),
    #[error("the takeover is finalized")]
    Finalized,
    #[error(transparent)]
    Apply(#[from] apply::Error),
    #[error(transparent)]
    DataDir(#[from] data_dir::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Membership(#[from] consensus::MembershipError),
    #[error(transparent)]
    Native(#[from] consensus::StartError),
    #[error(transparent)]
    Store(#[from] store::Error),
    #[error(transparent)]
    Task(#[from] JoinError),
    #[error(transparent)]
    Wal(#[from] wal::Error),
}

pub enum Command {
    Propose(Proposal, Reply<Response>),
    ReadIndex {
        as_leader: bool,
        reply: Reply<Position>,
    },
    Transfer(u64),
    /// Purges the applied entries that are in full segments.
    Purge,
    Finalize,
    Stop,
}

pub struct Proposal {
    pub id: u64,
    pub kind: EntryKind,
    pub data: Bytes,
    /// The term in which this member must lead, if any.
    pub in_term: Option<u64>,
}

/// What the [`Engine`] reads without a command.
#[derive(Default)]
pub struct Report {
    /// The match index of each member that responds to this leader.
    pub matched: BTreeMap<u64, u64>,
    /// The voters among them.
    pub voters: Vec<u64>,
    pub failure: Option<String>,
}

struct Driver {
    raft: Raft,
    /// As of the last applied entry.
    members: Vec<consensus::Member>,
    startup: Startup,
    handle: Handle,
    storage: Storage,
    transport: Transport,
    report: watch::Sender<Report>,
    requests: Requests,
    after_sync: SyncQueue,
    deferred: Deferred,
    backlog: Backlog,
    /// At most one batch.
    applying: JoinSet<Result<Outcomes, Error>>,
    /// How long this leader has waited for that batch.
    stalled_for: Duration,
    stall_doublings: u32,
    wal_lag: WalLag,
    /// Each returns the index through which to purge the log.
    flushing: JoinSet<Result<u64, Error>>,
    /// The applied index at the start of the last flush.
    snapshot_index: u64,
    is_flush_due: bool,
    /// The status as last published.
    status: Status,
    intent: Option<intent::Intent>,
    /// When this member last requested the leadership, gave it away, or applied a member's removal.
    last_disruption: Option<Instant>,
    exit: Option<Exit>,
}

enum Exit {
    Stopped,
    Finalized(Position),
}

/// Replays the committed entries. Then starts the driver, or openraft if the takeover is finalized.
pub async fn start(
    options: consensus::Options,
    storage: Storage,
    store_options: store::Options,
) -> Result<(Handle, Protocol), Error> {
    let entry = match storage.state().finalized {
        Some(entry) if storage.store.applied().index >= entry.index => entry,
        recorded => {
            let mut log = storage.load_log(options.catchup_entries).await?;
            // The log comes first, because `--force-new-cluster` appends a finalize entry of its own.
            let Some(entry) = log.finalized().or(recorded) else {
                storage.apply_all(log.commit(), drop).await?;
                log.mark_applied(log.commit());
                return spawn(options, storage, store_options, log);
            };
            entry
        }
    };
    finalize::record(&storage, entry).await?;
    let startup = Startup::new(options, storage.wal.clone(), storage.store.clone());
    let raft = finalize::start_native(startup, &storage, entry, Requests::default(), false).await?;
    Ok((raft, Protocol::Finalized(entry, storage.store)))
}

fn spawn(
    options: consensus::Options,
    storage: Storage,
    store_options: store::Options,
    log: Log,
) -> Result<(Handle, Protocol), Error> {
    let consensus::Options { identity, heartbeat, election, .. } = options;
    let (store, dial, state) = (storage.store.clone(), options.dial.clone(), storage.state.subscribe());
    let members = storage.members()?;
    let raft = load_raft(&options, &storage, log, &members);
    tracing::info!(etcd_version = %storage.state().etcd_version, "using etcd's peer protocol until the takeover is finalized");

    let ((event_sender, events), (command_sender, commands)) =
        (mpsc::channel(QUEUE_CAPACITY), mpsc::channel(QUEUE_CAPACITY));
    let timing = Timing::new(heartbeat, election);
    let network = rafthttp::Options {
        identity,
        timing,
        dial: dial.clone(),
        observer: options.observer.clone(),
        store: store.clone(),
        store_options,
        snapshot_dir: options.snapshot_dir.clone(),
        state: state.clone(),
    };
    let transport = Transport::new(network, event_sender);
    let (report, comparison) = (watch::Sender::<Report>::default(), watch::Sender::default());
    let (digests, summary) = (storage.digests.clone(), storage.summary.clone());
    let engine = MixedEngine {
        commands: command_sender,
        report: report.subscribe(),
        state,
        comparison: comparison.subscribe(),
        digests: digests.clone(),
        summary: summary.clone(),
        transport: transport.clone(),
        store: store.clone(),
        wal: storage.wal.clone(),
        // The first leader has term 2.
        starts_at_restore: storage.wal.purged().term == 1,
        timing,
    };
    let mut startup = Startup::new(options, storage.wal.clone(), store.clone());
    let handle = startup.serve_with(Arc::new(engine));
    let mut driver = Driver {
        raft,
        members,
        startup,
        handle: handle.clone(),
        storage,
        transport: transport.clone(),
        report: report.clone(),
        requests: Requests::default(),
        after_sync: SyncQueue::default(),
        deferred: Deferred::default(),
        backlog: Backlog::default(),
        applying: JoinSet::new(),
        stalled_for: Duration::ZERO,
        stall_doublings: 0,
        wal_lag: WalLag::default(),
        flushing: JoinSet::new(),
        snapshot_index: store.flushed().index,
        is_flush_due: store.flushed() < store.applied(),
        status: Status::default(),
        intent: None,
        last_disruption: None,
        exit: None,
    };
    driver.publish();

    let mut jobs = JoinSet::new();
    jobs.spawn(compare::run(handle.clone(), store, dial, summary, comparison));
    jobs.spawn(version::follow(handle.clone(), transport.clone()));
    // Its own task turns a panic into an error, which stops the member.
    tokio::spawn(supervise(tokio::spawn(driver.run(commands, events)), jobs, report));
    Ok((handle, Protocol::Mixed(transport, digests)))
}

async fn supervise(driver: JoinHandle<Result<(), Error>>, mut jobs: JoinSet<()>, report: watch::Sender<Report>) {
    let outcome = driver.await.map_err(Error::from).flatten();
    jobs.abort_all();
    report.send_modify(|report| report.failure = outcome.err().map(|error| error_chain(&error)));
}

fn load_raft(options: &consensus::Options, storage: &Storage, log: Log, members: &[consensus::Member]) -> Raft {
    let election_ticks = (options.election.div_duration_f64(options.heartbeat).round() as u32).max(2);
    let settings = Settings { id: options.identity.member_id, election_ticks, pre_vote: options.pre_vote };
    Raft::new(settings, storage.wal.state().unwrap_or_default(), log, raft_members(members))
}

fn raft_members(members: &[consensus::Member]) -> Members {
    members.iter().map(|member| (member.id, !member.is_learner)).collect()
}

impl Driver {
    async fn run(mut self, mut commands: mpsc::Receiver<Command>, events: mpsc::Receiver<Event>) -> Result<(), Error> {
        let exit = self.serve(&mut commands, events).await;
        self.transport.stop();
        let exit = exit?;
        self.finish_applying().await?;
        let Exit::Finalized(entry) = exit else { return Ok(()) };

        self.startup.publish_status(Status { leader: 0, ..self.status });
        self.requests.fail_reads();
        commands.close();
        while let Some(command) = commands.recv().await {
            command.decline();
        }
        finalize::start_native(self.startup, &self.storage, entry, self.requests, self.raft.is_leader()).await.map(drop)
    }

    async fn serve(
        &mut self,
        commands: &mut mpsc::Receiver<Command>,
        mut events: mpsc::Receiver<Event>,
    ) -> Result<Exit, Error> {
        let &consensus::Options { heartbeat: interval, election, .. } = self.startup.options();
        let heartbeats =
            Heartbeats { handle: self.handle.clone(), transport: self.transport.clone(), interval, election };
        let mut ticks = tokio::time::interval(interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut new_commands, mut new_events) = (Vec::new(), Vec::new());
        loop {
            tokio::select! {
                due = ticks.tick() => {
                    if self.raft.is_leader() && due.elapsed() > interval {
                        self.startup.options().observer.heartbeat_late();
                    }
                    self.on_tick();
                }
                1.. = commands.recv_many(&mut new_commands, QUEUE_CAPACITY) => {
                    new_commands.drain(..).for_each(|command| self.on_command(command));
                }
                1.. = events.recv_many(&mut new_events, QUEUE_CAPACITY) => {
                    for event in new_events.drain(..) {
                        self.on_event(event).await?;
                    }
                }
                messages = self.after_sync.ready() => {
                    self.transport.set_muted(false);
                    messages.into_iter().for_each(|message| self.send(message));
                }
                Some(outcomes) = self.applying.join_next() => self.on_applied(outcomes??)?,
                Some(index) = self.flushing.join_next() => self.purge(index??).await?,
            }
            self.retry_deferred();
            self.advance_intent();
            heartbeats.during(self.perform_actions(None)).await?;
            match self.exit.take().or(self.raft.log().finalized().map(Exit::Finalized)) {
                // Record it before the streams close, so that peers learn it when they reconnect.
                Some(exit @ Exit::Finalized(entry)) => {
                    return finalize::record(&self.storage, entry).await.map(|()| exit);
                }
                Some(exit) => return Ok(exit),
                None => self.start_applying(),
            }
        }
    }
}

impl Command {
    /// Tells the caller that the command had no effect.
    fn decline(self) {
        match self {
            Self::Propose(_, reply) => drop(reply.send(Err(consensus::Error::NotLeader))),
            Self::ReadIndex { reply, .. } => drop(reply.send(Err(consensus::Error::NotLeader))),
            Self::Transfer(_) | Self::Purge | Self::Finalize | Self::Stop => {}
        }
    }
}
