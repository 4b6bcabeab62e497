//! Configures and runs the gRPC proxy.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::listener::{self, Endpoint, Listener, ListenerTls};
use quorate_config::{Url, url};
use quorate_proto::insight::insight_server::InsightServer;
use quorate_proto::policy::policy_server::PolicyServer;
use quorate_proto::served::etcdserverpb::cluster_server::ClusterServer;
use quorate_proto::served::etcdserverpb::kv_server::KvServer;
use quorate_proto::served::etcdserverpb::lease_server::LeaseServer;
use quorate_proto::served::etcdserverpb::watch_server::WatchServer;
use quorate_proto::tenants::tenants_server::TenantsServer;
use quorate_telemetry::traffic::Totals;
use quorate_tls::net::dial::Dialer;
use quorate_tls::protocol::{Protocol, Version};
use quorate_tls::{AllowedNames, client, peer, self_signed, server};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::codec::CompressionEncoding;

use super::cluster::{self, Advertised};
use super::dispatch::{Dispatcher, Namespaced};
use super::upstream::{BadEndpoint, Settings, Upstream};
use super::{Namespace, admin, insight, kv, lease, policy, watch};
use crate::command::GrpcProxy;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for opening a gRPC stream to a member, and for the proxy's own RPCs.
const RPC_TIMEOUT: Duration = Duration::from_secs(5);
/// Allowance for gRPC overhead on top of the request size limit, as in etcd.
const OVERHEAD_BYTES: usize = 512 << 10;
/// Maximum time that a graceful shutdown waits for RPCs in flight.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("--{flag}={given} can't be used: {reason}")]
    Value { flag: &'static str, given: String, reason: String },
    #[error("--{0} and --{1} must both be given, or neither")]
    IncompleteKeyPair(&'static str, &'static str),
    #[error(
        "--cert={}: cert has non empty Common Name ({name}): every client of the proxy would act as that user", path.display()
    )]
    CommonName { path: PathBuf, name: String },
    #[error("--endpoints: {0}")]
    Endpoint(#[from] BadEndpoint),
    #[error("--discovery-srv={domain}: {reason}")]
    Discovery { domain: String, reason: String },
    #[error("--listen-addr or --metrics-addr: {0}")]
    Url(#[from] url::Error),
    #[error(transparent)]
    Tls(#[from] quorate_tls::Error),
    #[error(transparent)]
    Listen(#[from] listener::Error),
}

/// Settings of a proxy, from its command line or from a member's configuration (`--discovery-fallback=proxy`).
pub struct Options {
    pub listen: Vec<Url>,
    pub metrics: Vec<Url>,
    pub server_tls: Option<ListenerTls>,
    pub listener: listener::Options,
    pub upstream: Upstream,
    pub namespace: Namespace,
    pub advertised: Option<Advertised>,
    /// Interval for updating the endpoints from the cluster's member list. `None` means never.
    pub auto_sync_interval: Option<Duration>,
    pub linearizable: bool,
    pub log_calls: bool,
    /// Maximum size of a client's request, in bytes.
    pub max_request_bytes: usize,
}

/// Serves until `stop` is cancelled.
pub async fn start(arguments: GrpcProxy, stop: CancellationToken) -> Result<(), Error> {
    run(options(&arguments).await?, stop).await
}

/// Serves until `stop` is cancelled.
pub async fn run(options: Options, stop: CancellationToken) -> Result<(), Error> {
    let Options { listen, metrics, server_tls, listener, upstream, namespace, advertised, auto_sync_interval, .. } =
        options;
    let clients = Listener::bind_all(&listen, server_tls.as_ref(), &listener).await?;
    let metrics_listeners = Listener::bind_all(&metrics, server_tls.as_ref(), &listener).await?;

    let tasks = TaskTracker::new();
    if let Some(own) = advertised.clone().filter(|own| !own.prefix.is_empty()) {
        let (upstream, stop) = (upstream.clone(), stop.clone());
        tasks.spawn(async move { stop.run_until_cancelled(cluster::register(upstream, own)).await });
    }
    if let Some(interval) = auto_sync_interval {
        tasks.spawn(cluster::sync_endpoints(upstream.clone(), interval, stop.clone()));
    }

    let hub = watch::Hub::new(upstream.clone(), namespace.clone());
    let http = admin::router(upstream.clone(), hub.clone(), stop.clone());
    let limit = options.max_request_bytes.saturating_add(OVERHEAD_BYTES);
    let linearizable = options.linearizable;
    let kv = (linearizable || !namespace.is_empty()).then(|| {
        KvServer::new(kv::Service { upstream: upstream.clone(), namespace: namespace.clone(), linearizable })
            .accept_compressed(CompressionEncoding::Gzip)
            .max_decoding_message_size(limit)
            .max_encoding_message_size(usize::MAX)
    });
    let namespaced = (!namespace.is_empty()).then(|| {
        let insight = InsightServer::new(insight::Service { upstream: upstream.clone(), namespace: namespace.clone() });
        let policy = policy::Service { upstream: upstream.clone(), namespace: namespace.clone() };
        Namespaced {
            insight: insight.accept_compressed(CompressionEncoding::Gzip),
            policy: PolicyServer::new(policy.clone()).accept_compressed(CompressionEncoding::Gzip),
            tenants: TenantsServer::new(policy).accept_compressed(CompressionEncoding::Gzip),
        }
    });
    let watch = watch::Service { hub, stop: stop.clone() };
    let dispatcher = Dispatcher {
        kv,
        namespaced,
        watch: WatchServer::new(watch)
            .accept_compressed(CompressionEncoding::Gzip)
            .max_decoding_message_size(limit)
            .max_encoding_message_size(usize::MAX),
        lease: LeaseServer::new(lease::Service::new(upstream.clone(), namespace, stop.clone()))
            .accept_compressed(CompressionEncoding::Gzip),
        cluster: ClusterServer::new(cluster::Service { upstream: upstream.clone(), advertised })
            .accept_compressed(CompressionEncoding::Gzip),
        upstream,
        http: http.clone(),
        log_calls: options.log_calls,
    };
    let connections = Arc::new(Semaphore::new(Semaphore::MAX_PERMITS));
    for listener in clients {
        let dispatcher = dispatcher.clone();
        let serve = move |request, _: &Totals| dispatcher.serve(request);
        tasks.spawn(listener.serve(serve, connections.clone(), Arc::default, stop.clone()));
    }
    for listener in metrics_listeners {
        let http = http.clone();
        let serve = move |request, _: &Totals| quorate_api::admin::serve(http.clone(), request);
        tasks.spawn(listener.serve(serve, connections.clone(), Arc::default, stop.clone()));
    }
    let endpoints: Vec<String> = dispatcher.upstream.endpoints().iter().map(ToString::to_string).collect();
    tracing::info!(address = url::join(&listen), ?endpoints, "started gRPC proxy");
    quorate_member::notify::ready();
    stop.cancelled().await;
    tasks.close();
    tasks.wait().await;
    Ok(())
}

async fn options(arguments: &GrpcProxy) -> Result<Options, Error> {
    let server_tls = server_tls(arguments)?;
    let scheme = if server_tls.is_some() { "https" } else { "http" };
    let listen = Url::parse(&format!("{scheme}://{}", arguments.listen_addr))?;
    let metrics = arguments.metrics_addr.iter().map(|address| Url::parse(address)).collect::<Result<Vec<_>, _>>()?;
    if let Some(prefix) = arguments.experimental_leasing_prefix.as_deref().filter(|prefix| !prefix.is_empty()) {
        tracing::warn!(prefix, "--experimental-leasing-prefix has no effect: this proxy caches nothing");
    }
    if arguments.enable_pprof {
        tracing::warn!("--enable-pprof has no effect: only members have profiles");
    }
    let (found, tls) = (endpoints(arguments).await?, connector(arguments)?);
    let uses_tls = tls.is_configured;
    let settings = Settings {
        connect_timeout: CONNECT_TIMEOUT,
        rpc_timeout: RPC_TIMEOUT,
        keepalive: Some(arguments.dial_keepalive_time).filter(|time| !time.is_zero()),
        keepalive_timeout: arguments.dial_keepalive_timeout,
        keepalive_while_idle: arguments.permit_without_stream,
        max_response_bytes: arguments.max_recv_bytes,
        max_request_bytes: arguments.max_send_bytes.saturating_add(OVERHEAD_BYTES),
    };
    Ok(Options {
        listen: vec![listen],
        metrics,
        server_tls,
        listener: listener::Options {
            max_concurrent_streams: arguments.max_concurrent_streams,
            keepalive_interval: Some(arguments.grpc_keepalive_interval).filter(|interval| !interval.is_zero()),
            keepalive_timeout: arguments.grpc_keepalive_timeout,
            reuse_port: false,
            drain_timeout: DRAIN_TIMEOUT,
        },
        upstream: Upstream::new(&found, uses_tls, tls.dial, settings)?,
        namespace: Namespace::new(&arguments.namespace),
        advertised: advertised(arguments)?,
        auto_sync_interval: Some(arguments.endpoints_auto_sync_interval).filter(|interval| !interval.is_zero()),
        linearizable: arguments.experimental_serializable_ordering,
        log_calls: arguments.experimental_enable_grpc_logging,
        max_request_bytes: arguments.max_send_bytes,
    })
}

fn advertised(arguments: &GrpcProxy) -> Result<Option<Advertised>, Error> {
    let GrpcProxy { advertise_client_url: address, resolver_prefix: prefix, resolver_ttl: ttl, .. } = arguments;
    if !prefix.is_empty() && *ttl < 1 {
        let reason = "--resolver-prefix needs a time to live of at least 1 s".to_owned();
        return Err(Error::Value { flag: "resolver-ttl", given: ttl.to_string(), reason });
    }
    // etcd's proxies also add the namespace to this prefix, because they register through their own namespace.
    let prefix = if prefix.is_empty() { String::new() } else { format!("{}{prefix}", arguments.namespace) };
    let own = Advertised { address: address.clone(), prefix, ttl: *ttl };
    Ok(Some(own).filter(|own| !own.address.is_empty()))
}

async fn endpoints(arguments: &GrpcProxy) -> Result<Vec<String>, Error> {
    let Some(domain) = arguments.discovery_srv.as_deref().filter(|domain| !domain.is_empty()) else {
        return Ok(arguments.endpoints.clone());
    };
    let name = arguments.discovery_srv_name.as_deref().unwrap_or_default();
    let (found, reasons) = crate::srv::members(domain, name, arguments.insecure_discovery).await;
    match found.is_empty() {
        true => Err(Error::Discovery { domain: domain.to_owned(), reason: reasons.join("; ") }),
        false => {
            Ok(found.iter().map(|(scheme, target)| format!("{scheme}://{}:{}", target.host, target.port)).collect())
        }
    }
}

struct UpstreamTls {
    dial: Dialer,
    is_configured: bool,
}

fn connector(arguments: &GrpcProxy) -> Result<UpstreamTls, Error> {
    let GrpcProxy { cert, key, cacert, insecure_skip_tls_verify, .. } = arguments;
    let pair = client::key_pair(cert.as_deref(), key.as_deref(), Error::IncompleteKeyPair("cert", "key"))?;
    if let Some((path, _)) = &pair
        && let Some(name) = peer::read_common_name(path)?.filter(|name| !name.is_empty())
    {
        return Err(Error::CommonName { path: path.clone(), name });
    }
    let is_configured = pair.is_some() || cacert.is_some() || *insecure_skip_tls_verify;
    let connector = client::Connector::new(client::Settings {
        pair,
        ca_file: cacert.clone(),
        skip_verification: *insecure_skip_tls_verify,
        ..client::Settings::default()
    });
    match connector {
        Ok(connector) => Ok(UpstreamTls { dial: Dialer::new(connector), is_configured }),
        Err(error) if is_configured => Err(error.into()),
        // The system has no CA certificates. Connections without TLS don't need them.
        Err(_) => Ok(UpstreamTls { dial: Dialer::default(), is_configured }),
    }
}

fn server_tls(arguments: &GrpcProxy) -> Result<Option<ListenerTls>, Error> {
    let host = arguments.listen_addr.rsplit_once(':').map_or(arguments.listen_addr.as_str(), |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let (cert, key) = match (&arguments.cert_file, &arguments.key_file) {
        (Some(cert), Some(key)) => (cert.clone(), key.clone()),
        (None, None) if arguments.auto_tls => {
            let fixtures = arguments.data_dir.join("fixtures").join("proxy");
            self_signed::ensure_key_pair(&fixtures, &[host.to_owned()], arguments.self_signed_cert_validity)?
        }
        (None, None) => return Ok(None),
        _ => return Err(Error::IncompleteKeyPair("cert-file", "key-file")),
    };
    let version = |flag, text: &str| match text {
        "" => Ok(None),
        "TLS1.2" => Ok(Some(Version::V1_2)),
        "TLS1.3" => Ok(Some(Version::V1_3)),
        _ => Err(Error::Value { flag, given: text.to_owned(), reason: "use TLS1.2 or TLS1.3".to_owned() }),
    };
    let min = version("tls-min-version", &arguments.tls_min_version)?.unwrap_or(Version::V1_2);
    let max = version("tls-max-version", &arguments.tls_max_version)?;
    let acceptor = server::Acceptor::new(server::Settings {
        cert,
        key,
        verify_clients: arguments.trusted_ca_file.is_some(),
        ca_file: arguments.trusted_ca_file.clone(),
        crl_file: arguments.client_crl_file.clone(),
        allowed: AllowedNames::default(),
        protocol: Protocol::new(min, max, &arguments.listen_cipher_suites)?,
    })?;
    Ok(Some(ListenerTls { acceptor: Arc::new(acceptor), endpoint: Endpoint::Client, verify_san: false }))
}
