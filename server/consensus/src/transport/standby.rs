//! Keeps the TLS connections open that a failover needs. Certificates can expire unnoticed, because only a handshake
//! checks them. Members that connected only after the leader's failure could then elect no successor.

use std::collections::BTreeSet;
use std::error::Error;

use futures::future::join_all;
use quorate_member::wakeups;
use quorate_proto::peer::ProbeRequest;
use quorate_proto::peer::presence_client::PresenceClient;
use quorate_tls::net::address::Address;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::{Traffic, Transport};
use crate::status::Status;

/// gRPC connections suffice, because framed ones are optional.
const FAILOVER_TRAFFIC: [Traffic; 3] = [Traffic::Log, Traffic::Heartbeat, Traffic::Forward];

impl Transport {
    /// Opens and reopens the connections until Raft stops.
    pub(crate) fn keep_standby_connections(&self, mut status: watch::Receiver<Status>) {
        let transport = self.clone();
        tokio::spawn(async move {
            tokio::select! {
                biased;
                _ = status.wait_for(|_| false) => {}
                () = transport.reconnect_periodically() => {}
            }
        });
    }

    /// Idle connections cost keepalive pings, so peers without TLS have none.
    pub(super) fn needs_standby(&self, target: u64) -> bool {
        self.urls(target).iter().any(|url| Address::parse(url, false).is_ok_and(|address| address.is_tls()))
    }

    async fn reconnect_periodically(&self) {
        let (mut connected, mut interval) = (BTreeSet::new(), self.timing.rpc);
        loop {
            sleep(wakeups::next(interval)).await;
            let peers = self.peer_ids().into_iter().filter(|id| self.needs_standby(*id));
            let results = join_all(peers.map(|id| self.connect_standby(id))).await;
            let before = std::mem::replace(&mut connected, results.iter().flatten().copied().collect());
            for id in connected.difference(&before) {
                tracing::info!(remote_peer_id = format!("{id:x}"), "established standby connections with remote peer");
            }
            interval = if results.contains(&None) { self.timing.rpc } else { self.timing.inactivity };
        }
    }

    /// Probes the peer on each channel, which makes a closed one reconnect. Returns its ID if all are open.
    async fn connect_standby(&self, target: u64) -> Option<u64> {
        for traffic in FAILOVER_TRAFFIC {
            let mut client = PresenceClient::new(self.channel(target, &[], traffic).ok()?);
            let probe = client.probe(self.request(target, ProbeRequest {}));
            // Only transport errors have a source. A rejection, as from a release without this RPC, needs a connection.
            if timeout(self.timing.inactivity, probe).await.ok()?.is_err_and(|status| status.source().is_some()) {
                return None;
            }
        }
        Some(target)
    }
}
