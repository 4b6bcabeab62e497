//! Wires a member's components together, and defines the order of startup and graceful shutdown.

mod announce;
mod components;
mod error;
pub mod fallback;
pub(crate) mod host;
mod memory;
mod observers;
mod open;
mod root_password;
mod security;
mod settings;
mod sockets;
pub mod statefulset;
#[cfg(test)]
pub(crate) mod test_config;

use std::sync::Arc;
use std::time::Duration;

pub use components::{client_member, raft_options, run_jobs};
pub use error::Error;
use futures::future::OptionFuture;
use host::Host;
use observers::RaftObserver;
use quorate_activity::audit::Audit;
use quorate_api::listener::Listener;
use quorate_api::waiting::Waiting;
use quorate_api::{admin, client, gateway, peer};
use quorate_config::url::to_strings;
use quorate_config::{Config, Gate};
use quorate_consensus as consensus;
use quorate_format::error_chain;
use quorate_jobs::{self as jobs, Lessor};
use quorate_machine::threads::RuntimeChecks;
use quorate_member::data_dir::DataDir;
use quorate_member::full_disk::{DiskFullGate, DiskMonitor};
use quorate_member::{notify, wakeups};
use quorate_mixed::PeerRoutes;
use quorate_store::Store;
use quorate_telemetry as telemetry;
use quorate_telemetry::metrics::Metrics;
use quorate_telemetry::traces::Traces;
use quorate_telemetry::traffic::Totals;
use security::Security;
use sockets::Sockets;
use statefulset::Pod;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::memory_budget::MemoryBudget;
pub use crate::recovery::ExitReason;
use crate::recovery::{ForceFlag, Host as _, OpenedMember, Recovery, RunningMarker, Supervisor, forced_removals_route};
use crate::{bootstrap, open_files};

/// Runs a member until `stop` is cancelled or a component fails.
pub async fn run(
    config: Config,
    metrics: Arc<Metrics>,
    log: telemetry::Handle,
    stop: CancellationToken,
) -> Result<ExitReason, Error> {
    run_in(None, config, metrics, log, stop).await
}

/// Runs a member on its own, or in the `pod` of a StatefulSet.
async fn run_in(
    pod: Option<&Pod>,
    mut config: Config,
    metrics: Arc<Metrics>,
    log: telemetry::Handle,
    stop: CancellationToken,
) -> Result<ExitReason, Error> {
    let force_flag = ForceFlag::resolve(&mut config);
    let security = Security::load(&config)?;
    bootstrap::check_etcd_peers(&config, &security.peer_dialer).await?;
    // Binds the sockets before it creates the data directory. Scripts take an existing directory as a sign that the
    // member has run.
    let sockets = Sockets::bind(&config, &security).await?;
    let data_dir = DataDir::open(&config.data_dir)?;
    force_flag.renew_if_unset(&data_dir)?;
    announce::start(&config);
    // Must come before anything is written: on a full disk, this frees the reserved space.
    let disks = check_disks(&config, &data_dir);
    let disk_full_gate = DiskFullGate::new();
    let hook = client::Hook::new(Audit::open(&config, &metrics)?, metrics.tenants.clone());
    let gateway_routes = config.enable_grpc_gateway.then(gateway::Routes::load).transpose()?;
    let host = Host { config: &config, metrics: &metrics, disk_full_gate: &disk_full_gate, sockets: Some(&sockets) };
    let recovery = Recovery { config: &config, data_dir: &data_dir, dial: &security.peer_dialer, host: &host };
    // Boxed, so that this large future's memory is freed after startup.
    let opening = Box::pin(open::open(&recovery, &sockets, pod));
    let Some(opened) = stop.run_until_cancelled(opening).await else { return Ok(ExitReason::Stopped) };
    let Some((opened, is_undecided)) = opened? else { return Ok(ExitReason::after_removal(&data_dir)?) };
    let _running = RunningMarker::create(&data_dir);
    let host = Host { config: &config, metrics: &metrics, disk_full_gate: &disk_full_gate, sockets: None };
    let recovery = Recovery { config: &config, data_dir: &data_dir, dial: &security.peer_dialer, host: &host };
    let forced_removals = forced_removals_route(data_dir.forced_removals());
    let prepared = StartupResources { sockets, disks, hook, gateway_routes, forced_removals, is_undecided };
    run_opened(&recovery, pod, log, &stop, prepared, opened).await
}

