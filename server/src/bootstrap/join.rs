//! `--initial-cluster-state=existing`: a newly added member gets its ID from the running cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_backoff::Backoff;
use quorate_config::url::to_strings;
use quorate_config::{Config, Url};
use quorate_member::fetch::SLOW_PEER_TIMEOUT;
use quorate_tls::net::dial::Dialer;
use tokio::time::Instant;

use super::peers::{self, MemberList, PeerHttpClient};
use super::static_list::{self, check_advertised, same_hosts};
use super::{BootstrapInfo, Error, Obstacle, PeerProtocols};

/// How long to retry. Peers may be electing a leader, restarting, lagging or finalizing a takeover, but a wrong
/// `--initial-cluster` should fail soon.
const JOIN_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_millis(500));

/// Fetches this member's ID from the running cluster. `list` (`--initial-cluster`) must have the same peer URLs as the
/// cluster. Only this member's name has to match.
pub async fn join(config: &Config, list: &str, dial: &Dialer) -> Result<BootstrapInfo, Error> {
    let named = static_list::parse(list)?;
    let own_urls =
        named.get(&config.name).ok_or_else(|| static_list::Error::LocalNameMissing(config.name.clone()))?.clone();
    check_advertised(&config.name, &own_urls, &config.advertise_peer_urls).await?;
    let others: Vec<Url> =
        named.iter().filter(|(name, _)| **name != config.name).flat_map(|(_, urls)| urls.clone()).collect();
    let deadline = Instant::now() + JOIN_TIMEOUT;
    let mut backoff = RETRY_BACKOFF;
    while Instant::now() < deadline {
        match try_join(list, PeerHttpClient::new(config, dial), &named, &own_urls, &others).await {
            Err(
                error @ (Error::NoPeerResponds(_)
                | Error::ListDiffers { .. }
                | Error::PeersRunEtcd { obstacle: Obstacle::NativePeer(_), .. }),
            ) => tracing::warn!(%error, "cannot join yet; retrying"),
            decided => return decided,
        }
        backoff.wait().await;
    }
    // An attempt waits for all peers. So only the last has the long timeout, and it starts after the deadline.
    try_join(list, PeerHttpClient { dial, timeout: SLOW_PEER_TIMEOUT }, &named, &own_urls, &others).await
}

async fn try_join(
    list: &str,
    peers: PeerHttpClient<'_>,
    named: &BTreeMap<String, Vec<Url>>,
    own_urls: &[Url],
    others: &[Url],
) -> Result<BootstrapInfo, Error> {
    let mut responses = peers.member_lists(others).await;
    responses.retain(|response| response.cluster_id != 0 && !response.members.is_empty());
    if let Some((first, rest)) = responses.split_first()
        && let Some(other) = rest.iter().find(|other| other.cluster_id != first.cluster_id)
    {
        return Err(Error::SeveralClusters(first.cluster_id, other.cluster_id));
    }
    let protocols = PeerProtocols::probe(peers, &responses).await;
    if protocols.is_empty() {
        return Err(Error::NoPeerResponds(list.to_owned()));
    }
    let takeover = protocols.takeover()?;
    // A lagging peer may not know this member yet, so one matching list is enough.
    let mut last_error = Error::NoPeerResponds(list.to_owned());
    for MemberList { cluster_id, members, .. } in responses {
        match own_id(own_urls, named, &members).await {
            Ok(member_id) => {
                let joined = Some(to_strings(others));
                return Ok(BootstrapInfo { member_id, cluster_id, initial_members: None, joined, takeover });
            }
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

async fn own_id(
    own_urls: &[Url],
    named: &BTreeMap<String, Vec<Url>>,
    members: &[peers::ListedMember],
) -> Result<u64, Error> {
    let list = || named.iter().map(|(name, urls)| format!("{name}={urls:?}")).collect::<Vec<_>>().join(",");
    if members.len() != named.len() {
        return Err(Error::ListDiffers {
            list: list(),
            reason: format!("member count is unequal: the cluster has {}, the list {}", members.len(), named.len()),
        });
    }
    let mut own = None;
    for member in members {
        let urls: Vec<Url> = member.peer_urls.iter().filter_map(|url| Url::parse(url).ok()).collect();
        let Some(listed) = find_listed(named, &urls).await else {
            return Err(Error::ListDiffers {
                list: list(),
                reason: format!(
                    "PeerURLs: no match found for existing member ({:x}, {:?})",
                    member.id, member.peer_urls
                ),
            });
        };
        if listed == own_urls {
            own = Some(member);
        }
    }
    match own {
        // Published client URLs show that this member has run before and lost its data. It must be removed and added
        // again.
        Some(member) if !member.client_urls.is_empty() => Err(Error::AlreadyBootstrapped(member.id)),
        Some(member) => Ok(member.id),
        None => Err(Error::ListDiffers {
            list: list(),
            reason: "no member of the cluster has the peer URLs of this one: add it by `etcdctl member add` first"
                .to_owned(),
        }),
    }
}

/// Returns the entry of `named` with the same addresses as `urls`. An entry with the same host names needs no lookup.
async fn find_listed<'a>(named: &'a BTreeMap<String, Vec<Url>>, urls: &[Url]) -> Option<&'a [Url]> {
    let (equal, others): (Vec<_>, Vec<_>) =
        named.values().partition(|listed| urls.iter().all(|url| listed.contains(url)));
    for listed in equal.into_iter().chain(others) {
        if same_hosts(urls, listed).await.is_ok() {
            return Some(listed);
        }
    }
    None
}
