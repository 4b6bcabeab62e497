//! The simulated network.
//!
//! Connections behave like TCP: bytes arrive completely and in order, or the connection is reset. A lost packet is
//! retransmitted, which delays later data on the same connection (head-of-line blocking), but not on others. Packets
//! are held while a link is cut or the receiver is powered off. A machine whose process has exited refuses connections,
//! and one that is powered off doesn't respond. Across a firewalled link, only one side can connect.
//!
//! Messages are never duplicated. But a connection may be reset between a request and its response, so a caller that
//! retries delivers the request twice.

mod socket;
mod state;

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_tls::net::dial;
pub use socket::Socket;
use state::{Arrival, ConnectReply, Payload, State};
use tokio::sync::{mpsc, oneshot};

use crate::random::Random;
use crate::{Id, Time};

/// Maximum number of connections that wait to be accepted by a process.
const BACKLOG: usize = 1024;

/// Handle to the network. Clones share it.
#[derive(Clone)]
pub struct Network(Arc<Mutex<State>>);

/// State of a link in one direction.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Link {
    pub is_cut: bool,
    /// Extra latency on top of the base latency.
    pub delay: Duration,
    /// Percentage of packets that are lost and must be retransmitted.
    pub lost_percent: u64,
    /// Percentage of packets that cause a connection reset, as when a NAT has dropped its state.
    pub reset_percent: u64,
    /// Whether a firewall blocks connections opened in this direction. Existing ones are reset.
    pub is_firewalled: bool,
    /// Whether packets wait for [`Network::release_oldest`].
    pub is_held: bool,
    /// Whether new connections in this direction are refused, as by a proxy that drains. Existing ones stay.
    pub refuses_connections: bool,
}

impl Network {
    pub fn new(random: Random) -> Self {
        Self(Arc::new(Mutex::new(State::new(random))))
    }

    /// Powers a machine on. It refuses connections until a process listens.
    pub fn power_on(&self, host: Id) {
        let mut state = self.0.lock();
        state.hosts.entry(host).or_default();
        state.release();
    }

    /// Disconnects a machine without notifying its peers. Call this before dropping its process.
    pub fn power_off(&self, host: Id) {
        // Drop the accept backlog only after unlocking: sockets take the lock when dropped.
        let _unaccepted = self.0.lock().hosts.remove(&host);
    }

    /// Starts accepting connections to a machine.
    pub fn listen(&self, host: Id) -> mpsc::Receiver<Socket> {
        let (accepted, incoming) = mpsc::channel(BACKLOG);
        let _former = self.0.lock().hosts.insert(host, Some(accepted));
        incoming
    }

    /// Refuses connections from now on, as after a process has exited.
    pub fn stop_listening(&self, host: Id) {
        let _former = self.0.lock().hosts.get_mut(&host).and_then(Option::take);
    }

    /// Returns the number of connections that a machine has open.
    pub fn connections(&self, host: Id) -> usize {
        self.0.lock().connections_of(host)
    }

    /// Returns the longest time for which an open connection has carried no data.
    pub fn longest_idle(&self, now: Time) -> Duration {
        now.saturating_sub(self.0.lock().oldest_activity().unwrap_or(now))
    }

    /// Drops all packets of a machine's current connections, as a firewall does that has expired their state.
    pub fn drop_connections(&self, host: Id) {
        self.0.lock().drop_connections_of(host);
    }

    pub fn set_link(&self, from: Id, to: Id, link: Link) {
        self.0.lock().set_link(from, to, link);
    }

    /// Lets the oldest packet that waits on a held link pass. Returns whether the link is still held.
    pub fn release_oldest(&self, from: Id, to: Id) -> bool {
        self.0.lock().release_oldest(from, to)
    }

    /// Sets a permanent extra one-way latency. Healing the network doesn't reset it.
    pub fn set_latency(&self, from: Id, to: Id, latency: Duration) {
        self.0.lock().latencies.insert((from, to), latency);
    }

    /// Heals all link faults.
    pub fn heal(&self) {
        self.0.lock().heal();
    }

    /// Returns the arrival time of the next packet.
    pub fn next_arrival(&self) -> Option<Time> {
        self.0.lock().next()
    }

    /// Delivers all packets that are due by `now`.
    pub fn deliver(&self, now: Time) {
        loop {
            let arrival = self.0.lock().deliver_next(now);
            match arrival {
                Arrival::Nothing => return,
                Arrival::Woken(wakers) => wakers.into_iter().flatten().for_each(Waker::wake),
                Arrival::Connect { from, to, reply_tx } => self.accept(from, to, reply_tx),
                // If the caller has stopped waiting, this closes the connection.
                Arrival::ConnectReply(reply_tx, accepted) => drop(reply_tx.send(accepted)),
            }
        }
    }

    /// Returns the machines that network activity has woken since the last call.
    pub fn take_runnable(&self) -> BTreeSet<Id> {
        std::mem::take(&mut self.0.lock().runnable)
    }

    /// Returns a hash of everything that was delivered so far.
    pub fn digest(&self) -> u64 {
        self.0.lock().digest()
    }

    /// Connects two machines. Hangs if `to` is powered off, so the caller needs a timeout.
    async fn connect(&self, from: Id, to: Id) -> io::Result<Socket> {
        let (reply_tx, reply_rx) = oneshot::channel();
        self.0.lock().send(from, to, Payload::Connect(reply_tx));
        match reply_rx.await {
            Ok(Some(socket)) => Ok(socket),
            Ok(None) => Err(io::ErrorKind::ConnectionRefused.into()),
            Err(_) => std::future::pending().await,
        }
    }

