//! Fetches the members' server versions with `GET /version` on their peer ports.

use std::time::Duration;

use quorate_consensus as consensus;
use quorate_member::fetch;
use quorate_member::version::{CURRENT, Release};
use quorate_tls::net::dial::Dialer;
use serde::Deserialize;

#[derive(Deserialize)]
struct VersionResponse {
    etcdserver: String,
}

/// Returns the server version that this member reports to its peers: etcd's, until a takeover is finalized.
pub fn own(raft: &consensus::Handle) -> Release {
    raft.capabilities().etcd_version.map_or(CURRENT, |version| version.release())
}

/// Fetches all members' server versions concurrently, and lists this member's first. An unreachable member yields
/// `None`.
pub async fn fetch_all(raft: &consensus::Handle, dial: &Dialer) -> Vec<Option<Release>> {
    let own_id = raft.identity().member_id;
    let (members, timeout) = (raft.status().members, raft.timing().fetch);
    let others = members
        .iter()
        .filter(|member| member.id != own_id)
        .map(|member| fetch_member(dial, &member.peer_urls, timeout));
    let mut releases = vec![Some(own(raft))];
    releases.extend(futures::future::join_all(others).await);
    releases
}

/// Tries a member's peer URLs in order, and returns the first version that it gets.
async fn fetch_member(dial: &Dialer, peer_urls: &[String], timeout: Duration) -> Option<Release> {
    for url in peer_urls {
        if let Some(release) = fetch_url(dial, url, timeout).await {
            return Some(release);
        }
    }
    None
}

async fn fetch_url(dial: &Dialer, url: &str, timeout: Duration) -> Option<Release> {
    let response = fetch::get(dial, url, "/version", timeout).await?;
    let body: VersionResponse = serde_json::from_slice(response.body()).ok()?;
    Release::parse_strict(&body.etcdserver)
}
