//! Makes sure that no member can return to etcd while a finalize entry exists. That entry needs only a quorum, and may
//! be committed much later. So the leader first replicates a [`FINALIZE_INTENT`] to all members.

use bytes::Bytes;
use quorate_format::position::Position;
use quorate_takeover::FINALIZE_INTENT;
use quorate_wal::EntryKind;
use tokio::time::Instant;

use super::Driver;

/// Election timeouts after which the leader withdraws an intent.
const INTENT_TIMEOUTS: u32 = 5;

pub struct Intent {
    entry: Position,
    deadline: Instant,
    /// After a reconnection, an acknowledgement may have come from etcd.
    connected_since: Vec<std::time::Instant>,
}

impl Driver {
    /// The requester repeats this until the takeover is finalized.
    pub(super) fn propose_finalize(&mut self) {
        if !self.raft.is_leader() {
            self.raft.propose(EntryKind::ConfChangeV2, Bytes::new());
        } else if self.intent.is_none()
            && let Some(connected_since) = self.ready_followers()
            && self.raft.propose(EntryKind::Normal, FINALIZE_INTENT.into())
        {
            let deadline = Instant::now() + INTENT_TIMEOUTS * self.startup.options().election;
            self.intent = Some(Intent { entry: self.raft.log().last(), deadline, connected_since });
        }
    }

    /// Follows the intent with the finalize entry, or withdraws it.
    pub(super) fn advance_intent(&mut self) {
        let Some(mut intent) = self.intent.take() else { return };
        // The next leader's blank entry withdraws it.
        if !self.raft.is_leader() || self.raft.term() != intent.entry.term {
            return;
        }
        if self.ready_followers().as_ref() != Some(&intent.connected_since) {
            intent.deadline = Instant::now();
        }
        let is_done = if Instant::now() >= intent.deadline {
            self.raft.propose(EntryKind::Normal, Bytes::new())
        } else {
            // A member learns of the finalization only from the peers that its log names.
            self.storage.store.membership().is_some_and(|(changed, membership)| {
                self.is_durable_on_all(intent.entry.index.max(changed.index))
                    && self.raft.propose(EntryKind::ConfChangeV2, membership)
            })
        };
        self.intent = (!is_done).then_some(intent);
    }

    /// Returns when each follower connected, if all respond and run Quorate. A snapshot could skip the intent.
    fn ready_followers(&self) -> Option<Vec<std::time::Instant>> {
        let peers = self.transport.peers();
        let following = self.raft.active_followers().filter(|(_, progress)| !progress.is_catching_up());
        let ready: Vec<_> =
            following.filter_map(|(id, _)| peers.get(&id).filter(|peer| peer.is_quorate)?.active_since).collect();
        (ready.len() + 1 == self.members.len()).then_some(ready)
    }

    fn is_durable_on_all(&self, index: u64) -> bool {
        self.storage.wal.durable_index() >= index
            && self.raft.active_followers().all(|(_, progress)| progress.matched >= index)
    }
}