    /// Accepts or refuses a connection attempt. A machine that is powered off doesn't respond.
    fn accept(&self, from: Id, to: Id, reply_tx: ConnectReply) {
        let mut state = self.0.lock();
        let Some(listener) = state.hosts.get(&to).cloned() else { return };
        let Some(listener) = listener else { return state.send(to, from, Payload::ConnectReply(reply_tx, None)) };
        let number = state.open(from, to);
        // Sockets lock the state when they are dropped.
        drop(state);
        let (client, server) = (Socket::new(self.clone(), number, 0), Socket::new(self.clone(), number, 1));
        let accepted = listener.try_send(server).is_ok().then_some(client);
        self.0.lock().send(to, from, Payload::ConnectReply(reply_tx, accepted));
    }
}

/// A machine's connection to the network.
#[derive(Clone)]
pub struct Interface {
    pub network: Network,
    pub host_id: Id,
}

impl dial::Network for Interface {
    fn connect(&self, host: &str, _: u16) -> BoxFuture<'static, io::Result<Box<dyn dial::Io>>> {
        let (network, host_id, to) = (self.network.clone(), self.host_id, parse_host(host));
        Box::pin(async move {
            let to = to.ok_or_else(|| io::Error::other("no machine has this name"))?;
            let socket = network.connect(host_id, to).await?;
            Ok(Box::new(socket) as Box<dyn dial::Io>)
        })
    }
}

/// Returns the URL at which a machine listens.
pub fn url(host: Id) -> String {
    format!("http://member-{host}:2380")
}

fn parse_host(name: &str) -> Option<Id> {
    name.strip_prefix("member-")?.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt;
    use futures::executor::block_on;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[test]
    fn connection_reset_drops_data_in_flight_and_closes_both_ends() {
        let (network, later) = (Network::new(Random::new(1)), Duration::from_secs(1));
        network.power_on(1);
        let mut incoming = network.listen(2);
        block_on(async {
            let mut connecting = pin!(network.connect(1, 2));
            assert!((&mut connecting).now_or_never().is_none());
            network.deliver(later);
            let (mut client, mut server) = (connecting.await.unwrap(), incoming.recv().await.unwrap());
            client.write_all(b"first").await.unwrap();
            network.deliver(later);
            network.set_link(1, 2, Link { reset_percent: 100, ..Link::default() });
            client.write_all(b"second").await.unwrap();
            network.deliver(later);
            let mut received = Vec::new();
            server.read_to_end(&mut received).await.unwrap();
            assert_eq!(received, b"first");
            assert!(client.write_all(b"third").await.is_err());
        });
    }

    #[test]
    fn held_link_delivers_one_packet_per_release_in_order() {
        let (network, later) = (Network::new(Random::new(1)), Duration::from_secs(1));
        network.power_on(1);
        let mut incoming = network.listen(2);
        let connect = || {
            let mut connecting = pin!(network.connect(1, 2));
            assert!((&mut connecting).now_or_never().is_none());
            network.deliver(later);
            block_on(connecting)
        };
        let (mut client, mut server) = (connect().unwrap(), incoming.try_recv().unwrap());
        network.set_link(1, 2, Link { is_held: true, refuses_connections: true, ..Link::default() });
        assert!(connect().is_err());
        (0..3).for_each(|byte| block_on(client.write_u8(byte)).unwrap());
        network.deliver(later);
        for byte in 0..3 {
            assert!(server.read_u8().now_or_never().is_none());
            assert!(network.release_oldest(1, 2));
            network.deliver(later);
            assert_eq!(server.read_u8().now_or_never().unwrap().unwrap(), byte);
        }
    }

    #[test]
    fn connect_cancelled_during_partition_never_arrives() {
        let (network, later) = (Network::new(Random::new(1)), Duration::from_secs(1));
        let mut incoming = network.listen(2);
        network.set_link(1, 2, Link { is_cut: true, ..Link::default() });
        assert!(network.connect(1, 2).now_or_never().is_none());
        network.deliver(later);
        network.heal();
        network.deliver(later);
        assert!(incoming.try_recv().is_err());
    }

    #[test]
    fn firewalled_link_allows_connections_only_from_other_side() {
        let (network, later) = (Network::new(Random::new(1)), Duration::from_secs(1));
        let mut incoming = [1, 2].map(|host| network.listen(host));
        network.set_link(1, 2, Link { is_firewalled: true, ..Link::default() });
        let mut refused = pin!(network.connect(1, 2));
        let mut connecting = pin!(network.connect(2, 1));
        assert!((&mut refused).now_or_never().is_none() && (&mut connecting).now_or_never().is_none());
        network.deliver(later);
        network.deliver(later);
        let mut client = block_on(connecting).unwrap();
        assert!((&mut refused).now_or_never().is_none() && incoming[1].try_recv().is_err());
        network.set_link(2, 1, Link { is_firewalled: true, ..Link::default() });
        network.deliver(later);
        assert!(block_on(client.write_all(b"late")).is_err());
        // The blocked connection attempt is retransmitted, so it succeeds once the link is healed.
        network.heal();
        network.deliver(later);
        network.deliver(later);
        assert!(block_on(refused).is_ok());
    }
}