/// Resources acquired before the WAL and the store are opened.
struct StartupResources {
    sockets: Sockets,
    disks: DiskMonitor,
    hook: client::Hook,
    /// `None` if the JSON gateway is disabled.
    gateway_routes: Option<gateway::Routes>,
    forced_removals: axum::Router,
    /// Whether the member is mixed only because others were absent at its import.
    is_undecided: bool,
}

/// Starts the components on an open WAL and store. Shuts them down gracefully when `stop` is cancelled or one fails.
async fn run_opened(
    recovery: &Recovery<'_, Host<'_>>,
    pod: Option<&Pod>,
    log: telemetry::Handle,
    stop: &CancellationToken,
    prepared: StartupResources,
    opened: OpenedMember,
) -> Result<ExitReason, Error> {
    let Recovery { config, data_dir, dial, host: &Host { metrics, disk_full_gate, .. } } = *recovery;
    let StartupResources { mut sockets, disks, hook, gateway_routes, forced_removals, is_undecided } = prepared;
    let OpenedMember { identity, wal, store, writer, is_restart } = opened;
    let observer = Arc::new(RaftObserver::new(metrics.clone(), identity.member_id, config.warning_apply_duration));
    let options = raft_options(config, identity, data_dir, dial.clone(), observer.clone());
    let is_rebuilt = is_restart && store.applied().index == 0;
    let starting = quorate_mixed::start(
        options,
        data_dir.clone(),
        recovery.host.store_options(),
        wal.clone(),
        store.clone(),
        writer,
    );
    let started = match is_rebuilt {
        true => sockets.serve_if_slow(config, metrics, Waiting::Rebuild, starting).await,
        false => starting.await,
    };
    let (raft, peer_routes) = match started {
        Err(error) if disk_full_gate.needs_restart() => {
            // Close the listeners, so that clients and peers fail fast.
            drop(sockets);
            return Ok(wait_for_space(&error, disks, stop).await);
        }
        started => started?,
    };
    disk_full_gate.enable_restarts();
    let supervisor = Supervisor::new(recovery, raft.clone(), wal.clone(), store.clone())?;
    let member = client_member(config, &raft, &store, hook)?;
    member.hook().audit.start(is_restart).await;
    let lessor = Lessor::start(raft.clone(), store.clone(), metrics.clone(), member.clone(), config.election_timeout);
    let traces = config.tracing.as_ref().map(Traces::start).transpose()?;
    let running = RunningMember::new(config, member, lessor, metrics.clone(), observer, traces, log);

    // Serves peers first, because without them there is no quorum.
    running.serve_peers(std::mem::take(&mut sockets.peers), peer_routes, forced_removals, pod, data_dir);
    announce::serving_peers(config, identity.member_id);
    let jobs = running.start_jobs(recovery, wal.clone(), disks, is_undecided);

    let serve = async {
        let pod_jobs = match pod {
            Some(pod) => Box::pin(pod.prepare(recovery, &sockets, &running.member)).await,
            None => Box::pin(std::future::pending()),
        };
        // Serves metrics before clients, so that a member without a quorum can be observed.
        running.serve_metrics(sockets.metrics);
        prepare_to_serve(config, &raft, &store, is_restart).await;
        root_password::reset_if_requested(data_dir, &running.member).await;
        running.serve_clients(sockets.clients, sockets.client_http, gateway_routes);
        announce::serving_clients(config);
        notify::ready();
        // A restart closes the clients' connections, but it would forget a signal.
        let reason = pod_jobs.await;
        if stop.is_cancelled() { ExitReason::Stopped } else { ExitReason::Lost { reason, is_replaced: false } }
    };
    let stopped = async {
        stop.cancelled().await;
        OptionFuture::from(pod.map(Pod::wait_while_surplus)).await;
    };
    let outcome = tokio::select! {
        outcome = serve => outcome,
        () = stopped => ExitReason::Stopped,
        outcome = supervisor.wait_for_exit(disk_full_gate) => outcome,
    };
    announce::shutdown(config, "closing etcd server");
    if matches!(outcome, ExitReason::Stopped) {
        running.prepare_to_stop(config.election_timeout).await;
    }
    disk_full_gate.shut_down();
    jobs.cancel();
    tokio::join!(running.stop(), raft.engine().drain(&raft));
    supervisor.finish(&outcome).await?;
    announce::shutdown(config, "closed etcd server");
    Ok(Box::pin(recovery.examine_exit(outcome, &raft, wal.last().max(store.applied()))).await?)
}

