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
use quorate_jobs::{self as jobs, Lessor};
use quorate_member::data_dir::DataDir;
use quorate_member::full_disk::{DiskStatus, DiskFullGate};
use quorate_member::termination_log;
use quorate_server::node;
use quorate_server::recovery::{self, OpenedMember, Recovery, StartOutcome, Supervisor};
use quorate_store::Store;
use quorate_store::backend::Engine as _;
use quorate_telemetry::metrics::Metrics;
use quorate_tls::net::dial::Dialer;
use quorate_wal::Wal;

use crate::environment::disk::{MEMBER, ROOT};
use crate::environment::hardware;
use crate::environment::host::{self, Host};
use crate::environment::network::url;

/// Interval between free space checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The state that a process exposes to the simulator.
#[derive(Default)]
pub struct Progress {
    /// `None` until the member has started.
    pub parts: Option<Parts>,
    /// Whether the member has stopped serving and is shutting down.
    pub is_ending: bool,
    /// Set when the member prepares its replacement. The simulation clears it.
    pub gives_up: bool,
}

/// The components of a running member that the workload and the checks use.
#[derive(Clone)]
pub struct Parts {
    pub raft: consensus::Handle,
    pub log: Wal,
    pub store: Store,
    pub lessor: Lessor,
}

/// Reason why a process has exited by itself.
pub enum Ended {
    /// The other members have removed this one.
    Removed,
    /// The member has failed or can't start. A supervisor restarts it.
    Failed(String),
    /// The member must not use its data any more, and restarts to be replaced.
    DataLost(String),
    /// The other members have lost data that this one has.
    OthersLost(String),
}

impl fmt::Display for Ended {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Removed => f.write_str("exits because it was removed"),
            Self::Failed(reason) => write!(f, "fails: {reason}"),
            Self::DataLost(reason) => write!(f, "stops using its data: {reason}"),
            Self::OthersLost(reason) => write!(f, "keeps its data: {reason}"),
        }
    }
}

impl From<recovery::Error> for Ended {
    fn from(error: recovery::Error) -> Self {
        if matches!(error, recovery::Error::PeersLostData { .. }) {
            Self::OthersLost(error.to_string())
        } else {
            failed(error)
        }
    }
}

fn failed(error: impl std::error::Error + 'static) -> Ended {
    Ended::Failed(termination_log::chain(&error))
}

/// Runs a member.
pub async fn run(host: Host, progress: Rc<RefCell<Progress>>) -> Ended {
    let dial = Dialer::default().with_network(Arc::new(host.interface.clone()));
    let ran = async {
        let folder = DataDir::open_on(host.databases.disk(), Path::new(ROOT)).map_err(failed)?;
        let recovery = Recovery { config: &host.config, data_dir: &folder, dial: &dial, host: &host };
        match recovery.start().await? {
            StartOutcome::Member(opened) => run_opened(&recovery, *opened, &progress).await,
            StartOutcome::Removed => Ok(Ended::Removed),
            StartOutcome::Empty => Ok(Ended::Failed("it treats its data directory as empty".to_owned())),
        }
    };
    ran.await.unwrap_or_else(|ended| ended)
}

async fn run_opened(
    recovery: &Recovery<'_, Host>,
    opened: OpenedMember,
    progress: &RefCell<Progress>,
) -> Result<Ended, Ended> {
    let (Recovery { config, data_dir: folder, dial, host }, OpenedMember { identity, wal, store, writer, .. }) = (recovery, opened);
    let options = node::raft_options(config, identity, folder, (*dial).clone(), Arc::new(consensus::NoopObserver));
    // Segments are small here, so even one purged entry may free one.
    let raft = consensus::start(consensus::Options { purge_batch: 1, ..options }, wal.clone(), store.clone(), writer);
    let raft = raft.await.map_err(failed)?;
    let supervisor = Supervisor::new(recovery, raft.clone(), wal.clone(), store.clone())?;
    let metrics = Arc::new(Metrics::new(false));
    let lessor = Lessor::start(raft.clone(), store.clone(), metrics.clone(), config.election_timeout);
    let member = node::client_member(config, &raft, &store, folder).map_err(failed)?;
    let parts = Parts { raft: raft.clone(), log: wal, store, lessor };
    let (disk, patience) = (host.databases.disk(), DiskFullGate::default());
    let look = move || {
        let has_some = disk.has_free_space(Path::new(MEMBER), 0);
        Ok(DiskStatus { is_full: hardware::current().is_disk_full, can_reopen_store: has_some, next_check: CHECK_INTERVAL })
    };
    let jobs = tokio::spawn(node::run_jobs(config, &member, folder, dial, look, &patience));
    let (Parts { raft: publishing, store, .. }, name, own) = (parts.clone(), config.name.clone(), host.interface.own);
    tokio::spawn(async move { jobs::publish_attributes(&publishing, &store, &name, vec![url(own)]).await });
    let peers = serve_peers(host, &parts, member, metrics);
    progress.borrow_mut().parts = Some(parts.clone());
    let ended = tokio::select! {
        ended = peers => ended,
        ended = supervisor.wait_for_exit(&patience) => ended,
    };
    progress.borrow_mut().is_ending = true;
    jobs.abort();
    supervisor.finish(&ended).await?;
    let needs_decision = raft.fatal_reason().now_or_never().is_some_and(|fatal| fatal.remedy == Remedy::Manual);
    Ok(match ended {
        recovery::ExitReason::Removed => Ended::Removed,
        recovery::ExitReason::Lost { reason, is_replaced: true } => Ended::DataLost(reason),
        recovery::ExitReason::Failed(reason) if needs_decision => Ended::OthersLost(reason),
        recovery::ExitReason::Failed(reason) | recovery::ExitReason::Lost { reason, .. } => Ended::Failed(reason),
        recovery::ExitReason::Stopped => Ended::Failed("it has stopped without a signal".to_owned()),
    })
}

/// Serves peer RPCs until the future is dropped.
async fn serve_peers<T>(host: &Host, parts: &Parts, member: client::Member, metrics: Arc<Metrics>) -> T {
    let Parts { raft, store, lessor, .. } = parts.clone();
    let admin = admin::Admin {
        probe: Arc::new(member.clone()),
        metrics,
        request_timeout: host.config.request_timeout(),
        debug_log: None,
    };
    let service = peer::Service { raft, store, lessor, snapshot_dir: MEMBER.into() };
    let services = peer::services(service, member, admin.version_router());
    let answer = move |request, connection: &peer::Connection| services.serve(request, connection);
    let meter = || Arc::new(peer::Connection::new(Arc::new(consensus::NoopObserver)));
    host.accept(|socket| listener::serve_connection(socket, host::listener_options(), answer.clone(), meter())).await
}
