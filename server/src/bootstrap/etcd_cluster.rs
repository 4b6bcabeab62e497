//! Checks the peers before an etcd data directory is migrated.
//!
//! Quorate and etcd can't share a cluster. A member migrated while its peers run etcd would never serve, and etcd could
//! no longer start on its data directory.

use std::time::Duration;

use quorate_backoff::Backoff;
use quorate_config::{Config, Url};
use quorate_member::data_dir;
use quorate_member::identity::Identity;
use quorate_member::process_id::ProcessId;
use quorate_takeover::etcd::{Cluster, Member, members_in};
use quorate_tls::net::dial::Dialer;
use quorate_wal::{self as wal, Wal};
use tokio::time::Instant;

use super::peers::{ListedMember, MemberList, PeerHttpClient, parse_urls};
use super::{Error, static_list};
use crate::own_address;

const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_millis(200));
/// Minimum interval between warnings while waiting for a quorum.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

pub struct EtcdCluster {
    identity: Identity,
    members: Vec<ListedMember>,
}

/// Returns an error if the data directory is etcd's, and another member of its cluster runs etcd. Changes nothing.
pub async fn reject_mixed_cluster(config: &Config, dial: &Dialer) -> Result<(), Error> {
    let Some(database) = data_dir::database_to_import(&config.data_dir) else { return Ok(()) };
    // An unreadable WAL or database is reported later, by the import.
    let Some(owner) = Wal::owner(&config.wal_path(), &wal::Options::default()) else { return Ok(()) };
    let identity = Identity { cluster_id: owner.cluster_id, member_id: owner.node_id };
    let cluster = EtcdCluster::new(identity, members_in(&database).unwrap_or_default());
    let own = cluster.members.iter().filter(|member| member.id == identity.member_id);
    let own = parse_urls(own.flat_map(|member| &member.peer_urls));
    let listens_at = async |url: &Url| own_address::listens_at(url, &config.listen_peer_urls).await;
    // Skip the check for a copy of the data directory that starts at other peer URLs with `--force-new-cluster`. It
    // becomes a separate cluster, so the original members may keep running etcd.
    if config.force_new_cluster && !own_address::serves_peer_urls(config, &own, listens_at).await {
        return Ok(());
    }
    let peers = PeerHttpClient::new(config, dial);
    peers.reject_etcd(&cluster.fetch_member_lists(config, peers).await).await.map(drop)
}

impl EtcdCluster {
    pub fn new(identity: Identity, cluster: Cluster) -> Self {
        let members = cluster.members.into_values().map(|Member { id, peer_urls, is_learner, name, client_urls }| {
            ListedMember { id, peer_urls, client_urls, name, is_learner }
        });
        Self { identity, members: members.collect() }
    }

    /// Waits until a quorum of voters runs Quorate or is also waiting to import. Fails as soon as a peer turns out to
    /// run etcd.
    pub async fn wait_for_quorum(&self, config: &Config, dial: &Dialer) -> Result<(), Error> {
        let (peers, mut last_warning) = (PeerHttpClient::new(config, dial), None::<Instant>);
        let mut backoff = RETRY_BACKOFF;
        loop {
            let running = peers.reject_etcd(&self.fetch_member_lists(config, peers).await).await?;
            let probes = self.members.iter().map(async |member| {
                let is_own = member.id == self.identity.member_id;
                (is_own || self.runs_quorate(member, &running, peers).await).then_some(member.id)
            });
            let ready: Vec<u64> = futures::future::join_all(probes).await.into_iter().flatten().collect();
            if ListedMember::are_quorum(&self.members, &ready) {
                return Ok(());
            }
            if last_warning.is_none_or(|last_warning| last_warning.elapsed() > WARNING_INTERVAL) {
                last_warning = Some(Instant::now());
                let missing = self.members.iter().filter(|member| !ready.contains(&member.id));
                tracing::warn!(
                    peer_urls = ?missing.flat_map(|member| &member.peer_urls).collect::<Vec<_>>(),
                    "waiting to import the data directory of etcd until a quorum of the members runs Quorate; until \
                     then, etcd can start on it again. If the others are lost for good, start this member with \
                     --force-new-cluster"
                );
            }
            backoff.wait().await;
        }
    }

    /// Fetches the peers' member lists. Also tries `--initial-cluster`, because the list in an etcd 3.4 database may be
    /// stale.
    async fn fetch_member_lists(&self, config: &Config, peers: PeerHttpClient<'_>) -> Vec<MemberList> {
        let others = self.members.iter().filter(|member| member.id != self.identity.member_id);
        let mut urls = parse_urls(others.flat_map(|member| &member.peer_urls));
        urls.extend(static_list::other_peer_urls(config));
        urls.sort();
        urls.dedup();
        peers.member_lists_in(self.identity.cluster_id, &urls).await
    }

    /// Returns whether `member` runs Quorate: it either serves at one of the `running` URLs, or is waiting to import
    /// and serves only its process ID.
    async fn runs_quorate(&self, member: &ListedMember, running: &[Url], peers: PeerHttpClient<'_>) -> bool {
        if parse_urls(&member.peer_urls).iter().any(|url| running.contains(url)) {
            return true;
        }
        let found = ProcessId::fetch_all(peers.dial, &member.peer_urls, peers.timeout).await;
        found.iter().any(|process| process.cluster_id == self.identity.cluster_id)
    }
}
