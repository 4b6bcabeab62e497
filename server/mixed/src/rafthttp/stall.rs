//! Keeps a follower from learning of its leader while its stream to that leader is stalled.
//!
//! After a partition, new connections work seconds before TCP retransmits on the old ones. etcd holds proposals back
//! until it knows a leader, and would then write them all to the old stream. Raft doesn't repeat a lost proposal. Reading
//! that stream to its end is no alternative, because its proposals would then overwrite newer ones.

use std::time::Duration;

use crate::message::Kind;

/// etcd pings a stream every 1.7 s, so it has missed two by then. It replaces its own streams only after 5 s.
pub const STALLED_AFTER: Duration = Duration::from_millis(3500);

/// The state of a peer's message stream.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Stall {
    #[default]
    None,
    Silent,
    /// The peer has requested a stream since.
    PeerIsBack,
}

impl Stall {
    pub fn on_stream_request(&mut self) {
        if *self == Self::Silent {
            *self = Self::PeerIsBack;
        }
    }

    /// `before` is the state when the attempt began. A peer that is back but can't be dialed responds by POST.
    pub fn on_dial_failure(&mut self, before: Self) {
        if before == Self::PeerIsBack {
            *self = Self::None;
        }
    }

    pub fn withholds(self, kind: Kind) -> bool {
        self != Self::None && matches!(kind, Kind::Heartbeat | Kind::App)
    }
}
