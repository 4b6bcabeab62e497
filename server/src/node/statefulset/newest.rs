//! Refuses a recovery from a pod that lacks entries of another pod. It would discard acknowledged writes that still
//! exist.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::{Json, Router};
use quorate_api::waiting::Waiting;
use quorate_config::Config;
use quorate_consensus::Timing;
use quorate_format::position::Position;
use quorate_member::fetch;
use quorate_takeover::etcd::EtcdWal;
use quorate_telemetry::metrics::Metrics;
use quorate_tls::net::dial::Dialer;
use serde::{Deserialize, Serialize};

use super::{POLL_INTERVAL, Pod};
use crate::node::Error;
use crate::node::security::Security;
use crate::node::sockets::Sockets;

/// Path on the peer port at which a waiting pod serves its [`LastEntry`].
const PATH: &str = "/quorate/last-entry";
/// How long the other pods get to respond. Those on lost nodes never do. CoreDNS caches a missing name for 30 s.
const TIMEOUT: Duration = Duration::from_secs(40);

#[derive(Clone, Copy, Serialize, Deserialize)]
struct LastEntry {
    cluster_id: u64,
    position: Position,
}

impl LastEntry {
    /// Returns `None` if the WAL is missing or corrupt. The member's start reports that.
    fn read(config: &Config) -> Option<Self> {
        let wal = EtcdWal::scan(&config.wal_path()).ok()?;
        Some(Self { cluster_id: wal.identity.cluster_id, position: wal.last() })
    }
}

pub fn peer_route(config: &Config) -> Router {
    let last = LastEntry::read(config);
    Router::new().route(PATH, axum::routing::get(move || std::future::ready(Json(last))))
}

impl Pod {
    /// Returns the pod with the newest Raft log, if that is newer than this pod's.
    pub(super) async fn find_newer(&self, config: &Config, metrics: &Arc<Metrics>) -> Result<Option<usize>, Error> {
        let Some(own) = LastEntry::read(config) else { return Ok(None) };
        let security = Security::load(config)?;
        // The peer port doesn't respond yet, so the other pods keep waiting.
        let sockets = Sockets::bind(config, &security).await?;
        let others = self.last_entries(config, &security.peer_dialer);
        let others = sockets.serve_during(config, metrics, Waiting::Join, others).await.into_iter();
        let newer = others.filter(|(_, other)| other.cluster_id == own.cluster_id && other.position > own.position);
        Ok(newer.max_by_key(|(_, other)| other.position).map(|(ordinal, _)| ordinal))
    }

    async fn last_entries(&self, config: &Config, dial: &Dialer) -> Vec<(usize, LastEntry)> {
        let (deadline, timeout) = (Instant::now() + TIMEOUT, Timing::from_config(config).fetch);
        let Some(scale) = retry_until(deadline, async || self.scale.get().await.ok()).await else {
            tracing::warn!("recovering without comparing the pods' data: the Kubernetes API doesn't respond");
            return Vec::new();
        };
        let requests = (0..scale.pods()).filter(|ordinal| *ordinal != self.ordinal).map(async |ordinal| {
            let url = self.urls.url(ordinal);
            let response = retry_until(deadline, async || fetch::get(dial, &url, PATH, timeout).await).await;
            if response.is_none() {
                tracing::warn!(ordinal, "recovering without comparing the data of a pod that doesn't respond");
            }
            // Empty pods and running members don't have the route.
            Some((ordinal, serde_json::from_slice(response?.body()).ok()?))
        });
        futures::future::join_all(requests).await.into_iter().flatten().collect()
    }
}

async fn retry_until<T>(deadline: Instant, attempt: impl AsyncFn() -> Option<T>) -> Option<T> {
    loop {
        let result = attempt().await;
        if result.is_some() || Instant::now() >= deadline {
            return result;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
