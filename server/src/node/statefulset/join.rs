//! The start of a pod without data. It announces a random member ID at its peer URL, and waits until the leader has
//! added that ID. No ID is ever used by two volumes, so a lost volume can't cause a forgotten vote.

use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use quorate_api::waiting::Waiting;
use quorate_config::Config;
use quorate_consensus::NO_MEMBER;
use quorate_format::error_chain;
use quorate_machine::disk::RealDisk;
use quorate_member::data_dir::{self, DataDir, FORMER_PREFIX};
use quorate_member::identity::{Identity, member_id};
use quorate_member::process_id::ProcessId;
use quorate_tls::net::dial::{Dialer, Resolution};
use quorate_wal::{self as wal, Wal};

use super::plan::{self, PodState};
use super::reconcile::Warnings;
use super::{POLL_INTERVAL, Pod};
use crate::bootstrap::{BootstrapInfo, PeerHttpClient, PeerProtocols, parse_urls};
use crate::node::host::Host;
use crate::node::sockets::Sockets;
use crate::recovery::Recovery;

impl Pod {
    /// Waits until this empty pod has been added to the cluster, or may create it.
    pub(in crate::node) async fn identify(
        &self,
        recovery: &Recovery<'_, Host<'_>>,
        sockets: &Sockets,
    ) -> BootstrapInfo {
        let Recovery { config, dial, host, .. } = *recovery;
        if removed_data(config).exists() {
            sockets.serve_during(config, host.metrics, Waiting::Join, self.record_removed_member()).await;
        }
        let process_id = ProcessId::new(self.empty_identity(self.ordinal));
        let identified = async {
            let warnings = Warnings::default();
            loop {
                match self.try_identify(config, dial, process_id.nonce).await {
                    Ok(info) => return info,
                    Err(reason) => warnings.log_change("this pod has no data, and waits to join its cluster", &reason),
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let identified = sockets.serve_during(config, host.metrics, Waiting::Join, identified);
        sockets.serve_peers_during(process_id, identified).await
    }

    /// The error is the reason to keep waiting.
    async fn try_identify(&self, config: &Config, dial: &Dialer, member_id: u64) -> Result<BootstrapInfo, String> {
        let count = self.scale().await.map_err(|error| error_chain(&error))?.pods();
        let others: Vec<_> = (0..count).filter(|at| *at != self.ordinal).map(|at| self.urls.url(at)).collect();
        let peers = PeerHttpClient::new(config, dial);
        let lists = peers.member_lists(&parse_urls(&others)).await;
        if let Some(list) = lists.iter().find(|list| list.members.iter().any(|member| member.id == member_id)) {
            let (cluster_id, protocols) = (list.cluster_id, PeerProtocols::probe(peers, [list]).await);
            if protocols.is_empty() {
                return Err(format!("{} has stopped responding", list.url));
            }
            let takeover = protocols.takeover().map_err(|error| error.to_string())?;
            return Ok(BootstrapInfo { member_id, cluster_id, initial_members: None, joined: Some(others), takeover });
        }
        let (pods, removed) = (self.probe(count, dial, peers.timeout).await, removed_data(config));
        if plan::creates_cluster(self.ordinal, removed.exists(), &pods) {
            if let Some(objection) = self.objection_to_empty_start(count).await.map_err(|error| error_chain(&error))? {
                return Err(objection);
            }
            // The cluster ID is random, so that a leftover volume of an earlier cluster can't pass as a member.
            let initial_members = Some(vec![(member_id, vec![self.urls.url(self.ordinal)])]);
            return Ok(BootstrapInfo {
                member_id,
                cluster_id: rand::random(),
                initial_members,
                joined: None,
                takeover: None,
            });
        }
        Err(format!(
            "no leader has added it yet. Pod 0 creates a new cluster only if all pods are empty and it has no {}. The \
             pods are {pods:x?}",
            removed.display()
        ))
    }

    /// Returns the states of the first `count` pods.
    pub(super) async fn probe(&self, count: usize, dial: &Dialer, timeout: Duration) -> Vec<PodState> {
        futures::future::join_all((0..count).map(|ordinal| self.probe_one(ordinal, dial, timeout))).await
    }

    pub(super) async fn probe_one(&self, ordinal: usize, dial: &Dialer, timeout: Duration) -> PodState {
        let found = ProcessId::fetch_all(&pod_dialer(dial), &[self.urls.url(ordinal)], timeout).await;
        let [ProcessId { cluster_id, member_id, nonce }] = found[..] else { return PodState::Unreachable };
        match (Identity { cluster_id, member_id }) {
            identity if identity == self.empty_identity(ordinal) => PodState::Empty { id: nonce },
            // Another empty pod has responded.
            Identity { cluster_id: 0, member_id } if member_id != NO_MEMBER => PodState::Unreachable,
            _ => PodState::HasData { id: member_id },
        }
    }

    /// Returns the identity by which a pod shows that it is empty. It includes a hash of the peer URL, because a stale
    /// DNS record may lead to another pod.
    fn empty_identity(&self, ordinal: usize) -> Identity {
        Identity { cluster_id: 0, member_id: member_id(&parse_urls([&self.urls.url(ordinal)]), "", None) }
    }
}

/// Returns a dialer for requests that must tolerate a stale DNS record anyway. They then also work while DNS is slow.
pub(super) fn pod_dialer(dial: &Dialer) -> Dialer {
    dial.clone().with_resolution(Resolution::LastKnown)
}

/// Moves a removed member's data aside, so that the pod starts empty. PVCs outlive a scale-down, and the next scale-up
/// reuses them. After a crash, the next start repeats this.
pub fn quarantine_if_removed(config: &Config) -> io::Result<()> {
    // If the data directory can't be opened, the member's start reports why.
    let data_dir = DataDir::open_on(Arc::new(RealDisk::default()), &config.data_dir);
    let Some(data_dir) = data_dir.ok().filter(DataDir::is_removed) else { return Ok(()) };
    if let Some(wal_dir) = &config.wal_dir {
        Wal::remove(wal_dir, &wal::Options::default()).map_err(io::Error::other)?;
    }
    let target = removed_data(config);
    data_dir::remove_former(data_dir.disk(), data_dir.root())?;
    fs::DirBuilder::new().mode(0o700).create(&target)?;
    fs::rename(data_dir.member(), target.join("member"))?;
    tracing::warn!(path = %target.display(), "moved aside the data of a removed member; this pod joins as a new one");
    Ok(())
}

/// The prefix lets the member delete this directory when the disk fills up.
fn removed_data(config: &Config) -> PathBuf {
    config.data_dir.join(format!("{FORMER_PREFIX}removed"))
}
