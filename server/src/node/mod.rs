//! Connects the parts of a member. Only this module knows all of them. It has their start order and stop order, and
//! nothing else.

pub mod agreement;
mod announce;
mod error;
#[cfg(test)]
mod error_test;
pub mod fallback;
mod observers;
mod open;
mod remains;
mod rescue;
#[cfg(test)]
mod secret_test;
mod security;
mod settings;
mod sockets;
#[cfg(test)]
mod test_config;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::bootstrap::Identified;
use crate::config::url::texts;
use crate::config::{Config, Gate};
use crate::data_folder::{self, DataFolder, Loss};
use crate::dial::Dial;
use crate::disk::RealDisk;
use crate::full_disk::{Disks, Patience};
use crate::http::client::auth::{self, Authority};
use crate::http::listener::Listener;
use crate::http::{admin, client, gateway, peer};
use crate::jobs::{self, Lessor};
use crate::last_words;
use crate::metrics::Metrics;
use crate::notify;
use crate::position::Position;
use crate::raft::{self, FatalReason, Remedy};
use crate::store::Store;
use crate::telemetry;
use crate::telemetry::traces::Traces;
use crate::traffic::Totals;
use crate::wal::{self, Wal};
pub use error::Error;
use observers::RaftTimes;
use open::{Opened, Start, open};
use security::Security;
use sockets::Sockets;

/// File descriptors that clients can't use, because the store, the log and the peers need them. etcd reserves the same
/// number.
const RESERVED_FILES: u64 = 150;

/// Reason why a running member has ended.
#[derive(Debug)]
pub enum Ended {
    /// The member was asked to stop.
    Stopped,
    /// The other members have removed this one.
    Removed,
    /// A part of the process failed, and continuing could lose or corrupt data.
    Failed(String),
    /// This member has lost a part of its data. The next start repairs it. If `replacement` is set, a new member with
    /// that id replaces this one.
    Lost { reason: String, replacement: Option<u64> },
}

impl Ended {
    /// Returns whether the store must be complete on disk: the next start continues with it, or keeps it as the old data of a replaced member.
    fn leaves_store(&self) -> bool {
        match self {
            Self::Stopped | Self::Removed | Self::Lost { replacement: Some(_), .. } => true,
            Self::Failed(_) | Self::Lost { replacement: None, .. } => false,
        }
    }
}

impl From<FatalReason> for Ended {
    fn from(FatalReason { reason, remedy }: FatalReason) -> Self {
        match remedy {
            Remedy::Replacement { id } => Self::Lost { reason, replacement: Some(id) },
            Remedy::Restart => Self::Lost { reason, replacement: None },
            Remedy::Decision => Self::Failed(reason),
        }
    }
}

/// Runs a member until `stop`, or until a part of it fails.
pub async fn run(
    config: Config,
    metrics: Arc<Metrics>,
    log: telemetry::Handle,
    stop: CancellationToken,
) -> Result<Ended, Error> {
    // Binds the sockets before it creates the data folder. Scripts take an existing folder as a sign that the member has
    // run.
    let security = Security::load(&config)?;
    let sockets = Sockets::bind(&config, &security).await?;
    let folder = DataFolder::open(&config.data_dir)?;
    if folder.is_removed() && !config.force_new_cluster {
        return Ok(Ended::Removed);
    }
    raft::tidy_snapshots(&RealDisk::default(), folder.member())
        .map_err(|source| data_folder::Error::Tidy { path: folder.member().to_owned(), source })?;
    announce::start(&config);
    // Must come before anything is written: on a full disk, this frees the reserved space.
    let disks = look_at_disks(&config, &folder);
    let patience = Patience::new();
    let gateway_routes = config.enable_grpc_gateway.then(gateway::Routes::load).transpose()?;
    let opened = match open(&config, &folder, &metrics, &security.to_peers, &patience, &sockets, &stop).await? {
        Start::Member(opened) => *opened,
        Start::Stopped => return Ok(Ended::Stopped),
        Start::Removed => {
            folder.mark_removed()?;
            return Ok(Ended::Removed);
        }
    };
    let prepared = Prepared { security, sockets, folder, disks, patience, gateway_routes };
    run_opened(&config, &metrics, log, &stop, prepared, opened).await
}

/// What a member prepares before it opens its log and its store.
struct Prepared {
    security: Security,
    sockets: Sockets,
    folder: DataFolder,
    disks: Disks,
    patience: Patience,
    /// `None` if the JSON gateway is disabled.
    gateway_routes: Option<gateway::Routes>,
}

