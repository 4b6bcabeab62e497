//! A lease that is renewed in the background.

use std::convert::Infallible;
use std::time::Duration;

use quorate_client::{Client, Error, keep_alive};
use quorate_proto::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest};
use tokio::task::JoinSet;
use tokio::time::Instant;

/// A lease that is renewed until this is dropped.
pub(in crate::command) struct LeaseSession {
    client: Client,
    lease: i64,
    /// Holds the keepalive task, which finishes when the lease is gone.
    renewal: JoinSet<()>,
}

impl LeaseSession {
    pub(in crate::command) async fn open(client: &mut Client, ttl: i64) -> Result<Self, Error> {
        let requested_at = Instant::now();
        let granted = client.call(LeaseGrantRequest { ttl, id: 0 }).await?;
        let alive_until = requested_at + Duration::from_secs(granted.ttl.unsigned_abs());
        let mut renewing = client.clone();
        let mut renewal = JoinSet::new();
        renewal.spawn(async move {
            let Ok(()) = keep_alive(&mut renewing, granted.id, alive_until, |_| Ok::<(), Infallible>(())).await;
        });
        Ok(Self { client: client.clone(), lease: granted.id, renewal })
    }

    pub(in crate::command) fn lease(&self) -> i64 {
        self.lease
    }

    /// Waits until the lease is gone, or may have expired because no member has responded for a whole TTL.
    pub(in crate::command) async fn expired(&mut self) {
        self.renewal.join_next().await;
    }

    /// Returns whether [`LeaseSession::expired`] has returned.
    pub(in crate::command) fn is_expired(&self) -> bool {
        self.renewal.is_empty()
    }

    /// Revokes the lease. If that fails, the lease expires by itself.
    pub(in crate::command) async fn close(mut self) {
        self.renewal.abort_all();
        let _ = self.client.call(LeaseRevokeRequest { id: self.lease }).await;
    }
}
