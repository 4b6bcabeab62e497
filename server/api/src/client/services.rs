//! The gRPC services of the client port, and the dispatch of requests to them.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use futures::future::FutureExt as _;
use http::{Extensions, HeaderMap, Request};
use hyper::body::Incoming;
use opentelemetry::context::FutureExt as _;
use quorate_activity::Client;
use quorate_jobs::Lessor;
use quorate_proto::health::health_server::HealthServer;
use quorate_proto::insight::insight_server::InsightServer;
use quorate_proto::policy::policy_server::PolicyServer;
use quorate_proto::served::etcdserverpb::auth_server::AuthServer;
use quorate_proto::served::etcdserverpb::cluster_server::ClusterServer;
use quorate_proto::served::etcdserverpb::kv_server::KvServer;
use quorate_proto::served::etcdserverpb::lease_server::LeaseServer;
use quorate_proto::served::etcdserverpb::maintenance_server::MaintenanceServer;
use quorate_proto::served::etcdserverpb::watch_server::WatchServer;
use quorate_proto::served::v3electionpb::election_server::ElectionServer;
use quorate_proto::served::v3lockpb::lock_server::LockServer;
use quorate_proto::takeover::inspection_server::InspectionServer;
use quorate_proto::takeover::takeover_server::TakeoverServer;
use quorate_proto::tenants::tenants_server::TenantsServer;
use quorate_telemetry::metrics::Metrics;
use quorate_telemetry::traces::{RpcSpan, Traces};
use tonic::Status;
use tonic::body::Body;
use tonic::codec::CompressionEncoding;
use tower::Service;

use super::hook::{Hooked, delayed, open};
use super::kv::read_timer::ReadTimer;
use super::kv::{self, large};
use super::member::Member;
use super::rpc_tracker::{RequestBody, RpcTracker};
use super::{auth, cluster, concurrency, decode_error, health, insight, lease, maintenance, policy, takeover, watch};
use crate::headers::{header, is_grpc};
use crate::listener::{Remote, ResponseFuture};
use crate::memory::{Admission, Encoding, Gate, charged_body};
use crate::{admin, status, timeout};

/// gRPC overhead allowed on top of `--max-request-bytes`, as in etcd. Larger messages are rejected before decoding.
const OVERHEAD_BYTES: usize = 512 << 10;

pub struct Dependencies {
    pub member: Member,
    pub lessor: Lessor,
    pub watch: watch::Service,
    pub metrics: Arc<Metrics>,
    pub traces: Option<Traces>,
    /// Whether the feature gate `StopGRPCServiceOnDefrag` is on.
    pub stop_grpc_on_defrag: bool,
}

/// Services of the client port. gRPC requests are dispatched by the service name in their path, and other requests go
/// to the HTTP router. Cheap to clone.
#[derive(Clone)]
pub struct Services {
    member: Member,
    metrics: Arc<Metrics>,
    traces: Option<Traces>,
    kv: KvServer<Hooked<kv::Service>>,
    watch: WatchServer<watch::Service>,
    lease: LeaseServer<Hooked<lease::Service>>,
    cluster: ClusterServer<Hooked<cluster::Service>>,
    maintenance: MaintenanceServer<Hooked<maintenance::Service>>,
    auth: AuthServer<Hooked<auth::Service>>,
    lock: LockServer<Hooked<concurrency::LockService>>,
    election: ElectionServer<Hooked<concurrency::ElectionService>>,
    health: HealthServer<health::Service>,
    insight: InsightServer<Hooked<insight::Service>>,
    policy: PolicyServer<Hooked<policy::Service>>,
    tenants: TenantsServer<Hooked<policy::Service>>,
    inspection: InspectionServer<Hooked<takeover::Service>>,
    takeover: TakeoverServer<Hooked<takeover::Service>>,
    /// Router for all requests that aren't gRPC. `None` if there are separate listeners for HTTP.
    http: Option<Router>,
}

