//! A feed of applied lease changes, from which the leader tracks expiry.

use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::LeaseView;
use crate::Store;

/// Capacity of the subscriber's channel. An overflow ends the subscription.
const CHANNEL_CAPACITY: usize = 64 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaseChange {
    /// A lease was granted. All times are in seconds.
    Granted {
        id: i64,
        ttl: i64,
    },
    Revoked {
        id: i64,
    },
    /// The remaining TTL of a lease was checkpointed. 0 clears the checkpoint.
    Checkpointed {
        id: i64,
        remaining_ttl: i64,
    },
}

/// The subscriber to the changes of leases, if there is one.
#[derive(Debug, Default)]
pub(super) struct Subscriber(Mutex<Option<mpsc::Sender<LeaseChange>>>);

impl Subscriber {
    /// Sends a change to the subscriber. Never waits, because the caller holds the writer's lock. Ends the subscription
    /// if the queue is full.
    pub(super) fn send(&self, change: LeaseChange) {
        let mut subscriber = self.0.lock();
        if let Some(sender) = &*subscriber
            && sender.try_send(change).is_err()
        {
            *subscriber = None;
        }
    }

    fn replace(&self) -> mpsc::Receiver<LeaseChange> {
        let (sender, receiver) = mpsc::channel(CHANNEL_CAPACITY);
        *self.0.lock() = Some(sender);
        receiver
    }
}

impl Store {
    /// Returns all leases without their keys, and a channel with all later changes. The channel closes when the caller
    /// lags too far, when a snapshot replaces the store, and when this method is called again.
    pub fn subscribe_leases(&self) -> (Vec<LeaseView>, mpsc::Receiver<LeaseChange>) {
        let state = self.shared.read();
        // The state stays locked for both calls, so that no change is missed or reported twice.
        (state.leases.ttls(), state.leases.subscriber.replace())
    }
}
