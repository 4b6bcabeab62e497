//! Configures and runs the discovery service.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use http::{Request, Response};
use hyper::body::Incoming;
use quorate_api::admin;
use quorate_api::listener::{self, Endpoint, Listener, ListenerTls};
use quorate_config::{Url, url};
use quorate_proto::served::etcdserverpb::kv_server::KvServer;
use quorate_proto::served::etcdserverpb::watch_server::WatchServer;
use quorate_telemetry::traffic::Totals;
use quorate_tls::net::address::Address;
use quorate_tls::net::dial::Dialer;
use quorate_tls::protocol::Protocol;
use quorate_tls::{AllowedNames, client, server};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tower::Service as _;

use super::command::Serve;
use super::registry::{Limits, Registry};
use super::{grpc, http as by_url};
use crate::grpc::{BadEndpoint, Settings, Upstream};

/// Maximum number of client connections. Most are idle, waiting for other members to register.
const MAX_CONNECTIONS: usize = 10_000;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for opening a gRPC stream to the backing cluster.
const RPC_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_MESSAGE_BYTES: usize = 4 << 20;
/// Interval between readiness checks of the backing cluster at startup.
const READY_POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("--{0} and --{1} must both be given, or neither")]
    IncompleteKeyPair(&'static str, &'static str),
    #[error("invalid --public-url={0}: use a URL that begins with http:// or https://")]
    PublicUrl(String),
    #[error("--endpoints: {0}")]
    Endpoint(#[from] BadEndpoint),
    #[error("--listen-addr: {0}")]
    Url(#[from] url::Error),
    #[error(transparent)]
    Tls(#[from] quorate_tls::Error),
    #[error(transparent)]
    Listen(#[from] listener::Error),
}

/// Serves until `stop` is cancelled. `embedded_socket` is the Unix socket of the embedded member, which is used if no
/// endpoints are given.
pub async fn serve(arguments: Serve, embedded_socket: &Path, stop: CancellationToken) -> Result<(), Error> {
    if let Some(url) = &arguments.public_url {
        let is_http = url.parse::<::http::Uri>().is_ok_and(|url| matches!(url.scheme_str(), Some("http" | "https")));
        is_http.then_some(()).ok_or_else(|| Error::PublicUrl(url.clone()))?;
    }
    let server_tls = server_tls(&arguments)?;
    let uses_tls = server_tls.is_some();
    let scheme = if uses_tls { "https" } else { "http" };
    let address = Url::parse(&format!("{scheme}://{}", arguments.listen_addr))?;
    let options = listener::Options {
        max_concurrent_streams: 1000,
        keepalive_interval: Some(Duration::from_secs(30)),
        keepalive_timeout: Duration::from_secs(20),
        reuse_port: false,
        drain_timeout: Duration::from_secs(1),
    };
    let listeners = Listener::bind_all(std::slice::from_ref(&address), server_tls.as_ref(), &options).await?;
    let limits =
        Limits { max_size: arguments.max_size, max_tokens: arguments.max_tokens, token_ttl: arguments.token_ttl };
    let registry = Registry::new(upstream(&arguments, embedded_socket)?, limits);
    let service = grpc::Service(registry.clone());
    let (kv, watch) = (KvServer::new(service.clone()), WatchServer::new(service));
    let by_url = by_url::Service { registry: registry.clone(), public_url: arguments.public_url.clone(), uses_tls };
    let router = by_url::router(by_url);
    let handler = move |request: Request<Incoming>, _: &Totals| -> BoxFuture<'static, _> {
        match request.uri().path().split('/').nth(1) {
            Some("etcdserverpb.KV") => kv.clone().call(request),
            Some("etcdserverpb.Watch") => watch.clone().call(request),
            Some(name) if name.starts_with("etcdserverpb.") => {
                let refused =
                    tonic::Status::unimplemented("this service only supports calls of KV and Watch").into_http();
                Box::pin(std::future::ready(Ok::<Response<Body>, std::convert::Infallible>(refused)))
            }
            _ => admin::serve(router.clone(), request),
        }
    };
    let connections = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let serving = listeners
        .into_iter()
        .map(|listener| listener.serve(handler.clone(), connections.clone(), Arc::<Totals>::default, stop.clone()));
    let ready = async {
        while let Err(error) = registry.ping().await {
            tracing::debug!(%error, "the registrations can't be read yet");
            tokio::time::sleep(READY_POLL_INTERVAL).await;
        }
        tracing::info!(address = %address, "ready to serve discovery requests");
    };
    futures::join!(futures::future::join_all(serving), stop.run_until_cancelled(ready));
    Ok(())
}

fn upstream(arguments: &Serve, embedded_socket: &Path) -> Result<Upstream, Error> {
    let settings = Settings {
        connect_timeout: CONNECT_TIMEOUT,
        rpc_timeout: RPC_TIMEOUT,
        keepalive: Some(Duration::from_secs(30)),
        keepalive_timeout: Duration::from_secs(10),
        keepalive_while_idle: false,
        max_response_bytes: MAX_MESSAGE_BYTES,
        max_request_bytes: MAX_MESSAGE_BYTES,
    };
    let Serve { endpoints, cert, key, cacert, .. } = arguments;
    if endpoints.is_empty() {
        let embedded_socket = format!("unix://{}", embedded_socket.display());
        return Ok(Upstream::new(&[embedded_socket], false, Dialer::default(), settings)?);
    }
    let pair = client::key_pair(cert.as_deref(), key.as_deref(), Error::IncompleteKeyPair("cert", "key"))?;
    let uses_tls = pair.is_some() || cacert.is_some();
    let has_tls_endpoint =
        endpoints.iter().any(|endpoint| Address::parse(endpoint, false).is_ok_and(|address| address.is_tls()));
    let dial = match uses_tls || has_tls_endpoint {
        true => Dialer::new(client::Connector::new(client::Settings {
            pair,
            ca_file: cacert.clone(),
            ..client::Settings::default()
        })?),
        false => Dialer::default(),
    };
    Ok(Upstream::new(endpoints, uses_tls, dial, settings)?)
}

fn server_tls(arguments: &Serve) -> Result<Option<ListenerTls>, Error> {
    let incomplete = Error::IncompleteKeyPair("cert-file", "key-file");
    let pair = client::key_pair(arguments.cert_file.as_deref(), arguments.key_file.as_deref(), incomplete)?;
    let Some((cert, key)) = pair else { return Ok(None) };
    let acceptor = server::Acceptor::new(server::Settings {
        cert,
        key,
        verify_clients: arguments.trusted_ca_file.is_some(),
        ca_file: arguments.trusted_ca_file.clone(),
        crl_file: None,
        allowed: AllowedNames::default(),
        protocol: Protocol::default(),
    })?;
    Ok(Some(ListenerTls { acceptor: Arc::new(acceptor), endpoint: Endpoint::Client, verify_san: false }))
}