/// Starts the parts of a member whose log and store are open. Stops them after `stop`, or after one of them has failed.
async fn run_opened(
    config: &Config,
    metrics: &Arc<Metrics>,
    log: telemetry::Handle,
    stop: &CancellationToken,
    prepared: Prepared,
    opened: Opened,
) -> Result<Ended, Error> {
    let Prepared { security, sockets, folder, disks, patience, gateway_routes } = prepared;
    let Opened { wal, store, writer, identified, was_here } = opened;
    let observer = Arc::new(RaftTimes::new(metrics.clone(), identified.member_id, config.warning_apply_duration));
    let options = raft_options(config, &identified, &folder, security.to_peers.clone(), observer.clone());
    let is_rebuilt = was_here && store.applied().index == 0;
    let starting = raft::start(options, wal.clone(), store.clone(), writer);
    let started =
        if is_rebuilt { sockets.answer_during_rebuild(config, metrics, starting).await } else { starting.await };
    let raft = match started {
        Err(error) if patience.needs_restart() => {
            // Clients and other members must not wait for answers.
            drop(sockets);
            return Ok(wait_for_space(&error, disks, stop).await);
        }
        started => started?,
    };
    patience.expect_restarts();
    let lessor = Lessor::start(raft.clone(), store.clone(), metrics.clone(), config.election_timeout);
    let member = make_client_member(config, &raft, &store, &folder)?;
    let traces = config.tracing.as_ref().map(Traces::start).transpose()?;
    let running = Running::new(config, member, lessor.clone(), metrics.clone(), observer, traces.clone(), log);

    // Serves peers first, because without them there is no quorum. Then serves metrics, so that a member that can't join
    // can be observed.
    running.serve_peers(sockets.peers, &folder);
    running.serve_metrics(sockets.metrics);
    announce::serving_peers(config, identified.member_id);
    let jobs = running.start_jobs(config, security.to_peers.clone(), disks, patience.clone());

    let ready = get_ready(config, &raft, &store, &identified, was_here);
    let failed = wait_for_failure(&raft, wal.failed(), gather_watched(&raft, &store, &wal, &folder), &patience);
    tokio::pin!(failed);
    let ended = tokio::select! {
        () = ready => None,
        () = stop.cancelled() => Some(Ended::Stopped),
        ended = &mut failed => Some(ended),
    };
    let ended = match ended {
        Some(ended) => ended,
        None => {
            running.serve_clients(sockets.clients, sockets.client_http, gateway_routes);
            announce::serving_clients(config);
            notify::ready();
            tokio::select! {
                () = stop.cancelled() => Ended::Stopped,
                ended = &mut failed => ended,
            }
        }
    };
    announce::end(config, "closing etcd server");
    if matches!(ended, Ended::Stopped) {
        lessor.record_all(config.election_timeout).await;
        hand_over(&raft, config.election_timeout).await;
    }
    patience.end();
    jobs.cancel();
    running.stop().await;
    if let Some(traces) = traces {
        traces.stop().await;
    }
    raft.shutdown().await;
    let applied = store.applied();
    let last = wal.last().max(applied);
    if ended.leaves_store() {
        close_data(wal, store).await;
    }
    note_end(&folder, &ended, &raft, applied, last)?;
    drop(folder);
    announce::end(config, "closed etcd server");
    Ok(ended)
}

/// Waits until the next start has space for the log entries that the store must apply first. This one has failed with `error`.
async fn wait_for_space(error: &raft::StartError, disks: Disks, stop: &CancellationToken) -> Ended {
    let reason = last_words::chain(error);
    tracing::error!(reason, "no space left on the disk of this member to start: waiting for some; nothing is lost");
    match stop.run_until_cancelled(jobs::wait_for_space(disks)).await {
        Some(()) => Ended::Lost { reason, replacement: None },
        None => Ended::Stopped,
    }
}

fn look_at_disks(config: &Config, folder: &DataFolder) -> Disks {
    let mut disks = Disks::new(&config.data_dir, folder.member(), &config.wal_path(), folder.reserve());
    if let Err(error) = disks.make_room_for_start() {
        tracing::warn!(%error, "can't find out how much space the disk has");
    }
    disks
}

/// Returns the member as the services for clients use it.
fn make_client_member(
    config: &Config,
    raft: &raft::Handle,
    store: &Store,
    folder: &DataFolder,
) -> Result<client::Member, auth::Error> {
    let authority = Authority::new(&auth::Settings::of(config))?;
    let limits = client::Limits::of(config);
    Ok(client::Member::new(raft.clone(), store.clone(), authority, limits, folder.member().to_owned()))
}