/// Creates the services without an HTTP router. [`Services::with_http`] adds one.
pub fn services(deps: Dependencies) -> Services {
    let Dependencies { member, lessor, watch, metrics, traces, stop_grpc_on_defrag } = deps;
    let reads = ReadTimer::new(metrics.clone(), member.limits().slow_read);
    let serving = health::HealthState::default();
    let limit = message_limit_bytes(&member);
    macro_rules! bounded {
        ($server:ident, $service:expr) => {
            $server::new($service)
                .accept_compressed(CompressionEncoding::Gzip)
                .max_decoding_message_size(limit)
                .max_encoding_message_size(large::MAX_MESSAGE_BYTES)
        };
    }
    macro_rules! hooked {
        ($server:ident, $service:expr) => {
            bounded!($server, Hooked { member: member.clone(), service: $service })
        };
    }
    let inner = Arc::new(concurrency::CoreServices {
        kv: kv::Service::new(member.clone(), reads.clone()),
        lease: lease::Service::new(member.clone(), lessor.clone()),
        watch: watch.clone(),
    });
    Services {
        metrics: metrics.clone(),
        traces,
        kv: hooked!(KvServer, kv::Service::new(member.clone(), reads)),
        watch: bounded!(WatchServer, watch),
        lease: hooked!(LeaseServer, lease::Service::new(member.clone(), lessor)),
        cluster: hooked!(ClusterServer, cluster::Service::new(member.clone())),
        maintenance: hooked!(
            MaintenanceServer,
            maintenance::Service::new(member.clone(), stop_grpc_on_defrag.then(|| serving.clone()), metrics)
        ),
        auth: hooked!(AuthServer, auth::Service::new(member.clone())),
        lock: hooked!(LockServer, concurrency::LockService::new(inner.clone())),
        election: hooked!(ElectionServer, concurrency::ElectionService::new(inner)),
        health: bounded!(HealthServer, health::Service::new(serving)),
        insight: hooked!(InsightServer, insight::Service::new(member.clone())),
        policy: hooked!(PolicyServer, policy::Service::new(member.clone())),
        tenants: hooked!(TenantsServer, policy::Service::new(member.clone())),
        inspection: hooked!(InspectionServer, takeover::Service::new(member.clone())),
        takeover: hooked!(TakeoverServer, takeover::Service::new(member.clone())),
        member,
        http: None,
    }
}

fn message_limit_bytes(member: &Member) -> usize {
    member.limits().max_request_bytes.saturating_add(OVERHEAD_BYTES)
}

impl Services {
    pub fn with_http(self, http: Router) -> Self {
        Self { http: Some(http), ..self }
    }

    /// Returns the size in bytes of the largest message that is decoded.
    pub fn message_limit_bytes(&self) -> usize {
        message_limit_bytes(&self.member)
    }

    pub(crate) fn member(&self) -> &Member {
        &self.member
    }

    /// Returns true if callers are identified by their client certificates.
    pub fn uses_cert_auth(&self) -> bool {
        self.member.authenticator().uses_cert_auth(self.member.store())
    }

    pub fn serve(&self, request: Request<Incoming>) -> ResponseFuture {
        if is_grpc(&request) { self.call(request) } else { self.serve_http(request) }
    }

    /// Dispatches a gRPC request, which may come from the network or from within this process.
    pub fn call(&self, request: Request<impl RequestBody>) -> ResponseFuture {
        let in_process = request.extensions().get::<large::InProcess>().is_some();
        let path = request.uri().path();
        let rpc = self.metrics.rpcs.get(path);
        // Don't trace unknown methods: clients could create an unbounded number of span names.
        let span =
            self.traces.as_ref().filter(|_| rpc.is_some()).map(|traces| traces.start_rpc(path, request.headers()));
        let context = span.as_ref().map(RpcSpan::context);
        let streams = rpc.is_some_and(|rpc| rpc.streams);
        let tracker = RpcTracker::start(&self.metrics, rpc, span);
        let admitted = check_timeout(request.headers()).and_then(|()| self.count_version(request.headers(), streams));
        if let Err(refused) = admitted.and_then(|()| self.admit(path, request.headers(), streams)) {
            tracker.finish(refused.code());
            return Box::pin(std::future::ready(Ok(refused.into_http())));
        }
        if let Err(refused) = open::admit_request(&self.member, &request) {
            tracker.finish(refused.code());
            return delayed(refused).map(|refused| Ok(refused.into_http())).boxed();
        }
        // The JSON gateway charges its own calls.
        let account =
            request.extensions().get::<Remote>().and_then(|remote| remote.account.as_ref()).filter(|_| !in_process);
        let charge = account.map(|account| account.charge_rpc(streams));
        let admission = account.filter(|_| !streams).map(|account| {
            let client = self.lazy_client(request.headers(), request.extensions());
            Admission::new(account.clone(), path, Encoding::Grpc, self.message_limit_bytes(), client)
        });
        let future = self.dispatch(tracker.on_request(request.map(|body| Gate::new(body, admission.clone()))));
        let future = match context {
            Some(context) => future.with_context(context).boxed(),
            None => future,
        };
        let member = self.member.clone();
        Box::pin(async move {
            let response = watch::stream_body(decode_error::map_response(future.await?), &member);
            drop(admission);
            let response = tracker.on_response(if in_process { response } else { large::stream_body(response) });
            Ok(match charge {
                Some(charge) => charged_body(response, charge),
                None => response,
            })
        })
    }

