//! Refuses a recovery from a pod that lacks entries of another pod. It would discard acknowledged writes that still
//! exist.

use std::future::ready;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::routing::get;
use axum::{Json, Router};
use quorate_api::waiting::Waiting;
use quorate_config::Config;
use quorate_consensus::{self as consensus, Timing};
use quorate_format::position::Position;
use quorate_member::fetch;
use quorate_takeover::etcd::EtcdWal;
use quorate_telemetry::metrics::Metrics;
use quorate_tls::net::dial::Dialer;
use serde::{Deserialize, Serialize};

use super::join::pod_dialer;
use super::plan::PodState;
use super::{POLL_INTERVAL, Pod};
use crate::node::Error;
use crate::node::security::Security;
use crate::node::sockets::Sockets;

/// Path on the peer port at which a pod with data serves its [`LastEntry`].
const PATH: &str = "/quorate/last-entry";
/// How long the other pods get to respond. Those on lost nodes never do. CoreDNS caches a missing name for 30 s.
const TIMEOUT: Duration = Duration::from_secs(40);

#[derive(Clone, Copy, Serialize, Deserialize)]
struct LastEntry {
    cluster_id: u64,
    position: Position,
}

impl LastEntry {
    /// Returns `None` if the WAL is missing or corrupt.
    fn read(config: &Config) -> Option<Self> {
        let wal = EtcdWal::scan(&config.wal_path()).ok()?;
        Some(Self { cluster_id: wal.identity.cluster_id, position: wal.last() })
    }
}

/// Why the named pod must not force a new cluster. Each variant has the ordinal of another pod.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error(
        "the recovery is refused: pod {0} has a newer Raft log. If the pods don't regain their quorum, scale to 0, and \
         repeat it with recovery.ordinal={0} and a new recovery.id. To discard that pod's data instead, delete its PVC"
    )]
    Newer(usize),
    #[error(
        "the recovery is refused: this pod's WAL is corrupt, and that of pod {0} is intact. Scale to 0, delete this \
         pod's PVC, and repeat it with recovery.ordinal={0} and a new recovery.id. Copy the PV first: it may have \
         newer writes"
    )]
    Corrupt(usize),
    #[error(
        "the recovery is refused: the WAL of pod {0} can't be read, and may be newer. Scale to 0, and repeat it with \
         a new recovery.id. If it is refused again, copy that pod's PV, and delete its PVC"
    )]
    Unreadable(usize),
}

pub fn route_of_waiting_pod(config: &Config) -> Router {
    let last = LastEntry::read(config);
    Router::new().route(PATH, get(move || ready(Json(last))))
}

pub fn route_of_member(raft: consensus::Handle) -> Router {
    let last = move || ready(Json(LastEntry { cluster_id: raft.identity().cluster_id, position: raft.last_entry() }));
    Router::new().route(PATH, get(last))
}

fn refusal(own: Option<LastEntry>, others: Vec<(usize, Option<LastEntry>)>) -> Option<Refusal> {
    let readable = others.iter().filter_map(|(ordinal, other)| Some((*ordinal, (*other)?)));
    let is_newer =
        |other: LastEntry| own.is_none_or(|own| other.cluster_id == own.cluster_id && other.position > own.position);
    match readable.filter(|(_, other)| is_newer(*other)).max_by_key(|(_, other)| other.position) {
        Some((ordinal, _)) if own.is_none() => Some(Refusal::Corrupt(ordinal)),
        Some((ordinal, _)) => Some(Refusal::Newer(ordinal)),
        None => others.iter().find(|(_, other)| other.is_none()).map(|(ordinal, _)| Refusal::Unreadable(*ordinal)),
    }
}

impl Pod {
    /// Compares this pod's Raft log with those of the other pods.
    pub(super) async fn compare_logs(&self, config: &Config, metrics: &Arc<Metrics>) -> Result<Option<Refusal>, Error> {
        let security = Security::load(config)?;
        // The peer port doesn't respond yet, so the other pods keep waiting.
        let sockets = Sockets::bind(config, &security).await?;
        let others = self.last_entries(config, &security.peer_dialer);
        Ok(refusal(LastEntry::read(config), sockets.serve_during(config, metrics, Waiting::Join, others).await))
    }

    /// Returns each other pod that responds and has data.
    async fn last_entries(&self, config: &Config, dial: &Dialer) -> Vec<(usize, Option<LastEntry>)> {
        let (deadline, timeout) = (Instant::now() + TIMEOUT, Timing::from_config(config).fetch);
        let Some(scale) = retry_until(deadline, async || self.scale().await.ok()).await else {
            tracing::warn!("recovering without comparing the pods' data: the Kubernetes API doesn't respond");
            return Vec::new();
        };
        let requests = (0..scale.pods()).filter(|ordinal| *ordinal != self.ordinal).map(async |ordinal| {
            let probe = async || {
                Some(self.probe_one(ordinal, dial, timeout).await).filter(|state| *state != PodState::Unreachable)
            };
            match retry_until(deadline, probe).await {
                Some(PodState::Empty { .. }) => None,
                Some(_) => {
                    let response = fetch::get(&pod_dialer(dial), &self.urls.url(ordinal), PATH, timeout).await;
                    Some((ordinal, response.and_then(|response| serde_json::from_slice(response.body()).ok())))
                }
                None => {
                    tracing::warn!(ordinal, "recovering without comparing the data of a pod that doesn't respond");
                    None
                }
            }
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

#[cfg(test)]
mod tests {
    use super::*;

    fn at(cluster_id: u64, term: u64, index: u64) -> Option<LastEntry> {
        Some(LastEntry { cluster_id, position: Position::new(term, index) })
    }

    #[test]
    fn refusal_names_newest_pod_of_same_cluster() {
        assert_eq!(refusal(at(1, 2, 5), vec![(0, at(1, 2, 5)), (1, at(1, 1, 9)), (2, at(7, 9, 9))]), None);
        assert_eq!(refusal(at(1, 2, 5), vec![(0, at(1, 3, 4)), (2, at(1, 2, 6))]), Some(Refusal::Newer(0)));
    }

    #[test]
    fn unreadable_log_is_refused_unless_it_is_only_one() {
        assert_eq!(refusal(None, vec![(0, None), (2, at(1, 2, 5))]), Some(Refusal::Corrupt(2)));
        assert_eq!(refusal(at(1, 2, 5), vec![(2, None)]), Some(Refusal::Unreadable(2)));
        assert_eq!(refusal(None, Vec::new()), None);
    }
}
