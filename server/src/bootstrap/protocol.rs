//! Determines the peer protocol of a running cluster. A member that imports or joins adopts it.

use quorate_config::Url;
use quorate_member::takeover::{EtcdVersion, TakeoverState};
use serde_json::Value;

use super::peers::MemberList;
use super::{Error, PeerHttpClient};

/// The protocols of the peers that have responded.
#[derive(Default)]
pub struct PeerProtocols(Vec<(Url, Protocol)>);

#[derive(PartialEq, Eq)]
enum Protocol {
    Native,
    /// The peer runs etcd, or is a Quorate member of a mixed cluster.
    Rafthttp {
        version: String,
    },
}

/// Why a member can't share a cluster with etcd.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error("a mixed cluster needs etcd 3.5 to 3.7, not {0}")]
    Version(String),
    #[error("the member at {0} uses Quorate's peer protocol already")]
    NativePeer(Url),
    #[error("a mixed cluster can't have keys of the v2 API: delete them first, such as {0:?}")]
    V2Key(String),
    #[error(
        "etcd's member list and its Raft configuration disagree on member {0:x}, so remove that member first, while \
         etcd runs here"
    )]
    MembersDiffer(u64),
    #[error("--force-new-cluster needs the other members stopped")]
    Force,
    #[error("all members of a new cluster must run the same server at first")]
    NewCluster,
}

impl PeerProtocols {
    /// Probes the peers that sent these member lists.
    pub async fn probe(peers: PeerHttpClient<'_>, lists: impl IntoIterator<Item = &MemberList>) -> Self {
        let probes = lists
            .into_iter()
            .map(|MemberList { url, .. }| async move { Some((url.clone(), protocol(peers, url).await?)) });
        Self(futures::future::join_all(probes).await.into_iter().flatten().collect())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn native_urls(&self) -> impl Iterator<Item = &Url> {
        self.0.iter().filter(|(_, protocol)| *protocol == Protocol::Native).map(|(url, _)| url)
    }

    /// Returns the state with which a member enters this cluster, or `None` if no peer uses rafthttp.
    pub fn takeover(&self) -> Result<Option<TakeoverState>, Error> {
        let versions = self.rafthttp().map(|(_, text)| {
            let supported = EtcdVersion::parse(text).filter(|version| version.is_supported());
            supported.ok_or_else(|| self.refusal(Obstacle::Version(text.to_owned())))
        });
        let lowest = versions.collect::<Result<Vec<_>, _>>()?.into_iter().min();
        if let Some(url) = self.native_urls().next() {
            self.reject_rafthttp(Obstacle::NativePeer(url.clone()))?;
        }
        Ok(lowest.map(|etcd_version| TakeoverState { etcd_version, finalized: None }))
    }

    /// Fails with `obstacle` if a peer uses rafthttp.
    pub fn reject_rafthttp(&self, obstacle: Obstacle) -> Result<(), Error> {
        if self.rafthttp().next().is_some() { Err(self.refusal(obstacle)) } else { Ok(()) }
    }

    fn refusal(&self, obstacle: Obstacle) -> Error {
        Error::PeersRunEtcd { urls: self.rafthttp().map(|(url, _)| url.to_string()).collect(), obstacle }
    }

    fn rafthttp(&self) -> impl Iterator<Item = (&Url, &str)> {
        self.0.iter().filter_map(|(url, protocol)| match protocol {
            Protocol::Native => None,
            Protocol::Rafthttp { version } => Some((url, version.as_str())),
        })
    }
}

/// Returns `None` if the peer doesn't respond, or hasn't started Raft.
async fn protocol(peers: PeerHttpClient<'_>, url: &Url) -> Option<Protocol> {
    // Concurrent, because each connection may wait for DNS.
    let (probing, version) = tokio::join!(get_json(peers, url, "/raft/probing"), get_json(peers, url, "/version"));
    if probing?.get("OK").is_none() {
        return Some(Protocol::Native);
    }
    let version = version?["etcdserver"].as_str()?.to_owned();
    Some(Protocol::Rafthttp { version })
}

/// Returns [`Value::Null`] if the body isn't JSON, and `None` after a server error.
async fn get_json(peers: PeerHttpClient<'_>, url: &Url, path: &'static str) -> Option<Value> {
    let response = peers.get(url, path).await?;
    (!response.status().is_server_error()).then(|| serde_json::from_slice(response.body()).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    const NATIVE: &str = "";

    fn version_among(versions: &[&str]) -> Result<Option<EtcdVersion>, Obstacle> {
        let peers = versions.iter().map(|version| match *version {
            NATIVE => Protocol::Native,
            version => Protocol::Rafthttp { version: version.to_owned() },
        });
        match PeerProtocols(peers.map(|peer| (Url::parse("http://peer:2380").unwrap(), peer)).collect()).takeover() {
            Err(Error::PeersRunEtcd { obstacle, .. }) => Err(obstacle),
            state => Ok(state.unwrap().map(|state| state.etcd_version)),
        }
    }

    #[test]
    fn member_adopts_protocol_and_lowest_version_of_its_peers() {
        assert_eq!(version_among(&[NATIVE]), Ok(None));
        assert_eq!(version_among(&["3.6.0-rc.1", "3.5.16", "3.5.9"]), Ok(Some(EtcdVersion::new(3, 5, 9))));
        assert!(matches!(version_among(&["3.7.3", NATIVE]), Err(Obstacle::NativePeer(_))));
    }

    #[test]
    fn unsupported_version_of_any_peer_is_refused_by_name() {
        for version in ["3.4.23", "3.8.0", "unknown"] {
            assert_eq!(version_among(&["3.6.8", version]), Err(Obstacle::Version(version.to_owned())));
        }
    }
}
