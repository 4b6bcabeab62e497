//! A simulated member's `main`: runs the server's real recovery, WAL, store, Raft, leases, jobs and peer API.

use std::cell::RefCell;
use std::fmt;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use quorate_api::{admin, client, listener, peer};
use quorate_consensus::{self as consensus, Remedy};
use quorate_format::error_chain;
use quorate_format::position::Position;
use quorate_jobs::{self as jobs, Lessor};
use quorate_member::data_dir::DataDir;
use quorate_member::full_disk::{DiskFullGate, DiskStatus};
use quorate_mixed::PeerRoutes;
use quorate_server::node;
use quorate_server::recovery::{self, OpenedMember, Recovery, StartOutcome, Supervisor};
use quorate_store::Store;
use quorate_store::backend::Engine as _;
use quorate_telemetry::metrics::Metrics;
use quorate_tls::net::dial::Dialer;
use quorate_wal::Wal;

use crate::environment::disk::{DATA_DIR, MEMBER_DIR};
use crate::environment::hardware;
use crate::environment::host::{self, Host};
use crate::environment::network::url;

/// Interval between free space checks.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The state that a process exposes to the simulator.
#[derive(Default)]
pub struct ProcessState {
    /// `None` until the member has started.
    pub components: Option<Components>,
    /// Whether the member has stopped serving and is shutting down.
    pub is_stopping: bool,
    /// Set when the member prepares its replacement. The simulation clears it.
    pub wants_replacement: bool,
}

/// The components of a running member that the workload and the checks use.
#[derive(Clone)]
pub struct Components {
    pub raft: consensus::Handle,
    pub wal: Wal,
    pub store: Store,
    pub lessor: Lessor,
    pub takeover: Arc<client::takeover::Service>,
    data_dir: Arc<DataDir>,
}

impl Components {
    /// Returns the finalize entry of a takeover, once the member has recorded its commit.
    pub fn finalized(&self) -> Option<Position> {
        self.data_dir.takeover().ok()??.finalized
    }
}

/// Reason why a process has exited by itself.
pub enum ProcessExit {
    /// The other members have removed this one.
    Removed,
    /// The member has failed or can't start. A supervisor restarts it.
    Failed(String),
    /// The member must not use its data any more, and restarts to be replaced.
    DataLost(String),
    /// The other members have lost data that this one has.
    OthersLost(String),
}

impl fmt::Display for ProcessExit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Removed => f.write_str("exits because it was removed"),
            Self::Failed(reason) => write!(f, "fails: {reason}"),
            Self::DataLost(reason) => write!(f, "stops using its data: {reason}"),
            Self::OthersLost(reason) => write!(f, "keeps its data: {reason}"),
        }
    }
}

impl From<recovery::Error> for ProcessExit {
    fn from(error: recovery::Error) -> Self {
        if matches!(error, recovery::Error::PeersLostData { .. }) {
            Self::OthersLost(error.to_string())
        } else {
            failed(error)
        }
    }
}

fn failed(error: impl std::error::Error + 'static) -> ProcessExit {
    ProcessExit::Failed(error_chain(&error))
}

/// Runs a member.
pub async fn run(host: Host, state: Rc<RefCell<ProcessState>>) -> ProcessExit {
    let dial = Dialer::default().with_network(Arc::new(host.interface.clone()));
    let ran = async {
        let dir = DataDir::open_on(host.engine.disk(), Path::new(DATA_DIR)).map_err(failed)?;
        let recovery = Recovery { config: &host.config, data_dir: &dir, dial: &dial, host: &host };
        match recovery.start().await? {
            StartOutcome::Member(opened) => run_opened(&recovery, *opened, &state).await,
            StartOutcome::Removed => Ok(ProcessExit::Removed),
            StartOutcome::Empty => Ok(ProcessExit::Failed("it treats its data directory as empty".to_owned())),
        }
    };
    ran.await.unwrap_or_else(|exit| exit)
}

