//! A lease that is renewed in the background.

use std::convert::Infallible;
use std::time::Duration;

use quorate_client::{Client, Error, keep_alive};
use quorate_proto::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

/// A holder gives up this share of the TTL before its lease can expire, because the leader's clock may run faster.
const MARGIN_DIVISOR: u32 = 20;

/// A lease that is renewed until this is dropped.
pub(in crate::command) struct LeaseSession {
    client: Client,
    lease: i64,
    ttl: Duration,
    deadline: watch::Receiver<Instant>,
    /// Holds the keepalive task, which finishes when the lease is gone.
    renewal: JoinSet<()>,
}

impl LeaseSession {
    pub(in crate::command) async fn open(client: &mut Client, ttl: i64) -> Result<Self, Error> {
        let requested_at = Instant::now();
        let granted = client.call(LeaseGrantRequest { ttl, id: 0 }).await?;
        let ttl = Duration::from_secs(granted.ttl.unsigned_abs());
        let safe_time = ttl - ttl / MARGIN_DIVISOR;
        let (sender, deadline) = watch::channel(requested_at + safe_time);
        let mut renewing = client.clone();
        let mut renewal = JoinSet::new();
        renewal.spawn(async move {
            let extend = |_, requested_at| {
                sender.send_replace(requested_at + safe_time);
                Ok::<(), Infallible>(())
            };
            let Ok(()) = keep_alive(&mut renewing, granted.id, requested_at + ttl, extend).await;
        });
        Ok(Self { client: client.clone(), lease: granted.id, ttl, deadline, renewal })
    }

    pub(in crate::command) fn ttl(&self) -> Duration {
        self.ttl
    }

    /// Returns the time until which the lease can't expire. Each renewal advances it.
    pub(in crate::command) fn deadline(&self) -> watch::Receiver<Instant> {
        self.deadline.clone()
    }

    pub(in crate::command) fn lease(&self) -> i64 {
        self.lease
    }

    /// Waits until the lease is gone, or may have expired because no member has responded for a whole TTL.
    pub(in crate::command) async fn expired(&mut self) {
        self.renewal.join_next().await;
    }

    /// Like [`Self::expired`], but returns at the [`Self::deadline`], before another client can get the lock.
    pub(in crate::command) async fn ending(&mut self) {
        loop {
            let deadline = *self.deadline.borrow();
            if deadline <= Instant::now() {
                return self.abandon();
            }
            tokio::select! {
                () = self.expired() => return,
                () = sleep_until(deadline) => {}
            }
        }
    }

    /// Lets the lease expire. A request to revoke it would only time out.
    pub(in crate::command) fn abandon(&mut self) {
        self.renewal = JoinSet::new();
    }

    /// Returns whether the lease is gone or abandoned.
    pub(in crate::command) fn is_expired(&self) -> bool {
        self.renewal.is_empty()
    }

    /// Revokes the lease. If that fails, the lease expires by itself.
    pub(in crate::command) async fn close(mut self) {
        self.renewal.abort_all();
        let _ = self.client.call(LeaseRevokeRequest { id: self.lease }).await;
    }
}
