//! Keeps the pods from serving two clusters behind one Service.
//!
//! A pod looks for another cluster after it has seen its own quorum, and before it serves. So of two clusters that reach
//! each other, the later one never serves. The earlier one stops too, because only an administrator knows which has the
//! right data.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_consensus as consensus;
use quorate_tls::net::dial::Dialer;

use super::plan::{self, PodState};
use super::reconcile::Warnings;
use super::{POLL_INTERVAL, Pod, force};
use crate::bootstrap::{MemberList, PeerHttpClient, parse_urls};

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// What a pod knows about the clusters of the other pods.
pub struct Siblings<'a> {
    pod: &'a Pod,
    raft: &'a consensus::Handle,
    peers: PeerHttpClient<'a>,
    /// The number of pods, as last read from the API server.
    count: Option<usize>,
    /// The IDs of other clusters, by ordinal. An entry stays while its pod is down. Otherwise each restart would switch
    /// the clients to the other cluster.
    conflicts: BTreeMap<usize, u64>,
    warnings: Warnings,
}

impl<'a> Siblings<'a> {
    pub fn new(pod: &'a Pod, raft: &'a consensus::Handle, dial: &'a Dialer) -> Self {
        let peers = PeerHttpClient { dial, timeout: raft.timing().fetch };
        Self { pod, raft, peers, count: None, conflicts: BTreeMap::new(), warnings: Warnings::default() }
    }

    /// Waits until this member has a quorum, or finds another cluster. Returns whether it may serve.
    pub async fn may_serve(&mut self) -> bool {
        loop {
            let has_quorum = self.raft.read_barrier().await.is_ok();
            let is_only_cluster = self.check().await.is_none();
            if has_quorum || !is_only_cluster {
                return is_only_cluster;
            }
            let needed = self.pods_of_members();
            let advice = match self.count {
                Some(count) if count < needed => {
                    format!("The members need {needed} replicas, but there are {count}. Scale up, and delete no PVC")
                }
                _ => force::ADVICE.to_owned(),
            };
            self.warnings.log("this pod waits for a quorum", &advice);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until the pods of other clusters are empty or scaled away.
    pub async fn wait_for_one_cluster(&mut self) {
        let warnings = Warnings::default();
        while let Some(reason) = self.check().await {
            warnings.log("this pod serves no clients", &reason);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until another cluster appears, and describes it.
    pub async fn wait_for_other_cluster(mut self) -> String {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if let Some(reason) = self.check().await {
                // The other cluster may have just got its quorum. Its pods must find this one before it restarts.
                tokio::time::sleep(self.peers.timeout).await;
                return reason;
            }
        }
    }

    /// Probes the other pods, and describes any conflicts.
    async fn check(&mut self) -> Option<String> {
        self.count = self.pod.scale().await.ok().map(|scale| scale.pods()).or(self.count);
        let count = self.count.unwrap_or_else(|| self.pods_of_members());
        let others = (0..count).filter(|ordinal| *ordinal != self.pod.ordinal);
        let probes = others.map(async |ordinal| Some((ordinal, self.other_cluster_at(ordinal).await?)));
        self.conflicts = futures::future::join_all(probes).await.into_iter().flatten().collect();
        let pods: Vec<_> = self.conflicts.iter().map(|(ordinal, id)| format!("pod {ordinal} (ID {id:x})")).collect();
        (!pods.is_empty()).then(|| {
            format!(
                "another cluster than this pod's (ID {:x}) runs in {}. This pod may have the only copy of its data. \
                 Keep the PVCs of one cluster, and delete the other PVCs and their pods: see docs/operate/etcd-chart.md",
                self.raft.identity().cluster_id,
                pods.join(", ")
            )
        })
    }

    /// Returns the ID of a pod's cluster, if that is another one.
    async fn other_cluster_at(&self, ordinal: usize) -> Option<u64> {
        let url = self.pod.urls.url(ordinal);
        let urls = parse_urls([&url]);
        let is_other = |list: &MemberList| {
            plan::is_other_cluster(self.raft.identity().cluster_id, &self.raft.status().members, list)
        };
        // A stale DNS record may lead to a pod of another StatefulSet. Its members have other URLs.
        let is_from_pod = |list: &MemberList| list.members.iter().any(|member| member.peer_urls.contains(&url));
        let fetch_list = async || self.peers.member_lists(&urls).await.pop().filter(is_from_pod);
        match (fetch_list().await, self.conflicts.get(&ordinal).copied()) {
            (Some(list), _) if !is_other(&list) => None,
            (Some(list), Some(_)) => Some(list.cluster_id),
            (Some(list), None) if list.cluster_id != self.raft.identity().cluster_id => Some(list.cluster_id),
            // The pod may be a former member of this cluster, or have an outdated list. The check for a quorum rules
            // out the first, and makes it catch up.
            (Some(_), None) if self.peers.has_quorum(&urls).await => {
                fetch_list().await.filter(is_other).map(|list| list.cluster_id)
            }
            (_, None) => None,
            (None, known) => match self.pod.probe_one(ordinal, self.peers.dial, self.peers.timeout).await {
                PodState::Empty { .. } => None,
                PodState::Unreachable | PodState::HasData { .. } => known,
            },
        }
    }

    /// Returns the replica count at which all members run.
    fn pods_of_members(&self) -> usize {
        let urls = self.raft.status().members.into_iter().flat_map(|member| member.peer_urls);
        urls.filter_map(|url| self.pod.urls.ordinal(&url)).fold(self.pod.ordinal, usize::max) + 1
    }
}
