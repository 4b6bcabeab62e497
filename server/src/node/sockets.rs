//! A member's listeners, and the placeholder responses they serve during startup.

use std::sync::Arc;
use std::time::Duration;

use quorate_api::admin;
use quorate_api::listener::{self, Listener};
use quorate_api::waiting::{self, Waiting};
use quorate_config::Config;
use quorate_member::process_id::ProcessId;
use quorate_telemetry::metrics::Metrics;

use super::security::Security;
use super::{access, keepalive_timeout};

/// How long connections wait during a store rebuild before they get "not ready" responses. Most rebuilds finish sooner,
/// and `etcdctl` times out after five seconds.
const NOT_READY_DELAY: Duration = Duration::from_secs(4);

/// All listening sockets. They are bound before anything is written, so that a port in use can't leave an incomplete
/// data directory.
#[derive(Default)]
pub struct Sockets {
    pub peers: Vec<Listener>,
    pub clients: Vec<Listener>,
    pub client_http: Vec<Listener>,
    pub metrics: Vec<Listener>,
}

impl Sockets {
    pub async fn bind(config: &Config, security: &Security) -> Result<Self, listener::Error> {
        let client = client_options(config);
        let peer = listener::Options {
            max_concurrent_streams: quorate_api::peer::MAX_CONCURRENT_STREAMS,
            keepalive_interval: Some(config.raft_read_timeout),
            // Any connection may be a peer's reserve. The peer closes its others sooner.
            keepalive_timeout: config.raft_write_timeout.max(quorate_consensus::Timing::from_config(config).reserve),
            reuse_port: config.socket_reuse_port,
            // Short, because a leader's append stream never closes by itself.
            drain_timeout: Duration::from_millis(200),
        };
        let clients = security.clients.as_ref();
        Ok(Self {
            peers: Listener::bind_all(&config.listen_peer_urls, security.peers.as_ref(), &peer).await?,
            clients: Listener::bind_all(&config.listen_client_urls, clients, &client).await?,
            client_http: Listener::bind_all(&config.listen_client_http_urls, clients, &client).await?,
            metrics: Listener::bind_all(&config.listen_metrics_urls, clients, &client).await?,
        })
    }

    /// Serves health probes, and "not ready" errors to clients, until `work` completes.
    pub async fn serve_during<T>(
        &self,
        config: &Config,
        metrics: &Arc<Metrics>,
        waiting: Waiting,
        work: impl Future<Output = T>,
    ) -> T {
        let admin = admin::Admin {
            probe: Arc::new(waiting),
            metrics: metrics.clone(),
            request_timeout: config.request_timeout(),
            debug_log: None,
        };
        let listeners = self.clients.iter().chain(&self.client_http).chain(&self.metrics);
        waiting::serve_probes_during(work, listeners, &admin, access(config)).await
    }

    /// Runs `work`, and starts serving "not ready" responses if it is slow. Until then, connections wait.
    pub async fn serve_if_slow<T>(
        &self,
        config: &Config,
        metrics: &Arc<Metrics>,
        waiting: Waiting,
        work: impl Future<Output = T>,
    ) -> T {
        tokio::pin!(work);
        match tokio::time::timeout(NOT_READY_DELAY, &mut work).await {
            Ok(output) => output,
            Err(_) => self.serve_during(config, metrics, waiting, work).await,
        }
    }

    /// Serves `process_id` on the peer listeners until `work` completes.
    pub async fn serve_peers_during<T>(&self, process_id: ProcessId, work: impl Future<Output = T>) -> T {
        waiting::serve_during(work, self.peers.iter(), waiting::peer_handler(process_id, axum::Router::new())).await
    }
}

pub(super) fn client_options(config: &Config) -> listener::Options {
    listener::Options {
        max_concurrent_streams: config.max_concurrent_streams,
        keepalive_interval: config.grpc_keepalive_interval,
        keepalive_timeout: keepalive_timeout(config),
        reuse_port: config.socket_reuse_port,
        drain_timeout: Duration::from_secs(5),
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::testing::{http_get, listen_in};

    use super::super::test_config;
    use super::*;

    /// The fake rebuild sends the requests itself, so it finishes only if they are served.
    #[tokio::test]
    async fn probes_and_clients_get_responses_during_slow_rebuild() {
        let dir = tempfile::tempdir().unwrap();
        let (socket, clients) = listen_in(dir.path()).await;
        let sockets = Sockets { clients, ..Sockets::default() };
        let rebuild = async {
            for (path, status, text) in [
                ("/livez", " 200 ", "ok"),
                ("/readyz", " 503 ", "rebuilds its store"),
                ("/v3/kv/put", " 503 ", "this member rebuilds"),
            ] {
                let response = http_get(&socket, path, "application/json").await;
                assert!(response.contains(status) && response.contains(text), "{path}: {response}");
            }
        };
        let (config, metrics) = (test_config::config(&[]), Arc::new(Metrics::new(false)));
        let rebuilt = sockets.serve_if_slow(&config, &metrics, Waiting::Rebuild, rebuild);
        tokio::time::timeout(Duration::from_secs(60), rebuilt).await.unwrap();
    }
}