/// After WAL replay has failed on a full disk, waits for enough free space to restart.
async fn wait_for_space(error: &consensus::StartError, disks: DiskMonitor, stop: &CancellationToken) -> ExitReason {
    let reason = error_chain(error);
    tracing::error!(reason, "no space left on the disk of this member to start: waiting for some; nothing is lost");
    match stop.run_until_cancelled(jobs::wait_for_space(disks)).await {
        Some(()) => ExitReason::Lost { reason, is_replaced: false },
        None => ExitReason::Stopped,
    }
}

/// Sends clients to other members while a full disk keeps this one from applying writes, unless most disks are full.
async fn divert_while_disk_is_full(raft: consensus::Handle, gate: DiskFullGate, diverts: watch::Sender<bool>) {
    const POLL_INTERVAL: Duration = Duration::from_millis(250);
    loop {
        let is_blocked = raft.has_full_disk() && (gate.needs_restart() || gate.is_wal_blocked());
        let wanted = is_blocked && !raft.refuses_growth();
        diverts.send_if_modified(|diverts| std::mem::replace(diverts, wanted) != wanted);
        tokio::time::sleep(wakeups::next(POLL_INTERVAL)).await;
    }
}

fn check_disks(config: &Config, data_dir: &DataDir) -> DiskMonitor {
    let mut disks = DiskMonitor::new(&config.data_dir, data_dir.member(), &config.wal_path(), data_dir.reserve());
    if let Err(error) = disks.free_space_for_startup() {
        tracing::warn!(%error, "can't find out how much space the disk has");
    }
    disks
}

/// Prepares to serve clients: publishes the member's name and client URLs, and runs the initial corruption check.
async fn prepare_to_serve(config: &Config, raft: &consensus::Handle, store: &Store, is_restart: bool) {
    let identity = raft.identity();
    let client_urls = to_strings(&config.advertise_client_urls);
    jobs::publish_attributes(raft, store, &config.name, client_urls.clone()).await;
    tracing::info!(
        local_member_id = format!("{:x}", identity.member_id),
        local_member_attributes = format!("{{Name:{} ClientURLs:{client_urls:?}}}", config.name),
        cluster_id = format!("{:x}", identity.cluster_id),
        publish_timeout = ?config.request_timeout(),
        "published local member to cluster through raft"
    );
    if is_restart && config.feature_gates.enabled(Gate::InitialCorruptCheck) {
        jobs::initial_corruption_check(&jobs::CorruptionChecker { raft: raft.clone(), store: store.clone() }).await;
    }
}

/// Transfers the leadership before a leader stops, so that no client has to wait for an election. Waits no longer than
/// an election would take, because the other members may be stopping too.
async fn transfer_leadership(raft: &consensus::Handle, timeout: Duration) {
    if !raft.is_leader() {
        return;
    }
    let Some(successor) = raft.engine().successor() else { return };
    match raft.move_leader(successor, timeout).await {
        Ok(()) => tracing::info!(to = format!("{successor:x}"), "leadership transferred before stopping"),
        Err(error) => tracing::warn!(
            local_member_id = format!("{:x}", raft.identity().member_id),
            %error,
            note = "failed to transfer leadership before stopping",
            "leadership transfer failed"
        ),
    }
}

/// Returns the gRPC keepalive timeout for client connections.
fn keepalive_timeout(config: &Config) -> Duration {
    config.grpc_keepalive_timeout.unwrap_or(Duration::from_secs(20))
}

fn access(config: &Config) -> admin::AccessRules {
    admin::AccessRules { origins: config.cors.clone(), hosts: config.host_whitelist.clone() }
}

/// The parts of a running member that its listeners and background tasks use.
struct RunningMember {
    member: client::Member,
    lessor: Lessor,
    metrics: Arc<Metrics>,
    traces: Option<Traces>,
    observer: Arc<dyn consensus::Observer>,
    access: admin::AccessRules,
    stop_grpc_on_defrag: bool,
    watch: client::watch::Service,
    admin: admin::Admin<client::Member>,
    limits: ConnectionLimits,
    /// Stops `tasks`, which serve clients and probes.
    stop: CancellationToken,
    tasks: TaskTracker,
    stop_peers: CancellationToken,
    /// The peer listeners and the jobs.
    internal_tasks: TaskTracker,
    _checks: Option<RuntimeChecks>,
}

