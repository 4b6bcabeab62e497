//! Makes the membership follow the StatefulSet. The leader changes it, and surplus pods wait for their removal.

use std::convert::Infallible;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use quorate_consensus::{self as consensus, Change, Replacement};
use quorate_format::error_chain;
use quorate_telemetry::throttle::Throttle;
use quorate_tls::net::dial::Dialer;
use tokio::time::Instant;

use super::plan::{self, LeaderView};
use super::{POLL_INTERVAL, Pod, kubernetes};

const RECONCILE_INTERVAL: Duration = Duration::from_secs(2);
/// How long a terminating pod retries an unavailable API server before it shuts down as a member.
const API_OUTAGE_TIMEOUT: Duration = Duration::from_secs(20);

impl Pod {
    /// Changes the membership whenever this member is the leader.
    pub(super) async fn reconcile(&self, raft: &consensus::Handle, dial: &Dialer) -> Infallible {
        let warnings = Warnings::default();
        loop {
            if raft.is_leader()
                && let Err(error) = self.apply_next_change(raft, dial).await
            {
                warnings.log("cannot match the members to the StatefulSet yet", &error_chain(&*error));
            }
            tokio::time::sleep(RECONCILE_INTERVAL).await;
        }
    }

    async fn apply_next_change(
        &self,
        raft: &consensus::Handle,
        dial: &Dialer,
    ) -> Result<(), Box<dyn std::error::Error>> {
        let replicas = self.scale().await?.spec.replicas;
        let pods = self.probe(replicas, dial, raft.timing().fetch).await;
        let members = raft.status().members;
        let view = LeaderView { own_ordinal: self.ordinal, urls: &self.urls, members: &members, pods: &pods };
        let mut outcome = Ok(());
        for change in view.changes() {
            outcome = match change {
                Change::Replace(Replacement { former_id, .. }) if !raft.capabilities().member_replacement => Err(format!(
                    "a pod has lost its data, and a mixed cluster has no automatic replacement: run `etcdctl member \
                     remove {former_id:x}`, and the pod joins as a new member"
                )
                .into()),
                change => match raft.change_members(change).await {
                    // Only a rejection is certain to leave the membership as observed.
                    Err(rejection @ consensus::Error::Change(_)) => Err(rejection.into()),
                    decided => return Ok(decided?),
                },
            };
        }
        outcome
    }

    /// Delays the shutdown of a pod that is scaled away. Kubernetes terminates all such pods at once, and the leader
    /// needs their votes to remove them. The wait ends with the member's removal, or with the pod's grace period.
    pub(in crate::node) async fn wait_while_surplus(&self) {
        let (warnings, mut last_response) = (Warnings::default(), Instant::now());
        loop {
            let reason = match self.scale().await {
                Ok(scale) if plan::is_surplus(self.ordinal, scale.spec.replicas) => {
                    last_response = Instant::now();
                    "the StatefulSet was scaled down, and the leader has to remove this member first".to_owned()
                }
                Err(error @ kubernetes::Error::Unavailable { .. }) if last_response.elapsed() < API_OUTAGE_TIMEOUT => {
                    error_chain(&error)
                }
                // `helm uninstall` deletes the StatefulSet and the permission to read it.
                Ok(_) | Err(_) => return,
            };
            warnings.log("delaying the shutdown", &reason);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Rate-limits the warnings of a polling loop.
#[derive(Default)]
pub struct Warnings(Throttle);

impl Warnings {
    pub fn log(&self, message: &str, reason: &str) {
        if self.0.allows() {
            tracing::warn!(reason, "{message}");
        }
    }

    /// Like [`Self::log`], but logs another reason at once.
    pub fn log_change(&self, message: &str, reason: &str) {
        if self.0.allows_about(BuildHasherDefault::<DefaultHasher>::new().hash_one(reason)) {
            tracing::warn!(reason, "{message}");
        }
    }
}
