//! The interface of the engine that runs Raft in a mixed cluster, until the takeover is finalized.

use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_format::position::Position;
use quorate_member::takeover::EtcdVersion;
use quorate_proto::takeover::StatusResponse;
use quorate_store::apply;

use crate::handle::{Error, Handle};
use crate::membership::logging;
use crate::membership::reconfigure::{Change, ChangeContext};
use crate::membership::strict::ClusterHealth;
use crate::request::lease::LeaseOp;
use crate::storage::state_machine::stored_membership;

/// Raft with etcd's rules and peer protocol. [`Handle`] delegates to it until openraft starts, and adds the timeouts and
/// retries. [`Error::NotLeader`] always means that a request had no effect.
#[tonic::async_trait]
pub trait MixedEngine: Send + Sync {
    /// Proposes the encoded request `id`, and returns the result of applying it here. With `in_term`, it fails unless
    /// this member leads in that term.
    async fn propose(&self, id: u64, data: Bytes, in_term: Option<u64>) -> Result<apply::Response, Error>;

    /// Returns the leader's term and a read index. With `as_leader`, it fails on other members.
    async fn read_index(&self, as_leader: bool) -> Result<Position, Error>;

    async fn change_members(&self, raft: &Handle, change: Change, token: Option<&str>) -> Result<(), Error>;

    async fn move_leader(&self, raft: &Handle, target: u64, timeout: Duration) -> Result<(), Error>;

    fn successor(&self) -> Option<u64>;

    async fn forward_lease(&self, leader: u64, op: LeaseOp) -> Result<i64, tonic::Status>;

    async fn purge_applied_log(&self);

    /// Returns the version that this member reports to its peers.
    fn etcd_version(&self) -> EtcdVersion;

    fn takeover_status(&self, raft: &Handle) -> StatusResponse;

    async fn finalize_obstacles(&self, raft: &Handle) -> Result<Vec<String>, Error>;

    /// Proposes the finalize entry. The leader drops it unless every member is connected and runs Quorate.
    async fn propose_finalize(&self);

    /// Waits until the engine ends, and returns the reason if it has failed.
    async fn failed(&self) -> Option<String>;

    async fn shutdown(&self);
}

impl Handle {
    /// Returns the engine of a mixed cluster, or `None` if this member runs openraft.
    pub fn mixed(&self) -> Option<&dyn MixedEngine> {
        self.0.mixed.as_deref().filter(|_| !self.0.native.initialized())
    }

    /// Waits until this member runs openraft. Jobs that etcd doesn't share wait for this.
    pub async fn finalized(&self) {
        self.0.native.wait().await;
    }

    /// Compares the data of all members. Returns the reasons to refuse finalization, each with its fix.
    pub async fn finalize_obstacles(&self) -> Result<Vec<String>, Error> {
        let Some(mixed) = self.mixed() else { return Ok(Vec::new()) };
        tokio::select! {
            biased;
            // Another request may finalize meanwhile.
            () = self.finalized() => Ok(Vec::new()),
            obstacles = mixed.finalize_obstacles(self) => obstacles,
        }
    }

    /// Finalizes the takeover. After a timeout, that may still happen. Check [`Handle::finalize_obstacles`] first.
    pub async fn finalize(&self) -> Result<(), Error> {
        let attempts = async {
            while let Some(mixed) = self.mixed() {
                mixed.propose_finalize().await;
                let _ = tokio::time::timeout(self.0.transport.timing().rpc, self.finalized()).await;
            }
        };
        tokio::time::timeout(self.request_timeout(), attempts).await.map_err(|_| Error::Timeout)
    }

    /// Stops the mixed engine once the proposals in flight have finished. Its streams would keep the peer listeners from
    /// draining.
    pub async fn drain_mixed(&self) {
        let Some(mixed) = self.mixed() else { return };
        let timing = self.0.transport.timing();
        let deadline = Instant::now() + timing.rpc;
        // Always waits once, for the requests that clients sent before they saw the GOAWAY.
        loop {
            tokio::time::sleep(timing.heartbeat).await;
            if self.pending_proposals() == 0 || Instant::now() >= deadline {
                return mixed.shutdown().await;
            }
        }
    }

    /// Returns a new ID for a proposal.
    pub fn next_request_id(&self) -> u64 {
        self.0.proposals.request_ids.next()
    }

    /// Validates a change against the applied membership, as etcd does before it proposes one. `connected` lists the
    /// peers with the start of their connections. `has_caught_up` concerns the learner to promote.
    pub fn check_change(
        &self,
        change: &Change,
        connected: impl IntoIterator<Item = (u64, Instant)>,
        has_caught_up: bool,
    ) -> Result<(), Error> {
        let store = &self.0.store;
        let membership = stored_membership(store.membership()).map_err(|_| Error::Stopped)?;
        let started = store.member_attributes().into_iter().filter(|(_, own)| !own.name.is_empty());
        let mut health =
            ClusterHealth::new(self.identity().member_id, &membership, started.map(|(id, _)| id).collect());
        connected.into_iter().for_each(|(id, since)| health.record_connected(id, since.elapsed(), false));
        let context = ChangeContext {
            rules: self.0.rules,
            membership: &membership,
            is_id_removed: matches!(change, Change::Add { id, .. } if store.is_removed_member(*id)),
            has_caught_up,
            health,
            // The others concern pending voters and replacements, which a mixed cluster doesn't have.
            keeps_quorum: true,
            is_responsive: true,
            is_own_request: false,
            has_committed: false,
            last: 0,
        };
        Ok(context.check(change).inspect_err(|refusal| logging::log_rejection(self.identity(), change, *refusal))?)
    }

    /// Records that this member was removed from the cluster.
    pub fn mark_removed(&self) {
        self.0.integrity.mark_removed();
    }
}
