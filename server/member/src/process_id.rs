//! Distinguishes processes with the same member ID, as happens when a data directory is copied. Only one of them is
//! reachable at the member's peer URLs.

use std::time::Duration;

use quorate_tls::net::dial::Dialer;
use serde::{Deserialize, Serialize};

use crate::fetch;
use crate::identity::Identity;

/// Path on the peer port at which a process responds with its [`ProcessId`], in JSON. Releases up to 90d04af5 and etcd
/// don't have it.
pub const PATH: &str = "/quorate/process";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessId {
    pub cluster_id: u64,
    pub member_id: u64,
    /// Random per process, and never persisted.
    pub nonce: u64,
}

impl ProcessId {
    pub fn new(Identity { cluster_id, member_id }: Identity) -> Self {
        Self { cluster_id, member_id, nonce: rand::random() }
    }

    /// Fetches the IDs of the processes that serve `peer_urls`.
    pub async fn fetch_all(dial: &Dialer, peer_urls: &[String], timeout: Duration) -> Vec<Self> {
        let responses =
            futures::future::join_all(peer_urls.iter().map(|url| fetch::get(dial, url, PATH, timeout))).await;
        responses.into_iter().flatten().filter_map(|response| serde_json::from_slice(response.body()).ok()).collect()
    }
}