impl RunningMember {
    fn new(
        config: &Config,
        member: client::Member,
        lessor: Lessor,
        metrics: Arc<Metrics>,
        observer: Arc<dyn consensus::Observer>,
        traces: Option<Traces>,
        log: telemetry::Handle,
    ) -> Self {
        let stop = CancellationToken::new();
        metrics.on_scrape(client::scrape(&member));
        let admin = admin::Admin {
            probe: Arc::new(member.clone()),
            metrics: metrics.clone(),
            request_timeout: config.request_timeout(),
            debug_log: config.debug_endpoints_enabled().then_some(log),
        };
        Self {
            watch: client::watch_service(config, &member, stop.clone())
                .with_metrics(metrics.clone())
                .divert_while(member.diverts().subscribe()),
            admin,
            limits: ConnectionLimits::new(max_connections(), !config.listen_metrics_urls.is_empty()),
            member,
            lessor,
            metrics,
            traces,
            observer,
            stop_grpc_on_defrag: config.feature_gates.enabled(Gate::StopGrpcServiceOnDefrag),
            access: access(config),
            stop,
            tasks: TaskTracker::new(),
            stop_peers: CancellationToken::new(),
            internal_tasks: TaskTracker::new(),
            _checks: RuntimeChecks::enable(),
        }
    }

    fn serve_peers(
        &self,
        listeners: Vec<Listener>,
        routes: PeerRoutes,
        other_routes: axum::Router,
        pod: Option<&Pod>,
        data_dir: &DataDir,
    ) {
        let service = peer::Service {
            raft: self.member.raft().clone(),
            store: self.member.store().clone(),
            lessor: self.lessor.clone(),
            snapshot_dir: data_dir.member().to_owned(),
        };
        let routes = routes.router(service.raft.clone(), self.lessor.clone()).merge(self.admin.version_router());
        let routes = routes.merge(pod.map(|pod| pod.peer_routes(service.raft.clone())).unwrap_or_default());
        let services = peer::services(service, self.member.clone(), routes.merge(other_routes));
        let reverse = services.clone().serve_reverse_connections();
        self.internal_tasks.spawn(self.stop_peers.clone().run_until_cancelled_owned(reverse));
        let connections = Arc::new(Semaphore::new(Semaphore::MAX_PERMITS));
        for listener in listeners {
            let services = services.clone();
            let serve = move |request, connection: &peer::Connection| services.serve(request, connection);
            let observer = self.observer.clone();
            let meter = move || Arc::new(peer::Connection::new(observer.clone()));
            self.internal_tasks.spawn(listener.serve(serve, connections.clone(), meter, self.stop_peers.clone()));
        }
    }

    fn serve_metrics(&self, listeners: Vec<Listener>) {
        for listener in listeners {
            let router = self.admin.metrics_router().fallback(admin::not_found);
            let serve = move |request, _: &Totals| admin::serve(router.clone(), request);
            self.tasks.spawn(listener.serve(serve, self.limits.metrics.clone(), Arc::default, self.stop.clone()));
        }
    }

    /// Serves clients. `gateway_routes` is `None` if the JSON gateway is disabled.
    fn serve_clients(&self, grpc: Vec<Listener>, http: Vec<Listener>, gateway_routes: Option<gateway::Routes>) {
        let parts = client::Dependencies {
            member: self.member.clone(),
            lessor: self.lessor.clone(),
            watch: self.watch.clone(),
            metrics: self.metrics.clone(),
            traces: self.traces.clone(),
            stop_grpc_on_defrag: self.stop_grpc_on_defrag,
        };
        let mut services = client::services(parts);
        let mut router = self.admin.client_router().merge(client::v2_members(self.member.clone()));
        if let Some(routes) = gateway_routes {
            let (tasks, stop) = (self.tasks.clone(), self.stop.clone());
            router = router.merge(gateway::Gateway::new(routes, services.clone(), tasks, stop).router());
        }
        let access = axum::middleware::from_fn_with_state(self.access.clone(), admin::check_access);
        let router = router.fallback(admin::not_found).layer(access);
        if http.is_empty() {
            services = services.with_http(router.clone());
        }
        let store = self.member.store().clone();
        let spare = quorate_api::listener::Spare::new(move || store.auth().enabled());
        let for_clients = |listener: Listener| listener.for_clients(self.member.memory().clone());
        for listener in grpc.into_iter().map(for_clients) {
            let services = services.clone();
            let serve = move |request, _: &Totals| services.serve(request);
            let listener = listener.divert_while(self.member.diverts().subscribe()).with_spare(spare.clone());
            self.tasks.spawn(listener.serve(serve, self.limits.clients.clone(), Arc::default, self.stop.clone()));
        }
        for listener in http.into_iter().map(for_clients) {
            let router = router.clone();
            let serve = move |request, _: &Totals| admin::serve(router.clone(), request);
            self.tasks.spawn(listener.serve(serve, self.limits.clients.clone(), Arc::default, self.stop.clone()));
        }
    }