/// Does what must be done before clients are served: publishes the member's name and URLs, and compares its data with
/// that of the other members.
async fn get_ready(config: &Config, raft: &raft::Handle, store: &Store, identified: &Identified, was_here: bool) {
    let client_urls = texts(&config.advertise_client_urls);
    jobs::publish_attributes(raft, store, &config.name, client_urls.clone()).await;
    tracing::info!(
        local_member_id = format!("{:x}", identified.member_id),
        local_member_attributes = format!("{{Name:{} ClientURLs:{client_urls:?}}}", config.name),
        cluster_id = format!("{:x}", identified.cluster_id),
        publish_timeout = ?config.request_timeout(),
        "published local member to cluster through raft"
    );
    if was_here && config.feature_gates.enabled(Gate::InitialCorruptCheck) {
        jobs::compare_before_serving(&jobs::Members { raft: raft.clone(), store: store.clone() }).await;
    }
}

fn gather_watched(raft: &raft::Handle, store: &Store, wal: &Wal, folder: &DataFolder) -> jobs::Watched {
    let (log, read) = (wal.clone(), wal.clone());
    jobs::Watched {
        raft: raft.clone(),
        store: store.clone(),
        log_is_complete: Box::new(move || log.is_complete()),
        read_log: Arc::new(move |first, bytes| match read.verify(first, bytes) {
            Err(error) if error.is_loss() || error.is_unreadable() => {
                Err(jobs::LogDamage { reason: last_words::chain(&error), may_pass: !error.is_loss() })
            }
            // Other errors say nothing about the log.
            found => Ok(found.unwrap_or_default()),
        }),
        copy: folder.copy_of_store(),
        successor: Arc::new(folder.successor(raft.identity().member_id)),
    }
}

/// Waits until a part of the member fails, or until the other members have removed it.
async fn wait_for_failure(
    raft: &raft::Handle,
    mut wal_failed: watch::Receiver<Option<wal::Failure>>,
    watched: jobs::Watched,
    patience: &Patience,
) -> Ended {
    let (damage, successor) = (watched.store.damage().clone(), watched.successor.clone());
    let damaged = jobs::give_way(watched);
    tokio::select! {
        // If Raft has failed because of the store, the next start finds out what is left and repairs it.
        reason = raft.failed() => match damage.found() {
            Some(damage) => Ended::Lost { reason: damage, replacement: None },
            // The store ran out of space. `jobs::watch_disks` restarts the member when there is some.
            None if patience.needs_restart() => raft.fatal_reason().await.into(),
            None => Ended::Failed(reason),
        },
        Ok(failure) = wal_failed.wait_for(Option::is_some) => {
            Ended::Failed(failure.as_ref().map(|failure| last_words::chain(failure)).unwrap_or_default())
        }
        fatal = raft.fatal_reason() => fatal.into(),
        fatal = damaged => fatal.into(),
        () = raft.removed() => match successor.id() {
            Some(id) => Ended::Lost { reason: damage.found().unwrap_or_default(), replacement: Some(id) },
            None => Ended::Removed,
        },
    }
}

/// Closes the log and flushes the store. After this, a restart has no entries to replay.
async fn close_data(wal: Wal, store: Store) {
    if let Err(error) = wal.close().await {
        tracing::error!(error = &error as &dyn std::error::Error, "failed to close the log");
    }
    if let Err(error) =
        tokio::task::spawn_blocking(move || store.flush()).await.unwrap_or_else(|_| Ok(Default::default()))
    {
        tracing::error!(error = &error as &dyn std::error::Error, "failed to flush the store");
    }
}

/// Records in the data folder what the next start must know about the end of this one.
fn note_end(
    folder: &DataFolder,
    ended: &Ended,
    raft: &raft::Handle,
    applied: Position,
    last: Position,
) -> Result<(), data_folder::Error> {
    match ended {
        Ended::Removed => folder.mark_removed(),
        Ended::Lost { reason, replacement: Some(id) } => folder.note_loss(&loss(reason, *id, raft, applied, last)),
        Ended::Lost { replacement: None, .. } | Ended::Stopped | Ended::Failed(_) => Ok(()),
    }
}

fn loss(reason: &str, id: u64, raft: &raft::Handle, committed: Position, last: Position) -> Loss {
    let raft::Identity { cluster_id, member_id } = raft.identity();
    let others = raft.status().members.into_iter().filter(|member| member.id != member_id);
    Loss {
        reason: reason.to_owned(),
        cluster_id,
        former_id: member_id,
        id,
        is_readable: true,
        committed,
        last,
        peer_urls: others.flat_map(|member| member.peer_urls).collect(),
    }
}