async fn run_opened(
    recovery: &Recovery<'_, Host>,
    opened: OpenedMember,
    state: &RefCell<ProcessState>,
) -> Result<ProcessExit, ProcessExit> {
    let (Recovery { config, data_dir, dial, host }, OpenedMember { identity, wal, store, writer, .. }) =
        (recovery, opened);
    let options = node::raft_options(config, identity, data_dir, (*dial).clone(), Arc::new(consensus::NoopObserver));
    // Purge after every entry: simulated WAL segments are so small that a single entry may free a segment.
    let options = consensus::Options { purge_batch: 1, ..options };
    // Only snapshots in etcd's peer protocol need them.
    let store_options = quorate_store::Options::default();
    let starting =
        quorate_mixed::start(options, (*data_dir).clone(), store_options, wal.clone(), store.clone(), writer);
    let (raft, routes) = starting.await.map_err(failed)?;
    let supervisor = Supervisor::new(recovery, raft.clone(), wal.clone(), store.clone())?;
    let metrics = Arc::new(Metrics::new(false));
    let member = node::client_member(config, &raft, &store, Default::default()).map_err(failed)?;
    let lessor = Lessor::start(raft.clone(), store.clone(), metrics.clone(), member.clone(), config.election_timeout);
    let takeover = Arc::new(client::takeover::Service::new(member.clone()));
    let components =
        Components { raft: raft.clone(), wal, store, lessor, takeover, data_dir: Arc::new((*data_dir).clone()) };
    let (disk, disk_full_gate) = (host.engine.disk(), DiskFullGate::default());
    let check_space = move || {
        let has_space = disk.has_free_space(Path::new(MEMBER_DIR), 0);
        Ok(DiskStatus {
            is_full: hardware::current().is_disk_full,
            can_reopen_store: has_space,
            next_check: SPACE_CHECK_INTERVAL,
        })
    };
    let jobs = tokio::spawn(node::run_jobs(config, &member, data_dir, dial, check_space, &disk_full_gate));
    let (Components { raft: publishing, store, .. }, name, own) =
        (components.clone(), config.name.clone(), host.interface.host_id);
    tokio::spawn(async move { jobs::publish_attributes(&publishing, &store, &name, vec![url(own)]).await });
    let peers = serve_peers(host, &components, member, routes, metrics);
    state.borrow_mut().components = Some(components.clone());
    let exit = tokio::select! {
        exit = peers => exit,
        exit = supervisor.wait_for_exit(&disk_full_gate) => exit,
    };
    state.borrow_mut().is_stopping = true;
    jobs.abort();
    supervisor.finish(&exit).await?;
    let needs_decision = raft.fatal_reason().now_or_never().is_some_and(|fatal| fatal.remedy == Remedy::Manual);
    Ok(match exit {
        recovery::ExitReason::Removed => ProcessExit::Removed,
        recovery::ExitReason::Lost { reason, is_replaced: true } => ProcessExit::DataLost(reason),
        recovery::ExitReason::Failed(reason) if needs_decision => ProcessExit::OthersLost(reason),
        recovery::ExitReason::Failed(reason) | recovery::ExitReason::Lost { reason, .. } => ProcessExit::Failed(reason),
        recovery::ExitReason::Stopped => ProcessExit::Failed("it has stopped without a signal".to_owned()),
    })
}

/// Serves peer RPCs until the future is dropped.
async fn serve_peers<T>(
    host: &Host,
    components: &Components,
    member: client::Member,
    routes: PeerRoutes,
    metrics: Arc<Metrics>,
) -> T {
    let Components { raft, store, lessor, .. } = components.clone();
    let admin = admin::Admin {
        probe: Arc::new(member.clone()),
        metrics,
        request_timeout: host.config.request_timeout(),
        debug_log: None,
    };
    let routes = routes.router(raft.clone(), lessor.clone()).merge(admin.version_router());
    let service = peer::Service { raft, store, lessor, snapshot_dir: MEMBER_DIR.into() };
    let services = peer::services(service, member, routes);
    let reverse = services.clone().serve_reverse_connections();
    let handler = move |request, connection: &peer::Connection| services.serve(request, connection);
    let meter = || Arc::new(peer::Connection::new(Arc::new(consensus::NoopObserver)));
    let serve = |socket| listener::serve_connection(socket, host::listener_options(), handler.clone(), meter());
    futures::join!(host.accept(serve), reverse).0
}