    fn start_jobs(
        &self,
        recovery: &Recovery<'_, Host<'_>>,
        wal: quorate_wal::Wal,
        mut disks: DiskMonitor,
        is_undecided: bool,
    ) -> CancellationToken {
        let Recovery { config, data_dir, dial, host: &Host { disk_full_gate, .. } } = *recovery;
        let (stop, store) = (CancellationToken::new(), self.member.store().clone());
        let raft = self.member.raft().clone();
        let check_space = move || {
            if raft.has_full_disk() && raft.refuses_growth() {
                disks.give_up_snapshots()?;
            }
            disks.check(|| store.compaction_space())
        };
        let jobs = run_jobs(config, &self.member, data_dir, dial, check_space, disk_full_gate);
        self.internal_tasks.spawn(stop.clone().run_until_cancelled_owned(jobs));
        let memory = memory::run(MemoryBudget::new(config), self.member.clone(), wal, self.metrics.clone());
        self.internal_tasks.spawn(stop.clone().run_until_cancelled_owned(memory));
        let diverting = divert_while_disk_is_full(
            self.member.raft().clone(),
            disk_full_gate.clone(),
            self.member.diverts().clone(),
        );
        self.internal_tasks.spawn(stop.clone().run_until_cancelled_owned(diverting));
        if is_undecided {
            let finalizing = jobs::finalize_unless_etcd_joins(self.member.raft().clone());
            self.internal_tasks.spawn(stop.clone().run_until_cancelled_owned(finalizing));
        }
        stop
    }

    /// Runs the steps of a graceful shutdown that need the peers. Each may take `timeout`.
    async fn prepare_to_stop(&self, timeout: Duration) {
        self.lessor.checkpoint_all(timeout).await;
        transfer_leadership(self.member.raft(), timeout).await;
        // A request in flight finishes only while the leader's messages arrive.
        let _ = tokio::time::timeout(timeout, self.stop_clients()).await;
    }

    async fn stop_clients(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }

    async fn stop(self) {
        self.stop_peers.cancel();
        self.internal_tasks.close();
        tokio::join!(self.stop_clients(), self.internal_tasks.wait());
        // Fails only on a panic, which stops the process.
        let _ = tokio::task::spawn_blocking(move || self.member.hook().audit.close()).await;
        if let Some(traces) = self.traces {
            traces.stop().await;
        }
    }
}

/// Connection limits. Health probes have their own, so that clients can't starve them and get the member restarted.
struct ConnectionLimits {
    clients: Arc<Semaphore>,
    /// Permits for `--listen-metrics-urls`.
    metrics: Arc<Semaphore>,
}

impl ConnectionLimits {
    /// Splits the connection limit. `--listen-metrics-urls`, if set, gets a tenth.
    fn new(all: usize, has_metrics_urls: bool) -> Self {
        let metrics = if has_metrics_urls { (all / 10).max(1) } else { 0 };
        let clients = all.saturating_sub(metrics).max(1);
        Self { clients: Arc::new(Semaphore::new(clients)), metrics: Arc::new(Semaphore::new(metrics)) }
    }
}

/// Returns the limit on client and metrics connections: the open file limit minus the member's own needs.
fn max_connections() -> usize {
    let connections = open_files::FdLimits::current().connections;
    usize::try_from(connections).unwrap_or(usize::MAX).min(Semaphore::MAX_PERMITS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_listener_has_reserved_connections() {
        let free = |all, has_metrics_urls| {
            let ConnectionLimits { clients, metrics } = ConnectionLimits::new(all, has_metrics_urls);
            (clients.available_permits(), metrics.available_permits())
        };
        assert_eq!((free(1000, true), free(1000, false)), ((900, 100), (1000, 0)));
        assert_eq!(free(1, true), (1, 1));
    }
}
