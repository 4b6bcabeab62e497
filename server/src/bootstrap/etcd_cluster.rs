//! Checks the peers before an etcd data directory is migrated.
//!
//! Quorate and etcd can't share a cluster. A member migrated while its peers run etcd would never serve, and etcd could
//! no longer start on its data directory.

use std::path::Path;
use std::time::Duration;

use quorate_backoff::Backoff;
use quorate_config::{Config, Url};
use quorate_format::bbolt;
use quorate_member::data_folder;
use quorate_member::identity::Identity;
use quorate_member::process_id::ProcessId;
use quorate_store::Bucket;
use quorate_tls::net::dial::Dialer;
use quorate_wal::{self as wal, Wal};
use tokio::time::Instant;

use super::peers::{Answer, Listed, Peers, parse_urls};
use super::{Error, static_list};
use crate::own_address;

const RETRY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_millis(200));
/// Minimum interval between warnings while waiting for a quorum.
const TELL_AGAIN: Duration = Duration::from_secs(30);

pub struct EtcdCluster {
    pub identity: Identity,
    pub members: Vec<Listed>,
}

/// Returns an error if the data directory is etcd's, and another member of its cluster runs etcd. Changes nothing.
pub async fn refuse_beside_etcd(config: &Config, dial: &Dialer) -> Result<(), Error> {
    let Some(database) = data_folder::database_to_import(&config.data_dir) else { return Ok(()) };
    // An unreadable WAL or database is reported later, by the import.
    let Some(owner) = Wal::owner(&config.wal_path(), &wal::Options::default()) else { return Ok(()) };
    let identity = Identity { cluster_id: owner.cluster_id, member_id: owner.node_id };
    let cluster = EtcdCluster { identity, members: members_in(&database).unwrap_or_default() };
    let own = cluster.members.iter().filter(|member| member.id == identity.member_id);
    let own = parse_urls(own.flat_map(|member| &member.peer_urls));
    let listens_at = async |url: &Url| own_address::listens_at(url, &config.listen_peer_urls).await;
    // A copy of the data directory at different peer URLs may become a separate cluster.
    if config.force_new_cluster && !own_address::is_called_here(config, &own, listens_at).await {
        return Ok(());
    }
    let peers = Peers::new(config, dial);
    peers.refuse_etcd(&cluster.ask(config, peers).await).await.map(drop)
}

/// Reads the member list from etcd's bbolt database.
pub fn members_in(database: &Path) -> Result<Vec<Listed>, bbolt::Error> {
    let reader = bbolt::Reader::open(database)?;
    let mut members = Vec::new();
    if let Some(bucket) = reader.bucket(Bucket::Members.name().as_bytes())? {
        let mut rows = bucket.rows();
        while let Some(row) = rows.next()? {
            // Skip invalid rows: the import reports them later.
            members.extend(serde_json::from_slice::<Listed>(&row.value));
        }
    }
    Ok(members)
}

impl EtcdCluster {
    /// Waits until a quorum of voters runs Quorate or is also waiting to import. Fails as soon as a peer turns out to
    /// run etcd.
    pub async fn wait_for_quorum(&self, config: &Config, dial: &Dialer) -> Result<(), Error> {
        let (peers, mut told) = (Peers::new(config, dial), None::<Instant>);
        let mut backoff = RETRY;
        loop {
            let running = peers.refuse_etcd(&self.ask(config, peers).await).await?;
            let asked = self.members.iter().map(async |member| {
                let is_own = member.id == self.identity.member_id;
                (is_own || self.runs_quorate(member, &running, peers).await).then_some(member.id)
            });
            let ready: Vec<u64> = futures::future::join_all(asked).await.into_iter().flatten().collect();
            if Listed::are_quorum(&self.members, &ready) {
                return Ok(());
            }
            if told.is_none_or(|told| told.elapsed() > TELL_AGAIN) {
                told = Some(Instant::now());
                let missing = self.members.iter().filter(|member| !ready.contains(&member.id));
                tracing::warn!(
                    peer_urls = ?missing.flat_map(|member| &member.peer_urls).collect::<Vec<_>>(),
                    "waiting to import the data directory of etcd until a quorum of the members runs Quorate; until then, etcd can start on it \
                     again. If the others are lost for good, start this member with --force-new-cluster"
                );
            }
            backoff.wait().await;
        }
    }

    /// Fetches the peers' member lists. Also tries `--initial-cluster`, because the list in an etcd 3.4 database may be
    /// stale.
    async fn ask(&self, config: &Config, peers: Peers<'_>) -> Vec<Answer> {
        let others = self.members.iter().filter(|member| member.id != self.identity.member_id);
        let mut urls = parse_urls(others.flat_map(|member| &member.peer_urls));
        urls.extend(static_list::others(config));
        urls.sort();
        urls.dedup();
        peers.ask_cluster(self.identity.cluster_id, &urls).await
    }

    /// Returns whether `member` runs Quorate: it either serves at one of the `running` URLs, or is waiting to import
    /// and serves only its process ID.
    async fn runs_quorate(&self, member: &Listed, running: &[Url], peers: Peers<'_>) -> bool {
        if parse_urls(&member.peer_urls).iter().any(|url| running.contains(url)) {
            return true;
        }
        let found = ProcessId::at(peers.dial, &member.peer_urls, peers.limit).await;
        found.iter().any(|process| process.cluster_id == self.identity.cluster_id)
    }
}