fn raft_options(
    config: &Config,
    identified: &Identified,
    folder: &DataFolder,
    dial: Dial,
    observer: Arc<dyn raft::Observer>,
) -> raft::Options {
    raft::Options {
        identity: raft::Identity { cluster_id: identified.cluster_id, member_id: identified.member_id },
        heartbeat: config.heartbeat_interval,
        election: config.election_timeout,
        pre_vote: config.pre_vote,
        snapshot_count: config.snapshot_count,
        catchup_entries: config.snapshot_catchup_entries,
        // Only whole segments can be removed, so purging after every entry would be wasted work.
        purge_batch: 1024,
        max_request_bytes: config.max_request_bytes,
        snapshot_dir: config.member_path(),
        first_urls: folder.peers().unwrap_or_default(),
        dial,
        observer,
        rules: raft::Rules { strict: config.strict_reconfig_check, max_learners: config.max_learners },
    }
}

/// Transfers the leadership before a leader stops, so that no client has to wait for an election. Waits no longer than
/// an election would take, because the other members may be stopping too.
async fn hand_over(raft: &raft::Handle, limit: Duration) {
    if !raft.is_leader() {
        return;
    }
    let Some(successor) = raft.successor() else { return };
    match raft.move_leader(successor, limit).await {
        Ok(()) => tracing::info!(to = format!("{successor:x}"), "leadership transferred before stopping"),
        Err(error) => tracing::warn!(
            local_member_id = format!("{:x}", raft.identity().member_id),
            %error,
            note = "failed to transfer leadership before stopping",
            "leadership transfer failed"
        ),
    }
}

/// Returns the time to wait for a client's answer to a ping.
fn keepalive_timeout(config: &Config) -> Duration {
    config.grpc_keepalive_timeout.unwrap_or(Duration::from_secs(20))
}

fn access(config: &Config) -> admin::Access {
    admin::Access { origins: config.cors.clone(), hosts: config.host_whitelist.clone() }
}

