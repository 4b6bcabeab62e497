//! Determines a member's ID and initial cluster on its first start.

use quorate_config::url::to_strings;
use quorate_config::{Config, Discovery, InitialClusterState, Url};
use quorate_consensus as consensus;
use quorate_member::takeover::TakeoverState;
use quorate_store::Store;
use quorate_tls::net::dial::Dialer;

use super::{Error, InitialCluster, Obstacle, PeerHttpClient, PeerProtocols, discovery, join, srv, static_list};

/// The IDs and initial membership that bootstrap has determined.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BootstrapInfo {
    pub member_id: u64,
    pub cluster_id: u64,
    /// ID and peer URLs of each member of a new cluster. `None` when joining or restarting.
    pub initial_members: Option<Vec<(u64, Vec<String>)>>,
    /// The other members' peer URLs, if this member is joining an existing cluster.
    pub joined: Option<Vec<String>>,
    /// Set if this member is joining a cluster that uses rafthttp.
    pub takeover: Option<TakeoverState>,
}

impl BootstrapInfo {
    pub fn restarted(member_id: u64, cluster_id: u64) -> Self {
        Self { member_id, cluster_id, initial_members: None, joined: None, takeover: None }
    }

    pub fn identity(&self) -> consensus::Identity {
        consensus::Identity { cluster_id: self.cluster_id, member_id: self.member_id }
    }
}

/// Refuses to restart a member whose cluster has more learners than `max_learners`, as etcd does.
pub fn check_learners(store: &Store, max_learners: usize) -> Result<(), Error> {
    let Some((_, data)) = store.membership() else { return Ok(()) };
    let members = consensus::members_of(&data).map_err(Error::Membership)?;
    let learners = members.iter().filter(|member| member.is_learner).count();
    match learners > max_learners {
        true => Err(Error::TooManyLearners { learners, max_learners }),
        false => Ok(()),
    }
}

/// Determines this member's identity and the initial membership.
pub async fn identify(config: &Config, dial: &Dialer) -> Result<BootstrapInfo, Error> {
    if config.name.contains([',', '=']) {
        return Err(Error::Name(config.name.clone()));
    }
    let is_joining = config.initial_cluster_state == InitialClusterState::Existing;
    if is_joining && config.discovery.is_some() {
        return Err(Error::DiscoveryWhenJoining);
    }
    let (list, token) = initial_members(config).await?;
    if is_joining {
        return join::join(config, &list, dial).await;
    }
    let cluster = static_list::new_cluster(config, &list, &token).await?;
    ensure_not_bootstrapped(&cluster, PeerHttpClient::new(config, dial)).await?;
    Ok(BootstrapInfo {
        member_id: cluster.own,
        cluster_id: cluster.cluster_id,
        initial_members: Some(
            cluster.members.into_iter().map(|member| (member.id, to_strings(&member.peer_urls))).collect(),
        ),
        joined: None,
        takeover: None,
    })
}

/// Returns the initial cluster list, from flags, DNS or a discovery service, and the cluster token.
async fn initial_members(config: &Config) -> Result<(String, String), Error> {
    if let Some(domain) = &config.discovery_srv {
        return Ok((srv::list(config, domain).await?, config.initial_cluster_token.clone()));
    }
    let Some(discovery) = &config.discovery else {
        return Ok((config.initial_cluster.clone(), config.initial_cluster_token.clone()));
    };
    let token = match discovery {
        Discovery::Url(discovery) => &discovery.url,
        Discovery::Keys(discovery) => &discovery.token,
    };
    let member_id = quorate_member::identity::member_id(&config.advertise_peer_urls, token, None);
    let own: Vec<String> = config.advertise_peer_urls.iter().map(|url| format!("{}={url}", config.name)).collect();
    let own = own.join(",");
    let list = match discovery {
        Discovery::Url(discovery) => discovery::url::join(discovery, member_id, &own).await?,
        Discovery::Keys(discovery) => discovery::keys::join(discovery, member_id, &own).await?,
    };
    Ok((list, token.clone()))
}

/// Fails if this member has already served clients: it has lost its data, and could help elect a leader that lacks
/// acknowledged writes, or form a second cluster. Also fails if the peers run etcd.
async fn ensure_not_bootstrapped(cluster: &InitialCluster, peers: PeerHttpClient<'_>) -> Result<(), Error> {
    let others = cluster.members.iter().filter(|member| member.id != cluster.own);
    let urls: Vec<Url> = others.flat_map(|member| member.peer_urls.clone()).collect();
    // Ignore peers that don't respond. Use a short timeout, because peers that are also starting accept connections
    // without responding.
    let responses = PeerHttpClient { timeout: peers.timeout / 2, ..peers }.member_lists(&urls).await;
    let own = cluster.members.iter().filter(|member| member.id == cluster.own);
    let own_urls: Vec<String> = own.flat_map(|member| to_strings(&member.peer_urls)).collect();
    for response in &responses {
        for member in response.members.iter().filter(|member| !member.client_urls.is_empty()) {
            if member.id == cluster.own {
                return Err(Error::AlreadyBootstrapped(cluster.own));
            }
            // After a restore, a replacement or `member add`, the member's ID no longer follows from its settings.
            if member.peer_urls.iter().any(|url| own_urls.contains(url)) {
                return Err(Error::PeerUrlInUse { peer: response.url.to_string(), member_id: member.id });
            }
        }
    }
    let in_cluster = responses.iter().filter(|response| response.cluster_id == cluster.cluster_id);
    PeerProtocols::probe(peers, in_cluster).await.reject_rafthttp(Obstacle::NewCluster)
}
