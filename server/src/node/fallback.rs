//! `--discovery-fallback=proxy`: if the cluster is full, the process becomes a proxy to it instead of a member.
//!
//! `<data-dir>/proxy/cluster` records that the process is a proxy, as with etcd. So a restart doesn't contact the
//! discovery service again. The proxy has no data. It fetches the members' client URLs from their peer ports.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use futures::future::LocalBoxFuture;
use quorate_backoff::Backoff;
use quorate_config::{Config, Discovery, Url};
use quorate_machine::disk;
use quorate_proxy::grpc;
use quorate_telemetry as telemetry;
use quorate_telemetry::metrics::Metrics;
use quorate_tls::client;
use quorate_tls::net::dial::Dialer;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use super::security::{self, Security};
use super::{Error, ExitReason, sockets};
use crate::bootstrap::{self, PeerHttpClient, discovery_url};

/// Interval between refreshes of the members' client URLs.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(1));
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Time limit for a member to accept a stream.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Content of the file `cluster`.
#[derive(Debug, Serialize, Deserialize)]
struct Cluster {
    #[serde(rename = "PeerURLs")]
    peer_urls: Vec<String>,
}

/// Runs a member, or a proxy if discovery finds the cluster full.
///
/// The future is boxed, so that it is compiled once in this crate, and not again in the binary.
pub fn run(
    config: Config,
    metrics: Arc<Metrics>,
    log: telemetry::Handle,
    stop: CancellationToken,
) -> LocalBoxFuture<'static, Result<ExitReason, Error>> {
    Box::pin(async move {
        let falls_back = matches!(&config.discovery, Some(Discovery::Url(discovery)) if discovery.fallback_to_proxy);
        if !falls_back {
            return super::run(config, metrics, log, stop).await;
        }
        let file = config.data_dir.join("proxy").join("cluster");
        let failed = |source| Error::Proxy { path: file.clone(), source };
        let peer_urls = match read(&file).map_err(failed)? {
            Some(cluster) => cluster.peer_urls,
            None => match super::run(config.clone(), metrics, log, stop.clone()).await {
                Err(Error::Bootstrap(bootstrap::Error::DiscoveryUrl(discovery_url::Error::Full {
                    members, ..
                }))) => {
                    let peer_urls = peer_urls(&members);
                    tracing::warn!(?peer_urls, "discovery: cluster is full; falling back to a proxy of it");
                    record(&config, &file, &peer_urls).map_err(failed)?;
                    peer_urls
                }
                outcome => return outcome,
            },
        };
        serve(&config, &peer_urls, stop).await?;
        Ok(ExitReason::Stopped)
    })
}

fn read(file: &Path) -> io::Result<Option<Cluster>> {
    match fs::read(file) {
        Ok(text) => serde_json::from_slice(&text).map(Some).map_err(io::Error::other),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Records that this process is a proxy, and deletes its member directory, which has no WAL yet.
fn record(config: &Config, file: &Path, peer_urls: &[String]) -> io::Result<()> {
    let text = serde_json::to_vec(&Cluster { peer_urls: peer_urls.to_vec() }).map_err(io::Error::other)?;
    let dir = disk::parent(file);
    fs::create_dir_all(dir)?;
    let new = file.with_extension("new");
    fs::write(&new, text)?;
    fs::File::open(&new)?.sync_all()?;
    fs::rename(&new, file)?;
    fs::File::open(dir)?.sync_all()?;
    // `dir` may be new too.
    fs::File::open(&config.data_dir)?.sync_all()?;
    fs::remove_dir_all(config.member_path())
}

/// Returns the peer URLs of registrations. Each registration has the form `name=url,name=url`.
fn peer_urls(members: &[String]) -> Vec<String> {
    let urls = members.iter().flat_map(|member| member.split(','));
    urls.filter_map(|entry| Some(entry.split_once('=')?.1.to_owned())).collect()
}

async fn serve(config: &Config, peer_urls: &[String], stop: CancellationToken) -> Result<(), Error> {
    let security = Security::load(config)?;
    let peers: Vec<Url> = peer_urls.iter().filter_map(|url| Url::parse(url).ok()).collect();
    let Some(endpoints) =
        stop.run_until_cancelled(endpoints(PeerHttpClient::new(config, &security.peer_dialer), &peers)).await
    else {
        return Ok(());
    };
    let settings = grpc::Settings {
        connect_timeout: CONNECT_TIMEOUT,
        rpc_timeout: RESPONSE_TIMEOUT,
        keepalive: Some(config.raft_read_timeout),
        keepalive_timeout: config.raft_write_timeout,
        keepalive_while_idle: false,
        max_response_bytes: i32::MAX as usize,
        max_request_bytes: i32::MAX as usize,
    };
    let dial = member_dialer(config, &security.peer_dialer)?;
    let options = grpc::Options {
        listen: config.listen_client_urls.clone(),
        metrics: config.listen_metrics_urls.clone(),
        server_tls: security.clients,
        listener: sockets::client_options(config),
        upstream: grpc::Upstream::new(&endpoints, false, dial, settings).map_err(grpc::Error::from)?,
        namespace: grpc::Namespace::default(),
        advertised: None,
        auto_sync_interval: Some(REFRESH_INTERVAL),
        linearizable: false,
        log_calls: false,
        max_request_bytes: config.max_request_bytes,
    };
    Ok(grpc::run(options, stop).await?)
}

/// Fetches the members' client URLs. Retries until there are some, because the members may still be starting.
async fn endpoints(client: PeerHttpClient<'_>, peers: &[Url]) -> Vec<String> {
    let mut backoff = RETRY_BACKOFF;
    loop {
        let found = client.client_urls(peers).await;
        if !found.is_empty() {
            return found;
        }
        tracing::warn!(?peers, "no member has returned client URLs; retrying");
        backoff.wait().await;
    }
}

/// Returns a dialer with the client certificate and CA, or the peer dialer if neither is configured.
fn member_dialer(config: &Config, peer_dialer: &Dialer) -> Result<Dialer, Error> {
    let tls = &config.client_tls;
    if tls.is_empty() && tls.trusted_ca_file.is_none() {
        return Ok(peer_dialer.clone());
    }
    let own = |own: &Option<PathBuf>, given: &Option<PathBuf>| own.clone().or_else(|| given.clone());
    let pair = own(&tls.client_cert_file, &tls.cert_file).zip(own(&tls.client_key_file, &tls.key_file));
    let connector = client::Connector::new(client::Settings {
        pair,
        ca_file: tls.trusted_ca_file.clone(),
        ..client::Settings::default()
    });
    Ok(Dialer::new(connector.map_err(security::Error::tls(""))?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_urls_are_extracted_from_registrations() {
        let members = ["a=http://a:2380,a=http://b:2380".to_owned(), "c=http://c:2380".to_owned()];
        assert_eq!(peer_urls(&members), ["http://a:2380", "http://b:2380", "http://c:2380"]);
    }
}
