//! etcd's peer protocol, on HTTP/1.1.
//!
//! Each member requests an endless response from each peer, and reads that peer's Raft messages from it. Messages for a
//! peer that has no such stream open are POSTed one by one.
//!
//! - [`local`]: this member's headers, and the checks of its peers' headers.
//! - [`peer`]: the state and the tasks for one peer. [`client`] has its connections, and [`queue`] its unsent messages.
//! - [`routes`]: the handlers. [`frame`]: the encoding of streams.
//! - [`snapshot`], [`forward`]: both sides of snapshot transfers, and of the requests that only the leader serves.

mod client;
mod error;
mod forward;
mod frame;
mod local;
mod peer;
mod queue;
mod routes;
mod snapshot;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use quorate_consensus::{self as consensus, Identity, Observer, Timing};
use quorate_format::position::Position;
use quorate_member::takeover::{EtcdVersion, TakeoverState};
use quorate_store::{self as store, Store};
use quorate_tls::net::dial::Dialer;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::DropGuard;

use self::error::Error;
use self::local::Local;
use self::peer::Peer;
pub use self::routes::finalized_router;
pub use self::snapshot::ReceivedSnapshot;
use crate::message::Message;

/// With this many peers, senders that aren't known members are refused.
const PEERS_MAX: usize = 128;

pub struct Options {
    pub identity: Identity,
    pub timing: Timing,
    pub dial: Dialer,
    pub observer: Arc<dyn Observer>,
    pub store: Store,
    pub store_options: store::Options,
    /// Must be on the store's file system.
    pub snapshot_dir: PathBuf,
    pub state: watch::Receiver<TakeoverState>,
}

#[derive(Debug)]
pub enum Event {
    Message(Message),
    Snapshot(Message, Box<ReceivedSnapshot>),
    /// `index` is `None` if the transfer failed.
    SnapshotSent {
        to: u64,
        index: Option<u64>,
    },
    /// Messages to this peer may have been lost.
    Unreachable(u64),
    /// A peer has applied this member's removal.
    Removed,
    /// A peer knows that the finalize entry at this position is committed.
    Finalized(Position),
    /// This member can't follow the cluster, for this reason.
    Fatal(String),
}

#[derive(Debug, Clone, Copy)]
pub struct PeerInfo {
    pub is_quorate: bool,
    pub version: EtcdVersion,
    /// When the peer's stream to this member began. `None` while there is none.
    pub active_since: Option<Instant>,
}

/// Clones are cheap. Dropping the last one stops the transport.
#[derive(Clone)]
pub struct Transport(Arc<Inner>);

struct Inner {
    local: Arc<Local>,
    peers: Mutex<BTreeMap<u64, Arc<Peer>>>,
    /// Cancels the latest incoming snapshot.
    incoming_snapshot: Mutex<Option<DropGuard>>,
    _stop: DropGuard,
}

impl Transport {
    pub fn new(options: Options, events: mpsc::Sender<Event>) -> Self {
        let local = Arc::new(Local::new(options, events));
        let _stop = local.stop.clone().drop_guard();
        Self(Arc::new(Inner { local, peers: Mutex::default(), incoming_snapshot: Mutex::default(), _stop }))
    }

    /// Sets the applied members. The list may be stale, so a peer that it lacks stays until the store has its removal.
    pub fn set_members(&self, members: &[consensus::Member]) {
        let (local, mut peers) = (&self.0.local, self.0.peers.lock());
        for (_, removed) in peers.extract_if(.., |id, _| local.options.store.is_removed_member(*id)) {
            removed.stop.cancel();
        }
        for consensus::Member { id, peer_urls, is_learner: _ } in members {
            if *id == local.id() {
                local.set_urls(peer_urls);
            } else if let Some(peer) = peers.get(id) {
                peer.client.set_urls(peer_urls);
            } else {
                peers.insert(*id, Peer::start(local.clone(), *id, peer_urls));
            }
        }
    }

    /// Never blocks, and may drop the message.
    pub fn send(&self, message: Message) {
        if let Ok(peer) = self.peer(message.to) {
            peer.send(message);
        }
    }

    /// Returns the peers that have been in contact since the start, as last seen.
    pub fn peers(&self) -> BTreeMap<u64, PeerInfo> {
        self.0.peers.lock().iter().filter_map(|(id, peer)| Some((*id, peer.info()?))).collect()
    }

    /// Ends all tasks and snapshot transfers. Streams end after their queued messages.
    pub fn stop(&self) {
        self.0.local.stop.cancel();
    }

    fn peer(&self, id: u64) -> Result<Arc<Peer>, Error> {
        self.0.peers.lock().get(&id).cloned().ok_or(Error::NoUrl)
    }

    /// Returns the sender of a request. It may be a member whose addition this member hasn't applied yet.
    fn peer_or_start(&self, id: u64, urls: &[String]) -> Result<Arc<Peer>, Error> {
        let (local, mut peers) = (&self.0.local, self.0.peers.lock());
        // Checked under the lock, so that a concurrent `set_members` can't miss the peer.
        if local.options.store.is_removed_member(id) {
            return Err(Error::SenderRemoved);
        }
        if peers.len() >= PEERS_MAX && !peers.contains_key(&id) {
            return Err(Error::Invalid("too many unknown senders"));
        }
        let peer = peers.entry(id).or_insert_with(|| Peer::start(local.clone(), id, urls));
        peer.client.set_urls_if_none(urls);
        Ok(peer.clone())
    }
}
