//! Reverse connections: the leader dials each follower, and then serves its gRPC calls.
//!
//! Winning an election needs only outbound connections. So followers may be unable to dial their leader, because of a
//! stale DNS record, a wrong peer URL or a firewall. They then forward their requests over these connections.

use std::collections::BTreeSet;
use std::future::ready;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hyper_util::rt::TokioIo;
use quorate_backoff::Backoff;
use quorate_tls::net::address::Address;
use tonic::transport::{Channel, Uri};

use super::{Connection, REVERSE_PATH};
use crate::transport::connections::Connections;
use crate::transport::{Traffic, Transport};

/// The follower's side of a reverse connection.
pub struct Reverse {
    channel: Channel,
    /// Shows whether it is still open, which the channel doesn't.
    tracker: Arc<Connections>,
}

impl Transport {
    /// Keeps a connection to each member that responds to this leader's heartbeats. Never returns.
    pub(crate) async fn keep_reverse_connections<F: Future<Output = ()>>(&self, serve: impl Fn(Connection) -> F) {
        let (mut followers, mut tasks) = (BTreeSet::new(), FuturesUnordered::new());
        loop {
            let changed = self.activity_changed();
            for id in self.peer_ids().into_iter().filter(|id| self.is_responsive(*id) && followers.insert(*id)) {
                tasks.push(self.keep_reverse_connection(id, &serve));
            }
            tokio::select! {
                () = changed => {}
                Some(id) = tasks.next() => followers.retain(|follower| *follower != id),
            }
        }
    }

    /// Returns `target` once its connection has closed and it no longer responds to heartbeats.
    async fn keep_reverse_connection<F: Future<Output = ()>>(
        &self,
        target: u64,
        serve: &impl Fn(Connection) -> F,
    ) -> u64 {
        let mut backoff = Backoff::new(self.timing.ping, self.upgrade_interval());
        while self.is_responsive(target) {
            if let Some(connection) = self.open_framed(target, REVERSE_PATH).await {
                serve(connection).await;
                backoff.reset();
            }
            backoff.wait().await;
        }
        target
    }

    /// Replaces the reverse connection of member `from`.
    pub(crate) async fn accept_reverse_connection(&self, from: u64, connection: Connection) -> io::Result<()> {
        let tracker = Arc::<Connections>::default();
        let mut connection = Some(TokioIo::new(tracker.track(ready(Ok(connection))).await?));
        let connector = tower::service_fn(move |_: Uri| {
            ready(connection.take().ok_or_else(|| io::Error::from(io::ErrorKind::NotConnected)))
        });
        let endpoint = self.endpoint(&Address::parse("http://leader", false)?, Traffic::Forward);
        let channel = endpoint.connect_with_connector(connector).await.map_err(io::Error::other)?;
        self.reverse.lock().insert(from, Reverse { channel, tracker });
        Ok(())
    }

    pub(in crate::transport) fn abort_stale_reverse(&self, from: u64, timeout: Duration) {
        if let Some(Reverse { tracker, .. }) = self.reverse.lock().get(&from) {
            tracker.abort_stale(timeout);
        }
    }

    /// Returns the leader's reverse connection, if that is open and this member's own has failed.
    pub(crate) fn reverse_channel(&self, leader: u64) -> Option<Channel> {
        let is_needed = self.addresses.route(leader).has_forward_failed.load(Ordering::Relaxed);
        let connections = self.reverse.lock();
        let Reverse { channel, tracker } = connections.get(&leader)?;
        (is_needed && tracker.any_established()).then(|| channel.clone())
    }
}

#[cfg(test)]
impl Transport {
    /// Registers a connection of member `from` that has carried data, and has no pings.
    pub(in crate::transport) async fn add_idle_reverse_connection(&self, from: u64) -> impl Sized + use<> {
        let tracker = Arc::<Connections>::default();
        let mut connection = tracker.track(ready(Ok(tokio::io::repeat(0)))).await.unwrap();
        tokio::io::AsyncReadExt::read_u8(&mut connection).await.unwrap();
        let channel = Channel::from_static("http://leader").connect_lazy();
        self.reverse.lock().insert(from, Reverse { channel, tracker });
        connection
    }
}
