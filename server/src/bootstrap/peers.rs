//! Queries running members through the HTTP endpoints on their peer ports.

use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::Response;
use quorate_config::{Config, Url};
use quorate_consensus::{CLUSTER_ID_HEADER, Timing, is_quorum};
use quorate_member::fetch;
use quorate_tls::net::address::Address;
use quorate_tls::net::dial::{Dialer, Resolution};
use serde::Deserialize;

/// HTTP client for the peers, used before this member starts Raft.
#[derive(Clone, Copy)]
pub struct PeerHttpClient<'a> {
    pub dial: &'a Dialer,
    /// Timeout for [`fetch::get`].
    pub timeout: Duration,
}

/// One peer's response to `GET /members`.
pub struct MemberList {
    pub url: Url,
    /// 0 if the response has no cluster ID.
    pub cluster_id: u64,
    pub members: Vec<ListedMember>,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct ListedMember {
    pub id: u64,
    #[serde(rename = "peerURLs", default)]
    pub peer_urls: Vec<String>,
    #[serde(rename = "clientURLs", default)]
    pub client_urls: Vec<String>,
    #[serde(default)]
    pub name: String,
    #[serde(rename = "isLearner", default)]
    pub is_learner: bool,
}

impl ListedMember {
    /// Returns whether the members in `ids` are more than half of the voters.
    pub fn are_quorum(members: &[Self], ids: &[u64]) -> bool {
        let voters = members.iter().filter(|member| !member.is_learner).map(|voter| voter.id).collect();
        is_quorum(&ids.iter().copied().collect(), &[voters])
    }
}

/// Parses stored peer URLs, and leaves out those that aren't valid.
pub fn parse_urls<'a>(urls: impl IntoIterator<Item = &'a String>) -> Vec<Url> {
    urls.into_iter().filter_map(|url| Url::parse(url).ok()).collect()
}

impl<'a> PeerHttpClient<'a> {
    pub fn new(config: &Config, dial: &'a Dialer) -> Self {
        Self { dial, timeout: Timing::from_config(config).fetch }
    }

    /// The first lookup of a name has its own timeout. Several checks pass if no peer responds, so slow DNS must not
    /// hide one.
    pub async fn get(self, url: &Url, path: &'static str) -> Option<Response<Bytes>> {
        if !url.is_unix() {
            // A repeated call may start a second lookup, in case the first query was lost.
            let lookup =
                async { while tokio::time::timeout(self.timeout, self.dial.look_up(url.host())).await.is_err() {} };
            tokio::time::timeout(fetch::SLOW_PEER_TIMEOUT, lookup).await.ok()?;
        }
        fetch::get(&self.dial.clone().with_resolution(Resolution::LastKnown), url.as_str(), path, self.timeout).await
    }

    /// Fetches the member list from all URLs concurrently, skipping unresponsive ones.
    pub async fn member_lists(self, urls: &[Url]) -> Vec<MemberList> {
        let requests = urls.iter().map(|url| async move {
            let response = self.get(url, "/members").await?;
            let cluster_id = response.headers().get(CLUSTER_ID_HEADER).and_then(|value| value.to_str().ok());
            let cluster_id = cluster_id.and_then(|id| u64::from_str_radix(id, 16).ok()).unwrap_or_default();
            let members = serde_json::from_slice(response.body()).ok()?;
            Some(MemberList { url: url.clone(), cluster_id, members })
        });
        futures::future::join_all(requests).await.into_iter().flatten().collect()
    }

    /// Fetches the member lists, and keeps only those of cluster `cluster_id`.
    pub async fn member_lists_in(self, cluster_id: u64, urls: &[Url]) -> Vec<MemberList> {
        let mut responses = self.member_lists(urls).await;
        responses.retain(|response| response.cluster_id == cluster_id);
        responses
    }

    /// Returns whether any of the peers can serve a linearizable read, which proves that it has a leader and a quorum.
    pub async fn has_quorum(self, urls: &[Url]) -> bool {
        let requests = urls.iter().map(|url| self.get(url, "/downgrade/enabled"));
        let mut responses: FuturesUnordered<_> = requests.collect();
        while let Some(response) = responses.next().await {
            if response.is_some_and(|response| response.status().is_success()) {
                return true;
            }
        }
        false
    }

    /// Returns whether a process accepts connections at `url`.
    pub async fn is_listening(self, url: &str) -> bool {
        let Ok(address) = Address::parse(url, false) else { return false };
        matches!(tokio::time::timeout(self.timeout, self.dial.probe(&address)).await, Ok(Ok(())))
    }

    /// Fetches the client URLs of all members.
    pub async fn client_urls(self, urls: &[Url]) -> Vec<String> {
        let responses = self.member_lists(urls).await;
        let mut found: Vec<String> =
            responses.into_iter().flat_map(|response| response.members).flat_map(|member| member.client_urls).collect();
        found.sort();
        found.dedup();
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quorum_needs_majority_of_voters_and_ignores_learners() {
        let members: Vec<ListedMember> =
            serde_json::from_str(r#"[{"id":1},{"id":2},{"id":3},{"id":4,"isLearner":true}]"#).unwrap();
        for (ids, expected) in [(vec![], false), (vec![1, 4], false), (vec![1, 2], true)] {
            assert_eq!(ListedMember::are_quorum(&members, &ids), expected, "{ids:?}");
        }
    }
}