    /// Returns a function that names a request's sender. Most requests don't need that.
    pub(crate) fn lazy_client(&self, headers: &HeaderMap, extensions: &Extensions) -> impl Fn() -> Client + use<> {
        let (member, credentials) = (self.member.clone(), auth::Credentials::from_headers(headers, extensions));
        move || member.client(&credentials)
    }

    fn dispatch(&self, request: Request<Body>) -> ResponseFuture {
        let service =
            request.uri().path().strip_prefix('/').and_then(|path| path.split_once('/')).map(|(service, _)| service);
        match service {
            Some("etcdserverpb.KV") => self.kv.clone().call(request),
            Some("etcdserverpb.Watch") => self.watch.clone().call(request),
            Some("etcdserverpb.Lease") => self.lease.clone().call(request),
            Some("etcdserverpb.Cluster") => self.cluster.clone().call(request),
            Some("etcdserverpb.Maintenance") => self.maintenance.clone().call(request),
            Some("etcdserverpb.Auth") => self.auth.clone().call(request),
            Some("v3lockpb.Lock") => self.lock.clone().call(request),
            Some("v3electionpb.Election") => self.election.clone().call(request),
            Some("grpc.health.v1.Health") => self.health.clone().call(request),
            Some("quorate.insight.Insight") => self.insight.clone().call(request),
            Some("quorate.policy.Policy") => self.policy.clone().call(request),
            Some("quorate.tenants.Tenants") => self.tenants.clone().call(request),
            Some("quorate.takeover.Inspection") => self.inspection.clone().call(request),
            Some("quorate.takeover.Takeover") => self.takeover.clone().call(request),
            _ => {
                let refused = Status::unimplemented(format!("unknown service {}", service.unwrap_or_default()));
                Box::pin(std::future::ready(Ok(refused.into_http())))
            }
        }
    }

    fn count_version(&self, headers: &HeaderMap, streams: bool) -> Result<(), Status> {
        let version = match header(headers, "client-api-version").map(|version| std::str::from_utf8(version.as_bytes()))
        {
            Some(Ok(version)) => Some(version),
            Some(Err(_)) => return Err(Status::invalid_argument("etcdserver: invalid client api version")),
            None => None,
        };
        self.metrics.server.client_versions.count(version, streams);
        Ok(())
    }

    /// Enforces the require-leader header and the restrictions on learners.
    fn admit(&self, path: &str, headers: &HeaderMap, streams: bool) -> Result<(), Status> {
        let raft = self.member.raft();
        if header(headers, "hasleader").is_some_and(|value| value == "true") && raft.leader() == 0 {
            return Err(status::no_leader());
        }
        if raft.is_learner() && !allowed_on_learner(path) {
            let is_go_3_6 = auth::Credentials::from_headers(headers, &Extensions::new()).is_go_3_6;
            return Err(status::not_for_learner(raft.capabilities().etcd_version.is_some(), is_go_3_6 && !streams));
        }
        Ok(())
    }

    fn serve_http(&self, request: Request<Incoming>) -> ResponseFuture {
        // An empty router responds with 404.
        admin::serve(self.http.clone().unwrap_or_default(), request)
    }
}

/// Fails if `grpc-timeout` is zero or malformed. Other values needn't be enforced, because the client resets the stream
/// at its deadline.
fn check_timeout(headers: &HeaderMap) -> Result<(), Status> {
    let Some(value) = header(headers, timeout::HEADER) else { return Ok(()) };
    match timeout::parse(value) {
        Some(Duration::ZERO) => Err(Status::deadline_exceeded("context deadline exceeded")),
        Some(_) => Ok(()),
        None => Err(Status::internal(format!("malformed grpc-timeout: {value:?}"))),
    }
}

/// Returns true if learners serve this method: their own status, snapshots, ranges, Takeover, Inspection and
/// Insight. `range` then refuses ranges that aren't serializable.
fn allowed_on_learner(path: &str) -> bool {
    matches!(path, "/etcdserverpb.Maintenance/Status" | "/etcdserverpb.Maintenance/Snapshot" | "/etcdserverpb.KV/Range")
        || path.starts_with("/quorate.takeover.")
        || path.starts_with("/quorate.insight.Insight/")
}
