//! Cluster discovery: the initial members find each other through a shared service.

pub mod keys;
mod protocol;
pub mod url;

use std::time::Duration;

/// Caps the exponential backoff: 2, 4, 8 ... up to 256 seconds, as in etcd.
const MAX_BACKOFF_EXPONENT: u32 = 8;

#[derive(Default)]
struct DiscoveryBackoff(u32);

impl DiscoveryBackoff {
    async fn wait(&mut self) {
        self.0 = (self.0 + 1).min(MAX_BACKOFF_EXPONENT);
        let wait = Duration::from_secs(1 << self.0);
        tracing::warn!(?wait, "the discovery service is not available; trying again after a pause");
        tokio::time::sleep(wait).await;
    }
}
