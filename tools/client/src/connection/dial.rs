//! Parses and dials endpoints.

use std::path::PathBuf;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use quorate_format::secret;
use quorate_proto::health::HealthCheckRequest;
use quorate_proto::health::health_client::HealthClient;
use quorate_rpc::metrics;
use quorate_tls::client::{Connector, Settings};
use quorate_tls::net::address::Address;
use quorate_tls::net::dial::Dialer;
use quorate_tls::net::grpc;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tonic::transport::{Channel, Uri};

use super::preface::PrefaceStream;
use crate::Error;
use crate::error::chain;
use crate::globals::Globals;

/// Far above what servers send.
const METRICS_BYTES_MAX: usize = 16 << 20;

/// A member's client address, with the TLS and keepalive settings for dialing it.
#[derive(Clone)]
pub struct Endpoint {
    name: String,
    /// The parsed address, or why it is invalid.
    address: Result<Address, String>,
    dial: Dialer,
    dial_timeout: Duration,
    keepalive_time: Duration,
    keepalive_timeout: Duration,
}

impl Endpoint {
    /// Parses an endpoint. An invalid address fails only when it is dialed, because other endpoints may be usable.
    pub fn parse(name: &str, globals: &Globals) -> Result<Self, Error> {
        let requested_tls = tls_settings(globals)?;
        let address = Address::parse(name, requested_tls.is_some());
        let is_secured = address.as_ref().is_ok_and(Address::is_tls);
        // Reads the TLS files even if this endpoint doesn't use them, so that errors in them are always reported.
        let dial = match requested_tls.or_else(|| is_secured.then(Settings::default)) {
            Some(settings) => Dialer::new(Connector::new(settings).map_err(Error::Tls)?),
            None => Dialer::default(),
        };
        Ok(Self {
            name: name.to_owned(),
            address: address
                .map_err(|error| format!("invalid endpoint \"{}\": {}", secret::address(name), chain(&error))),
            dial,
            dial_timeout: globals.connect_timeout(),
            keepalive_time: globals.keepalive_time.max(grpc::KEEPALIVE_INTERVAL),
            keepalive_timeout: globals.keepalive_timeout,
        })
    }

    /// Returns the address as the user wrote it.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Connects and waits for the server's HTTP/2 preface. Otherwise a rejected connection would surface only in the
    /// first RPC.
    ///
    /// A member that can't serve sends its preface only after a request. It gets one after `prompt_delay`, so that the
    /// next RPC reports its reason.
    pub(crate) async fn connect(&self, prompt_delay: Duration) -> Result<Channel, String> {
        let address = self.address.as_ref().map_err(Clone::clone)?;
        let (notify, mut preface) = mpsc::channel(1);
        let (dial, to) = (self.dial.clone(), address.clone());
        let connector = tower::service_fn(move |_: Uri| {
            let (dial, to, notify) = (dial.clone(), to.clone(), notify.clone());
            async move { dial.connect(&to).await.map(|stream| TokioIo::new(PrefaceStream::new(stream, notify))) }
        });
        let channel = grpc::endpoint(address)
            .connect_timeout(self.dial_timeout)
            .http2_keep_alive_interval(self.keepalive_time)
            .keep_alive_timeout(self.keepalive_timeout)
            .connect_with_connector(connector)
            .await
            .map_err(|error| chain(&error))?;
        let prompt = async {
            sleep(prompt_delay).await;
            let _ = HealthClient::new(channel.clone()).check(HealthCheckRequest::default()).await;
            std::future::pending().await
        };
        let received = tokio::select! {
            received = timeout(self.dial_timeout, preface.recv()) => received,
            never = prompt => never,
        };
        match received {
            Ok(Some(preface)) => preface.map(|()| channel),
            Ok(None) | Err(_) => Err("the server accepts connections but doesn't respond".to_owned()),
        }
    }
}

/// Returns a member's metrics, using the same TLS settings as RPCs.
pub async fn scrape_metrics(globals: &Globals, endpoint: &str) -> Result<String, String> {
    let Endpoint { dial, address, .. } = Endpoint::parse(endpoint, globals).map_err(|error| error.to_string())?;
    let response = timeout(globals.command_timeout, metrics::scrape(&dial, &address?, METRICS_BYTES_MAX)).await;
    response.map_err(|_| Error::Deadline(None).to_string())?
}

/// Returns the TLS settings for endpoints without a scheme. Returns `None` if they use plain text.
fn tls_settings(globals: &Globals) -> Result<Option<Settings>, Error> {
    let mut files = [None, None, None];
    let flags = [("--cert", &globals.cert), ("--key", &globals.key), ("--cacert", &globals.cacert)];
    for (file, (flag, value)) in files.iter_mut().zip(flags) {
        match value.as_deref() {
            Some("") => return Err(Error::EmptyFlag(flag)),
            value => *file = value.map(PathBuf::from),
        }
    }
    let is_requested =
        files.iter().any(Option::is_some) || !globals.insecure_transport || globals.insecure_skip_tls_verify;
    let [cert, key, ca_file] = files;
    let pair = match (cert, key) {
        (Some(cert), Some(key)) => Some((cert, key)),
        (None, None) => None,
        (cert, key) => return Err(Error::IncompleteKeyPair { cert: display_path(cert), key: display_path(key) }),
    };
    // Choose the name that the server's certificate must match. With SRV discovery and `--insecure-discovery=false`, it
    // is the discovery domain. Otherwise it is the endpoint's host, as in etcd.
    let by_domain = !globals.insecure_discovery && !globals.discovery_srv.is_empty();
    let server_name = by_domain.then(|| globals.discovery_srv.clone());
    let settings = Settings {
        pair,
        ca_file,
        skip_verification: globals.insecure_skip_tls_verify,
        server_name,
        ..Settings::default()
    };
    Ok(is_requested.then_some(settings))
}

fn display_path(path: Option<PathBuf>) -> String {
    path.map(|path| path.display().to_string()).unwrap_or_default()
}