/// The parts of a running member that its listeners and background tasks use.
struct Running {
    member: client::Member,
    lessor: Lessor,
    metrics: Arc<Metrics>,
    traces: Option<Traces>,
    observer: Arc<dyn raft::Observer>,
    access: admin::Access,
    rests_on_defrag: bool,
    watch: client::watch::Service,
    admin: admin::Admin<client::Member>,
    places: Places,
    client_traffic: Arc<Totals>,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Running {
    fn new(
        config: &Config,
        member: client::Member,
        lessor: Lessor,
        metrics: Arc<Metrics>,
        observer: Arc<dyn raft::Observer>,
        traces: Option<Traces>,
        log: telemetry::Handle,
    ) -> Self {
        let stop = CancellationToken::new();
        let client_traffic = Arc::new(Totals::default());
        metrics.on_scrape(client::scrape(&member, &client_traffic));
        let admin = admin::Admin {
            probe: Arc::new(member.clone()),
            metrics: metrics.clone(),
            request_timeout: config.request_timeout(),
            debugged: config.can_be_debugged().then_some(log),
        };
        Self {
            watch: client::watch_service(config, &member, stop.clone()).timed(metrics.clone()),
            admin,
            places: Places::new(connections(), !config.listen_metrics_urls.is_empty()),
            member,
            lessor,
            metrics,
            traces,
            observer,
            rests_on_defrag: config.feature_gates.enabled(Gate::StopGrpcServiceOnDefrag),
            access: access(config),
            client_traffic,
            stop,
            tasks: TaskTracker::new(),
        }
    }

    fn serve_peers(&self, listeners: Vec<Listener>, folder: &DataFolder) {
        let service = peer::Service {
            raft: self.member.raft().clone(),
            store: self.member.store().clone(),
            lessor: self.lessor.clone(),
            snapshot_dir: folder.member().to_owned(),
        };
        let services = peer::services(service, self.member.clone(), self.admin.version_router());
        let connections = Arc::new(Semaphore::new(Semaphore::MAX_PERMITS));
        for listener in listeners {
            let services = services.clone();
            let serve = move |request, connection: &peer::Connection| services.serve(request, connection);
            let observer = self.observer.clone();
            let meter = move || Arc::new(peer::Connection::new(observer.clone()));
            self.tasks.spawn(listener.serve(serve, connections.clone(), meter, self.stop.clone()));
        }
    }

    fn serve_metrics(&self, listeners: Vec<Listener>) {
        for listener in listeners {
            let router = self.admin.metrics_router().fallback(admin::not_found);
            let serve = move |request, _: &Totals| admin::serve(router.clone(), request);
            self.tasks.spawn(listener.serve(serve, self.places.metrics.clone(), Arc::default, self.stop.clone()));
        }
    }

    /// Serves clients. `gateway_routes` is `None` if the JSON gateway is disabled.
    fn serve_clients(&self, grpc: Vec<Listener>, http: Vec<Listener>, gateway_routes: Option<gateway::Routes>) {
        let parts = client::Parts {
            member: self.member.clone(),
            lessor: self.lessor.clone(),
            watch: self.watch.clone(),
            metrics: self.metrics.clone(),
            traces: self.traces.clone(),
            rests_on_defrag: self.rests_on_defrag,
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
        for listener in grpc {
            let services = services.clone();
            let serve = move |request, _: &Totals| services.serve(request);
            let traffic = self.client_traffic.clone();
            let meter = move || traffic.clone();
            self.tasks.spawn(listener.serve(serve, self.places.clients.clone(), meter, self.stop.clone()));
        }
        for listener in http {
            let router = router.clone();
            let serve = move |request, _: &Totals| admin::serve(router.clone(), request);
            self.tasks.spawn(listener.serve(serve, self.places.clients.clone(), Arc::default, self.stop.clone()));
        }
    }

    fn start_jobs(&self, config: &Config, dial: Dial, mut disks: Disks, patience: Patience) -> CancellationToken {
        let stop = CancellationToken::new();
        let (raft, store) = (self.member.raft().clone(), self.member.store().clone());
        let version = jobs::settle_cluster_version(raft.clone(), store.clone(), dial.clone());
        let downgrade = jobs::end_downgrade(raft.clone(), store.clone(), dial, config.downgrade_check_time);
        let compaction = jobs::compact_periodically(raft.clone(), store.clone(), config.auto_compaction);
        let tables = store.clone();
        let look = move || disks.look(|| tables.temporary_bytes());
        let space = jobs::watch_disks(raft.clone(), store.clone(), look, patience);
        let events = jobs::forget_old_events(store.clone());
        let rows = jobs::flush_when_quiet(raft.clone(), store.clone());
        let peers = jobs::record_peers(raft.identity().member_id, raft.changes(), config.member_path());
        let members = jobs::Members { raft, store };
        let corruption = jobs::compare_periodically(members.clone(), config.corrupt_check_time);
        let sums = jobs::compare_where_sums_differ(members.clone());
        let checks_compactions = config.feature_gates.enabled(Gate::CompactHashCheck);
        let compactions =
            jobs::compare_compactions(members, checks_compactions.then_some(config.compact_hash_check_time));
        let stopped = stop.clone();
        let member = self.member.clone();
        self.tasks.spawn(async move {
            let tokens = member.authority().sweep(member.store());
            tokio::select! {
                () = async { futures::join!(version, downgrade, compaction, corruption, compactions, sums, space, events, rows, peers, tokens); } => {}
                () = stopped.cancelled() => {}
            }
        });
        stop
    }

    async fn stop(self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

/// Permits for connections. Clients that use all of theirs must not keep probes out, because a supervisor would restart the member.
struct Places {
    clients: Arc<Semaphore>,
    /// Permits for `--listen-metrics-urls`.
    metrics: Arc<Semaphore>,
}

impl Places {
    /// Divides the permits. Probes get a tenth if they have an address of their own.
    fn new(all: usize, has_metrics_urls: bool) -> Self {
        let metrics = if has_metrics_urls { (all / 10).max(1) } else { 0 };
        let clients = all.saturating_sub(metrics).max(1);
        Self { clients: Arc::new(Semaphore::new(clients)), metrics: Arc::new(Semaphore::new(metrics)) }
    }
}

/// Returns the limit for connections, except those of peers: the process's limit for open files, minus what the process itself needs.
fn connections() -> usize {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current.unwrap_or(u64::MAX);
    let connections = limit.saturating_sub(RESERVED_FILES).max(1);
    usize::try_from(connections).unwrap_or(usize::MAX).min(Semaphore::MAX_PERMITS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_store_of_a_replaced_member_is_flushed_before_it_is_kept() {
        let lost = |replacement| Ended::Lost { reason: String::new(), replacement };
        assert!(lost(Some(7)).leaves_store() && !lost(None).leaves_store());
    }

    #[test]
    fn probes_have_places_that_clients_cannot_take() {
        let free = |all, has_metrics_urls| {
            let Places { clients, metrics } = Places::new(all, has_metrics_urls);
            (clients.available_permits(), metrics.available_permits())
        };
        assert_eq!((free(1000, true), free(1000, false)), ((900, 100), (1000, 0)));
        assert_eq!(free(1, true), (1, 1));
    }
}
